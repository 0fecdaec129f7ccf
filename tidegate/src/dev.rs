//! `tidegate dev`: runs a whole fleet on one machine, as child processes on loopback.
//!
//! `tidegate dev DIR` starts a `dns-server` on a free loopback port for each server of the fleet's zones, and prints a
//! `dig` command. Give each group its own loopback address, such as `addresses: [127.0.0.2]`, and its proxy listens
//! there. To see a failover, freeze a proxy with `kill -STOP PID`, and resume it with `kill -CONT PID`. An installation
//! from source needs `cargo xtask install dns-server` for that.
//!
//! `dev` looks for the programs beside `tidegate`, then on `PATH`, and they end with it. It restarts any that exits,
//! except a backend.
//!
//! - Vantages must be on loopback.
//! - The edge of the alphabetically first client group has the configured ports, and the others get free ones.
//! - A loopback `Reference` at which nothing listens gets a stand-in, even with `--no-backends`, because probers vote
//!   only while they reach their references.
//! - An edit of the Signals file needs a restart, and an edit of a price file does not.
//! - It applies the directory when it starts, also over a restored store.
//! - It adds the context `dev` while it runs, which becomes current only if there is none.

pub(crate) mod backend;
pub(crate) mod children;
mod layout;
mod report;
mod state;

use crate::args::dev::Dev;
use crate::args::{Global, Output};
use crate::client::Client;
use crate::config_files;
use crate::failure::{Failure, RetryAdvice, TIMED_OUT};
use crate::ui::print_json;
use children::{Children, Role};
use layout::Layout;
use report::Report;
use state::{DevContext, State};
use std::path::PathBuf;
use std::time::Duration;
use tidegate_api::{Dns, Done, Edges, Members, ReloadRequest, Splits, Status};
use tidegate_config::Loaded;
use tidegate_domain::Fleet;
use tidegate_feeds::{Settings, check_price_file};
use tidegate_store::record::journal_text;
use tokio::time::{Instant, sleep};

const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A fleet that is starting or running.
pub(crate) struct Session<'a> {
    args: &'a Dev,
    global: &'a Global,
    loaded: Loaded,
    signals: Option<PathBuf>,
    state: State,
    layout: Layout,
}

pub(crate) async fn dev(global: &Global, args: &Dev) -> Result<u8, Failure> {
    let interrupted = interruption()?;
    let session = Session::open(global, args)?;
    let mut children = session.children();
    eprintln!("Starting the fleet in {} ...", args.dir.display());
    if let Some(file) = &session.signals {
        eprintln!("The server polls the feeds in {}.", file.display());
    }
    let outcome = tokio::select! {
        outcome = session.run(&mut children) => outcome,
        () = interrupted => Ok(0),
    };
    session.stop(&mut children).await;
    outcome.inspect(|_| eprintln!("Stopped. The state stays in {}.", session.state.dir.display()))
}

/// Completes on Ctrl-C or SIGTERM.
pub(crate) fn interruption() -> Result<impl Future<Output = ()>, Failure> {
    tidegate_process::shutdown_signal().map_err(|error| Failure::new(format!("cannot handle signals: {error}"), ""))
}

/// The server's feed settings. They are validated here, so that all their errors are shown and nothing has started yet.
fn signals_file(args: &Dev, loaded: &Loaded) -> Result<Option<PathBuf>, Failure> {
    let file = match (&args.signals, &loaded.signals_files[..]) {
        (None, []) => return Ok(None),
        (Some(file), _) | (None, [file]) => file,
        (None, [first, second, ..]) => {
            let what = format!("both {} and {} declare feeds", first.display(), second.display());
            return Err(Failure::usage(what, "choose one with --signals FILE"));
        }
    };
    let settings = Settings::load(file)
        .map_err(|errors| Failure::usage(errors.to_string(), "correct the feeds; nothing was started"))?;
    for error in settings.feeds.iter().filter_map(|feed| check_price_file(feed).err()) {
        eprintln!("warning: {error}");
    }
    Ok(Some(file.clone()))
}

impl<'a> Session<'a> {
    /// Loads the fleet, locks its state and chooses addresses. Starts no process.
    pub(crate) fn open(global: &'a Global, args: &'a Dev) -> Result<Self, Failure> {
        if !args.dir.is_dir() {
            let what = format!("{} is not a directory", args.dir.display());
            return Err(Failure::usage(what, "name a fleet's directory, or create one with `tidegate init DIR`"));
        }
        let loaded = config_files::load(&args.dir)?;
        config_files::bundle(&loaded)?;
        let signals = signals_file(args, &loaded)?;
        children::check_installed(&loaded.fleet)?;
        let state = State::open(&args.dir, args.state_dir.as_deref())?;
        let layout = Layout::choose(&loaded.fleet, args)?;
        Ok(Self { args, global, loaded, signals, state, layout })
    }

    pub(crate) fn children(&self) -> Children {
        Children::new(self.state.path("logs"))
    }

    pub(crate) async fn stop(&self, children: &mut Children) {
        children.stop().await;
        self.state.close();
    }

    /// Starts everything and supervises it. Returns only on a failure.
    async fn run(&self, children: &mut Children) -> Result<u8, Failure> {
        let client = self.start(children).await?;
        let splits: Splits = client.get("/v1/splits").await?;
        self.supervise(children, |report, context| report.print(self, &splits, context)).await
    }

    /// Offers the console and a context for a fleet that has started, and supervises it. Returns only on a failure.
    pub(crate) async fn stay(&self, children: &mut Children) -> Result<u8, Failure> {
        self.supervise(children, |report, context| report.print_access(self, context)).await
    }

    /// Starts everything, and returns a client of the server once the fleet serves.
    pub(crate) async fn start(&self, children: &mut Children) -> Result<Client, Failure> {
        let client = self.state.client(self.layout.api)?;
        self.start_server(children, &client).await?;
        self.start_edges(children)?;
        // Probers would find an edge down while it starts, and its clients would then return only in steps.
        if self.fleet().ingress.target_count() > 0 {
            wait_until(children, async || self.edges_serve(&client).await).await?;
        }
        if !self.has_local_references() {
            eprintln!("Probers vote, and traffic fails over, only while they reach the fleet's reference hosts.");
        }
        self.start_probers(children)?;
        self.start_dns_servers(children)?;
        wait_until(children, async || self.is_ready(&client).await).await?;
        Ok(client)
    }

    async fn supervise(
        &self,
        children: &mut Children,
        print: impl FnOnce(&Report, Option<&DevContext>),
    ) -> Result<u8, Failure> {
        let context = self.state.register(self.layout.api);
        let context = context.inspect_err(|failure| eprintln!("warning: {}", failure.message)).ok();
        let save = |children: &Children| {
            let report = Report::new(&self.state, &self.layout, children, context.as_ref())?;
            self.state.write(state::REPORT, &serde_json::to_string_pretty(&report).unwrap_or_default())?;
            Ok::<_, Failure>(report)
        };
        let report = save(children)?;
        match self.global.output {
            Output::Json => drop(print_json(&report)?),
            Output::Table => print(&report, context.as_ref()),
        }
        loop {
            children.supervise().await?;
            save(children)?;
        }
    }

    async fn start_server(&self, children: &mut Children, client: &Client) -> Result<(), Failure> {
        let Layout { api, xds, gossip, backends, .. } = &self.layout;
        for (address, region) in backends {
            let flags = [("--region", region.clone()), ("--listen", address.to_string())];
            children.start(Role::Backend, region, Some(*address), &flags)?;
        }
        let is_restart = self.state.path("store").exists();
        let mut flags = vec![
            ("--config", self.args.dir.display().to_string()),
            ("--store", self.file("store")),
            ("--tokens", self.file(state::TOKENS)),
            ("--keyring", self.file(state::KEYRING)),
            ("--api", api.to_string()),
            ("--xds", xds.to_string()),
            ("--gossip", gossip.to_string()),
            ("--shutdown-spread-ms", "0".to_owned()),
            ("--outside-fleet", "true".to_owned()),
        ];
        flags.extend(self.signals.iter().map(|file| ("--signals", file.display().to_string())));
        children.start(Role::Server, "server-1", Some(*api), &flags)?;
        let answers = async || client.get::<Status>("/v1/status").await.map(drop).map_err(|failure| failure.message);
        wait_until(children, answers).await?;
        if is_restart { self.apply_directory(children, client).await } else { Ok(()) }
    }

    /// A server resumes its last committed configuration, but the other processes follow the directory.
    async fn apply_directory(&self, children: &mut Children, client: &Client) -> Result<(), Failure> {
        let request = ReloadRequest {
            documents: config_files::documents(&self.loaded)?,
            yes_remove: true,
            accept_gap: true,
            skip_probes: true,
            undo_narrowing: true,
            dry_run: false,
            reason: "dev started with this directory".to_owned(),
        };
        // `wait_until` repeats an attempt that returns `Err`. Any final answer, even a refusal, is therefore an `Ok`.
        let attempt = async || match client.post::<Done>("/v1/config/reload", &request).await {
            Err(failure) if failure.after == RetryAdvice::Retry => Err(failure.message),
            outcome => Ok(outcome),
        };
        let next = format!("correct the fleet, or remove {} to start afresh", self.state.dir.display());
        let answer = wait_until(children, attempt).await?;
        let done = answer.map_err(|failure| Failure { next, ..failure })?;
        if done.changed {
            eprintln!("Applied the changes made to the fleet since the last run.");
            done.messages.iter().filter(|line| journal_text::is_widening(line)).for_each(|line| eprintln!("{line}"));
        }
        Ok(())
    }

    fn start_probers(&self, children: &mut Children) -> Result<(), Failure> {
        let server = ("--server", format!("http://{}", self.layout.xds));
        for (name, gossip) in &self.layout.vantages {
            let keyring = ("--keyring", self.file(state::KEYRING));
            let flags = [("--name", name.clone()), ("--gossip", gossip.to_string()), keyring, server.clone()];
            children.start(Role::Prober, name, Some(*gossip), &flags)?;
        }
        Ok(())
    }

    fn start_edges(&self, children: &mut Children) -> Result<(), Failure> {
        let server = ("--server", format!("http://{}", self.layout.xds));
        // Routes saved by an earlier run may name listeners that this run has not moved to loopback.
        let _ = std::fs::remove_dir_all(self.state.path("edges"));
        for edge in &self.layout.edges {
            let mut flags = vec![
                ("--node", edge.group.clone()),
                ("--group", edge.group.clone()),
                ("--state-dir", self.file(&format!("edges/{}", edge.group))),
                ("--admin", edge.admin.to_string()),
                ("--worker-threads", "2".to_owned()),
                ("--drain-grace", "1s".to_owned()),
                server.clone(),
            ];
            let moved = edge.listeners.iter().filter(|listener| listener.is_moved);
            flags.extend(moved.map(|moved| ("--listen-override", format!("{}={}", moved.name, moved.address))));
            children.start(Role::Edge, &edge.group, edge.listeners.first().map(|first| first.address), &flags)?;
        }
        Ok(())
    }

    fn start_dns_servers(&self, children: &mut Children) -> Result<(), Failure> {
        for (name, address) in &self.layout.dns_servers {
            let flags = [
                ("--name", name.clone()),
                ("--listen", address.to_string()),
                ("--state-dir", self.file(&format!("dns/{name}"))),
                ("--server", format!("http://{}", self.layout.xds)),
            ];
            children.start(Role::Dns, name, Some(*address), &flags)?;
        }
        Ok(())
    }

    /// Succeeds once every prober votes, and every edge and DNS server serves the current plan. The error names what
    /// is missing.
    async fn is_ready(&self, client: &Client) -> Result<(), String> {
        let members: Members = client.get("/v1/members").await.map_err(|failure| failure.message)?;
        for (name, _) in &self.layout.vantages {
            let member = members.members.iter().find(|member| member.name == *name && member.report_age_ms.is_some());
            let member = member.ok_or_else(|| format!("prober {name} does not report"))?;
            // References on other machines may be out of reach for good, and the fleet still serves then.
            if !member.eligible && self.has_local_references() {
                return Err(format!("prober {name} cannot vote: {}", member.why_not));
            }
        }
        self.edges_serve(client).await?;
        self.dns_servers_serve(client).await
    }

    async fn edges_serve(&self, client: &Client) -> Result<(), String> {
        let edges: Edges = client.get("/v1/edges").await.map_err(|failure| failure.message)?;
        for edge in &self.layout.edges {
            let line = edges.edges.iter().find(|line| line.node == edge.group);
            let is_synced = line.is_some_and(|line| line.state == "synced");
            if !is_synced || !is_serving(&edge.admin.to_string()).await {
                let error = line.and_then(|line| line.types.iter().find_map(|kind| kind.error.as_deref()));
                return Err(format!("proxy {} does not serve: {}", edge.group, error.unwrap_or("it has no routes")));
            }
        }
        Ok(())
    }

    async fn dns_servers_serve(&self, client: &Client) -> Result<(), String> {
        if self.layout.dns_servers.is_empty() {
            return Ok(());
        }
        let dns: Dns = client.get("/v1/dns").await.map_err(|failure| failure.message)?;
        match dns.servers.iter().find(|line| line.state != "synced") {
            Some(line) => Err(format!("DNS server {} is {}", line.name, line.state)),
            None => Ok(()),
        }
    }

    fn has_local_references(&self) -> bool {
        self.fleet().references.iter().all(|host| layout::local_reference(host).is_some())
    }

    pub(crate) fn fleet(&self) -> &Fleet {
        &self.loaded.fleet
    }

    fn file(&self, name: &str) -> String {
        self.state.path(name).display().to_string()
    }
}

async fn is_serving(admin: &str) -> bool {
    let Ok(http) = reqwest::Client::builder().tls_certs_only([]).no_proxy().timeout(Duration::from_secs(3)).build()
    else {
        return false;
    };
    http.get(format!("http://{admin}/ready")).send().await.is_ok_and(|response| response.status().is_success())
}

/// Polls `condition`, and fails at once if a child exits.
async fn wait_until<T>(children: &mut Children, condition: impl AsyncFn() -> Result<T, String>) -> Result<T, Failure> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let outcome = condition().await;
        children.check_running()?;
        match outcome {
            Ok(value) => return Ok(value),
            Err(why) if Instant::now() >= deadline => {
                let what = format!("the fleet was not ready within {} s: {why}", START_TIMEOUT.as_secs());
                return Err(Failure::new(what, format!("see {}", children.logs.display())).with_code(TIMED_OUT));
            }
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}
