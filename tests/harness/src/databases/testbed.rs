//! Testbed for database components: a working directory and one host address per component. Also allocates ports and
//! runs processes as the PostgreSQL user.

use super::postgres::{chown_to_postgres, processes, signal_all, unprivileged};
use crate::consul::{Consul, ConsulHost};
use crate::etcd::Etcd;
use crate::network::{Interconnect, Network, Site};
use crate::paths::Paths;
use crate::process::{Process, read_log};
use crate::relay::Delays;
use crate::testbed::BaseTestbed;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

/// Below Linux's ephemeral range, so that no outgoing connection takes a port before it is bound or while its process
/// restarts.
const PORTS: std::ops::Range<u16> = 20_000..21_000;
/// Number of hosts of each indexed kind.
const HOSTS: usize = 3;

/// A host with its own address. Indexes range from 0 to 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Host {
    Member(usize),
    Store(usize),
    Patroni(usize),
    /// Servers and probers.
    Control,
    /// Reference hosts, which probers use to check their own connectivity.
    Reference,
    /// Service endpoints, which determine the health of the regions.
    Service,
}

impl Host {
    fn all() -> impl Iterator<Item = Self> {
        let numbered = (0..HOSTS).flat_map(|i| [Self::Member(i), Self::Store(i), Self::Patroni(i)]);
        numbered.chain([Self::Control, Self::Reference, Self::Service])
    }

    /// The host's namespace and the last octet of its address.
    pub(crate) fn site(self) -> (String, u8) {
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

/// A directory and an address range exclusive to one run. Dropping it stops every process started on it.
#[derive(Debug)]
pub struct DatabaseTestbed {
    testbed: BaseTestbed,
    next_port: AtomicU16,
    /// Added to the last octet of each host's address.
    octet_offset: u8,
}

impl Deref for DatabaseTestbed {
    type Target = BaseTestbed;
    fn deref(&self) -> &BaseTestbed {
        &self.testbed
    }
}

impl DatabaseTestbed {
    /// Creates a testbed on loopback addresses.
    pub fn on_loopback() -> Result<Arc<Self>> {
        Self::open(Interconnect::Loopback)
    }

    /// Like [`Self::on_loopback`], but it starts only the programs that were [installed](Self::install).
    pub fn without_programs() -> Result<Arc<Self>> {
        let mut paths = Self::temporary_paths()?;
        paths.bin.clone_from(&paths.work);
        BaseTestbed::open_in(paths, &Self::sites(), Interconnect::Loopback).map(Self::around)
    }

    /// Creates a testbed with one network namespace per host, if the system allows it. See [`Self::can_cut`].
    pub fn with_namespaces() -> Result<Arc<Self>> {
        Self::open(Interconnect::Bridge)
    }

    /// Creates a testbed with one network namespace per host, and this round trip between providers. Hosts with the
    /// same index share a provider, and all the others are in one more.
    pub fn with_round_trip(round_trip: Duration) -> Result<Arc<Self>> {
        let provider = |host| if let Host::Member(i) | Host::Store(i) | Host::Patroni(i) = host { i } else { HOSTS };
        let sites = || Host::all().map(provider).enumerate();
        let apart = sites().flat_map(|(a, own)| sites().filter(move |site| site.1 != own).map(move |(b, _)| (a, b)));
        let delays = Delays { one_way: apart.map(|pair| (pair, round_trip / 2)).collect(), jitter_percent: 0 };
        Self::open(Interconnect::Relay { delays, loss_bps: 0, seed: 0 })
    }

    /// Creates a testbed on the network of `other`, which must have [`Self::sites`].
    pub(crate) fn beside(other: &BaseTestbed) -> Result<Arc<Self>> {
        Ok(Self::around(other.share(Self::temporary_paths()?)))
    }

    /// Like [`Self::beside`], for a network that uses the hosts' usual addresses otherwise, and has
    /// [`Self::shifted_sites`] instead.
    pub(crate) fn shifted_beside(other: &BaseTestbed, octet_offset: u8) -> Result<Arc<Self>> {
        let testbed = other.share(Self::temporary_paths()?);
        Ok(Arc::new(Self { testbed, next_port: AtomicU16::new(PORTS.start), octet_offset }))
    }

    pub(crate) fn sites() -> Vec<Site> {
        Self::shifted_sites(0)
    }

    pub(crate) fn shifted_sites(octet_offset: u8) -> Vec<Site> {
        Host::all().map(Host::site).map(|(name, octet)| (name, vec![octet + octet_offset])).collect()
    }

    fn open(interconnect: Interconnect) -> Result<Arc<Self>> {
        BaseTestbed::open_in(Self::temporary_paths()?, &Self::sites(), interconnect).map(Self::around)
    }

    fn around(testbed: BaseTestbed) -> Arc<Self> {
        Arc::new(Self { testbed, next_port: AtomicU16::new(PORTS.start), octet_offset: 0 })
    }

    fn temporary_paths() -> Result<Paths> {
        // Avoid TMPDIR, which may be inaccessible to the PostgreSQL user or too long for a socket path.
        let folder = tempfile::Builder::new().prefix("tidegate-").tempdir_in("/tmp")?;
        chown_to_postgres(folder.path())?;
        Paths::temporary(folder)
    }

    /// The working directory, writable by the PostgreSQL user.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.paths.work
    }

    /// Finds a built workspace program, or one on PATH.
    pub fn program(&self, name: &str) -> Result<PathBuf> {
        self.paths.program(name)
    }

    /// Like [`Self::program`], but at a path the PostgreSQL user can execute. The checkout may be inaccessible to that
    /// user.
    pub fn shared_program(&self, name: &str) -> Result<PathBuf> {
        let (built, shared) = (self.program(name)?, self.paths.file(name));
        let for_all = built.metadata()?.permissions().mode() & 0o005 == 0o005;
        if shared.exists() || (for_all && std::fs::hard_link(&built, &shared).is_ok()) {
            return Ok(shared);
        }
        self.install(&built)?;
        Ok(shared)
    }

    /// Copies a program into the working directory. As with a package upgrade, running processes keep the one before.
    pub fn install(&self, program: &Path) -> Result<()> {
        // Copy in a subprocess: a child of this process could inherit the open file, and executing it would fail with
        // ETXTBSY.
        let copied = std::process::Command::new("install").args([program, self.folder()]).status()?;
        ensure!(copied.success(), "{} cannot be copied to {}", program.display(), self.folder().display());
        Ok(())
    }

    pub(crate) fn ip(&self, host: Host) -> Ipv4Addr {
        self.network.address(host.site().1 + self.octet_offset)
    }

    /// Allocates a port on `host` that is free for both TCP and UDP. No port is returned twice.
    pub fn address(&self, host: Host) -> Result<SocketAddr> {
        let next = |_| SocketAddr::from((self.ip(host), self.next_port.fetch_add(1, Ordering::Relaxed)));
        // On loopback, another program may be listening on the wildcard address.
        let free = |at: &SocketAddr| self.can_cut() || (TcpListener::bind(at).is_ok() && UdpSocket::bind(at).is_ok());
        PORTS.map(next).find(free).with_context(|| format!("no free port at {}", self.ip(host)))
    }

    /// Like [`Self::address`] for the member with this index, but with an address that a network interface has. MySQL accepts no
    /// other for its group. On loopback that is only 127.0.0.1, where each testbed has ports of its own.
    pub(super) fn interface_address(&self, member: usize) -> Result<SocketAddr> {
        if self.can_cut() {
            return self.address(Host::Member(member));
        }
        let first = PORTS.end + u16::from(self.slot.number) * HOSTS as u16 + member as u16;
        let mut candidates = (first..32_000).step_by(1_000).map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        candidates.find(|at| TcpListener::bind(at).is_ok()).context("no free port at 127.0.0.1")
    }

    /// Starts `program` at `host`. Its output is appended to the log called `name`.
    pub fn start(&self, name: &str, host: Host, program: &Path, args: Vec<String>) -> Result<Process> {
        self.spawn(&self.paths.process(name, &host.site().0, program.to_owned(), args).without_colour())
    }

    /// Like [`Self::start`], but as the PostgreSQL user.
    pub fn start_unprivileged(&self, name: &str, host: Host, program: &Path, args: Vec<String>) -> Result<Process> {
        self.start(name, host, Path::new("setpriv"), [unprivileged(program, "KILL"), args].concat())
    }

    /// The full output of the programs called `name`.
    #[must_use]
    pub fn log(&self, name: &str) -> String {
        read_log(&self.paths.log(name))
    }

    /// The tail of that log under a heading, without the write load's statements.
    pub(super) fn log_tail(&self, name: &str) -> String {
        let log = self.log(name);
        let lines: Vec<&str> = log.lines().filter(|l| !l.contains("into written")).collect();
        format!("--- {name}\n{}\n", lines[lines.len().saturating_sub(25)..].join("\n"))
    }

    /// Starts an etcd of one to three members, and waits for its leader.
    pub async fn etcd(&self, members: usize) -> Result<Etcd> {
        let sites: Vec<_> = (0..members).map(Host::Store).map(|host| (host.site().0, self.ip(host))).collect();
        let mut etcd = self.configure_etcd(&sites, self.folder())?;
        for i in 0..members {
            etcd.start_on(&self.network, i)?;
        }
        etcd.leader().await?;
        Ok(etcd)
    }

    /// Starts a Consul server on each store host, and waits for their leader.
    pub async fn consul(&self) -> Result<Consul> {
        let on = |host: Host| ConsulHost { ip: self.ip(host), prefix: self.network.prefix(&host.site().0) };
        let hosts: Vec<ConsulHost> = (0..HOSTS).map(Host::Store).map(on).collect();
        Consul::on_hosts(self.folder(), &hosts, &serde_json::json!({})).await
    }

    /// Whether hosts are in namespaces, so that their packets can be dropped.
    #[must_use]
    pub fn can_cut(&self) -> bool {
        matches!(*self.network, Network::Namespaces { .. })
    }

    /// Drops all packets from and to `host`. Fails on loopback.
    pub fn black_hole(&self, host: Host) -> Result<()> {
        self.network.drop_packets(&host.site().0, true)
    }

    /// Drops packets between `host` and `others`. Fails on loopback.
    pub fn cut(&self, host: Host, others: &[Host]) -> Result<()> {
        self.network.drop_between(&host.site().0, &others.iter().map(|other| self.ip(*other)).collect::<Vec<_>>())
    }

    /// Stops dropping packets for `host`. Fails if none were being dropped.
    pub fn heal(&self, host: Host) -> Result<()> {
        self.network.drop_packets(&host.site().0, false)
    }
}

impl Drop for DatabaseTestbed {
    /// A paused or Patroni-managed PostgreSQL outlives its parent. Send SIGQUIT first so that it frees its shared
    /// memory.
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

/// Flattens flag and value pairs into arguments.
pub(super) fn flags(pairs: &[(&str, &dyn std::fmt::Display)]) -> Vec<String> {
    pairs.iter().flat_map(|(flag, value)| [(*flag).to_owned(), value.to_string()]).collect()
}
