//! Injects a sequence of faults into a database under load, and checks invariants after each.

use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::DatabaseLine;
use tidegate_e2e::{skip, until};
use tidegate_harness::databases::{
    ALL_PROCESSES, DATABASE, DatabaseTestbed, Member, Server, TIMEOUT, TestDatabase, TestDatabaseSpec, WriteEvidence,
    WriteLoad, is_refused_for_promise, now_ns, output,
};
use tokio::process::Command;
use tokio::sync::Semaphore;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// Longer than a lease, so a primary that still serves after this has renewed it.
pub(crate) const LEASE: Duration = Duration::from_secs(5);
pub(crate) const MISSING: &str = "PostgreSQL and etcd are required: run `cargo xtask setup`";
/// Limits concurrent test databases. Each has about forty processes, and all share one disk.
pub(crate) static DATABASE_PERMITS: Semaphore = Semaphore::const_new(2);

/// Runs `tidegate switchover` once the member `to` has no promise to the primary.
pub(crate) async fn switch_over(db: &TestDatabase, to: &str, reason: &str) -> Result<String> {
    let command = ["switchover", DATABASE, "--to", to, "--reason", reason];
    until("the promise to the primary expires", TIMEOUT, || async {
        match db.tidegate(&command).await {
            Err(refusal) if is_refused_for_promise(&refusal) => Err(refusal),
            outcome => Ok(outcome),
        }
    })
    .await?
}

pub(crate) struct FaultTest {
    pub load: WriteLoad,
    pub db: TestDatabase,
    /// The primary when the database was last steady.
    pub primary: usize,
}

impl FaultTest {
    /// Runs `faults` on loopback, and [recovers](Self::recover) at the end.
    pub(crate) async fn run(spec: TestDatabaseSpec, faults: impl AsyncFnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let _permit = DATABASE_PERMITS.acquire().await?;
        Self::run_on(DatabaseTestbed::on_loopback()?, spec, faults).await
    }

    /// Like [`Self::run`], for callers that already hold a permit of [`DATABASE_PERMITS`].
    pub(crate) async fn run_on(
        testbed: Arc<DatabaseTestbed>,
        spec: TestDatabaseSpec,
        faults: impl AsyncFnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        if !TestDatabase::is_available() {
            return skip(MISSING);
        }
        let db = TestDatabase::start(testbed, &spec).await?;
        let mut test = Self { load: db.load(), db, primary: 0 };
        let result = async {
            test.recover("the start").await?;
            faults(&mut test).await?;
            test.recover("the end").await
        };
        result.await.with_context(|| test.db.logs())
    }

    /// The member that was primary before the current fault.
    pub(crate) fn old(&mut self) -> &mut Member {
        &mut self.db.members[self.primary]
    }

    /// Indexes of the standbys, most preferred first.
    pub(crate) fn standbys(&self) -> Vec<usize> {
        (0..self.db.members.len()).filter(|i| *i != self.primary).collect()
    }

    /// Runs `ALTER SYSTEM SET` on a member, and reloads its configuration.
    pub(crate) async fn configure(&self, member: usize, settings: &[&str]) -> Result<()> {
        let client = self.db.members[member].superuser().await?;
        for setting in settings {
            client.batch_execute(&format!("alter system set {setting}")).await?;
        }
        Ok(client.batch_execute("select pg_reload_conf()").await?)
    }

    /// Runs a statement with the members' own `psql`, which unlike the other client supports TLS.
    pub(crate) async fn psql(&self, at: SocketAddr, parameters: &str, statement: &str) -> Result<String> {
        let target = format!("host={} port={} dbname=postgres sslmode=require {parameters}", at.ip(), at.port());
        output(Command::new(self.db.members[0].bin.join("psql")).args(["-XAtw", "-d", &target, "-c", statement])).await
    }

    /// Waits until `tidegate check` prints all these texts.
    pub(crate) async fn check_reports(&self, texts: &[&str]) -> Result<()> {
        until("`check` reports it", TIMEOUT, || async {
            let printed = self.db.tidegate(&["check", "-o", "json"]).await.unwrap_or_else(|failed| failed.to_string());
            ensure!(texts.iter().all(|text| printed.contains(text)), "{printed}");
            Ok(())
        })
        .await
    }

    /// Kills the primary, and then its successor in the middle of its promotion.
    pub(crate) async fn kill_primary_and_candidate(&mut self) -> Result<()> {
        // PostgreSQL runs this after starting the new timeline and before accepting writes.
        let hold = "recovery_end_command = 'if mkdir ../../held; then touch ../promoting; sleep 10; fi'";
        for i in self.standbys() {
            self.configure(i, &[hold]).await?;
        }
        self.old().kill(ALL_PROCESSES).await;
        let held = || async { self.db.members.iter().position(|m| m.file("promoting").exists()).context("none") };
        let candidate = until("a candidate is half promoted", TIMEOUT, held).await?;
        self.db.members[candidate].kill(ALL_PROCESSES).await;
        Ok(())
    }

    /// Waits until another member acknowledges a write.
    pub(crate) async fn fails_over(&self) -> Result<usize> {
        let now = now_ns();
        Ok(self.load.first(|ack| ack.member != self.primary && ack.acked_ns > now).await?.member)
    }

    /// Checks that writes continue for `time` without failures.
    pub(crate) async fn undisturbed(&self, time: Duration) -> Result<()> {
        let (member, failed) = (self.load.run_for(time).await?.member, self.load.failed());
        ensure!(member == self.primary && failed == 0, "{failed} writes failed, and member {member} is serving");
        Ok(())
    }

    /// Waits until the database is blocked with `why` among the reasons, and checks that no gate is open.
    pub(crate) async fn blocked(&self, why: &str) -> Result<()> {
        let is_blocked =
            |line: &DatabaseLine| line.phase == "blocked" && line.blockers.iter().any(|o| o.why.contains(why));
        self.db.wait_for(why, is_blocked).await?;
        ensure!(self.db.writer().await.is_err(), "a blocked database accepted a writer");
        Ok(())
    }

    /// Restarts everything that was killed and waits for a steady database. Checks that it has every acknowledged row
    /// and never had two primaries.
    pub(crate) async fn recover(&mut self, from: &str) -> Result<()> {
        self.db.members.iter_mut().try_for_each(Member::start)?;
        self.db.servers.iter_mut().try_for_each(Server::start)?;
        self.load.run_for(Duration::ZERO).await.with_context(|| from.to_owned())?;
        self.primary = self.db.steady().await.with_context(|| from.to_owned())?;
        self.load.run_for(SECOND / 5).await?;
        self.load.reset_failures();
        let evidence = WriteEvidence::gather(&self.db, &self.load).await?;
        let (lost, signs): (Vec<_>, _) = (evidence.lost().collect(), evidence.split_brain());
        ensure!(lost.is_empty() && signs.is_empty(), "after {from}: lost {lost:?}; {signs:?}");
        println!("after {from}: {} is primary, with all {} rows", self.old().name, evidence.acks.len());
        Ok(())
    }
}
