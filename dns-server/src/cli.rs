//! Command-line arguments and their validation.

use anyhow::{Context, bail};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use tidegate_domain::Name;
use tidegate_identity::TlsArgs;
use tidegate_process::log::LogFormat;

/// Tidegate's authoritative DNS server: leads clients to a live, permitted edge.
#[derive(Debug, Clone, clap::Parser)]
#[command(name = "dns-server", version)]
pub struct Args {
    /// Name of this instance among the servers of its zones in the fleet configuration.
    #[arg(long, value_parser = Name::new)]
    pub name: Name,
    /// An address of this host on which to answer over UDP and TCP (repeatable). It cannot be 0.0.0.0 or ::.
    #[arg(long, required = true, value_name = "IP[:PORT]")]
    pub listen: Vec<String>,
    /// The port of each --listen address that has none.
    #[arg(long, default_value_t = 53)]
    pub port: u16,
    /// A control-plane server, `https://host:port` (or `http://` for plaintext). Repeat it for every server of one
    /// cell; all are followed at once.
    #[arg(long = "server", required = true, value_name = "URL")]
    pub servers: Vec<String>,
    /// Certificates for connecting to the servers.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// Allow plaintext connections to servers on other hosts.
    #[arg(long)]
    pub insecure_plaintext: bool,
    /// Accept the first table a server sends even if its generation is lower than the current one. Use for one start,
    /// after deliberately restoring the servers' store from a backup.
    #[arg(long)]
    pub accept_older: bool,
    /// Directory for the saved table, from which the instance answers after a restart without servers.
    #[arg(long, value_name = "DIR")]
    pub state_dir: PathBuf,
    /// Address of /metrics, /healthz and /readyz. The instance is ready once it has a table with a zone.
    #[arg(long, value_name = "ADDR")]
    pub metrics: Option<SocketAddr>,
    /// A Country or City database in the MaxMind DB format, for zones with `geography`. It is read at start.
    #[arg(long, value_name = "FILE")]
    pub geography: Option<PathBuf>,
    /// UDP responses per second from each --listen address to one /24 or /56 network. Further queries are dropped and
    /// truncated in turn. 0 turns the limit off.
    #[arg(long, default_value_t = 1000, value_name = "N")]
    pub rate_limit: u32,
    /// The most TCP connections at once. At the limit, a new connection closes the oldest.
    #[arg(long, default_value = "512", value_name = "N")]
    pub max_tcp_connections: NonZeroUsize,
    /// Log format.
    #[arg(long, value_enum, default_value = "text")]
    pub log_format: LogFormat,
}

impl Args {
    /// The validated `--listen` addresses.
    pub(crate) fn addresses(&self) -> anyhow::Result<Vec<SocketAddr>> {
        let mut addresses = Vec::new();
        for text in &self.listen {
            let with_default_port = |_| text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, self.port));
            let address = text.parse::<SocketAddr>().or_else(with_default_port).ok();
            let address = address.with_context(|| {
                format!("--listen {text}: write an IP address, as in 192.0.2.53, 192.0.2.53:53 or [2001:db8::53]:53")
            })?;
            if address.ip().to_canonical().is_unspecified() {
                bail!(
                    "--listen {text}: a wildcard could reply from another address than the one queried, which \
                     resolvers ignore. Repeat --listen for each address of this host"
                );
            }
            if addresses.contains(&address) {
                bail!("--listen names {address} twice");
            }
            addresses.push(address);
        }
        Ok(addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn addresses(flags: &str) -> anyhow::Result<Vec<String>> {
        let line = format!("dns-server --name a --server http://127.0.0.1:1 --state-dir /nowhere {flags}");
        Ok(Args::try_parse_from(line.split(' '))?.addresses()?.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn listen_address_without_a_port_gets_the_default() {
        assert_eq!(addresses("--listen 192.0.2.53 --listen [::1]:54").unwrap(), ["192.0.2.53:53", "[::1]:54"]);
        assert_eq!(addresses("--listen 2001:db8::53 --port 5353").unwrap(), ["[2001:db8::53]:5353"]);
    }

    #[test]
    fn bad_listen_address_is_refused_with_the_fix() {
        for (flags, fix) in [
            ("--listen 0.0.0.0", "Repeat --listen"),
            ("--listen [::]:53", "Repeat --listen"),
            ("--listen ns1.example", "write an IP address"),
            ("--listen 192.0.2.53 --listen 192.0.2.53:53", "twice"),
        ] {
            let message = addresses(flags).unwrap_err().to_string();
            assert!(message.contains(fix), "{flags}: {message}");
        }
    }
}
