//! A revision that release 0.4.0 stored without `trustedHops` keeps its meaning under an alarm, until the hops are
//! stated.

use super::server::Server;
use super::{V0_4, Workspace};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::fs;
use tidegate_api::Status;

const SECOND_REVISION: &str = "fd3dcb43356a";
const FAULT: &str = "listener `public` does not state `trustedHops`";
const OPTIONS: [&str; 6] = ["--at-once", "--yes", "--accept-gap", "--skip-probes", "--reason", "a test"];

type Edit = (&'static str, &'static str);
const NARROWING: Edit = (r#"["DE", "NL", "FR"]"#, r#"["DE", "FR"]"#);
const HOPS: Edit = (r#""port": 18000}, "domains""#, r#""port": 18000, "trustedHops": ["10.0.9.0/24"]}, "domains""#);
/// With this, the files would be valid in a new fleet.
const PUBLIC_CLASS: Edit = (r#""clientCanSet": false"#, r#""clientCanSet": true"#);

/// The active revision, and whether it has the alarm.
fn state(server: &Server) -> Result<(String, bool)> {
    let Status { fleet, alarms, .. } = server.cli(&["status"])?;
    Ok((fleet, alarms.iter().any(|alarm| alarm.contains(FAULT))))
}

/// Applies the release's files with these edits.
fn apply(server: &Server, edits: &[Edit]) -> Result<Value> {
    let mut text = fs::read_to_string(V0_4.fixture("server/fleet/fleet.yaml"))?;
    for (from, to) in edits {
        ensure!(text.contains(from), "{from}");
        text = text.replace(from, to);
    }
    server.workspace.write("edited/fleet.yaml", text)?;
    let dir = server.workspace.path("edited").display().to_string();
    server.cli(&[&["config", "apply", &dir], &OPTIONS[..]].concat())
}

fn assert_refused(result: Result<Value>) {
    let refusal = result.expect_err("the files must be refused").to_string();
    assert!(refusal.contains(FAULT), "{refusal}");
}

#[tokio::test]
async fn open_listener_survives_narrowings_restarts_and_rollbacks_but_no_other_change() -> Result<()> {
    let server = Server::on_embedded_store(Workspace::new(V0_4)?, "").await?;
    assert_eq!(state(&server)?, (SECOND_REVISION.to_owned(), true));
    assert_refused(apply(&server, &[]));
    assert_refused(apply(&server, &[PUBLIC_CLASS]));
    assert_refused(server.cli(&["config", "reload", "--accept-gap", "--reason", "a test"]));

    apply(&server, &[NARROWING, PUBLIC_CLASS])?;
    let (narrowed, has_alarm) = state(&server)?;
    assert!(narrowed != SECOND_REVISION && has_alarm);
    let server = server.restart().await?;
    assert_eq!(state(&server)?, (narrowed, true));

    apply(&server, &[NARROWING, HOPS])?;
    assert!(!state(&server)?.1);
    server.cli::<Value>(&[&["config", "rollback", SECOND_REVISION], &OPTIONS[..]].concat())?;
    assert_eq!(state(&server)?, (SECOND_REVISION.to_owned(), true));
    Ok(())
}

#[tokio::test]
async fn restored_revision_keeps_its_open_listener() -> Result<()> {
    let server = Server::on_restored_backup(V0_4).await?;
    assert_eq!(state(&server)?, (SECOND_REVISION.to_owned(), true));
    Ok(())
}
