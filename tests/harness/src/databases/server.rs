//! An `xds-server` that is, or can become, the database's failover coordinator.

use super::certificate;
use super::testbed::{DatabaseTestbed, Host, flags};
use crate::process::{Process, ProcessSpec};
use crate::programs::{self, Secrets};
use crate::topology::ServerAddresses;
use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use std::net::SocketAddr;
use std::process::ExitStatus;
use std::sync::Arc;

/// One server. Probers, edges and operators connect in plaintext; it calls agents using its certificate.
#[derive(Debug)]
pub struct Server {
    /// `server-0` and so on.
    pub name: String,
    /// Its operator API.
    pub api: SocketAddr,
    /// Address for edges and probers.
    pub xds: SocketAddr,
    /// Environment, applied at the next start.
    pub env: Vec<(String, String)>,
    /// More flags, applied at the next start.
    pub flags: Vec<String>,
    /// Value of `--store`, applied at the next start.
    pub(crate) store: String,
    gossip: SocketAddr,
    secrets: Secrets,
    process: Option<Process>,
    testbed: Arc<DatabaseTestbed>,
}

impl Server {
    pub(super) async fn new(
        testbed: &Arc<DatabaseTestbed>,
        number: usize,
        store: String,
        secrets: Secrets,
    ) -> Result<Self> {
        let (name, host) = (format!("server-{number}"), Host::Control);
        certificate(testbed, "server", &name, host, &testbed.paths.file(&format!("{name}.pem"))).await?;
        let (api, xds, gossip) = (testbed.address(host)?, testbed.address(host)?, testbed.address(host)?);
        let testbed = Arc::clone(testbed);
        Ok(Self { name, api, xds, env: Vec::new(), flags: Vec::new(), store, gossip, secrets, process: None, testbed })
    }

    /// Starts the server if it is not running.
    pub fn start(&mut self) -> Result<()> {
        if self.process.is_none() {
            self.process = Some(self.testbed.spawn(&self.process_spec()?)?);
        }
        Ok(())
    }

    /// Kills the server and waits for it to exit.
    pub async fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().await;
        }
    }

    /// Stops the server with SIGTERM, as a service manager would.
    pub async fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.stop(super::TIMEOUT).await;
        }
    }

    /// Waits until the server exits by itself.
    pub async fn wait_for_exit(&mut self) -> Result<ExitStatus> {
        self.process.take().context("the server was not started")?.wait_for_exit(super::TIMEOUT).await
    }

    /// Signals the server if it is running.
    pub fn signal(&self, signal: Signal) {
        self.process.iter().for_each(|process| process.signal_if_running(signal));
    }

    /// Moves a new certificate into place, and returns its PEM.
    pub(crate) async fn renew_certificate(&self) -> Result<String> {
        let new = self.testbed.paths.file(&format!("{}.new", self.name));
        certificate(&self.testbed, "server", &self.name, Host::Control, &new).await?;
        let pem = std::fs::read_to_string(&new)?;
        std::fs::rename(&new, new.with_extension("pem"))?;
        Ok(pem)
    }

    pub(crate) fn coordinator_flags(&self) -> Vec<String> {
        let paths = &self.testbed.paths;
        let mut all = flags(&[
            ("--databases", &paths.work.display()),
            ("--tls-cert", &paths.file(&format!("{}.pem", self.name)).display()),
            ("--tls-ca", &paths.file("ca.pem").display()),
        ]);
        all.push("--tls-optional".to_owned());
        all
    }

    fn process_spec(&self) -> Result<ProcessSpec> {
        let (paths, site) = (&self.testbed.paths, Host::Control.site().0);
        let at = ServerAddresses { name: self.name.clone(), site, api: self.api, ads: self.xds, gossip: self.gossip };
        let mut spec = programs::server(paths, &self.secrets, &at, Some(self.store.clone()))?;
        spec.args.extend(self.coordinator_flags());
        spec.args.extend(self.flags.iter().cloned());
        // A backtrace would push the error message out of the log tail.
        spec.env.push(("RUST_LIB_BACKTRACE".to_owned(), "0".to_owned()));
        spec.env.extend(self.env.iter().cloned());
        Ok(spec)
    }
}
