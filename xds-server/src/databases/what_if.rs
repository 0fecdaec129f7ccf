//! Predicts how losing locations would affect a database, from the planner's outlook on its standbys and the current
//! quorum.
//!
//! It lists all possible successors, because the choice depends on log positions read after fencing.

use crate::databases::risks::serves;
use crate::databases::told::{name, with_names};
use tidegate_config::Database;
use tidegate_domain::Members;
use tidegate_failover::Picture;

/// Describes what would happen if the providers and regions in `places` were lost now.
///
/// # Errors
/// Returns the description as an error if writes would stop until an operator intervenes.
pub(crate) fn what_if(database: &Database, picture: &Picture, places: &[String]) -> Result<String, String> {
    let is_lost = |region: String| places.iter().any(|p| *p == region || region.split('/').next() == Some(p));
    let there = database.members.iter().filter(|m| m.region.as_ref().is_some_and(|r| is_lost(r.to_string())));
    let lost: Members = there.map(|member| member.id).collect();
    let serving = picture.record.as_ref().filter(|_| serves(picture));
    let Some((record, primary)) = serving.and_then(|record| Some((record, record.primary?))) else {
        return Err("is already not accepting writes".to_owned());
    };
    let (who, quorum, left) = (name(database, primary), u32::from(record.sync.quorum), record.sync.of.but(lost).len());
    let waits = format!("writes would wait: fewer than the required {quorum} synchronous standbys remain");
    if !lost.has(primary) {
        let keeps = format!("keeps its primary {who}");
        return if left < quorum { Err(format!("{keeps}, but {waits}")) } else { Ok(keeps) };
    }
    let loses = format!("loses its primary {who}");
    let standbys = || picture.outlook.iter().filter(|(id, _)| !lost.has(*id));
    let heirs: Vec<String> = standbys().filter(|(_, why)| why.is_empty()).map(|(id, _)| name(database, *id)).collect();
    if heirs.is_empty() {
        let why = standbys().flat_map(|(id, all)| all.iter().map(move |why| format!("; {id} {why}")));
        return Err(format!("{loses}, and no standby could be promoted{}", with_names(database, &why.collect::<String>())));
    }
    if quorum > 0 && left < record.sync.enough() {
        return Err(format!("{loses} and would be BLOCKED: an acknowledged write may exist only on lost members"));
    }
    if picture.paused {
        return Err(format!("{loses}, and automation is paused: an operator must promote a standby"));
    }
    let follows = format!("{loses}; {} would be promoted", heirs.join(" or "));
    match quorum {
        0 => Ok(format!("{follows}; the newest writes may be lost")),
        _ if left <= quorum => Err(format!("{follows}, but {waits}")),
        _ => Ok(format!("{follows}; no acknowledged write is lost")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::databases::routes::tests::{B, C, database, record};
    use tidegate_domain::{Phase, Refusal};

    #[test]
    fn a_loss_is_covered_only_where_writes_go_on_by_themselves() {
        let small = [Refusal::CapacityUnknown];
        for (lost, quorum, against_b, covered, words) in [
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
            let mut record = record(Phase::Steady);
            record.sync.quorum = quorum;
            let outlook = vec![(B, against_b.to_vec()), (C, Vec::new())];
            let picture = Picture { record: Some(record), outlook, ..Picture::default() };
            let said = what_if(&database(), &picture, &lost.split(' ').map(str::to_owned).collect::<Vec<_>>());
            assert!(said.is_ok() == covered && format!("{said:?}").contains(words), "{lost}, {quorum}: {said:?}");
        }
    }
}
