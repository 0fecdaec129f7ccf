//! What the volume scenarios judge by: the records on the disks, the client's acknowledgements, and the log of
//! Velero's and Kubernetes' steps. None of it comes from Tidegate.

use crate::clock::{ms_between, now_ns};
use crate::raw::LineWriter;
use crate::schema::WritePause;
use anyhow::{Context, Result, bail};
use serde::Serialize;
use std::collections::HashSet;
use std::path::{Path, PathBuf};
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
    pub records: Vec<Record>,
}

impl History {
    pub(super) fn read(volume: &Path) -> Result<Self> {
        let path = volume.join(super::app::RECORDS);
        Self::parse(&std::fs::read_to_string(&path).with_context(|| path.display().to_string())?)
    }

    /// The records of several pods' volumes together.
    pub(super) fn read_all(volumes: &[PathBuf]) -> Result<Self> {
        let mut records = Vec::new();
        for volume in volumes {
            records.extend(Self::read(volume)?.records);
        }
        Ok(Self { records })
    }

    fn parse(text: &str) -> Result<Self> {
        let complete = &text[..text.rfind('\n').map_or(0, |at| at + 1)];
        Ok(Self { records: complete.lines().map(Record::parse).collect::<Result<_>>()? })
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
#[serde(rename_all = "snake_case")]
pub(super) enum StepKind {
    Backup,
    /// A cluster learns of another cluster's backup.
    Sync,
    Restore,
    Snapshot,
    /// A volume is provisioned from a snapshot.
    Clone,
    /// A new claim waits until a node is selected for it.
    NodeChoice,
    /// From a pod's creation until it is ready.
    PodStart,
    /// Ends when a pod has stopped.
    PodStop,
    /// Ends when a volume is detached.
    Detach,
}

/// A finished operation of Velero, Kubernetes or the CSI driver.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Step {
    pub cluster: String,
    pub kind: StepKind,
    /// The object, or the backup or snapshot that it read.
    pub name: String,
    pub phase: String,
    pub began_ns: u64,
    pub ended_ns: u64,
}

/// The operations in both clusters, also written to a file. Each cluster has its own handle.
#[derive(Debug, Clone)]
pub(super) struct StepLog {
    cluster: String,
    shared: Arc<(LineWriter, Mutex<Vec<Step>>)>,
}

impl StepLog {
    pub(super) fn create(path: &Path) -> Result<Self> {
        Ok(Self { cluster: String::new(), shared: Arc::new((LineWriter::append(path)?, Mutex::default())) })
    }

    pub(super) fn of(&self, cluster: &str) -> Self {
        Self { cluster: cluster.to_owned(), ..self.clone() }
    }

    /// Records an operation that ends now.
    pub(super) fn record(&self, kind: StepKind, name: &str, phase: &str, began_ns: u64) {
        let (cluster, name, phase) = (self.cluster.clone(), name.to_owned(), phase.to_owned());
        let event = Step { cluster, kind, name, phase, began_ns, ended_ns: now_ns() };
        self.shared.0.write(&event);
        crate::lock(&self.shared.1).push(event);
    }

    /// The operations of one kind that ended after `since_ns`, oldest first.
    pub(super) fn since(&self, kind: StepKind, since_ns: u64) -> Vec<Step> {
        let all = crate::lock(&self.shared.1);
        all.iter().filter(|event| event.kind == kind && event.ended_ns > since_ns).cloned().collect()
    }

    pub(super) fn find(&self, kind: StepKind, name: &str) -> Result<Step> {
        let found = self.since(kind, 0).into_iter().find(|event| event.name == name);
        found.with_context(|| format!("no {kind:?} of {name} has ended"))
    }

    /// Divides the time between two acknowledgements, around the last restore.
    pub(super) fn write_pause(&self, last_ns: u64, first_ns: u64) -> Result<WritePause> {
        let restore = self.since(StepKind::Restore, last_ns).pop().context("nothing was restored")?;
        let (backup, sync) = (self.find(StepKind::Backup, &restore.name)?, self.find(StepKind::Sync, &restore.name)?);
        let mut pause = WritePause {
            total_ms: ms_between(last_ns, first_ns),
            stop_ms: ms_between(last_ns, backup.began_ns),
            backup_ms: ms_between(backup.began_ns, backup.ended_ns),
            sync_ms: ms_between(backup.ended_ns, sync.ended_ns).max(0),
            restore_ms: ms_between(restore.began_ns, restore.ended_ns) - self.node_choice_ms(&restore),
            start_ms: ms_between(restore.ended_ns, first_ns),
            added_ms: 0,
            kubernetes_ms: 0,
        };
        pause.added_ms = pause.total_ms - pause.backup_ms - pause.sync_ms - pause.restore_ms;

        let stops = [self.since(StepKind::PodStop, last_ns), self.since(StepKind::Detach, last_ns)].concat();
        let stopped_ns = stops.iter().map(|step| step.ended_ns).max().unwrap_or(last_ns).min(backup.began_ns);
        let starts = self.since(StepKind::PodStart, restore.ended_ns);
        let start = starts.first().context("no pod has started since the restore")?;
        pause.kubernetes_ms = ms_between(last_ns, stopped_ns) + ms_between(start.began_ns, start.ended_ns);
        Ok(pause)
    }

    /// The time from a restore's first claim until Tidegate had selected a node for each. It is not counted as Velero's.
    fn node_choice_ms(&self, restore: &Step) -> i64 {
        let choices = self.since(StepKind::NodeChoice, restore.began_ns);
        let began_ns = choices.iter().map(|step| step.began_ns).min().unwrap_or(0);
        let ended_ns = choices.iter().map(|step| step.ended_ns).max().unwrap_or(0);
        ms_between(began_ns, ended_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_show_lost_and_diverged_records_but_ignore_a_torn_line() -> Result<()> {
        let old = History::parse("c/1 a 10\nc/2 a 20\nc/3 a")?;
        let new = History::parse("c/1 a 10\nc/4 b 40\n")?;
        assert_eq!(new.missing(&old.records), [&old.records[1]]);
        assert_eq!((new.beyond(&old), old.beyond(&new)), (&new.records[1..], &old.records[1..]));
        Ok(())
    }
}
