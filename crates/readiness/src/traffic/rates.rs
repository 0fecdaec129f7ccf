//! Checks that a class's rate limit would let through the demand that a client group inherits from lost edges.
//!
//! The planner does not know the limits, and refused requests are not demand. So nothing else would show the shortfall,
//! before the failover or during it.
//!
//! Each group's demand after the loss is divided equally among its connected edge proxies. A result above `perSecond`
//! fails a `proxies` item.

use super::{ProxyStream, TrafficEvidence};
use crate::loss::Loss;
use crate::observed::fresh_age;
use std::collections::BTreeSet;
use tidegate_api::{ItemKind, ReadinessItem};
use tidegate_domain::{Mono, Plan, PlannedDemand, RateLimit};

pub(super) fn items(loss: &Loss<'_>, after: &Plan, evidence: &TrafficEvidence, now: Mono) -> Vec<ReadinessItem> {
    let mut items = Vec::new();
    for demand in &after.dns.demand {
        let Some(limit) = loss.fleet.classes[demand.class.at()].rate_limit else { continue };
        if demand.inherited.0 > 0 && !loss.includes_group(demand.group) {
            items.push(rate_item(loss, demand, limit, evidence, now));
        }
    }
    items
}

fn rate_item(
    loss: &Loss<'_>,
    demand: &PlannedDemand,
    limit: RateLimit,
    evidence: &TrafficEvidence,
    now: Mono,
) -> ReadinessItem {
    let kind = ItemKind::Proxies;
    let class = loss.fleet.class_name(demand.class);
    let group = loss.fleet.groups[demand.group.at()].name.as_str();
    let subject = format!("rate limit of {class} at {group}");

    // Clients that DNS moves arrive only at edges. A proxy that reconnects may have two streams for a moment.
    let edges: Vec<&ProxyStream> =
        evidence.proxies.iter().filter(|stream| stream.is_edge && stream.group == group).collect();
    let Some(oldest) = edges.iter().map(|stream| stream.observed_at).min() else {
        let reason = format!("no proxy of {group} is connected, so it is not known how many would share {class}");
        return ReadinessItem::unverified(kind, subject, reason);
    };
    let age = match fresh_age(kind, &subject, Some(oldest), now) {
        Ok(age) => age,
        Err(item) => return item,
    };
    let nodes: BTreeSet<&str> = edges.iter().map(|stream| stream.node.as_str()).collect();

    let milli_rps_per_proxy = demand.load.0.div_ceil(nodes.len() as u64);
    let needed = milli_rps_per_proxy.div_ceil(1_000);
    let allowed = limit.per_second;
    let found = format!("each proxy of {group} would get {needed} req/s of {class}, and its limit is {allowed}");
    if needed > u64::from(allowed) {
        let fix = format!("raise `rateLimit.perSecond` of {class} to at least {needed}, or add proxies to {group}");
        return ReadinessItem::failed(kind, subject, found, fix);
    }
    ReadinessItem::verified(kind, subject, found, age.0)
}
