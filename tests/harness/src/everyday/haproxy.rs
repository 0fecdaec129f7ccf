//! Configures the baseline, and changes it through its runtime API.

use super::application::Backend;
use super::episode::Cloud;
use super::limits::Limits;
use crate::paths::{Paths, tool};
use crate::process::ProcessSpec;
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

const CONFIGURATION: &str = include_str!("haproxy.cfg");
/// Longer than any restart of the proxy.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The operator's settings, which outlive a restart of the proxy.
#[derive(Debug, Default)]
pub(super) struct Settings {
    pub backends: BTreeSet<Backend>,
    pub is_drained: bool,
    pub has_bad_rewrite: bool,
    /// The number of each backend's `server` line within its cloud. None is reused.
    slots: BTreeMap<Backend, usize>,
}

#[derive(Debug)]
pub(super) struct Haproxy {
    admin: SocketAddr,
    is_one_cluster: bool,
    limits: Limits,
    settings: Mutex<Settings>,
}

impl Haproxy {
    pub(super) fn new(is_one_cluster: bool, limits: Limits) -> Result<Self> {
        Ok(Self::at(crate::ports::reserve(Ipv4Addr::LOCALHOST.into())?, is_one_cluster, limits))
    }

    pub(super) fn at(admin: SocketAddr, is_one_cluster: bool, limits: Limits) -> Self {
        Self { admin, is_one_cluster, limits, settings: Mutex::default() }
    }

    pub(super) fn process(&self, paths: &Paths, listener: SocketAddr) -> Result<ProcessSpec> {
        let file = paths.file("haproxy.cfg");
        std::fs::write(&file, CONFIGURATION)?;
        let program = tool("haproxy").context("no `haproxy`: run `cargo xtask setup`")?;
        let mut spec = paths.process("proxy", "", program, vec!["-f".to_owned(), file.display().to_string()]);
        spec.env.push(("ADMIN".to_owned(), self.admin.to_string()));
        spec.env.push(("LISTENER".to_owned(), listener.to_string()));
        spec.env.push(("ERROR_LIMIT".to_owned(), self.limits.errors.to_string()));
        spec.env.push(("OPEN_LIMIT".to_owned(), self.limits.open.to_string()));
        spec.env.push(("BACKENDS".to_owned(), self.limits.backends.to_string()));
        if self.is_one_cluster {
            spec.env.push(("ONE_CLUSTER".to_owned(), "1".to_owned()));
        }
        Ok(spec)
    }

    /// Changes the settings, and sends all of them to the proxy.
    pub(super) async fn update(&self, change: impl FnOnce(&mut Settings)) -> Result<()> {
        let mut settings = self.settings.lock().await;
        change(&mut settings);
        for backend in settings.backends.clone() {
            let next = 1 + settings.slots.keys().filter(|other| other.cloud == backend.cloud).count();
            settings.slots.entry(backend).or_insert(next);
        }
        let commands = self.commands(&settings).join("; ") + "\n";
        let pause = Duration::from_millis(5);
        let answer =
            crate::until_every(pause, "HAProxy's runtime API answers", ADMIN_TIMEOUT, || self.send(&commands)).await?;
        // Success is silent, except that `addr` reports what it did or did not change.
        ensure!(
            answer.lines().all(|line| line.is_empty() || line.contains("change")),
            "HAProxy refused a command: {answer}"
        );
        Ok(())
    }

    /// Replaces the certificate that was loaded from `file`. A restart would break the slow requests that are open.
    pub(super) async fn replace_certificate(&self, file: &str, pem: &str) -> Result<()> {
        let mut answer = self.send(&format!("set ssl cert {file} <<\n{}\n\n", pem.trim_end())).await?;
        answer += &self.send(&format!("commit ssl cert {file}\n")).await?;
        ensure!(answer.contains("Success!"), "HAProxy refused the certificate: {answer}");
        Ok(())
    }

    fn commands(&self, settings: &Settings) -> Vec<String> {
        let mut commands = vec![
            "experimental-mode on".to_owned(),
            format!("set var proc.rewrite int({})", u8::from(settings.has_bad_rewrite)),
        ];
        if settings.is_drained {
            commands.push("set var proc.moved int(1)".to_owned());
        }
        // Servers are enabled before others are disabled, and the preferred cloud comes first. Otherwise a request in
        // between could move the application.
        let mut removals = Vec::new();
        for (backend, slot) in &settings.slots {
            let is_drained = settings.is_drained && backend.cloud == Cloud::Preferred;
            for section in self.sections(backend.cloud) {
                let server = format!("set server {section}/{}{slot}", backend.cloud.provider());
                if is_drained || !settings.backends.contains(backend) {
                    removals.push(format!("{server} state maint"));
                } else {
                    commands.push(format!("{server} addr {} port {}", backend.address.ip(), backend.address.port()));
                    commands.push(format!("{server} state ready"));
                }
            }
        }
        commands.extend(removals);
        commands
    }

    /// The `backend` sections that use the cloud's servers.
    fn sections(&self, cloud: Cloud) -> &'static [&'static str] {
        match cloud {
            Cloud::Preferred => &["main", "main-unchecked"],
            Cloud::Standby if self.is_one_cluster => &["standby", "standby-unchecked"],
            Cloud::Standby => &["main", "main-unchecked", "standby"],
            Cloud::Forbidden => &[],
        }
    }

    async fn send(&self, commands: &str) -> Result<String> {
        let mut socket = TcpStream::connect(self.admin).await?;
        socket.write_all(commands.as_bytes()).await?;
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await?;
        Ok(answer)
    }
}
