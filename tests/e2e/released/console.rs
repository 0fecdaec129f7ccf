//! The history that the console shows: incidents from the journal, and charts from the server's own file.

use super::server::Server;
use super::{Release, V0_3, V0_4, Workspace};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidegate_api::incidents::IncidentDetail;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::until;

/// The outage of `two/b` in a release's run.
struct Outage {
    release: Release,
    id: &'static str,
    title: &'static str,
    started_ms: i64,
    ended_ms: i64,
}

const OUTAGES: [Outage; 2] = [
    Outage {
        release: V0_3,
        id: "20270101-203855-6651db",
        title: "Region two/b is down",
        started_ms: 1_798_835_934_559,
        ended_ms: 1_798_835_947_943,
    },
    Outage {
        release: V0_4,
        id: "20270109-025730-6651db",
        title: "shop fails its health check in two/b",
        started_ms: 1_799_463_449_256,
        ended_ms: 1_799_463_461_456,
    },
];

#[tokio::test]
async fn incident_keeps_its_times_and_timeline() -> Result<()> {
    for outage in OUTAGES {
        let server = Server::on_embedded_store(Workspace::new(outage.release)?, "").await?;
        let path = format!("/v1/incidents/{}", outage.id);
        let found = until("the incident is found", TIMEOUT, || server.json(&path));
        let IncidentDetail { incident, timeline, .. } = found.await?;
        assert_eq!(incident.title, outage.title);
        assert_eq!((incident.started_ms, incident.ended_ms), (outage.started_ms, Some(outage.ended_ms)));
        assert!(timeline.iter().any(|entry| entry.decision.is_some()), "{timeline:?}");
    }
    Ok(())
}

/// Where one chart's values are in the file and in the API.
struct Chart {
    /// The kind of its records in the file.
    record: &'static str,
    /// Empty for the whole fleet.
    service: &'static str,
    /// The record's field that holds one value.
    field: &'static str,
    path: &'static str,
    /// The response's field that lists the values.
    list: &'static str,
}

const CHARTS: [Chart; 3] = [
    Chart { record: "requests", service: "", field: "point", path: "/v1/impact/history", list: "points" },
    Chart {
        record: "requests",
        service: "shop",
        field: "point",
        path: "/v1/impact/history?service=shop",
        list: "points",
    },
    Chart { record: "shares", service: "shop", field: "sample", path: "/v1/services/shop/history", list: "samples" },
];

impl Chart {
    fn saved_values(&self, release: Release) -> Result<Vec<Value>> {
        let file = std::fs::read_to_string(release.fixture("server/store-charts/server-1.jsonl"))?;
        let mut values = Vec::new();
        for line in file.lines() {
            let line: Value = serde_json::from_str(line)?;
            let record = &line[self.record];
            if record["service"] == self.service {
                values.push(record[self.field].clone());
            }
        }
        Ok(values)
    }
}

/// A server skips a line that it cannot read, so every value is compared.
#[tokio::test]
async fn charts_keep_every_point_and_sample() -> Result<()> {
    check_charts(V0_3, [24, 24, 10]).await?;
    check_charts(V0_4, [10, 10, 9]).await
}

/// `saved_counts` has the number of values of each of [`CHARTS`].
async fn check_charts(release: Release, saved_counts: [usize; 3]) -> Result<()> {
    let workspace = Workspace::new(release)?;
    workspace.copy("server/store-charts", "store-charts")?;
    let server = Server::on_embedded_store(workspace, "--name server-1").await?;
    for (chart, saved_count) in CHARTS.iter().zip(saved_counts) {
        let saved = chart.saved_values(release)?;
        assert_eq!(saved.len(), saved_count);
        until(&format!("{} has the saved values", chart.path), TIMEOUT, || async {
            let response: Value = server.json(chart.path).await?;
            let shown = response[chart.list].as_array().context("no values")?;
            ensure!(shown.starts_with(&saved), "{response}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}
