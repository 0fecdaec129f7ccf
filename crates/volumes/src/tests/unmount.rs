//! Fencing by unmount: refusals, timeouts, broken assumptions, changes of the key, and older agents and servers.

use super::*;
use crate::store::{decode, encode};
use tidegate_proto::v1::{FenceStep, RestoreNodes, UnmountReport};

/// A holder with a running pod, a recovery point and no gate. It has one coordinator, whose timers keep running.
struct Gateless {
    world: World,
    coordinator: Coordinator,
}

impl Gateless {
    fn new() -> Self {
        let mut world = World::backed_up();
        world.facts.settings.fencing = Fencing::Unmount;
        // No scheduled backup changes the revision while a test lets time pass.
        world.facts.settings.backup_every = Millis(1 << 40);
        world.record.next_backup_ms = 1 << 40;
        world.holder().running = 1;
        world.volumes("a").writer_nodes = vec!["n1".into()];
        let mut gateless = Self { world, coordinator: Coordinator::default() };
        gateless.step();
        gateless.obey();
        gateless
    }

    /// Both clusters report closed, and the wait has begun.
    fn closing() -> Self {
        let mut gateless = Self::new();
        gateless.begin(&planned_move());
        gateless.world.finish_backup();
        gateless.obey();
        assert_eq!(gateless.step(), Phase::Closing);
        gateless
    }

    /// The pods are gone, and the source is closed but has proven nothing.
    fn fencing() -> Self {
        let mut gateless = Self::closing();
        gateless.stop_pods();
        gateless
    }

    fn stop_pods(&mut self) {
        self.wait_for_api_servers();
        assert_eq!(self.step(), Phase::Stopping);
        self.world.holder().running = 0;
        assert_eq!(self.step(), Phase::Fencing);
        self.obey();
    }

    fn step(&mut self) -> Phase {
        let step = self.coordinator.step(Some(&self.world.record), &self.world.facts);
        if let Some(next) = step.record {
            self.world.record = next;
        }
        self.world.record.phase
    }

    fn begin(&mut self, request: &Request) {
        self.world.record = self.world.request(request).unwrap();
    }

    fn wait(&mut self, time: Millis) {
        self.world.wait(time);
        self.world.facts.now = self.world.facts.now + time;
    }

    fn wait_for_api_servers(&mut self) {
        self.wait(self.world.record.fence.wait());
    }

    fn order(&self, cluster: &str) -> FenceStep {
        order(Some(&self.world.record), &self.world.facts.settings, cluster, false).fence_step()
    }

    /// Lets each agent that is reporting carry out its order, without finding a fault.
    fn obey(&mut self) {
        for cluster in ["a", "b"] {
            let is_closed = self.order(cluster) != FenceStep::Open;
            let revision = self.world.record.revision;
            if self.world.cluster(cluster).report.is_some() {
                self.world.volumes(cluster).unmount = Some(UnmountReport { revision, is_closed, ..Default::default() });
            }
        }
    }

    fn findings(&mut self, cluster: &str) -> &mut UnmountReport {
        self.world.volumes(cluster).unmount.as_mut().unwrap()
    }

    fn lose_holder(&mut self) {
        self.world.cluster("a").report = None;
    }

    fn refusal(&self, request: &Request) -> String {
        self.world.request(request).unwrap_err()
    }

    /// Takes a step that must abandon the migration, and returns why.
    fn abandonment(&mut self) -> String {
        assert_eq!((self.step(), self.world.record.holder.as_str()), (Phase::Serving, "a"));
        self.world.record.last.clone().unwrap().error.unwrap()
    }

    fn finish_restore(&mut self) {
        let name = self.world.record.task.clone().unwrap().name;
        let claims = self.world.cluster("b").report.clone().unwrap().claims;
        self.world.volumes("b").task =
            Some(TaskReport { name, state: State::Done.into(), claims, ..Default::default() });
        assert_eq!(self.step(), Phase::Starting);
    }
}

fn manual_failover(attestation: Option<&str>) -> Request {
    let attestation = attestation.map(str::to_owned);
    Request::Failover { to: "b".into(), cause: Cause::Operator("ada".into()), accept_loss: None, attestation }
}

fn attested_failover() -> Request {
    manual_failover(Some("the machines are deleted"))
}

#[test]
fn move_opens_the_target_only_after_the_proof_and_the_restore() {
    let orders = |gateless: &Gateless| [gateless.order("a"), gateless.order("b")];
    assert_eq!(orders(&Gateless::new()), [FenceStep::Open, FenceStep::Close]);

    let mut gateless = Gateless::closing();
    assert_eq!(orders(&gateless), [FenceStep::Check, FenceStep::Check]);
    assert!(!gateless.world.record.is_stopped());
    gateless.wait_for_api_servers();
    assert_eq!(gateless.step(), Phase::Stopping);
    assert_eq!(orders(&gateless), [FenceStep::Close, FenceStep::Close]);

    // `replicas` stays 1, as if GitOps had scaled the source up again.
    gateless.world.holder().running = 0;
    assert_eq!(gateless.step(), Phase::Fencing);
    assert_eq!(orders(&gateless), [FenceStep::Prove, FenceStep::Close]);
    gateless.obey();
    assert_eq!(gateless.step(), Phase::Fencing, "the absence of sessions is no proof");
    gateless.findings("a").is_unmounted = true;
    assert_eq!(gateless.step(), Phase::FinalBackup);
    assert_eq!(orders(&gateless), [FenceStep::Close, FenceStep::Close]);

    gateless.world.finish_backup();
    assert_eq!(orders(&gateless), [FenceStep::Close, FenceStep::Close]);
    gateless.finish_restore();
    assert_eq!(orders(&gateless), [FenceStep::Close, FenceStep::Open]);
}

#[test]
fn forbidden_holder_is_closed_at_once_and_still_gives_the_proof() {
    let mut gateless = Gateless::new();
    gateless.world.cluster("a").permitted = false;
    let world = &gateless.world;
    assert_eq!(order(Some(&world.record), &world.facts.settings, "a", true).fence_step(), FenceStep::Close);
    assert_eq!(world.request(&planned_move()).unwrap().phase, Phase::Closing);
}

#[test]
fn wait_begins_again_with_a_new_revision_or_coordinator_or_an_open_cluster() {
    let interruptions: [fn(&mut Gateless); 3] = [
        |gateless| gateless.world.record.revision += 1,
        |gateless| gateless.coordinator = Coordinator::default(),
        |gateless| {
            gateless.findings("b").is_closed = false;
            gateless.step();
        },
    ];
    for interrupt in interruptions {
        let mut gateless = Gateless::closing();
        gateless.wait_for_api_servers();
        interrupt(&mut gateless);
        gateless.obey();
        assert_eq!(gateless.step(), Phase::Closing);
        gateless.wait_for_api_servers();
        assert_eq!(gateless.step(), Phase::Stopping);
    }
}

#[test]
fn proof_counts_only_under_the_current_revision() {
    let mut gateless = Gateless::fencing();
    gateless.findings("a").is_unmounted = true;
    gateless.findings("a").revision -= 1;
    assert_eq!(gateless.step(), Phase::Fencing);
}

/// The fault must refuse a move, hold back one that has begun and be a risk, but not refuse an attested failover.
fn check_fault(fault: fn(&mut Gateless), text: &str) {
    let mut gateless = Gateless::new();
    fault(&mut gateless);
    assert!(gateless.refusal(&planned_move()).contains(text), "{text}");
    assert!(gateless.refusal(&manual_failover(None)).contains(text), "{text}");
    assert!(gateless.world.has_risk(text), "{text}");
    assert!(gateless.world.request(&attested_failover()).is_ok(), "{text}");

    let mut copying = Gateless::new();
    copying.begin(&planned_move());
    copying.obey();
    fault(&mut copying);
    copying.world.finish_backup();
    assert_eq!(copying.world.record.phase, Phase::Copying, "{text}");

    let mut closing = Gateless::closing();
    fault(&mut closing);
    closing.wait(Millis(5 * MINUTE.0));
    assert!(closing.abandonment().contains(text), "{text}");
    assert_eq!(closing.world.record.last.unwrap().migration.stopped_ms, None);
}

#[test]
fn older_agent_holds_back_a_move_but_not_an_attested_failover() {
    check_fault(|gateless| gateless.world.volumes("a").unmount = None, "the agent of cluster a has not checked its");
    check_fault(|gateless| gateless.world.volumes("b").unmount = None, "the agent of cluster b has not checked its");
}

#[test]
fn missing_policy_holds_back_a_move_but_not_an_attested_failover() {
    check_fault(|gateless| gateless.findings("a").problem = "no policy".into(), "cluster a: no policy");
    check_fault(|gateless| gateless.findings("b").problem = "no policy".into(), "cluster b: no policy");
}

#[test]
fn lost_node_holds_back_a_move_but_not_an_attested_failover() {
    check_fault(|gateless| gateless.findings("a").blocker = "n2 is not Ready".into(), "cluster a: n2 is not Ready");
}

#[test]
fn driver_that_does_not_attach_holds_back_a_move_but_not_an_attested_failover() {
    let fault = |gateless: &mut Gateless| gateless.findings("b").unattached_classes = vec![String::new()];
    check_fault(fault, "in b does not attach volumes");
}

#[test]
fn foreign_pod_in_the_target_keeps_the_writers_running() {
    let mut gateless = Gateless::closing();
    gateless.findings("b").blocker = "pod debug mounts claim data".into();
    gateless.wait(Millis(5 * MINUTE.0));
    assert_eq!(gateless.abandonment(), "the writers were not stopped, because cluster b: pod debug mounts claim data");
}

#[test]
fn move_is_abandoned_and_the_source_opened_if_the_unmount_is_not_proven() {
    let mut gateless = Gateless::fencing();
    gateless.findings("a").blocker = "node n1 has not unmounted claim data".into();
    gateless.wait(Millis(5 * MINUTE.0));
    assert_eq!(gateless.abandonment(), "the unmount in a was not proven: node n1 has not unmounted claim data");
    assert_eq!(gateless.order("a"), FenceStep::Open);
}

#[test]
fn move_is_abandoned_if_a_pod_may_have_started_after_the_proof() {
    let faults: [fn(&mut Gateless); 2] = [
        |gateless| gateless.world.holder().running = 1,
        |gateless| gateless.findings("a").problem = "no policy".into(),
    ];
    for fault in faults {
        let mut gateless = Gateless::fencing();
        gateless.findings("a").is_unmounted = true;
        assert_eq!(gateless.step(), Phase::FinalBackup);
        fault(&mut gateless);
        assert_eq!(gateless.abandonment(), "a pod may have started in a after the fence was proven");
    }
}

#[test]
fn lost_holder_is_blocked_until_an_admin_attests() {
    const UNREACHABLE: &str = "cluster a cannot be fenced while it is unreachable";
    let mut gateless = Gateless::new();
    assert!(gateless.refusal(&failover(None)).starts_with(UNREACHABLE));
    gateless.lose_holder();
    gateless.world.cluster("a").down = true;
    gateless.world.facts.advice = Some(Advice { from: "a".into(), to: "b".into(), cause: Cause::Outage });
    gateless.step();
    gateless.wait(MINUTE);
    let step = gateless.coordinator.step(Some(&gateless.world.record), &gateless.world.facts);
    assert!(step.record.is_none());
    assert!(step.blocked.unwrap().contains("`tidegate migrate shop/db --to b --failover --fenced HOW --reason WHY`"));
    assert!(gateless.refusal(&manual_failover(None)).starts_with(UNREACHABLE));

    gateless.begin(&attested_failover());
    gateless.obey();
    assert_eq!(gateless.step(), Phase::Fencing);
    gateless.wait_for_api_servers();
    assert_eq!(gateless.step(), Phase::Restoring);
}

#[test]
fn target_that_never_closes_only_delays_an_attested_failover() {
    let mut gateless = Gateless::new();
    gateless.lose_holder();
    gateless.world.volumes("b").unmount = None;
    gateless.begin(&attested_failover());
    for expected in [Phase::Fencing, Phase::Restoring] {
        gateless.wait_for_api_servers();
        assert_eq!(gateless.step(), expected);
    }
}

#[test]
fn attestation_is_refused_if_it_is_needless_or_evidently_false() {
    assert!(World::backed_up().request(&attested_failover()).unwrap_err().contains("need no attestation"));

    let mut gateless = Gateless::new();
    let begun = gateless.world.request(&attested_failover()).unwrap();
    gateless.world.holder().ready = 1;
    assert!(gateless.refusal(&attested_failover()).contains("reports ready pods"));
    gateless.world.record = begun;
    assert_eq!(gateless.abandonment(), "cluster a reports ready pods, so it is not fenced");
}

#[test]
fn attestation_lifts_neither_the_loss_bound_nor_residency() {
    let mut gateless = Gateless::new();
    gateless.wait(Millis::HOUR);
    assert!(gateless.refusal(&attested_failover()).contains("--accept-loss"));
    gateless.world.cluster("b").permitted = false;
    assert!(gateless.refusal(&attested_failover()).contains("residency"));
}

#[test]
fn failover_without_an_attestation_needs_the_sources_proof() {
    let fencing = || {
        let mut gateless = Gateless::new();
        gateless.begin(&manual_failover(None));
        gateless.obey();
        assert_eq!(gateless.step(), Phase::Closing);
        gateless.stop_pods();
        gateless
    };
    let mut proven = fencing();
    proven.findings("a").is_unmounted = true;
    assert_eq!(proven.step(), Phase::Restoring);

    let mut cut_off = fencing();
    cut_off.lose_holder();
    cut_off.step();
    cut_off.wait(MINUTE);
    assert_eq!(cut_off.abandonment(), "a stopped reporting");
}

#[test]
fn attested_source_is_a_risk_until_it_is_closed_and_has_no_pod() {
    const NOT_CLOSED: &str = "cluster a is not closed yet; keep its nodes off";
    let mut gateless = Gateless::new();
    gateless.begin(&attested_failover());
    gateless.wait(Millis(5 * MINUTE.0));
    gateless.step();
    gateless.finish_restore();
    assert!(gateless.world.has_risk(NOT_CLOSED));
    gateless.obey();
    assert!(gateless.world.has_risk(NOT_CLOSED));
    gateless.world.holder().running = 0;
    assert!(!gateless.world.has_risk(NOT_CLOSED));
}

#[test]
fn need_for_an_attestation_is_no_risk_and_hides_none() {
    let mut gateless = Gateless::new();
    gateless.world.record.backups[0].is_kept = true;
    gateless.world.volumes("b").restore_nodes =
        Some(RestoreNodes { pod_nodes: vec!["n2".into()], ..Default::default() });
    assert_eq!(risks(&gateless.world.record, &gateless.world.facts), Vec::<String>::new());
    gateless.world.cluster("b").report.as_mut().unwrap().running = 1;
    assert!(gateless.world.has_risk("cluster b runs a pod on outdated data"));
    gateless.wait(Millis::HOUR);
    assert!(gateless.world.has_risk("it could not fail over: a failover could lose"));
}

#[test]
fn key_does_not_change_the_fencing_of_a_running_move() {
    let mut world = World::backed_up();
    world.record = world.request(&planned_move()).unwrap();
    world.facts.settings.fencing = Fencing::Unmount;
    world.finish_backup();
    assert_eq!((world.record.phase, world.record.fencing), (Phase::Stopping, Fencing::Lease));
    world.record = world.request(&Request::Abort { cause: Cause::Drain }).unwrap();
    world.step();
    assert_eq!(world.record.fencing, Fencing::Unmount);
}

#[test]
fn leases_return_only_once_the_holder_shows_that_its_pods_have_them() {
    let fencing_after = |change: fn(&mut Gateless)| {
        let mut gateless = Gateless::new();
        gateless.world.renew(0);
        gateless.obey();
        gateless.world.facts.settings.fencing = Fencing::Lease;
        change(&mut gateless);
        gateless.step();
        let fencing = gateless.world.record.fencing;
        assert_eq!(gateless.world.has_risk("still fenced by unmount"), fencing == Fencing::Unmount);
        fencing
    };
    assert_eq!(fencing_after(|_| {}), Fencing::Lease);
    assert_eq!(fencing_after(|gateless| gateless.findings("a").problem = "use csi-gate".into()), Fencing::Lease);
    assert_eq!(fencing_after(Gateless::lose_holder), Fencing::Unmount);
    assert_eq!(fencing_after(|gateless| gateless.world.volumes("a").writer_nodes.clear()), Fencing::Unmount);
    assert_eq!(fencing_after(|gateless| gateless.world.volumes("a").writer_nodes.push("n2".into())), Fencing::Unmount);
    assert_eq!(fencing_after(|gateless| gateless.findings("a").blocker = "n2 is not Ready".into()), Fencing::Unmount);
}

#[test]
fn changing_the_key_in_an_outage_allows_no_failover() {
    let mut gateless = Gateless::new();
    gateless.lose_holder();
    gateless.world.facts.settings.fencing = Fencing::Lease;
    gateless.step();
    for request in [failover(None), manual_failover(None)] {
        assert!(gateless.refusal(&request).contains("cannot be fenced while it is unreachable"));
    }
}

#[test]
fn fencing_survives_a_restore_of_the_store() {
    let mut gateless = Gateless::new();
    gateless.world.facts.settings.fencing = Fencing::Lease;
    gateless.world.facts.incarnation += 1;
    gateless.step();
    assert_eq!((gateless.world.record.incarnation, gateless.world.record.fencing), (1, Fencing::Unmount));
}

#[test]
fn only_a_record_that_older_servers_would_misread_has_format_2() {
    let text = |record: &VolumeRecord| String::from_utf8(encode(record.clone())).unwrap();
    let by_lease = World::backed_up().request(&failover(None)).unwrap();
    assert!(text(&by_lease).starts_with(r#"{"format":"1","#));
    assert!(!text(&by_lease).contains(r#""fencing":"#) && !text(&by_lease).contains("attestation"));

    let by_unmount = Gateless::new().world.request(&attested_failover()).unwrap();
    assert!(text(&by_unmount).starts_with(r#"{"format":"2","#));
    for record in [by_lease, by_unmount] {
        assert_eq!(decode(text(&record).as_bytes()).unwrap(), record);
    }
}

#[test]
fn wait_for_the_api_servers_is_no_part_of_the_estimated_pause() {
    let estimated = |world: &World| estimate(&world.request(&planned_move()).unwrap(), &world.facts);
    let world = Gateless::new().world;
    let by_lease = estimated(&World::backed_up());
    assert_eq!(estimated(&world).write_pause, by_lease.write_pause);
    assert_eq!(estimated(&world).duration.0, by_lease.duration.0 + world.record.fence.wait().0);
}
