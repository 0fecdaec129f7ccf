//! The gRPC service to which each node's `csi-gate` reports whether it is set up correctly.
//!
//! The gates report to every server, so nothing is stored. No fence depends on these reports.

use super::Volumes;
use crate::runtime::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tidegate_identity::{ComponentRole, expect};
use tidegate_proto::v1::csi_gates_server::{CsiGates, CsiGatesServer};
use tidegate_proto::v1::{CsiGateStatus, CsiGateStatusReceived};
use tidegate_xds::server::PeerInfo;
use tonic::{Request, Response, Status};

/// A gate reports every 10 s, and counts as silent after this long.
const STATUS_AGE_MAX: Duration = Duration::from_secs(35);
/// While this many gates report, further ones are refused, and so count as silent.
const GATES_MAX: usize = 20_000;
const TEXT_BYTES_MAX: usize = 400;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GateId {
    cluster: String,
    node: String,
    process_id: u64,
}

#[derive(Debug)]
struct Received {
    problem: String,
    at: Instant,
}

impl Received {
    fn is_current(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < STATUS_AGE_MAX
    }
}

/// The last status of each gate.
#[derive(Debug, Default)]
pub(crate) struct Gates(Mutex<BTreeMap<GateId, Received>>);

impl Gates {
    /// Returns whether there was space for it.
    fn record(&self, status: CsiGateStatus, now: Instant) -> bool {
        let CsiGateStatus { cluster, node, process_id, problem } = status;
        let id = GateId { cluster, node, process_id };
        let mut all = lock(&self.0);
        if all.len() >= GATES_MAX && !all.contains_key(&id) {
            all.retain(|_, received| received.is_current(now));
            if all.len() >= GATES_MAX {
                return false;
            }
        }
        all.insert(id, Received { problem, at: now });
        true
    }

    /// For each of `nodes` from which a gate reports: a problem of one of its gates, or else an empty text.
    pub(super) fn problems<'a>(
        &self,
        cluster: &str,
        nodes: impl Iterator<Item = &'a String>,
        now: Instant,
    ) -> BTreeMap<String, String> {
        let all = lock(&self.0);
        let mut problems = BTreeMap::new();
        for node in nodes {
            let id = |process_id: u64| GateId { cluster: cluster.to_owned(), node: node.clone(), process_id };
            let statuses = all.range(id(0)..=id(u64::MAX)).map(|(_, received)| received);
            // The empty text sorts first, so any problem is greater.
            let worst = statuses.filter(|received| received.is_current(now)).map(|received| &received.problem).max();
            problems.extend(worst.map(|problem| (node.clone(), problem.clone())));
        }
        problems
    }
}

#[derive(Debug)]
pub(crate) struct GateService(Arc<Gates>);

impl Volumes {
    pub(crate) fn gate_service(&self) -> CsiGatesServer<GateService> {
        CsiGatesServer::new(GateService(Arc::clone(&self.deps.gates)))
    }
}

#[tonic::async_trait]
impl CsiGates for GateService {
    async fn report(&self, request: Request<CsiGateStatus>) -> Result<Response<CsiGateStatusReceived>, Status> {
        let identity = request.extensions().get::<PeerInfo>().and_then(|peer| peer.identity.clone());
        let status = request.into_inner();
        let is_printable = |text: &String| text.len() <= TEXT_BYTES_MAX && !text.chars().any(char::is_control);
        if ![&status.cluster, &status.node, &status.problem].into_iter().all(is_printable) {
            return Err(Status::invalid_argument("a text is too long, or is not printable"));
        }
        expect(identity.as_deref(), ComponentRole::Cluster, Some(&status.cluster))
            .map_err(|error| Status::permission_denied(error.to_string()))?;
        if !self.0.record(status, Instant::now()) {
            return Err(Status::resource_exhausted(format!("more than {GATES_MAX} gates report to this server")));
        }
        Ok(Response::new(CsiGateStatusReceived {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_has_the_problem_of_any_of_its_gates_until_that_is_fixed_or_silent() {
        let gates = Gates::default();
        let start = Instant::now();
        let report = |process_id: u64, problem: &str| {
            let status = CsiGateStatus { cluster: "nl".into(), node: "n1".into(), process_id, problem: problem.into() };
            assert!(gates.record(status, start));
        };
        let nodes = ["n1".to_owned()];
        let problem = |cluster: &str, now: Instant| gates.problems(cluster, nodes.iter(), now).remove("n1");
        report(1, "no watchdog");
        report(2, "");
        assert_eq!(problem("nl", start).as_deref(), Some("no watchdog"));
        assert_eq!(problem("de", start), None);
        report(1, "");
        assert_eq!(problem("nl", start).as_deref(), Some(""));
        assert_eq!(problem("nl", start + STATUS_AGE_MAX), None);
    }
}
