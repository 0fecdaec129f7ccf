//! Tests of a follower's API, with a stand-in for the leader on loopback.

use super::{ASSETS, TestServer, status_and_text};
use crate::http::ApiListener;
use crate::runtime::lock;
use anyhow::{Context, Result};
use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::request::Builder;
use axum::http::{HeaderMap, Request, StatusCode, Uri};
use axum::response::Response;
use serde_json::json;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tidegate_api::servers::Servers;
use tidegate_api::{ApiError, Code};
use tidegate_identity::{ComponentId, ComponentRole, Peer};
use tidegate_store::record::LeaderRow;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tower::ServiceExt;

/// A write that a follower's own handler redirects without asking the controller.
const ORDERS: &str = "/v1/databases/payroll/orders";

struct Received {
    uri: String,
    headers: HeaderMap,
    body: String,
}

/// Records every request, and answers all of them alike.
struct FakeLeader {
    address: SocketAddr,
    received: Arc<Mutex<Vec<Received>>>,
    _serving: JoinSet<std::io::Result<()>>,
}

impl FakeLeader {
    async fn start(status: StatusCode, answer: &str) -> Result<Self> {
        let answer = answer.to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let received = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&received);
        let handler = move |uri: Uri, headers: HeaderMap, body: String| {
            lock(&log).push(Received { uri: uri.to_string(), headers, body });
            std::future::ready((status, answer.clone()))
        };
        let mut serving = JoinSet::new();
        serving.spawn(axum::serve(listener, Router::new().fallback(handler)).into_future());
        Ok(Self { address, received, _serving: serving })
    }

    fn request_count(&self) -> usize {
        lock(&self.received).len()
    }
}

/// A server that follows the leader at `leader`. It also accepts the certificate of `bert`.
fn follower_of(leader: Option<SocketAddr>) -> Result<TestServer> {
    let server = TestServer::with_tokens("bert operator - certificate\n")?;
    let mut model = (*server.app.model.latest().context("a snapshot")?).clone();
    model.is_leader = false;
    model.leader = leader.map(|address| LeaderRow {
        name: "server-9".to_owned(),
        api: format!("http://{address}"),
        ..LeaderRow::default()
    });
    server.app.publish_model(Some(Arc::new(model)));
    Ok(server)
}

fn order(dry_run: bool) -> String {
    json!({ "order": { "switchover": { "to": "pg-b" } }, "reason": "a test", "dry_run": dry_run }).to_string()
}

fn post_order() -> Builder {
    Request::post(ORDERS).header("content-type", "application/json")
}

fn as_anna(server: &TestServer, request: Builder) -> Builder {
    request.header("authorization", format!("Bearer {}", server.token))
}

async fn call(server: &TestServer, request: Builder, body: String) -> Result<Response> {
    let listener = ApiListener::new(&ASSETS);
    listener.open(&server.app);
    Ok(listener.routes().oneshot(request.body(Body::from(body))?).await?)
}

async fn error_of(server: &TestServer, request: Builder, body: String) -> Result<ApiError> {
    let (_, text) = status_and_text(call(server, request, body).await?).await?;
    serde_json::from_str(&text).with_context(|| text.clone())
}

#[tokio::test]
async fn write_reaches_the_leader_once_with_the_callers_own_token() -> Result<()> {
    let leader = FakeLeader::start(StatusCode::OK, "{}").await?;
    let server = follower_of(Some(leader.address))?;
    let request = as_anna(&server, post_order()).header("cookie", "a=b");
    let response = call(&server, request, order(false)).await?;
    assert_eq!(response.headers()["tidegate-answered-by"], "server-9");
    assert_eq!(status_and_text(response).await?, (StatusCode::OK, "{}".to_owned()));

    let received = lock(&leader.received);
    assert_eq!(received.len(), 1);
    assert_eq!(received[0].uri, ORDERS);
    assert_eq!(received[0].body, order(false));
    assert_eq!(received[0].headers["authorization"], format!("Bearer {}", server.token));
    assert!(received[0].headers.contains_key("tidegate-no-forward"), "it must not be forwarded again");
    assert!(!received[0].headers.contains_key("cookie"));
    Ok(())
}

#[tokio::test]
async fn only_reads_that_need_the_leader_are_forwarded() -> Result<()> {
    let leader = FakeLeader::start(StatusCode::OK, "{}").await?;
    let server = follower_of(Some(leader.address))?;
    for path in ["/v1/splits", "/v1/databases", "/v1/drains", "/v1/drains/7", "/v1/readiness?location=aws"] {
        let response = call(&server, as_anna(&server, Request::get(path)), String::new()).await?;
        assert_eq!(response.status(), StatusCode::OK, "{path}");
    }
    let forwarded: Vec<String> = lock(&leader.received).iter().map(|request| request.uri.clone()).collect();
    assert_eq!(forwarded, ["/v1/databases", "/v1/drains/7", "/v1/readiness?location=aws"]);
    Ok(())
}

#[tokio::test]
async fn follower_with_databases_gives_the_leaders_problems_or_says_what_it_lacks() -> Result<()> {
    let problems = async |server: &TestServer| -> Result<(StatusCode, String)> {
        status_and_text(call(server, as_anna(server, Request::get("/v1/problems")), String::new()).await?).await
    };
    let leader = FakeLeader::start(StatusCode::OK, "{}").await?;
    let server = follower_of(Some(leader.address))?;
    assert_eq!(problems(&server).await?.0, StatusCode::OK);
    assert_eq!(leader.request_count(), 0, "without databases, a follower knows enough");
    server.app.databases.configure_example();
    assert_eq!(problems(&server).await?, (StatusCode::OK, "{}".to_owned()));

    let proxy = FakeLeader::start(StatusCode::GATEWAY_TIMEOUT, "upstream timed out").await?;
    let server = follower_of(Some(proxy.address))?;
    server.app.databases.configure_example();
    let (status, text) = problems(&server).await?;
    assert_eq!(status, StatusCode::OK, "{text}");
    assert!(text.contains("only the leader knows the databases"), "{text}");
    Ok(())
}

#[tokio::test]
async fn certificate_holder_and_forwarded_request_are_redirected() -> Result<()> {
    let leader = FakeLeader::start(StatusCode::OK, "{}").await?;
    let server = follower_of(Some(leader.address))?;
    let bert = Peer { address: leader.address, component: Some(ComponentId::new(ComponentRole::Operator, "bert")?) };
    let requests = [
        post_order().extension(ConnectInfo(bert.clone())),
        Request::get("/v1/databases").extension(ConnectInfo(bert)),
        as_anna(&server, post_order()).header("tidegate-no-forward", "true"),
    ];
    for request in requests {
        let error = error_of(&server, request, order(false)).await?;
        assert_eq!(error.redirect, Some(format!("http://{}", leader.address)), "{error:?}");
    }
    let unknown_token = post_order().header("authorization", "Bearer tg_wrong");
    assert_eq!(error_of(&server, unknown_token, order(false)).await?.catalogued(), Code::Unauthenticated);
    assert_eq!(leader.request_count(), 0);
    Ok(())
}

#[tokio::test]
async fn token_that_only_the_leader_refuses_gets_no_401() -> Result<()> {
    let refusal = serde_json::to_string(&ApiError::new(Code::Unauthenticated, "the token is unknown", "use another"))?;
    let leader = FakeLeader::start(StatusCode::UNAUTHORIZED, &refusal).await?;
    let server = follower_of(Some(leader.address))?;
    let read = error_of(&server, as_anna(&server, Request::get("/v1/databases")), String::new()).await?;
    assert_eq!(read.catalogued(), Code::NotLeader, "{read:?}");

    let response = call(&server, as_anna(&server, post_order()), order(false)).await?;
    let (status, text) = status_and_text(response).await?;
    assert_eq!(status, StatusCode::FORBIDDEN, "{text}");
    assert!(text.contains("the leader, server-9, does not accept this token"), "{text}");
    assert_eq!(leader.request_count(), 2);
    Ok(())
}

#[tokio::test]
async fn dead_or_unknown_leader_gives_a_retryable_error() -> Result<()> {
    // The port is bound, so that no other test gets it, but nothing listens on it.
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind("127.0.0.1:0".parse()?)?;
    let server = follower_of(Some(socket.local_addr()?))?;
    let error = error_of(&server, as_anna(&server, post_order()), order(false)).await?;
    assert_eq!(error.catalogued(), Code::NotLeader);
    assert!(error.retry && error.redirect.is_some(), "{error:?}");
    assert!(error.message.contains("cannot reach the leader, server-9"), "{error:?}");

    let server = follower_of(None)?;
    let error = error_of(&server, as_anna(&server, post_order()), order(false)).await?;
    assert!(error.retry && error.redirect.is_none() && error.message.contains("no leader"), "{error:?}");
    Ok(())
}

#[tokio::test]
async fn write_without_an_answer_has_an_unknown_outcome() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let server = follower_of(Some(listener.local_addr()?))?;
    let dies_after_reading = async {
        let (mut stream, _) = listener.accept().await?;
        stream.read_u8().await
    };
    let request = error_of(&server, as_anna(&server, post_order()), order(false));
    let (error, first_byte) = tokio::join!(request, dies_after_reading);
    assert_eq!(first_byte?, b'P');
    let error = error?;
    assert_eq!(error.catalogued(), Code::OutcomeUnknown);
    assert!(!error.retry && error.redirect.is_none(), "no client may repeat it by itself: {error:?}");
    Ok(())
}

#[tokio::test]
async fn timeout_of_a_proxy_is_an_unknown_outcome_unless_it_was_a_preview() -> Result<()> {
    let proxy = FakeLeader::start(StatusCode::GATEWAY_TIMEOUT, "upstream timed out").await?;
    let server = follower_of(Some(proxy.address))?;
    let error = error_of(&server, as_anna(&server, post_order()), order(false)).await?;
    assert_eq!(error.catalogued(), Code::OutcomeUnknown);
    assert_eq!(proxy.request_count(), 1);
    let error = error_of(&server, as_anna(&server, post_order()), order(true)).await?;
    assert!(error.catalogued() == Code::NotLeader && error.retry, "{error:?}");
    Ok(())
}

#[tokio::test]
async fn other_origins_may_read_only_the_liveness_check() -> Result<()> {
    let server = TestServer::new()?;
    for (path, is_open) in [("/healthz", true), ("/v1/servers", false), ("/metrics", false)] {
        let response = call(&server, as_anna(&server, Request::get(path)), String::new()).await?;
        assert_eq!(response.status(), StatusCode::OK, "{path}");
        assert_eq!(response.headers().contains_key("access-control-allow-origin"), is_open, "{path}");
    }
    Ok(())
}

#[tokio::test]
async fn single_server_lists_itself() -> Result<()> {
    let Servers { servers, .. } = TestServer::new()?.get("/v1/servers").await?;
    assert_eq!(servers.len(), 1);
    assert!(servers[0].here && servers[0].is_leader, "{servers:?}");
    assert_eq!(servers[0].url.as_deref(), Some("http://127.0.0.1:8400"));
    Ok(())
}
