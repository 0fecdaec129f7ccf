//! Injects and heals faults and operator actions.

use super::guard;
use super::scenario::{Fault, Part, Spec, What, When, Whom};
use super::world::{Event, World, id};
use crate::units::{Nanos, Share};
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::mem::take;
use tidegate_domain::{LossBound, Lsn, Members, Phase, Position};
use tidegate_failover::core::Wish;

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
    End(What, Vec<Part>),
}

impl World {
    /// Starts every process, and draws this seed's faults.
    pub(super) fn begin(&mut self, spec: &Spec) {
        (0..usize::from(self.shape.members)).chain(self.controller_hosts()).for_each(|host| self.start(host));
        spec.faults.iter().for_each(|fault| self.plan(0, fault.clone()));
        for draw in &spec.random {
            for _ in 0..draw.count {
                if draw.chance.is_none_or(|chance| self.rng.random_ratio(chance.0, Share::ALL))
                    && let Some(fault) = draw.among.choose(&mut self.rng)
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
    pub(super) fn release_faults(&mut self, phase: &Phase) {
        let now = match phase {
            Phase::Fencing => When::Fencing,
            Phase::Promoting(_) => When::Promoting,
            Phase::Routing => When::Routing,
            Phase::Blocked(_) => When::Blocked,
            Phase::Steady | Phase::Rebuilding => return,
        };
        for (same, fault) in take(&mut self.faults.waiting) {
            self.plan(same, Fault { when: fault.when.filter(|when| *when != now), ..fault });
        }
    }

    pub(super) fn is_configured(&self, host: usize) -> bool {
        (host < usize::from(self.shape.members) || self.has(host, What::Add)) && !self.has(host, What::Remove)
    }

    /// Current operator requests. Each is repeated for as long as its action `lasts`.
    pub(super) fn wishes(&self) -> Vec<Wish> {
        let wish = |host, what| match what {
            What::Switchover => Some(Wish::Switchover(Members::only(id(host)))),
            What::Vouch => Some(Wish::Vouch(Members::only(id(host)))),
            What::BreakGlass => Some(Wish::Promote { among: None, loss: Some(LossBound::Whatever) }),
            _ => None,
        };
        let all = self.hosts.iter().enumerate();
        all.flat_map(|(at, host)| host.troubles.iter().filter_map(move |what| wish(at, *what))).collect()
    }

    fn victims(&mut self, whom: Whom, same: usize) -> Vec<usize> {
        let primary = self.checks.primary();
        let candidate = match self.store.kept.record.phase {
            Phase::Promoting(candidate) => usize::from(candidate.0),
            _ => primary,
        };
        let is_standby = |host: &usize| self.is_configured(*host) && ![primary, candidate].contains(host);
        let all: Vec<usize> = match whom {
            Whom::Primary => vec![primary],
            Whom::Candidate => vec![candidate],
            Whom::Standby | Whom::Standbys => (0..self.members.len()).filter(is_standby).collect(),
            Whom::Spare => vec![self.members.len() - 1],
            Whom::Same => vec![same],
            Whom::Controller | Whom::Controllers => self.controller_hosts().collect(),
            Whom::Store => vec![self.store_host()],
        };
        let one = matches!(whom, Whom::Standby | Whom::Controller);
        if one { all.choose(&mut self.rng).copied().into_iter().collect() } else { all }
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

    pub(super) fn inject(&mut self, host: usize, what: What, only: Vec<Part>, lasts: Option<Nanos>) {
        self.trace.event(self.now, "fault", host, &[what as u8]);
        self.note(
            host,
            || if only.is_empty() { format!("FAULT {what:?}") } else { format!("FAULT {what:?} {only:?}") },
        );
        self.outcome.injected.push(what);
        self.hosts[host].troubles.push(what);
        let parts = match only {
            _ if host >= self.members.len() => vec![Part::Agent],
            only if only.is_empty() => vec![Part::Agent, Part::Guard, Part::Postgres],
            only => only,
        };
        match what {
            What::Kill => parts.iter().for_each(|part| self.kill(host, *part)),
            What::Pause => parts.iter().for_each(|part| self.process(host, *part).paused += 1),
            What::ClockForward => self.hosts[host].clock.step(STEP),
            What::ClockBack => self.hosts[host].clock.step(-STEP),
            What::WrongTimeline | What::WrongSystem => self.estrange(host, what),
            What::Backup => self.store.backup = self.store.kept.record.clone(),
            What::Restore => self.store.restore(),
            What::Add => self.start(host),
            // Controllers read these as operator requests.
            What::BreakGlass | What::Switchover | What::Vouch => {}
            // These are checked where they take effect.
            What::CutFromStore
            | What::CutFromMembers
            | What::CutOff
            | What::SlowNetwork
            | What::Behind
            | What::ReplayPaused
            | What::WalsenderStopped
            | What::DiskFull
            | What::Idle
            | What::Remove
            | What::Forbid => {}
        }
        if let Some(lasts) = lasts {
            self.schedule(lasts, host, Input::End(what, parts));
        }
    }

    fn heal(&mut self, host: usize, what: What, parts: &[Part]) {
        self.note(host, || format!("{what:?} is over"));
        let troubles = &mut self.hosts[host].troubles;
        if let Some(at) = troubles.iter().position(|trouble| *trouble == what) {
            troubles.remove(at);
        }
        match what {
            What::Kill => {
                parts.iter().for_each(|part| self.process(host, *part).killed -= 1);
                if parts.iter().any(|part| *part != Part::Postgres && self.process(host, *part).killed == 0) {
                    self.start(host);
                }
            }
            What::Pause => self.wake(host, parts),
            What::ClockForward => self.hosts[host].clock.step(-STEP),
            What::ClockBack => self.hosts[host].clock.step(STEP),
            What::WrongTimeline | What::WrongSystem => {
                let member = &mut self.members[host];
                if let Some((wrong, own)) = member.set_aside.take()
                    && member.folder.tip.is_some_and(|tip| tip == wrong || tip.system != own.system)
                {
                    member.folder.tip = Some(own);
                    self.crash_postgres(host);
                }
            }
            _ => {}
        }
    }

    /// PostgreSQL wakes first, the worst case: it commits before its watchdog can stop it.
    fn wake(&mut self, host: usize, parts: &[Part]) {
        for part in [Part::Postgres, Part::Agent, Part::Guard].into_iter().filter(|part| parts.contains(part)) {
            self.process(host, part).paused -= 1;
            take(&mut self.process(host, part).held).into_iter().for_each(|event| self.post(0, host, event));
            if part == Part::Guard {
                self.checks.guard_woke = self.now;
            }
        }
    }

    fn start(&mut self, host: usize) {
        if host < self.members.len() {
            self.hand(host, Event::Guard(guard::Input::Greet));
        } else if host < self.store_host() {
            self.start_controller(host);
        }
    }

    fn kill(&mut self, host: usize, part: Part) {
        self.process(host, part).killed += 1;
        self.process(host, part).end();
        let Some(member) = self.members.get_mut(host) else { return };
        match part {
            Part::Agent => member.agent = None,
            Part::Guard => {
                member.guard.rest();
                self.end_postgres(host);
            }
            Part::Postgres => self.crash_postgres(host),
        }
    }

    /// Replaces a standby's data with foreign data that appears further ahead. Healing restores its own.
    fn estrange(&mut self, host: usize, what: What) {
        let member = &mut self.members[host];
        let Some(own) = member.folder.tip.filter(|_| member.set_aside.is_none()) else { return };
        let Position { timeline, lsn } = own.position;
        let wrong = match what {
            What::WrongSystem => self.wal.initdb(Position { timeline, lsn: Lsn(lsn.0 * 2) }),
            _ => self.wal.fork(own, timeline + 1),
        };
        (member.folder.tip, member.set_aside) = (Some(wrong), Some((wrong, own)));
        self.crash_postgres(host);
    }
}
