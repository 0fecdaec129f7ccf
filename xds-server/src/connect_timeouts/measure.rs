//! Turns the durations of probes into the connect timeout that each distance needs.
//!
//! A report has the smoothed duration of a whole probe: connection, TLS and request. Slow endpoints and busy hosts can
//! only lengthen that, so the fastest probe from an area to a region is the best measure of their distance.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    AreaIx, CheckKind, EndpointIx, Fleet, Mono, RegionIx, RttClass, Service, TargetState, VantageReport,
};
use tidegate_planner::health::not_eligible;

/// The possible timeouts, in milliseconds. They are few, so that a cluster rarely changes.
const STEPS_MS: [u64; 5] = [250, 500, 750, 1_000, STEP_MAX_MS];
const STEP_MAX_MS: u64 = 2_000;
/// One round trip for TCP, and two for TLS 1.2.
const HANDSHAKE_ROUND_TRIPS: u64 = 3;
/// Time for cryptography and queues, and for clients that are farther away than the probers.
const MARGIN_MS: u64 = 100;

/// The way from the clients of an area to a region, by their names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Path {
    pub(super) area: String,
    pub(super) region: String,
}

/// The timeout that each measured path needs, in milliseconds.
pub(super) type Measurements = BTreeMap<Path, u64>;

/// The shortest handshake on one path, in milliseconds.
#[derive(Debug, Clone, Copy, Default)]
struct Shortest {
    from_other_regions: Option<u64>,
    /// A prober in the region itself is nearer than most clients, so it counts only if the area has no other.
    from_inside: Option<u64>,
}

/// Measures the paths from every area that has a client group. `now` is the time at which `reports` were read.
pub(super) fn measure(fleet: &Fleet, reports: &[Option<VantageReport>], now: Mono) -> Measurements {
    let client_areas: BTreeSet<AreaIx> = fleet.groups.iter().map(|group| group.area).collect();
    let mut paths: BTreeMap<(AreaIx, RegionIx), Shortest> = BTreeMap::new();
    for (vantage, report) in fleet.vantages.iter().zip(reports) {
        let Some(report) = report else { continue };
        let area = fleet.regions[vantage.region.at()].area;
        if !client_areas.contains(&area) || not_eligible(fleet, Some(report), now).is_some() {
            continue;
        }
        for (index, handshake) in shortest_handshakes(fleet, report).into_iter().enumerate() {
            let Some(ms) = handshake else { continue };
            let region = RegionIx::from(index);
            let path = paths.entry((area, region)).or_default();
            lower(if region == vantage.region { &mut path.from_inside } else { &mut path.from_other_regions }, ms);
        }
    }
    let mut measured = Measurements::new();
    for ((area, region), shortest) in paths {
        let Some(ms) = shortest.from_other_regions.or(shortest.from_inside) else { continue };
        let area = fleet.areas[area.at()].name.to_string();
        let region = fleet.regions[region.at()].name.to_string();
        measured.insert(Path { area, region }, step_for(ms));
    }
    measured
}

/// By region: the shortest handshake that one prober's results imply.
fn shortest_handshakes(fleet: &Fleet, report: &VantageReport) -> Vec<Option<u64>> {
    let mut shortest = vec![None; fleet.regions.len()];
    let mut add = |index: EndpointIx| {
        let at = index.at();
        if report.targets.get(at) != Some(&TargetState::Ok) {
            return;
        }
        let endpoint = &fleet.endpoints[at];
        let service = &fleet.services[endpoint.service.at()];
        if let Some(ms) = report.rtt.get(at).and_then(|class| handshake_ms(*class, service)) {
            lower(&mut shortest[endpoint.region.at()], ms);
        }
    };
    // Swept endpoints have no round trip.
    if fleet.probing.has_sweep() {
        fleet.probing.sample.iter().copied().for_each(&mut add);
    } else {
        (0..fleet.endpoints.len()).map(EndpointIx::from).for_each(&mut add);
    }
    shortest
}

fn lower(shortest: &mut Option<u64>, ms: u64) {
    *shortest = Some(shortest.map_or(ms, |known| known.min(ms)));
}

/// An upper bound on the handshakes with an endpoint whose probes take as long as `class`. `None` if not measured.
fn handshake_ms(class: RttClass, service: &Service) -> Option<u64> {
    class.midpoint()?;
    let probe_ms = 1_u64 << class.0;
    Some((probe_ms * HANDSHAKE_ROUND_TRIPS).div_ceil(probe_round_trips(service)))
}

/// The fewest round trips of one probe: to connect, for TLS, and for the request.
fn probe_round_trips(service: &Service) -> u64 {
    let shares_tls = service.uses_upstream_tls() && service.check.options.port.is_none();
    match &service.check.kind {
        CheckKind::Tcp => 1,
        CheckKind::Http { tls, .. } | CheckKind::Grpc { tls, .. } => 2 + u64::from(*tls || shares_tls),
    }
}

fn step_for(handshake_ms: u64) -> u64 {
    STEPS_MS.into_iter().find(|step| *step >= handshake_ms + MARGIN_MS).unwrap_or(STEP_MAX_MS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_config::{example_payroll, load_documents};
    use tidegate_domain::{UpstreamTls, VantageHealth, VantageIx};

    const NOW: Mono = Mono(1_000_000_000_000);
    const GERMANY: &str = "aws/eu-central-1";
    const VIRGINIA: &str = "aws/us-east-1";

    /// Measures the example fleet with TLS. `class_of` gets the regions of the prober and of the endpoint.
    fn measure_example(class_of: impl Fn(&str, &str) -> u8) -> Measurements {
        let mut fleet = load_documents(example_payroll()).ok().unwrap().fleet;
        fleet.services[0].upstream.tls = Some(UpstreamTls::default());
        let name = |region: RegionIx| fleet.regions[region.at()].name.to_string();
        let mut reports = Vec::new();
        for (index, vantage) in fleet.vantages.iter().enumerate() {
            let rtt = fleet.endpoints.iter().map(|e| RttClass(class_of(&name(vantage.region), &name(e.region))));
            reports.push(Some(VantageReport {
                vantage: VantageIx::from(index),
                incarnation: 1,
                sequence: 1,
                revision: fleet.revision,
                arrived: NOW,
                local_health: VantageHealth { references_reached: 3, reference_networks: 3, unreliable: false },
                targets: vec![TargetState::Ok; fleet.endpoints.len()],
                rtt: rtt.collect(),
                causes: Vec::new(),
            }));
        }
        measure(&fleet, &reports, NOW)
    }

    fn from_europe(measured: &Measurements, region: &str) -> u64 {
        measured[&Path { area: "europe".to_owned(), region: region.to_owned() }]
    }

    #[test]
    fn one_fast_prober_outweighs_busy_ones() {
        let measured = measure_example(|from, _| if from == "outside/frankfurt" { 7 } else { 9 });
        assert_eq!(from_europe(&measured, GERMANY), 250);
    }

    #[test]
    fn distant_region_is_measured_from_the_clients_area() {
        let measured = measure_example(|from, to| if to == VIRGINIA && !from.contains("east") { 9 } else { 3 });
        assert_eq!(from_europe(&measured, VIRGINIA), 750);
        assert_eq!(from_europe(&measured, GERMANY), 250);
    }

    #[test]
    fn prober_inside_the_region_does_not_hide_the_distance() {
        let measured = measure_example(|from, to| if from == to { 1 } else { 8 });
        assert_eq!(from_europe(&measured, GERMANY), 500);
    }

    #[test]
    fn absent_round_trip_measures_nothing() {
        assert!(measure_example(|_, _| RttClass::default().0).is_empty());
    }
}
