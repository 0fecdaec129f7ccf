//! What the volume scenarios judge by: the records on the disks, the client's acknowledgements and the fakes' log.
//! None of it comes from Tidegate.

use crate::clock::{ms_between, now_ns};
use crate::raw::LineWriter;
use crate::schema::WritePause;
use anyhow::{Context, Result, bail};
use serde::Serialize;
use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

/// One line of the application's file. Times are nanoseconds since boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Record {
    /// `CLIENT/NUMBER`.
    pub id: String,
    pub cluster: String,
    pub written_ns: u64,
    /// 0 if the record was read from a disk.
    pub acknowledged_ns: u64,
}

impl Record {
    pub(super) fn parse(line: &str) -> Result<Self> {
        let [id, cluster, at] = line.split_whitespace().collect::<Vec<_>>()[..] else { bail!("bad record {line:?}") };
        Ok(Self { id: id.to_owned(), cluster: cluster.to_owned(), written_ns: at.parse()?, acknowledged_ns: 0 })
    }
}

/// The complete lines of a volume's file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct History {
    pub text: String,
    pub records: Vec<Record>,
}

impl History {
    pub(super) fn read(volume: &Path) -> Result<Self> {
        let path = volume.join(super::app::RECORDS);
        Self::parse(std::fs::read_to_string(&path).with_context(|| path.display().to_string())?)
    }

    fn parse(mut text: String) -> Result<Self> {
        text.truncate(text.rfind('\n').map_or(0, |at| at + 1));
        Ok(Self { records: text.lines().map(Record::parse).collect::<Result<_>>()?, text })
    }

    /// The records among `acknowledged` that this history lacks.
    pub(super) fn missing<'a>(&self, acknowledged: &'a [Record]) -> Vec<&'a Record> {
        let present: HashSet<_> = self.records.iter().map(|record| (&record.id, record.written_ns)).collect();
        acknowledged.iter().filter(|record| !present.contains(&(&record.id, record.written_ns))).collect()
    }

    /// The records after those that this history shares with `other`.
    pub(super) fn beyond(&self, other: &Self) -> &[Record] {
        &self.records[self.records.iter().zip(&other.records).take_while(|(own, theirs)| own == theirs).count()..]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum CopyKind {
    Backup,
    /// A cluster learns of another cluster's backup.
    Sync,
    Restore,
    Snapshot,
    /// A volume is provisioned from a snapshot.
    Clone,
}

/// A finished operation of a fake.
#[derive(Debug, Clone, Serialize)]
pub(super) struct CopyEvent {
    pub cluster: String,
    pub kind: CopyKind,
    /// The backup or snapshot that was written or read.
    pub name: String,
    pub phase: String,
    pub began_ns: u64,
    pub ended_ns: u64,
    /// Time in between that a restore waited for a pod, which is not the fake's own.
    pub idle_ns: u64,
}

/// The operations of all fakes, also written to a file. Each cluster has its own handle.
#[derive(Debug, Clone)]
pub(super) struct CopyLog {
    cluster: String,
    shared: Arc<(LineWriter, Mutex<Vec<CopyEvent>>)>,
}

impl CopyLog {
    pub(super) fn create(path: &Path) -> Result<Self> {
        Ok(Self { cluster: String::new(), shared: Arc::new((LineWriter::append(path)?, Mutex::default())) })
    }

    pub(super) fn of(&self, cluster: &str) -> Self {
        Self { cluster: cluster.to_owned(), ..self.clone() }
    }

    /// Records an operation that ends now.
    pub(super) fn record(&self, kind: CopyKind, name: &str, phase: &str, began_ns: u64, idle_ns: u64) {
        let (cluster, name, phase) = (self.cluster.clone(), name.to_owned(), phase.to_owned());
        let event = CopyEvent { cluster, kind, name, phase, began_ns, ended_ns: now_ns(), idle_ns };
        self.shared.0.write(&event);
        crate::lock(&self.shared.1).push(event);
    }

    /// The operations of one kind that ended after `since_ns`, oldest first.
    pub(super) fn since(&self, kind: CopyKind, since_ns: u64) -> Vec<CopyEvent> {
        let all = crate::lock(&self.shared.1);
        all.iter().filter(|event| event.kind == kind && event.ended_ns > since_ns).cloned().collect()
    }

    pub(super) fn find(&self, kind: CopyKind, name: &str) -> Result<CopyEvent> {
        let found = self.since(kind, 0).into_iter().find(|event| event.name == name);
        found.with_context(|| format!("the fakes have logged no {kind:?} of {name}"))
    }

    /// Divides the time between two acknowledgements, around the last restore.
    pub(super) fn write_pause(&self, last_ns: u64, first_ns: u64) -> Result<WritePause> {
        let restore = self.since(CopyKind::Restore, last_ns).pop().context("nothing was restored")?;
        let (backup, sync) = (self.find(CopyKind::Backup, &restore.name)?, self.find(CopyKind::Sync, &restore.name)?);
        let mut pause = WritePause {
            total_ms: ms_between(last_ns, first_ns),
            stop_ms: ms_between(last_ns, backup.began_ns),
            backup_ms: ms_between(backup.began_ns, backup.ended_ns),
            sync_ms: ms_between(backup.ended_ns, sync.ended_ns).max(0),
            restore_ms: ms_between(restore.began_ns + restore.idle_ns, restore.ended_ns),
            start_ms: ms_between(restore.ended_ns, first_ns),
            added_ms: 0,
        };
        pause.added_ms = pause.total_ms - pause.backup_ms - pause.sync_ms - pause.restore_ms;
        Ok(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_show_lost_and_diverged_records_but_ignore_a_torn_line() -> Result<()> {
        let old = History::parse("c/1 a 10\nc/2 a 20\nc/3 a".to_owned())?;
        let new = History::parse("c/1 a 10\nc/4 b 40\n".to_owned())?;
        assert_eq!(new.missing(&old.records), [&old.records[1]]);
        assert_eq!((new.beyond(&old), old.beyond(&new)), (&new.records[1..], &old.records[1..]));
        Ok(())
    }
}
