//! Database alarms: writes have stopped, or one more failure would stop them.

use crate::databases::render::{blocker_message, name, with_names};
use crate::databases::{group, phase};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_config::{Database, DatabaseEngine, DatabaseMember};
use tidegate_domain::{CandidateRejection, DatabaseRecord, FailoverPhase, Health, MemberId, MemberSet};
use tidegate_failover::DatabaseSnapshot;
use tidegate_failover::core::{PostgresState, RecordSummary};
use tidegate_failover::wire::MemberAudit;

fn is_down(snapshot: &DatabaseSnapshot, id: MemberId) -> bool {
    snapshot.members.get(&id).is_some_and(|(health, _)| *health == Health::Down)
}

/// Whether a PostgreSQL primary has no lease, and is given its `restartGrace`.
fn is_restarting(snapshot: &DatabaseSnapshot, id: MemberId) -> bool {
    matches!(snapshot.members.get(&id), Some((Health::Degraded, Some(status))) if !status.leased)
}

/// The recorded primary, unless a failover is in progress.
fn primary(snapshot: &DatabaseSnapshot) -> Option<MemberId> {
    let record = snapshot.record.as_ref()?;
    RecordSummary::of(record, record.stamp.incarnation)?.primary
}

fn has_barred_primary(snapshot: &DatabaseSnapshot) -> bool {
    snapshot.record.as_ref().zip(primary(snapshot)).is_some_and(|(record, id)| record.membership.barred.contains(id))
}

/// The synchronous standbys whose PostgreSQL is not known to be stopped.
pub(crate) fn running(snapshot: &DatabaseSnapshot) -> MemberSet {
    let stopped = |id: &MemberId| match snapshot.members.get(id) {
        Some((_, Some(answer))) => answer.postgres == PostgresState::Stopped,
        Some((_, None)) | None => false,
    };
    snapshot.record.iter().flat_map(|record| record.sync.standbys.iter()).filter(|id| !stopped(id)).collect()
}

/// The synchronous standbys that can acknowledge a write.
pub(crate) fn replicating(snapshot: &DatabaseSnapshot) -> MemberSet {
    // A standby may keep replicating while probers see its region as down, so only lag shows that it has stopped.
    let is_lag = |rejection: &CandidateRejection| matches!(rejection, CandidateRejection::Lagging { .. });
    let lagging = snapshot.outlook.iter().filter(|(_, rejections)| rejections.iter().any(is_lag));
    let barred = snapshot.record.as_ref().map(|record| record.membership.barred).unwrap_or_default();
    running(snapshot).difference(barred).difference(lagging.map(|(id, _)| *id).collect())
}

/// Whether writes are being acknowledged, as far as the coordinator knows.
pub(crate) fn serves(snapshot: &DatabaseSnapshot) -> bool {
    let has_quorum =
        snapshot.record.as_ref().is_some_and(|record| replicating(snapshot).len() >= u32::from(record.sync.quorum));
    let has_primary = primary(snapshot).is_some_and(|id| !is_down(snapshot, id) && !is_restarting(snapshot, id));
    has_quorum && has_primary && !has_barred_primary(snapshot) && group::write_block(snapshot).is_none()
}

/// The record, if the database [`serves`] writes.
pub(crate) fn serving_record(snapshot: &DatabaseSnapshot) -> Option<&DatabaseRecord> {
    if serves(snapshot) { snapshot.record.as_ref() } else { None }
}

/// Explains why a database is not accepting writes.
pub(crate) fn outage(database: &Database, snapshot: &DatabaseSnapshot) -> Option<String> {
    if serves(snapshot) {
        return None;
    }
    if let Some(message) = group::outage(database, snapshot) {
        return Some(message);
    }
    let record = snapshot.record.as_ref()?;
    let name = &database.name;
    let barred_standbys = record.sync.standbys.intersection(record.membership.barred);
    let message = match (&record.phase, &snapshot.held, primary(snapshot)) {
        (FailoverPhase::Blocked(why), ..) => {
            let awaited = super::render::missing_position(database, snapshot);
            let why = awaited.map_or_else(|| blocker_message(database, why), |blocker| blocker.why);
            format!("database {name} is BLOCKED and not accepting writes: {why}")
        }
        (_, Some(why), _) => format!("the primary of database {name} is down, and no standby can be promoted: {why}"),
        (other, None, None) => format!("database {name} is changing primary: {}", phase(other)),
        (_, None, Some(id)) if is_down(snapshot, id) => {
            let more = if snapshot.paused { ", and automation is paused: promote a standby manually" } else { "" };
            format!("the primary of database {name} is down{more}")
        }
        (_, None, Some(id)) if has_barred_primary(snapshot) => format!(
            "database {name} takes no writes: residency forbids its primary {id}, and no permitted member can take over yet"
        ),
        (_, None, Some(id)) if is_restarting(snapshot, id) => format!(
            "the primary of database {name} takes no writes, and is given its restartGrace: `tidegate promote {name} --reason WHY` ends the wait"
        ),
        (_, None, Some(_)) if !barred_standbys.is_empty() => format!(
            "writes to database {name} are waiting, because {} is barred as removed or forbidden: add a permitted member, lower writesWaitFor, or permit that country again",
            Vec::from_iter(barred_standbys.iter().map(|id| id.to_string())).join(" and ")
        ),
        (_, None, Some(_)) => format!(
            "writes to database {name} are waiting: fewer than the required {} synchronous standbys are replicating",
            record.sync.quorum
        ),
    };
    Some(with_names(database, &message))
}

/// One message per current risk to a database.
pub(crate) fn risks(database: &Database, snapshot: &DatabaseSnapshot) -> Vec<String> {
    if let Some(why) = &snapshot.read_error {
        let more = match database.engine {
            DatabaseEngine::Postgresql => ", and the primary serves only while every counted member responds",
            DatabaseEngine::Mysql => "",
        };
        return vec![format!("its record cannot be read ({why}): no member can be promoted{more}")];
    }
    let Some(record) = serving_record(snapshot) else { return Vec::new() };
    let mut all = Vec::new();
    // In MySQL, lag refuses only a switchover.
    let blocks_failover =
        |why: &CandidateRejection| database.engine == DatabaseEngine::Postgresql || !group::is_lag(why);
    if record.primary.is_some_and(|id| database.member(id).is_none()) {
        all.push("its primary is not in the database's file, so its loss would go unnoticed: add it again".to_owned());
    }
    if snapshot.outlook.iter().all(|(_, rejections)| rejections.iter().any(blocks_failover)) {
        all.push("no standby could be promoted".to_owned());
    }
    all.extend(group::risks(database, snapshot));
    if record.sync.quorum < database.quorum {
        all.push(
            "synchronous replication is not in force: check the primary's synchronous_commit and any ALTER SYSTEM settings"
                .to_owned(),
        );
    }
    for (id, rejections) in &snapshot.outlook {
        let who = name(database, *id);
        if snapshot.switchover_only.contains(*id) {
            if record.sync.quorum > 0 && record.sync.standbys.contains(*id) {
                all.push(format!("the policy denies a failover to {who}, a synchronous standby: one may be BLOCKED"));
            }
            continue;
        }
        let forbidden = rejections.iter().filter(|refusal| matches!(refusal, CandidateRejection::Forbidden(_)));
        let state = if record.membership.barred.contains(*id) { ", and is barred" } else { "" };
        all.extend(forbidden.map(|why| format!("{who} {why}{state}: {FORBIDDEN_REMEDY}")));
        if rejections.contains(&CandidateRejection::NeverPromoted) {
            continue;
        }
        let is_synchronous = record.sync.quorum > 0 && record.sync.standbys.contains(*id);
        if record.membership.barred.contains(*id) {
            continue;
        }
        if record.membership.leaving.intersection(record.membership.acknowledged).contains(*id) {
            all.push(format!("{who} is unresponsive but still counted: writes would stop if the store failed"));
        } else if is_synchronous && let Some(why) = rejections.first() {
            all.push(format!(
                "{who} may hold the only other copy of acknowledged writes and {why}: a failover may be BLOCKED"
            ));
        }
    }
    all
}

/// In this order, because Tidegate no longer sees whether a removed member runs.
const FORBIDDEN_REMEDY: &str =
    "stop it, delete its copy, attest that, and then remove it; see `tidegate evacuation show`";

pub(crate) const SLOTS_REMEDY: &str = "let the consumer advance the slot, or drop it";

/// Names the primary's logical slots that would be lost if `standby` replaced it.
pub(crate) fn unready_slots(database: &Database, snapshot: &DatabaseSnapshot, standby: MemberId) -> Option<String> {
    let slots = |id: MemberId| {
        let audit = snapshot.audits.get(&id)?;
        let names = audit.settings.get(MemberAudit::FAILOVER_SLOTS)?;
        Some(names.split_whitespace())
    };
    let usable: Vec<&str> = slots(standby)?.collect();
    let primary = primary(snapshot)?;
    let missing: Vec<&str> = slots(primary)?.filter(|slot| !usable.contains(slot)).collect();
    let who = name(database, standby);
    (!missing.is_empty()).then(|| format!("{who} has no usable copy of replication slot {} yet", missing.join(", ")))
}

/// One message for each report of writes that a failover discarded, until somebody has reviewed it.
pub(crate) fn lost_writes(database: &Database, snapshot: &DatabaseSnapshot) -> Vec<String> {
    let mut all = Vec::new();
    for (id, audit) in &snapshot.audits {
        all.extend(audit.lost_writes.iter().map(|report| format!("{} {report}", name(database, *id))));
    }
    all
}

/// The agents' findings, and the settings that differ between members.
pub(crate) fn warnings(database: &Database, snapshot: &DatabaseSnapshot) -> Vec<String> {
    let mut all = group::warnings(database, snapshot);
    for member in database.members.iter().filter(|member| member.promote) {
        if let Some(what) = unready_slots(database, snapshot, member.id) {
            all.push(format!("{what}: {SLOTS_REMEDY}"));
        }
    }
    let audit_of = |member: &DatabaseMember| snapshot.audits.get(&member.id);
    let audits: Vec<_> =
        database.members.iter().filter_map(|member| Some((member.name.as_str(), audit_of(member)?))).collect();
    all.extend(agent_findings(&audits));
    all.extend(differing_settings(&audits));
    all
}

/// One message for each distinct finding, with the members that have it.
fn agent_findings(audits: &[(&str, &MemberAudit)]) -> Vec<String> {
    let mut found = Vec::<(Vec<&str>, &str)>::new();
    for (who, audit) in audits {
        for warning in &audit.warnings {
            match found.iter_mut().find(|(_, text)| text == warning) {
                Some((members, _)) => members.push(who),
                None => found.push((vec![who], warning)),
            }
        }
    }
    found.into_iter().map(|(members, text)| format!("{}: {text}", members.join(", "))).collect()
}

/// One message for each setting that the members disagree on.
fn differing_settings(audits: &[(&str, &MemberAudit)]) -> Vec<String> {
    let mut settings = BTreeMap::<&str, Vec<(&str, &str)>>::new();
    for (who, audit) in audits {
        for (name, value) in &audit.settings {
            settings.entry(name).or_default().push((who, value));
        }
    }
    settings.remove(MemberAudit::FAILOVER_SLOTS);
    let mut messages = Vec::new();
    for (name, values) in settings {
        let distinct: BTreeSet<_> = values.iter().map(|(_, value)| value).collect();
        if distinct.len() > 1 {
            let values: Vec<String> = values.iter().map(|(who, value)| format!("`{value}` on {who}")).collect();
            messages.push(format!("{name} differs ({}): make it equal", values.join(", ")));
        }
    }
    messages
}
