//! Has the connected probers try a configuration's new and changed targets before it is committed.
//!
//! A canary cannot find a wrong health path, or a wrong address in a standby region, because no request uses them.
//!
//! A target counts as changed if its address, health check, user path or TLS settings differ, and so does a provider's
//! changed `apiStatus`. The results decide only whether the configuration is committed, and never affect a verdict. A
//! dry run sends no probes. Of more than 4,000 changed targets, that many are probed, spread over all services.
//!
//! A failing probe is only a warning if that address was failing already. If no prober answers, that is only a warning
//! too.

use crate::runtime::{ModelWatch, clock, lock};
use crate::targets::authenticate;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::render::counted;
use tidegate_controller::Model;
use tidegate_detector::probe::{Assignment, build_target_list};
use tidegate_domain::{Discovered, Fleet, HealthCheck, Probing};
use tidegate_proto::v1::prober_preflight_server::ProberPreflight;
use tidegate_proto::v1::{
    PreflightReceipt, PreflightReport, PreflightRequest, PreflightResult, Target, WatchPreflights, check,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// Time for a prober's attempts, and for its report to arrive as well.
const PROBE_WITHIN: Duration = Duration::from_secs(6);
const REPORT_WITHIN: Duration = Duration::from_secs(7);
const RECONNECT_WITHIN: Duration = Duration::from_secs(10);
const RECONNECT_POLL: Duration = Duration::from_millis(100);
/// Maximum changed targets that are probed. Only a fleet with a sweep can have more.
const PROBED_MAX: usize = HealthCheck::TARGETS_MAX;
/// Maximum targets listed in a refusal or as warnings.
const LISTED_MAX: usize = 20;

/// A target that the active configuration does not probe in this way.
#[derive(Debug)]
pub(crate) struct ChangedTarget {
    target: Target,
    /// The active check of the same address. If that fails too, the endpoint is down and the change is not the cause.
    control: Option<Target>,
    rank: Rank,
}

/// The order in which changed targets are chosen if there are too many. Services and regions take turns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The number of earlier changed endpoints of the same service in the same region.
    in_region: usize,
    /// The number of earlier changed endpoints of the same service with the same `in_region`.
    in_service: usize,
}

/// Visits every target of both fleets, so call it on a blocking thread.
pub(crate) fn changed_targets(old: &Fleet, new: &Fleet, discovered: &Discovered) -> Vec<ChangedTarget> {
    let before = all_targets(old, discovered);
    let after = all_targets(new, discovered);
    let address = |target: &Target| (target.host.clone(), target.port, target.sample.clone());
    let mut known = BTreeMap::<_, Vec<Target>>::new();
    for target in before {
        known.entry(address(&target)).or_default().push(target);
    }
    let mut changed = Vec::new();
    let mut region_counts = BTreeMap::new();
    let mut service_counts = BTreeMap::new();
    // A workload without pods is unassigned, because it has no address to probe.
    for (index, target) in after.into_iter().enumerate().filter(|(_, target)| target.assigned) {
        let known = known.get(&address(&target)).map_or(&[][..], Vec::as_slice);
        if known.iter().any(|known| (&known.check, &known.tls) == (&target.check, &target.tls)) {
            continue;
        }
        let control = known.iter().find(|known| known.endpoint == target.endpoint).or(known.first());
        let mut rank = Rank::default();
        if let Some(endpoint) = new.endpoints.get(index) {
            rank.in_region = next_number(&mut region_counts, (endpoint.service, endpoint.region));
            rank.in_service = next_number(&mut service_counts, (endpoint.service, rank.in_region));
        }
        changed.push(ChangedTarget { control: control.cloned(), target, rank });
    }
    changed
}

/// Counts `key`, and returns how often it was counted before.
fn next_number<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K) -> usize {
    let count = counts.entry(key).or_default();
    *count += 1;
    *count - 1
}

/// Chooses at most `limit` of the changed targets.
fn choose(changed: &[ChangedTarget], limit: usize) -> Vec<&ChangedTarget> {
    let mut chosen: Vec<&ChangedTarget> = changed.iter().collect();
    if chosen.len() > limit {
        chosen.sort_by_key(|target| target.rank);
        chosen.truncate(limit);
    }
    chosen
}

/// The targets of a prober that is assigned everything. Edges are left out: a proxy answers its probe only once it has
/// the configuration, so a new edge would always fail.
fn all_targets(fleet: &Fleet, discovered: &Discovered) -> Vec<Target> {
    let all = Assignment { regions: vec![true; fleet.regions.len()], apis: vec![true; fleet.apis.len()] };
    // An endpoint that enters or leaves the sample has not changed, so the list is built as if there were no sweep.
    let unsampled = Fleet { probing: Probing::default(), ..fleet.clone() };
    let mut targets = build_target_list(&unsampled, &all, &[], discovered).targets;
    targets.truncate(fleet.first_edge_target());
    targets
}

/// The result of probing, as one line per target.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Targets that most probers saw failing.
    pub(crate) failures: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// The connected probers, and the requests that wait for their reports.
#[derive(Debug, Default)]
pub(crate) struct Preflight(Mutex<Connections>);

#[derive(Debug, Default)]
struct Connections {
    probers: BTreeMap<String, mpsc::Sender<Result<PreflightRequest, Status>>>,
    waiting: BTreeMap<u64, mpsc::Sender<PreflightReport>>,
    last_id: u64,
}

impl Preflight {
    pub(crate) async fn probe(&self, changed: &[ChangedTarget], model: &Model) -> Findings {
        if changed.is_empty() {
            return Findings::default();
        }
        // After a restart, probers report over gossip before they have reconnected. A change would then go unprobed, so
        // wait for a connection if any prober has reported.
        let deadline = Instant::now() + RECONNECT_WITHIN;
        let is_connected = || lock(&self.0).probers.values().any(|prober| !prober.is_closed());
        while model.reports.iter().any(Option::is_some) && !is_connected() && Instant::now() < deadline {
            sleep(RECONNECT_POLL).await;
        }
        let changed_count = changed.len();
        let changed = choose(changed, PROBED_MAX);
        let controls = changed.iter().filter_map(|changed| changed.control.as_ref());
        let reports =
            self.collect(changed.iter().map(|changed| &changed.target).chain(controls).cloned().collect()).await;
        if reports.is_empty() {
            let count = counted(changed_count, "new or changed endpoint");
            let warning = format!("not probed: no prober answered this server, so {count} may be wrong");
            return Findings { failures: Vec::new(), warnings: vec![warning] };
        }
        let mut findings = Findings::default();
        // In each report, the results of the controls follow those of the changed targets, in the same order.
        let mut next_control = changed.len();
        for (i, ChangedTarget { target, control, .. }) in changed.iter().enumerate() {
            let votes = Votes::of(&reports, i);
            let subject = describe(target);
            let mut control_fails = false;
            if control.is_some() {
                control_fails = Votes::of(&reports, next_control).fails();
                next_control += 1;
            }
            let causes = votes.causes();
            if votes.fails() && control_fails {
                findings.warnings.push(format!("{subject} fails the active health check too: {causes}"));
            } else if votes.fails() {
                findings.failures.push(format!("{subject}: {causes}"));
            } else if votes.passed == 0 {
                findings.warnings.push(format!("not probed: {subject}: {causes}"));
            } else if votes.failed > 0 {
                findings.warnings.push(format!("{subject} fails for some probers: {causes}"));
            }
        }
        for lines in [&mut findings.failures, &mut findings.warnings] {
            if lines.len() > LISTED_MAX {
                let omitted = lines.len() - LISTED_MAX;
                lines.truncate(LISTED_MAX);
                lines.push(format!("and {omitted} more"));
            }
        }
        if changed_count > PROBED_MAX {
            let warning = format!("only {PROBED_MAX} of {changed_count} new or changed endpoints were probed first");
            findings.warnings.push(warning);
        }
        findings
    }

    /// Sends the targets to every connected prober, and returns the reports that arrive in time.
    async fn collect(&self, targets: Vec<Target>) -> Vec<PreflightReport> {
        let (sender, mut receiver) = mpsc::channel(16);
        let deadline = Instant::now() + REPORT_WITHIN;
        let count = targets.len();
        let mut awaited: BTreeSet<String> = {
            let mut connections = lock(&self.0);
            // Using the clock keeps a late report to an earlier process from matching.
            let id = (connections.last_id + 1).max(clock::wall().0.unsigned_abs());
            connections.last_id = id;
            connections.waiting.retain(|_, waiting| !waiting.is_closed());
            connections.waiting.insert(id, sender);
            let request = PreflightRequest { id, targets, within_ms: PROBE_WITHIN.as_millis() as u32 };
            let mut requested = BTreeSet::new();
            for (vantage, prober) in &connections.probers {
                if prober.try_send(Ok(request.clone())).is_ok() {
                    requested.insert(vantage.clone());
                }
            }
            requested
        };
        let mut reports = Vec::new();
        while !awaited.is_empty()
            && let Ok(Some(report)) = timeout_at(deadline, receiver.recv()).await
        {
            let was_awaited = awaited.remove(&report.vantage);
            if was_awaited && report.results.len() == count {
                reports.push(report);
            }
        }
        reports.sort_by(|a, b| a.vantage.cmp(&b.vantage));
        reports
    }
}

/// The probers' results for one target.
#[derive(Default)]
struct Votes<'a> {
    passed: usize,
    failed: usize,
    /// The vantages that did not see it pass, by cause.
    vantages: BTreeMap<&'a str, Vec<&'a str>>,
}

impl<'a> Votes<'a> {
    fn of(reports: &'a [PreflightReport], target: usize) -> Self {
        let mut votes = Self::default();
        for report in reports {
            let PreflightResult { passed, cause } = &report.results[target];
            votes.passed += usize::from(*passed == Some(true));
            votes.failed += usize::from(*passed == Some(false));
            if *passed != Some(true) {
                votes.vantages.entry(cause).or_default().push(&report.vantage);
            }
        }
        votes
    }

    /// A tie passes, so that one isolated prober of two cannot block every change.
    fn fails(&self) -> bool {
        self.failed > self.passed
    }

    fn causes(&self) -> String {
        let each = self.vantages.iter().map(|(cause, vantages)| format!("{cause} (from {})", vantages.join(", ")));
        each.collect::<Vec<_>>().join(", ")
    }
}

/// For example `endpoint web-aws-0 (10.0.0.1:80/healthz)`.
fn describe(target: &Target) -> String {
    let mut address = target.sample.first().cloned().unwrap_or_else(|| format!("{}:{}", target.host, target.port));
    let own_port = target.check.as_ref().and_then(|check| check.options.as_ref()?.port);
    if let (Some(port), Some((host, _))) = (own_port, address.rsplit_once(':')) {
        address = format!("{host}:{port}");
    }
    let path = match target.check.as_ref().and_then(|check| check.kind.as_ref()) {
        Some(check::Kind::Http(http)) => &http.path,
        Some(check::Kind::Tcp(_) | check::Kind::Grpc(_)) | None => "",
    };
    format!("endpoint {} ({address}{path})", target.endpoint)
}

/// The gRPC service that probers connect to.
pub(crate) struct PreflightService {
    pub(crate) preflight: Arc<Preflight>,
    pub(crate) model: ModelWatch,
}

#[tonic::async_trait]
impl ProberPreflight for PreflightService {
    type WatchStream = ReceiverStream<Result<PreflightRequest, Status>>;

    async fn watch(&self, request: Request<WatchPreflights>) -> Result<Response<Self::WatchStream>, Status> {
        authenticate(&request, &request.get_ref().vantage)?;
        let vantage = request.into_inner().vantage;
        let model = self.model.require().map_err(|error| Status::unavailable(error.message))?;
        let is_configured = |name: &str| model.fleet.vantages.iter().any(|vantage| vantage.name.as_str() == name);
        if !is_configured(&vantage) {
            return Err(Status::permission_denied(format!("the fleet has no vantage `{vantage}`")));
        }
        let (sender, receiver) = mpsc::channel(2);
        let probers = &mut lock(&self.preflight.0).probers;
        probers.retain(|name, _| is_configured(name));
        probers.insert(vantage, sender);
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn report(&self, request: Request<PreflightReport>) -> Result<Response<PreflightReceipt>, Status> {
        authenticate(&request, &request.get_ref().vantage)?;
        let waiting = lock(&self.preflight.0).waiting.get(&request.get_ref().id).cloned();
        if let Some(waiting) = waiting {
            // The request may have timed out.
            let _ = waiting.send(request.into_inner()).await;
        }
        Ok(Response::new(PreflightReceipt {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::EndpointIx;

    #[test]
    fn swept_endpoint_counts_as_changed_only_if_its_probe_changes() {
        let old = crate::tests::example().unwrap().fleet;
        let mut new = old.clone();
        new.probing.sample = vec![EndpointIx(0)];
        assert!(changed_targets(&old, &new, &Discovered::default()).is_empty());
        new.endpoints[1].port = 1;
        let changed = changed_targets(&old, &new, &Discovered::default());
        let names: Vec<&str> = changed.iter().map(|changed| changed.target.endpoint.as_str()).collect();
        assert_eq!(names, [new.endpoints[1].name.as_str()]);
    }

    #[test]
    fn limited_choice_covers_every_service_in_every_region() {
        let old = crate::tests::example().unwrap().fleet;
        let mut new = old.clone();
        for endpoint in &mut new.endpoints {
            endpoint.port = 1;
        }
        let sites: BTreeSet<_> = new.endpoints.iter().map(|endpoint| (endpoint.service, endpoint.region)).collect();
        let changed = changed_targets(&old, &new, &Discovered::default());
        assert!(changed.len() > sites.len());
        let mut covered = BTreeSet::new();
        for chosen in choose(&changed, sites.len()) {
            let endpoint = new.endpoints.iter().find(|e| e.name.as_str() == chosen.target.endpoint).unwrap();
            assert!(covered.insert((endpoint.service, endpoint.region)));
        }
        assert_eq!(covered, sites);
    }
}
