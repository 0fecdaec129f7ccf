//! The row `p99`: the latency of HTTP/1.1 requests through the edge and nginx, at half of the slower one's top rate.
//!
//! h2load finds the top rates, but does not pace the requests. With `--rps`, each connection has a timer of at least
//! 10 ms that starts when it connects (`connection_made` and `rps_cb` in nghttp2's `src/h2load.cc`), so all of them
//! send in one burst. It also leaves out the time that a request waits for a busy connection.
//!
//! Here, the connections take turns at even intervals. Each has a thread, because Tokio's timers round up to a
//! millisecond. The clients and the backend share the machine with the proxy, and their delays count on both sides of
//! the ratio.
//!
//! The row measures a worker that is close to saturation. Paced requests share no wake-ups, so each costs more than at
//! the top rate. With a similar client and an nginx backend on an EPYC, `/proc/PID/schedstat` shows 49 µs per request
//! for the edge and 41 µs for nginx. At 16,000 requests/s, that keeps the edge's worker 78% busy and nginx's 66%, so
//! the edge needs longer to catch up after a pause. Its p99 was 0.9 to 5 ms and nginx's 0.3 to 1.8 ms. At 8,000
//! requests/s, both were usually between 0.2 and 0.3 ms.
//!
//! The edge also closes unused backend connections during nginx's rounds, while nginx keeps its own. The gap remains in
//! rounds that follow without a pause.

use super::proxies::{Proxy, Setup};
use super::{REQUEST, ROUND_SECONDS, Samples, compare, interleaved, load, main_row, warm_proxies};
use crate::bench::row;
use crate::bench::testbed::{BODY, median_row};
use crate::schema::BenchRow;
use anyhow::{Context, Result, bail};
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use tokio::task::{JoinSet, spawn_blocking};

const COMPARED: [&str; 2] = ["edge", "nginx"];
const CONNECTIONS: u32 = 64;
const TOP_RATE_ROUNDS: u32 = 3;
/// Time for all threads to start before the first request is due.
const START_DELAY: Duration = Duration::from_millis(100);
const READ_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn p99(setup: &Setup, rounds: u32) -> Result<Vec<BenchRow>> {
    let proxies = warm_proxies(setup, &COMPARED).await?;
    let rate = lowest_top_rate(setup, &proxies).await? / 2.0;
    let mut samples: Samples = vec![Vec::new(); proxies.len()];
    for i in interleaved(proxies.len(), rounds) {
        let latencies = paced_round(proxies[i].address, rate).await.context(COMPARED[i])?;
        let round = row(String::new(), latencies, "µs", None);
        samples[i].push(round.p99.context("too few requests for a percentile")?);
    }
    let mut rows = vec![main_row("p99", &samples[0], COMPARED[1], &samples[1])];
    rows.extend(compare("p99", &COMPARED, &samples, "µs"));
    rows.push(row("p99.rate".to_owned(), vec![rate], "requests/s", None));
    Ok(rows)
}

/// The median requests per second of the slowest proxy under full load.
async fn lowest_top_rate(setup: &Setup, proxies: &[Proxy]) -> Result<f64> {
    let mut rates: Samples = vec![Vec::new(); proxies.len()];
    for i in interleaved(proxies.len(), TOP_RATE_ROUNDS) {
        let requests = load(setup, &proxies[i], ROUND_SECONDS).await?;
        rates[i].push(requests as f64 / f64::from(ROUND_SECONDS));
    }
    let medians = rates.iter().map(|rates| median_row(String::new(), rates, "").value);
    medians.min_by(f64::total_cmp).context("no proxy was measured")
}

/// Sends `rate` requests per second, and returns their latencies in microseconds. Fails if any request does.
async fn paced_round(proxy: SocketAddr, rate: f64) -> Result<Vec<f64>> {
    let connect_all = move || (0..CONNECTIONS).map(|_| connect(proxy)).collect::<Result<Vec<_>>>();
    let sockets = spawn_blocking(connect_all).await??;
    let interval = Duration::from_secs_f64(1.0 / rate);
    let requests = (rate * f64::from(ROUND_SECONDS)) as u32;
    let start = Instant::now() + START_DELAY;
    let mut clients = JoinSet::new();
    for (first, mut socket) in (0..CONNECTIONS).zip(sockets) {
        let turns = (first..requests).step_by(CONNECTIONS as usize);
        let schedule = turns.map(move |turn| start + interval * turn);
        clients.spawn_blocking(move || {
            let latencies = schedule.map(|due| timed_request(&mut socket, due));
            latencies.collect::<Result<Vec<Duration>>>()
        });
    }
    let mut microseconds = Vec::new();
    for latencies in clients.join_all().await {
        microseconds.extend(latencies?.iter().map(|latency| latency.as_secs_f64() * 1e6));
    }
    Ok(microseconds)
}

/// Opens a connection and uses it once, so that no timed request waits for the proxy to accept it.
fn connect(proxy: SocketAddr) -> Result<TcpStream> {
    let mut socket = TcpStream::connect(proxy)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(READ_TIMEOUT))?;
    request(&mut socket)?;
    Ok(socket)
}

/// Sends a request when it is due. One that is already late is timed from then, so that a proxy's stall counts for
/// every request that it holds up.
#[allow(clippy::disallowed_methods, reason = "the sleep paces the load, and waits for no condition")]
fn timed_request(socket: &mut TcpStream, due: Instant) -> Result<Duration> {
    let mut started = due;
    if let Some(wait) = due.checked_duration_since(Instant::now()) {
        std::thread::sleep(wait);
        started = Instant::now();
    }
    request(socket)?;
    Ok(started.elapsed())
}

fn request(socket: &mut TcpStream) -> Result<()> {
    socket.write_all(REQUEST)?;
    let mut response = Vec::new();
    let mut buffer = [0; 4096];
    while !response.ends_with(&BODY) {
        match socket.read(&mut buffer) {
            Ok(length @ 1..) => response.extend_from_slice(&buffer[..length]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            end => bail!("the backend's response did not arrive ({end:?}): {}", String::from_utf8_lossy(&response)),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Shutdown, TcpListener};

    /// Times a request to a server that has already sent `response`.
    fn time(response: &[u8], due: Instant) -> Result<Duration> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        server.write_all(response).unwrap();
        server.shutdown(Shutdown::Write).unwrap();
        timed_request(&mut client, due)
    }

    #[test]
    fn a_late_request_is_timed_from_when_it_was_due() {
        let delay = Duration::from_secs(5);
        assert!(time(&BODY, Instant::now() - delay).unwrap() >= delay);
    }

    #[test]
    fn the_wait_for_a_turn_is_not_latency() {
        let due = Instant::now() + Duration::from_millis(50);
        let latency = time(&BODY, due).unwrap();
        assert!(due + latency <= Instant::now());
    }

    #[test]
    fn an_error_from_the_proxy_has_no_latency() {
        let error = time(b"HTTP/1.1 503 Service Unavailable\r\n\r\n", Instant::now()).unwrap_err();
        assert!(error.to_string().contains("503"), "{error}");
    }
}
