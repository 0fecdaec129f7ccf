//! Tries every order of events, breadth first, and checks I18 in every state.

use super::agent::{Agent, AgentEvent};
use super::coordinator::{Command, Phase, Protocol, Site};
use super::kubernetes::{Cluster, ClusterEvent, Node, Pod};
use super::rules::{Rule, Rules};
use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasherDefault, Hasher};

/// How often the events that multiply the states may still happen. All others have no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    /// Moves, failovers and aborts.
    pub(super) requests: u8,
    /// Forced detaches, hung and deleted nodes, and replaced agents and Namespaces.
    pub(super) faults: u8,
    /// Without failovers, a violation shows that a rule is needed for planned moves.
    pub(super) allows_failover: bool,
}

/// The part of the system whose events are tried in every order. The rest has no faults and reacts at once, because
/// all orders of all events are too many for more than one request without faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Focus {
    Everything,
    /// The pod and nodes of `A`, and its agent's reads.
    Nodes,
    /// Both agents and their API servers, without the nodes.
    Agents,
}

/// When a search takes an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Timing {
    AnyTime,
    AtOnce,
    Never,
}

impl Focus {
    fn timing(self, event: Event) -> Timing {
        match self {
            Self::Everything => Timing::AnyTime,
            Self::Nodes => match event {
                Event::Agent(_, AgentEvent::Obey | AgentEvent::DeliverReport | AgentEvent::Restore) => Timing::AtOnce,
                Event::Coordinate | Event::Cluster(_, ClusterEvent::ApiServersCatchUp) => Timing::AtOnce,
                Event::Request(Command::Move) => Timing::AnyTime,
                Event::Agent(Site::A, AgentEvent::NoteNode | AgentEvent::Read) => Timing::AnyTime,
                Event::Cluster(Site::A, event) if event != ClusterEvent::ReplaceNamespace => Timing::AnyTime,
                _ => Timing::Never,
            },
            Self::Agents => match event {
                Event::Cluster(_, ClusterEvent::ForceDetach) | Event::Agent(_, AgentEvent::NoteNode) => Timing::Never,
                Event::Cluster(_, ClusterEvent::Node(index, _)) if index > 0 || event.is_fault() => Timing::Never,
                Event::Cluster(_, ClusterEvent::Node(..) | ClusterEvent::Detach) => Timing::AtOnce,
                _ => Timing::AnyTime,
            },
        }
    }

    fn events(self, timing: Timing) -> Vec<Event> {
        Event::all().into_iter().filter(|event| self.timing(*event) == timing).collect()
    }
}

/// A result that some run must reach, because a protocol that never moves anything would be safe too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Milestone {
    Moved,
    MovedAfterLosingNode,
    MovedBack,
    FailedOver,
    MovedBackAfterFailover,
}

#[derive(Debug)]
pub(super) struct Coverage {
    pub(super) states: usize,
    pub(super) milestones: BTreeSet<Milestone>,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Request(Command),
    Coordinate,
    ChangeLeader,
    /// An admin turns on the nodes that were turned off for a failover.
    TurnOn(Site),
    Agent(Site, AgentEvent),
    Cluster(Site, ClusterEvent),
}

impl Event {
    fn all() -> Vec<Self> {
        let mut all = Vec::from([Command::Move, Command::Failover, Command::Abort].map(Self::Request));
        all.extend([Self::Coordinate, Self::ChangeLeader]);
        for site in Site::ALL {
            all.push(Self::TurnOn(site));
            all.extend(AgentEvent::ALL.map(|event| Self::Agent(site, event)));
            all.extend(ClusterEvent::all().into_iter().map(|event| Self::Cluster(site, event)));
        }
        all
    }

    fn is_fault(self) -> bool {
        match self {
            Self::Agent(_, event) => event == AgentEvent::Replace,
            Self::Cluster(_, event) => event.is_fault(),
            Self::Request(_) | Self::Coordinate | Self::ChangeLeader | Self::TurnOn(_) => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World<P> {
    coordinator: P,
    agents: [Agent; 2],
    clusters: [Cluster; 2],
    budget: Budget,
}

impl<P: Protocol> World<P> {
    /// `A` is writing, and `B` has neither a volume nor a mark. `A` may be set up wrongly.
    fn initial(budget: Budget) -> [Self; 3] {
        let serving = Cluster::serving(false);
        let mut without_policy = serving;
        without_policy.lacks_policy = true;
        [serving, without_policy, Cluster::serving(true)].map(|source| Self {
            coordinator: P::initial(),
            agents: Default::default(),
            clusters: [source, Cluster::default()],
            budget,
        })
    }

    fn lagging(&self) -> [bool; 2] {
        self.clusters.map(|cluster| cluster.is_lagging)
    }

    /// I18: only the holder can write, and nobody can between the fence and the hand-over.
    fn forbidden_writer(&self) -> Option<Site> {
        let may_write =
            |site: Site| site == self.coordinator.stage().holder && self.coordinator.stage().phase != Phase::Restoring;
        Site::ALL.into_iter().find(|site| self.clusters[site.at()].can_write() && !may_write(*site))
    }

    /// The next state, or `None` if the event is not possible or changes nothing.
    fn after(&self, event: Event, rules: Rules) -> Option<Self> {
        let mut next = self.clone();
        match event {
            Event::Request(command) => {
                next.budget.requests = self.budget.requests.checked_sub(1)?;
                next.request(command, rules)?;
            }
            Event::Coordinate => next.coordinator.step(self.agents.map(|agent| agent.delivered), self.lagging(), rules),
            Event::ChangeLeader => next.coordinator.change_leader(),
            Event::TurnOn(site) => next.clusters[site.at()].is_off &= !self.may_turn_on(site),
            Event::Agent(site, _) | Event::Cluster(site, _) if self.cannot_matter(site) => return None,
            Event::Agent(site, event) => {
                let cluster = &mut next.clusters[site.at()];
                next.agents[site.at()].apply(event, self.coordinator.order(site, rules), cluster, rules);
            }
            Event::Cluster(site, event) => next.clusters[site.at()].apply(event, rules),
        }
        if next == *self {
            return None;
        }
        if event.is_fault() {
            next.budget.faults = self.budget.faults.checked_sub(1)?;
        }
        next.coordinator.observe_lag(next.lagging());
        Some(next)
    }

    /// Takes `events` until none of them changes anything.
    fn settle(mut self, events: &[Event], rules: Rules) -> Self {
        while let Some(next) = events.iter().find_map(|event| self.after(*event, rules)) {
            self = next;
        }
        self
    }

    /// Once the last migration has ended, only the other cluster can break the invariant.
    fn cannot_matter(&self, site: Site) -> bool {
        self.budget.requests == 0
            && self.coordinator.stage().phase == Phase::Serving
            && site == self.coordinator.stage().holder
    }

    fn request(&mut self, command: Command, rules: Rules) -> Option<()> {
        let holder = self.coordinator.stage().holder;
        if command == Command::Failover {
            if !self.budget.allows_failover {
                return None;
            }
            if rules.has(Rule::FailoverNeedsAttestation) {
                self.clusters[holder.at()].turn_off();
            }
        }
        self.coordinator.command(command, rules)
    }

    /// The admin's side of an attestation.
    fn may_turn_on(&self, site: Site) -> bool {
        if site == self.coordinator.stage().holder {
            return self.coordinator.stage().phase == Phase::Serving;
        }
        let cluster = &self.clusters[site.at()];
        let report = self.agents[site.at()].delivered;
        let is_closed = report.revision == self.coordinator.stage().revision && report.is_closed;
        is_closed && !cluster.is_lagging && cluster.pod == Pod::Absent
    }

    /// What is reached if the holder changes in this state.
    fn milestone(&self) -> Milestone {
        let source = &self.clusters[self.coordinator.stage().holder.at()];
        let target = &self.clusters[self.coordinator.stage().holder.other().at()];
        let has_lost_node = source.nodes.iter().any(Node::is_deleted_while_mounted);
        match self.coordinator.stage().holder {
            _ if self.coordinator.stage().skips_proof => Milestone::FailedOver,
            Site::A if has_lost_node => Milestone::MovedAfterLosingNode,
            Site::A => Milestone::Moved,
            Site::B if target.is_off => Milestone::MovedBackAfterFailover,
            Site::B => Milestone::MovedBack,
        }
    }
}

/// FNV-1a over whole fields. A state has dozens of small ones, and the default hasher would take most of the time.
#[derive(Default)]
struct FieldHasher(u64);

impl Hasher for FieldHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_usize(usize::from(*byte));
        }
    }

    fn write_usize(&mut self, value: usize) {
        self.0 = (self.0 ^ value as u64).wrapping_mul(0x0100_0000_01b3);
    }

    fn finish(&self) -> u64 {
        // The table uses the lowest bits, which multiplication mixes least.
        self.0 ^ (self.0 >> 32)
    }
}

/// A state, and how it was first reached.
struct Visit<P> {
    world: World<P>,
    /// The index of the previous visit, and the event since.
    origin: Option<(usize, Event)>,
}

fn path<P>(visits: &[Visit<P>], mut index: usize) -> Vec<Event> {
    let mut events = Vec::new();
    while let Some((previous, event)) = visits[index].origin {
        events.push(event);
        index = previous;
    }
    events.reverse();
    events
}

/// The error describes a shortest run that breaks the invariant, without the events that happen at once.
pub(super) fn search<P: Protocol>(rules: Rules, focus: Focus, budget: Budget) -> Result<Coverage, String> {
    let events = focus.events(Timing::AnyTime);
    let reactions = focus.events(Timing::AtOnce);
    let initial = World::<P>::initial(budget).map(|world| world.settle(&reactions, rules));
    let mut visits = Vec::from(initial.map(|world| Visit { world, origin: None }));
    let mut seen: HashSet<World<P>, BuildHasherDefault<FieldHasher>> =
        visits.iter().map(|visit| visit.world.clone()).collect();
    let mut milestones = BTreeSet::new();
    let mut index = 0;
    while let Some(world) = visits.get(index).map(|visit| visit.world.clone()) {
        if let Some(site) = world.forbidden_writer() {
            return Err(format!("I18: {site:?} can write after {:?}", path(&visits, index)));
        }
        for &event in &events {
            let Some(next) = world.after(event, rules) else { continue };
            let settled = next.settle(&reactions, rules);
            if settled.coordinator.stage().holder != world.coordinator.stage().holder {
                milestones.insert(world.milestone());
            }
            if seen.insert(settled.clone()) {
                visits.push(Visit { world: settled, origin: Some((index, event)) });
            }
        }
        index += 1;
    }
    Ok(Coverage { states: visits.len(), milestones })
}
