//! Describes a MySQL group to operators, where it differs from PostgreSQL.

use crate::databases::render::name;
use crate::runtime::clock::boot_time;
use anyhow::bail;
use tidegate_api::ReplicaLine;
use tidegate_api::render::counted;
use tidegate_config::{Database, DatabaseEngine};
use tidegate_domain::{CandidateRejection, Epoch, Health, MemberId, MemberSet};
use tidegate_failover::core::OperatorRequest;
use tidegate_failover::core::group::GroupState;
use tidegate_failover::{DatabaseSnapshot, GroupMember};

/// Fills in what the member's agent last reported.
pub(super) fn describe(line: ReplicaLine, member: Option<&GroupMember>) -> ReplicaLine {
    let Some(GroupMember { report, is_current, lag, .. }) = member else { return line };
    let status = &report.status;
    let runs = match status.state {
        _ if !is_current => "unheard",
        GroupState::Stopped => "nothing",
        GroupState::Offline => "offline",
        GroupState::Joining => "joining",
        GroupState::Online if status.is_primary() => "primary",
        GroupState::Online => "standby",
    };
    ReplicaLine {
        runs: runs.to_owned(),
        leased: runs == "primary" && status.writable,
        position: (status.state != GroupState::Stopped)
            .then(|| counted(status.transactions.len() as usize, "transaction")),
        lag_ms: if runs == "primary" { None } else { lag.map(|lag| lag.0) },
        last_seen_ms: Some(boot_time().since(report.sent_at).0),
        ..line
    }
}

/// The members that are online and whose agents answer. Only they count when a new primary is confirmed.
fn voting(snapshot: &DatabaseSnapshot) -> MemberSet {
    snapshot.members.iter().filter(|(_, (health, _))| *health == Health::Healthy).map(|(id, _)| *id).collect()
}

/// Lag refuses only a switchover, never the group's own election.
pub(super) fn is_lag(why: &CandidateRejection) -> bool {
    matches!(why, CandidateRejection::LagUnknown | CandidateRejection::Lagging { .. })
}

pub(super) fn risks(database: &Database, snapshot: &DatabaseSnapshot) -> Vec<String> {
    let voting = voting(snapshot).len() as usize;
    let size = database.members.len();
    let mut all = Vec::new();
    let is_alone = |m: &GroupMember| m.is_current && m.report.status.writable && m.report.status.view.len() == 1;
    if snapshot.group.values().any(is_alone) {
        all.push("only the primary is left in the group, so no other member has its newest writes".to_owned());
    }
    let majority = size / 2 + 1;
    if database.engine == DatabaseEngine::Mysql && voting <= majority {
        all.push(format!(
            "only {voting} of {size} members are online with their agents: losing the primary would stop writes"
        ));
    }
    for uuid in &snapshot.undeclared {
        all.push(format!("server {uuid} is in the group, but is not a declared member: stop or declare it"));
    }
    all
}

/// One warning for each member that its transactions keep out of the group.
pub(super) fn errant(database: &Database, snapshot: &DatabaseSnapshot) -> impl Iterator<Item = String> {
    snapshot.group.iter().filter_map(|(id, member)| {
        let who = name(database, *id);
        let errant = member.errant.as_ref()?;
        Some(format!(
            "{who} may not rejoin, because the group lacks its transactions {errant} (runbook blocked-errant)"
        ))
    })
}

/// Describes what would happen if the members in `lost` were lost now. The description is an `Err` if writes would
/// stop.
pub(super) fn what_if(
    database: &Database,
    snapshot: &DatabaseSnapshot,
    primary: MemberId,
    lost: MemberSet,
) -> anyhow::Result<String> {
    let who = name(database, primary);
    let surviving_voters = voting(snapshot).difference(lost);
    if !lost.contains(primary) {
        // MySQL itself needs only a majority of the members that are in the group now.
        let online: MemberSet = snapshot.record.iter().flat_map(|r| r.membership.acknowledged.iter()).collect();
        let online = online.union(voting(snapshot));
        if online.difference(lost).len() * 2 <= online.len() {
            bail!("keeps its primary {who}, but the group would lose its majority");
        }
        return Ok(format!("keeps its primary {who}"));
    }
    if surviving_voters.len() as usize * 2 <= database.members.len() {
        bail!("loses its primary {who}, and no majority would be left to confirm another");
    }
    let eligible = snapshot
        .outlook
        .iter()
        .filter(|(id, rejections)| surviving_voters.contains(*id) && rejections.iter().all(is_lag));
    let successors: Vec<String> = eligible.map(|(id, _)| name(database, *id)).collect();
    if successors.is_empty() {
        bail!("loses its primary {who}, and no other member may be primary");
    }
    if snapshot.paused {
        bail!("loses its primary {who}, and automation is paused: an operator must start the failover");
    }
    Ok(format!("loses its primary {who}; {} would be elected; no acknowledged write is lost", successors.join(" or ")))
}

/// The steps of an accepted command.
pub(super) fn steps(request: OperatorRequest, epoch: Epoch, old: &str, target: Option<&str>) -> Vec<String> {
    let then = match (request, target) {
        (OperatorRequest::AttestDestroyed(_), _) => {
            "the group starts again from the other members; writes that only a destroyed member had are lost".to_owned()
        }
        (_, Some(new)) => format!("the group is asked to elect {new}; if it refuses, {old} resumes serving"),
        (_, None) => "the member that the group elects accepts writes, once a majority confirms it".to_owned(),
    };
    vec![format!("epoch {epoch}: the writer route to {old} closes"), then]
}
