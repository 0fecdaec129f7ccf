//! Schema of the JSON that the demo writes, filled in by `summary`. Other tools read it, so keys may be added but never
//! renamed or removed.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The whole file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DemoJson {
    /// No invariant or scenario assertion was violated or inconclusive.
    pub ok: bool,
    /// Envoy's version, or empty if it was not found.
    pub envoy_version: String,
    /// `namespaces`, `namespaces with late links` or `loopback`.
    pub network: String,
    #[serde(rename = "stories")]
    pub scenarios: Vec<ScenarioRow>,
    /// Inconsistencies found in the run's files.
    #[serde(default, rename = "faults")]
    pub inconsistencies: Vec<String>,
}

impl DemoJson {
    /// Whether the run failed, but only in checks that its starved machine could explain.
    #[must_use]
    pub fn is_inconclusive(&self) -> bool {
        !self.ok && self.inconsistencies.is_empty() && self.scenarios.iter().all(|row| row.violations.is_empty())
    }
}

/// Results of one scenario.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ScenarioRow {
    /// For example `provider-refused`.
    pub name: String,
    /// Totals over the proxies that Tidegate configures.
    #[serde(flatten)]
    pub measures: Measures,
    /// The static baseline Envoy, if it ran.
    #[serde(rename = "anchor")]
    pub baseline: Option<Measures>,
    /// The reason it was skipped, or null.
    pub skipped: Option<String>,
    /// Violated invariants and assertions.
    #[serde(rename = "broken")]
    pub violations: Vec<String>,
    /// How long the harness waited for a CPU. Absent unless the machine was starved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starved_ms: Option<u64>,
    /// Checks that failed on a starved machine, which could explain them. The scenario has not passed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inconclusive: Vec<String>,
}

/// Impact of a primary change on a database's writers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseMeasures {
    /// The new primary.
    pub promoted: String,
    /// From the kill or switchover command to the new primary's first acknowledged row.
    pub kill_to_first_commit_ms: i64,
    /// From the old primary's last acknowledged row to the new primary's first.
    pub writes_paused_ms: i64,
    /// Rows whose commit was acknowledged to a client.
    pub acked_rows: u64,
    /// Acknowledged rows that the new primary lacks.
    pub lost_rows: u64,
    /// The server's bound on lost WAL bytes, or null if unknown.
    pub bound_bytes: Option<u64>,
    /// The same bound as a duration of writes.
    pub bound_ms: Option<u64>,
    /// Rows that only the old primary had, acknowledged or not, from its divergence report.
    pub diverged_rows: u64,
    /// The same in WAL bytes.
    pub diverged_bytes: u64,
    /// `confirmed-stop`, `lease-waited-out` or `routes-cut`.
    pub fence_proof: String,
    /// Reasons why promotion was initially refused.
    pub refusals: Vec<String>,
    /// An operator eventually accepted the data loss.
    pub break_glass: bool,
}

/// What happened to the records of a workload whose volume moved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMeasures {
    pub acknowledged_records: usize,
    /// Acknowledged records that the last holder lacks.
    pub lost_records: usize,
    pub pause: Option<WritePause>,
    pub failover: Option<FailoverLoss>,
}

/// The time between the source's last acknowledgement and the target's first, in a planned move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WritePause {
    pub total_ms: i64,
    /// The final backup, the delay until the target saw it, and the restore, as Velero's objects show them.
    pub backup_ms: i64,
    pub sync_ms: i64,
    pub restore_ms: i64,
    /// All the rest.
    pub added_ms: i64,
    /// The parts of `added_ms` before the final backup and after the restore.
    pub stop_ms: i64,
    pub start_ms: i64,
    /// The part of `added_ms` in which Kubernetes stopped the last pod, detached its volumes and started the first pod.
    #[serde(default)]
    pub kubernetes_ms: i64,
}

impl std::fmt::Display for WritePause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { total_ms, backup_ms, sync_ms, restore_ms, added_ms, stop_ms, start_ms, kubernetes_ms } = self;
        write!(
            f,
            "writes paused for {total_ms} ms: final backup {backup_ms}, sync {sync_ms}, restore {restore_ms}, and \
             {added_ms} added (stop and fence {stop_ms}, between the copies {}, start and route {start_ms}), of which \
             Kubernetes took {kubernetes_ms} and Tidegate {}",
            added_ms - stop_ms - start_ms,
            added_ms - kubernetes_ms
        )
    }
}

/// The writes that a failover of a volume left behind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverLoss {
    /// From the first to the last write that only the old volume has.
    pub lost_ms: i64,
    /// The server's bound on that time.
    pub bound_ms: u64,
    /// From the old writer's last write to the new writer's first.
    pub writer_gap_ms: i64,
}

/// How DNS moved clients off a dead edge. Times count from the fault.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsMeasures {
    /// The clients' caching resolver.
    pub resolver: String,
    pub ttl_ms: i64,
    /// Until every surviving DNS server answered without the dead edge, or null if one did not.
    pub answers_changed_ms: Option<i64>,
    /// Until the last client was served again, or null if one was not.
    pub clients_recovered_ms: Option<i64>,
    /// Answers for names with a residency rule, from the resolver and from the DNS servers.
    pub restricted_answers: u64,
    /// Those with an edge in a forbidden country.
    pub forbidden_answers: u64,
}

/// Measurements for one set of proxies.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Measures {
    /// Present in database scenarios, which have no proxies.
    #[serde(flatten)]
    pub database: Option<DatabaseMeasures>,
    /// From the fault until every failed provider has a verdict.
    pub fault_to_verdict_ms: Option<i64>,
    /// From the fault to the last acknowledgement of all proxies and subscribers.
    pub fault_to_all_acked_ms: Option<i64>,
    /// From the fault to the scheduled time of the last failed request, or 0 if none failed.
    pub fault_to_last_failed_request_ms: LastFailed,
    /// Requests scheduled between the fault and the end of the scenario.
    pub requests: u64,
    /// Failed GETs among `requests`.
    pub failed_get: u64,
    /// Failed POSTs among `requests`.
    pub failed_post: u64,
    /// POST ids that backends executed more than once.
    pub double_posts: u64,
    /// Requests that reached, or were answered from, a region forbidden for their class.
    pub forbidden_requests: u64,
    /// Time in which a region carried more than its limit.
    pub over_limit_ms: u64,
    /// Requests rejected deliberately for lack of capacity.
    pub shed: u64,
    /// In cell scenarios and `application-move`: requests that failed or were shed outside the stated outages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_outside_outages: Option<u64>,
    /// Failed or shed requests of the highest class: the sum of `failed_high_get`, `failed_high_post` and `shed_high`.
    pub failed_high: u64,
    /// GETs that completed or failed more than 200 ms after their scheduled time.
    pub over_200ms_get: u64,
    /// Attempts to the failed providers' endpoints before each proxy's acknowledgement.
    pub reached_dead_before_ack: u64,
    /// Such attempts after the acknowledgement.
    pub reached_dead_after_ack: u64,
    /// GETs scheduled within 10 s of the fault that their proxy is permitted to serve.
    pub get_10s: u64,
    /// Failed GETs among `get_10s`.
    pub failed_get_10s: u64,
    /// Late GETs among `get_10s`.
    pub over_200ms_get_10s: u64,
    /// Permitted requests scheduled within 10 s of the fault.
    pub requests_10s: u64,
    /// Failures among `requests_10s`. Shed requests do not count as failures.
    pub failed_10s: u64,
    /// GETs of the highest class that failed.
    pub failed_high_get: u64,
    /// Failed POSTs of the highest class. A POST in flight when its backend dies cannot be retried.
    pub failed_high_post: u64,
    /// Requests of the highest class that were shed.
    pub shed_high: u64,
    /// Failed requests of the highest class that were scheduled after all acknowledgements, and so were not in flight.
    pub failed_high_after_ack: u64,
    /// Requests that were in flight at the fault and failed. They are excluded from all other counts, because a POST
    /// cannot be retried once its backend has it.
    pub failed_in_flight: u64,
    /// Requests that reached a drained provider after it was reported empty.
    pub reached_drained: u64,
    /// Responses from a restarted server that were empty or older than its last before the kill.
    pub empty_or_older: u64,
    /// Seconds in which the forbidden region served none of the class that is permitted there.
    pub idle_forbidden_s: u64,
    /// Counts while only the server was down.
    pub server_dead_alone: Option<ProxyCount>,
    /// Counts from the fault until the return of a server that was already down.
    pub server_dead_and_fault: Option<ProxyCount>,
    /// Endpoints that served just before the fault but not in the scenario's last seconds.
    pub endpoints_not_back: u64,
    /// 451 responses for classes not permitted in the proxy's jurisdiction.
    pub refused_451: u64,
    /// Long-lived streams that ended.
    pub streams_ended: u64,
    /// Requests that the generator skipped because it stalled.
    pub left_out: u64,
    /// Forbidden requests in the control run, if the scenario has one.
    pub control_forbidden_requests: Option<u64>,
    /// Control plane results, if there are several servers.
    pub servers: Option<ServerMeasures>,
    /// Impact of a degraded region that passes health checks, if the scenario has one.
    #[serde(rename = "ailing")]
    pub degraded: Option<DegradedMeasures>,
    /// Rollout results, if the scenario applies configurations.
    pub rollout: Option<RolloutMeasures>,
    /// Results of a cost scenario.
    #[serde(rename = "money")]
    pub cost: Option<CostMeasures>,
    /// Eviction results, if the scenario has evictions.
    pub storm: Option<EvictionMeasures>,
    /// Present if the run used TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsMeasures>,
    /// Present if a sidecar ran. Its calls also count as POSTs in the other fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc: Option<GrpcMeasures>,
    /// Present in volume scenarios, in which the other fields are unused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volumes: Option<VolumeMeasures>,
    /// Present in `edge-lost`. Of the other fields it uses `requests`, `failed_get` and `shed`, for its whole run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsMeasures>,
    /// Requests and failures by proxy.
    pub by_proxy: BTreeMap<String, ProxyCount>,
}

/// Encryption during the whole run, as the load generator and the backends saw it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TlsMeasures {
    /// Responses from a proxy with a verified certificate, by proxy.
    pub https_responses: BTreeMap<String, u64>,
    /// Requests that reached a backend with their proxy's client certificate.
    pub mtls_requests: u64,
    /// A lower bound on the health checks with a verified client certificate.
    pub mtls_health_checks: u64,
    /// Responses and requests in plain text or with the wrong certificate, except between a client and its sidecar.
    pub unprotected: u64,
}

/// Successful calls by class, and then by the region that answered.
pub type CallsByClass = BTreeMap<String, BTreeMap<String, u64>>;

/// The gRPC calls through the sidecar.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrpcMeasures {
    /// Calls scheduled during the scenario, including the time before the fault.
    pub calls: u64,
    /// Those that did not end with the status `OK`.
    pub failed: u64,
    /// Calls that reached a region forbidden for their class during the whole run.
    pub forbidden: u64,
    pub before_fault: CallsByClass,
    pub after_fault: CallsByClass,
}

/// Cost results, for `payroll/eu` unless noted. Decisions come from the server, and request counts from the backends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CostMeasures {
    /// Decisions that refused a move and gave figures.
    pub refusals: u64,
    /// Cost-driven moves.
    pub moves: u64,
    /// Moves of any class with insufficient evidence, or not forecast to pay off.
    pub unfounded_moves: u64,
    /// From the last price rise to the first move.
    pub spike_to_move_ms: Option<i64>,
    /// Peak hourly cost, in millionths of a dollar.
    pub hourly_peak_micros: i64,
    /// First hourly cost after the move while the spike lasts, or the last one if nothing moved.
    pub hourly_end_micros: i64,
    /// Requests served by Azure in the last 5 s.
    pub left_at_azure: u64,
    /// Requests of the permitted class that reached Belgium during the whole run.
    pub belgium_open: u64,
    /// Requests of any other class that reached Belgium.
    pub belgium_others: u64,
}

/// Evictions from one pool, measured from the backends' records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictionMeasures {
    /// Instances in the pool.
    pub machines: u64,
    /// Instances that served traffic, received notice and were killed.
    pub evicted: u64,
    /// From the first notice to the last kill.
    pub within_ms: i64,
    /// Longest time from a notice to that instance's last request.
    pub notice_to_empty_ms: i64,
    /// The largest single region's share of the displaced traffic, in basis points.
    pub largest_gain_bps: u64,
    /// Number of 5 s windows in which the instances without a notice exceeded their share of the pool's limit, or any
    /// region exceeded its own limit.
    pub spans_over_limit: u64,
}

/// Results of a scenario with several servers on etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerMeasures {
    /// The provider's failure mode (`refused`, `hung`, `black-holed`, `erring`), or null if none failed.
    #[serde(rename = "way")]
    pub failure_mode: Option<String>,
    /// The leader when the scenario's clock started.
    #[serde(rename = "driver")]
    pub leader: String,
    /// Whether the etcd leader was in the failed provider.
    pub store_leader_died: bool,
    /// Share of all requests served by the failed regions in the preceding 5 s, in basis points.
    pub dead_share_bps: u64,
    /// From the fault until another server became leader, or null if none did.
    pub takeover_ms: Option<i64>,
    /// Number of leader changes.
    pub terms: u64,
    /// Resources that changed or were removed at synthetic subscribers.
    pub changed_resources: u64,
    /// Synthetic subscribers that were connected to the original leader.
    #[serde(default)]
    pub moved: u64,
    /// From the fault until another server served all of them. Null if some never moved, or there were none.
    pub moved_ms: Option<i64>,
    /// Bytes transferred for that move in both directions, including HTTP/2 overhead.
    pub moved_bytes: Option<u64>,
    /// The part of those bytes sent by the servers.
    pub moved_bytes_from_servers: Option<u64>,
}

/// Results for a region that fails data requests while passing health checks. Failures are counted from the fault until
/// 30 s after its weight reaches zero.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DegradedMeasures {
    /// For example `aws/eu-central-1`.
    #[serde(rename = "place")]
    pub region: String,
    /// Weight before the fault in basis points, summed over all classes and client groups.
    pub weight_before_bps: u64,
    /// From the fault until its weight first drops. Null for the baseline Envoy.
    pub weight_falls_ms: Option<i64>,
    /// From the fault until its weight is zero.
    pub weight_gone_ms: Option<i64>,
    /// Requests that reached it between 15 s after the fault and the repair, excluding health checks.
    pub reached_after_15s: u64,
    /// Length of the measurement window.
    #[serde(rename = "judged_ms")]
    pub window_ms: i64,
    /// GETs scheduled in the window.
    pub get: u64,
    pub failed_get: u64,
    /// POSTs scheduled in the window. They are not retried once a backend has responded.
    pub post: u64,
    pub failed_post: u64,
    /// Requests that the region answered from the fault to the repair.
    pub answered_there: u64,
    /// Those with a status of 500 or above.
    pub errors_there: u64,
    /// The region's p99 latency before the fault, in microseconds from each request's scheduled time, excluding the
    /// slow path. Null with fewer than 100 requests.
    pub p99_before_us: Option<u64>,
    /// The same from the fault to the repair.
    pub p99_during_us: Option<u64>,
    /// From the repair until it regains 90% of its weight.
    pub back_after_repair_ms: Option<i64>,
    /// Number of times its weight dropped again after the repair.
    pub falls_after_repair: u64,
}

/// Results of rolling out a configuration that fails on the canary, followed by a good one. Times are measured from the
/// operator's command, by polling ten times a second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutMeasures {
    /// The canary edge for the bad configuration.
    pub edge: String,
    /// Time until the server sent the bad configuration to the canary.
    pub tried_ms: i64,
    /// Time until the server rolled it back, or null if it did not.
    pub rolled_back_ms: Option<i64>,
    /// Requests that failed on the canary between the command and the rollback taking effect.
    pub failed_there: u64,
    /// All other failed requests in the scenario, on any proxy.
    pub failed_elsewhere: u64,
    /// Other proxies that were seen with the bad configuration.
    #[serde(rename = "told_elsewhere")]
    pub leaked_to: Vec<String>,
    /// Time until the server accepted the good configuration, or null if it did not.
    pub taken_ms: Option<i64>,
    /// Time until every proxy was seen with it, or null if some were not.
    pub all_have_ms: Option<i64>,
}

/// Time of the last failed request by kind of proxy, in milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastFailed {
    /// Null if no Envoy ran.
    pub envoy: Option<i64>,
    /// Null if no edge ran.
    pub edge: Option<i64>,
}

/// Request counts of one proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyCount {
    pub requests: u64,
    pub failed: u64,
    pub shed: u64,
    /// Requests of classes that are permitted in the proxy's jurisdiction.
    #[serde(default)]
    pub answerable: u64,
    /// GETs among those, scheduled within 10 s of the fault.
    #[serde(default)]
    pub answerable_get_10s: u64,
    /// Failures among `answerable_get_10s`.
    #[serde(default)]
    pub failed_get_10s: u64,
    /// GETs scheduled within 10 s of the fault that took over 200 ms.
    #[serde(default)]
    pub over_200ms_get_10s: u64,
    /// Attempts to the failed providers' endpoints before this proxy's acknowledgement.
    #[serde(default)]
    pub reached_dead_before_ack: u64,
    /// Such attempts after the acknowledgement.
    #[serde(default)]
    pub reached_dead_after_ack: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a published key is renamed.
    #[test]
    fn json_matches_published_schema() {
        let measures =
            Measures { servers: Some(Default::default()), rollout: Some(Default::default()), ..Default::default() };
        let baseline = Some(Measures::default());
        let row = ScenarioRow { name: "provider-refused".into(), measures, baseline, ..Default::default() };
        let (envoy_version, network) = ("1.40.0".into(), "loopback".into());
        let json = DemoJson { ok: true, envoy_version, network, scenarios: vec![row], ..Default::default() };
        let text = serde_json::to_string_pretty(&json).expect("json");
        let golden = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/demo.json");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(golden, format!("{text}\n")).expect("write");
        }
        assert_eq!(text.trim(), include_str!("../golden/demo.json").trim());
    }
}
