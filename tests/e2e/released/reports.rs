//! The signed reports that an auditor keeps, and the report of a drill in the store.

use super::server::Server;
use super::{V0_3, Workspace, json_output};
use anyhow::Result;
use serde_json::Value;
use std::process::Command;
use tidegate_api::{DrillPhase, Drills};
use tidegate_e2e::program;

/// The command that verifies the signature of the fixture `report`.
fn verify(report: &str) -> Result<Command> {
    let mut tidegate = Command::new(program("tidegate")?);
    tidegate.args(["report", "verify"]).arg(V0_3.fixture(report));
    tidegate.arg("--key").arg(V0_3.fixture("reports/signer.pub"));
    Ok(tidegate)
}

#[test]
fn signed_residency_report_verifies_against_the_archive() -> Result<()> {
    let mut tidegate = verify("reports/residency.html")?;
    tidegate.arg("--archive").arg(V0_3.fixture("server/store-archive"));
    let verified: Value = json_output(&mut tidegate)?;
    assert_eq!(verified["key_fingerprint"], "4f043f3f30e739f2fd1607e6619346fef072c52262d6ccbe8fddbadbff9c20a1");
    assert_eq!(verified["journal"]["sequence"], 32);
    assert_eq!(verified["archive_checked"], true);
    Ok(())
}

#[test]
fn signed_drill_report_verifies_and_names_its_journal_head() -> Result<()> {
    let verified: Value = json_output(&mut verify("reports/drill.txt")?)?;
    assert_eq!(verified["journal"]["sequence"], 62);
    assert_eq!(verified["journal"]["hash"], "ef46bfd5d03991ad6425ad54885864535372248c9507b31f978c9b3797d9378e");
    Ok(())
}

#[tokio::test]
async fn stored_drill_keeps_its_prediction_and_measurements() -> Result<()> {
    let server = Server::on_embedded_store(Workspace::new(V0_3)?, "").await?;
    let Drills { drills, .. } = server.cli(&["drill", "list"])?;
    let [drill] = &drills[..] else { panic!("{drills:?}") };
    assert_eq!((drill.id, drill.location.as_str(), drill.reason.as_str()), (51, "one", "a rehearsal"));
    assert_eq!((drill.phase, drill.completed_at_ms()), (DrillPhase::Finished, Some(1_798_835_930_080)));
    assert_eq!(drill.predicted.as_ref().and_then(|figures| figures.evacuation_ms), Some(500));
    assert_eq!((drill.measured.evacuation_ms, drill.returned_ms), (Some(710), Some(641)));
    assert_eq!((drill.requests, drill.regions["two/b"].sent), (125, 92));
    Ok(())
}
