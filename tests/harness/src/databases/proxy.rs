//! A real Envoy or `edge-proxy` that carries a test database's TCP routes.

use super::testbed::{DatabaseTestbed, Host, flags};
use super::{DATABASE, Server, output};
use crate::envoy;
use crate::process::Process;
use anyhow::{Context, Result};
use std::net::SocketAddr;
use tokio::process::Command;

/// Addresses on which a proxy listens for database clients.
#[derive(Debug, Clone, Copy)]
pub struct Routes {
    /// Routed to the primary.
    pub writer: SocketAddr,
    /// Routed to standbys.
    pub reader: SocketAddr,
}

impl Routes {
    /// Allocates two free addresses.
    pub fn free(testbed: &DatabaseTestbed) -> Result<Self> {
        Ok(Self { writer: testbed.address(Host::Control)?, reader: testbed.address(Host::Control)? })
    }
}

/// Starts the Envoy `envoy-1`, subscribed to `server`, with a drain time of 1 s. It listens on the addresses in the
/// database's configuration.
pub async fn start_envoy(testbed: &DatabaseTestbed, server: &Server) -> Result<Process> {
    let (admin, file) = (testbed.address(Host::Control)?, testbed.paths.file("envoy.json"));
    let mut bootstrap = Command::new(testbed.program("tidegate")?);
    bootstrap.args(["bootstrap", "envoy", "--node", "envoy-1", "--group", "edge-de", "--insecure-plaintext"]);
    std::fs::write(&file, output(bootstrap.args(flags(&[("--admin", &admin), ("--xds", &server.xds)]))).await?)?;
    testbed.start("envoy-1", Host::Control, &envoy::find().context("no Envoy")?, envoy::arguments(&file, 0, 1))
}

/// Starts the edge `edge-1`, subscribed to `server` and listening on `routes`. It reuses any state left on disk by an
/// earlier run.
pub fn start_edge(testbed: &DatabaseTestbed, server: &Server, routes: Routes) -> Result<Process> {
    let mut args = flags(&[
        ("--node", &"edge-1"),
        ("--group", &"edge-de"),
        ("--server", &format!("http://{}", server.xds)),
        ("--state-dir", &testbed.paths.file("edge-1").display()),
        ("--admin", &testbed.address(Host::Control)?),
        ("--listen-override", &format!("public={}", testbed.address(Host::Control)?)),
        ("--listen-override", &format!("database/{DATABASE}/writer={}", routes.writer)),
        ("--listen-override", &format!("database/{DATABASE}/reader={}", routes.reader)),
    ]);
    args.push("--insecure-plaintext".to_owned());
    testbed.start("edge-1", Host::Control, &testbed.program("edge-proxy")?, args)
}
