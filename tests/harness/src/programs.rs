//! Builds the command lines of the other Tidegate programs.

use crate::dns::hierarchy::NameServer;
use crate::paths::{Paths, write_private};
use crate::process::ProcessSpec;
use crate::raw::AttemptCounts;
use crate::tls::SIDECAR;
use crate::topology::{Proxy, ServerAddresses, Topology, Vantage};
use anyhow::Result;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

impl Paths {
    /// The flags for the certificate called `name`, or for plain text if the run has no CA.
    fn transport(&self, name: &str) -> Vec<String> {
        let Some(ca) = self.ca() else { return vec!["--insecure-plaintext".to_owned()] };
        let own = ca.with_file_name(format!("{name}.pem"));
        vec![format!("--tls-cert={}", own.display()), format!("--tls-ca={}", ca.display())]
    }

    /// A Tidegate program with these flags, followed by `rest`.
    fn component(
        &self,
        name: &str,
        site: &str,
        program: &str,
        flags: &[(&str, String)],
        rest: Vec<String>,
    ) -> Result<ProcessSpec> {
        let flags = flags.iter().flat_map(|(flag, value)| [(*flag).to_owned(), value.clone()]);
        Ok(self.process(name, site, self.program(program)?, flags.chain(rest).collect()).without_colour())
    }
}

/// Secret files, written once per run.
#[derive(Debug, Clone)]
pub struct Secrets {
    /// An operator's token, in plaintext.
    pub token: String,
    /// File containing that token, for use with the CLI.
    pub token_file: PathBuf,
    /// The server's token file.
    pub tokens: PathBuf,
    pub keyring: PathBuf,
}

/// `xds-server`, using `store` if given and a local store otherwise.
pub fn server(paths: &Paths, secrets: &Secrets, at: &ServerAddresses, store: Option<String>) -> Result<ProcessSpec> {
    let args = [
        ("--config", paths.file("fleet").display().to_string()),
        ("--store", store.unwrap_or_else(|| paths.file("store").display().to_string())),
        ("--tokens", secrets.tokens.display().to_string()),
        ("--keyring", secrets.keyring.display().to_string()),
        ("--api", at.api.to_string()),
        ("--xds", at.ads.to_string()),
        ("--gossip", at.gossip.to_string()),
        ("--name", at.name.clone()),
    ];
    paths.component(&at.name, &at.site, "xds-server", &args, paths.transport(&at.name))
}

pub(crate) fn prober(paths: &Paths, topology: &Topology, secrets: &Secrets, vantage: &Vantage) -> Result<ProcessSpec> {
    let args = [
        ("--name", vantage.name.clone()),
        ("--gossip", vantage.gossip.to_string()),
        ("--metrics", vantage.metrics().to_string()),
        ("--keyring", secrets.keyring.display().to_string()),
        ("--state-dir", paths.file(&format!("prober-{}", vantage.name)).display().to_string()),
    ];
    paths.component(
        &format!("prober {}", vantage.name),
        &vantage.site,
        "health-prober",
        &args,
        servers(paths, topology, &vantage.name),
    )
}

pub(crate) fn edge(paths: &Paths, topology: &Topology, proxy: &Proxy) -> Result<ProcessSpec> {
    let args = [
        ("--node", proxy.name.clone()),
        ("--group", proxy.group.clone()),
        ("--state-dir", paths.file(&format!("state-{}", proxy.name)).display().to_string()),
        ("--admin", proxy.admin.to_string()),
        ("--listen-override", format!("{}={}", topology.listener, proxy.address)),
        ("--drain-grace", "2s".to_owned()),
    ];
    paths.component(&proxy.name, &proxy.site(), "edge-proxy", &args, servers(paths, topology, &proxy.group))
}

pub(crate) fn dns_server(paths: &Paths, topology: &Topology, server: &NameServer) -> Result<ProcessSpec> {
    let args = [
        ("--name", server.name.clone()),
        ("--listen", server.address.to_string()),
        ("--metrics", server.metrics().to_string()),
        ("--state-dir", paths.file(&format!("state-{}", server.name)).display().to_string()),
    ];
    paths.component(&server.name, &server.site, "dns-server", &args, servers(paths, topology, &server.name))
}

pub(crate) fn cluster_agent(
    paths: &Paths,
    topology: &Topology,
    cluster: &str,
    site: &str,
    kubeconfig: &Path,
) -> Result<ProcessSpec> {
    let args = [("--cluster", cluster.to_owned()), ("--kubeconfig", kubeconfig.display().to_string())];
    paths.component(&format!("agent {cluster}"), site, "cluster-agent", &args, servers(paths, topology, cluster))
}

/// The flags with which the component `name` reaches all servers.
pub(crate) fn servers(paths: &Paths, topology: &Topology, name: &str) -> Vec<String> {
    let named = topology.servers.iter().flat_map(|s| ["--server".to_owned(), paths.url(s.ads)]);
    named.chain(paths.transport(name)).collect()
}

/// Arguments that generate the bootstrap of an Envoy that Tidegate configures.
pub(crate) fn bootstrap(topology: &Topology, proxy: &Proxy) -> Vec<String> {
    let admin = proxy.admin.to_string();
    let argv = ["bootstrap", "envoy", "--node", &proxy.name, "--group", &proxy.group, "--admin", &admin];
    let mut argv = argv.map(str::to_owned).to_vec();
    argv.extend(topology.servers.iter().flat_map(|s| ["--xds".to_owned(), s.ads.to_string()]));
    argv.extend((proxy.name == SIDECAR).then(|| format!("--sidecar={SIDECAR}")));
    argv.push("--insecure-plaintext".to_owned());
    argv
}

/// Arguments that apply the configuration in `dir`. As in every harness reload, capacity gaps are accepted, because the
/// user chooses the load and it may not survive the loss of a provider.
pub(crate) fn apply(topology: &Topology, secrets: &Secrets, dir: &Path, reason: &str) -> Vec<String> {
    let apis: Vec<String> = topology.servers.iter().map(|server| format!("http://{}", server.api)).collect();
    let (dir, apis, token) = (dir.display().to_string(), apis.join(","), secrets.token_file.display().to_string());
    let command = ["config", "apply", &dir, "--yes", "--accept-gap", "--insecure-plaintext", "--reason", reason];
    command.into_iter().chain(["--server", &apis, "--token-file", &token]).map(str::to_owned).collect()
}

/// Writes a keyring and tokens for one run.
pub fn secrets(paths: &Paths) -> Result<Secrets> {
    let token = crate::random_hex(32);
    let [token_file, tokens, keyring] = ["token", "tokens", "gossip.key"].map(|name| paths.file(name));
    let secrets = Secrets { token, token_file, tokens, keyring };
    write_private(&secrets.token_file, &format!("{}\n", secrets.token))?;
    // Subject, role, expiry (`-` for none), and SHA-256 of the token.
    let hash = crate::sha256_hex(secrets.token.as_bytes());
    write_private(&secrets.tokens, &format!("demo admin - {hash}\n"))?;
    write_private(&secrets.keyring, &format!("{}\n", crate::random_hex(32)))?;
    Ok(secrets)
}

/// The edge increments this metric when an attempt starts, so no attempt is counted late.
const EDGE_ATTEMPTS: &str = "tidegate_edge_upstream_tries_total{";

/// Parses attempts per provider from an edge's metrics.
pub(crate) fn edge_attempts(metrics: &str, topology: &Topology) -> BTreeMap<String, AttemptCounts> {
    let mut sums: BTreeMap<String, AttemptCounts> =
        topology.providers().into_iter().map(|p| (p, AttemptCounts::default())).collect();
    for line in metrics.lines().filter(|l| l.starts_with(EDGE_ATTEMPTS)) {
        let (Some((_, value)), Some(region)) = (line.rsplit_once(' '), label(line, "region")) else { continue };
        let provider = region.split('/').next().unwrap_or("");
        if let (Some(sum), Ok(n)) = (sums.get_mut(provider), value.parse::<u64>()) {
            (sum.tries, sum.begun) = (sum.tries + n, sum.begun + n);
        }
    }
    sums
}

fn label<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let from = line.find(&format!("{name}=\""))? + name.len() + 2;
    line[from..].split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_of_an_edge_are_summed_by_provider() {
        let topology = crate::topology::tests::topology();
        let text = "# HELP x\ntidegate_edge_upstream_tries_total{class=\"payroll/eu\",region=\"aws/eu-central-1\"} 7\n\
                    tidegate_edge_upstream_tries_total{class=\"payroll/us\",region=\"aws/us-east-1\"} 3\n\
                    tidegate_edge_upstream_failures_total{class=\"payroll/us\",region=\"aws/us-east-1\"} 2\nother 9\n";
        assert_eq!(edge_attempts(text, &topology)["aws"], AttemptCounts { tries: 10, begun: 10 });
    }
}
