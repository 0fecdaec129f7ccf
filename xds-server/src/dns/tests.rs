//! Tests of the feed's sessions, without sockets.

use super::connections::{STREAMS_MAX, merge};
use super::session::{Responses, admit};
use super::{DnsPeers, DnsServers, LeaderState};
use crate::runtime::lock;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::{FutureExt, StreamExt};
use std::sync::{Arc, Mutex};
use tidegate_domain::{
    AreaIx, Bps, CheckKind, CheckOptions, ClassIx, Deny, DnsName, DnsNameIx, DnsServer, DnsZone, Edge, EdgeIx,
    EdgeLocation, EdgeShare, EdgeStatus, EdgeWeight, Fleet, HealthCheck, Jurisdiction, Millis, Name, NamePlan,
    Permitted, Plan, PolicyMask, PublicAddress,
};
use tidegate_proto::v1::dns_feed_request::Kind as RequestKind;
use tidegate_proto::v1::dns_feed_response::Kind as ResponseKind;
use tidegate_proto::v1::{DnsAck, DnsFeedRequest, DnsHeartbeat, DnsHello, DnsTable, PeerDnsServer};
use tidegate_xds::server::PeerInfo;
use tokio::sync::watch;
use tonic::{Code, Status};

const TERM: u64 = 4;

fn edge(group: &str, country: &str, address: &str) -> Edge {
    let check = HealthCheck {
        kind: CheckKind::Http { path: format!("/.tidegate/alive/{group}"), tls: false, host: None },
        interval: Millis(500),
        timeout: Millis(500),
        unhealthy_after: 2,
        healthy_after: 2,
        user_path: None,
        options: CheckOptions::default(),
    };
    let location = EdgeLocation::Addresses(vec![address.parse().unwrap()]);
    Edge {
        group: Name::new(group).unwrap(),
        area: AreaIx::from(0_usize),
        jurisdiction: Jurisdiction::new(country).unwrap(),
        region: None,
        public: Some(PublicAddress { location, port: 80, check }),
        demand: Vec::new(),
    }
}

fn zone(name: &str, server: &str) -> DnsZone {
    let host = format!("{server}.example");
    let server = DnsServer { name: Name::new(server).unwrap(), host, addresses: Vec::new(), region: None };
    DnsZone {
        name: name.to_owned(),
        hostmaster: "hostmaster.example".to_owned(),
        servers: vec![server],
        geography: Vec::new(),
    }
}

/// Two edges behind the name `www.a.example`. `dns-aws` serves the zone `a.example`, and `dns-gcp` serves `b.example`.
pub(crate) fn fleet_with_zones() -> Fleet {
    let mut fleet = crate::tests::example().unwrap().fleet;
    fleet.classes[0].permitted = Permitted::Anywhere;
    fleet.ingress.edges = vec![edge("edge-de", "DE", "192.0.2.1"), edge("edge-us", "US", "192.0.2.2")];
    let tier = (0..2_usize).map(|edge| EdgeWeight { edge: EdgeIx::from(edge), weight: 1 }).collect();
    fleet.ingress.names = vec![DnsName {
        name: "www.a.example".to_owned(),
        host: "www.example".to_owned(),
        ttl: Millis(10_000),
        classes: vec![ClassIx::from(0_usize)],
        lists_classes: true,
        provider_delay: None,
        probe: Default::default(),
        tiers: vec![tier],
    }];
    fleet.ingress.zones = vec![zone("a.example", "dns-aws"), zone("b.example", "dns-gcp")];
    fleet
}

/// A plan for [`fleet_with_zones`], with these basis points for its two edges.
pub(crate) fn plan_with_shares(edge_de: u16, edge_us: u16) -> Plan {
    let share = |edge: usize, points: u16| EdgeShare {
        edge: EdgeIx::from(edge),
        status: EdgeStatus::Usable,
        share: Bps::new(points).unwrap(),
    };
    let mut plan = Plan::default();
    let edges = vec![share(0, edge_de), share(1, edge_us)];
    plan.dns.names.push(NamePlan { name: DnsNameIx::from(0_usize), edges });
    plan
}

/// The state of the cluster, which a test changes.
#[derive(Default)]
struct Cluster {
    reported: Vec<PeerDnsServer>,
    newest_generation: u64,
    lag_persists: bool,
    has_no_leader: bool,
}

impl DnsPeers for Mutex<Cluster> {
    fn report(&self, streams: Vec<PeerDnsServer>) {
        lock(self).reported = streams;
    }
    fn reported(&self) -> Vec<(String, PeerDnsServer)> {
        let streams = lock(self).reported.clone();
        streams.into_iter().map(|stream| ("server-1".to_owned(), stream)).collect()
    }
    fn newest_generation(&self) -> u64 {
        lock(self).newest_generation
    }
    fn lag_persists(&self) -> bool {
        lock(self).lag_persists
    }
}

struct TestFeed {
    feed: Arc<DnsServers>,
    cluster: Arc<Mutex<Cluster>>,
    fleet: Arc<Fleet>,
}

impl TestFeed {
    fn new() -> Self {
        let cluster = Arc::new(Mutex::new(Cluster::default()));
        let for_leader = Arc::clone(&cluster);
        let feed = DnsServers {
            peers: Arc::clone(&cluster) as _,
            read_leader: Box::new(move || LeaderState { term: TERM, is_planning: !lock(&for_leader).has_no_leader }),
            publication: watch::Sender::new(None),
            streams: Mutex::default(),
        };
        Self { feed: Arc::new(feed), cluster, fleet: Arc::new(fleet_with_zones()) }
    }

    fn publish(&self, generation: u64) {
        self.feed.publish(&self.fleet, &Arc::new(plan_with_shares(5_000, 5_000)), generation);
    }

    async fn open(&self, identity: &str, first: RequestKind) -> Result<Client, Status> {
        let (requests, received) = unbounded();
        requests.unbounded_send(DnsFeedRequest { kind: Some(first) }).unwrap();
        let peer = PeerInfo { address: None, identity: Some(identity.to_owned()) };
        let responses = admit(Arc::clone(&self.feed), &peer, received.map(Ok).boxed()).await?;
        Ok(Client { requests, responses })
    }

    async fn connect(&self, name: &str) -> Client {
        self.open(&format!("dns/{name}"), hello(name)).await.unwrap()
    }
}

fn hello(name: &str) -> RequestKind {
    RequestKind::Hello(DnsHello { name: name.to_owned(), version: "1.2.3".to_owned() })
}

/// The DNS server's end of a stream.
struct Client {
    requests: UnboundedSender<DnsFeedRequest>,
    responses: Responses,
}

impl Client {
    async fn next(&mut self) -> Result<ResponseKind, Status> {
        let response = self.responses.next().await.expect("the stream is open")?;
        Ok(response.kind.expect("a kind"))
    }

    async fn table(&mut self) -> DnsTable {
        loop {
            if let ResponseKind::Table(table) = self.next().await.unwrap() {
                return table;
            }
        }
    }

    async fn heartbeat(&mut self) -> DnsHeartbeat {
        match self.next().await.unwrap() {
            ResponseKind::Heartbeat(heartbeat) => heartbeat,
            ResponseKind::Table(table) => panic!("got the table of generation {}", table.generation),
        }
    }

    /// Sends an acknowledgement, and polls the session until it has nothing left to do.
    fn acknowledge(&mut self, generation: u64, error: &str) {
        let ack = DnsAck { generation, error: error.to_owned() };
        self.requests.unbounded_send(DnsFeedRequest { kind: Some(RequestKind::Ack(ack)) }).unwrap();
        while let Some(Some(response)) = self.responses.next().now_or_never() {
            response.unwrap();
        }
    }
}

fn groups(table: &DnsTable) -> Vec<&str> {
    table.edges.iter().map(|edge| edge.group.as_str()).collect()
}

#[tokio::test]
async fn certificate_must_have_the_role_and_name() {
    let test = TestFeed::new();
    test.publish(1);
    for identity in ["prober/dns-aws", "edge/dns-aws", "dns/dns-gcp"] {
        let refusal = test.open(identity, hello("dns-aws")).await.err().expect(identity);
        assert_eq!(refusal.code(), Code::PermissionDenied);
        assert!(refusal.message().contains("tidegate pki issue dns NAME"), "{refusal}");
    }
    assert_eq!(test.feed.connections(), []);
}

#[tokio::test]
async fn stream_must_begin_with_a_valid_name() {
    let test = TestFeed::new();
    for first in [RequestKind::Ack(DnsAck::default()), hello("No\u{1b}Name")] {
        let refusal = test.open("dns/dns-aws", first).await.err().expect("a refusal");
        assert_eq!(refusal.code(), Code::InvalidArgument);
        assert!(!refusal.message().contains('\u{1b}'));
    }
}

#[tokio::test]
async fn each_instance_gets_only_its_own_zones_for_every_generation() {
    let test = TestFeed::new();
    let mut aws = test.connect("dns-aws").await;
    assert!(!aws.heartbeat().await.has_leader, "nothing is committed yet");
    for generation in [1, 2] {
        test.publish(generation);
        let table = aws.table().await;
        assert_eq!(table.generation, generation);
        assert_eq!(table.term, TERM);
        let zones: Vec<&str> = table.zones.iter().map(|zone| zone.name.as_str()).collect();
        assert_eq!(zones, ["a.example"]);
    }
    let table = test.connect("dns-gcp").await.table().await;
    assert_eq!(table.generation, 2);
    let zones: Vec<&str> = table.zones.iter().map(|zone| zone.name.as_str()).collect();
    assert_eq!(zones, ["b.example"]);
}

#[tokio::test]
async fn deny_removes_an_edge_even_if_the_plan_and_its_generation_stay() {
    let mut test = TestFeed::new();
    test.publish(1);
    let mut client = test.connect("dns-aws").await;
    assert_eq!(groups(&client.table().await), ["edge-de", "edge-us"]);
    let deny = Deny { country: Jurisdiction::new("US").unwrap(), scope: None };
    test.fleet = Arc::new(test.fleet.restricted(&PolicyMask::default(), &[deny]));
    test.publish(1);
    assert_eq!(groups(&client.table().await), ["edge-de"]);
}

#[tokio::test]
async fn unlisted_instance_gets_an_empty_table_and_then_the_fix() {
    let test = TestFeed::new();
    test.publish(1);
    let mut client = test.connect("dns-azure").await;
    assert!(client.table().await.zones.is_empty());
    let refusal = client.next().await.unwrap_err();
    assert_eq!(refusal.code(), Code::PermissionDenied);
    assert!(refusal.message().contains("no DnsZone lists the server `dns-azure`"), "{refusal}");
    assert_eq!(test.feed.connections(), []);
}

#[tokio::test]
async fn stale_server_withholds_its_table_and_then_ends_the_stream() {
    let test = TestFeed::new();
    test.publish(1);
    lock(&test.cluster).newest_generation = 2;
    let mut client = test.connect("dns-aws").await;
    assert!(!client.heartbeat().await.has_leader);
    test.publish(2);
    assert_eq!(client.table().await.generation, 2);

    lock(&test.cluster).newest_generation = 3;
    assert!(!client.heartbeat().await.has_leader, "the leader's latest plan has not arrived here");
    lock(&test.cluster).lag_persists = true;
    assert_eq!(client.next().await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn heartbeat_has_a_leader_only_while_one_plans_and_tables_are_accepted() {
    let test = TestFeed::new();
    test.publish(1);
    let mut client = test.connect("dns-aws").await;
    client.table().await;
    assert_eq!(client.heartbeat().await, DnsHeartbeat { has_leader: true, term: TERM });
    lock(&test.cluster).has_no_leader = true;
    assert!(!client.heartbeat().await.has_leader);
    lock(&test.cluster).has_no_leader = false;
    client.acknowledge(9, "older");
    assert!(!client.heartbeat().await.has_leader);
}

#[tokio::test]
async fn acknowledgements_are_reported_until_the_stream_closes() {
    let test = TestFeed::new();
    test.publish(3);
    let mut client = test.connect("dns-aws").await;
    client.table().await;
    assert_eq!(test.feed.connections()[0].acked_generation, None);

    client.acknowledge(3, "");
    let connection = test.feed.connections().remove(0);
    assert!(connection.is_current(3));
    assert!(!connection.is_current(4));
    assert_eq!(connection.version, "1.2.3");

    client.acknowledge(9, "it is\nolder");
    let connection = test.feed.connections().remove(0);
    assert_eq!(connection.acked_generation, Some(3), "a refusal acknowledges nothing");
    assert_eq!(connection.error.as_deref(), Some("it is older"));
    assert!(!connection.is_current(3));

    drop(client);
    assert_eq!(test.feed.connections(), []);
}

#[tokio::test]
async fn slowest_replica_of_a_name_counts() {
    let test = TestFeed::new();
    test.publish(3);
    let mut first = test.connect("dns-aws").await;
    let mut second = test.connect("dns-aws").await;
    first.acknowledge(3, "");
    second.acknowledge(2, "");
    assert_eq!(test.feed.connections()[0].acked_generation, Some(2));
    drop(second);
    assert_eq!(test.feed.connections()[0].acked_generation, Some(3));
}

#[test]
fn newest_acknowledgement_at_any_server_counts() {
    let at = |server: &str, name: &str, acked: u64| {
        (server.to_owned(), PeerDnsServer { name: name.to_owned(), acked, ..PeerDnsServer::default() })
    };
    let merged = merge(vec![at("s-2", "dns-gcp", 1), at("s-2", "dns-aws", 4), at("s-1", "dns-aws", 5)]);
    assert_eq!(merged.len(), 2);
    assert_eq!(merged[0].name, "dns-aws");
    assert_eq!(merged[0].servers, ["s-1", "s-2"]);
    assert_eq!(merged[0].acked_generation, Some(5));
    assert_eq!(merged[1].acked_generation, Some(1));
}

#[tokio::test]
async fn streams_over_the_limit_are_refused_until_one_closes() {
    let test = TestFeed::new();
    let mut clients = Vec::new();
    for _ in 0..STREAMS_MAX {
        clients.push(test.connect("dns-aws").await);
    }
    let refusal = test.open("dns/dns-aws", hello("dns-aws")).await.err().expect("a refusal");
    assert_eq!(refusal.code(), Code::ResourceExhausted);
    clients.pop();
    assert!(test.open("dns/dns-aws", hello("dns-aws")).await.is_ok());
}
