//! Checks that the proxies of each surviving client group would get and accept the new plan.

use super::TrafficEvidence;
use crate::loss::Loss;
use crate::observed::fresh_age;
use std::collections::BTreeSet;
use tidegate_api::{ItemKind, ReadinessItem};
use tidegate_domain::{GroupIx, Mono, Plan};

/// One open xDS stream of a proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyStream {
    pub node: String,
    pub group: String,
    /// It serves the fleet's listeners, unlike a sidecar or a gRPC client.
    pub is_edge: bool,
    pub state: ProxyState,
    /// The certificate of one of its listeners has expired.
    pub has_expired_certificate: bool,
    pub observed_at: Mono,
}

/// Whether a proxy follows the plans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProxyState {
    /// It has acknowledged every plan that it has had time for.
    Synced,
    /// It has left a plan unanswered.
    Behind,
    /// It rejects a resource, with this message.
    Rejecting(String),
}

pub(super) fn items(loss: &Loss<'_>, after: &Plan, evidence: &TrafficEvidence, now: Mono) -> Vec<ReadinessItem> {
    let mut items = Vec::new();
    for group in affected_groups(loss, after) {
        let name = loss.fleet.groups[group.at()].name.as_str();
        // Every stream counts, because a healthy proxy may have the same name as a broken one.
        let proxies: Vec<&ProxyStream> = evidence.proxies.iter().filter(|stream| stream.group == name).collect();
        // A group without declared demand counts too: its load is known only while its proxies report it.
        if !evidence.lost_groups.contains(name) || !proxies.is_empty() {
            items.push(group_item(name, &proxies, now));
        }
    }
    items
}

/// The surviving groups whose routes would change, or that would take over clients.
fn affected_groups(loss: &Loss<'_>, after: &Plan) -> BTreeSet<GroupIx> {
    let groups = after.splits.iter().filter(|split| loss.affects(split)).map(|split| split.group);
    groups.filter(|group| !loss.includes_group(*group)).collect()
}

fn group_item(group: &str, proxies: &[&ProxyStream], now: Mono) -> ReadinessItem {
    let kind = ItemKind::Proxies;
    let subject = format!("proxies of {group}");
    let Some(oldest) = proxies.iter().map(|proxy| proxy.observed_at).min() else {
        let reason =
            format!("no proxy of {group} is connected; start one that can reach the servers, or remove the group");
        return ReadinessItem::unverified(kind, subject, reason);
    };
    let age = match fresh_age(kind, &subject, Some(oldest), now) {
        Ok(age) => age,
        Err(item) => return item,
    };
    for proxy in proxies {
        // Proxies choose their own names and messages.
        let node = proxy.node.escape_debug();
        if proxy.has_expired_certificate {
            let problem = format!("a listener's certificate on proxy {node} of {group} has expired");
            return ReadinessItem::failed(kind, subject, problem, "replace the certificate's file on that host");
        }
        let problem = match &proxy.state {
            ProxyState::Synced => continue,
            ProxyState::Behind => format!("proxy {node} of {group} does not acknowledge the current plan"),
            ProxyState::Rejecting(message) => {
                let message = message.replace(char::is_control, " ");
                format!("proxy {node} of {group} rejects its configuration: {message}")
            }
        };
        return ReadinessItem::failed(kind, subject, problem, "run `tidegate edges`, then repair or stop that proxy");
    }
    let found = format!("{0} of {0} connected proxies have acknowledged the current plan", proxies.len());
    ReadinessItem::verified(kind, subject, found, age.0)
}
