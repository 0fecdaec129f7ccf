//! The state machine against objects that a test edits by hand.

mod ownership;

use super::*;
use ScalableKind::{Deployment, HorizontalPodAutoscaler, ScaledObject};
use Setting::Number;
use tidegate_kubernetes::{LastWrite, Manager, Pause, Setting};
use tidegate_proto::v1::workload_problem::Kind;

struct Fixture {
    scaling: Scaling,
    now: Instant,
    goal: Goal,
    targets: Targets,
}

/// Changes the object's count as `manager` would.
fn set(object: &mut Scalable, count: u32, manager: Manager) {
    object.value = count;
    object.version += 1;
    object.held = false;
    object.managers = vec![manager];
}

impl Fixture {
    /// A Deployment of 2 replicas, and an autoscaler from 2 to 20 if the scaler needs one.
    fn new(scaler: Scaler, wanted: u32) -> Self {
        let object = |kind, max| Scalable { kind, name: "api".into(), value: 2, max, ..Scalable::default() };
        let autoscaler = match scaler {
            Scaler::Hpa => Some(object(HorizontalPodAutoscaler, Some(20))),
            Scaler::Keda => Some(object(ScaledObject, Some(20))),
            Scaler::Nobody | Scaler::Tidegate => None,
        };
        let fence = Fence { term: 7, generation: 1 };
        Self {
            scaling: Scaling::default(),
            now: Instant::now(),
            goal: Goal {
                scaler,
                replicas: Some(wanted),
                forbidden: false,
                has_volumes: false,
                rules: ScalingRules::default(),
                fence,
                leader_connected: true,
            },
            targets: Targets {
                deployment: Some(object(Deployment, None)),
                autoscaler,
                retargeted: None,
                current: true,
            },
        }
    }

    fn decide(&mut self) -> Decision {
        self.scaling.decide(self.now, &self.goal, &self.targets, true)
    }

    fn deployment(&mut self) -> &mut Scalable {
        self.targets.deployment.as_mut().unwrap()
    }

    /// Applies writes until none is left, and returns those that do more than disown a field.
    fn settle(&mut self) -> Vec<(ScalableKind, Setting)> {
        let mut writes = Vec::new();
        while let Some(write) = self.decide().write {
            let is_deployment = write.object.kind == Deployment;
            let object = if is_deployment { &mut self.targets.deployment } else { &mut self.targets.autoscaler };
            let object = object.as_mut().unwrap();
            match write.setting {
                Number(number) => (object.value, object.pause) = (number, Pause::None),
                Setting::Pause => object.pause = Pause::Agent,
                Setting::Disown | Setting::Release => object.held = false,
            }
            if object.value != write.object.value {
                object.held = true;
                object.managers.clear();
            }
            let is_released = write.setting == Setting::Release;
            object.last_write = if is_released { LastWrite::Released } else { LastWrite::Count(object.value) };
            object.recorded_original = write.original;
            object.version += 1;
            object.fence = write.fence;
            self.scaling.finish(self.now, Ok(object.version));
            if write.setting != Setting::Disown {
                writes.push((write.object.kind, write.setting));
            }
            assert!(writes.len() < 5, "{writes:?}");
        }
        writes
    }

    fn gitops_sync_sets(&mut self, replicas: u32) {
        set(self.deployment(), replicas, Manager { name: "argocd".into(), applies: true, by_hand: false });
    }

    fn problem(&mut self, kind: Kind) -> Option<String> {
        let problems = self.scaling.decide(self.now, &self.goal, &self.targets, false).problems;
        problems.into_iter().find(|problem| problem.kind() == kind).map(|problem| problem.message)
    }

    fn in_conflict() -> Self {
        let mut fixture = Self::new(Scaler::Tidegate, 9);
        for _ in 0..2 {
            assert_eq!(fixture.settle(), [(Deployment, Number(9))]);
            fixture.gitops_sync_sets(2);
        }
        assert_eq!(fixture.settle(), []);
        fixture
    }
}

#[test]
fn nothing_is_written_without_a_count_a_current_list_or_a_scaler() {
    let edits: [fn(&mut Fixture); 5] = [
        |fixture| fixture.goal.replicas = None,
        |fixture| fixture.targets.current = false,
        |fixture| fixture.targets.deployment = None,
        |fixture| fixture.goal.forbidden = true,
        |Fixture { goal, .. }| (goal.scaler, goal.forbidden, goal.replicas) = (Scaler::Nobody, true, Some(0)),
    ];
    for edit in edits {
        let mut fixture = Fixture::new(Scaler::Tidegate, 9);
        edit(&mut fixture);
        assert_eq!(fixture.settle(), []);
    }
}

#[test]
fn without_a_leader_counts_rise_but_never_fall() {
    let mut fixture = Fixture::new(Scaler::Tidegate, 1);
    fixture.goal.leader_connected = false;
    assert_eq!(fixture.settle(), []);
    fixture.goal.replicas = Some(3);
    assert_eq!(fixture.settle(), [(Deployment, Number(3))]);

    let mut fixture = Fixture::new(Scaler::Keda, 0);
    (fixture.goal.leader_connected, fixture.goal.forbidden) = (false, true);
    assert_eq!(fixture.settle(), []);
}

#[test]
fn newer_term_on_the_object_blocks_the_write() {
    let mut fixture = Fixture::new(Scaler::Tidegate, 9);
    fixture.deployment().fence = Fence { term: 8, generation: 0 };
    assert_eq!(fixture.settle(), []);
    assert!(fixture.problem(Kind::WriteRefused).unwrap().contains("newer term"));
    fixture.goal.fence.term = 8;
    assert_eq!(fixture.settle(), [(Deployment, Number(9))]);
}

#[test]
fn lagging_watch_is_neither_an_undo_nor_a_reason_to_write_again() {
    let mut fixture = Fixture::new(Scaler::Tidegate, 9);
    assert!(fixture.decide().write.is_some());
    assert!(fixture.decide().write.is_none());
    fixture.scaling.finish(fixture.now, Ok(5));
    fixture.deployment().version = 4;
    assert!(fixture.decide().write.is_none());
    assert!(fixture.scaling.undos.is_empty());
    fixture.now += ECHO_TIMEOUT;
    assert!(fixture.decide().write.is_some());
}

#[test]
fn second_undo_is_a_conflict_that_is_retried_after_a_pause() {
    let mut fixture = Fixture::in_conflict();
    assert!(fixture.problem(Kind::Conflict).unwrap().contains("`argocd`"));
    fixture.goal.replicas = Some(10);
    assert_eq!(fixture.settle(), []);
    fixture.now += CONFLICT_PAUSE;
    assert_eq!(fixture.settle(), [(Deployment, Number(10))]);
    assert_eq!(fixture.problem(Kind::Conflict), None);
}

#[test]
fn conflict_ends_when_the_other_manager_drops_the_field() {
    let mut fixture = Fixture::in_conflict();
    fixture.gitops_sync_sets(1);
    fixture.deployment().managers.clear();
    assert_eq!(fixture.settle(), [(Deployment, Number(9))]);
}

#[test]
fn conflict_does_not_delay_emptying_a_newly_forbidden_cluster() {
    let mut fixture = Fixture::in_conflict();
    (fixture.goal.forbidden, fixture.goal.replicas) = (true, Some(0));
    assert_eq!(fixture.settle(), [(Deployment, Number(0))]);
}

#[test]
fn rare_undos_and_recreated_objects_are_no_conflict() {
    let mut fixture = Fixture::new(Scaler::Tidegate, 9);
    for round in 0..6 {
        assert_eq!(fixture.settle(), [(Deployment, Number(9))]);
        fixture.gitops_sync_sets(2);
        if round < 3 {
            fixture.now += UNDO_WINDOW;
        } else {
            fixture.deployment().uid = round.to_string();
        }
    }
}

#[test]
fn apply_manager_is_a_warning_before_any_write() {
    let mut fixture = Fixture::new(Scaler::Tidegate, 2);
    fixture.gitops_sync_sets(2);
    assert!(fixture.problem(Kind::Warning).unwrap().contains("`argocd` sets `spec.replicas`"));
}

#[test]
fn competing_hpa_is_reported_and_not_fought() {
    let mut fixture = Fixture::new(Scaler::Hpa, 9);
    fixture.goal.scaler = Scaler::Tidegate;
    assert_eq!(fixture.settle(), []);
    assert!(fixture.problem(Kind::Conflict).unwrap().contains("HorizontalPodAutoscaler"));
}

#[test]
fn hpa_floor_is_clamped_and_replicas_are_raised_once() {
    let mut fixture = Fixture::new(Scaler::Hpa, 50);
    assert_eq!(fixture.settle(), [(HorizontalPodAutoscaler, Number(20)), (Deployment, Number(20))]);
    fixture.gitops_sync_sets(5);
    assert_eq!(fixture.settle(), []);
    fixture.goal.replicas = Some(0);
    assert_eq!(fixture.settle(), [(HorizontalPodAutoscaler, Number(1))]);
    fixture.goal.replicas = Some(20);
    assert_eq!(fixture.settle(), [(HorizontalPodAutoscaler, Number(20)), (Deployment, Number(20))]);
}

#[test]
fn forbidden_cluster_is_emptied_under_an_hpa_and_woken_when_permitted() {
    let mut fixture = Fixture::new(Scaler::Hpa, 0);
    fixture.goal.forbidden = true;
    assert_eq!(fixture.settle(), [(Deployment, Number(0))]);
    (fixture.goal.forbidden, fixture.goal.replicas) = (false, Some(2));
    assert_eq!(fixture.settle(), [(Deployment, Number(2))]);
}

#[test]
fn forbidden_cluster_pauses_keda_until_it_is_permitted() {
    let mut fixture = Fixture::new(Scaler::Keda, 0);
    for _ in 0..3 {
        (fixture.goal.forbidden, fixture.goal.replicas) = (true, Some(0));
        assert_eq!(fixture.settle(), [(ScaledObject, Setting::Pause), (Deployment, Number(0))]);
        (fixture.goal.forbidden, fixture.goal.replicas) = (false, Some(2));
        assert_eq!(fixture.settle(), [(ScaledObject, Number(2)), (Deployment, Number(2))]);
        fixture.gitops_sync_sets(2);
    }
}

#[test]
fn refused_write_is_reported_and_retried_later() {
    let mut fixture = Fixture::new(Scaler::Tidegate, 9);
    assert!(fixture.decide().write.is_some());
    fixture.scaling.finish(fixture.now, Err(WriteError::Denied));
    assert_eq!(fixture.settle(), []);
    assert!(fixture.problem(Kind::Permission).unwrap().contains("patch deployments.apps"));
    fixture.now += RETRY_REFUSED;
    assert_eq!(fixture.settle(), [(Deployment, Number(9))]);
    assert_eq!(fixture.problem(Kind::Permission), None);
}

#[test]
fn pause_annotation_stops_writes_even_in_an_outage_until_it_is_removed() {
    for scaler in [Scaler::Tidegate, Scaler::Hpa, Scaler::Keda] {
        let mut fixture = Fixture::new(scaler, 9);
        fixture.goal.rules.overrides_conflict = true;
        fixture.deployment().is_scaling_paused = true;
        assert_eq!(fixture.settle(), []);
        assert!(fixture.problem(Kind::WriteRefused).unwrap().contains("tidegate/pause-scaling"));
        fixture.deployment().is_scaling_paused = false;
        assert_eq!(fixture.settle()[0].1, Number(9));
    }
}

#[test]
fn residency_and_fencing_override_the_pause_annotation() {
    let writes = |change_goal: fn(&mut Goal)| {
        let mut fixture = Fixture::new(Scaler::Tidegate, 0);
        fixture.deployment().is_scaling_paused = true;
        change_goal(&mut fixture.goal);
        fixture.settle()
    };
    let emptied = [(Deployment, Number(0))];
    assert_eq!(writes(|_| ()), []);
    assert_eq!(writes(|goal| goal.forbidden = true), emptied);
    assert_eq!(writes(|goal| goal.has_volumes = true), emptied);
    assert_eq!(writes(|goal| goal.rules.must_be_empty = true), emptied);
}

#[test]
fn retargeted_autoscaler_gets_its_own_minimum_back() {
    let mut fixture = Fixture::new(Scaler::Hpa, 9);
    fixture.settle();
    fixture.targets.retargeted = fixture.targets.autoscaler.take();
    let write = fixture.decide().write.unwrap();
    assert_eq!((write.object.kind, write.object.value, write.setting), (HorizontalPodAutoscaler, 9, Number(2)));
}
