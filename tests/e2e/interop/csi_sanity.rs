//! `csi-sanity` finds no difference between the fake CSI driver and the same driver behind `csi-gate`.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tidegate_e2e::testbed::{LISTEN_IP, free};
use tidegate_e2e::{NO_KUBERNETES, program, skip, skip_unsupported};
use tidegate_harness::interop;
use tidegate_harness::kubernetes::{self, ControlPlane, Rates};
use tokio::process::Command;

/// The first process of new mount and PID namespaces, so its mounts and children end with it.
const SCRIPT: &str = r#"
set -eu
mount -t tmpfs none /run
"$STAGE" fake-csi /run/disks >driver.log &
"$GATE" proxy --listen /run/gate.sock --driver /run/csi-driver.sock --state-dir /run/state --cluster test --node node \
  --server "$SERVER" --kubelet-dir /run/kubelet &
until [ -S /run/gate.sock ] && [ -S /run/csi-driver.sock ]; do sleep 0.1; done
for socket in csi-driver gate; do
  "$SANITY" --csi.endpoint=/run/$socket.sock --csi.mountdir=/run/mount --csi.stagingdir=/run/staging --ginkgo.no-color
done
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn driver_passes_the_same_specs_behind_the_gate() -> Result<()> {
    let sanity = match interop::program("csi-sanity") {
        Ok(path) => path,
        Err(error) => return skip(&error.to_string()),
    };
    if !kubernetes::is_installed() {
        return skip(NO_KUBERNETES);
    } else if !nix::unistd::geteuid().is_root() {
        return skip_unsupported("mounting a volume needs root");
    }
    let dir = tempfile::tempdir()?;
    let control_plane = ControlPlane::start(dir.path(), Rates::Default).await?;
    let mut command = Command::new("unshare");
    command.args(["--mount", "--pid", "--kill-child", "--mount-proc", "bash", "-c", SCRIPT]).current_dir(dir.path());
    command.env("STAGE", program("tidegate-stage")?).env("GATE", program("csi-gate")?).env("SANITY", sanity);
    // No claim is managed, so the gate needs no server.
    command.env("SERVER", format!("http://{}", free(LISTEN_IP)?)).env("KUBECONFIG", control_plane.kubeconfig());
    let run = tokio::time::timeout(Duration::from_secs(300), command.kill_on_drop(true).output());
    let output = run.await.context("csi-sanity hangs")??;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));

    let results: Vec<&str> = printed.lines().filter(|line| line.starts_with("SUCCESS!")).collect();
    println!("without and with the gate: {results:?}");
    ensure!(results.len() == 2 && results[0] == results[1] && !results[0].contains("-- 0 Passed"), "{printed}");
    Ok(())
}
