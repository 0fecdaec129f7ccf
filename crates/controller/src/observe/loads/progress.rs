//! Observes how much of its traffic a drained location still has.
//!
//! The grace period covers only the requests that were open when the weight was removed. They stay once it has passed.
//! New requests keep a drain from being done for as long as they arrive.

use super::{ClassRegion, Loads, ObservedLoad};
use crate::observe::edge_drains::{DrainedLoad, DrainedNames, RemainingShare};
use crate::observe::entry_votes::NameEntry;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Bps, ClassIx, Drain, EdgeIx, Fleet, GroupIx, Millis, Mono, Plan, PodView, RegionIx, Scope};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainPhase {
    /// The location still has weight, or a share of a DNS name.
    Stepping,
    /// The weight is zero, but not all edges and DNS servers have acknowledged that plan.
    Acking,
    /// No edge routes there any more, but some traffic is moving or unknown.
    Emptying,
    /// The traffic that is left stays. The drain's evacuation may still wait for other things.
    Done,
}

/// The ways in which traffic reaches a location.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// Proxies send requests to its endpoints.
    Requests,
    /// DNS answers lead to its edges.
    Answers,
    /// Clients connect to its edges.
    Clients,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemainderState {
    Moving,
    Unknown,
    Staying,
}

/// Traffic that has not been seen to leave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remainder {
    pub traffic: Traffic,
    pub state: RemainderState,
    pub detail: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainProgress {
    pub phase: DrainPhase,
    /// Remaining weight: class, group and share.
    pub left: Vec<(ClassIx, GroupIx, Bps)>,
    /// Remaining shares of DNS names. `remains` has them too.
    pub names_left: Vec<RemainingShare>,
    /// New requests per second in thousandths; none where no edge reports.
    pub milli_rps: Option<u64>,
    /// In-flight requests; none where no edge reports.
    pub open: Option<u64>,
    /// Everything but the remaining weight.
    pub remains: Vec<Remainder>,
    /// The details of `remains`, and the reasons why weights and shares wait.
    pub waits: Vec<String>,
}

impl DrainProgress {
    fn new(phase: DrainPhase) -> Self {
        Self {
            phase,
            left: Vec::new(),
            names_left: Vec::new(),
            milli_rps: None,
            open: None,
            remains: Vec::new(),
            waits: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, traffic: Traffic, state: RemainderState, detail: String) {
        if self.phase == DrainPhase::Done && state != RemainderState::Staying {
            self.phase = DrainPhase::Emptying;
        }
        if !self.waits.contains(&detail) {
            self.waits.push(detail.clone());
        }
        self.remains.push(Remainder { traffic, state, detail });
    }

    /// Adds requests that may still be open, `spent` after the location lost its traffic.
    fn add_open(&mut self, traffic: Traffic, details: Vec<String>, spent: Millis, grace: Millis) {
        if details.is_empty() {
            return;
        }
        let state = if spent < grace { RemainderState::Moving } else { RemainderState::Staying };
        for detail in details.into_iter().chain(grace_message(spent, grace)) {
            self.add(traffic, state, detail);
        }
    }
}

fn grace_message(spent: Millis, grace: Millis) -> Option<String> {
    if spent < grace {
        return Some(format!("the grace period for open requests ends in {} s", (grace.0 - spent.0).div_ceil(1000)));
    }
    let seconds = grace.0.div_ceil(1000);
    (seconds > 0).then(|| format!("the {seconds} s grace period has passed; open requests may be cut off"))
}

/// The edges with an xDS stream to any server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConnectedEdges {
    pub edges: BTreeSet<String>,
    /// Unreachable servers, whose edges are unknown.
    pub unreachable_servers: Vec<String>,
}

/// The observations from which a drain's progress follows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DrainView<'a> {
    pub(crate) loads: &'a Loads,
    pub(crate) fleet: &'a Fleet,
    pub(crate) plan: Option<&'a Plan>,
    pub(crate) pods: &'a PodView,
    /// By DNS name.
    pub(crate) entries: &'a BTreeMap<String, NameEntry>,
    pub(crate) connected: &'a ConnectedEdges,
    pub(crate) now: Mono,
}

impl DrainView<'_> {
    pub(crate) fn progress(&self, drain: &Drain) -> DrainProgress {
        let Self { loads, fleet, now, .. } = *self;
        let names = self.plan.map(|plan| DrainedNames::of(fleet, plan, drain)).unwrap_or_default();
        let group_loads = loads.drained_loads(fleet, drain, &names, now);
        let emptied = loads.emptied(drain.id);
        let mut progress = if let Scope::Edge(edge) = drain.scope {
            let load = group_loads.get(&edge).and_then(|load| load.present);
            let phase = if emptied.is_some() { DrainPhase::Done } else { DrainPhase::Acking };
            let milli_rps = load.map(|load| load.milli_rps);
            DrainProgress { milli_rps, open: load.map(|load| load.open), ..DrainProgress::new(phase) }
        } else {
            self.backend_progress(drain)
        };
        if !names.moving.is_empty() {
            progress.phase = DrainPhase::Stepping;
            for detail in names.moving_messages(fleet) {
                progress.add(Traffic::Answers, RemainderState::Moving, detail);
            }
        } else if let Some(since) = emptied {
            for detail in names.cached_answers(fleet, self.entries, since, now) {
                progress.add(Traffic::Answers, RemainderState::Moving, detail);
            }
            let grace = Millis(drain.grace.0.saturating_add(names.provider_delay.0));
            add_clients(&mut progress, fleet, &group_loads, now.since(since), grace);
        }
        for detail in names.staying_messages(fleet) {
            progress.add(Traffic::Answers, RemainderState::Staying, detail);
        }
        DrainProgress { names_left: names.moving, ..progress }
    }

    /// Progress in moving requests off the drain's endpoints.
    fn backend_progress(&self, drain: &Drain) -> DrainProgress {
        let Self { loads, fleet, plan, pods, connected, now, .. } = *self;
        let mut left = Vec::new();
        for split in plan.iter().flat_map(|p| &p.splits).filter(|s| drain.moves_class(fleet, pods, s.class)) {
            let weights = split.weights.iter().filter(|w| plan.is_some_and(|p| reaches(fleet, p, drain, w.region)));
            let share: u16 = weights.map(|w| w.share.get()).sum();
            if share > 0 {
                left.push((split.class, split.group, Bps::new(share).unwrap_or(Bps::FULL)));
            }
        }
        let emptied = if left.is_empty() { loads.emptied(drain.id) } else { None };
        let longest = longest_timeout(fleet, drain);
        if let (Scope::Endpoint(_), Some(since)) = (drain.scope, emptied) {
            return endpoint_progress(now.since(since), drain.grace, longest);
        }
        let observed = loads.observed_load(&connected.edges, emptied, now, &drained(fleet, pods, drain));
        let progress = if let Some(since) = emptied {
            emptying(&observed, &connected.unreachable_servers, since, now, drain.grace, longest)
        } else {
            let phase = if left.is_empty() { DrainPhase::Acking } else { DrainPhase::Stepping };
            DrainProgress { open: Some(observed.open), ..DrainProgress::new(phase) }
        };
        // There is data if some edge reports the location, or did so until it stopped listing it.
        let reported = observed.reporting > 0 || !observed.unlisted.is_empty();
        let open = if reported { progress.open } else { None };
        DrainProgress { left, milli_rps: reported.then_some(observed.milli_rps), open, ..progress }
    }
}

/// Adds the clients that the drained groups still have, `spent` after the names stopped leading to them.
fn add_clients(
    progress: &mut DrainProgress,
    fleet: &Fleet,
    loads: &BTreeMap<EdgeIx, DrainedLoad>,
    spent: Millis,
    grace: Millis,
) {
    for (edge, load) in loads {
        let group = &fleet.ingress.edges[edge.at()].group;
        let Some(present) = load.present else {
            let detail = format!("group {group} sends no load reports and may still have clients");
            progress.add(Traffic::Clients, RemainderState::Unknown, detail);
            continue;
        };
        let detail = format!(
            "group {group} still has {} of its earlier {} requests per second, and {} open",
            present.milli_rps.div_ceil(1000),
            load.peak.milli_rps.div_ceil(1000),
            present.open
        );
        if !present.has_few_requests_beside(load.peak) {
            progress.add(Traffic::Clients, RemainderState::Moving, detail);
        } else if !present.has_few_streams_beside(load.peak) {
            progress.add_open(Traffic::Clients, vec![detail], spent, grace);
        } else if present.milli_rps > 0 || present.open > 0 {
            let detail = format!("{detail}, from clients that do not resolve its name again");
            progress.add(Traffic::Clients, RemainderState::Staying, detail);
        }
    }
}

/// Whether a drain's scope contains a region.
fn inside(fleet: &Fleet, drain: &Drain, region: RegionIx) -> bool {
    [Scope::Region(region), Scope::Provider(fleet.provider_of(region))].contains(&drain.scope)
}

/// Whether the plan has no weight in the drain's location, and no DNS name has yet to leave it.
pub(crate) fn has_no_weight(fleet: &Fleet, plan: &Plan, pods: &PodView, drain: &Drain) -> bool {
    let splits = plan.splits.iter().filter(|s| drain.moves_class(fleet, pods, s.class));
    let mut weights = splits.flat_map(|split| &split.weights);
    let has_weight = weights.any(|weight| reaches(fleet, plan, drain, weight.region));
    !has_weight && DrainedNames::of(fleet, plan, drain).moving.is_empty()
}

/// Whether weight on a region sends requests to the drain's target.
fn reaches(fleet: &Fleet, plan: &Plan, drain: &Drain, region: RegionIx) -> bool {
    match drain.scope {
        Scope::Endpoint(e) => fleet.endpoints[e.at()].region == region && !plan.excluded_endpoints.contains(&e),
        Scope::Provider(_) | Scope::Region(_) => inside(fleet, drain, region),
        Scope::Edge(_) => false,
    }
}

/// Progress of a drained endpoint. Edges no longer report it, but they end its requests at the `longest` route timeout.
fn endpoint_progress(spent: Millis, grace: Millis, longest: Option<Millis>) -> DrainProgress {
    let mut progress = DrainProgress::new(DrainPhase::Done);
    let limit = longest.map_or(grace, |longest| longest.min(grace));
    if spent < limit {
        let detail =
            format!("requests that were open there have {} s left to finish", (limit.0 - spent.0).div_ceil(1000));
        progress.add(Traffic::Requests, RemainderState::Moving, detail);
    } else if longest.is_none_or(|longest| spent < longest) {
        let detail = "streams that were open there may go on, because proxies do not report a drained endpoint";
        progress.add(Traffic::Requests, RemainderState::Staying, detail.to_owned());
    }
    progress
}

/// Returns a predicate for the published names that a drain covers.
fn drained(fleet: &Fleet, pods: &PodView, drain: &Drain) -> impl Fn(&ClassRegion) -> bool + use<> {
    let regions = (0..fleet.regions.len()).map(RegionIx::from).filter(|r| inside(fleet, drain, *r));
    let regions: BTreeSet<String> = regions.map(|r| fleet.regions[r.at()].name.to_string()).collect();
    let moved = (0..fleet.classes.len()).map(ClassIx::from).filter(|class| drain.moves_class(fleet, pods, *class));
    let classes: BTreeSet<String> = moved.map(|class| fleet.class_name(class)).collect();
    move |(class, region)| regions.contains(region) && classes.contains(class)
}

/// The longest route timeout of the drained services. `None` if a route has no timeout.
fn longest_timeout(fleet: &Fleet, drain: &Drain) -> Option<Millis> {
    let services = fleet.services.iter().enumerate().filter(|(i, _)| drain.service.is_none_or(|s| s.at() == *i));
    let routes: Vec<Millis> = services.flat_map(|(_, s)| &s.routes).map(|r| r.timeout).collect();
    if routes.iter().any(|t| t.0 == 0) { None } else { routes.into_iter().max_by_key(|t| t.0) }
}

/// Progress of a location that edges have not routed to `since` then. Edges of `unreachable` servers cannot be observed.
pub(super) fn emptying(
    observed: &ObservedLoad,
    unreachable: &[String],
    since: Mono,
    now: Mono,
    grace: Millis,
    longest: Option<Millis>,
) -> DrainProgress {
    let may_be_open = |at: Mono| longest.is_none_or(|longest| now.since(at).0 < longest.0);
    let mut by_edge: BTreeMap<&str, u64> = BTreeMap::new();
    for (edge, load) in observed.unlisted.iter().filter(|(_, load)| may_be_open(load.at)) {
        *by_edge.entry(edge.as_str()).or_default() += load.open;
    }
    let open = by_edge.values().copied().fold(observed.open, u64::saturating_add);
    let mut progress = DrainProgress { open: Some(open), ..DrainProgress::new(DrainPhase::Done) };
    if !unreachable.is_empty() {
        let detail =
            format!("unreachable servers, whose edges may still have open streams: {}", unreachable.join(", "));
        progress.add(Traffic::Requests, RemainderState::Unknown, detail);
    }
    if observed.reporting == 0 && by_edge.is_empty() {
        if !observed.silent.is_empty() {
            let detail = "no edge reports its load, so open streams cannot be counted";
            progress.add(Traffic::Requests, RemainderState::Staying, detail.to_owned());
        }
        return progress;
    }
    let stopped: Vec<String> = by_edge.iter().map(|(edge, open)| format!("{edge} ({open} open)")).collect();
    let causes = [
        ("edges that had requests there when they stopped reporting the location:", &stopped),
        ("edges that send no load reports and may still have open streams:", &observed.silent),
        ("edges that have not reported since the weight was removed:", &observed.outdated),
    ];
    let causes = causes.iter().filter(|(_, names)| !names.is_empty());
    let mut details: Vec<String> = causes.map(|(cause, names)| format!("{cause} {}", names.join(", "))).collect();
    if observed.open > 0 {
        details.push("edges report requests or streams that are still open there".to_owned());
    }
    progress.add_open(Traffic::Requests, details, now.since(since), grace);
    if observed.milli_rps > 0 {
        progress.add(Traffic::Requests, RemainderState::Moving, "edges still send new requests there".to_owned());
    }
    progress
}
