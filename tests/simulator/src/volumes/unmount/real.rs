//! Puts the coordinator that ships in the place of the modelled one.
//!
//! The model has no backups and does not count pods. So every backup is done at once and no pod is ever reported as
//! running, which lets the coordinator advance as early as it can. Its phases that wait only for those are passed
//! within one step.

use super::agent::{Order, Report, Step};
use super::coordinator::{Command, Phase, Protocol, Site, Stage};
use super::rules::Rules;
use crate::volumes::{Model, search};
use std::rc::Rc;
use tidegate_domain::{Fencing, Mono, VolumeSettings};
use tidegate_proto::v1::task_report::State;
use tidegate_proto::v1::volume_order::Task;
use tidegate_proto::v1::{FenceStep, TaskReport, UnmountReport, VolumeClaim, VolumeReport, WorkloadReport};
use tidegate_volumes::{self as volumes, Cause, Coordinator, Facts, Request, VolumeRecord};

const NAMES: [&str; 2] = ["a", "b"];

fn settings() -> VolumeSettings {
    VolumeSettings { fencing: Fencing::Unmount, ..search::settings() }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Server {
    record: VolumeRecord,
    coordinator: Coordinator,
    now: Mono,
    /// A timer has started, and no time has passed since.
    is_waiting: bool,
}

impl Server {
    fn facts(&self, reports: [Report; 2]) -> Facts {
        let mut facts = search::facts(&Model::new(&NAMES, NAMES[0]));
        facts.settings = settings();
        facts.routed_to = Some(self.record.holder.clone());
        facts.now = self.now;
        for (name, report) in NAMES.into_iter().zip(reports) {
            let task = volumes::order(Some(&self.record), &facts.settings, name, false).task;
            facts.clusters.get_mut(name).unwrap().report = Some(self.workload_report(report, task));
        }
        facts
    }

    fn workload_report(&self, report: Report, task: Option<Task>) -> WorkloadReport {
        let claims = vec![VolumeClaim { name: "data".to_owned(), bound: true, ..VolumeClaim::default() }];
        let revision = u64::from(report.revision);
        let finished = match task {
            Some(Task::Backup(backup)) => Some(backup.name),
            Some(Task::Restore(restore)) if report.is_restored && revision == self.record.revision => {
                Some(restore.name)
            }
            Some(Task::Restore(_)) | None => None,
        };
        let done = |name| TaskReport { name, state: State::Done.into(), claims: claims.clone(), ..Default::default() };
        let Report { is_closed, is_unmounted, .. } = report;
        let volumes = VolumeReport {
            epoch: self.record.epoch,
            holder_epoch: self.record.holder_epoch,
            storage_classes: vec![String::new()],
            task: finished.map(done),
            unmount: Some(UnmountReport { revision, is_closed, is_unmounted, ..UnmountReport::default() }),
            ..VolumeReport::default()
        };
        let ready = u32::from(self.record.phase == volumes::Phase::Starting);
        WorkloadReport { ready, claims, volumes: Some(volumes), ..WorkloadReport::default() }
    }

    /// Takes steps until the record stays as it is.
    fn settle(&mut self, reports: [Report; 2]) {
        let timers = self.coordinator.clone();
        loop {
            let facts = self.facts(reports);
            let Some(next) = self.coordinator.step(Some(&self.record), &facts).record else { break };
            self.record = next;
        }
        self.is_waiting |= self.coordinator != timers;
        // Without a timer the time means nothing, and forgetting it keeps the states finite.
        if self.coordinator == Coordinator::default() {
            self.now = Mono(0);
            self.is_waiting = false;
        }
    }
}

/// The search copies a state for every event, and few events change the server.
impl Protocol for Rc<Server> {
    fn initial() -> Self {
        let record = VolumeRecord { epoch: 1, holder_epoch: 1, holder: NAMES[0].to_owned(), ..Default::default() };
        let mut server = Server { record, ..Server::default() };
        server.settle(Default::default());
        Self::new(server)
    }

    fn stage(&self) -> Stage {
        let phase = match self.record.phase {
            volumes::Phase::Serving => Phase::Serving,
            volumes::Phase::Closing => Phase::Closing,
            volumes::Phase::Fencing => Phase::Fencing,
            volumes::Phase::Restoring => Phase::Restoring,
            other => panic!("the coordinator waits in {other:?}"),
        };
        Stage {
            revision: self.record.revision.try_into().unwrap(),
            holder: if self.record.holder == NAMES[0] { Site::A } else { Site::B },
            phase,
            skips_proof: self.record.migration.as_ref().is_some_and(|migration| migration.attestation.is_some()),
        }
    }

    fn order(&self, site: Site, _: Rules) -> Order {
        let order = volumes::order(Some(&self.record), &settings(), NAMES[site.at()], false);
        let step = match order.fence_step() {
            FenceStep::Unspecified | FenceStep::Open => Step::Open,
            FenceStep::Prove => Step::Prove,
            FenceStep::Close if matches!(order.task, Some(Task::Restore(_))) => Step::Restore,
            FenceStep::Close | FenceStep::Check => Step::Close,
        };
        Order { revision: self.stage().revision, step }
    }

    fn command(&mut self, command: Command, _: Rules) -> Option<()> {
        let to = NAMES[self.stage().holder.other().at()].to_owned();
        let cause = Cause::Operator(String::new());
        let request = match command {
            Command::Move => Request::Move { to, cause },
            Command::Failover => Request::Failover { to, cause, accept_loss: None, attestation: Some(String::new()) },
            Command::Abort => Request::Abort { cause },
        };
        let begun = Coordinator::request(&self.record, &self.facts(Default::default()), &request).ok()?;
        let server = Self::make_mut(self);
        server.record = begun.record?;
        server.settle(Default::default());
        Some(())
    }

    fn step(&mut self, reports: [Report; 2], _: [bool; 2], _: Rules) {
        Self::make_mut(self).settle(reports);
    }

    fn change_leader(&mut self) {
        *self = Self::new(Server { record: self.record.clone(), ..Server::default() });
    }

    /// The wait ends as early as it can.
    fn observe_lag(&mut self, lagging: [bool; 2]) {
        if self.is_waiting && lagging == [false; 2] {
            let server = Self::make_mut(self);
            server.now = server.now + server.record.fence.wait();
            server.is_waiting = false;
        }
    }
}
