//! Checks the answers of DNS names: residency (I6), that health never empties one, and the pace of steps (I9, I16).

use super::{Lint, LintRule};
use std::collections::BTreeMap;
use tidegate_domain::{
    Bps, ClassIx, CycleOutput, DnsNameIx, Drain, EdgeIx, EdgeShare, EdgeStatus, Health, Lockout, NamePlan, PathFrom,
    Scope,
};

pub(super) fn check(lint: &mut Lint, output: &CycleOutput) {
    let plan = lint.plan;
    if lint.fleet.ingress.names.is_empty() && plan.dns.is_empty() {
        return;
    }
    if !is_well_formed(lint) {
        return lint.report(LintRule::Shape, None, None, "the DNS plan is unsorted, or does not match the fleet");
    }
    for name in &plan.dns.names {
        let check = NameCheck { lint: &*lint, output, name };
        let mut found = check.answers();
        found.extend(check.step());
        let prefix = lint.fleet.ingress.names[name.name.at()].name.clone();
        for Problem { rule, message } in found {
            lint.report(rule, None, None, &format!("{prefix}: {message}"));
        }
    }
    excluded_targets(lint, output);
    demand(lint);
}

fn is_well_formed(lint: &Lint) -> bool {
    let fleet = lint.fleet;
    let ingress = &fleet.ingress;
    let dns = &lint.plan.dns;
    let has_its_edges = |name: &NamePlan| {
        let mut listed: Vec<EdgeIx> = ingress.names[name.name.at()].edges().collect();
        listed.sort_unstable();
        name.edges.iter().map(|share| share.edge).eq(listed)
    };
    dns.names.iter().map(|name| name.name.at()).eq(0..ingress.names.len())
        && dns.names.iter().all(has_its_edges)
        && dns.excluded_targets.is_sorted_by(|a, b| a < b)
        && dns.excluded_targets.iter().all(|target| (*target as usize) < ingress.target_count())
        && dns.recycling.is_sorted_by(|a, b| a < b)
        && dns.recycling.iter().all(|edge| edge.at() < ingress.edges.len())
        && dns.demand.is_sorted_by(|a, b| (a.class, a.group) < (b.class, b.group))
        && dns.demand.iter().all(|d| d.class.at() < fleet.classes.len() && d.group.at() < fleet.groups.len())
}

struct Problem {
    rule: LintRule,
    message: String,
}

impl Problem {
    fn new(rule: LintRule, message: impl Into<String>) -> Self {
        Self { rule, message: message.into() }
    }
}

/// The checks of one name.
struct NameCheck<'a> {
    lint: &'a Lint<'a>,
    output: &'a CycleOutput,
    name: &'a NamePlan,
}

fn target_health(output: &CycleOutput, target: usize) -> Health {
    output.state.edges.targets.get(target).map_or(Health::Unknown, |verdict| verdict.health)
}

impl NameCheck<'_> {
    fn index(&self) -> DnsNameIx {
        self.name.name
    }
    fn is_permitted(&self, edge: EdgeIx) -> bool {
        let fleet = self.lint.fleet;
        let country = fleet.ingress.edges[edge.at()].jurisdiction;
        let classes = &fleet.ingress.names[self.index().at()].classes;
        classes.iter().all(|class| fleet.classes[class.at()].permitted.contains(country))
    }
    fn is_alive(&self, edge: EdgeIx) -> bool {
        let mut targets = self.lint.fleet.ingress.target_range(edge);
        targets.any(|target| matches!(target_health(self.output, target), Health::Healthy | Health::Degraded))
    }
    fn is_dead(&self, edge: EdgeIx) -> bool {
        let mut targets = self.lint.fleet.ingress.target_range(edge);
        !targets.is_empty() && targets.all(|target| target_health(self.output, target) == Health::Down)
    }
    fn is_drained_by(&self, edge: EdgeIx, matches: impl Fn(&Drain) -> bool) -> bool {
        let view = &self.lint.input.view;
        let mut active = view.intents.drains.iter().filter(|drain| drain.is_active(view.wall));
        active.any(|drain| matches(drain) && drain.covers_edge(self.lint.fleet, self.index(), edge))
    }
    fn is_drained(&self, edge: EdgeIx) -> bool {
        self.is_drained_by(edge, |_| true)
    }
    fn old_share(&self, edge: EdgeIx) -> Bps {
        let old = self.lint.input.state.plan.as_ref().and_then(|plan| plan.dns.name(self.index())?.edge(edge));
        old.map_or(Bps::ZERO, |old| old.share)
    }

    /// The name's lockout in the plan, provided that it was reported or stored.
    fn lockout(&self) -> Option<&Lockout> {
        let input = self.lint.input;
        let planned = self.lint.plan.dns.lockout(self.index())?;
        let stored = input.state.plan.iter().flat_map(|plan| &plan.dns.lockouts);
        stored.chain(&input.view.entries.lockouts).find(|known| *known == planned)
    }

    /// I9: the part of an edge's gain that undoes a lockout. Only a live source regains, up to its earlier share.
    fn regained(&self, share: &EdgeShare) -> Bps {
        match self.lockout().and_then(|lockout| lockout.source(share.edge)) {
            Some(earlier) if self.is_alive(share.edge) => {
                share.share.min(earlier.share).saturating_sub(self.old_share(share.edge))
            }
            Some(_) | None => Bps::ZERO,
        }
    }

    /// The part of an edge's loss that undoes a lockout. Only a receiver gives back, down to its earlier share.
    fn given_back(&self, share: &EdgeShare) -> Bps {
        let Some(earlier) = self.lockout().and_then(|lockout| lockout.receiver(share.edge)) else { return Bps::ZERO };
        self.old_share(share.edge).saturating_sub(share.share.max(earlier.share))
    }

    fn answers(&self) -> Vec<Problem> {
        let edges = &self.name.edges;
        let mut found = Vec::new();
        let sum: u32 = edges.iter().map(|share| u32::from(share.share.get())).sum();
        if sum != 10_000 && edges.iter().any(|share| self.is_permitted(share.edge)) {
            found.push(Problem::new(LintRule::Shape, format!("has a permitted edge, but its shares sum to {sum}")));
        }
        let is_live = |share: &&EdgeShare| self.is_permitted(share.edge) && self.is_alive(share.edge);
        let has_live_edge = edges.iter().any(|share| is_live(&share));
        let has_undrained_edge = edges
            .iter()
            .filter(is_live)
            .any(|share| share.status == EdgeStatus::Usable && !self.is_drained(share.edge));
        for share in edges {
            let group = &self.lint.fleet.ingress.edges[share.edge.at()].group;
            let has_share = share.share > Bps::ZERO;
            if !self.is_permitted(share.edge) && (has_share || share.status != EdgeStatus::Forbidden) {
                found.push(Problem::new(LintRule::Permitted, format!("{group} is outside the permitted set")));
            }
            if has_share && self.is_dead(share.edge) && has_live_edge && !self.lint.paused {
                found.push(Problem::new(LintRule::Down, format!("{group} is Down but has a share")));
            }
            let gain = share.share.saturating_sub(self.old_share(share.edge));
            if gain > self.regained(share) && self.is_drained(share.edge) && has_undrained_edge {
                found.push(Problem::new(LintRule::Drain, format!("{group} is drained but gains a share")));
            }
        }
        found
    }

    /// Whether the edge may lose its share at once.
    fn must_be_left(&self, share: &EdgeShare) -> bool {
        let has_failed = match share.status {
            EdgeStatus::Down => !self.is_alive(share.edge),
            EdgeStatus::NoRoute => {
                let from = self.lint.fleet.group_of(share.edge).map(PathFrom::Group);
                self.output.state.paths.iter().any(|path| Some(path.from) == from)
                    || self.lint.input.view.entries.is_held_down(self.index(), share.edge)
            }
            EdgeStatus::Usable | EdgeStatus::Drained | EdgeStatus::Forbidden => false,
        };
        !self.is_permitted(share.edge)
            || (has_failed && !self.lint.paused)
            || self.is_drained_by(share.edge, |drain| drain.break_glass)
    }

    /// I9: whether only live, undrained edges of an aborted drill gain a share.
    fn returns_from_drill(&self) -> bool {
        let entries = &self.lint.input.view.entries;
        let gaining = self.name.edges.iter().filter(|share| share.share > self.old_share(share.edge));
        let is_source = |edge: EdgeIx| {
            entries.returns_at_once(self.lint.fleet, Scope::Edge(edge)) && self.is_alive(edge) && !self.is_drained(edge)
        };
        entries.aborted_drill.is_some() && gaining.map(|share| share.edge).all(is_source)
    }

    /// Checks every other loss of a share against the rules that pace and hold steps.
    fn step(&self) -> Vec<Problem> {
        let fleet = self.lint.fleet;
        let input = self.lint.input;
        let intents = &input.view.intents;
        let wall = input.view.wall;
        let mut shifted = 0;
        let mut given_back: u64 = 0;
        let mut is_requested = false;
        for share in self.name.edges.iter().filter(|share| !self.must_be_left(share)) {
            let old = self.old_share(share.edge);
            shifted += u64::from(old.saturating_sub(share.share).get());
            given_back += u64::from(self.given_back(share).get());
            let mut restores = intents.restores.iter().filter(|restore| restore.expires_at() > wall);
            is_requested |= restores.any(|restore| restore.covers_edge(fleet, self.index(), share.edge));
            is_requested |= share.share < old && self.is_drained(share.edge);
        }
        let regained: u64 = self.name.edges.iter().map(|share| u64::from(self.regained(share).get())).sum();
        shifted -= given_back.min(regained);
        let mut found = Vec::new();
        if shifted == 0 || self.returns_from_drill() {
            return found;
        }
        let shifted = Bps::clamped(shifted);
        if shifted > fleet.rules.share_cap && fleet.ingress.zone_of(self.index()).is_some() {
            found.push(Problem::new(LintRule::ShareCap, format!("shifts {shifted} at once")));
        }
        let interval = fleet.rules.settle.max(fleet.ingress.names[self.index().at()].ttl);
        let last = input.state.edges.steps.iter().find(|step| step.name == self.index());
        if last.is_none_or(|last| last.at + interval > input.now) {
            found.push(Problem::new(LintRule::ShareCap, "steps before the settle time and the TTL are over"));
        }
        if fleet.rules.freeze.iter().any(|window| window.from <= wall && wall < window.until) {
            found.push(Problem::new(LintRule::Frozen, "steps in a freeze window"));
        }
        if intents.ramps_paused || intents.ramps_aborted_until.is_some_and(|until| until > wall) {
            found.push(Problem::new(LintRule::Frozen, "steps although an operator paused or aborted the ramps"));
        }
        if self.lockout().is_some() {
            found.push(Problem::new(LintRule::Frozen, "steps although its last step locked users out"));
        }
        if !is_requested && !intents.automation.economic.is_on(wall) {
            found.push(Problem::new(LintRule::Frozen, "fails back while automation is off for it"));
        }
        found
    }
}

/// An omitted address must have failed, and must not be the last of its edge.
fn excluded_targets(lint: &mut Lint, output: &CycleOutput) {
    let fleet = lint.fleet;
    let plan = lint.plan;
    let is_excluded = |target: &usize| plan.dns.excluded_targets.contains(&(*target as u32));
    let is_alive = |target: usize| matches!(target_health(output, target), Health::Healthy | Health::Degraded);
    for (index, edge) in fleet.ingress.edges.iter().enumerate() {
        let targets = fleet.ingress.target_range(index.into());
        let excluded: Vec<usize> = targets.clone().filter(is_excluded).collect();
        let is_emptied = !excluded.is_empty() && excluded.len() == targets.len();
        if is_emptied || excluded.into_iter().any(is_alive) {
            let message = format!("an address of {} is left out without cause", edge.group);
            lint.report(LintRule::Endpoints, None, None, &message);
        }
    }
}

/// Demand moves between groups, but none may vanish. The limits of regions and pods are checked against it.
fn demand(lint: &mut Lint) {
    /// The demand of one class at the groups that have an entry, in milli-rps.
    #[derive(Default)]
    struct Totals {
        planned: u128,
        declared: u128,
        groups: u128,
    }
    let fleet = lint.fleet;
    // A cell's demand may have gone to the groups of another.
    if fleet.local_cell.is_some() {
        return;
    }
    let mut classes: BTreeMap<ClassIx, Totals> = BTreeMap::new();
    for entry in &lint.plan.dns.demand {
        let totals = classes.entry(entry.class).or_default();
        totals.planned += u128::from(entry.load.0);
        totals.declared += u128::from(fleet.demand(entry.class, entry.group).0);
        totals.groups += 1;
    }
    for (class, totals) in classes {
        // The demand that moves between each pair of groups is rounded down twice.
        let rounding = 2 * totals.groups * totals.groups;
        if totals.planned + rounding < totals.declared {
            let message = format!("{} is planned for less than its declared demand", fleet.class_name(class));
            lint.report(LintRule::Limit, None, None, &message);
        }
    }
}
