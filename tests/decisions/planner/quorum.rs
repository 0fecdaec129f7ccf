//! The quorum rule (I15), the mass-failure hold and all-down, on the example fleet. Covers every subset of dead
//! providers and dead probers, lying probers, cut-off groups and stalls, and checks that a weaker rule is caught.

use crate::fixtures::failing_if;
use crate::support::*;
use proptest::prelude::*;
use std::collections::BTreeSet;
use tidegate_domain::*;
use tidegate_planner::health::{
    Fraction, HealthAssessment, Quorum, assigned, detectability, evaluate, evaluate_with_rule,
};

const INTERVAL: u64 = 500;

/// A sequence of evaluations, each using the state from the previous one.
struct Run {
    fleet: Fleet,
    rule: Quorum,
    mask: PolicyMask,
    /// Added to every view.
    drains: Vec<Drain>,
    state: PlannerState,
}
impl Run {
    /// A fleet that has been healthy for a while.
    fn healthy(fleet: Fleet) -> Self {
        Self::with_rule(Quorum::RULE, fleet)
    }
    fn with_rule(rule: Quorum, fleet: Fleet) -> Self {
        let mask = allow_all(&fleet);
        let mut run = Self { fleet, rule, mask, drains: Vec::new(), state: PlannerState::default() };
        let first = run.evaluate(&all_healthy(&run.fleet, at(0)), 0);
        assert!(first.endpoints.iter().all(|e| e.health == Health::Healthy), "start-up has no recovery delay");
        run
    }
    fn evaluate(&mut self, view: &Observations, now: u64) -> HealthAssessment {
        let mut view = view.clone();
        view.intents.drains.clone_from(&self.drains);
        let result = evaluate_with_rule(&self.rule, &self.fleet, &self.mask, &view, &self.state, at(now));
        self.state.endpoints.clone_from(&result.endpoints);
        self.state.regions.clone_from(&result.regions);
        self.state.providers.clone_from(&result.providers);
        self.state.recent_downs.clone_from(&result.recent_downs);
        self.state.slowdowns.clone_from(&result.slowdowns);
        self.state.short_faults.clone_from(&result.short_faults);
        result
    }
    /// Evaluates fresh reports every probe period from `from` to `to`, and returns the last result.
    fn evaluate_during(&mut self, from: u64, to: u64, view: impl Fn(&Fleet, Mono) -> Observations) -> HealthAssessment {
        let mut now = from;
        loop {
            let fresh = view(&self.fleet, at(now));
            let result = self.evaluate(&fresh, now);
            if now + INTERVAL > to {
                return result;
            }
            now += INTERVAL;
        }
    }
}

/// The failures in one table row.
#[derive(Debug, Clone, Default)]
struct Outage {
    /// Providers that are dead, along with their vantages.
    dead: BTreeSet<ProviderIx>,
    /// Additional dead probers.
    silent: BTreeSet<VantageIx>,
    /// A prober that reports the opposite of what it sees.
    liar: Option<VantageIx>,
}
impl Outage {
    fn is_reporting(&self, fleet: &Fleet, v: VantageIx) -> bool {
        !self.silent.contains(&v) && !self.dead.contains(&fleet.provider_of(fleet.vantages[v.at()].region))
    }
    fn view(&self, fleet: &Fleet, now: Mono) -> Observations {
        let mut view = view_of(fleet, now, |v, e| {
            let fails = self.dead.contains(&fleet.provider_of(fleet.endpoints[e.at()].region));
            failing_if(fails != (self.liar == Some(v)))
        });
        for v in (0..fleet.vantages.len()).map(VantageIx::from) {
            if !self.is_reporting(fleet, v) {
                view.reports[v.at()] = None;
            }
        }
        view
    }
    /// An independent implementation of the quorum rule: whether the loss of `suspect` is detectable.
    fn is_detectable(&self, fleet: &Fleet, suspect: ProviderIx) -> bool {
        let outside: Vec<VantageIx> = (0..fleet.vantages.len())
            .map(VantageIx::from)
            .filter(|v| fleet.provider_of(fleet.vantages[v.at()].region) != suspect)
            .collect();
        let reporting: Vec<&VantageIx> = outside.iter().filter(|v| self.is_reporting(fleet, **v)).collect();
        let truthful: Vec<&&VantageIx> = reporting.iter().filter(|v| self.liar != Some(***v)).collect();
        let from: BTreeSet<ProviderIx> =
            truthful.iter().map(|v| fleet.provider_of(fleet.vantages[v.at()].region)).collect();
        reporting.len() * 2 >= outside.len() && truthful.len() * 3 >= reporting.len() * 2 && from.len() >= 2
    }
}

fn clouds(fleet: &Fleet) -> Vec<ProviderIx> {
    ["aws", "azure", "gcp"].iter().map(|p| provider(fleet, p)).collect()
}

/// I15: a provider is Down exactly when it is dead and that is detectable. Nothing alive is ever Down.
fn check(fleet: &Fleet, world: &Outage, result: &HealthAssessment) -> Result<(), String> {
    for p in clouds(fleet) {
        let expected = world.dead.contains(&p) && world.is_detectable(fleet, p);
        let detected = result.providers[p.at()].0 == Health::Down;
        if detected != expected {
            return Err(format!("{p:?} is {:?}, expected Down: {expected}", result.providers[p.at()].0));
        }
    }
    for (i, e) in fleet.endpoints.iter().enumerate() {
        let dead = world.dead.contains(&fleet.provider_of(e.region));
        let down = result.endpoints[i].health == Health::Down || result.regions[e.region.at()].0 == Health::Down;
        if down && !dead {
            return Err(format!("{} is alive but marked Down", e.name));
        }
        if !down && dead && world.is_detectable(fleet, fleet.provider_of(e.region)) {
            let (name, health) = (&e.name, result.endpoints[i].health);
            return Err(format!("{name} is dead and its provider's outage is detectable, but it is {health:?}"));
        }
    }
    Ok(())
}

fn subsets<T: Copy + Ord>(items: &[T]) -> Vec<BTreeSet<T>> {
    let pick = |bits: usize| items.iter().enumerate().filter(|(i, _)| bits >> i & 1 == 1).map(|(_, t)| *t).collect();
    (0..1_usize << items.len()).map(pick).collect()
}

/// Every row of the table: dead providers × dead probers.
fn table(fleet: &Fleet) -> Vec<Outage> {
    let vantages: Vec<VantageIx> = (0..fleet.vantages.len()).map(VantageIx::from).collect();
    let silences = subsets(&vantages);
    let row =
        |dead: &BTreeSet<_>, silent: &BTreeSet<_>| Outage { dead: dead.clone(), silent: silent.clone(), liar: None };
    subsets(&clouds(fleet)).iter().flat_map(|d| silences.iter().map(move |s| row(d, s))).collect()
}

fn evaluate_outage(rule: Quorum, fleet: &Fleet, world: &Outage) -> HealthAssessment {
    Run::with_rule(rule, fleet.clone()).evaluate_during(1_000, 2_000, |fleet, now| world.view(fleet, now))
}

#[test]
fn every_subset_of_dead_providers_and_dead_probers() {
    let fleet = payroll();
    let (mut rows, mut detected) = (0, 0);
    for world in table(&fleet) {
        let result = evaluate_outage(Quorum::RULE, &fleet, &world);
        check(&fleet, &world, &result).unwrap_or_else(|violation| panic!("{world:?}: {violation}"));
        rows += 1;
        detected += usize::from(world.dead.iter().any(|p| world.is_detectable(&fleet, *p)));
    }
    assert_eq!(rows, 8 * 256);
    println!("{rows} worlds, {detected} with a provider verdict");
}

#[test]
fn example_fleet_detects_loss_of_one_or_two_clouds() {
    let fleet = payroll();
    let all: Vec<VantageIx> = (0..fleet.vantages.len()).map(VantageIx::from).collect();
    for dead in subsets(&clouds(&fleet)).into_iter().filter(|d| (1..=2).contains(&d.len())) {
        for silent in std::iter::once(None).chain(all.iter().copied().map(Some)) {
            let world = Outage { dead: dead.clone(), silent: silent.into_iter().collect(), liar: None };
            let result = evaluate_outage(Quorum::RULE, &fleet, &world);
            for p in &dead {
                assert_eq!(result.providers[p.at()].0, Health::Down, "{world:?}");
            }
        }
    }
}

#[test]
fn dead_cloud_and_cut_off_cloud_are_both_detected() {
    let fleet = payroll();
    for (dead, cut) in clouds(&fleet).into_iter().flat_map(|d| clouds(&fleet).into_iter().map(move |c| (d, c))) {
        if dead == cut {
            continue;
        }
        // The cut-off cloud is unreachable. Its vantages still gossip, report everything failing, and reach no
        // reference.
        let result = Run::healthy(fleet.clone()).evaluate_during(1_000, 2_000, |fleet, now| {
            let mut view = dead_providers(fleet, now, &[dead]);
            for report in view.reports.iter_mut().flatten() {
                let inside = fleet.provider_of(fleet.vantages[report.vantage.at()].region) == cut;
                for (e, state) in report.targets.iter_mut().enumerate() {
                    if inside || fleet.provider_of(fleet.endpoints[e].region) == cut {
                        *state = TargetState::Failing;
                    }
                }
                if inside {
                    report.local_health =
                        VantageHealth { references_reached: 0, reference_networks: 0, unreliable: false };
                }
            }
            view
        });
        for p in clouds(&fleet) {
            let expected = if p == dead || p == cut { Health::Down } else { Health::Healthy };
            assert_eq!(result.providers[p.at()].0, expected, "dead {dead:?}, cut off {cut:?}");
        }
        // The survivor is needed most now: nothing of it may become Unknown.
        for (r, region) in fleet.regions.iter().enumerate().filter(|(_, r)| r.provider != dead && r.provider != cut) {
            assert_eq!(result.regions[r].0, Health::Healthy, "{}", region.name);
        }
    }
}

/// The same checker must catch rules that are each weaker in one parameter.
#[test]
fn a_weaker_rule_is_caught() {
    let fleet = payroll();
    let caught = |rule: Quorum, worlds: &[Outage]| {
        worlds.iter().any(|w| check(&fleet, w, &evaluate_outage(rule, &fleet, w)).is_err())
    };
    let lies: Vec<Outage> = (0..fleet.vantages.len())
        .flat_map(|v| {
            let rest = (0..8).filter(move |s| *s != v).map(VantageIx::from);
            let two_left = (0..8).map(move |k| rest.clone().skip(k % 6).take(5).collect::<BTreeSet<_>>());
            two_left.map(move |silent| Outage { silent, liar: Some(VantageIx::from(v)), ..Outage::default() })
        })
        .collect();
    let mut worlds = table(&fleet);
    worlds.extend(lies);
    let rule = Quorum::RULE;
    assert!(!caught(rule, &worlds), "the rule itself passes");
    assert!(
        caught(Quorum { eligible: Fraction::new(0, 1), ..rule }, &worlds),
        "a rule without a minimum of voters is caught"
    );
    // In the example fleet, half of the voters always span two providers, so put more vantages in one provider.
    let mut lopsided = fleet.clone();
    for v in 2..6 {
        lopsided.vantages[v].region = lopsided.vantages[7].region;
    }
    let outage = Outage { dead: BTreeSet::from([provider(&fleet, "aws")]), ..Outage::default() };
    assert!(check(&lopsided, &outage, &evaluate_outage(rule, &lopsided, &outage)).is_ok());
    let single = evaluate_outage(Quorum { providers: 1, ..rule }, &lopsided, &outage);
    assert!(check(&lopsided, &outage, &single).is_err(), "a rule that accepts votes from one provider is caught");
    let weak = Quorum { agreeing: Fraction::new(1, 8), providers: 1, ..rule };
    assert!(caught(weak, &worlds), "a rule that accepts one vote of eight is caught");
}

/// Two probers see everything in AWS fail. The server stops hearing the other six, whose reports expire at different times.
#[test]
fn reports_that_expire_one_by_one_form_no_quorum() {
    let fleet = payroll();
    let minority = [vantage(&fleet, "azure-1"), vantage(&fleet, "gcp-1")];
    let mut run = Run::healthy(fleet.clone());
    for now in (3_000..5_000).step_by(100) {
        let in_aws = |e: EndpointIx| fleet.provider_of(fleet.endpoints[e.at()].region).at() == 0;
        let mut view = view_of(&fleet, at(now), |v, e| failing_if(minority.contains(&v) && in_aws(e)));
        for report in view.reports.iter_mut().flatten().filter(|report| !minority.contains(&report.vantage)) {
            report.arrived = at(200 * report.vantage.at() as u64);
        }
        let result = run.evaluate(&view, now);
        assert!(result.recent_downs.is_empty(), "at {now} ms: {:?}", result.recent_downs);
    }
}

#[test]
fn one_provider_voting_everything_down_changes_nothing() {
    let fleet = payroll();
    for provider in 0..fleet.providers.len() {
        // Worst case: the group still reaches the references, and considers itself reliable.
        let result = Run::healthy(fleet.clone()).evaluate_during(1_000, 4_000, |fleet, now| {
            view_of(fleet, now, |v, _| {
                let inside = fleet.provider_of(fleet.vantages[v.at()].region).at() == provider;
                failing_if(inside)
            })
        });
        assert!(result.endpoints.iter().all(|e| e.health == Health::Healthy));
        assert!(result.held_services.is_empty() && result.all_down.is_empty());
    }
}

#[test]
fn global_stall_gives_unknown_and_recovers_immediately() {
    let mut run = Run::healthy(payroll());
    let old = all_healthy(&run.fleet, at(1_000));
    let stalled = run.evaluate(&old, 6_000);
    assert!(stalled.endpoints.iter().all(|e| e.health == Health::Unknown && e.since == at(6_000)));
    assert!(stalled.all_down.is_empty() && stalled.held_services.is_empty());
    let back = run.evaluate(&all_healthy(&run.fleet, at(6_100)), 6_100);
    assert!(back.endpoints.iter().all(|e| e.health == Health::Healthy));
}

/// Probers in two clouds restart and have seen nothing yet. They do not outvote those that get responses.
#[test]
fn restarted_probers_do_not_make_healthy_endpoints_unknown() {
    let fleet = payroll();
    let view = |now| {
        view_of(&fleet, now, |v, _| match fleet.vantages[v.at()].name.as_str() {
            name if name.starts_with("azure") || name.starts_with("gcp") => TargetState::Unseen,
            _ => TargetState::Ok,
        })
    };
    let healthy = |result: &HealthAssessment| result.endpoints.iter().filter(|e| e.health == Health::Healthy).count();
    let mut run = Run::healthy(fleet.clone());
    assert_eq!(healthy(&run.evaluate(&view(at(1_000)), 1_000)), fleet.endpoints.len());
    let first = evaluate(&fleet, &allow_all(&fleet), &view(at(1_000)), &PlannerState::default(), at(1_000));
    assert_eq!(healthy(&first), fleet.endpoints.len());
}

#[test]
fn ineligible_vantages_are_named() {
    let fleet = payroll();
    let mut view = all_healthy(&fleet, at(1_000));
    view.reports[0] = None;
    view.reports[1].as_mut().unwrap().local_health.unreliable = true;
    view.reports[2].as_mut().unwrap().revision = Revision([9; 32]);
    view.reports[3].as_mut().unwrap().local_health.reference_networks = 1;
    view.reports[4].as_mut().unwrap().targets.clear();
    let result = evaluate(&fleet, &allow_all(&fleet), &view, &PlannerState::default(), at(1_000));
    let gcp = Subject::Provider(provider(&fleet, "gcp"));
    let verdict = result.verdicts.iter().find(|v| v.subject == gcp).unwrap();
    let kinds: Vec<VoteKind> = verdict.votes.iter().map(|v| v.kind).collect();
    use VoteKind::{CutOff, OtherRevision, Stale, Unreliable, Up};
    assert_eq!(kinds, [Stale, Unreliable, OtherRevision, CutOff, Up, Up]);
    assert_eq!((verdict.voters, verdict.eligible, verdict.agreeing, verdict.agreeing_providers), (6, 2, 2, 1));
    let aws = Subject::Provider(provider(&fleet, "aws"));
    let verdict = result.verdicts.iter().find(|v| v.subject == aws).unwrap();
    assert_eq!(verdict.votes[2].kind, VoteKind::Unseen);
    assert_eq!(verdict.votes[2].age, Some(Millis(0)));
}

#[test]
fn total_failure_is_down_after_one_probe_period() {
    let mut run = Run::healthy(payroll());
    let broken = |fleet: &Fleet, now| view_of(fleet, now, |_, _| TargetState::Failing);
    let first = run.evaluate(&broken(&run.fleet, at(1_000)), 1_000);
    assert!(first.endpoints.iter().all(|e| e.health == Health::Unknown));
    assert_eq!((first.wake, first.held_services.len(), first.all_down.len()), (Some(at(1_500)), 0, 0));
    let second = run.evaluate(&broken(&run.fleet, at(1_500)), 1_500);
    assert!(second.endpoints.iter().all(|e| e.health == Health::Down));
    assert_eq!(second.all_down.len(), run.fleet.classes.len());
}

/// A view in which the cloud vantages see these providers fail, and the two non-cloud vantages do not. That is a
/// quorum, but not agreement from every provider.
fn disputed(fleet: &Fleet, now: Mono, providers: &[ProviderIx]) -> Observations {
    let suspect = |e: EndpointIx| providers.contains(&fleet.provider_of(fleet.endpoints[e.at()].region));
    view_of(fleet, now, |v, e| failing_if(suspect(e) && v.at() < 6))
}

#[test]
fn mass_failure_needs_a_strong_vote() {
    let mut run = Run::healthy(payroll());
    let two = [provider(&run.fleet, "aws"), provider(&run.fleet, "azure")];
    let held = run.evaluate_during(1_000, 3_000, |fleet, now| disputed(fleet, now, &two));
    assert_eq!(held.held_services, [ServiceIx(0)]);
    for (e, h) in run.fleet.endpoints.iter().zip(&held.endpoints) {
        let suspect = two.contains(&run.fleet.provider_of(e.region));
        assert_eq!(h.health, if suspect { Health::Unknown } else { Health::Healthy });
        assert!(!suspect || h.since == at(1_000), "the hold does not change `since`");
    }
    // One provider is less than half of the capacity, so the same quorum is enough immediately.
    let mut run = Run::healthy(payroll());
    let one = run.evaluate_during(1_000, 1_000, |fleet, now| disputed(fleet, now, &two[..1]));
    assert_eq!(one.providers[two[0].at()].0, Health::Down);
    // With a strong vote, two providers go Down. One eligible vantage may dissent, and silent ones do not count.
    let mut run = Run::healthy(payroll());
    let both = run.evaluate_during(1_000, 1_500, |fleet, now| {
        let mut view = dead_providers(fleet, now, &two);
        view.reports[7] = Some(report(fleet, VantageIx(7), now, |_| TargetState::Ok));
        view
    });
    assert!(two.iter().all(|p| both.providers[p.at()].0 == Health::Down) && both.held_services.is_empty());
}

/// AWS is a third of the payroll fleet, so a plain quorum is enough to mark it Down. If another cloud is drained or
/// policy denies other jurisdictions, it is more than half of the usable capacity.
#[test]
fn mass_failure_threshold_excludes_unusable_regions() {
    let suspect = |fleet: &Fleet, now: Mono| disputed(fleet, now, &[provider(fleet, "aws")]);
    let health = |change: &dyn Fn(&mut Run)| {
        let mut run = Run::healthy(payroll());
        change(&mut run);
        let result = run.evaluate_during(1_000, 3_000, suspect);
        (result.providers[provider(&run.fleet, "aws").at()].0, result.held_services)
    };
    let (acted, on_hold) = ((Health::Down, vec![]), (Health::Unknown, vec![ServiceIx(0)]));
    let drain = |scope: Scope, service: Option<ServiceIx>, until: Option<Wall>| {
        let (reason, by, at) = ("test".to_owned(), Principal::default(), Wall(0));
        Drain {
            id: 1,
            scope,
            service,
            until,
            grace: Millis(0),
            break_glass: false,
            drill: false,
            moves_databases: false,
            reason,
            by,
            at,
        }
    };
    assert_eq!(health(&|_| ()), acted);
    let gcp = |run: &Run| Scope::Provider(provider(&run.fleet, "gcp"));
    assert_eq!(health(&|run| run.drains = vec![drain(gcp(run), None, None)]), on_hold);
    assert_eq!(health(&|run| run.drains = vec![drain(gcp(run), Some(ServiceIx(0)), None)]), on_hold);
    // A drain of another service, or an expired one, has no effect.
    assert_eq!(health(&|run| run.drains = vec![drain(gcp(run), Some(ServiceIx(1)), None)]), acted);
    assert_eq!(health(&|run| run.drains = vec![drain(gcp(run), None, Some(Wall(0)))]), acted);
    let deny = |run: &mut Run, jurisdictions: &[&str]| {
        for ((_, jurisdiction, _), answer) in &mut run.mask.answers {
            answer.allow = !jurisdictions.contains(&jurisdiction.as_str());
        }
    };
    assert_eq!(health(&|run| deny(run, &["US", "NL", "BE"])), on_hold);
    assert_eq!(health(&|run| deny(run, &["SG"])), acted);
    // A drained region may still carry traffic, so losing most of the total capacity is still a mass failure.
    let mut run = Run::healthy(payroll());
    run.fleet.regions[0].capacity = rps(80_000);
    run.drains = vec![drain(Scope::Region(RegionIx(0)), None, None)];
    assert_eq!(run.evaluate_during(1_000, 3_000, suspect).held_services, [ServiceIx(0)]);
}

#[test]
fn region_goes_down_without_its_provider() {
    let mut run = Run::healthy(payroll());
    let region = region(&run.fleet, "aws/us-east-1");
    let result = run.evaluate_during(1_000, 1_000, |fleet, now| dead_regions(fleet, now, &[region]));
    assert_eq!(result.regions[region.at()].0, Health::Down);
    assert_eq!(result.regions.iter().filter(|r| r.0 == Health::Down).count(), 1);
    assert!(result.providers.iter().all(|p| p.0 == Health::Healthy));
}

#[test]
fn last_responding_region_outlasts_its_providers_verdict() {
    let mut run = Run::healthy(payroll());
    let aws = provider(&run.fleet, "aws");
    let own: Vec<_> =
        (0..run.fleet.regions.len()).map(RegionIx::from).filter(|r| run.fleet.provider_of(*r) == aws).collect();
    let (last, dead) = own.split_last().unwrap();
    let view = |fleet: &Fleet, now| dead_regions(fleet, now, dead);
    let first = run.evaluate_during(1_000, 2_500, view);
    assert_eq!((first.providers[aws.at()].0, first.regions[last.at()].0), (Health::Down, Health::Down));
    let later = run.evaluate_during(3_000, 4_000, view);
    assert_eq!((later.providers[aws.at()].0, later.regions[last.at()].0), (Health::Degraded, Health::Healthy));
    assert!(dead.iter().all(|r| later.regions[r.at()].0 == Health::Down));
    let all = run.evaluate_during(4_500, 6_000, |fleet, now| dead_providers(fleet, now, &[aws]));
    assert_eq!(all.providers[aws.at()].0, Health::Down);
}

#[test]
fn healthy_endpoints_go_down_and_recover_with_their_region() {
    let builder = payroll_regions().group("edge-de", "DE", "europe").service("payroll");
    let builder = builder.class("open", Permitted::Anywhere, 0, &[("edge-de", 100)]).endpoints_everywhere(5);
    let mut run = Run::healthy(payroll_vantages(builder).build());
    let failing = |upto: usize| move |fleet: &Fleet, now| view_of(fleet, now, |_, e| failing_if(e.at() < upto));
    let two = run.evaluate_during(1_000, 1_000, failing(2));
    assert_eq!(two.regions[0].0, Health::Healthy);
    assert_eq!(two.endpoints.iter().filter(|e| e.health == Health::Down).count(), 2);
    for now in (2_000..30_000).step_by(500) {
        let three = run.evaluate_during(now, now, failing(3));
        assert_eq!(three.regions[0], (Health::Down, at(2_000)));
        assert!(three.endpoints[..5].iter().all(|e| e.health == Health::Down));
        assert_eq!(three.endpoints[4].since, at(2_000));
        assert_eq!(three.providers[0].0, Health::Healthy);
    }
    let waiting = run.evaluate_during(30_000, 34_000, all_healthy);
    assert!(waiting.endpoints[..5].iter().all(|e| e.health == Health::Down));
    let back = run.evaluate_during(34_500, 34_500, all_healthy);
    assert!(back.endpoints.iter().all(|e| e.health == Health::Healthy));
    assert_eq!(back.regions[0], (Health::Healthy, at(34_500)));
}

#[test]
fn mass_failure_hold_ends_when_earlier_downs_leave_the_window() {
    let mut run = Run::healthy(payroll());
    let (aws, azure) = (provider(&run.fleet, "aws"), provider(&run.fleet, "azure"));
    // AWS is dead by a strong vote. Azure is voted down by a quorum, but the non-cloud vantages disagree.
    let world = move |both: bool| {
        move |fleet: &Fleet, now: Mono| {
            view_of(fleet, now, |v, e| {
                let p = fleet.provider_of(fleet.endpoints[e.at()].region);
                let fails = p == aws || (both && p == azure && v.at() < 6);
                failing_if(fails)
            })
        }
    };
    run.evaluate_during(1_000, 1_000, world(false));
    let held = run.evaluate_during(2_000, 61_000, world(true));
    assert_eq!(held.providers[azure.at()].0, Health::Unknown);
    assert_eq!(held.held_services, [ServiceIx(0)]);
    let view = world(true)(&run.fleet, at(61_000));
    let wake = held.wake.unwrap();
    assert_eq!(wake, Mono(at(61_000).0 + 1), "the window of the first Down ends");
    let result = evaluate(&run.fleet, &run.mask, &view, &run.state, wake);
    assert_eq!((result.providers[aws.at()].0, result.providers[azure.at()].0), (Health::Down, Health::Down));
    assert!(result.held_services.is_empty());
}

#[test]
fn slow_is_degraded_after_two_seconds_and_healthy_later() {
    let mut run = Run::healthy(payroll());
    let slow =
        |fleet: &Fleet, now| view_of(fleet, now, |_, e| if e.at() < 2 { TargetState::Slow } else { TargetState::Ok });
    assert_eq!(run.evaluate_during(1_000, 2_500, slow).endpoints[0].health, Health::Healthy);
    let result = run.evaluate_during(3_000, 3_000, slow);
    assert_eq!((result.endpoints[0].health, result.regions[0].0), (Health::Degraded, Health::Degraded));
    let result = run.evaluate_during(3_500, 7_500, all_healthy);
    assert_eq!(result.endpoints[0].health, Health::Degraded);
    let result = run.evaluate_during(8_000, 8_000, all_healthy);
    assert_eq!((result.endpoints[0].health, result.regions[0].0), (Health::Healthy, Health::Healthy));
}

/// All rules treat a failing user path as slow. Only the evidence message differs.
#[test]
fn user_path_failure_counts_as_slow_and_appears_in_evidence() {
    let evaluate_gray = |gray: fn(VantageIx) -> TargetState| {
        let mut run = Run::healthy(payroll());
        run.evaluate_during(1_000, 3_000, |fleet, now| {
            view_of(fleet, now, |v, e| if e.at() < 2 { gray(v) } else { TargetState::Ok })
        })
    };
    let slow = evaluate_gray(|_| TargetState::Slow);
    let fleet = payroll();
    let evidence_on = |result: &HealthAssessment, suspect| {
        result.verdicts.iter().find(|v| v.subject == suspect).unwrap().evidence(&fleet, &[])
    };
    let (endpoint, region) = (Subject::Endpoint(EndpointIx(0)), Subject::Region(RegionIx(0)));
    for (gray, probers) in [
        ((|_| TargetState::UserPath) as fn(VantageIx) -> TargetState, 7),
        (|v| if v.at() < 5 { TargetState::UserPath } else { TargetState::Slow }, 4),
    ] {
        let result = evaluate_gray(gray);
        assert_eq!(
            (&result.endpoints, &result.regions, &result.providers),
            (&slow.endpoints, &slow.regions, &slow.providers)
        );
        assert_eq!(result.endpoints[0].health, Health::Degraded);
        for suspect in [endpoint, region] {
            let evidence = evidence_on(&result, suspect);
            let expected = format!("; for {probers}, the health check passes but the user path fails or is slow");
            assert!(evidence.starts_with("all 7 probers ("), "{evidence}");
            assert!(evidence.ends_with(&expected), "{evidence}");
        }
    }
    assert_eq!(evidence_on(&slow, endpoint), "all 7 probers (aws, azure, gcp, outside) see it degraded");
}

#[test]
fn recovery_is_slower_than_failure() {
    let mut run = Run::healthy(payroll());
    let aws = provider(&run.fleet, "aws");
    let down = run.evaluate_during(1_000, 1_000, |fleet, now| dead_providers(fleet, now, &[aws]));
    assert_eq!(down.providers[aws.at()], (Health::Down, at(1_000)));
    let waiting = run.evaluate_during(2_000, 6_000, all_healthy);
    assert_eq!(waiting.providers[aws.at()], (Health::Down, at(1_000)), "`since` stays");
    assert_eq!(waiting.wake, Some(at(6_500)));
    let up = run.evaluate_during(6_500, 6_500, all_healthy);
    assert_eq!(up.providers[aws.at()], (Health::Healthy, at(6_500)));
    assert!(up.endpoints.iter().all(|e| e.health == Health::Healthy));
}

#[test]
fn example_fleet_can_detect_every_single_outage() {
    let fleet = payroll();
    let detection = detectability(&fleet);
    assert!(detection.providers.iter().all(|p| p.1) && detection.regions.iter().all(|r| r.1));
    let expected =
        "6 probers in 3 providers check it from outside; an outage is still detected if any 3 of them stop reporting";
    assert_eq!(detection.providers[0].2, expected);
    let mut alone = fleet.clone();
    let aws = provider(&fleet, "aws");
    alone.vantages.retain(|v| fleet.provider_of(v.region) == aws);
    let detection = detectability(&alone);
    assert!(!detection.providers[0].1 && detection.providers[1].1 && detection.regions[0].1);
    assert!(detection.providers[1].2.starts_with("no verdict, because only probers in aws check it from outside"));
    assert_eq!(detection.providers[3], (ProviderIx(3), true, "it has no endpoints".to_owned()));
}

#[test]
fn large_fleet_is_probed_by_seven_vantages_in_three_providers() {
    let mut fleet = large(1, 12, 1);
    for i in 0..12_usize {
        fleet.vantages.push(Vantage {
            name: name(&format!("more-{i}")),
            region: RegionIx::from(i),
            gossip: format!("127.0.0.1:{}", 8000 + i),
        });
    }
    for r in (0..12).map(RegionIx::from) {
        let chosen = assigned(&fleet, r);
        assert_eq!(chosen.len(), 7);
        assert!(chosen.iter().all(|v| fleet.vantages[v.at()].region != r));
        let others: BTreeSet<_> = chosen.iter().map(|v| fleet.provider_of(fleet.vantages[v.at()].region)).collect();
        assert!(others.iter().filter(|p| **p != fleet.provider_of(r)).count() >= 3);
    }
    assert!(detectability(&fleet).providers.iter().all(|p| p.1));
    let aws = provider(&fleet, "aws");
    let mut run = Run::healthy(fleet);
    let result = run.evaluate_during(1_000, 1_500, |fleet, now| dead_providers(fleet, now, &[aws]));
    assert_eq!(result.providers[aws.at()].0, Health::Down);
    assert_eq!(result.providers.iter().filter(|p| p.0 == Health::Down).count(), 1);
}

fn any_state() -> impl Strategy<Value = TargetState> {
    use TargetState::{Failing, Ok, Slow, Unseen, UserPath};
    prop_oneof![Just(Unseen), Just(Ok), Just(Slow), Just(UserPath), Just(Failing)]
}

proptest! {
    /// Whatever one vantage reports, and whichever others are silent, nothing alive is Down. Nothing dead is
    /// Healthy while another vantage reports.
    #[test]
    fn one_liar_makes_no_verdict(
        liar in 0_u16..8, silent in prop::collection::btree_set(0_u16..8, 0..7), dead in 0_usize..8,
        lie in prop::collection::vec(any_state(), 18),
    ) {
        let fleet = payroll();
        let world = Outage {
            dead: subsets(&clouds(&fleet))[dead].clone(),
            silent: silent.into_iter().map(VantageIx).collect(),
            liar: None,
        };
        let result = Run::healthy(fleet.clone()).evaluate_during(1_000, 2_000, |fleet, now| {
            let mut view = world.view(fleet, now);
            view.reports[usize::from(liar)] = Some(report(fleet, VantageIx(liar), now, |e| lie[e.at()]));
            view
        });
        let has_witness = world.view(&fleet, at(0)).reports.iter().flatten().any(|r| r.vantage.0 != liar);
        for (e, h) in fleet.endpoints.iter().zip(&result.endpoints) {
            let dead = world.dead.contains(&fleet.provider_of(e.region));
            if !dead || has_witness {
                prop_assert!(h.health != if dead { Health::Healthy } else { Health::Down }, "{}", e.name);
            }
        }
    }

    /// For any votes, evaluating the same view again before `wake` gives the same result.
    #[test]
    fn repeated_evaluation_changes_nothing(
        votes in prop::collection::vec(any_state(), 8 * 18), early in prop::collection::vec(any_state(), 8 * 18),
        silent in prop::collection::btree_set(0_usize..8, 0..5), later in 0_u64..400,
    ) {
        let mut run = Run::healthy(payroll());
        let mut seen = |votes: &[TargetState], now: u64| {
            let mut view = view_of(&run.fleet, at(now), |v, e| votes[v.at() * 18 + e.at()]);
            for s in &silent {
                view.reports[*s] = None;
            }
            (run.evaluate(&view, now), view)
        };
        seen(&early, 1_000);
        let (first, view) = seen(&votes, 1_250);
        let now = first.wake.map_or(1_250 + later, |w| (w.since(at(0)).0 - 1).min(1_250 + later));
        let again = run.evaluate(&view, now);
        prop_assert_eq!(&first.endpoints, &again.endpoints);
        prop_assert_eq!(&first.regions, &again.regions);
        prop_assert_eq!(&first.providers, &again.providers);
        prop_assert_eq!(&first.recent_downs, &again.recent_downs);
        prop_assert_eq!(&first.held_services, &again.held_services);
        // Each evaluation that sees a stall extends it, so its end moves with the clock.
        let mut stalls = again.slowdowns.iter().filter(|slowdown| slowdown.stalled_until > at(now));
        let is_stall_extended = stalls.any(|stall| !first.slowdowns.contains(stall));
        if is_stall_extended {
            prop_assert!(first.wake <= again.wake);
        } else {
            prop_assert_eq!(first.wake, again.wake);
        }
    }

    /// Without a quorum the verdict is Unknown. It never flips, and nothing is removed.
    #[test]
    fn no_quorum_marks_nothing_unhealthy(a in 0_usize..8, b in 0_usize..8, state in any_state()) {
        let mut run = Run::healthy(payroll());
        let mut view = view_of(&run.fleet, at(1_000), |_, _| state);
        for s in (0..8).filter(|s| *s != a && *s != b) {
            view.reports[s] = None;
        }
        let result = run.evaluate(&view, 1_000);
        // The few remaining voters may keep a responding endpoint Healthy, but cannot mark anything unhealthy.
        let answers = matches!(state, TargetState::Ok | TargetState::Slow | TargetState::UserPath);
        prop_assert!(answers || result.endpoints.iter().all(|e| e.health == Health::Unknown));
        prop_assert!(result.endpoints.iter().all(|e| matches!(e.health, Health::Healthy | Health::Unknown)));
        prop_assert!(result.all_down.is_empty() && result.held_services.is_empty() && result.recent_downs.is_empty());
    }
}
