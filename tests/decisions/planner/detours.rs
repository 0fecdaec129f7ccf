//! Short faults: traffic returns in one step, unless something speaks against that.

use crate::fixtures::{edge_stats, paused_until};
use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::{lint, why};

const AWS: &str = "aws/eu-central-1";
const AZURE: &str = "azure/westeurope";
const GCP: &str = "gcp/europe-west4";

/// One endpoint and one prober in each of three clouds, with the default rules. AWS serves.
fn three_clouds() -> Fleet {
    let mut builder = three_areas()
        .region(AWS, "DE", "europe", 500, 100)
        .region(AZURE, "NL", "europe", 500, 120)
        .region(GCP, "NL", "europe", 500, 140)
        .group("edge-de", "DE", "europe")
        .service("shop")
        .class("eu", only(&["DE", "NL"]), 0, &[("edge-de", 100)])
        .endpoints_everywhere(1);
    for (i, location) in [AWS, AZURE, GCP].into_iter().enumerate() {
        builder = builder.vantage(&format!("prober-{i}"), location);
    }
    builder.build()
}

/// A fleet whose proxies report their load.
struct Shop {
    w: World,
    /// Requests end in errors wherever probes fail.
    has_errors: bool,
    moved_primaries: Vec<MovedPrimary>,
}

impl Shop {
    fn new(fleet: Fleet) -> Self {
        let mut shop = Self { w: World::steady(fleet), has_errors: false, moved_primaries: Vec::new() };
        shop.run(60_000, &[]);
        assert_eq!(shop.share(), 10_000);
        shop
    }

    /// One cycle in which every prober sees this `state` in the `faulty` regions.
    fn tick(&mut self, faulty: &[&str], state: TargetState) {
        let faulty: Vec<RegionIx> = faulty.iter().map(|name| region(&self.w.fleet, name)).collect();
        let signal = |region: &RegionIx| SiteSignal {
            region: *region,
            service: ServiceIx(0),
            group: Some(GroupIx(0)),
            failing: true,
            partly_failing: false,
            has_errors: self.has_errors,
        };
        let signals = faulty.iter().map(signal).collect();
        self.w.tick_with(500, |CycleInput { fleet, view, now, .. }| {
            let is_faulty = |e: EndpointIx| faulty.contains(&fleet.endpoints[e.at()].region);
            view.reports = view_of(fleet, *now, |_, e| if is_faulty(e) { state } else { TargetState::Ok }).reports;
            view.signals = signals;
            view.measured_load = vec![(ClassIx(0), GroupIx(0), rps(100))];
            view.moved_primaries.clone_from(&self.moved_primaries);
        });
        self.w.repeat_cycle();
    }

    fn run(&mut self, ms: u64, failing: &[&str]) {
        (0..ms / 500).for_each(|_| self.tick(failing, TargetState::Failing));
    }

    /// Fails AWS for `ms`, and runs the first cycle in which it passes its checks again.
    fn fault(&mut self, ms: u64) {
        self.run(ms, &[AWS]);
        assert_eq!(self.share(), 0);
        self.run(500, &[]);
    }

    /// The time until AWS has traffic again, if that is within five minutes. It must then have all of it.
    fn time_to_return(&mut self) -> Option<u64> {
        let start = self.w.clock;
        while self.share() == 0 && self.w.clock < start + 300_000 {
            self.run(500, &[]);
        }
        assert!([0, 10_000].contains(&self.share()), "{}", self.share());
        (self.share() > 0).then_some(self.w.clock - start)
    }

    fn share(&self) -> u16 {
        self.w.share("shop/eu", "edge-de", AWS)
    }

    fn waits(&self) -> Vec<String> {
        let waits = &self.w.split_report("shop/eu", "edge-de").waits;
        waits.iter().map(|reason| why::reason_message(reason, &self.w.fleet)).collect()
    }
}

#[test]
fn traffic_returns_after_up_after_or_half_the_fault() {
    let cases = [(3_000, Some(4_500)), (20_000, Some(10_000)), (59_000, Some(29_500)), (60_000, None)];
    for mode in [Mode::Full, Mode::Failover] {
        for (length, expected) in cases {
            let mut fleet = three_clouds();
            fleet.rules.mode = mode;
            let mut shop = Shop::new(fleet);
            shop.fault(length);
            assert_eq!(shop.time_to_return(), expected, "{mode:?}, {length} ms");
            shop.run(1_000, &[]);
            assert!(shop.w.state.detours.is_empty() && shop.w.state.short_faults.is_empty());
        }
    }
}

#[test]
fn waits_and_moves_say_what_happens() {
    let mut shop = Shop::new(three_clouds());
    shop.fault(20_000);
    let wait = |left| {
        format!(
            "the fault in {AWS} was short, so traffic returns in one step in {left} if it stays healthy and has room"
        )
    };
    assert_eq!(shop.waits(), [wait(Millis(10_000))]);
    shop.run(7_000, &[]);
    assert_eq!(shop.waits(), [wait(Millis(3_000))]);
    shop.run(3_000, &[]);
    let moved = why::move_message(&shop.w.report().moves[0], &shop.w.fleet);
    assert!(
        moved.ends_with(&format!("100 % moved (voluntary): {AWS} is healthy again after a short fault")),
        "{moved}"
    );

    shop.fault(60_000);
    shop.run(20_000, &[]);
    assert!(shop.waits()[0].ends_with("more for the dwell time"), "{:?}", shop.waits());
}

#[test]
fn worker_that_is_blocked_every_minute_causes_no_lasting_move() {
    let mut two_clouds = three_clouds();
    two_clouds.vantages.truncate(2);
    for fleet in [three_clouds(), two_clouds] {
        let mut shop = Shop::new(fleet);
        for minute in 0..20 {
            shop.fault(3_000);
            assert_eq!(shop.time_to_return(), Some(4_500), "minute {minute}");
            shop.run(52_000, &[]);
        }
    }
}

#[test]
fn relapses_in_which_requests_fail_grow_the_hold_down() {
    let mut two_clouds = three_clouds();
    two_clouds.vantages.truncate(2);
    for fleet in [three_clouds(), two_clouds] {
        let mut shop = Shop::new(fleet);
        let delays = [true, true, false, false, true, true].map(|has_errors| {
            shop.has_errors = has_errors;
            shop.fault(3_000);
            let announced = shop.w.split_report("shop/eu", "edge-de").waits.clone();
            let delay = shop.time_to_return().unwrap();
            assert_eq!(announced, [Reason::Detour { region: RegionIx(0), left: Millis(delay) }]);
            shop.run(5_000, &[]);
            delay
        });
        assert_eq!(delays, [4_500, 18_000, 36_000, 36_000, 36_000, 72_000]);
    }
}

#[test]
fn hangs_that_outlast_clients_grow_the_hold_down_without_errors() {
    let mut shop = Shop::new(three_clouds());
    let delays = [(); 3].map(|()| {
        shop.fault(12_000);
        let delay = shop.time_to_return().unwrap();
        shop.run(5_000, &[]);
        delay
    });
    assert_eq!(delays, [6_000, 18_000, 36_000]);
}

#[test]
fn relapse_before_the_return_belongs_to_the_same_fault() {
    for (second, expected) in [(16_000, Some(20_000)), (36_000, None)] {
        let mut shop = Shop::new(three_clouds());
        shop.fault(20_000);
        shop.run(3_500, &[]);
        shop.fault(second);
        assert_eq!(shop.time_to_return(), expected, "{second} ms");
    }
}

#[test]
fn short_fault_does_not_end_the_dwell_time_of_an_outage() {
    let mut shop = Shop::new(three_clouds());
    shop.fault(90_000);
    shop.run(120_000, &[]);
    shop.fault(3_000);
    assert_eq!(shop.time_to_return(), None);
}

#[test]
fn slow_probes_are_a_detour_too() {
    let mut shop = Shop::new(three_clouds());
    (0..6).for_each(|_| shop.tick(&[AWS], TargetState::Slow));
    assert_eq!(shop.share(), 6_600);
    shop.run(5_000, &[]);
    assert_eq!(shop.share(), 10_000);
}

#[test]
fn traffic_returns_to_its_first_region_if_the_standby_fails_too() {
    let mut shop = Shop::new(three_clouds());
    shop.run(3_000, &[AWS]);
    shop.run(3_000, &[AWS, AZURE]);
    assert_eq!(shop.w.share("shop/eu", "edge-de", GCP), 10_000);
    assert!(shop.time_to_return().is_some());
    shop.run(60_000, &[]);
    assert_eq!(shop.share(), 10_000);
}

#[test]
fn every_split_of_a_lost_provider_gets_its_earlier_weights() {
    let mut w = World::steady(payroll());
    let before = w.weights();
    w.kill("aws");
    w.run(8_000);
    assert_ne!(w.weights(), before);
    w.dead.clear();
    w.run(5_000);
    assert_eq!(w.weights(), before);
}

#[test]
fn return_obeys_pauses_and_an_impaired_api() {
    type Hold = fn(&mut World);
    let holds: [(&str, Hold); 5] = [
        ("paused for safety moves", |w| w.intents.automation.safety = paused_until(None)),
        ("paused for economic moves", |w| w.intents.automation.economic = paused_until(None)),
        ("paused or aborted the ramps", |w| w.intents.ramps_paused = true),
        ("paused or aborted the ramps", |w| w.intents.ramps_aborted_until = Some(w.wall() + Millis(600_000))),
        ("the API of aws is impaired", |w| w.override_api("aws", true, 600_000)),
    ];
    for (reason, hold) in holds {
        let mut shop = Shop::new(three_clouds());
        shop.fault(3_000);
        hold(&mut shop.w);
        assert_eq!(shop.time_to_return(), None, "{reason}");
        assert!(shop.waits()[0].contains(reason), "{:?}", shop.waits());
        shop.w.intents = Intents::default();
        assert_eq!(shop.time_to_return(), Some(500), "{reason}");
    }
}

#[test]
fn freeze_window_does_not_prolong_a_detour() {
    let mut shop = Shop::new(three_clouds());
    let from = shop.w.wall();
    shop.w.fleet.rules.freeze.push(FreezeWindow { from, until: from + Millis(3_600_000), reason: "sale".to_owned() });
    shop.fault(3_000);
    assert_eq!(shop.time_to_return(), Some(4_500));
}

#[test]
fn failing_requests_delay_the_return() {
    let mut shop = Shop::new(three_clouds());
    shop.fault(3_000);
    shop.w.traffic = vec![edge_stats(RegionIx(0), GroupIx(0), &[(100, 20)])];
    assert_eq!(shop.time_to_return(), None);
    assert_eq!(shop.waits(), ["1 of 1 edges see 20 % of their requests fail there"]);
    shop.w.traffic.clear();
    assert_eq!(shop.time_to_return(), Some(500));
}

#[test]
fn drain_ends_a_detour() {
    let mut shop = Shop::new(three_clouds());
    shop.fault(3_000);
    shop.w.drain(1, Scope::Region(RegionIx(0)));
    shop.run(1_000, &[]);
    shop.w.intents.drains.clear();
    assert_eq!(shop.time_to_return(), None);
}

#[test]
fn application_stays_with_a_primary_that_moved_during_the_fault() {
    for (ms_before_recovery, expected) in [(1_000, None), (30_000, Some(4_500))] {
        let mut shop = Shop::new(three_clouds());
        shop.fault(3_000);
        shop.moved_primaries = vec![MovedPrimary { service: ServiceIx(0), at: at(shop.w.clock - ms_before_recovery) }];
        assert_eq!(shop.time_to_return(), expected);
    }
}

#[test]
fn restarted_server_waits_for_the_dwell_time() {
    for moved_first in [true, false] {
        let mut shop = Shop::new(three_clouds());
        if moved_first {
            shop.run(3_000, &[AWS]);
        }
        // The fault may have begun long before.
        shop.w.restart();
        shop.fault(3_000);
        assert_eq!(shop.time_to_return(), None, "moved first: {moved_first}");
    }
}

/// A valid return is checked against an input, or a finding, in which one fact differs.
#[test]
fn linter_refuses_each_wrong_return() {
    let mut shop = Shop::new(three_clouds());
    shop.fault(20_000);
    shop.run(10_000, &[]);
    let (good, returned) = shop.w.last.clone().unwrap();
    assert_eq!(shop.share(), 10_000);
    type Truth = fn(&mut CycleInput, &mut ShortFault);
    let truths: [(&str, Truth); 8] = [
        ("for long enough", |_, fault| fault.passing_since = fault.passing_since.map(|at| at + Millis(1))),
        ("does not pass", |_, fault| fault.passing_since = None),
        ("a minute or more", |input, fault| {
            fault.since = Mono(1);
            input.state.detours[0].fault_since = Mono(1);
        }),
        ("not known to be short", |_, fault| fault.since = fault.since + Millis(1)),
        ("more than it had", |input, _| input.state.detours[0].home[0].share = Bps::clamped(5_000)),
        ("paused", |input, _| input.view.intents.automation.economic = paused_until(None)),
        ("requests fail", |input, _| input.view.traffic = vec![edge_stats(RegionIx(0), GroupIx(0), &[(100, 20)])]),
        ("data has moved", |input, fault| {
            input.view.moved_primaries = vec![MovedPrimary { service: fault.service, at: fault.since }];
        }),
    ];
    for (message, truth) in truths {
        let mut input = good.clone();
        let mut output = returned.clone();
        truth(&mut input, &mut output.state.short_faults[0]);
        let violations = lint::check(&input, &output);
        assert!(violations.iter().any(|violation| violation.message.contains(message)), "{message}: {violations:?}");
    }
}
