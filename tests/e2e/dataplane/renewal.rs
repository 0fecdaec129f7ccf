//! Renews certificates as common tools do, and follows them to both proxies and to `tidegate check`.

use super::Proxies;
use super::certificates::Authority;
use anyhow::{Context, Result, ensure};
use rustls::pki_types::CertificateDer;
use std::net::SocketAddr;
use std::process::Command;
use tidegate_api::Checks;
use tidegate_e2e::until_value;
use tidegate_identity::traffic::presented_certificate;
use tokio::net::TcpStream;

const SERVICE: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: renewed
spec:
  listener: { LISTEN(secure), tls: { certificates: [CERTIFICATES] } }
  domains: ["*.renewed.test"]
  routes: [{ prefix: / }]
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
"#;

/// The hook of `docs/how-to/tls.md`, for the current directory.
const HOOK: &str = "touch .reload.new && mv .reload.new .reload";

/// Shell commands for a directory that has the pairs in `old` and `new`. The proxies read the one in `live`.
struct Method {
    name: &'static str,
    setup: &'static str,
    renewal: &'static str,
    /// Where the hook must run, if Envoy needs it.
    hook_dir: Option<&'static str>,
}

const METHODS: [Method; 5] = [
    Method {
        name: "certbot",
        setup: "mkdir live && ln -s ../old/cert.pem ../old/key.pem live",
        renewal: "rm live/*.pem && ln -s ../new/cert.pem ../new/key.pem live",
        hook_dir: Some("live"),
    },
    Method { name: "install", setup: "cp -r old live", renewal: "install new/*.pem live", hook_dir: Some("live") },
    Method { name: "overwrite", setup: "cp -r old live", renewal: "cp new/*.pem live", hook_dir: Some("live") },
    Method {
        name: "directory-link",
        setup: "ln -s old live",
        renewal: "ln -s new next && mv -T next live",
        hook_dir: Some("old"),
    },
    Method {
        name: "inner-link",
        setup: "mkdir live && cd live && ln -s ../old current && ln -s current/cert.pem current/key.pem .",
        renewal: "cd live && ln -s ../new next && mv -T next current",
        hook_dir: None,
    },
];

impl Method {
    fn host(&self) -> String {
        format!("{}.renewed.test", self.name)
    }

    fn live_file(&self, ca: &Authority, file: &str) -> String {
        format!("{}/{}/live/{file}", ca.dir.path().display(), self.name)
    }

    fn run(&self, ca: &Authority, script: &str) -> Result<()> {
        let dir = ca.dir.path().join(self.name);
        std::fs::create_dir_all(&dir)?;
        let done = Command::new("sh").args(["-ec", script]).current_dir(dir).output()?;
        ensure!(done.status.success(), "{script}: {done:?}");
        Ok(())
    }

    /// Writes a new pair into the subdirectory `dir`.
    fn issue(&self, ca: &Authority, dir: &str) -> Result<CertificateDer<'static>> {
        let certificate = ca.issue("issued", &[self.host().as_str()])?;
        self.run(ca, &format!("mkdir {dir}; mv ../issued.pem {dir}/cert.pem; mv ../issued-key.pem {dir}/key.pem"))?;
        Ok(certificate)
    }

    async fn await_certificate(&self, (name, proxy): (&str, SocketAddr), wanted: &CertificateDer<'_>) -> Result<()> {
        let is_presented = || async {
            let presented = presented_certificate(TcpStream::connect(proxy).await?, &self.host()).await;
            Ok(presented.context("no certificate")?[..] == wanted[..])
        };
        let what = format!("{name} presents the expected certificate for {}", self.name);
        until_value(&what, is_presented, |is_presented| is_presented).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_reach_both_proxies_and_check_notices_a_stale_certificate() -> Result<()> {
    let ca = Authority::new()?;
    let mut pairs = Vec::new();
    let mut old_certificates = Vec::new();
    for method in &METHODS {
        old_certificates.push(method.issue(&ca, "old")?);
        method.run(&ca, method.setup)?;
        let [certificate, key] = ["cert.pem", "key.pem"].map(|file| method.live_file(&ca, file));
        pairs.push(format!("{{ certificateFile: {certificate}, keyFile: {key} }}"));
    }
    let service = SERVICE.replace("CERTIFICATES", &pairs.join(", "));
    let Some(proxies) = Proxies::with(&service, &[("secure", "secure")]).await? else { return Ok(()) };
    let [envoy, edge] = proxies.at("secure");
    for (method, old) in METHODS.iter().zip(&old_certificates) {
        method.await_certificate(envoy, old).await?;
        method.await_certificate(edge, old).await?;
        let new = method.issue(&ca, "new")?;
        method.run(&ca, method.renewal)?;
        method.await_certificate(edge, &new).await?;
        if let Some(dir) = method.hook_dir {
            let found = warnings(&proxies)?;
            let is_noticed = found.contains("stale") && found.contains(&method.live_file(&ca, "cert.pem"));
            ensure!(is_noticed, "{}: `check` does not notice that Envoy is stale: {found}", method.name);
            method.run(&ca, &format!("cd {dir} && {HOOK}"))?;
        }
        method.await_certificate(envoy, &new).await?;
    }
    let found = warnings(&proxies)?;
    ensure!(found.is_empty(), "every certificate is current, but: {found}");
    a_bad_replacement_leaves_the_old_certificate(&ca, &proxies).await
}

/// Joins a certificate without a final newline to its chain.
async fn a_bad_replacement_leaves_the_old_certificate(ca: &Authority, proxies: &Proxies) -> Result<()> {
    let method = &METHODS[1];
    let [envoy, edge] = proxies.at("secure");
    let serving = presented_certificate(TcpStream::connect(edge.1).await?, &method.host()).await;
    let serving = serving.context("the edge presents no certificate")?;
    method.issue(ca, "bad")?;
    let join = r#"printf %s "$(cat bad/cert.pem)" | cat - ../ca.pem > bad/chain.pem"#;
    method.run(ca, &format!("{join}; mv bad/chain.pem live/cert.pem; mv bad/key.pem live/key.pem"))?;
    // Until the key has followed, the edge reports the mismatch instead.
    let problem = "cert.pem has two PEM blocks without a line break";
    let is_logged = || async {
        method.await_certificate(edge, &serving).await?;
        Ok(proxies.edge.process.printed().contains(problem))
    };
    until_value("the edge logs why it keeps the old certificate", is_logged, |is_logged| is_logged).await?;
    method.await_certificate(edge, &serving).await?;
    method.await_certificate(envoy, &serving).await?;
    let found = warnings(proxies)?;
    ensure!(found.contains(problem), "`check` does not name the bad file: {found}");
    Ok(())
}

/// The warnings of `tidegate check` about certificate files. The configured port is Envoy's.
fn warnings(proxies: &Proxies) -> Result<String> {
    let output = proxies.testbed.cli(&["check", "-o", "json"])?;
    let checks: Checks = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    let lines: Vec<_> = checks.checks.iter().filter(|line| line.name.starts_with("local proxies present")).collect();
    ensure!(!lines.is_empty(), "the listener was not checked: {checks:?}");
    let warnings = lines.iter().filter(|line| line.grade == "warning");
    Ok(warnings.map(|line| line.found.as_str()).collect::<Vec<_>>().join("\n"))
}
