//! Runs a real Prometheus and Alertmanager with the shipped configuration, plus a webhook receiver.

use crate::process::{Process, installed};
use crate::testbed::{LISTEN_IP, TIMEOUT, client, flat, free};
use crate::until;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

type Notifications = Arc<Mutex<Vec<(String, Value)>>>;

/// Alertmanager, Prometheus, and a webhook receiver that records notifications.
#[derive(Debug)]
pub struct OnCall {
    /// The Alertmanager process, which may be killed and restarted.
    pub alertmanager: Process,
    pub address: SocketAddr,
    received: Notifications,
    dir: TempDir,
    _receiver: JoinSet<()>,
}

/// Path of a file in `deploy/`.
pub fn shipped(name: &str) -> Result<PathBuf> {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy");
    deploy.join(name).canonicalize().with_context(|| name.to_owned())
}

impl OnCall {
    /// Starts the receiver and Alertmanager. Returns `None` if Alertmanager is missing and not required.
    pub async fn start() -> Result<Option<Self>> {
        let Some(program) = installed("prometheus-alertmanager")? else { return Ok(None) };
        let (dir, listener, received) =
            (tempfile::tempdir()?, TcpListener::bind((LISTEN_IP, 0)).await?, Notifications::default());
        // Use the shipped file with our receiver's address substituted, as its comments instruct.
        let text = fs::read_to_string(shipped("alertmanager/alertmanager.yml")?)?;
        let own = text.replace("127.0.0.1:9095", &listener.local_addr()?.to_string());
        ensure!(own != text, "the shipped Alertmanager has no receiver at 127.0.0.1:9095");
        fs::write(dir.path().join("alertmanager.yml"), own)?;
        let mut receiver = JoinSet::new();
        receiver.spawn(receive(listener, Arc::clone(&received)));
        let address = free(LISTEN_IP)?;
        let alertmanager = alertmanager(&program, dir.path(), address)?;
        let on_call = Self { alertmanager, address, received, dir, _receiver: receiver };
        on_call.ready().await?;
        Ok(Some(on_call))
    }

    async fn ready(&self) -> Result<()> {
        let ready = until("the Alertmanager is ready", TIMEOUT, || self.alerts());
        ready.await.map(|_| ()).with_context(|| self.alertmanager.printed())
    }

    /// Restarts Alertmanager with the same address and data.
    pub async fn restart(&mut self) -> Result<()> {
        let program = installed("prometheus-alertmanager")?.context("Alertmanager is no longer installed")?;
        self.alertmanager = alertmanager(&program, self.dir.path(), self.address)?;
        self.ready().await
    }

    /// Starts a Prometheus with the shipped rules that scrapes the server at `api`. Returns `None` if it is not
    /// installed.
    pub fn prometheus(&self, api: SocketAddr) -> Result<Option<Process>> {
        let config = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [shipped("prometheus/alerts.yml")?],
            "alerting": { "alertmanagers": [{ "static_configs": [{ "targets": [self.address] }] }] },
            "scrape_configs": [{ "job_name": "xds-server", "static_configs": [{ "targets": [api] }] }],
        });
        Ok(prometheus(&config, self.dir.path())?.map(|(process, _)| process))
    }

    /// The alerts that Alertmanager holds, briefly including resolved ones.
    pub async fn alerts(&self) -> Result<Vec<Value>> {
        self.get("alerts").await
    }

    /// The alerts by group. Each group is sent as one notification.
    pub async fn groups(&self) -> Result<Vec<Value>> {
        self.get("alerts/groups").await
    }

    async fn get(&self, what: &str) -> Result<Vec<Value>> {
        let response = client()?.get(format!("http://{}/api/v2/{what}", self.address)).send().await?;
        Ok(serde_json::from_str(&response.error_for_status()?.text().await?)?)
    }

    /// Every alert delivered to `path`, in order and as it was sent.
    #[must_use]
    pub fn received(&self, path: &str) -> Vec<Value> {
        let received = self.received.lock().unwrap_or_else(PoisonError::into_inner);
        let here = received.iter().filter(|(to, _)| to == path);
        here.flat_map(|(_, message)| message["alerts"].as_array().cloned().unwrap_or_default()).collect()
    }
}

/// Starts a Prometheus with its files in `dir`, and returns it with its address. Returns `None` if it is missing and
/// not required.
pub fn prometheus(config: &Value, dir: &Path) -> Result<Option<(Process, SocketAddr)>> {
    let Some(program) = installed("prometheus")? else { return Ok(None) };
    let at = free(LISTEN_IP)?;
    // JSON is YAML.
    fs::write(dir.join("prometheus.yml"), config.to_string())?;
    let args = flat(&[
        ("--config.file", dir.join("prometheus.yml").display().to_string()),
        ("--storage.tsdb.path", dir.join("prometheus").display().to_string()),
        ("--web.listen-address", at.to_string()),
    ]);
    Ok(Some((Process::start(&program, &args, &dir.join("prometheus.log"))?, at)))
}

fn alertmanager(program: &Path, dir: &Path, address: SocketAddr) -> Result<Process> {
    let args = [
        format!("--config.file={}", dir.join("alertmanager.yml").display()),
        format!("--storage.path={}", dir.join("alertmanager").display()),
        format!("--web.listen-address={address}"),
        // Disable clustering, so that no gossip port is needed.
        "--cluster.listen-address=".to_owned(),
    ];
    Process::start(program, &args, &dir.join("alertmanager.log"))
}

async fn receive(listener: TcpListener, received: Notifications) {
    let mut open = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        // Results are ignored, because a client disconnect affects only its own connection.
        open.spawn(messages(stream, Arc::clone(&received)));
    }
}

/// Reads and records webhook requests from one connection.
async fn messages(stream: TcpStream, received: Notifications) -> Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let (mut first, mut length) = (String::new(), 0);
        ensure!(stream.read_line(&mut first).await? > 0, "connection closed");
        loop {
            let mut line = String::new();
            stream.read_line(&mut line).await?;
            let line = line.trim().to_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse()?;
            }
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        let path = first.split(' ').nth(1).unwrap_or_default().to_owned();
        received.lock().unwrap_or_else(PoisonError::into_inner).push((path, serde_json::from_slice(&body)?));
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await?;
    }
}
