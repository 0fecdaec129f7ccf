//! Writes access logs as JSON lines on a dedicated thread, so that a slow disk does not delay requests.

use crate::balance::{Cluster, Host};
use prometheus::IntCounter;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, SystemTime};

/// Lines that may wait for the disk. Further ones are dropped and counted.
const QUEUE_MAX: usize = 32_768;
/// Pause between two writes, during which lines accumulate.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);

/// Where a request or session was last sent.
pub(crate) struct Destination {
    pub(crate) cluster: Arc<Cluster>,
    /// An index into the cluster's localities.
    pub(crate) locality: usize,
    pub(crate) host: Arc<Host>,
}

enum Message {
    Line(Arc<str>, String),
    /// Dropped once the earlier lines are written.
    Flush(SyncSender<()>),
}

#[derive(Debug)]
pub(crate) struct AccessLogs {
    queue: SyncSender<Message>,
    dropped: IntCounter,
}

/// The fields that HTTP and TCP entries share.
pub(crate) fn entry(
    began: SystemTime,
    listener: &str,
    client: &str,
    class: Option<&str>,
    destination: Option<&Destination>,
) -> Value {
    let at = time::OffsetDateTime::from(began);
    let locality = destination.map(|to| &to.cluster.localities[to.locality]);
    json!({
        "time": format!("{}T{:02}:{:02}:{:02}.{:03}Z", at.date(), at.hour(), at.minute(), at.second(), at.millisecond()),
        "listener": listener,
        "client": client,
        "class": class,
        "region": locality.map(|locality| &*locality.region),
        "country": locality.map(|locality| &locality.jurisdiction),
        "endpoint": destination.map(|to| to.host.address.to_string()),
        "duration_ms": began.elapsed().unwrap_or_default().as_millis() as u64,
    })
}

pub(crate) fn open(path: &str) -> io::Result<File> {
    // Under systemd, standard output is a socket, which cannot be opened by its path.
    if path == "/dev/stdout" {
        return io::stdout().as_fd().try_clone_to_owned().map(File::from);
    }
    OpenOptions::new().append(true).create(true).open(path)
}

impl AccessLogs {
    pub(crate) fn start(dropped: IntCounter) -> Self {
        let (queue, lines) = sync_channel(QUEUE_MAX);
        let failed = dropped.clone();
        if let Err(error) =
            std::thread::Builder::new().name("access-log".into()).spawn(move || write_all(&lines, &failed))
        {
            tracing::error!(%error, "cannot start the thread that writes access logs");
        }
        Self { queue, dropped }
    }

    pub(crate) fn write(&self, path: &Arc<str>, entry: &Value) {
        if self.queue.try_send(Message::Line(Arc::clone(path), format!("{entry}\n"))).is_err() {
            self.dropped.inc();
        }
    }

    /// Blocks until the queued lines are written, for at most a second.
    pub(crate) fn flush(&self) {
        let (done, written) = sync_channel(0);
        if self.queue.try_send(Message::Flush(done)).is_ok() {
            let _ = written.recv_timeout(Duration::from_secs(1));
        }
    }
}

fn write_all(queue: &Receiver<Message>, dropped: &IntCounter) {
    let mut is_failing = false;
    while let Ok(first) = queue.recv() {
        let mut by_path = BTreeMap::<_, String>::new();
        let mut flush_waiters = Vec::new();
        for message in [first].into_iter().chain(queue.try_iter().take(QUEUE_MAX)) {
            match message {
                Message::Line(path, line) => by_path.entry(path).or_default().push_str(&line),
                Message::Flush(done) => flush_waiters.push(done),
            }
        }
        for (path, lines) in by_path {
            // Opening the file for each batch follows log rotation without a signal.
            let written = open(&path).and_then(|mut file| file.write_all(lines.as_bytes()));
            if let Err(error) = &written {
                dropped.inc_by(lines.lines().count() as u64);
                if !is_failing {
                    tracing::error!(%path, %error, "cannot write the access log");
                }
            }
            is_failing = written.is_err();
        }
        // Closing their channels wakes the callers of `flush`.
        drop(flush_waiters);
        #[allow(clippy::disallowed_methods, reason = "this thread runs no tasks")]
        std::thread::sleep(BATCH_INTERVAL);
    }
}
