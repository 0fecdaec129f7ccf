//! Command-line flags of the server.

use crate::cluster::LocalServer;
use crate::runtime::own_secrets::OwnSecrets;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Parser, Subcommand};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tidegate_api::tokens::Role;
use tidegate_detector::gossip::GossipAddress;
use tidegate_domain::{Name, RegionName};
use tidegate_identity::{Identity, TlsArgs};
use tidegate_process::log::LogFormat;

#[derive(Debug, Parser)]
#[command(name = "xds-server", version, about = "Decides and publishes where traffic goes")]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) verb: Option<Verb>,
    #[command(flatten)]
    pub(crate) serve: Serve,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Print the operator API's OpenAPI document.
    Openapi,
    /// Generate an access token and its line for the token file.
    Token {
        /// Name of the token's holder, recorded in the audit log.
        #[arg(long)]
        subject: String,
        /// Role granted by the token.
        #[arg(long, value_parser = PossibleValuesParser::new(Role::NAMES).try_map(|r| r.parse::<Role>()))]
        role: Role,
        /// Expire after this many days. By default the token never expires.
        #[arg(long)]
        days: Option<u32>,
        /// Write the token to this new file (mode 0600) instead of printing it. The CLI reads it with the same flag.
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
    /// Generate a key for the gossip keyring file, or for `sessionKeys` in the --sign-in file.
    Key,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Serve {
    /// Name of this server. Must be unique among servers and gossip members.
    #[arg(long, default_value = "server-1")]
    pub(crate) name: String,
    /// Configuration directory.
    #[arg(long)]
    pub(crate) config: Option<PathBuf>,
    /// If this version cannot load the committed configuration, use the one in --config, provided it has this revision.
    #[arg(long, value_name = "REVISION")]
    pub(crate) take_revision: Option<String>,
    /// Store for decisions: a directory for a single server, or `etcd://HOST:2379,HOST:2379/PREFIX` for several. If
    /// repeated, the last value wins.
    #[arg(long, value_name = "DIR|etcd://...", overrides_with = "store")]
    pub(crate) store: Option<PathBuf>,
    /// Use a store that belongs to another fleet, provided it has this identity, which the refusal names. The store
    /// keeps its configuration and history, and the adoption is recorded in the audit log.
    #[arg(long, value_name = "ID")]
    pub(crate) adopt_store: Option<String>,
    /// Directory in which this server keeps the console's charts across restarts. Defaults to a location next to the
    /// store directory, or with etcd to `store-charts` next to --archive-dir.
    #[arg(long, value_name = "DIR")]
    pub(crate) charts_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) store_access: tidegate_store_etcd::EtcdAccess,
    #[command(flatten)]
    pub(crate) global: crate::global::Flags,
    /// The cell that this server belongs to. All servers of one --store have the same.
    #[arg(long, value_name = "NAME", requires = "global_store", value_parser = Name::new)]
    pub(crate) cell: Option<Name>,
    /// State that this server and its embedded store run in none of the fleet's regions, so that no loss takes them.
    /// Ignored with etcd, and if the fleet has a ControlPlane document.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    #[arg(default_value_t = false, default_missing_value = "true")]
    pub(crate) outside_fleet: bool,
    /// The region in which this server runs, so that a drain can warn before it puts all traffic in the same cloud.
    /// Ignored with etcd, and if the fleet has a ControlPlane document.
    #[arg(long, value_name = "PROVIDER/REGION", value_parser = RegionName::new)]
    pub(crate) region: Option<RegionName>,
    /// Directory for the backups of the store and the global store that an upgraded server writes before it migrates
    /// the store. Defaults to a location next to the store directory, or with etcd to `store-backups` next to
    /// --archive-dir.
    #[arg(long, value_name = "DIR")]
    pub(crate) store_backups: Option<PathBuf>,
    /// Restore a backup, or a copy of a store directory, into the empty store given by --store, then exit.
    /// Until an admin applies a configuration, traffic goes only to countries that both the backup and --config permit.
    /// Without --config here, the first server to start compares its own.
    #[arg(long, value_name = "FILE|DIR", requires = "store")]
    pub(crate) restore: Option<PathBuf>,
    /// With --restore: use all of the backup's permitted countries at once, also those that the files forbid.
    #[arg(long, requires = "restore")]
    pub(crate) confirm_residency: bool,
    #[command(flatten)]
    pub(crate) history: crate::retention::Flags,
    /// Directory of database files. This server coordinates their failover while it is the leader. Requires etcd or
    /// --global-store.
    #[arg(long, value_name = "DIR")]
    pub(crate) databases: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) market: crate::cost::Flags,
    #[command(flatten)]
    pub(crate) health_query: crate::health_query::HealthQueryFlags,
    /// Token file (mode 0600), with lines generated by `xds-server token`.
    #[arg(long)]
    pub(crate) tokens: Option<PathBuf>,
    /// YAML file (mode 0600) that lets this server sign users in and renew their sessions. It has `issuer` and
    /// `sessionKeys`, and optionally `clientSecret`, `maxAgeHours` and `authorizationParameters`. Give every server the
    /// same. Changes need no restart.
    #[arg(long, value_name = "FILE")]
    pub(crate) sign_in: Option<PathBuf>,
    /// Gossip keyring file (mode 0600).
    #[arg(long)]
    pub(crate) keyring: Option<PathBuf>,
    /// Listen address for the operator API and /metrics.
    #[arg(long, default_value = "127.0.0.1:8400")]
    pub(crate) api: SocketAddr,
    /// External URL of the operator API, if different from --api, such as `https://server-1.example:8400`. Followers
    /// pass requests to the leader's URL, and the console offers it when another server fails.
    #[arg(long, value_name = "URL")]
    pub(crate) api_url: Option<String>,
    /// Listen address for gRPC: ADS for edges and target lists for probers.
    #[arg(long, default_value = "127.0.0.1:8401")]
    pub(crate) xds: SocketAddr,
    /// URL at which other servers reach this server's gRPC port, if different from --xds.
    #[arg(long, value_name = "URL")]
    pub(crate) xds_url: Option<String>,
    /// UDP listen address for gossip.
    #[arg(long, default_value = "127.0.0.1:8402")]
    pub(crate) gossip: SocketAddr,
    /// Gossip address advertised to other members, if different from --gossip. A host name is resolved once, at the
    /// start.
    #[arg(long)]
    pub(crate) advertise: Option<GossipAddress>,
    /// The address to which --advertise resolved.
    #[arg(skip)]
    pub(crate) advertised: Option<SocketAddr>,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
    #[command(flatten)]
    pub(crate) paging: crate::alerting::AlertmanagerFlags,
    #[command(flatten)]
    pub(crate) opa: crate::opa::Flags,
    /// Accept plaintext as well as TLS while a fleet migrates to certificates. Non-loopback addresses also need
    /// --insecure-plaintext.
    #[arg(long)]
    pub(crate) tls_optional: bool,
    /// Count a prober's reports only if they are signed with its certificate. `tidegate check` says when every prober
    /// signs. Needs --tls-cert.
    #[arg(long, env = "TIDEGATE_REQUIRE_SIGNED_REPORTS")]
    pub(crate) require_signed_reports: bool,
    /// Allow plaintext on non-loopback addresses. Shown by `status`.
    #[arg(long)]
    pub(crate) insecure_plaintext: bool,
    /// On SIGTERM, spread edge disconnections over this many milliseconds.
    #[arg(long, default_value_t = 2_000)]
    pub(crate) shutdown_spread_ms: u64,
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub(crate) log_format: LogFormat,
}

impl Serve {
    /// Sets `advertised`. Waits while a host name does not resolve.
    pub(crate) async fn resolve_advertise(&mut self) {
        if let Some(address) = &self.advertise {
            self.advertised = Some(address.resolve().await);
        }
    }

    /// The sibling of the store directory whose name ends in `suffix`. `None` for etcd.
    pub(crate) fn beside_store(&self, suffix: &str) -> Option<PathBuf> {
        let dir = self.store.as_ref().filter(|store| !store.to_string_lossy().starts_with("etcd://"))?;
        let name = dir.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        Some(dir.with_file_name(format!("{name}-{suffix}")))
    }

    pub(crate) fn charts_dir(&self) -> PathBuf {
        let dir = self.charts_dir.clone().or_else(|| self.beside_store("charts"));
        dir.unwrap_or_else(|| self.archive_dir().with_file_name("store-charts"))
    }

    pub(crate) fn store_backups_dir(&self) -> PathBuf {
        let dir = self.store_backups.clone().or_else(|| self.beside_store("backups"));
        dir.unwrap_or_else(|| self.archive_dir().with_file_name("store-backups"))
    }

    pub(crate) fn archive_dir(&self) -> PathBuf {
        let dir = self.history.archive_dir.clone().or_else(|| self.beside_store("archive"));
        dir.unwrap_or_else(|| "/var/lib/tidegate/store-archive".into())
    }

    /// The secrets that the flags name, and the `feed_keys`. A new flag for a secret belongs here.
    pub(crate) fn own_secrets(&self, feed_keys: Vec<PathBuf>) -> OwnSecrets {
        let Self { tls, store_access, paging, health_query, .. } = self;
        let keys = [&self.tokens, &self.sign_in, &self.keyring, &tls.tls_cert, &tls.tls_key];
        let store = [&self.store, &store_access.key, &store_access.user];
        let mut private: Vec<PathBuf> = keys.into_iter().chain(store).flatten().cloned().collect();
        private.push(self.archive_dir());
        private.push(self.store_backups_dir());
        private.extend(self.global.secret_files());
        private.extend(self.opa.secret_files());
        let monitoring = [&paging.alertmanager_user, &paging.alertmanager_token, &health_query.health_query_key];
        OwnSecrets::new(private, monitoring.into_iter().flatten().cloned().chain(feed_keys).collect())
    }

    /// This server's advertised addresses and identity.
    pub(crate) fn me(&self, identity: Option<Arc<Identity>>) -> LocalServer {
        let url = |configured: &Option<String>, at: SocketAddr, tls: bool| {
            configured.clone().unwrap_or_else(|| format!("http{}://{at}", if tls { "s" } else { "" }))
        };
        let tls = self.tls.is_given();
        LocalServer {
            name: self.name.clone(),
            // Operators send tokens, so never redirect them from TLS to plaintext.
            api: url(&self.api_url, self.api, tls),
            // During a migration to TLS, servers without certificates also connect here.
            grpc: url(&self.xds_url, self.xds, tls && !self.tls_optional),
            identity,
            insecure_plaintext: self.insecure_plaintext,
        }
    }

    /// Non-loopback addresses that would accept plaintext.
    pub(crate) fn exposed(&self) -> Vec<String> {
        let accepts_plaintext = !self.tls.is_given() || self.tls_optional;
        if !accepts_plaintext {
            return Vec::new();
        }
        let exposed = [self.api, self.xds].into_iter().filter(|address| !address.ip().is_loopback());
        exposed.map(|address| address.to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new flag for a file fails this test until it is either protected or listed here.
    #[test]
    fn every_file_flag_is_protected_or_holds_no_credential() {
        let harmless = ["signals", "store-cert", "global-store-cert", "backup-global", "restore-global"];
        let command = <Cli as clap::CommandFactory>::command();
        let mut args = vec!["xds-server".to_owned(), "--global-store=etcd://127.0.0.1:1/a".to_owned()];
        args.extend(["bundle", "decision-log", "health-query"].map(|name| format!("--{name}-url=http://127.0.0.1:1")));
        args.push("--health-query=up".to_owned());
        let mut secret_files = Vec::new();
        for arg in command.get_arguments() {
            let names = arg.get_value_names().unwrap_or_default();
            let flag = arg.get_long().unwrap_or_default();
            let is_file =
                names.iter().any(|name| name.as_str().ends_with("FILE")) || ["tokens", "keyring"].contains(&flag);
            if is_file && !flag.ends_with("-ca") && !harmless.contains(&flag) {
                secret_files.push((flag, tempfile::NamedTempFile::new().unwrap()));
            }
        }
        assert!(secret_files.len() >= 16, "{secret_files:?}");
        args.extend(
            ["store-ca", "store-cert", "global-store-ca", "global-store-cert"].map(|flag| format!("--{flag}=a")),
        );
        // These two flags conflict.
        for omitted in ["alertmanager-user", "alertmanager-token"] {
            let given = secret_files.iter().filter(|(flag, _)| *flag != omitted);
            let file_args = given.clone().map(|(flag, file)| format!("--{flag}={}", file.path().display()));
            let serve = Cli::try_parse_from(args.iter().cloned().chain(file_args)).unwrap().serve;
            let secrets = serve.own_secrets(Vec::new());
            for (flag, file) in given {
                let error = secrets.password_in_file(file.path()).expect_err(flag);
                assert!(error.to_string().contains("a secret of the server"), "{flag}: {error}");
            }
        }
    }

    /// The chart and the systemd unit can write only below `/var/lib/tidegate`.
    #[test]
    fn backups_go_beside_the_store_or_the_archive_by_default() {
        let dir = |args: &[&str]| Cli::parse_from([&["xds-server"], args].concat()).serve.store_backups_dir();
        let etcd = "--store=etcd://10.0.1.5:2379/tidegate";
        assert_eq!(dir(&[etcd]), PathBuf::from("/var/lib/tidegate/store-backups"));
        assert_eq!(dir(&[etcd, "--archive-dir=/data/archive"]), PathBuf::from("/data/store-backups"));
        assert_eq!(dir(&["--store=/data/own"]), PathBuf::from("/data/own-backups"));
    }

    #[test]
    fn last_store_flag_wins() {
        let args = ["xds-server", "--store", "/var/lib/tidegate/store", "--store", "etcd://10.0.1.5:2379/tidegate"];
        let serve = Cli::try_parse_from(args).unwrap().serve;
        assert_eq!(serve.store, Some("etcd://10.0.1.5:2379/tidegate".into()));
    }

    #[test]
    fn api_url_uses_tls_when_certificates_are_set() {
        let urls = |args: &[&str]| {
            let me = Cli::try_parse_from([&["xds-server"], args].concat()).unwrap().serve.me(None);
            (me.api, me.grpc)
        };
        let api = "127.0.0.1:8400";
        let grpc = "127.0.0.1:8401";
        let certificates = ["--tls-cert", "s.pem", "--tls-ca", "ca.pem"];
        assert_eq!(urls(&[]), (format!("http://{api}"), format!("http://{grpc}")));
        assert_eq!(urls(&certificates), (format!("https://{api}"), format!("https://{grpc}")));
        let changing = [&certificates[..], &["--tls-optional"]].concat();
        assert_eq!(urls(&changing), (format!("https://{api}"), format!("http://{grpc}")));
    }
}
