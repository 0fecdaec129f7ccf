//! Builds a cycle's report from the results of the tiers. Makes no decisions.

use crate::context::pods::LOAD_PER_MILLI_RPS;
use crate::context::previous::is_displaced;
use crate::context::{Action, LocationStatus, PlanningContext, SplitMode, SplitView};
use crate::draft::Draft;
use crate::draft::ledger::quantum;
use tidegate_domain::{
    Alarm, Bps, ClassIx, ClassSplit, CycleReport, Disposition, EndpointIx, Health, MilliRps, Mono, Move, MoveKind,
    PassiveFailure, PathFailure, PathFrom, Plan, Reason, Reasons, RegionIx, RegionReport, Scope, ServiceIx, Serving,
    SplitReport, Subject, Verdict, VoteKind,
};

pub(crate) fn report(cx: &PlanningContext, draft: &Draft, plan: &Plan) -> CycleReport {
    let recovery = if cx.all_up { Vec::new() } else { recovery_times(cx) };
    let any_recovers = recovery.iter().any(Option::is_some);
    let mut splits = Vec::with_capacity(plan.splits.len());
    let mut moves = Vec::new();
    for (split, after) in plan.splits.iter().enumerate() {
        let mut regions = entries(cx, draft, split, after);
        if any_recovers {
            add_recovery_reasons(cx, split, &recovery, &mut regions);
        }
        splits.push(SplitReport { class: after.class, group: after.group, regions, waits: waits(cx, draft, split) });
        moves.extend(moved(cx, draft, split, after));
    }
    CycleReport { splits, moves, alarms: alarms(cx, plan), pools: Vec::new(), name_waits: Vec::new() }
}

/// Where a split's load is, which is what its idle regions are compared with.
#[derive(Debug)]
struct Layout {
    /// The nearest and the farthest ring that it uses.
    near: u16,
    far: u16,
    provider_share_max: Bps,
    /// By provider: its share. Empty if the class has no maximum.
    provider_shares: Vec<u16>,
}

impl Layout {
    fn of(cx: &PlanningContext, draft: &Draft, view: &SplitView, after: &ClassSplit) -> Self {
        let near = draft.now.carrying(view.split).map(|(region, _)| view.ring(region)).min().unwrap_or(u16::MAX);
        let far = after.weights.iter().map(|w| view.ring(w.region)).max().unwrap_or(0);
        let provider_share_max = cx.q.fleet.classes[after.class.at()].provider_share_max;
        let provider_shares =
            if provider_share_max < Bps::FULL { draft.now.provider_shares(cx, view.split) } else { Vec::new() };
        Self { near, far, provider_share_max, provider_shares }
    }
}

/// Adds the remaining recovery time to each region that is Down. `recovery` comes from [`recovery_times`].
fn add_recovery_reasons(cx: &PlanningContext, split: usize, recovery: &[Option<Mono>], regions: &mut [RegionReport]) {
    for entry in regions {
        if cx.location(split, entry.region).status == LocationStatus::Down
            && let Some(up) = recovery[cx.service_of(split).at() * cx.regions + entry.region.at()]
            && up > cx.q.now
        {
            let recovering = [Reason::Recovering { left: up.since(cx.q.now) }];
            entry.reasons = [&*entry.reasons, &recovering].concat().into();
        }
    }
}

fn waits(cx: &PlanningContext, draft: &Draft, split: usize) -> Vec<Reason> {
    let mut waits = draft.waits[split].clone();
    let is_held =
        |r: usize| cx.location(split, RegionIx::from(r)).status == LocationStatus::Held && draft.now.row(split)[r] > 0;
    if !cx.all_up && cx.is_held(cx.service_of(split)) && (0..cx.regions).any(is_held) {
        waits.insert(0, held_by(cx, split));
    }
    if cx.mode[split] == SplitMode::WrongJurisdiction {
        let jurisdiction = cx.q.fleet.groups[cx.group_of(split).at()].jurisdiction;
        waits.push(Reason::NotPermitted { jurisdiction });
    }
    waits
}

fn held_by(cx: &PlanningContext, split: usize) -> Reason {
    if cx.held_services.contains(&cx.service_of(split)) {
        Reason::MassFailureHold
    } else {
        Reason::AutomationPaused { kind: MoveKind::Safety }
    }
}

/// Per service × region: when recovery will complete, if it has begun. Empty if it has begun nowhere.
fn recovery_times(cx: &PlanningContext) -> Vec<Option<Mono>> {
    let fleet = cx.q.fleet;
    if cx.q.health.endpoints.iter().all(|health| health.healthy_since.is_none()) {
        return Vec::new();
    }
    let mut up = vec![None; fleet.services.len() * cx.regions];
    for (i, e) in fleet.endpoints.iter().enumerate() {
        let health = cx.q.health.endpoints.get(i);
        if let Some(due) = health.and_then(|h| Some(h.healthy_since? + h.recovery_delay(fleet.rules.up_after))) {
            let at = &mut up[e.service.at() * cx.regions + e.region.at()];
            *at = Some(at.map_or(due, |a: Mono| a.min(due)));
        }
    }
    up
}

/// One entry for each region in which the split's service has endpoints.
fn entries(cx: &PlanningContext, draft: &Draft, split: usize, after: &ClassSplit) -> Vec<RegionReport> {
    let view = cx.split_view(split);
    let layout = Layout::of(cx, draft, &view, after);
    let mut entries = Vec::with_capacity(cx.all_regions().filter(|region| view.has_endpoints(*region)).count());
    for region in cx.all_regions().filter(|region| view.has_endpoints(*region)) {
        let carries = after.weights.iter().find(|w| w.region == region).map(|w| Disposition::Carries(w.share));
        let (disposition, reasons) = match (excluded_reason(cx, &view, region), carries) {
            (Some(reason), _) => (carries.unwrap_or(Disposition::Excluded), reason.into()),
            (None, Some(carries)) => (carries, carrying_reasons(cx, split, region)),
            (None, None) => (Disposition::Idle, idle(cx, draft, &view, region, &layout).into()),
        };
        entries.push(RegionReport { region, disposition, reasons });
    }
    entries
}

/// The reason that configuration or policy excludes the class from the region, if any.
#[inline]
fn excluded_reason(cx: &PlanningContext, view: &SplitView, region: RegionIx) -> Option<Reason> {
    let fleet = cx.q.fleet;
    let split = view.split;
    if cx.mode[split] == SplitMode::WrongJurisdiction {
        return Some(Reason::NotPermitted { jurisdiction: fleet.groups[cx.group_of(split).at()].jurisdiction });
    }
    if view.is_candidate(region) {
        return None;
    }
    if !view.configured(region) {
        return Some(Reason::NotPermitted { jurisdiction: fleet.regions[region.at()].jurisdiction });
    }
    Some(denied(cx, split, region, MoveKind::Safety))
}

fn denied(cx: &PlanningContext, split: usize, region: RegionIx, kind: MoveKind) -> Reason {
    let jurisdiction = cx.q.fleet.regions[region.at()].jurisdiction;
    let class = cx.class_of(split);
    let is_allowed_alone = cx.configured(split, region) && cx.q.mask.allows(class, jurisdiction, kind);
    let reason = if is_allowed_alone && !cx.may(split, region, kind) {
        "it shares a follower with a class that may not run there"
    } else {
        cx.q.mask.reason(class, jurisdiction, kind)
    };
    Reason::DeniedByPolicy { kind, reason: reason.to_owned() }
}

/// The reasons for a region's current share.
fn carrying_reasons(cx: &PlanningContext, split: usize, region: RegionIx) -> Reasons {
    let location = cx.location(split, region);
    let is_unrestricted = location.status == LocationStatus::Healthy && location.drain.is_none() && !location.frozen;
    // The usual case needs no list, and so no allocation.
    if is_unrestricted && cx.mode[split] != SplitMode::AllDown {
        return Reason::Chosen.into();
    }
    let mut reasons = Vec::with_capacity(1);
    if cx.mode[split] == SplitMode::AllDown {
        reasons.push(Reason::AllDownHeld);
    }
    match location.status {
        LocationStatus::Held => reasons.extend([held_by(cx, split), unfit(cx, split, region, Health::Down)]),
        LocationStatus::Down => reasons.push(unfit(cx, split, region, Health::Down)),
        LocationStatus::Unknown => reasons.push(unfit(cx, split, region, Health::Unknown)),
        LocationStatus::Degraded => reasons.push(unfit(cx, split, region, Health::Degraded)),
        LocationStatus::Unreachable => reasons.push(unreachable_reason(cx, split, region)),
        LocationStatus::Healthy | LocationStatus::Empty => {}
    }
    reasons.extend(location.drain.map(|id| Reason::Drained { id }));
    if reasons.is_empty() {
        reasons.push(Reason::Chosen);
    }
    if location.frozen {
        reasons.push(Reason::ApiImpaired { provider: cx.q.fleet.provider_of(region) });
    }
    reasons.into()
}

/// The reason that no move may go to a permitted region, if any.
#[inline]
fn unavailable_reason(cx: &PlanningContext, view: &SplitView, region: RegionIx) -> Option<Reason> {
    let split = view.split;
    let location = view.location(region);
    match location.status {
        LocationStatus::Down | LocationStatus::Held => return Some(unfit(cx, split, region, Health::Down)),
        LocationStatus::Unknown => return Some(unfit(cx, split, region, Health::Unknown)),
        LocationStatus::Degraded => return Some(unfit(cx, split, region, Health::Degraded)),
        LocationStatus::Unreachable => return Some(unreachable_reason(cx, split, region)),
        LocationStatus::Healthy | LocationStatus::Empty => {}
    }
    let kind = [MoveKind::Economic, MoveKind::Safety].into_iter().find(|kind| !view.may(region, *kind));
    location.drain.map(|id| Reason::Drained { id }).or_else(|| kind.map(|kind| denied(cx, split, region, kind)))
}

/// The reason a region accepts no economic move.
pub(crate) fn economic_block_reason(cx: &PlanningContext, split: usize, region: RegionIx) -> Reason {
    let view = cx.split_view(split);
    if let Some(reason) = excluded_reason(cx, &view, region).or_else(|| unavailable_reason(cx, &view, region)) {
        return reason;
    }
    let location = cx.location(split, region);
    if location.frozen {
        Reason::ApiImpaired { provider: cx.q.fleet.provider_of(region) }
    } else if location.pods_held {
        Reason::PodsHeld
    } else {
        Reason::SafetyFirst
    }
}

/// The reason no more load fits in a region.
pub(crate) fn full(cx: &PlanningContext, split: usize, region: RegionIx) -> Reason {
    let location = cx.location(split, region);
    if location.evicted > 0 {
        let evicted = Reason::Evicted { endpoints: location.evicted, total: location.total };
        return endpoint_drain_reason(cx, split, region).unwrap_or(evicted);
    }
    let backend = cx.backend_of(split);
    let limit = cx.backend_limit(split, region, false);
    if let Some(placement) = cx.backends.placement(backend)
        && cx.pod_limit(backend, region, false) == limit
        && let Some(ready) = cx.pods.ready_in(cx.q.fleet, placement, region)
    {
        return Reason::ReadyPods { region, ready };
    }
    Reason::Full { limit: MilliRps(u64::try_from(limit / LOAD_PER_MILLI_RPS).unwrap_or(u64::MAX)) }
}

/// Names the drain that reduces the split's capacity in the region, unless an eviction notice does too.
fn endpoint_drain_reason(cx: &PlanningContext, split: usize, region: RegionIx) -> Option<Reason> {
    let here = |e: EndpointIx| {
        cx.q.fleet.endpoints.get(e.at()).is_some_and(|e| (e.service, e.region) == (cx.service_of(split), region))
    };
    let drain = cx.q.view.intents.drains.iter().find(|d| matches!(d.scope, Scope::Endpoint(e) if here(e)))?;
    (!cx.evicting[region.at()]).then_some(Reason::Drained { id: drain.id })
}

/// The reason a usable region carries nothing.
#[inline]
fn idle(cx: &PlanningContext, draft: &Draft, view: &SplitView, region: RegionIx, layout: &Layout) -> Reason {
    let split = view.split;
    let location = view.location(region);
    if let Some(reason) = unavailable_reason(cx, view, region) {
        return reason;
    }
    if quantum(cx, split) > 0 && draft.now.headroom(cx, split, region, 1) == 0 {
        return full(cx, split, region);
    }
    if location.frozen {
        return Reason::ApiImpaired { provider: cx.q.fleet.provider_of(region) };
    }
    if location.pods_held {
        return Reason::PodsHeld;
    }
    let applies = |reason: &&Reason| match reason {
        Reason::Cost(decision) => decision.goal.is_empty() || decision.goal.iter().any(|w| w.region == region),
        _ => draft.pending[region.at()],
    };
    if let Some(reason) = draft.waits[split].first().filter(applies) {
        return reason.clone();
    }
    if !cx.q.fleet.optimises() {
        return Reason::Assertion { rule: "healthy traffic stays where it is in `failover` mode".to_owned() };
    }
    let ring = view.ring(region);
    if ring > layout.far {
        return Reason::FartherRing { ring };
    }
    let max = layout.provider_share_max;
    if max < Bps::FULL && layout.provider_shares[cx.q.fleet.provider_of(region).at()] >= max.get() {
        return Reason::ProviderShare { max };
    }
    if ring > layout.near {
        return Reason::FartherRing { ring };
    }
    Reason::MoreExpensive
}

/// Names the broadest verdict against the region.
fn unfit(cx: &PlanningContext, split: usize, region: RegionIx, health: Health) -> Reason {
    let service = cx.service_of(split);
    if health == Health::Down && cx.location(split, region).evicted > 0 && !cx.region_is_down(region) {
        return full(cx, split, region);
    }
    let failure = cx.passive_failures(service).iter().find(|f| f.region == region);
    // A region that fails passive checks but is too large to evacuate at once is Degraded on the same evidence.
    let explains = |f: &PassiveFailure| f.health == health || (f.health == Health::Down && health == Health::Degraded);
    let failure = failure.filter(|f| explains(f) && !cx.region_is_down(region));
    if let Some(&PassiveFailure { affected, edges, rate, .. }) = failure {
        return Reason::RequestErrors { affected, edges, rate };
    }
    if health == Health::Degraded
        && let Some(reason) = by_user_path(cx, service, region)
    {
        return reason;
    }
    let provider = cx.q.fleet.provider_of(region);
    let provider_down = cx.q.health.providers.get(provider.at()).is_some_and(|p| p.0 == Health::Down);
    let subject = if health == Health::Down && provider_down {
        Subject::Provider(provider)
    } else if health == Health::Down && !cx.region_is_down(region) {
        // Only this service's endpoints are down, so name the first one.
        Subject::Endpoint(cx.location(split, region).first)
    } else {
        Subject::Region(region)
    };
    Reason::Unfit { subject, health }
}

/// The evidence that a region is gray because of its user path, from the region's verdict or, if that is healthy, from
/// the service's endpoints.
fn by_user_path(cx: &PlanningContext, service: ServiceIx, region: RegionIx) -> Option<Reason> {
    let endpoints = &cx.q.fleet.endpoints;
    let verdicts = &cx.q.health.verdicts;
    // Endpoint verdicts come last. A what-if query has no verdicts.
    let (locations, endpoint_verdicts) = verdicts.split_at(verdicts.len().checked_sub(endpoints.len())?);
    let gray = |v: &&Verdict| v.health == Health::Degraded;
    let of_region = locations.iter().filter(gray).find(|v| v.subject == Subject::Region(region));
    let location = cx.location_of(service.at(), region);
    let here = || cx.endpoints_in(service, region).filter(|e| *e >= location.first).take(location.total as usize);
    let verdict = of_region.or_else(|| here().map(|e| &endpoint_verdicts[e.at()]).find(gray))?;
    let affected = verdict.votes.iter().filter(|v| v.kind == VoteKind::UserPath).count();
    let affected = u16::try_from(affected).unwrap_or(u16::MAX);
    (affected > 0).then_some(Reason::UserPath { affected, eligible: verdict.eligible })
}

/// The evidence that the split's clients cannot reach the region.
fn unreachable_reason(cx: &PlanningContext, split: usize, region: RegionIx) -> Reason {
    match cx.failed_path(split, region) {
        Some(&PathFailure { failing, near, healthy, elsewhere, .. }) => {
            Reason::Unreachable { failing, near, healthy, elsewhere }
        }
        None => Reason::Unreachable { failing: 0, near: 0, healthy: 0, elsewhere: 0 },
    }
}

/// The change of one split, with the reason of the region that loses most.
fn moved(cx: &PlanningContext, draft: &Draft, split: usize, after: &ClassSplit) -> Option<Move> {
    let before = cx.q.state.plan.as_ref()?.split(after.class, after.group)?;
    if before.weights.is_empty() || (before.weights == after.weights && before.serving == after.serving) {
        return None;
    }
    let kind = draft.kind(split);
    let old = draft.before.row(split);
    let new = draft.now.row(split);
    let gained: u16 = new.iter().zip(old).map(|(n, o)| n.saturating_sub(*o)).sum();
    let lost: u16 = old.iter().zip(new).map(|(o, n)| o.saturating_sub(*n)).sum();
    let weighted = before.weights.iter().map(|w| w.region).filter(|r| r.at() < cx.regions);
    let loser = weighted.max_by_key(|r| (old[r.at()].saturating_sub(new[r.at()]), std::cmp::Reverse(r.at())))?;
    // Newly shed load also counts as moved. A paced step sheds only through rounding.
    let share = if kind == MoveKind::Safety { gained.max(lost) } else { gained };
    let winner = (0..cx.regions).max_by_key(|r| (new[*r].saturating_sub(old[*r]), std::cmp::Reverse(*r)));
    let recovered = winner.map(RegionIx::from).filter(|r| {
        let location = cx.location(split, *r);
        let was_returning = cx.q.state.returning.binary_search(r).is_ok();
        was_returning
            && location.status == LocationStatus::Healthy
            && location.drain.is_none()
            && new[r.at()] > old[r.at()]
    });
    let service = cx.service_of(split);
    let mut followed = cx.q.health.followed_failures.iter().filter(|f| {
        let had = old[f.from.at()];
        let has = new[f.from.at()];
        kind == MoveKind::Voluntary && f.service == service && has > had && is_displaced(cx, split, f.from)
    });
    let returned_to = if draft.returned[split] { winner.map(RegionIx::from) } else { None };
    let cause = match (returned_to, followed.next()) {
        (Some(region), _) => Reason::DetourEnded { region },
        (None, Some(f)) => Reason::FailureFollowed { from: f.from, to: f.to },
        (None, None) => move_cause(cx, split, loser, kind, lost, recovered),
    };
    Some(Move { class: after.class, group: after.group, kind, share: Bps::clamped(u64::from(share)), cause })
}

/// The reason that an application with local data has left `region`.
fn cause_of_leaving_data(cx: &PlanningContext, split: usize, region: RegionIx) -> Option<Reason> {
    let location = cx.hidden_locations.get(&(cx.backend_of(split), region))?;
    let subject = if cx.region_is_down(region) { Subject::Region(region) } else { Subject::Endpoint(location.first) };
    if location.status == LocationStatus::Down {
        Some(Reason::Unfit { subject, health: Health::Down })
    } else if cx.failed_path(split, region).is_some() {
        Some(unreachable_reason(cx, split, region))
    } else if location.gray {
        Some(Reason::Unfit { subject, health: Health::Degraded })
    } else {
        location.drain.map(|id| Reason::Drained { id })
    }
}

/// `recovered` is the region that gains the most, if it was previously Down or drained.
fn move_cause(
    cx: &PlanningContext,
    split: usize,
    loser: RegionIx,
    kind: MoveKind,
    lost: u16,
    recovered: Option<RegionIx>,
) -> Reason {
    let location = cx.location(split, loser);
    if cx.mode[split] == SplitMode::AllDown {
        return Reason::AllDownHeld;
    }
    let view = cx.split_view(split);
    let may_serve = cx.mode[split] != SplitMode::WrongJurisdiction && view.may(loser, MoveKind::Safety);
    if may_serve && !view.has_endpoints(loser) {
        return cause_of_leaving_data(cx, split, loser).unwrap_or(Reason::NoEndpoint);
    }
    if let Some(reason) = excluded_reason(cx, &view, loser) {
        return reason;
    }
    if kind == MoveKind::Economic
        && cx.q.fleet.optimises()
        && let Some(decision) = cx.cost_decision(split)
    {
        return Reason::Cost(Box::new(decision.clone()));
    }
    let unavailable = location.status.permits(Action::LeaveAtOnce) || location.drain.is_some();
    if !unavailable && let Some(to) = recovered {
        return Reason::Unfit { subject: Subject::Region(to), health: Health::Healthy };
    }
    match (kind, location.status, location.drain) {
        (MoveKind::Safety, LocationStatus::Down, _) => unfit(cx, split, loser, Health::Down),
        (MoveKind::Safety, LocationStatus::Unreachable, _) => unreachable_reason(cx, split, loser),
        (MoveKind::Voluntary, _, Some(id)) => Reason::Drained { id },
        (MoveKind::Voluntary, LocationStatus::Degraded, None) => unfit(cx, split, loser, Health::Degraded),
        (MoveKind::Safety, _, _) if lost == 0 => Reason::Chosen,
        (MoveKind::Safety, _, _) => full(cx, split, loser),
        (MoveKind::Voluntary | MoveKind::Economic, _, _) => match cx.ring(cx.group_of(split), loser) {
            0 => Reason::MoreExpensive,
            ring => Reason::FartherRing { ring },
        },
    }
}

/// Each Unknown region, with the time at which it raises an alarm. One that clients have left as unreachable raises none.
pub(crate) fn unknown_alarm_times(cx: &PlanningContext) -> Vec<(RegionIx, Mono)> {
    let alarm = cx.q.fleet.rules.unknown_alarm;
    let has_endpoints = |r: usize| cx.order.first().is_some_and(|o| o.contains(&RegionIx::from(r)));
    let all = cx.q.health.regions.iter().enumerate();
    let was_left = |r: usize| cx.q.health.paths.iter().any(|p| p.to.at() == r && matches!(p.from, PathFrom::Group(_)));
    all.filter(|(r, (health, _))| *health == Health::Unknown && has_endpoints(*r) && !was_left(*r))
        .map(|(r, (_, since))| (RegionIx::from(r), *since + alarm))
        .collect()
}

fn alarms(cx: &PlanningContext, plan: &Plan) -> Vec<Alarm> {
    // A class whose requests go only to regions of unknown health is not known to fail, and pages nobody.
    let is_stranded = |class: &&ClassIx| cx.splits_of(**class).any(|split| cx.is_stranded(split));
    let lost = cx.q.health.all_down.iter().chain(&cx.q.health.all_unknown).filter(is_stranded);
    let mut alarms: Vec<Alarm> = lost.map(|class| Alarm::AllDown { class: *class }).collect();
    for (split, s) in plan.splits.iter().enumerate() {
        // Its clients cannot reach the region, and have nowhere else to go: the others may be drained.
        let is_lost = |r: RegionIx| {
            cx.location(split, r).status == LocationStatus::Unknown
                && cx.failed_path(split, r).is_some_and(|path| path.service.is_some())
        };
        if !cx.q.health.paths.is_empty() && !cx.is_held(cx.service_of(split)) && s.receivers().any(is_lost) {
            alarms.push(Alarm::AllDown { class: s.class });
        }
        match (cx.mode[split], s.serving) {
            (SplitMode::AllDown, _) => alarms.push(Alarm::AllDown { class: s.class }),
            (_, Serving::NoRegion) => alarms.push(Alarm::NoRegion { class: s.class }),
            (_, Serving::Routed { shed }) if shed > Bps::ZERO => {
                alarms.push(Alarm::Shedding { class: s.class, group: s.group, shed });
            }
            (_, Serving::Routed { .. } | Serving::WrongJurisdiction) => {}
        }
    }
    alarms.extend(cx.held_services.iter().map(|service| Alarm::MassFailureHold { service: *service }));
    let long_unknown = unknown_alarm_times(cx).into_iter().filter(|(_, at)| *at <= cx.q.now);
    alarms.extend(long_unknown.map(|(region, _)| Alarm::LongUnknown { region }));
    let health = cx.q.health;
    let has_lasted = |since: Mono| since + cx.q.fleet.rules.unknown_alarm <= cx.q.now;
    let cut_off = health.cut_off.iter().filter(|prober| has_lasted(prober.since));
    alarms.extend(cut_off.map(|prober| Alarm::CutOff { vantage: prober.vantage }));
    if health.partition.as_ref().is_some_and(|partition| has_lasted(partition.since)) {
        alarms.push(Alarm::Partition);
    }
    alarms.extend(health.followed_failures.iter().map(|failure| Alarm::FailureFollowed { service: failure.service }));
    let impaired = health.apis.iter().filter(|api| has_lasted(api.since));
    alarms.extend(impaired.map(|api| Alarm::ApiImpaired { provider: api.provider }));
    alarms.sort();
    alarms.dedup();
    alarms
}
