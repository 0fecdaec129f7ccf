//! Tests of the API on a pruned store.

use super::{TestServer, more_decisions, sequences};
use crate::app::App;
use crate::retention::tests::run_in_a_year;
use crate::retention::{self, Retention};
use anyhow::{Context, Result};
use axum::http::StatusCode;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use tidegate_api::{Audit, Checks, DecisionDetail};
use tidegate_controller::keys;
use tidegate_store::archive::Archive;
use tidegate_store::{Op, Txn};

/// A server with retention on, five decisions and one operator action, and the path of its archive.
fn server() -> Result<(TestServer, PathBuf)> {
    let mut first = TestServer::new()?;
    first.refused("the first request".to_owned())?;
    more_decisions(&first, 5)?;
    let mut server = first.restarted()?;
    let dir = server.dir.path().join("archive");
    Arc::<App>::get_mut(&mut server.app).context("the only reference")?.retention =
        Arc::new(Retention::new(dir.clone()));
    server.app.store.txn(Txn::of(vec![Op::put(keys::RETENTION, "1 true 60000 1048576")]))?;
    Ok((server, dir))
}

async fn decision_ids(server: &TestServer, query: &str) -> Result<Vec<u64>> {
    let page: Value = server.get(&format!("/v1/decisions?{query}")).await?;
    let decisions: Vec<DecisionDetail> = serde_json::from_value(page["decisions"].clone())?;
    Ok(decisions.iter().map(|decision| decision.line.id).collect())
}

#[tokio::test]
async fn pruned_history_is_served_from_the_archive() -> Result<()> {
    let (server, dir) = server()?;
    run_in_a_year(&server.app.retention_task());
    let end = server.end()?;
    assert_eq!(retention::cut(&*server.app.store)?.link.sequence, end);
    let page: Audit = server.get("/v1/audit").await?;
    assert_eq!((page.chain_error, page.entries_checked, page.actions.len(), page.next), (None, end, 1, Some(end)));
    let page: Audit = server.get(&format!("/v1/audit?after={end}")).await?;
    assert_eq!((page.chain_error, page.next), (None, None));
    assert_eq!(decision_ids(&server, "after=1&limit=3&archived=true").await?, [2, 3, 4]);
    assert!(server.get::<DecisionDetail>("/v1/decisions/3").await?.same_planner);
    assert_eq!(sequences(&server.events("from=0").await?), [0_u64; 0]);
    let archive = Archive::new(dir);
    let file = archive.path(archive.files()?[0]);
    fs::write(&file, "altered")?;
    for expected in ["is damaged or was altered", "are missing from the archive"] {
        let page: Audit = server.get("/v1/audit").await?;
        assert!(page.chain_error.is_some_and(|error| error.contains(expected)) && page.next == Some(end));
        for path in ["/v1/decisions/3", "/v1/decisions?after=0&archived=true"] {
            let (status, text) = server.text(path).await?;
            assert!(status == StatusCode::CONFLICT && text.contains("TG-3004") && text.contains(expected), "{text}");
        }
        let _ = fs::remove_file(&file);
    }
    Ok(())
}

#[tokio::test]
async fn failing_archive_shows_in_metrics_and_checks() -> Result<()> {
    let (server, dir) = server()?;
    fs::write(&dir, "a file in the directory's place")?;
    for failing in [true, false] {
        run_in_a_year(&server.app.retention_task());
        let (checks, (_, metrics)) = (server.get::<Checks>("/v1/checks").await?, server.text("/metrics").await?);
        assert_eq!(checks.checks.iter().any(|check| check.found.contains("archive cannot be used")), failing);
        assert!(metrics.contains(&format!("\ntidegate_retention_failing {}\n", u8::from(failing))), "{metrics}");
        let _ = fs::remove_file(&dir);
    }
    Ok(())
}

#[tokio::test]
async fn unreadable_archive_is_not_a_broken_chain() -> Result<()> {
    let (server, dir) = server()?;
    run_in_a_year(&server.app.retention_task());
    fs::remove_dir_all(&dir)?;
    fs::write(&dir, "a file in the directory's place")?;
    let (_, text) = server.text("/v1/audit").await?;
    assert!(text.contains("TG-3005") && !text.contains("chain"), "{text}");
    Ok(())
}
