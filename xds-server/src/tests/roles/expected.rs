//! The roles that each route admits. This is written by hand and not derived from the route table, so that a wrong or
//! new row of that table fails a test.
//!
//! Every write has an empty reason. The role is checked first, so a caller who has it is refused for the reason instead,
//! and nothing changes between the calls.

use super::{OWN_INSTANCE, OWN_SERVICE};
use serde_json::{Value, json};

/// The lowest roles that a request admits. A limited role is limited to [`OWN_SERVICE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Who {
    Anyone,
    Viewers,
    ServiceOperators,
    ServiceAdmins,
    FleetOperators,
    FleetAdmins,
    InstanceAndFleetOperators,
}

/// One request. The first case of a route is its ordinary request.
#[derive(Debug)]
pub(super) struct Case {
    pub(super) method: &'static str,
    /// The route's pattern.
    pub(super) path: &'static str,
    /// The path to call, if its parameters matter.
    target: Option<&'static str>,
    pub(super) body: Option<Value>,
    pub(super) who: Who,
    pub(super) is_refusal_journaled: bool,
}

impl Case {
    /// The path to call. By default, each parameter is `1`.
    pub(super) fn url(&self) -> String {
        let segments = self.target.unwrap_or(self.path).split('/');
        let filled: Vec<&str> = segments.map(|segment| if segment.starts_with('{') { "1" } else { segment }).collect();
        filled.join("/")
    }

    fn at(self, target: &'static str) -> Self {
        Self { target: Some(target), ..self }
    }

    fn unjournaled(self) -> Self {
        Self { is_refusal_journaled: false, ..self }
    }
}

fn get(path: &'static str, who: Who) -> Case {
    Case { method: "GET", path, target: None, body: None, who, is_refusal_journaled: true }
}

fn post(path: &'static str, who: Who, body: Value) -> Case {
    Case { method: "POST", body: Some(body), ..get(path, who) }
}

fn write(path: &'static str, who: Who, mut body: Value) -> Case {
    body["reason"] = json!("");
    post(path, who, body)
}

const PUBLIC: &[&str] = &["/healthz", "/metrics", "/readyz", "/v1/openapi.json", "/v1/sign-in"];

const READS: &[&str] = &[
    "/v1/approvals",
    "/v1/approvals/{id}",
    "/v1/approvals/{id}/documents",
    "/v1/audit",
    "/v1/bundle",
    "/v1/cells",
    "/v1/checks",
    "/v1/clusters",
    "/v1/config",
    "/v1/config/rollouts",
    "/v1/config/rollouts/{id}",
    "/v1/config/rollouts/{id}/diff",
    "/v1/config/rollouts/{id}/documents",
    "/v1/cost/explain/{service}",
    "/v1/cost/export/{what}",
    "/v1/cost/feeds",
    "/v1/cost/report",
    "/v1/databases",
    "/v1/decision-log",
    "/v1/decisions",
    "/v1/decisions/{id}",
    "/v1/dns",
    "/v1/drains",
    "/v1/drains/{id}",
    "/v1/drills",
    "/v1/drills/{id}",
    "/v1/edges",
    "/v1/endpoints",
    "/v1/events",
    "/v1/explain/endpoint/{name}",
    "/v1/explain/name/{name}",
    "/v1/explain/provider/{name}",
    "/v1/explain/region/{provider}/{region}",
    "/v1/explain/service/{name}",
    "/v1/hand-back",
    "/v1/impact",
    "/v1/impact/history",
    "/v1/incidents",
    "/v1/incidents/{id}",
    "/v1/journal",
    "/v1/journal/head",
    "/v1/locks",
    "/v1/markers",
    "/v1/members",
    "/v1/observed",
    "/v1/plan",
    "/v1/problems",
    "/v1/readiness",
    "/v1/regions",
    "/v1/runbooks/{name}",
    "/v1/runs",
    "/v1/evacuations",
    "/v1/evacuations/{id}",
    "/v1/servers",
    "/v1/services",
    "/v1/services/{name}/history",
    "/v1/splits",
    "/v1/status",
    "/v1/store/members",
    "/v1/tokens",
    "/v1/verdicts",
    "/v1/volumes",
    "/v1/whoami",
    "/v1/workloads",
];

pub(super) fn cases() -> Vec<Case> {
    let mut cases = vec![
        get("/v1/store/backup", Who::FleetOperators),
        post("/v1/decisions/{id}/replay", Who::Viewers, json!({})).unjournaled(),
        post("/v1/sign-in/start", Who::Anyone, json!({})),
        post("/v1/sign-in/finish", Who::Anyone, json!({})),
        post("/v1/sign-in/renew", Who::Anyone, json!({})),
    ];
    cases.extend(PUBLIC.iter().map(|path| get(path, Who::Anyone)));
    cases.extend(READS.iter().map(|path| get(path, Who::Viewers).unjournaled()));
    cases.extend(drains());
    cases.extend(fleet_operations());
    cases.extend(data());
    cases.extend(configuration());
    cases.extend(credentials());
    cases
}

fn drains() -> Vec<Case> {
    let mut cases = Vec::new();
    for path in ["/v1/drains", "/v1/restores"] {
        for location in ["aws", "aws/eu-central-1", "group:edge-de", "endpoint:web-1"] {
            cases.push(write(path, Who::ServiceOperators, json!({"place": location, "service": OWN_SERVICE})));
            cases.push(write(path, Who::FleetOperators, json!({"place": location, "service": "cart"})));
            cases.push(write(path, Who::FleetOperators, json!({"place": location})));
        }
        cases.push(write(path, Who::Viewers, json!({"place": "aws", "dry_run": true})));
    }
    cases.extend([
        write("/v1/drains", Who::ServiceAdmins, json!({"place": "aws", "service": OWN_SERVICE, "break_glass": true})),
        write("/v1/drains", Who::FleetAdmins, json!({"place": "aws", "break_glass": true})),
        write("/v1/restores", Who::FleetOperators, json!({"place": "aws", "all": true})),
        write("/v1/restores", Who::FleetOperators, json!({"place": "aws", "owner": "olga"})),
    ]);
    cases
}

fn fleet_operations() -> Vec<Case> {
    let watcher = |endpoint: &str| json!({"endpoint": endpoint, "kind": "aws", "clear": true, "error": null});
    vec![
        write("/v1/automation", Who::FleetOperators, json!({"action": "pause", "kind": "all"})),
        write("/v1/ramp", Who::FleetOperators, json!({"action": "abort"})),
        write("/v1/providers/{name}/api", Who::FleetOperators, json!({"word": "trouble"})),
        write("/v1/drills", Who::FleetOperators, json!({"location": "aws", "for_ms": 600_000})),
        write("/v1/drills", Who::Viewers, json!({"location": "aws", "for_ms": 600_000, "dry_run": true})),
        write("/v1/drills/stop", Who::FleetOperators, json!({})),
        write("/v1/denies", Who::FleetOperators, json!({"country": "US"})),
        write("/v1/denies", Who::FleetOperators, json!({"country": "US", "scope": OWN_SERVICE})),
        write("/v1/denies", Who::Viewers, json!({"country": "US", "dry_run": true})),
        write("/v1/denies/{id}/lift", Who::FleetAdmins, json!({})),
        write("/v1/cells/{name}/evict", Who::FleetAdmins, json!({})),
        write("/v1/notices", Who::InstanceAndFleetOperators, json!({"endpoint": OWN_INSTANCE, "for_ms": 1_000})),
        write("/v1/notices", Who::FleetOperators, json!({"endpoint": OWN_INSTANCE, "for_ms": 0})),
        write("/v1/notices", Who::FleetOperators, json!({"endpoint": "instance-2", "for_ms": 1_000})),
        post("/v1/notices/watchers", Who::InstanceAndFleetOperators, watcher(OWN_INSTANCE)).unjournaled(),
        post("/v1/notices/watchers", Who::FleetOperators, watcher("instance-2")).unjournaled(),
    ]
}

fn data() -> Vec<Case> {
    let orders = "/v1/databases/{name}/orders";
    let migrate = "/v1/volumes/{namespace}/{name}/migrate";
    let own_workload = "/v1/volumes/payroll/eu/migrate";
    let lossy = json!({"action": {"failover": {"to": "b", "accept_loss_ms": 1}}});
    vec![
        write(orders, Who::FleetOperators, json!({"order": {"switchover": {"to": "aws"}}})),
        write(orders, Who::FleetAdmins, json!({"order": {"vouch": {"destroyed": ["a"]}}})),
        write(orders, Who::Viewers, json!({"order": {"switchover": {"to": "aws"}}, "dry_run": true})),
        write(migrate, Who::ServiceOperators, json!({"action": "abort"})).at(own_workload),
        write(migrate, Who::ServiceAdmins, lossy.clone()).at(own_workload),
        write(migrate, Who::FleetOperators, json!({"action": "abort"})),
        write(migrate, Who::FleetAdmins, lossy),
        write(migrate, Who::Viewers, json!({"action": "abort", "dry_run": true})),
        write("/v1/evacuations/{id}/actions", Who::FleetAdmins, json!({"action": "attest", "items": ["a"]})),
        write("/v1/runs/{batch}/{job}/attest", Who::FleetAdmins, json!({"stopped_in": "a"})),
    ]
}

fn configuration() -> Vec<Case> {
    vec![
        write("/v1/config/reload", Who::FleetAdmins, json!({})),
        write("/v1/config/reload", Who::FleetAdmins, json!({"dry_run": true})),
        write("/v1/config/rollouts", Who::FleetAdmins, json!({"documents": []})),
        write("/v1/config/rollouts", Who::FleetAdmins, json!({"documents": [], "dry_run": true})),
        write("/v1/config/withdraw", Who::FleetOperators, json!({})),
        write("/v1/bundle/approve", Who::FleetAdmins, json!({"id": "0"})),
        write("/v1/approvals/{id}/approve", Who::FleetAdmins, json!({})),
        write("/v1/approvals/{id}/reject", Who::FleetAdmins, json!({})),
    ]
}

fn credentials() -> Vec<Case> {
    // A token's role is compared with its creator's after the reason is checked, so these need one. An admitted request
    // then fails on the name, which the fixture has taken.
    let create = |role: &str, services: &[&str]| json!({"name": "admin", "role": role, "services": services, "reason": "a test"});
    vec![
        write("/v1/joins", Who::FleetAdmins, json!({"vantage": "aws-1", "for_ms": 60_000})),
        post("/v1/tokens", Who::ServiceOperators, create("operator", &[OWN_SERVICE])),
        post("/v1/tokens", Who::ServiceAdmins, create("admin", &[OWN_SERVICE])),
        post("/v1/tokens", Who::FleetOperators, create("operator", &["cart"])),
        post("/v1/tokens", Who::FleetOperators, create("operator", &[])),
        post("/v1/tokens", Who::FleetAdmins, create("admin", &[])),
        write("/v1/tokens/revoke", Who::ServiceOperators, json!({"token": "ci"})),
        write("/v1/tokens/resume", Who::FleetAdmins, json!({"tokens": ["ci"]})),
    ]
}
