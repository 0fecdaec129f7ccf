//! The demo's database scenarios. Each runs on its own test database under a write load, and [`outcome`] computes the
//! results.

pub(crate) mod outcome;

use super::{Cell, DATABASE, EUROPE, Evidence, FORBIDDEN, Ground, Load, MACHINE, Part, Plan, now_ns};
use crate::timeline::{Icon, Timeline};
use anyhow::{Context, Result, ensure};
use outcome::Outcome;
use std::path::Path;
use std::time::Duration;
use tidegate_api::DatabaseLine;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Story {
    Failover,
    Switchover,
    LagRefused,
    ForbiddenCandidate,
}

impl Story {
    pub(crate) const ALL: [Self; 4] = [Self::Failover, Self::Switchover, Self::LagRefused, Self::ForbiddenCandidate];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Failover => "database-failover",
            Self::Switchover => "database-switchover",
            Self::LagRefused => "lag-refused",
            Self::ForbiddenCandidate => "forbidden-candidate",
        }
    }

    fn headline(self) -> &'static str {
        match self {
            Self::Failover => "the primary's instance dies; another cloud takes over with every acknowledged row",
            Self::Switchover => "an operator moves the primary to another cloud under load",
            Self::LagRefused => {
                "the standbys lag by more than 10 s: none is promoted until an operator accepts the data loss"
            }
            Self::ForbiddenCandidate => "the most up-to-date standby is in a forbidden region and is never promoted",
        }
    }

    fn plan(self) -> Plan {
        let asynchronous = Plan { writes_wait_for: 0, ..Plan::default() };
        match self {
            Self::Failover => Plan::default(),
            Self::Switchover | Self::LagRefused => asynchronous,
            Self::ForbiddenCandidate => Plan { regions: vec![EUROPE[0], FORBIDDEN, EUROPE[2]], ..asynchronous },
        }
    }

    /// Runs the scenario and writes its raw file into `runs`. Failures are recorded in that file.
    pub(crate) async fn play(self, runs: &Path, timeline: &Timeline) -> Result<()> {
        ensure!(Cell::is_possible(), "`{}` needs PostgreSQL and etcd: run `cargo xtask setup`", self.name());
        timeline.title(self.name(), self.headline());
        let cell = Cell::start(Ground::on_loopback()?, &self.plan()).await?;
        let api = cell.api.clone();
        let mut scene = Scene { load: cell.load(), cell, timeline, outcome: Outcome::default() };
        let played = tokio::select! {
            played = scene.play(self) => played,
            never = narrate(&api, timeline) => match never {},
        };
        if let Err(error) = played {
            timeline.always(&scene.cell.words());
            scene.outcome.failure = Some(format!("{error:#}"));
        }
        scene.outcome.write(runs, self.name())
    }
}

/// Prints each phase change reported by the server.
async fn narrate(api: &crate::server_api::Server, timeline: &Timeline) -> std::convert::Infallible {
    let mut last = String::new();
    loop {
        if let Ok(line) = api.database(DATABASE).await {
            let now = format!("{DATABASE} is {} in epoch {}", line.phase.to_uppercase(), line.epoch);
            if now != last {
                timeline.say(Icon::Seen, &now);
            }
            last = now;
        }
        tokio::time::sleep(Duration::from_millis(40)).await;
    }
}

struct Scene<'a> {
    load: Load,
    cell: Cell,
    timeline: &'a Timeline,
    outcome: Outcome,
}

impl Scene<'_> {
    async fn play(&mut self, story: Story) -> Result<()> {
        self.load.goes_on_for(2 * SECOND).await?;
        self.timeline.block(&self.cell.tidegate(&["replicas"]).await?);
        match story {
            Story::Failover => self.kill_primary().await,
            Story::Switchover => {
                self.begin();
                self.order(&["switchover", DATABASE, "--to", EUROPE[1].name, "--reason", "maintenance"]).await?;
            }
            Story::LagRefused => self.lag_refused().await?,
            Story::ForbiddenCandidate => self.forbidden_candidate().await?,
        }
        let first = self.load.first(|ack| ack.door != 0).await?;
        let heir = &self.cell.members[first.door];
        self.timeline.say_at(
            first.acked_ns,
            Icon::Moved,
            &format!("first commit on {} in {}", heir.name, heir.region.name),
        );
        ensure!(heir.region != FORBIDDEN, "{} was promoted in {}", heir.name, FORBIDDEN.jurisdiction);
        if story != Story::Switchover {
            self.timeline.say(Icon::Act, "pg-a's instance restarts");
            self.cell.members[0].start()?;
        }
        self.cell.steady().await?;
        self.load.goes_on_for(SECOND).await?;
        self.timeline.block(&self.cell.tidegate(&["replicas"]).await?);
        self.outcome.promotion = self.cell.driver().await?.1.last_promotion;
        self.outcome.diverged_rows = self.cell.members[0].diverged("rows");
        self.outcome.diverged_bytes = self.cell.members[0].diverged("bytes of log");
        self.outcome.evidence = Evidence::gather(&self.cell, &self.load).await?;
        Ok(())
    }

    async fn lag_refused(&mut self) -> Result<()> {
        self.cell.members[0].starve(&["pg-b", "pg-c"]).await?;
        self.timeline.say(Icon::Fault, "replication stops; the primary keeps accepting writes");
        let behind = |line: &DatabaseLine| line.members[1..].iter().all(|m| m.lag_ms > Some(11_000));
        self.cell.wait_for("the standbys lag", behind).await?;
        self.kill_primary().await;
        self.blocked("is missing the last").await?;
        self.refused(&["promote", DATABASE, "--reason", "outage"], "is missing the last").await?;
        self.outcome.break_glass = true;
        self.order(&["promote", DATABASE, "--break-glass", "--loss-bound", "60s", "--reason", "outage"]).await
    }

    async fn forbidden_candidate(&mut self) -> Result<()> {
        const WHY: &str = "where this data is not permitted";
        self.refused(&["switchover", DATABASE, "--to", FORBIDDEN.name, "--reason", "cheaper"], WHY).await?;
        self.cell.members[0].pause_walsenders(&["pg-c"]).await?;
        self.cell.members[2].kill(&[Part::Agent]).await;
        self.timeline.say(Icon::Fault, "pg-c, the only permitted standby, falls behind and its agent dies");
        self.load.goes_on_for(SECOND / 10).await?;
        self.kill_primary().await;
        self.blocked(WHY).await?;
        let glass =
            ["promote", DATABASE, "--to", "pg-b", "--break-glass", "--loss-bound", "unknown", "--reason", "outage"];
        self.refused(&glass, WHY).await?;
        self.timeline.say(Icon::Act, "pg-c's agent restarts");
        self.cell.members[2].start()
    }

    fn begin(&mut self) {
        self.outcome.fault_ns = now_ns();
        self.timeline.zero(self.outcome.fault_ns);
    }

    async fn kill_primary(&mut self) {
        self.begin();
        self.cell.members[0].kill(MACHINE).await;
        self.timeline.say_at(
            self.outcome.fault_ns,
            Icon::Fault,
            "kill -9 of the agent, watchdog and PostgreSQL of pg-a, the primary",
        );
    }

    /// Waits until promotion is blocked with `why` among the reasons.
    async fn blocked(&mut self, why: &str) -> Result<()> {
        let line = self.cell.wait_for(why, |line| line.obstacles.iter().any(|o| o.why.contains(why))).await?;
        for obstacle in line.obstacles {
            let refusal = format!("{} {}", obstacle.member.as_deref().unwrap_or(DATABASE), obstacle.why);
            self.timeline.say(Icon::Seen, &refusal);
            self.outcome.refusals.push(refusal);
        }
        Ok(())
    }

    async fn order(&self, args: &[&str]) -> Result<()> {
        self.timeline.say(Icon::Act, &format!("tidegate {}", args.join(" ")));
        self.cell.tidegate(args).await.map(drop)
    }

    async fn refused(&self, args: &[&str], why: &str) -> Result<()> {
        let said =
            self.order(args).await.err().with_context(|| format!("`{}` succeeded but should have been refused", args.join(" ")))?.to_string();
        ensure!(said.contains(why), "refused for another reason: {said}");
        ensure!(self.load.acks().iter().all(|ack| ack.door == 0), "a standby accepted writes despite the refusal");
        self.timeline.say(Icon::Held, "refused");
        // The first line repeats the command.
        self.timeline.block(said.split_once('\n').map_or("", |(_, printed)| printed));
        Ok(())
    }
}
