//! Health verdicts on endpoints, regions and providers, by quorum of the vantages.
//!
//! Covers voter eligibility, the quorum rule, fast failure and slow recovery, the mass-failure hold, and detecting that
//! all regions of a class are down. It does not set weights: for Unknown verdicts and holds, the planner leaves them
//! unchanged.

mod api;
mod crowd;
mod cut_off;
mod doubt;
mod electorate;
mod evidence;
mod followed;
mod idle;
mod memory;
mod outliers;
mod partition;
mod paths;
mod stirred;
mod tellable;
#[cfg(test)]
mod tests;
mod traffic;

pub use api::{asks_api, duties};
pub use electorate::{PROBE_FROM, PROBE_FROM_ALL, Quorum, assigned, not_eligible};
pub use paths::near;
pub use tellable::{Tellable, tellable};

use crowd::Crowd;
use electorate::{Bench, Count, Finding};
use evidence::Sights;
pub(crate) use memory::PRESUMED_WELL;
pub use memory::REGION_DOWN_PERCENT;
use memory::Step;
use std::collections::BTreeSet;
use stirred::Stirred;
use tidegate_domain::{
    Accused, ApiTrouble, Backends, Blame, ClassIx, CutOff, EndpointHealth, EndpointIx, Fleet, Followed, Health, Mask,
    Mono, Outlier, Partition, PathFailure, ProviderIx, RegionIx, ServiceIx, State, SuspectedPath, Unheard, Verdict,
    View,
};
use traffic::EdgeWord;
pub(crate) use traffic::{ERRORS_MIN, ends as passive_failure_ends};

/// The result of a health evaluation, including the state for the next one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Judgement {
    /// Indexed by endpoint, for [`State::endpoints`].
    pub endpoints: Vec<EndpointHealth>,
    /// Indexed by region: the verdict and when it last changed. A region without endpoints is Healthy.
    pub regions: Vec<(Health, Mono)>,
    /// Indexed by provider: the verdict and when it last changed.
    pub providers: Vec<(Health, Mono)>,
    /// Sorted by endpoint. Holds the Downs within the mass-failure window, with the time each took effect, and pending
    /// Downs (the endpoint is Unknown meanwhile), with the time a quorum first proposed them.
    pub recent_downs: Vec<(EndpointIx, Mono)>,
    /// Cut-off probers, sorted by vantage. Their votes are ignored.
    pub cut_off: Vec<CutOff>,
    /// Regions that are unreachable from one side only, sorted by side and region.
    pub paths: Vec<PathFailure>,
    /// Services that fail passive health checks in a region, sorted by service and region.
    pub blamed: Vec<Blame>,
    /// Individual endpoints that fail passive health checks while their siblings are healthy, sorted by endpoint.
    pub outliers: Vec<Outlier>,
    /// Providers whose API is impaired, sorted by provider. Only safety moves may change anything there.
    pub apis: Vec<ApiTrouble>,
    /// The current gossip partition, if any.
    pub partition: Option<Partition>,
    /// Path failures awaiting confirmation from probers elsewhere, sorted by side and region.
    pub suspected_paths: Vec<SuspectedPath>,
    /// In a large fleet: providers for which fewer than half of the outside vantages are, or recently were, reporting.
    /// Sorted by provider.
    pub unheard: Vec<Unheard>,
    /// Services whose failures followed their traffic to another region, sorted by service and source.
    pub followed: Vec<Followed>,
    /// Providers, regions and endpoints, each in index order. Locations without endpoints have no verdict. Votes are
    /// filled in for providers, regions and endpoints that are not Healthy.
    pub verdicts: Vec<Verdict>,
    /// Services under a mass-failure hold: more than half of their capacity is voted Down and a probe period has
    /// passed, but the votes are still not strong enough. The affected endpoints are Unknown.
    pub doubted: Vec<ServiceIx>,
    /// Classes for which every permitted region with endpoints of the service is Down or Unknown, and at least one is
    /// Down. A region also counts as Down for a class if all of the service's endpoints in it are.
    pub all_down: Vec<ClassIx>,
    /// Classes for which every such region is Unknown after having had a verdict. The weights stay, as always for
    /// Unknown, but an operator must be alerted. Empty after a start, when nothing is known yet.
    pub out_of_sight: Vec<ClassIx>,
    /// By pool index: it has no ready pod and no traffic.
    pub idle: Vec<bool>,
    /// The earliest future time at which evaluating the same observations could give a different result.
    pub wake: Option<Mono>,
}

/// Whether the endpoint is, or is located in, one of these subjects.
pub(crate) fn lies_in(fleet: &Fleet, endpoint: EndpointIx, of: &[Accused]) -> bool {
    let region = fleet.endpoints[endpoint.at()].region;
    of.iter().any(|a| match a {
        Accused::Endpoint(e) => *e == endpoint,
        Accused::Region(r) => *r == region,
        Accused::Provider(p) => fleet.provider_of(region) == *p,
    })
}

impl Judgement {
    /// Rebuilds the last cycle's result from its state, without evidence, mass-failure holds or alarms.
    pub(crate) fn remembered(state: &State) -> Self {
        Self {
            endpoints: state.endpoints.clone(),
            regions: state.regions.clone(),
            providers: state.providers.clone(),
            recent_downs: state.recent_downs.clone(),
            cut_off: state.cut_off.clone(),
            paths: state.paths.clone(),
            blamed: state.blamed.clone(),
            outliers: state.outliers.clone(),
            apis: state.apis.clone(),
            partition: state.partition.clone(),
            suspected_paths: state.suspected_paths.clone(),
            unheard: state.unheard.clone(),
            followed: state.followed.clone(),
            idle: state.pools.iter().map(|p| p.idle).collect(),
            ..Self::default()
        }
    }
    /// Whether the probers have yet to agree on the endpoint for the first time.
    pub(crate) fn is_unjudged(&self, endpoint: usize) -> bool {
        self.endpoints.get(endpoint).is_none_or(memory::never_judged)
    }

    /// The indexes of the endpoints of idle pools.
    pub(crate) fn idle_endpoints(&self, fleet: &Fleet) -> BTreeSet<usize> {
        idle::endpoints(fleet, &self.idle).collect()
    }

    /// Whether the endpoint responds but is ejected because its siblings perform better.
    pub(crate) fn is_left_alone(&self, endpoint: EndpointIx) -> bool {
        let known = self.outliers.binary_search_by_key(&endpoint, |o| o.endpoint);
        let degraded = |e: EndpointIx| self.endpoints.get(e.at()).is_some_and(|h| h.health == Health::Degraded);
        known.is_ok_and(|at| self.outliers[at].stands()) && degraded(endpoint)
    }
    /// Marks these subjects as Down from `now` on, bypassing the mass-failure hold, for what-if queries. The verdicts'
    /// evidence is left unchanged.
    pub(crate) fn without(mut self, fleet: &Fleet, lost_places: &[Accused], now: Mono) -> Self {
        let mut fresh = Vec::new();
        for (e, health) in self.endpoints.iter_mut().enumerate().filter(|(_, h)| h.health != Health::Down) {
            let endpoint = EndpointIx::from(e);
            if lies_in(fleet, endpoint, lost_places) {
                *health = EndpointHealth { health: Health::Down, since: now, well_since: None };
                fresh.push((endpoint, now));
            }
        }
        self.recent_downs.retain(|d| fresh.binary_search_by_key(&d.0, |f| f.0).is_err());
        self.recent_downs.extend(fresh);
        self.recent_downs.sort_unstable();
        let holds = |r: usize| fleet.endpoints.iter().any(|e| e.region.at() == r);
        for r in (0..fleet.regions.len()).filter(|r| holds(*r)) {
            let mut own = self.endpoints.iter().zip(&fleet.endpoints).filter(|(_, e)| e.region.at() == r);
            if own.all(|(h, _)| h.health == Health::Down) && self.regions[r].0 != Health::Down {
                self.regions[r] = (Health::Down, now);
            }
        }
        for (p, provider) in self.providers.iter_mut().enumerate().filter(|(_, p)| p.0 != Health::Down) {
            let regions = (0..fleet.regions.len()).filter(|r| fleet.regions[*r].provider.at() == p && holds(*r));
            if memory::provider_health(regions.map(|r| self.regions[r].0)) == Health::Down {
                *provider = (Health::Down, now);
            }
        }
        (self.all_down, self.out_of_sight) = lost(fleet, &self);
        self
    }
}

/// Evaluates the health of the whole fleet by [`Quorum::RULE`]. Never fails: outages are verdicts, not errors.
///
/// `before` is the state from the last evaluation; entries missing from its lists have never been evaluated. `now` is
/// this process's monotonic clock. The mask and the drains do not decide any verdict, only how much capacity a service
/// would lose by one. Evaluating the same observations again before [`Judgement::wake`], with this result as the state,
/// gives the same result.
///
/// Staying Healthy needs less than a full quorum. If too few voters remain, or have probed a location since they
/// started, it stays Healthy as long as two thirds of those that have, from two providers, see it respond. A response
/// proves that the location is alive however many probers died elsewhere, and the last cloud's regions must not become
/// Unknown when two others have failed. Down, Degraded and recovery always need the full quorum.
#[must_use]
pub fn judge(fleet: &Fleet, mask: &Mask, view: &View, before: &State, now: Mono) -> Judgement {
    judge_by(&Quorum::RULE, fleet, mask, view, before, now)
}

/// Like [`judge`], with a different quorum rule. Used only by tests that show what the real rule prevents.
#[must_use]
pub fn judge_by(rule: &Quorum, fleet: &Fleet, mask: &Mask, view: &View, before: &State, now: Mono) -> Judgement {
    let (mut roll, stale_at) = electorate::roll_call(fleet, view, now);
    let (cut_off, cut_wake) = cut_off::strike(fleet, view, &mut roll, &before.cut_off, now);
    let benches: Vec<Bench<'_>> =
        (0..fleet.regions.len()).map(|r| Bench::of(fleet, RegionIx::from(r), &roll, rule)).collect();
    let endpoints = fleet.endpoints.iter().enumerate();
    let mut counts: Vec<Count> =
        endpoints.map(|(i, e)| benches[e.region.at()].count(EndpointIx::from(i), rule)).collect();
    let idle = idle::pools(fleet, view, before, &counts);
    idle::endpoints(fleet, &idle).for_each(|e| counts[e].idle = true);
    let crowd = Crowd::of(fleet, &roll, &counts, before, now);
    crowd.gate(fleet, &mut counts);

    let (sums, single) = traffic::measured(view, before);
    let (followed, follow_wake) = followed::judge(&sums, before, now);
    let (blamed, blame_wake) = traffic::judge(fleet, &sums, &counts, before, (&followed, now));
    let (outliers, outlier_wake) = outliers::judge(fleet, (&sums, &single), &counts, before, now);
    let blames = traffic::by_endpoint(fleet, (&blamed, &outliers), (&sums, &single));
    let stirred = Stirred::of(fleet, &counts, &blames, before, now);
    let (counts, edges) = (counts.as_slice(), blames.as_slice());
    let ask = Session { fleet, mask, view, before, now, crowd: &crowd, counts, edges, stirred: &stirred, eased: false };
    let mut judged = one_look(&ask);
    // A new verdict can change the result itself, for example when a Down is no longer new. Iterate so that this takes
    // effect now rather than in the next cycle. INVARIANT: evaluating again gives the same result
    // (`repeated_evaluation_changes_nothing`). In the steady state, the first pass is the only one.
    let mut known = (&before.endpoints, &before.regions, &before.providers, &before.recent_downs);
    let mut memory: State;
    for _ in 1..LOOKS_MAX {
        if known == (&judged.endpoints, &judged.regions, &judged.providers, &judged.recent_downs) {
            break;
        }
        memory = State {
            endpoints: judged.endpoints,
            regions: judged.regions,
            providers: judged.providers,
            recent_downs: judged.recent_downs,
            ..State::default()
        };
        judged = one_look(&Session { before: &memory, ..ask });
        known = (&memory.endpoints, &memory.regions, &memory.providers, &memory.recent_downs);
    }
    (judged.cut_off, judged.idle) = (cut_off, idle);
    let sights = Sights::of(fleet, &benches, counts);
    let (paths, suspected, paths_wake) = paths::judge(fleet, &benches, &sights, &crowd, before, (&judged.regions, now));
    let (apis, apis_wake) = api::judge(fleet, view, &roll, before, now);
    (judged.paths, judged.suspected_paths, judged.blamed, judged.apis) = (paths, suspected, blamed, apis);
    let (partition, heal_wake) = partition::judge(fleet, view, before.partition.as_ref(), (&judged.regions, now));
    (judged.partition, judged.unheard, judged.followed, judged.outliers) =
        (partition, crowd.unheard, followed, outliers);
    let wakes = [stale_at, cut_wake, paths_wake, blame_wake, outlier_wake, follow_wake, apis_wake, heal_wake];
    judged.wake = judged.wake.into_iter().chain(wakes.into_iter().flatten()).min();
    judged.verdicts = evidence::verdicts(fleet, &benches, counts, &sights, &judged);
    (judged.all_down, judged.out_of_sight) = lost(fleet, &judged);
    judged
}

/// Maximum passes per evaluation. This was enough for each of 20,000 random test cases to converge.
const LOOKS_MAX: usize = 7;

/// Computes the new health from the vote counts and the previous state. The caller fills in verdicts and all-down.
fn one_look(session: &Session<'_>) -> Judgement {
    let found = look(session);
    debug_assert_eq!(found, look(&Session { stirred: &Stirred::all(session.fleet, session.counts), ..*session }));
    found
}

fn look(session: &Session<'_>) -> Judgement {
    let Session { fleet, before, now, .. } = *session;
    let asked = session.places(|i| session.as_seen(i));
    let doubt = doubt::weigh(session, &asked);
    if let Some(edges) = doubt.eased(session) {
        return look(&Session { edges: &edges, eased: true, ..*session });
    }
    let stands = if doubt.any { session.places(|i| session.beyond_doubt(i, &doubt)) } else { asked.clone() };

    let mut endpoints = before.endpoints.clone();
    endpoints.resize(fleet.endpoints.len(), EndpointHealth::default());
    let pools = fleet.kubernetes.pools.iter().filter_map(|pool| pool.endpoint);
    pools.filter(|e| session.counts[e.at()].idle).for_each(|e| endpoints[e.at()] = EndpointHealth::default());
    session.stirred().for_each(|i| endpoints[i] = session.settle(i, &stands, &doubt));
    let (recent_downs, doubted, doubt_wake) = doubt.remember(session, &asked, &endpoints);
    let regions = session.since(&stands.regions, &before.regions, RegionIx::at);
    let providers = session.since(&stands.providers, &before.providers, |r| fleet.provider_of(r).at());
    let steps = session.stirred().filter_map(|i| session.seen(i).step.wake);
    let wake = steps.chain(doubt_wake).filter(|w| *w > now).min();
    let (verdicts, all_down, out_of_sight) = (Vec::new(), Vec::new(), Vec::new());
    let (cut_off, paths, blamed, apis) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    Judgement {
        endpoints,
        regions,
        providers,
        recent_downs,
        cut_off,
        paths,
        blamed,
        outliers: Vec::new(),
        apis,
        partition: None,
        suspected_paths: Vec::new(),
        followed: Vec::new(),
        unheard: Vec::new(),
        verdicts,
        doubted,
        all_down,
        out_of_sight,
        idle: Vec::new(),
        wake,
    }
}

/// The current evidence about one endpoint.
#[derive(Debug, Clone, Copy)]
struct Seen {
    count: Count,
    /// Its next state, based on its own votes and passive health checks.
    step: Step,
    /// The passive health check signal for its service and region.
    edges: EdgeWord,
}

/// The inputs of one evaluation pass.
struct Session<'a> {
    fleet: &'a Fleet,
    mask: &'a Mask,
    view: &'a View,
    before: &'a State,
    now: Mono,
    crowd: &'a Crowd,
    /// Indexed by endpoint.
    counts: &'a [Count],
    /// Indexed by endpoint.
    edges: &'a [EdgeWord],
    stirred: &'a Stirred,
    /// Some edge signals were lowered from Down to Degraded, because more than half of their service would otherwise be
    /// Down.
    eased: bool,
}

/// The health of regions and providers, by index. A Down provider's regions are Down.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Places {
    regions: Vec<Health>,
    providers: Vec<Health>,
}

impl Seen {
    #[inline(always)]
    fn of(fleet: &Fleet, count: Count, edges: EdgeWord, was: &EndpointHealth, now: Mono) -> Self {
        let finding = traffic::worse(count.outside_region, edges);
        let mut step = memory::step(was, finding, now, fleet.rules.up_after);
        // Probers see it healthy, so it recovers as soon as the passive failure ends.
        if edges.alone && step.health == Health::Degraded && count.outside_region == Finding::Well {
            step.well_since = Some(PRESUMED_WELL);
        }
        Self { count, step, edges }
    }
}

impl Session<'_> {
    fn stirred(&self) -> impl Iterator<Item = usize> {
        self.stirred.endpoints.iter().copied()
    }
    #[inline(always)]
    fn seen(&self, i: usize) -> Seen {
        Seen::of(self.fleet, self.counts[i], self.edges[i], &self.was(i), self.now)
    }
    fn was(&self, i: usize) -> EndpointHealth {
        self.before.endpoints.get(i).copied().unwrap_or_default()
    }
    fn was_down(&self, i: usize) -> bool {
        self.was(i).health == Health::Down
    }
    fn region_of(&self, i: usize) -> RegionIx {
        self.fleet.endpoints[i].region
    }
    fn provider_was_down(&self, p: ProviderIx) -> bool {
        self.before.providers.get(p.at()).is_some_and(|h| h.0 == Health::Down)
    }
    fn region_was_down(&self, r: RegionIx) -> bool {
        self.before.regions.get(r.at()).is_some_and(|h| h.0 == Health::Down)
    }

    /// The health that endpoint `i` contributes to its region and to its provider, before the mass-failure hold.
    fn as_seen(&self, i: usize) -> (Health, Health) {
        let s = self.seen(i);
        // A passive failure concerns one service, so only probe votes can take a region down, even while endpoints that
        // the edges ejected are recovering. A single outlier says nothing about its region.
        let own = match s.step.health {
            Health::Down | Health::Degraded if s.edges.alone => match s.count.outside_region {
                Finding::Well | Finding::Thin => Health::Healthy,
                Finding::Slow => Health::Degraded,
                Finding::Open => Health::Unknown,
                Finding::Down { .. } => Health::Down,
            },
            Health::Down if s.edges.blamed.is_some() && !s.count.outside_region.is_down() => Health::Degraded,
            other => other,
        };
        let holds = self.provider_was_down(self.fleet.provider_of(self.region_of(i)));
        let for_provider = match s.count.outside_provider {
            Finding::Down { .. } => Health::Down,
            // There are too few voters on the provider as a whole, but its regions are known to be healthy.
            Finding::Open | Finding::Thin if own == Health::Healthy => Health::Healthy,
            Finding::Open | Finding::Thin => Health::Unknown,
            // A provider recovers no faster than its endpoints, and recovering endpoints do not take it down.
            Finding::Well | Finding::Slow if own == Health::Down && holds => Health::Down,
            Finding::Well | Finding::Slow if matches!(own, Health::Down | Health::Unknown) => Health::Unknown,
            Finding::Well if own != Health::Degraded => Health::Healthy,
            Finding::Well | Finding::Slow => Health::Degraded,
        };
        (own, for_provider)
    }

    /// Like [`Self::as_seen`], but a new Down counts only once the fleet has reported since it was proposed and, where
    /// it could cause a mass failure, only with a strong vote.
    fn beyond_doubt(&self, i: usize, doubt: &doubt::Doubt) -> (Health, Health) {
        let (own, for_provider) = self.as_seen(i);
        let (r, s) = (self.region_of(i), self.seen(i));
        let p = self.fleet.provider_of(r);
        let ripe = doubt.is_ripe(self, i);
        let admitted = ripe && s.edges.admits_down;
        let keep = |health, at_stake, stood: bool, (finding, spoke): (Finding, bool)| match health {
            Health::Down if at_stake && !(stood && self.was_down(i)) && !(admitted && finding.is_strong()) => {
                Health::Unknown
            }
            Health::Down if !self.was_down(i) && !spoke => Health::Unknown,
            other => other,
        };
        let spoke = self.crowd.spoke_on(self.fleet, r, doubt::asked_since(self, i));
        let (region, provider) = ((s.count.outside_region, spoke.0), (s.count.outside_provider, spoke.1));
        (
            keep(own, doubt.regions[r.at()], self.region_was_down(r), region),
            keep(for_provider, doubt.providers[p.at()], self.provider_was_down(p), provider),
        )
    }

    /// Aggregates the health of regions and providers. `counts` gives each endpoint's contribution to (its region, its
    /// provider).
    fn places(&self, counts: impl Fn(usize) -> (Health, Health)) -> Places {
        let fleet = self.fleet;
        let (mut own, mut for_provider) = (self.stirred.calm.clone(), self.stirred.calm.clone());
        for i in self.stirred() {
            let (e, (a, b)) = (&fleet.endpoints[i], counts(i));
            // The loss of an instance with an eviction notice says nothing about its region.
            if (a, b) != (Health::Healthy, Health::Healthy) && self.view.weighed.is_evicted(i.into()) {
                continue;
            }
            own[e.region.at()].add(e.service, a);
            for_provider[e.region.at()].add(e.service, b);
        }
        let regions_of = |p: usize| {
            let all = fleet.regions.iter().zip(&for_provider);
            all.filter(move |(r, c)| r.provider.at() == p && c.all > 0).map(|(_, c)| c.health())
        };
        let providers: Vec<Health> =
            (0..fleet.providers.len()).map(|p| memory::provider_health(regions_of(p))).collect();
        let regions = fleet.regions.iter().zip(&own).map(|(r, census)| match providers[r.provider.at()] {
            Health::Down if census.all > 0 => Health::Down,
            _ => census.health(),
        });
        Places { regions: regions.collect(), providers }
    }

    /// Whether endpoint `i` is Down by its own votes or by its region's health in `places`, before the mass-failure
    /// hold.
    fn asked_down(&self, i: usize, places: &Places) -> bool {
        let accused = || self.counts[i].outside_region.is_down() || self.edges[i].blamed.is_some() || self.was_down(i);
        places.regions[self.region_of(i).at()] == Health::Down
            || (accused() && self.seen(i).step.health == Health::Down)
    }

    /// The new verdict for endpoint `i`.
    fn settle(&self, i: usize, stands: &Places, doubt: &doubt::Doubt) -> EndpointHealth {
        let (was, seen) = (self.was(i), self.seen(i));
        let mut step = seen.step;
        if step.health == Health::Down && doubt.withholds(self, i) {
            step = memory::step(&was, Finding::Open, self.now, self.fleet.rules.up_after);
        }
        if stands.regions[self.region_of(i).at()] == Health::Down && step.health != Health::Down {
            // Its own votes say healthy, so it skips the recovery delay when its region returns.
            let well = step.health == Health::Healthy && !seen.count.outside_provider.is_down();
            step = Step { health: Health::Down, well_since: well.then_some(PRESUMED_WELL), wake: None };
        }
        let same = was.health == step.health && !memory::unjudged(&was);
        EndpointHealth {
            health: step.health,
            since: if same { was.since } else { self.now },
            well_since: step.well_since,
        }
    }

    /// Pairs each location's health with the time it last changed. `place_of` maps a region to its location.
    fn since(
        &self,
        healths: &[Health],
        before: &[(Health, Mono)],
        place_of: impl Fn(RegionIx) -> usize,
    ) -> Vec<(Health, Mono)> {
        let mut bears = vec![false; healths.len()];
        let calm = self.stirred.calm.iter().enumerate().filter(|(_, calm)| calm.all > 0);
        calm.for_each(|(region, _)| bears[place_of(region.into())] = true);
        let mut judged = bears.clone();
        for i in self.stirred() {
            let place = place_of(self.region_of(i));
            bears[place] = true;
            judged[place] |= !memory::unjudged(&self.was(i));
        }
        let one = |(i, health): (usize, &Health)| match before.get(i) {
            Some((was, since)) if was == health && (judged[i] || !bears[i]) => (*health, *since),
            _ => (*health, self.now),
        };
        healths.iter().enumerate().map(one).collect()
    }
}

/// Classes that have lost every permitted region. Returns those with at least one region Down, and those whose regions
/// are all Unknown but had verdicts before.
pub(crate) fn lost(fleet: &Fleet, judged: &Judgement) -> (Vec<ClassIx>, Vec<ClassIx>) {
    let Judgement { endpoints, regions, .. } = judged;
    let mut found = (Vec::new(), Vec::new());
    if endpoints.iter().all(|e| !matches!(e.health, Health::Down | Health::Unknown)) {
        return found;
    }
    // By backend and region: the number of endpoints in total, Down, Unknown, and ever voted on.
    let width = fleet.regions.len();
    let (backends, idle) = (Backends::of(fleet), judged.idle_endpoints(fleet));
    let mut counts = vec![[0_u32; 4]; backends.count() * width];
    for (i, e, backend) in backends.members(fleet).filter(|(i, ..)| !idle.contains(i)) {
        let (c, h) = (&mut counts[backend * width + e.region.at()], &endpoints[i]);
        c[0] += 1;
        c[1] += u32::from(h.health == Health::Down);
        c[2] += u32::from(h.health == Health::Unknown);
        c[3] += u32::from(!memory::never_judged(h));
    }
    'classes: for class in (0..fleet.classes.len()).map(ClassIx::from) {
        let backend = backends.of_class(class);
        let (mut any_down, mut any_known) = (false, false);
        for r in (0..width).filter(|r| fleet.permits(class, RegionIx::from(*r))) {
            let [all, down, unknown, known] = counts[backend * width + r];
            let is_down = regions[r].0 == Health::Down || (all > 0 && down == all);
            if all > 0 && !is_down && regions[r].0 != Health::Unknown && down + unknown < all {
                continue 'classes;
            }
            any_down |= all > 0 && is_down;
            any_known |= known > 0;
        }
        if any_down {
            found.0.push(class);
        } else if any_known {
            found.1.push(class);
        }
    }
    found
}
