//! Cases that the model check leaves out: changes of configuration, operators' requests, and claims or pods that never
//! become ready.

mod clock;
mod locations;
mod prerequisites;
mod replaced;
mod retention;
mod unmount;

use crate::*;
use tidegate_domain::{BackupLocation, Fencing, Millis, Mono, VolumeSettings, Wall};
use tidegate_proto::v1::task_report::State;
use tidegate_proto::v1::volume_order::Task;
use tidegate_proto::v1::{LeaseRequest, TaskReport, VolumeClaim, VolumeReport};

const MINUTE: Millis = Millis(60_000);

/// Cluster `a` holds the volumes, and `b` is its witness.
struct World {
    facts: Facts,
    record: VolumeRecord,
}

fn cluster(name: &str) -> (String, ClusterFacts) {
    let claim = VolumeClaim {
        name: "data".into(),
        bound: true,
        volume_handle: format!("disk-{name}"),
        ..VolumeClaim::default()
    };
    let volumes = VolumeReport { storage_classes: vec![String::new()], ..VolumeReport::default() };
    let replicas = u32::from(name == "a");
    let report = Some(WorkloadReport { replicas, claims: vec![claim], volumes: Some(volumes), ..Default::default() });
    (name.to_owned(), ClusterFacts { report, permitted: true, witness: name.to_owned(), ..ClusterFacts::default() })
}

impl World {
    fn new() -> Self {
        let settings = VolumeSettings {
            replicas: 1,
            backup_location: BackupLocation {
                name: "eu".into(),
                bucket: "eu".into(),
                regions: Vec::new(),
                store: None,
            },
            backup_every: MINUTE,
            keep_for: MINUTE,
            loss_max: MINUTE,
            failover_after: MINUTE,
            fencing: Fencing::Lease,
            lease: MINUTE,
            copy_rate: 1,
            copy_timeout: MINUTE,
        };
        let facts = Facts {
            workload: "shop/db".into(),
            settings,
            ready_timeout: MINUTE,
            min_dwell: MINUTE,
            clusters: ["a", "b"].map(cluster).into(),
            bucket_forbidden: None,
            advice: None,
            routed_to: None,
            incarnation: 0,
            wall: Wall(0),
            now: Mono(0),
        };
        let mut world = Self { record: Coordinator::default().step(None, &facts).record.unwrap(), facts };
        world.holder().volumes.as_mut().unwrap().epoch = 1;
        world
    }

    fn holder(&mut self) -> &mut WorkloadReport {
        self.facts.clusters.get_mut("a").unwrap().report.as_mut().unwrap()
    }

    fn cluster(&mut self, name: &str) -> &mut ClusterFacts {
        self.facts.clusters.get_mut(name).unwrap()
    }

    fn volumes(&mut self, cluster: &str) -> &mut VolumeReport {
        self.cluster(cluster).report.as_mut().unwrap().volumes.as_mut().unwrap()
    }

    fn wait(&mut self, time: Millis) {
        self.facts.wall = self.facts.wall + time;
    }

    fn has_risk(&self, text: &str) -> bool {
        risks(&self.record, &self.facts).iter().any(|risk| risk.contains(text))
    }

    fn step(&mut self) -> Option<String> {
        let step = Coordinator::default().step(Some(&self.record), &self.facts);
        self.record = step.record.unwrap_or(self.record.clone());
        step.blocked
    }

    fn request(&self, request: &Request) -> Result<VolumeRecord, String> {
        Coordinator::request(&self.record, &self.facts, request).map(|step| step.record.unwrap())
    }

    /// Lets the holder's agent finish the ordered backup.
    fn finish_backup(&mut self) {
        let name = self.record.task.clone().expect("no backup was ordered").name;
        let claims = self.holder().claims.clone();
        let done = TaskReport { name, state: State::Done.into(), claims, ..TaskReport::default() };
        self.holder().volumes.as_mut().unwrap().task = Some(done);
        self.step();
    }

    /// A holder with one recovery point.
    fn backed_up() -> Self {
        let mut world = Self::new();
        world.facts.settings.loss_max = Millis::HOUR;
        world.step();
        world.finish_backup();
        assert_eq!(world.record.backups.len(), 1);
        world
    }

    /// Returns the grant's witness version.
    fn renew(&mut self, witness_version: u64) -> u64 {
        let (grant, next) = self.record.renew(0, &LeaseRequest { witness_version, ..request() }).unwrap();
        self.record = next.unwrap_or(self.record.clone());
        self.step();
        grant.witness_version
    }

    fn witnesses(&self) -> (String, String) {
        (self.record.fence.witnesses.keys().cloned().collect(), self.record.fence.counted.iter().cloned().collect())
    }
}

fn planned_move() -> Request {
    Request::Move { to: "b".into(), cause: Cause::Drain }
}

fn failover(accept_loss: Option<Millis>) -> Request {
    Request::Failover { to: "b".into(), cause: Cause::Outage, accept_loss, attestation: None }
}

fn request() -> LeaseRequest {
    LeaseRequest { cluster: "a".into(), epoch: 1, session: "n1/1".into(), ..LeaseRequest::default() }
}

#[test]
fn new_witness_counts_only_after_every_session_has_received_it() {
    let mut world = World::new();
    let old = world.renew(0);
    world.facts.clusters.remove("b");
    world.facts.clusters.extend([cluster("c")]);
    world.step();
    let new = world.renew(old);
    world.renew(old);
    assert_eq!(world.witnesses(), ("bc".into(), "b".into()), "the grant may have been lost");
    world.renew(new);
    assert_eq!(world.witnesses(), ("c".into(), "c".into()));
}

#[test]
fn node_is_unfenced_only_if_it_has_had_no_session() {
    let mut world = World::new();
    world.holder().volumes.as_mut().unwrap().writer_nodes = vec!["n1".into(), "n2".into()];
    world.renew(0);
    world.record = world.record.release(&request()).unwrap();
    world.step();
    assert_eq!(world.record.fence.unfenced, ["n2"]);
}

#[test]
fn claim_that_stays_unbound_is_a_backup_error() {
    let mut world = World::new();
    world.holder().claims[0].bound = false;
    world.step();
    assert_eq!(world.record.backup_error, None);
    world.facts.wall = Wall(0) + MINUTE + MINUTE;
    world.step();
    assert!(world.record.backup_error.unwrap().starts_with("claim data is not bound"));
}

#[test]
fn holder_whose_pods_are_overdue_is_backed_up_to_the_bucket() {
    let mut world = World::new();
    world.step();
    let request = Request::Move { to: "b".into(), cause: Cause::Drain };
    world.record = Coordinator::request(&world.record, &world.facts, &request).unwrap().record.unwrap();
    world.record.migration.as_mut().unwrap().snapshots = true;
    world.record.enter(Phase::Starting, Wall(0));
    world.facts.wall = Wall(0) + MINUTE + MINUTE;
    assert!(world.step().unwrap().contains("are not ready"));
    let task = order(Some(&world.record), &world.facts.settings, "a", false).task;
    assert!(matches!(task, Some(Task::Backup(backup)) if !backup.snapshots));
}

#[test]
fn abort_returns_the_volumes_to_the_source_until_the_target_may_have_written() {
    let mut world = World::new();
    world.step();
    let abort =
        |record: &VolumeRecord| Coordinator::request(record, &world.facts, &Request::Abort { cause: Cause::Drain });
    assert_eq!(abort(&world.record).unwrap_err(), "no move is in progress");
    let request = Request::Move { to: "b".into(), cause: Cause::Drain };
    let mut moving = Coordinator::request(&world.record, &world.facts, &request).unwrap().record.unwrap();
    moving.epoch += 1;
    for phase in [Phase::Copying, Phase::Stopping, Phase::Fencing, Phase::FinalBackup, Phase::Restoring] {
        moving.enter(phase, Wall(0));
        let ended = abort(&moving).unwrap().record.unwrap();
        assert_eq!((ended.phase, &*ended.holder, ended.holder_epoch), (Phase::Serving, "a", moving.epoch));
    }
    for phase in [Phase::Starting, Phase::Routing] {
        moving.enter(phase, Wall(0));
        assert!(abort(&moving).unwrap_err().contains("may already have written"));
    }
}

#[test]
fn accepting_loss_raises_the_bound_but_never_overrides_residency() {
    let mut world = World::new();
    world.step();
    let claims = world.record.claims.clone();
    world.record.backups =
        vec![Backup { name: "old".into(), bucket: "eu".into(), point_ms: 0, claims, ..Backup::default() }];
    world.facts.wall = Wall(0) + Millis::HOUR;
    let fail_over = |world: &World, accept_loss| world.request(&failover(accept_loss));
    for too_little in [None, Some(Millis(Millis::HOUR.0 - 1))] {
        assert!(fail_over(&world, too_little).unwrap_err().contains("--accept-loss"));
    }
    let enough = Millis(2 * Millis::HOUR.0);
    let record = fail_over(&world, Some(enough)).unwrap();
    assert_eq!((record.phase, record.migration.unwrap().loss_max_ms), (Phase::Fencing, Some(enough.0)));
    world.facts.clusters.get_mut("b").unwrap().permitted = false;
    assert!(fail_over(&world, Some(enough)).unwrap_err().contains("residency"));
}
