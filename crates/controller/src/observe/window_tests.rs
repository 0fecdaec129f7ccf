//! Tests the traffic window against given reports and times.

use super::*;
use crate::observe::demand::Demand;
use crate::observe::fixtures::{at, class_load, fleet, region_load, reported};
use crate::protocol::input::{ClassLoad, EndpointLoad, EndpointLoads, Judgement, RegionLoad};
use std::time::{Duration, Instant};
use tidegate_domain::{Name, RegionIx};

const REGION: &str = "aws/eu-central-1";

/// Records `load` at `ms` into the test.
fn record(window: &mut TrafficWindow, fleet: &Fleet, load: &LoadEvent, ms: u64) {
    window.record(fleet, &NameIndex::of(fleet), load, at(ms));
}

/// The traffic at `at_ms` of an edge that has four good seconds, and then one second per (issued, errors) in `last`.
fn after_good_seconds(last: &[(u64, u64)], at_ms: u64) -> TrafficStats {
    let (fleet, mut window) = (fleet(), TrafficWindow::default());
    for (second, (issued, errors)) in (0..).zip([(200, 0); 4].iter().chain(last)) {
        record(&mut window, &fleet, &report("a", REGION, *issued, *errors), second * 1_000);
    }
    window.traffic(at(at_ms)).0[0]
}

fn report(edge: &str, region: &str, issued: u64, errors: u64) -> LoadEvent {
    // Two classes of one service count as one site.
    let classes = ["payroll/eu", "payroll/open", "nothing/known"];
    reported(edge, 1, classes.map(|class| class_load(class, region_load(region, issued, errors))).into())
}

#[test]
fn edges_are_classified_by_error_rate_given_enough_samples() {
    let (fleet, mut window) = (fleet(), TrafficWindow::default());
    for (edge, issued, errors) in [("a", 10, 10), ("b", 100, 5), ("c", 100, 4), ("d", 9, 9), ("e", 0, 10)] {
        record(&mut window, &fleet, &report(edge, REGION, issued, errors), 0);
    }
    record(&mut window, &fleet, &report("a", "mars/x", 100, 100), 0);
    let (traffic, outliers) = window.traffic(at(5_000));
    assert!(outliers.is_empty());
    assert_eq!(traffic.len(), 1);
    let t = traffic[0];
    // `d` sent only 18. `e` reported only failures, so it must have sent those requests earlier.
    assert_eq!((t.edges, t.failing, t.degraded), (4, 2, 1));
    assert_eq!((t.issued, t.errors), (20 + 200 + 200 + 20, 20 + 10 + 8 + 20));
}

#[test]
fn old_reports_expire() {
    let (fleet, mut window) = (fleet(), TrafficWindow::default());
    record(&mut window, &fleet, &report("a", REGION, 50, 50), 0);
    record(&mut window, &fleet, &report("a", REGION, 50, 0), 3_000);
    assert_eq!(window.traffic(at(5_000)).0[0].errors, 100);
    assert_eq!(window.traffic(at(5_001)).0[0].errors, 0);
    window.expire(at(8_001));
    assert!(window.edges.is_empty() && window.traffic(at(8_001)).0.is_empty());
}

/// An edge that ejects a site after its first failures sends nothing more there, and earlier successes must not hide
/// those failures.
#[test]
fn recent_error_run_overrides_the_window_once_it_has_lasted() {
    let measure = |last: &[(u64, u64)], at_ms: u64| {
        let t = after_good_seconds(last, at_ms);
        (t.degraded, t.failing, t.errors)
    };
    // The report has two classes of one service, so every count is doubled. 18 of 60 fail, then nothing is sent.
    assert_eq!(measure(&[(60, 18), (0, 0)], 5_000), (0, 0, 36), "the run has not lasted two seconds");
    assert_eq!(measure(&[(60, 18), (0, 0), (0, 0)], 6_000), (1, 0, 36));
    assert_eq!(measure(&[(60, 40), (0, 0), (0, 0)], 6_000), (0, 1, 80));
    // A good report ends the run, and too few requests do not count.
    assert_eq!(measure(&[(60, 18), (60, 0), (0, 0)], 6_000).0, 0);
    assert_eq!(measure(&[(9, 9), (0, 0), (0, 0)], 6_000), (0, 0, 18));
}

/// Some requests of one edge to [`REGION`], in one report.
#[derive(Clone, Copy)]
struct Sent {
    edge: &'static str,
    second: u64,
    issued: u64,
    errors: u64,
}

/// The edges `a` and `b` eject two endpoints in the first second, and try them again after 5 s and 15 s.
fn ejection_and_retries() -> Vec<Sent> {
    let of_edge = |edge: &'static str| {
        let retry = |second: u64| Sent { edge, second, issued: 2, errors: 2 };
        [Sent { edge, second: 0, issued: 200, errors: 6 }, retry(5), retry(15)]
    };
    [of_edge("a"), of_edge("b")].concat()
}

/// The row of [`REGION`] after `last_second`. Each second, each edge also has `elsewhere` successes in another region.
fn row_after(sent: &[Sent], elsewhere: u64, last_second: u64) -> Option<TrafficStats> {
    let fleet = fleet();
    let mut regions = fleet.regions.iter().map(|region| region.name.to_string());
    let sibling = regions.find(|name| name != REGION).unwrap();
    let mut window = TrafficWindow::default();
    for second in 0..=last_second {
        for edge in ["a", "b", "c"] {
            let own = sent.iter().filter(|sent| sent.edge == edge && sent.second == second);
            let mut loads: Vec<RegionLoad> = own.map(|sent| region_load(REGION, sent.issued, sent.errors)).collect();
            loads.push(region_load(&sibling, elsewhere, 0));
            let classes = loads.into_iter().map(|load| class_load("payroll/eu", load)).collect();
            record(&mut window, &fleet, &reported(edge, 1, classes), second * 1_000);
        }
        window.expire(at(second * 1_000));
    }
    let (traffic, _) = window.traffic(at(last_second * 1_000));
    traffic.into_iter().find(|row| fleet.regions[row.region.at()].name.to_string() == REGION)
}

#[test]
fn ejected_site_that_fails_every_retry_is_failing() {
    let sent = ejection_and_retries();
    assert_eq!(row_after(&sent, 100, 9), None, "it has failed only one retry");
    let row = row_after(&sent, 100, 15).unwrap();
    assert_eq!((row.edges, row.failing, row.issued, row.errors), (2, 2, 8, 8));
    assert_eq!(row_after(&sent, 100, 20), Some(row));
    assert_eq!(row_after(&sent, 100, 21), None, "its last failure has left the window");
}

#[test]
fn bursts_with_errors_count_together() {
    let bursts = |errors: u64| -> Vec<Sent> {
        let of_edge = |edge: &'static str| [0, 6].map(|second| Sent { edge, second, issued: 15, errors });
        ["a", "b", "c"].into_iter().flat_map(of_edge).collect()
    };
    assert_eq!(row_after(&bursts(9), 100, 5), None, "one burst is too small");
    let row = row_after(&bursts(9), 100, 6).unwrap();
    assert_eq!((row.edges, row.failing, row.issued, row.errors), (3, 3, 90, 54));
    let row = row_after(&bursts(6), 100, 6).unwrap();
    assert_eq!((row.degraded, row.failing), (3, 0), "most requests succeed");
    let repaired = ["a", "b", "c"].map(|edge| Sent { edge, second: 7, issued: 10, errors: 0 });
    let row = row_after(&[bursts(15), repaired.to_vec()].concat(), 100, 12);
    assert!(row.is_none_or(|row| row.errors == 0), "successes end the runs: {row:?}");
}

#[test]
fn few_failures_count_only_if_they_are_most_requests_of_a_busy_edge_there() {
    let with = |more: Sent| [ejection_and_retries(), vec![more]].concat();
    let successes = ["a", "b"].map(|edge| Sent { edge, second: 7, issued: 5, errors: 0 });
    let mostly_served = [ejection_and_retries(), successes.to_vec()].concat();
    assert_eq!(row_after(&mostly_served, 100, 15), None, "most requests succeed");
    let row = row_after(&with(Sent { edge: "c", second: 14, issued: 1, errors: 0 }), 100, 15).unwrap();
    assert_eq!((row.failing, row.edges), (2, 3), "an edge with one response counts too");
    assert_eq!(row_after(&ejection_and_retries(), 1, 15), None, "the service is quiet");
    let much_later = with(Sent { edge: "a", second: 76, issued: 3, errors: 3 });
    assert_eq!(row_after(&much_later, 100, 76), None, "the earlier failures are forgotten");
    let many = with(Sent { edge: "a", second: 15, issued: 20, errors: 20 });
    assert_eq!(row_after(&many, 100, 15).unwrap().edges, 2, "an edge with enough requests counts once");
}

#[test]
fn errors_that_an_edge_puts_down_to_one_page_are_shown_but_degrade_nothing() {
    for are_errors_isolated in [false, true] {
        let (fleet, mut window) = (fleet(), TrafficWindow::default());
        let judgement = Some(Judgement { endpoints: 2, failing: 0, are_errors_isolated });
        let load = RegionLoad { judgement, ..region_load(REGION, 100, 30) };
        for second in 0..10 {
            record(
                &mut window,
                &fleet,
                &reported("a", 1, vec![class_load("payroll/eu", load.clone())]),
                second * 1_000,
            );
        }
        let row = window.traffic(at(9_000)).0[0];
        assert_eq!((row.errors, row.degraded), (180, u32::from(!are_errors_isolated)));
    }
}

#[test]
fn many_failures_are_no_verdict_while_detours_serve_the_users() {
    for (elsewhere, verdicts) in [(20, 0), (0, 1)] {
        let (fleet, mut window) = (fleet(), TrafficWindow::default());
        let judgement = Some(Judgement { endpoints: 2, failing: 2, are_errors_isolated: false });
        let failing = RegionLoad { judgement, ..region_load(REGION, 5, 5) };
        let regions = vec![failing.clone(), region_load("gcp/europe-west4", elsewhere, 0)];
        let load = ClassLoad { regions, ..class_load("payroll/eu", failing) };
        for second in 0..10 {
            record(&mut window, &fleet, &reported("a", 1, vec![load.clone()]), second * 1_000);
        }
        let rows = window.traffic(at(9_000)).0;
        assert_eq!(rows.iter().map(|row| row.verdicts).sum::<u32>(), verdicts, "{elsewhere} a second elsewhere");
    }
}

/// An edge that has ejected a site or fallen silent counts as getting no responses there, whatever it got just before.
#[test]
fn answered_depends_only_on_the_newest_report() {
    let measure = |last: Option<(u64, u64)>, at_ms: u64| {
        let t = after_good_seconds(last.as_slice(), at_ms);
        (t.edges, t.succeeding)
    };
    assert_eq!(measure(None, 4_500), (1, 1));
    assert_eq!(measure(None, 4_501), (1, 0), "it is silent");
    assert_eq!(measure(Some((10, 4)), 4_000), (1, 1));
    assert_eq!(measure(Some((10, 5)), 4_000), (1, 0));
    assert_eq!(measure(Some((0, 0)), 4_000), (1, 0), "it sent nothing there");
}

/// One second of an edge's traffic to the site. `rows` gives (issued, failed) per endpoint.
fn endpoint_report(fleet: &Fleet, edge: &str, site: Site, rows: &[(u64, u64)]) -> LoadEvent {
    let own = fleet.endpoints.iter().enumerate().filter(|(_, e)| (e.service, e.region) == site);
    let row = |((i, _), (issued, errors)): ((usize, &tidegate_domain::Endpoint), &(u64, u64))| EndpointLoad {
        endpoint: i.into(),
        issued: *issued,
        errors: *errors,
        is_failing: false,
    };
    let rows: Vec<EndpointLoad> = own.zip(rows).map(row).collect();
    let sum = |of: fn(&EndpointLoad) -> u64| rows.iter().map(of).sum::<u64>();
    let load = region_load(&fleet.regions[site.1.at()].name.to_string(), sum(|r| r.issued), sum(|r| r.errors));
    let classes = vec![class_load(&format!("{}/eu", fleet.services[site.0.at()].name), load)];
    let endpoints = EndpointLoads { revision: fleet.revision, rows };
    LoadEvent::Reported { edge: edge.to_owned(), group: "edge-de".to_owned(), stream: 1, classes, endpoints }
}

/// The example's first site, extended to four endpoints.
fn site_of_four() -> (Fleet, Site, Vec<EndpointIx>) {
    let mut fleet = fleet();
    let (service, region) = (fleet.endpoints[0].service, fleet.endpoints[0].region);
    let spare = fleet.endpoints.iter_mut().filter(|e| (e.service, e.region) != (service, region)).take(2);
    spare.for_each(|e| (e.service, e.region) = (service, region));
    let own = fleet.endpoints.iter().enumerate().filter(|(_, e)| (e.service, e.region) == (service, region));
    let own: Vec<EndpointIx> = own.map(|(i, _)| i.into()).collect();
    assert_eq!(own.len(), 4);
    (fleet, (service, region), own)
}

#[test]
fn failing_endpoint_is_an_outlier_and_excluded_from_its_site() {
    let (fleet, site, own) = site_of_four();
    let measure = |rows: &[(u64, u64)], revision: tidegate_domain::Revision| {
        let mut window = TrafficWindow::default();
        for edge in ["a", "b", "c"] {
            let mut load = endpoint_report(&fleet, edge, site, rows);
            let LoadEvent::Reported { endpoints, .. } = &mut load else { unreachable!() };
            endpoints.revision = revision;
            record(&mut window, &fleet, &load, 0);
        }
        let (traffic, outliers) = window.traffic(at(0));
        let outliers: Vec<_> = outliers.iter().map(|e| (e.endpoint, e.traffic.edges, e.traffic.errors)).collect();
        (traffic[0].issued, traffic[0].errors, outliers)
    };
    let one = [(25, 0), (25, 10), (25, 0), (25, 1)];
    assert_eq!(measure(&one, fleet.revision), (225, 3, vec![(own[1], 3, 30)]));
    assert_eq!(measure(&one, tidegate_domain::Revision([9; 32])), (300, 33, vec![]), "another fleet's indexes");
    let most = [(25, 10), (25, 10), (25, 10), (25, 0)];
    assert_eq!(measure(&most, fleet.revision), (300, 90, vec![]), "the whole site is failing");
    // The endpoint was ejected after three failures per edge. In the second case its siblings have too few samples to
    // compare with.
    assert_eq!(measure(&[(40, 0), (3, 3), (40, 0), (40, 0)], fleet.revision).2, [(own[1], 3, 9)]);
    assert_eq!(measure(&[(6, 0), (20, 9), (6, 0), (6, 0)], fleet.revision).2, []);
}

#[test]
fn only_edge_compares_a_failing_endpoint_with_the_few_responses_of_its_sibling() {
    let (fleet, site, _) = site_of_four();
    let cases = [
        ("three responses", &["a"][..], (3, 0), 3, (200, 200), true),
        ("two responses", &["a"], (2, 0), 2, (200, 200), false),
        ("the endpoint is often busy too", &["a"], (3, 0), 33, (200, 170), false),
        ("the sibling hangs", &["a"], (30, 0), 0, (200, 200), false),
        ("only the endpoint responds", &["a"], (30, 0), 10, (200, 190), false),
        ("several edges evaluate the site", &["a", "b"], (3, 0), 3, (200, 200), false),
    ];
    for (case, edges, sibling, successful, own, is_outlier) in cases {
        let mut window = TrafficWindow::default();
        for edge in edges {
            let mut load = endpoint_report(&fleet, edge, site, &[sibling, own]);
            let LoadEvent::Reported { classes, .. } = &mut load else { unreachable!() };
            classes[0].regions[0].successful = Some(successful);
            record(&mut window, &fleet, &load, 0);
        }
        let (traffic, outliers) = window.traffic(at(0));
        assert_eq!((outliers.len() == 1, traffic[0].errors == 0), (is_outlier, is_outlier), "{case}");
    }
}

#[test]
fn outliers_that_would_be_a_majority_leave_their_errors_with_the_site() {
    let (fleet, site, own) = site_of_four();
    for (last, site_errors) in [((30, 0), 0), ((0, 0), 400)] {
        let mut window = TrafficWindow { ejected: [(site, vec![own[0]])].into(), ..TrafficWindow::default() };
        for edge in ["a", "b"] {
            let rows = [(0, 0), (200, 200), (30, 0), last];
            record(&mut window, &fleet, &endpoint_report(&fleet, edge, site, &rows), 0);
        }
        assert_eq!(window.traffic(at(0)).0[0].errors, site_errors);
    }
}

/// The seconds in which the window reports an outlier. Two edges send each second's rows.
fn seconds_with_outliers(seconds: &[[(u64, u64); 4]]) -> Vec<u64> {
    let (fleet, site, _) = site_of_four();
    let mut window = TrafficWindow::default();
    let mut with_outliers = Vec::new();
    for (second, rows) in (0..).zip(seconds) {
        let ms = second * 1_000;
        for edge in ["a", "b"] {
            record(&mut window, &fleet, &endpoint_report(&fleet, edge, site, rows), ms);
        }
        window.expire(at(ms));
        if !window.traffic(at(ms)).1.is_empty() {
            with_outliers.push(second);
        }
    }
    with_outliers
}

#[test]
fn endpoints_that_recover_last_from_shared_errors_are_no_outliers() {
    let (good, bad) = ((25, 0), (25, 25));
    let mut seconds = vec![[bad; 4], [bad; 4], [good, good, bad, bad]];
    seconds.extend([[good; 4]; 12]);
    assert_eq!(seconds_with_outliers(&seconds), Vec::<u64>::new());
}

#[test]
fn endpoint_that_keeps_failing_after_shared_errors_becomes_an_outlier() {
    let (good, bad) = ((25, 0), (25, 25));
    let mut seconds = vec![[bad; 4]];
    seconds.extend([[good, good, good, bad]; 12]);
    assert_eq!(seconds_with_outliers(&seconds), [6, 7, 8, 9, 10, 11, 12]);
}

#[test]
fn endpoint_that_failed_alone_stays_an_outlier_while_proxies_eject_it() {
    let (good, ejected) = ((25, 0), (0, 0));
    let mut seconds = vec![[good, good, good, (3, 3)]];
    seconds.extend([[good, good, good, ejected]; 5]);
    assert_eq!(seconds_with_outliers(&seconds), [0, 1, 2, 3, 4, 5]);
}

#[test]
fn endpoint_that_failed_most_of_a_quiet_second_alone_stays_an_outlier() {
    let (good, idle) = ((25, 0), (0, 0));
    let mut seconds = vec![[good, good, good, idle], [idle, idle, idle, (3, 3)]];
    seconds.extend([[good, good, good, idle]; 5]);
    assert_eq!(seconds_with_outliers(&seconds), [1, 2, 3, 4, 5, 6]);
}

/// Two thousand endpoints, every tenth of which fails: the view stays small.
#[test]
fn rows_are_bounded() {
    let (mut fleet, site, _) = site_of_four();
    let template = fleet.endpoints[0].clone();
    let regions: Vec<RegionIx> =
        (0..fleet.regions.len()).filter(|r| !fleet.regions[*r].vantage_only).map(RegionIx::from).collect();
    fleet.endpoints.clear();
    for i in 0..2_000 {
        fleet.endpoints.push(tidegate_domain::Endpoint { region: regions[i % regions.len()], ..template.clone() });
    }
    let mut window = TrafficWindow::default();
    for region in &regions {
        let count = fleet.endpoints.iter().filter(|e| e.region == *region).count();
        // Few enough that all fit, except in the last regions.
        let rows: Vec<(u64, u64)> = (0..count).map(|i| if i < 16 { (20, 20) } else { (20, 0) }).collect();
        for edge in ["a", "b"] {
            let load = endpoint_report(&fleet, &format!("{edge}{}", region.0), (site.0, *region), &rows);
            record(&mut window, &fleet, &load, 0);
        }
    }
    let (traffic, outliers) = window.traffic(at(0));
    assert_eq!(traffic.len(), regions.len());
    assert_eq!(outliers.len(), EndpointTraffic::TOTAL_MAX.min(regions.len() * EndpointTraffic::PER_REGION_MAX));
}

/// A fleet with this many extra services of one class each: `s0/all`, `s1/all`, …
fn large(services: usize) -> Fleet {
    let mut fleet = fleet();
    let (service, mut class) = (fleet.services[0].clone(), fleet.classes[0].clone());
    class.name = Name::new("all").unwrap();
    for i in 0..services {
        let (name, classes) = (Name::new(&format!("s{i}")).unwrap(), vec![fleet.classes.len().into()]);
        fleet.classes.push(tidegate_domain::Class { service: fleet.services.len().into(), ..class.clone() });
        fleet.services.push(tidegate_domain::Service { name, classes, ..service.clone() });
    }
    fleet
}

/// `cargo test -p tidegate-controller thousand_edges -- --ignored --nocapture`
#[test]
#[ignore = "a benchmark that takes seconds and hundreds of megabytes"]
#[allow(clippy::disallowed_methods)] // it measures real time
fn bench_thousand_edges() {
    let (edges, services) = (1_000_u32, 1_000_usize);
    let fleet = large(services);
    let names = NameIndex::of(&fleet);
    let (mut window, mut demand) = (TrafficWindow::default(), Demand::default());
    let class = |i| class_load(&format!("s{i}/all"), region_load(REGION, 20, 0));
    let mut load = reported("", 1, (0..services).map(class).collect());
    let (mut taken, mut cycled) = (Duration::ZERO, Duration::ZERO);
    for second in 0..6 {
        let (now, begun) = (at(second * 1_000), Instant::now());
        for i in 0..edges {
            let LoadEvent::Reported { edge, group, classes, .. } = &mut load else { unreachable!() };
            *edge = format!("edge-{i}");
            demand.record(&names, group, classes, now);
            window.record(&fleet, &names, &load, now);
        }
        taken = begun.elapsed();
        let begun = Instant::now();
        demand.settle(&fleet, now);
        window.expire(now);
        let (traffic, _) = window.traffic(now);
        assert_eq!((traffic.len(), traffic[0].edges), (services, edges));
        assert!(demand.measured().len() <= services);
        cycled = begun.elapsed();
    }
    println!("{edges} edges, {services} services: a second's reports {taken:?}, a cycle {cycled:?}");
}
