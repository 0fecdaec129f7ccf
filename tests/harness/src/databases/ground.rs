//! Where the parts of a database run: a folder, and a host for each part with an address of its own.
//!
//! Owns addresses, ports and the user that PostgreSQL runs as. Refuses to know what the parts do.

use super::postgres::{give, processes, signal_all, unprivileged};
use crate::etcd::Etcd;
use crate::ledger::{Slot, home};
use crate::network::{Joined, Network, Site};
use crate::process::{Recipe, Running};
use crate::programs::Paths;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

/// Below the range from which Linux picks ports by itself: no connection takes one between its choice and its use, or while its
/// program is restarted.
const PORTS: std::ops::Range<u16> = 20_000..21_000;
/// Hosts of each numbered kind.
const HOSTS: usize = 3;

/// A machine with an address of its own. Numbers are 0 to 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Host {
    /// Of a member of the database.
    Member(usize),
    /// Of a member of etcd.
    Store(usize),
    /// Of a member of a Patroni cluster.
    Patroni(usize),
    /// Of servers and probers.
    Control,
    /// By which probers know that they are connected.
    Reference,
    /// Of the endpoints by which probers judge the regions.
    Service,
}

impl Host {
    /// Its namespace, and the last number of its address.
    pub(super) fn site(self) -> (String, u8) {
        match self {
            Self::Member(i) => (format!("member-{i}"), 10 + i as u8),
            Self::Store(i) => (format!("store-{i}"), 20 + i as u8),
            Self::Patroni(i) => (format!("patroni-{i}"), 30 + i as u8),
            Self::Control => ("control".to_owned(), 40),
            Self::Reference => ("reference".to_owned(), 45),
            Self::Service => ("service".to_owned(), 50),
        }
    }
}

/// A folder and a range of addresses that no other run has. All that was started on it ends when it is dropped.
#[derive(Debug)]
pub struct Ground {
    pub(crate) network: Network,
    pub(crate) paths: Paths,
    pub(super) slot: Arc<Slot>,
    next_port: AtomicU16,
    _folder: tempfile::TempDir,
}

impl Ground {
    /// With loopback addresses.
    ///
    /// # Errors
    /// When no folder or no range of addresses is left.
    pub fn on_loopback() -> Result<Arc<Self>> {
        Self::open(Joined::Loopback)
    }

    /// With a network namespace for each host, where the machine allows that: see [`Self::can_cut`].
    ///
    /// # Errors
    /// As [`Self::on_loopback`].
    pub fn apart() -> Result<Arc<Self>> {
        Self::open(Joined::Bridge)
    }

    fn open(joined: Joined) -> Result<Arc<Self>> {
        crate::install_crypto();
        let slot = Arc::new(Slot::take(&home())?);
        let numbered = (0..HOSTS).flat_map(|i| [Host::Member(i), Host::Store(i), Host::Patroni(i)]);
        let hosts = numbered.chain([Host::Control, Host::Reference, Host::Service]);
        let sites: Vec<Site> = hosts.map(Host::site).map(|(name, last)| (name, vec![last])).collect();
        let (network, _) = Network::open(&slot, &sites, joined)?;
        for (site, lasts) in &sites {
            network.give(site, lasts)?;
        }
        // Not TMPDIR, which may be closed to PostgreSQL's user, or too long for the name of a socket.
        let folder = tempfile::Builder::new().prefix("tidegate-").tempdir_in("/tmp")?;
        give(folder.path())?;
        std::fs::create_dir(folder.path().join("logs"))?;
        let own = std::env::current_exe()?;
        // Tests lie one folder below the programs.
        let bin = own.ancestors().skip(1).find(|dir| !dir.ends_with("deps")).context("this program has no folder")?;
        let paths = Paths { work: folder.path().canonicalize()?, bin: bin.to_owned() };
        Ok(Arc::new(Self { network, paths, slot, next_port: AtomicU16::new(PORTS.start), _folder: folder }))
    }

    /// Its folder, which PostgreSQL's user can write to.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.paths.work
    }

    /// A built program of the workspace, or one on PATH.
    ///
    /// # Errors
    /// When it is not built.
    pub fn program(&self, name: &str) -> Result<PathBuf> {
        self.paths.program(name)
    }

    /// The same at a path where PostgreSQL's user can run it: the clone may lie in a folder that is closed to that user.
    ///
    /// # Errors
    /// When it is not built, or cannot be copied.
    pub fn shared_program(&self, name: &str) -> Result<PathBuf> {
        let (built, shared) = (self.program(name)?, self.paths.file(name));
        let for_all = built.metadata()?.permissions().mode() & 0o005 == 0o005;
        if shared.exists() || (for_all && std::fs::hard_link(&built, &shared).is_ok()) {
            return Ok(shared);
        }
        // By another process: a child of this one could inherit the open file, which then could not be run (ETXTBSY).
        let copied = std::process::Command::new("install").args([&built, &shared]).status()?;
        ensure!(copied.success(), "{} cannot be copied to {}", built.display(), shared.display());
        Ok(shared)
    }

    pub(super) fn ip(&self, host: Host) -> Ipv4Addr {
        self.network.address(host.site().1)
    }

    /// A port of `host` that is free for TCP and UDP, and is given out once.
    ///
    /// # Errors
    /// When there is none left.
    pub fn address(&self, host: Host) -> Result<SocketAddr> {
        let next = |_| SocketAddr::from((self.ip(host), self.next_port.fetch_add(1, Ordering::Relaxed)));
        // On loopback another program may listen at all addresses.
        let free = |at: &SocketAddr| self.can_cut() || (TcpListener::bind(at).is_ok() && UdpSocket::bind(at).is_ok());
        PORTS.map(next).find(free).with_context(|| format!("no free port at {}", self.ip(host)))
    }

    /// Starts `program` at `host`. Its output is appended to the log called `name`.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(&self, name: &str, host: Host, program: &Path, args: Vec<String>) -> Result<Running> {
        self.run(&self.recipe(name, host, program, args))
    }

    /// The same as PostgreSQL's user.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start_unprivileged(&self, name: &str, host: Host, program: &Path, args: Vec<String>) -> Result<Running> {
        self.start(name, host, Path::new("setpriv"), [unprivileged(program, "KILL"), args].concat())
    }

    fn recipe(&self, name: &str, host: Host, program: &Path, args: Vec<String>) -> Recipe {
        let (env, log) = (vec![("NO_COLOR".to_owned(), "1".to_owned())], self.paths.log(name));
        Recipe { name: name.to_owned(), place: host.site().0, program: program.to_owned(), args, env, log }
    }

    pub(super) fn run(&self, recipe: &Recipe) -> Result<Running> {
        recipe.start(&self.network, &self.slot)
    }

    /// All that the programs called `name` have printed.
    #[must_use]
    pub fn log(&self, name: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.paths.log(name)).unwrap_or_default()).into_owned()
    }

    /// The end of that log under a heading, without the load's statements.
    pub(super) fn last_words(&self, name: &str) -> String {
        let log = self.log(name);
        let lines: Vec<&str> = log.lines().filter(|l| !l.contains("into written")).collect();
        format!("--- {name}\n{}\n", lines[lines.len().saturating_sub(25)..].join("\n"))
    }

    /// Starts an etcd of one to three members, and waits for its leader.
    ///
    /// # Errors
    /// When there is no `etcd` on PATH, or it does not come up.
    pub async fn etcd(&self, members: usize) -> Result<Etcd> {
        let places: Vec<_> = (0..members).map(Host::Store).map(|host| (host.site().0, self.ip(host))).collect();
        let mut etcd = Etcd::at(&self.network, Arc::clone(&self.slot), &places, self.folder(), None)?;
        for i in 0..members {
            etcd.start_on(&self.network, i)?;
        }
        etcd.leader().await?;
        Ok(etcd)
    }

    /// Whether hosts are in namespaces, so that their packets can be dropped.
    #[must_use]
    pub fn can_cut(&self) -> bool {
        matches!(self.network, Network::Namespaces { .. })
    }

    /// Drops all packets from and to `host`.
    ///
    /// # Errors
    /// On loopback.
    pub fn black_hole(&self, host: Host) -> Result<()> {
        self.network.drop_packets(&host.site().0, true)
    }

    /// Drops the packets between `host` and `others`.
    ///
    /// # Errors
    /// On loopback.
    pub fn cut(&self, host: Host, others: &[Host]) -> Result<()> {
        self.network.drop_between(&host.site().0, &others.iter().map(|other| self.ip(*other)).collect::<Vec<_>>())
    }

    /// Lets all packets of `host` pass again.
    ///
    /// # Errors
    /// When none were dropped.
    pub fn heal(&self, host: Host) -> Result<()> {
        self.network.drop_packets(&host.site().0, false)
    }
}

impl Drop for Ground {
    /// A PostgreSQL that is paused, or is Patroni's, outlives its parent. It is asked first, so that it frees its shared memory.
    fn drop(&mut self) {
        signal_all(self.folder(), Signal::SIGQUIT);
        signal_all(self.folder(), Signal::SIGCONT);
        let begun = Instant::now();
        while !processes(self.folder()).is_empty() && begun.elapsed() < Duration::from_secs(2) {
            std::thread::yield_now();
        }
        signal_all(self.folder(), Signal::SIGKILL);
    }
}

/// Flags with their values, as arguments.
pub(super) fn flags(pairs: &[(&str, &dyn std::fmt::Display)]) -> Vec<String> {
    pairs.iter().flat_map(|(flag, value)| [(*flag).to_owned(), value.to_string()]).collect()
}
