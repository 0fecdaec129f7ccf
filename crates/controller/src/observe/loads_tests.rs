//! Tests drain phases against given load reports and times.

use super::progress::{DrainPhase, DrainProgress, emptying};
use super::*;
use crate::observe::fixtures::{class_load, fleet, region_load, reported};
use crate::protocol::input::RegionLoad;
use tidegate_domain::{Bps, ClassSplit, EndpointIx, Weight};

const S: u64 = 1_000_000_000;

fn report(region: &str, issued: u64, open: u64) -> Vec<ClassLoad> {
    let load = RegionLoad { open, ..region_load(region, issued, 0) };
    vec![ClassLoad { interval: Millis(2_000), ..class_load("pay/eu", load) }]
}

fn opened(loads: &mut Loads, stream: u64) {
    loads.record(None, &LoadEvent::Opened { edge: "e1".to_owned(), stream }, Mono(S));
}

fn record_report(loads: &mut Loads, stream: u64, classes: Vec<ClassLoad>, now: Mono) {
    loads.record(None, &reported("e1", stream, classes), now);
}

fn list(loads: &mut Loads, listed: &[&str]) {
    let regions = BTreeMap::from([("aws/a".to_owned(), RegionIx(0)), ("gcp/b".to_owned(), RegionIx(1))]);
    let available = listed.iter().map(|region| regions[*region]).collect();
    loads.listed = Arc::new(Listed {
        classes: BTreeMap::from([("pay/eu".to_owned(), ClassIx(0))]),
        regions,
        regions_by_class: vec![available],
        routed: BTreeMap::from([("edge-de".to_owned(), BTreeSet::from([ClassIx(0)]))]),
    });
}

fn aws(key: &ClassRegion) -> bool {
    key.1 == "aws/a"
}

/// One connected edge that reported on a listed region at 1 s.
fn one_edge(issued: u64, open: u64) -> (Loads, BTreeSet<String>) {
    let mut loads = Loads::default();
    list(&mut loads, &["aws/a", "gcp/b"]);
    opened(&mut loads, 1);
    record_report(&mut loads, 1, report("aws/a", issued, open), Mono(S));
    (loads, BTreeSet::from(["e1".to_owned()]))
}

#[derive(Debug, PartialEq)]
struct Emptying {
    done: bool,
    open: u64,
    waits: Vec<String>,
}

impl From<DrainProgress> for Emptying {
    fn from(progress: DrainProgress) -> Self {
        Self { done: progress.phase == DrainPhase::Done, open: progress.open.unwrap(), waits: progress.waits }
    }
}

fn evaluate(loads: &Loads, connected: &BTreeSet<String>, now: u64, longest: Option<Millis>) -> Emptying {
    let since = Mono(2 * S);
    let observed = loads.observed_load(connected, Some(since), Mono(now * S), &aws);
    emptying(&observed, &[], since, Mono(now * S), Millis(20_000), longest).into()
}

#[test]
fn rates_are_per_second_and_unknown_names_are_dropped() {
    let (mut loads, connected) = one_edge(7, 2);
    record_report(&mut loads, 1, [report("aws/a", 7, 2), report("mars/x", 9, 9)].concat(), Mono(S));
    let observed = loads.observed_load(&connected, None, Mono(S), &aws);
    assert_eq!((observed.milli_rps, observed.open, observed.reporting), (3_500, 2, 1));
    assert_eq!(loads.by_region(Mono(S)), BTreeMap::from([("aws/a".into(), (3_500, 2)), ("gcp/b".into(), (0, 0))]));
    let later = loads.observed_load(&connected, None, Mono(9 * S), &aws);
    assert_eq!(later.silent, ["e1"], "a stale report does not count");
}

#[test]
fn a_reported_stream_is_waited_for_until_it_ends() {
    let (mut loads, connected) = one_edge(4, 1);
    record_report(&mut loads, 1, report("aws/a", 0, 1), Mono(3 * S));
    assert_eq!((evaluate(&loads, &connected, 4, None).done, evaluate(&loads, &connected, 4, None).open), (false, 1));
    record_report(&mut loads, 1, report("aws/a", 1, 0), Mono(4 * S));
    assert!(!evaluate(&loads, &connected, 4, None).done, "a new request came");
    record_report(&mut loads, 1, Vec::new(), Mono(5 * S));
    assert_eq!(evaluate(&loads, &connected, 5, None), Emptying { done: true, open: 0, waits: vec![] });
}

#[test]
fn grace_period_does_not_cover_new_requests() {
    let (mut loads, connected) = one_edge(4, 1);
    record_report(&mut loads, 1, report("aws/a", 1, 0), Mono(60 * S));
    assert!(!evaluate(&loads, &connected, 60, None).done);
    record_report(&mut loads, 1, report("aws/a", 0, 1), Mono(61 * S));
    assert!(evaluate(&loads, &connected, 61, None).done, "the stream stays");
}

#[test]
fn drain_waits_for_requests_open_when_region_was_unlisted() {
    let (mut loads, connected) = one_edge(4, 3);
    list(&mut loads, &["gcp/b"]);
    record_report(&mut loads, 1, Vec::new(), Mono(3 * S));
    let waits = evaluate(&loads, &connected, 4, None);
    assert_eq!((waits.done, waits.open), (false, 3));
    assert!(waits.waits[0].contains("e1 (3 open)"), "{waits:?}");
    assert_eq!(waits.waits[1], "the grace period for open requests ends in 18 s");
    // A route timeout bounds the wait.
    record_report(&mut loads, 1, Vec::new(), Mono(6 * S));
    assert!(!evaluate(&loads, &connected, 7, Some(Millis(5_000))).done);
    assert!(evaluate(&loads, &connected, 8, Some(Millis(5_000))).done);
    // Without one, the grace period does.
    record_report(&mut loads, 1, Vec::new(), Mono(21 * S));
    assert!(!evaluate(&loads, &connected, 21, None).done);
    let over = evaluate(&loads, &connected, 22, None);
    assert!(over.done && over.open == 3 && over.waits.iter().any(|w| w.contains("has passed")), "{over:?}");
    // Once the region is listed again, no report means idle.
    list(&mut loads, &["aws/a", "gcp/b"]);
    record_report(&mut loads, 1, Vec::new(), Mono(23 * S));
    assert_eq!(evaluate(&loads, &connected, 23, None).open, 0);
}

#[test]
fn idle_region_is_drained_after_the_next_report() {
    let (mut loads, connected) = one_edge(0, 0);
    let before = evaluate(&loads, &connected, 3, None);
    assert!(!before.done && before.waits[0].contains("weight was removed: e1"), "{before:?}");
    record_report(&mut loads, 1, Vec::new(), Mono(3 * S));
    assert!(evaluate(&loads, &connected, 3, None).done);
}

#[test]
fn edges_that_do_not_report_are_named() {
    let (mut loads, mut connected) = one_edge(0, 0);
    connected.insert("e2".to_owned());
    record_report(&mut loads, 1, Vec::new(), Mono(19 * S));
    let some = evaluate(&loads, &connected, 20, None);
    assert!(!some.done && some.waits[0].ends_with("open streams: e2"), "{some:?}");
    record_report(&mut loads, 1, Vec::new(), Mono(21 * S));
    assert!(evaluate(&loads, &connected, 22, None).done, "the grace period has passed");
    let nobody = evaluate(&Loads::default(), &connected, 3, None);
    assert!(nobody.done && nobody.waits[0].starts_with("no edge reports"), "{nobody:?}");
}

#[test]
fn emptied_time_is_kept_while_weight_stays_zero() {
    let mut loads = Loads::default();
    loads.note_drains(&[(7, true)], false, Mono(S));
    assert_eq!(loads.emptied(7), None);
    loads.note_drains(&[(7, true)], true, Mono(2 * S));
    loads.note_drains(&[(7, true), (8, false)], true, Mono(3 * S));
    assert_eq!((loads.emptied(7), loads.emptied(8)), (Some(Mono(2 * S)), None));
    loads.note_drains(&[(7, false)], true, Mono(4 * S));
    assert_eq!(loads.emptied(7), None);
}

#[test]
fn superseded_stream_is_ignored() {
    let (mut loads, connected) = one_edge(0, 1);
    opened(&mut loads, 2);
    record_report(&mut loads, 1, report("aws/a", 0, 9), Mono(S));
    loads.record(None, &LoadEvent::Gone { edge: "e1".to_owned(), stream: 1 }, Mono(S));
    record_report(&mut loads, 2, report("aws/a", 0, 2), Mono(2 * S));
    assert_eq!(loads.observed_load(&connected, None, Mono(2 * S), &aws).open, 2);
}

/// Each server numbers an edge's streams separately. The stream opened last counts, in whatever order the updates
/// arrive.
#[test]
fn an_edge_that_moved_between_servers_counts_once() {
    let (mut loads, connected) = one_edge(0, 1);
    let servers: [Arc<str>; 2] = ["server-2 7".into(), "server-3 9".into()];
    let send = |loads: &mut Loads, server: usize, stream, open: Option<u64>, at: u64| {
        let opened = LoadEvent::Opened { edge: "e1".to_owned(), stream };
        let load = open.map_or(opened, |open| reported("e1", stream, report("aws/a", 0, open)));
        loads.record(Some(&servers[server]), &load, Mono(at * S))
    };
    let open = |loads: &Loads, at: u64| loads.observed_load(&connected, None, Mono(at * S), &aws).open;
    // The edge moved from this server, which has not seen the stream end yet, to the second and then the third.
    assert!(send(&mut loads, 1, 4, None, 4) && send(&mut loads, 1, 4, Some(3), 5));
    assert!(!send(&mut loads, 0, 70, None, 2) && !send(&mut loads, 0, 70, Some(9), 3), "an older update arrives late");
    record_report(&mut loads, 1, report("aws/a", 0, 5), Mono(5 * S));
    assert_eq!(open(&loads, 5), 3);
    // The event for its return is lost, so its reports count once the other stream is silent.
    assert!(!send(&mut loads, 0, 71, Some(2), 10) && send(&mut loads, 0, 71, Some(2), 11));
    assert_eq!(open(&loads, 11), 2);
    loads.record(Some(&servers[0]), &LoadEvent::Gone { edge: "e1".to_owned(), stream: 71 }, Mono(12 * S));
    assert!(send(&mut loads, 1, 5, Some(1), 12), "no other stream is open");
}

/// The edges of an unreachable server cannot be observed, only waited for.
#[test]
fn drain_names_and_waits_for_unreachable_server() {
    let (mut loads, connected) = one_edge(0, 0);
    record_report(&mut loads, 1, Vec::new(), Mono(3 * S));
    let progress = |unreachable: &[String], now: u64| {
        let observed = loads.observed_load(&connected, Some(Mono(2 * S)), Mono(now * S), &aws);
        Emptying::from(emptying(&observed, unreachable, Mono(2 * S), Mono(now * S), Millis(5_000), None))
    };
    assert!(progress(&[], 3).done);
    let waits = progress(&["server-2".to_owned()], 3);
    assert!(!waits.done && waits.waits[0].ends_with("open streams: server-2"), "{waits:?}");
    assert!(!progress(&["server-2".to_owned()], 7).done, "time shows nothing about its edges");
}

/// An edge that keeps its own counts still reports an unlisted region, and its report ends the wait immediately.
#[test]
fn report_for_unlisted_region_ends_the_wait() {
    let (mut loads, connected) = one_edge(4, 3);
    list(&mut loads, &["gcp/b"]);
    record_report(&mut loads, 1, report("aws/a", 0, 3), Mono(3 * S));
    let waits = evaluate(&loads, &connected, 3, None);
    assert_eq!((waits.done, waits.open, waits.waits.len()), (false, 3, 2), "{waits:?}");
    record_report(&mut loads, 1, report("aws/a", 0, 0), Mono(4 * S));
    assert_eq!(evaluate(&loads, &connected, 4, None), Emptying { done: true, open: 0, waits: vec![] });
    record_report(&mut loads, 1, Vec::new(), Mono(5 * S));
    assert!(evaluate(&loads, &connected, 5, None).done);
}

/// The tracked listing must match what edges are served, or a drain would wait for an idle region or miss an open
/// stream.
#[test]
fn listed_regions_match_translated_assignments() {
    let fleet = fleet();
    let mut plan = Plan { fleet: fleet.revision, ..Plan::default() };
    for class in (0..fleet.classes.len()).map(ClassIx::from) {
        for group in (0..fleet.groups.len()).map(GroupIx::from) {
            let first = (0..fleet.regions.len()).map(RegionIx::from).find(|r| fleet.permits(class, *r));
            let serving = match fleet.permits_group(class, group) {
                true if group.at() == 1 => Serving::NoRegion,
                true => Serving::Routed { shed: Bps::ZERO },
                false => Serving::WrongJurisdiction,
            };
            let weights = first.map(|region| Weight { region, share: Bps::FULL }).into_iter().collect();
            plan.splits.push(ClassSplit { class, group, serving, weights, spill: Vec::new() });
        }
    }
    // One region is ejected entirely.
    let gone = fleet.endpoints[0].region;
    let out = fleet.endpoints.iter().enumerate().filter(|(_, e)| e.region == gone).map(|(i, _)| EndpointIx::from(i));
    plan.excluded_endpoints = out.collect();
    let resolved = fleet.endpoints.iter().map(|e| (e.host.to_ascii_lowercase(), vec![[192, 0, 2, 1].into()])).collect();
    let mut loads = Loads::default();
    loads.set_plan(&fleet, &plan);
    let listed = &loads.listed;
    let mut draining = 0;
    for group in tidegate_translate::translate_resolved(&fleet, &plan, &resolved).expect("translates") {
        let mut served: BTreeSet<ClassRegion> = BTreeSet::new();
        for (cluster, assignment) in &group.endpoints {
            draining += assignment.endpoints.iter().filter(|l| l.load_balancing_weight.is_none()).count();
            let regions = assignment.endpoints.iter().filter_map(|l| l.locality.as_ref());
            served.extend(regions.map(|l| (cluster.clone(), l.region.clone())));
        }
        let name = fleet.groups[group.group.at()].name.to_string();
        let mut tracked: BTreeSet<ClassRegion> = BTreeSet::new();
        for class in listed.classes.keys() {
            tracked.extend(listed.regions.keys().map(|region| (class.clone(), region.clone())));
        }
        tracked.retain(|key| listed.contains(&name, key));
        assert_eq!(tracked, served, "{name}");
    }
    assert!(draining > 0);
}

#[test]
fn group_is_not_measured_while_a_large_part_of_its_proxies_is_disconnected() {
    let fleet = fleet();
    for (lost, at, measured) in [(100, 30, false), (5, 30, true), (100, 700, true)] {
        let (mut loads, _) = one_edge(lost, 0);
        loads.record(None, &LoadEvent::Gone { edge: "e1".to_owned(), stream: 1 }, Mono(S));
        loads.record(None, &reported("e2", 2, report("aws/a", 100, 0)), Mono(at * S));
        let mut view = PodView::default();
        loads.describe_use(&NameIndex::of(&fleet), Mono(at * S), &mut view);
        assert_eq!(view.measured_groups.len(), usize::from(measured), "{lost} lost, at {at} s");
    }
}

#[test]
fn lost_group_holds_back_no_removal_of_pods() {
    let names = NameIndex::of(&fleet());
    let group = names.group("edge-de").unwrap();
    let mut loads = Loads::default();
    loads.set_plan(&fleet(), &Plan::default());
    record_report(&mut loads, 1, vec![class_load("payroll/eu", region_load("aws/eu-central-1", 50, 0))], Mono(S));
    let view = |loads: &Loads| {
        let mut view = PodView::default();
        loads.describe_use(&names, Mono(10 * S), &mut view);
        view
    };
    assert_eq!(view(&loads).silent_groups, [group]);
    assert_eq!(view(&loads).receiving.len(), 1, "a silent edge may still be routing");

    loads.set_lost_groups(BTreeSet::from(["edge-de".to_owned()]));
    assert_eq!(view(&loads).measured_groups, [group]);
    assert!(view(&loads).receiving.is_empty());
}

#[test]
fn errors_of_quiet_edges_add_up_until_their_reports_are_stale() {
    let mut loads = Loads::default();
    list(&mut loads, &["aws/a"]);
    for edge in ["e1", "e2"] {
        let classes = vec![class_load("pay/eu", region_load("aws/a", 3, 2))];
        loads.record(None, &reported(edge, 1, classes), Mono(S));
    }
    assert_eq!(loads.by_service(Mono(S))["pay"], ServiceRequests { issued: 6, errors: 4 });
    assert!(loads.by_service(Mono(10 * S)).is_empty());
}
