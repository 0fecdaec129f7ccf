//! Problems of single services, and the attribution of failing requests to a problem.

use super::board::Board;
use super::changes::{may_be_canary_errors, with_recent_change};
use super::inputs::Inputs;
use super::locations::DOWN_RUNBOOK;
use super::overload::with_load;
use super::symptom::{Symptom, Tag};
use crate::diagnosis::Diagnosis;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::problems::{AffectedService, Origin, ProblemSeverity, ReferenceKind};
use tidegate_api::render::readiness::abridged;
use tidegate_api::render::sites::degraded_services;
use tidegate_api::{FailingRequests, ItemKind};
use tidegate_domain::{
    Alarm, Bps, EndpointIx, Finding, Health, Mono, ProblemKind, RegionIx, ServiceIx, Subject, TrafficStats, Verdict,
};

const SITE_RUNBOOK: &str = "lying-health-path";
/// A load report counts a request when it begins and its error when it ends, so a total failure may show a little less.
const TOTAL_FAILURE_BPS: u16 = 9_800;
const TOTAL_FAILURE_REQUESTS_MIN: u64 = 20;
const MOVES_ON_EVIDENCE: &str = "Tidegate moves traffic once one region is shown to fail while another works.";

/// One service in one region.
#[derive(Debug, Default)]
struct Site<'a> {
    endpoints: usize,
    down: Vec<EndpointIx>,
    /// The verdict of the endpoint that went down last.
    last_down: Option<&'a Verdict>,
    /// The latest verdict of an endpoint, if probers see the site degraded.
    degraded: Option<&'a Verdict>,
    requests: u64,
    errors: u64,
}

impl Site<'_> {
    fn is_down(&self) -> bool {
        !self.down.is_empty() && self.down.len() == self.endpoints
    }

    fn error_rate(&self) -> Bps {
        TrafficStats::rate(self.requests.max(self.errors), self.errors)
    }

    fn has_errors(&self) -> bool {
        self.errors > 0 && self.error_rate() >= TrafficStats::DEGRADED_RATE
    }

    fn succeeds(&self) -> bool {
        self.requests > 0 && !self.has_errors()
    }
}

type SitesByRegion<'a> = BTreeMap<RegionIx, Site<'a>>;

/// The sites of the services that show any sign of failure. A healthy fleet has none.
#[derive(Debug)]
pub(super) struct Sites<'a> {
    by_service: BTreeMap<ServiceIx, SitesByRegion<'a>>,
    /// The share of its clients' requests that fail, for each service whose clients see failures.
    error_bps: BTreeMap<ServiceIx, u16>,
}

impl<'a> Sites<'a> {
    pub(super) fn of(inputs: &Inputs<'a>) -> Self {
        let model = inputs.model;
        let fleet = &model.fleet;
        let mut error_bps: BTreeMap<ServiceIx, u16> = BTreeMap::new();
        for line in inputs.failing {
            let failed = TrafficStats::rate(line.figures.requests, line.figures.failed).get();
            error_bps.extend(fleet.service_named(&line.name).map(|service| (service, failed)));
        }
        let endpoint_verdicts = || {
            model.verdicts.iter().filter_map(move |verdict| match verdict.subject {
                Subject::Endpoint(endpoint) => Some((&fleet.endpoints[endpoint.at()], verdict)),
                Subject::Region(_) | Subject::Provider(_) => None,
            })
        };

        let mut suspects: Vec<ServiceIx> = error_bps.keys().copied().collect();
        suspects.extend(inputs.failing_tries.iter().filter_map(|tries| fleet.service_named(&tries.service)));
        suspects.extend(model.state.followed_failures.iter().map(|failure| failure.service));
        suspects.extend(model.state.slowdowns.iter().map(|slowdown| slowdown.service));
        let down = endpoint_verdicts().filter(|(_, verdict)| verdict.health == Health::Down);
        suspects.extend(down.map(|(endpoint, _)| endpoint.service));
        let degraded = degraded_services(fleet, &model.verdicts);
        suspects.extend(degraded.keys().map(|(_, service)| *service));
        let mut by_service: BTreeMap<ServiceIx, SitesByRegion<'a>> =
            suspects.into_iter().map(|service| (service, BTreeMap::new())).collect();

        for (endpoint, verdict) in endpoint_verdicts() {
            let Some(sites) = by_service.get_mut(&endpoint.service) else { continue };
            let site = sites.entry(endpoint.region).or_default();
            site.endpoints += 1;
            site.degraded = degraded.get(&(endpoint.region, endpoint.service)).copied();
            if let (Health::Down, Subject::Endpoint(index)) = (verdict.health, verdict.subject) {
                site.down.push(index);
                if site.last_down.is_none_or(|last| last.since < verdict.since) {
                    site.last_down = Some(verdict);
                }
            }
        }
        for traffic in &model.edge_measurements.traffic {
            let Some(sites) = by_service.get_mut(&traffic.service) else { continue };
            let site = sites.entry(traffic.region).or_default();
            site.requests = site.requests.saturating_add(traffic.issued);
            site.errors = site.errors.saturating_add(traffic.errors);
        }
        Self { by_service, error_bps }
    }
}

/// Adds the services for which no region is better than another. A bad release looks like this.
pub(super) fn add_failing_everywhere(board: &mut Board, inputs: &Inputs<'_>, sites: &Sites<'_>) {
    let state = &inputs.model.state;
    for (service, by_region) in &sites.by_service {
        let is_live = |region: RegionIx| !board.explains(&Tag::Unserved(region));
        let live: Vec<&Site<'_>> =
            by_region.iter().filter(|(region, _)| is_live(**region)).map(|(_, site)| site).collect();
        let with_errors = live.iter().filter(|site| site.has_errors()).count();
        // Errors in one region say nothing about an idle one.
        let is_widespread = with_errors > 1 || (with_errors == 1 && live.len() == 1);
        let is_failing = sites.error_bps.contains_key(service);
        let requests_fail = is_failing && is_widespread && !live.iter().any(|site| site.succeeds());
        let checks_fail = live.len() > 1 && live.iter().all(|site| site.is_down());
        let is_degraded = live.len() > 1 && live.iter().all(|site| site.degraded.is_some());

        let followed = state.followed_failures.iter().find(|failure| failure.service == *service);
        let slowdown = state.slowdowns.iter().find(|slowdown| slowdown.service == *service && slowdown.is_confirmed());
        let mut starts: Vec<Mono> = Vec::from_iter(followed.map(|failure| failure.since));
        starts.extend(slowdown.map(|slowdown| slowdown.since));
        if is_degraded {
            starts.extend(live.iter().filter_map(|site| site.degraded).map(|verdict| verdict.since));
        }
        if !requests_fail && !checks_fail && starts.is_empty() {
            continue;
        }
        if checks_fail {
            starts.extend(live.iter().filter_map(|site| site.last_down).map(|verdict| verdict.since));
        }
        let name = inputs.service_name(*service);
        // The planner remembers for a while that failures followed the traffic.
        let succeeds_now = live.iter().any(|site| site.succeeds()) && with_errors == 0;
        let has_receded = succeeds_now && !is_failing && !checks_fail && !is_degraded && slowdown.is_none();
        let (title, observed) = if checks_fail {
            (format!("{name} is down in every region"), "fails its health checks in every region")
        } else if is_failing {
            (format!("{name} fails in every region"), "fails wherever its traffic goes, though health checks may pass")
        } else if has_receded {
            let observed = "was slow or failed wherever its traffic went, but its requests succeed now";
            (format!("{name} was impaired in every region"), observed)
        } else {
            (format!("{name} is impaired in every region"), "is slow or fails wherever its traffic goes")
        };
        let mut cause = format!("{name} {observed}.");
        // Its database may be known to be the cause.
        if !board.explains(&Tag::FailsEverywhere(*service)) {
            cause += " The likely cause is a bad release, or something that all regions share.";
        }
        let mut symptom = application_fault(inputs, *service, by_region)
            .title(title)
            .cause(cause)
            .response("Moving traffic does not help, because the other regions fail too.")
            .caused_by([Tag::FailsEverywhere(*service)])
            .explains([Tag::FailsEverywhere(*service), Tag::Finding("service", name)])
            .explains([ItemKind::Plan, ItemKind::Receivers].into_iter().flat_map(Tag::weakens));
        if has_receded {
            symptom = symptom.response("Moving traffic did not help, because the problem followed it.");
            symptom.problem.next_step.text =
                "If nobody has fixed it, check its latest release and its dependencies.".to_owned();
        }
        symptom.since = starts.into_iter().min();
        // Slowness everywhere may as well be a slow proxy.
        if checks_fail {
            let down: Vec<EndpointIx> = live.iter().flat_map(|site| &site.down).copied().collect();
            let regions: Vec<RegionIx> = by_region.keys().copied().collect();
            let now = inputs.now.mono;
            let diagnosis = Diagnosis::of(inputs.model, &down, &regions, symptom.since.unwrap_or(now), now);
            symptom = symptom.origin(diagnosis.origin_within_region());
        } else if requests_fail && errors_are_its_own(inputs, *service) {
            symptom = symptom.origin(Origin::Application);
        }
        board.add(with_recent_change(with_load(symptom, inputs, *service), inputs));
    }
}

/// Whether a service's errors are shown to be its own, and not those of a proxy that cannot reach it.
fn errors_are_its_own(inputs: &Inputs<'_>, service: ServiceIx) -> bool {
    backends_are_at_fault(inputs, service)
        || (fails_for_several_groups(inputs, service) && !has_unreached_backends(inputs))
}

fn backends_are_at_fault(inputs: &Inputs<'_>, service: ServiceIx) -> bool {
    backends_sent_most_errors(inputs, service) && !may_be_canary_errors(inputs)
}

fn backends_sent_most_errors(inputs: &Inputs<'_>, service: ServiceIx) -> bool {
    let name = inputs.service_name(service);
    let line = inputs.failing.iter().find(|line| line.name == name);
    line.is_some_and(|line| line.figures.failed_by_backends > line.figures.failed / 2)
}

/// Load reports count a failed connection like an error from the backend. So errors that only one client group sees may
/// come from that group's own network.
fn fails_for_several_groups(inputs: &Inputs<'_>, service: ServiceIx) -> bool {
    let traffic = inputs.model.edge_measurements.traffic.iter();
    let failing = traffic.filter(|traffic| traffic.service == service && traffic.errors > 0);
    let groups: BTreeSet<_> = failing.map(|traffic| traffic.group).collect();
    groups.len() > 1
}

/// Whether an edge's own checks fail. Its errors then need not come from the application.
fn has_unreached_backends(inputs: &Inputs<'_>) -> bool {
    let edges = inputs.model.entries.values().flat_map(|entry| entry.edges.values());
    edges.flat_map(|edge| edge.backends.values()).any(|finding| finding.is_failure())
}

/// The parts that all problems of an application itself share.
fn application_fault(inputs: &Inputs<'_>, service: ServiceIx, by_region: &SitesByRegion<'_>) -> Symptom {
    let name = inputs.service_name(service);
    let next = format!(
        "Roll back the latest release of {name} with your deployment tool. If there was none, check its database and \
         other dependencies, and any recent change of Tidegate's configuration."
    );
    Symptom::new(format!("service:{name}"), ProblemSeverity::Major, "bad-release")
        .evidence(by_region.iter().map(|(region, site)| describe_site(&inputs.region_name(*region), site)))
        .next_step(next, format!("tidegate explain service {name}"))
        .about(ReferenceKind::Service, name)
        .explains([Tag::runbook("problem-followed")])
}

fn describe_site(region: &str, site: &Site<'_>) -> String {
    let endpoints = format!("{} of {} endpoints are down", site.down.len(), site.endpoints);
    if site.requests == 0 && site.errors == 0 {
        return format!("{region}: no requests are reported, and {endpoints}");
    }
    format!("{region}: {} of the requests fail, and {endpoints}", site.error_rate())
}

/// Adds the services that are down, slow or failing in a region, by their health checks or by real requests.
pub(super) fn add_failing_sites(board: &mut Board, inputs: &Inputs<'_>, sites: &Sites<'_>, findings: &[Finding]) {
    let model = inputs.model;
    for (service, by_region) in &sites.by_service {
        for (region, site) in by_region.iter().filter(|(_, site)| site.is_down()) {
            let Some(verdict) = site.last_down else { continue };
            // A lost region already counts its endpoints.
            if !board.explains(&Tag::Unserved(*region)) {
                let diagnosis = Diagnosis::of(model, &site.down, &[*region], verdict.since, inputs.now.mono);
                let mut symptom = site_symptom(inputs, *service, *region, "is down", SITE_RUNBOOK)
                    .origin(diagnosis.origin_within_region())
                    .evidence([verdict.evidence(&model.fleet, findings)])
                    .since(verdict.since)
                    .explains([Tag::runbook(DOWN_RUNBOOK)]);
                symptom.problem.cause += &diagnosis.how();
                board.add(with_recent_change(symptom, inputs));
            }
        }
    }
    let mut failing_regions: BTreeMap<ServiceIx, usize> = BTreeMap::new();
    for failure in &model.state.passive_failures {
        let is_active = matches!(failure.health, Health::Down | Health::Degraded);
        *failing_regions.entry(failure.service).or_default() += usize::from(is_active);
    }
    for failure in &model.state.passive_failures {
        let (state, runbook) = match failure.health {
            Health::Down => ("fails requests", SITE_RUNBOOK),
            Health::Degraded => ("fails some requests", "gray"),
            Health::Healthy | Health::Unknown => continue,
        };
        let mut symptom = site_symptom(inputs, failure.service, failure.region, state, runbook).since(failure.since);
        if backends_are_at_fault(inputs, failure.service) {
            // Those errors are counted for the whole service, and say nothing about one of two regions.
            if failing_regions.get(&failure.service) == Some(&1) {
                symptom = with_load(symptom.origin(Origin::Application), inputs, failure.service);
            }
            symptom = with_recent_change(symptom, inputs);
        }
        board.add(symptom.explains([Tag::runbook("gray")]));
    }
}

pub(super) fn add_bypassed_sites(board: &mut Board, inputs: &Inputs<'_>) {
    for site in crate::outages::bypassed_sites(inputs.model, inputs.now.mono) {
        let response =
            "The plan still uses the region. Proxies eject failing endpoints, and retry in other permitted regions.";
        let mut symptom = site_symptom(inputs, site.service, site.region, "fails requests", SITE_RUNBOOK)
            .cause(site.evidence)
            .since(site.since)
            .response(response)
            .explains([Tag::runbook("gray")]);
        symptom.problem.severity = ProblemSeverity::Warning;
        board.add(symptom);
    }
}

/// Adds the services that probers see degraded in a region. What the proxies saw comes first, and keeps its title.
pub(super) fn add_degraded_sites(board: &mut Board, inputs: &Inputs<'_>, sites: &Sites<'_>, findings: &[Finding]) {
    for (service, by_region) in &sites.by_service {
        for (region, site) in by_region {
            let Some(verdict) = site.degraded else { continue };
            // A degraded or lost region already counts its endpoints.
            if board.explains(&Tag::Degraded(*region)) || board.explains(&Tag::Unserved(*region)) {
                continue;
            }
            let symptom = site_symptom(inputs, *service, *region, "is slow or partly failing", "gray")
                .evidence([verdict.evidence(&inputs.model.fleet, findings)])
                .since(verdict.since);
            board.add(symptom.explains([Tag::runbook("gray")]));
        }
    }
}

fn site_symptom(inputs: &Inputs<'_>, service: ServiceIx, region: RegionIx, state: &str, runbook: &str) -> Symptom {
    let name = inputs.service_name(service);
    let region_name = inputs.region_name(region);
    let description = format!("{name} {state} in {region_name}");
    let next = format!("Check the logs and the latest release of {name} in {region_name}.");
    Symptom::new(format!("service:{name}:{region_name}"), ProblemSeverity::Major, runbook)
        .title(&description)
        .cause(description)
        .about(ReferenceKind::Service, &name)
        .about(ReferenceKind::Region, &region_name)
        .response("Tidegate moves the service's traffic away, if it is healthy in another permitted region.")
        .next_step(next, format!("tidegate explain service {name}"))
        .caused_by([Tag::Unserved(region), Tag::FailsEverywhere(service), Tag::Degraded(region)])
        .explains([Tag::FailsIn(service, region), Tag::Disrupts(service)])
        .explains([Tag::Finding("place", format!("{name} in {region_name}"))])
        .explains([ItemKind::Plan, ItemKind::Receivers].into_iter().flat_map(Tag::weakens))
}

/// Counts each failing service against the problems that explain it. One that none explains is a problem itself.
pub(super) fn add_impact(board: &mut Board, inputs: &Inputs<'_>, sites: &Sites<'_>) {
    for (service, by_region) in &sites.by_service {
        let Some(&error_bps) = sites.error_bps.get(service) else { continue };
        let tags = causes_of_errors(board, inputs, sites, *service);
        if !tags.iter().any(|tag| board.explains(tag)) {
            let symptom = with_load(unexplained_errors(inputs, *service, by_region), inputs, *service);
            board.add(with_recent_change(symptom, inputs));
        }
        board.add_impact(&tags, &AffectedService { service: inputs.service_name(*service), error_bps });
    }
    for tries in inputs.failing_tries {
        let Some(service) = inputs.model.fleet.service_named(&tries.service) else { continue };
        if !sites.error_bps.contains_key(&service) {
            board.add(failing_tries(service, tries));
        }
    }
    for line in inputs.with_errors {
        let Some(service) = inputs.model.fleet.service_named(&line.name) else { continue };
        // One failure among very many requests must not be shown as none.
        let error_bps = TrafficStats::rate(line.figures.requests, line.figures.failed).get().max(1);
        let tags = causes_of_errors(board, inputs, sites, service);
        board.add_recent_errors(&tags, &AffectedService { service: line.name.clone(), error_bps });
    }
}

/// The tags of the problems against which a service's errors count.
fn causes_of_errors(board: &Board, inputs: &Inputs<'_>, sites: &Sites<'_>, service: ServiceIx) -> Vec<Tag> {
    let everywhere = Tag::FailsEverywhere(service);
    // A service that fails everywhere would fail without a lost cloud too.
    if board.explains(&everywhere) {
        return vec![everywhere];
    }
    // Too few pods still serve their share, so a shortage does not explain that none is served.
    if backends_fail_everything(inputs, sites, service) && !has_pod_fault(inputs, service) {
        return vec![Tag::Disrupts(service)];
    }
    vec![Tag::LacksPods(service), Tag::Disrupts(service)]
}

fn backends_fail_everything(inputs: &Inputs<'_>, sites: &Sites<'_>, service: ServiceIx) -> bool {
    let Some(by_region) = sites.by_service.get(&service) else { return false };
    let requests: u64 = by_region.values().map(|site| site.requests).sum();
    let errors: u64 = by_region.values().map(|site| site.errors).sum();
    requests >= TOTAL_FAILURE_REQUESTS_MIN
        && TrafficStats::rate(requests.max(errors), errors).get() >= TOTAL_FAILURE_BPS
        && backends_sent_most_errors(inputs, service)
}

/// Whether more is wrong with a service's pods than their number. A gateway in front of them may then send the errors.
fn has_pod_fault(inputs: &Inputs<'_>, service: ServiceIx) -> bool {
    let fleet = &inputs.model.fleet;
    inputs.model.alarms.iter().any(|line| {
        let Alarm::Workload { pool, problem } = &line.alarm else { return false };
        let is_shortage = problem.kind == ProblemKind::Unplaced;
        !is_shortage
            && fleet.placement_of(*pool).classes.iter().any(|class| fleet.classes[class.at()].service == service)
    })
}

/// Errors at the endpoints that clients are not seen to get, because they have just begun or because retries hide them.
fn failing_tries(service: ServiceIx, tries: &FailingRequests) -> Symptom {
    let name = &tries.service;
    let share = Bps::clamped(u64::from(tries.error_bps));
    Symptom::new(format!("service:{name}"), ProblemSeverity::Warning, "gray")
        .title(format!("Endpoints of {name} return errors"))
        .cause(format!("{share} of the latest tries at the endpoints of {name} failed, counting retries."))
        .about(ReferenceKind::Service, name)
        .response(MOVES_ON_EVIDENCE)
        .next_step(format!("Check the logs of {name}."), format!("tidegate explain service {name}"))
        .caused_by([Tag::FailsEverywhere(service), Tag::LacksPods(service), Tag::Disrupts(service)])
}

fn unexplained_errors(inputs: &Inputs<'_>, service: ServiceIx, by_region: &SitesByRegion<'_>) -> Symptom {
    let name = inputs.service_name(service);
    let with_errors = by_region.iter().filter(|(_, site)| site.has_errors());
    let regions: Vec<String> = with_errors.map(|(region, _)| inputs.region_name(*region)).collect();
    let location = if regions.is_empty() { String::new() } else { format!(" in {}", abridged(&regions, ", ")) };
    let (origin, explanation) = if backends_are_at_fault(inputs, service) {
        (Some(Origin::Application), "its backends send the errors")
    } else {
        (None, "the cause is not known")
    };
    application_fault(inputs, service, by_region)
        .title(format!("Requests to {name} fail"))
        .cause(format!("Requests to {name} fail{location}, and {explanation}."))
        .origin(origin)
        .next_step(
            format!("Check the logs and the latest release of {name}."),
            format!("tidegate explain service {name}"),
        )
        .response(MOVES_ON_EVIDENCE)
        .explains([Tag::Disrupts(service)])
}
