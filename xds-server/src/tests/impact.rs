//! Tests of what clients saw, in `GET /v1/impact`, in the list of services and in `status`.

use super::TestServer;
use crate::runtime::clock;
use anyhow::{Context, Result};
use axum::http::StatusCode;
use std::collections::BTreeMap;
use tidegate_api::{Impact, Services, Status};
use tidegate_proto::requests::METADATA_KEY;

#[tokio::test]
async fn requests_that_no_endpoint_took_show_in_impact_and_status() -> Result<()> {
    let server = TestServer::new()?;
    let model = server.app.model.latest().context("a snapshot")?;
    let shed = "payroll/eu\t\t20\t20\t0\t0\t0\t0\n".to_owned();
    server.app.impact.record_metadata("edge", &BTreeMap::from([(METADATA_KEY.to_owned(), shed)]));
    server.app.impact.advance(&model.fleet, Vec::new(), clock::now());

    let status: Status = server.get("/v1/status?quick=true").await?;
    assert_eq!(status.error_bps, Some(10_000));
    assert_eq!(status.failing[0].service, "payroll");
    assert_eq!(status.impact.context("a summary")?.fleet.requests, 20);

    let listed: Services = server.get("/v1/services").await?;
    let line = listed.services[0].impact.as_ref().context("the service's figures")?;
    assert_eq!((line.state.as_str(), line.figures.requests, line.figures.failed), ("outage", 20, 20));

    let impact: Impact = server.get("/v1/impact?search=PAY&limit=1").await?;
    assert!(impact.services[0].is_outage(), "{impact:?}");
    assert_eq!(impact.classes[0].name, "payroll/eu");
    assert!(impact.regions.is_empty());
    let beyond: Impact = server.get("/v1/impact?service=payroll&offset=1").await?;
    assert_eq!((beyond.total, beyond.services.len(), beyond.fleet.failed), (1, 0, 20));
    for path in ["/v1/impact?service=nowhere", "/v1/impact/history?service=nowhere"] {
        assert_eq!(server.text(path).await?.0, StatusCode::NOT_FOUND);
    }
    Ok(())
}
