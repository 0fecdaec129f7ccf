//! Runs a sweeper in virtual time against scripted endpoints.

use crate::probe::{ProbeKind, ProbeList, ProbeResult, SkipReason, SweepAnswer, SweepProbe, Sweeper, Tuning};
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_domain::{Millis, Mono, TargetState};
use tidegate_proto::v1;

const START: Mono = Mono(1_000_000_000);
pub(super) const CONNECTIONS: usize = 2_048;

/// A list that sweeps the endpoints `e0`, `e1` and so on with the default check.
pub(super) fn swept_list(revision: u8, endpoints: u32, budget: u32) -> v1::TargetList {
    let kind = Some(v1::check::Kind::Tcp(v1::TcpCheck {}));
    let check = v1::Check {
        kind,
        interval_ms: 500,
        timeout_ms: 400,
        unhealthy_after: 2,
        healthy_after: 3,
        user_path: None,
        options: None,
    };
    let group = v1::SweptGroup {
        check: Some(check),
        tls: None,
        endpoints: (0..endpoints).collect(),
        names: (0..endpoints).map(|index| format!("e{index}")).collect(),
        hosts: vec!["10.0.0.1".to_owned(); endpoints as usize],
        ports: vec![80; endpoints as usize],
    };
    let sweep = Some(v1::Sweep { budget, servers: Vec::new(), groups: vec![group] });
    v1::TargetList { format: 2, revision: vec![revision; 32], sweep, ..Default::default() }
}

pub(super) fn group(list: &mut v1::TargetList) -> &mut v1::SweptGroup {
    &mut list.sweep.as_mut().unwrap().groups[0]
}

pub(super) fn check(list: &mut v1::TargetList) -> &mut v1::Check {
    group(list).check.as_mut().unwrap()
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Behaviour {
    /// Connects and answers after this many milliseconds.
    Answers(u64),
    Refuses,
    DropsPackets,
    NotSent(SkipReason),
}

pub(super) const HEALTHY: Behaviour = Behaviour::Answers(2);

/// A probe that was started.
#[derive(Debug, Clone, Copy)]
pub(super) struct Started {
    pub(super) at: Mono,
    pub(super) endpoint: u32,
}

/// A probe and the way in which it will end.
type InFlight = (SweepProbe, Result<SweepAnswer, SkipReason>);

pub(super) struct SweepWorld {
    pub(super) sweeper: Sweeper,
    pub(super) now: Mono,
    pub(super) behaviour: Box<dyn Fn(u32, ProbeKind) -> Behaviour>,
    pub(super) started: Vec<Started>,
    pub(super) most_in_flight: usize,
    in_flight: BTreeMap<(Mono, usize), InFlight>,
}

impl SweepWorld {
    /// Creates a world in which every endpoint is healthy.
    pub(super) fn new(list: &v1::TargetList) -> Self {
        let mut world = Self {
            sweeper: Sweeper::new("v1", Tuning::default(), CONNECTIONS),
            now: START,
            behaviour: Box::new(|_, _| HEALTHY),
            started: Vec::new(),
            most_in_flight: 0,
            in_flight: BTreeMap::new(),
        };
        world.load(list);
        world
    }

    pub(super) fn load(&mut self, list: &v1::TargetList) {
        self.sweeper.set_list(&ProbeList::try_from(list).unwrap());
    }

    pub(super) fn suspect(&mut self, endpoints: impl IntoIterator<Item = u32>) {
        let revision = self.sweeper.revision().unwrap().0.to_vec();
        self.sweeper.suspect(&v1::Suspects { revision, endpoints: endpoints.into_iter().collect() });
    }

    pub(super) fn state(&self, endpoint: u32) -> TargetState {
        self.sweeper.results().get(endpoint)
    }

    pub(super) fn count(&self, state: TargetState) -> usize {
        self.sweeper.results().iter().filter(|(_, seen, _)| *seen == state).count()
    }

    /// Runs the ticks of the next `ms`. Like the program, it records answers at a tick.
    pub(super) fn run(&mut self, ms: u64) {
        let until = self.now + Millis(ms);
        while let Some(deadline) = self.sweeper.next_deadline().filter(|deadline| *deadline <= until) {
            let now = deadline.max(self.now);
            self.now = now;
            while let Some(first) = self.in_flight.first_entry().filter(|first| first.key().0 <= now) {
                let (probe, answer) = first.remove();
                let _ = self.sweeper.record(&probe, answer, now);
            }
            for probe in self.sweeper.tick(now) {
                self.send(probe);
            }
        }
        self.now = until;
    }

    fn send(&mut self, probe: SweepProbe) {
        let timeout = probe.timeouts.connect.0;
        let (ms, ended) = match (self.behaviour)(probe.endpoint(), probe.kind) {
            Behaviour::Answers(ms) if ms <= timeout => (ms, Ok(ProbeResult::Ok)),
            Behaviour::Answers(_) | Behaviour::DropsPackets => (timeout, Ok(ProbeResult::Timeout)),
            Behaviour::Refuses => (1, Ok(ProbeResult::Refused)),
            Behaviour::NotSent(why) => (0, Err(why)),
        };
        let took = Duration::from_millis(ms);
        let answer = ended.map(|ended| SweepAnswer { ended, took, opened: (ended == ProbeResult::Ok).then_some(took) });
        self.started.push(Started { at: self.now, endpoint: probe.endpoint() });
        self.in_flight.insert((self.now + Millis(ms), self.started.len()), (probe, answer));
        self.most_in_flight = self.most_in_flight.max(self.in_flight.len());
    }
}
