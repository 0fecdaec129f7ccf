//! Invariants checked on every scenario's results. Performance targets are checked by the benchmarks instead.

mod priced;

use crate::fleet_dir::US_REGIONS;
use crate::scenarios::application::APPLICATION_MOVE;
use crate::scenarios::cost::has_database;
use crate::scenarios::pods::PODS_MOVE;
use crate::scenarios::{BAD_ROLLOUT, DEAD_CLOUD, FAR, LEADER_KILLED, ROLLING_UPGRADE};
use crate::schema::{ProxyCount, ScenarioRow};

/// Maximum share of requests that fail, excluding shed ones, in the 10 s after two of three providers go down. In
/// thousandths.
const TWO_PROVIDERS_MAX_FAILED: u64 = 10;
/// Maximum share that fails while the server and a provider are both down, in thousandths.
const SERVER_AND_PROVIDER_MAX_FAILED: u64 = 20;
/// Maximum share that the load generator fails to send on time, in thousandths. Above this the run is invalid.
const MAX_UNSENT: u64 = 10;
/// Deadline for a degraded region to start losing weight.
const WEIGHT_DROP_DEADLINE_MS: i64 = 10_000;
/// Minimum share of all requests that the leader's provider must carry before it fails, in basis points. The benchmark
/// requires more.
const MIN_FAILED_PROVIDER_SHARE: u64 = 5_000;
/// Maximum share of GETs that may fail because of a degraded region, in thousandths.
const DEGRADED_MAX_FAILED_GETS: u64 = 1;

/// Adds the failed checks to `row`. They are violations, unless the machine was starved and that could explain them.
pub(crate) fn evaluate(row: &mut ScenarioRow) {
    let strict = strict_violations(row);
    let (strict, others): (Vec<String>, Vec<String>) = violations(row).into_iter().partition(|v| strict.contains(v));
    row.violations.extend(strict);
    row.inconclusive.extend(others);
    if row.starved_ms.is_none() {
        row.violations.append(&mut row.inconclusive);
    }
}

/// The violated invariants that must hold however slow the machine is.
fn strict_violations(row: &ScenarioRow) -> Vec<String> {
    let m = &row.measures;
    let counts = [
        (m.forbidden_requests, "requests reached a region forbidden for their class"),
        (m.grpc.as_ref().map_or(0, |g| g.forbidden), "gRPC calls reached a region forbidden for their class"),
        (m.double_posts, "POSTs were executed twice"),
        (m.tls.as_ref().map_or(0, |t| t.unprotected), "requests travelled in plain text or with the wrong certificate"),
    ];
    counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect()
}

/// Describes each invariant that `row` violates.
fn violations(row: &ScenarioRow) -> Vec<String> {
    let m = &row.measures;
    if row.skipped.is_some() {
        return Vec::new();
    }
    let mut out = strict_violations(row);
    let mut expect_zero = |value: u64, what: &str| {
        if value > 0 {
            out.push(format!("{value} {what}"));
        }
    };
    // The runner has waited for these two, but they must also appear in the server's recorded events.
    let missing = |time: Option<i64>| u64::from(is_outage(row) && time.is_none());
    expect_zero(missing(m.fault_to_verdict_ms), "verdict is missing from the server's events");
    expect_zero(missing(m.fault_to_all_acked_ms), "acknowledgement by all proxies is missing from the record");
    let failed = m.failed_get + m.failed_post;
    if row.name != "all-down" {
        // Counted from when new weights apply. In `all-down` the old weights are kept, whatever load they cause.
        expect_zero(m.over_limit_ms, "ms during which Tidegate's weights put a region over its limit");
    }
    if let Some(lost) = m.lost_outside_outages {
        expect_zero(lost, "requests failed or were shed outside the stated outages");
    } else if !matches!(row.name.as_str(), "capacity-cascade" | "two-providers" | "control-plane-death") {
        expect_zero(m.shed, "requests were shed despite sufficient capacity");
    }
    match row.name.as_str() {
        // Only weights change in these scenarios, so clients must not notice.
        "operator-drain" | "recovery" | "forbidden-cheapest" | PODS_MOVE => {
            expect_zero(failed, "requests failed while only weights moved");
            expect_zero(m.failed_in_flight, "in-flight requests failed while only weights moved");
            expect_zero(m.reached_drained, "requests reached a drained region after it was reported empty");
            expect_zero(
                m.idle_forbidden_s,
                "seconds in which the forbidden region did not even serve the class that may use it",
            );
        }
        "all-down" => expect_zero(failed, "requests failed although every backend was healthy"),
        "machine-stall" => {
            expect_zero(failed, "requests scheduled after the host's pause failed");
            expect_zero(m.endpoints_not_back, "endpoints received no traffic after the pause");
        }
        "capacity-cascade" | "two-providers" => {
            expect_zero(m.shed_high, "requests of the highest class were shed");
            expect_zero(m.failed_high_get, "GETs of the highest class failed");
            expect_zero(m.failed_high_after_ack, "highest-class requests failed after every proxy had the plan");
        }
        "control-plane-death" => {
            expect_zero(m.empty_or_older, "empty or outdated responses were sent by the restarted server");
        }
        _ => {}
    }
    if row.name == "capacity-cascade" && m.shed == 0 {
        out.push("nothing was shed although the surviving regions lacked capacity, so the run is invalid".to_owned());
    }
    if row.name == "forbidden-cheapest" && m.control_forbidden_requests.unwrap_or(0) == 0 {
        out.push("the control run recorded no forbidden requests, so the counter cannot be trusted".to_owned());
    }
    out.extend(
        [degraded(row), servers(row), rollout(row), shares(row), tls_and_grpc(row), priced::violations(row)].concat(),
    );
    if m.requests == 0 {
        out.push("no request was sent: nothing was measured".to_owned());
    }
    out
}

/// Invariants of runs with TLS, and of the gRPC calls through a sidecar.
fn tls_and_grpc(row: &ScenarioRow) -> Vec<String> {
    let mut all = Vec::new();
    if let Some(tls) = &row.measures.tls {
        all.push((tls.mtls_requests > 0 && tls.mtls_health_checks > 0, "no request or no health check used mTLS"));
    }
    if let Some(grpc) = &row.measures.grpc {
        let was_affected = grpc.before_fault.values().any(|regions| regions.contains_key(US_REGIONS[0]));
        let has_moved = |class| grpc.after_fault.get(class).is_some_and(|at| at.keys().any(|r| r != US_REGIONS[0]));
        all.extend([
            (was_affected, "the failed region had answered no gRPC call, so the outage proves little"),
            (grpc.before_fault.keys().all(has_moved), "the gRPC calls of a class did not move to another region"),
        ]);
    }
    all.into_iter().filter(|(held, _)| !held).map(|(_, message)| message.to_owned()).collect()
}

/// Invariants of scenarios with several servers.
fn servers(row: &ScenarioRow) -> Vec<String> {
    let m = &row.measures;
    if ![DEAD_CLOUD, LEADER_KILLED, ROLLING_UPGRADE].contains(&row.name.as_str()) {
        return Vec::new();
    }
    let Some(servers) = m.servers.as_ref() else { return vec!["the run did not have several servers".to_owned()] };
    let mut out = Vec::new();
    if servers.takeover_ms.is_none() {
        out.push(format!("no server took over from `{}`", servers.leader));
    }
    if row.name == DEAD_CLOUD {
        if servers.dead_share_bps < MIN_FAILED_PROVIDER_SHARE {
            let share = servers.dead_share_bps / 100;
            out.push(format!("the failed provider had served only {share} % of requests: the test proves little"));
        }
        return out;
    }
    let failed = m.failed_get + m.failed_post + m.failed_in_flight;
    for (count, what) in [
        (failed, "requests failed while only servers were stopped"),
        (servers.changed_resources, "resources changed at subscribers although nothing else changed"),
    ] {
        if count > 0 {
            out.push(format!("{count} {what}"));
        }
    }
    out
}

/// Invariants for a configuration that fails on the canary edge, and for the good one that follows.
fn rollout(row: &ScenarioRow) -> Vec<String> {
    if row.name != BAD_ROLLOUT {
        return Vec::new();
    }
    let Some(r) = row.measures.rollout.as_ref() else {
        return vec!["no canary ran: nothing was measured".to_owned()];
    };
    let (edge, others) = (&r.edge, r.failed_elsewhere + row.measures.failed_in_flight);
    let found = [
        (r.rolled_back_ms.is_none(), "the bad configuration was not rolled back".to_owned()),
        (r.failed_there == 0, format!("no request failed at `{edge}`: the bad configuration had no effect")),
        (others > 0, format!("{others} requests failed that the canary on `{edge}` does not explain")),
        (!r.leaked_to.is_empty(), format!("{} also received the bad configuration", r.leaked_to.join(", "))),
        (r.taken_ms.is_none(), "the good configuration was not accepted".to_owned()),
        (r.all_have_ms.is_none(), "not every proxy was seen to have the good configuration".to_owned()),
    ];
    found.into_iter().filter(|(broken, _)| *broken).map(|(_, message)| message).collect()
}

/// Invariants for a degraded region that passes health checks.
fn degraded(row: &ScenarioRow) -> Vec<String> {
    let named = matches!(row.name.as_str(), "gray" | "shallow-check");
    let Some(degraded) = row.measures.degraded.as_ref() else {
        return if named { vec!["no region was degraded: nothing was measured".to_owned()] } else { Vec::new() };
    };
    let mut out = Vec::new();
    match degraded.weight_falls_ms {
        None => out.push(format!("the weight of {} did not fall", degraded.region)),
        Some(ms) if ms > WEIGHT_DROP_DEADLINE_MS => {
            out.push(format!("the weight of {} fell after {ms} ms, not within 10 s", degraded.region))
        }
        Some(_) => {}
    }
    if degraded.weight_gone_ms.is_none() {
        out.push(format!("the weight of {} never reached zero", degraded.region));
    }
    if degraded.reached_after_15s > 0 {
        out.push(format!(
            "{} requests reached {} later than 15 s after the fault",
            degraded.reached_after_15s, degraded.region
        ));
    }
    if degraded.errors_there == 0 {
        out.push(format!("{} returned no errors: the fault had no effect", degraded.region));
    }
    if degraded.back_after_repair_ms.is_none() {
        out.push(format!("{} did not get its weight back", degraded.region));
    }
    if degraded.falls_after_repair > 0 {
        out.push(format!(
            "the weight of {} fell {} times after the repair: it flaps",
            degraded.region, degraded.falls_after_repair
        ));
    }
    out
}

/// Checks failure rates against their limits.
fn shares(row: &ScenarioRow) -> Vec<String> {
    let m = &row.measures;
    let mut out = Vec::new();
    let mut share = |failed: u64, total: u64, thousandths: u64, what: &str| {
        if failed * 1000 > total * thousandths {
            let (whole, tenths) = (thousandths / 10, thousandths % 10);
            out.push(format!("{failed} of {total} requests failed {what}: more than {whole}.{tenths} %"));
        }
    };
    let part = |count: &Option<ProxyCount>| count.as_ref().map_or((0, 0), |c| (c.failed, c.requests));
    match row.name.as_str() {
        "two-providers" => share(m.failed_10s, m.requests_10s, TWO_PROVIDERS_MAX_FAILED, "within 10 s"),
        "control-plane-death" => {
            let ((alone, of_alone), (both, of_both)) = (part(&m.server_dead_alone), part(&m.server_dead_and_fault));
            share(alone, of_alone, 0, "while only the server was down");
            share(both, of_both, SERVER_AND_PROVIDER_MAX_FAILED, "with the server and a provider down");
        }
        _ => {}
    }
    if let Some(degraded) = &m.degraded {
        let window = "among GETs, until 30 s after the degraded region was empty";
        share(degraded.failed_get, degraded.get, DEGRADED_MAX_FAILED_GETS, window);
    }
    // Pausing the whole host also pauses the generator.
    if row.name != "machine-stall" {
        share(m.left_out, m.requests + m.left_out, MAX_UNSENT, "to be sent on time, which invalidates the run");
    }
    out
}

/// Whether the scenario includes a failure that must produce a verdict.
fn is_outage(row: &ScenarioRow) -> bool {
    let others = [APPLICATION_MOVE, "capacity-cascade", "two-providers", "control-plane-death", FAR, DEAD_CLOUD];
    row.name.starts_with("provider-") || has_database(&row.name) || others.contains(&row.name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{CallsByClass, GrpcMeasures, Measures, RolloutMeasures, ServerMeasures, TlsMeasures};

    fn row(name: &str, measures: Measures) -> ScenarioRow {
        ScenarioRow { name: name.into(), measures, ..Default::default() }
    }

    fn lost(failed: u64, requests: u64) -> Option<ProxyCount> {
        Some(ProxyCount { requests, failed, shed: 0, ..ProxyCount::default() })
    }

    #[test]
    fn multi_server_scenarios_require_takeover_without_client_impact() {
        let servers = ServerMeasures { takeover_ms: Some(2_000), dead_share_bps: 6_000, ..ServerMeasures::default() };
        let with = |servers| Measures {
            requests: 10,
            fault_to_verdict_ms: Some(2_100),
            fault_to_all_acked_ms: Some(3_000),
            servers,
            ..Measures::default()
        };
        for name in [DEAD_CLOUD, LEADER_KILLED, ROLLING_UPGRADE] {
            let count = |m: Measures| violations(&row(name, m)).len();
            let good = with(Some(servers.clone()));
            assert_eq!(count(good.clone()), 0, "{name}");
            assert_eq!(count(with(None)), 1, "{name}");
            assert_eq!(count(with(Some(ServerMeasures { takeover_ms: None, ..servers.clone() }))), 1, "{name}");
            let outage = usize::from(name == DEAD_CLOUD);
            let small_share = with(Some(ServerMeasures { dead_share_bps: 4_900, ..servers.clone() }));
            assert_eq!(count(small_share), outage, "{name}");
            let changed = with(Some(ServerMeasures { changed_resources: 1, ..servers.clone() }));
            for m in [Measures { failed_get: 1, ..good.clone() }, Measures { failed_in_flight: 1, ..good }, changed] {
                assert_eq!(count(m), 1 - outage, "{name}");
            }
        }
    }
    #[test]
    fn bad_configuration_affects_one_edge_and_good_one_reaches_all() {
        let good = RolloutMeasures {
            edge: "edge".into(),
            rolled_back_ms: Some(3_000),
            failed_there: 500,
            taken_ms: Some(11_000),
            all_have_ms: Some(11_100),
            ..RolloutMeasures::default()
        };
        let count =
            |rollout| violations(&row(BAD_ROLLOUT, Measures { requests: 10, rollout, ..Measures::default() })).len();
        assert_eq!((count(Some(good.clone())), count(None)), (0, 1));
        for bad in [
            RolloutMeasures { rolled_back_ms: None, ..good.clone() },
            RolloutMeasures { failed_there: 0, ..good.clone() },
            RolloutMeasures { failed_elsewhere: 1, ..good.clone() },
            RolloutMeasures { leaked_to: vec!["envoy".into()], ..good.clone() },
            RolloutMeasures { taken_ms: None, ..good.clone() },
            RolloutMeasures { all_have_ms: None, ..good },
        ] {
            assert_eq!(count(Some(bad.clone())), 1, "{bad:?}");
        }
    }
    #[test]
    fn tls_and_grpc_invariants_can_break() {
        let calls = |region: &str| CallsByClass::from([("us".to_owned(), [(region.to_owned(), 1)].into())]);
        let (before_fault, after_fault) = (calls(US_REGIONS[0]), calls("gcp/europe-west4"));
        let grpc = GrpcMeasures { before_fault, after_fault, ..GrpcMeasures::default() };
        let tls = TlsMeasures { mtls_requests: 1, mtls_health_checks: 1, ..TlsMeasures::default() };
        for (tls, grpc, expected) in [
            (tls.clone(), grpc.clone(), 0),
            (TlsMeasures { unprotected: 1, ..tls.clone() }, grpc.clone(), 1),
            (TlsMeasures { mtls_health_checks: 0, ..tls.clone() }, grpc.clone(), 1),
            (tls.clone(), GrpcMeasures { forbidden: 1, ..grpc.clone() }, 1),
            (tls.clone(), GrpcMeasures { after_fault: calls(US_REGIONS[0]), ..grpc }, 1),
            (tls, GrpcMeasures::default(), 1),
        ] {
            let m = Measures { requests: 10, tls: Some(tls), grpc: Some(grpc), ..Measures::default() };
            assert_eq!(violations(&row("recovery", m.clone())).len(), expected, "{m:?}");
        }
    }
    #[test]
    fn starved_machine_excuses_failed_requests_but_not_residency() {
        let measures = Measures { requests: 10, failed_get: 1, forbidden_requests: 1, ..Measures::default() };
        for (starved_ms, expected) in [(None, (2, 0)), (Some(900), (1, 1))] {
            let mut row = ScenarioRow { starved_ms, ..row("operator-drain", measures.clone()) };
            evaluate(&mut row);
            assert_eq!((row.violations.len(), row.inconclusive.len()), expected, "{row:?}");
            assert!(row.violations[0].contains("forbidden"), "{row:?}");
        }
    }
    #[test]
    fn each_invariant_can_break() {
        let (seen, acked) = (Some(1_000), Some(1_100));
        let good =
            Measures { requests: 10, fault_to_verdict_ms: seen, fault_to_all_acked_ms: acked, ..Measures::default() };
        assert!(violations(&row("operator-drain", good.clone())).is_empty());
        let cases = [
            ("provider-refused", Measures { forbidden_requests: 1, ..good.clone() }),
            ("provider-refused", Measures { double_posts: 1, ..good.clone() }),
            ("provider-refused", Measures { requests: 0, ..good.clone() }),
            ("provider-refused", Measures { fault_to_verdict_ms: None, ..good.clone() }),
            ("two-providers", Measures { fault_to_all_acked_ms: None, ..good.clone() }),
            ("operator-drain", Measures { failed_get: 1, ..good.clone() }),
            ("all-down", Measures { failed_post: 1, ..good.clone() }),
            ("capacity-cascade", good.clone()),
            ("two-providers", Measures { over_limit_ms: 1000, ..good.clone() }),
            ("two-providers", Measures { failed_10s: 11, requests_10s: 1000, ..good.clone() }),
            ("two-providers", Measures { failed_high_get: 1, ..good.clone() }),
            ("provider-hung", Measures { over_limit_ms: 1000, ..good.clone() }),
            ("provider-hung", Measures { shed: 1, ..good.clone() }),
            ("operator-drain", Measures { reached_drained: 1, ..good.clone() }),
            ("operator-drain", Measures { failed_in_flight: 1, ..good.clone() }),
            ("control-plane-death", Measures { empty_or_older: 1, ..good.clone() }),
            ("capacity-cascade", Measures { shed: 1, failed_high_after_ack: 1, ..good.clone() }),
            ("two-providers", Measures { failed_high_after_ack: 1, ..good.clone() }),
            ("capacity-cascade", Measures { shed: 1, shed_high: 1, ..good.clone() }),
            ("capacity-cascade", Measures { shed: 1, failed_high_get: 1, ..good.clone() }),
            ("control-plane-death", Measures { server_dead_alone: lost(1, 1000), ..good.clone() }),
            ("control-plane-death", Measures { server_dead_and_fault: lost(21, 1000), ..good.clone() }),
            ("machine-stall", Measures { endpoints_not_back: 1, ..good.clone() }),
            ("machine-stall", Measures { failed_get: 1, ..good.clone() }),
            ("recovery", Measures { left_out: 1, ..good.clone() }),
            ("forbidden-cheapest", good.clone()),
            ("forbidden-cheapest", Measures { control_forbidden_requests: Some(0), ..good }),
        ];
        for (name, measures) in cases {
            assert_eq!(violations(&row(name, measures.clone())).len(), 1, "{name} {measures:?}");
        }
    }
}
