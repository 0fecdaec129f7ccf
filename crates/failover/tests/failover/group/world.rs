//! The modelled cluster under the real state machine, the events that can happen to it, and the checks on its rows.

use super::agent::Agent;
use super::mysql::{Cluster, Disk, Rows, SIZE};
use std::collections::BTreeMap;
use tidegate_domain::{
    DataLoss, DatabaseMembership, DatabaseRecord, Epoch, EpochStamp, FailoverPhase, FencedBy, Health, Incarnation,
    Jurisdiction, MemberId, MemberSet, MilliRps, Millis, Mono, SyncMode,
};
use tidegate_failover::core::OperatorRequest;
use tidegate_failover::core::coordinator::{CoordinatorInput, MemberInfo};
use tidegate_failover::core::group::{GroupQuery, GroupReport, GroupView};

const STORE: Incarnation = Incarnation(1);
/// Longer than each of the state machine's timeouts.
const LONG_WAIT: Millis = Millis(100_000);
/// Enough rounds to restart a group, clone its members and open its primary.
const ROUNDS_TO_SETTLE: usize = 12;

type Reports = BTreeMap<MemberId, GroupReport>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    /// The coordinator reads every running member, takes its steps, and has the agents run its commands.
    Round,
    /// A round in which this member's agent does not answer.
    RoundWithout(usize),
    Write,
    /// The group loses power during a write, which reaches only this member's disk. A primary acknowledges it.
    PowerCutDuringWrite(usize),
    Crash(usize),
    ShutDown(usize),
    Start(usize),
    ReplaceDisk(usize),
    Backup(usize),
    /// The backup replaces the disk of the member from which it was taken.
    Restore,
    /// An operator runs `promote --destroyed`.
    Attest(usize),
    Switchover(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Violation {
    TwoWriters,
    /// A member accepts writes, and lacks an acknowledged row that no operator gave up.
    RowLost,
    /// A counted member's rows are not the primary's.
    RowsDiffer,
    /// A command erased a row of which the other members have no copy.
    LastCopyErased,
    /// A promotion that lost rows does not state its loss as unknown.
    LossNotStated,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Backup {
    member: usize,
    disk: Disk,
    /// The coordinator has seen the open primary with a row that this backup lacks. The restore of a newer backup looks
    /// exactly like a crash, which is a documented limit.
    is_outdated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) cluster: Cluster,
    pub(super) record: DatabaseRecord,
    pub(super) agent: Agent,
    /// The agents that have persisted the record's stamp.
    sealed: MemberSet,
    acknowledged: Rows,
    next_row: Rows,
    /// An operator has attested the loss of a member that may have acknowledged writes, and no primary serves yet.
    is_loss_accepted: bool,
    backup: Option<Backup>,
    has_opened: bool,
}

pub(super) fn id(index: usize) -> MemberId {
    MemberId(index as u8)
}

fn input() -> CoordinatorInput {
    let info = |index| MemberInfo {
        id: id(index),
        jurisdiction: Jurisdiction::new("DE").unwrap(),
        permitted: true,
        promotable: true,
        health: Health::Healthy,
        capacity: Some(MilliRps(0)),
    };
    CoordinatorInput { members: (0..SIZE).map(info).collect(), load: Some(MilliRps(0)), ..CoordinatorInput::default() }
}

impl World {
    /// The state after `replica-agent found` on the first member. Each member has these rows from before GTIDs.
    pub(super) fn registered(agent: Agent, rows: [Rows; SIZE]) -> Self {
        let members = (0..SIZE).map(id).collect();
        let record = DatabaseRecord {
            stamp: EpochStamp { incarnation: STORE, epoch: Epoch(1) },
            phase: FailoverPhase::Fencing,
            primary: Some(id(0)),
            tried: MemberSet::NONE,
            membership: DatabaseMembership {
                members,
                acknowledged: MemberSet::only(id(0)),
                ..DatabaseMembership::default()
            },
            sample: None,
            sync: SyncMode::default(),
            fenced_by: FencedBy::Lease,
            accepted_loss: None,
            switchover_target: None,
            last_promotion: None,
            peak_rate: 0,
            notes: tidegate_domain::FailoverNotes::default(),
        };
        let acknowledged = rows.into_iter().fold(0, |all, own| all | own);
        Self {
            cluster: Cluster::new(rows),
            record,
            agent,
            sealed: MemberSet::NONE,
            acknowledged,
            next_row: (acknowledged + 1).next_power_of_two(),
            is_loss_accepted: false,
            backup: None,
            has_opened: false,
        }
    }

    /// A group that started empty, and serves.
    pub(super) fn steady(agent: Agent) -> Self {
        let mut world = Self::registered(agent, [0; SIZE]);
        world.settle().unwrap();
        assert!(world.is_whole(), "{world:#?}");
        world
    }

    pub(super) fn settle(&mut self) -> Result<(), Violation> {
        (0..ROUNDS_TO_SETTLE).try_for_each(|_| self.apply(Event::Round))
    }

    /// Whether the primary serves, and every member is counted.
    pub(super) fn is_whole(&self) -> bool {
        self.record.is_serving() && self.record.membership.acknowledged.len() as usize == SIZE
    }

    /// The events that can happen next.
    pub(super) fn events(&self) -> Vec<Event> {
        let mut all = vec![Event::Round];
        let writer = self.cluster.writer().filter(|_| self.next_row != 0);
        if let Some(writer) = writer {
            all.push(Event::Write);
            all.extend(self.cluster.view(writer).into_iter().map(Event::PowerCutDuringWrite));
        }
        for (index, server) in self.cluster.servers.iter().enumerate() {
            if server.is_running {
                all.extend([Event::Crash(index), Event::RoundWithout(index)]);
            } else {
                all.push(Event::Start(index));
            }
            // Nobody can miss a disk that was replaced before Tidegate first used the data.
            if !server.is_running && self.has_opened {
                all.push(Event::ReplaceDisk(index));
            }
            if server.group.is_some() {
                all.extend([Event::ShutDown(index), Event::Backup(index), Event::Switchover(index)]);
            } else if self.has_opened {
                all.push(Event::Attest(index));
            }
        }
        let is_restorable = |backup: &Backup| backup.is_outdated && !self.cluster.servers[backup.member].is_running;
        if self.backup.as_ref().is_some_and(is_restorable) {
            all.push(Event::Restore);
        }
        all
    }

    pub(super) fn apply(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Round => self.round(None)?,
            Event::RoundWithout(index) => self.round(Some(index))?,
            Event::Write => self.write(None),
            Event::PowerCutDuringWrite(holder) => {
                self.write(Some(holder));
                for member in self.cluster.view(holder) {
                    self.cluster.shut_down(member);
                }
            }
            Event::Crash(index) => self.cluster.crash(index),
            Event::ShutDown(index) => self.cluster.shut_down(index),
            Event::Start(index) => self.cluster.servers[index].is_running = true,
            Event::ReplaceDisk(index) => self.cluster.replace_disk(index),
            Event::Backup(member) => {
                let disk = self.cluster.servers[member].disk.clone();
                self.backup = Some(Backup { member, disk, is_outdated: false });
            }
            Event::Restore => {
                let backup = self.backup.take().unwrap();
                self.cluster.servers[backup.member].disk = backup.disk;
            }
            Event::Attest(index) => {
                let may_have_served = self.record.primary == Some(id(index))
                    || self.record.tried.contains(id(index))
                    || self.record.phase == FailoverPhase::Promoting(id(index));
                let is_granted = self.request(OperatorRequest::AttestDestroyed(MemberSet::only(id(index))));
                self.is_loss_accepted |= is_granted && may_have_served;
            }
            Event::Switchover(index) => {
                self.request(OperatorRequest::Switchover(MemberSet::only(id(index))));
            }
        }
        self.has_opened |= self.cluster.writer().is_some();
        self.check_writers()
    }

    /// Writes a new row, to every member of the writer's group or only to `holder`.
    fn write(&mut self, holder: Option<usize>) {
        let writer = self.cluster.writer().unwrap();
        let members = holder.map_or_else(|| self.cluster.view(writer), |holder| vec![holder]);
        let transaction = self.cluster.next_transaction(writer, self.next_row);
        self.cluster.commit(&members, transaction);
        if members.contains(&writer) {
            self.acknowledged |= self.next_row;
        }
        self.next_row <<= 1;
    }

    fn reports(&self, silent: Option<usize>) -> Reports {
        let report = |index| GroupReport {
            status: self.agent.status(&self.cluster, index),
            seen: if self.sealed.contains(id(index)) { self.record.stamp } else { EpochStamp::default() },
            sent_at: Mono(0) + LONG_WAIT,
        };
        let answers = |index: &usize| self.cluster.servers[*index].is_running && Some(*index) != silent;
        (0..SIZE).filter(answers).map(|index| (id(index), report(index))).collect()
    }

    fn query<'a>(&'a self, input: &'a CoordinatorInput, reports: &'a Reports, has_waited: bool) -> GroupQuery<'a> {
        let now = Mono(0) + LONG_WAIT;
        let view = GroupView { record: &self.record, input, reports, lag_max: LONG_WAIT, now };
        GroupQuery { view, store: STORE, since: if has_waited { Mono(0) } else { now } }
    }

    /// Stores a record. The epoch is taken back to 1, so that states which differ only in it are explored once.
    fn store(&mut self, mut next: DatabaseRecord, reports: &mut Reports) {
        if next.stamp != self.record.stamp {
            next.stamp = self.record.stamp;
            self.sealed = MemberSet::NONE;
            for report in reports.values_mut() {
                report.seen = EpochStamp::default();
            }
        }
        if let Some(promotion) = &mut next.last_promotion {
            promotion.passed_over.clear();
        }
        self.record = next;
    }

    fn request(&mut self, request: OperatorRequest) -> bool {
        let mut reports = self.reports(None);
        let Ok((next, _)) = self.query(&input(), &reports, true).grant(request) else { return false };
        self.store(next, &mut reports);
        true
    }

    fn round(&mut self, silent: Option<usize>) -> Result<(), Violation> {
        let input = input();
        let mut reports = self.reports(silent);
        // Timeouts expire only in a stage that began in an earlier round, and whose commands have been sent.
        let mut has_waited = !self.sealed.is_empty();
        while let Some((next, _)) = self.query(&input, &reports, has_waited).step() {
            has_waited &= next.stamp == self.record.stamp && matches!(next.phase, FailoverPhase::Blocked(_));
            self.store(next, &mut reports);
        }
        self.check_serving(&reports)?;
        let stored = self.stored_rows();
        for (member, action) in self.query(&input, &reports, has_waited).actions() {
            if reports.contains_key(&member) {
                self.sealed = self.sealed.union(MemberSet::only(member));
                self.agent.execute(&mut self.cluster, member.0.into(), action);
            }
        }
        if stored & !self.stored_rows() == 0 { Ok(()) } else { Err(Violation::LastCopyErased) }
    }

    fn stored_rows(&self) -> Rows {
        self.cluster.servers.iter().fold(0, |all, server| all | server.disk.rows)
    }

    /// The checks that apply once the coordinator has seen its primary accept writes.
    fn check_serving(&mut self, reports: &Reports) -> Result<(), Violation> {
        let Some(writer) = self.cluster.writer() else { return Ok(()) };
        if !self.record.is_serving() || self.record.primary != Some(id(writer)) || !reports.contains_key(&id(writer)) {
            return Ok(());
        }
        let rows = self.cluster.servers[writer].disk.rows;
        if let Some(backup) = &mut self.backup {
            backup.is_outdated |= rows & !backup.disk.rows != 0;
        }
        if self.is_loss_accepted {
            let stated = self.record.last_promotion.as_ref().map(|promotion| promotion.loss);
            if self.acknowledged & !rows != 0 && stated != Some(DataLoss::Unknown) {
                return Err(Violation::LossNotStated);
            }
            self.acknowledged &= rows;
            self.is_loss_accepted = false;
        }
        self.record.last_promotion = None;
        let is_counted = |index: &usize| self.record.membership.acknowledged.contains(id(*index));
        let mut counted = self.cluster.view(writer).into_iter().filter(is_counted);
        if counted.all(|index| self.cluster.servers[index].disk.rows == rows) {
            Ok(())
        } else {
            Err(Violation::RowsDiffer)
        }
    }

    fn check_writers(&self) -> Result<(), Violation> {
        let writers: Vec<_> = self.cluster.servers.iter().filter(|server| server.is_writable).collect();
        match writers[..] {
            [_, _, ..] => Err(Violation::TwoWriters),
            [writer] if self.acknowledged & !writer.disk.rows != 0 && !self.is_loss_accepted => Err(Violation::RowLost),
            _ => Ok(()),
        }
    }
}
