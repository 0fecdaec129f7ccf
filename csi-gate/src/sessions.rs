//! One task per session, which renews its lease until it ends and then releases it.

use crate::gate::Gate;
use crate::peers::Peers;
use crate::state::{Session, State, now};
use backon::{BackoffBuilder, ExponentialBuilder};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidegate_proto::v1::LeaseRequest;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;

const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Starts a task for each session once it has been saved. Returns only if one of them panics.
pub(crate) async fn run(gate: Arc<Gate>, peers: Arc<Peers>) {
    let mut changes = gate.state.subscribe();
    let mut started = BTreeSet::new();
    let mut tasks = JoinSet::new();
    loop {
        let sessions = changes.borrow_and_update().sessions.clone();
        started.retain(|id| sessions.contains_key(id));
        for (id, Session { token, .. }) in sessions {
            if started.insert(id.clone()) {
                let cluster = peers.cluster.clone();
                let request = LeaseRequest {
                    cluster,
                    workload: token.workload,
                    epoch: token.epoch,
                    session: id,
                    ..LeaseRequest::default()
                };
                tasks.spawn(Task { gate: Arc::clone(&gate), peers: Arc::clone(&peers), request }.run());
            }
        }
        tokio::select! {
            _ = changes.changed() => {}
            Some(result) = tasks.join_next() => if result.is_err() { return },
        }
    }
}

struct Task {
    gate: Arc<Gate>,
    peers: Arc<Peers>,
    request: LeaseRequest,
}

impl Task {
    fn session(&self) -> Option<Session> {
        self.gate.state.borrow().sessions.get(&self.request.session).cloned()
    }

    fn update(&self, change: impl FnOnce(&mut Session)) {
        if let Err(status) = self.gate.update(|state| state.sessions.get_mut(&self.request.session).map(change)) {
            tracing::error!("{}", status.message());
        }
    }

    async fn run(self) {
        let LeaseRequest { workload, epoch, session: id, .. } = &self.request;
        let mut changes = self.gate.state.subscribe();
        while let Some(session) = self.session().filter(|session| !session.ended) {
            let started = Instant::now();
            let mounted = self.gate.state.borrow().mounts.values().any(|mount| mount.session.as_ref() == Some(id));
            // A volume that was mounted before it became managed has no deadline until its first grant.
            let unprotected = mounted && session.renewed_ns.is_none();
            self.renew(&session, unprotected).await;
            let pause = match self.session() {
                // The servers count the node as fenced only from a request without `unprotected`, so send one at once.
                Some(session) if unprotected && session.renewed_ns.is_some() => Duration::ZERO,
                Some(session) if session.is_valid(now()) => Duration::from_millis(session.lease_ms / 8),
                Some(session) if now() < session.held_until => RETRY,
                _ => RETRY * 4,
            };
            let ended = |state: &State| state.sessions.get(id).is_none_or(|session| session.ended);
            let _ = timeout_at(started + pause, changes.wait_for(ended)).await;
        }
        let _ = changes.wait_for(|state| state.sessions.get(id).is_none_or(|session| session.stopped)).await;
        if self.session().is_some_and(|session| session.unflushed) {
            // The final backup may follow the release at once. A covered volume has no path, so flush everything.
            let _ = tokio::task::spawn_blocking(nix::unistd::sync).await;
        }
        let mut delays =
            ExponentialBuilder::new().with_min_delay(RETRY).with_max_delay(RETRY_MAX).without_max_times().build();
        while self.session().is_some_and(|session| !session.released) {
            let delay = delays.next().unwrap_or(RETRY_MAX);
            match self.peers.release(&self.request, CALL_TIMEOUT_MAX).await {
                Ok(()) => {
                    tracing::info!(workload, epoch, session = id, "session released");
                    self.update(|session| session.released = true);
                }
                // Only the first failure is logged.
                Err(status) if delay == RETRY => {
                    tracing::warn!(workload, session = id, error = status.message(), "cannot release; retrying");
                }
                Err(_) => {}
            }
            sleep(delay).await;
        }
    }

    async fn renew(&self, before: &Session, unprotected: bool) {
        let LeaseRequest { workload, epoch, session: id, .. } = &self.request;
        let valid = before.is_valid(now());
        // A quarter of the lease for the servers leaves time for the witnesses.
        let limit = if valid { Duration::from_millis(before.lease_ms / 4) } else { CALL_TIMEOUT_MAX };
        let limit = limit.min(CALL_TIMEOUT_MAX);
        let sent = now();
        let request = LeaseRequest { unprotected, witness_version: before.witness_version, ..self.request.clone() };
        match self.peers.renew(&request, limit).await {
            Ok(grant) => {
                if !valid || !before.error.is_empty() {
                    tracing::info!(workload, epoch, session = id, grant.lease_ms, "lease granted");
                }
                self.update(|session| {
                    session.renewed_ns = Some(sent.0);
                    session.lease_ms = grant.lease_ms;
                    session.witnesses = grant.witnesses.into_iter().collect();
                    session.witness_version = grant.witness_version;
                    session.error.clear();
                });
            }
            Err(status) if status.code() == Code::FailedPrecondition => {
                tracing::warn!(workload, epoch, session = id, reason = status.message(), "lease denied");
                self.update(|session| {
                    session.ended = true;
                    session.denial = Some(status.message().to_owned());
                });
            }
            Err(status) => {
                if before.error.is_empty() {
                    tracing::warn!(workload, session = id, error = status.message(), "no server renews the lease");
                }
                let sent = now();
                let confirmed = valid && self.peers.confirm(&before.witnesses, &self.request, limit).await;
                self.update(|session| {
                    // A confirmation extends only a lease that is still valid when it arrives. Try it on a copy.
                    let mut lease = session.lease();
                    lease.confirm(sent, now());
                    if confirmed && lease != session.lease() {
                        session.renewed_ns = Some(sent.0);
                    }
                    session.error = status.message().to_owned();
                });
            }
        }
    }
}
