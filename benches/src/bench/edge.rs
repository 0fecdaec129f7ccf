//! `bench edge`: the CPU, latency and memory of `edge-proxy` beside Envoy, nginx and haproxy, its changes under load,
//! and its limits for one client.
//!
//! Each proxy has one worker and no access log, selects a class by header, and balances 64 concurrent requests over
//! four endpoints that return 1 KiB.
//!
//! By `perf`, `edge-proxy` and nginx spend the same time in the kernel on an HTTP/1 request, which is 60% of nginx's
//! total. By Callgrind, a request of `limits` takes about 54,000 instructions outside it. Nearly half are in Pingora's
//! sessions: 7,200 to read the request, 12,700 to read the response and 5,100 to write it. The access log takes 4,600,
//! and routing with the rate limit 4,000. No function of the edge takes 3% of the time by itself.
//!
//! In `tls`, both proxies spend 57% of their time in the kernel. OpenSSL takes 16% of nginx's, and functions of rustls and
//! ring 5% of the edge's. So TLS has little left to give: the target needs a quarter less time outside the kernel.
//!
//! h2spec 2.2.1 is not part of the command. Of its 145 HTTP/2 conformance tests, `edge-proxy` passes 144, with and
//! without TLS. It answers an invalid preface in HTTP/1.1 before it closes. Envoy 1.40 passes 134 and 133 on the same
//! busy machine.
//!
//! Rounds last 2 s. In `limits`, the rate limit is never reached, and the JSON access log is buffered. No request failed
//! during ten weight changes a second, five certificate rotations, or five restarts with `--reuse-port`.

mod changes;
mod clients;
mod latency;
mod proxies;
mod tokens;

use super::testbed::{BODY, median_row, memory_mib, ratio_row};
use super::{BenchOptions, BenchRunner};
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt};
use proxies::{ACCESS_LOG, Feature, PROXIES, Protocol, Proxy, Setup};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidegate_harness::process::output;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The sections that can be run alone.
pub(super) const PARTS: [&str; 12] = [
    "http1",
    "tls",
    "grpc",
    "limits",
    "jwt",
    "p99",
    "idle-10000",
    "noisy-client",
    "many-clients",
    "reweights",
    "rotation",
    "restart",
];
const IDLE_CONNECTIONS: usize = 10_000;
const ROUND_SECONDS: u32 = 2;
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: localhost\r\nx-class: eu\r\n\r\n";

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    // When a listener closes, its queued connections move to the other listener on the same port.
    runner.isolate(options, "echo 1 > /proc/sys/net/ipv4/tcp_migrate_req")?;
    let mut rows = Vec::new();
    for part in PARTS.into_iter().filter(|part| options.includes(part)) {
        runner.timeline.always(&format!("measuring {part}"));
        let protocol = match part {
            "tls" | "rotation" => Protocol::Tls,
            "grpc" => Protocol::Grpc,
            _ => Protocol::Http1,
        };
        let feature = match part {
            "limits" => Some(Feature::Limits),
            "jwt" => Some(Feature::Jwt),
            "noisy-client" => Some(Feature::NoisyClient),
            "many-clients" => Some(Feature::ManyClients),
            _ => None,
        };
        let setup = Setup::start(runner, part, protocol, feature).await.context(part)?;
        let measured = match part {
            "p99" => latency::p99(&setup, options.runs()).await,
            "reweights" => changes::reweights(&setup).await,
            "rotation" => changes::rotation(&setup).await,
            "restart" => changes::restart(&setup).await,
            "idle-10000" => idle_memory(&setup).await.map(|samples| compare(part, &PROXIES, &samples, "MiB")),
            "noisy-client" => clients::noisy_client(&setup).await,
            "many-clients" => clients::many_clients(&setup).await,
            _ => cpu_rows(&setup, part, options.runs()).await,
        };
        rows.extend(measured.context(part)?);
    }
    Ok(rows)
}

/// The samples of each compared proxy. The edge is the first.
type Samples = Vec<Vec<f64>>;

fn compare(part: &str, names: &[&str], samples: &[Vec<f64>], unit: &str) -> Vec<BenchRow> {
    let peers = names.iter().zip(samples).skip(1).map(|(peer, theirs)| ratio_row(part, &samples[0], peer, theirs));
    [median_row(format!("{part}.edge"), &samples[0], unit)].into_iter().chain(peers).collect()
}

/// The row that is named like its section: the ratio to the main peer.
fn main_row(part: &str, ours: &[f64], peer: &str, theirs: &[f64]) -> BenchRow {
    BenchRow { id: part.to_owned(), ..ratio_row(part, ours, peer, theirs) }
}

/// The rows of a section that measures CPU.
async fn cpu_rows(setup: &Setup, part: &str, rounds: u32) -> Result<Vec<BenchRow>> {
    let names: &[&str] = match part {
        "limits" => &["edge", "nginx"],
        "jwt" => &["edge", "envoy"],
        _ => &PROXIES,
    };
    let main_peer = if part == "jwt" { "envoy" } else { "nginx" };
    let samples = cpu_per_request(setup, names, rounds).await?;
    if part == "limits" {
        let log = std::fs::metadata(setup.testbed.paths.file(ACCESS_LOG)).context("the edge has no access log")?;
        ensure!(log.len() > 0, "the edge wrote nothing to its access log");
    }
    let peer = names.iter().position(|name| *name == main_peer).context("the main peer was not measured")?;
    let mut rows = vec![main_row(part, &samples[0], main_peer, &samples[peer])];
    rows.extend(compare(part, names, &samples, "µs"));
    Ok(rows)
}

async fn warm_proxies(setup: &Setup, names: &[&str]) -> Result<Vec<Proxy>> {
    let mut proxies = Vec::new();
    for name in names {
        let proxy = setup.proxy(name).await?;
        load(setup, &proxy, 1).await.context("warm-up")?;
        proxies.push(proxy);
    }
    Ok(proxies)
}

/// The indices of the proxies in the order of their measurements. Each round starts with another proxy.
fn interleaved(proxies: usize, rounds: u32) -> Vec<usize> {
    (0..rounds as usize).flat_map(|round| (0..proxies).map(move |i| (i + round) % proxies)).collect()
}

async fn cpu_per_request(setup: &Setup, names: &[&str], rounds: u32) -> Result<Samples> {
    let proxies = warm_proxies(setup, names).await?;
    let mut samples: Samples = vec![Vec::new(); names.len()];
    for i in interleaved(names.len(), rounds) {
        let before = proxies[i].process.cpu_seconds()?;
        let requests = load(setup, &proxies[i], ROUND_SECONDS).await?;
        samples[i].push((proxies[i].process.cpu_seconds()? - before) * 1e6 / requests as f64);
    }
    Ok(samples)
}

/// Keeps 64 requests in flight with h2load, and returns how many were answered. Fails if any request does.
async fn load(setup: &Setup, proxy: &Proxy, seconds: u32) -> Result<u64> {
    let mut h2load = tokio::process::Command::new("h2load");
    h2load.args([&setup.url(proxy.address), "-H", "x-class: eu", "-D", &seconds.to_string()]);
    if let Some(authorization) = &setup.authorization {
        h2load.args(["-H", &format!("authorization: {authorization}")]);
    }
    if setup.protocol == Protocol::Grpc {
        h2load.args(["-c8", "-m8", "-H", "content-type: application/grpc", "-H", "te: trailers", "-d"]);
        // An empty message.
        h2load.arg(setup.testbed.write("request.grpc", [0; 5])?);
    } else {
        h2load.args(["--h1", "-c64", "--tls13-ciphers=TLS_AES_128_GCM_SHA256"]);
    }
    let before = setup.testbed.answered.load(Ordering::Relaxed);
    let printed = output(&mut h2load).await?;
    // A proxy's own gRPC error has the status 200, so h2load alone would count it as a success.
    let answered = setup.testbed.answered.load(Ordering::Relaxed) - before;
    let succeeded = succeeded(&printed).filter(|count| (1..=answered).contains(count));
    succeeded.with_context(|| format!("requests through {} failed:\n{printed}", proxy.process.spec.name))
}

/// The number of successful requests in h2load's output, or `None` if any failed.
fn succeeded(printed: &str) -> Option<u64> {
    let (before, _) = printed.split_once(" succeeded, 0 failed, 0 errored")?;
    before.rsplit(' ').next()?.parse().ok()
}

/// The resident memory of each proxy, newly started, with idle connections that have each served one request.
async fn idle_memory(setup: &Setup) -> Result<Samples> {
    let mut samples: Samples = vec![Vec::new(); PROXIES.len()];
    for (name, samples) in PROXIES.into_iter().zip(&mut samples) {
        let proxy = setup.proxy(name).await?;
        let opening = futures::stream::iter(0..IDLE_CONNECTIONS).map(|_| served_connection(&proxy));
        let connections: Vec<TcpStream> = opening.buffer_unordered(16).try_collect().await.context(name)?;
        // Allocators return freed memory after a delay.
        tokio::time::sleep(Duration::from_secs(3)).await;
        samples.push(memory_mib(&proxy.process, "VmRSS")?);
        ensure!(connections.iter().all(clients::is_open), "{name} closed idle connections");
    }
    Ok(samples)
}

async fn served_connection(proxy: &Proxy) -> Result<TcpStream> {
    let (mut socket, mut response) = (TcpStream::connect(proxy.address).await?, Vec::new());
    socket.write_all(REQUEST).await?;
    while !response.ends_with(&BODY) {
        let read = tokio::time::timeout(Duration::from_secs(30), socket.read_buf(&mut response)).await;
        ensure!(matches!(read, Ok(Ok(1..))), "incomplete response: {}", String::from_utf8_lossy(&response));
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_with_a_failed_request_has_no_result() {
        let printed = "requests: 90 total, 154 started, 90 done, 90 succeeded, 0 failed, 0 errored, 0 timeout\n";
        assert_eq!(succeeded(printed), Some(90));
        assert_eq!(succeeded(&printed.replace("0 failed", "10 failed")), None);
    }

    #[test]
    fn each_round_starts_with_another_proxy() {
        assert_eq!(interleaved(3, 2), [0, 1, 2, 1, 2, 0]);
    }

    #[test]
    fn ratios_are_taken_within_each_round() {
        let (edge, peer) = (vec![1.0, 4.0, 9.0], vec![2.0, 16.0, 12.0]);
        let rows = compare("http1", &PROXIES, &[edge, peer.clone(), peer.clone(), peer], "µs");
        assert_eq!((rows[1].id.as_str(), rows[1].value, rows[1].peer_value), ("http1.of_envoy", 0.5, Some(12.0)));
    }
}
