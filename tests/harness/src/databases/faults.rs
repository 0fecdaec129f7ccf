//! Faults that take more than a signal: a disk that stands still, standbys that fall behind, a job behind the gate, a lost store.

use super::postgres::{connect, processes};
use super::{Cell, Ground, Host, Member, PATIENCE, Part, Running, output, until};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::Path;
use std::time::Duration;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio_postgres::Config;

/// No fsync of the PostgreSQL in `data` returns until the result is dropped. It still takes connections and answers reads.
///
/// # Errors
/// When `strace` is missing or may not attach.
pub async fn stall_fsync(ground: &Ground, data: &Path) -> Result<Running> {
    let pids = processes(data);
    let args = ["-fqq", "--trace=fsync,fdatasync", "--inject=fsync,fdatasync:delay_enter=600s"].map(str::to_owned);
    let args = args.into_iter().chain(pids.iter().map(|pid| format!("--attach={pid}"))).collect();
    let strace = ground.start("strace", Host::Control, &ground.program("strace")?, args)?;
    let free = |pid| std::fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|s| s.contains("TracerPid:\t0"));
    let attached = || async { (!pids.iter().any(free)).then_some(()).with_context(|| ground.last_words("strace")) };
    until("strace is attached", PATIENCE, attached).await?;
    Ok(strace)
}

impl Member {
    /// Pauses this primary's walsenders for `standbys`, and lets no standby log in anew. Only this member's log holds that ban.
    ///
    /// # Errors
    /// When one of them does not stream.
    pub async fn starve(&self, standbys: &[&str]) -> Result<()> {
        self.pause_walsenders(standbys).await?;
        Ok(self
            .superuser()
            .await?
            .batch_execute("set synchronous_commit = local; alter role tidegate_standby nologin")
            .await?)
    }

    /// Pauses this primary's walsenders for `standbys`, which get new ones when they have heard nothing for 5 s.
    ///
    /// # Errors
    /// When one of them does not stream.
    pub async fn pause_walsenders(&self, standbys: &[&str]) -> Result<()> {
        let client = self.superuser().await?;
        for name in standbys {
            let pid: i32 = client
                .query_one("select pid from pg_stat_replication where application_name = $1", &[name])
                .await?
                .get(0);
            // Only while it waits: else it might hold a lock that commits need.
            until("the walsender is paused while it waits", PATIENCE, || async {
                kill(Pid::from_raw(pid), Signal::SIGSTOP)?;
                let waits = "select 1 from pg_stat_get_activity($1) where wait_event = 'WalSenderMain'";
                let found = tokio::time::timeout(Duration::from_secs(1), client.query_opt(waits, &[&pid])).await;
                if !matches!(found, Ok(Ok(Some(_)))) {
                    kill(Pid::from_raw(pid), Signal::SIGCONT)?;
                    anyhow::bail!("it was busy");
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Commits rows with negative ids behind the gate, as a job on the machine itself would, and waits for no standby. Only the end
    /// of PostgreSQL stops it, or dropping the result.
    ///
    /// # Errors
    /// When PostgreSQL does not serve.
    pub async fn local_job(&self) -> Result<JoinSet<()>> {
        let client = connect(Config::new().host_path(self.file("run")).user("app").dbname("postgres")).await?;
        client.batch_execute("set synchronous_commit = local").await?;
        Ok(JoinSet::from_iter([async move {
            while client.batch_execute(&format!("insert into written values (-{})", super::now_ns())).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }]))
    }

    /// The number after `key` (`rows`, `bytes of log`), summed over its agent's divergence reports.
    #[must_use]
    pub fn diverged(&self, key: &str) -> u64 {
        let folders = std::fs::read_dir(self.file("state/diverged")).into_iter().flatten().flatten();
        let reports: String = folders.flat_map(|dir| std::fs::read_to_string(dir.path().join("report.txt"))).collect();
        reports.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix(": ")?.parse::<u64>().ok()).sum()
    }
}

impl Cell {
    /// Starts these members of etcd again, and waits until all have one leader.
    ///
    /// # Errors
    /// When they do not agree in time.
    pub async fn restart_store(&mut self, members: &[usize]) -> Result<()> {
        members.iter().try_for_each(|i| self.store.start_on(&self.ground.network, *i))?;
        self.store_is_whole().await
    }

    pub(crate) async fn store_is_whole(&self) -> Result<()> {
        until("etcd is whole", PATIENCE, || async { self.store.agrees().await.then_some(()).context("not yet") }).await
    }

    /// Kills servers and agents, and restores `backup` under a new prefix, which they use from their next start on.
    ///
    /// # Errors
    /// When the restore fails.
    pub async fn restore_store(&mut self, backup: &Path) -> Result<()> {
        ensure!(backup.is_file(), "{} is no file: `tidegate store backup FILE` writes one", backup.display());
        let place = self.store.place(&format!("/restored-{}", crate::random_hex(4)));
        for server in &mut self.servers {
            server.kill().await;
            server.store.clone_from(&place);
        }
        for member in &mut self.members {
            member.kill(&[Part::Agent]).await;
            member.store.clone_from(&place);
        }
        let mut restore = Command::new(self.ground.program("xds-server")?);
        output(restore.args(["--insecure-plaintext", "--store", &place, "--restore"]).arg(backup)).await.map(drop)
    }
}
