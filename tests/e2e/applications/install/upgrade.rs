//! Upgrades the systemd installation that the last release generates, by restarting its units with the new programs.

use super::{TIMEOUT, ThreeMachines, install_three_servers, logs, until_served_by};
use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tidegate_api::Status;
use tidegate_e2e::process::released_program;
use tidegate_e2e::testbed::client;
use tidegate_e2e::{Load, Process, program, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release: run `cargo xtask bench upgrade`"]
async fn generated_units_are_upgraded_without_failed_requests() -> Result<()> {
    let mut installation = install_three_servers(released_program).await?;
    upgrade(&mut installation).await.with_context(|| logs(&installation.machines))?;
    println!("the upgrade completed");
    Ok(())
}

async fn upgrade(installation: &mut ThreeMachines) -> Result<()> {
    let ThreeMachines { machines, edge, user, .. } = installation;
    std::fs::remove_file(user.path("bin/tidegate"))?;
    // There is only one proxy, so the load starts after its restart.
    for name in ["edge-proxy", "health-prober"] {
        for machine in machines.iter_mut() {
            restart(machine, name).await?;
        }
    }
    until_served_by(*edge, "backend 1").await?;
    let load = Load::repeat(client()?.get(format!("http://{edge}/")), Duration::from_millis(25));

    for machine in machines.iter_mut() {
        let server = restart(machine, "xds-server").await?.context("the machine has no server")?;
        let api = server.spec.args.iter().skip_while(|arg| *arg != "--api").nth(1).context("no --api")?;
        let command = format!("tidegate status --output json --context shop --server https://{api}");
        until("the new server serves the plan", TIMEOUT, || async {
            let status: Status = serde_json::from_str(&user.run(&command).await?)?;
            ensure!(status.server_version == env!("CARGO_PKG_VERSION") && status.generation > 0, "{status:?}");
            Ok(())
        })
        .await?;
    }
    user.run("tidegate check --wait 100s").await?;
    let status: Status = serde_json::from_str(&user.run("tidegate status --output json").await?)?;
    ensure!(status.other_versions.is_empty(), "{status:?}");
    user.run("tidegate automation pause --reason test").await?;
    user.run("tidegate store verify \"$(ls machines/*/tidegate/store-backups/layout-1.backup | head -n 1)\"").await?;
    load.expect_no_failure().await
}

/// Restarts the unit that runs the program `name` with this build's, if the machine has one.
async fn restart<'a>(machine: &'a mut [Process], name: &str) -> Result<Option<&'a Process>> {
    let Some(process) = machine.iter_mut().find(|process| process.spec.program.ends_with(name)) else {
        return Ok(None);
    };
    process.stop(TIMEOUT).await;
    *process = Process::start_with(&program(name)?, &process.spec.args, &process.spec.env, &process.spec.log)?;
    Ok(Some(process))
}
