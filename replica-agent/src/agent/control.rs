//! Reads a data directory's control file with `pg_controldata`.

use super::data_dir::DataDir;
use super::rejoin::run;
use crate::sql::lsn;
use std::io::{self, Error};
use tidegate_domain::WalPosition;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ControlData {
    pub(super) system_id: u64,
    /// The start of the latest checkpoint record.
    pub(super) checkpoint: WalPosition,
    /// The timeline that a standby has replayed, or 0.
    pub(super) recovery_timeline: u32,
    /// Bytes in a WAL segment.
    pub(super) segment_size: u64,
    pub(super) state: ClusterState,
}

/// How PostgreSQL last stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterState {
    /// Cleanly, and not in recovery. Its WAL ends with a checkpoint record that it wrote itself.
    ShutDown,
    /// Cleanly, as a standby.
    ShutDownInRecovery,
    Crashed,
}

impl ControlData {
    fn parse(output: &str) -> Option<Self> {
        let value = |label: &str| output.lines().find_map(|line| line.strip_prefix(label)).map(str::trim);
        let state = match value("Database cluster state:")? {
            "shut down" => ClusterState::ShutDown,
            "shut down in recovery" => ClusterState::ShutDownInRecovery,
            _ => ClusterState::Crashed,
        };
        Some(Self {
            system_id: value("Database system identifier:")?.parse().ok()?,
            checkpoint: WalPosition {
                timeline: value("Latest checkpoint's TimeLineID:")?.parse().ok()?,
                lsn: lsn(value("Latest checkpoint location:")?)?,
            },
            recovery_timeline: value("Min recovery ending loc's timeline:")?.parse().ok()?,
            segment_size: value("Bytes per WAL segment:")?.parse().ok()?,
            state,
        })
    }
}

impl DataDir {
    pub(super) async fn control(&self) -> io::Result<ControlData> {
        let output = run(self.program("pg_controldata").arg(&self.data)).await?.stdout;
        ControlData::parse(&output)
            .ok_or_else(|| Error::other(format!("the control file in {} cannot be read", self.data.display())))
    }
}
