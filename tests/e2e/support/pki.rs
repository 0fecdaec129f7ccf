//! Certificates for a testbed that uses TLS, created with `tidegate pki` as an operator would. TLS is on if the
//! testbed's directory contains a CA, and all components read the files in place.

use crate::process::{Process, program};
use crate::testbed::{LISTEN_IP, Testbed};
use crate::until_true;
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use tidegate_identity::{Identity, TlsArgs};

/// The CA's subdirectory in the testbed.
const PKI_DIR: &str = "pki";
/// Logged by every component when it has loaded new certificate files.
const LOADED_MESSAGE: &str = "certificate read";

fn ca(dir: &Path) -> PathBuf {
    dir.join(PKI_DIR).join("ca.pem")
}

/// TLS flags for the component `name`. Empty if the testbed uses plaintext.
#[must_use]
pub fn flags(dir: &Path, name: &str) -> Vec<String> {
    if !ca(dir).exists() {
        return Vec::new();
    }
    let own = dir.join(PKI_DIR).join(format!("{name}.pem"));
    ["--tls-cert".to_owned(), own.display().to_string(), "--tls-ca".to_owned(), ca(dir).display().to_string()].into()
}

/// Runs `tidegate pki` in `dir`.
pub fn pki(dir: &Path, args: &[&str]) -> Result<String> {
    let out = Command::new(program("tidegate")?).arg("pki").args(args).current_dir(dir).output()?;
    ensure!(out.status.success(), "pki {}: {}", args.join(" "), String::from_utf8_lossy(&out.stderr));
    Ok(String::from_utf8(out.stdout)?)
}

/// Creates a CA and a certificate for every component of the small fleet.
pub(crate) fn create_all(dir: &Path, probers: impl Iterator<Item = &'static str>) -> Result<()> {
    pki(dir, &["init"])?;
    add_server(dir, "server-1")?;
    pki(dir, &["issue", "edge", "edge-de"])?;
    pki(dir, &["issue", "operator", "anna"])?;
    for name in probers {
        pki(dir, &["issue", "prober", name])?;
    }
    Ok(())
}

/// Issues a certificate for an additional server, if TLS is on.
pub(crate) fn add_server(dir: &Path, name: &str) -> Result<()> {
    if ca(dir).exists() {
        pki(dir, &["issue", "server", name, "--san", &LISTEN_IP.to_string()])?;
    }
    Ok(())
}

/// Makes an HTTP client trust the testbed's CA, if there is one.
pub(crate) fn trusting(client: reqwest::ClientBuilder, tls_ca: Option<PathBuf>) -> Result<reqwest::ClientBuilder> {
    let access = TlsArgs { tls_ca, ..TlsArgs::default() };
    Ok(match Identity::open_any_role(&access)? {
        Some(identity) => client.tls_backend_preconfigured(identity.http_client()?),
        None => client,
    })
}

impl Testbed {
    /// Runs `tidegate pki` and waits until all servers, the probers and `edges` have loaded the new files.
    pub async fn change_certificates(&self, edges: &[&Process], args: &[&str]) -> Result<()> {
        let others = self.others.iter().map(|other| &other.process);
        let processes = [&self.server].into_iter().chain(others).chain(&self.probers).chain(edges.iter().copied());
        let processes: Vec<&Process> = processes.collect();
        let count = |process: &Process| process.printed().matches(LOADED_MESSAGE).count();
        let before: Vec<usize> = processes.iter().map(|process| count(process)).collect();
        pki(self.file("").as_path(), args)?;
        for (process, before) in processes.iter().zip(before) {
            let what = format!("{} reports the new certificates", process.log.display());
            until_true(&what, || count(process) > before).await.with_context(|| process.printed())?;
        }
        Ok(())
    }
}
