//! Raises a standby's limits to those of the primary that wrote its WAL. With lower ones, PostgreSQL pauses replay and
//! then refuses to start.

use super::data_dir::DataDir;
use super::rejoin::run;
use crate::sql::SqlConnection;
use crate::watchdog::{RAISED_LIMITS, raised_limits};
use std::fmt::Write;
use std::io;
use tidegate_process::file::{Mode, replace_file};

/// Each setting, and its label in the output of `pg_controldata`.
const LIMITS: [(&str, &str); 5] = [
    ("max_connections", "max_connections setting:"),
    ("max_worker_processes", "max_worker_processes setting:"),
    ("max_wal_senders", "max_wal_senders setting:"),
    ("max_prepared_transactions", "max_prepared_xacts setting:"),
    ("max_locks_per_transaction", "max_locks_per_xact setting:"),
];

impl DataDir {
    /// The primary's limits as of the last replayed WAL.
    async fn required_limits(&self) -> io::Result<Vec<(&'static str, u32)>> {
        let control = run(self.program("pg_controldata").arg(&self.data)).await?.stdout;
        let value = |label| control.lines().find_map(|line| line.strip_prefix(label)?.trim().parse().ok());
        Ok(LIMITS.into_iter().filter_map(|(name, label)| Some((name, value(label)?))).collect())
    }

    /// Lists the limits that are configured too low, for the watchdog to override. A configuration file would not do,
    /// because `ALTER SYSTEM` takes precedence over it.
    pub(super) async fn raise_limits(&self) -> io::Result<()> {
        let mut raised = String::new();
        for (name, required) in self.required_limits().await? {
            let own = run(self.program("postgres").args(["-C", name, "-D"]).arg(&self.data)).await?.stdout;
            if own.trim().parse().is_ok_and(|own: u32| own < required) {
                tracing::warn!(
                    "starting with {name} = {required}, as the last primary had: set the same value on every member"
                );
                let _ = writeln!(raised, "{name}={required}");
            }
        }
        replace_file(&self.data.join(RAISED_LIMITS), &raised, Mode::DEFAULT)
    }

    /// A primary starts with its configured limits, which is the only way to lower them. Recovery needs room for prepared
    /// transactions, so raised limits stay while there may be any.
    pub(super) async fn keep_raised_limits(&self) -> io::Result<()> {
        if raised_limits(&self.data).is_empty() {
            return Ok(());
        }
        let control = run(self.program("pg_controldata").arg(&self.data)).await?.stdout;
        let is_clean =
            control.lines().any(|line| line.starts_with("Database cluster state:") && line.ends_with("shut down"));
        if is_clean && std::fs::read_dir(self.data.join("pg_twophase"))?.next().is_none() {
            return replace_file(&self.data.join(RAISED_LIMITS), "", Mode::DEFAULT);
        }
        self.raise_limits().await
    }

    /// Whether the running standby has a lower limit than its WAL requires.
    pub(super) async fn has_low_limit(&self, connection: &SqlConnection) -> Option<bool> {
        let required = self.required_limits().await.ok()?;
        let tests: Vec<_> = required.iter().map(|(name, n)| format!("current_setting('{name}')::int < {n}")).collect();
        let row = connection.query(&format!("select {}", tests.join(" or "))).await.ok()??;
        Some(row.get(0) == Some("t"))
    }
}
