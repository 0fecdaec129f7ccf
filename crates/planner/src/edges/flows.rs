//! Works out where the clients of each edge go when DNS names differ from their configured shares.

use super::shares::{excess, home};
use std::collections::BTreeMap;
use tidegate_domain::{Bps, ClassIx, EdgeIx, EdgeShare, EdgeStatus, Fleet, NamePlan, apportion};

/// The part of one edge's clients that goes to another.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flow {
    /// The part that leaves the source.
    lost: Bps,
    /// The receiver's part of that.
    portion: Bps,
}

impl Flow {
    pub(super) fn of(self, load: u64) -> u64 {
        self.portion.of(self.lost.of(load))
    }

    fn size(self) -> u32 {
        u32::from(self.lost.get()) * u32::from(self.portion.get())
    }
}

/// The movement of one class's clients.
///
/// Several names can serve a class, and it is not known how its clients divide among them. Each figure is therefore
/// that of the name which gives the highest load.
#[derive(Debug, Default)]
pub(super) struct Flows {
    /// For each edge that a name lists: the part of its own clients that stays.
    pub(super) kept: BTreeMap<EdgeIx, Bps>,
    /// By receiver, then by source.
    pub(super) arrivals: BTreeMap<EdgeIx, BTreeMap<EdgeIx, Flow>>,
}

/// A name with its current and its configured shares.
struct Answers<'a> {
    now: &'a NamePlan,
    home: NamePlan,
}

impl Flows {
    pub(super) fn of(fleet: &Fleet, class: ClassIx, names: &[NamePlan]) -> Self {
        let serving = names.iter().filter(|name| fleet.ingress.names[name.name.at()].classes.contains(&class));
        let all: Vec<Answers<'_>> = serving.map(|now| Answers { now, home: home(fleet, now) }).collect();
        let mut flows = Self::default();
        for answers in &all {
            for source in &answers.now.edges {
                // An edge's clients come through the names that normally lead to it. Only if there is none do they
                // count as those of a name that holds it in reserve.
                let is_home = |answers: &Answers<'_>| answers.home_share(source.edge) > Bps::ZERO;
                if is_home(answers) || !all.iter().any(is_home) {
                    flows.add(fleet, answers, source);
                }
            }
        }
        flows
    }

    fn add(&mut self, fleet: &Fleet, answers: &Answers<'_>, source: &EdgeShare) {
        let portions = apportion(&answers.receiver_weights(fleet, source));
        let has_receiver = portions.iter().any(|portion| *portion > Bps::ZERO);
        let lost = if has_receiver { answers.lost(source) } else { Bps::ZERO };
        let kept = self.kept.entry(source.edge).or_default();
        *kept = Bps::FULL.saturating_sub(lost).max(*kept);
        for (receiver, portion) in answers.now.edges.iter().zip(portions) {
            let flow = Flow { lost, portion };
            if flow.size() == 0 {
                continue;
            }
            let largest = self.arrivals.entry(receiver.edge).or_default().entry(source.edge).or_insert(flow);
            if flow.size() > largest.size() {
                *largest = flow;
            }
        }
    }
}

impl Answers<'_> {
    fn home_share(&self, edge: EdgeIx) -> Bps {
        self.home.edge(edge).map_or(Bps::ZERO, |share| share.share)
    }

    /// The part of the edge's own clients that the name sends elsewhere.
    fn lost(&self, source: &EdgeShare) -> Bps {
        let home = self.home_share(source.edge);
        if home > Bps::ZERO {
            let missing = home.saturating_sub(source.share);
            return Bps::clamped(u64::from(missing.get()) * 10_000 / u64::from(home.get()));
        }
        let is_withdrawn = source.status != EdgeStatus::Usable && source.share == Bps::ZERO;
        if is_withdrawn { Bps::FULL } else { Bps::ZERO }
    }

    /// By position in the name: the weights by which the clients that leave `source` divide.
    fn receiver_weights(&self, fleet: &Fleet, source: &EdgeShare) -> Vec<u64> {
        let edges = &self.now.edges;
        let weight = |share: &EdgeShare| if share.edge == source.edge { 0 } else { u64::from(share.share.get()) };
        let has_geography = fleet.ingress.zone_of(self.now.name).is_some_and(|zone| !zone.geography.is_empty());
        if has_geography {
            // As in `dns-server`: to the other edges in use in the source's area, or else to all that are in use.
            let area = |edge: EdgeIx| fleet.ingress.edges[edge.at()].area;
            let weight_if_near =
                |share: &EdgeShare| if area(share.edge) == area(source.edge) { weight(share) } else { 0 };
            let near: Vec<u64> = edges.iter().map(weight_if_near).collect();
            let has_near_receiver = near.iter().any(|weight| *weight > 0);
            return if has_near_receiver { near } else { edges.iter().map(weight).collect() };
        }
        if self.home_share(source.edge) == Bps::ZERO {
            return edges.iter().map(weight).collect();
        }
        excess(self.now, &self.home)
    }
}
