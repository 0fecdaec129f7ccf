//! Observing pods that others have started, and beginning to act on them.

use super::super::world::{World, candidate};
use super::{AWS, AZURE, Checked, EU, GCP, fresh, pool_named, priced, prices};
use tidegate_controller::{OperatorCommand, ReloadCommand};
use tidegate_domain::{PicoDollars, RegionName, StayReason};

const OBSERVE: (&str, &str) = ("settle: 5s", "mode: observe, settle: 5s");
const FAILOVER: (&str, &str) = ("settle: 5s", "mode: failover, settle: 5s");

fn deploy(world: &mut World, cluster: &str, pods: u32) {
    let deployment = world.deployment("eu", cluster);
    deployment.scale(pods);
    deployment.pods = vec![0; pods as usize];
}

/// Observes 30 pods at Azure and 10 at GCP, although AWS is the cheapest.
fn observing(edits: &[(&str, &str)]) -> Checked {
    let mut checked = fresh(&[edits, &[OBSERVE]].concat());
    deploy(&mut checked.0, "azure-nl", 30);
    deploy(&mut checked.0, "gcp-nl", 10);
    checked.0.run(30);
    checked
}

/// The committed plan's share of the class `eu` in a region.
fn percent(world: &World, region: &str) -> u16 {
    let model = world.model();
    let region = model.fleet.region(&RegionName::new(region).unwrap()).unwrap();
    model.plan.unwrap().splits[0].share(region).get() / 100
}

#[test]
fn assumed_move_starts_no_pod_and_is_forgotten_at_the_switch() {
    let world = &mut observing(&[]).0;
    assert!(world.run_until(300, |w| percent(w, AWS) == 100).is_some());
    let model = world.model();
    assert_eq!(model.pods.pools[pool_named(&model.fleet, "shop/eu in aws-de").at()].ready, 0);
    world.restart_server().unwrap();
    world.run(120);
    assert!(world.published.is_none());

    world.proxies_report = false;
    world.reconfigure(&[FAILOVER]).unwrap();
    for _ in 0..200 {
        assert_eq!([percent(world, AZURE), percent(world, GCP)], [75, 25]);
        assert_eq!(world.replicas("eu"), [0, 30, 10, 0]);
        world.run(1);
    }
    assert!(world.replay().unwrap() > 2);
}

#[test]
fn switch_to_full_waits_for_the_dwell_time_and_keeps_pods_that_no_proxy_uses() {
    let world = &mut observing(&[]).0;
    world.proxies_report = false;
    world.reconfigure(&[]).unwrap();
    world.run(100);
    assert_eq!(percent(world, AZURE), 75);
    world.run(200);
    assert_eq!(world.replicas("eu"), [40, 30, 10, 0]);
}

#[test]
fn pool_that_is_down_at_the_switch_gets_its_share_back() {
    let world = &mut observing(&[]).0;
    world.set_provider_down("azure", true);
    world.run(10);
    world.reconfigure(&[FAILOVER]).unwrap();
    world.run(30);
    assert_eq!(percent(world, AZURE), 0);
    world.set_provider_down("azure", false);
    assert!(world.run_until(400, |w| percent(w, AZURE) == 75).is_some());
}

#[test]
fn preview_names_first_writes_and_forbidden_pods() {
    let world = &mut observing(&[]).0;
    deploy(world, "gcp-be", 3);
    world.run(5);
    let candidate = candidate(&[FAILOVER, (EU, "scaledBy: tidegate\n  minReplicas: 2")]).unwrap();
    let from = world.model().fleet.revision;
    let command = ReloadCommand { candidate, from, accept_gap: true, dry_run: true, ..ReloadCommand::default() };
    let preview = world.request(OperatorCommand::Reload(Box::new(command))).unwrap().messages.join("\n");
    assert!(preview.contains("first write: the replicas of shop/eu in"), "{preview}");
    assert!(preview.contains("forbidden pods: shop/eu in gcp-be has 3; Tidegate scales them to zero"), "{preview}");
    assert!(world.published.is_none());
    assert_eq!(world.replicas("eu")[3], 3);
    assert!(world.alarms().contains("which residency forbids"));

    world.reconfigure(&[FAILOVER]).unwrap();
    world.run(60);
    assert_eq!(world.replicas("eu")[3], 0);
}

#[test]
fn saving_is_measured_from_all_real_pods_although_an_agent_comes_late() {
    let world = &mut fresh(&[OBSERVE, ("kind: Rules", &prices())]).0;
    deploy(world, "azure-nl", 30);
    deploy(world, "gcp-nl", 10);
    world.agent_down("azure-nl", true);
    world.run(60);
    world.agent_down("azure-nl", false);
    for (region, cents) in [(AWS, 100), (AZURE, 400), (GCP, 400)] {
        world.quote(region, cents);
    }
    world.run(30);
    let savings = |w: &World| w.model().economy.cost_state.accounts[0].assumed_savings.clone().unwrap();
    let home: Vec<u16> = savings(world).home.iter().map(|home| home.share.get()).collect();
    assert_eq!(home, [7_500, 2_500]);
    assert!(world.run_until(3_600, |w| percent(w, AWS) == 100 && savings(w).net() > PicoDollars::ZERO).is_some());
}

#[test]
fn failover_mode_reports_a_cost_move_and_fails_back_despite_the_price() {
    let world = &mut priced(FAILOVER).0;
    world.quote(AWS, 400);
    world.quote(AZURE, 100);
    let is_held = |w: &mut World| matches!(w.model().economy.evaluation.decisions[0].stay, Some(StayReason::Held(_)));
    assert!(world.run_until(1_800, is_held).is_some());
    world.run(200);
    assert_eq!(world.replicas("eu"), [40, 0, 0, 0]);
    assert_eq!(world.replicas("mailer"), [6, 0, 0, 0]);

    world.set_provider_down("aws", true);
    assert!(world.run_until(30, |w| percent(w, AWS) == 0 && w.serves_everything()).is_some());
    world.set_provider_down("aws", false);
    assert!(world.run_until(400, |w| percent(w, AWS) == 100).is_some());
}
