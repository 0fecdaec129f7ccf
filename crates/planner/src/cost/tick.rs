//! One cost evaluation: updates every account, finds the moves that pay off, and applies the rules that restrict them.
//!
//! A free move only has to save `economicMargin`, and a layout that violates a limit of its class is left as soon as
//! possible. Any other failback must pay for itself.
//!
//! A move proceeds in steps of at most `shareCap`, which shrink as the receiving regions fill. Classes are evaluated
//! one after another, and none gives up capacity so that another can save.

use super::account::{self, ObservedMove};
use super::feasible::{BarReason, CostSubject, Feasible, LayoutProposal};
use super::forecast::{self, SCALE, SpotForecast};
use super::idle::{IdlePods, idle_pods};
use super::model::TONNE;
use super::moves::{MoveCosts, flap_time_left, gains, one_way, share};
use super::veto::veto;
use super::work_function::{AccountTick, BestMove, HEAD_START, LayoutTick};
use super::{CostContext, CostOutput, InstancePrice, limits, price_order, savings, workers};
use crate::context::pauses::{paused, step_blocker};
use crate::context::previous::{is_displaced, is_ramping};
use crate::context::{LocationStatus, SplitMode};
use crate::draft::ledger::{pinned, weights};
use crate::pace::cost_goal::is_stepping;
use crate::why::reason_message;
use std::borrow::Cow;
use std::collections::BTreeMap;
use tidegate_domain::{
    Bps, ClassIx, CostAccount, CostDecision, CostState, Layout, Millis, MonthlySpend, MoveBasis, MoveKind, PicoDollars,
    Reason, RegionIx, StayReason, Wall, Weight,
};
use time::OffsetDateTime;

/// A decision stays valid for this many ticks, so that one late evaluation does not end a ramp.
const DECISION_TICKS: u64 = 3;
/// How long a layout keeps its regret while it lacks headroom or fresh data. An infeasible layout loses its regret, so
/// without this a short peak in demand or a late feed would discard the evidence gathered so far.
const INFEASIBLE_GRACE: Millis = Millis(900_000);
/// About a trillion dollars. Capping hourly costs keeps forecast sums within 128 bits, however large the demand.
const HOURLY_MAX: PicoDollars = PicoDollars(1 << 80);

/// The `lead` for [`account::track_layout`] with which the whole cost of reaching a new layout counts.
const FULL_LEAD: u64 = 100;

/// The hourly cost of a whole subject in one region.
#[derive(Debug, Clone, Copy, Default)]
struct HourlyRate {
    /// All terms, at current prices.
    now: PicoDollars,
    /// The terms that appear on a provider's bill.
    billed: PicoDollars,
    /// The extra cost when spot capacity is unavailable.
    swing: PicoDollars,
    /// Spot capacity is unavailable at the moment.
    unavailable: bool,
    /// Milligrams of CO₂e.
    carbon: u64,
}

/// The state shared by all accounts in one evaluation.
struct CostTick<'a> {
    /// The current time on the cost state's clock.
    now: Millis,
    /// The tick's length in price time.
    span: Millis,
    /// The tick's length in real time.
    length: Millis,
    /// When this tick's decisions expire at the latest.
    until: Wall,
    forecasts: Vec<SpotForecast>,
    proposals: &'a [LayoutProposal],
    output: CostOutput,
}

/// Accounts for one tick, and decides for each subject in turn.
pub(super) fn run(
    evaluator: &mut CostContext,
    costs: &mut CostState,
    proposals: &[LayoutProposal],
    tick: Millis,
) -> CostOutput {
    let cx = evaluator.cx;
    let wall = evaluator.cx.q.view.wall;
    let span = evaluator.economics.to_price_time(tick);
    if costs.month < month(wall) {
        costs.spent.clear();
    }
    costs.month = month(wall);
    costs.spent.resize(cx.q.fleet.services.len(), MonthlySpend::default());
    costs.spot_history.resize_with(cx.regions, Default::default);
    learn_spot_availability(evaluator, costs, span);
    let subjects: Vec<CostSubject> = evaluator.economics.workloads.iter().flat_map(|w| evaluator.subjects(w)).collect();
    let output = CostOutput {
        cheapest: price_order::cheapest(evaluator, &subjects),
        has_price_feed: price_order::has_price_feed(evaluator),
        instance_prices: instance_prices(evaluator),
        ..CostOutput::default()
    };
    let until = wall + Millis(tick.0.saturating_mul(DECISION_TICKS));
    let forecasts = forecast::forecasts(costs);
    let mut tick = CostTick { now: costs.clock, span, length: tick, until, forecasts, proposals, output };
    // All subjects share the regions' headroom, and those of one service share its budget. Record every subject's moves
    // before deciding for any, or an early subject could be given what a later one's move has already taken.
    let mut indexes = Vec::with_capacity(subjects.len());
    let mut idle = charge_idle_pods(evaluator, costs, span);
    for subject in &subjects {
        let found = costs.accounts.binary_search_by_key(&subject.key, |a| (a.class, a.group));
        let at = found.unwrap_or_else(|at| {
            costs.accounts.insert(at, account::open(subject));
            at
        });
        let moves = tick.catch_up(evaluator, subject, &mut costs.accounts[at]);
        costs.spent[cx.service_of(subject.splits[0]).at()].moves += moves;
        // Pods serve all client groups, so the first account of a class pays for its idle ones.
        let idle = idle.remove(&subject.key.0).unwrap_or_default();
        savings::record(evaluator, subject, &mut costs.accounts[at], moves, &idle, span);
        indexes.push(at);
    }
    // A running ramp is charged only for the steps that it has made. New moves are checked against a copy of the
    // spending that includes its remaining steps, so that together they cannot exceed the budget.
    let mut committed = costs.spent.clone();
    for subject in &subjects {
        let Some(running) = tick.running_decision(evaluator, subject) else { continue };
        committed[cx.service_of(subject.splits[0]).at()].moves +=
            one_way(&subject.model, &subject.current, &running.goal);
    }
    let prices = &tick.output.instance_prices;
    tick.output.workers = workers::decide(evaluator, prices, until, &mut costs.spent, &mut committed);
    for (subject, at) in subjects.iter().zip(indexes) {
        let service = cx.service_of(subject.splits[0]).at();
        let decision = tick.decide(evaluator, subject, &mut costs.accounts[at], &mut committed[service]);
        costs.spent[service].running = committed[service].running;
        if decision.stay.is_none() {
            reserve(evaluator, subject, &decision.goal);
        }
        let for_split = |split: &usize| CostDecision { group: cx.group_of(*split), ..decision.clone() };
        tick.output.decisions.extend(subject.splits.iter().map(for_split));
    }
    costs.clock.0 += span.0;
    tick.output
}

/// Updates the history of spot capacity in each region with fresh prices.
fn learn_spot_availability(evaluator: &CostContext, costs: &mut CostState, span: Millis) {
    let fresh_price = |region: RegionIx| {
        // The forecast ignores a region whose price does not depend on spot capacity, as in a pool that declares none.
        let has_spot_nodes = evaluator.spot[region.at()].on_spot > 0;
        let price = evaluator.price_at(region, has_spot_nodes.then_some(Bps::FULL));
        price.filter(|price| price.until > evaluator.cx.q.view.wall)
    };
    let prices: Vec<Option<InstancePrice>> = evaluator.cx.all_regions().map(fresh_price).collect();
    forecast::learn(costs, prices.iter().map(Option::as_ref), span);
}

/// Adds the pods that run without load to the month's spending, and returns them by the class that pays.
fn charge_idle_pods(evaluator: &CostContext, costs: &mut CostState, span: Millis) -> BTreeMap<ClassIx, Vec<IdlePods>> {
    let mut by_class: BTreeMap<ClassIx, Vec<IdlePods>> = BTreeMap::new();
    for pods in idle_pods(evaluator) {
        let service = evaluator.cx.q.fleet.classes[pods.class.at()].service;
        costs.spent[service.at()].running += pods.cost.over(span);
        by_class.entry(pods.class).or_default().push(pods);
    }
    by_class
}

/// The hourly cost of an instance, including carbon, in each region with fresh data.
fn instance_prices(evaluator: &CostContext) -> Vec<(RegionIx, PicoDollars)> {
    let mut prices = Vec::new();
    for region in evaluator.cx.all_regions() {
        if let Some(price) = evaluator.price_at(region, evaluator.spot[region.at()].share())
            && price.until > evaluator.cx.q.view.wall
        {
            prices.push((region, price.now() + evaluator.economics.carbon_price.mul_div(price.carbon, TONNE)));
        }
    }
    prices
}

/// The last decision, if it was to move.
fn last_move_decision<'a>(evaluator: &CostContext<'a>, subject: &CostSubject) -> Option<&'a CostDecision> {
    let cx = evaluator.cx;
    cx.q.view.cost.decision(subject.key.0, cx.group_of(subject.splits[0])).filter(|decision| decision.stay.is_none())
}

fn has_economic_ramp(evaluator: &CostContext, subject: &CostSubject) -> bool {
    subject.splits.iter().any(|s| is_ramping(evaluator.cx, *s, MoveKind::Economic))
}

/// Adds the load that `goal` will bring to each region, so that no other move counts on the same headroom. The load
/// stays counted in the regions that it leaves, because it has not left yet.
fn reserve(evaluator: &mut CostContext, subject: &CostSubject, goal: &[Weight]) {
    for (split, w) in subject.splits.iter().flat_map(|s| goal.iter().map(move |w| (*s, w))) {
        let more = w.share.get().saturating_sub(evaluator.ledger.get(split, w.region));
        evaluator.ledger.put(evaluator.cx, split, w.region, more);
    }
}

impl CostTick<'_> {
    /// The last decision, while its ramp is still stepping. A ramp takes several ticks but is one move, and deciding
    /// afresh on each tick could leave it half done, so its decision is renewed.
    ///
    /// Two ramps are evaluated again instead: one whose next step is two ticks overdue, and one that escapes the
    /// carbon ceiling towards a region that has since risen above the ceiling too.
    fn running_decision<'a>(&self, evaluator: &CostContext<'a>, subject: &CostSubject) -> Option<&'a CostDecision> {
        let decision = last_move_decision(evaluator, subject)?;
        if decision.evidence.is_some_and(|evidence| evidence.basis == MoveBasis::CarbonCeiling) {
            let targets: Vec<Weight> = gains(&subject.current, &decision.goal).collect();
            if subject.above_ceiling(evaluator, &targets).is_some() {
                return None;
            }
        }
        let is_running = subject.splits.iter().any(|s| is_stepping(evaluator.cx, *s, self.length));
        is_running.then_some(decision)
    }

    /// Whether moving to `to` continues a ramp that has lost its decision, as after a reload or a change of leader. The
    /// ramp's own last step would otherwise make it wait for the dwell time. Turning back or going elsewhere is a new
    /// move, and does wait.
    fn resumes(&self, evaluator: &CostContext, subject: &CostSubject, account: &CostAccount, to: usize) -> bool {
        let from = &subject.current;
        let to = &account.layouts[to].weights;
        has_economic_ramp(evaluator, subject)
            && to.iter().all(|w| share(from, w.region) > Bps::ZERO)
            && flap_time_left(&account.history, from, to, self.now).is_none()
    }

    /// Records moves made since the last tick, and returns their cost.
    fn catch_up(&self, evaluator: &mut CostContext, subject: &CostSubject, account: &mut CostAccount) -> PicoDollars {
        if let Some(decision) = self.running_decision(evaluator, subject) {
            reserve(evaluator, subject, &decision.goal);
        }
        let cx = evaluator.cx;
        let first = subject.splits[0];
        let to = account::track_layout(account, &subject.model, &subject.current, self.now, FULL_LEAD);
        let lost = |w: Weight| is_displaced(cx, first, w.region) || pinned(cx.location(first, w.region));
        let decided = last_move_decision(evaluator, subject);
        let ramping = has_economic_ramp(evaluator, subject);
        // Load that left a failed or drained region without a cost decision was forced out.
        let forced = decided.is_none() && gains(&subject.current, &account.layouts[account.active].weights).any(lost);
        let began = Millis(self.now.0.saturating_sub(self.span.0));
        let observed = ObservedMove { to, began, decision: decided, forced, ramping };
        let cost = account::record_move(account, &subject.model, observed);
        if ramping {
            // The ramp only passes through this layout, so mark it to be pruned as soon as it is left.
            account.layouts[to].last_used = Millis(0);
        }
        account::prune_layouts(account, self.now);
        cost
    }

    /// Records the tick in the subject's account, and decides whether the subject moves or stays.
    fn decide(
        &mut self,
        evaluator: &CostContext,
        subject: &CostSubject,
        account: &mut CostAccount,
        spent: &mut MonthlySpend,
    ) -> CostDecision {
        let cx = evaluator.cx;
        let feasible = Feasible::of(evaluator, subject);
        let rates = rates(evaluator, subject, &feasible);
        for w in &subject.current {
            spent.running += rates[w.region.at()].billed.share(w.share).over(self.span);
        }
        let mut decision = CostDecision {
            class: subject.key.0,
            group: cx.group_of(subject.splits[0]),
            goal: Vec::new(),
            evidence: None,
            stay: Some(StayReason::Best),
            until: self.until,
        };
        if let Some(stale) = subject.current.iter().find(|w| evaluator.fresh_until(w.region) <= cx.q.view.wall) {
            // The price of a region in use is stale and may be wrong. Regret computed from it would stay in the account
            // and could justify a move later, so this tick adds none (I13).
            return CostDecision { stay: Some(StayReason::Stale(stale.region)), ..decision };
        }
        self.add_candidates(subject, account, &feasible);
        let margin = cx.q.fleet.rules.economic_margin;
        let tasks = self.layout_ticks(evaluator, subject, account, &feasible, &rates);
        let moves = MoveCosts::of(&subject.model, &account.layouts);
        let above_ceiling = subject.above_ceiling(evaluator, &subject.current);
        let limit = if above_ceiling.is_some() { MoveBasis::CarbonCeiling } else { MoveBasis::Limits };
        let violated = (!feasible.admits(&subject.current, margin)).then_some(limit);
        let payback_window = evaluator.economics.payback_window;
        let round = AccountTick { tasks: &tasks, moves: &moves, now: self.now, margin, violated, payback_window };
        let (open_tasks, refused) = suspend_refused_layouts(evaluator, subject, account, &round);
        let round = AccountTick { tasks: &open_tasks, ..round };
        round.record(account);
        let saving = |at: usize, to: usize| tasks[at].cost - tasks[to].cost;
        // Whether a rule, rather than the algorithm's own choice, keeps the layout unchanged for this tick. The cost
        // bound cannot cover what is paid meanwhile, so that goes into its allowance below.
        let mut is_blocked = true;
        if let Some(running) = self.running_decision(evaluator, subject).filter(|r| feasible.admits(&r.goal, margin)) {
            decision = running.clone();
        } else if let Some(BestMove { to, evidence, stay }) = move_to_consider(round.choose(account), refused) {
            let resumed = || self.resumes(evaluator, subject, account, to);
            let stay = stay.or_else(|| stay_reason(evaluator, subject, spent, evidence.cost, resumed()));
            let stay = stay.or_else(|| awaits_proposal(evaluator, subject, evidence.basis));
            let stay = stay.or_else(|| veto(evaluator, subject, &account.layouts[to].weights, evidence));
            match stay {
                None => {
                    is_blocked = false;
                    account.rebate = saving(account.active, to);
                    spent.moves += evidence.cost;
                }
                Some(StayReason::Best | StayReason::Evidence) => is_blocked = evidence.basis == MoveBasis::Free,
                Some(StayReason::Regret(_)) => {}
                Some(_) => account.totals.forgone += saving(account.active, to),
            }
            decision =
                CostDecision { goal: account.layouts[to].weights.clone(), evidence: Some(evidence), stay, ..decision };
        }
        if decision.stay == Some(StayReason::Best)
            && let Some(region) = above_ceiling
        {
            decision.stay = Some(StayReason::AboveCeiling(region));
        }
        if account.tracking && is_blocked {
            account.totals.allowance += saving(account.active, account.shadow).max(PicoDollars::ZERO);
        }
        self.add_carbon_and_time(subject, account, &rates);
        self.output.problems.extend(feasible.problem(subject, |r| rates[r].now));
        let expiries = subject.current.iter().chain(&decision.goal).map(|w| evaluator.fresh_until(w.region));
        CostDecision { until: expiries.fold(self.until, Wall::min), ..decision }
    }

    /// Prices this tick for each layout of the account.
    fn layout_ticks(
        &self,
        evaluator: &CostContext,
        subject: &CostSubject,
        account: &CostAccount,
        feasible: &Feasible,
        rates: &[HourlyRate],
    ) -> Vec<LayoutTick> {
        let cx = evaluator.cx;
        let usable = |w: &Weight| {
            matches!(cx.location(subject.splits[0], w.region).status, LocationStatus::Healthy | LocationStatus::Unknown)
        };
        let task = |(k, l): (usize, &Layout)| {
            if k == account.active || feasible.admits(&l.weights, Bps::ZERO) {
                return self.task(&l.weights, rates);
            }
            let suspended = self.now.0 <= l.last_used.0 + INFEASIBLE_GRACE.0 && l.weights.iter().all(usable);
            LayoutTick { suspended, ..LayoutTick::default() }
        };
        account.layouts.iter().enumerate().map(task).collect()
    }

    /// Adds this tick's emissions and duration to the account's totals.
    fn add_carbon_and_time(&self, subject: &CostSubject, account: &mut CostAccount, rates: &[HourlyRate]) {
        let by_region = subject.current.iter().map(|w| w.share.of(rates[w.region.at()].carbon));
        let emitted = savings::emitted(by_region.fold(0, u64::saturating_add), self.span);
        account.totals.carbon = account.totals.carbon.saturating_add(emitted);
        account.totals.elapsed.0 += self.span.0;
    }

    /// Adds the candidate layouts: every region that can carry the load alone, and the solver's proposal.
    fn add_candidates(&self, subject: &CostSubject, account: &mut CostAccount, feasible: &Feasible) {
        let lead = if account.totals.moves == 0 { HEAD_START } else { FULL_LEAD };
        let mut offer = |weights: &[Weight]| {
            if feasible.admits(weights, Bps::ZERO) {
                account::track_layout(account, &subject.model, weights, self.now, lead);
            }
        };
        for region in 0..feasible.max_share.len() {
            offer(&[Weight { region: region.into(), share: Bps::FULL }]);
        }
        let proposal = self.proposals.binary_search_by_key(&subject.key, |p| p.of).ok().map(|at| &self.proposals[at]);
        if let Some(proposal) = proposal.filter(|p| p.amounts.len() == feasible.max_share.len()) {
            offer(&weights(&proposal.amounts));
        }
    }

    /// Prices this tick, and the forecast intervals, for one feasible layout.
    fn task(&self, weights: &[Weight], rates: &[HourlyRate]) -> LayoutTick {
        let mut task = LayoutTick { feasible: true, ..LayoutTick::default() };
        let mut hourly = PicoDollars::ZERO;
        let mut unavailable = 0;
        for w in weights {
            let rate = &rates[w.region.at()];
            let now = rate.now.share(w.share);
            let swing = rate.swing.share(w.share);
            let with_spot = if rate.unavailable { now - swing } else { now };
            for (expected, chance_unavailable) in task.expected.iter_mut().zip(self.forecasts[w.region.at()]) {
                expected.0 += with_spot.0 + ((swing.0 * i128::from(chance_unavailable)) >> SCALE);
            }
            hourly += now;
            unavailable += u64::from(rate.unavailable) * u64::from(w.share.get());
        }
        LayoutTick { cost: hourly.over(self.span), unavailable: Bps::clamped(unavailable), ..task }
    }
}

/// Suspends the layouts that the payback window or the policy keeps refusing, and returns the refused move that would
/// save most.
///
/// While the cheapest layout is refused tick after tick, its regret stays at the cap, and no other layout can gather
/// enough evidence for a move. Treating it as infeasible lets the next best one do so. It keeps its regret for when the
/// refusal ends.
fn suspend_refused_layouts<'a>(
    evaluator: &CostContext,
    subject: &CostSubject,
    account: &CostAccount,
    round: &AccountTick<'a>,
) -> (Cow<'a, [LayoutTick]>, Option<BestMove>) {
    let mut tasks = Cow::Borrowed(round.tasks);
    if round.payback_window.is_none() && evaluator.policy.is_none() {
        return (tasks, None);
    }
    let refused = round.overdue_moves(account).into_iter().filter_map(|BestMove { to, evidence, stay }| {
        let stay = stay.or_else(|| veto(evaluator, subject, &account.layouts[to].weights, evidence))?;
        tasks.to_mut()[to] = LayoutTick { suspended: true, ..LayoutTick::default() };
        Some(BestMove { to, evidence, stay: Some(stay) })
    });
    let best = refused.max_by_key(|refused| refused.evidence.saving);
    (tasks, best)
}

/// The move that a decision is about: `chosen` if it may go ahead. Otherwise a `refused` move comes first, so that the
/// decision names the refusal.
fn move_to_consider(chosen: Option<BestMove>, refused: Option<BestMove>) -> Option<BestMove> {
    let may_go_ahead = chosen.as_ref().is_some_and(|chosen| chosen.stay.is_none());
    if may_go_ahead { chosen } else { refused.or(chosen) }
}

/// Indexed by region. Zero where the subject has no load and may not have any.
fn rates(evaluator: &CostContext, subject: &CostSubject, feasible: &Feasible) -> Vec<HourlyRate> {
    let rate = |region: RegionIx| {
        let barred =
            feasible.bars[region.at()].is_some_and(|bar| matches!(bar, BarReason::Closed(_)) || bar.is_outranked());
        if barred && share(&subject.current, region) == Bps::ZERO {
            return HourlyRate::default();
        }
        let model = &subject.model;
        let price = evaluator.price(subject, region);
        let price = price.as_ref();
        let terms = subject.hourly(region, price, evaluator.rtt(subject, region));
        HourlyRate {
            now: terms.total().min(HOURLY_MAX),
            billed: terms.billed(),
            swing: price.map(|p| model.swing(p)).unwrap_or_default().clamp(PicoDollars::ZERO - HOURLY_MAX, HOURLY_MAX),
            unavailable: price.is_some_and(|p| !p.available),
            carbon: price.map_or(0, |p| model.carbon(p)),
        }
    };
    evaluator.cx.all_regions().map(rate).collect()
}

/// Holds a move for the first tick in which a region is above the carbon ceiling. The solver's proposal is always one
/// tick old, so it was computed without the breach. Moving at once could miss a cheaper layout below the ceiling, which
/// the next proposal will have.
fn awaits_proposal(evaluator: &CostContext, subject: &CostSubject, basis: MoveBasis) -> Option<StayReason> {
    let last = evaluator.cx.q.view.cost.decision(subject.key.0, evaluator.cx.group_of(subject.splits[0]));
    let is_new = basis == MoveBasis::CarbonCeiling && last.and_then(|d| d.evidence).is_none_or(|e| e.basis != basis);
    is_new.then(|| StayReason::Held("the cheapest layout below the carbon ceiling is being computed".to_owned()))
}

/// The rule that blocks an otherwise worthwhile move, if any.
fn stay_reason(
    evaluator: &CostContext,
    subject: &CostSubject,
    spent: &MonthlySpend,
    cost: PicoDollars,
    resumed: bool,
) -> Option<StayReason> {
    let cx = evaluator.cx;
    if !cx.q.fleet.optimises() {
        return Some(StayReason::Held("`failover` mode only reports cost and carbon moves".to_owned()));
    }
    let first = subject.splits[0];
    let last_moved = cx.q.state.moved.get(subject.key.0.at()).copied().flatten();
    let dwell = last_moved.map(|at| cx.q.now.since(at));
    if let Some(dwell) = dwell.filter(|dwell| *dwell < cx.q.fleet.rules.min_dwell && !resumed) {
        return Some(StayReason::DwellTime(dwell));
    }
    let busy = |s: &usize| {
        cx.mode[*s] != SplitMode::Open
            || evaluator.ledger.unplaced[*s] > 0
            || is_ramping(cx, *s, MoveKind::Voluntary)
            || subject.current.iter().any(|w| pinned(cx.location(*s, w.region)))
    };
    let hold = paused(cx, MoveKind::Economic).or_else(|| step_blocker(cx, first)).map(|blocker| blocker.reason);
    // The wait between steps is no reason to refuse a move: the cycle enforces it when it carries the decision out.
    let hold = hold.filter(|reason| !matches!(reason, Reason::ShareCap { .. }));
    if let Some(reason) = hold.or_else(|| subject.splits.iter().any(busy).then_some(Reason::SafetyFirst)) {
        return Some(StayReason::Held(reason_message(&reason, cx.q.fleet)));
    }
    limits::budget(evaluator.economics, cx.service_of(first), spent, cost)
}

/// Year × 12 + month − 1, by the Gregorian calendar in UTC.
fn month(wall: Wall) -> u32 {
    let Ok(utc) = OffsetDateTime::from_unix_timestamp(wall.0.max(0) / 1000) else { return u32::MAX };
    utc.year().unsigned_abs() * 12 + u32::from(u8::from(utc.month())) - 1
}

#[cfg(test)]
mod tests {
    use super::{Wall, month};

    #[test]
    fn month_changes_at_midnight_utc() {
        for (first, year, number) in [(1_709_251_200, 2024, 3), (1_798_761_600, 2027, 1), (4_107_542_400, 2100, 3)] {
            assert_eq!(month(Wall(first * 1_000)), year * 12 + number - 1);
            assert_eq!(month(Wall(first * 1_000 - 1)), year * 12 + number - 2);
        }
    }
}
