//! A model of the agents, nodes and backups around the real volume coordinator and lease rules, and the check of I18.
//!
//! Nothing happens unless an [`Action`] makes it, so an action that is never taken is a crash or a partition. `search`
//! tries every order of actions, and the scenario `volumes` takes them as real components would.

#[cfg(test)]
mod search;
#[cfg(test)]
mod unmount;

use std::collections::BTreeMap;
use tidegate_domain::{LeaseTimes, Millis, Mono, VolumeSettings};
use tidegate_proto::v1::task_report::State;
use tidegate_proto::v1::volume_order::Task;
use tidegate_proto::v1::{LeaseRequest, TaskReport, VolumeClaim, VolumeReport, WorkloadReport};
use tidegate_volumes::{Coordinator, Facts, LeaseError, NodeLease, Phase, Step, VolumeRecord, order};

/// The size of the one claim.
pub(crate) const BYTES: u64 = 100 << 30;
const CLASS: &str = "standard";

/// A rule that the model can leave out, to show that the check notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Rule {
    Watchdog,
    WitnessChecksSeal,
    AgentIgnoresOlderOrders,
    LeaseTimedFromRequest,
    ReleaseAfterUnmount,
    GateChecksLease,
    ServerChecksEpoch,
    OnlyRecordedBackups,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// The agent obeys the current order.
    Obey,
    /// An order that it obeyed earlier arrives again.
    #[cfg(test)]
    ObeyStale,
    /// The kubelet starts a pod, or retries its mount. The search also does this at 0 replicas, as a stray scale-up would.
    Mount,
    /// The pod ends, and its volume is unpublished.
    Unmount,
    /// The pod is removed from the API, but keeps running.
    #[cfg(test)]
    ForceDelete,
    /// A server answers a renewal. The answer is not delivered yet.
    Renew,
    /// All witnesses answer. The answer is not delivered yet.
    Confirm,
    Receive,
    Release,
    /// The ordered backup or restore succeeds or fails.
    Finish(bool),
}

/// The part of an order that the model uses.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Order {
    stamp: (u64, u64),
    epoch: u64,
    holder: (String, u64),
    pub(crate) replicas: u32,
    /// The task's name, and for a restore its backup.
    pub(crate) task: Option<(String, Option<String>)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Session {
    epoch: u64,
    id: u32,
    lease: NodeLease,
    witnesses: Vec<String>,
    mounted: bool,
    /// An answer on its way: when it was requested, and the duration if it is a grant.
    answer: Option<(Mono, Option<Millis>)>,
}

/// One cluster, with one node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Site {
    pub(crate) order: Order,
    earlier: Option<Order>,
    /// Whether the ordered task succeeded, once it has ended.
    pub(crate) outcome: Option<bool>,
    /// The claim's token, and the history that its data belongs to.
    claim: Option<(u64, u32)>,
    /// The API lists a running pod.
    pub(crate) pod: bool,
    session: Option<Session>,
    /// Sessions that have ended and are not released yet.
    ended: Vec<u32>,
    pub(crate) sessions: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Model {
    pub(crate) now: Mono,
    pub(crate) incarnation: u64,
    pub(crate) record: Option<VolumeRecord>,
    pub(crate) coordinator: Coordinator,
    pub(crate) sites: BTreeMap<String, Site>,
    pub(crate) without: Option<Rule>,
    /// Counts the changes of holder.
    history: u32,
    /// By backup: the history that it continues, or `None` if a deposed writer took it.
    backups: BTreeMap<String, Option<u32>>,
    /// Without [`Rule::OnlyRecordedBackups`]: the last backup that any cluster took.
    newest: String,
    /// The cluster whose data is the current history.
    owner: String,
    violation: Option<String>,
}

impl Model {
    /// `first` has the data.
    pub(crate) fn new(clusters: &[&str], first: &str) -> Self {
        let site =
            |name: &&str| ((*name).to_owned(), Site { claim: (*name == first).then_some((0, 0)), ..Site::default() });
        Self { sites: clusters.iter().map(site).collect(), owner: first.to_owned(), ..Self::default() }
    }

    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    pub(crate) fn current(&self) -> Option<&VolumeRecord> {
        self.record.as_ref().filter(|record| record.incarnation == self.incarnation)
    }

    /// Whether a process in the cluster can write now. The watchdog takes as long as it may.
    pub(crate) fn can_write(&self, name: &str) -> bool {
        let alive = |session: &Session| self.now < session.lease.deadline() + LeaseTimes::DEFAULT.watchdog;
        let session = self.sites[name].session.as_ref().filter(|session| session.mounted);
        session.is_some_and(|session| alive(session) || !self.has(Rule::Watchdog) || !self.has(Rule::GateChecksLease))
    }

    pub(crate) fn report(&self, name: &str) -> WorkloadReport {
        let Site { order, outcome, claim, pod, .. } = &self.sites[name];
        let (name_of_claim, storage_class) = ("data".to_owned(), CLASS.to_owned());
        let data = VolumeClaim { name: name_of_claim, bytes: BYTES, storage_class, bound: true, ..Default::default() };
        let task = order.task.as_ref().map(|(name, _)| TaskReport {
            name: name.clone(),
            state: outcome.map_or(State::Running, |ok| if ok { State::Done } else { State::Failed }).into(),
            message: "injected".to_owned(),
            claims: vec![data.clone()],
            ..TaskReport::default()
        });
        let volumes = VolumeReport {
            incarnation: order.stamp.0,
            revision: order.stamp.1,
            epoch: order.epoch,
            holder: order.holder.0.clone(),
            holder_epoch: order.holder.1,
            storage_classes: vec![CLASS.to_owned()],
            task,
            ..VolumeReport::default()
        };
        WorkloadReport {
            replicas: order.replicas,
            running: u32::from(*pod),
            ready: u32::from(*pod && self.can_write(name)),
            claims: claim.iter().map(|_| data.clone()).collect(),
            volumes: Some(volumes),
            ..WorkloadReport::default()
        }
    }

    /// Runs the coordinator, and returns its step.
    pub(crate) fn coordinate(&mut self, facts: &Facts) -> Step {
        let step = self.coordinator.step(self.record.as_ref(), facts);
        self.store(step.record.clone());
        step
    }

    pub(crate) fn store(&mut self, next: Option<VolumeRecord>) {
        let Some(next) = next else { return };
        let is_hand_over = self.current().is_some_and(|before| before.holder != next.holder);
        if is_hand_over {
            if self.sites[&next.holder].claim.is_none_or(|(_, history)| history != self.history) {
                self.violation = Some(format!("{} takes over with data from a deposed writer", next.holder));
            }
            self.history += 1;
            self.owner.clone_from(&next.holder);
            self.sites.get_mut(&next.holder).into_iter().flat_map(|s| &mut s.claim).for_each(|c| c.1 = self.history);
            // The restored backup is the beginning of the new history.
            let restored = next.migration.iter().filter_map(|migration| migration.source.as_ref());
            self.backups.extend(restored.map(|backup| (backup.name.clone(), Some(self.history))));
        } else if next.holder != self.owner && self.sites[&self.owner].sessions > 0 {
            // After a store restore. Until the owner has mounted its data, the last holder's is still the newest.
            self.violation = Some(format!("{} becomes the holder, but {} has the data", next.holder, self.owner));
        } else if next.holder != self.owner {
            self.history = self.sites[&next.holder].claim.map_or(u32::MAX, |(_, history)| history);
            self.owner.clone_from(&next.holder);
        }
        self.record = Some(next);
    }

    pub(crate) fn act(&mut self, name: &str, action: Action, settings: &VolumeSettings) {
        let mut site = self.sites[name].clone();
        match action {
            Action::Obey => {
                let wire = order(self.current(), settings, name, false);
                let task = wire.task.map(|task| match task {
                    Task::Backup(backup) => (backup.name, None),
                    Task::Restore(restore) => (restore.name, Some(restore.backup)),
                });
                let (stamp, holder) = ((wire.incarnation, wire.revision), (wire.holder, wire.holder_epoch));
                let order = |replicas| Order { stamp, epoch: wire.epoch, holder, replicas, task };
                wire.replicas.map(order).into_iter().for_each(|order| self.obey(name, &mut site, order));
            }
            #[cfg(test)]
            Action::ObeyStale => site.earlier.take().into_iter().for_each(|order| self.obey(name, &mut site, order)),
            #[cfg(test)]
            Action::ForceDelete => site.pod = false,
            Action::Mount => self.mount(&mut site),
            Action::Unmount => {
                site.pod = false;
                site.ended.extend(site.session.take().map(|session| session.id));
            }
            Action::Renew => self.renew(name, &mut site),
            Action::Confirm => self.confirm(&mut site),
            Action::Receive => site.session.iter_mut().for_each(|session| self.receive(session)),
            Action::Release => {
                let early = site.session.iter().filter(|_| !self.has(Rule::ReleaseAfterUnmount)).map(|s| s.id);
                for id in site.ended.drain(..).chain(early).collect::<Vec<_>>() {
                    let next = self.record.as_ref().and_then(|record| record.release(&request(name, 0, id)));
                    self.record = next.or(self.record.take());
                }
            }
            Action::Finish(succeeds) => self.finish(name, &mut site, succeeds),
        }
        self.sites.insert(name.to_owned(), site);
    }

    fn obey(&self, name: &str, site: &mut Site, order: Order) {
        if order == site.order || (order.stamp < site.order.stamp && self.has(Rule::AgentIgnoresOlderOrders)) {
            return;
        }
        let is_restore = order.task.as_ref().is_some_and(|(_, backup)| backup.is_some());
        if let Some((token, _)) = site.claim.as_mut().filter(|_| order.holder.0 == name && !is_restore) {
            *token = order.holder.1.max(*token);
        }
        site.outcome.take_if(|_| order.task != site.order.task);
        let before = std::mem::replace(&mut site.order, order);
        if !self.has(Rule::AgentIgnoresOlderOrders) && (1..site.order.epoch).contains(&before.epoch) {
            site.earlier = Some(before);
        }
    }

    fn mount(&self, site: &mut Site) {
        let Some((epoch, _)) = site.claim else { return };
        site.ended.extend(site.session.take_if(|session| session.epoch != epoch).map(|session| session.id));
        site.sessions += u32::from(site.session.is_none());
        let session = site.session.get_or_insert(Session { epoch, id: site.sessions, ..Session::default() });
        if session.lease.is_valid(self.now) || !self.has(Rule::GateChecksLease) {
            (session.mounted, site.pod) = (true, true);
        }
    }

    fn renew(&mut self, name: &str, site: &mut Site) {
        let (Some(record), Some(session)) = (&self.record, &mut site.session) else { return };
        let result = match record.renew(self.incarnation, &request(name, session.epoch, session.id)) {
            Err(_) if !self.has(Rule::ServerChecksEpoch) => {
                let unchecked = VolumeRecord { holder_epoch: record.epoch, ..record.clone() };
                let granted = unchecked.renew(self.incarnation, &request(name, record.epoch, session.id));
                granted.map(|(grant, _)| (grant, None))
            }
            result => result,
        };
        match result {
            Ok((grant, next)) => {
                session.answer = Some((self.now, Some(Millis(grant.lease_ms))));
                session.witnesses = BTreeMap::from_iter(grant.witnesses).into_keys().collect();
                self.record = next.or(self.record.take());
            }
            // The pod stays in the API, with its containers killed.
            Err(LeaseError::Denied(_)) => site.ended.extend(site.session.take().map(|session| session.id)),
            Err(LeaseError::Unavailable(_)) => {}
        }
    }

    fn confirm(&self, site: &mut Site) {
        let Some(session) = site.session.as_mut().filter(|session| !session.witnesses.is_empty()) else { return };
        let confirms = |witness: &String| (1..=session.epoch).contains(&self.sites[witness].order.epoch);
        if session.witnesses.iter().all(confirms) || !self.has(Rule::WitnessChecksSeal) {
            session.answer = Some((self.now, None));
        }
    }

    fn receive(&self, session: &mut Session) {
        let Some((sent, grant)) = session.answer.take() else { return };
        let sent = if self.has(Rule::LeaseTimedFromRequest) { sent } else { self.now };
        match grant {
            Some(duration) => session.lease.grant(sent, duration),
            None => session.lease.confirm(sent, self.now),
        }
    }

    fn finish(&mut self, name: &str, site: &mut Site, succeeds: bool) {
        let Some((task, backup)) = site.order.task.clone().filter(|_| site.outcome.is_none()) else { return };
        match backup {
            // Old claims cannot be replaced while a pod uses them.
            Some(_) if site.pod || site.session.as_ref().is_some_and(|session| session.mounted) => return,
            Some(backup) => {
                let backup = if self.has(Rule::OnlyRecordedBackups) { &backup } else { &self.newest };
                let history = self.backups.get(backup).copied().flatten().filter(|_| succeeds);
                site.claim = Some((0, history.unwrap_or(u32::MAX)));
            }
            None if succeeds => {
                // A writer is deposed from the moment when a failover raises the epoch.
                let is_deposed = self.current().is_some_and(|record| site.order.epoch < record.epoch);
                let history = site.claim.map(|(_, history)| history).filter(|_| name == self.owner && !is_deposed);
                self.backups.insert(task.clone(), history);
                self.newest = if self.has(Rule::OnlyRecordedBackups) { Default::default() } else { task };
            }
            None => {}
        }
        site.outcome = Some(succeeds);
    }

    /// Checks I18: only the owner of the newest data can write, and nobody can while it is copied.
    pub(crate) fn check(&self) -> Result<(), String> {
        let is_copied = self.current().is_some_and(|r| matches!(r.phase, Phase::FinalBackup | Phase::Restoring));
        let writer = self.sites.keys().find(|name| self.can_write(name) && (**name != self.owner || is_copied));
        let violation = writer.map(|name| format!("{name} can write after it was fenced"));
        violation.or(self.violation.clone()).map_or(Ok(()), |what| Err(format!("I18: {what}")))
    }
}

fn request(cluster: &str, epoch: u64, id: u32) -> LeaseRequest {
    LeaseRequest { cluster: cluster.to_owned(), epoch, session: format!("node/{id}"), ..LeaseRequest::default() }
}
