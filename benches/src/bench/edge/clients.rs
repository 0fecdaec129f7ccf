//! Measures the limits for one client: whether they protect the others, and what their table costs.
//!
//! Only `edge-proxy` is measured, because Envoy cannot limit a client's connections.

use super::proxies::{Setup, client, get};
use crate::bench::row;
use crate::bench::testbed::{BODY, TIMEOUT, memory_mib};
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use reqwest::StatusCode;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

const NOISY_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 3, 0, 1));
const FLOOD_CONNECTIONS: usize = 32;
/// More than the 20,000 connections that the edge accepts from all clients together.
const IDLE_ATTEMPTS: usize = 21_000;
/// How long the flood goes on once the idle connections are open.
const HOLD_TIME: Duration = Duration::from_secs(10);
const QUIET_CLIENTS: u8 = 16;
const QUIET_PAUSE: Duration = Duration::from_millis(50);

const FEW_ADDRESSES: u32 = 10_000;
const MANY_ADDRESSES: u32 = 1_000_000;
const HOP_CONNECTIONS: usize = 32;
const MANY_ADDRESSES_TIMEOUT: Duration = Duration::from_secs(900);

/// Counts the failed requests of quiet clients while another client floods the edge and holds idle connections.
pub(super) async fn noisy_client(setup: &Setup) -> Result<Vec<BenchRow>> {
    let proxy = setup.proxy("edge").await?;
    let url = setup.url(proxy.address);
    let stop = AtomicBool::new(false);
    let quiet = try_join_all((1..=QUIET_CLIENTS).map(|number| quiet_client(number, &url, &stop)));
    let floods = try_join_all((0..FLOOD_CONNECTIONS).map(|_| flood(&url, &stop)));
    let idle = async {
        // The flood gets its connections first. Otherwise the limit on connections would hide the one on requests.
        sleep(Duration::from_secs(1)).await;
        let opened = timeout(TIMEOUT, idle_connections(proxy.address)).await;
        let mut held = opened.context("the idle connections did not open in time")??;
        sleep(HOLD_TIME).await;
        held.retain(is_open);
        stop.store(true, Ordering::Relaxed);
        anyhow::Ok(held.len())
    };
    let (quiet, refusals, held) = tokio::try_join!(quiet, floods, idle)?;
    let refused: usize = refusals.iter().sum();
    ensure!(refused > 0, "the flood never reached its limit");
    let results: Vec<_> = quiet.into_iter().flatten().collect();
    let errors: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    errors.iter().take(3).for_each(|error| eprintln!("noisy-client: {error:?}"));
    Ok(vec![
        row("noisy-client".to_owned(), vec![errors.len() as f64], "requests", None).with_samples(results.len()),
        row("noisy-client.refused".to_owned(), vec![refused as f64], "requests", None),
        row("noisy-client.held".to_owned(), vec![held as f64], "connections", None),
    ])
}

/// Opens a new connection for each request, because one that is already open would not notice a full edge.
async fn quiet_client(number: u8, url: &str, stop: &AtomicBool) -> Result<Vec<reqwest::Result<()>>> {
    let client = client().local_address(IpAddr::from([127, 4, 0, number])).pool_max_idle_per_host(0).build()?;
    let mut results = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        results.push(get(&client, url).await);
        sleep(QUIET_PAUSE).await;
    }
    Ok(results)
}

/// Sends one request after another, and returns how many got a 429.
async fn flood(url: &str, stop: &AtomicBool) -> Result<usize> {
    let client = client().local_address(NOISY_ADDRESS).build()?;
    let mut refused = 0;
    while !stop.load(Ordering::Relaxed) {
        if let Ok(response) = client.get(url).header("x-class", "eu").send().await {
            refused += usize::from(response.status() == StatusCode::TOO_MANY_REQUESTS);
            // The connection is reused only after its body has been read.
            let _ = response.bytes().await;
        }
    }
    Ok(refused)
}

/// Opens connections that send nothing, and keeps those that the edge leaves open.
async fn idle_connections(proxy: SocketAddr) -> Result<Vec<TcpStream>> {
    let mut held = Vec::new();
    for attempt in 0..IDLE_ATTEMPTS {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(NOISY_ADDRESS, 0))?;
        held.extend(socket.connect(proxy).await.ok());
        if attempt.is_multiple_of(1_000) {
            held.retain(is_open);
        }
    }
    Ok(held)
}

pub(super) fn is_open(socket: &TcpStream) -> bool {
    socket.try_read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// The growth of the edge's resident memory from few client addresses to many. A trusted hop names them.
pub(super) async fn many_clients(setup: &Setup) -> Result<Vec<BenchRow>> {
    let proxy = setup.proxy("edge").await?;
    send_for_clients(proxy.address, 0..FEW_ADDRESSES).await?;
    let before = memory_mib(&proxy.process, "VmRSS")?;
    send_for_clients(proxy.address, FEW_ADDRESSES..MANY_ADDRESSES).await?;
    let after = memory_mib(&proxy.process, "VmRSS")?;
    ensure!(limits_a_new_client(proxy.address).await?, "the edge no longer limits a new client");
    Ok(vec![
        row("many-clients".to_owned(), vec![after - before], "MiB", None),
        row("many-clients.memory".to_owned(), vec![after], "MiB", None),
    ])
}

/// The address appears only in a header.
fn client_address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + number)
}

/// Sends one request for each client, and fails unless all are served.
async fn send_for_clients(proxy: SocketAddr, numbers: Range<u32>) -> Result<()> {
    let share = |connection| numbers.clone().skip(connection).step_by(HOP_CONNECTIONS);
    let hops = try_join_all((0..HOP_CONNECTIONS).map(|connection| hop(proxy, share(connection))));
    timeout(MANY_ADDRESSES_TIMEOUT, hops).await.context("the requests were not answered in time")??;
    Ok(())
}

async fn hop(proxy: SocketAddr, numbers: impl Iterator<Item = u32>) -> Result<()> {
    let mut socket = TcpStream::connect(proxy).await?;
    socket.set_nodelay(true)?;
    let mut response = Vec::with_capacity(2 * BODY.len());
    for address in numbers.map(client_address) {
        let request = format!("GET / HTTP/1.1\r\nhost: localhost\r\nx-class: eu\r\nx-forwarded-for: {address}\r\n\r\n");
        socket.write_all(request.as_bytes()).await?;
        response.clear();
        while !response.ends_with(&BODY) {
            let read = socket.read_buf(&mut response).await?;
            let is_served = read > 0 && response.starts_with(b"HTTP/1.1 200");
            ensure!(is_served, "{address} was not served: {}", String::from_utf8_lossy(&response));
        }
    }
    Ok(())
}

/// A table that stopped recording clients would not grow either.
async fn limits_a_new_client(proxy: SocketAddr) -> Result<bool> {
    let client = client().build()?;
    let address = client_address(MANY_ADDRESSES).to_string();
    for _ in 0..1_000 {
        let request = client.get(format!("http://localhost:{}/", proxy.port())).header("x-class", "eu");
        if request.header("x-forwarded-for", &address).send().await?.status() == StatusCode::TOO_MANY_REQUESTS {
            return Ok(true);
        }
    }
    Ok(false)
}
