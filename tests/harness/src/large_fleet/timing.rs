//! Times the way from a fault to the last acknowledgement.
//!
//! Most of the operator API's answers grow with the fleet, so polling one would slow down the server that is timed.
//! The times come from the event stream and the subscribers instead. The list of proxies is read only afterwards.

use super::assignments::{Goal, Subscribers};
use super::layout::{Layout, Proxy};
use crate::clock::{ms_between, now_ns};
use crate::server_api::{ApiClient, EventLog};
use crate::wait::until_every;
use anyhow::{Context, Result, ensure};
use std::fmt;
use std::future::ready;
use std::time::Duration;
use tidegate_api::{Edges, EventLine};

const LIMIT: Duration = Duration::from_secs(120);
/// The pause between checks of what has arrived. It does not affect the times, which are recorded on arrival.
const PAUSE: Duration = Duration::from_millis(50);

/// The steps of a failover, in milliseconds since the fault.
#[derive(Debug, Clone, Copy)]
pub struct FailoverTimes {
    /// The first generation without the dead provider or endpoint.
    pub generation: u64,
    /// The Down verdict. Traffic can also leave on other evidence, before there is one.
    pub verdict_ms: Option<i64>,
    decided_ms: i64,
    /// The first subscriber has the generation.
    published_ms: i64,
    subscribers_ms: i64,
    edge_ms: i64,
    envoy_ms: i64,
    /// The server has recorded every acknowledgement.
    pub all_acked_ms: i64,
}

impl FailoverTimes {
    /// The time from the generation's first delivery until Envoy's acknowledgement.
    #[must_use]
    pub fn envoy_share_ms(&self) -> i64 {
        (self.envoy_ms - self.published_ms).max(0)
    }

    /// The time at which the edge and every subscriber had acknowledged.
    #[must_use]
    pub fn without_envoy_ms(&self) -> i64 {
        self.edge_ms.max(self.subscribers_ms)
    }
}

impl fmt::Display for FailoverTimes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.verdict_ms {
            Some(verdict_ms) => write!(out, "verdict {verdict_ms}, ")?,
            None => write!(out, "no verdict yet, ")?,
        }
        write!(out, "decided {}, published {}, ", self.decided_ms, self.published_ms)?;
        write!(out, "acknowledged by subscribers {}, ", self.subscribers_ms)?;
        write!(out, "edge {}, Envoy {}, ", self.edge_ms, self.envoy_ms)?;
        write!(out, "all {} ms (generation {})", self.all_acked_ms, self.generation)
    }
}

/// Follows the response to one fault.
pub(super) struct Stopwatch<'a> {
    pub fault_ns: u64,
    pub layout: &'a Layout,
    pub subscribers: &'a Subscribers,
    pub events: &'a EventLog,
    pub api: &'a ApiClient,
}

impl Stopwatch<'_> {
    /// Waits until every proxy and subscriber has acknowledged a generation that meets `goal`. `subject` is the name of
    /// what died.
    pub(super) async fn time(&self, subject: &str, goal: Goal) -> Result<FailoverTimes> {
        let delivered = || ready(self.subscribers.delivery(goal).context("some assignment still uses it"));
        let delivery = until_every(PAUSE, &format!("the removal of {subject}"), LIMIT, delivered).await?;
        let generation = delivery.generation;

        let is_decision = |event: &EventLine| decided_generation(event).is_some_and(|decided| decided >= generation);
        let (decided_ns, decision) = self.wait_for_event("the decision", is_decision).await?;
        let is_ack = |event: &EventLine| event.kind == "acked" && event.decision >= decision.decision;
        let (acked_ns, _) = self.wait_for_event("the last acknowledgement", is_ack).await?;

        // The server does not wait for a proxy that has lost its connection, so the real ones are checked by name.
        let proxies = || self.proxy_acks(generation);
        let [edge_ns, envoy_ns] = until_every(PAUSE * 10, "the real proxies", LIMIT, proxies).await?;
        let all_acked_ns = acked_ns.max(delivery.last_ns).max(edge_ns).max(envoy_ns);

        let is_verdict =
            |event: &EventLine| event.kind == "verdict" && event.about == subject && event.text.contains(" to down");
        let verdict = self.events.first_since(self.fault_ns, is_verdict);
        let elapsed = |at_ns| ms_between(self.fault_ns, at_ns);
        Ok(FailoverTimes {
            generation,
            verdict_ms: verdict.map(|(at_ns, _)| elapsed(at_ns)),
            decided_ms: elapsed(decided_ns),
            published_ms: elapsed(delivery.first_ns),
            subscribers_ms: elapsed(delivery.last_ns),
            edge_ms: elapsed(edge_ns),
            envoy_ms: elapsed(envoy_ns),
            all_acked_ms: elapsed(all_acked_ns),
        })
    }

    async fn wait_for_event(&self, what: &str, wanted: impl Fn(&EventLine) -> bool) -> Result<(u64, EventLine)> {
        let find = || ready(self.events.first_since(self.fault_ns, &wanted).context("the server has no such event"));
        until_every(PAUSE, what, LIMIT, find).await
    }

    /// The times at which the edge and Envoy acknowledged `generation`.
    async fn proxy_acks(&self, generation: u64) -> Result<[u64; 2]> {
        let edges = self.api.edges().await?;
        let read_ns = now_ns();
        let edge_age_ns = ack_age_ns(&edges, self.layout.edge, generation)?;
        let envoy_age_ns = ack_age_ns(&edges, self.layout.envoy, generation)?;
        Ok([read_ns.saturating_sub(edge_age_ns), read_ns.saturating_sub(envoy_age_ns)])
    }
}

fn decided_generation(event: &EventLine) -> Option<u64> {
    if event.kind != "decision" {
        return None;
    }
    event.about.strip_prefix("generation ")?.parse().ok()
}

/// The age of a proxy's latest acknowledgement of assignments. Fails if that is not for `generation` or a later one.
fn ack_age_ns(edges: &Edges, proxy: Proxy, generation: u64) -> Result<u64> {
    let name = proxy.name;
    let line = edges.edges.iter().find(|line| line.node == name).with_context(|| format!("{name} is not connected"))?;
    let assignments = line.types.iter().find(|of_type| of_type.kind == "EDS");
    let assignments = assignments.with_context(|| format!("{name} has no assignments"))?;
    ensure!(assignments.acked >= generation, "{name} is behind generation {generation}: {assignments:?}");
    Ok(assignments.age_ms.with_context(|| format!("{name} has not answered"))? * 1_000_000)
}
