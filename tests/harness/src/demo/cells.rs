//! Runs the scenarios with a control plane per provider.

use crate::cells::{CellScenario, FOLDERS, STRETCHED_FOLDER};
use crate::deployment::{DeploymentOptions, TestDeployment};
use crate::runner::ScenarioRunner;
use crate::scenarios::{DemoScenario, Step};
use crate::timeline::Timeline;
use crate::topology::ControlPlane;
use anyhow::Result;

/// Runs `wanted`. Those with the same folder share a deployment.
pub(super) async fn run(wanted: &[CellScenario], options: &DeploymentOptions, timeline: &Timeline) -> Result<()> {
    for folder in FOLDERS {
        let own = wanted.iter().filter(|scenario| scenario.folder() == folder);
        let own: Vec<_> = own.map(|s| DemoScenario::new(s.name(), s.headline(), vec![Step::Cells(*s)])).collect();
        if own.is_empty() {
            continue;
        }
        timeline.title("Tidegate", "Three simulated clouds, each with its own server, probers, proxies and users.");
        let servers = ControlPlane::Cells { is_stretched: folder == STRETCHED_FOLDER, round_trip_ms: 0 };
        let options = DeploymentOptions { runs: options.runs.join(folder), servers, links: None, ..options.clone() };
        let deployment = TestDeployment::open_cells(options, timeline).await?;
        let mut runner = ScenarioRunner::run_all(deployment, &own, timeline).await?;
        runner.replay_all().await;
        runner.close().await;
    }
    Ok(())
}
