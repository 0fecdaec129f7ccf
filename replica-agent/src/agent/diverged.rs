//! The divergence report: counts and saves the writes that only this member has, before a rewind discards them.
//!
//! Parses the output of `pg_rewind` and `pg_waldump` as printed by PostgreSQL 15 to 18.

use super::data_dir::DataDir;
use super::sql::lsn;
use crate::stamp_file::write_atomic;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Error};
use std::path::Path;
use std::process::Stdio;
use tidegate_domain::{Lsn, WalPosition};
use tokio::io::{AsyncBufReadExt, BufReader};

/// A segment's name without its timeline, for segments of `size` bytes.
pub(super) fn segment(at: Lsn, size: u64) -> Option<String> {
    Some(format!("{:08X}{:08X}", at.0 >> 32, (at.0 & 0xffff_ffff).checked_div(size)?))
}

/// The token that follows `key`.
fn after<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.split_once(key)?.1.split([' ', ',', '\n', ')']).find(|word| !word.is_empty())
}

/// Contents of the WAL after the divergence point.
#[derive(Debug, Default, PartialEq, Eq)]
struct DivergenceTally {
    end: Lsn,
    /// Rows inserted, updated and deleted, by `tablespace/database/file`.
    rows: BTreeMap<String, [u64; 3]>,
    /// The agent's own heartbeat transactions, which do not count as lost data.
    heartbeats: BTreeSet<String>,
    commits: u64,
}

impl DivergenceTally {
    /// Counts one line of `pg_waldump`. `heartbeat` is `/database/file` of the agent's own table.
    fn count_line(&mut self, line: &str, heartbeat: &str) -> Option<()> {
        let length: u64 = after(line.split_once("tot):")?.1, "/")?.parse().ok()?;
        self.end = Lsn(lsn(after(line, " lsn:")?)?.0.saturating_add(length));
        let transaction = after(line, " tx:")?;
        let (kind, rows) = match (after(line, "rmgr:")?, after(line, "desc:")?.trim_end_matches("+INIT")) {
            ("Transaction", "COMMIT" | "COMMIT_PREPARED") => {
                self.commits += u64::from(!self.heartbeats.remove(transaction));
                return Some(());
            }
            ("LogicalMessage", _) if line.contains("prefix \"tidegate\"") => {
                self.heartbeats.insert(transaction.to_owned());
                return Some(());
            }
            ("Heap", "INSERT") => (0, 1),
            ("Heap2", "MULTI_INSERT") => {
                let before_16 = || line.split_once(" tuples")?.0.rsplit(' ').next();
                (0, after(line, "ntuples:").or_else(before_16)?.parse().ok()?)
            }
            ("Heap", "UPDATE" | "HOT_UPDATE") => (1, 1),
            ("Heap", "DELETE") => (2, 1),
            _ => return Some(()),
        };
        match after(line, ": rel")? {
            table if table.ends_with(heartbeat) => drop(self.heartbeats.insert(transaction.to_owned())),
            table => self.rows.entry(table.to_owned()).or_default()[kind] += rows,
        }
        Some(())
    }

    fn all_rows(&self) -> u64 {
        self.rows.values().flatten().sum()
    }

    fn text(&self, member: &str, fork: WalPosition) -> String {
        let line = |(table, [inserted, updated, deleted]): (&String, &[u64; 3])| {
            format!("table {table}: {inserted} inserted, {updated} updated, {deleted} deleted\n")
        };
        format!(
            "member: {member}\ndiverged at: {fork}\nbytes of log: {}\ncommitted transactions: {}\nrows: {}\n{}\n\
             The primary has none of these changes. Row counts include uncommitted transactions and exclude heartbeats.\n\
             Tables are shown as TABLESPACE/DATABASE/FILE. To get a name, run `select pg_filenode_relation(TABLESPACE, FILE)` in that database.\n\
             The WAL segments are next to this file: pg_waldump -p . -t {} -s {}\n",
            self.end.bytes_since(fork.lsn),
            self.commits,
            self.all_rows(),
            self.rows.iter().map(line).collect::<String>(),
            fork.timeline,
            fork.lsn
        )
    }
}

/// Writes the report and the affected WAL segments into the agent's state directory. `rewind` is the output of a
/// `pg_rewind` dry run, and `heartbeat` is the file of the agent's own table.
///
/// Returns false without writing if the report would be incomplete: the WAL is unreadable, or continues on a timeline
/// that only this member has.
pub(super) async fn report(data_dir: &DataDir, rewind: &str, heartbeat: &str) -> io::Result<bool> {
    let fork = || {
        Some(WalPosition {
            lsn: lsn(after(rewind, "diverged at WAL location")?)?,
            timeline: after(rewind, "on timeline")?.parse().ok()?,
        })
    };
    let fork =
        fork().ok_or_else(|| Error::other(format!("pg_rewind did not report the divergence point: {rewind}")))?;
    let wal = data_dir.data.join("pg_wal");
    let mut dump = data_dir.program("pg_waldump");
    let mut tally = DivergenceTally::default();
    dump.arg("-p").arg(&wal).args(["-t", &fork.timeline.to_string(), "-s", &fork.lsn.to_string()]);
    // Ignore the exit status: `pg_waldump` always fails at the end of the WAL.
    let mut dump = dump.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut lines =
        BufReader::new(dump.stdout.take().ok_or_else(|| Error::other("pg_waldump has no output"))?).split(b'\n');
    while let Some(line) = lines.next_segment().await? {
        tally.count_line(&String::from_utf8_lossy(&line), heartbeat.trim_start_matches("base"));
    }
    if tally.end <= fork.lsn || has_later_timeline(&wal, fork.timeline)? {
        return Ok(false);
    }
    let report_dir = data_dir.state.join("diverged").join(format!("{:08X}-{:016X}", fork.timeline, fork.lsn.0));
    let to = report_dir.clone();
    let end = tally.end;
    let text = tally.text(&data_dir.name, fork);
    let save = move || save_segments(&wal, &to, fork, end).and_then(|()| write_atomic(&to.join("report.txt"), &text));
    tokio::task::spawn_blocking(save).await?.map_err(|error| {
        Error::other(format!(
            "cannot write the divergence report to {}, so the rewind was not started: {error}",
            report_dir.display()
        ))
    })?;
    let bytes = end.bytes_since(fork.lsn);
    let rows = tally.all_rows();
    tracing::warn!(%fork, bytes, rows, kept = %report_dir.display(), "rewinding writes that only this member has");
    Ok(true)
}

/// Whether any segment belongs to a later timeline.
fn has_later_timeline(wal: &Path, timeline: u32) -> io::Result<bool> {
    let files = std::fs::read_dir(wal)?.collect::<io::Result<Vec<_>>>()?;
    let next = format!("{:08X}", timeline + 1);
    Ok(files.iter().map(std::fs::DirEntry::file_name).any(|name| name.len() == 24 && name > *next))
}

fn save_segments(wal: &Path, to: &Path, fork: WalPosition, end: Lsn) -> io::Result<()> {
    std::fs::create_dir_all(to)?;
    for file in std::fs::read_dir(wal)? {
        let file = file?;
        let name = file.file_name().to_string_lossy().into_owned();
        let size = file.metadata()?.len();
        let suffix =
            name.strip_prefix(&format!("{:08X}", fork.timeline)).filter(|suffix| suffix.len() == 16).map(str::to_owned);
        if suffix.is_some() && (segment(fork.lsn, size)..=segment(end, size)).contains(&suffix) {
            std::fs::copy(file.path(), to.join(&name))?;
            std::fs::File::open(to.join(&name))?.sync_all()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_counted_by_table_and_heartbeats_are_not() {
        let mut tally = DivergenceTally::default();
        for (manager, transaction, what) in [
            ("Heap", 7, "INSERT+INIT off 1 flags 0x00, blkref #0: rel 1663/5/16386 blk 0"),
            ("Btree", 7, "INSERT_LEAF off 1, blkref #0: rel 1663/5/16389 blk 1"),
            ("Heap2", 7, "MULTI_INSERT 40 tuples flags 0x02, blkref #0: rel 1663/5/16386 blk 0"),
            ("Heap2", 7, "MULTI_INSERT+INIT ntuples: 100, flags: 0x08, blkref #0: rel 1663/5/16386 blk 1"),
            ("Heap", 7, "DELETE off 2 flags 0x00 KEYS_UPDATED , blkref #0: rel 1663/5/16386 blk 0"),
            ("Heap", 8, "HOT_UPDATE off 3 xmax 8 flags 0x60 ; new off 4 xmax 8, blkref #0: rel 1663/5/16392 blk 0"),
            ("Transaction", 8, "COMMIT 2026-01-01 00:00:00.000000 UTC"),
            ("Transaction", 7, "COMMIT 2026-01-01 00:00:00.000000 UTC"),
        ] {
            let line = format!(
                "rmgr: {manager:11} len (rec/tot):     34/    64, tx: {transaction:10}, lsn: 0/03000100, prev 0/030000C0, desc: {what}"
            );
            assert_eq!(tally.count_line(&line, "/5/16392"), Some(()), "{line}");
        }
        let text = tally.text("pg-a", WalPosition { timeline: 1, lsn: Lsn(0x300_0000) });
        let counted = "bytes of log: 320\ncommitted transactions: 1\nrows: 142\ntable 1663/5/16386: 141 inserted, 0 updated, 1 deleted\n\n";
        assert!(text.contains(counted), "{text}");
    }
}
