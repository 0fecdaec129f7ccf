//! Prometheus metrics. Label values come only from the fleet, never from clients, so cardinality is bounded.
//!
//! Events in this process are counted as they happen. All other series are rebuilt from one snapshot per scrape, so
//! concurrent scrapes never see partial updates.

mod dns;
mod kubernetes;
mod readiness;

use crate::cells::problems::METRIC_LABELS;
use crate::dns::DnsConnection;
use crate::runtime::clock;
use crate::sweeps::{MissingSweeps, SweepStreams};
use prometheus::{Histogram, HistogramVec, IntCounter, IntGauge, Result};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::skew::{ComponentInfo, max_clock_skew, versions};
use tidegate_api::{Readiness, ServerLine};
use tidegate_controller::{Model, StoreState};
use tidegate_detector::gossip::task::Snapshot;
use tidegate_domain::{Health, PathFrom, RegionIx, ServiceIx, Serving};
use tidegate_process::metrics::Registry;
use tidegate_store::StoreHealth;
use tidegate_xds::server::Engine;

/// Maximum label sets exported. `tidegate_series_dropped` counts the excess.
const SERIES_MAX: usize = 5_000;
const LAST_CYCLE: &str = "last_cycle_timestamp_seconds";
const LAST_CYCLE_HELP: &str = "Unix time of the last planning cycle.";

const HEALTHS: [Health; 4] = [Health::Healthy, Health::Degraded, Health::Down, Health::Unknown];

/// Metrics updated as events happen.
pub(crate) struct Metrics {
    /// Holds the metrics below, which last from one scrape to the next.
    counted: Registry,
    pub(crate) step_seconds: Histogram,
    pub(crate) nacks: IntCounter,
    pub(crate) publish_failures: IntCounter,
    pub(crate) decision_to_ack: Histogram,
    pub(crate) detection: HistogramVec,
    pub(crate) widenings_refused: IntCounter,
    /// Start time of the latest complete backup, in Unix seconds.
    pub(crate) last_backup: IntGauge,
    pub(crate) global_store_unreachable: IntGauge,
    pub(crate) retention_failing: IntGauge,
    pub(crate) retention_limit: IntGauge,
    pub(crate) retention_sealed: IntGauge,
}

/// The state that one scrape is built from.
pub(crate) struct ScrapeInputs<'a> {
    /// None before the store is loaded.
    pub(crate) model: Option<&'a Model>,
    pub(crate) engine: &'a Engine,
    pub(crate) store: &'a StoreHealth,
    /// Number of locations without an address.
    pub(crate) unresolved: usize,
    pub(crate) misplaced: usize,
    pub(crate) gossip: &'a Snapshot,
    pub(crate) sweeps: &'a SweepStreams,
    /// Servers sharing the store.
    pub(crate) servers: &'a [ServerLine],
    /// All live servers and probers.
    pub(crate) components: &'a [ComponentInfo],
    pub(crate) cell_problems: &'a [Condition],
    pub(crate) evacuation_problems: &'a [Condition],
    /// The DNS servers that are connected to any server.
    pub(crate) dns_servers: &'a [DnsConnection],
    pub(crate) failing_services: &'a [tidegate_api::ImpactLine],
    pub(crate) readiness: &'a Readiness,
    pub(crate) broken_store_members: usize,
    /// The store refuses writes, although the controller has not had to write since.
    pub(crate) has_store_alarm: bool,
}

impl Metrics {
    pub(crate) fn new() -> Result<Self> {
        let make = Registry::new("tidegate")?;
        Ok(Self {
            step_seconds: make.histogram(
                "step_seconds",
                "Duration of one iteration of the main loop.",
                &[0.0005, 0.001, 0.002, 0.005, 0.01, 0.05, 0.2, 1.0],
            )?,
            decision_to_ack: make.histogram(
                "decision_to_ack_seconds",
                "Time from a decision until all edges have acknowledged it.",
                &[0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0],
            )?,
            detection: make.histograms(
                "detection_seconds",
                "Time to a finding, measured from when eligible vantages in two providers, or two edges, first agreed on it.",
                &["kind", "found", "by"],
                &[0.25, 0.5, 0.75, 1.0, 1.5, 2.0, 3.0, 4.0, 8.0],
            )?,
            nacks: make.counter("nacks_total", "Resources rejected by xDS clients.")?,
            publish_failures: make
                .counter("publish_failures_total", "Committed plans that could not be translated or published.")?,
            widenings_refused: make.counter(
                "policy_widenings_refused_total",
                "Policy results that allowed something the configuration forbids and were overruled.",
            )?,
            last_backup: make.gauge(
                "last_backup_seconds",
                "Unix time of the latest complete backup taken from this server; 0 if none since startup.",
            )?,
            global_store_unreachable: make.gauge(
                "global_store_unreachable",
                "1 while this server cannot use the store that --global-store names.",
            )?,
            retention_failing: make
                .gauge("retention_failing", "1 while this server cannot archive or prune history.")?,
            retention_limit: make
                .gauge("retention_limit_bytes", "Size limit of the store's history; 0 if retention is off.")?,
            retention_sealed: make.gauge(
                "retention_sealed_bytes",
                "Size of the store's history, excluding the newest segment; 0 if retention is off.",
            )?,
            counted: make,
        })
    }

    /// Renders the metrics in Prometheus text format.
    pub(crate) fn page(&self, inputs: &ScrapeInputs<'_>) -> Result<String> {
        let make = Registry::new("tidegate")?;
        let store = inputs.store;
        make.gauge_of("edges_connected", "Connected xDS clients.", inputs.engine.connected())?;
        make.gauge_of(
            "places_unresolved",
            "Service and region pairs without any resolved address.",
            inputs.unresolved,
        )?;
        make.gauge_of(
            "addresses_refused",
            "Alarms for endpoint addresses that may be in another country.",
            inputs.misplaced,
        )?;
        make.gauge_of("store_file_bytes", "Size of the store's file in bytes.", store.file_bytes)?;
        let help = "Bytes of keys, values and blobs written to the store; 0 if the store is etcd.";
        make.counter("store_written_bytes_total", help)?.inc_by(store.written_bytes);
        let help = "The etcd storage quota in bytes; 0 if unknown or if the store is a directory.";
        make.gauge_of("store_quota_bytes", help, store.quota_bytes)?;
        let help = "Bytes of disk or etcd quota reserved for safety moves when the store is full.";
        make.gauge_of("store_reserve_bytes", help, store.reserve_bytes)?;
        make.gauge_of(
            "store_reserve_wanted_bytes",
            "Target size of the store's reserve in bytes.",
            store.reserve_wanted,
        )?;
        let cell_problems = make.gauges("cell_problems", "Active alarms about cells, by kind.", &["kind"])?;
        for (kind, label) in METRIC_LABELS {
            let count = inputs.cell_problems.iter().filter(|problem| problem.kind == kind).count();
            cell_problems.with_label_values(&[label]).set(int(count));
        }
        evacuation_problems(&make, inputs.evacuation_problems)?;
        let help = "Members of this server's store, or of the global store, that are dead or cannot be used.";
        make.gauge_of("store_members_down", help, inputs.broken_store_members)?;
        readiness::export(&make, inputs.readiness)?;
        gossip(&make, inputs.gossip)?;
        let is_observing = inputs.model.is_some_and(|model| model.fleet.is_observing());
        peer_metrics(&make, inputs.servers, inputs.components, is_observing)?;
        if let Some(model) = inputs.model {
            server_state(&make, model, inputs.has_store_alarm)?;
            counts(&make, model)?;
            overrides(&make, model)?;
            observations(&make, model)?;
            signatures(&make, model, inputs.gossip)?;
            sweeps(&make, model, inputs.sweeps)?;
            let dropped_splits = splits(&make, model)?;
            failing_services(&make, model, inputs.failing_services)?;
            let dropped_names = dns::export(&make, model, inputs.dns_servers)?;
            let dropped = dropped_splits + dropped_names;
            make.gauge_of("series_dropped", "Label sets not exported because there are too many.", dropped)?;
            kubernetes::export(&make, model)?;
            let behind = inputs.engine.acked_by_all(model.generation).outstanding.len();
            make.gauge_of("edges_behind", "xDS clients that have not acknowledged the committed generation.", behind)?;
        } else {
            // Export 0 so that alerts fire for a server that never loads its store.
            make.gauge_of(LAST_CYCLE, LAST_CYCLE_HELP, 0)?;
        }
        Ok(self.counted.page()? + &make.page()?)
    }
}

fn int(value: impl TryInto<i64>) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

fn evacuation_problems(make: &Registry, problems: &[Condition]) -> Result<()> {
    let count = |kind| problems.iter().filter(|problem| problem.kind == kind).count();
    let help = "Database members that go on writing or replicating in a forbidden country.";
    make.gauge_of("databases_abroad", help, count(Kind::DatabaseAbroad))?;
    let help = "1 while anything else remains in a forbidden country for over a minute, or may remain there.";
    make.gauge_of("evacuation_open", help, count(Kind::EvacuationOpen))
}

/// Exports the counters of the server's gossip member.
fn gossip(make: &Registry, gossip: &Snapshot) -> Result<()> {
    make.gauge_of("gossip_members", "Other gossip members that are alive or suspect.", gossip.members.len())?;
    for family in gossip.counters.families() {
        let made = make.counters(family.name, family.help, family.label.as_slice())?;
        for (value, count) in &family.series {
            made.with_label_values(value.as_slice()).inc_by(*count);
        }
    }
    Ok(())
}

/// Exports which of the fleet's probers sign their reports, and until when they can.
fn signatures(make: &Registry, model: &Model, gossip: &Snapshot) -> Result<()> {
    make.gauge_of("signed_reports_required", "1 if unsigned reports do not count.", gossip.requires_signatures)?;
    let help = "1 if the vantage's reports have a valid signature. Absent if it is silent, and without TLS.";
    let signed = make.gauges("vantage_signed", help, &["vantage"])?;
    let help = "Expiry time of the certificate with which the vantage signs.";
    let ends = make.gauges("vantage_certificate_ends_timestamp_seconds", help, &["vantage"])?;
    for vantage in &model.fleet.vantages {
        let Some(status) = gossip.signatures.get(&vantage.name) else { continue };
        signed.with_label_values(&[vantage.name.as_str()]).set(i64::from(status.problem.is_none()));
        if let Some(at) = status.certificate_ends {
            ends.with_label_values(&[vantage.name.as_str()]).set(at);
        }
    }
    Ok(())
}

/// Exports whose sweep is missing. A fleet without a sweep exports zeros, so that alert rules always find the series.
fn sweeps(make: &Registry, model: &Model, streams: &SweepStreams) -> Result<()> {
    let missing = MissingSweeps::of(model, streams, clock::mono());
    let help = "1 if the vantage reports by gossip, but does not stream its sweep to this server.";
    let gauge = make.gauges("vantage_sweep_missing", help, &["vantage"])?;
    for vantage in &model.fleet.vantages {
        gauge.with_label_values(&[vantage.name.as_str()]).set(i64::from(missing.contains(&vantage.name)));
    }
    Ok(())
}

/// Exports metrics about other servers. A single server exports them too, so that alert rules always find the series.
fn peer_metrics(
    make: &Registry,
    servers: &[ServerLine],
    components: &[ComponentInfo],
    is_observing: bool,
) -> Result<()> {
    let unreachable = servers.iter().filter(|s| s.state == "unheard").count();
    // An observing server serves nothing, but reports its last published generation until it restarts.
    let diverged = if is_observing { 0 } else { servers.iter().map(|s| s.diverged_ms).max().unwrap_or(0) };
    make.gauge_of("servers_unheard", "Running servers that this server cannot reach.", unreachable)?;
    make.gauge_of("versions", "Distinct versions among the connected programs.", versions(components).len())?;
    let help = "Lower bound on the largest clock skew between any two servers or probers.";
    make.gauge_of("clocks_apart_milliseconds", help, max_clock_skew(components).ms)?;
    let help = "How long another server has been serving a different generation from this one.";
    make.gauge_of("server_generations_apart_milliseconds", help, diverged)
}

/// Exports the server's own state.
fn server_state(make: &Registry, model: &Model, has_store_alarm: bool) -> Result<()> {
    let wall = clock::wall();
    let cycle_age = int(clock::mono().since(model.cycled).0);
    make.gauge_of("generation", "Generation of the committed plan.", model.generation)?;
    make.gauge_of("term", "Term of this server.", model.term)?;
    make.gauge_of("drives", "1 if this server is the leader, 0 if it is a follower.", model.is_leader)?;
    make.gauge_of("observing", "1 if the fleet is in mode `observe`.", model.fleet.is_observing())?;
    make.gauge_of(LAST_CYCLE, LAST_CYCLE_HELP, (wall.0 - cycle_age) / 1000)?;
    make.gauge_of(
        "store_well",
        "1 if the store accepts writes.",
        model.store == StoreState::Healthy && !has_store_alarm,
    )?;
    let away = matches!(model.store, StoreState::Unavailable { .. });
    make.gauge_of("store_away", "1 while the store is unavailable and this server cannot make decisions.", away)?;
    let automation = make.gauges("automation_on", "1 if this kind of automation is enabled.", &["kind"])?;
    let switches = &model.intents.automation;
    automation.with_label_values(&["safety"]).set(i64::from(switches.safety.is_on(wall)));
    automation.with_label_values(&["economic"]).set(i64::from(switches.economic.is_on(wall)));
    let faults = crate::faults::conditions(model).len();
    make.gauge_of(
        "configuration_faults",
        "Faults of the active configuration, for which a new one is refused.",
        faults,
    )?;
    let alarms = make.gauges("alarms", "Active alarms by kind.", &["kind"])?;
    for alarm in &model.alarms {
        alarms.with_label_values(&[tidegate_api::render::alarm_kind(&alarm.alarm)]).inc();
    }
    Ok(())
}

/// Exports the controller's counters.
fn counts(make: &Registry, model: &Model) -> Result<()> {
    let count = |name, help, value| make.counter(name, help).map(|counter| counter.inc_by(value));
    count("cycles_total", "Planning cycles run.", model.cycles)?;
    count("plans_refused_total", "Plans rejected by the independent checker.", model.refused)?;
    count("plans_held_total", "Plans that could not be written to the store.", model.held)?;
    let help = "Decisions superseded before all edges had acknowledged them.";
    count("decisions_superseded_total", help, model.superseded)?;
    count("journal_entries_dropped_total", "Events that could not be written to the journal.", model.journal_dropped)?;
    let rollouts = make.counters("rollouts_total", "Configuration rollouts by outcome.", &["outcome"])?;
    let (applied, rolled_back) = model.rollouts;
    for (outcome, count) in [("taken", applied), ("rolled_back", rolled_back)] {
        rollouts.with_label_values(&[outcome]).inc_by(count);
    }
    let unused = make.counters("reports_unused_total", "Vantage reports discarded, by reason.", &["reason"])?;
    for (reason, count) in &model.discarded_reports {
        unused.with_label_values(&[format!("{reason:?}").as_str()]).inc_by(*count);
    }
    Ok(())
}

/// Exports the expiry times of operator overrides.
fn overrides(make: &Registry, model: &Model) -> Result<()> {
    let help = "Unix time at which the next override of this kind expires; 0 if none will.";
    let ends = make.gauges("override_ends_timestamp_seconds", help, &["kind"])?;
    for (kind, end) in model.override_ends(clock::wall()) {
        ends.with_label_values(&[kind]).set(end.map_or(0, |e| e.0 / 1000));
    }
    Ok(())
}

/// Exports reports from vantages and edges, and the resulting verdicts.
fn observations(make: &Registry, model: &Model) -> Result<()> {
    let fleet = &model.fleet;
    let now = clock::mono();
    let age_help = "Age of the newest report per vantage; -1 for none.";
    let report_age = make.gauges("vantage_report_age_milliseconds", age_help, &["vantage"])?;
    for (vantage, report) in fleet.vantages.iter().zip(model.reports.iter()) {
        let age = report.as_ref().map_or(-1, |r| int(now.since(r.arrived).0));
        report_age.with_label_values(&[vantage.name.as_str()]).set(age);
    }
    let region_down = make.gauges("region_down", "1 when the region's verdict is down.", &["region"])?;
    for (region, (health, _)) in fleet.regions.iter().zip(&model.state.regions) {
        let down = i64::from(*health == Health::Down);
        region_down.with_label_values(&[region.name.to_string().as_str()]).set(down);
    }
    let provider_down = make.gauges("provider_down", "1 when the provider's verdict is down.", &["provider"])?;
    for (provider, (health, _)) in fleet.providers.iter().zip(&model.state.providers) {
        provider_down.with_label_values(&[provider.name.as_str()]).set(i64::from(*health == Health::Down));
    }
    endpoints(make, model)?;
    let help = "1 while the region is unreachable from this client group or provider.";
    let failing = make.gauges("path_failing", help, &["from", "region"])?;
    // Export a series for every group, so that alert rules find it while everything is healthy.
    for (group, region) in fleet.groups.iter().flat_map(|g| fleet.regions.iter().map(move |r| (g, r))) {
        failing.with_label_values(&[group.name.as_str(), region.name.to_string().as_str()]).set(0);
    }
    for path in &model.state.paths {
        let from = match path.from {
            PathFrom::Group(g) => &fleet.groups[g.at()].name,
            PathFrom::Provider(p) => &fleet.providers[p.at()].name,
        };
        failing.with_label_values(&[from.as_str(), fleet.regions[path.to.at()].name.to_string().as_str()]).set(1);
    }
    let api_impaired = make.gauges("provider_api_trouble", "1 while the provider's API is impaired.", &["provider"])?;
    for (i, provider) in fleet.providers.iter().enumerate() {
        let impaired = model.state.apis.iter().any(|a| a.provider.at() == i);
        api_impaired.with_label_values(&[provider.name.as_str()]).set(i64::from(impaired));
    }
    let cut = model.state.partition.as_ref().map_or(0, |p| p.lost.len());
    make.gauge_of("gossip_cut_members", "Probers unreachable by gossip although their regions are healthy.", cut)?;
    let lost = "Probers that were gossip members and are now unreachable.";
    make.gauge_of("gossip_members_lost", lost, model.lost_members.len())?;
    let open_help = "Requests and streams in progress, as reported by edges.";
    let open_there = make.gauges("region_requests_in_progress", open_help, &["region"])?;
    let rate_help = "Request rate reported by edges, in thousandths of a request per second.";
    let issued = make.gauges("region_issued_rps_milli", rate_help, &["region"])?;
    for (region, (rate, open)) in model.loads.by_region(now).iter().take(SERIES_MAX) {
        open_there.with_label_values(&[region.as_str()]).set(int(*open));
        issued.with_label_values(&[region.as_str()]).set(int(*rate));
    }
    Ok(())
}

/// Exports endpoint counts by service, region and health.
fn endpoints(make: &Registry, model: &Model) -> Result<()> {
    let fleet = &model.fleet;
    let help = "Endpoints of a service in a region, by health verdict.";
    let endpoints = make.gauges("endpoints", help, &["service", "region", "health"])?;
    let mut counts: BTreeMap<(ServiceIx, RegionIx), [i64; 4]> = BTreeMap::new();
    let pools = fleet.kubernetes.pools.iter().zip(&model.state.pools);
    let idle: BTreeSet<usize> =
        pools.filter(|(_, state)| state.idle).filter_map(|(pool, _)| Some(pool.endpoint?.at())).collect();
    let verdicts = fleet.endpoints.iter().zip(&model.state.endpoints).enumerate();
    for (_, (endpoint, verdict)) in verdicts.filter(|(i, _)| !idle.contains(i)) {
        // Export zero counts too, so that alert rules find the series while everything is healthy.
        let counts_here = counts.entry((endpoint.service, endpoint.region)).or_default();
        let column = HEALTHS.iter().position(|health| *health == verdict.health).unwrap_or(0);
        counts_here[column] += 1;
    }
    for ((service, region), counts) in counts.into_iter().take(SERIES_MAX / HEALTHS.len()) {
        let service = &fleet.services[service.at()].name;
        let region = fleet.regions[region.at()].name.to_string();
        for (health, count) in HEALTHS.iter().zip(counts) {
            endpoints.with_label_values(&[service.as_str(), &region, health.as_str()]).set(count);
        }
    }
    Ok(())
}

fn failing_services(make: &Registry, model: &Model, failing: &[tidegate_api::ImpactLine]) -> Result<()> {
    let help = "1 while at least 5 % of a service's requests fail for its clients, after retries.";
    let gauge = make.gauges("service_failing", help, &["service"])?;
    for service in model.fleet.services.iter().take(SERIES_MAX) {
        gauge.with_label_values(&[service.name.as_str()]).set(0);
    }
    for service in failing.iter().take(SERIES_MAX) {
        gauge.with_label_values(&[&service.name]).set(1);
    }
    Ok(())
}

/// Exports the traffic split of every client group. Returns the number of label sets that it omits.
fn splits(make: &Registry, model: &Model) -> Result<i64> {
    let fleet = &model.fleet;
    let help = "Share of a class per region and client group.";
    let shares = make.gauges("split_share_basis_points", help, &["class", "group", "region"])?;
    let sheds = make.gauges("shed_basis_points", "Share of a class that is shed.", &["class", "group"])?;
    let mut exported = 0;
    let mut dropped = 0;
    for split in model.plan.iter().flat_map(|p| &p.splits) {
        let class = fleet.class_name(split.class);
        let group = fleet.groups[split.group.at()].name.as_str();
        if exported >= SERIES_MAX {
            dropped += 1 + int(split.weights.len());
            continue;
        }
        if let Serving::Routed { shed } = split.serving {
            exported += 1;
            sheds.with_label_values(&[class.as_str(), group]).set(i64::from(shed.get()));
        }
        for weight in &split.weights {
            if exported >= SERIES_MAX {
                dropped += 1;
                continue;
            }
            exported += 1;
            let region = fleet.regions[weight.region.at()].name.to_string();
            shares.with_label_values(&[class.as_str(), group, region.as_str()]).set(i64::from(weight.share.get()));
        }
    }
    Ok(dropped)
}
