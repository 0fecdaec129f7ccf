//! Predicts how losing locations would affect a database, from the planner's outlook on its standbys and the current
//! quorum.
//!
//! It lists all possible successors, because the choice depends on log positions read after fencing.

use crate::databases::render::{name, with_names};
use crate::databases::risks::{replicating, running, serving_record};
use anyhow::{anyhow, bail};
use tidegate_config::{Database, DatabaseEngine, DatabaseMember};
use tidegate_domain::{MemberId, MemberSet};
use tidegate_failover::DatabaseSnapshot;
use tidegate_failover::core::PostgresState;

/// Describes what would happen if the providers and regions in `locations` were lost now. The description is an `Err`
/// if writes would stop until an operator intervenes.
pub(crate) fn what_if(
    database: &Database,
    snapshot: &DatabaseSnapshot,
    locations: &[String],
) -> anyhow::Result<String> {
    let lost_members = database.members.iter().filter(|m| locations.iter().any(|location| is_in(m, location)));
    let lost: MemberSet = lost_members.map(|member| member.id).collect();
    let serving = serving_record(snapshot);
    let Some((record, primary)) = serving.and_then(|record| Some((record, record.primary?))) else {
        bail!("is already not accepting writes");
    };
    if database.engine == DatabaseEngine::Mysql {
        return super::group::what_if(database, snapshot, primary, lost);
    }
    let who = name(database, primary);
    let quorum = u32::from(record.sync.quorum);
    let surviving_standbys = replicating(snapshot).difference(lost).len();
    let waits =
        format!("writes would wait: fewer than the required {quorum} synchronous standbys would be replicating");
    if !lost.contains(primary) {
        let keeps = format!("keeps its primary {who}");
        return if surviving_standbys < quorum { Err(anyhow!("{keeps}, but {waits}")) } else { Ok(keeps) };
    }
    let loses = format!("loses its primary {who}");
    let standbys = || snapshot.outlook.iter().filter(|(id, _)| !lost.contains(*id));
    let successors: Vec<String> =
        standbys().filter(|(_, why)| why.is_empty()).map(|(id, _)| name(database, *id)).collect();
    if successors.is_empty() {
        let why = standbys().flat_map(|(id, all)| all.iter().map(move |why| format!("; {id} {why}")));
        bail!("{loses}, and no standby could be promoted{}", with_names(database, &why.collect::<String>()));
    }
    // A lagging standby still reports its log position, so it counts towards the read quorum.
    let survivors = running(snapshot).difference(lost);
    if quorum > 0 && survivors.len() < record.sync.read_quorum() {
        bail!("{loses} and would be BLOCKED: an acknowledged write may exist only on lost members");
    }
    let proven: MemberSet = survivors.iter().filter(|id| !may_be_old_copy(snapshot, *id)).collect();
    if quorum > 0 && proven.len() < record.sync.read_quorum() {
        bail!("{loses} and would be BLOCKED: a standby has not caught up since it started, and may be an old copy");
    }
    if snapshot.paused {
        bail!("{loses}, and automation is paused: an operator must promote a standby");
    }
    let follows = format!("{loses}; {} would be promoted", successors.join(" or "));
    match quorum {
        0 => Ok(format!("{follows}; the newest writes may be lost")),
        // One of the survivors becomes the primary, so one standby fewer is left to acknowledge writes.
        _ if surviving_standbys <= quorum => Err(anyhow!("{follows}, but {waits}")),
        _ => Ok(format!("{follows}; no acknowledged write is lost")),
    }
}

/// Whether a member is in this provider or region.
pub(super) fn is_in(member: &DatabaseMember, location: &str) -> bool {
    let Some(region) = member.region.as_ref().map(ToString::to_string) else { return false };
    region == location || region.split('/').next() == Some(location)
}

fn may_be_old_copy(snapshot: &DatabaseSnapshot, id: MemberId) -> bool {
    let Some((_, Some(answer))) = snapshot.members.get(&id) else { return false };
    matches!(answer.postgres, PostgresState::Standby(replica) if replica.may_be_old_copy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::databases::routes::tests::{B, C, database, record};
    use tidegate_domain::{CandidateRejection, FailoverPhase, Health, Mono};
    use tidegate_failover::core::{AgentStatus, ReplicaStatus};

    #[test]
    fn standby_that_may_be_an_old_copy_would_block_a_synchronous_failover() {
        let record = record(FailoverPhase::Steady);
        let replica = ReplicaStatus {
            system_id: 7,
            timeline: 1,
            received: None,
            replayed: None,
            heartbeat: None,
            may_be_old_copy: true,
        };
        let answer = AgentStatus {
            sent_at: Mono(0),
            received_at: Mono(0),
            seen: record.stamp,
            promised: false,
            leased: false,
            postgres: PostgresState::Standby(replica),
        };
        let snapshot = DatabaseSnapshot {
            record: Some(record),
            outlook: vec![(B, Vec::new()), (C, Vec::new())],
            members: [(C, (Health::Healthy, Some(answer)))].into(),
            ..DatabaseSnapshot::default()
        };
        let outcome = what_if(&database(), &snapshot, &["aws".to_owned()]);
        assert!(outcome.unwrap_err().to_string().contains("may be an old copy"));
    }

    #[test]
    fn loss_is_covered_only_if_writes_resume_automatically() {
        let small = [CandidateRejection::CapacityUnknown];
        for (lost, quorum, against_b, covered, expected) in [
            ("azure", 1, &[][..], true, "keeps its primary pg-0"),
            ("aws/us-east-1", 1, &[], true, "keeps its primary pg-0"),
            ("azure gcp", 1, &[], false, "keeps its primary pg-0, but writes would wait"),
            ("aws", 1, &[], true, "pg-1 or pg-2 would be promoted; no acknowledged write is lost"),
            ("aws/eu-central-1", 1, &small, true, "; pg-2 would be promoted"),
            ("aws", 2, &[], false, "would be promoted, but writes would wait"),
            ("aws gcp", 1, &[], false, "would be BLOCKED"),
            ("aws gcp", 0, &[], true, "; pg-1 would be promoted; the newest writes may be lost"),
            ("aws gcp", 0, &small, false, "no standby could be promoted; pg-1 "),
        ] {
            let mut record = record(FailoverPhase::Steady);
            record.sync.quorum = quorum;
            let outlook = vec![(B, against_b.to_vec()), (C, Vec::new())];
            let snapshot = DatabaseSnapshot { record: Some(record), outlook, ..DatabaseSnapshot::default() };
            let outcome = what_if(&database(), &snapshot, &lost.split(' ').map(str::to_owned).collect::<Vec<_>>());
            assert_eq!(outcome.is_ok(), covered, "{lost}, {quorum}: {outcome:?}");
            assert!(format!("{outcome:?}").contains(expected), "{lost}, {quorum}: {outcome:?}");
        }
    }
}
