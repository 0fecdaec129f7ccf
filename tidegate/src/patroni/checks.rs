//! Pure checks that find reasons to refuse a promotion in both clusters' state. Anything unknown is a refusal.
//!
//! Throughout, `old` is the primary cluster, which is to be demoted, and `new` is the standby cluster.

use crate::patroni::PromoteRequest;
use crate::patroni::rest::{ClusterView, Listed, Status};
use tidegate_domain::{LossBound, Millis, Wall};

/// The tag in `patroni.yml` that gives a member's region in the fleet.
const REGION: &str = "tidegate_region";

/// One reason not to promote. Each message ends with the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PromotionCheckError {
    /// The standby cluster has no responding leader. Holds the unresponsive addresses.
    #[error("no leader of the standby cluster responds (unreachable: [{}]): list all its members in --standby", .0.join(", "))]
    NoLeader(Vec<String>),
    #[error("the region of {0} is unknown: set `tags.{REGION}` in its patroni.yml")]
    RegionUnknown(String),
    /// Holds the member and its region.
    #[error("{0} is in {1}, where residency forbids this data: change the permitted set to allow it")]
    Forbidden(String, String),
    /// This cluster is in maintenance mode.
    #[error("the {0} cluster is paused, so Patroni will not change roles: run `patronictl resume`")]
    Paused(&'static str),
    #[error("WAL replay is paused on {0}: find the cause in its log, then run `select pg_wal_replay_resume()` there")]
    ReplayPaused(String),
    #[error("{0} has a different system identifier from the standby cluster: check --primary and --standby")]
    OtherSystem(String),
    /// This member of the primary cluster accepts writes, and the other cluster is not a standby.
    #[error("the cluster to promote is not a standby cluster, and {0} accepts writes: stop one of them now")]
    TwoPrimaries(String),
    /// The cluster that was named as primary is itself the standby of a third.
    #[error(
        "no fence: the primary cluster follows a third cluster, which may accept writes; pass that one as --primary"
    )]
    FollowsAnother,
    /// This member of the primary cluster may take writes.
    #[error("no fence: cannot confirm that {0} is read-only; stop it permanently, then pass --fenced")]
    Unfenced(String),
    /// Patroni lists this member of the primary cluster, but it was not queried.
    #[error("no fence: member {0} of the primary cluster was not queried; add it to --primary")]
    NotQueried(String),
    /// The primary cluster cannot be configured to stay in recovery.
    #[error(
        "no fence: the primary cluster answers, but its configuration store does not; fix that, or stop all its members"
    )]
    NoStore,
    #[error("the standby leader is not known to be on the primary's timeline: let it catch up, or rebuild it")]
    OtherTimeline,
    #[error("the standby leader is still missing {0} bytes of log after {1}: let it catch up")]
    Lagging(u64, Millis),
    #[error("the lag is unknown because the primary's WAL position cannot be read: accept a loss with --loss-bound")]
    LagUnknown,
    /// The standby has replayed no commit since it started.
    #[error(
        "the standby leader has no commit timestamp, so the loss cannot be bounded: override with `--loss-bound unknown`"
    )]
    NoCommit,
    /// The age of the newest commit, and the bound that was accepted.
    #[error(
        "the standby's newest commit is {} old, but the accepted loss is {}: raise --loss-bound",
        .0.upper_bound(),
        .1.upper_bound()
    )]
    OverBound(Millis, Millis),
}

/// Returns the members that are not proven to be read-only.
pub(crate) fn unproven(old: &ClusterView) -> Vec<String> {
    let without_position = old.answers.iter().filter(|status| status.lsn().is_none());
    old.silent.iter().cloned().chain(without_position.map(|status| status.patroni.name.clone())).collect()
}

/// Whether the responses include the end of the primary's WAL.
pub(crate) fn wal_end_known(old: &ClusterView) -> bool {
    old.writer().is_some() || (unproven(old).is_empty() && !old.answers.is_empty())
}

/// Commit time of the last replayed transaction, by the primary's clock.
pub(crate) fn newest_commit(leader: &Status) -> Option<Wall> {
    tidegate_process::timestamp::parse_millis(leader.xlog.replayed_timestamp.as_ref()?).map(Wall)
}

/// Returns all refusals that can be determined without waiting.
pub(crate) fn refusals(old: &ClusterView, new: &ClusterView, request: &PromoteRequest) -> Vec<PromotionCheckError> {
    let Some((_, leader)) = new.leader() else { return vec![PromotionCheckError::NoLeader(new.silent.clone())] };
    // Patroni may make any member the leader later, so every member must be in a permitted region.
    let misplaced = new.listed.iter().filter_map(|member| match member.tags[REGION].as_str() {
        None => Some(PromotionCheckError::RegionUnknown(member.name.clone())),
        Some(region) if request.permitted.contains(region) => None,
        Some(region) => Some(PromotionCheckError::Forbidden(member.name.clone(), region.to_owned())),
    });
    let mut all: Vec<PromotionCheckError> = misplaced.collect();
    let paused = [("primary", old), ("standby", new)].into_iter().filter(|(_, view)| view.setting("pause") == true);
    all.extend(paused.map(|(which, _)| PromotionCheckError::Paused(which)));
    if leader.xlog.paused {
        all.push(PromotionCheckError::ReplayPaused(leader.patroni.name.clone()));
    }
    let is_foreign =
        |s: &&Status| s.lsn().is_some() && s.database_system_identifier != leader.database_system_identifier;
    let foreign = old.answers.iter().filter(is_foreign);
    all.extend(foreign.map(|status| PromotionCheckError::OtherSystem(status.patroni.name.clone())));
    all.extend(fence(old, request));
    let source = old.setting("standby_cluster");
    let is_source = |member: &Listed| {
        let address = member.host.as_deref().zip(member.port);
        address.is_some_and(|(host, port)| source["host"] == host && source["port"] == port)
    };
    // An interrupted run may have left the primary cluster following the standby cluster, which is fine. If it follows
    // any other, that third cluster may accept writes.
    if old.is_standby() && !new.listed.iter().any(is_source) {
        all.push(PromotionCheckError::FollowsAnother);
    }
    if !new.is_standby() {
        all.extend(old.writer().map(|writer| PromotionCheckError::TwoPrimaries(writer.patroni.name.clone())));
    } else if !wal_end_known(old) {
        all.extend(loss(leader, request));
    }
    all
}

/// Returns the reasons that a demotion would not fence the primary cluster.
fn fence(old: &ClusterView, request: &PromoteRequest) -> Vec<PromotionCheckError> {
    let mut all = Vec::new();
    if !request.fenced {
        all.extend(unproven(old).into_iter().map(PromotionCheckError::Unfenced));
    }
    let unqueried: Vec<_> =
        old.listed.iter().filter(|m| old.answers.iter().all(|s| s.patroni.name != m.name)).collect();
    // A silent address does not tell which member it belongs to, but accounts for one. Any more were not in --primary.
    if unqueried.len() > old.silent.len() {
        all.extend(unqueried.iter().map(|member| PromotionCheckError::NotQueried(member.name.clone())));
    }
    if old.config.is_none() && !old.answers.is_empty() {
        all.push(PromotionCheckError::NoStore);
    }
    all
}

/// Checks the loss bound. If the primary is gone, everything that it wrote after the standby's last commit may be lost.
fn loss(leader: &Status, request: &PromoteRequest) -> Option<PromotionCheckError> {
    match (request.loss, newest_commit(leader).map(|at| request.now - at)) {
        (None, _) => Some(PromotionCheckError::LagUnknown),
        (Some(LossBound::Unbounded), _) => None,
        (Some(LossBound::UpTo(_)), None) => Some(PromotionCheckError::NoCommit),
        (Some(LossBound::UpTo(bound)), Some(age)) => {
            (age > bound).then_some(PromotionCheckError::OverBound(age, bound))
        }
    }
}

/// Whether the standby leader lacks anything that a member of the primary cluster held when `old` was read.
pub(crate) fn lag(old: &ClusterView, new: &ClusterView, limit: Millis) -> Option<PromotionCheckError> {
    let Some((_, leader)) = new.leader() else { return Some(PromotionCheckError::NoLeader(new.silent.clone())) };
    let timeline = old.answers.iter().filter_map(|status| status.timeline).max();
    if leader.timeline.is_none() || leader.timeline != timeline {
        return Some(PromotionCheckError::OtherTimeline);
    }
    let primary_end = old.answers.iter().filter_map(Status::lsn).max();
    let (Some(primary_end), Some(standby_end)) = (primary_end, leader.lsn()) else {
        return Some(PromotionCheckError::LagUnknown);
    };
    (standby_end < primary_end).then(|| PromotionCheckError::Lagging(primary_end - standby_end, limit))
}

/// Returns what is still missing to prove the demotion. The operator's attestation covers only members that were silent
/// `before`.
pub(crate) fn missing_demotion_proof(
    before: &ClusterView,
    now: &ClusterView,
    request: &PromoteRequest,
) -> Option<String> {
    if let Some(writer) = now.writer() {
        return Some(format!("{} still takes writes", writer.patroni.name));
    }
    let is_back = |was: &Status| {
        let mut same_member = now.answers.iter().filter(|status| status.url == was.url);
        same_member.any(|status| status.lsn() >= was.lsn() && status.timeline.is_some())
    };
    if let Some(away) = before.answers.iter().find(|was| was.lsn().is_some() && !is_back(was)) {
        return Some(format!("{} is not back in recovery", away.patroni.name));
    }
    if !now.is_standby() {
        return Some("its configuration has no `standby_cluster`".to_owned());
    }
    fence(now, request).first().map(ToString::to_string)
}
