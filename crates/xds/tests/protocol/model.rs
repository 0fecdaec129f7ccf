//! Model-based test of the stream state machine. For any client actions and publications, the client never receives an
//! unrequested resource or two responses at once, and ends up with the subscribed part of the snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_xds::message;

use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use envoy_types::pb::google::rpc::Status as RpcStatus;
use proptest::prelude::*;
use prost::Message;
use tidegate_xds::TypeUrl;
use tidegate_xds::server::{Limits, Published, Request, StreamState, Synced};

use crate::support::{request, snapshot, subscribe, unsubscribe, variant};

const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The content of every published resource, by type and name.
type PublishedContent = BTreeMap<(TypeUrl, &'static str), u8>;

#[derive(Debug, Clone)]
enum Step {
    Publish(Vec<(TypeUrl, &'static str, Option<u8>)>),
    Subscribe(TypeUrl, Vec<&'static str>),
    Unsubscribe(TypeUrl, Vec<&'static str>),
    Ack(TypeUrl),
    Nack(TypeUrl),
    Stale(TypeUrl),
    Reconnect,
}

fn type_url() -> impl Strategy<Value = TypeUrl> {
    prop::sample::select(TypeUrl::ALL.to_vec())
}

fn names() -> impl Strategy<Value = Vec<&'static str>> {
    let name = prop::sample::select([&NAMES[..], &["*"]].concat());
    prop::collection::vec(name, 1..4)
}

fn step() -> impl Strategy<Value = Step> {
    let change = (type_url(), prop::sample::select(NAMES.to_vec()), prop::option::weighted(0.7, 0..3_u8));
    prop_oneof![
        3 => prop::collection::vec(change, 1..6).prop_map(Step::Publish),
        2 => (type_url(), names()).prop_map(|(t, n)| Step::Subscribe(t, n)),
        1 => (type_url(), names()).prop_map(|(t, n)| Step::Unsubscribe(t, n)),
        6 => type_url().prop_map(Step::Ack),
        1 => type_url().prop_map(Step::Nack),
        1 => type_url().prop_map(Step::Stale),
        1 => Just(Step::Reconnect),
    ]
}

#[derive(Debug, Default)]
struct ClientSubscription {
    started: bool,
    wildcard: bool,
    names: BTreeSet<String>,
    /// Name → version, as accepted by the client.
    holds: BTreeMap<String, String>,
    outstanding: Option<DeltaDiscoveryResponse>,
    /// The wildcard is new, so one empty response is allowed.
    unanswered: bool,
    /// Names that the server reported as missing.
    reported_missing: BTreeSet<String>,
}

impl ClientSubscription {
    fn wants(&self, name: &str) -> bool {
        self.wildcard || self.names.contains(name)
    }
}

struct Run {
    content: PublishedContent,
    published: Arc<Published>,
    state: StreamState,
    client: BTreeMap<TypeUrl, ClientSubscription>,
    limits: Limits,
    now_ms: u64,
}

fn publish(content: &PublishedContent, seq: u64) -> Arc<Published> {
    let contents: Vec<(TypeUrl, &str, String)> =
        content.iter().map(|((t, n), c)| (*t, *n, format!("{c}:{}", "x".repeat(usize::from(*c) * 40)))).collect();
    let items: Vec<_> = contents.iter().map(|(t, n, c)| (*t, *n, c.as_str())).collect();
    Arc::new(Published { snapshot: snapshot(&items), tag: seq * 10, seq })
}

impl Run {
    fn new(limits: Limits) -> Self {
        let content = PublishedContent::new();
        let published = publish(&content, 1);
        let state = StreamState::new(limits.clone(), variant(), Arc::clone(&published), 0).unwrap();
        Self { content, published, state, client: BTreeMap::new(), limits, now_ms: 0 }
    }

    fn step(&mut self, step: Step) {
        self.now_ms += 7;
        match step {
            Step::Publish(changes) => {
                for (type_url, name, content) in changes {
                    match content {
                        Some(content) => self.content.insert((type_url, name), content),
                        None => self.content.remove(&(type_url, name)),
                    };
                }
                self.published = publish(&self.content, self.published.seq + 1);
                self.state.on_published(&self.published, &variant()).unwrap();
            }
            Step::Subscribe(type_url, names) => self.subscribe(type_url, &names),
            Step::Unsubscribe(type_url, names) => self.unsubscribe(type_url, &names),
            Step::Ack(type_url) => self.answer(type_url, false),
            Step::Nack(type_url) => self.answer(type_url, true),
            Step::Stale(type_url) => {
                if self.client.get(&type_url).is_some_and(|c| c.started) {
                    self.send(&message!(DeltaDiscoveryRequest { response_nonce: "bogus".into(), ..request(type_url) }));
                }
            }
            Step::Reconnect => self.reconnect(),
        }
        self.drain();
    }

    fn send(&mut self, request: &DeltaDiscoveryRequest) {
        self.state.on_request(&Request::Delta(request.clone()), self.now_ms).unwrap();
    }

    fn subscribe(&mut self, type_url: TypeUrl, names: &[&str]) {
        let client = self.client.entry(type_url).or_default();
        client.started = true;
        for name in names {
            client.reported_missing.remove(*name);
            if *name == "*" {
                client.unanswered |= !client.wildcard;
                client.wildcard = true;
            } else {
                client.names.insert((*name).into());
            }
        }
        self.send(&subscribe(type_url, names));
    }

    fn unsubscribe(&mut self, type_url: TypeUrl, names: &[&str]) {
        let Some(client) = self.client.get_mut(&type_url).filter(|c| c.started) else { return };
        for name in names {
            if *name == "*" {
                (client.wildcard, client.unanswered) = (false, false);
            } else if client.names.remove(*name) {
                // The protocol has the client drop it now, even under a wildcard, and the server resend it.
                client.holds.remove(*name);
            }
        }
        let (wildcard, names_left) = (client.wildcard, client.names.clone());
        client.holds.retain(|name, _| wildcard || names_left.contains(name));
        self.send(&unsubscribe(type_url, names));
    }

    fn answer(&mut self, type_url: TypeUrl, refuse: bool) {
        let Some(client) = self.client.get_mut(&type_url) else { return };
        let Some(response) = client.outstanding.take() else { return };
        let error_detail = refuse.then(|| message!(RpcStatus { message: "no".into() }));
        if !refuse {
            for resource in &response.resources {
                if client.wants(&resource.name) {
                    client.holds.insert(resource.name.clone(), resource.version.clone());
                }
            }
            for name in &response.removed_resources {
                client.holds.remove(name);
            }
        }
        self.send(&message!(DeltaDiscoveryRequest {
            response_nonce: response.nonce,
            error_detail,
            ..request(type_url)
        }));
    }

    fn reconnect(&mut self) {
        let published = Arc::clone(&self.published);
        self.state = StreamState::new(self.limits.clone(), variant(), published, self.now_ms).unwrap();
        let types: Vec<TypeUrl> = self.client.keys().copied().collect();
        for type_url in types {
            let client = self.client.get_mut(&type_url).unwrap();
            (client.outstanding, client.started) = (None, client.wildcard || !client.names.is_empty());
            client.reported_missing.clear();
            client.unanswered = client.wildcard;
            if !client.started {
                continue;
            }
            let star = client.wildcard.then(|| "*".to_owned());
            let resource_names_subscribe = star.into_iter().chain(client.names.iter().cloned()).collect();
            let initial_resource_versions = client.holds.clone().into_iter().collect();
            self.send(&message!(DeltaDiscoveryRequest {
                resource_names_subscribe,
                initial_resource_versions,
                ..request(type_url)
            }));
        }
    }

    fn drain(&mut self) {
        while let Some(response) = self.state.next_response(self.now_ms) {
            let frames = response.frames("m");
            assert!(frames.len() <= 4, "{} frames", frames.len());
            let message = frames.concat().split_off(5);
            assert_eq!(u32::from_be_bytes(frames[0][1..5].try_into().unwrap()) as usize, message.len());
            let response = DeltaDiscoveryResponse::decode(message.as_slice()).unwrap();
            let type_url = TypeUrl::parse(&response.type_url).unwrap();
            let client = self.client.get_mut(&type_url).expect("a type that was never asked for");
            assert!(client.outstanding.is_none(), "two responses of {type_url} at once");
            let mut seen = BTreeSet::new();
            for name in response.resources.iter().map(|r| &r.name).chain(&response.removed_resources) {
                assert!(seen.insert(name.clone()), "{name} twice in one response");
            }
            for resource in &response.resources {
                assert!(client.wants(&resource.name), "{} was not asked for", resource.name);
                let published = self.content.keys().any(|(t, n)| *t == type_url && *n == resource.name);
                assert!(published, "{} is not in the newest snapshot", resource.name);
            }
            // The protocol requires that a client learns without a timeout that a resource does not exist. For a
            // wildcard that matches nothing, only an empty response can do that.
            assert!(!seen.is_empty() || client.unanswered, "an empty response");
            client.unanswered = false;
            client.reported_missing.extend(response.removed_resources.iter().cloned());
            client.outstanding = Some(response);
        }
    }

    /// ACKs until no more responses arrive, then compares the client with the snapshot.
    fn settle_and_check(mut self) {
        // Rejected resources are held back until they change, so change everything.
        let mut changed: Vec<_> = self.content.iter().map(|((t, n), c)| (*t, *n, Some(c + 10))).collect();
        changed.extend(TypeUrl::ALL.map(|t| (t, "z", Some(0))));
        self.now_ms += self.limits.removal_grace_ms;
        self.step(Step::Publish(changed));
        for round in 0.. {
            assert!(round < 200, "the stream does not converge");
            let waiting: Vec<TypeUrl> =
                self.client.iter().filter(|(_, c)| c.outstanding.is_some()).map(|(t, _)| *t).collect();
            if waiting.is_empty() {
                break;
            }
            for type_url in waiting {
                self.step(Step::Ack(type_url));
            }
        }
        for (type_url, client) in &self.client {
            let variant = variant();
            let table = self.published.snapshot.resources(&variant, *type_url);
            let wanted = table.filter(|r| client.wants(r.name()));
            let expected: BTreeMap<_, _> = wanted.map(|r| (r.name().to_string(), r.version().to_string())).collect();
            assert_eq!(client.holds, expected, "{type_url}");
            assert!(!client.unanswered, "the wildcard of {type_url} was never answered");
            if client.started {
                let newest = Some(Synced { tag: self.published.tag, seq: self.published.seq });
                assert_eq!(self.state.synced(*type_url), newest, "{type_url} counts as acked");
                for name in client.names.iter().filter(|n| !expected.contains_key(*n)) {
                    assert!(client.reported_missing.contains(name), "{name} was never reported missing");
                }
            }
        }
    }
}

fn check(limits: Limits, steps: impl IntoIterator<Item = Step>) {
    let mut run = Run::new(limits);
    for step in steps {
        run.step(step);
    }
    run.settle_and_check();
}

/// Regression cases, each of which lost a removal in a different way.
#[test]
fn a_removal_is_never_lost() {
    let publish_c = |content| Step::Publish(vec![(TypeUrl::Eds, "c", content)]);
    let star = || Step::Subscribe(TypeUrl::Eds, vec!["*"]);
    let unsubscribe = |name| Step::Unsubscribe(TypeUrl::Eds, vec![name]);
    let ack = || Step::Ack(TypeUrl::Eds);
    // Under a wildcard, the client unsubscribes from a name that it never requested and that is about to be removed.
    check(Limits::default(), [star(), ack(), publish_c(Some(0)), publish_c(None), unsubscribe("c")]);
    // A removal that the client refused.
    check(Limits::default(), [star(), ack(), publish_c(Some(0)), ack(), publish_c(None), Step::Nack(TypeUrl::Eds)]);
    // Unsubscribed and resubscribed while a response with the resource is in flight; removed before or after that.
    check(Limits::default(), [publish_c(Some(0)), star(), publish_c(None), unsubscribe("*"), star()]);
    check(Limits::default(), [publish_c(Some(0)), star(), unsubscribe("*"), star(), publish_c(None)]);
}

#[test]
fn nacked_removal_does_not_count_as_synced() {
    let mut run = Run::new(Limits::default());
    let publish_c = |content| Step::Publish(vec![(TypeUrl::Eds, "c", content)]);
    let (star, ack) = (Step::Subscribe(TypeUrl::Eds, vec!["*"]), Step::Ack(TypeUrl::Eds));
    for step in [star, ack.clone(), publish_c(Some(0)), ack, publish_c(None), Step::Nack(TypeUrl::Eds)] {
        run.step(step);
    }
    assert_eq!(run.state.synced(TypeUrl::Eds), Some(Synced { tag: 20, seq: 2 }), "the removal's generation is 30");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn client_converges_and_receives_only_subscribed_resources(
        steps in prop::collection::vec(step(), 1..60),
        small_responses in any::<bool>(),
    ) {
        let mut limits = Limits::default();
        if small_responses {
            limits.response_bytes_max = 400;
        }
        check(limits, steps);
    }
}
