//! Converts database state to API types. Only the leader knows the state of the members.

use crate::databases::{group, phase, risks};
use crate::runtime::clock::boot_time;
use tidegate_api as api;
use tidegate_config::{Database, DatabaseEngine, DatabaseMember};
use tidegate_domain::{
    CandidateRejection, DataLoss, DatabaseRecord, FailoverBlocker, FailoverPhase, MemberId, MemberSet,
    PromotionDecision,
};
use tidegate_failover::DatabaseSnapshot;
use tidegate_failover::core::{PostgresState, behind_by, may_have_lost_wal};

/// The member's configured name.
pub(crate) fn name(database: &Database, id: MemberId) -> String {
    database.member(id).map_or_else(|| id.to_string(), |member| member.name.to_string())
}

/// Replaces member numbers in a planner message with member names.
pub(crate) fn with_names(database: &Database, message: &impl ToString) -> String {
    // Member numbers run from 0 to 63, and a message prints one as `member 1`. The highest are replaced first, because
    // `member 1` is a prefix of `member 12`.
    let mut text = message.to_string();
    for id in (0..64).rev().map(MemberId) {
        text = text.replace(&id.to_string(), &name(database, id));
    }
    text
}

/// The blocker as one sentence, in the terms of the database's engine.
pub(crate) fn blocker_message(database: &Database, why: &FailoverBlocker) -> String {
    match why {
        FailoverBlocker::NoCandidate(all) if database.engine == DatabaseEngine::Mysql && !all.is_empty() => {
            let clause = |line: api::BlockerLine| format!("{} {}", line.member.unwrap_or_default(), line.why);
            refusals(database, all).into_iter().map(clause).collect::<Vec<_>>().join("; ")
        }
        _ => with_names(database, why),
    }
}

/// Extra detail for a step's journal entry.
pub(crate) fn detail(database: &Database, record: &DatabaseRecord) -> String {
    match (&record.phase, &record.last_promotion) {
        (FailoverPhase::Blocked(why), _) => format!(": {}", blocker_message(database, why)),
        (FailoverPhase::Promoting(_), Some(choice)) => format!(": {}", promotion(database, choice).message()),
        _ if !record.membership.barred.is_empty() => {
            let names = Vec::from_iter(record.membership.barred.iter().map(|id| name(database, id)));
            format!("; barred as removed or forbidden: {}", names.join(", "))
        }
        _ => String::new(),
    }
}

pub(crate) fn line(database: &Database, snapshot: &DatabaseSnapshot) -> api::DatabaseLine {
    let serves = risks::serves(snapshot);
    let record = snapshot.record.as_ref();
    // A failover can be stuck in two ways, and operators see both as blockers. Either it has begun and is `Blocked`, or
    // it is `held`: the primary is down but is left alone, because no member could succeed it.
    let blocker = match record.map(|record| &record.phase) {
        Some(FailoverPhase::Blocked(why)) => Some(why),
        _ => snapshot.held.as_ref(),
    };
    let member = |member| match database.engine {
        DatabaseEngine::Postgresql => replica(member, snapshot),
        DatabaseEngine::Mysql => group::describe(replica(member, snapshot), snapshot.group.get(&member.id)),
    };
    let missing = missing_position(database, snapshot);
    api::DatabaseLine {
        name: database.name.to_string(),
        engine: database.engine.as_str().to_owned(),
        phase: record.map_or("unread", |record| phase(&record.phase)).to_owned(),
        epoch: record.map_or(0, |record| record.stamp.epoch.0),
        primary: record.and_then(|record| record.primary).map(|id| name(database, id)),
        error: snapshot.read_error.clone(),
        blockers: match &missing {
            Some(missing) => vec![missing.clone()],
            None => blocker.map(|why| blockers(database, why)).unwrap_or_default(),
        },
        remedies: match old_copies(database, snapshot) {
            Some(line) => vec![line.remedy],
            None => blocker.map(|why| remedies(database, why)).unwrap_or_default(),
        },
        nearest_member: blocker.and_then(nearest_candidate).map(|(id, _)| name(database, *id)),
        lost_writes: risks::lost_writes(database, snapshot),
        members: database.members.iter().map(member).collect(),
        serves,
        outage: risks::outage(database, snapshot),
        writes_wait_for: match database.engine {
            DatabaseEngine::Postgresql => record.map_or(database.quorum, |r| r.sync.quorum.min(database.quorum)),
            DatabaseEngine::Mysql => (database.members.len() / 2) as u8,
        },
        // The outlook says why each standby could not be promoted if the primary stopped now, so it is shown only while
        // the database still serves.
        outlook: if serves { refusals(database, &snapshot.outlook) } else { Vec::new() },
        routes: Vec::new(),
        second_writer: None,
        timeline: Vec::new(),
        risks: risks::risks(database, snapshot),
        warnings: risks::warnings(database, snapshot),
        last_promotion: record.and_then(|record| Some(promotion(database, record.last_promotion.as_ref()?))),
    }
}

pub(crate) fn promotion(database: &Database, choice: &PromotionDecision) -> api::PromotionLine {
    let (bound_bytes, bound_ms, safe_until_ms) = match choice.loss {
        DataLoss::Nothing => (Some(0), Some(0), None),
        DataLoss::Bounded { safe_until, span, bytes } => (Some(bytes), Some(span.0), Some(safe_until.0)),
        DataLoss::Unknown => (None, None, None),
    };
    api::PromotionLine {
        epoch: choice.epoch.0,
        from: choice.from.map(|id| name(database, id)),
        to: name(database, choice.to),
        planned: choice.planned,
        fence_proof: choice.proof.as_str().to_owned(),
        bound_bytes,
        bound_ms,
        safe_until_ms,
        passed_over: refusals(database, &choice.passed_over),
    }
}

/// The member that is nearest to a promotion: one that may be promoted at all, with the fewest rejections.
fn nearest_candidate(why: &FailoverBlocker) -> Option<&(MemberId, Vec<CandidateRejection>)> {
    let FailoverBlocker::NoCandidate(all) = why else { return None };
    all.iter().min_by_key(|(_, rejections)| (rejections.contains(&CandidateRejection::NeverPromoted), rejections.len()))
}

pub(crate) fn remedies(database: &Database, why: &FailoverBlocker) -> Vec<String> {
    let Some(nearest) = nearest_candidate(why) else {
        return why.remedies().iter().map(|fact| with_names(database, fact)).collect();
    };
    let remedy = |line: api::BlockerLine| format!("{}: {}", line.member.unwrap_or_default(), line.remedy);
    refusals(database, std::slice::from_ref(nearest)).into_iter().map(remedy).collect()
}

/// Why too few positions count, unless standbys are simply silent.
pub(crate) fn missing_position(database: &Database, snapshot: &DatabaseSnapshot) -> Option<api::BlockerLine> {
    awaited_old_primary(database, snapshot.record.as_ref()?).or_else(|| old_copies(database, snapshot))
}

/// The blocker of a failover that needs standbys which have answered, but may have lost WAL.
fn old_copies(database: &Database, snapshot: &DatabaseSnapshot) -> Option<api::BlockerLine> {
    let record = snapshot.record.as_ref()?;
    let FailoverPhase::Blocked(FailoverBlocker::TooFewPositions { read, needed, silent }) = record.phase else {
        return None;
    };
    let is_doubtful = |id: &MemberId| {
        let state = snapshot.members.get(id).and_then(|(_, status)| Some(status.as_ref()?.postgres));
        matches!(state, Some(PostgresState::Standby(replica)) if may_have_lost_wal(record, *id, &replica))
    };
    let doubtful: MemberSet = silent.iter().filter(is_doubtful).collect();
    if doubtful.is_empty() || read + silent.difference(doubtful).len() >= needed {
        return None;
    }
    let who = with_names(database, &doubtful);
    Some(api::BlockerLine {
        member: None,
        why: format!(
            "{who} restarted without WAL that it may have acknowledged, so its disk may be an old copy, and it is \
             needed to find every acknowledged write"
        ),
        remedy: format!("the old primary returns, {who} gets a newer disk back, or an operator accepts the loss"),
        runbook: "blocked-too-few".to_owned(),
    })
}

/// The blocker of a switchover that waits for its old primary's position. The record has the same blocker as for silent
/// standbys, whose text would send the operator to the wrong members.
fn awaited_old_primary(database: &Database, record: &DatabaseRecord) -> Option<api::BlockerLine> {
    let FailoverPhase::Blocked(FailoverBlocker::TooFewPositions { silent, .. }) = &record.phase else { return None };
    let old = name(database, record.primary.filter(|old| silent.contains(*old))?);
    Some(api::BlockerLine {
        member: None,
        why: format!("the old primary {old} has not reported where its WAL ends"),
        remedy: format!("{old} restarts as a standby; `tidegate replicas` shows what keeps it from that"),
        runbook: "blocked-too-few".to_owned(),
    })
}

/// One line per blocker, each with its remedy.
pub(crate) fn blockers(database: &Database, why: &FailoverBlocker) -> Vec<api::BlockerLine> {
    let runbook = match why {
        FailoverBlocker::NoCandidate(all) if !all.is_empty() => return refusals(database, all),
        FailoverBlocker::NoCandidate(_) => "database-down",
        FailoverBlocker::MembersUnreachable(_) => "blocked-restored",
        FailoverBlocker::ProxiesUnconfirmed(_) => "blocked-uncut",
        FailoverBlocker::TooFewPositions { .. } => "blocked-too-few",
        FailoverBlocker::NoMajority(_) => "blocked-no-majority",
    };
    let remedy = remedies(database, why).join("; ");
    vec![api::BlockerLine { member: None, why: with_names(database, why), remedy, runbook: runbook.to_owned() }]
}

fn refusals(database: &Database, all: &[(MemberId, Vec<CandidateRejection>)]) -> Vec<api::BlockerLine> {
    let each = all.iter().flat_map(|(id, refusals)| refusals.iter().map(|refusal| (*id, refusal)));
    let line = |(id, refusal): (MemberId, &CandidateRejection)| api::BlockerLine {
        member: Some(name(database, id)),
        why: with_names(database, refusal),
        remedy: match refusal {
            // The usual remedy offers to wait for the old primary or to accept the loss, as in a failover. With MySQL,
            // lag refuses only a switchover, where neither applies: the member has to catch up.
            CandidateRejection::LagUnknown | CandidateRejection::Lagging { .. }
                if database.engine == DatabaseEngine::Mysql =>
            {
                "it applies the primary's heartbeats in time".to_owned()
            }
            _ => refusal.remedy(),
        },
        runbook: runbook(refusal).to_owned(),
    };
    let for_engine = |(id, refusal)| match database.engine {
        DatabaseEngine::Mysql => group::blocker(database, id, refusal).unwrap_or_else(|| line((id, refusal))),
        DatabaseEngine::Postgresql => line((id, refusal)),
    };
    each.map(for_engine).collect()
}

fn runbook(refusal: &CandidateRejection) -> &'static str {
    match refusal {
        CandidateRejection::Forbidden(_) => "blocked-forbidden",
        CandidateRejection::Unhealthy(_)
        | CandidateRejection::Unresponsive
        | CandidateRejection::Promised
        | CandidateRejection::NoPosition => "blocked-unwell",
        CandidateRejection::Unacknowledged
        | CandidateRejection::NothingRecorded
        | CandidateRejection::NeverPromoted => "blocked-uncounted",
        CandidateRejection::NotInGroup | CandidateRejection::NotElected => "blocked-no-majority",
        CandidateRejection::Errant(_) => "blocked-errant",
        CandidateRejection::OtherSystem { .. } | CandidateRejection::OtherTimeline { .. } => "blocked-other-history",
        CandidateRejection::RecordTooOld { .. }
        | CandidateRejection::LagUnknown
        | CandidateRejection::Lagging { .. } => "blocked-lag",
        CandidateRejection::Behind { .. } => "blocked-behind",
        CandidateRejection::CapacityUnknown | CandidateRejection::TooSmall { .. } => "blocked-capacity",
    }
}

fn replica(member: &DatabaseMember, snapshot: &DatabaseSnapshot) -> api::ReplicaLine {
    let (health, answer) = snapshot.members.get(&member.id).copied().unwrap_or_default();
    let record = snapshot.record.as_ref();
    let last_seen_ms = answer.map(|answer| boot_time().since(answer.received_at).0);
    // Ignore a lease from a past epoch, so that a dead primary is not shown next to its successor.
    let answer =
        answer.filter(|answer| !answer.leased || record.is_none_or(|record| answer.seen.follows(record.stamp)));
    let runs = answer.map(|answer| answer.postgres);
    let sample = record.and_then(|record| record.sample);
    let (position, lag) = match runs {
        Some(PostgresState::Standby(replica)) => {
            let lag = sample.and_then(|sample| {
                // Lag is measured up to when the primary was last seen alive, as it is when a successor is chosen. Its
                // latest heartbeat and its recorded sample are both signs of life, so the later counts.
                let alive = snapshot.alive.map_or(sample.taken_at, |alive| alive.max(sample.taken_at));
                behind_by(&sample, alive, &replica)
            });
            (replica.position(), lag)
        }
        Some(PostgresState::Primary) => (sample.map(|sample| sample.position), None),
        Some(PostgresState::Stopped) | None => (None, None),
    };
    api::ReplicaLine {
        name: member.name.to_string(),
        number: member.id.0,
        region: member.region.as_ref().map(ToString::to_string).unwrap_or_default(),
        health: health.as_str().to_owned(),
        runs: match runs {
            Some(PostgresState::Primary) => "primary",
            Some(PostgresState::Standby(_)) => "standby",
            Some(PostgresState::Stopped) => "nothing",
            None => "unheard",
        }
        .to_owned(),
        counted: record.is_some_and(|record| record.membership.acknowledged.contains(member.id)),
        data: None,
        leased: answer.is_some_and(|answer| answer.leased),
        position: position.map(|position| position.to_string()),
        lag_ms: lag.map(|lag| lag.0),
        last_seen_ms,
    }
}
