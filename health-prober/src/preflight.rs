//! Probes the targets of a configuration that a server has not committed yet, and returns the results to that server.

use crate::local_errors::AddressFamilies;
use crate::probe::{Connectors, ProbeRequest, backend_settings, probe};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidegate_detector::gossip::task::Clock;
use tidegate_detector::probe::{ProbeKind, ProbeList, ProbeResult, ProbeTimeouts, Target};
use tidegate_domain::observation::NO_ADDRESS;
use tidegate_domain::{Millis, Name};
use tidegate_identity::traffic::{BackendSettings, BackendTls};
use tidegate_proto::v1::prober_preflight_client::ProberPreflightClient;
use tidegate_proto::v1::{self, PreflightReport, PreflightRequest, PreflightResult, WatchPreflights};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Streaming;
use tonic::transport::Channel;

/// Targets probed at once, beside the regular probes.
const RUNNING_MAX: usize = 128;
/// A target fails only if every attempt does, so one lost packet refuses no configuration.
const ATTEMPTS: usize = 2;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Added to a check's timeout, because the round-trip time to a new target is not known yet.
const ROUND_TRIP_ALLOWANCE: Millis = Millis(500);
/// Longest wait for a connection, and for an answer. All attempts must fit in the time that the server waits.
const WAIT_MAX: Millis = Millis(2_500);

/// One server's requests.
pub(crate) struct PreflightStream {
    vantage: String,
    client: ProberPreflightClient<Channel>,
    requests: Streaming<PreflightRequest>,
}

impl PreflightStream {
    pub(crate) async fn open(vantage: &Name, channel: Channel) -> anyhow::Result<Self> {
        let mut client = ProberPreflightClient::new(channel).max_decoding_message_size(32 << 20);
        let requests = client.watch(WatchPreflights { vantage: vantage.to_string() }).await?.into_inner();
        Ok(Self { vantage: vantage.to_string(), client, requests })
    }

    /// Answers requests until the stream ends.
    pub(crate) async fn serve(mut self, tls: &Connectors) -> anyhow::Result<()> {
        while let Some(request) = self.requests.message().await? {
            let id = request.id;
            let results = probe_all(request, tls).await;
            let report = PreflightReport { vantage: self.vantage.clone(), id, results };
            self.client.report(report).await?;
        }
        Ok(())
    }
}

fn failed(cause: impl Into<String>) -> PreflightResult {
    PreflightResult { passed: Some(false), cause: cause.into() }
}

fn unknown(cause: impl Into<String>) -> PreflightResult {
    PreflightResult { passed: None, cause: cause.into() }
}

async fn probe_all(request: PreflightRequest, tls: &Connectors) -> Vec<PreflightResult> {
    let deadline = Instant::now() + Duration::from_millis(request.within_ms.into());
    let mut results = vec![unknown("no result in time"); request.targets.len()];
    let slots = Arc::new(Semaphore::new(RUNNING_MAX));
    let mut running = JoinSet::new();
    let mut verifying_clients = BTreeMap::<BackendSettings, Option<BackendTls>>::new();
    for (i, target) in request.targets.into_iter().enumerate() {
        // Each target is validated as a list of its own, so that an invalid one does not fail the others.
        let list = v1::TargetList { format: 1, revision: vec![0; 32], targets: vec![target], ..Default::default() };
        let target = match ProbeList::try_from(&list) {
            Ok(mut list) => list.targets.remove(0),
            Err(error) => {
                results[i] = unknown(error.to_string());
                continue;
            }
        };
        let mut prepare = |request: Option<ProbeRequest>, timeout| {
            let request = request?;
            let settings = backend_settings(&target, &request);
            let create = |settings: &BackendSettings| BackendTls::new(settings.clone()).ok();
            let client = settings.and_then(|key| verifying_clients.entry(key).or_insert_with_key(create).clone());
            Some(Check { request, tls: tls.with(client), timeout })
        };
        let host = &target.host;
        let port = target.port;
        let health =
            prepare(ProbeRequest::new(&target.check.kind, &target.check.options, host, port), target.check.timeout);
        let user_path = target.check.user_path.as_ref();
        let user_path = user_path.and_then(|user| prepare(ProbeRequest::of_user_path(user, host, port), user.timeout));
        let slots = Arc::clone(&slots);
        running.spawn(async move {
            let _slot = slots.acquire().await;
            (i, probe_target(&target, health, user_path).await)
        });
    }
    while let Ok(Some(Ok((i, result)))) = timeout_at(deadline, running.join_next()).await {
        results[i] = result;
    }
    results
}

async fn probe_target(target: &Target, health: Option<Check>, user_path: Option<Check>) -> PreflightResult {
    let Some(health) = health else { return failed("the check's host is not a valid server name") };
    if target.sample == [NO_ADDRESS] {
        return failed("the workload has no address");
    }
    let mut addresses = target.sample.clone();
    if addresses.is_empty() {
        let found = tokio::net::lookup_host((target.host.as_str(), 0)).await.into_iter().flatten();
        let found = AddressFamilies::now().pick(found.map(|address| address.ip()).collect());
        addresses.extend(found.into_iter().map(|ip| SocketAddr::new(ip, target.port)));
    }
    let checked: Vec<_> = addresses.iter().map(|serving| target.probed_address(ProbeKind::Health, *serving)).collect();
    let result = health.run(&checked).await;
    if result.passed != Some(true) {
        return result;
    }
    let Some(user_path) = user_path else { return result };
    let result = user_path.run(&addresses).await;
    PreflightResult { cause: format!("{} on the user path", result.cause), ..result }
}

/// A health check or user path, ready to send.
struct Check {
    request: ProbeRequest,
    tls: Connectors,
    timeout: Millis,
}

impl Check {
    async fn run(&self, addresses: &[SocketAddr]) -> PreflightResult {
        let mut result = failed("the host name does not resolve");
        for (attempt, address) in addresses.iter().cycle().take(ATTEMPTS).enumerate() {
            if attempt > 0 {
                sleep(RETRY_DELAY).await;
            }
            result = self.attempt(*address).await;
            if result.passed == Some(true) {
                break;
            }
        }
        result
    }

    async fn attempt(&self, to: SocketAddr) -> PreflightResult {
        let allowed = Millis(self.timeout.0 + ROUND_TRIP_ALLOWANCE.0);
        let limit = allowed.min(WAIT_MAX);
        // A slow body could outlast the server's wait, and keep other targets from being probed.
        let request = self.request.clone().without_body();
        let sent =
            probe(request, to, self.tls.clone(), ProbeTimeouts { connect: limit, answer: limit }, Clock::start());
        let Ok(result) = sent.await else {
            return unknown("the prober cannot read its TLS files or open a socket");
        };
        match result.ended {
            ProbeResult::Ok => PreflightResult { passed: Some(true), cause: String::new() },
            ProbeResult::Refused => failed("connection refused"),
            ProbeResult::Connect => failed("host unreachable"),
            ProbeResult::Timeout if result.opened.is_none() => failed("connection timed out"),
            ProbeResult::Timeout if allowed > WAIT_MAX => unknown("no result in time"),
            ProbeResult::Timeout => failed(format!("no response within {}", self.timeout)),
            ProbeResult::Tls => failed("TLS handshake failed"),
            ProbeResult::Status(code) => failed(format!("HTTP status {code}")),
            ProbeResult::NotServing => failed("gRPC status is not SERVING"),
            ProbeResult::Protocol => failed("connection reset, or no valid response in the check's protocol"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::connectors;
    use axum::routing::get;

    #[tokio::test]
    async fn each_target_gets_its_own_result_and_cause() {
        let (listener, open) = crate::tests::listener().await;
        let backend = axum::Router::new().route("/up", get(|| async { "ok" }));
        let _backend = tokio::spawn(async { axum::serve(listener, backend).await });
        // Bound but not listening, so the port stays closed.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let target = |to: SocketAddr, path: &str, user_path: Option<&str>| {
            let http = |path: &str| v1::HttpCheck { path: path.to_owned(), ..Default::default() };
            let (interval_ms, timeout_ms) = (1_000, 2_000);
            let user_path = user_path.map(|path| v1::UserPath {
                http: Some(http(path)),
                interval_ms,
                timeout_ms,
                ..Default::default()
            });
            let kind = Some(v1::check::Kind::Http(http(path)));
            let check = Some(v1::Check { kind, interval_ms, timeout_ms, user_path, ..Default::default() });
            v1::Target { host: to.ip().to_string(), port: to.port().into(), check, ..Default::default() }
        };
        let mut on_own_port = target(socket.local_addr().unwrap(), "/gone", None);
        let options =
            v1::CheckOptions { port: Some(open.port().into()), expected_statuses: vec![404], headers: vec![] };
        on_own_port.check.as_mut().unwrap().options = Some(options);
        let targets = vec![
            target(open, "/up", Some("/up")),
            target(open, "/upp", None),
            target(open, "/up", Some("/shop")),
            target(socket.local_addr().unwrap(), "/up", None),
            v1::Target::default(),
            on_own_port,
        ];
        let results = probe_all(PreflightRequest { id: 1, targets, within_ms: 60_000 }, &connectors().unwrap()).await;
        let failures = ["HTTP status 404", "HTTP status 404 on the user path", "connection refused"].map(failed);
        assert_eq!((results[0].passed, &results[1..4], results[4].passed), (Some(true), &failures[..], None));
        assert_eq!(results[5].passed, Some(true));
    }
}
