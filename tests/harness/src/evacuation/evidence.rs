//! Records what happens in one place, from its backend, its cluster and its database member. It never asks Tidegate.

use super::config::PLACES;
use super::fleet::{EvacuationFleet, POLL_INTERVAL};
use super::judge::{Activity, Trace};
use super::pods::{is_of_job, running_pods};
use crate::clock::{now_ns, ticks};
use crate::databases::postgres::connect;
use crate::lock;
use crate::raw::{BackendLine, read_lines};
use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tokio::task::JoinSet;
use tokio_postgres::Config;

/// A row that was the member's newest when it was first seen there.
#[derive(Debug)]
struct SeenRow {
    id: i64,
    at_ns: u64,
}

#[derive(Debug, Default)]
struct Polled {
    traces: Vec<Trace>,
    rows: Vec<SeenRow>,
}

/// Polls until it is dropped.
pub(super) struct Observer {
    place: usize,
    polled: Arc<Mutex<Polled>>,
    _tasks: JoinSet<()>,
}

impl Observer {
    pub(super) fn start(fleet: &EvacuationFleet, place: usize) -> Self {
        let polled = Arc::<Mutex<Polled>>::default();
        let mut tasks = JoinSet::new();
        let member = &fleet.database.members[place];
        tasks.spawn(watch_copy(member.data(), Arc::clone(&polled)));
        tasks.spawn(watch_rows(member.file("run"), Arc::clone(&polled)));
        if let Some(cluster) = fleet.testbed.clusters.get(place) {
            tasks.spawn(watch_pods(cluster.api(), Arc::clone(&polled)));
        }
        Self { place, polled, _tasks: tasks }
    }

    /// Everything so far. Requests, streams and writes go back to the start of the fleet.
    pub(super) fn traces(&self, fleet: &EvacuationFleet) -> Result<Vec<Trace>> {
        let mut traces = self.backend_traces(fleet)?;
        let acks = fleet.writes.acks();
        for ack in acks.iter().filter(|ack| ack.member == self.place) {
            traces.push(Trace { activity: Activity::Write, earliest_ns: ack.sent_ns, latest_ns: ack.acked_ns });
        }
        // IDs rise with time, so a row arrived no earlier than any row up to its ID was sent.
        let sent: BTreeMap<i64, u64> = acks.iter().map(|ack| (ack.id, ack.sent_ns)).collect();
        let polled = lock(&self.polled);
        for row in &polled.rows {
            let earliest_ns = sent.range(..=row.id).next_back().map_or(0, |(_, sent_ns)| *sent_ns);
            traces.push(Trace { activity: Activity::Row, earliest_ns, latest_ns: row.at_ns });
        }
        traces.extend(&polled.traces);
        Ok(traces)
    }

    fn backend_traces(&self, fleet: &EvacuationFleet) -> Result<Vec<Trace>> {
        let deployment = &fleet.testbed.tidegate;
        let region = deployment.region(PLACES[self.place].region)?;
        // A cluster's gateway records under the name of its endpoint, and any other backend under that of its region.
        let gateway = region.endpoints.keys().next().filter(|_| self.place < fleet.testbed.clusters.len());
        let name = gateway.cloned().unwrap_or_else(|| region.name.replace('/', "-"));
        let trace = |line| match line {
            BackendLine::Request(request) => Some(Trace::at(Activity::Request, request.t_ns)),
            BackendLine::Streamed { t_ns, .. } => Some(Trace::at(Activity::Stream, t_ns)),
            BackendLine::Started { .. } | BackendLine::Accepted { .. } => None,
        };
        Ok(read_lines(&deployment.gateway_records(&name))?.into_iter().filter_map(trace).collect())
    }
}

async fn watch_copy(data: PathBuf, polled: Arc<Mutex<Polled>>) {
    let mut ticks = ticks(POLL_INTERVAL / 2);
    loop {
        ticks.tick().await;
        let earliest_ns = now_ns();
        if data.join("base").exists() {
            lock(&polled).traces.push(Trace { activity: Activity::Copy, earliest_ns, latest_ns: now_ns() });
        }
    }
}

/// Reads the member's table through PostgreSQL's own socket, which no gate or partition closes.
async fn watch_rows(sockets: PathBuf, polled: Arc<Mutex<Polled>>) {
    let mut ticks = ticks(POLL_INTERVAL / 2);
    loop {
        ticks.tick().await;
        let Ok(client) = connect(Config::new().host_path(&sockets).dbname("postgres")).await else { continue };
        while let Ok(row) = client.query_one("select coalesce(max(id), 0) from written", &[]).await {
            let seen = SeenRow { id: row.get(0), at_ns: now_ns() };
            if lock(&polled).rows.last().is_none_or(|last| last.id < seen.id) {
                lock(&polled).rows.push(seen);
            }
            ticks.tick().await;
        }
    }
}

async fn watch_pods(pods: Api<Pod>, polled: Arc<Mutex<Polled>>) {
    let mut ticks = ticks(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        let earliest_ns = now_ns();
        for pod in running_pods(&pods).await {
            let activity = if is_of_job(&pod) { Activity::Run } else { Activity::Pod };
            lock(&polled).traces.push(Trace { activity, earliest_ns, latest_ns: now_ns() });
        }
    }
}
