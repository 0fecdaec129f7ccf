//! The stateful application of the volume scenarios, and its client. For each request, it appends one line to a file in
//! each of its volumes.

use super::evidence::Record;
use crate::clock::now_ns;
use crate::topology::DATA_PORT;
use anyhow::{Result, ensure};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::fs::File;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;

/// The file with the records, in the volume.
pub(super) const RECORDS: &str = "records";
/// The directories below `/` at which volumes are mounted. A workload with one volume has only the first.
pub(super) const MOUNTS: [&str; 2] = ["data", "journal"];
const WRITE_INTERVAL: Duration = Duration::from_millis(25);

struct Ledger {
    cluster: String,
    /// They stay open throughout, so only killing the process stops its writes.
    files: Mutex<Vec<File>>,
}

impl Ledger {
    fn open(cluster: String) -> Result<Self> {
        let mut files = Vec::new();
        for dir in MOUNTS.iter().map(|name| Path::new("/").join(name)).filter(|dir| dir.exists()) {
            let mut file = File::options().create(true).read(true).append(true).open(dir.join(RECORDS))?;
            let mut found = String::new();
            file.read_to_string(&mut found)?;
            // A backup of a running pod may end within a line.
            file.set_len(found.rfind('\n').map_or(0, |at| at + 1).try_into()?)?;
            files.push(file);
        }
        Ok(Self { cluster, files: Mutex::new(files) })
    }

    /// Returns the record once it is on every disk.
    fn append(&self, id: &str) -> Result<String> {
        let mut files = crate::lock(&self.files);
        let line = format!("{id} {} {}\n", self.cluster, now_ns());
        let mut written = Vec::new();
        for file in files.iter_mut() {
            file.write_all(line.as_bytes())?;
            written.push(file.try_clone()?);
        }
        drop(files);
        written.iter().try_for_each(File::sync_data)?;
        Ok(line)
    }
}

/// Serves until SIGTERM.
pub(crate) async fn serve(cluster: String) -> Result<()> {
    let shutdown = tidegate_process::shutdown_signal()?;
    let state = Arc::new(Ledger::open(cluster)?);
    let listener = tokio::net::TcpListener::bind(("0.0.0.0", DATA_PORT)).await?;
    let accept = async {
        loop {
            let (socket, state) = (listener.accept().await?.0, Arc::clone(&state));
            let service = hyper::service::service_fn(move |request| respond(request, Arc::clone(&state)));
            let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            tokio::spawn(async move { server.serve_connection(TokioIo::new(socket), service).await });
        }
    };
    tokio::select! {
        () = shutdown => Ok(()),
        failed = accept => failed,
    }
}

/// `POST /append/CLIENT/NUMBER` returns the record once it is on disk. Any other request is a health check.
async fn respond(request: Request<Incoming>, state: Arc<Ledger>) -> Result<Response<Full<Bytes>>> {
    let Some(id) = request.uri().path().strip_prefix("/append/").map(str::to_owned) else {
        return Ok(Response::default());
    };
    Ok(Response::new(tokio::task::spawn_blocking(move || state.append(&id)).await??.into()))
}

/// Sends numbered records at a fixed rate, whether or not earlier ones have been answered. Stops when dropped.
#[derive(Debug)]
pub(super) struct Client {
    acknowledged: Arc<Mutex<Vec<Record>>>,
    last_error: Arc<Mutex<String>>,
    _task: JoinSet<()>,
}

impl Client {
    /// `name` must be unique in the volume's history. `host` and `class` route the requests if `to` is a proxy.
    pub(super) fn start(name: &str, to: SocketAddr, host: &str, class: &str) -> Result<Self> {
        let (http, url) = (crate::http_client(Duration::from_secs(3))?, format!("http://{to}/append/{name}"));
        let (host, class, acknowledged) = (host.to_owned(), class.to_owned(), Arc::<Mutex<Vec<Record>>>::default());
        let (mut task, list) = (JoinSet::new(), Arc::clone(&acknowledged));
        let last_error = Arc::<Mutex<String>>::default();
        let error_slot = Arc::clone(&last_error);
        task.spawn(async move {
            let mut ticks = crate::clock::ticks(WRITE_INTERVAL);
            let mut requests: JoinSet<Result<()>> = JoinSet::new();
            for number in 1..=u64::MAX {
                ticks.tick().await;
                while let Some(result) = requests.try_join_next() {
                    if let Ok(Err(error)) = result {
                        *crate::lock(&error_slot) = format!("{error:#}");
                    }
                }
                let request = http.post(format!("{url}/{number}")).header("host", &host);
                let (sent, list) = (request.header(crate::backend::CLASS_HEADER, &class).send(), Arc::clone(&list));
                requests.spawn(async move {
                    let response = sent.await?;
                    ensure!(response.status() == 200, "status {}", response.status());
                    let record = Record { acknowledged_ns: now_ns(), ..Record::parse(&response.text().await?)? };
                    crate::lock(&list).push(record);
                    Ok(())
                });
            }
        });
        Ok(Self { acknowledged, last_error, _task: task })
    }

    pub(super) fn acknowledged(&self) -> Vec<Record> {
        crate::lock(&self.acknowledged).clone()
    }

    /// Waits until `cluster` has acknowledged twenty records that it wrote after this call.
    pub(super) async fn await_writes(&self, cluster: &str) -> Result<()> {
        let since = now_ns();
        let has_written = || async {
            let list = crate::lock(&self.acknowledged);
            let mut recent = list.iter().rev().filter(|record| record.cluster == cluster && record.written_ns > since);
            let error = crate::lock(&self.last_error);
            ensure!(recent.nth(19).is_some(), "the last record was {:?}, and the last error `{error}`", list.last());
            Ok(())
        };
        crate::wait::until(&format!("{cluster} acknowledges writes"), super::TIMEOUT, has_written).await
    }
}
