//! Plays the steps of a plan, and gives the checker what it needs to know about each.

use super::checker::{Checker, Rows};
use super::cluster::Cluster;
use super::faults::Faults;
use super::hosts::Hosts;
use super::plan::{Action, BackupAge, MEMBERS, Plan, Step};
use super::writers::{openings, second_writer_acks};
use super::{Ending, RoundOutcome, RoundSpec};
use crate::clock::now_ns;
use anyhow::Result;
use k8s_openapi::jiff::Timestamp;
use std::time::Duration;
use tidegate_api::DatabaseOrder;
use tokio::time::{Instant, sleep};

/// Interval at which exited processes are restarted, and at which the operator looks at the database.
pub(super) const TICK: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Round<C> {
    pub(super) hosts: Hosts<C>,
    pub(super) checker: Checker,
    pub(super) faults: Faults,
    pub(super) rebuilds: usize,
    /// Rows that only some of the counted members had.
    pub(super) divergent: Rows,
    /// The last promotion that Tidegate reported, as it is in the history.
    pub(super) last_promotion: String,
    /// The rows of each member's last backup.
    backups: [Option<Rows>; MEMBERS],
    actions: usize,
    history: Vec<String>,
}

impl<C: Cluster> Round<C> {
    pub(super) fn new(hosts: Hosts<C>) -> Self {
        Self {
            hosts,
            checker: Checker::new(MEMBERS),
            faults: Faults::at_first_start(),
            rebuilds: 0,
            divergent: Rows::new(),
            last_promotion: String::new(),
            backups: Default::default(),
            actions: 0,
            history: Vec::new(),
        }
    }

    pub(super) async fn play(mut self, plan: Plan, spec: RoundSpec) -> RoundOutcome {
        let ending = self.play_episodes(plan, spec.episodes).await;
        for member in 0..MEMBERS {
            self.observe(member).await;
        }
        let second_writer_acks = self.count_second_writer_acks();
        let ending = match (ending, &second_writer_acks) {
            (Ok(ending), Ok(_)) => ending,
            (Err(error), _) => Ending::Stalled(format!("{error:#}")),
            (_, Err(error)) => Ending::Stalled(format!("cannot read the agents' logs: {error:#}")),
        };
        let acks = self.hosts.cluster.acks();
        RoundOutcome {
            spec,
            ending,
            actions: self.actions,
            acknowledged: acks.len(),
            lost: self.checker.lost().len(),
            divergent: self.divergent.len(),
            excused: self.checker.excused(&acks),
            rebuilds: self.rebuilds,
            second_writer_acks: second_writer_acks.unwrap_or(0),
            history: self.history,
            logs: None,
        }
    }

    fn count_second_writer_acks(&mut self) -> Result<usize> {
        let mut acks = self.hosts.cluster.acks();
        // No agent was involved in the rows from before the database was registered.
        acks.retain(|ack| ack.sent_ns > 0);
        let found = second_writer_acks(&acks, &openings(self.hosts.testbed(), C::NAMES)?);
        if let Some(first) = found.first() {
            self.note(&format!("FAILED: {} acknowledged row {} as a second writer", C::NAMES[first.member], first.id));
        }
        Ok(found.len())
    }

    async fn play_episodes(&mut self, mut plan: Plan, episodes: usize) -> Result<Ending> {
        let mut ending = self.recover().await?;
        for episode in 1..=episodes {
            if ending != Ending::Recovered || !self.checker.lost().is_empty() {
                break;
            }
            let newest = self.hosts.cluster.acks().into_iter().max_by_key(|ack| ack.sent_ns);
            let primary = newest.map_or(0, |ack| ack.member);
            self.note(&format!("episode {episode}: {} is primary", C::NAMES[primary]));
            for step in plan.next_episode() {
                self.play_step(step, (primary + step.role) % MEMBERS).await?;
            }
            self.note("every fault is repaired");
            ending = self.recover().await?;
        }
        Ok(ending)
    }

    async fn play_step(&mut self, step: Step, member: usize) -> Result<()> {
        // This may be the last chance to see the loss that a promotion stated, and what the member has.
        self.report().await;
        let rows = self.observe(member).await;
        let target = if step.action.concerns_one_member() { C::NAMES[member] } else { "" };
        self.note(&format!("{:?} {target}", step.action));
        self.actions += 1;
        self.faults.record(step.action, member);
        match step.action {
            Action::Kill => self.hosts.kill(member).await,
            Action::Stop => self.hosts.stop(member).await,
            Action::Freeze => self.hosts.freeze(member),
            Action::Partition(separation) => self.hosts.partition(member, separation)?,
            Action::FillDisk => self.hosts.fill_disk(member)?,
            Action::Repair => self.hosts.repair(member)?,
            Action::BackUp(BackupAge::Any) if self.backups[member].is_some() => self.note("its earlier backup is kept"),
            Action::BackUp(_) => {
                self.hosts.back_up(member).await?;
                self.backups[member] = Some(rows.unwrap_or_default());
            }
            Action::Wipe(extent) => {
                self.hosts.wipe(member, extent).await?;
                self.disk_was_replaced(member, Rows::new());
            }
            Action::Restore(extent) => {
                self.hosts.restore(member, extent).await?;
                self.disk_was_replaced(member, self.backups[member].clone().unwrap_or_default());
            }
            Action::SwitchOver => {
                self.command(DatabaseOrder::Switchover { to: C::NAMES[member].to_owned() }).await;
            }
            Action::AttestLoss => self.give_up(member).await?,
            Action::RestartServer => {
                self.hosts.kill_server().await;
                self.hosts.start_server()?;
            }
            Action::KillServer => self.hosts.kill_server().await,
            Action::PurgeLogs => {
                let purged = self.hosts.purge_logs().await;
                self.note(&format!("the logs are purged on {purged:?}"));
            }
        }
        self.pause(step.pause).await
    }

    pub(super) fn disk_was_replaced(&mut self, member: usize, rows: Rows) {
        self.checker.replace_disk(member, rows, now_ns());
        self.faults.record_damage(member);
    }

    /// Shows the member's rows to the checker, if it answers.
    pub(super) async fn observe(&mut self, member: usize) -> Option<Rows> {
        let acks = self.hosts.cluster.acks();
        let rows = self.hosts.read(member).await?;
        self.check(|checker| checker.observe(member, &rows, &acks));
        Some(rows)
    }

    /// Runs a check, and notes the lost rows that it is the first to find.
    pub(super) fn check(&mut self, check: impl FnOnce(&mut Checker)) {
        let known = self.checker.lost().clone();
        check(&mut self.checker);
        for (member, name) in C::NAMES.into_iter().enumerate() {
            let found =
                self.checker.lost().iter().filter(|(id, lacking)| **lacking == member && !known.contains_key(id));
            let ids: Vec<i64> = found.map(|(id, _)| *id).collect();
            if let Some(first) = ids.first() {
                self.note(&format!("FAILED: {name} lacks {} acknowledged rows, from row {first}", ids.len()));
            }
        }
    }

    pub(super) async fn pause(&mut self, time: Duration) -> Result<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            sleep(TICK.min(end - Instant::now())).await;
            self.hosts.supervise()?;
        }
        Ok(())
    }

    /// Adds a line to the history, with the time of day in UTC as the programs' logs have it.
    pub(super) fn note(&mut self, text: &str) {
        let time = Timestamp::now().strftime("%H:%M:%S%.3f");
        self.history.push(format!("{time} {}", text.trim_end()));
    }
}
