//! Workload behaviour, one rule per test. Every test also checks I6 and I17.

mod application_sweep;
mod applications;
mod costs;
mod drills;
mod guesses;
mod late_reports;
mod local_data;
mod measured;
mod modes;
mod ownership;

use super::cluster::FakeDeployment;
use super::world::World;
use super::{Outcome, SCENARIOS};
use tidegate_controller::history;
use tidegate_domain::*;
use tidegate_store::Store as _;
use tidegate_store::record::read_input;

const EU: &str = "scaledBy: tidegate # eu";

/// Prints the journal when a test fails, and fails the test if an invariant was violated.
pub(super) struct Checked(pub(super) World);

/// A world in which nothing has run yet.
fn fresh(edits: &[(&str, &str)]) -> Checked {
    Checked(World::new(edits).unwrap())
}

/// A world in which the first pods have started and have all the traffic.
fn settled(edits: &[(&str, &str)]) -> Checked {
    let mut checked = fresh(edits);
    checked.0.run(30);
    checked
}

impl Drop for Checked {
    fn drop(&mut self) {
        if std::thread::panicking() || !self.0.violations.is_empty() {
            eprintln!("{}", self.0.events.join("\n"));
        }
        assert!(std::thread::panicking() || self.0.violations.is_empty(), "{:?}", self.0.violations);
    }
}

impl World {
    fn deployment(&mut self, deployment: &str, cluster: &str) -> &mut FakeDeployment {
        let name = DeploymentName { namespace: "shop".to_owned(), name: deployment.to_owned() };
        self.clusters.get_mut(&Name::new(cluster).unwrap()).unwrap().deployments.entry(name).or_default()
    }
    /// Replicas in aws-de, azure-nl, gcp-nl and gcp-be.
    fn replicas(&mut self, deployment: &str) -> [u32; 4] {
        ["aws-de", "azure-nl", "gcp-nl", "gcp-be"].map(|cluster| self.deployment(deployment, cluster).replicas)
    }
    /// Requests per second that a class sends to a region.
    fn rps(&self, class: usize, region: &str) -> u64 {
        let (fleet, plan) = self.applied.as_ref().unwrap();
        self.sent(fleet, &plan.splits[class], fleet.region(&RegionName::new(region).unwrap()).unwrap()) / 1_000
    }
    fn alarms(&self) -> String {
        self.model().alarms.iter().map(|alarm| alarm.text.clone()).collect::<Vec<_>>().join("\n")
    }
    fn status(&self, pool: &str) -> PoolStatus {
        let model = self.model();
        model.report.pools[pool_named(&model.fleet, pool).at()].status
    }
    fn agent_down(&mut self, cluster: &str, down: bool) {
        self.clusters.get_mut(&Name::new(cluster).unwrap()).unwrap().agent_down = down;
    }
    fn logged(&self, text: &str) -> bool {
        self.events.iter().any(|event| event.contains(text))
    }
}

fn pool_named(fleet: &Fleet, name: &str) -> PoolIx {
    fleet.pools().find(|(pool, _)| fleet.pool_name(*pool) == name).expect(name).0
}

const AWS: &str = "aws/eu-central-1";
const GCP: &str = "gcp/europe-west4";
const AZURE: &str = "azure/westeurope";

/// Gives a Deployment in `aws-de` pods that are ready from the start.
fn start_in_aws(world: &mut World, name: &str, pods: u32) {
    let deployment = world.deployment(name, "aws-de");
    deployment.scale(pods);
    deployment.pods = vec![0; pods as usize];
}

#[test]
fn first_pods_start_in_the_cheapest_permitted_cluster() {
    let world = &mut settled(&[]).0;
    assert_eq!(world.replicas("eu"), [40, 0, 0, 0]);
    assert_eq!(world.replicas("open"), [0, 0, 0, 10]);
    assert_eq!(world.replicas("mailer"), [6, 0, 0, 0]);
    assert!(world.serves_everything());
    assert_eq!(world.alarms(), "");
    assert!(world.model().verdicts.iter().all(|v| v.health == Health::Healthy), "empty clusters have no verdict");
}

#[test]
fn outage_shifts_to_standby_at_once_and_admits_the_rest_as_pods_start() {
    let world = &mut settled(&[(EU, "scaledBy: tidegate\n  standby: 50 %")]).0;
    assert_eq!(world.replicas("eu"), [40, 0, 20, 0]);
    world.set_provider_down("aws", true);
    assert!(world.run_until(3, |w| w.rps(0, AWS) == 0).is_some());
    assert!((195..=200).contains(&world.rps(0, GCP)), "{}", world.rps(0, GCP));
    assert!(world.run_until(8, World::serves_everything).is_some());
    world.run(120);
    assert_eq!(world.replicas("eu"), [40, 20, 40, 0], "the dead cluster is left alone, and standby is rebuilt");
}

#[test]
fn outage_without_standby_starts_cold_and_traffic_returns_after_the_dwell_time() {
    let world = &mut settled(&[]).0;
    world.set_provider_down("aws", true);
    assert!(world.run_until(13, World::serves_everything).is_some());
    assert_eq!(world.replicas("eu"), [40, 0, 40, 0]);
    // A shorter fault would only be a detour.
    world.run(60);
    world.set_provider_down("aws", false);
    world.run(40);
    assert_eq!(world.rps(0, GCP), 400);
    assert!(world.run_until(200, |w| w.replicas("eu") == [40, 0, 0, 0]).is_some());
    assert_eq!(world.rps(0, AWS), 400);
}

#[test]
fn outage_with_too_few_pods_sheds_the_lowest_priority() {
    let small = [("podsMax: 200", "podsMax: 22"), ("eu-central-1, podsMax: 22", "eu-central-1, podsMax: 200")];
    let world = &mut settled(&[("permitted: [anywhere]", "permitted: [DE, NL]"), small[0], small[1]]).0;
    world.set_provider_down("aws", true);
    world.run(40);
    assert_eq!(world.rps(0, GCP) + world.rps(0, AZURE), 400);
    assert!((35..=40).contains(&(world.rps(1, GCP) + world.rps(1, AZURE))));
    assert!(world.alarms().contains("raise `podsMax` of Cluster"), "{}", world.alarms());
}

#[test]
fn outage_takes_unused_replicas_from_a_lower_priority() {
    let standby = ("scaledBy: tidegate # open", "scaledBy: tidegate\n  standby: 100 %\n  clusters: [gcp-be, azure-nl]");
    let only_azure = (EU, "scaledBy: tidegate\n  clusters: [aws-de, azure-nl]");
    let world = &mut settled(&[standby, only_azure, ("westeurope, podsMax: 200", "westeurope, podsMax: 44")]).0;
    assert_eq!(world.replicas("open"), [0, 10, 0, 10]);
    world.set_provider_down("aws", true);
    assert!(world.run_until(15, World::serves_everything).is_some());
    world.run(30);
    assert_eq!((world.replicas("eu")[1], world.replicas("open")), (40, [0, 4, 0, 10]));
}

#[test]
fn drain_scales_up_then_shifts_then_scales_down_in_steps() {
    let world = &mut settled(&[]).0;
    world.drain("aws").unwrap();
    world.run(2);
    assert_eq!((world.replicas("eu"), world.rps(0, AWS)), ([40, 0, 40, 0], 400));
    assert!(world.model().waits().join("\n").contains("limited by ready pods"), "{:?}", world.model().waits());
    let mut sizes = vec![40];
    let emptied = world.run_until(150, |w| {
        assert!(w.serves_everything());
        let size = w.replicas("eu")[0];
        assert!(size == 40 || w.rps(0, AWS) == 0);
        sizes.extend((sizes.last() != Some(&size)).then_some(size));
        size == 0
    });
    assert!(emptied.is_some());
    assert_eq!(sizes, [40, 30, 23, 18, 14, 10, 6, 2, 0]);
    assert!(!world.events.iter().skip_while(|e| !e.contains("drain")).any(|e| e.contains("alarm")));
    world.restore("aws").unwrap();
    assert!(world.run_until(150, |w| w.replicas("eu") == [40, 0, 0, 0]).is_some());
}

#[test]
fn source_keeps_its_pods_while_the_receiver_of_a_move_is_silent() {
    let world = &mut settled(&[(EU, "scaledBy: tidegate\n  clusters: [aws-de, gcp-nl]")]).0;
    world.deployment("eu", "gcp-nl").broken_image = true;
    world.drain("aws").unwrap();
    assert!(world.run_until(15, |w| w.deployment("eu", "gcp-nl").pods.len() == 40).is_some());
    // A quarter of the new pods become ready.
    world.deployment("eu", "gcp-nl").pods[..10].fill(0);
    assert!(world.run_until(20, |w| w.rps(0, GCP) >= 90).is_some());
    world.agent_down("gcp-nl", true);
    world.run(60);
    assert_eq!(world.replicas("eu"), [40, 0, 40, 0]);
    assert_eq!(world.status("shop/eu in aws-de"), PoolStatus::AwaitingMove);
    world.deployment("eu", "gcp-nl").pods.fill(0);
    world.agent_down("gcp-nl", false);
    assert!(world.run_until(200, |w| w.replicas("eu") == [0, 0, 40, 0]).is_some());
}

#[test]
fn cheaper_region_gets_pods_before_traffic() {
    let world = &mut settled(&[]).0;
    world.reconfigure(&[("$0.38", "$0.10")]).unwrap();
    world.run(60);
    assert_eq!(world.replicas("eu"), [40, 0, 0, 0], "no pod starts within the dwell time");
    let moved = |w: &mut World| w.replicas("eu") == [0, 40, 0, 0] && w.replicas("mailer") == [0, 6, 0, 0];
    assert!(world.run_until(300, moved).is_some());
    assert_eq!(world.rps(0, AZURE), 400);
}

/// The replacement for `kind: Rules` that prices the class `eu`. An instance serves 10 rps.
pub(super) fn prices() -> String {
    let document = |kind: &str, name: &str, spec: &str| {
        format!("kind: {kind}\nname: {name}\nspec: {{ {spec} }}\n---\napiVersion: tidegate/v1\n")
    };
    let pools = [AWS, AZURE, GCP].map(|region| document("Pool", region, "listPrice: $5, spotShare: 100 %")).concat();
    let economics =
        document("Economics", "economics", "tariffs: 2026-12") + &document("Workload", "shop/eu", "perMachine: 10 rps");
    format!("{pools}{economics}kind: Rules")
}

/// A priced world in which an instance costs $1 an hour at AWS and $2 elsewhere.
fn priced(edit: (&str, &str)) -> Checked {
    let mut checked = settled(&[edit, ("kind: Rules", &prices())]);
    [(AWS, 100), (AZURE, 200), (GCP, 200)].into_iter().for_each(|(region, cents)| checked.0.quote(region, cents));
    checked.0.run(120);
    checked
}

#[test]
fn price_spike_moves_pods_and_then_traffic() {
    let world = &mut priced((EU, EU)).0;
    assert_eq!(world.replicas("eu"), [40, 0, 0, 0]);
    world.quote(AWS, 400);
    world.quote(AZURE, 100);
    let moved = |w: &mut World| {
        assert!(w.serves_everything());
        w.replicas("eu") == [0, 40, 0, 0] && w.replicas("mailer") == [0, 6, 0, 0]
    };
    assert!(world.run_until(1_800, moved).is_some(), "{:?}", world.model().waits());
    assert_eq!(world.rps(0, AZURE), 400);
}

#[test]
fn standby_pods_are_booked_as_cost() {
    let cents_in_six_minutes = |edit| {
        let world = &mut priced(edit).0;
        let before = world.model().economy.cost_state.spent[0].running;
        world.run(360);
        (world.model().economy.cost_state.spent[0].running - before).0 / PicoDollars::DOLLAR.mul_div(1, 100).0
    };
    let extra = cents_in_six_minutes((EU, "scaledBy: tidegate\n  standby: 50 %")) - cents_in_six_minutes((EU, EU));
    assert!((390..=410).contains(&extra), "20 pods at $2 for a tenth of an hour, not {extra} cents");
}

#[test]
fn move_is_abandoned_when_no_pod_becomes_ready() {
    let world = &mut settled(&[]).0;
    world.deployment("eu", "azure-nl").broken_image = true;
    world.reconfigure(&[("$0.38", "$0.10")]).unwrap();
    assert!(world.run_until(200, |w| w.replicas("eu")[1] == 40).is_some());
    assert!(world.run_until(45, |w| w.replicas("eu") == [40, 0, 0, 0]).is_some());
    assert_eq!(world.rps(0, AWS), 400);
    assert!(world.alarms().contains("shop/eu in azure-nl: pods of Deployment shop/eu did not become ready"));
}

#[test]
fn outage_skips_a_cluster_whose_image_is_broken() {
    let world = &mut settled(&[]).0;
    world.deployment("eu", "gcp-nl").broken_image = true;
    world.set_provider_down("aws", true);
    world.run(6);
    let problem = PoolProblem { kind: ProblemKind::NotStarting, message: "cannot pull".to_owned() };
    world.deployment("eu", "gcp-nl").problems.push(problem);
    assert!(world.run_until(15, World::serves_everything).is_some());
    assert_eq!(world.rps(0, AZURE), 400);
}

#[test]
fn quota_sends_the_rest_to_the_next_cluster() {
    let world = &mut settled(&[]).0;
    world.deployment("eu", "gcp-nl").quota = Some(15);
    world.set_provider_down("aws", true);
    assert!(world.run_until(15, World::serves_everything).is_some());
    let [_, azure, gcp, _] = world.replicas("eu");
    assert!(gcp == 15 && (25..=26).contains(&azure), "{gcp} {azure}");
}

#[test]
fn silent_agent_and_lost_readiness_move_and_delete_nothing() {
    type Fault = fn(&mut World);
    let faults: [(Fault, &str); 2] = [
        (|w| w.agent_down("aws-de", true), "cluster aws-de is unreachable"),
        (|w| w.deployment("eu", "aws-de").readiness_lost = true, "no ready pod of Deployment shop/eu"),
    ];
    for (fault, alarm) in faults {
        let world = &mut settled(&[(EU, "scaledBy: tidegate\n  standby: 100 %")]).0;
        let before = world.applied.clone().unwrap().1;
        fault(world);
        world.run(150);
        world.restart_server().unwrap();
        world.run(150);
        assert_eq!(world.applied.as_ref().unwrap().1.splits, before.splits);
        assert_eq!(world.replicas("eu"), [40, 0, 40, 0]);
        assert!(world.alarms().contains(alarm), "{}", world.alarms());
    }
}

#[test]
fn probes_move_traffic_off_crashed_pods() {
    let world = &mut settled(&[]).0;
    world.deployment("eu", "aws-de").pods.fill(u64::MAX);
    assert!(world.run_until(15, |w| w.rps(0, GCP) == 400).is_some());
}

#[test]
fn pod_churn_writes_nothing() {
    let world = &mut settled(&[]).0;
    let (events, cycles) = (world.events.len(), world.model().cycles);
    world.run(20);
    let quiet = world.model().cycles - cycles;
    for _ in 0..20 {
        world.deployment("eu", "aws-de").pods.drain(..5);
        world.run(1);
    }
    assert_eq!(world.events[events..], [] as [String; 0]);
    assert_eq!(world.model().cycles - cycles, 2 * quiet, "a pod change starts no cycle");
}

#[test]
fn pods_follow_demand_but_not_missing_figures() {
    let world = &mut settled(&[]).0;
    world.demand_percent = 200;
    world.run(30);
    let grown = world.replicas("eu")[0];
    assert!((80..=86).contains(&grown), "{grown}");
    world.proxies_report = false;
    world.run(300);
    assert_eq!((world.replicas("eu")[0], world.status("shop/eu in aws-de")), (grown, PoolStatus::AwaitingDemand));
    (world.proxies_report, world.demand_percent) = (true, 100);
    assert!(world.run_until(120, |w| w.replicas("eu")[0] == 40).is_some());
}

#[test]
fn scale_down_stops_at_the_minimum_and_the_disruption_budget() {
    let world = &mut settled(&[(EU, "scaledBy: tidegate\n  minReplicas: 3")]).0;

    world.deployment("eu", "aws-de").min_available = Some(12);
    world.drain("aws").unwrap();
    world.run(150);
    assert_eq!((world.replicas("eu"), world.status("shop/eu in aws-de")), ([12, 3, 37, 0], PoolStatus::AwaitingBudget));
    world.deployment("eu", "aws-de").min_available = None;
    world.run(60);
    assert_eq!(world.replicas("eu")[0], 3);
}

#[test]
fn stray_pods_that_tidegate_does_not_scale_raise_an_alarm_and_get_no_traffic() {
    let world = &mut fresh(&[(EU, "")]).0;
    world.deployment("eu", "aws-de").scale(30);
    world.deployment("eu", "azure-nl").scale(30);
    world.run(200);
    world.deployment("eu", "gcp-be").scale(5);
    world.set_provider_down("aws", true);
    world.run(60);
    assert_eq!((world.replicas("eu")[3], world.rps(0, "gcp/europe-west1")), (5, 0));
    assert!(world.alarms().contains("shop/eu in gcp-be: Deployment shop/eu has pods in BE"), "{}", world.alarms());
}

#[test]
fn stray_pods_in_a_forbidden_cluster_are_scaled_to_zero_each_time() {
    let world = &mut settled(&[]).0;
    for _ in 0..2 {
        world.deployment("eu", "gcp-be").scale(5);
        world.deployment("mailer", "gcp-be").scale(2);
        world.run(10);
        assert_eq!(world.replicas("eu")[3], 0);
        assert_eq!(world.replicas("mailer")[3], 0);
        assert_eq!(world.alarms(), "");
    }
}

#[test]
fn stray_pods_with_volume_claims_are_only_reported() {
    let world = &mut settled(&[]).0;
    let stray = world.deployment("eu", "gcp-be");
    stray.has_volume_claims = true;
    stray.scale(5);
    world.run(30);
    assert_eq!(world.replicas("eu")[3], 5);
    assert!(world.alarms().contains("kubectl -n shop scale deployment eu --replicas=0"), "{}", world.alarms());
}

#[test]
fn narrowing_moves_traffic_at_once_and_scales_to_zero() {
    let world = &mut settled(&[]).0;
    let clients_in_nl = ("area: europe, jurisdiction: DE", "area: europe, jurisdiction: NL");
    world.reconfigure(&[("permitted: [DE, NL]", "permitted: [NL, FR]"), clients_in_nl]).unwrap();
    world.run(1);
    assert_eq!(world.rps(0, AWS), 0);
    world.run(30);
    assert_eq!((world.replicas("eu"), world.replicas("mailer")), ([0, 0, 40, 0], [0, 0, 6, 0]));
    assert!(world.serves_everything());
    assert_eq!(world.alarms(), "");
}

#[test]
fn observed_and_pinned_workloads_are_never_written() {
    let world = &mut fresh(&[(EU, "")]).0;
    for (cluster, replicas) in [("aws-de", 30), ("azure-nl", 30)] {
        world.deployment("eu", cluster).scale(replicas);
        world.deployment("open", cluster).scale(replicas);
        world.deployment("open", cluster).has_volume_claims = true;
    }
    world.run(200);
    assert_eq!(world.rps(0, AWS) + world.rps(0, AZURE), 400);
    assert_eq!(world.status("shop/open in gcp-be"), PoolStatus::Pinned);
    assert!(world.rps(0, AWS) <= 300);
    world.set_provider_down("aws", true);
    world.run(60);
    assert_eq!((world.replicas("eu"), world.replicas("open")), ([30, 30, 0, 0], [30, 30, 0, 0]));
    assert!((295..=300).contains(&world.rps(0, AZURE)));
}

#[test]
fn worker_is_replaced_in_an_outage_only_if_safe_to_run_twice() {
    for (edit, expected) in [("replicas: 6,", [6, 0, 0, 0]), ("replicas: 6, safeToRunTwice: true,", [6, 0, 6, 0])] {
        let world = &mut settled(&[("replicas: 6,", edit)]).0;
        world.set_provider_down("aws", true);
        world.run(60);
        assert_eq!(world.replicas("mailer"), expected);
        world.set_provider_down("aws", false);
        world.run(90);
        assert_eq!(world.replicas("mailer").iter().sum::<u32>(), 6);
        world.drain("aws").unwrap();
        assert!(world.run_until(120, |w| w.replicas("mailer") == [0, 0, 6, 0]).is_some());
    }
}

#[test]
fn listed_endpoints_serve_beside_pods() {
    let listed = "  domains: [shop.example]\n  endpoints: [{ region: azure/westeurope, host: 192.0.2.50, port: 80 }]";
    let world = &mut settled(&[("  domains: [shop.example]", listed)]).0;
    assert!(!world.logged("Alarm"), "the listed endpoint serves while the first pods start");
    assert!(world.run_until(400, |w| w.rps(0, AWS) == 400 && w.replicas("eu") == [40, 0, 0, 0]).is_some());
    world.set_provider_down("aws", true);
    assert!(world.run_until(3, |w| w.rps(0, AZURE) == 400).is_some());
}

#[test]
fn two_clusters_of_one_region_share_its_pods() {
    let second = "name: gcp-be\nspec: { region: gcp/europe-west4";
    let world = &mut settled(&[("name: gcp-be\nspec: { region: gcp/europe-west1", second)]).0;
    world.drain("aws").unwrap();
    assert!(world.run_until(150, |w| w.replicas("eu") == [0, 0, 20, 20]).is_some());
    assert_eq!(world.rps(0, GCP), 400);
}

#[test]
fn serving_cluster_gives_up_pods_only_for_ready_ones_in_its_region() {
    let world = &mut settled(&[]).0;
    world.deployment("eu", "gcp-nl").broken_image = true;
    let sibling = ("name: gcp-nl\nspec: { region: gcp/europe-west4", "name: gcp-nl\nspec: { region: aws/eu-central-1");
    world.reconfigure(&[sibling]).unwrap();
    assert!(world.run_until(300, |w| w.replicas("eu")[0] != 40).is_none());
    world.deployment("eu", "gcp-nl").broken_image = false;
    assert!(world.run_until(300, |w| w.replicas("eu") == [20, 0, 20, 0]).is_some());
}

#[test]
fn lost_readiness_removes_no_standby_and_no_pod_above_the_declared_demand() {
    let world = &mut settled(&[(EU, "scaledBy: tidegate\n  standby: 100 %")]).0;
    world.demand_percent = 200;
    world.run(90);
    let before = world.replicas("eu");
    assert!(before[0] >= 80 && before[2] >= 80, "{before:?}");
    world.proxies_report = false;
    ["aws-de", "gcp-nl"].into_iter().for_each(|cluster| world.deployment("eu", cluster).readiness_lost = true);
    for _ in 0..2 {
        assert!(world.run_until(200, |w| w.replicas("eu")[0] < before[0] || w.replicas("eu")[2] < before[2]).is_none());
        world.restart_server().unwrap();
    }
}

#[test]
fn worker_is_not_started_before_every_cluster_has_reported() {
    let world = &mut fresh(&[]).0;
    world.deployment("mailer", "azure-nl").scale(6);
    world.agent_down("azure-nl", true);
    world.run(60);
    assert_eq!(world.replicas("mailer"), [0, 6, 0, 0]);
    world.agent_down("azure-nl", false);
    assert!(world.run_until(400, |w| w.replicas("mailer") == [6, 0, 0, 0]).is_some());
}

#[test]
fn refused_scale_down_does_not_block_the_next_scale_up() {
    let world = &mut settled(&[]).0;
    world.deployment("eu", "gcp-nl").refuses_below = 2;
    world.deployment("eu", "gcp-nl").replicas = 2;
    world.run(10);
    assert!(world.alarms().contains("refused"), "{}", world.alarms());
    world.set_provider_down("aws", true);
    assert!(world.run_until(20, |w| w.rps(0, GCP) == 400).is_some());
}

#[test]
fn narrowing_keeps_keda_paused_in_an_empty_cluster() {
    let keda = (EU, "scaledBy: keda");
    let world = &mut settled(&[keda]).0;
    world.reconfigure(&[keda, ("[DE, NL]", "[DE]")]).unwrap();
    world.run(60);
    let (fleet, plan) = world.applied.as_ref().unwrap();
    assert_eq!(plan.replicas_of(pool_named(fleet, "shop/eu in gcp-nl")), Some(0));
}

#[test]
fn loss_is_planned_while_no_other_cluster_can_start_a_pod() {
    for from_the_start in [true, false] {
        let world = &mut fresh(&[]).0;
        world.run(if from_the_start { 0 } else { 30 });
        ["aws-de", "azure-nl", "gcp-nl", "gcp-be"].into_iter().for_each(|cluster| world.agent_down(cluster, true));
        world.run(30);
        let model = world.model();
        let view = Observations { pods: (*model.pods).clone(), ..Observations::default() };
        let input =
            CycleInput { fleet: model.fleet, mask: model.mask, state: (*model.state).clone(), view, now: model.cycled };
        let loss = tidegate_planner::what_if(&input, &[Subject::Provider(0.into())]);
        assert!(loss.plan.is_some(), "{:?}", loss.gaps);
        world.set_provider_down("aws", true);
        world.run(10);
        assert_eq!(world.model().refused, 0);
    }
}

#[test]
fn rounding_sheds_nothing_where_pods_fit_the_demand_exactly() {
    let world = &mut fresh(&[("edge: 400 rps", "edge: 30 rps")]).0;
    for (cluster, quota) in [("aws-de", 2), ("gcp-nl", 1), ("azure-nl", 0)] {
        world.deployment("eu", cluster).quota = Some(quota);
    }
    world.run(20);
    world.deployment("eu", "aws-de").quota = None;
    world.run(20);
    assert!(world.serves_everything(), "{}", world.alarms());
}

#[test]
fn standby_that_does_not_fit_and_a_worker_that_is_not_replaced_raise_alarms() {
    let world = &mut settled(&[(EU, "scaledBy: tidegate\n  standby: 30 %")]).0;
    assert_eq!(world.alarms(), "");
    ["gcp-nl", "azure-nl"].into_iter().for_each(|cluster| world.deployment("eu", cluster).quota = Some(12));
    world.run(5);
    assert!(world.alarms().contains("shop/eu in gcp-nl: Deployment shop/eu cannot grow enough"), "{}", world.alarms());
    world.set_provider_down("aws", true);
    world.run(10);
    assert!(world.alarms().contains("mailer in aws-de: the replicas of Deployment shop/mailer may still run"));
    world.deployment("mailer", "aws-de").scale(0);
    world.reconfigure(&[("replicas: 6", "replicas: 6, clusters: [gcp-nl]")]).unwrap();
    world.run(10);
    assert_eq!(world.replicas("mailer")[2], 6);
}

#[test]
fn move_finishes_after_a_restart_at_any_step() {
    for after in [1, 5, 9, 14, 30, 45] {
        let world = &mut settled(&[]).0;
        world.drain("aws").unwrap();
        world.run(after);
        world.restart_server().unwrap();
        assert!(world.run_until(200, |w| w.replicas("eu") == [0, 0, 40, 0]).is_some(), "restart after {after} s");
        assert!(!world.logged("BROKEN") && world.serves_everything());
    }
}

#[test]
fn what_if_names_the_pods_that_must_start_and_a_missed_move_within() {
    let world = &mut settled(&[(EU, "scaledBy: tidegate\n  standby: 25 %\n  moveWithin: 7s")]).0;
    let (model, now) = (world.model(), world.model().cycled);
    let live =
        model.what_if(&["aws".to_owned()], tidegate_controller::Now { mono: now, wall: model.cycled_at }).unwrap();
    let offline =
        tidegate_planner::contingencies(&model.fleet, &model.mask, &[vec![Subject::Provider(0.into())]]).remove(0);
    for (starts, gaps) in [(live.starts, live.gaps), (offline.starts, offline.gaps)] {
        let [start] = starts[..] else { panic!("{starts:?}") };
        assert_eq!(model.fleet.pool_name(start.pool), "shop/eu in gcp-nl");
        assert_eq!((start.ready, start.pods), (10, 30));
        assert!(matches!(&gaps[..], [gap] if gap.message.contains("longer than moveWithin")), "{gaps:?}");
    }
}

#[test]
fn checker_detects_pods_removed_under_load_and_pods_in_a_forbidden_cluster() {
    let mut world = World::new(&[]).unwrap();
    world.run(30);
    let fleet = world.model().fleet;
    let pool = |name: &str| pool_named(&fleet, name);
    world.check_write(&fleet, pool("shop/eu in aws-de"), 10);
    world.check_write(&fleet, pool("shop/eu in gcp-be"), 1);
    assert!(matches!(&world.violations[..], [a, b] if a.contains("I17") && b.contains("I6")), "{:?}", world.violations);
}

#[test]
fn linter_refuses_replicas_and_weights_that_break_a_rule() {
    use tidegate_planner::lint::{LintRule, check};
    let world = &settled(&[]).0;
    let decision = history::decision(&world.store, world.model().decision.unwrap().id).unwrap().unwrap();
    let input = read_input(decision.input, |hash| world.store.get_blob(hash).unwrap()).unwrap();
    let pool = |name: &str| pool_named(&input.fleet, name);
    let rules = |input: &CycleInput, name: &str, count: u32| {
        let mut output = tidegate_planner::cycle(input);
        let replicas = &mut output.state.plan.as_mut().unwrap().replicas;
        replicas.retain(|r| r.pool != pool(name));
        replicas.push(Replicas { pool: pool(name), count });
        replicas.sort_by_key(|r| r.pool);
        check(input, &output).into_iter().map(|fault| fault.rule).collect::<Vec<_>>()
    };
    assert_eq!(rules(&input, "shop/eu in aws-de", 41), []);
    assert_eq!(rules(&input, "shop/eu in aws-de", 10), [LintRule::ScaleDown]);
    assert_eq!(rules(&input, "shop/eu in gcp-be", 1), [LintRule::Permitted]);
    let mut silent = input.clone();
    silent.view.pods.pools[pool("mailer in aws-de").at()].fresh = false;
    assert_eq!(rules(&silent, "mailer in aws-de", 5), [LintRule::ScaleDown]);

    let mut output = tidegate_planner::cycle(&input);
    let split = &mut output.state.plan.as_mut().unwrap().splits[0];
    split.weights[0].region = input.fleet.region(&RegionName::new(AZURE).unwrap()).unwrap();
    assert!(check(&input, &output).iter().any(|fault| fault.rule == LintRule::Limit), "a weight without ready pods");
}

#[test]
fn shipped_scenarios_hold() {
    for scenario in SCENARIOS {
        let count = match scenario.name {
            // A slow suite has more.
            "applications" => 2,
            _ if scenario.seeded => 12,
            _ => 1,
        };
        let seeds: Vec<u64> = (0..count).collect();
        for Outcome { seed, violations, replayed, .. } in scenario.run(&seeds) {
            assert!(violations.is_empty() && replayed > 0, "{} {seed}: {violations:?}", scenario.name);
        }
    }
}
