//! What the server is started with.

use crate::cluster::Me;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Parser, Subcommand};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tidegate_api::tokens::Role;
use tidegate_identity::{Access, Identity};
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
    /// Prints the operator API's OpenAPI document.
    Openapi,
    /// Prints a new token, and the line for the token file that lets it in.
    Token {
        /// Who will hold it; stands in the audit.
        #[arg(long)]
        subject: String,
        /// What it may do.
        #[arg(long, value_parser = PossibleValuesParser::new(Role::WORDS).try_map(|r| r.parse::<Role>()))]
        role: Role,
        /// Ends after so many days; without it, never.
        #[arg(long)]
        days: Option<u32>,
    },
    /// Prints a new line for a keyring file.
    Key,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Serve {
    /// Name of this server, unique among the servers and the members of the gossip.
    #[arg(long, default_value = "server-1")]
    pub(crate) name: String,
    /// Configuration directory.
    #[arg(long)]
    pub(crate) config: Option<PathBuf>,
    /// Where this version cannot use the committed configuration: take the one in --config, if it has this revision.
    #[arg(long, value_name = "REVISION")]
    pub(crate) take_revision: Option<String>,
    /// Where decisions are recorded: a directory, for one server, or an etcd as `etcd://HOST:2379,HOST:2379/PREFIX`, for
    /// several. The last one said counts.
    #[arg(long, value_name = "DIR|etcd://...", overrides_with = "store")]
    pub(crate) store: Option<PathBuf>,
    #[cfg(feature = "etcd")]
    #[command(flatten)]
    pub(crate) store_access: tidegate_store_etcd::Access,
    /// Where a backup is put before a new version changes how the store is laid out; beside the store's directory if nothing is said.
    #[arg(long, value_name = "DIR")]
    pub(crate) store_backups: Option<PathBuf>,
    /// Restores a backup, or a copy of a store's directory, into the empty store that --store names, and ends.
    #[arg(long, value_name = "FILE|DIR", requires = "store")]
    pub(crate) restore: Option<PathBuf>,
    /// Folder with the files of databases whose failover this server drives, while it drives the fleet; needs an etcd.
    #[arg(long, value_name = "DIR")]
    pub(crate) databases: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) market: crate::cost::Flags,
    /// Token file, mode 0600: a line each, written by `xds-server token`.
    #[arg(long)]
    pub(crate) tokens: Option<PathBuf>,
    /// Keyring of the gossip, mode 0600.
    #[arg(long)]
    pub(crate) keyring: Option<PathBuf>,
    /// Operator API and /metrics.
    #[arg(long, default_value = "127.0.0.1:8400")]
    pub(crate) api: SocketAddr,
    /// Where people reach the operator API, if not at --api, as in `https://server-1.example:8400`: told to those who ask a
    /// server that follows another.
    #[arg(long, value_name = "URL")]
    pub(crate) api_url: Option<String>,
    /// gRPC: ADS for edges, target lists for probers.
    #[arg(long, default_value = "127.0.0.1:8401")]
    pub(crate) xds: SocketAddr,
    /// Where other servers of the same store reach the gRPC, if not at --xds.
    #[arg(long, value_name = "URL")]
    pub(crate) xds_url: Option<String>,
    /// UDP of the gossip.
    #[arg(long, default_value = "127.0.0.1:8402")]
    pub(crate) gossip: SocketAddr,
    /// Where other members reach the gossip, if not at --gossip.
    #[arg(long)]
    pub(crate) advertise: Option<SocketAddr>,
    #[command(flatten)]
    pub(crate) tls: Access,
    #[command(flatten)]
    pub(crate) paging: crate::alerting::Access,
    /// With certificates: take plain text too, while a fleet changes over. Beyond loopback that needs
    /// --insecure-plaintext.
    #[arg(long)]
    pub(crate) tls_optional: bool,
    /// Serve plain text beyond loopback. Shown by `status`.
    #[arg(long)]
    pub(crate) insecure_plaintext: bool,
    /// On SIGTERM edges are sent away spread over so many milliseconds.
    #[arg(long, default_value_t = 2_000)]
    pub(crate) shutdown_spread_ms: u64,
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub(crate) log_format: LogFormat,
}

impl Serve {
    /// What the other servers are told of this one, and what it shows them.
    pub(crate) fn me(&self, identity: Option<Arc<Identity>>) -> Me {
        let url = |said: &Option<String>, at: SocketAddr, tls: bool| {
            said.clone().unwrap_or_else(|| format!("http{}://{at}", if tls { "s" } else { "" }))
        };
        let tls = self.tls.is_given();
        Me {
            name: self.name.clone(),
            // People bring tokens: nobody is sent from TLS to plain text.
            api: url(&self.api_url, self.api, tls),
            // While a fleet changes over there are servers without certificates, and they ask here too.
            grpc: url(&self.xds_url, self.xds, tls && !self.tls_optional),
            identity,
            insecure_plaintext: self.insecure_plaintext,
        }
    }

    /// Addresses that would leave the machine in plain text.
    pub(crate) fn exposed(&self) -> Vec<String> {
        let plain = !self.tls.is_given() || self.tls_optional;
        let exposed = [self.api, self.xds].into_iter().filter(|a| plain && !a.ip().is_loopback());
        exposed.map(|a| a.to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_said_later_counts() {
        let words = ["xds-server", "--store", "/var/lib/tidegate/store", "--store", "etcd://10.0.1.5:2379/tidegate"];
        let serve = Cli::try_parse_from(words).unwrap().serve;
        assert_eq!(serve.store, Some("etcd://10.0.1.5:2379/tidegate".into()));
    }

    #[test]
    fn people_are_sent_to_tls_wherever_there_are_certificates() {
        let urls = |words: &[&str]| {
            let me = Cli::try_parse_from([&["xds-server"], words].concat()).unwrap().serve.me(None);
            (me.api, me.grpc)
        };
        let (api, grpc) = ("127.0.0.1:8400", "127.0.0.1:8401");
        let certificates = ["--tls-cert", "s.pem", "--tls-ca", "ca.pem"];
        assert_eq!(urls(&[]), (format!("http://{api}"), format!("http://{grpc}")));
        assert_eq!(urls(&certificates), (format!("https://{api}"), format!("https://{grpc}")));
        let changing = [&certificates[..], &["--tls-optional"]].concat();
        assert_eq!(urls(&changing), (format!("https://{api}"), format!("http://{grpc}")));
    }
}
