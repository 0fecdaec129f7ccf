//! A loss, and the failover that the planner would answer it with.

use tidegate_domain::{ClassIx, ClassSplit, Fleet, GroupIx, MilliRps, Plan, PodStart, RegionIx, Subject};
use tidegate_planner::Gap;

/// The loss of providers or regions, all at the same time.
#[derive(Debug, Clone, Copy)]
pub struct Loss<'a> {
    pub fleet: &'a Fleet,
    pub lost: &'a [Subject],
    /// The current plan.
    pub before: &'a Plan,
    /// The plan after the loss, once `starts` are ready. `None` if the checker would reject it.
    pub after: Option<&'a Plan>,
    /// The pods that would have to start.
    pub starts: &'a [PodStart],
    /// The demand that would go unserved, and the limits that would be exceeded.
    pub gaps: &'a [Gap],
}

impl Loss<'_> {
    /// Whether the region is lost, by itself or with its provider.
    #[must_use]
    pub fn includes(&self, region: RegionIx) -> bool {
        let provider = self.fleet.provider_of(region);
        self.lost.contains(&Subject::Region(region)) || self.lost.contains(&Subject::Provider(provider))
    }

    /// Whether the services of all these classes accept the loss.
    pub(crate) fn is_accepted_by(&self, classes: &[ClassIx]) -> bool {
        self.fleet.accepts_loss(classes, |region| self.includes(region))
    }

    /// Whether the group's proxies are declared to run in a lost region.
    #[must_use]
    pub fn includes_group(&self, group: GroupIx) -> bool {
        let region = self.fleet.edge_of(group).and_then(|edge| self.fleet.ingress.edges[edge.at()].region);
        region.is_some_and(|region| self.includes(region))
    }

    /// Whether a split of [`Self::after`] has other weights than now, or takes over clients. So does one that keeps
    /// a weight in the lost location, where it waits for its volumes.
    #[must_use]
    pub fn affects(&self, split: &ClassSplit) -> bool {
        if self.is_accepted_by(&[split.class]) {
            return false;
        }
        let before = self.before.split(split.class, split.group);
        before.is_none_or(|before| before.weights != split.weights)
            || split.weights.iter().any(|weight| self.includes(weight.region))
            || self.sends_clients_to(split.class, split.group)
    }

    /// Whether the group would take over clients of this class from a lost edge.
    fn sends_clients_to(&self, class: ClassIx, group: GroupIx) -> bool {
        let inherited = |plan: &Plan| {
            let entry = plan.dns.demand.iter().find(|entry| entry.class == class && entry.group == group);
            entry.map_or(MilliRps(0), |entry| entry.inherited)
        };
        self.after.is_some_and(|after| inherited(after) > inherited(self.before))
    }

    /// The names of the lost providers and regions, joined by `, `.
    #[must_use]
    pub fn location(&self) -> String {
        let names: Vec<String> = self.lost.iter().map(|subject| self.fleet.subject_name(*subject)).collect();
        names.join(", ")
    }
}
