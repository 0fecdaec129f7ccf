//! Elects the next primary, and records why each other member was rejected.

use super::facts::{AgentStatus, MemberFacts, PostgresState, ReplicaStatus};
use super::{FailoverQuery, fence};
use tidegate_domain::{
    CandidateRejection, DataLoss, Epoch, FailoverBlocker, Health, LossBound, MemberId, MemberSet, Millis, Mono,
    PrimarySample, PromotionDecision, WalPosition, Wall,
};

pub(crate) enum Election {
    Chosen(PromotionDecision),
    /// More responses may arrive until this time.
    Wait(Mono),
    /// No member can be chosen, and waiting will not help.
    Blocked(FailoverBlocker),
}

/// The ranking criteria, most significant first. Every ranked candidate already has the data that must not be lost.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CandidateRank {
    /// An operator requested it as the switchover target.
    is_target: bool,
    /// It is the old primary, which stays if the switchover target cannot take over.
    is_old_primary: bool,
    /// Set if writes may be lost: keeping more writes then outranks health.
    retained: Option<WalPosition>,
    /// Neither slow nor returning errors.
    healthy: bool,
    position: Option<WalPosition>,
}
impl CandidateRank {
    fn of(q: &FailoverQuery, m: &MemberFacts) -> Self {
        let position = replica(q, m).ok().and_then(|r| r.position());
        let is_old_primary = q.record.switchover_target.is_some() && q.record.primary == Some(m.id);
        let retained = position.filter(|_| may_lose(q));
        Self {
            is_target: switchover_target(q) == Some(m.id),
            is_old_primary,
            retained,
            healthy: m.health == Health::Healthy,
            position,
        }
    }
}

/// Evaluates every member once the fence is proven, and chooses the best unrejected one of `candidates`.
pub(crate) fn elect(q: &FailoverQuery, candidates: Option<MemberSet>) -> Election {
    let waited = q.since + q.times.wait();
    let deadline = response_deadline(q);
    let otherwise = |blocker: FailoverBlocker| match q.now {
        now if now < waited => Election::Wait(waited),
        now if now < deadline => Election::Wait(deadline),
        _ => Election::Blocked(blocker),
    };
    if fence::awaits_proxies(q) {
        return otherwise(FailoverBlocker::ProxiesUnconfirmed(fence::unconfirmed_proxies(q)));
    }
    let furthest = match furthest(q) {
        Ok(furthest) => furthest,
        Err(blocker) => return otherwise(blocker),
    };
    let evaluated: Vec<(MemberId, Vec<CandidateRejection>)> =
        q.facts.members.iter().map(|m| (m.id, rejections(q, m, furthest))).collect();
    let wanted = || evaluated.iter().filter(|(id, _)| candidates.is_none_or(|candidates| candidates.contains(*id)));
    let unrejected = wanted().filter(|(_, reasons)| reasons.is_empty()).filter_map(|(id, _)| q.facts.member(*id));
    // Among equals the first is preferred, but `max_by_key` returns the last.
    let best = unrejected.rev().max_by_key(|m| CandidateRank::of(q, m));
    // Unless the best position is known, a member that has not responded yet may be better.
    let only_late = |r: &[CandidateRejection]| {
        !r.is_empty() && r.iter().all(|r| matches!(r, CandidateRejection::Unresponsive | CandidateRejection::Promised))
    };
    let awaited = |id: MemberId| furthest.is_none() || switchover_target(q) == Some(id);
    let awaits_response = q.now < deadline && wanted().any(|(id, r)| awaited(*id) && only_late(r));
    match best.filter(|_| !awaits_response).and_then(|m| decision(q, m, furthest.is_some(), &evaluated)) {
        Some(choice) => Election::Chosen(choice),
        None => otherwise(FailoverBlocker::NoCandidate(wanted().cloned().collect())),
    }
}

/// The deadline for members to respond.
fn response_deadline(q: &FailoverQuery) -> Mono {
    q.since + q.times.wait().max(q.times.promise()) + q.limits.response
}

/// The switchover target, unless it was already tried and failed to become primary.
fn switchover_target(q: &FailoverQuery) -> Option<MemberId> {
    q.record.switchover_target.filter(|target| !q.record.tried.contains(*target))
}

/// Builds the decision for `m`. `compared` means that it was compared with a member that has every acknowledged write.
fn decision(
    q: &FailoverQuery,
    m: &MemberFacts,
    compared: bool,
    evaluated: &[(MemberId, Vec<CandidateRejection>)],
) -> Option<PromotionDecision> {
    let lossless = compared && q.facts.loss_accepted(q.record.stamp) != Some(LossBound::Unbounded);
    let has = replica(q, m).ok()?.position()?;
    let branched = q.record.sample.is_some_and(|sample| has.timeline > sample.position.timeline);
    // A timeline started by an earlier candidate looks ahead of all others, but lacks whatever that candidate lacked.
    let loss = match q.record.last_promotion.as_ref().filter(|earlier| branched && q.record.tried.contains(earlier.to))
    {
        _ if is_intact_old_primary(q, m.id, has) => DataLoss::Nothing,
        Some(earlier) if earlier.to == m.id || (lossless && earlier.loss == DataLoss::Nothing) => earlier.loss,
        Some(_) => DataLoss::Unknown,
        None if lossless => DataLoss::Nothing,
        None => loss_bound(q, m).unwrap_or(DataLoss::Unknown),
    };
    Some(PromotionDecision {
        epoch: q.record.stamp.epoch,
        from: q.record.primary,
        to: m.id,
        planned: lossless && loss == DataLoss::Nothing && q.record.switchover_target.is_some(),
        proof: fence::proof(q, m, &m.status?)?,
        loss,
        passed_over: evaluated.iter().filter(|(id, _)| *id != m.id).cloned().collect(),
    })
}

/// The writes that `m` may be missing. The old primary may have served for one lease after it was last seen alive.
fn loss_bound(q: &FailoverQuery, m: &MemberFacts) -> Option<DataLoss> {
    // A restored record does not reflect the primary's most recent activity.
    let sample = q.record.primary.and(q.record.sample)?;
    let replica = replica(q, m).ok()?;
    let safe_until = replicated_until(&sample, &replica)?;
    let last = last_alive(q, &sample).max(safe_until) + q.times.lease;
    let unrecorded = q.record.peak_rate.saturating_mul((last - sample.taken_at).0).div_ceil(1000);
    let bytes = sample.position.lsn.bytes_since(replica.position()?.lsn).saturating_add(unrecorded);
    Some(DataLoss::Bounded { safe_until, span: last - safe_until, bytes })
}

/// The rejections that each standby would get if the primary stopped now, based on their last responses. Advisory only.
pub(crate) fn outlook(q: &FailoverQuery) -> Vec<(MemberId, Vec<CandidateRejection>)> {
    let reasons_against = |m: &MemberFacts| {
        let mut out = static_rejections(q, m);
        out.extend(m.status.is_some_and(|answer| answer.promised).then_some(CandidateRejection::Promised));
        out.extend(match m.status.map(|answer| answer.postgres) {
            Some(PostgresState::Standby(replica)) => match replica.position() {
                Some(has) => diverged(q, m.id, &replica).or_else(|| lag(q, has, &replica)),
                None => Some(CandidateRejection::NoPosition),
            },
            Some(PostgresState::Stopped | PostgresState::Primary) | None => Some(CandidateRejection::NoPosition),
        });
        (m.id, out)
    };
    q.facts.members.iter().filter(|m| Some(m.id) != q.record.primary).map(reasons_against).collect()
}

/// The reason no member could succeed a primary that is not fenced yet, as far as that is known in advance.
pub(crate) fn no_successor(q: &FailoverQuery) -> Option<FailoverBlocker> {
    let others = q.facts.members.iter().filter(|m| Some(m.id) != q.record.primary);
    let evaluated: Vec<(MemberId, Vec<CandidateRejection>)> = others.map(|m| (m.id, static_rejections(q, m))).collect();
    evaluated.iter().all(|(_, reasons)| !reasons.is_empty()).then_some(FailoverBlocker::NoCandidate(evaluated))
}

/// Like [`no_successor`], for an unreachable primary that keeps serving on its members' promises while none of them has
/// enough data to succeed it. A dead primary requests no promises and is fenced once they expire; an operator can then
/// accept the loss.
pub(crate) fn primary_outruns_standbys(q: &FailoverQuery) -> Option<FailoverBlocker> {
    let mut evaluated = outlook(q);
    evaluated.retain(|(id, _)| q.record.membership.acknowledged.contains(*id));
    let fresh = |id: MemberId| q.facts.member(id).is_some_and(|m| m.health != Health::Down);
    let bound = |(id, reasons_against): &(MemberId, Vec<CandidateRejection>)| {
        fresh(*id) && reasons_against.contains(&CandidateRejection::Promised) && reasons_against.len() > 1
    };
    (q.record.sync.quorum == 0 && evaluated.iter().all(bound)).then_some(FailoverBlocker::NoCandidate(evaluated))
}

/// The most advanced standby that may have acknowledged writes, with its position. `None` if replication is
/// asynchronous or an operator has accepted a loss.
fn furthest(q: &FailoverQuery) -> Result<Option<(MemberId, WalPosition)>, FailoverBlocker> {
    let sync = q.record.sync;
    let position = |id: MemberId| {
        let replica = replica(q, q.facts.member(id)?).ok()?;
        let ours = diverged(q, id, &replica).is_none();
        ours.then(|| replica.position()).flatten().map(|position| (id, position))
    };
    let read: Vec<(MemberId, WalPosition)> = sync.standbys.iter().filter_map(position).collect();
    if let Some(old) = q.record.primary.filter(|_| q.record.switchover_target.is_some()) {
        // Only the old primary knows where its WAL ends. Wait for it while it is alive, unless the end is otherwise
        // known.
        if let Some(end) = position(old) {
            return Ok(read.into_iter().chain([end]).max_by_key(|(_, position)| *position));
        }
        let is_alive = q.facts.member(old).is_some_and(|m| m.health != Health::Down);
        let needed =
            (sync.quorum == 0 || q.now < response_deadline(q)) && q.facts.loss_accepted(q.record.stamp).is_none();
        if is_alive && needed {
            return Err(FailoverBlocker::TooFewPositions { read: 0, needed: 1, silent: MemberSet::only(old) });
        }
    }
    if may_lose(q) {
        return Ok(None);
    }
    let (known, needed) = (u32::try_from(read.len()).unwrap_or(u32::MAX), sync.read_quorum());
    if known < needed {
        if let Some(end) = q.record.primary.and_then(position).filter(|(old, has)| is_intact_old_primary(q, *old, *has))
        {
            return Ok(read.into_iter().chain([end]).max_by_key(|(_, position)| *position));
        }
        let silent = sync.standbys.difference(read.iter().map(|(id, _)| *id).collect::<MemberSet>());
        return Err(FailoverBlocker::TooFewPositions { read: known, needed, silent });
    }
    Ok(read.into_iter().max_by_key(|(_, position)| *position))
}

/// Whether the member is the old primary, back with its own WAL, and so has every acknowledged write.
fn is_intact_old_primary(q: &FailoverQuery, member: MemberId, has: WalPosition) -> bool {
    q.record.primary == Some(member) && q.record.sample.is_some_and(|sample| has >= sample.position)
}

/// Whether a bounded loss is allowed: replication is asynchronous, or an operator has accepted one.
fn may_lose(q: &FailoverQuery) -> bool {
    q.record.sync.quorum == 0 || q.facts.loss_accepted(q.record.stamp).is_some()
}

/// All reasons to reject `m`.
fn rejections(
    q: &FailoverQuery,
    m: &MemberFacts,
    furthest: Option<(MemberId, WalPosition)>,
) -> Vec<CandidateRejection> {
    let mut out = static_rejections(q, m);
    if out.contains(&CandidateRejection::Unacknowledged) {
        // Its responses prove nothing, so there is no need to evaluate them.
        return out;
    }
    match replica(q, m) {
        Err(rejection) => out.push(rejection),
        Ok(replica) => {
            out.extend(diverged(q, m.id, &replica));
            out.extend(match (replica.position(), furthest) {
                (None, _) => Some(CandidateRejection::NoPosition),
                (Some(has), Some(furthest)) => behind(has, furthest),
                (Some(has), None) if may_lose(q) && !is_intact_old_primary(q, m.id, has) => lag(q, has, &replica),
                (Some(_), None) => None,
            });
        }
    }
    if q.facts.loss_accepted(q.record.stamp) == Some(LossBound::Unbounded) {
        out.retain(|r| !r.is_overridable());
    }
    out
}

/// The reasons to reject `m` that do not depend on its WAL.
fn static_rejections(q: &FailoverQuery, m: &MemberFacts) -> Vec<CandidateRejection> {
    let capacity = match (m.capacity, q.facts.load) {
        (Some(has), Some(needs)) => (has < needs).then_some(CandidateRejection::TooSmall { capacity: has, needs }),
        (None, _) | (_, None) => Some(CandidateRejection::CapacityUnknown),
    };
    let counted = q.record.membership.acknowledged.contains(m.id);
    let found = [
        (!m.permitted).then_some(CandidateRejection::Forbidden(m.jurisdiction)),
        matches!(m.health, Health::Down | Health::Unknown).then_some(CandidateRejection::Unhealthy(m.health)),
        (!counted).then_some(CandidateRejection::Unacknowledged),
        capacity,
    ];
    found.into_iter().flatten().collect()
}

/// The member's replication status, if it was reported after the fence was proven.
fn replica(q: &FailoverQuery, m: &MemberFacts) -> Result<ReplicaStatus, CandidateRejection> {
    let sealed = |a: &AgentStatus| a.seen.follows(q.record.stamp);
    let answer = m.status.filter(sealed).ok_or(CandidateRejection::Unresponsive)?;
    // It would refuse to become primary.
    if answer.promised {
        return Err(CandidateRejection::Promised);
    }
    if fence::proof(q, m, &answer).is_none() {
        return Err(CandidateRejection::Unresponsive);
    }
    match answer.postgres {
        PostgresState::Standby(replica) => Ok(replica),
        PostgresState::Stopped | PostgresState::Primary => Err(CandidateRejection::NoPosition),
    }
}

/// Checks whether its WAL belongs to a different history from the primary's.
fn diverged(q: &FailoverQuery, member: MemberId, replica: &ReplicaStatus) -> Option<CandidateRejection> {
    let Some(sample) = q.record.sample else { return Some(CandidateRejection::NothingRecorded) };
    if replica.system_id != sample.system_id {
        return Some(CandidateRejection::OtherSystem { actual: replica.system_id, expected: sample.system_id });
    }
    let (has, wants) = (replica.timeline, sample.position.timeline);
    let late = has < wants && q.record.sync.quorum > 0;
    (has != wants && !late && !(has > wants && is_explained(q, member, has)))
        .then_some(CandidateRejection::OtherTimeline { actual: has, expected: wants })
}

/// Whether a promotion explains a timeline beyond the recorded one; any other was started manually. A candidate that
/// never served may have started one, numbered after its epoch, which no member is instructed to follow. A restored
/// record does not know the latest timeline.
fn is_explained(q: &FailoverQuery, member: MemberId, timeline: u32) -> bool {
    let (record, epoch) = (q.record, Epoch(timeline.into()));
    let used_by_other = record
        .last_promotion
        .as_ref()
        .is_some_and(|c| c.epoch == epoch && c.to != member && record.tried.contains(c.to));
    epoch < record.stamp.epoch && !used_by_other && (record.tried.contains(member) || record.primary.is_none())
}

/// Checks whether it may be missing writes that another standby acknowledged.
fn behind(has: WalPosition, (of, furthest): (MemberId, WalPosition)) -> Option<CandidateRejection> {
    let bytes = if has.timeline == furthest.timeline { furthest.lsn.bytes_since(has.lsn) } else { 0 };
    (has < furthest).then_some(CandidateRejection::Behind { of, bytes })
}

/// The age of a standby's latest heartbeat when the primary was last seen alive, by the primary's clock. `None` if it
/// has no heartbeat.
#[must_use]
pub fn behind_by(sample: &PrimarySample, alive: Wall, replica: &ReplicaStatus) -> Option<Millis> {
    replicated_until(sample, replica).map(|newest| alive - newest)
}

/// When the primary was last seen alive, by its own clock.
fn last_alive(q: &FailoverQuery, sample: &PrimarySample) -> Wall {
    q.facts.alive.map_or(sample.taken_at, |seen| seen.max(sample.taken_at))
}

/// The time before which the standby has everything that the primary wrote.
fn replicated_until(sample: &PrimarySample, replica: &ReplicaStatus) -> Option<Wall> {
    // Received WAL counts even if it is not replayed yet, so the recorded position can be more informative than the
    // heartbeat row.
    let recorded = replica.position().filter(|has| *has >= sample.position).map(|_| sample.taken_at);
    // A heartbeat from before that position with a later timestamp means that the clock was set back, so ignore it.
    replica.heartbeat.filter(|dated| recorded.is_some() || *dated <= sample.taken_at).max(recorded)
}

/// Checks whether it is missing too much of what the primary wrote before it was last seen alive.
fn lag(q: &FailoverQuery, has: WalPosition, replica: &ReplicaStatus) -> Option<CandidateRejection> {
    let sample = q.record.sample?;
    let limit = |default: Millis| match q.facts.loss_accepted(q.record.stamp) {
        Some(LossBound::UpTo(bound)) => bound,
        Some(LossBound::Unbounded) | None => default,
    };
    let alive = last_alive(q, &sample);
    let (age, most) = (alive - sample.taken_at, limit(q.limits.record_age));
    if age > most {
        return Some(CandidateRejection::RecordTooOld { age, limit: most });
    }
    let Some(lag) = behind_by(&sample, alive, replica) else { return Some(CandidateRejection::LagUnknown) };
    let (limit, bytes) = (limit(q.limits.lag), sample.position.lsn.bytes_since(has.lsn));
    (lag > limit).then_some(CandidateRejection::Lagging { lag, limit, bytes })
}
