//! Neither proxy harms healthy traffic because of other requests, idle connections, slow clients or a bad listener.

use super::{Connection, Proxies, get, send};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::net::SocketAddr;
use std::time::Duration;
use tidegate_e2e::testbed::TIMEOUT;
use tokio::time::sleep;

const EU: &str = "host: shop.test\nx-class: eu";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_and_slow_requests_do_not_harm_good_ones() -> Result<()> {
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max.min(65_536), files_max)?;
    let Some(proxies) = Proxies::start().await? else { return Ok(()) };
    let others = async {
        for (name, proxy) in proxies.both() {
            client_cannot_ask_for_retries(&proxies, name, proxy).await.context(name)?;
            idle_backend_connection_is_not_reused(proxy).await.context(name)?;
            open_websockets_leave_room_for_requests(proxy).await.context(name)?;
            streams_cut_by_the_route_timeout_eject_no_host(proxy).await.context(name)?;
        }
        // These errors can make the server move traffic, so they come after the checks of where traffic goes.
        for (name, proxy) in proxies.both() {
            failing_url_leaves_the_class_served(proxy).await.context(name)?;
        }
        Ok(())
    };
    let slow = proxies.both().map(|(name, proxy)| async move { slow_headers_get_408(proxy).await.context(name) });
    tokio::try_join!(others, try_join_all(slow)).map(drop)
}

async fn client_cannot_ask_for_retries(proxies: &Proxies, name: &str, proxy: SocketAddr) -> Result<()> {
    let target = format!("/status/409?{name}");
    let asks = "x-envoy-retry-on: retriable-4xx\nx-envoy-max-retries: 20\ncontent-length: 0";
    let reply = send(proxy, &format!("POST {target} HTTP/1.1\n{EU}\n{asks}\n\n")).await?;
    ensure!((reply.status, proxies.germany.hits(&target)) == (409, 1), "{} attempts", proxies.germany.hits(&target));
    Ok(())
}

/// Common servers close a connection after two to five seconds, and a POST that races with that close fails.
async fn idle_backend_connection_is_not_reused(proxy: SocketAddr) -> Result<()> {
    let request = get("/", "host: eu.site.test");
    let first = send(proxy, &request).await?.field("connection");
    sleep(Duration::from_secs(2)).await;
    ensure!(send(proxy, &request).await?.field("connection") != first, "the connection was still in use");
    Ok(())
}

/// Also shows that no handshake is lost, however quickly the backend responds.
async fn open_websockets_leave_room_for_requests(proxy: SocketAddr) -> Result<()> {
    let mut sockets = Vec::new();
    for _ in 0..1_700 / 20 {
        sockets.extend(try_join_all((0..20).map(|_| Connection::websocket(proxy, "eu"))).await?);
    }
    for reply in try_join_all((0..20).map(|_| async { send(proxy, &get("/", EU)).await })).await? {
        ensure!(reply.status == 200, "{reply:?}");
    }
    Ok(())
}

/// Belgium serves the class `open`. If its host were ejected, the next request would spill to Germany.
async fn streams_cut_by_the_route_timeout_eject_no_host(proxy: SocketAddr) -> Result<()> {
    let headers = "host: shop.test\nx-class: open";
    let mut streams = Vec::new();
    while streams.len() < 8 {
        let mut connection = Connection::open(proxy).await?;
        let reply = connection.send(&get("/slow/events", headers)).await?;
        ensure!(reply.status == 200, "{reply:?}");
        streams.push(connection);
    }
    for mut stream in streams {
        // The proxy may end the stream with a reset.
        let _ = tokio::time::timeout(TIMEOUT, tokio::io::copy(&mut stream.0, &mut tokio::io::sink())).await?;
    }
    let reply = send(proxy, &get("/", headers)).await?;
    ensure!(reply.field("country") == "BE", "{reply:?}");
    Ok(())
}

async fn failing_url_leaves_the_class_served(proxy: SocketAddr) -> Result<()> {
    for (target, status) in [("/status/500", 500), ("/status/503", 503), ("/slow", 504), ("/once", 504)] {
        for class in ["eu", "open"] {
            let headers = format!("host: shop.test\nx-class: {class}");
            for reply in try_join_all((0..3).map(|_| async { send(proxy, &get(target, &headers)).await })).await? {
                ensure!(reply.status == status, "{target} of {class}: {reply:?}");
            }
            let good = send(proxy, &get("/", &headers)).await?;
            ensure!(good.status == 200, "after {target} of {class}: {good:?}");
        }
    }
    Ok(())
}

async fn slow_headers_get_408(proxy: SocketAddr) -> Result<()> {
    let mut connection = Connection::open(proxy).await?;
    connection.write("GET / HTTP/1.1\n").await?;
    // The limit of 10 s counts from the first byte, so a proxy that only limits pauses would wait another 10 s.
    for _ in 0..8 {
        sleep(Duration::from_secs(1)).await;
        connection.write("a: b\n").await?;
    }
    let reply = tokio::time::timeout(Duration::from_secs(8), connection.reply()).await??;
    ensure!(reply.status == 408, "{reply:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "waits for 65 s"]
async fn quiet_websocket_and_upload_stay_open() -> Result<()> {
    let Some(proxies) = Proxies::start().await? else { return Ok(()) };
    let quiet = |proxy: SocketAddr| async move {
        let ((mut socket, _), mut upload) = (Connection::websocket(proxy, "eu").await?, Connection::open(proxy).await?);
        upload.write(&format!("POST /stream/upload HTTP/1.1\n{EU}\ncontent-length: 2\n\na")).await?;
        sleep(Duration::from_secs(65)).await;
        upload.write("b").await?;
        ensure!(upload.reply().await?.field("length") == "2");
        socket.ping().await
    };
    try_join_all(proxies.both().map(|(name, proxy)| async move { quiet(proxy).await.context(name) })).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listener_on_a_taken_port_is_rolled_back_by_either_canary() -> Result<()> {
    let Some(proxies) = Proxies::start().await? else { return Ok(()) };
    let occupant = tokio::net::TcpListener::bind((tidegate_e2e::testbed::LISTEN_IP, 0)).await?;
    let (own, taken) = (proxies.testbed.at.listener, occupant.local_addr()?);
    let listener = |name: &str, at: SocketAddr| {
        format!("{{ name: {name}, address: {}, port: {} }}\n  domains: [rpc", at.ip(), at.port())
    };
    let edits =
        [(listener("public", own), listener("second", taken)), (listener("second", taken), listener("third", taken))];
    for (canary, (from, to)) in ["edge-1", "envoy-1"].into_iter().zip(edits) {
        let error = proxies.apply("service.yaml", (&from, &to), &["--edge", canary]).err().context("it was applied")?;
        ensure!(error.to_string().contains("Address already in use"), "{canary}: {error}");
        proxies.testbed.await_acks(2).await?;
    }
    for (name, proxy) in proxies.both() {
        let reply = send(proxy, &get("/", "host: rpc.test")).await?;
        ensure!(reply.field("version") == "HTTP/2.0", "{name}: {reply:?}");
    }
    Ok(())
}
