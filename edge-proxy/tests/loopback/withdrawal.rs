//! Health URLs, and the recycling of connections at a withdrawn edge.

use crate::resources as xds;
use crate::support::*;
use bytes::Bytes;
use edge_proxy::Edge;
use envoy_types::pb::envoy::config::route::v3::{RouteConfiguration, VirtualHost, route_match::PathSpecifier};
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::net::SocketAddr;
use std::time::Duration;
use tidegate_proto::request::RECYCLING_ROUTE_PREFIX;
use tidegate_xds::message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const SERVE: &str = "/.tidegate/serve/eu.gslb.example";

/// The usual routes, and a health URL with this status for all other hosts.
fn routes(status: u32) -> RouteConfiguration {
    let mut health = xds::refusal(None, Vec::new(), status, "health");
    health.response_headers_to_add.clear();
    health.r#match.as_mut().unwrap().path_specifier = Some(PathSpecifier::Path(SERVE.to_owned()));
    let mut config = xds::routes("public", &[EU], &["payroll/us"], xds::RouteTimeouts { per_try_ms: 0, ..xds::TIMES });
    let domains = vec!["*".to_owned()];
    config.virtual_hosts.push(message!(VirtualHost { domains, routes: vec![health] }));
    config
}

fn withdrawn_routes() -> RouteConfiguration {
    let mut config = routes(503);
    for route in config.virtual_hosts.iter_mut().flat_map(|host| &mut host.routes) {
        route.name.insert_str(0, RECYCLING_ROUTE_PREFIX);
    }
    config
}

async fn set_routes(server: &Server, routes: &RouteConfiguration) {
    server.set("public", routes);
    server.publish_and_wait().await;
}

async fn health_status(edge: &Edge) -> u16 {
    get(public(edge), SERVE, &[("host", "192.0.2.10")]).await.status
}

/// Sends `request`, and reads until the edge closes the connection.
async fn raw_response(to: SocketAddr, request: &str) -> String {
    let mut socket = TcpStream::connect(to).await.unwrap();
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    timeout(SOON, socket.read_to_string(&mut response)).await.unwrap().unwrap();
    response
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_url_is_not_traffic_and_keeps_its_value_without_a_server() {
    let backend = Backend::healthy().await;
    let server = Server::with_payroll(&[aws(10_000, backend.address)]).await;
    let (state, first) = fresh_edge(&server).await;
    set_routes(&server, &routes(200)).await;
    assert_eq!(health_status(&first).await, 200);
    set_routes(&server, &routes(503)).await;
    assert_eq!(health_status(&first).await, 503);
    assert_eq!(metric(&first, &["edge_requests_total"]).await, 0);
    assert_eq!(metric(&first, &["edge_refusals_total"]).await, 0);

    let address = server.address;
    drop(server);
    assert!(first.shutdown(Duration::from_secs(5)).await);
    let second = Edge::start(&args(address, state.path())).await.unwrap();
    assert_eq!(health_status(&second).await, 503);
    assert_eq!(backend.count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_host_applies_only_to_http_10() {
    let backend = Backend::healthy().await;
    let server = Server::with_payroll(&[aws(10_000, backend.address)]).await;
    let (_state, edge) = fresh_edge(&server).await;
    set_routes(&server, &routes(200)).await;
    let status = async |version: &str| {
        let request = format!("GET {SERVE} HTTP/{version}\r\n\r\n");
        let response = raw_response(public(&edge), &request).await;
        response.split(' ').nth(1).unwrap().to_owned()
    };
    assert_eq!(status("1.0").await, "400");
    server.set("public", &xds::listener_with_default_host("public", "127.0.0.1:9".parse().unwrap(), "a.invalid"));
    server.publish_and_wait().await;
    assert_eq!(status("1.0").await, "200");
    assert_eq!(status("1.1").await, "400");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn withdrawn_edge_closes_http1_connections_after_a_response() {
    let backend = Backend::healthy().await;
    let server = Server::with_payroll(&[aws(10_000, backend.address)]).await;
    let (_state, edge) = fresh_edge(&server).await;
    let mut connection = connect(public(&edge)).await;
    assert_ne!(send_on(&mut connection, "GET", "/x", &[CLAIM], "").await.header("connection"), "close");

    set_routes(&server, &withdrawn_routes()).await;
    let last = send_on(&mut connection, "POST", "/x", &[CLAIM], "salary").await;
    assert_eq!((last.status, last.header("connection")), (200, "close"));
    assert!(last.body.ends_with(" 6"), "the whole body arrived: {}", last.body);
    let refused = get(public(&edge), "/x", &[("x-residency-class", "us")]).await;
    assert_eq!((refused.status, refused.header("connection")), (451, "close"));

    set_routes(&server, &routes(200)).await;
    assert_ne!(get_eu(&edge).await.header("connection"), "close");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn withdrawn_edge_ends_http2_connections_after_their_open_streams() {
    let backend = Backend::healthy().await;
    let server = Server::with_payroll(&[aws(10_000, backend.address)]).await;
    let (_state, edge) = fresh_edge(&server).await;
    let socket = TokioIo::new(TcpStream::connect(public(&edge)).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), socket).await.unwrap();
    let connection = tokio::spawn(connection);
    let request = || {
        let builder = Request::get("http://payroll.example/x").header(CLAIM.0, CLAIM.1);
        builder.body(Full::new(Bytes::new())).unwrap()
    };
    assert_eq!(sender.send_request(request()).await.unwrap().status(), 200);

    set_routes(&server, &withdrawn_routes()).await;
    // The GOAWAY reaches the client while the backend still works on this request.
    backend.set_behavior(BackendBehavior::Slow(100));
    let response = sender.send_request(request()).await.unwrap();
    assert_eq!(response.status(), 200);
    assert!(response.into_body().collect().await.unwrap().to_bytes().ends_with(b"/x 0"));
    timeout(SOON, connection).await.expect("the connection stays open").unwrap().unwrap();
    assert!(sender.is_closed());
}
