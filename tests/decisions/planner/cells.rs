//! Planning in a cell: its part of the fleet, quotas, denies, its own probers, and workers.

use crate::fixtures::{failing_if, paused_until, shed_bps};
use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::{health, remap_state};

/// Makes each cloud a cell, with the client groups given for it.
fn with_cells(mut fleet: Fleet, cells: &[(&str, &[&str])]) -> Fleet {
    for (cloud, groups) in cells {
        let all = (0..fleet.regions.len()).map(RegionIx::from);
        let regions = all.filter(|r| fleet.provider_of(*r) == provider(&fleet, cloud)).collect();
        let groups = groups.iter().map(|group| name(group)).collect();
        fleet.cells.push(Cell { name: name(cloud), groups, regions, servers: Vec::new() });
    }
    fleet
}

/// Three clouds with one region and two probers each. The cell `aws` serves `de`, which prefers azure, then gcp.
fn whole() -> Fleet {
    let mut builder = three_areas()
        .region("aws/a", "DE", "europe", 800, 300)
        .region("azure/a", "NL", "europe", 800, 100)
        .region("gcp/a", "BE", "europe", 800, 200)
        .group("be", "BE", "europe")
        .group("de", "DE", "europe");
    for cloud in ["aws", "azure", "gcp"] {
        let region = format!("{cloud}/a");
        builder = builder.vantage(&format!("{cloud}-1"), &region).vantage(&format!("{cloud}-2"), &region);
    }
    for service in ["s", "t"] {
        let demand = [("be", 30), ("de", 100)];
        builder = builder.service(service).class("c", Permitted::Anywhere, 0, &demand).endpoints_everywhere(2);
    }
    with_cells(builder.build(), &[("aws", &["de"]), ("azure", &[]), ("gcp", &["be"])])
}

fn cell(cloud: &str, denies: &[Deny]) -> Fleet {
    whole().for_cell(&name(cloud), denies)
}

fn deny(code: &str, scope: Option<&str>) -> Deny {
    Deny { country: country(code), scope: scope.map(str::to_owned) }
}

fn quotas(each: [u64; 3]) -> Option<CellView> {
    Some(CellView { quotas: each.map(rps).to_vec(), places_workers: false })
}

fn shed(w: &World) -> Vec<u64> {
    w.plan().splits.iter().map(shed_bps).collect()
}

/// The probers outside aws see the service `s` fail outside aws, which is too weak a vote for a mass failure.
fn hold(input: &mut CycleInput) {
    let fleet = &input.fleet;
    let fails = |v: VantageIx, e: EndpointIx| {
        let endpoint = &fleet.endpoints[e.at()];
        endpoint.service.at() == 0 && endpoint.region.at() > 0 && v.at() >= 2
    };
    input.view.reports = view_of(fleet, input.now, |v, e| failing_if(fails(v, e))).reports;
}

#[test]
fn cell_fleet_has_only_its_own_groups_and_keeps_all_other_indexes() {
    let (whole, aws) = (whole(), cell("aws", &[]));
    assert_eq!((aws.groups.len(), aws.demand(ClassIx(0), group(&aws, "de"))), (1, rps(100)));
    assert_eq!((aws.revision, &aws.endpoints, &aws.vantages), (whole.revision, &whole.endpoints, &whole.vantages));
    assert_eq!((whole.own_cell(), aws.own_cell()), (None, whole.owner_of(RegionIx(0))));
    assert!(aws.probers_of(aws.cell("gcp").unwrap()).eq([VantageIx(4), VantageIx(5)]));
    assert_eq!(cell("removed", &[]).groups, []);
}

#[test]
fn deny_removes_its_country_from_the_classes_in_its_scope() {
    let permitted = |denies: &[Deny]| cell("aws", denies).classes.into_iter().map(|c| c.permitted).collect::<Vec<_>>();
    let rest = || only(&["BE", "DE"]);
    assert_eq!(permitted(&[deny("NL", None)]), [rest(), rest()]);
    assert_eq!(permitted(&[deny("NL", Some("t"))]), [Permitted::Anywhere, rest()]);
    assert_eq!(permitted(&[deny("NL", Some("s/c"))]), [rest(), Permitted::Anywhere]);
    let nowhere = cell("aws", &["BE", "DE", "NL"].map(|code| deny(code, None)));
    assert!((0..3).all(|r| !nowhere.permits(ClassIx(0), RegionIx(r))));
}

#[test]
fn deny_of_a_service_covers_the_services_that_it_forwards_to() {
    let mut fleet = whole();
    let options = RouteOptions { backend: Some(name("t")), ..RouteOptions::default() };
    fleet.services[0].routes.push(Route { options, ..Route::default() });
    let covered = |scope| [0, 1].map(|class| deny("NL", Some(scope)).covers(&fleet, ClassIx(class)));
    assert_eq!(
        [covered("s"), covered("s/c"), covered("t"), covered("s/other")],
        [[true; 2], [true; 2], [false, true], [false; 2]]
    );
}

#[test]
fn limit_is_the_quota_or_else_the_safe_capacity() {
    let limit = |cell, region| Observations { cell, ..Observations::default() }.limit(&whole(), RegionIx(region));
    assert_eq!([limit(None, 0), limit(quotas([5, 7, 0]), 1)], [6_400_000_000, 70_000_000]);
    assert_eq!(limit(Some(CellView::default()), 2), 0);
}

#[test]
fn falling_quota_moves_or_sheds_at_once_and_rising_quota_ends_shedding() {
    for health_is_known in [true, false] {
        let mut w = World::settled(cell("aws", &[]));
        let mut grant = |each| {
            w.tick_with(100, |input| {
                input.view.cell = quotas(each);
                input.view.reports.retain(|_| health_is_known);
            });
            w.repeat_cycle();
            (shed(&w), w.share("s/c", "de", "azure/a"))
        };
        assert_eq!(grant([0, 200, 0]), (vec![0, 0], 10_000));
        assert_eq!(grant([0, 0, 300]), (vec![0, 0], 0));
        let half: u64 = grant([0, 0, 100]).0.iter().sum();
        assert!((10_000..10_010).contains(&half), "{half}");
        assert_eq!(grant([0, 0, 0]).0, [10_000, 10_000]);
        assert_eq!(grant([201, 0, 0]), (vec![0, 0], 0));
        assert_eq!(w.health("aws/a") == Health::Healthy, health_is_known);
    }
}

#[test]
fn rising_quota_ends_shedding_while_safety_moves_are_paused() {
    let mut w = World::new(cell("aws", &[]));
    w.intents.automation.safety = paused_until(None);
    w.tick_with(100, |input| input.view.cell = quotas([0, 0, 0]));
    assert_eq!(shed(&w), [10_000, 10_000]);
    w.tick_with(100, |input| input.view.cell = quotas([0, 0, 300]));
    assert_eq!(shed(&w), [0, 0]);
}

fn set_denies(w: &mut World, whole: &Fleet, denies: &[Deny]) {
    let fleet = whole.for_cell(&name("aws"), denies);
    w.state = remap_state(&w.fleet, &w.state, &fleet);
    w.fleet = fleet;
}

#[test]
fn deny_applies_at_once_even_during_a_pause_or_a_mass_failure_hold() {
    // Two more probers give those outside aws a quorum.
    let builder = FleetBuilder { fleet: whole() }.outside("outside/a", "DE", "europe");
    let whole = builder.vantage("outside-1", "outside/a").vantage("outside-2", "outside/a").build();
    for (paused, held) in [(false, false), (true, false), (false, true)] {
        let mut w = World::settled(whole.for_cell(&name("aws"), &[]));
        if paused {
            w.intents.automation.safety = paused_until(None);
        }
        let tick = |w: &mut World| {
            w.tick_with(500, |input| {
                input.view.cell = quotas([600; 3]);
                if held {
                    hold(input);
                }
            });
        };
        (0..6).for_each(|_| tick(&mut w));
        assert_eq!(w.report().alarms.contains(&Alarm::MassFailureHold { service: ServiceIx(0) }), held);
        assert!(w.share("s/c", "de", "azure/a") > 0);

        set_denies(&mut w, &whole, &[deny("NL", None)]);
        tick(&mut w);
        for split in &w.plan().splits {
            assert!(split.receivers().chain(split.spill.concat()).all(|r| r != region(&whole, "azure/a")));
        }
        assert_eq!(shed(&w), [0, 0]);

        set_denies(&mut w, &whole, &[deny("DE", None)]);
        tick(&mut w);
        assert!(w.plan().splits.iter().all(|s| s.serving == Serving::WrongJurisdiction));

        set_denies(&mut w, &whole, &[]);
        tick(&mut w);
        assert!(w.plan().splits.iter().all(|s| s.serving == Serving::Routed { shed: Bps::ZERO }));
    }
}

/// Runs a cycle of the cell `aws` in which only `heard` probers report, and probes between `cut` clouds time out.
fn tick_cut(w: &mut World, heard: impl Fn(usize) -> bool, cut: impl Fn(usize, usize) -> bool, references: u8) {
    let earlier = w.last.as_ref().unwrap().0.view.reports.clone();
    w.tick_with(250, |CycleInput { fleet, view, now, .. }| {
        let sees = |v: VantageIx, e: EndpointIx| failing_if(cut(v.at() / 2, fleet.endpoints[e.at()].region.at()));
        view.reports = view_of(fleet, *now, sees).reports;
        view.cell = quotas([600; 3]);
        for (v, report) in view.reports.iter_mut().flatten().enumerate() {
            let failing = (0..).zip(&report.targets).filter(|(_, state)| **state == TargetState::Failing);
            report.causes = failing.map(|(e, _)| (e, ProbeFailure::NoConnection)).collect();
            report.local_health.references_reached = references;
            report.local_health.unreliable = references == 0;
            if !heard(v / 2) {
                *report = earlier[v].clone().unwrap();
            }
        }
    });
    w.repeat_cycle();
    assert!(w.state.endpoints.iter().all(|e| e.health != Health::Down), "at {} ms", w.clock);
}

#[test]
fn cut_off_cell_keeps_to_its_own_regions_and_recovers_without_a_down_verdict() {
    let (only_aws, every_cloud) = (|a, b| (a == 0) != (b == 0), |a, b| a != b);
    for (references, cut) in [(0, only_aws as fn(usize, usize) -> bool), (3, only_aws), (3, every_cloud)] {
        let mut w = World::steady(cell("aws", &[])).with_onsets();
        w.state.slowdowns.clear();
        assert_eq!(w.share("s/c", "de", "aws/a"), 0);
        for _ in 0..60 {
            tick_cut(&mut w, |cloud| cloud == 0, cut, references);
            assert_eq!((w.share("s/c", "de", "aws/a"), w.health("aws/a")), (10_000, Health::Healthy));
            assert_eq!((shed(&w), w.split("s/c", "de").spill.len()), (vec![0, 0], 0));
        }
        // The first reports after healing still show what failed during the cut.
        for _ in 0..8 {
            tick_cut(&mut w, |_| true, cut, 3);
            assert_eq!((w.share("s/c", "de", "aws/a"), w.health("aws/a")), (10_000, Health::Healthy));
        }
        tick_cut(&mut w, |_| true, |_, _| false, 3);
        assert_eq!(w.state.paths.iter().filter(|p| p.from == PathFrom::Group(GroupIx(0))).count(), 4);
        (0..60).for_each(|_| tick_cut(&mut w, |_| true, |_, _| false, 3));
        assert_eq!(w.state.paths, []);
        assert!(w.state.endpoints.iter().all(|e| e.health == Health::Healthy));
    }
}

#[test]
fn survivor_leaves_a_cloud_on_its_own_probes_and_ignores_that_clouds_stale_failures() {
    let mut w = World::steady(cell("aws", &[]));
    for _ in 0..40 {
        tick_cut(&mut w, |cloud| cloud != 1, |from, to| (from, to) == (0, 1), 3);
        assert_eq!(w.share("s/c", "de", "azure/a"), 0);
    }
    for _ in 0..8 {
        tick_cut(&mut w, |_| true, |from, to| from == 1 && to != 1, 3);
        assert_eq!([w.health("aws/a"), w.health("gcp/a")], [Health::Healthy; 2]);
        assert!(w.state.paths.iter().all(|p| p.to == RegionIx(1)), "{:?}", w.state.paths);
    }
}

#[test]
fn dead_provider_still_gets_a_verdict_in_a_cell() {
    let mut w = World::steady(cell("aws", &[]));
    w.kill("azure");
    w.tick(100);
    assert_eq!((w.health("azure/a"), w.share("s/c", "de", "azure/a")), (Health::Down, 0));
}

#[test]
fn own_probers_need_two_sound_reports_another_healthy_site_and_no_successful_requests() {
    let findings = |edit: &dyn Fn(&mut Observations)| {
        let w = World::steady(cell("aws", &[]));
        let CycleInput { fleet, mask, state, now, .. } = w.input();
        let is_cut = |e: EndpointIx| fleet.endpoints[e.at()].region.at() == 1;
        let mut view = view_of(&fleet, now, |v, e| failing_if(v.at() < 2 && is_cut(e)));
        edit(&mut view);
        health::evaluate(&fleet, &mask, &view, &state, now).paths.iter().filter(|p| p.service.is_some()).count()
    };
    let first = |edit: fn(&mut VantageReport)| findings(&|view| edit(view.reports[0].as_mut().unwrap()));
    assert_eq!(first(|_| ()), 2);
    assert_eq!(first(|report| report.arrived = at(0)), 0);
    assert_eq!(first(|report| report.revision = Revision([9; 32])), 0);
    assert_eq!(first(|report| report.local_health.unreliable = true), 0);
    assert_eq!(first(|report| report.targets.fill(TargetState::Ok)), 0);
    assert_eq!(first(|report| report.targets.fill(TargetState::Failing)), 0);
    let succeeds = SiteSignal {
        region: RegionIx(1),
        service: ServiceIx(0),
        group: Some(GroupIx(0)),
        failing: false,
        partly_failing: false,
        has_errors: false,
    };
    assert_eq!(findings(&|view| view.signals = vec![succeeds]), 1);
}

#[test]
fn each_cell_probes_every_region_of_a_large_fleet_twice() {
    let mut builder = FleetBuilder { fleet: whole() };
    for i in 0..12 {
        builder = builder.vantage(&format!("more-{i}"), "gcp/a");
    }
    let fleet = builder.build();
    for region in (0..3).map(RegionIx) {
        let assigned = health::assigned(&fleet, region);
        assert!(assigned.len() < 12 && assigned.is_sorted_by(|a, b| a < b));
        assert!(fleet.cells.iter().all(|cell| fleet.probers_of(cell).filter(|v| assigned.contains(v)).count() >= 2));
    }
}

#[test]
fn loss_takes_only_the_servers_of_its_own_cell() {
    let unhandled = |servers: &[&str]| {
        let mut fleet = with_cells(payroll(), &[("aws", &["edge-de"]), ("azure", &["edge-us"]), ("gcp", &[])]);
        let servers = servers.iter().map(|r| region(&fleet, r)).collect();
        fleet.control_plane = Some(ControlPlane { servers, ..ControlPlane::default() });
        health::unhandled_losses(&fleet).collect::<Vec<_>>()
    };
    assert_eq!(unhandled(&["aws/eu-central-1", "aws/us-east-1", "azure/eastus", "azure/westeurope"]), [""; 0]);
    let losses = unhandled(&["aws/eu-central-1", "aws/us-east-1", "azure/eastus"]);
    assert!(
        losses.len() == 1 && losses[0].starts_with("if azure/eastus fails, in cell azure, no server"),
        "{losses:?}"
    );
}

#[test]
fn only_the_lock_holder_places_workers_even_if_it_has_no_client_groups() {
    for cloud in ["aws", "azure"] {
        let mut w = World::new(with_worker(cell(cloud, &[deny("NL", None)])));
        w.drain(1, Scope::Region(RegionIx(0)));
        let mut tick = |places_workers| {
            let output = w.tick_with(500, |input| {
                input.view.cell = quotas([600; 3]).map(|view| CellView { places_workers, ..view });
                input.view.pods.pools = vec![PoolObservation { fresh: true, ..PoolObservation::default() }; 3];
            });
            (output.state.plan.clone().unwrap().replicas, output.report.clone())
        };
        assert!(tick(true).0.contains(&Replicas { pool: PoolIx(2), count: 3 }));
        let (replicas, report) = tick(false);
        assert_eq!(replicas, []);
        assert_eq!(report.pools.iter().map(|pool| pool.status).collect::<Vec<_>>(), [PoolStatus::Observed; 3]);
        assert!(!report.alarms.iter().any(|alarm| matches!(alarm, Alarm::Workload { .. })));
    }
}

#[test]
fn cell_without_client_groups_plans_nothing_through_an_outage() {
    let mut w = World::settled(cell("azure", &[]));
    w.drain(1, Scope::Region(RegionIx(0)));
    w.kill("gcp");
    w.run(2_000);
    assert_eq!((w.plan().splits.len(), w.health("gcp/a")), (0, Health::Down));
}
