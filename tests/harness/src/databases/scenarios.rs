//! The demo's database scenarios. Each runs on its own test database under a write load, and [`outcome`] computes the
//! results.

mod mysql;
pub(crate) mod outcome;

use super::{
    ALL_PROCESSES, DATABASE, DatabaseTestbed, EUROPE, FORBIDDEN, MemberProcess, TIMEOUT, TestDatabase,
    TestDatabaseSpec, WriteEvidence, WriteLoad, is_refused_for_promise, now_ns,
};
use crate::timeline::{Icon, Timeline};
use anyhow::{Context, Result, ensure};
use outcome::DatabaseOutcome;
use std::path::Path;
use std::time::{Duration, Instant};
use tidegate_api::DatabaseLine;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DatabaseScenario {
    Failover,
    Switchover,
    LagRefused,
    ForbiddenCandidate,
    MysqlFailover,
}

impl DatabaseScenario {
    pub(crate) const ALL: [Self; 5] =
        [Self::Failover, Self::Switchover, Self::LagRefused, Self::ForbiddenCandidate, Self::MysqlFailover];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Failover => "database-failover",
            Self::Switchover => "database-switchover",
            Self::LagRefused => "lag-refused",
            Self::ForbiddenCandidate => "forbidden-candidate",
            Self::MysqlFailover => "mysql-failover",
        }
    }

    fn headline(self) -> &'static str {
        match self {
            Self::Failover => "The primary's instance dies; another cloud takes over with every acknowledged row",
            Self::Switchover => "An operator moves the primary to another cloud under load",
            Self::LagRefused => "The standbys lag by over 10 s: promotion waits until an operator accepts the loss",
            Self::ForbiddenCandidate => "The most up-to-date standby is in a forbidden region and is never promoted",
            Self::MysqlFailover => "A MySQL primary dies; its group elects another, and both proxies follow",
        }
    }

    fn spec(self) -> TestDatabaseSpec {
        let asynchronous = TestDatabaseSpec::asynchronous();
        match self {
            Self::Failover | Self::MysqlFailover => TestDatabaseSpec::default(),
            Self::Switchover | Self::LagRefused => asynchronous,
            Self::ForbiddenCandidate => {
                TestDatabaseSpec { regions: vec![EUROPE[0], FORBIDDEN, EUROPE[2]], ..asynchronous }
            }
        }
    }

    /// Runs the scenario and writes its raw file into `runs`. Failures are recorded in that file.
    pub(crate) async fn run(self, runs: &Path, timeline: &Timeline) -> Result<()> {
        timeline.title(self.name(), self.headline());
        if self == Self::MysqlFailover {
            return mysql::run(timeline).await?.write(runs, self.name());
        }
        ensure!(TestDatabase::is_available(), "`{}` needs PostgreSQL and etcd: run `cargo xtask setup`", self.name());
        let db = TestDatabase::start(DatabaseTestbed::on_loopback()?, &self.spec()).await?;
        let api = db.api.clone();
        let mut execution = ScenarioRun { load: db.load(), db, timeline, outcome: DatabaseOutcome::default() };
        let result = tokio::select! {
            result = execution.run(self) => result,
            never = narrate(&api, timeline) => match never {},
        };
        if let Err(error) = result {
            timeline.always(&execution.db.logs());
            execution.outcome.failure = Some(format!("{error:#}"));
        }
        execution.outcome.write(runs, self.name())
    }
}

/// Prints each phase change reported by the server.
async fn narrate(api: &crate::server_api::ApiClient, timeline: &Timeline) -> std::convert::Infallible {
    let mut last = String::new();
    loop {
        if let Ok(line) = api.database(DATABASE).await {
            let now = format!("database {DATABASE} is {} in epoch {}", line.phase, line.epoch);
            if now != last {
                timeline.log(Icon::Seen, &now);
            }
            last = now;
        }
        tokio::time::sleep(Duration::from_millis(40)).await;
    }
}

struct ScenarioRun<'a> {
    load: WriteLoad,
    db: TestDatabase,
    timeline: &'a Timeline,
    outcome: DatabaseOutcome,
}

impl ScenarioRun<'_> {
    async fn run(&mut self, scenario: DatabaseScenario) -> Result<()> {
        self.load.run_for(2 * SECOND).await?;
        self.timeline.block(&self.db.tidegate(&["replicas"]).await?);
        match scenario {
            DatabaseScenario::Failover | DatabaseScenario::MysqlFailover => self.kill_primary().await,
            DatabaseScenario::Switchover => self.switch_over().await?,
            DatabaseScenario::LagRefused => self.lag_refused().await?,
            DatabaseScenario::ForbiddenCandidate => self.forbidden_candidate().await?,
        }
        let new_primary = self.db.await_first_commit(&self.load, self.timeline).await?;
        ensure!(new_primary.region != FORBIDDEN, "{} was promoted in {}", new_primary.name, FORBIDDEN.jurisdiction);
        if scenario != DatabaseScenario::Switchover {
            self.timeline.log(Icon::Act, "pg-a's instance restarts");
            self.db.members[0].start()?;
        }
        self.db.steady().await?;
        self.load.run_for(SECOND).await?;
        self.timeline.block(&self.db.tidegate(&["replicas"]).await?);
        self.outcome.promotion = self.db.coordinator().await?.1.last_promotion;
        self.outcome.diverged_rows = self.db.members[0].diverged("rows");
        self.outcome.diverged_bytes = self.db.members[0].diverged("bytes of log");
        self.outcome.evidence = WriteEvidence::gather(&self.db, &self.load).await?;
        Ok(())
    }

    /// Switches over to the second region. Times count from the command that is accepted.
    async fn switch_over(&mut self) -> Result<()> {
        let command = ["switchover", DATABASE, "--to", EUROPE[1].name, "--reason", "maintenance"];
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.begin();
            match self.run_cli(&command).await {
                Err(refusal) if is_refused_for_promise(&refusal) && Instant::now() < deadline => {
                    self.timeline.note("the command is refused until the target's promise to the primary expires");
                    self.db.steady().await?;
                }
                outcome => return outcome,
            }
        }
    }

    async fn lag_refused(&mut self) -> Result<()> {
        self.db.members[0].stop_replication(&["pg-b", "pg-c"]).await?;
        self.timeline.log(Icon::Fault, "replication stops; the primary keeps accepting writes");
        let behind = |line: &DatabaseLine| line.members[1..].iter().all(|m| m.lag_ms > Some(11_000));
        self.db.wait_for("the standbys lag", behind).await?;
        self.kill_primary().await;
        self.await_blocked("is missing the last").await?;
        self.expect_refused(&["promote", DATABASE, "--reason", "outage"], "is missing the last").await?;
        self.outcome.break_glass = true;
        self.run_cli(&["promote", DATABASE, "--break-glass", "--loss-bound", "60s", "--reason", "outage"]).await
    }

    async fn forbidden_candidate(&mut self) -> Result<()> {
        const WHY: &str = "where this data is not permitted";
        self.expect_refused(&["switchover", DATABASE, "--to", FORBIDDEN.name, "--reason", "cheaper"], WHY).await?;
        self.db.members[0].pause_walsenders(&["pg-c"]).await?;
        self.db.members[2].kill(&[MemberProcess::Agent]).await;
        self.timeline.log(Icon::Fault, "pg-c, the only permitted standby, falls behind and its agent dies");
        self.load.run_for(SECOND / 10).await?;
        self.kill_primary().await;
        self.await_blocked(WHY).await?;
        let break_glass =
            ["promote", DATABASE, "--to", "pg-b", "--break-glass", "--loss-bound", "unknown", "--reason", "outage"];
        self.expect_refused(&break_glass, WHY).await?;
        self.timeline.log(Icon::Act, "pg-c's agent restarts");
        self.db.members[2].start()
    }

    fn begin(&mut self) {
        self.outcome.fault_ns = now_ns();
        self.timeline.zero(self.outcome.fault_ns);
    }

    async fn kill_primary(&mut self) {
        self.begin();
        self.db.members[0].kill(ALL_PROCESSES).await;
        let text = "the primary pg-a dies: its PostgreSQL, agent and watchdog are killed";
        self.timeline.log_at(self.outcome.fault_ns, Icon::Fault, text);
    }

    /// Waits until promotion is blocked with `why` among the reasons.
    async fn await_blocked(&mut self, why: &str) -> Result<()> {
        let line = self.db.wait_for(why, |line| line.blockers.iter().any(|o| o.why.contains(why))).await?;
        for blocker in line.blockers {
            let refusal = format!("{} {}", blocker.member.as_deref().unwrap_or(DATABASE), blocker.why);
            self.timeline.log(Icon::Seen, &refusal);
            self.outcome.refusals.push(refusal);
        }
        Ok(())
    }

    async fn run_cli(&self, args: &[&str]) -> Result<()> {
        self.timeline.log(Icon::Act, &format!("tidegate {}", args.join(" ")));
        self.db.tidegate(args).await.map(drop)
    }

    async fn expect_refused(&self, args: &[&str], why: &str) -> Result<()> {
        let refusal = self.run_cli(args).await.err();
        let message = refusal.with_context(|| format!("`{}` should have been refused", args.join(" ")))?.to_string();
        ensure!(message.contains(why), "refused for another reason: {message}");
        ensure!(self.load.acks().iter().all(|ack| ack.member == 0), "a standby accepted writes despite the refusal");
        self.timeline.log(Icon::Passed, "the command is refused, as it should be");
        // The first line repeats the command.
        self.timeline.quote(message.split_once('\n').map_or("", |(_, printed)| printed));
        Ok(())
    }
}
