//! `tidegate-patroni`: promotes a Patroni standby cluster by its REST API, or says why not.
//!
//! Owns the order: check, demote the primary cluster, see every member of it in recovery, see the standby hold all of its log, promote.
//! Refuses to take silence for a fence: there is no lease between two Patroni clusters. It keeps nothing itself; both steps stand in
//! Patroni's own stores, so that a run that was broken off is finished by the next one. See `docs/patroni.md`.

pub(crate) mod command;
mod judge;
mod rest;
#[cfg(test)]
mod tests;

pub(crate) use judge::Refusal;
pub(crate) use rest::Cluster;

use rest::View;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tidegate_domain::{LossBound, Millis, Wall};
use tokio::time::{Instant, sleep};

/// Between two looks at a cluster.
const LOOK: Duration = Duration::from_millis(200);

/// What an operator asks for.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    /// The regions in which this data may be, such as `aws/eu-central-1`.
    pub permitted: BTreeSet<String>,
    /// What the primary has written must reach the standby leader within this.
    pub max_lag: Millis,
    /// A person vouches that the members of the primary cluster that do not answer are stopped and stay so.
    pub fenced: bool,
    /// What a person accepts to lose where the primary cannot say how far it was.
    pub loss: Option<LossBound>,
    /// Check, and change nothing.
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
    /// A person's word for some members, or all. Nothing was proven of them.
    Vouched,
}

/// A promotion that was made, or in a dry run would be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Promotion {
    /// The member that takes writes.
    pub leader: String,
    /// None: the cluster was promoted before this run, which therefore knows nothing of fence and loss.
    pub fence_proof: Option<Fence>,
    /// 0 where the standby holds all of the old log; none: unknown.
    pub bound_bytes: Option<u64>,
    /// Where that is unknown: all that was committed before this is kept. Unix milliseconds by the old primary's clock.
    pub safe_until_ms: Option<i64>,
}

/// Why a cluster was not promoted. The same request may always be made again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PromoteError {
    /// All that speaks against it. Nothing was changed.
    #[error("refused, and nothing was changed:{}", .0.iter().map(|r| format!("\n  - {r}")).collect::<String>())]
    Refused(Vec<Refusal>),
    /// The standby cluster takes no orders. Nothing was changed.
    #[error("the standby cluster takes no orders, and nothing was changed: {0}")]
    Denied(String),
    /// The primary cluster may be demoted, and the standby cluster was not told to promote.
    #[error("the primary cluster may be demoted, and the standby cluster is not promoted: {0}")]
    Demoting(String),
    /// The fence stands, and the standby cluster may still promote.
    #[error("the standby cluster was told to promote, and is not seen to take writes: {0}")]
    Promoting(String),
}

/// Makes `standby` the cluster that takes writes, and `primary`, as far as it answers, a standby cluster of it.
///
/// Two runs at once that promote different standby clusters do not exclude each other.
///
/// # Errors
/// Each [`PromoteError`] says what was changed.
pub(crate) async fn promote(
    primary: &Cluster,
    standby: &Cluster,
    request: &Request,
) -> Result<Promotion, PromoteError> {
    let (mut old, mut new) = tokio::join!(primary.view(), standby.view());
    let mut refusals = judge::refusals(&old, &new, request);
    let mut lossless = judge::knows_the_end(&old);
    if refusals.is_empty() && lossless && new.is_standby() {
        refusals.extend(caught_up(&old, standby, request.max_lag).await.err());
    }
    if !refusals.is_empty() {
        return Err(PromoteError::Refused(refusals));
    }
    if !request.dry_run && new.is_standby() {
        // An order that changes nothing: a wrong password must show before the primary is demoted.
        standby.set_standby(&new, &json!({})).await.map_err(PromoteError::Denied)?;
        if !old.answers.is_empty() {
            old = demote(primary, &old, &new, request).await.map_err(PromoteError::Demoting)?;
        }
        if lossless {
            let held = caught_up(&old, standby, request.timeout).await;
            new = held.map_err(|why| PromoteError::Demoting(why.to_string()))?;
        }
        standby.set_standby(&new, &Value::Null).await.map_err(PromoteError::Promoting)?;
    }
    let mut judged = new.leader().map(|(_, status)| status);
    let mut leader = judged.map(|status| status.patroni.name.clone()).unwrap_or_default();
    if !request.dry_run {
        let writer =
            |view: View| view.writer().map(|w| w.patroni.name.clone()).ok_or("all are still in recovery".into());
        leader = until(standby, request.timeout, writer).await.map_err(PromoteError::Promoting)?;
    }
    // Patroni may have changed its leader at the last moment, and of another one nothing is known.
    judged = judged.filter(|status| new.is_standby() && status.patroni.name == leader);
    lossless &= judged.is_some();
    let fence = if judge::unproven(&old).is_empty() { Fence::Demoted } else { Fence::Vouched };
    Ok(Promotion {
        leader,
        fence_proof: new.is_standby().then_some(fence),
        bound_bytes: lossless.then_some(0),
        safe_until_ms: judged.filter(|_| !lossless).and_then(judge::newest_commit).map(|at| at.0),
    })
}

/// Has the primary cluster follow the standby leader. What it gives was read after all its members were in recovery.
async fn demote(primary: &Cluster, old: &View, new: &View, request: &Request) -> Result<View, String> {
    let (host, port) =
        new.leader().and_then(|(l, _)| l.host.as_ref().zip(l.port)).ok_or("the standby leader has no address")?;
    primary.set_standby(old, &json!({ "host": host, "port": port })).await?;
    until(primary, request.timeout, |view| judge::undemoted(old, &view, request).map_or(Ok(view), Err)).await
}

async fn caught_up(old: &View, standby: &Cluster, within: Millis) -> Result<View, Refusal> {
    until(standby, within, |new| judge::lag(old, &new, within).map_or(Ok(new), Err)).await
}

/// Looks at a cluster until `judge` is content; after `within` its last objection stands.
async fn until<T, E>(cluster: &Cluster, within: Millis, judge: impl Fn(View) -> Result<T, E>) -> Result<T, E> {
    let begun = Instant::now();
    loop {
        match judge(cluster.view().await) {
            Err(_) if begun.elapsed() < Duration::from_millis(within.0) => sleep(LOOK).await,
            judged => return judged,
        }
    }
}
