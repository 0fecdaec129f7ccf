//! Counts what was encrypted, and the gRPC calls through the sidecar.

use super::RunRecords;
use super::span::ScenarioSpan;
use crate::backend::BASELINE_PROXY;
use crate::raw::{RequestOutcome, SentRequest};
use crate::schema::{GrpcMeasures, TlsMeasures};
use crate::tls::{CLIENT, SIDECAR};
use std::collections::BTreeMap;

impl RunRecords {
    /// Covers the whole run. Returns `None` if it was not meant to use TLS.
    pub(super) fn tls(&self) -> Option<TlsMeasures> {
        self.metadata.topology.tls.as_ref()?;
        let mut m =
            TlsMeasures { mtls_health_checks: self.mtls_health_checks.values().sum(), ..TlsMeasures::default() };
        // An application reaches its sidecar in plain text, on the same host.
        for sent in self.sent.iter().filter(|s| s.status != 0 && s.proxy != SIDECAR) {
            *if sent.tls { m.https_responses.entry(sent.proxy.clone()).or_default() } else { &mut m.unprotected } += 1;
        }
        for served in &self.served {
            let expected = if served.proxy == SIDECAR { SIDECAR } else { CLIENT };
            *if served.caller == expected { &mut m.mtls_requests } else { &mut m.unprotected } += 1;
        }
        m.https_responses.remove(BASELINE_PROXY);
        Some(m)
    }

    /// Returns `None` if no sidecar ran.
    pub(super) fn grpc(&self, scenario: &ScenarioSpan) -> Option<GrpcMeasures> {
        self.metadata.proxies.iter().find(|proxy| *proxy == SIDECAR)?;
        let (mut m, (fault, end)) = (GrpcMeasures::default(), scenario.span());
        let is_call = |s: &&SentRequest| s.proxy == SIDECAR && (scenario.begin..end).contains(&s.t_sched_ns);
        for call in self.sent.iter().filter(is_call) {
            m.calls += 1;
            m.failed += u64::from(call.outcome != RequestOutcome::Ok);
            let region = self.metadata.topology.region_of(&call.endpoint);
            if let Some(region) = region.filter(|_| call.outcome == RequestOutcome::Ok) {
                let period = if call.t_sched_ns < fault { &mut m.before_fault } else { &mut m.after_fault };
                let regions: &mut BTreeMap<_, _> = period.entry(call.class.clone()).or_default();
                *regions.entry(region.name.clone()).or_default() += 1;
            }
        }
        m.forbidden = self.served.iter().filter(|s| s.proxy == SIDECAR && self.is_forbidden(s)).count() as u64;
        Some(m)
    }
}
