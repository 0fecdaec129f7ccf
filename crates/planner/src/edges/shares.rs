//! The shares that a DNS name should have, and the arithmetic of moving towards them.

use crate::health::edge_healths;
use tidegate_domain::{
    Bps, DnsNameIx, Drain, EdgeIx, EdgeShare, EdgeStatus, EndpointHealth, Fleet, Health, NamePlan, Observations, Scope,
    apportion,
};

/// The health and the drains of the fleet's edges.
#[derive(Debug)]
pub(super) struct Edges<'a> {
    pub(super) fleet: &'a Fleet,
    pub(super) view: &'a Observations,
    /// By edge.
    health: Vec<Health>,
}

impl<'a> Edges<'a> {
    pub(super) fn of(fleet: &'a Fleet, view: &'a Observations, targets: &[EndpointHealth]) -> Self {
        Self { fleet, view, health: edge_healths(fleet, targets) }
    }

    pub(super) fn health(&self, edge: EdgeIx) -> Health {
        self.health[edge.at()]
    }

    pub(super) fn responds(&self, edge: EdgeIx) -> bool {
        matches!(self.health(edge), Health::Healthy | Health::Degraded)
    }

    /// The active drains that take `edge` away from the name.
    pub(super) fn drains(&self, name: DnsNameIx, edge: EdgeIx) -> impl Iterator<Item = &Drain> {
        let covers = move |drain: &&Drain| drain.is_active(self.view.wall) && drain.covers_edge(self.fleet, name, edge);
        self.view.intents.drains.iter().filter(covers)
    }

    pub(super) fn is_safety_on(&self) -> bool {
        self.view.intents.automation.safety.is_on(self.view.wall)
    }

    /// The name with the shares that it should end up with. Health fails open, but only among permitted edges: the
    /// shares are all zero only if every edge is forbidden.
    pub(super) fn goal(&self, name: &NamePlan) -> NamePlan {
        let tier = |accepts: &dyn Fn(&EdgeShare) -> bool| first_tier(self.fleet, name, accepts);
        let is_usable = |share: &EdgeShare| share.status == EdgeStatus::Usable;
        let is_drained = |share: &EdgeShare| share.status == EdgeStatus::Drained;
        // An edge of unknown health keeps its place, but is not given one while another is known to work.
        let is_established = |share: &EdgeShare| self.responds(share.edge) || share.share > Bps::ZERO;
        let is_undrained = |share: &EdgeShare| self.drains(name.name, share.edge).next().is_none();
        tier(&|share| is_usable(share) && is_established(share))
            .or_else(|| tier(&is_usable))
            // Moving clients from one drained edge to another would gain nothing.
            .or_else(|| weighted(name, |share| if is_drained(share) { u64::from(share.share.get()) } else { 0 }))
            .or_else(|| tier(&is_drained))
            // Every edge looks dead, which may be the probes' fault. Answer as if all were healthy.
            .or_else(|| tier(&|share| is_permitted(share) && is_undrained(share)))
            .unwrap_or_else(|| home(self.fleet, name))
    }

    /// Whether a drill is aborted, and only its own working edges gain a share on the way to `goal`.
    fn returns_from_drill(&self, name: &NamePlan, goal: &NamePlan) -> bool {
        let entries = &self.view.entries;
        let mut gaining = name.edges.iter().zip(&goal.edges).filter(|(share, wanted)| share.share < wanted.share);
        let works = |share: &EdgeShare| {
            share.status == EdgeStatus::Usable
                && self.responds(share.edge)
                && !entries.is_held_down(name.name, share.edge)
        };
        entries.aborted_drill.is_some()
            && gaining.all(|(share, _)| works(share) && entries.returns_at_once(self.fleet, Scope::Edge(share.edge)))
    }

    /// Makes the moves that wait for nothing: off forbidden edges, off those under a break-glass drain and, unless safety
    /// moves are paused, off those that are dead or have no route. A name without shares gets its first ones.
    pub(super) fn leave_unusable(&self, name: &mut NamePlan) {
        let goal = self.goal(name);
        let is_all_down = name.edges.iter().all(|share| share.status >= EdgeStatus::Down);
        if is_all_down && self.is_safety_on() {
            *name = goal;
            return;
        }
        if self.returns_from_drill(name, &goal) {
            *name = goal;
            return;
        }
        let index = name.name;
        for (share, wanted) in name.edges.iter_mut().zip(&goal.edges) {
            let must_leave = match share.status {
                EdgeStatus::Forbidden => true,
                EdgeStatus::Down | EdgeStatus::NoRoute => self.is_safety_on(),
                EdgeStatus::Usable | EdgeStatus::Drained => false,
            };
            let has_break_glass = self.drains(index, share.edge).any(|drain| drain.break_glass);
            if wanted.share == Bps::ZERO && (must_leave || has_break_glass) {
                share.share = Bps::ZERO;
            }
        }
        fill(name, &goal);
    }
}

fn is_permitted(share: &EdgeShare) -> bool {
    share.status != EdgeStatus::Forbidden
}

/// The name with the shares that it has while all its permitted edges are usable.
pub(super) fn home(fleet: &Fleet, name: &NamePlan) -> NamePlan {
    first_tier(fleet, name, &is_permitted).unwrap_or_else(|| {
        let edges = name.edges.iter().map(|share| EdgeShare { share: Bps::ZERO, ..*share }).collect();
        NamePlan { name: name.name, edges }
    })
}

/// The configured weights of the accepted edges in the first tier that has any.
fn first_tier(fleet: &Fleet, name: &NamePlan, accepts: &dyn Fn(&EdgeShare) -> bool) -> Option<NamePlan> {
    fleet.ingress.names[name.name.at()].tiers.iter().find_map(|tier| {
        weighted(name, |share| match tier.iter().find(|member| member.edge == share.edge) {
            Some(member) if accepts(share) => u64::from(member.weight),
            Some(_) | None => 0,
        })
    })
}

/// The name with shares in proportion to `weight`, or `None` if no edge has any.
fn weighted(name: &NamePlan, weight: impl Fn(&EdgeShare) -> u64) -> Option<NamePlan> {
    let weights: Vec<u64> = name.edges.iter().map(weight).collect();
    if weights.iter().all(|weight| *weight == 0) {
        return None;
    }
    let shares = name.edges.iter().zip(apportion(&weights));
    Some(NamePlan { name: name.name, edges: shares.map(|(old, share)| EdgeShare { share, ..*old }).collect() })
}

/// The name after a step of at most `cap` towards `goal`. Drained edges are emptied before any other loses a share.
pub(super) fn step(name: &NamePlan, goal: &NamePlan, cap: Bps) -> NamePlan {
    let mut surplus = excess(name, goal);
    if is_draining(name, goal) {
        for (amount, share) in surplus.iter_mut().zip(&name.edges) {
            if share.status != EdgeStatus::Drained {
                *amount = 0;
            }
        }
    }
    let mut next = name.clone();
    for (share, taken) in next.edges.iter_mut().zip(take(u64::from(cap.get()), &surplus)) {
        share.share = share.share.saturating_sub(Bps::clamped(taken));
    }
    fill(&mut next, goal);
    next
}

/// Whether a drained edge has a share to give up.
pub(super) fn is_draining(name: &NamePlan, goal: &NamePlan) -> bool {
    let mut pairs = name.edges.iter().zip(&goal.edges);
    pairs.any(|(share, wanted)| share.status == EdgeStatus::Drained && share.share > wanted.share)
}

/// Gives the share that no edge has to those that are below their goal.
fn fill(name: &mut NamePlan, goal: &NamePlan) {
    let placed: u64 = name.edges.iter().map(|share| u64::from(share.share.get())).sum();
    let gains = take(10_000_u64.saturating_sub(placed), &excess(goal, name));
    for (share, gain) in name.edges.iter_mut().zip(gains) {
        share.share = Bps::clamped(u64::from(share.share.get()) + gain);
    }
}

/// Moves as much as possible from the edges with a `surplus` to those with a `deficit`. Both are in basis points, by edge.
pub(super) fn transfer(name: &mut NamePlan, surplus: &[u64], deficit: &[u64]) {
    let losses = take(deficit.iter().sum(), surplus);
    let gains = take(surplus.iter().sum(), deficit);
    for (index, share) in name.edges.iter_mut().enumerate() {
        share.share = Bps::clamped(u64::from(share.share.get()) + gains[index] - losses[index]);
    }
}

/// By edge: the basis points that it has in `one` beyond those in `other`.
pub(super) fn excess(one: &NamePlan, other: &NamePlan) -> Vec<u64> {
    let pairs = one.edges.iter().zip(&other.edges);
    pairs.map(|(one, other)| u64::from(one.share.saturating_sub(other.share).get())).collect()
}

/// Takes up to `wanted` from the `available` amounts, in proportion to them. Rounding the running total keeps the sum
/// exact, and no part exceeds its amount.
fn take(wanted: u64, available: &[u64]) -> Vec<u64> {
    let total: u64 = available.iter().sum();
    let wanted = wanted.min(total);
    let mut parts = Vec::with_capacity(available.len());
    let mut seen = 0;
    let mut taken = 0;
    for amount in available {
        seen += amount;
        let due = wanted * seen / total.max(1);
        parts.push(due - taken);
        taken = due;
    }
    parts
}
