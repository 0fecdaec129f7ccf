//! Elects the next primary, and records why each other member was rejected.

use super::facts::{Answer, MemberFacts, Replica, Runs};
use super::{Question, fence};
use tidegate_domain::{
    Choice, Epoch, Health, Loss, LossBound, MemberId, Members, Millis, Mono, Obstacle, Position, Refusal, Sample, Wall,
};

/// The result of an election.
pub(crate) enum Election {
    /// A member was chosen.
    Chosen(Choice),
    /// More responses may arrive until this time.
    Wait(Mono),
    /// No member can be chosen, and waiting will not help.
    Blocked(Obstacle),
}

/// The ranking criteria, most significant first. Every ranked candidate already has the data that must not be lost.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// An operator requested it as the switchover target.
    heir: bool,
    /// It is the old primary, which stays if the switchover target cannot take over.
    stays: bool,
    /// Set if writes may be lost: keeping more writes then outranks health.
    keeps: Option<Position>,
    /// Neither slow nor returning errors.
    well: bool,
    position: Option<Position>,
}
impl Rank {
    fn of(q: &Question, m: &MemberFacts) -> Self {
        let position = replica(q, m).ok().and_then(|r| r.position());
        let stays = q.record.heir.is_some() && q.record.primary == Some(m.id);
        let keeps = position.filter(|_| may_lose(q));
        Self { heir: heir(q) == Some(m.id), stays, keeps, well: m.health == Health::Healthy, position }
    }
}

/// Evaluates every member once the fence is proven, and chooses the best unrejected one from `among`.
pub(crate) fn elect(q: &Question, among: Option<Members>) -> Election {
    let waited = q.since + q.times.wait();
    let patience = patience(q);
    let otherwise = |why: Obstacle| match q.now {
        now if now < waited => Election::Wait(waited),
        now if now < patience => Election::Wait(patience),
        _ => Election::Blocked(why),
    };
    if fence::lacks_a_cut(q) {
        return otherwise(Obstacle::Uncut(fence::uncut(q)));
    }
    let furthest = match furthest(q) {
        Ok(furthest) => furthest,
        Err(why) => return otherwise(why),
    };
    let judged: Vec<(MemberId, Vec<Refusal>)> =
        q.facts.members.iter().map(|m| (m.id, refusals(q, m, furthest))).collect();
    let wanted = || judged.iter().filter(|(id, _)| among.is_none_or(|among| among.has(*id)));
    let free = wanted().filter(|(_, refusals)| refusals.is_empty()).filter_map(|(id, _)| q.facts.member(*id));
    // Among equals the first is preferred, but `max_by_key` returns the last.
    let best = free.rev().max_by_key(|m| Rank::of(q, m));
    // Unless the best position is known, a member that has not responded yet may be better.
    let only_late = |r: &[Refusal]| !r.is_empty() && r.iter().all(|r| matches!(r, Refusal::Silent | Refusal::Promised));
    let awaited = |id: MemberId| furthest.is_none() || heir(q) == Some(id);
    let may_come = q.now < patience && wanted().any(|(id, r)| awaited(*id) && only_late(r));
    match best.filter(|_| !may_come).and_then(|m| choice(q, m, furthest.is_some(), &judged)) {
        Some(choice) => Election::Chosen(choice),
        None => otherwise(Obstacle::NoCandidate(wanted().cloned().collect())),
    }
}

/// The deadline for members to respond.
fn patience(q: &Question) -> Mono {
    q.since + q.times.wait().max(q.times.promise()) + q.limits.answer
}

/// The switchover target, unless it was already tried and failed to become primary.
fn heir(q: &Question) -> Option<MemberId> {
    q.record.heir.filter(|heir| !q.record.tried.has(*heir))
}

/// Builds the record of choosing `m`. `compared` means that it was compared with a member that has every acknowledged
/// write.
fn choice(q: &Question, m: &MemberFacts, compared: bool, judged: &[(MemberId, Vec<Refusal>)]) -> Option<Choice> {
    let whole = compared && q.facts.loss_accepted(q.record.stamp) != Some(LossBound::Whatever);
    let has = replica(q, m).ok()?.position()?;
    let branched = q.record.sample.is_some_and(|sample| has.timeline > sample.position.timeline);
    // A timeline started by an earlier candidate looks ahead of all others, but lacks whatever that candidate lacked.
    let loss = match q.record.choice.as_ref().filter(|earlier| branched && q.record.tried.has(earlier.to)) {
        _ if wrote_it_all(q, m.id, has) => Loss::Nothing,
        Some(earlier) if earlier.to == m.id || (whole && earlier.loss == Loss::Nothing) => earlier.loss,
        Some(_) => Loss::Unknown,
        None if whole => Loss::Nothing,
        None => bound(q, m).unwrap_or(Loss::Unknown),
    };
    Some(Choice {
        epoch: q.record.stamp.epoch,
        from: q.record.primary,
        to: m.id,
        planned: whole && loss == Loss::Nothing && q.record.heir.is_some(),
        proof: fence::proof(q, m, &m.answer?)?,
        loss,
        passed_over: judged.iter().filter(|(id, _)| *id != m.id).cloned().collect(),
    })
}

/// The writes that `m` may be missing. The old primary may have served for one lease after it was last seen alive.
fn bound(q: &Question, m: &MemberFacts) -> Option<Loss> {
    // A restored record does not reflect the primary's most recent activity.
    let sample = q.record.primary.and(q.record.sample)?;
    let replica = replica(q, m).ok()?;
    let safe_until = held_until(&sample, &replica)?;
    let last = alive(q, &sample).max(safe_until) + q.times.lease;
    let unrecorded = q.record.peak_rate.saturating_mul((last - sample.taken).0).div_ceil(1000);
    let bytes = sample.position.lsn.beyond(replica.position()?.lsn).saturating_add(unrecorded);
    Some(Loss::Bounded { safe_until, span: last - safe_until, bytes })
}

/// The rejections that each standby would get if the primary stopped now, based on their last responses. Advisory only.
pub(crate) fn outlook(q: &Question) -> Vec<(MemberId, Vec<Refusal>)> {
    let against = |m: &MemberFacts| {
        let mut out = standing(q, m);
        out.extend(m.answer.is_some_and(|answer| answer.promised).then_some(Refusal::Promised));
        out.extend(match m.answer.map(|answer| answer.runs) {
            Some(Runs::Standby(replica)) => match replica.position() {
                Some(has) => foreign(q, m.id, &replica).or_else(|| lag(q, has, &replica)),
                None => Some(Refusal::NoPosition),
            },
            Some(Runs::Nothing | Runs::Primary) | None => Some(Refusal::NoPosition),
        });
        (m.id, out)
    };
    q.facts.members.iter().filter(|m| Some(m.id) != q.record.primary).map(against).collect()
}

/// The reason no member could succeed a primary that is not fenced yet, as far as that is known in advance.
pub(crate) fn hopeless(q: &Question) -> Option<Obstacle> {
    let others = q.facts.members.iter().filter(|m| Some(m.id) != q.record.primary);
    let judged: Vec<(MemberId, Vec<Refusal>)> = others.map(|m| (m.id, standing(q, m))).collect();
    judged.iter().all(|(_, refusals)| !refusals.is_empty()).then_some(Obstacle::NoCandidate(judged))
}

/// Like [`hopeless`], for an unreachable primary that keeps serving on its members' promises while none of them has
/// enough data to succeed it. A dead primary requests no promises and is fenced once they expire; an operator can then
/// accept the loss.
pub(crate) fn outruns(q: &Question) -> Option<Obstacle> {
    let mut judged = outlook(q);
    judged.retain(|(id, _)| q.record.roster.acknowledged.has(*id));
    let fresh = |id: MemberId| q.facts.member(id).is_some_and(|m| m.health != Health::Down);
    let bound = |(id, against): &(MemberId, Vec<Refusal>)| {
        fresh(*id) && against.contains(&Refusal::Promised) && against.len() > 1
    };
    (q.record.sync.quorum == 0 && judged.iter().all(bound)).then_some(Obstacle::NoCandidate(judged))
}

/// The most advanced standby that may have acknowledged writes, with its position. `None` if replication is
/// asynchronous or an operator has accepted a loss.
fn furthest(q: &Question) -> Result<Option<(MemberId, Position)>, Obstacle> {
    let sync = q.record.sync;
    let position = |id: MemberId| {
        let replica = replica(q, q.facts.member(id)?).ok()?;
        let ours = foreign(q, id, &replica).is_none();
        ours.then(|| replica.position()).flatten().map(|position| (id, position))
    };
    let read: Vec<(MemberId, Position)> = sync.of.iter().filter_map(position).collect();
    if let Some(old) = q.record.primary.filter(|_| q.record.heir.is_some()) {
        // Only the old primary knows where its WAL ends. Wait for it while it is alive, unless the end is known some
        // other way.
        if let Some(end) = position(old) {
            return Ok(read.into_iter().chain([end]).max_by_key(|(_, position)| *position));
        }
        let lives = q.facts.member(old).is_some_and(|m| m.health != Health::Down);
        let needed = (sync.quorum == 0 || q.now < patience(q)) && q.facts.loss_accepted(q.record.stamp).is_none();
        if lives && needed {
            return Err(Obstacle::TooFewRead { read: 0, needed: 1, silent: Members::only(old) });
        }
    }
    if may_lose(q) {
        return Ok(None);
    }
    let (known, needed) = (u32::try_from(read.len()).unwrap_or(u32::MAX), sync.enough());
    if known < needed {
        if let Some(end) = q.record.primary.and_then(position).filter(|(old, has)| wrote_it_all(q, *old, *has)) {
            return Ok(read.into_iter().chain([end]).max_by_key(|(_, position)| *position));
        }
        let silent = sync.of.but(read.iter().map(|(id, _)| *id).collect::<Members>());
        return Err(Obstacle::TooFewRead { read: known, needed, silent });
    }
    Ok(read.into_iter().max_by_key(|(_, position)| *position))
}

/// Whether the member is the old primary, back with its own WAL, and so has every acknowledged write.
fn wrote_it_all(q: &Question, member: MemberId, has: Position) -> bool {
    q.record.primary == Some(member) && q.record.sample.is_some_and(|sample| has >= sample.position)
}

/// Whether a bounded loss is allowed: replication is asynchronous, or an operator has accepted one.
fn may_lose(q: &Question) -> bool {
    q.record.sync.quorum == 0 || q.facts.loss_accepted(q.record.stamp).is_some()
}

/// All reasons to reject `m`.
fn refusals(q: &Question, m: &MemberFacts, furthest: Option<(MemberId, Position)>) -> Vec<Refusal> {
    let mut out = standing(q, m);
    if out.contains(&Refusal::Unacknowledged) {
        // Its responses prove nothing, so there is no need to evaluate them.
        return out;
    }
    match replica(q, m) {
        Err(refusal) => out.push(refusal),
        Ok(replica) => {
            out.extend(foreign(q, m.id, &replica));
            out.extend(match (replica.position(), furthest) {
                (None, _) => Some(Refusal::NoPosition),
                (Some(has), Some(furthest)) => behind(has, furthest),
                (Some(has), None) if may_lose(q) && !wrote_it_all(q, m.id, has) => lag(q, has, &replica),
                (Some(_), None) => None,
            });
        }
    }
    if q.facts.loss_accepted(q.record.stamp) == Some(LossBound::Whatever) {
        out.retain(|r| !r.is_about_loss());
    }
    out
}

/// The reasons to reject `m` that do not depend on its WAL.
fn standing(q: &Question, m: &MemberFacts) -> Vec<Refusal> {
    let room = match (m.capacity, q.facts.load) {
        (Some(has), Some(needs)) => (has < needs).then_some(Refusal::TooSmall { has, needs }),
        (None, _) | (_, None) => Some(Refusal::CapacityUnknown),
    };
    let counted = q.record.roster.acknowledged.has(m.id);
    let found = [
        (!m.permitted).then_some(Refusal::Forbidden(m.place)),
        matches!(m.health, Health::Down | Health::Unknown).then_some(Refusal::Unwell(m.health)),
        (!counted).then_some(Refusal::Unacknowledged),
        room,
    ];
    found.into_iter().flatten().collect()
}

/// The member's replication status, if it was reported after the fence was proven.
fn replica(q: &Question, m: &MemberFacts) -> Result<Replica, Refusal> {
    let sealed = |a: &Answer| a.seen.follows(q.record.stamp);
    let answer = m.answer.filter(sealed).ok_or(Refusal::Silent)?;
    // It would refuse to become primary.
    if answer.promised {
        return Err(Refusal::Promised);
    }
    if fence::proof(q, m, &answer).is_none() {
        return Err(Refusal::Silent);
    }
    match answer.runs {
        Runs::Standby(replica) => Ok(replica),
        Runs::Nothing | Runs::Primary => Err(Refusal::NoPosition),
    }
}

/// Checks whether its WAL belongs to a different history from the primary's.
fn foreign(q: &Question, member: MemberId, replica: &Replica) -> Option<Refusal> {
    let Some(sample) = q.record.sample else { return Some(Refusal::NothingRecorded) };
    if replica.system != sample.system {
        return Some(Refusal::OtherSystem { has: replica.system, wants: sample.system });
    }
    let (has, wants) = (replica.timeline, sample.position.timeline);
    let late = has < wants && q.record.sync.quorum > 0;
    (has != wants && !late && !(has > wants && is_explained(q, member, has)))
        .then_some(Refusal::OtherTimeline { has, wants })
}

/// Whether a promotion explains a timeline beyond the recorded one; any other was started manually. A candidate that
/// never served may have started one, numbered after its epoch, which no member is instructed to follow. A restored
/// record does not know the latest timeline.
fn is_explained(q: &Question, member: MemberId, timeline: u32) -> bool {
    let (record, epoch) = (q.record, Epoch(timeline.into()));
    let given_away =
        record.choice.as_ref().is_some_and(|c| c.epoch == epoch && c.to != member && record.tried.has(c.to));
    epoch < record.stamp.epoch && !given_away && (record.tried.has(member) || record.primary.is_none())
}

/// Checks whether it may be missing writes that another standby acknowledged.
fn behind(has: Position, (of, furthest): (MemberId, Position)) -> Option<Refusal> {
    let bytes = if has.timeline == furthest.timeline { furthest.lsn.beyond(has.lsn) } else { 0 };
    (has < furthest).then_some(Refusal::Behind { of, bytes })
}

/// The age of a standby's latest heartbeat when the primary was last seen alive, by the primary's clock. `None` if it
/// has no heartbeat.
#[must_use]
pub fn behind_by(sample: &Sample, alive: Wall, replica: &Replica) -> Option<Millis> {
    held_until(sample, replica).map(|newest| alive - newest)
}

/// When the primary was last seen alive, by its own clock.
fn alive(q: &Question, sample: &Sample) -> Wall {
    q.facts.alive.map_or(sample.taken, |seen| seen.max(sample.taken))
}

/// The time before which the standby has everything that the primary wrote.
fn held_until(sample: &Sample, replica: &Replica) -> Option<Wall> {
    // Received WAL counts even if it is not replayed yet, so the recorded position can be more informative than the
    // heartbeat row.
    let recorded = replica.position().filter(|has| *has >= sample.position).map(|_| sample.taken);
    // A heartbeat from before that position but with a later timestamp means that the clock was set back, so ignore the
    // row.
    replica.heartbeat.filter(|dated| recorded.is_some() || *dated <= sample.taken).max(recorded)
}

/// Checks whether it is missing too much of what the primary wrote before it was last seen alive.
fn lag(q: &Question, has: Position, replica: &Replica) -> Option<Refusal> {
    let sample = q.record.sample?;
    let limit = |usual: Millis| match q.facts.loss_accepted(q.record.stamp) {
        Some(LossBound::UpTo(bound)) => bound,
        Some(LossBound::Whatever) | None => usual,
    };
    let alive = alive(q, &sample);
    let (age, most) = (alive - sample.taken, limit(q.limits.recorded));
    if age > most {
        return Some(Refusal::RecordedTooEarly { age, limit: most });
    }
    let Some(lag) = behind_by(&sample, alive, replica) else { return Some(Refusal::LagUnknown) };
    let (limit, bytes) = (limit(q.limits.lag), sample.position.lsn.beyond(has.lsn));
    (lag > limit).then_some(Refusal::Lagging { lag, limit, bytes })
}
