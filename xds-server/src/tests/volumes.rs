//! Tests of requests that concern managed volumes.

use super::TestServer;
use anyhow::Result;
use axum::http::StatusCode;
use serde_json::{Value, json};
use tidegate_api::tokens::{Role, new_token};
use tidegate_api::{MigrateAction, MigrateRequest};
use tidegate_domain::DeploymentName;
use tidegate_volumes::{Cause, Migration, Phase, VolumeRecord};

const CLUSTER: &str = "\
apiVersion: tidegate/v1
kind: Cluster
name: nl
spec: { region: gcp/europe-west4, podsMax: 100 }
---
apiVersion: tidegate/v1
kind: Placement
name: ledger
spec:
  class: payroll/eu
  target: { namespace: pay, deployment: ledger }
  replicas: 1
  scaledBy: tidegate
";
const VOLUMES: &str =
    "  volumes: { backupLocation: { name: eu, bucket: eu, regions: [gcp/europe-west4] }, lossMax: 1h }\n";

fn reload(volumes: &str, yes_remove: bool) -> Value {
    let mut files = tidegate_config::example_payroll();
    files.push(("ledger.yaml".to_owned(), format!("{CLUSTER}{volumes}")));
    let documents: Vec<_> = files.into_iter().map(|(name, text)| json!({"name": name, "text": text})).collect();
    json!({"documents": documents, "yes_remove": yes_remove, "accept_gap": true, "skip_probes": true, "reason": "a test"})
}

fn moving_record() -> VolumeRecord {
    let migration = Migration {
        from: "nl".to_owned(),
        to: "de".to_owned(),
        cause: Cause::Drain,
        loss_max_ms: None,
        attestation: None,
        snapshots: false,
        began_ms: 0,
        stopped_ms: Some(0),
        fenced_ms: None,
        source: None,
        is_retry: false,
        failed_backups: Vec::new(),
        loss_ms: None,
        copy_ms: 0,
    };
    VolumeRecord { holder: "nl".to_owned(), phase: Phase::Stopping, migration: Some(migration), ..Default::default() }
}

#[tokio::test]
async fn removing_volumes_during_a_move_must_be_confirmed() -> Result<()> {
    let (admin, line) = new_token("ada", Role::Admin, None)?;
    let mut server = TestServer::with_tokens(&line)?;
    let workload = DeploymentName { namespace: "pay".to_owned(), name: "ledger".to_owned() };
    let (idle, moving) = (VolumeRecord::default(), moving_record());
    for (record, volumes, yes_remove, is_refused) in [
        (&idle, VOLUMES, false, false),
        (&idle, "", false, false),
        (&idle, VOLUMES, false, false),
        (&moving, &VOLUMES.replace("1h", "2h"), false, false),
        (&moving, "", false, true),
        (&moving, "", true, false),
        // The record that is left behind blocks no later change.
        (&moving, "  safeToRunTwice: true\n", false, false),
    ] {
        server.app.volumes.publish(&workload, Some(record));
        let before = server.app.model.latest().map(|model| model.fleet.revision);
        let (status, text) = server.post("/v1/config/reload", Some(&admin), &reload(volumes, yes_remove)).await?;
        let is_unchanged = server.app.model.latest().map(|model| model.fleet.revision) == before;
        assert_eq!((status != StatusCode::OK, is_unchanged), (is_refused, is_refused), "{volumes}: {text}");
        assert_eq!(text.contains("TG-2002") && text.contains("pay/ledger are moving to de"), is_refused, "{text}");
    }
    Ok(())
}

fn attested(how: &str) -> MigrateAction {
    MigrateAction::Failover { to: "de".to_owned(), accept_loss_ms: None, fenced: Some(how.to_owned()) }
}

#[tokio::test]
async fn attestation_must_be_neither_empty_nor_long() -> Result<()> {
    let (admin, line) = new_token("ada", Role::Admin, None)?;
    let mut server = TestServer::with_tokens(&line)?;
    for (how, expected) in [(" ".to_owned(), "the attestation is empty"), ("x".repeat(401), "the limit is 400")] {
        let request = MigrateRequest { action: attested(&how), dry_run: false, reason: "a test".to_owned() };
        let body = serde_json::to_value(request)?;
        let (status, text) = server.post("/v1/volumes/pay/unknown/migrate", Some(&admin), &body).await?;
        assert!(status.is_client_error() && text.contains(expected), "{status}: {text}");
    }
    Ok(())
}

#[tokio::test]
async fn moves_need_an_operator_and_accepting_loss_or_attesting_needs_an_admin() -> Result<()> {
    let [viewer, operator, admin] = [("vera", Role::Viewer), ("otto", Role::Operator), ("ada", Role::Admin)]
        .map(|(name, role)| new_token(name, role, None).unwrap());
    let mut server = TestServer::with_tokens(&[&*viewer.1, &operator.1, &admin.1].join("\n"))?;
    let failover = |accept_loss_ms| MigrateAction::Failover { to: "de".to_owned(), accept_loss_ms, fenced: None };
    for (action, dry_run, least) in [
        (failover(Some(1)), true, 0),
        (MigrateAction::Move { to: "de".to_owned() }, false, 1),
        (MigrateAction::Abort, false, 1),
        (failover(None), false, 1),
        (failover(Some(1)), false, 2),
        (attested("the machines are deleted"), true, 0),
        (attested("the machines are deleted"), false, 2),
    ] {
        let body = serde_json::to_value(MigrateRequest { action, dry_run, reason: "a test".to_owned() })?;
        for (rank, (token, _)) in [&viewer, &operator, &admin].into_iter().enumerate() {
            let (status, text) = server.post("/v1/volumes/pay/unknown/migrate", Some(token), &body).await?;
            let expected = if rank < least { StatusCode::FORBIDDEN } else { StatusCode::NOT_FOUND };
            assert_eq!(status, expected, "{body}: {text}");
        }
    }
    Ok(())
}
