//! `/metrics`, `/healthz` and `/readyz`.

use crate::desired::Desired;
use crate::reports::Snapshot;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use prometheus::{IntCounterVec, Opts};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tidegate_identity::Identity;
use tidegate_kubernetes::{Client, Job, WriteError};
use tidegate_process::metrics::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;

const READY_API_AGE_MAX: Duration = Duration::from_secs(5);

/// Counters. Gauges are read from the current state at each scrape.
#[derive(Debug)]
pub(crate) struct Metrics {
    writes: IntCounterVec,
}

impl Metrics {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let writes = IntCounterVec::new(Opts::new("writes_total", "Writes by result."), &["result"])?;
        for result in ["ok", "outdated", "denied", "refused", "unavailable"] {
            writes.with_label_values(&[result]).reset();
        }
        Ok(Self { writes })
    }

    pub(crate) fn count_write<T>(&self, result: &Result<T, WriteError>) {
        let label = match result {
            Ok(_) => "ok",
            Err(WriteError::Outdated) => "outdated",
            Err(WriteError::Denied) => "denied",
            Err(WriteError::Refused(_)) => "refused",
            Err(WriteError::Unavailable(_)) => "unavailable",
        };
        self.writes.with_label_values(&[label]).inc();
    }
}

#[derive(Clone)]
pub(crate) struct Status {
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) client: Client,
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) desired: watch::Receiver<Desired>,
    pub(crate) snapshots: watch::Receiver<Arc<Snapshot>>,
}

impl Status {
    fn page(&self) -> prometheus::Result<String> {
        let registry = Registry::new("tidegate_cluster_agent")?;
        registry.register(self.metrics.writes.clone())?;
        let desired = self.desired.borrow().clone();
        let age = self.client.health().answered.map_or(f64::INFINITY, |at| at.elapsed().as_secs_f64());
        for (name, help, value) in [
            ("api_age_seconds", "Time since the Kubernetes API last answered.", age),
            ("servers_connected", "Servers with an open stream.", desired.servers_connected() as f64),
            ("leader_connected", "1 while the leader is connected.", f64::from(desired.leader_connected())),
            ("term", "Term of the desired state in effect.", desired.state.term as f64),
            ("generation", "Generation of the desired state in effect.", desired.state.generation as f64),
        ] {
            registry.float_gauge(name, help)?.set(value);
        }
        let per_workload =
            |name: &str, help: &str, label| registry.gauges(name, help, &["namespace", "deployment", label]);
        let pods = per_workload("pods", "Pods of a workload by state.", "state")?;
        let problems = per_workload("problems", "Problems of a workload by kind.", "kind")?;
        let snapshot = Arc::clone(&self.snapshots.borrow());
        for report in snapshot.workloads.values().map(|observation| &observation.report) {
            let namespace = report.namespace.as_str();
            let deployment = report.deployment.as_str();
            for (state, count) in [
                ("requested", report.replicas),
                ("ready", report.ready),
                ("running", report.running),
                ("unschedulable", report.unschedulable),
                ("terminating", report.terminating),
            ] {
                pods.with_label_values(&[namespace, deployment, state]).set(count.into());
            }
            for problem in &report.problems {
                let kind = problem.kind().as_str_name().trim_start_matches("KIND_").to_lowercase();
                problems.with_label_values(&[namespace, deployment, &kind]).inc();
            }
        }
        register_runs(&registry, &snapshot.jobs)?;
        let certificates = self.identity.as_ref().map(|identity| identity.page()).unwrap_or_default();
        Ok(registry.page()? + &certificates)
    }
}

/// These need no server, so a late run pages even if all of them are down.
fn register_runs(registry: &Registry, jobs: &[Arc<Job>]) -> prometheus::Result<()> {
    let help = "Age of an unstarted Job, unless it is granted elsewhere.";
    let waiting = registry.gauges("run_waiting_seconds", help, &["run"])?;
    let started = registry.gauges("run_started", "1 for a Job that has started in this cluster.", &["run"])?;
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    for job in jobs {
        let run = job.run_name();
        if job.is_pending() {
            waiting.with_label_values(&[run.as_str()]).set((now_ms - job.report.created_ms).max(0) / 1000);
        } else if job.has_run() {
            started.with_label_values(&[run.as_str()]).set(1);
        }
    }
    Ok(())
}

async fn page(State(status): State<Status>) -> Result<String, (StatusCode, String)> {
    status.page().map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

async fn ready(State(status): State<Status>) -> (StatusCode, String) {
    let health = status.client.health();
    if health.answered.is_none_or(|at| at.elapsed() > READY_API_AGE_MAX) {
        (StatusCode::SERVICE_UNAVAILABLE, format!("no recent answer from the API. {}\n", health.error))
    } else if status.desired.borrow().servers_connected() == 0 {
        (StatusCode::SERVICE_UNAVAILABLE, "no server is connected: check --server and the agent's log\n".to_owned())
    } else {
        (StatusCode::OK, "ok\n".to_owned())
    }
}

pub(crate) async fn serve(listener: TcpListener, status: Status) {
    let routes = Router::new().route("/metrics", get(page)).route("/healthz", get(async || "ok\n"));
    if let Err(error) = axum::serve(listener, routes.route("/readyz", get(ready)).with_state(status)).await {
        tracing::error!(%error, "the metrics listener failed");
    }
}
