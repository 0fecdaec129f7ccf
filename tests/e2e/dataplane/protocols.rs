//! HTTP/2, gRPC and streaming work through both proxies, from either client protocol to either backend protocol.

use super::{Connection, Proxies, get};
use anyhow::{Context, Result, ensure};
use axum::body::Body;
use axum::http::{Request, Response};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::net::SocketAddr;
use tidegate_e2e::testbed::TIMEOUT;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic_health::ServingStatus;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus as Status;
use tonic_health::pb::health_client::HealthClient;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http2_grpc_and_streams_pass_through() -> Result<()> {
    let Some(proxies) = Proxies::start().await? else { return Ok(()) };
    for (name, proxy) in proxies.both() {
        let all = async {
            grpc(&proxies, proxy).await.context("gRPC")?;
            trailers_and_cookies(proxy).await?;
            pipelined_requests(proxy).await?;
            bad_chunk_ends_the_connection(proxy).await?;
            for (http2, host) in [(false, "shop.test"), (false, "rpc.test"), (true, "shop.test"), (true, "rpc.test")] {
                full_duplex(proxy, http2, host)
                    .await
                    .with_context(|| format!("HTTP/2 client: {http2}, host {host}"))?;
            }
            anyhow::Ok(())
        };
        tokio::time::timeout(2 * TIMEOUT, all).await.context(name)?.context(name)?;
    }
    websocket_edge_cases(proxies.edge.listener).await
}

/// The service has a gRPC health check and states no protocol.
async fn grpc(proxies: &Proxies, proxy: SocketAddr) -> Result<()> {
    let endpoint = tonic::transport::Endpoint::try_from(format!("http://{proxy}"))?.origin("http://rpc.test".parse()?);
    let mut client = HealthClient::new(endpoint.connect().await?);
    let about = |service: &str| HealthCheckRequest { service: service.to_owned() };
    proxies.germany.health.set_service_status("orders", ServingStatus::Serving).await;
    ensure!(client.check(about("orders")).await?.into_inner().status() == Status::Serving);
    let error = client.check(about("unknown")).await.err().context("an unknown service has a status")?;
    ensure!(error.code() == tonic::Code::NotFound, "{error:?}");
    let mut watch = client.watch(about("orders")).await?.into_inner();
    ensure!(watch.message().await?.map(|update| update.status()) == Some(Status::Serving));
    proxies.germany.health.set_service_status("orders", ServingStatus::NotServing).await;
    ensure!(watch.message().await?.map(|update| update.status()) == Some(Status::NotServing));
    Ok(())
}

async fn call(proxy: SocketAddr, http2: bool, request: Request<Body>) -> Result<Response<Incoming>> {
    let socket = TcpStream::connect(proxy).await?;
    socket.set_nodelay(true)?;
    if http2 {
        let (mut sender, driver) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await?;
        tokio::spawn(driver);
        return Ok(sender.send_request(request).await?);
    }
    let (mut sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    tokio::spawn(driver);
    let host = request.uri().host().context("no host")?.parse()?;
    let (mut head, body) = request.into_parts();
    head.headers.insert("host", host);
    Ok(sender.send_request(Request::from_parts(head, body)).await?)
}

async fn trailers_and_cookies(proxy: SocketAddr) -> Result<()> {
    let request = Request::post("http://rpc.test/stream/trailers").header("te", "trailers").body(Body::from("abc"))?;
    let response = call(proxy, true, request).await?;
    ensure!(
        response.headers()["x-version"] == "HTTP/2.0" && response.headers()["x-seen-te"] == "trailers",
        "{response:?}"
    );
    let body = response.into_body().collect().await?;
    ensure!(body.trailers().is_some_and(|trailers| trailers["x-checksum"] == "42") && body.to_bytes() == "abc");

    let request = Request::get("http://eu.site.test./a").header("cookie", "a=1").header("cookie", "b=2");
    let response = call(proxy, true, request.body(Body::empty())?).await?;
    let seen =
        ["x-country", "x-version", "x-target", "x-seen-host", "x-seen-cookie"].map(|name| &response.headers()[name]);
    ensure!(seen == ["DE", "HTTP/1.1", "/a", "eu.site.test", "a=1; b=2"], "{seen:?}");
    Ok(())
}

async fn pipelined_requests(proxy: SocketAddr) -> Result<()> {
    let mut connection = Connection::open(proxy).await?;
    connection.write(&[get("/1", "host: eu.site.test"), get("/2", "host: open.site.test")].concat()).await?;
    for expected in [["/1", "DE"], ["/2", "BE"]] {
        let reply = connection.reply().await?;
        ensure!([reply.field("target"), reply.field("country")] == expected, "{reply:?}");
    }
    Ok(())
}

/// Otherwise the rest of the body could be served as a request that a gateway in front has never checked.
async fn bad_chunk_ends_the_connection(proxy: SocketAddr) -> Result<()> {
    let mut connection = Connection::open(proxy).await?;
    connection.write("POST /upload HTTP/1.1\nhost: shop.test\ntransfer-encoding: chunked\n\nx\n").await?;
    ensure!(connection.reply().await?.status == 400);
    let next = async {
        connection.write(&get("/", "host: shop.test")).await?;
        connection.reply().await
    };
    next.await.map_or(Ok(()), |reply| anyhow::bail!("a second request was served: {reply:?}"))
}

/// The edge neither loses bytes that arrive with a handshake, nor sends a handshake to an HTTP/2 backend.
async fn websocket_edge_cases(edge: SocketAddr) -> Result<()> {
    let handshake = |host: &str| get("/stream", &format!("host: {host}\nconnection: upgrade\nupgrade: websocket"));
    let mut connection = Connection::open(edge).await?;
    connection.write(&(handshake("shop.test") + "early")).await?;
    ensure!(connection.reply().await?.status == 101);
    let mut echoed = [0; 5];
    tokio::time::timeout(TIMEOUT, connection.0.read_exact(&mut echoed)).await??;
    ensure!(&echoed == b"early" && super::send(edge, &handshake("rpc.test")).await?.status == 403);
    Ok(())
}

/// The backend's echo of a first part arrives before the request ends. Then 8 MiB, which is more than any buffer or
/// flow-control window, pass in both directions at once.
async fn full_duplex(proxy: SocketAddr, http2: bool, host: &str) -> Result<()> {
    const PARTS: usize = 128;
    let (sender, parts) = mpsc::channel::<Result<Bytes, Infallible>>(1);
    sender.send(Ok(Bytes::from("x"))).await?;
    let request =
        Request::post(format!("http://{host}/stream/echo")).body(Body::from_stream(ReceiverStream::new(parts)))?;
    let mut response = call(proxy, http2, request).await?.into_body();
    let first = response.frame().await.context("no echo")??;
    ensure!(first.data_ref().is_some_and(|data| data == "x"), "{first:?}");
    let part = |n: usize| Bytes::from(vec![n as u8; 64 * 1024]);
    let upload = async move {
        for n in 0..PARTS {
            sender.send(Ok(part(n))).await?;
        }
        anyhow::Ok(())
    };
    let (uploaded, echoed) = tokio::join!(upload, response.collect());
    uploaded?;
    ensure!(echoed?.to_bytes() == (0..PARTS).map(part).collect::<Vec<_>>().concat(), "the echo differs");
    Ok(())
}
