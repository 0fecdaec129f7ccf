//! Promotes a Patroni standby cluster through its REST API, or explains why it will not.
//!
//! The steps are: check, demote the primary cluster, confirm that all its members are in recovery, confirm that the
//! standby has all of its WAL, and promote. Silence never counts as a fence, because there is no lease between two
//! Patroni clusters. All state is in Patroni's own stores, so the next run finishes an interrupted one. See
//! `docs/how-to/patroni.md`.
//!
//! A refusal changes nothing, and names its fix. The exit code is 4 for a forbidden region, which no flag overrides,
//! and 6 otherwise. A dry run does not test the password, and client certificates are not supported.
//!
//! `--loss-bound` assumes that the local clock matches the old primary's. With `--fenced`, the result has
//! `fence_proof: vouched` instead of `demoted`, and commits after its `safe_until_ms` may be lost. Tests use Patroni
//! 5.0.0 and PostgreSQL 15.

mod checks;
pub(crate) mod command;
mod rest;
#[cfg(test)]
mod tests;

pub(crate) use checks::PromotionCheckError;
pub(crate) use rest::Cluster;

use anyhow::anyhow;
use rest::ClusterView;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tidegate_domain::{LossBound, Millis, Wall};
use tokio::time::{Instant, sleep};

/// Interval between polls of a cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// An operator's promotion request.
#[derive(Debug, Clone)]
pub(crate) struct PromoteRequest {
    /// Regions permitted for this data, such as `aws/eu-central-1`.
    pub permitted: BTreeSet<String>,
    /// Time within which the primary's writes must reach the standby leader.
    pub max_lag: Millis,
    /// The operator attests that the primary cluster's unresponsive members are stopped and will stay stopped.
    pub fenced: bool,
    /// The data loss that the operator accepts if the primary's position is unknown.
    pub loss: Option<LossBound>,
    pub dry_run: bool,
    /// How long Patroni may take for each step.
    pub timeout: Millis,
    /// The time of the request. It is compared with times of commits, so the primary's clock must agree with it.
    pub now: Wall,
}

/// Why the old cluster takes no more writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Fence {
    /// Its configuration makes it a standby cluster, and every member was seen in recovery.
    Demoted,
    /// An operator attested to some or all members. Nothing was proven about them.
    #[serde(rename = "vouched")]
    Attested,
}

/// A promotion that was made, or in a dry run would be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Promotion {
    /// The member that takes writes.
    pub leader: String,
    /// `None` if the cluster was promoted before this run, which then knows nothing of fence or loss.
    pub fence_proof: Option<Fence>,
    /// 0 if the standby has all of the old WAL. `None` if unknown.
    pub bound_bytes: Option<u64>,
    /// If the loss is unknown: everything committed before this time is safe. Unix milliseconds by the old primary's
    /// clock.
    pub safe_until_ms: Option<i64>,
}

/// Why a cluster was not promoted. The same request may always be made again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PromoteError {
    /// All reasons for refusing. Nothing was changed.
    #[error("refused, and nothing was changed:{}", .0.iter().map(|r| format!("\n  - {r}")).collect::<String>())]
    Refused(Vec<PromotionCheckError>),
    /// The standby cluster rejects configuration changes. Nothing was changed.
    #[error("the standby cluster rejects configuration changes, and nothing was changed: {0}")]
    Denied(anyhow::Error),
    /// The primary cluster may be demoted, and the standby cluster was not asked to promote.
    #[error("the primary cluster may be demoted, and the standby cluster is not promoted: {0}")]
    Demoting(anyhow::Error),
    /// The fence is in place, and the standby cluster may still promote.
    #[error("the standby cluster was asked to promote, but is not accepting writes yet: {0}")]
    Promoting(anyhow::Error),
}

/// Promotes `standby` and makes the reachable members of `primary` follow it. Each [`PromoteError`] states what was
/// changed.
///
/// Concurrent runs that promote different standby clusters do not exclude each other.
pub(crate) async fn promote(
    primary: &Cluster,
    standby: &Cluster,
    request: &PromoteRequest,
) -> Result<Promotion, PromoteError> {
    let (mut old, mut new) = tokio::join!(primary.view(), standby.view());
    let mut refusals = checks::refusals(&old, &new, request);
    let mut lossless = checks::wal_end_known(&old);
    if refusals.is_empty() && lossless && new.is_standby() {
        refusals.extend(caught_up(&old, standby, request.max_lag).await.err());
    }
    if !refusals.is_empty() {
        return Err(PromoteError::Refused(refusals));
    }
    if !request.dry_run && new.is_standby() {
        // Send a no-op change first, so that a wrong password fails before the primary is demoted.
        standby.set_standby(&new, &json!({})).await.map_err(PromoteError::Denied)?;
        if !old.answers.is_empty() {
            old = demote(primary, &old, &new, request).await.map_err(PromoteError::Demoting)?;
        }
        if lossless {
            let caught_up_view = caught_up(&old, standby, request.timeout).await;
            new = caught_up_view.map_err(|why| PromoteError::Demoting(why.into()))?;
        }
        standby.set_standby(&new, &Value::Null).await.map_err(PromoteError::Promoting)?;
    }
    let mut checked_leader = new.leader().map(|(_, status)| status);
    let mut leader = checked_leader.map(|status| status.patroni.name.clone()).unwrap_or_default();
    if !request.dry_run {
        let in_recovery = || anyhow!("all of its members are still in recovery");
        let writer = |view: ClusterView| view.writer().map(|w| w.patroni.name.clone()).ok_or_else(in_recovery);
        leader = until(standby, request.timeout, writer).await.map_err(PromoteError::Promoting)?;
    }
    // Patroni may have changed its leader at the last moment, and nothing is known about the new one.
    checked_leader = checked_leader.filter(|status| new.is_standby() && status.patroni.name == leader);
    lossless &= checked_leader.is_some();
    let fence = if checks::unproven(&old).is_empty() { Fence::Demoted } else { Fence::Attested };
    Ok(Promotion {
        leader,
        fence_proof: new.is_standby().then_some(fence),
        bound_bytes: lossless.then_some(0),
        safe_until_ms: if lossless { None } else { checked_leader.and_then(checks::newest_commit).map(|at| at.0) },
    })
}

/// Makes the primary cluster follow the standby leader. Returns a view read after all its members were in recovery.
async fn demote(
    primary: &Cluster,
    old: &ClusterView,
    new: &ClusterView,
    request: &PromoteRequest,
) -> anyhow::Result<ClusterView> {
    let address = new.leader().and_then(|(leader, _)| leader.host.as_ref().zip(leader.port));
    let (host, port) = address.ok_or_else(|| anyhow!("the standby leader has no address"))?;
    primary.set_standby(old, &json!({ "host": host, "port": port })).await?;
    let accept_if_demoted = |view: ClusterView| match checks::missing_demotion_proof(old, &view, request) {
        Some(missing) => Err(missing),
        None => Ok(view),
    };
    until(primary, request.timeout, accept_if_demoted).await.map_err(anyhow::Error::msg)
}

/// Waits until the standby leader has all the WAL in `old`, and returns the view of the standby cluster that shows it.
async fn caught_up(old: &ClusterView, standby: &Cluster, within: Millis) -> Result<ClusterView, PromotionCheckError> {
    let accept_if_caught_up = |new: ClusterView| match checks::lag(old, &new, within) {
        Some(lag) => Err(lag),
        None => Ok(new),
    };
    until(standby, within, accept_if_caught_up).await
}

/// Polls a cluster until `accept` returns `Ok`. After `within`, returns its last error.
async fn until<T, E>(cluster: &Cluster, within: Millis, accept: impl Fn(ClusterView) -> Result<T, E>) -> Result<T, E> {
    let begun = Instant::now();
    loop {
        match accept(cluster.view().await) {
            Err(_) if begun.elapsed() < Duration::from_millis(within.0) => sleep(POLL_INTERVAL).await,
            checked => return checked,
        }
    }
}
