//! Checks that the users who leave one edge arrive at another.
//!
//! A user who is locked out reaches no proxy, so no error is ever counted. Only the sum of the edges' rates falls. That
//! sum does not depend on when caches expire, or on how many users share a resolver, as each edge's own rate does.
//!
//! After each step, the sum is compared with the minute before. Users are missing if:
//!
//! - it has fallen by ten requests, and by four standard deviations, over 4, 10 or 30 s (three, while a drill's
//!   receivers get nothing); and
//! - the fall matches the load that left the source.
//!
//! A fall that chance may still explain delays the next step for up to two minutes.
//!
//! Missing users end a drill. Any other move is reported as a [`Lockout`], which the planner undoes and keeps in the plan.
//!
//! The hold has these limits:
//!
//! - With little traffic, steps that are smaller or quicker than the defaults may hold only at the second.
//! - A real fall in demand during a step can look like missing users. Two minutes after the return, the lockout is
//!   refuted if a quarter of the receivers' own users left too, or if some users did arrive and the return brought none
//!   back. The move then starts again. A later change of demand refutes nothing, because demand drifts all day.
//! - Only the servers' memory has the rates for that. If all of them restart, the hold waits for an operator.

use crate::observe::edge_rates::{NameRates, RateHistory};
use crate::protocol::input::Now;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Bps, DnsName, DnsNameIx, Drain, EdgeIx, EdgeShare, EdgeStatus, Fleet, Lockout, MilliRps, Millis, Mono, NamePlan,
    Plan, UnreachedEdge, Wall,
};

/// The seconds before a move with which it is compared.
const BASELINE: usize = 60;
/// A short window finds a large loss soon, and a long one finds a small loss.
const WINDOWS: [usize; 3] = [4, 10, 30];
/// A fall must exceed chance by this many standard deviations.
const DEVIATIONS: f64 = 4.0;
/// Or by this many during a drill whose receivers have had no request at all.
const SILENT_DEVIATIONS: f64 = 3.0;
/// A fall of this many raises no alarm, but delays the next step until more requests decide it.
const DOUBTFUL_DEVIATIONS: f64 = 1.5;
/// Fewer requests than this show nothing.
const REQUESTS_MIN: f64 = 10.0;
/// This many show that a name has users at an edge.
const SIGHTINGS_MIN: f64 = 3.0;
/// A move is watched for this long after its clients should have followed. An older baseline says little.
const WATCH_TIME: Millis = Millis(120_000);
/// A drill that has moved its users ends if no more than this part of them remains.
const COLLAPSE: f64 = 0.25;
/// Demand has fallen if the receivers keep no more than this part of their own requests.
const LOWER_DEMAND: f64 = 0.75;

/// A fall of a name's requests, which began when it was led to other edges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingUsers {
    pub name: String,
    /// The client groups at which they should have arrived.
    pub receivers: Vec<String>,
    pub before_milli_rps: u64,
    pub after_milli_rps: u64,
}

impl MissingUsers {
    fn of(fleet: &Fleet, lockout: &Lockout) -> Self {
        let group = |share: &EdgeShare| fleet.ingress.edges[share.edge.at()].group.to_string();
        Self {
            name: fleet.ingress.names[lockout.name.at()].name.clone(),
            receivers: lockout.receivers.iter().map(group).collect(),
            before_milli_rps: lockout.before.0,
            after_milli_rps: lockout.after.0,
        }
    }
}

impl std::fmt::Display for MissingUsers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let before = self.before_milli_rps as f64 / 1_000.0;
        let after = self.after_milli_rps as f64 / 1_000.0;
        write!(f, "users of {} do not arrive at {}: ", self.name, self.receivers.join(" or "))?;
        write!(f, "its edges served {before:.1} requests per second before, and {after:.1} after")
    }
}

/// The steps of a name in one direction whose users have not been seen to arrive.
#[derive(Debug)]
struct Move {
    sources: BTreeSet<EdgeIx>,
    receivers: BTreeSet<EdgeIx>,
    /// The name's edges before the first step.
    earlier: Vec<EdgeShare>,
    /// The share that has moved, from 0 to 1.
    moved: f64,
    baseline: Vec<NameRates>,
    /// Samples since the first step.
    age: usize,
    /// When the clients should have followed the last step.
    due: Mono,
    /// Requests have fallen, although chance may still explain it.
    is_doubtful: bool,
    /// The receivers' own users left while the move was watched. The step cannot have caused that.
    has_demand_fallen: bool,
    /// The receivers have had more requests than before, so they admit at least some of the users.
    has_gained: bool,
}

/// Whether the plan has a lockout for a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Hold {
    #[default]
    Absent,
    Active,
    /// It has one, but the requests have shown that demand had fallen.
    Refuted,
}

/// How the requests at a move's receivers differ from the baseline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Demand {
    Lower,
    /// All of the name's requests are back, and the receivers have gained.
    Recovered,
    Unclear,
}

/// A drill's wait for a name's users. It needs them to be seen, because too few or too uneven requests show no fall.
#[derive(Debug)]
struct DrillWait {
    drill: u64,
    receivers: BTreeSet<EdgeIx>,
    /// The rate that the receivers must reach. `None` once they have, or if there was nothing to move.
    awaited_rps: Option<f64>,
}

impl DrillWait {
    fn new(fleet: &Fleet, drill: &Drain, name: DnsNameIx, history: &[NameRates]) -> Self {
        let (sources, receivers) =
            fleet.ingress.names[name.at()].edges().partition(|edge| drill.covers_edge(fleet, name, *edge));
        let leaving = mean_at(history, &sources);
        let has_users = leaving * history.len() as f64 >= SIGHTINGS_MIN;
        Self {
            drill: drill.id,
            awaited_rps: has_users.then(|| mean_at(history, &receivers) + leaving * 0.6),
            receivers,
        }
    }

    fn update(&mut self, history: &[NameRates]) {
        let windows = WINDOWS.into_iter().chain([history.len()]).filter_map(|seconds| history.get(..seconds));
        for recent in windows {
            let rps = mean_at(recent, &self.receivers);
            self.awaited_rps.take_if(|awaited| rps >= *awaited && rps * recent.len() as f64 >= SIGHTINGS_MIN);
        }
    }
}

#[derive(Debug, Default)]
struct WatchedName {
    shares: Vec<EdgeShare>,
    moving: Option<Move>,
    missing: Option<MissingUsers>,
    /// When the users of `moving` were found missing.
    missing_since: Wall,
    hold: Hold,
    drill_wait: Option<DrillWait>,
    /// The last move whose users were missing. Its fall must not count as usual in the baseline of a second attempt.
    failed: Option<Move>,
    /// When the clients should have followed each edge's last gain. Its rate from before that is no baseline.
    gained_by: BTreeMap<EdgeIx, Mono>,
}

/// Every server watches, so a new leader holds the same steps.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    names: BTreeMap<String, WatchedName>,
}

impl Arrivals {
    /// Keeps the moves, unless the edges have other indexes in `new`.
    pub(crate) fn reindex(&mut self, old: &Fleet, new: &Fleet) {
        let has_same_edges =
            old.ingress.edges.iter().map(|edge| &edge.group).eq(new.ingress.edges.iter().map(|edge| &edge.group));
        self.names.retain(|name, _| has_same_edges && new.ingress.name(name).is_some());
    }

    /// Call this once for each sample.
    pub(crate) fn update(&mut self, fleet: &Fleet, plan: &Plan, drill: Option<&Drain>, rates: &RateHistory, now: Now) {
        for planned in &plan.dns.names {
            let name = &fleet.ingress.names[planned.name.at()];
            let watched = self.names.entry(name.name.clone()).or_default();
            watched.follow_hold(plan.dns.lockout(planned.name).is_some());
            watched.follow_plan(planned, || rates.of_name(fleet, name), now.mono, now.mono + name.follow_time());
            let drill = drill.filter(|drill| name.edges().any(|edge| drill.covers_edge(fleet, planned.name, edge)));
            watched.drill_wait.take_if(|wait| drill.is_none_or(|drill| drill.id != wait.drill));
            if let Some(drill) = drill {
                let history = rates.of_name(fleet, name);
                watched
                    .drill_wait
                    .get_or_insert_with(|| DrillWait::new(fleet, drill, planned.name, &history))
                    .update(&history);
            }
            if watched.moving.is_some() {
                watched.check_move(fleet, name, &rates.of_name(fleet, name), now);
            } else if drill.is_some() {
                watched.check_drill(fleet, name, planned, &rates.of_name(fleet, name));
            } else {
                watched.missing = None;
            }
        }
    }

    /// The lockouts that `plan` holds, and the other falls that this server sees. Sorted by name.
    pub(crate) fn missing(&self, fleet: &Fleet, plan: Option<&Plan>) -> Vec<MissingUsers> {
        let held = plan.into_iter().flat_map(|plan| &plan.dns.lockouts);
        let mut all: Vec<MissingUsers> = held.map(|lockout| MissingUsers::of(fleet, lockout)).collect();
        all.extend(self.names.values().filter_map(|name| name.missing.clone()));
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all.dedup_by(|a, b| a.name == b.name);
        all
    }

    /// The moves that the planner has yet to undo.
    pub(crate) fn lockouts(&self, fleet: &Fleet) -> Vec<Lockout> {
        self.names.iter().filter_map(|(name, watched)| watched.lockout(fleet.ingress.name(name)?)).collect()
    }

    pub(crate) fn refuted_lockouts(&self, fleet: &Fleet) -> Vec<DnsNameIx> {
        let refuted = self.names.iter().filter(|(_, watched)| watched.hold == Hold::Refuted);
        refuted.filter_map(|(name, _)| fleet.ingress.name(name)).collect()
    }

    /// The names whose users the running drill has not seen at other edges.
    pub(crate) fn awaited_names(&self) -> Vec<String> {
        let is_awaited =
            |watched: &WatchedName| watched.drill_wait.as_ref().is_some_and(|wait| wait.awaited_rps.is_some());
        self.names.iter().filter(|(_, watched)| is_awaited(watched)).map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn unreached(&self, fleet: &Fleet) -> Vec<UnreachedEdge> {
        let mut all = Vec::new();
        for (name, watched) in &self.names {
            let Some(name) = fleet.ingress.name(name) else { continue };
            if let Some(moving) = &watched.moving
                && (moving.is_doubtful || watched.missing.is_some())
            {
                all.extend(moving.receivers.iter().map(|&edge| UnreachedEdge { name, edge }));
            }
        }
        all
    }
}

impl WatchedName {
    fn lockout(&self, name: DnsNameIx) -> Option<Lockout> {
        // A drill returns its users by ending.
        if self.hold != Hold::Absent || self.drill_wait.is_some() {
            return None;
        }
        let moving = self.moving.as_ref()?;
        let missing = self.missing.as_ref()?;
        Some(Lockout {
            name,
            sources: moving.earlier_shares(&moving.sources),
            receivers: moving.earlier_shares(&moving.receivers),
            at: self.missing_since,
            before: MilliRps(missing.before_milli_rps),
            after: MilliRps(missing.after_milli_rps),
        })
    }

    fn follow_hold(&mut self, is_held: bool) {
        if is_held && self.hold == Hold::Absent {
            self.hold = Hold::Active;
        } else if !is_held && self.hold != Hold::Absent {
            self.hold = Hold::Absent;
            self.missing = None;
            self.failed = self.moving.take();
        }
    }

    fn follow_plan(&mut self, planned: &NamePlan, history: impl Fn() -> Vec<NameRates>, now: Mono, due: Mono) {
        let mut step = Move {
            sources: BTreeSet::new(),
            receivers: BTreeSet::new(),
            earlier: std::mem::replace(&mut self.shares, planned.edges.clone()),
            moved: 0.0,
            baseline: Vec::new(),
            age: 0,
            is_doubtful: false,
            has_demand_fallen: false,
            has_gained: false,
            due,
        };
        let mut is_forced = false;
        for share in &planned.edges {
            let before = step.earlier.iter().find(|old| old.edge == share.edge).map_or(share.share, |old| old.share);
            if share.share < before {
                step.sources.insert(share.edge);
                step.moved += f64::from(before.get() - share.share.get()) / 10_000.0;
                is_forced |= !matches!(share.status, EdgeStatus::Usable | EdgeStatus::Drained);
            } else if share.share > before {
                step.receivers.insert(share.edge);
                self.gained_by.insert(share.edge, due);
            }
        }
        if step.sources.is_empty() || step.receivers.is_empty() {
            return;
        }
        if self.hold != Hold::Absent {
            // The return is no move of its own. It shows whether the held one caused the fall.
            if let Some(moving) = &mut self.moving {
                moving.due = due;
            }
            return;
        }
        match &mut self.moving {
            Some(moving) if !is_forced && moving.sources == step.sources && moving.age < BASELINE => {
                moving.receivers.extend(step.receivers);
                moving.moved += step.moved;
                moving.due = due;
            }
            _ => {
                if self.missing.take().is_some() {
                    self.failed = self.moving.take().map(|moving| Move { due, ..moving });
                }
                let first_attempt = self
                    .failed
                    .as_ref()
                    .filter(|failed| failed.sources == step.sources && due < failed.due + WATCH_TIME);
                step.baseline = first_attempt
                    .map_or_else(|| self.steady_baseline(&step, &history(), now), |failed| failed.baseline.clone());
                // Requests fall during an outage anyway, and nothing could hold that move.
                self.moving = (!is_forced).then_some(step);
            }
        }
    }

    fn steady_baseline(&self, step: &Move, history: &[NameRates], now: Mono) -> Vec<NameRates> {
        let mut samples = baseline(history);
        if let Some(since) = step.sources.iter().filter_map(|edge| self.gained_by.get(edge)).max() {
            samples.truncate(WINDOWS[0].max((now.since(*since).0 / 1_000) as usize));
        }
        samples
    }

    fn check_move(&mut self, fleet: &Fleet, name: &DnsName, history: &[NameRates], now: Now) {
        let Some(moving) = &mut self.moving else { return };
        moving.age += 1;
        let since = &history[..moving.age.min(history.len())];
        let is_over = now.mono > moving.due + WATCH_TIME;
        let demand = moving.demand(since);
        moving.has_demand_fallen |= !is_over && demand == Demand::Lower;
        moving.has_gained |= moving.receivers_gain(since);
        // Clients that keep their connections never follow a step, so the receivers may never get their share. A hold
        // that a fall in demand caused would then last for ever.
        let was_demand = moving.has_demand_fallen && demand != Demand::Unclear;
        if self.hold != Hold::Absent {
            if is_over {
                let was_harmless = self.missing.as_ref().is_some_and(|missing| moving.was_harmless(since, missing));
                if was_demand || was_harmless {
                    self.hold = Hold::Refuted;
                }
                self.moving = None;
                self.missing = None;
            }
            return;
        }
        // A drill finds a lockout sooner by its next step, and then returns.
        moving.is_doubtful = self.drill_wait.is_none() && !is_over && moving.may_have_lost_users(since);
        let is_silent = self.drill_wait.is_some() && mean_at(since, &moving.receivers) <= 0.0;
        let mut falls = falls(&moving.baseline, since, if is_silent { SILENT_DEVIATIONS } else { DEVIATIONS });
        if !is_over && let Some(recent) = falls.find(|recent| moving.explains(recent)) {
            if self.missing.is_none() {
                self.missing = Some(missing_users(fleet, name, &moving.receivers, &moving.baseline, recent));
                self.missing_since = now.wall;
            }
            return;
        }
        drop(falls);
        // Requests also recover when a shared resolver happens to draw the old edge, so only arrivals end a hold.
        let has_arrived = now.mono >= moving.due && moving.has_arrived(since, is_over);
        if has_arrived || (is_over && (self.missing.is_none() || was_demand)) {
            self.moving = None;
            self.missing = None;
        }
    }

    /// Finds a way in that closes while the drill holds.
    fn check_drill(&mut self, fleet: &Fleet, name: &DnsName, planned: &NamePlan, history: &[NameRates]) {
        let (since, earlier) = history.split_at(WINDOWS[1].min(history.len()));
        let before = baseline(earlier);
        let collapse = falls(&before, since, DEVIATIONS).find(|recent| total(recent) <= total(&before) * COLLAPSE);
        let in_use = planned.edges.iter().filter(|share| share.share > Bps::ZERO).map(|share| share.edge).collect();
        self.missing = collapse.map(|recent| missing_users(fleet, name, &in_use, &before, recent));
    }
}

impl Move {
    fn earlier_shares(&self, edges: &BTreeSet<EdgeIx>) -> Vec<EdgeShare> {
        self.earlier.iter().filter(|share| edges.contains(&share.edge)).copied().collect()
    }

    /// Whether the receivers have more requests than in the baseline, and more than chance explains.
    fn receivers_gain(&self, since: &[NameRates]) -> bool {
        let earlier = mean_at(&self.baseline, &self.receivers);
        WINDOWS.iter().filter_map(|seconds| since.get(..*seconds)).any(|recent| {
            let gain = mean_at(recent, &self.receivers) - earlier;
            let variance = earlier * (1.0 / recent.len() as f64 + 1.0 / self.baseline.len() as f64);
            gain > DEVIATIONS * variance.sqrt() && gain * recent.len() as f64 >= REQUESTS_MIN
        })
    }

    /// Whether the receivers admitted users, and most of the `missing` ones stayed away although the move was undone.
    /// The second alone proves nothing, because users who are locked out may give up.
    fn was_harmless(&self, since: &[NameRates], missing: &MissingUsers) -> bool {
        let Some(recent) = since.get(..WINDOWS[2]) else { return false };
        let halfway = missing.before_milli_rps.midpoint(missing.after_milli_rps) as f64 / 1_000.0;
        self.has_gained && total(recent) <= halfway && has_fallen(&self.baseline, recent, DEVIATIONS)
    }

    fn may_have_lost_users(&self, since: &[NameRates]) -> bool {
        let recent = &since[..WINDOWS[2].min(since.len())];
        let missing = total(&self.baseline) - total(recent);
        // No wait could settle a doubt about so few requests.
        let had_users = total(&self.baseline) * self.baseline.len() as f64 >= REQUESTS_MIN;
        had_users && missing > DOUBTFUL_DEVIATIONS * deviation(&self.baseline, recent) && self.explains(recent)
    }

    /// Whether the requests that are missing are those that left the sources: nearly all of them, or a large part.
    fn explains(&self, recent: &[NameRates]) -> bool {
        let before = total(&self.baseline);
        let missing = before - total(recent);
        let left = mean_at(&self.baseline, &self.sources) - mean_at(recent, &self.sources);
        let is_nearly_all = missing >= left * 0.75 && missing >= before * 0.04;
        let is_large_part = missing >= left / 3.0 && missing >= before * 0.25;
        self.is_measured(recent) && left > 0.0 && (is_nearly_all || is_large_part)
    }

    /// A lost load report would look like a second without users.
    fn is_measured(&self, samples: &[NameRates]) -> bool {
        samples.iter().all(|sample| self.receivers.iter().all(|edge| sample.contains_key(edge)))
    }

    fn demand(&self, since: &[NameRates]) -> Demand {
        let Some(recent) = since.get(..WINDOWS[2]) else { return Demand::Unclear };
        let earlier = mean_at(&self.baseline, &self.receivers);
        let current = mean_at(recent, &self.receivers);
        let variance = earlier.max(current) * (1.0 / recent.len() as f64 + 1.0 / self.baseline.len() as f64);
        let may_be_chance = (current - earlier).abs() <= DEVIATIONS * variance.sqrt();
        if may_be_chance || !self.is_measured(recent) {
            return Demand::Unclear;
        }
        let before = total(&self.baseline);
        if current > earlier && total(recent) >= before - deviation(&self.baseline, recent) {
            return Demand::Recovered;
        }
        // A receiver that has closed loses its users faster than the other edges do.
        let keeps_its_part = current / total(recent).max(f64::MIN_POSITIVE) >= 0.75 * earlier / before;
        if keeps_its_part && current <= earlier * LOWER_DEMAND { Demand::Lower } else { Demand::Unclear }
    }

    /// Whether the receivers have most of the share that they were given. Once the baseline `is_old`, that is measured
    /// against the present traffic.
    fn has_arrived(&self, since: &[NameRates], is_old: bool) -> bool {
        let before = total(&self.baseline);
        let earlier_part = mean_at(&self.baseline, &self.receivers) / before.max(f64::MIN_POSITIVE);
        let expected_part = (earlier_part + self.moved * 0.75).min(0.9);
        WINDOWS.iter().filter_map(|seconds| since.get(..*seconds)).any(|recent| {
            let arriving = mean_at(recent, &self.receivers);
            let whole = if is_old { total(recent) } else { before.max(total(recent)) };
            let is_intact = total(recent) >= whole * (1.0 - self.moved / 4.0);
            is_intact && arriving >= whole * expected_part && arriving * recent.len() as f64 >= REQUESTS_MIN
        })
    }
}

fn missing_users(
    fleet: &Fleet,
    name: &DnsName,
    receivers: &BTreeSet<EdgeIx>,
    before: &[NameRates],
    after: &[NameRates],
) -> MissingUsers {
    MissingUsers {
        name: name.name.clone(),
        receivers: receivers.iter().map(|edge| fleet.ingress.edges[edge.at()].group.to_string()).collect(),
        before_milli_rps: (total(before) * 1_000.0) as u64,
        after_milli_rps: (total(after) * 1_000.0) as u64,
    }
}

fn sum(sample: &NameRates) -> f64 {
    sample.values().sum()
}

/// The mean rate at all edges together.
fn total(samples: &[NameRates]) -> f64 {
    samples.iter().map(sum).sum::<f64>() / samples.len().max(1) as f64
}

fn mean_at(samples: &[NameRates], edges: &BTreeSet<EdgeIx>) -> f64 {
    let rates = samples.iter().flat_map(|sample| edges.iter().filter_map(|edge| sample.get(edge)));
    rates.sum::<f64>() / samples.len().max(1) as f64
}

/// The latest samples, without those up to the second in which traffic began.
fn baseline(history: &[NameRates]) -> Vec<NameRates> {
    let latest = &history[..BASELINE.min(history.len())];
    let began = latest.iter().rposition(|sample| sum(sample) > 0.0).unwrap_or(0);
    latest[..began].to_vec()
}

/// The latest windows of `since` in which the rate is lower than chance explains.
fn falls<'a>(
    baseline: &'a [NameRates],
    since: &'a [NameRates],
    deviations: f64,
) -> impl Iterator<Item = &'a [NameRates]> {
    WINDOWS
        .iter()
        .filter_map(|seconds| since.get(..*seconds))
        .filter(move |recent| has_fallen(baseline, recent, deviations))
}

fn has_fallen(baseline: &[NameRates], recent: &[NameRates], deviations: f64) -> bool {
    let Some(last) = baseline.first() else { return false };
    // A lost load report is not a lost user.
    if !recent.iter().all(|sample| last.keys().all(|edge| sample.contains_key(edge))) {
        return false;
    }
    // Traffic that comes in bursts has been this low before.
    if baseline.windows(recent.len()).any(|earlier| total(earlier) <= total(recent)) {
        return false;
    }
    // The median ignores a stall of a second or two.
    let mut sorted: Vec<f64> = recent.iter().map(sum).collect();
    sorted.sort_by(f64::total_cmp);
    let missing = total(baseline) - total(recent).max(sorted[sorted.len() / 2]);
    missing > deviations * deviation(baseline, recent) && missing * recent.len() as f64 >= REQUESTS_MIN
}

/// The standard deviation of the difference between the two mean rates.
fn deviation(baseline: &[NameRates], recent: &[NameRates]) -> f64 {
    (variance(baseline) * (1.0 / recent.len() as f64 + 1.0 / baseline.len() as f64)).sqrt()
}

/// The variance of one second's requests, from the differences between neighbours, to which a trend adds little. With
/// few samples it is that of independent arrivals.
fn variance(samples: &[NameRates]) -> f64 {
    if samples.len() < WINDOWS[1] {
        return total(samples);
    }
    let squares = samples.windows(2).map(|pair| (sum(&pair[0]) - sum(&pair[1])).powi(2));
    squares.sum::<f64>() / (2 * (samples.len() - 1)) as f64
}

/// What the latest requests of a name show about the edges that a drill covers.
#[derive(Debug, PartialEq)]
pub(crate) enum Occupancy {
    Empty,
    TooLittleTraffic,
    Unmeasured(EdgeIx),
    InUse { edge: EdgeIx, rps: f64 },
}

/// Judges the shortest time that has enough requests. If users are locked out, that reaches back to before they left.
pub(crate) fn occupancy(fleet: &Fleet, name: DnsNameIx, covered: &[EdgeIx], rates: &RateHistory) -> Occupancy {
    /// Some clients never resolve a name again.
    const STRAGGLERS: f64 = 0.02;
    let history = rates.of_name(fleet, &fleet.ingress.names[name.at()]);
    let mut windows = (2..=history.len()).map(|seconds| &history[..seconds]);
    let Some(recent) = windows.find(|recent| total(recent) * recent.len() as f64 >= REQUESTS_MIN) else {
        return Occupancy::TooLittleTraffic;
    };
    for &edge in covered {
        let rps = mean_at(recent, &[edge].into());
        if !recent[0].contains_key(&edge) {
            return Occupancy::Unmeasured(edge);
        }
        if rps > total(recent) * STRAGGLERS && rps * recent.len() as f64 > 1.5 {
            return Occupancy::InUse { edge, rps };
        }
    }
    Occupancy::Empty
}
