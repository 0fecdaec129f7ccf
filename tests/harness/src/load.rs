//! Open-loop load generator with fixed arrival times and one client per proxy.
//!
//! It never slows down for late responses, because a closed loop would hide an outage. It never retries, because the
//! proxy's retries are what is measured.

use crate::backend::{CLASS_HEADER, ENDPOINT_HEADER, ID_HEADER, PROXY_HEADER};
use crate::clock::now_ns;
use crate::grpc;
use crate::raw::{LineWriter, LoadLine, RequestOutcome, SentRequest};
use crate::schedule::{ClassShare, Schedule, ScheduledRequest};
use crate::tls::{Certificates, Stream};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Method, Request};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::TlsConnector;

/// A request without a response by this time has failed.
const DEADLINE: Duration = Duration::from_secs(5);
/// Requests that the generator itself is this late in sending are skipped and recorded as such.
pub(crate) const STALL: Duration = Duration::from_millis(500);

/// Configuration of the generator, passed as a JSON file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoadSpec {
    pub proxies: Vec<LoadTarget>,
    /// Raw output file.
    pub raw: PathBuf,
}

/// A proxy and the load sent through it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoadTarget {
    /// `envoy`, `edge`, `edge-us`, `anchor`.
    pub name: String,
    pub address: SocketAddr,
    /// `Host` to send.
    pub host: String,
    /// Requests per second.
    pub rate: u64,
    pub parts: Vec<ClassShare>,
    /// Class of the long-lived stream. If empty, no stream is opened.
    pub stream_class: String,
    /// Use HTTPS, and verify the proxy's certificate for `host`.
    pub tls: Option<Certificates>,
    /// Make every request a gRPC call.
    pub grpc: bool,
}

type Http = Client<Connector, Full<Bytes>>;

/// Connects to one proxy, whatever the request's host is.
#[derive(Clone)]
struct Connector {
    address: SocketAddr,
    tls: Option<TlsConnector>,
}

impl tower::Service<http::Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = anyhow::Error;
    type Future = BoxFuture<'static, anyhow::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<anyhow::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: http::Uri) -> Self::Future {
        let Self { address, tls } = self.clone();
        Box::pin(async move {
            let socket = timeout(DEADLINE, TcpStream::connect(address)).await??;
            socket.set_nodelay(true)?;
            let host = uri.host().unwrap_or_default().to_owned();
            let stream: Box<dyn Stream> = match tls {
                Some(tls) => Box::new(timeout(DEADLINE, tls.connect(host.try_into()?, socket)).await??),
                None => Box::new(socket),
            };
            Ok(TokioIo::new(stream))
        })
    }
}

/// Sends load until standard input closes. Accepts `rate NAME|all N` commands on it.
pub(crate) async fn run(spec: LoadSpec) -> anyhow::Result<()> {
    let lines = Arc::new(LineWriter::append(&spec.raw)?);
    let mut rates = BTreeMap::new();
    let mut tasks = tokio::task::JoinSet::new();
    for (i, target) in spec.proxies.iter().enumerate() {
        let (rate_tx, rate_rx) = watch::channel(target.rate);
        rates.insert(target.name.clone(), rate_tx);
        // Stagger the proxies so that they do not burst together.
        let offset = Duration::from_micros(1_300 * i as u64);
        tasks.spawn(arrivals(client(target)?, target.clone(), offset, rate_rx, Arc::clone(&lines)));
        if !target.stream_class.is_empty() {
            tasks.spawn(long_stream(client(target)?, target.clone(), Arc::clone(&lines)));
        }
    }
    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(command)) = commands.next_line().await {
        let tokens: Vec<&str> = command.split_whitespace().collect();
        if let ["rate", target_name, n] = tokens[..]
            && let Ok(rate) = n.parse::<u64>()
        {
            for (name, rate_tx) in rates.iter().filter(|(name, _)| target_name == "all" || target_name == name.as_str())
            {
                eprintln!("{name}: {rate} requests/s");
                rate_tx.send_replace(rate);
            }
        }
    }
    // Stop sending, but wait for requests in flight: late failures matter most.
    tasks.abort_all();
    let idle = || async { (Arc::strong_count(&lines) == 1).then_some(()) };
    let _ = crate::wait::until_some("the last responses", DEADLINE + Duration::from_millis(500), idle).await;
    Ok(())
}

fn client(target: &LoadTarget) -> anyhow::Result<Http> {
    let tls = target.tls.as_ref().map(Certificates::connector).transpose()?;
    Ok(Client::builder(TokioExecutor::new())
        .http2_only(target.grpc)
        .pool_idle_timeout(Duration::from_secs(20))
        .pool_timer(TokioTimer::new())
        .pool_max_idle_per_host(512)
        .build(Connector { address: target.address, tls }))
}

async fn arrivals(
    http: Http,
    target: LoadTarget,
    offset: Duration,
    mut rate: watch::Receiver<u64>,
    lines: Arc<LineWriter>,
) {
    let mut schedule = Schedule::new(target.parts.clone(), *rate.borrow_and_update());
    let target = Arc::new(target);
    let mut start = Instant::now() + offset;
    loop {
        if rate.has_changed().unwrap_or(false) {
            start = Instant::now();
            schedule.set_rate(*rate.borrow_and_update());
        }
        let due_at = start + Duration::from_nanos(schedule.next_after_ns());
        sleep_until(due_at).await;
        let late = Instant::now().saturating_duration_since(due_at);
        if late > STALL {
            let after = Instant::now().saturating_duration_since(start);
            let left_out = schedule.skip_to(u64::try_from(after.as_nanos()).unwrap_or(u64::MAX / 2));
            lines.write(&LoadLine::Stalled { proxy: target.name.clone(), t_ns: now_ns(), left_out });
            continue;
        }
        let due = schedule.take();
        let share = schedule.class(&due).clone();
        let t_sched_ns = now_ns().saturating_sub(u64::try_from(late.as_nanos()).unwrap_or(0));
        let (http, target, lines) = (http.clone(), Arc::clone(&target), Arc::clone(&lines));
        tokio::spawn(async move {
            let line = send_request(&http, &target, &due, &share, t_sched_ns).await;
            lines.write(&LoadLine::Request(line));
        });
    }
}

async fn send_request(
    http: &Http,
    target: &LoadTarget,
    due: &ScheduledRequest,
    share: &ClassShare,
    t_sched_ns: u64,
) -> SentRequest {
    // A proxy may get a second generator later in a run.
    let id = format!("{}-{}-{}", target.name, std::process::id(), due.number);
    let (method, path, body) = if target.grpc {
        (Method::POST, grpc::METHOD, grpc::frame(&id))
    } else if due.post {
        (Method::POST, "/", Bytes::from(format!("{{\"pay\":\"{id}\"}}")))
    } else {
        (Method::GET, if due.slow { "/slow" } else { "/" }, Bytes::new())
    };
    let mut sent = SentRequest {
        proxy: target.name.clone(),
        t_sched_ns,
        class: share.class.clone(),
        method: method.to_string(),
        id: id.clone(),
        slow: path == "/slow",
        tls: target.tls.is_some(),
        ..SentRequest::default()
    };
    let request = request(target, method, path, &share.class, &id, body);
    let exchange = async {
        let response = http.request(request).await.map_err(|e| format!("{e:?}"))?;
        let (head, body) = response.into_parts();
        let error = match body.collect().await {
            Ok(body) if target.grpc => grpc::error(body.trailers().unwrap_or(&head.headers)),
            whole => whole.err().map(|e| format!("body: {e}")),
        };
        Ok::<_, String>((head, error))
    };
    match timeout(DEADLINE, exchange).await {
        Err(_) => sent.error = "no answer in 5 s".to_owned(),
        Ok(Err(e)) => sent.error = e.chars().take(160).collect(),
        Ok(Ok((head, error))) => {
            sent.status = head.status.as_u16();
            sent.refusal = refusal(&head.headers);
            sent.endpoint = header_value(&head.headers, ENDPOINT_HEADER);
            sent.error = error.unwrap_or_default();
        }
    }
    sent.t_done_ns = now_ns();
    sent.outcome = classify(sent.status, &sent.error, &sent.refusal, share.refused);
    sent
}

fn request(
    target: &LoadTarget,
    method: Method,
    path: &str,
    class: &str,
    id: &str,
    body: Bytes,
) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    if let Ok(uri) = format!("http://{}{path}", target.host).parse() {
        *request.uri_mut() = uri;
    }
    let of_grpc = [("content-type", grpc::MEDIA_TYPE), ("te", "trailers")].into_iter().filter(|_| target.grpc);
    for (name, value) in
        [(CLASS_HEADER, class), (ID_HEADER, id), (PROXY_HEADER, &target.name)].into_iter().chain(of_grpc)
    {
        if let Ok(value) = http::HeaderValue::from_str(value) {
            request.headers_mut().insert(name, value);
        }
    }
    request
}

fn header_value(headers: &HeaderMap, name: &str) -> String {
    headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or("").to_owned()
}

/// The reason that a proxy gave for rejecting the request itself.
pub(crate) fn refusal(headers: &HeaderMap) -> String {
    let own = header_value(headers, "x-tidegate-refusal");
    if !own.is_empty() {
        return own;
    }
    // Envoy adds these headers when EDS drop_overloads drops a request.
    let names = ["x-envoy-drop-overload", "x-envoy-unconditional-drop-overload"];
    names.iter().find(|n| headers.contains_key(**n)).map_or_else(String::new, |n| (*n).to_owned())
}

/// Classifies a response. `refused` means that this proxy is expected to answer the class with 451.
pub(crate) fn classify(status: u16, error: &str, refusal: &str, refused: bool) -> RequestOutcome {
    match status {
        200..=299 if error.is_empty() => RequestOutcome::Ok,
        451 if refused => RequestOutcome::Refused451,
        503 if is_shed(refusal) => RequestOutcome::Shed,
        _ => RequestOutcome::Failed,
    }
}

/// A proxy rejects requests when capacity is short or when no region is available. Only the first counts as shedding.
fn is_shed(refusal: &str) -> bool {
    refusal.starts_with("x-envoy-") || refusal.contains("shed") || refusal.contains("overload")
}

/// Holds one long-lived stream open, reopening it a second after it ends.
async fn long_stream(http: Http, target: LoadTarget, lines: Arc<LineWriter>) {
    let mut number = 0_u64;
    loop {
        let t_start_ns = now_ns();
        let id = format!("{}-stream-{number}", target.name);
        number += 1;
        let request = request(&target, Method::GET, "/stream", &target.stream_class, &id, Bytes::new());
        let (mut bytes, mut endpoint) = (0_u64, String::new());
        let end = match timeout(DEADLINE, http.request(request)).await {
            Err(_) => "no answer in 5 s".to_owned(),
            Ok(Err(e)) => format!("{e}"),
            Ok(Ok(response)) if response.status() != 200 => format!("status {}", response.status().as_u16()),
            Ok(Ok(response)) => {
                endpoint = header_value(response.headers(), ENDPOINT_HEADER);
                let mut body = response.into_body();
                loop {
                    match timeout(DEADLINE, body.frame()).await {
                        Err(_) => break "silent for 5 s".to_owned(),
                        Ok(None) => break "closed".to_owned(),
                        Ok(Some(Err(e))) => break format!("{e}"),
                        Ok(Some(Ok(frame))) => bytes += frame.data_ref().map_or(0, |d| d.len() as u64),
                    }
                }
            }
        };
        let proxy = target.name.clone();
        lines.write(&LoadLine::Stream { proxy, t_start_ns, t_end_ns: now_ns(), bytes, endpoint, end });
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_responses_as_a_client_would() {
        use RequestOutcome::{Failed, Ok, Refused451, Shed};
        let cases: [(u16, &str, &str, bool, RequestOutcome); 11] = [
            (200, "", "", false, Ok),
            (200, "body: cut", "", false, Failed),
            (503, "", "", false, Failed),
            (503, "", "shed", false, Shed),
            (503, "", "no-place", false, Failed),
            (503, "", "x-envoy-drop-overload", false, Shed),
            (451, "", "jurisdiction", true, Refused451),
            (451, "", "jurisdiction", false, Failed),
            (0, "no answer in 5 s", "", false, Failed),
            (421, "", "", false, Failed),
            (200, "", "", true, Ok),
        ];
        for (status, error, refusal, refused, expected) in cases {
            assert_eq!(classify(status, error, refusal, refused), expected, "{status} {error} {refusal} {refused}");
        }
    }
}
