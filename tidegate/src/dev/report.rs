//! Describes a running `dev` fleet: as JSON for scripts, and as a list of things to try.
//!
//! Once the fleet is ready, `dev.json` appears in the state directory, and `-o json` prints the same object. If `dev`
//! is killed, the file stays.
//!
//! - `api`, `xds`, `console`: URLs. The console's contains the admin token.
//! - `listeners`: addresses by client group and listener.
//! - `admin_token_file`, `viewer_token_file`, `state_dir`: paths.
//! - `context`, `pid`: the context and process of `dev`.
//! - `processes`: each child's `role` (`server`, `prober`, `edge` or `backend`), `name`, `address`, `pid` and `log`.

use super::Session;
use super::children::{Children, ProcessLine, Role};
use super::layout::Layout;
use super::state::{ADMIN_TOKEN, DevContext, State, VIEWER_TOKEN};
use crate::failure::Failure;
use crate::output::shell_word;
use crate::ui::{out, table};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use tidegate_api::{SplitLine, Splits};
use tidegate_domain::{ClassIx, Fleet, Service};

#[derive(Debug, Serialize)]
pub(super) struct Report {
    api_version: &'static str,
    pid: u32,
    api: String,
    xds: String,
    console: String,
    context: Option<String>,
    state_dir: PathBuf,
    admin_token_file: PathBuf,
    viewer_token_file: PathBuf,
    /// Addresses by client group and listener.
    listeners: BTreeMap<String, BTreeMap<String, SocketAddr>>,
    processes: Vec<ProcessLine>,
}

impl Report {
    pub(super) fn new(
        state: &State,
        layout: &Layout,
        children: &Children,
        context: Option<&DevContext>,
    ) -> Result<Self, Failure> {
        let listeners = layout.edges.iter().map(|edge| {
            (edge.group.clone(), edge.listeners.iter().map(|each| (each.name.clone(), each.address)).collect())
        });
        Ok(Self {
            api_version: tidegate_api::VERSION,
            pid: std::process::id(),
            api: format!("http://{}", layout.api),
            xds: format!("http://{}", layout.xds),
            console: format!("http://{}/console/#token={}", layout.api, state.admin_token()?),
            context: context.map(|context| context.name.clone()),
            state_dir: state.dir.clone(),
            admin_token_file: state.path(ADMIN_TOKEN),
            viewer_token_file: state.path(VIEWER_TOKEN),
            listeners: listeners.collect(),
            processes: children.lines(),
        })
    }

    pub(super) fn print(&self, session: &Session<'_>, splits: &Splits, context: Option<&DevContext>) {
        let rows = self.processes.iter().map(|ProcessLine { role, name, address, pid, .. }| {
            let address = match self.listeners.get(name) {
                Some(all) if *role == Role::Edge && all.len() > 1 => {
                    all.iter().map(|(name, at)| format!("{at} ({name})")).collect::<Vec<_>>().join(", ")
                }
                _ => address.map(|address| address.to_string()).unwrap_or_default(),
            };
            vec![role.program().to_owned(), name.clone(), address, pid.to_string()]
        });
        out!("\n{}", table(&["PROGRAM", "NAME", "ADDRESS", "PID"], rows));
        out!("\nReady. Open the console:\n\n  {}\n\nIn another terminal, try:\n", self.console);
        let (command, note) = self.command(session, context);
        let fleet = session.fleet();
        let split = example_split(fleet, splits);
        let service = split.and_then(|split| service_of(fleet, split));
        if let Some(split) = split
            && let Some(service) = service
            && let Some(curl) = self.curl(service, &split.group)
        {
            out!("  {curl}");
        }
        out!("  {command} status");
        if session.signals.is_some() {
            out!("  {command} cost feeds");
        }
        if let Some(busiest) = split.and_then(|split| split.weights.iter().max_by_key(|weight| weight.share_bps)) {
            let region = &busiest.region;
            let only = match service {
                Some(service) if fleet.services.len() > 1 => format!(" --service {}", service.name),
                _ => String::new(),
            };
            let what = format!("{region}{only} --reason test");
            out!("  {command} drain {what} --wait\n  {command} restore {what}");
            if let Some(backend) = service.and_then(|service| self.backend(fleet, service, region)) {
                out!("  kill {}   # the backend in {region}; traffic fails over", backend.pid);
            }
        }
        let dir = shell_word(&session.args.dir.display().to_string());
        out!("  {command} config apply {dir} --reason test   # after you edit the fleet\n");
        if let Some(dig) = dig(fleet, &session.layout) {
            out!("To see where a DNS name leads:\n\n  {dig}\n  {command} dns\n");
        }
        if !fleet.kubernetes.clusters.is_empty() {
            out!("Pods get traffic once their cluster's agent runs:\n");
            for cluster in &fleet.kubernetes.clusters {
                out!("  cluster-agent --cluster {} --context KUBE_CONTEXT --server {}", cluster.name, self.xds);
            }
            out!("");
        }
        out!("{note}\nTokens and logs are in {}. Press Ctrl-C to stop.", self.state_dir.display());
    }

    /// Prints only how to reach the fleet.
    pub(super) fn print_access(&self, session: &Session<'_>, context: Option<&DevContext>) {
        let (command, _) = self.command(session, context);
        out!("Console: {}", self.console);
        out!("In another terminal, try: {command} status");
        out!("The fleet's files are in {}. Press Ctrl-C to stop.", session.args.dir.display());
    }

    /// The service's sample backend in `region`, if there is one elsewhere that its traffic could fail over to.
    fn backend(&self, fleet: &Fleet, service: &Service, region: &str) -> Option<&ProcessLine> {
        let serves = |address: SocketAddr| {
            let mut endpoints = fleet.endpoints.iter().filter(|endpoint| endpoint.port == address.port());
            endpoints.any(|endpoint| fleet.services[endpoint.service.at()].name == service.name)
        };
        let mut backends = self.processes.iter().filter(|p| p.role == Role::Backend && p.address.is_some_and(serves));
        let has_receiver = backends.clone().any(|backend| backend.name != region);
        if has_receiver { backends.find(|backend| backend.name == region) } else { None }
    }

    /// The start of a command that reaches this fleet from the user's shell, and the reason for its flags.
    fn command(&self, session: &Session<'_>, context: Option<&DevContext>) -> (String, String) {
        let global = session.global;
        let is_overridden = !global.server.is_empty() || global.token_file.is_some();
        let with_flags = |note: &str| {
            let token = shell_word(&self.admin_token_file.display().to_string());
            (format!("tidegate --server {} --token-file {token}", self.api), note.to_owned())
        };
        let Some(DevContext { name, current }) = context else {
            return with_flags("The flags are needed because no context could be saved.");
        };
        if is_overridden {
            return with_flags("The flags are needed while TIDEGATE_SERVER or TIDEGATE_TOKEN_FILE is set.");
        }
        let note = match crate::context::named(global) {
            Some(other) if other != name => format!("TIDEGATE_CONTEXT selects `{other}`, so --context is needed."),
            None if current != name => {
                format!("The current context stays `{current}`. To switch, run `tidegate context use {name}`.")
            }
            Some(_) | None => return ("tidegate".to_owned(), format!("The current context is `{name}`.")),
        };
        (format!("tidegate --context {name}"), note)
    }

    fn curl(&self, service: &Service, group: &str) -> Option<String> {
        let address = self.listeners.get(group)?.get(service.listener.name.as_str())?;
        let url = if service.listener.settings.tls.is_some() { "--insecure https" } else { "http" };
        let domain = service.domains.first().filter(|domain| *domain != "*");
        let host = domain.map(|domain| format!("-H 'Host: {}' ", domain.replace('*', "www"))).unwrap_or_default();
        (!service.listener.settings.tcp).then(|| format!("curl {host}{url}://{address}/"))
    }
}

/// A query for the first name that a `dns-server` answers.
fn dig(fleet: &Fleet, layout: &Layout) -> Option<String> {
    fleet.ingress.names.iter().enumerate().find_map(|(i, name)| {
        let server = fleet.ingress.zone_of(i.into())?.servers.first()?;
        let address = layout.dns_servers.get(server.name.as_str())?;
        Some(format!("dig +short @{} -p {} {}", address.ip(), address.port(), name.name))
    })
}

/// The served split whose class has the most endpoints to choose from, which makes the best example of a failover.
fn example_split<'a>(fleet: &Fleet, splits: &'a Splits) -> Option<&'a SplitLine> {
    let choices = |name: &str| {
        let class = (0..fleet.classes.len()).map(ClassIx::from).find(|class| fleet.class_name(*class) == name)?;
        let own = fleet.endpoints.iter().filter(|endpoint| endpoint.service == fleet.classes[class.at()].service);
        Some(own.filter(|endpoint| fleet.permits(class, endpoint.region)).count())
    };
    let served = splits.splits.iter().filter(|split| split.weights.iter().any(|weight| weight.share_bps > 0));
    served.min_by_key(|split| Reverse(choices(&split.class)))
}

fn service_of<'a>(fleet: &'a Fleet, split: &SplitLine) -> Option<&'a Service> {
    let name = split.class.split('/').next()?;
    fleet.services.iter().find(|service| service.name.as_str() == name)
}
