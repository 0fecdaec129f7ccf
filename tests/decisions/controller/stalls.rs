//! Tests that stalls of the whole fleet, of edges and of the server blame no region.

use crate::world::*;
use tidegate_controller::*;
use tidegate_domain::*;

/// A world in which the test itself sends the probers' and edges' reports.
struct Scripted {
    w: World,
    random: u64,
}

impl Scripted {
    fn new(seed: u64) -> Self {
        let mut w = World::settled(payroll(&[("minDwell: 30min", "minDwell: 20s")]));
        w.run(15_000);
        w.silent = (0..w.fleet().vantages.len()).collect();
        Self { w, random: seed }
    }
    fn below(&mut self, n: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % n
    }
    /// Each prober reports about `percent` of the endpoints as slow.
    fn probe(&mut self, percent: u64) {
        let (fleet, sequence) = (self.w.fleet(), self.w.clock);
        let report = |v| {
            let state = |_| if self.below(100) < percent { TargetState::Slow } else { TargetState::Ok };
            Input::Report(vantage_report(&fleet, v, sequence, fleet.endpoints.iter().map(state).collect()))
        };
        let reports = (0..fleet.vantages.len()).map(report).collect();
        self.w.feed(reports);
    }
    /// Two edges of each group report the planned load. `errors` gives the percentage that fails, by group and region.
    fn report(&mut self, seconds: u64, errors: impl Fn(&str, RegionIx) -> u64) {
        let (fleet, plan, mut reports) = (self.w.fleet(), self.w.plan(), Vec::new());
        for (g, group) in fleet.groups.iter().enumerate() {
            let class = |s: &ClassSplit| {
                let load = |w: &Weight| {
                    let issued = fleet.demand(s.class, s.group).0 * u64::from(w.share.get()) * seconds / 20_000_000;
                    let errors = issued * errors(group.name.as_str(), w.region) / 100;
                    let region = fleet.regions[w.region.at()].name.to_string();
                    RegionLoad { region, issued, errors, ..RegionLoad::default() }
                };
                let interval = Millis(seconds * 1_000);
                ClassLoad { interval, ..class_load(fleet.class_name(s.class), s.weights.iter().map(load).collect()) }
            };
            let classes: Vec<ClassLoad> = plan.splits.iter().filter(|s| s.group.at() == g).map(class).collect();
            reports.extend([1, 2].map(|edge| Input::Load(load_report(group.name.as_str(), edge, classes.clone()))));
        }
        self.w.feed(reports);
    }
    /// Lets one second pass, with reports from the edges and then from the probers.
    fn second(&mut self, slow_percent: u64, errors: impl Fn(&str, RegionIx) -> u64) {
        self.report(1, errors);
        self.probe(slow_percent);
        self.w.run(1_000);
    }
    fn calm(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.second(0, |_, _| 0));
    }
}

/// The noise follows runs of the demo on a starved host. In a burst, probers see a random part of all endpoints slow.
/// Timeouts hit the regions very unevenly, miss some, and outlast the burst. With the last seed, probers notice nothing.
#[test]
fn shared_stalls_during_a_drain_and_restore_move_nothing() {
    for seed in 1..=3 {
        let mut s = Scripted::new(seed);
        s.calm(6);
        let (plan, first) = (s.w.plan(), s.w.generation());
        let (mut burst_ends, mut next_burst, mut severity) = (0, 0, 0);
        for second in 0..100 {
            if second == next_burst {
                burst_ends = second + 1 + s.below(6);
                (next_burst, severity) = (burst_ends + 1 + s.below(6), if seed < 3 { 30 + s.below(70) } else { 0 });
            }
            let errors: Vec<u64> = (0..10).map(|_| s.below(110).saturating_sub(40)).collect();
            // Only a first burst that reaches every region differs from a gray failure without the probers.
            let errors = if seed == 3 && second == 0 { vec![40; 10] } else { errors };
            s.second(if second < burst_ends { severity } else { 0 }, |group, region| {
                if second <= burst_ends && group == "edge-de" { errors[region.at()] } else { 0 }
            });
            match second {
                8 => drop(s.w.command(drain("aws")).unwrap()),
                45 => {
                    assert_eq!(s.w.carried("aws"), 0, "seed {seed}");
                    s.w.command(restore("aws")).unwrap();
                }
                _ => {}
            }
        }
        let changes = s.w.generation() - first;
        let decisions: Vec<&String> = s.w.notifications_of("decision").into_iter().map(|n| &n.text).collect();
        assert!(changes <= 8, "seed {seed}: {changes} plan changes: {decisions:#?}");
        s.calm(30);
        assert_eq!((s.w.generation() - first, s.w.plan()), (changes, plan), "seed {seed}");
        assert_eq!(s.w.model().findings(), [], "seed {seed}");
        for split in s.w.published.iter().flat_map(|p| &p.plan.splits) {
            assert!(split.weights.iter().all(|w| w.share.get() <= 6_000), "seed {seed}: {split:?}");
        }
    }
}

#[test]
fn edges_that_fail_everywhere_blame_no_region_that_only_they_use() {
    let mut s = Scripted::new(0);
    let first = s.w.generation();
    (0..15).for_each(|_| s.second(0, |group, _| if group == "edge-de" { 30 } else { 0 }));
    assert_eq!((s.w.generation(), &s.w.model().state.passive_failures), (first, &Vec::new()));
}

/// The edges' requests to one region time out during a pause, and again in the burst that follows.
#[test]
fn errors_of_a_paused_edge_blame_no_region() {
    for (seconds, blamed) in [(3, false), (1, true)] {
        let mut s = Scripted::new(0);
        s.calm(6);
        let aws = s.w.region("aws/eu-central-1");
        let errors = |_: &str, region| if region == aws { 40 } else { 0 };
        s.report(seconds, errors);
        s.second(0, errors);
        s.calm(3);
        assert_eq!(!s.w.model().findings().is_empty(), blamed, "a report that covers {seconds} s");
    }
}

#[test]
fn reports_that_queue_while_the_server_is_stalled_are_no_surge() {
    let mut s = Scripted::new(0);
    s.calm(15);
    s.w.stalled = true;
    s.w.run(6_000);
    s.w.stalled = false;
    (0..6).for_each(|_| s.report(1, |_, _| 0));
    for _ in 0..15 {
        s.calm(1);
        assert_eq!(s.w.model().edge_measurements.demand, []);
    }
}
