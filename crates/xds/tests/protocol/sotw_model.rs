//! Model-based test of a state-of-the-world stream. For any client actions and publications, a response repeats no
//! name and deletes nothing that is still published, and the client ends up with the subscribed part of the snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_xds::message;

use envoy_types::pb::envoy::service::discovery::v3::{DiscoveryRequest, DiscoveryResponse};
use envoy_types::pb::google::rpc::Status as RpcStatus;
use proptest::prelude::*;
use prost::Message;
use tidegate_xds::TypeUrl;
use tidegate_xds::server::{Limits, Published, Request, StreamState, Synced};

use crate::sotw_support::{contents, listing};
use crate::support::{snapshot, variant};

/// Upper case letters that no type URL contains, so that only a resource's content can refer to a cluster.
const NAMES: [&str; 4] = ["W", "X", "Y", "Z"];

/// Content by name.
type Resources = BTreeMap<String, String>;

#[derive(Debug, Clone)]
enum Step {
    Publish(Vec<(TypeUrl, &'static str, Option<u8>)>),
    List(TypeUrl, Vec<&'static str>),
    /// An ACK, or a NACK with this message.
    Reply(TypeUrl, Option<&'static str>),
    Reconnect,
}

fn step() -> impl Strategy<Value = Step> {
    let type_url = || prop::sample::select(TypeUrl::ALL.to_vec());
    let name_or = |other| prop::sample::select([&NAMES[..], &[other]].concat());
    let change = (type_url(), prop::sample::select(NAMES.to_vec()), prop::option::weighted(0.7, 0..3_u8));
    prop_oneof![
        4 => prop::collection::vec(change, 1..8).prop_map(Step::Publish),
        3 => (type_url(), prop::collection::vec(name_or("*"), 0..4)).prop_map(|(t, names)| Step::List(t, names)),
        8 => (type_url(), prop::option::weighted(0.25, name_or("invalid"))).prop_map(|(t, e)| Step::Reply(t, e)),
        1 => Just(Step::Reconnect),
    ]
}

#[derive(Default)]
struct ClientType {
    request: DiscoveryRequest,
    has_named: bool,
    last_reply_was_nack: bool,
    holds: Resources,
    outstanding: Option<DiscoveryResponse>,
}

impl ClientType {
    fn wants(&self, type_url: TypeUrl, name: &str) -> bool {
        let listed = self.request.resource_names.iter().any(|listed| listed == name || listed == "*");
        listed || (!self.has_named && type_url.legacy_wildcard())
    }
}

struct Run {
    content: [Resources; TypeUrl::COUNT],
    published: Arc<Published>,
    state: StreamState,
    client: BTreeMap<TypeUrl, ClientType>,
}

fn open(published: &Arc<Published>) -> StreamState {
    let limits = Limits { removal_grace_ms: 0, ..Limits::default() };
    StreamState::new(limits, variant(), Arc::clone(published), 0).unwrap()
}

impl Run {
    fn new() -> Self {
        let published = Arc::new(Published { snapshot: snapshot(&[]), tag: 1, seq: 1 });
        Self { content: Default::default(), state: open(&published), published, client: BTreeMap::new() }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Publish(changes) => self.publish(changes),
            Step::List(type_url, names) => self.list(type_url, &names),
            Step::Reply(type_url, error) => self.reply(type_url, error),
            Step::Reconnect => {
                self.state = open(&self.published);
                // An empty list on the new stream would be a wildcard.
                self.client.retain(|_, client| !client.has_named || !client.request.resource_names.is_empty());
                for client in self.client.values_mut() {
                    client.outstanding = None;
                    self.state.on_request(&Request::Sotw(client.request.clone()), 0).unwrap();
                }
            }
        }
        while let Some(response) = self.state.next_response(0) {
            self.receive(DiscoveryResponse::decode(&response.frames("m").concat()[5..]).unwrap());
        }
    }

    fn publish(&mut self, changes: Vec<(TypeUrl, &str, Option<u8>)>) {
        for (type_url, name, version) in changes {
            match version {
                Some(version) => self.content[type_url.index()].insert(name.into(), format!("{name}{version}")),
                None => self.content[type_url.index()].remove(name),
            };
        }
        let types = TypeUrl::ALL.into_iter().zip(&self.content);
        let items: Vec<_> = types.flat_map(|(t, all)| all.iter().map(move |(n, c)| (t, &**n, &**c))).collect();
        let seq = self.published.seq + 1;
        self.published = Arc::new(Published { snapshot: snapshot(&items), tag: seq, seq });
        self.state.on_published(&self.published, &variant()).unwrap();
    }

    fn list(&mut self, type_url: TypeUrl, names: &[&str]) {
        let client = self.client.entry(type_url).or_default();
        let new = listing(type_url, names);
        (client.request.type_url, client.request.resource_names) = (new.type_url, new.resource_names);
        client.has_named |= !names.is_empty();
        client.holds = client.holds.clone().into_iter().filter(|(name, _)| client.wants(type_url, name)).collect();
        self.state.on_request(&Request::Sotw(client.request.clone()), 0).unwrap();
    }

    fn reply(&mut self, type_url: TypeUrl, error: Option<&str>) {
        let Some(client) = self.client.get_mut(&type_url) else { return };
        let Some(response) = client.outstanding.take() else { return };
        client.last_reply_was_nack = error.is_some();
        if error.is_none() {
            if type_url.full_state() {
                client.holds.clear();
            }
            for content in contents(&response) {
                if client.wants(type_url, &content[..1]) {
                    client.holds.insert(content[..1].into(), content.into());
                }
            }
            client.request.version_info = response.version_info;
        }
        client.request.response_nonce = response.nonce;
        let error_detail = error.map(|message| message!(RpcStatus { message: message.into() }));
        self.state
            .on_request(&Request::Sotw(message!(DiscoveryRequest { error_detail, ..client.request.clone() })), 0)
            .unwrap();
    }

    fn receive(&mut self, response: DiscoveryResponse) {
        let type_url = TypeUrl::parse(&response.type_url).unwrap();
        let client = self.client.get_mut(&type_url).unwrap();
        assert!(client.outstanding.is_none(), "two responses of {type_url} at once");
        let names: BTreeSet<&str> = contents(&response).into_iter().map(|content| &content[..1]).collect();
        assert_eq!(names.len(), response.resources.len(), "a name is repeated");
        assert!(names.iter().all(|name| client.wants(type_url, name)), "{names:?} were not all requested");
        if type_url.full_state() {
            let mut published = client.holds.keys().filter(|name| self.content[type_url.index()].contains_key(*name));
            assert!(
                published.all(|name| names.contains(&**name)),
                "{type_url} {names:?} deletes from {:?}",
                client.holds
            );
        } else {
            assert!(!names.is_empty(), "Envoy may never answer an empty {type_url} response");
        }
        client.outstanding = Some(response);
    }

    fn settle_and_check(mut self) {
        // Rejected resources are held back until they change, so change everything.
        let mut changes: Vec<_> = TypeUrl::ALL.map(|t| (t, "Q", Some(0))).into();
        for (type_url, name) in TypeUrl::ALL.into_iter().flat_map(|t| NAMES.map(|name| (t, name))) {
            changes.extend(self.content[type_url.index()].contains_key(name).then_some((type_url, name, Some(9))));
        }
        self.step(Step::Publish(changes));
        // A rejected full state is also not repeated until it changes, and a list of missing names cannot change.
        for type_url in TypeUrl::ALL.into_iter().filter(|t| t.full_state()) {
            if self.client.get(&type_url).is_some_and(|c| c.last_reply_was_nack && !c.wants(type_url, "Q")) {
                self.step(Step::List(type_url, [&NAMES[..], &["Q"]].concat()));
            }
        }
        for type_url in TypeUrl::ALL.into_iter().cycle().take(12 * TypeUrl::COUNT) {
            self.step(Step::Reply(type_url, None));
        }
        for (&type_url, client) in &self.client {
            assert!(client.outstanding.is_none(), "{type_url} does not converge");
            let (mut expected, mut holds) = (self.content[type_url.index()].clone(), client.holds.clone());
            expected.retain(|name, _| client.wants(type_url, name));
            holds.retain(|name, _| type_url.full_state() || expected.contains_key(name));
            assert_eq!(holds, expected, "{type_url}");
            assert_eq!(
                self.state.synced(type_url),
                Some(Synced { tag: self.published.tag, seq: self.published.seq }),
                "{type_url}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn row_33_client_converges_without_duplicates_or_false_deletions(steps in prop::collection::vec(step(), 1..60)) {
        let mut run = Run::new();
        for step in steps {
            run.step(step);
        }
        run.settle_and_check();
    }
}
