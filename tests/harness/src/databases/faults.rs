//! Faults that need more than a signal: a stalled disk, lagging standbys, a local job that bypasses the gate, and a
//! lost store.

use super::postgres::{connect, processes};
use super::{DatabaseTestbed, Host, Member, MemberProcess, TIMEOUT, TestDatabase, output};
use crate::process::Process;
use crate::wait::until;
use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::Path;
use std::time::Duration;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio_postgres::Config;

/// Blocks every fsync of the PostgreSQL in `data`, using `strace`, until the result is dropped. It still accepts
/// connections and serves reads.
pub async fn stall_fsync(testbed: &DatabaseTestbed, data: &Path) -> Result<Process> {
    let pids = processes(data);
    let args = ["-fqq", "--trace=fsync,fdatasync", "--inject=fsync,fdatasync:delay_enter=600s"].map(str::to_owned);
    let args = args.into_iter().chain(pids.iter().map(|pid| format!("--attach={pid}"))).collect();
    let strace = testbed.start("strace", Host::Control, &testbed.program("strace")?, args)?;
    let untraced =
        |pid| std::fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|s| s.contains("TracerPid:\t0"));
    let attached = || async { (!pids.iter().any(untraced)).then_some(()).with_context(|| testbed.log_tail("strace")) };
    until("strace is attached", TIMEOUT, attached).await?;
    Ok(strace)
}

impl Member {
    /// Pauses this primary's walsenders for `standbys` and blocks new standby logins. The block exists only in this
    /// member's WAL.
    pub async fn stop_replication(&self, standbys: &[&str]) -> Result<()> {
        self.pause_walsenders(standbys).await?;
        let block_logins = "set synchronous_commit = local; alter role tidegate_standby nologin";
        Ok(self.superuser().await?.batch_execute(block_logins).await?)
    }

    /// Pauses this primary's walsenders for `standbys`, which must be streaming. They reconnect after 5 s of silence.
    pub async fn pause_walsenders(&self, standbys: &[&str]) -> Result<()> {
        let client = self.superuser().await?;
        for name in standbys {
            let walsender = "select pid from pg_stat_replication where application_name = $1";
            let pid: i32 = client.query_one(walsender, &[name]).await?.get(0);
            // Pause it only while idle; otherwise it might hold a lock that commits need.
            until("the walsender is paused while it waits", TIMEOUT, || async {
                kill(Pid::from_raw(pid), Signal::SIGSTOP)?;
                let waits = "select 1 from pg_stat_get_activity($1) where wait_event = 'WalSenderMain'";
                let found = tokio::time::timeout(Duration::from_secs(1), client.query_opt(waits, &[&pid])).await;
                if !matches!(found, Ok(Ok(Some(_)))) {
                    kill(Pid::from_raw(pid), Signal::SIGCONT)?;
                    bail!("the walsender was busy");
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Commits rows with negative ids, bypassing the gate as a local job would and without waiting for standbys. Runs
    /// until PostgreSQL stops or the result is dropped.
    pub async fn local_job(&self) -> Result<JoinSet<()>> {
        let client = connect(Config::new().host_path(self.file("run")).user("app").dbname("postgres")).await?;
        client.batch_execute("set synchronous_commit = local").await?;
        Ok(JoinSet::from_iter([async move {
            while client.batch_execute(&format!("insert into written values (-{})", super::now_ns())).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }]))
    }

    /// Sums the value of `key` (`rows`, `bytes of log`) over the agent's divergence reports.
    #[must_use]
    pub fn diverged(&self, key: &str) -> u64 {
        let folders = std::fs::read_dir(self.file("state/diverged")).into_iter().flatten().flatten();
        let reports: String = folders.flat_map(|dir| std::fs::read_to_string(dir.path().join("report.txt"))).collect();
        reports.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix(": ")?.parse::<u64>().ok()).sum()
    }
}

impl<M: Sync> TestDatabase<M> {
    /// Restarts these etcd members and waits until all agree on a leader.
    pub async fn restart_store(&mut self, members: &[usize]) -> Result<()> {
        members.iter().try_for_each(|i| self.store.start_on(&self.testbed.network, *i))?;
        self.await_store_healthy().await
    }

    pub async fn await_store_healthy(&self) -> Result<()> {
        until("etcd is healthy", TIMEOUT, || async { self.store.agrees().await.then_some(()).context("not yet") }).await
    }

    /// Kills the servers, and restores `backup` under a new prefix that they use from their next start. Returns its URL.
    pub async fn restore_servers(&mut self, backup: &Path) -> Result<String> {
        ensure!(backup.is_file(), "{} is not a file: create one with `tidegate store backup FILE`", backup.display());
        let store_url = self.store.store_url(&format!("/restored-{}", crate::random_hex(4)));
        for server in &mut self.servers {
            server.kill().await;
            server.store.clone_from(&store_url);
        }
        let mut restore = Command::new(self.testbed.program("xds-server")?);
        output(restore.args(["--insecure-plaintext", "--store", &store_url, "--restore"]).arg(backup)).await?;
        Ok(store_url)
    }
}

impl TestDatabase {
    /// Like [`Self::restore_servers`], for the agents too.
    pub async fn restore_store(&mut self, backup: &Path) -> Result<()> {
        for server in &mut self.servers {
            server.kill().await;
        }
        for member in &mut self.members {
            member.kill(&[MemberProcess::Agent]).await;
        }
        let store_url = self.restore_servers(backup).await?;
        for member in &mut self.members {
            member.store.clone_from(&store_url);
        }
        Ok(())
    }
}
