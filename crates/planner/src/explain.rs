//! Builds a cycle's report from the results of the tiers. Makes no decisions.

use crate::ledger::quantum;
use crate::place::{Case, Ground, Stand};
use crate::previous::is_displaced;
use crate::work::Work;
use tidegate_domain::{
    Accused, Alarm, Blame, Bps, ClassSplit, Disposition, Health, MilliRps, Mono, Move, MoveKind, PathFailure, PathFrom,
    Plan, Reason, RegionIx, RegionReport, Report, ServiceIx, Serving, SplitReport, Verdict, VoteKind,
};

/// Explains a plan.
pub(crate) fn report(g: &Ground, work: &Work, plan: &Plan) -> Report {
    let coming_up = if g.all_up { Vec::new() } else { coming_up(g) };
    let mut splits = Vec::with_capacity(plan.splits.len());
    let mut moves = Vec::new();
    for (split, after) in plan.splits.iter().enumerate() {
        let carrying = (0..g.regions).map(RegionIx::from).filter(|r| work.now.get(split, *r) > 0);
        let near = carrying.map(|r| g.ring(after.group, r)).min().unwrap_or(u16::MAX);
        let far = after.weights.iter().map(|w| g.ring(after.group, w.region)).max().unwrap_or(0);
        let mut regions = entries(g, split, after);
        for entry in &mut regions {
            give_reasons(g, work, split, (near, far), entry);
        }
        for entry in regions.iter_mut().filter(|entry| !g.all_up && g.place(split, entry.region).stand == Stand::Out) {
            let up = coming_up[g.service_of(split).at() * g.regions + entry.region.at()];
            if let Some(up) = up.filter(|up| *up > g.q.now) {
                entry.reasons = [&*entry.reasons, &[Reason::ComingUp { left: up.since(g.q.now) }]].concat().into();
            }
        }
        splits.push(SplitReport { class: after.class, group: after.group, regions, waits: waits(g, work, split) });
        moves.extend(moved(g, work, split, after));
    }
    Report { splits, moves, alarms: alarms(g, plan), pools: Vec::new() }
}

fn waits(g: &Ground, work: &Work, split: usize) -> Vec<Reason> {
    let mut waits = work.waits[split].clone();
    let out = |r: usize| g.place(split, RegionIx::from(r)).stand == Stand::Held && work.now.row(split)[r] > 0;
    if !g.all_up && (0..g.regions).any(out) {
        waits.insert(0, held_by(g, split));
    }
    if g.case[split] == Case::WrongJurisdiction {
        let jurisdiction = g.q.fleet.groups[g.group_of(split).at()].jurisdiction;
        waits.push(Reason::NotPermitted { jurisdiction });
    }
    waits
}

fn held_by(g: &Ground, split: usize) -> Reason {
    if g.doubted.contains(&g.service_of(split)) {
        Reason::Doubted
    } else {
        Reason::AutomationPaused { kind: MoveKind::Safety }
    }
}

/// Per service × region: when recovery will complete, if it has begun.
fn coming_up(g: &Ground) -> Vec<Option<Mono>> {
    let f = g.q.fleet;
    let mut up = vec![None; f.services.len() * g.regions];
    for (i, e) in f.endpoints.iter().enumerate() {
        let well = g.q.judged.endpoints.get(i).and_then(|h| h.well_since);
        if let Some(since) = well {
            let at = &mut up[e.service.at() * g.regions + e.region.at()];
            *at = Some(at.map_or(since + f.rules.up_after, |a: Mono| a.min(since + f.rules.up_after)));
        }
    }
    up
}

/// One entry per region of the split, initialised with the most common reason. A large report has a million entries, so
/// they are updated in place.
fn entries(g: &Ground, split: usize, after: &ClassSplit) -> Vec<RegionReport> {
    let idle =
        |r: usize| RegionReport { region: r.into(), disposition: Disposition::Idle, reasons: Reason::Dearer.into() };
    let mut entries: Vec<RegionReport> = (0..g.regions).map(idle).collect();
    for w in &after.weights {
        if let Some(entry) = entries.get_mut(w.region.at()) {
            entry.disposition = Disposition::Carries(w.share);
        }
    }
    entries.retain(|entry| g.place(split, entry.region).stand != Stand::Empty);
    entries.shrink_to_fit();
    entries
}

#[inline]
fn give_reasons(g: &Ground, work: &Work, split: usize, rings: (u16, u16), entry: &mut RegionReport) {
    let (region, is_idle) = (entry.region, entry.disposition == Disposition::Idle);
    if let Some(reason) = closed(g, split, region) {
        entry.reasons = reason.into();
        if is_idle {
            entry.disposition = Disposition::Excluded;
        }
    } else if !is_idle {
        entry.reasons = carries(g, split, region).into();
    } else {
        match idle(g, work, split, region, rings) {
            Reason::Dearer => {}
            reason => entry.reasons = reason.into(),
        }
    }
}

/// The reason that configuration or policy excludes the class from the region, if any.
#[inline]
fn closed(g: &Ground, split: usize, region: RegionIx) -> Option<Reason> {
    let f = g.q.fleet;
    if g.case[split] == Case::WrongJurisdiction {
        return Some(Reason::NotPermitted { jurisdiction: f.groups[g.group_of(split).at()].jurisdiction });
    }
    let jurisdiction = f.regions[region.at()].jurisdiction;
    if !g.configured(split, region) {
        return Some(Reason::NotPermitted { jurisdiction });
    }
    (!g.lawful(split, region)).then(|| denied(g, split, region, MoveKind::Safety))
}

fn denied(g: &Ground, split: usize, region: RegionIx, kind: MoveKind) -> Reason {
    let jurisdiction = g.q.fleet.regions[region.at()].jurisdiction;
    let reason = g.q.mask.reason(g.class_of(split), jurisdiction, kind).to_owned();
    Reason::DeniedByPolicy { kind, reason }
}

/// The reasons for a region's current share.
fn carries(g: &Ground, split: usize, region: RegionIx) -> Vec<Reason> {
    let place = g.place(split, region);
    let mut reasons = Vec::with_capacity(1);
    if g.case[split] == Case::AllDown {
        reasons.push(Reason::AllDownHeld);
    }
    match place.stand {
        Stand::Held => reasons.extend([held_by(g, split), unfit(g, split, region, Health::Down)]),
        Stand::Out => reasons.push(unfit(g, split, region, Health::Down)),
        Stand::Unsure => reasons.push(unfit(g, split, region, Health::Unknown)),
        Stand::Slow => reasons.push(unfit(g, split, region, Health::Degraded)),
        Stand::Cut => reasons.push(not_reached(g, split, region)),
        Stand::Fit | Stand::Empty => {}
    }
    reasons.extend(place.drain.map(|id| Reason::Drained { id }));
    if reasons.is_empty() {
        reasons.push(Reason::Chosen);
    }
    if place.frozen {
        reasons.push(Reason::ApiTrouble { provider: g.q.fleet.provider_of(region) });
    }
    reasons
}

/// The reason that no move may go to a permitted region, if any.
#[inline]
fn shut(g: &Ground, split: usize, region: RegionIx) -> Option<Reason> {
    let place = g.place(split, region);
    match place.stand {
        Stand::Out | Stand::Held => return Some(unfit(g, split, region, Health::Down)),
        Stand::Unsure => return Some(unfit(g, split, region, Health::Unknown)),
        Stand::Slow => return Some(unfit(g, split, region, Health::Degraded)),
        Stand::Cut => return Some(not_reached(g, split, region)),
        Stand::Fit | Stand::Empty => {}
    }
    let kind = [MoveKind::Economic, MoveKind::Safety].into_iter().find(|kind| !g.may(split, region, *kind));
    place.drain.map(|id| Reason::Drained { id }).or_else(|| kind.map(|kind| denied(g, split, region, kind)))
}

/// The reason a region accepts no economic move.
pub(crate) fn unwelcome(g: &Ground, split: usize, region: RegionIx) -> Reason {
    let frozen = g.place(split, region).frozen.then(|| Reason::ApiTrouble { provider: g.q.fleet.provider_of(region) });
    closed(g, split, region)
        .or_else(|| shut(g, split, region))
        .or(frozen)
        .or(g.place(split, region).pods_held.then_some(Reason::PodsHeld))
        .unwrap_or(Reason::SafetyFirst)
}

/// The reason no more load fits in a region.
pub(crate) fn full(g: &Ground, split: usize, region: RegionIx) -> Reason {
    match g.place(split, region) {
        place if place.evicted > 0 => Reason::Evicted { endpoints: place.evicted, of: place.total },
        _ => {
            let (backend, limit) = (g.backend_of(split), limit(g, split, region));
            let by_pods = g.pod_limit(backend, region, false) == g.backend_limit(split, region, false);
            let ready =
                g.backends.placement(backend).filter(|_| by_pods).and_then(|p| g.pods.ready_in(g.q.fleet, p, region));
            ready.map_or(Reason::Full { limit: MilliRps(limit) }, |ready| Reason::ReadyPods { region, ready })
        }
    }
}

/// The reason a usable region carries nothing. `near` and `far` are the nearest and farthest rings that the split uses.
#[inline]
fn idle(g: &Ground, work: &Work, split: usize, region: RegionIx, (near, far): (u16, u16)) -> Reason {
    let place = g.place(split, region);
    let class = &g.q.fleet.classes[g.class_of(split).at()];
    if let Some(reason) = shut(g, split, region) {
        return reason;
    }
    if quantum(g, split) > 0 && work.now.room(g, split, region, 1) == 0 {
        return full(g, split, region);
    }
    if place.frozen {
        return Reason::ApiTrouble { provider: g.q.fleet.provider_of(region) };
    }
    if place.pods_held {
        return Reason::PodsHeld;
    }
    let meant = |reason: &&Reason| match reason {
        Reason::Weighed(ruling) => ruling.goal.is_empty() || ruling.goal.iter().any(|w| w.region == region),
        _ => work.pending[region.at()],
    };
    if let Some(reason) = work.waits[split].first().filter(meant) {
        return reason.clone();
    }
    let ring = g.ring(g.group_of(split), region);
    if ring > far {
        return Reason::FartherRing { ring };
    }
    let max = class.provider_share_max;
    if max < Bps::FULL && work.now.provider_share(g, split, region) >= max.get() {
        return Reason::ProviderShare { max };
    }
    if ring > near {
        return Reason::FartherRing { ring };
    }
    Reason::Dearer
}

/// Usable capacity of the split's service there, in milli-rps.
fn limit(g: &Ground, split: usize, region: RegionIx) -> u64 {
    u64::try_from(g.backend_limit(split, region, false) / 100_000_000).unwrap_or(u64::MAX)
}

/// Names the broadest verdict against the region.
fn unfit(g: &Ground, split: usize, region: RegionIx, health: Health) -> Reason {
    let f = g.q.fleet;
    let service = g.service_of(split);
    if health == Health::Down && g.place(split, region).evicted > 0 && !g.region_is_down(region) {
        return full(g, split, region);
    }
    let blame = g.q.judged.blamed.iter().find(|b| (b.service, b.region) == (service, region));
    // A region that fails passive checks but is too large to evacuate at once is Degraded on the same evidence.
    let says = |b: &Blame| b.health == health || (b.health == Health::Down && health == Health::Degraded);
    if let Some(b) = blame.filter(|b| says(b) && !g.region_is_down(region)) {
        let (against, edges) = (b.against, b.edges);
        return match b.slowness {
            Some(slowness) => Reason::Slow { against, edges, slowness },
            None => Reason::Erring { against, edges, rate: b.rate },
        };
    }
    if let Some(reason) = by_user_path(g, service, region).filter(|_| health == Health::Degraded) {
        return reason;
    }
    let provider = f.provider_of(region);
    let provider_down = g.q.judged.providers.get(provider.at()).is_some_and(|p| p.0 == Health::Down);
    let accused = if health == Health::Down && provider_down {
        Accused::Provider(provider)
    } else if health == Health::Down && !g.region_is_down(region) {
        // Only this service's endpoints are down, so name the first one.
        Accused::Endpoint(g.place(split, region).first)
    } else {
        Accused::Region(region)
    };
    Reason::Unfit { accused, health }
}

/// The evidence that a region is gray because of its user path, from the region's verdict or, if that is healthy, from
/// the service's endpoints.
fn by_user_path(g: &Ground, service: ServiceIx, region: RegionIx) -> Option<Reason> {
    let (endpoints, verdicts) = (&g.q.fleet.endpoints, &g.q.judged.verdicts);
    // Endpoint verdicts come last. A what-if query has no verdicts.
    let (places, own) = verdicts.split_at(verdicts.len().checked_sub(endpoints.len())?);
    let gray = |v: &&Verdict| v.health == Health::Degraded;
    let of_region = places.iter().filter(gray).find(|v| v.accused == Accused::Region(region));
    let place = g.place_of(service.at(), region);
    let onwards = || endpoints.iter().zip(own).skip(place.first.at());
    let here = || onwards().filter(|(e, _)| (e.service, e.region) == (service, region)).take(place.total as usize);
    let verdict = of_region.or_else(|| here().map(|(_, v)| v).find(gray))?;
    let against = verdict.votes.iter().filter(|v| v.kind == VoteKind::UserPath).count();
    let against = u16::try_from(against).unwrap_or(u16::MAX);
    (against > 0).then_some(Reason::UserPath { against, eligible: verdict.eligible })
}

/// The evidence that the split's clients cannot reach the region.
fn not_reached(g: &Ground, split: usize, region: RegionIx) -> Reason {
    let from = PathFrom::Group(g.group_of(split));
    let path = g.q.judged.paths.iter().find(|p| p.from == from && p.to == region);
    let of = |f: fn(&PathFailure) -> u16| path.map_or(0, f);
    Reason::NotReached {
        failing: of(|p| p.failing),
        near: of(|p| p.near),
        well: of(|p| p.well),
        elsewhere: of(|p| p.elsewhere),
    }
}

/// The change of one split, with the reason of the region that loses most.
fn moved(g: &Ground, work: &Work, split: usize, after: &ClassSplit) -> Option<Move> {
    let before = g.q.state.plan.as_ref()?.split(after.class, after.group)?;
    if before.weights.is_empty() || (before.weights == after.weights && before.serving == after.serving) {
        return None;
    }
    let kind = work.kind(split);
    let (old, new) = (work.before.row(split), work.now.row(split));
    let gained: u16 = new.iter().zip(old).map(|(n, o)| n.saturating_sub(*o)).sum();
    let lost: u16 = old.iter().zip(new).map(|(o, n)| o.saturating_sub(*n)).sum();
    let loser = before
        .weights
        .iter()
        .map(|w| w.region)
        .filter(|r| r.at() < g.regions)
        .max_by_key(|r| (old[r.at()].saturating_sub(new[r.at()]), std::cmp::Reverse(r.at())))?;
    // Newly shed load also counts as moved. A paced step sheds only through rounding.
    let share = if kind == MoveKind::Safety { gained.max(lost) } else { gained };
    let winner = (0..g.regions).max_by_key(|r| (new[*r].saturating_sub(old[*r]), std::cmp::Reverse(*r)));
    let back = winner.map(RegionIx::from).filter(|r| {
        let place = g.place(split, *r);
        let was = g.q.state.returning.binary_search(r).is_ok();
        was && place.stand == Stand::Fit && place.drain.is_none() && new[r.at()] > old[r.at()]
    });
    let service = g.service_of(split);
    let mut came_along = g.q.judged.followed.iter().filter(|f| {
        let (kept, has) = (old[f.from.at()], new[f.from.at()]);
        kind == MoveKind::Voluntary && f.service == service && has > kept && is_displaced(g, split, f.from)
    });
    let cause = match came_along.next() {
        Some(f) => Reason::Followed { from: f.from, to: f.to },
        None => lost_because(g, split, loser, kind, lost, back),
    };
    Some(Move { class: after.class, group: after.group, kind, share: Bps::clamped(u64::from(share)), cause })
}

/// `back` is the region that gains the most, if it was previously Down or drained.
fn lost_because(
    g: &Ground,
    split: usize,
    loser: RegionIx,
    kind: MoveKind,
    lost: u16,
    back: Option<RegionIx>,
) -> Reason {
    let place = g.place(split, loser);
    if g.case[split] == Case::AllDown {
        return Reason::AllDownHeld;
    }
    if let Some(reason) = closed(g, split, loser) {
        return reason;
    }
    if let Some(ruling) = g.ruling(split).filter(|_| kind == MoveKind::Economic) {
        return Reason::Weighed(Box::new(ruling.clone()));
    }
    let away = matches!(place.stand, Stand::Out | Stand::Cut) || place.drain.is_some();
    if let Some(to) = back.filter(|_| !away) {
        return Reason::Unfit { accused: Accused::Region(to), health: Health::Healthy };
    }
    match (kind, place.stand, place.drain) {
        (MoveKind::Safety, Stand::Out, _) => unfit(g, split, loser, Health::Down),
        (MoveKind::Safety, Stand::Cut, _) => not_reached(g, split, loser),
        (MoveKind::Voluntary, _, Some(id)) => Reason::Drained { id },
        (MoveKind::Voluntary, Stand::Slow, None) => unfit(g, split, loser, Health::Degraded),
        (MoveKind::Safety, _, _) if lost == 0 => Reason::Chosen,
        (MoveKind::Safety, _, _) => full(g, split, loser),
        (MoveKind::Voluntary | MoveKind::Economic, _, _) => match g.ring(g.group_of(split), loser) {
            0 => Reason::Dearer,
            ring => Reason::FartherRing { ring },
        },
    }
}

/// Each Unknown region, with the time at which it raises an alarm.
pub(crate) fn unknown_since(g: &Ground) -> Vec<(RegionIx, Mono)> {
    let alarm = g.q.fleet.rules.unknown_alarm;
    let holds = |r: usize| g.order.first().is_some_and(|o| o.contains(&RegionIx::from(r)));
    let all = g.q.judged.regions.iter().enumerate();
    all.filter(|(r, (health, _))| *health == Health::Unknown && holds(*r))
        .map(|(r, (_, since))| (RegionIx::from(r), *since + alarm))
        .collect()
}

fn alarms(g: &Ground, plan: &Plan) -> Vec<Alarm> {
    let mut alarms: Vec<Alarm> = g.q.judged.all_down.iter().map(|class| Alarm::AllDown { class: *class }).collect();
    let stood = |class: tidegate_domain::ClassIx| {
        let standing = |group: usize| g.q.state.plan.as_ref().and_then(|p| p.split(class, group.into()));
        (0..g.groups).filter_map(standing).any(|s| !s.weights.is_empty())
    };
    let out_of_sight = g.q.judged.out_of_sight.iter().copied().filter(|class| stood(*class));
    alarms.extend(out_of_sight.map(|class| Alarm::AllDown { class }));
    for (split, s) in plan.splits.iter().enumerate() {
        match (g.case[split], s.serving) {
            (Case::AllDown, _) => alarms.push(Alarm::AllDown { class: s.class }),
            (_, Serving::NoPlace) => alarms.push(Alarm::NoPlace { class: s.class }),
            (_, Serving::Routed { shed }) if shed > Bps::ZERO => {
                alarms.push(Alarm::Shedding { class: s.class, group: s.group, shed });
            }
            (_, Serving::Routed { .. } | Serving::WrongJurisdiction) => {}
        }
    }
    alarms.extend(g.doubted.iter().map(|service| Alarm::Doubt { service: *service }));
    let long = unknown_since(g).into_iter().filter(|(_, at)| *at <= g.q.now);
    alarms.extend(long.map(|(region, _)| Alarm::LongUnknown { region }));
    let rule = g.q.fleet.rules.unknown_alarm;
    let cut = g.q.judged.cut_off.iter().filter(|c| c.since + rule <= g.q.now);
    alarms.extend(cut.map(|c| Alarm::CutOff { vantage: c.vantage }));
    let apis = g.q.judged.apis.iter().filter(|a| a.since + rule <= g.q.now);
    alarms.extend(g.q.judged.partition.iter().filter(|p| p.since + rule <= g.q.now).map(|_| Alarm::Partition));
    alarms.extend(g.q.judged.followed.iter().map(|f| Alarm::Followed { service: f.service }));
    alarms.extend(apis.map(|a| Alarm::ApiTrouble { provider: a.provider }));
    alarms.sort();
    alarms.dedup();
    alarms
}
