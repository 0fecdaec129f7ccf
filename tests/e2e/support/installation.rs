//! The files of one fleet, and the command line of its servers.
//!
//! A test that needs only servers starts them from here. [`crate::Testbed`] adds probers, proxies and backends.

use crate::fleet::Addresses;
use crate::pki;
use crate::process::{Process, program};
use crate::testbed::{LISTEN_IP, TIMEOUT, flat, free, free_server_addresses, ip};
use crate::{until, until_value};
use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use tidegate_api::Status;
use tidegate_harness::paths::{Paths, write_private};

/// A small fleet at addresses of its own, with its own keyring and a token for each role.
#[derive(Debug)]
pub struct Installation {
    pub(crate) paths: Paths,
}

/// The settings of one server.
#[derive(Debug, Clone, Default)]
pub struct ServerOptions {
    pub store: String,
    /// A free port by default.
    pub xds: Option<SocketAddr>,
    pub flags: Vec<String>,
    pub env: Vec<(String, String)>,
}

impl ServerOptions {
    #[must_use]
    pub fn on(store: &str) -> Self {
        Self { store: store.to_owned(), ..Self::default() }
    }
}

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub struct Server<'a> {
    pub process: Process,
    api: SocketAddr,
    installation: &'a Installation,
}

impl Installation {
    /// A fleet at whose addresses nothing listens.
    pub fn new() -> Result<Self> {
        let unused = |subnet, count| (1..=count).map(|host| free(ip(subnet, host))).collect::<Result<Vec<_>>>();
        let addresses = Addresses {
            one: unused(61, 2)?,
            two: unused(62, 2)?,
            three: Vec::new(),
            gossip: unused(64, 4)?,
            references: unused(63, 3)?,
            listener: free(LISTEN_IP)?,
        };
        Self::at(&addresses)
    }

    pub(crate) fn at(addresses: &Addresses) -> Result<Self> {
        let installation = Self { paths: Paths::temporary(tempfile::tempdir()?)? };
        fs::create_dir_all(installation.file("fleet"))?;
        for (name, text) in addresses.documents() {
            fs::write(installation.file("fleet").join(name), text)?;
        }
        write_tokens(&installation.paths.work)?;
        installation.replace_keyring()?;
        Ok(installation)
    }

    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.paths.file(name)
    }

    /// Replaces the keyring by one new key.
    pub fn replace_keyring(&self) -> Result<()> {
        let key = Command::new(program("xds-server")?).arg("key").output()?;
        write_private(&self.file("keyring.next"), &String::from_utf8(key.stdout)?)?;
        Ok(fs::rename(self.file("keyring.next"), self.file("keyring"))?)
    }

    /// Creates an unrelated CA. Servers that start afterwards use TLS with it.
    pub fn replace_ca(&self) -> Result<()> {
        if self.file("pki").exists() {
            fs::remove_dir_all(self.file("pki"))?;
        }
        pki::pki(&self.paths.work, &["init"]).map(drop)
    }

    /// The flags that every server has.
    pub(crate) fn server_args(&self, name: &str, store: &Path, [api, xds, gossip]: [SocketAddr; 3]) -> Vec<String> {
        let file = |name: &str| self.file(name).display().to_string();
        let args = flat(&[
            ("--name", name.to_owned()),
            ("--config", file("fleet")),
            ("--store", store.display().to_string()),
            ("--tokens", file("tokens")),
            ("--keyring", file("keyring")),
            ("--api", api.to_string()),
            ("--xds", xds.to_string()),
            ("--gossip", gossip.to_string()),
        ]);
        [args, pki::flags(&self.paths.work, name)].concat()
    }

    /// Starts a server, and does not wait for it.
    pub fn spawn(&self, name: &str, options: &ServerOptions) -> Result<Server<'_>> {
        let [api, xds, gossip] = free_server_addresses()?;
        if !self.file(&format!("pki/{name}.pem")).exists() {
            pki::add_server(&self.paths.work, name)?;
        }
        let mut args = self.server_args(name, Path::new(&options.store), [api, options.xds.unwrap_or(xds), gossip]);
        let archive = self.file(&format!("{name}-archive"));
        args.extend(["--archive-dir".to_owned(), archive.display().to_string()]);
        args.extend_from_slice(&options.flags);
        let log = self.file(&format!("{name}-{}.log", api.port()));
        let process = Process::start_with(&program("xds-server")?, &args, &options.env, &log)?;
        Ok(Server { process, api, installation: self })
    }

    /// Starts a server, and waits until it has a plan and knows the leader.
    pub async fn start(&self, name: &str, options: &ServerOptions) -> Result<Server<'_>> {
        let server = self.spawn(name, options)?;
        let has_leader = |status: &Status| status.leader.as_ref().is_none_or(|leader| !leader.is_vacant());
        server.await_json(&["status"], |status: Status| status.generation > 0 && has_leader(&status)).await?;
        Ok(server)
    }
}

impl Server<'_> {
    fn command(&self, args: &[&str]) -> Result<Command> {
        let mut command = self.installation.paths.cli([self.api], &self.installation.file("token-admin"))?;
        command.env("NO_COLOR", "1").args(args);
        Ok(command)
    }

    /// Runs `tidegate` against this server until it succeeds, and returns its standard output.
    pub async fn tidegate(&self, args: &[&str]) -> Result<String> {
        let attempt = || async {
            let output = self.command(args)?.output()?;
            ensure!(output.status.success(), "{output:?}");
            Ok(String::from_utf8(output.stdout)?)
        };
        until(&args.join(" "), TIMEOUT, attempt).await.with_context(|| self.process.printed())
    }

    /// The JSON output of a `tidegate` command, whatever its exit code.
    pub fn json<T: DeserializeOwned>(&self, args: &[&str]) -> Result<T> {
        let output = self.command(args)?.args(["--output", "json"]).output()?;
        serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))
    }

    /// Waits until the JSON output of a command satisfies `holds`.
    pub async fn await_json<T: DeserializeOwned + Debug>(
        &self,
        args: &[&str],
        holds: impl Fn(T) -> bool,
    ) -> Result<()> {
        let what = format!("the expected answer to `{}`", args.join(" "));
        until_value(&what, || async { self.json(args) }, holds).await.with_context(|| self.process.printed())
    }
}

/// Writes a token for each role, and the server's token file.
fn write_tokens(dir: &Path) -> Result<()> {
    let mut lines = String::new();
    for role in ["viewer", "operator", "admin"] {
        let out = Command::new(program("xds-server")?)
            .args(["token", "--subject", &format!("{role}-person"), "--role", role])
            .output()?;
        lines += &String::from_utf8(out.stdout)?;
        let stderr = String::from_utf8(out.stderr)?;
        let token = stderr.split_whitespace().find(|w| w.starts_with("tg_")).context("no token was printed")?;
        write_private(&dir.join(format!("token-{role}")), token)?;
    }
    write_private(&dir.join("tokens"), &lines)
}
