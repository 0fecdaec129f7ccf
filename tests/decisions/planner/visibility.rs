//! Large fleets, in which only a few vantages probe each region. Their votes count only while most of the fleet is
//! reporting, and has reported since the failure votes began.

use crate::fixtures::{edge_stats, failing_if};
use crate::support::{FleetBuilder, allow_all, at, report, three_areas};
use std::collections::BTreeSet;
use tidegate_domain::*;
use tidegate_planner::health::{HealthAssessment, assigned, evaluate};

/// Four clouds of four regions, each with two vantages and two endpoints, plus `more` vantages in the first region.
fn fleet(more: usize) -> Fleet {
    let mut builder: FleetBuilder = three_areas();
    let locations: Vec<String> = (1..=4).flat_map(|p| (1..=4).map(move |r| format!("p{p}/r{r}"))).collect();
    for location in &locations {
        builder = builder.region(location, "DE", "europe", 800, 100);
    }
    builder =
        builder.group("edge-de", "DE", "europe").service("s").class("eu", Permitted::Anywhere, 0, &[("edge-de", 300)]);
    builder = builder.endpoints_everywhere(2);
    for (i, location) in locations.iter().enumerate() {
        builder = builder.vantage(&format!("v{}", 2 * i), location).vantage(&format!("v{}", 2 * i + 1), location);
    }
    for v in 0..more {
        builder = builder.vantage(&format!("more{v}"), &locations[0]);
    }
    builder.build()
}

struct Run {
    fleet: Fleet,
    mask: PolicyMask,
    state: PlannerState,
    view: Observations,
    /// Indexed by region.
    probers: Vec<Vec<VantageIx>>,
}
impl Run {
    /// A fleet that was seen healthy at time 0.
    fn healthy() -> Self {
        Self::healthy_with(fleet(0))
    }
    fn healthy_with(fleet: Fleet) -> Self {
        let (mask, view) = (allow_all(&fleet), crate::support::all_healthy(&fleet, at(0)));
        let probers = (0..fleet.regions.len()).map(|r| assigned(&fleet, RegionIx::from(r))).collect();
        let mut run = Self { fleet, mask, state: PlannerState::default(), view, probers };
        assert!(run.evaluate(0).endpoints.iter().all(|e| e.health == Health::Healthy));
        run
    }
    /// Adds a report from each of `vantages`: targets in the `failing` regions are in `state`, and the rest are
    /// healthy.
    fn submit(&mut self, vantages: &[usize], ms: u64, failing: &dyn Fn(RegionIx) -> bool, state: TargetState) {
        for v in vantages {
            let sees = |e: EndpointIx| match self.fleet.endpoints[e.at()].region {
                r if !self.probers[r.at()].contains(&VantageIx::from(*v)) => TargetState::Unseen,
                r if failing(r) => state,
                _ => TargetState::Ok,
            };
            self.view.reports[*v] = Some(report(&self.fleet, VantageIx::from(*v), at(ms), sees));
        }
    }
    /// The provider that hosts the vantage.
    fn host(&self, vantage: usize) -> ProviderIx {
        self.fleet.provider_of(self.fleet.vantages[vantage].region)
    }
    fn silence(&mut self) {
        self.view.reports.fill(None);
    }
    fn evaluate(&mut self, ms: u64) -> HealthAssessment {
        let state = crate::world::after_onsets(&self.fleet, self.state.clone());
        let result = evaluate(&self.fleet, &self.mask, &self.view, &state, at(ms));
        self.state.endpoints.clone_from(&result.endpoints);
        self.state.regions.clone_from(&result.regions);
        self.state.providers.clone_from(&result.providers);
        self.state.recent_downs.clone_from(&result.recent_downs);
        self.state.low_visibility.clone_from(&result.low_visibility);
        self.state.paths.clone_from(&result.paths);
        self.state.suspected_paths.clone_from(&result.suspected_paths);
        self.state.passive_failures.clone_from(&result.passive_failures);
        result
    }
    /// The probers of a region, and the other vantages outside it, with those of other clouds first.
    fn probers_and_others(&self, region: RegionIx) -> (Vec<usize>, Vec<usize>) {
        let probers: Vec<usize> = self.probers[region.at()].iter().map(|v| v.at()).collect();
        let outside = |v: &usize| self.fleet.vantages[*v].region != region && !probers.contains(v);
        let mut rest: Vec<usize> = (0..self.fleet.vantages.len()).filter(outside).collect();
        let own = self.fleet.provider_of(region);
        rest.sort_by_key(|v| self.host(*v) == own);
        (probers, rest)
    }
}

const REGION: RegionIx = RegionIx(6);

#[test]
fn verdict_needs_half_of_a_large_fleet_reporting() {
    // Without enough reports, a failing region is Unknown and a slow one keeps its verdict.
    let (fails, slows) = ([Health::Unknown, Health::Down], [Health::Healthy, Health::Degraded]);
    for (state, detected) in [(TargetState::Failing, fails), (TargetState::Slow, slows)] {
        // Thirty vantages are outside the region, and seven of them probe it. A 31st raises the required half by one.
        for (more, reporting, enough) in [(0, 14, false), (0, 15, true), (1, 15, false), (1, 16, true)] {
            let mut run = Run::healthy_with(fleet(more));
            let (probers, rest) = run.probers_and_others(REGION);
            assert_eq!((probers.len(), rest.len()), (7, 23 + more));
            run.silence();
            run.submit(&probers, 1_000, &|r| r == REGION, state);
            run.submit(&rest[..reporting - probers.len()], 1_000, &|r| r == REGION, state);
            let found = run.evaluate(1_000).regions[REGION.at()].0;
            assert_eq!(found, detected[usize::from(enough)], "{state:?}, {reporting} of {} reporting", 30 + more);
        }
    }
}

/// A region's own vantages and ineligible ones do not count as reporting.
#[test]
fn only_eligible_outside_vantages_count_as_reporting() {
    for (case, inside, unfit) in [("inside", true, false), ("unfit", false, true)] {
        let mut run = Run::healthy();
        let (probers, rest) = run.probers_and_others(REGION);
        run.silence();
        let failing = |r: RegionIx| r == REGION;
        run.submit(&probers, 1_000, &failing, TargetState::Failing);
        run.submit(&rest[..14 - probers.len()], 1_000, &failing, TargetState::Failing);
        let extra: Vec<usize> = match inside {
            true => (0..32).filter(|v| run.fleet.vantages[*v].region == REGION).collect(),
            false => rest[14 - probers.len()..].to_vec(),
        };
        run.submit(&extra, 1_000, &failing, TargetState::Failing);
        if unfit {
            for v in &extra {
                run.view.reports[*v].as_mut().unwrap().local_health.unreliable = true;
            }
        }
        assert_eq!(run.evaluate(1_000).regions[REGION.at()].0, Health::Unknown, "{case}");
        run.submit(&rest[14 - probers.len()..][..1], 1_000, &failing, TargetState::Failing);
        assert_eq!(run.evaluate(1_000).regions[REGION.at()].0, Health::Down, "{case}, and one more");
    }
}

/// For a provider, only vantages outside all of it count. With fewer than half of those, none of its regions goes Down.
#[test]
fn provider_down_needs_half_of_outside_vantages_reporting() {
    let gone = ProviderIx(1);
    let own: Vec<RegionIx> = (0..16).map(RegionIx).filter(|r| r.at() / 4 == gone.at()).collect();
    for (reporting, detected) in [(11, false), (12, true)] {
        let mut run = Run::healthy();
        let failing = |r: RegionIx| r == own[0] || r == own[1];
        let mut reporters: Vec<usize> =
            run.probers_and_others(own[0]).0.into_iter().chain(run.probers_and_others(own[1]).0).collect();
        reporters.extend(0..32);
        let mut seen = BTreeSet::new();
        reporters.retain(|v| run.host(*v) != gone && seen.insert(*v));
        reporters.truncate(reporting);
        // Its own vantages are reporting, which makes half of those outside each of its regions.
        reporters.extend((0..32).filter(|v| run.host(*v) == gone));
        run.silence();
        run.submit(&reporters, 1_000, &failing, TargetState::Failing);
        let result = run.evaluate(1_000);
        assert_eq!(result.providers[gone.at()].0 == Health::Down, detected, "{reporting} of 24 reporting");
        let agrees = |r: &RegionIx| (result.regions[r.at()].0 == Health::Down) == detected;
        assert!(own[..2].iter().all(agrees), "{reporting}: {:?}", result.regions);
    }
}

/// Passive health checks need no confirmation from probers.
#[test]
fn passive_failure_does_not_wait_for_probers() {
    let mut run = Run::healthy();
    let row = |region, errors| TrafficStats { succeeding: 0, ..edge_stats(region, GroupIx(0), &[(100, errors); 3]) };
    let (probers, _) = run.probers_and_others(RegionIx(3));
    // A few probers report another region as failing, while all others have been silent for two seconds.
    run.submit(&probers, 2_500, &|r| r == RegionIx(3), TargetState::Failing);
    run.view.traffic = vec![row(REGION, 100), row(RegionIx(9), 0)];
    let result = run.evaluate(2_500);
    assert_eq!(result.regions[3].0, Health::Unknown, "the probers' Down waits");
    let there = run.fleet.endpoints.iter().zip(&result.endpoints).filter(|(e, _)| e.region == REGION);
    assert!(there.into_iter().all(|(_, h)| h.health == Health::Down), "the edges' Down does not wait");
}

#[test]
fn down_waits_for_newer_reports_from_half_the_fleet() {
    let mut run = Run::healthy();
    let (probers, rest) = run.probers_and_others(REGION);
    let failing = |r: RegionIx| r == REGION;
    // The others' last reports are fresh, but older than the failure votes.
    for ms in [500, 1_000, 1_500] {
        run.submit(&probers, ms, &failing, TargetState::Failing);
        let result = run.evaluate(ms);
        assert_eq!(result.regions[REGION.at()].0, Health::Unknown, "{ms} ms");
        assert!(result.held_services.is_empty(), "this is not a mass-failure hold: {:?}", result.held_services);
    }
    run.submit(&rest[..7], 1_600, &failing, TargetState::Ok);
    assert_eq!(run.evaluate(1_600).regions[REGION.at()].0, Health::Unknown, "fourteen of thirty");
    run.submit(&rest[7..8], 1_700, &failing, TargetState::Ok);
    let result = run.evaluate(1_700);
    assert_eq!(result.regions[REGION.at()].0, Health::Down, "fifteen");
    // The verdict stays without being confirmed again.
    run.submit(&probers, 2_400, &failing, TargetState::Failing);
    assert_eq!(run.evaluate(2_400).regions[REGION.at()].0, Health::Down);
    // It also stays when too few vantages are reporting, since those that do still see it fail.
    run.silence();
    run.submit(&probers, 2_900, &failing, TargetState::Failing);
    assert_eq!(run.evaluate(2_900).regions[REGION.at()].0, Health::Down);
}

/// Finds two regions of one cloud that each have three of the same failing probers among their five outside probers.
/// Returns the cloud, the regions, the failing probers and the other outside ones. With the cloud's own two probers
/// disagreeing, three are no quorum for the region, but are one for the cloud.
fn disputed(run: &Run) -> (ProviderIx, [RegionIx; 2], Vec<usize>, Vec<usize>) {
    let host = |v: &usize| run.host(*v);
    let foreign = |r: RegionIx| {
        run.probers_and_others(r).0.into_iter().filter(|v| host(v) != run.fleet.provider_of(r)).collect::<BTreeSet<_>>()
    };
    let pairs = (0..16).map(RegionIx).flat_map(|a| (a.0 + 1..16).map(move |b| (a, RegionIx(b))));
    for (a, b) in pairs.filter(|(a, b)| run.fleet.provider_of(*a) == run.fleet.provider_of(*b)) {
        let (of_a, of_b) = (foreign(a), foreign(b));
        let all: Vec<usize> = of_a.union(&of_b).copied().collect();
        for pick in 0..1_u32 << all.len() {
            let three: BTreeSet<usize> = (0..all.len()).filter(|i| pick >> i & 1 == 1).map(|i| all[i]).collect();
            let fits = |panel: &BTreeSet<usize>| {
                let own: Vec<usize> = panel.intersection(&three).copied().collect();
                panel.len() == 5 && own.len() == 3 && own.iter().map(host).collect::<BTreeSet<_>>().len() >= 2
            };
            if fits(&of_a) && fits(&of_b) {
                let rest = all.iter().copied().filter(|v| !three.contains(v)).collect();
                return (run.fleet.provider_of(a), [a, b], three.into_iter().collect(), rest);
            }
        }
    }
    panic!("no such regions");
}

/// A provider's Down needs reports from half of the vantages outside it. Its own do not count.
#[test]
fn provider_down_waits_for_newer_outside_reports() {
    for at_once in [false, true] {
        let mut run = Run::healthy();
        let (cloud, locations, three, rest) = disputed(&run);
        let own: Vec<usize> = (0..32).filter(|v| run.host(*v) == cloud).collect();
        let others: Vec<usize> =
            (0..32).filter(|v| run.host(*v) != cloud && !three.contains(v) && !rest.contains(v)).collect();
        let failing = |r: RegionIx| locations.contains(&r);
        for v in &rest {
            run.view.reports[*v] = None;
        }
        let (proposed_at, detected) = if at_once { (500, 500) } else { (500, 1_000) };
        let most = 12 - three.len();
        for (ms, reporting) in [(proposed_at, 0), (detected, most - 1), (detected, most)] {
            run.submit(&three, ms, &failing, TargetState::Failing);
            run.submit(&own, ms, &|_| false, TargetState::Ok);
            run.submit(&others[..reporting], ms, &|_| false, TargetState::Ok);
            let result = run.evaluate(ms);
            let down = result.providers[cloud.at()].0 == Health::Down;
            assert_eq!(down, reporting == most, "{} of 24 have reported, at once: {at_once}", three.len() + reporting);
        }
    }
}

/// Regions that are already Down do not make their cloud Down while too few vantages are reporting.
#[test]
fn down_regions_do_not_take_provider_down_during_low_visibility() {
    let mut run = Run::healthy();
    let (cloud, locations, three, rest) = disputed(&run);
    let own: Vec<usize> = (0..32).filter(|v| run.host(*v) == cloud).collect();
    let failing = |r: RegionIx| locations.contains(&r);
    let all: Vec<usize> = (0..32).collect();
    // The cloud's own probers see it too, so the regions are Down. Outside the cloud, it is three votes of five.
    run.submit(&all, 500, &|_| false, TargetState::Ok);
    run.submit(&[three.clone(), own.clone()].concat(), 500, &failing, TargetState::Failing);
    let result = run.evaluate(500);
    assert!(locations.iter().all(|r| result.regions[r.at()].0 == Health::Down), "{:?}", result.regions);
    assert_ne!(result.providers[cloud.at()].0, Health::Down);
    // Now the other two are silent, along with most of the fleet.
    run.silence();
    run.submit(&[three.clone(), own].concat(), 900, &failing, TargetState::Failing);
    assert_ne!(run.evaluate(900).providers[cloud.at()].0, Health::Down, "{rest:?} were silenced");
}

/// The server and eight vantages of four regions are cut off from all others.
#[test]
fn minority_side_of_a_partition_marks_nothing_unhealthy() {
    let (mut sides, mut outvoted) = (0, 0);
    let picks = (1..16_u16).flat_map(|a| (a + 1..16).flat_map(move |b| (b + 1..16).map(move |c| [0, a, b, c])));
    for side in picks.step_by(7) {
        let side: BTreeSet<RegionIx> = side.into_iter().map(RegionIx).collect();
        let mut run = Run::healthy();
        let here: Vec<usize> = (0..32).filter(|v| side.contains(&run.fleet.vantages[*v].region)).collect();
        let away = |r: RegionIx| !side.contains(&r);
        // From the first failures, through the others' silence, until after their reports go stale.
        for ms in (500..8_000).step_by(500) {
            run.submit(&here, ms, &away, TargetState::Failing);
            let result = run.evaluate(ms);
            let is_unhealthy = |h: &&EndpointHealth| matches!(h.health, Health::Down | Health::Degraded);
            assert_eq!(result.endpoints.iter().filter(is_unhealthy).count(), 0, "{side:?}, {ms} ms");
            assert!(result.regions.iter().chain(&result.providers).all(|h| h.0 != Health::Down), "{side:?}, {ms} ms");
        }
        sides += 1;
        // Count the cases that need the rule: half of some region's voters, from two providers, are on this side.
        outvoted += usize::from((0..16).map(RegionIx).filter(|r| away(*r)).any(|r| {
            let votes: Vec<usize> = run.probers_and_others(r).0.into_iter().filter(|v| here.contains(v)).collect();
            let clouds: BTreeSet<ProviderIx> = votes.iter().map(|v| run.host(*v)).collect();
            votes.len() >= 4 && clouds.len() >= 2
        }));
    }
    assert!(sides >= 60 && outvoted >= 20, "{outvoted} of {sides} sides could reach Down by votes alone");
}

/// Probers on the server's side notice the lost targets one after another, and report them healthy until then. Such
/// reports must not start a path failure.
#[test]
fn minority_side_of_a_partition_finds_no_path_failure() {
    let picks = (1..16_u16).flat_map(|a| (a + 1..16).flat_map(move |b| (b + 1..16).map(move |c| [0, a, b, c])));
    let (mut sides, mut suspicions) = (0, 0);
    for side in picks.step_by(29) {
        let side: BTreeSet<RegionIx> = side.into_iter().map(RegionIx).collect();
        let mut run = Run::healthy();
        let here: Vec<usize> = (0..32).filter(|v| side.contains(&run.fleet.vantages[*v].region)).collect();
        let all: Vec<usize> = (0..32).collect();
        for ms in (500..=5_000).step_by(500) {
            run.submit(&all, ms, &|_| false, TargetState::Ok);
            assert!(run.evaluate(ms).paths.is_empty());
        }
        let away = |r: RegionIx| !side.contains(&r);
        // One cloud's probers notice first. All have noticed within one probe interval plus its timeout.
        let cloud = sides % 4;
        let own = |run: &Run, v: usize| run.host(v).at() == cloud;
        for ms in (5_100..9_000).step_by(100) {
            for v in &here {
                let late = if own(&run, *v) { 0 } else { 300 + *v as u64 * 97 % 550 };
                let state = failing_if(ms >= 6_000 + late);
                run.submit(&[*v], ms, &away, state);
            }
            let result = run.evaluate(ms);
            assert_eq!(result.paths, [], "{side:?}, {ms} ms");
            suspicions += result.suspected_paths.len();
        }
        sides += 1;
    }
    assert!(sides >= 15 && suspicions > 0, "{sides} sides, {suspicions} suspicions: the test exercises nothing");
}

/// The partition has healed, but the probers that were cut off keep reporting their old observations for a while.
#[test]
fn votes_from_low_visibility_period_cause_no_down_afterwards() {
    let mut run = Run::healthy();
    let (probers, rest) = run.probers_and_others(REGION);
    let failing = |r: RegionIx| r == REGION;
    for ms in (500..=6_000).step_by(500) {
        run.submit(&probers, ms, &failing, TargetState::Failing);
        assert_eq!(run.evaluate(ms).regions[REGION.at()].0, Health::Unknown, "{ms} ms");
    }
    // The recovery delay is 4.5 s. Failure votes that persist after that, with the fleet reporting, are accepted.
    for ms in (6_500..=12_000).step_by(500) {
        run.submit(&probers, ms, &failing, TargetState::Failing);
        run.submit(&rest, ms, &failing, TargetState::Ok);
        let detected = run.evaluate(ms).regions[REGION.at()].0 == Health::Down;
        assert_eq!(detected, ms >= 6_500 + 4_500, "{ms} ms");
    }
}

/// Half of the vantages must have missed two of their once-a-second reports. A late report is not yet a missed one.
#[test]
fn low_visibility_starts_after_two_seconds_without_reports() {
    for (silent_until, detected) in [(2_000, Health::Down), (2_001, Health::Unknown)] {
        let mut run = Run::healthy();
        let (probers, rest) = run.probers_and_others(REGION);
        let failing = |r: RegionIx| r == REGION;
        for ms in [500, 1_000, 1_500, silent_until] {
            run.submit(&probers, ms, &failing, TargetState::Failing);
            assert_eq!(run.evaluate(ms).regions[REGION.at()].0, Health::Unknown, "{ms} ms");
        }
        run.submit(&probers, silent_until + 1, &failing, TargetState::Failing);
        run.submit(&rest, silent_until + 1, &failing, TargetState::Ok);
        assert_eq!(run.evaluate(silent_until + 1).regions[REGION.at()].0, detected, "silent for {silent_until} ms");
    }
}

/// No path failure starts while too few vantages are reporting, or until observations from that period have expired.
#[test]
fn no_path_failure_starts_during_or_just_after_low_visibility() {
    let mut run = Run::healthy();
    // Pick one cloud's probers of a region in another cloud: at least two, but not a quorum.
    let pairs = (0..16).map(RegionIx).flat_map(|r| (0..4).map(move |p| (r, ProviderIx(p))));
    let lose = |run: &Run, (r, p): (RegionIx, ProviderIx)| -> Vec<usize> {
        run.probers_and_others(r).0.into_iter().filter(|v| run.host(*v) == p).collect()
    };
    let (location, cloud) =
        pairs.filter(|(r, p)| run.fleet.provider_of(*r) != *p).find(|pair| lose(&run, *pair).len() == 2).unwrap();
    let blind = lose(&run, (location, cloud));
    let others: Vec<usize> = (0..32).filter(|v| !blind.contains(v)).collect();
    let extra: Vec<usize> = run.probers_and_others(location).0.into_iter().filter(|v| !blind.contains(v)).collect();
    let (failing, nothing) = (|r: RegionIx| r == location, |_: RegionIx| false);
    let paths = |result: &HealthAssessment| result.paths.iter().map(|p| (p.from, p.to)).collect::<Vec<_>>();
    // Stay healthy for long enough that a path to it may fail, then go silent.
    for ms in (500..=6_000).step_by(500) {
        run.submit(&(0..32).collect::<Vec<_>>(), ms, &nothing, TargetState::Ok);
        assert_eq!(paths(&run.evaluate(ms)), []);
    }
    for ms in (6_500..=11_000).step_by(500) {
        // All of its few probers are reporting, and hardly any other vantage.
        let lost = |r: RegionIx| failing(r) && ms > 8_000;
        run.submit(&blind, ms, &lost, TargetState::Failing);
        run.submit(&extra, ms, &nothing, TargetState::Ok);
        assert_eq!(paths(&run.evaluate(ms)), [], "{ms} ms");
    }
    assert!(!run.state.low_visibility.is_empty());
    let check = &run.fleet.services[0].check;
    let probe = check.interval.0 + check.timeout.0;
    for ms in (11_500..=18_500).step_by(500) {
        run.submit(&blind, ms, &failing, TargetState::Failing);
        run.submit(&others, ms, &nothing, TargetState::Ok);
        let found = paths(&run.evaluate(ms));
        let detected = found == [(PathFrom::Provider(cloud), location)];
        assert!(detected || found.is_empty(), "{found:?}");
        // The path is then suspected, and confirmed one probe period later.
        assert_eq!(detected, ms >= 11_500 + 4_500 + probe, "{ms} ms");
        assert_eq!(run.state.low_visibility.is_empty(), ms >= 11_500 + 4_500, "{ms} ms");
    }
}

/// Low visibility of one provider does not suppress path failures to others.
#[test]
fn low_visibility_applies_per_provider() {
    let mut run = Run::healthy();
    let (near, far, some, to) = (ProviderIx(0), ProviderIx(1), ProviderIx(2), ProviderIx(3));
    let of_cloud = |run: &Run, r: RegionIx, p: ProviderIx| -> Vec<usize> {
        run.probers_and_others(r).0.into_iter().filter(|v| run.host(*v) == p).collect()
    };
    // Two probers lose it, while two in another cloud and one in a third see it healthy. The rest of the third cloud
    // and all of its own are silent.
    let mut locations = (0..16).map(RegionIx).filter(|r| run.fleet.provider_of(*r) == to);
    let suitable = |r: RegionIx| {
        let (near, far, some) = (of_cloud(&run, r, near), of_cloud(&run, r, far), of_cloud(&run, r, some));
        (near.len() >= 2 && far.len() + some.len() >= 3 && !some.is_empty()).then(|| (r, near, [far, some].concat()))
    };
    let (location, blind, seeing) = locations.find_map(suitable).unwrap();
    let mut probers: Vec<usize> = seeing.iter().copied().filter(|v| run.host(*v) == some).collect();
    probers.extend((0..32).filter(|v| run.host(*v) == some && !seeing.contains(v)));
    probers.truncate(3);
    let mut reporting: Vec<usize> = (0..32).filter(|v| run.host(*v) == near || run.host(*v) == far).collect();
    reporting.extend(probers);
    let all: Vec<usize> = (0..32).collect();
    for ms in (500..=5_000).step_by(500) {
        run.submit(&all, ms, &|_| false, TargetState::Ok);
        run.evaluate(ms);
    }
    run.silence();
    let mut found = false;
    for ms in (5_500..=9_000).step_by(500) {
        run.submit(&reporting, ms, &|_| false, TargetState::Ok);
        run.submit(&blind, ms, &|r| r == location, TargetState::Failing);
        let result = run.evaluate(ms);
        let low_visibility: Vec<ProviderIx> = result.low_visibility.iter().map(|u| u.provider).collect();
        assert_eq!(low_visibility, [near, far], "eleven of twenty-four are reporting outside these");
        found |= result.paths.iter().any(|p| (p.from, p.to) == (PathFrom::Provider(near), location));
    }
    assert!(found, "nineteen are reporting outside {to:?}");
}

#[test]
fn cloud_that_dies_with_its_vantages_is_detected() {
    let mut run = Run::healthy();
    let dead = ProviderIx(1);
    let gone = |r: RegionIx| r.at() / 4 == dead.at();
    let alive: Vec<usize> = (0..32).filter(|v| !gone(run.fleet.vantages[*v].region)).collect();
    run.submit(&alive, 1_000, &gone, TargetState::Failing);
    let result = run.evaluate(1_000);
    assert_eq!(result.providers.iter().map(|p| p.0 == Health::Down).collect::<Vec<_>>(), [false, true, false, false]);
    // A vantage that probes only one of its regions votes on the cloud by that region, and so agrees with the verdict.
    let verdict = result.verdicts.iter().find(|v| v.subject == Subject::Provider(dead)).unwrap();
    let probed = |v: &Vote| run.probers[4..8].iter().filter(|probers| probers.contains(&v.vantage)).count();
    assert!(verdict.votes.iter().any(|v| probed(v) == 1) && verdict.votes.iter().any(|v| probed(v) > 1));
    assert!(verdict.votes.iter().all(|v| v.kind == VoteKind::Down), "{:?}", verdict.votes);
    assert_eq!((verdict.agreeing, verdict.agreeing_providers), (verdict.voters, 3));
}

/// One region of a cloud fails. Only vantages that probe no other region of it vote the cloud Down.
#[test]
fn vote_on_a_cloud_covers_only_the_probed_regions() {
    let mut run = Run::healthy();
    let cloud = run.fleet.provider_of(REGION);
    run.submit(&(0..32).collect::<Vec<_>>(), 1_000, &|r| r == REGION, TargetState::Failing);
    let result = run.evaluate(1_000);
    assert_eq!((result.regions[REGION.at()].0, result.providers[cloud.at()].0), (Health::Down, Health::Healthy));
    let verdict = result.verdicts.iter().find(|v| v.subject == Subject::Provider(cloud)).unwrap();
    for vote in &verdict.votes {
        let probed: Vec<usize> = (4..8).filter(|r| run.probers[*r].contains(&vote.vantage)).collect();
        assert_eq!(vote.kind == VoteKind::Down, probed == [REGION.at()], "{vote:?} of {probed:?}");
    }
}
