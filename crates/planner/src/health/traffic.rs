//! Passive health checks: evaluates a service in a region from the edges' real requests, regardless of its health
//! check.
//!
//! A passive failure concerns one service and never produces a verdict on a region or provider.

use super::electorate::{Count, Finding};
use super::followed;
use std::collections::BTreeMap;
use tidegate_domain::{
    Blame, Bps, EndpointIx, Fleet, Followed, Health, Millis, Mono, Outlier, PathFrom, RegionIx, ServiceIx, Slowness,
    State, Traffic, View,
};

/// A single edge's report never moves traffic.
const EDGES_MIN: u32 = 2;
/// Minimum number of failed requests. A few failures among few requests are noise.
pub(crate) const ERRORS_MIN: u64 = 5;
/// A region without traffic cannot be seen to recover, so it is retried after this long.
const HOLD: Millis = Millis(60_000);
/// Each relapse doubles [`HOLD`], at most this many times.
const RELAPSES_MAX: u8 = 5;

/// Statistics from all edges by service and region, excluding endpoints that have their own rows.
pub(super) type Sums = BTreeMap<(ServiceIx, RegionIx), Sum>;
/// Statistics from all edges for individual endpoints.
pub(super) type EndpointSums = BTreeMap<EndpointIx, Sum>;

/// Statistics from all edges for one service in one region, or for one endpoint.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sum {
    pub(super) edges: u32,
    erring: u32,
    failing: u32,
    answered: u32,
    slow: u32,
    pub(super) issued: u64,
    pub(super) errors: u64,
    slow_requests: u64,
    slow_took: u64,
    slow_usual: u64,
    /// Most edges of some group see significantly fewer errors than the rest, so the region is not the cause of the
    /// errors.
    spared: bool,
    /// Most edges of some group see it healthy and fast, so it is not slow either.
    contradicted: bool,
}

/// The problem that edges report for a region or endpoint, and how many report it.
pub(super) struct Accusation {
    health: Health,
    against: u32,
    pub(super) slowness: Option<Slowness>,
}

impl Accusation {
    /// Merges this report with the previous failure. Returns `None` if the previous one stays unchanged.
    pub(super) fn renew(
        &self,
        stood: Option<&Blame>,
        (service, region): (ServiceIx, RegionIx),
        sum: &Sum,
        now: Mono,
    ) -> Option<Blame> {
        let mut stood = stood.copied();
        // Slowness does not extend a Down that was caused by errors.
        if let Some(b) = stood.as_mut().filter(|b| self.slowness.is_some() && b.health == Health::Down) {
            if now < b.seen + hold(b) {
                return None;
            }
            b.health = Health::Healthy;
        }
        let (since, relapses, health) = match stood {
            // Keep the worse status until it expires.
            Some(b) if b.health == Health::Down => (b.since, b.relapses, Health::Down),
            Some(b) if b.health == Health::Degraded && self.health == Health::Degraded => {
                (b.since, b.relapses, self.health)
            }
            Some(b) if b.health == Health::Degraded => (now, b.relapses, self.health),
            Some(b) => (now, (b.relapses + 1).min(RELAPSES_MAX), self.health),
            None => (now, 0, self.health),
        };
        let (edges, rate, against, slowness) = (sum.edges, sum.rate(), self.against, self.slowness);
        Some(Blame { service, region, health, since, seen: now, relapses, against, edges, rate, slowness })
    }
}

/// Ages a failure: it ends when it has not been seen for its hold time, and is dropped after twice that. Lowers `wake`
/// to the time of the next change.
pub(super) fn faded(b: Blame, now: Mono, wake: &mut Option<Mono>) -> Option<Blame> {
    let hold = hold(&b);
    let (over, forgotten) = (b.seen + hold, b.seen + Millis(2 * hold.0));
    if now >= forgotten {
        return None;
    }
    let health = if now >= over { Health::Healthy } else { b.health };
    *wake = wake.iter().copied().chain([if now >= over { forgotten } else { over }]).min();
    Some(Blame { health, ..b })
}

impl Sum {
    fn add(&mut self, t: &Traffic) {
        self.edges = self.edges.saturating_add(t.edges);
        self.erring = self.erring.saturating_add(t.erring);
        self.failing = self.failing.saturating_add(t.failing);
        self.answered = self.answered.saturating_add(t.answered);
        self.issued = self.issued.saturating_add(t.issued);
        self.errors = self.errors.saturating_add(t.errors);
        self.slow = self.slow.saturating_add(t.slow);
        self.slow_requests = self.slow_requests.saturating_add(t.slow_requests);
        self.slow_took = self.slow_took.saturating_add(t.slow_took.0);
        self.slow_usual = self.slow_usual.saturating_add(t.slow_usual.0);
        let erring = t.erring.saturating_add(t.failing);
        self.contradicted |= t.edges > 0 && !most(erring.saturating_add(t.slow), t.edges);
    }
    /// Compares one group's edges, which are included in this sum, with all the others. The difference must be
    /// significant, because among many groups a few requests will always succeed somewhere by chance.
    fn hear(&mut self, t: &Traffic) {
        let others = (self.issued.saturating_sub(t.issued), self.errors.saturating_sub(t.errors));
        let well = !most(t.erring.saturating_add(t.failing), t.edges);
        self.spared |= well && Traffic::falls_short((t.issued, t.errors), others);
    }
    pub(super) fn rate(&self) -> Bps {
        Traffic::rate(self.issued, self.errors)
    }
    /// Whether most requests succeed overall, so that it is at worst degraded.
    fn gets_through(&self) -> bool {
        self.edges >= EDGES_MIN && self.rate() < Traffic::FAILING && !self.admits_down()
    }
    /// Whether the edges do not contradict a Down: at most half of those that sent enough requests are currently
    /// succeeding. The rest see failures or have ejected it, or there were no requests.
    pub(super) fn admits_down(&self) -> bool {
        !most(self.answered, self.edges)
    }
    /// Most edges find it slow.
    pub(super) fn is_slow(&self) -> bool {
        most(self.slow, self.edges)
    }
    /// Whether it is healthy enough to take over traffic, by error rate and, if `in_time`, also by latency.
    pub(super) fn is_well(&self, in_time: bool) -> bool {
        self.edges > 0 && self.rate() < Traffic::ERRING && !(in_time && self.is_slow())
    }
    /// The problem that these statistics show on their own, if any. Slowness never makes anything Down.
    pub(super) fn against(&self) -> Option<Accusation> {
        let enough = self.errors >= ERRORS_MIN;
        let all = self.erring.saturating_add(self.failing);
        let complaining = self.slow.saturating_add(if enough { all } else { 0 });
        let fails = |health, against| Some(Accusation { health, against, slowness: None });
        if self.edges < EDGES_MIN {
            None
        } else if enough && !self.spared && most(self.failing, self.edges) && self.rate() >= Traffic::FAILING {
            fails(Health::Down, self.failing)
        } else if enough && !self.spared && most(all, self.edges) && self.rate() >= Traffic::ERRING {
            fails(Health::Degraded, all)
        } else if self.slow > 0 && !self.contradicted && most(complaining, self.edges) {
            Some(Accusation { health: Health::Degraded, against: self.slow, slowness: Some(self.slowness()) })
        } else {
            None
        }
    }
    fn slowness(&self) -> Slowness {
        let requests = self.slow_requests.max(1);
        Slowness { took: Millis(self.slow_took / requests), usual: Millis(self.slow_usual.div_ceil(requests)) }
    }
}

/// How long a failure stays active after edges last observed it.
pub(super) fn hold(b: &Blame) -> Millis {
    Millis(HOLD.0 << b.relapses.min(RELAPSES_MAX))
}

/// When a failure ends, unless edges observe it again.
pub(crate) fn ends(b: &Blame) -> Mono {
    b.seen + hold(b)
}

fn most(n: u32, of: u32) -> bool {
    u64::from(n) * 2 > u64::from(of)
}

/// Aggregates edge statistics by region and by endpoint. Skips groups with a failed or suspected path to the region,
/// since their errors say nothing about the region itself.
pub(super) fn measured(view: &View, before: &State) -> (Sums, EndpointSums) {
    let lost = |t: &Traffic| {
        let here = (PathFrom::Group(t.group), t.region);
        before.paths.iter().any(|p| (p.from, p.to) == here)
            || before.suspected_paths.iter().any(|p| (p.from, p.to) == here)
    };
    let places = view.traffic.iter().map(|t| ((t.service, t.region), t));
    let endpoints = view.endpoints.iter().map(|of| (of.endpoint, &of.traffic));
    (summed(places.filter(|(_, t)| !lost(t))), summed(endpoints.filter(|(_, t)| !lost(t))))
}

/// Sums all groups for each key, and notes whether any group contradicts the rest.
fn summed<'a, K: Ord>(rows: impl Iterator<Item = (K, &'a Traffic)> + Clone) -> BTreeMap<K, Sum> {
    let mut sums: BTreeMap<K, Sum> = BTreeMap::new();
    rows.clone().for_each(|(of, t)| sums.entry(of).or_default().add(t));
    for (of, t) in rows {
        if let Some(sum) = sums.get_mut(&of) {
            sum.hear(t);
        }
    }
    sums
}

/// Returns the current passive failures, and the next time at which they could change without new input.
///
/// INVARIANT: a new failure needs at least two edges and most of those that sent enough requests, no client group with
/// significantly better results, and a healthy sibling region (`tests/traffic.rs`, `passive_failure_requires_all_conditions`).
pub(super) fn judge(
    fleet: &Fleet,
    sums: &Sums,
    counts: &[Count],
    before: &State,
    (followed, now): (&[Followed], Mono),
) -> (Vec<Blame>, Option<Mono>) {
    let (received, before) = (&before.received, &before.blamed);
    let mut found: BTreeMap<(ServiceIx, RegionIx), Blame> =
        before.iter().map(|b| ((b.service, b.region), *b)).collect();
    // If probers see it failing, they will see it recover too, so it need not wait out the hold time.
    let through = |place: &(ServiceIx, RegionIx)| sums.get(place).is_some_and(Sum::gets_through);
    found.retain(|place, _| !is_seen_down(fleet, counts, *place, through(place)));
    for ((service, region), sum) in sums {
        let key = (*service, *region);
        let Some(accusation) = sum.against() else { continue };
        let stands = before.iter().any(|b| (b.service, b.region) == key && b.health != Health::Healthy);
        if is_seen_down(fleet, counts, key, sum.gets_through())
            || (!stands && followed::excuses(followed, received, key, accusation.health, now))
            || !has_well_sibling(fleet, counts, sums, before, key, accusation.slowness.is_some())
        {
            continue;
        }
        if let Some(blame) = accusation.renew(found.get(&key), key, sum, now) {
            found.insert(key, blame);
        }
    }
    // If the requests fail wherever they go, the original region is no worse than the others and may get its share
    // back.
    for b in found.values_mut().filter(|b| b.health == Health::Degraded) {
        if followed.iter().any(|f| (f.service, f.from) == (b.service, b.region)) {
            b.health = Health::Healthy;
        }
    }
    let mut wake = None;
    let kept = found.into_values().filter_map(|b| faded(b, now, &mut wake)).collect();
    (kept, wake)
}

/// Whether a quorum of probers sees every endpoint of the service in the region failing. If requests are getting
/// through, the vote must be strong. With two clouds down, only the voters outside the provider may form such a quorum.
fn is_seen_down(fleet: &Fleet, counts: &[Count], (service, region): (ServiceIx, RegionIx), through: bool) -> bool {
    let all = fleet.endpoints.iter().zip(counts);
    let mut own = all.filter(|(e, c)| (e.service, e.region) == (service, region) && !c.idle).peekable();
    own.peek().is_some()
        && own.all(|(_, c)| {
            let found = [c.outside_region, c.outside_provider];
            if through { found.iter().any(|f| f.is_strong()) } else { found.iter().any(|f| f.is_down()) }
        })
}

/// Whether the service is healthy in another region according to the edges (and not slow, if `in_time`). If they
/// measured no other region, one that probers see healthy and that has no passive failure counts. If every measured
/// region has errors, the service or its requests are the cause, and moving would not help.
fn has_well_sibling(
    fleet: &Fleet,
    counts: &[Count],
    sums: &Sums,
    before: &[Blame],
    (service, region): (ServiceIx, RegionIx),
    in_time: bool,
) -> bool {
    let mut others = sums.iter().filter(|((s, r), _)| *s == service && *r != region).peekable();
    if others.peek().is_some() {
        return others.any(|(_, sum)| sum.is_well(in_time));
    }
    let blamed = |r: RegionIx| before.iter().any(|b| (b.service, b.region) == (service, r));
    let seen_well = |(e, c): (&tidegate_domain::Endpoint, &Count)| {
        let elsewhere = e.service == service && e.region != region && !blamed(e.region);
        elsewhere && matches!(c.outside_region, Finding::Well)
    };
    fleet.endpoints.iter().zip(counts).any(seen_well)
}

/// The passive health check signal for one endpoint, or for its service and region.
#[derive(Debug, Clone, Copy)]
pub(super) struct EdgeWord {
    /// The status of its passive failure: Healthy if one has ended, `None` if none is stored.
    pub(super) blamed: Option<Health>,
    /// The failure concerns only this endpoint, not its region.
    pub(super) alone: bool,
    /// Requests are getting through, so it is at worst degraded.
    through: bool,
    /// The edges do not contradict a Down.
    pub(super) admits_down: bool,
}

impl EdgeWord {
    const NONE: Self = Self { blamed: None, alone: false, through: false, admits_down: true };
    /// Lowers Down to Degraded, for when it would be part of a mass failure, so that traffic leaves in steps. Returns
    /// `None` if nothing changes.
    pub(super) fn eased(self) -> Option<Self> {
        (self.blamed == Some(Health::Down)).then_some(Self { blamed: Some(Health::Degraded), through: true, ..self })
    }
}

/// The signal for each endpoint, by index.
pub(super) fn by_endpoint(
    fleet: &Fleet,
    (blamed, outliers): (&[Blame], &[Outlier]),
    (sums, single): (&Sums, &EndpointSums),
) -> Vec<EdgeWord> {
    if blamed.is_empty() && outliers.is_empty() && sums.is_empty() && single.is_empty() {
        return vec![EdgeWord::NONE; fleet.endpoints.len()];
    }
    let of: BTreeMap<(ServiceIx, RegionIx), Health> =
        blamed.iter().map(|b| ((b.service, b.region), b.health)).collect();
    let word = |e: &tidegate_domain::Endpoint| {
        let (place, sum) = ((e.service, e.region), sums.get(&(e.service, e.region)));
        EdgeWord {
            blamed: of.get(&place).copied(),
            alone: false,
            through: sum.is_some_and(Sum::gets_through),
            admits_down: sum.is_none_or(Sum::admits_down),
        }
    };
    let mut words: Vec<EdgeWord> = fleet.endpoints.iter().map(word).collect();
    for (endpoint, sum) in single {
        if let Some(word) = words.get_mut(endpoint.at()) {
            (word.through, word.admits_down) = (sum.gets_through(), sum.admits_down());
        }
    }
    for Outlier { endpoint, blame } in outliers {
        let Some(word) = words.get_mut(endpoint.at()) else { continue };
        // A region's failure applies to all of its endpoints.
        if !matches!(word.blamed, Some(Health::Degraded | Health::Down)) {
            (word.blamed, word.alone) = (Some(blame.health), true);
        }
    }
    words
}

/// The worse of the vote outcome and the passive signal. A passive Down is never strong, because a mass failure also
/// needs the probers. When some requests fail at random and most succeed, the probers' votes are random too and are
/// treated as Slow; otherwise a region with one third errors would flap between Down and Unknown.
pub(super) fn worse(finding: Finding, edges: EdgeWord) -> Finding {
    match (edges.blamed, finding) {
        (Some(Health::Degraded), Finding::Down { strong: false } | Finding::Open) if edges.through => Finding::Slow,
        (None | Some(Health::Healthy | Health::Unknown), _) | (Some(_), Finding::Down { .. }) => finding,
        (Some(Health::Down), _) => Finding::Down { strong: false },
        (Some(Health::Degraded), Finding::Well | Finding::Thin | Finding::Slow) => Finding::Slow,
        (Some(Health::Degraded), Finding::Open) => Finding::Open,
    }
}
