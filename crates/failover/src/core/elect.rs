//! Who may follow the primary, and what speaks against each of the others.

use super::facts::{Answer, MemberFacts, Replica, Runs};
use super::{Question, fence};
use tidegate_domain::{
    Choice, Epoch, Health, Loss, LossBound, MemberId, Members, Millis, Mono, Obstacle, Position, Refusal, Sample, Wall,
};

/// What an election comes to.
pub(crate) enum Election {
    /// This one.
    Chosen(Choice),
    /// Until then more may be known.
    Wait(Mono),
    /// Nobody, and time alone does not help.
    Blocked(Obstacle),
}

/// What makes one candidate better than another, the weightiest first. All that are ranked hold what must not be lost.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// A person asked for it.
    heir: bool,
    /// Where the heir cannot follow, all stays as it was.
    stays: bool,
    /// Where writes may be lost, each that is kept goes before speed.
    keeps: Option<Position>,
    /// Not slow, nor erring.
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

/// Looks at every member once the fence is proven. Of those `among` them against whom nothing speaks the best is chosen.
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
    // of equals the first is the most preferred, and `max_by_key` would take the last
    let best = free.rev().max_by_key(|m| Rank::of(q, m));
    // where nothing tells that the best was heard, one that has not answered may be better
    let only_late = |r: &[Refusal]| !r.is_empty() && r.iter().all(|r| matches!(r, Refusal::Silent | Refusal::Promised));
    let awaited = |id: MemberId| furthest.is_none() || heir(q) == Some(id);
    let may_come = q.now < patience && wanted().any(|(id, r)| awaited(*id) && only_late(r));
    match best.filter(|_| !may_come).and_then(|m| choice(q, m, furthest.is_some(), &judged)) {
        Some(choice) => Election::Chosen(choice),
        None => otherwise(Obstacle::NoCandidate(wanted().cloned().collect())),
    }
}

/// Until then members may still answer.
fn patience(q: &Question) -> Mono {
    q.since + q.times.wait().max(q.times.promise()) + q.limits.answer
}

/// Whom a person asked for, unless it was told already and did not come.
fn heir(q: &Question) -> Option<MemberId> {
    q.record.heir.filter(|heir| !q.record.tried.has(*heir))
}

/// What is kept of the choice of `m`. `compared`: it was held against a member that has every acknowledged write.
fn choice(q: &Question, m: &MemberFacts, compared: bool, judged: &[(MemberId, Vec<Refusal>)]) -> Option<Choice> {
    let whole = compared && q.facts.loss_accepted(q.record.stamp) != Some(LossBound::Whatever);
    let has = replica(q, m).ok()?.position()?;
    let branched = q.record.sample.is_some_and(|sample| has.timeline > sample.position.timeline);
    // A timeline that a candidate began looks further than all, and lacks what that candidate lacked.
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

/// What `m` may lack. After its last sign of life the old primary may have served for one lease.
fn bound(q: &Question, m: &MemberFacts) -> Option<Loss> {
    // A restored record knows nothing of the primary's last days.
    let sample = q.record.primary.and(q.record.sample)?;
    let replica = replica(q, m).ok()?;
    let safe_until = held_until(&sample, &replica)?;
    let last = alive(q, &sample).max(safe_until) + q.times.lease;
    let unrecorded = q.record.peak_rate.saturating_mul((last - sample.taken).0).div_ceil(1000);
    let bytes = sample.position.lsn.beyond(replica.position()?.lsn).saturating_add(unrecorded);
    Some(Loss::Bounded { safe_until, span: last - safe_until, bytes })
}

/// What would speak against each standby if the primary stopped now, by their last answers. It proves nothing.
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

/// Why nobody could follow a primary that is not fenced yet, as far as that is known before.
pub(crate) fn hopeless(q: &Question) -> Option<Obstacle> {
    let others = q.facts.members.iter().filter(|m| Some(m.id) != q.record.primary);
    let judged: Vec<(MemberId, Vec<Refusal>)> = others.map(|m| (m.id, standing(q, m))).collect();
    judged.iter().all(|(_, refusals)| !refusals.is_empty()).then_some(Obstacle::NoCandidate(judged))
}

/// The same for a primary that is out of reach and serves by its members' promises, while none of them holds enough to follow it.
/// A dead one asks for no promises, and is fenced when they are over: then a person can accept the loss.
pub(crate) fn outruns(q: &Question) -> Option<Obstacle> {
    let mut judged = outlook(q);
    judged.retain(|(id, _)| q.record.roster.acknowledged.has(*id));
    let fresh = |id: MemberId| q.facts.member(id).is_some_and(|m| m.health != Health::Down);
    let bound = |(id, against): &(MemberId, Vec<Refusal>)| {
        fresh(*id) && against.contains(&Refusal::Promised) && against.len() > 1
    };
    (q.record.sync.quorum == 0 && judged.iter().all(bound)).then_some(Obstacle::NoCandidate(judged))
}

/// The most advanced of the standbys that may hold acknowledged writes, with its position; none where no write waits for
/// standbys, or a person accepts a loss.
fn furthest(q: &Question) -> Result<Option<(MemberId, Position)>, Obstacle> {
    let sync = q.record.sync;
    let position = |id: MemberId| {
        let replica = replica(q, q.facts.member(id)?).ok()?;
        let ours = foreign(q, id, &replica).is_none();
        ours.then(|| replica.position()).flatten().map(|position| (id, position))
    };
    let read: Vec<(MemberId, Position)> = sync.of.iter().filter_map(position).collect();
    if let Some(old) = q.record.primary.filter(|_| q.record.heir.is_some()) {
        // Only the old primary can say where its log ends. It is waited for while it lives, unless that is known otherwise.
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

/// It is the old primary, back with its own log: no acknowledged write is missing there.
fn wrote_it_all(q: &Question, member: MemberId, has: Position) -> bool {
    q.record.primary == Some(member) && q.record.sample.is_some_and(|sample| has >= sample.position)
}

/// Acknowledged writes may be lost within limits: no write waits for standbys, or a person accepts it.
fn may_lose(q: &Question) -> bool {
    q.record.sync.quorum == 0 || q.facts.loss_accepted(q.record.stamp).is_some()
}

/// All that speaks against `m`.
fn refusals(q: &Question, m: &MemberFacts, furthest: Option<(MemberId, Position)>) -> Vec<Refusal> {
    let mut out = standing(q, m);
    if out.contains(&Refusal::Unacknowledged) {
        // what it says proves nothing, and need not be judged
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

/// What speaks against it whatever it holds.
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

/// How far it is, if it said so after the fence was proven.
fn replica(q: &Question, m: &MemberFacts) -> Result<Replica, Refusal> {
    let sealed = |a: &Answer| a.seen.follows(q.record.stamp);
    let answer = m.answer.filter(sealed).ok_or(Refusal::Silent)?;
    // it would refuse to become primary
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

/// Whether its log is another one than the primary's.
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

/// Whether a promotion accounts for a timeline beyond the recorded one; any other was begun by hand. A candidate that never served
/// may have begun one, numbered as its epoch, and nobody is told to follow it. A restored record does not know the newest.
fn is_explained(q: &Question, member: MemberId, timeline: u32) -> bool {
    let (record, epoch) = (q.record, Epoch(timeline.into()));
    let given_away =
        record.choice.as_ref().is_some_and(|c| c.epoch == epoch && c.to != member && record.tried.has(c.to));
    epoch < record.stamp.epoch && !given_away && (record.tried.has(member) || record.primary.is_none())
}

/// Whether it may lack what a standby acknowledged.
fn behind(has: Position, (of, furthest): (MemberId, Position)) -> Option<Refusal> {
    let bytes = if has.timeline == furthest.timeline { furthest.lsn.beyond(has.lsn) } else { 0 };
    (has < furthest).then_some(Refusal::Behind { of, bytes })
}

/// The age of the newest heartbeat that a standby holds, at the primary's last sign of life and by its clock; none: it holds none.
#[must_use]
pub fn behind_by(sample: &Sample, alive: Wall, replica: &Replica) -> Option<Millis> {
    held_until(sample, replica).map(|newest| alive - newest)
}

/// The primary's last sign of life, by its own clock.
fn alive(q: &Question, sample: &Sample) -> Wall {
    q.facts.alive.map_or(sample.taken, |seen| seen.max(sample.taken))
}

/// The standby holds all that the primary wrote before this time.
fn held_until(sample: &Sample, replica: &Replica) -> Option<Wall> {
    // What was received counts though it is not replayed yet: then the recorded position tells more than the heartbeat row.
    let recorded = replica.position().filter(|has| *has >= sample.position).map(|_| sample.taken);
    // A heartbeat from before that position with a later date: the clock was set back in between, and the row tells nothing.
    replica.heartbeat.filter(|dated| recorded.is_some() || *dated <= sample.taken).max(recorded)
}

/// Whether it lacks too much of what the primary wrote before its last sign of life.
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
