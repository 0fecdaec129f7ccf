//! Client state machine, without I/O. Tracks subscriptions, accepted versions and responses awaiting an ACK or NACK.

use crate::message;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use envoy_types::pb::envoy::config::core::v3::node::UserAgentVersionType;
use envoy_types::pb::envoy::config::core::v3::{Locality, Node};
use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Resource};
use envoy_types::pb::google::rpc::Status as RpcStatus;

use crate::{FIRST_STREAM, TypeUrl};

/// gRPC's INVALID_ARGUMENT, the code of a NACK.
const INVALID_ARGUMENT: i32 = 3;

/// The client's xDS node identity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeIdentity {
    /// `node.id`; must not be empty.
    pub id: String,
    /// `node.cluster`
    pub cluster: String,
    /// `node.locality.region`
    pub region: String,
    /// `node.locality.zone`
    pub zone: String,
    /// `node.user_agent_name`
    pub user_agent: String,
    /// `node.user_agent_version`
    pub user_agent_version: String,
    /// `node.client_features`
    pub features: Vec<String>,
}

impl NodeIdentity {
    pub(super) fn to_node(&self) -> Node {
        message!(Node {
            id: self.id.clone(),
            cluster: self.cluster.clone(),
            locality: Some(message!(Locality {
                region: self.region.clone(),
                zone: self.zone.clone(),
                sub_zone: String::new()
            })),
            user_agent_name: self.user_agent.clone(),
            user_agent_version_type: Some(UserAgentVersionType::UserAgentVersion(self.user_agent_version.clone())),
            client_features: self.features.clone()
        })
    }
}

/// A received resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddedResource {
    pub name: String,
    /// Version assigned by the server.
    pub version: String,
    /// The value of its `Any`: the encoded message of the update's type. Empty when content is discarded.
    pub value: Bytes,
}

/// Identifies the response that an ACK or NACK refers to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UpdateToken {
    pub type_url: TypeUrl,
    /// Connection number. Replies for an earlier connection are dropped.
    pub connection: u64,
    pub nonce: String,
}

/// One response. It must be answered by ACK or NACK; until then the server sends nothing more of this type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Update {
    /// Token to pass with the ACK or NACK.
    pub token: UpdateToken,
    /// New and changed resources.
    pub added: Vec<AddedResource>,
    /// Resources that were removed, or were requested and do not exist.
    pub removed: Vec<String>,
    /// `system_version_info` as a number, if it is one: the server's generation.
    pub tag: Option<u64>,
    /// `control_plane.identifier`: the server's name.
    pub control_plane: String,
}

/// A response that the caller has not answered yet.
#[derive(Debug)]
struct Pending {
    token: UpdateToken,
    /// Names and versions.
    added: Vec<(String, String)>,
    removed: Vec<String>,
}

#[derive(Debug, Default)]
struct Subscription {
    wildcard: bool,
    names: BTreeSet<String>,
    /// Name → version that the caller accepted.
    known: BTreeMap<String, String>,
    pending: Option<Pending>,
    /// A request was sent on this connection.
    started: bool,
}

impl Subscription {
    fn wants(&self, name: &str) -> bool {
        self.wildcard || self.names.contains(name)
    }

    fn is_wanted(&self) -> bool {
        self.wildcard || !self.names.is_empty()
    }
}

/// State of a delta xDS client.
#[derive(Debug)]
pub struct AdsClientState {
    node: NodeIdentity,
    subscriptions: BTreeMap<TypeUrl, Subscription>,
    connection: u64,
    connected: bool,
    node_sent: bool,
    /// Whether a server has sent a response on any connection.
    was_answered: bool,
}

impl AdsClientState {
    /// Creates a client with no subscriptions.
    #[must_use]
    pub fn new(node: NodeIdentity) -> Self {
        Self {
            node,
            subscriptions: BTreeMap::new(),
            connection: 0,
            connected: false,
            node_sent: false,
            was_answered: false,
        }
    }

    /// Sets the versions an earlier run accepted (name → version), so the server sends only the difference. The caller
    /// must still have that content.
    pub fn seed(&mut self, type_url: TypeUrl, known: BTreeMap<String, String>) {
        self.subscriptions.entry(type_url).or_default().known = known;
    }

    /// Accepted names and versions, for [`AdsClientState::seed`] after a restart.
    #[must_use]
    pub fn known(&self, type_url: TypeUrl) -> Option<&BTreeMap<String, String>> {
        self.subscriptions.get(&type_url).map(|s| &s.known)
    }

    /// Subscribes to `names` (`*` for all). Returns the request to send, if any.
    pub fn subscribe(&mut self, type_url: TypeUrl, names: &[String]) -> Option<DeltaDiscoveryRequest> {
        let subscription = self.subscriptions.entry(type_url).or_default();
        let mut added = Vec::new();
        for name in names {
            let new = match name.as_str() {
                "*" => !std::mem::replace(&mut subscription.wildcard, true),
                _ => subscription.names.insert(name.clone()),
            };
            if new {
                added.push(name.clone());
            }
        }
        if !self.connected || added.is_empty() {
            return None;
        }
        if !subscription.started {
            return self.first_request(type_url);
        }
        Some(self.request(type_url, |r| r.resource_names_subscribe = added))
    }

    /// Unsubscribes from `names`. Returns the request to send, if any.
    pub fn unsubscribe(&mut self, type_url: TypeUrl, names: &[String]) -> Option<DeltaDiscoveryRequest> {
        let subscription = self.subscriptions.get_mut(&type_url)?;
        let mut removed = Vec::new();
        for name in names {
            let was_subscribed = match name.as_str() {
                "*" => std::mem::replace(&mut subscription.wildcard, false),
                _ => subscription.names.remove(name),
            };
            if was_subscribed {
                removed.push(name.clone());
            }
        }
        let wildcard = subscription.wildcard;
        let wanted = &subscription.names;
        subscription.known.retain(|name, _| wildcard || wanted.contains(name));
        if !self.connected || !subscription.started || removed.is_empty() {
            return None;
        }
        Some(self.request(type_url, |r| r.resource_names_unsubscribe = removed))
    }

    /// Records a new connection and returns its initial requests, in make-before-break order.
    pub fn on_connected(&mut self) -> Vec<DeltaDiscoveryRequest> {
        self.connection += 1;
        self.connected = true;
        self.node_sent = false;
        for subscription in self.subscriptions.values_mut() {
            subscription.started = false;
            subscription.pending = None;
        }
        let wanted: Vec<TypeUrl> = self.subscriptions.iter().filter(|(_, s)| s.is_wanted()).map(|(t, _)| *t).collect();
        wanted.into_iter().filter_map(|t| self.first_request(t)).collect()
    }

    /// Current connection number, starting at 1.
    #[must_use]
    pub fn connection(&self) -> u64 {
        self.connection
    }

    /// Records that the connection closed.
    pub fn on_disconnected(&mut self) {
        self.connected = false;
    }

    /// Handles a response. Returns `None` if its type was never requested.
    pub fn on_response(&mut self, response: DeltaDiscoveryResponse, keep_content: bool) -> Option<Update> {
        let type_url = TypeUrl::parse(&response.type_url)?;
        let subscription = self.subscriptions.get_mut(&type_url)?;
        self.was_answered = true;
        let token = UpdateToken { type_url, connection: self.connection, nonce: response.nonce };
        let receive = |Resource { name, version, resource, .. }| {
            let value = match resource {
                Some(any) if keep_content => Bytes::from(any.value),
                Some(_) | None => Bytes::new(),
            };
            AddedResource { name, version, value }
        };
        let added: Vec<AddedResource> = response.resources.into_iter().map(receive).collect();
        subscription.pending = Some(Pending {
            token: token.clone(),
            added: added.iter().map(|r| (r.name.clone(), r.version.clone())).collect(),
            removed: response.removed_resources.clone(),
        });
        Some(Update {
            token,
            added,
            removed: response.removed_resources,
            tag: response.system_version_info.parse().ok(),
            control_plane: response.control_plane.map(|c| c.identifier).unwrap_or_default(),
        })
    }

    /// ACKs (`None`) or NACKs (`Some(reason)`) a response. Returns the request to send, or nothing if the response
    /// belongs to an earlier connection (its content will be sent again).
    pub fn answer(&mut self, token: &UpdateToken, rejection: Option<String>) -> Option<DeltaDiscoveryRequest> {
        let pending = self.take_pending(token)?;
        if rejection.is_none() {
            self.record_accepted(token.type_url, pending, &BTreeSet::new());
        }
        self.answer_request(token, rejection)
    }

    /// NACKs the resources in `rejected` and accepts the rest. The reason must name each rejected resource. Returns the
    /// request to send, like [`AdsClientState::answer`].
    pub fn nack_partial(
        &mut self,
        token: &UpdateToken,
        rejected: &BTreeSet<String>,
        reason: String,
    ) -> Option<DeltaDiscoveryRequest> {
        let pending = self.take_pending(token)?;
        self.record_accepted(token.type_url, pending, rejected);
        self.answer_request(token, Some(reason))
    }

    fn take_pending(&mut self, token: &UpdateToken) -> Option<Pending> {
        self.subscriptions.get_mut(&token.type_url)?.pending.take_if(|p| p.token == *token)
    }

    fn record_accepted(&mut self, type_url: TypeUrl, pending: Pending, rejected: &BTreeSet<String>) {
        let Some(subscription) = self.subscriptions.get_mut(&type_url) else { return };
        for (name, version) in pending.added {
            if subscription.wants(&name) && !rejected.contains(&name) {
                subscription.known.insert(name, version);
            }
        }
        for name in pending.removed.iter().filter(|n| !rejected.contains(*n)) {
            subscription.known.remove(name);
        }
    }

    fn answer_request(&mut self, token: &UpdateToken, rejection: Option<String>) -> Option<DeltaDiscoveryRequest> {
        if !self.connected {
            return None;
        }
        let error_detail = rejection.map(|message| message!(RpcStatus { code: INVALID_ARGUMENT, message }));
        Some(self.request(token.type_url, |r| {
            r.response_nonce.clone_from(&token.nonce);
            r.error_detail = error_detail;
        }))
    }

    fn first_request(&mut self, type_url: TypeUrl) -> Option<DeltaDiscoveryRequest> {
        let subscription = self.subscriptions.get_mut(&type_url)?;
        subscription.started = true;
        let mut names: Vec<String> = subscription.names.iter().cloned().collect();
        if subscription.wildcard {
            names.insert(0, "*".into());
        }
        let mut known = subscription.known.clone();
        known.retain(|name, _| subscription.wants(name));
        Some(self.request(type_url, |r| {
            r.resource_names_subscribe = names;
            r.initial_resource_versions = known.into_iter().collect();
        }))
    }

    fn request(&mut self, type_url: TypeUrl, fill: impl FnOnce(&mut DeltaDiscoveryRequest)) -> DeltaDiscoveryRequest {
        // Only the first request of a connection identifies the node.
        let first = !self.node_sent;
        self.node_sent = true;
        let mut request = message!(DeltaDiscoveryRequest {
            node: first.then(|| self.node_for_stream()),
            type_url: type_url.as_str().to_owned()
        });
        fill(&mut request);
        request
    }

    fn node_for_stream(&self) -> Node {
        let mut node = self.node.to_node();
        if !self.was_answered {
            node.client_features.push(FIRST_STREAM.to_owned());
        }
        node
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(nonce: &str, names: &[(&str, &str)], removed: &[&str]) -> DeltaDiscoveryResponse {
        let resource = |name: &str, version: &str| message!(Resource { name: name.into(), version: version.into() });
        message!(DeltaDiscoveryResponse {
            system_version_info: "7".into(),
            resources: names.iter().map(|(name, version)| resource(name, version)).collect(),
            type_url: TypeUrl::Cds.as_str().into(),
            removed_resources: removed.iter().map(|n| (*n).to_owned()).collect(),
            nonce: nonce.into()
        })
    }

    #[test]
    fn resumes_only_accepted_versions() {
        let mut state = AdsClientState::new(NodeIdentity { id: "n".into(), ..NodeIdentity::default() });
        assert!(state.subscribe(TypeUrl::Cds, &["*".into()]).is_none());
        let opening = state.on_connected();
        assert_eq!(opening[0].node.as_ref().unwrap().id, "n");
        assert_eq!(opening[0].resource_names_subscribe, ["*"]);

        let update = state.on_response(response("1", &[("a", "v1"), ("b", "v1")], &[]), true).unwrap();
        assert_eq!(update.tag, Some(7));
        let ack = state.answer(&update.token, None).unwrap();
        assert_eq!((ack.response_nonce.as_str(), ack.error_detail, ack.node), ("1", None, None));

        let rejected = state.on_response(response("2", &[("a", "v2")], &["b"]), true).unwrap();
        let nack = state.answer(&rejected.token, Some("no".into())).unwrap();
        assert_eq!(nack.error_detail.unwrap().message, "no");

        let mixed = state.on_response(response("3", &[("a", "v3"), ("b", "v3")], &[]), true).unwrap();
        let nack = state.nack_partial(&mixed.token, &["b".to_owned()].into(), "b: no".into()).unwrap();
        assert_eq!(nack.error_detail.unwrap().message, "b: no");

        state.on_disconnected();
        let again = state.on_connected();
        let versions = &again[0].initial_resource_versions;
        assert_eq!((versions["a"].as_str(), versions["b"].as_str()), ("v3", "v1"));
        assert!(state.answer(&rejected.token, None).is_none(), "replies for an old connection are dropped");
    }

    #[test]
    fn every_stream_is_the_first_until_a_server_answers() {
        let mut state = AdsClientState::new(NodeIdentity::default());
        state.subscribe(TypeUrl::Cds, &["*".into()]);
        let features = |state: &mut AdsClientState| state.on_connected().remove(0).node.unwrap().client_features;
        assert_eq!(features(&mut state), [FIRST_STREAM]);
        assert_eq!(features(&mut state), [FIRST_STREAM]);
        state.on_response(response("1", &[], &[]), true).unwrap();
        assert!(features(&mut state).is_empty());
    }

    #[test]
    fn subscriptions_change_while_connected() {
        let mut state = AdsClientState::new(NodeIdentity { id: "n".into(), ..NodeIdentity::default() });
        state.subscribe(TypeUrl::Eds, &["a".into()]);
        state.on_connected();
        let more = state.subscribe(TypeUrl::Eds, &["a".into(), "b".into()]).unwrap();
        assert_eq!(more.resource_names_subscribe, ["b"]);
        let less = state.unsubscribe(TypeUrl::Eds, &["a".into(), "z".into()]).unwrap();
        assert_eq!(less.resource_names_unsubscribe, ["a"]);
        let late = state.subscribe(TypeUrl::Rds, &["r".into()]).unwrap();
        assert_eq!((late.resource_names_subscribe, late.node), (vec!["r".to_owned()], None));
    }
}
