//! One application's server in one cloud.

use super::applications::{Application, Server};
use super::cloud::{Cloud, HOME};
use super::python;
use super::records::{Arrival, read_lines};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tidegate_harness::network::Site;
use tidegate_harness::process::ProcessSpec;
use tidegate_harness::wait::wait_for_listener;
use tidegate_harness::{BaseTestbed, Process, http_client, seaweedfs, until};

const TIMEOUT: Duration = Duration::from_secs(120);
const STORAGE_SITE: &str = "storage";
const STORAGE_OCTET: u8 = 20;
const FILER_PORT: u16 = 8888;
const S3_IDENTITIES: &str = r#"{"identities": [
    {"name": "test", "actions": ["Admin"], "credentials": [{"accessKey": "test", "secretKey": "test"}]}
]}"#;

pub(super) struct Backend {
    pub cloud: Cloud,
    server: Server,
    address: SocketAddr,
    dir: PathBuf,
    process: Process,
}

impl Backend {
    /// Returns once it serves.
    pub(super) async fn start(
        testbed: &BaseTestbed,
        application: Application,
        cloud: Cloud,
        port: u16,
    ) -> Result<Self> {
        let name = format!("{}-{}", application.name, cloud.provider);
        let module = format!("servers.{}", application.name);
        let address = SocketAddr::from((testbed.network.address(cloud.octet()), port));
        let dir = testbed.paths.file(&name);
        fs::create_dir(&dir)?;
        let python = |command: &str| {
            let args = command.split(' ').map(str::to_owned).collect();
            let mut spec = python::module(&testbed.paths, &name, cloud.provider, args);
            spec.env.push(("DATA_DIR".to_owned(), dir.display().to_string()));
            spec
        };

        let spec = match application.server {
            Server::Gunicorn { workers, threads } => {
                python::wait_for_success(testbed.spawn(&python(&module))?).await?;
                // Further workers in a standby would only take CPU time to start.
                let workers = if cloud == HOME { workers } else { 1 };
                let flags = format!("--bind={address} --workers={workers} --threads={threads} --no-control-socket");
                python(&format!("gunicorn {flags} {module}"))
            }
            Server::Uvicorn => {
                let flags = format!("--host={} --port={port} --timeout-graceful-shutdown=5", address.ip());
                python(&format!("uvicorn {flags} --no-access-log {module}:application"))
            }
            Server::Grpcio => python(&format!("{module} {address}")),
            Server::S3Gateway => s3_gateway(testbed, &name, cloud, address)?,
        };
        let process = testbed.spawn(&in_own_process_group(spec))?;
        let backend = Self { cloud, server: application.server, address, dir, process };
        backend.wait_until_serving().await?;
        Ok(backend)
    }

    async fn wait_until_serving(&self) -> Result<()> {
        let name = &self.process.spec.name;
        let serving = if self.server == Server::Grpcio {
            wait_for_listener(name, self.address, TIMEOUT).await
        } else {
            wait_for_ok(&format!("http://{}/healthz", self.address)).await
        };
        serving.with_context(|| format!("{name}:\n{}", self.process.log_tail()))
    }

    /// Replaces the code that runs, as the server's own manual advises. Returns once only the new code runs.
    pub(super) async fn deploy(&mut self, testbed: &BaseTestbed) -> Result<()> {
        if matches!(self.server, Server::Gunicorn { .. }) {
            self.reload().await?;
        } else {
            self.process.signal(Signal::SIGTERM)?;
            self.process.wait_for_exit(TIMEOUT).await?;
            self.process = testbed.spawn(&self.process.spec)?;
        }
        self.wait_until_serving().await
    }

    async fn reload(&self) -> Result<()> {
        let old_workers = self.workers()?;
        self.process.signal(Signal::SIGHUP)?;
        let replaced = until("gunicorn replaces its workers", TIMEOUT, || async {
            ensure!(self.workers()?.iter().all(|worker| !old_workers.contains(worker)), "an old one still runs");
            Ok(())
        });
        replaced.await
    }

    fn workers(&self) -> Result<Vec<String>> {
        let pid = self.process.pid().context("gunicorn has exited")?;
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
        Ok(children.split_whitespace().map(str::to_owned).collect())
    }

    /// Signals the server with all its workers.
    pub(super) fn signal_all(&self, signal: Signal) -> Result<()> {
        let pid = self.process.pid().context("the server has exited")?;
        Ok(killpg(Pid::from_raw(pid.try_into()?), signal)?)
    }

    pub(super) fn arrivals(&self) -> Result<Vec<Arrival>> {
        if self.server == Server::S3Gateway {
            return Ok(self.process.printed().lines().filter_map(s3_arrival).collect());
        }
        read_lines(&self.dir.join("arrivals.jsonl"))
    }
}

impl Drop for Backend {
    /// gunicorn's workers would outlive their master by many seconds.
    fn drop(&mut self) {
        let _ = self.signal_all(Signal::SIGKILL);
    }
}

fn in_own_process_group(mut spec: ProcessSpec) -> ProcessSpec {
    spec.args.insert(0, spec.program.display().to_string());
    spec.program = "setsid".into();
    spec
}

pub(super) async fn wait_for_ok(url: &str) -> Result<()> {
    let http = http_client(TIMEOUT)?;
    until(url, TIMEOUT, || async { Ok(http.get(url).send().await?.error_for_status().map(drop)?) }).await
}

pub(super) fn storage_site() -> Site {
    (STORAGE_SITE.to_owned(), vec![STORAGE_OCTET])
}

/// Starts the storage behind the S3 gateways, and creates the clients' bucket.
pub(super) async fn start_storage(testbed: &BaseTestbed) -> Result<Process> {
    let ip = testbed.network.address(STORAGE_OCTET);
    let dir = testbed.paths.file(STORAGE_SITE);
    fs::create_dir(&dir)?;
    let flags = format!("-ip={ip} -dir={} -filer -filer.port={FILER_PORT}", dir.display());
    let process = testbed.spawn(&seaweedfs::server(&testbed.paths, STORAGE_SITE, STORAGE_SITE, &flags)?)?;

    let http = http_client(TIMEOUT)?;
    let url = format!("http://{ip}:{FILER_PORT}/buckets/files/first");
    let stored = until("the storage accepts a file", TIMEOUT, || async {
        http.put(&url).body(vec![0_u8; 5000]).send().await?.error_for_status()?;
        Ok(())
    });
    stored.await.with_context(|| process.log_tail())?;
    Ok(process)
}

fn s3_gateway(testbed: &BaseTestbed, name: &str, cloud: Cloud, address: SocketAddr) -> Result<ProcessSpec> {
    let dir = testbed.paths.file(name);
    fs::write(dir.join("identities.json"), S3_IDENTITIES)?;
    let args = vec![
        // At this level it logs each request.
        "-v=3".to_owned(),
        "-logtostderr".to_owned(),
        "s3".to_owned(),
        "-iam=false".to_owned(),
        "-port.iceberg=0".to_owned(),
        format!("-ip.bind={}", address.ip()),
        format!("-port={}", address.port()),
        format!("-filer={}:{FILER_PORT}", testbed.network.address(STORAGE_OCTET)),
        format!("-config={}", dir.join("identities.json").display()),
        format!("-localSocket={}", dir.join("s3.sock").display()),
    ];
    Ok(testbed.paths.process(name, cloud.provider, seaweedfs::program()?, args))
}

/// Reads the line that the gateway logs when it begins to store or read an object or a part.
fn s3_arrival(line: &str) -> Option<Arrival> {
    let word_after = |label: &str| line.split_once(label)?.1.split([' ', ',']).next();
    let arrival = |key: &str, request: String| Arrival { operation: key.to_owned(), request };
    if let Some(key) = word_after(" GetObjectHandler files ") {
        return Some(arrival(key, "GET object".to_owned()));
    }
    if let Some(key) = word_after(" PutObjectHandler bucket=files object=") {
        return Some(arrival(key, "PUT object".to_owned()));
    }
    let key = word_after(" PutObjectPart: bucket=files, object=")?;
    Some(arrival(key, format!("PUT part {}", word_after(" partNumber=")?)))
}
