//! Command-line arguments and their validation.

use anyhow::{Context, bail};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tidegate_identity::{TlsArgs, check_url};
use tidegate_process::duration::{self, DurationError};
use tidegate_process::log::LogFormat;

/// Tidegate's edge proxy: routes requests as the control plane directs.
#[derive(Debug, Clone, clap::Parser)]
#[command(name = "edge-proxy", version)]
pub struct Args {
    /// Unique name of this edge among all subscribers.
    #[arg(long)]
    pub node: String,
    /// Client group of this edge, which determines the configuration it receives.
    #[arg(long)]
    pub group: String,
    /// A control-plane server, `https://host:port` (or `http://` for plaintext). Repeat for failover, in the same order
    /// on all edges; each edge's name determines which server it tries first.
    #[arg(long = "server", required = true)]
    pub servers: Vec<String>,
    /// Certificates for connecting to the servers.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// Allow plaintext beyond this host: to servers, and on an --admin address that others can reach.
    #[arg(long)]
    pub insecure_plaintext: bool,
    /// Accept the first state a server sends even if its generation is lower than the current one. Use for one start,
    /// after deliberately restoring the servers' store from a backup.
    #[arg(long)]
    pub accept_older: bool,
    /// Where the last known good state is kept.
    #[arg(long)]
    pub state_dir: PathBuf,
    /// Address of /metrics, /healthz, /ready and /config_dump; keep it on loopback.
    #[arg(long, default_value = "127.0.0.1:9901")]
    pub admin: SocketAddr,
    /// A second address for /metrics, /healthz and /ready, without /config_dump. It need not be on loopback.
    #[arg(long, value_name = "ADDR")]
    pub metrics: Option<SocketAddr>,
    /// Bind a listener to a different address than configured: NAME=ADDRESS:PORT.
    #[arg(long = "listen-override", value_parser = listen_override)]
    pub listen_overrides: Vec<(String, SocketAddr)>,
    /// Bind listeners with SO_REUSEPORT, so a replacement process can listen before the old one stops. Starting two
    /// edges with the same configuration by mistake is then not detected.
    #[arg(long)]
    pub reuse_port: bool,
    /// Log format.
    #[arg(long, value_enum, default_value = "text")]
    pub log_format: LogFormat,
    /// Number of worker threads. Defaults to the number of cores.
    #[arg(long)]
    pub worker_threads: Option<usize>,
    /// How long requests in flight may take to finish after SIGTERM, for instance `30s`.
    #[arg(long, default_value = "30s", value_parser = duration)]
    pub drain_grace: Duration,
}

impl Args {
    /// Validates the arguments together and returns the listener overrides.
    pub fn check(&self) -> anyhow::Result<BTreeMap<String, SocketAddr>> {
        if self.node.is_empty() || self.group.is_empty() {
            bail!("--node and --group must not be empty");
        }
        if self.worker_threads == Some(0) {
            bail!("--worker-threads must be at least 1");
        }
        for server in &self.servers {
            check_url(&format!("--server {server}"), server, self.tls.is_given(), self.insecure_plaintext)?;
        }
        if !self.admin.ip().is_loopback() && !self.insecure_plaintext {
            let admin = self.admin;
            bail!("--admin {admin}: other hosts could read it; use a loopback address, or pass --insecure-plaintext");
        }
        let mut overrides = BTreeMap::new();
        for (name, address) in &self.listen_overrides {
            if overrides.insert(name.clone(), *address).is_some() {
                bail!("--listen-override names `{name}` twice");
            }
        }
        Ok(overrides)
    }

    #[must_use]
    pub fn threads(&self) -> usize {
        self.worker_threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from))
    }
}

fn listen_override(text: &str) -> anyhow::Result<(String, SocketAddr)> {
    let (name, address) = text.split_once('=').context("expected NAME=ADDRESS:PORT")?;
    Ok((name.to_owned(), address.parse().with_context(|| format!("`{address}` is not an address and a port"))?))
}

/// A number without a unit means seconds.
fn duration(text: &str) -> Result<Duration, DurationError> {
    text.trim().parse().map(Duration::from_secs).or_else(|_| duration::parse(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn args(more: &[&str]) -> Args {
        let all = ["edge-proxy", "--node", "n", "--group", "g", "--state-dir", "/nowhere"];
        Args::parse_from(all.iter().chain(more))
    }

    #[test]
    fn plaintext_beyond_loopback_needs_the_insecure_flag() {
        for near in ["http://127.0.0.1:1", "http://[::1]:1", "http://localhost:1"] {
            assert!(args(&["--server", near]).check().is_ok(), "{near}");
        }
        for far in ["http://10.0.0.1:1", "http://server.example:1", "http://127.0.0.1.example:1"] {
            let message = args(&["--server", far]).check().unwrap_err().to_string();
            assert!(message.contains("--insecure-plaintext"), "{far}: {message}");
            assert!(args(&["--server", far, "--insecure-plaintext"]).check().is_ok(), "{far}");
            let tls = far.replace("http", "https");
            let message = args(&["--server", &tls]).check().unwrap_err().to_string();
            assert!(message.contains("--tls-cert"), "{tls}: {message}");
            assert!(args(&["--server", &tls, "--tls-cert", "a.pem", "--tls-ca", "ca.pem"]).check().is_ok(), "{tls}");
        }
        let near = ["--server", "http://127.0.0.1:1", "--admin"];
        for admin in ["127.0.0.1:9901", "[::1]:9901"] {
            assert!(args(&[&near[..], &[admin]].concat()).check().is_ok(), "{admin}");
        }
        for admin in ["0.0.0.0:9901", "10.0.0.1:9901", "[::]:9901"] {
            let message = args(&[&near[..], &[admin]].concat()).check().unwrap_err().to_string();
            assert!(message.contains("--admin") && message.contains("--insecure-plaintext"), "{admin}: {message}");
            assert!(args(&[&near[..], &[admin, "--insecure-plaintext"]].concat()).check().is_ok(), "{admin}");
        }
    }
}
