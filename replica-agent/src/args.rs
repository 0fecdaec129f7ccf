//! The flags of the subcommands.

use anyhow::Context;
use clap::Args;
use std::net::SocketAddr;
use std::path::PathBuf;
use tidegate_identity::TlsArgs;

/// PostgreSQL's directories.
#[derive(Debug, Clone, Args)]
pub(crate) struct PostgresPaths {
    /// PostgreSQL's data directory.
    #[arg(long, env = "PGDATA")]
    data: Option<PathBuf>,
    /// Directory of PostgreSQL's binaries.
    #[arg(long, default_value = "/usr/lib/postgresql/15/bin")]
    pub(crate) bin: PathBuf,
    /// Socket directory. Restrict it to the PostgreSQL user, because anyone with access bypasses the gate.
    #[arg(long, default_value = "/run/tidegate")]
    pub(crate) run: PathBuf,
}
impl PostgresPaths {
    pub(crate) fn data(&self) -> anyhow::Result<PathBuf> {
        self.data.clone().context("PostgreSQL needs --data")
    }
    pub(crate) fn watchdog_socket(&self) -> PathBuf {
        self.run.join("guard")
    }
}

/// How the agent logs in to the local MySQL.
#[derive(Debug, Clone, Args)]
pub(crate) struct MysqlArgs {
    /// MySQL's Unix socket. Required for `engine: mysql`, which ignores the flags of PostgreSQL and the gate.
    #[arg(long, value_name = "FILE")]
    pub(crate) mysql_socket: Option<PathBuf>,
    /// The agent's MySQL account, with all privileges.
    #[arg(long, value_name = "NAME", default_value = "root")]
    pub(crate) mysql_user: String,
    /// A file (mode 0600) with that account's password.
    #[arg(long, value_name = "FILE")]
    pub(crate) mysql_password_file: Option<PathBuf>,
}

/// Identifies the database, this member, and the store.
#[derive(Debug, Clone, Args)]
pub(crate) struct MemberArgs {
    /// The database's configuration, identical on all members: one document of `kind: Database`.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// This member's name in that file.
    #[arg(long, value_name = "NAME")]
    pub(crate) member: String,
    /// Store that holds the database's record: `etcd://HOST:2379,HOST:2379/PREFIX` or
    /// `consul://HOST:8500,HOST:8500/PREFIX`. A MySQL member needs it only for `found`.
    #[arg(long, value_name = "etcd://...|consul://...", required_unless_present = "mysql_socket")]
    pub(crate) store: Option<String>,
    /// Credentials for the store.
    #[command(flatten)]
    pub(crate) store_access: tidegate_store_etcd::EtcdAccess,
    /// ACL token for a store in Consul on one line, mode 0600. --store-ca, --store-cert and --store-key apply to Consul
    /// too.
    #[arg(long, value_name = "FILE", conflicts_with = "user")]
    pub(crate) store_token: Option<PathBuf>,
    /// Allow plaintext connections beyond loopback.
    #[arg(long)]
    pub(crate) insecure_plaintext: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(crate) member_args: MemberArgs,
    #[command(flatten)]
    pub(crate) paths: PostgresPaths,
    #[command(flatten)]
    pub(crate) mysql: MysqlArgs,
    /// Directory for the agent's persistent state.
    #[arg(long, value_name = "DIR")]
    pub(crate) state_dir: PathBuf,
    /// RPC listen address for failover coordinators and other agents.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) listen: SocketAddr,
    /// Listen address for writers.
    #[arg(long, value_name = "ADDRESS", required_unless_present = "mysql_socket")]
    pub(crate) writer: Option<SocketAddr>,
    /// Listen address for standbys.
    #[arg(long, value_name = "ADDRESS", required_unless_present = "mysql_socket")]
    pub(crate) replication: Option<SocketAddr>,
    /// Listen address for readers.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) reader: Option<SocketAddr>,
    /// PEM file (mode 0600) with the TLS certificate and key that the gate presents to clients.
    #[arg(long = "gate-cert", value_name = "FILE")]
    pub(crate) gate_cert: Option<PathBuf>,
    /// Admit remote clients even if PostgreSQL asks for no password (`trust` in pg_hba.conf).
    #[arg(long)]
    pub(crate) insecure_trust: bool,
    /// Maximum concurrent writer and reader sessions. Standbys have a separate limit.
    #[arg(long, default_value_t = 1000)]
    pub(crate) sessions_max: usize,
    /// Number of threads that serve the gate.
    #[arg(long, default_value_t = 1)]
    pub(crate) gate_threads: usize,
    /// Address of /metrics and /healthz.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) metrics: Option<SocketAddr>,
    /// The agent's role: a superuser that can connect over PostgreSQL's socket. The gate rejects this role.
    #[arg(long, default_value = "postgres")]
    pub(crate) role: String,
    /// Role or MySQL account that members use to connect to each other.
    #[arg(long, default_value = "tidegate_standby")]
    pub(crate) standby_user: String,
    /// A `.pgpass` file with that role's password.
    #[arg(long, value_name = "FILE")]
    pub(crate) standby_passfile: Option<PathBuf>,
    /// MySQL: a file (mode 0600) with that account's password.
    #[arg(long, value_name = "FILE", requires = "mysql_socket")]
    pub(crate) standby_password_file: Option<PathBuf>,
    /// WAL that the primary keeps for a standby that is behind, in MiB. Beyond this, the standby needs a new copy.
    #[arg(long, value_name = "MIB", default_value_t = 4096)]
    pub(crate) wal_retention: u32,
    /// The libpq `sslmode` for standby connections to the primary.
    #[arg(long, default_value = "verify-full")]
    pub(crate) standby_sslmode: String,
    /// CA that signed the members' --gate-cert, if it is not --tls-ca.
    #[arg(long, value_name = "FILE")]
    pub(crate) standby_ca: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
}

#[derive(Debug, Args)]
pub(crate) struct BootstrapArgs {
    #[command(flatten)]
    pub(crate) member_args: MemberArgs,
    #[command(flatten)]
    pub(crate) paths: PostgresPaths,
    #[command(flatten)]
    pub(crate) mysql: MysqlArgs,
}
