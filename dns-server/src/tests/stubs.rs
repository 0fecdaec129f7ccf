//! The other ends of an instance's connections: edges that answer probes, and servers that send the feed.

use super::LIMIT;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use std::time::Duration;
use tidegate_proto::v1::dns_feed_server::{DnsFeed, DnsFeedServer};
use tidegate_proto::v1::{
    DnsAck, DnsFeedRequest, DnsFeedResponse, DnsHeartbeat, DnsTable, DnsTableEdge, DnsTableMember, DnsTableName,
    DnsTableNameServer, DnsTableProbe, DnsTableStatus, DnsTableTarget, DnsTableZone, dns_feed_request,
    dns_feed_response,
};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming};

/// A table with the name `www.gslb.example`, which has the edges `first` and `second` in two tiers. The plan uses the
/// edge at position `planned`. Both have the address of `stub`, so the name uses CNAMEs, which tell them apart.
pub(super) fn table(generation: u64, stub: &StubEdge, planned: u32) -> DnsTable {
    let edge = |group: &str| DnsTableEdge {
        group: group.to_owned(),
        area: "europe".to_owned(),
        targets: vec![DnsTableTarget { host: "127.0.0.1".to_owned(), excluded: false }],
        probe: Some(DnsTableProbe {
            port: u32::from(stub.port),
            path: format!("/{group}"),
            interval_ms: 100,
            timeout_ms: 5_000,
            unhealthy_after: 3,
            ..DnsTableProbe::default()
        }),
    };
    let member = |edge: u32| DnsTableMember {
        edge,
        tier: edge,
        weight: 1,
        share: if edge == planned { 10_000 } else { 0 },
        status: DnsTableStatus::Usable.into(),
    };
    let members = vec![member(0), member(1)];
    let zone = DnsTableZone {
        name: "gslb.example".to_owned(),
        hostmaster: "hostmaster.gslb.example".to_owned(),
        name_servers: vec![DnsTableNameServer { host: "ns.example".to_owned(), addresses: Vec::new() }],
        names: vec![DnsTableName { name: "www.gslb.example".to_owned(), ttl_seconds: 10, uses_cname: true, members }],
        geography: Vec::new(),
    };
    let edges = vec![edge("first"), edge("second")];
    DnsTable { format: 1, server: "dns-a".to_owned(), term: 1, generation, zones: vec![zone], edges }
}

type FailingGroups = watch::Sender<Vec<&'static str>>;

/// Answers the probes of every group, at `/GROUP`. It stops with the test's runtime.
pub(super) struct StubEdge {
    port: u16,
    failing: FailingGroups,
}

impl StubEdge {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let failing: FailingGroups = watch::Sender::new(Vec::new());
        let routes: Router = Router::new().route("/{group}", get(probe)).with_state(failing.clone());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Self { port, failing }
    }

    pub(super) fn set_failing(&self, groups: &[&'static str]) {
        self.failing.send_replace(groups.to_vec());
    }
}

async fn probe(State(failing): State<FailingGroups>, Path(group): Path<String>) -> StatusCode {
    let is_failing = failing.borrow().iter().any(|listed| *listed == group);
    if is_failing { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK }
}

/// Sends the published table, and heartbeats once there is one. It stops with the test's runtime.
#[derive(Clone)]
pub(super) struct StubServer {
    pub(super) url: String,
    table: watch::Sender<Option<DnsTable>>,
    has_leader: watch::Sender<bool>,
    last_ack: watch::Sender<DnsAck>,
}

impl StubServer {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            table: watch::Sender::new(None),
            has_leader: watch::Sender::new(false),
            last_ack: watch::Sender::new(DnsAck::default()),
        };
        let router = tonic::transport::Server::builder().add_service(DnsFeedServer::new(server.clone()));
        tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
        server
    }

    pub(super) fn publish(&self, table: DnsTable) {
        self.table.send_replace(Some(table));
    }

    pub(super) fn set_leader(&self, has_leader: bool) {
        self.has_leader.send_replace(has_leader);
    }

    pub(super) async fn wait_for_ack(&self, is_wanted: fn(&DnsAck) -> bool) -> DnsAck {
        let mut acks = self.last_ack.subscribe();
        timeout(LIMIT, acks.wait_for(is_wanted)).await.unwrap().unwrap().clone()
    }

    async fn send_feed(self, responses: mpsc::Sender<Result<DnsFeedResponse, Status>>) {
        let mut sent = None;
        while !responses.is_closed() {
            let current = self.table.borrow().clone();
            if let Some(table) = current {
                let kind = if sent.as_ref() == Some(&table) {
                    let has_leader = *self.has_leader.borrow();
                    dns_feed_response::Kind::Heartbeat(DnsHeartbeat { has_leader, term: table.term })
                } else {
                    dns_feed_response::Kind::Table(table.clone())
                };
                sent = Some(table);
                let _ = responses.send(Ok(DnsFeedResponse { kind: Some(kind) })).await;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn record_acks(self, mut requests: Streaming<DnsFeedRequest>) {
        while let Ok(Some(request)) = requests.message().await {
            if let Some(dns_feed_request::Kind::Ack(ack)) = request.kind {
                self.last_ack.send_replace(ack);
            }
        }
    }
}

#[tonic::async_trait]
impl DnsFeed for StubServer {
    type WatchStream = ReceiverStream<Result<DnsFeedResponse, Status>>;

    async fn watch(&self, request: Request<Streaming<DnsFeedRequest>>) -> Result<Response<Self::WatchStream>, Status> {
        let mut requests = request.into_inner();
        let first = requests.message().await?.and_then(|request| request.kind);
        if !matches!(first, Some(dns_feed_request::Kind::Hello(hello)) if hello.name == "dns-a") {
            return Err(Status::invalid_argument("no hello"));
        }
        let (responses, stream) = mpsc::channel(4);
        tokio::spawn(self.clone().send_feed(responses));
        tokio::spawn(self.clone().record_acks(requests));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}
