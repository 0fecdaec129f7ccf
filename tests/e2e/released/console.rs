//! The history that the console shows: incidents from the journal, and charts from the server's own file.

use super::server::Server;
use super::{V0_3, Workspace};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidegate_api::incidents::IncidentDetail;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::until;

#[tokio::test]
async fn incident_keeps_its_times_and_timeline() -> Result<()> {
    let server = Server::on_embedded_store(Workspace::new(V0_3)?, "").await?;
    let found = until("the incident is found", TIMEOUT, || server.json("/v1/incidents/20270101-203855-6651db"));
    let IncidentDetail { incident, timeline, .. } = found.await?;
    assert_eq!(incident.title, "Region two/b is down");
    assert_eq!((incident.started_ms, incident.ended_ms), (1_798_835_934_559, Some(1_798_835_947_943)));
    assert!(timeline.iter().any(|entry| entry.decision.is_some()), "{timeline:?}");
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
    saved_count: usize,
    path: &'static str,
    /// The response's field that lists the values.
    list: &'static str,
}

const CHARTS: [Chart; 3] = [
    Chart {
        record: "requests",
        service: "",
        field: "point",
        saved_count: 24,
        path: "/v1/impact/history",
        list: "points",
    },
    Chart {
        record: "requests",
        service: "shop",
        field: "point",
        saved_count: 24,
        path: "/v1/impact/history?service=shop",
        list: "points",
    },
    Chart {
        record: "shares",
        service: "shop",
        field: "sample",
        saved_count: 10,
        path: "/v1/services/shop/history",
        list: "samples",
    },
];

impl Chart {
    fn saved_values(&self) -> Result<Vec<Value>> {
        let file = std::fs::read_to_string(V0_3.fixture("server/store-charts/server-1.jsonl"))?;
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
    let workspace = Workspace::new(V0_3)?;
    workspace.copy("server/store-charts", "store-charts")?;
    let server = Server::on_embedded_store(workspace, "--name server-1").await?;
    for chart in CHARTS {
        let saved = chart.saved_values()?;
        assert_eq!(saved.len(), chart.saved_count);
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
