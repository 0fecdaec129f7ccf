//! Injects and heals faults and operator actions.

use super::scenario::{DbFaultKind, DbFaultTarget, Fault, MemberProcess, Spec, TriggerPhase};
use super::watchdog;
use super::world::{Event, World, id};
use crate::units::{Nanos, Share};
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::mem::take;
use tidegate_domain::{FailoverPhase, LossBound, Lsn, MemberSet, WalPosition};
use tidegate_failover::core::OperatorRequest;

/// Size of a wall-clock step, in milliseconds.
const STEP: i64 = 300_000;

#[derive(Default)]
pub(super) struct Faults {
    /// The latest scheduled start or end of a fault.
    pub(super) last: Nanos,
    /// Faults waiting for a phase, each with the host that `same` refers to.
    waiting: Vec<(usize, Fault)>,
}

pub(super) enum Input {
    Begin(Fault),
    End(DbFaultKind, Vec<MemberProcess>),
}

impl World {
    /// Starts every process, and draws this seed's faults.
    pub(super) fn begin(&mut self, spec: &Spec) {
        (0..usize::from(self.shape.members)).chain(self.controller_hosts()).for_each(|host| self.start(host));
        spec.faults.iter().for_each(|fault| self.plan(0, fault.clone()));
        for draw in &spec.random {
            for _ in 0..draw.count {
                if draw.chance.is_none_or(|chance| self.rng.random_ratio(chance.0, Share::ALL))
                    && let Some(fault) = draw.choices.choose(&mut self.rng)
                {
                    self.plan(0, fault.clone());
                }
            }
        }
    }

    fn plan(&mut self, same: usize, fault: Fault) {
        if fault.when.is_some() {
            return self.faults.waiting.push((same, fault));
        }
        let after = self.draw(fault.at);
        self.schedule(after, same, Input::Begin(fault));
    }

    fn schedule(&mut self, after: Nanos, host: usize, input: Input) {
        self.faults.last = self.faults.last.max(self.now + after);
        self.post(after, host, Event::Fault(input));
    }

    /// Schedules the faults that were waiting for this phase.
    pub(super) fn release_faults(&mut self, phase: &FailoverPhase) {
        let reached = match phase {
            FailoverPhase::Fencing => TriggerPhase::Fencing,
            FailoverPhase::Promoting(_) => TriggerPhase::Promoting,
            FailoverPhase::Routing => TriggerPhase::Routing,
            FailoverPhase::Blocked(_) => TriggerPhase::Blocked,
            FailoverPhase::Steady | FailoverPhase::Rebuilding => return,
        };
        for (same, fault) in take(&mut self.faults.waiting) {
            self.plan(same, Fault { when: fault.when.filter(|when| *when != reached), ..fault });
        }
    }

    pub(super) fn is_configured(&self, host: usize) -> bool {
        (host < usize::from(self.shape.members) || self.has(host, DbFaultKind::Add))
            && !self.has(host, DbFaultKind::Remove)
    }

    /// Current operator requests. Each is repeated for as long as its action `lasts`.
    pub(super) fn operator_requests(&self) -> Vec<OperatorRequest> {
        let request = |host, what| match what {
            DbFaultKind::Switchover => Some(OperatorRequest::Switchover(MemberSet::only(id(host)))),
            DbFaultKind::Attest => Some(OperatorRequest::AttestDestroyed(MemberSet::only(id(host)))),
            DbFaultKind::BreakGlass => {
                Some(OperatorRequest::Promote { candidates: None, loss: Some(LossBound::Unbounded) })
            }
            _ => None,
        };
        let all = self.hosts.iter().enumerate();
        all.flat_map(|(at, host)| host.active_faults.iter().filter_map(move |what| request(at, *what))).collect()
    }

    fn victims(&mut self, target: DbFaultTarget, same: usize) -> Vec<usize> {
        let primary = self.checks.primary();
        let candidate = match self.store.current.record.phase {
            FailoverPhase::Promoting(candidate) => usize::from(candidate.0),
            _ => primary,
        };
        let is_standby = |host: &usize| self.is_configured(*host) && ![primary, candidate].contains(host);
        let all: Vec<usize> = match target {
            DbFaultTarget::Primary => vec![primary],
            DbFaultTarget::Candidate => vec![candidate],
            DbFaultTarget::Standby | DbFaultTarget::Standbys => (0..self.members.len()).filter(is_standby).collect(),
            DbFaultTarget::Spare => vec![self.members.len() - 1],
            DbFaultTarget::Same => vec![same],
            DbFaultTarget::Controller | DbFaultTarget::Controllers => self.controller_hosts().collect(),
            DbFaultTarget::Store => vec![self.store_host()],
        };
        let picks_one = matches!(target, DbFaultTarget::Standby | DbFaultTarget::Controller);
        if picks_one { all.choose(&mut self.rng).copied().into_iter().collect() } else { all }
    }

    pub(super) fn at_fault(&mut self, host: usize, input: Input) {
        match input {
            Input::Begin(fault) => {
                let (victims, lasts) = (self.victims(fault.of, host), fault.lasts.map(|span| self.draw(span)));
                victims.iter().for_each(|victim| self.inject(*victim, fault.what, fault.only.clone(), lasts));
                if let Some(same) = victims.first() {
                    fault.then.into_iter().for_each(|next| self.plan(*same, next));
                }
            }
            Input::End(what, parts) => self.heal(host, what, &parts),
        }
    }

    pub(super) fn inject(&mut self, host: usize, what: DbFaultKind, only: Vec<MemberProcess>, lasts: Option<Nanos>) {
        self.trace.event(self.now, "fault", host, &[what as u8]);
        let processes = if only.is_empty() { String::new() } else { format!(" {only:?}") };
        self.note(host, || format!("FAULT {what:?}{processes}"));
        self.outcome.injected.push(what);
        self.hosts[host].active_faults.push(what);
        let parts = match only {
            _ if host >= self.members.len() => vec![MemberProcess::Agent],
            only if only.is_empty() => vec![MemberProcess::Agent, MemberProcess::Watchdog, MemberProcess::Postgres],
            only => only,
        };
        match what {
            DbFaultKind::Kill => parts.iter().for_each(|part| self.kill(host, *part)),
            DbFaultKind::Pause => parts.iter().for_each(|part| self.process(host, *part).paused += 1),
            DbFaultKind::ClockForward => self.hosts[host].clock.step(STEP),
            DbFaultKind::ClockBack => self.hosts[host].clock.step(-STEP),
            DbFaultKind::WrongTimeline | DbFaultKind::WrongSystem => self.swap_in_foreign_data(host, what),
            DbFaultKind::Backup => self.store.backup = self.store.current.record.clone(),
            DbFaultKind::Restore => self.store.restore(),
            DbFaultKind::Add => self.start(host),
            // Controllers read these as operator requests.
            DbFaultKind::BreakGlass | DbFaultKind::Switchover | DbFaultKind::Attest => {}
            // These are checked where they take effect.
            DbFaultKind::CutFromStore
            | DbFaultKind::CutFromMembers
            | DbFaultKind::CutOff
            | DbFaultKind::SlowNetwork
            | DbFaultKind::Behind
            | DbFaultKind::ReplayPaused
            | DbFaultKind::WalsenderStopped
            | DbFaultKind::DiskFull
            | DbFaultKind::Idle
            | DbFaultKind::Remove
            | DbFaultKind::Forbid => {}
        }
        if let Some(lasts) = lasts {
            self.schedule(lasts, host, Input::End(what, parts));
        }
    }

    fn heal(&mut self, host: usize, what: DbFaultKind, parts: &[MemberProcess]) {
        self.note(host, || format!("{what:?} is over"));
        let active = &mut self.hosts[host].active_faults;
        if let Some(at) = active.iter().position(|fault| *fault == what) {
            active.remove(at);
        }
        match what {
            DbFaultKind::Kill => {
                parts.iter().for_each(|part| self.process(host, *part).killed -= 1);
                if parts.iter().any(|part| *part != MemberProcess::Postgres && self.process(host, *part).killed == 0) {
                    self.start(host);
                }
            }
            DbFaultKind::Pause => self.wake(host, parts),
            DbFaultKind::ClockForward => self.hosts[host].clock.step(-STEP),
            DbFaultKind::ClockBack => self.hosts[host].clock.step(STEP),
            DbFaultKind::WrongTimeline | DbFaultKind::WrongSystem => {
                let member = &mut self.members[host];
                if let Some((wrong, own)) = member.set_aside.take()
                    && member.data_dir.tip.is_some_and(|tip| tip == wrong || tip.system != own.system)
                {
                    member.data_dir.tip = Some(own);
                    self.crash_postgres(host);
                }
            }
            _ => {}
        }
    }

    /// PostgreSQL wakes first, the worst case: it commits before its watchdog can stop it.
    fn wake(&mut self, host: usize, parts: &[MemberProcess]) {
        let order = [MemberProcess::Postgres, MemberProcess::Agent, MemberProcess::Watchdog];
        for part in order.into_iter().filter(|part| parts.contains(part)) {
            self.process(host, part).paused -= 1;
            take(&mut self.process(host, part).held).into_iter().for_each(|event| self.post(0, host, event));
            if part == MemberProcess::Watchdog {
                self.checks.watchdog_woke = self.now;
            }
        }
    }

    fn start(&mut self, host: usize) {
        if host < self.members.len() {
            self.send_local(host, Event::Watchdog(watchdog::Input::Connected));
        } else if host < self.store_host() {
            self.start_controller(host);
        }
    }

    fn kill(&mut self, host: usize, part: MemberProcess) {
        self.process(host, part).killed += 1;
        self.process(host, part).end();
        let Some(member) = self.members.get_mut(host) else { return };
        match part {
            MemberProcess::Agent => member.agent = None,
            MemberProcess::Watchdog => {
                member.watchdog.disarm();
                self.end_postgres(host);
            }
            MemberProcess::Postgres => self.crash_postgres(host),
        }
    }

    /// Replaces a standby's data with foreign data that appears further ahead. Healing restores the original.
    fn swap_in_foreign_data(&mut self, host: usize, what: DbFaultKind) {
        let member = &mut self.members[host];
        let Some(own) = member.data_dir.tip.filter(|_| member.set_aside.is_none()) else { return };
        let WalPosition { timeline, lsn } = own.position;
        let wrong = match what {
            DbFaultKind::WrongSystem => self.wal.initdb(WalPosition { timeline, lsn: Lsn(lsn.0 * 2) }),
            _ => self.wal.fork(own, timeline + 1),
        };
        (member.data_dir.tip, member.set_aside) = (Some(wrong), Some((wrong, own)));
        self.crash_postgres(host);
    }
}
