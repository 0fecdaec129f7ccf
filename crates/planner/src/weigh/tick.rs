//! One cost evaluation: updates every account, finds the moves that pay off, and applies the rules that restrict
//! economic moves.

use super::account::{self, Arrival};
use super::cost::TONNE;
use super::feasible::{Bar, Feasible, Proposal, Subject};
use super::forecast::{self, Outlook, SCALE};
use super::moves::{Moves, gains, one_way, returns, share};
use super::rule::{Choice, HEAD_START, Round, Task};
use super::{Costing, Scales, Weighing, weights};
use crate::ledger::pinned;
use crate::pace::{held, paused};
use crate::place::{Case, Stand};
use crate::previous::{is_displaced, is_ramping};
use crate::ruled::is_stepping;
use crate::why::sentence;
use tidegate_domain::{
    Account, Basis, Books, Bps, Layout, MilliRps, Millis, MoveKind, PicoDollars, Reason, RegionIx, Ruling, Spent, Stay,
    Term, Wall, Weight,
};

/// A decision stays valid for this many ticks, so that one late evaluation does not end a ramp.
const LASTS: u64 = 3;
/// How long a layout may lack headroom or fresh data without losing its accumulated evidence.
const RESTS: Millis = Millis(900_000);
/// About a trillion dollars. Capping hourly costs keeps forecast sums within 128 bits, however large the demand.
const HOURLY_MAX: PicoDollars = PicoDollars(1 << 80);

/// The hourly cost of a whole subject in one region.
#[derive(Debug, Clone, Copy, Default)]
struct Rate {
    now: PicoDollars,
    billed: PicoDollars,
    /// The extra cost when spot capacity is unavailable.
    swing: PicoDollars,
    unavailable: bool,
    carbon: u64,
}

/// The state shared by all accounts in one evaluation.
struct Tick<'a> {
    /// The current time on the cost state's clock.
    now: Millis,
    /// The tick's length in price time.
    span: Millis,
    /// The tick's length in real time.
    length: Millis,
    until: Wall,
    outlooks: Vec<Outlook>,
    proposals: &'a [Proposal],
    said: Weighing,
}

pub(super) fn run(scales: &mut Scales, books: &mut Books, proposals: &[Proposal], tick: Millis) -> Weighing {
    let (g, wall) = (scales.g, scales.g.q.view.wall);
    let span = scales.economics.priced(tick);
    if std::mem::replace(&mut books.month, month(wall)) < month(wall) {
        books.spent.clear();
    }
    books.spent.resize(g.q.fleet.services.len(), Spent::default());
    books.spells.resize_with(g.regions, Default::default);
    forecast::learn(books, scales.prices.iter().map(|p| p.as_ref().filter(|p| p.until > wall)), span);
    let subjects: Vec<Subject> = scales.economics.workloads.iter().flat_map(|w| scales.subjects(w)).collect();
    let said = Weighing {
        cheapest: cheapest(scales, &subjects),
        instance_prices: instance_prices(scales),
        ..Weighing::default()
    };
    let until = wall + Millis(tick.0.saturating_mul(LASTS));
    let mut tick =
        Tick { now: books.clock, span, length: tick, until, outlooks: forecast::outlooks(books), proposals, said };
    // Record completed moves first, so that their headroom and budget are not given away again.
    let mut places = Vec::with_capacity(subjects.len());
    for subject in &subjects {
        let found = books.accounts.binary_search_by_key(&subject.of, |a| (a.class, a.group));
        let at = found.unwrap_or_else(|at| {
            books.accounts.insert(at, account::open(subject));
            at
        });
        books.spent[g.service_of(subject.splits[0]).at()].moves +=
            tick.catch_up(scales, subject, &mut books.accounts[at]);
        places.push(at);
    }
    book_spare_pods(scales, books, span);
    let mut promised = books.spent.clone();
    for (subject, running) in subjects.iter().filter_map(|s| Some((s, tick.under_way(scales, s)?))) {
        promised[g.service_of(subject.splits[0]).at()].moves +=
            one_way(&subject.costing, &subject.standing, &running.goal);
    }
    for (subject, at) in subjects.iter().zip(places) {
        let service = g.service_of(subject.splits[0]).at();
        let ruling = tick.rule(scales, subject, &mut books.accounts[at], &mut promised[service]);
        books.spent[service].running = promised[service].running;
        if ruling.stay.is_none() {
            reserve(scales, subject, &ruling.goal);
        }
        tick.said.rulings.extend(subject.splits.iter().map(|s| Ruling { group: g.group_of(*s), ..ruling.clone() }));
    }
    books.clock.0 += span.0;
    tick.said
}

/// Charges for pods that run without load: standby, and both sides of a move.
fn book_spare_pods(scales: &Scales, books: &mut Books, span: Millis) {
    let (fleet, economics) = (scales.g.q.fleet, scales.economics);
    for (placement, region, spare) in scales.g.spare_pod_loads() {
        let classes = &fleet.kubernetes.placements[placement.at()].classes;
        let Some(workload) = classes.iter().find_map(|class| economics.workload(*class)) else { continue };
        let costing = Costing { fleet, economics, workload, demand: MilliRps(spare), whole: MilliRps(spare) };
        let hourly = costing.hourly(region, scales.prices[region.at()].as_ref(), None)[Term::Compute];
        books.spent[fleet.classes[workload.class.at()].service.at()].running += hourly.over(span);
    }
}

/// The hourly cost of an instance, including carbon, in each region with fresh data.
fn instance_prices(scales: &Scales) -> Vec<(RegionIx, PicoDollars)> {
    let priced = scales.prices.iter().enumerate().filter_map(|(region, price)| Some((region, price.as_ref()?)));
    let fresh = priced.filter(|(_, price)| price.until > scales.g.q.view.wall);
    fresh
        .map(|(region, price)| (region.into(), price.now() + scales.economics.carbon_price.part(price.carbon, TONNE)))
        .collect()
}

/// The last decision, if it was to move.
fn ruled<'a>(scales: &Scales<'a>, subject: &Subject) -> Option<&'a Ruling> {
    scales.g.q.view.weighed.ruling(subject.of.0, scales.g.group_of(subject.splits[0])).filter(|r| r.stay.is_none())
}

fn is_passing(scales: &Scales, subject: &Subject) -> bool {
    subject.splits.iter().any(|s| is_ramping(scales.g, *s, MoveKind::Economic))
}

fn reserve(scales: &mut Scales, subject: &Subject, goal: &[Weight]) {
    for (split, w) in subject.splits.iter().flat_map(|s| goal.iter().map(move |w| (*s, w))) {
        let more = w.share.get().saturating_sub(scales.ledger.get(split, w.region));
        scales.ledger.put(scales.g, split, w.region, more);
    }
}

impl Tick<'_> {
    /// The last decision while its ramp is running, since a ramp is a single move. A ramp that was held for long is
    /// evaluated again.
    fn under_way<'a>(&self, scales: &Scales<'a>, subject: &Subject) -> Option<&'a Ruling> {
        ruled(scales, subject).filter(|_| subject.splits.iter().any(|s| is_stepping(scales.g, *s, self.length)))
    }

    /// Whether moving to `to` resumes a ramp that has lost its decision. Turning back or going elsewhere is a new move.
    fn resumes(&self, scales: &Scales, subject: &Subject, account: &Account, to: usize) -> bool {
        let (from, to) = (&subject.standing, &account.layouts[to].weights);
        is_passing(scales, subject)
            && to.iter().all(|w| share(from, w.region) > Bps::ZERO)
            && returns(&account.trail, from, to, self.now).is_none()
    }

    /// Records moves made since the last tick, and returns their cost.
    fn catch_up(&self, scales: &mut Scales, subject: &Subject, account: &mut Account) -> PicoDollars {
        if let Some(ruling) = self.under_way(scales, subject) {
            reserve(scales, subject, &ruling.goal);
        }
        let (g, first) = (scales.g, subject.splits[0]);
        let to = account::want(account, &subject.costing, &subject.standing, self.now, 100);
        let lost = |w: Weight| is_displaced(g, first, w.region) || pinned(g.place(first, w.region));
        let (ruled, passing) = (ruled(scales, subject), is_passing(scales, subject));
        let fled = ruled.is_none() && gains(&subject.standing, &account.layouts[account.at].weights).any(lost);
        let then = Millis(self.now.0.saturating_sub(self.span.0));
        let cost = account::arrive(account, &subject.costing, Arrival { to, then, ruled, fled, passing });
        if passing {
            account.layouts[to].wanted = Millis(0);
        }
        account::forget(account, self.now);
        cost
    }

    fn rule(&mut self, scales: &Scales, subject: &Subject, account: &mut Account, spent: &mut Spent) -> Ruling {
        let g = scales.g;
        let feasible = Feasible::of(scales, subject);
        let rates = rates(scales, subject, &feasible);
        for w in &subject.standing {
            spent.running += rates[w.region.at()].billed.share(w.share).over(self.span);
        }
        let (class, group) = (subject.of.0, g.group_of(subject.splits[0]));
        let mut ruling =
            Ruling { class, group, goal: Vec::new(), evidence: None, stay: Some(Stay::Best), until: self.until };
        if let Some(stale) = subject.standing.iter().find(|w| scales.fresh_until(w.region) <= g.q.view.wall) {
            // Record nothing: regret based on a possibly wrong value would later count as evidence.
            return Ruling { stay: Some(Stay::Stale(stale.region)), ..ruling };
        }
        self.gather(subject, account, &feasible);
        let margin = g.q.fleet.rules.economic_margin;
        let sound = |w: &Weight| matches!(g.place(subject.splits[0], w.region).stand, Stand::Fit | Stand::Unsure);
        let task = |(k, l): (usize, &Layout)| match k == account.at || feasible.admits(&l.weights, Bps::ZERO) {
            true => self.task(&l.weights, &rates),
            false => {
                Task { resting: self.now.0 <= l.wanted.0 + RESTS.0 && l.weights.iter().all(sound), ..Task::default() }
            }
        };
        let tasks: Vec<Task> = account.layouts.iter().enumerate().map(task).collect();
        let moves = Moves::of(&subject.costing, &account.layouts);
        let astray = !feasible.admits(&subject.standing, margin);
        let round = Round { tasks: &tasks, moves: &moves, now: self.now, margin, astray };
        round.book(account);
        let less = |at: usize, to: usize| tasks[at].cost - tasks[to].cost;
        // Whether a rule, rather than the algorithm's own choice, keeps it in place for this tick.
        let mut bound = true;
        if let Some(running) = self.under_way(scales, subject).filter(|r| feasible.admits(&r.goal, margin)) {
            ruling = running.clone();
        } else if let Some(Choice { to, evidence, stay }) = round.choose(account) {
            let resumed = || self.resumes(scales, subject, account, to);
            let stay = stay.or_else(|| refusal(scales, subject, spent, evidence.cost, resumed()));
            match stay {
                None => {
                    (bound, account.rebate, spent.moves) = (false, less(account.at, to), spent.moves + evidence.cost)
                }
                Some(Stay::Best | Stay::Evidence) => bound = evidence.basis == Basis::Free,
                Some(Stay::Regret(_)) => {}
                Some(_) => account.totals.forgone += less(account.at, to),
            }
            ruling = Ruling { goal: account.layouts[to].weights.clone(), evidence: Some(evidence), stay, ..ruling };
        }
        if account.tracking && bound {
            account.totals.allowance += less(account.at, account.shadow).max(PicoDollars::ZERO);
        }
        let hourly: u128 = subject.standing.iter().map(|w| u128::from(w.share.of(rates[w.region.at()].carbon))).sum();
        let emitted = u64::try_from(hourly * u128::from(self.span.0) / u128::from(Millis::HOUR.0));
        account.totals.carbon = account.totals.carbon.saturating_add(emitted.unwrap_or(u64::MAX));
        account.totals.booked.0 += self.span.0;
        self.said.problems.extend(feasible.problem(subject, |r| rates[r].now));
        let figures = subject.standing.iter().chain(&ruling.goal).map(|w| scales.fresh_until(w.region));
        Ruling { until: figures.fold(self.until, Wall::min), ..ruling }
    }

    /// Adds the candidate layouts: every region that can carry the load alone, and the solver's proposal.
    fn gather(&self, subject: &Subject, account: &mut Account, feasible: &Feasible) {
        let lead = if account.totals.moves == 0 { HEAD_START } else { 100 };
        let mut offer = |weights: &[Weight]| {
            if feasible.admits(weights, Bps::ZERO) {
                account::want(account, &subject.costing, weights, self.now, lead);
            }
        };
        (0..feasible.room.len()).for_each(|r| offer(&[Weight { region: r.into(), share: Bps::FULL }]));
        let proposal = self.proposals.binary_search_by_key(&subject.of, |p| p.of).ok().map(|at| &self.proposals[at]);
        if let Some(proposal) = proposal.filter(|p| p.amounts.len() == feasible.room.len()) {
            offer(&weights(&proposal.amounts));
        }
    }

    fn task(&self, weights: &[Weight], rates: &[Rate]) -> Task {
        let (mut task, mut hourly, mut lacking) = (Task { open: true, ..Task::default() }, PicoDollars::ZERO, 0);
        for w in weights {
            let rate = &rates[w.region.at()];
            let (now, swing) = (rate.now.share(w.share), rate.swing.share(w.share));
            let up = if rate.unavailable { now - swing } else { now };
            for (expected, without) in task.expected.iter_mut().zip(self.outlooks[w.region.at()]) {
                expected.0 += up.0 + ((swing.0 * i128::from(without)) >> SCALE);
            }
            hourly += now;
            lacking += u64::from(rate.unavailable) * u64::from(w.share.get());
        }
        Task { cost: hourly.over(self.span), unavailable: Bps::clamped(lacking), ..task }
    }
}

/// Indexed by region. Zero where the subject has no load and may not have any.
fn rates(scales: &Scales, subject: &Subject, feasible: &Feasible) -> Vec<Rate> {
    let one = |region: RegionIx| {
        let barred = matches!(feasible.bars[region.at()], Some(Bar::Closed(_) | Bar::Ring(_)));
        if barred && share(&subject.standing, region) == Bps::ZERO {
            return Rate::default();
        }
        let (costing, price) = (&subject.costing, scales.prices[region.at()].as_ref());
        let terms = costing.hourly(region, price, scales.rtt(subject, region));
        Rate {
            now: terms.total().min(HOURLY_MAX),
            billed: terms.billed(),
            swing: price
                .map(|p| costing.swing(p))
                .unwrap_or_default()
                .clamp(PicoDollars::ZERO - HOURLY_MAX, HOURLY_MAX),
            unavailable: price.is_some_and(|p| !p.available),
            carbon: price.map_or(0, |p| costing.carbon(p)),
        }
    };
    (0..scales.g.regions).map(RegionIx::from).map(one).collect()
}

/// The rule that blocks an otherwise worthwhile move, if any.
fn refusal(scales: &Scales, subject: &Subject, spent: &Spent, cost: PicoDollars, resumed: bool) -> Option<Stay> {
    let (g, first) = (scales.g, subject.splits[0]);
    let stood = g.q.state.moved.get(subject.of.0.at()).copied().flatten().map(|at| g.q.now.since(at));
    if let Some(stood) = stood.filter(|stood| *stood < g.q.fleet.rules.min_residency && !resumed) {
        return Some(Stay::Residency(stood));
    }
    let busy = |s: &usize| {
        g.case[*s] != Case::Open
            || scales.ledger.loose[*s] > 0
            || is_ramping(g, *s, MoveKind::Voluntary)
            || subject.standing.iter().any(|w| pinned(g.place(*s, w.region)))
    };
    let hold = paused(g, MoveKind::Economic).or_else(|| held(g, first)).map(|(reason, _)| reason);
    // The cycle itself enforces the wait between steps.
    let hold = hold.filter(|reason| !matches!(reason, Reason::ShareCap { .. }));
    if let Some(reason) = hold.or_else(|| subject.splits.iter().any(busy).then_some(Reason::SafetyFirst)) {
        return Some(Stay::Held(sentence(&reason, g.q.fleet)));
    }
    let left = (scales.economics.budget(g.service_of(first))?.moves? - spent.moves).max(PicoDollars::ZERO);
    (cost > left).then_some(Stay::Budget(left))
}

/// Regions sorted by what the busiest subject would cost there, with stale ones last.
fn cheapest(scales: &Scales, subjects: &[Subject]) -> Vec<RegionIx> {
    let Some(costing) = subjects.iter().map(|s| s.costing).max_by_key(|c: &Costing| c.demand) else {
        return Vec::new();
    };
    let mut order: Vec<RegionIx> = (0..scales.g.regions).map(RegionIx::from).collect();
    order.sort_by_cached_key(|r| {
        let stale = scales.fresh_until(*r) <= scales.g.q.view.wall;
        (stale, costing.hourly(*r, scales.prices[r.at()].as_ref(), None).total())
    });
    order
}

/// Year × 12 + month − 1, by the Gregorian calendar in UTC.
fn month(wall: Wall) -> u32 {
    // Starting the year in March puts the leap day last, and gives 153 days per five months.
    let days = wall.0.max(0) / 86_400_000 + 719_468;
    let century = (4 * days + 3) / 146_097;
    let in_century = days - century * 146_097 / 4;
    let year = (4 * in_century + 3) / 1_461;
    let in_year = in_century - year * 1_461 / 4;
    u32::try_from((century * 100 + year) * 12 + (5 * in_year + 2) / 153 + 2).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::{Wall, month};

    #[test]
    fn months_turn_at_midnight_in_utc() {
        for (first, year, of) in [(1_709_251_200, 2024, 3), (1_798_761_600, 2027, 1), (4_107_542_400, 2100, 3)] {
            assert_eq!(month(Wall(first * 1_000)), year * 12 + of - 1);
            assert_eq!(month(Wall(first * 1_000 - 1)), year * 12 + of - 2);
        }
    }
}
