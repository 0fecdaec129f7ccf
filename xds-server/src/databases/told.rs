//! Converts database state to API types. Only the leader knows the state of the members.

use crate::databases::{awake, phase, risks};
use tidegate_api as api;
use tidegate_config::{Database, DatabaseMember};
use tidegate_domain::{Choice, Loss, MemberId, Obstacle, Phase, Record, Refusal};
use tidegate_failover::Picture;
use tidegate_failover::core::{Runs, behind_by};

/// The member's configured name.
pub(crate) fn name(database: &Database, id: MemberId) -> String {
    database.member(id).map_or_else(|| id.to_string(), |member| member.name.to_string())
}

/// Replaces member numbers in a planner message with member names.
pub(crate) fn with_names(database: &Database, sentence: &impl ToString) -> String {
    // Highest first, because `member 1` is a prefix of `member 12`.
    (0..64)
        .rev()
        .map(MemberId)
        .fold(sentence.to_string(), |text, id| text.replace(&id.to_string(), &name(database, id)))
}

/// Extra detail for a step's journal entry.
pub(crate) fn detail(database: &Database, record: &Record) -> String {
    match (&record.phase, &record.choice) {
        (Phase::Blocked(why), _) => format!(": {}", with_names(database, why)),
        (Phase::Promoting(_), Some(choice)) => format!(": {}", promotion(database, choice).sentence()),
        _ => String::new(),
    }
}

pub(crate) fn line(database: &Database, picture: &Picture) -> api::DatabaseLine {
    let serves = risks::serves(picture);
    let record = picture.record.as_ref();
    let obstacle = match record.map(|record| &record.phase) {
        Some(Phase::Blocked(why)) => Some(why),
        _ => picture.held.as_ref(),
    };
    api::DatabaseLine {
        name: database.name.to_string(),
        phase: record.map_or("unread", |record| phase(&record.phase)).to_owned(),
        epoch: record.map_or(0, |record| record.stamp.epoch.0),
        primary: record.and_then(|record| record.primary).map(|id| name(database, id)),
        trouble: picture.unread.clone(),
        obstacles: obstacle.map(|why| obstacles(database, why)).unwrap_or_default(),
        lifted_by: obstacle.map(|why| lifted_by(database, why)).unwrap_or_default(),
        members: database.members.iter().map(|member| replica(member, picture)).collect(),
        serves,
        writes_wait_for: record.map_or(database.quorum, |record| record.sync.quorum.min(database.quorum)),
        outlook: if serves { refusals(database, &picture.outlook) } else { Vec::new() },
        routes: Vec::new(),
        timeline: Vec::new(),
        risks: risks::risks(database, picture),
        last_promotion: record.and_then(|record| record.choice.as_ref()).map(|choice| promotion(database, choice)),
    }
}

pub(crate) fn promotion(database: &Database, choice: &Choice) -> api::PromotionLine {
    let (bound_bytes, bound_ms, safe_until_ms) = match choice.loss {
        Loss::Nothing => (Some(0), Some(0), None),
        Loss::Bounded { safe_until, span, bytes } => (Some(bytes), Some(span.0), Some(safe_until.0)),
        Loss::Unknown => (None, None, None),
    };
    api::PromotionLine {
        epoch: choice.epoch.0,
        from: choice.from.map(|id| name(database, id)),
        to: name(database, choice.to),
        planned: choice.planned,
        fence_proof: choice.proof.word().to_owned(),
        bound_bytes,
        bound_ms,
        safe_until_ms,
        passed_over: refusals(database, &choice.passed_over),
    }
}

pub(crate) fn lifted_by(database: &Database, why: &Obstacle) -> Vec<String> {
    why.lifted_by().iter().map(|fact| with_names(database, fact)).collect()
}

/// One line per blocker, each with its remedy.
pub(crate) fn obstacles(database: &Database, why: &Obstacle) -> Vec<api::ObstacleLine> {
    let runbook = match why {
        Obstacle::NoCandidate(all) if !all.is_empty() => return refusals(database, all),
        Obstacle::NoCandidate(_) => "database-down",
        Obstacle::Unheard(_) => "blocked-restored",
        Obstacle::Uncut(_) => "blocked-uncut",
        Obstacle::TooFewRead { .. } => "blocked-too-few",
    };
    let lift = lifted_by(database, why).join("; ");
    vec![api::ObstacleLine { member: None, why: with_names(database, why), lift, runbook: runbook.to_owned() }]
}

fn refusals(database: &Database, all: &[(MemberId, Vec<Refusal>)]) -> Vec<api::ObstacleLine> {
    let each = all.iter().flat_map(|(id, refusals)| refusals.iter().map(|refusal| (*id, refusal)));
    let line = |(id, refusal): (MemberId, &Refusal)| api::ObstacleLine {
        member: Some(name(database, id)),
        why: with_names(database, refusal),
        lift: refusal.lifted_by(),
        runbook: runbook(refusal).to_owned(),
    };
    each.map(line).collect()
}

fn runbook(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Forbidden(_) => "blocked-forbidden",
        Refusal::Unwell(_) | Refusal::Silent | Refusal::Promised | Refusal::NoPosition => "blocked-unwell",
        Refusal::Unacknowledged | Refusal::NothingRecorded => "blocked-uncounted",
        Refusal::OtherSystem { .. } | Refusal::OtherTimeline { .. } => "blocked-other-history",
        Refusal::RecordedTooEarly { .. } | Refusal::LagUnknown | Refusal::Lagging { .. } => "blocked-lag",
        Refusal::Behind { .. } => "blocked-behind",
        Refusal::CapacityUnknown | Refusal::TooSmall { .. } => "blocked-capacity",
    }
}

fn replica(member: &DatabaseMember, picture: &Picture) -> api::ReplicaLine {
    let (health, answer) = picture.members.get(&member.id).copied().unwrap_or_default();
    let (record, heard_ms) = (picture.record.as_ref(), answer.map(|answer| awake().since(answer.heard).0));
    // Ignore a lease from a past epoch, so that a dead primary is not shown next to its successor.
    let answer =
        answer.filter(|answer| !answer.leased || record.is_none_or(|record| answer.seen.follows(record.stamp)));
    let runs = answer.map(|answer| answer.runs);
    let sample = record.and_then(|record| record.sample);
    let (position, lag) = match runs {
        Some(Runs::Standby(replica)) => {
            let lag = sample.and_then(|sample| {
                let alive = picture.alive.map_or(sample.taken, |alive| alive.max(sample.taken));
                behind_by(&sample, alive, &replica)
            });
            (replica.position(), lag)
        }
        Some(Runs::Primary) => (sample.map(|sample| sample.position), None),
        Some(Runs::Nothing) | None => (None, None),
    };
    api::ReplicaLine {
        name: member.name.to_string(),
        number: member.id.0,
        region: member.region.as_ref().map(ToString::to_string).unwrap_or_default(),
        health: health.word().to_owned(),
        runs: match runs {
            Some(Runs::Primary) => "primary",
            Some(Runs::Standby(_)) => "standby",
            Some(Runs::Nothing) => "nothing",
            None => "unheard",
        }
        .to_owned(),
        counted: record.is_some_and(|record| record.roster.acknowledged.has(member.id)),
        leased: answer.is_some_and(|answer| answer.leased),
        position: position.map(|position| position.to_string()),
        lag_ms: lag.map(|lag| lag.0),
        heard_ms,
    }
}
