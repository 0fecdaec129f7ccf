//! The signed reports that an auditor keeps, and the report of a drill in the store.

use super::server::Server;
use super::{Release, V0_3, V0_4, Workspace, json_output};
use anyhow::Result;
use serde_json::Value;
use std::process::Command;
use tidegate_api::{DrillPhase, Drills};
use tidegate_e2e::program;

/// The command that verifies the signature of the fixture `report`.
fn verify(release: Release, report: &str) -> Result<Command> {
    let mut tidegate = Command::new(program("tidegate")?);
    tidegate.args(["report", "verify"]).arg(release.fixture(report));
    tidegate.arg("--key").arg(release.fixture("reports/signer.pub"));
    Ok(tidegate)
}

#[test]
fn signed_residency_report_verifies_against_the_archive() -> Result<()> {
    for (release, fingerprint, sequence) in [
        (V0_3, "4f043f3f30e739f2fd1607e6619346fef072c52262d6ccbe8fddbadbff9c20a1", 32),
        (V0_4, "cb0cd1087f198ef2cf6fd34e1115dd53336f04272667e2419e2a5c5add841be5", 33),
    ] {
        let mut tidegate = verify(release, "reports/residency.html")?;
        tidegate.arg("--archive").arg(release.fixture("server/store-archive"));
        let verified: Value = json_output(&mut tidegate)?;
        assert_eq!(verified["key_fingerprint"], fingerprint);
        assert_eq!(verified["journal"]["sequence"], sequence);
        assert_eq!(verified["archive_checked"], true);
    }
    Ok(())
}

#[test]
fn signed_drill_report_verifies_and_names_its_journal_head() -> Result<()> {
    for (release, sequence, hash) in [
        (V0_3, 62, "ef46bfd5d03991ad6425ad54885864535372248c9507b31f978c9b3797d9378e"),
        (V0_4, 87, "35f064595b540e8b7ecd54d8d998037e76ba99682667f2034f3dd982110103e4"),
    ] {
        let verified: Value = json_output(&mut verify(release, "reports/drill.txt")?)?;
        assert_eq!(verified["journal"]["sequence"], sequence);
        assert_eq!(verified["journal"]["hash"], hash);
    }
    Ok(())
}

/// The figures of the drill in a release's run.
struct Measured {
    release: Release,
    completed_at_ms: i64,
    evacuation_ms: u64,
    returned_ms: u64,
    requests: u64,
    sent_to_two_b: u64,
}

const DRILLS: [Measured; 2] = [
    Measured {
        release: V0_3,
        completed_at_ms: 1_798_835_930_080,
        evacuation_ms: 710,
        returned_ms: 641,
        requests: 125,
        sent_to_two_b: 92,
    },
    Measured {
        release: V0_4,
        completed_at_ms: 1_799_463_444_626,
        evacuation_ms: 2_206,
        returned_ms: 713,
        requests: 253,
        sent_to_two_b: 209,
    },
];

#[tokio::test]
async fn stored_drill_keeps_its_prediction_and_measurements() -> Result<()> {
    for expected in DRILLS {
        let server = Server::on_embedded_store(Workspace::new(expected.release)?, "").await?;
        let Drills { drills, .. } = server.cli(&["drill", "list"])?;
        let [drill] = &drills[..] else { panic!("{drills:?}") };
        assert_eq!((drill.id, drill.location.as_str(), drill.reason.as_str()), (51, "one", "a rehearsal"));
        assert_eq!((drill.phase, drill.completed_at_ms()), (DrillPhase::Finished, Some(expected.completed_at_ms)));
        assert_eq!(drill.predicted.as_ref().and_then(|figures| figures.evacuation_ms), Some(500));
        assert_eq!(drill.measured.evacuation_ms, Some(expected.evacuation_ms));
        assert_eq!(drill.returned_ms, Some(expected.returned_ms));
        assert_eq!((drill.requests, drill.regions["two/b"].sent), (expected.requests, expected.sent_to_two_b));
    }
    Ok(())
}
