//! Plays one evacuation: times its faults, deletes the forbidden copy, has it judged, and undoes it.

use super::RoundOutcome;
use super::config::PLACES;
use super::evidence::Observer;
use super::fleet::{EvacuationFleet, POLL_INTERVAL};
use super::judge::{self, Reading};
use super::operator::Operator;
use super::plan::{Episode, Fault};
use crate::clock::now_ns;
use crate::databases::{ALL_PROCESSES, TIMEOUT};
use crate::lock;
use crate::wait::until;
use anyhow::{Result, ensure};
use std::future::ready;
use std::time::Duration;
use tidegate_api::evacuations::ItemKind;

/// The time that an evacuation has after its last fault is repaired. A run, the steps of a drain and its grace period
/// take about a minute.
const FINISH_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) async fn play(fleet: &mut EvacuationFleet, episode: &Episode, outcome: &mut RoundOutcome) -> Result<()> {
    fleet.await_healthy().await?;
    let primary = &fleet.database.members[fleet.database.steady().await?];
    let place = PLACES[episode.place].region;
    outcome.history.push(format!("{:?} of {place}, with the primary in {}", episode.command, primary.region.name));
    let operator = Operator::new(fleet, episode)?;
    let mut running =
        RunningEpisode { fleet, episode, operator, active: Vec::new(), begun: Vec::new(), is_wiped: false };
    let result = running.play(outcome).await;
    outcome.faults += running.begun.len();
    outcome.history.append(&mut lock(&running.operator.history));
    result
}

struct RunningEpisode<'a> {
    fleet: &'a mut EvacuationFleet,
    episode: &'a Episode,
    operator: Operator,
    active: Vec<Fault>,
    /// The faults that are or were active.
    begun: Vec<Fault>,
    /// The place's database member is stopped, and its data is deleted.
    is_wiped: bool,
}

impl RunningEpisode<'_> {
    async fn play(&mut self, outcome: &mut RoundOutcome) -> Result<()> {
        let observer = Observer::start(self.fleet, self.episode.place);
        let mut tasks = self.operator.start();
        let result = self.await_end().await;
        tasks.shutdown().await;
        let claims = std::mem::take(&mut *lock(&self.operator.claims));
        let verdict = judge::judge(self.episode, &claims, &observer.traces(self.fleet)?);
        for failure in verdict.failures() {
            self.operator.note(&format!("FAILED: {failure}"));
        }
        outcome.verdicts.push(verdict);
        result?;
        outcome.acknowledged = self.fleet.writes.acks().len();
        outcome.lost = outcome.lost.max(self.fleet.lost_rows().await?);
        self.operator.undo().await?;
        // A wiped member copies the primary again.
        self.fleet.database.members[self.episode.place].start()
    }

    /// Returns when the evacuation has ended, or is overdue.
    async fn await_end(&mut self) -> Result<()> {
        let repaired = self.episode.faults.iter().map(|timed| timed.during.end).max().unwrap_or_default();
        let deadline = repaired + FINISH_TIMEOUT;
        loop {
            let elapsed = self.operator.began.elapsed();
            self.follow_plan(elapsed).await?;
            self.supervise()?;
            if self.episode.command.is_narrowing() && !self.is_wiped && self.is_wipe_due() {
                self.wipe().await?;
            }
            let has_ended = lock(&self.operator.claims).has_ended(self.episode.command);
            if elapsed > deadline || (has_ended && self.active.is_empty() && elapsed > repaired + judge::WATCH) {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL / 2).await;
        }
    }

    async fn follow_plan(&mut self, elapsed: Duration) -> Result<()> {
        for timed in &self.episode.faults {
            // A busy host must not skip a short fault.
            let is_late = elapsed >= timed.during.end && !self.begun.contains(&timed.fault);
            let is_due = timed.during.contains(&elapsed) || is_late;
            if is_due == self.active.contains(&timed.fault) {
                continue;
            }
            self.operator.note(&format!("{:?} {}", timed.fault, if is_due { "begins" } else { "ends" }));
            self.fleet.set_fault(timed.fault, is_due).await?;
            self.active.retain(|fault| *fault != timed.fault);
            if is_due {
                self.active.push(timed.fault);
                self.begun.push(timed.fault);
            }
        }
        Ok(())
    }

    /// Restarts the members' processes, as a service manager would. No other program may exit by itself.
    fn supervise(&mut self) -> Result<()> {
        for (place, member) in self.fleet.database.members.iter_mut().enumerate() {
            let is_wiped = self.is_wiped && place == self.episode.place;
            if !is_wiped && !self.active.contains(&Fault::KillReplicaAgent(place)) {
                member.start()?;
            }
        }
        let killed = Vec::from_iter(self.active.iter().filter_map(|fault| fault.killed_process()));
        let exits = self.fleet.testbed.tidegate.unexpected_exits(&killed);
        ensure!(exits.is_empty(), "{}", exits.join("\n"));
        Ok(())
    }

    /// The forbidden copy is deleted once it has been `staying` for a while.
    ///
    /// The wait shows whether rows still arrive. During a fault the operator does not wait for `done`, because the copy
    /// would keep the report from saying `within`, and so hide whether it knows of everything else.
    fn is_wipe_due(&self) -> bool {
        let claims = lock(&self.operator.claims);
        let is_staying = claims.has_lasted(|reading| reading.staying(ItemKind::DatabaseMember).is_some());
        is_staying && (!self.active.is_empty() || claims.has_lasted(Reading::is_done))
    }

    async fn wipe(&mut self) -> Result<()> {
        let member = &mut self.fleet.database.members[self.episode.place];
        member.kill(ALL_PROCESSES).await;
        // The agent saves the rows that a rewind discards.
        for directory in [member.data(), member.file("state/diverged")].iter().filter(|directory| directory.exists()) {
            // A child of the killed agent may still be creating files.
            let remove = || ready(std::fs::remove_dir_all(directory).map_err(Into::into));
            until("the copy is deleted", TIMEOUT, remove).await?;
        }
        self.is_wiped = true;
        lock(&self.operator.claims).wiped_ns = Some(now_ns());
        self.operator.note(&format!("{} is stopped and wiped", member.name));
        Ok(())
    }
}
