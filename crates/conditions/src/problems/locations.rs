//! Problems of providers, regions, the paths to them, and the edges and DNS servers in them.

use super::board::Board;
use super::changes::with_recent_change;
use super::inputs::Inputs;
use super::symptom::{Symptom, Tag};
use crate::diagnosis::{Diagnosis, LocalProbers, local_probers, regions_of};
use crate::outages::unreachable_regions;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::conditions::Kind;
use tidegate_api::problems::{Consequence, Origin, ProblemSeverity, Reference, ReferenceKind};
use tidegate_api::render::counted;
use tidegate_api::render::readiness::abridged;
use tidegate_api::{ItemKind, UnhealthyKind};
use tidegate_controller::{Model, StoreState};
use tidegate_domain::{
    Bps, EdgeIx, Finding, Fleet, Health, Millis, Mono, PathFrom, RegionIx, ServiceIx, Subject, Verdict,
};

/// The runbook of the check that nothing is down.
pub(super) const DOWN_RUNBOOK: &str = "provider-down";

/// Adds one problem for each lost provider, and for each lost region of another provider.
pub(super) fn add_lost(board: &mut Board, inputs: &Inputs<'_>, findings: &[Finding]) {
    let model = inputs.model;
    let fleet = &model.fleet;
    let verdicts = location_verdicts(model);
    let mut lost = if model.state.paths.is_empty() { BTreeSet::new() } else { unreachable_regions(model) };
    for verdict in verdicts.iter().filter(|verdict| verdict.health == Health::Down) {
        lost.extend(regions_of(fleet, verdict.subject));
    }
    // Only a region with endpoints has a verdict.
    let has_verdict = |region: &RegionIx| verdicts.iter().any(|verdict| verdict.subject == Subject::Region(*region));
    let serving: BTreeSet<RegionIx> = (0..fleet.regions.len()).map(RegionIx::from).filter(has_verdict).collect();
    let providers: BTreeSet<_> = serving.iter().map(|region| fleet.provider_of(*region)).collect();
    if providers.len() > 1 && serving.is_subset(&lost) {
        let regions = Vec::from_iter(serving);
        let loss = Loss::of(inputs, &verdicts, regions);
        board.add(with_consequences(all_lost(&loss, inputs, findings), inputs, &loss));
        return;
    }

    let mut subjects = BTreeSet::new();
    for region in lost.intersection(&serving) {
        let provider = fleet.provider_of(*region);
        let mut siblings = serving.iter().filter(|other| fleet.provider_of(**other) == provider);
        let is_whole_provider = siblings.all(|other| lost.contains(other));
        subjects.insert(if is_whole_provider { Subject::Provider(provider) } else { Subject::Region(*region) });
    }
    for subject in subjects {
        let loss = Loss::of(inputs, &verdicts, regions_of(fleet, subject));
        let mut symptom =
            with_response(lost_location(subject, &loss, inputs, findings), inputs, subject, &loss.regions);
        // Tidegate itself may have stopped all that runs there, to move its volumes.
        let stopped: Vec<Tag> = loss.diagnosis.services.iter().copied().map(Tag::FailsEverywhere).collect();
        if !loss.may_be_whole() && stopped.iter().all(|tag| board.explains(tag)) {
            symptom = symptom.caused_by(stopped);
        }
        board.add(with_consequences(symptom, inputs, &loss));
    }
}

/// Regions whose endpoints fail.
struct Loss<'a> {
    regions: Vec<RegionIx>,
    /// The verdicts on them. There are none without a quorum.
    down: Vec<&'a Verdict>,
    since: Mono,
    diagnosis: Diagnosis,
}

impl<'a> Loss<'a> {
    fn of(inputs: &Inputs<'_>, verdicts: &[&'a Verdict], regions: Vec<RegionIx>) -> Self {
        let model = inputs.model;
        let mut down = verdicts.to_vec();
        down.retain(|verdict| verdict.health == Health::Down);
        down.retain(|verdict| regions_of(&model.fleet, verdict.subject).iter().all(|region| regions.contains(region)));
        let paths = model.state.paths.iter().filter(|path| regions.contains(&path.to));
        let first_path = paths.map(|path| path.since).min();
        let since = down.iter().map(|verdict| verdict.since).min().or(first_path).unwrap_or(inputs.now.mono);
        let diagnosis = Diagnosis::of_regions(model, &regions, since, inputs.now.mono);
        Self { regions, down, since, diagnosis }
    }

    /// Whether the probers, servers and databases there may have been lost with the endpoints.
    fn may_be_whole(&self) -> bool {
        let diagnosis = &self.diagnosis;
        let is_alive =
            diagnosis.local_probers == LocalProbers::Running || diagnosis.origin() == Some(Origin::Application);
        diagnosis.is_recovering || !is_alive
    }
}

/// The verdicts on providers, followed by those on regions.
fn location_verdicts(model: &Model) -> Vec<&Verdict> {
    let is_location = |verdict: &&Verdict| !matches!(verdict.subject, Subject::Endpoint(_));
    let mut verdicts: Vec<&Verdict> = model.verdicts.iter().filter(is_location).collect();
    verdicts.sort_by_key(|verdict| matches!(verdict.subject, Subject::Region(_)));
    verdicts
}

/// The symptom of a location. It has the same ID whether the location is degraded or down.
fn location(fleet: &Fleet, subject: Subject, runbook: &str) -> Symptom {
    let name = fleet.subject_name(subject);
    let kind = if matches!(subject, Subject::Provider(_)) { ReferenceKind::Provider } else { ReferenceKind::Region };
    Symptom::new(format!("{}:{name}", subject.kind()), ProblemSeverity::Major, runbook).about(kind, name)
}

/// Starts with the kind of the location, because a name such as `one` does not show it.
fn location_title(fleet: &Fleet, subject: Subject, state: &str) -> String {
    let kind = if matches!(subject, Subject::Provider(_)) { "Provider" } else { "Region" };
    format!("{kind} {} {state}", fleet.subject_name(subject))
}

fn explain_command(fleet: &Fleet, subject: Subject) -> String {
    format!("tidegate explain {} {}", subject.kind(), fleet.subject_name(subject))
}

fn describe(verdict: &Verdict, fleet: &Fleet, findings: &[Finding]) -> String {
    let name = fleet.subject_name(verdict.subject);
    format!("{name} is {}: {}", verdict.health.as_str(), verdict.evidence(fleet, findings))
}

fn lost_location(subject: Subject, loss: &Loss<'_>, inputs: &Inputs<'_>, findings: &[Finding]) -> Symptom {
    let fleet = &inputs.model.fleet;
    let origin = loss.diagnosis.origin();
    let runbook = match (origin, subject) {
        (Some(Origin::Application), _) => "lying-health-path",
        (Some(Origin::Network), _) => "path-failure",
        _ if loss.down.is_empty() => "path-failure",
        (_, Subject::Provider(_)) => DOWN_RUNBOOK,
        (_, Subject::Region(_) | Subject::Endpoint(_)) => "region-down",
    };
    // The status also knows of the time before this server restarted.
    let listed = inputs.status.unhealthy.iter().find(|listed| listed.kind == UnhealthyKind::Location(subject));
    let mut symptom = location(fleet, subject, runbook)
        .origin(origin)
        .since(loss.since)
        .lasted(Millis(listed.map_or(0, |listed| listed.for_ms)))
        .evidence(loss.down.iter().map(|verdict| describe(verdict, fleet, findings)));
    symptom.problem.is_recovering = loss.diagnosis.is_recovering;
    let name = fleet.subject_name(subject);
    if origin != Some(Origin::Cloud) {
        let name = if let [region] = loss.regions[..] { inputs.region_name(region) } else { name };
        let cause = format!("{}.", loss.diagnosis.describe(fleet, &name));
        return with_recent_change(symptom.title(loss.diagnosis.observation(fleet, &name)).cause(cause), inputs);
    }
    let observed = format!("its endpoints fail their probes{}, and its probers are silent", loss.diagnosis.how());
    if loss.down.is_empty() {
        let cause =
            format!("Nothing in {name} answers: {observed}. Too few probers are left to rule out the network between.");
        return symptom.title(location_title(fleet, subject, "is unreachable")).cause(cause);
    }
    let cause = format!("The {} {name} has an outage: {observed}.", subject.kind());
    symptom.title(location_title(fleet, subject, "is down")).cause(cause)
}

/// Several clouds hardly fail together. What they share is the application and its health check.
fn all_lost(loss: &Loss<'_>, inputs: &Inputs<'_>, findings: &[Finding]) -> Symptom {
    let fleet = &inputs.model.fleet;
    let mut cause = format!("{}{}.", loss.diagnosis.observation(fleet, "every region"), loss.diagnosis.how());
    cause += if inputs.has_requests && inputs.failing.is_empty() {
        " Requests are not seen to fail, so the health check itself may be wrong."
    } else {
        " The likely cause is a release, a shared dependency, or a change to the health check."
    };
    let symptom = Symptom::new("all-regions", ProblemSeverity::Major, "all-down")
        .title("Every region fails its health checks")
        .cause(cause)
        .origin(loss.diagnosis.origin_within_region())
        .evidence(loss.down.iter().map(|verdict| describe(verdict, fleet, findings)))
        .since(loss.since)
        .response("Moving traffic does not help, because no region is healthy.")
        .next_step(
            "Roll back the latest release or configuration change, if there was one.",
            "tidegate events --last 20",
        );
    with_recent_change(symptom, inputs)
}

/// Says whether the traffic has left, and what to do in each case.
fn with_response(symptom: Symptom, inputs: &Inputs<'_>, subject: Subject, regions: &[RegionIx]) -> Symptom {
    let model = inputs.model;
    let fleet = &model.fleet;
    let name = fleet.subject_name(subject);
    let explain = explain_command(fleet, subject);
    let Some(plan) = model.plan.as_ref().filter(|plan| plan.fleet == fleet.revision) else {
        let symptom = symptom.response("No plan is committed for the current configuration yet.");
        return symptom.next_step("Find out why no plan is committed.", "tidegate check");
    };
    let mut stranded = BTreeSet::new();
    let mut receivers = BTreeSet::new();
    for split in &plan.splits {
        for weight in split.weights.iter().filter(|weight| weight.share > Bps::ZERO) {
            if regions.contains(&weight.region) {
                stranded.insert(split.class);
            } else {
                receivers.insert(weight.region);
            }
        }
    }
    if stranded.is_empty() {
        let receivers: Vec<String> = receivers.into_iter().map(|region| inputs.region_name(region)).collect();
        let mut response = format!("Tidegate sends no traffic to {name}.");
        if !receivers.is_empty() {
            response += &format!(" Traffic goes to {}.", abridged(&receivers, ", "));
        }
        let advice = match symptom.problem.origin {
            Some(Origin::Cloud) => "Follow the provider's status page",
            Some(Origin::Application) => "Check the application's logs and its latest release there",
            Some(Origin::Network) => "Check the network and firewalls",
            Some(_) | None => "Find out why the endpoints failed",
        };
        let next = if fleet.is_observing() {
            format!("Move any traffic out of {name} by your own means. {advice}.")
        } else if inputs.status.shed.is_empty() {
            format!(
                "No traffic is left to move. {advice}. Traffic returns when the endpoints in {name} recover. \
                 Until then there is less redundancy: `tidegate readiness` shows what another failure would do."
            )
        } else {
            "The remaining regions cannot carry all requests. Add capacity there, or permit another region.".to_owned()
        };
        return symptom.response(response).next_step(next, explain);
    }

    let classes: Vec<String> = stranded.into_iter().map(|class| fleet.class_name(class)).collect();
    let still = format!("The traffic of {} still goes to {name}", abridged(&classes, ", "));
    let can_write = matches!(model.store, StoreState::Healthy | StoreState::Full { .. });
    if !inputs.status.automation_safety.on {
        let symptom = symptom.response(format!("{still}, because safety automation is paused."));
        symptom.next_step("Resume automation.", format!("tidegate automation resume --reason \"{name} is lost\""))
    } else if model.is_leaderless() || !can_write {
        let symptom = symptom.response(format!("{still}, because Tidegate has no leader or no usable store."));
        symptom.next_step("Repair the servers or their store.", "tidegate check")
    } else {
        let symptom = symptom.response(format!("{still}."));
        symptom.next_step("See why it has not moved. It needs a healthy region that its class permits.", explain)
    }
}

/// Adds the regions and their endpoints, and claims what else runs in them unless the cloud is seen to work.
fn with_consequences(mut symptom: Symptom, inputs: &Inputs<'_>, loss: &Loss<'_>) -> Symptom {
    let regions = &loss.regions;
    let fleet = &inputs.model.fleet;
    let mut endpoints = vec![0_usize; fleet.regions.len()];
    let mut services = BTreeSet::new();
    for endpoint in fleet.endpoints.iter().filter(|endpoint| regions.contains(&endpoint.region)) {
        endpoints[endpoint.region.at()] += 1;
        services.insert(endpoint.service);
    }
    for region in regions {
        let name = inputs.region_name(*region);
        let count = endpoints[region.at()];
        if count > 0 {
            let text = format!("{name} counts as failed, with its {}", counted(count, "endpoint"));
            let subject = Some(Reference::new(ReferenceKind::Region, &name));
            symptom.problem.consequences.push(Consequence { text, subject });
        }
        symptom.explains.extend([Tag::Unserved(*region), Tag::Finding("region", name)]);
        if loss.may_be_whole() {
            symptom.explains.push(Tag::Lost(*region));
        }
    }

    let has_any = |declared: &[RegionIx]| loss.may_be_whole() && declared.iter().any(|region| regions.contains(region));
    // The entry of a dead server is deleted after a minute, and only the declaration says that one is missing.
    if fleet.control_plane.as_ref().is_some_and(|declared| has_any(&declared.servers)) {
        symptom.explains.push(Tag::runbook("server-unheard"));
        symptom.explains.extend(Tag::weakens(ItemKind::Servers));
    }
    if fleet.cells.iter().any(|cell| has_any(&cell.regions)) {
        symptom.explains.push(Tag::Causes(Kind::CellSilent));
        symptom.explains.extend(Tag::weakens(ItemKind::Servers));
    }
    symptom
        .explains(services.into_iter().map(Tag::Disrupts))
        .explains([ItemKind::Plan, ItemKind::Receivers, ItemKind::Proxies].into_iter().flat_map(Tag::weakens))
        .explains([Tag::runbook(DOWN_RUNBOOK)])
}

pub(super) fn add_degraded(board: &mut Board, inputs: &Inputs<'_>, findings: &[Finding]) {
    let model = inputs.model;
    let fleet = &model.fleet;
    for verdict in location_verdicts(model).into_iter().filter(|verdict| verdict.health == Health::Degraded) {
        let subject = verdict.subject;
        let regions = regions_of(fleet, subject);
        let own_endpoints = fleet.endpoints.iter().filter(|endpoint| regions.contains(&endpoint.region));
        let services: BTreeSet<ServiceIx> = own_endpoints.map(|endpoint| endpoint.service).collect();
        // Only its endpoints are observed, so the title does not blame the provider.
        let names: Vec<String> = services.iter().map(|service| inputs.service_name(*service)).collect();
        let title = format!(
            "Endpoints of {} in {} are slow or partly failing",
            abridged(&names, ", "),
            fleet.subject_name(subject)
        );
        let mut symptom = location(fleet, subject, "gray")
            .title(title)
            .cause(describe(verdict, fleet, findings))
            .since(verdict.since)
            .response("Tidegate moves traffic away in steps, if the services are healthy elsewhere.")
            .next_step("See the evidence. Drain the location if it keeps its traffic.", explain_command(fleet, subject))
            .caused_by(regions.iter().flat_map(|region| [Tag::Unserved(*region), Tag::Degraded(*region)]))
            .explains(regions.iter().copied().map(Tag::Degraded))
            .explains(services.iter().copied().map(Tag::Disrupts))
            .explains([ItemKind::Plan, ItemKind::Receivers].into_iter().flat_map(Tag::weakens));
        // The location is not at fault if everything that it runs fails in the other locations too.
        if services.iter().all(|service| board.explains(&Tag::FailsEverywhere(*service))) {
            symptom = symptom.caused_by(services.into_iter().map(Tag::FailsEverywhere));
        }
        board.add(symptom);
    }
}

/// Adds one problem for each region that some side cannot reach.
pub(super) fn add_paths(board: &mut Board, inputs: &Inputs<'_>) {
    let fleet = &inputs.model.fleet;
    let mut diagnoses = BTreeMap::new();
    // A path may be listed once for each service.
    for failures in inputs.model.state.paths.chunk_by(|a, b| (a.from, a.to) == (b.from, b.to)) {
        let path = &failures[0];
        let from = match path.from {
            PathFrom::Group(group) => &fleet.groups[group.at()].name,
            PathFrom::Provider(provider) => &fleet.providers[provider.at()].name,
        };
        let region = inputs.region_name(path.to);
        let services: Vec<ServiceIx> = if failures.iter().any(|failure| failure.service.is_none()) {
            (0..fleet.services.len()).map(ServiceIx::from).collect()
        } else {
            failures.iter().filter_map(|failure| failure.service).collect()
        };
        let diagnosis = diagnoses
            .entry(path.to)
            .or_insert_with(|| Diagnosis::of_regions(inputs.model, &[path.to], path.since, inputs.now.mono));
        let origin = diagnosis.origin_within_region();
        let title = if origin == Some(Origin::Network) {
            format!("{region} cannot be reached from everywhere")
        } else {
            diagnosis.observation(fleet, &region)
        };
        let mut symptom = Symptom::new(format!("path:{region}"), ProblemSeverity::Major, "path-failure")
            .title(title)
            .origin(origin)
            .cause(format!("Probes from {from} to {region} have failed{}", diagnosis.how()))
            .since(path.since)
            .about(ReferenceKind::Region, &region)
            .response(
                "Clients whose own probers cannot reach it are sent to another permitted region, if there is one.",
            )
            .next_step(format!("{}.", diagnosis.conclusion()), explain_command(fleet, Subject::Region(path.to)))
            .caused_by([Tag::Unserved(path.to), Tag::Degraded(path.to)])
            .explains([Tag::Finding("path", format!("from {from} to {region}")), Tag::runbook(DOWN_RUNBOOK)])
            .explains(services.iter().copied().map(Tag::Disrupts))
            .explains([ItemKind::Plan, ItemKind::Receivers].into_iter().flat_map(Tag::weakens));
        if let [service] = services[..] {
            symptom = symptom.caused_by([Tag::FailsEverywhere(service), Tag::FailsIn(service, path.to)]);
        }
        board.add(symptom);
    }
}

/// Adds the public edges that are not healthy, and the DNS servers that lack the committed plan.
pub(super) fn add_edges(board: &mut Board, inputs: &Inputs<'_>) {
    let Some(dns) = inputs.dns else { return };
    let lost = |region: Option<&str>| region.and_then(|name| inputs.region_named(name)).map(Tag::Lost);
    for line in dns.edges.iter().filter(|line| line.probe.is_some() && line.health != Health::Healthy.as_str()) {
        let group = &line.group;
        let index = inputs.model.fleet.ingress.edges.iter().position(|edge| edge.group.as_str() == group);
        let mut symptom = Symptom::new(format!("edge:{group}"), ProblemSeverity::Warning, "edge-down")
            .title(format!("The edge {group} is {}", line.health))
            .cause(format!("edge {group} is {}: {}", line.health, line.evidence))
            .about(ReferenceKind::Edge, group)
            .response("Tidegate takes an edge that is down out of each DNS name that has another permitted edge.")
            .next_step("Check its proxies, and the load balancer in front of them.", "tidegate dns")
            .caused_by(lost(line.region.as_deref()))
            .explains(index.map(|index| Tag::EdgeUnhealthy(EdgeIx::from(index))))
            .explains([ItemKind::Edges, ItemKind::Proxies].into_iter().flat_map(Tag::weakens));
        if line.health == Health::Down.as_str() {
            symptom.problem.severity = ProblemSeverity::Major;
            // An edge may have died with a cloud that has no endpoints.
            let region = line.region.as_deref().and_then(|name| inputs.region_named(name));
            let since = index
                .and_then(|index| inputs.model.edge_verdicts.iter().find(|verdict| verdict.edge.at() == index))
                .map_or(inputs.now.mono, |verdict| verdict.since);
            if local_probers(inputs.model, region.as_slice(), since, inputs.now.mono) == LocalProbers::Running {
                symptom = symptom.origin(Origin::Entry);
            }
            symptom = symptom.impact("Clients that still use its address cannot connect. No proxy counts those.");
        } else if line.health == Health::Degraded.as_str() {
            symptom = symptom.explains([Tag::runbook("gray")]);
        }
        board.add(symptom);
    }
    for line in dns.expected_servers().into_iter().filter(|line| line.state != "synced") {
        let name = &line.name;
        let symptom = Symptom::new(format!("dns-server:{name}"), ProblemSeverity::Warning, "dns-server-silent")
            .title(format!("The DNS server {name} lacks the current plan"))
            .cause(format!("DNS server {name} is {}", line.state))
            .evidence(line.error.clone())
            .about(ReferenceKind::DnsServer, name)
            .next_step("Check that it runs, and that it can reach a Tidegate server.", "tidegate dns")
            .caused_by(lost(line.region.as_deref()))
            .explains(Tag::weakens(ItemKind::DnsServers));
        board.add(symptom);
    }
}
