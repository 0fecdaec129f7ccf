//! With one server and one etcd member per provider, the leader's provider fails and then everything is upgraded. The
//! scenarios' invariants must hold, and their raw files must reproduce the summary. `cargo xtask bench outlive` checks
//! how fast.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;
use tidegate_e2e::extras::exclusive_host;
use tidegate_e2e::process::envoy;
use tidegate_e2e::{NO_ENVOY, scenarios, skip};

const LIMIT: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_plane_survives_provider_outage_and_upgrade() -> Result<()> {
    if envoy().is_none() {
        return skip(NO_ENVOY);
    }
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    // Refusing connections works without root; dropping packets does not.
    let args = ["--scenario", "server-in-dead-cloud", "--failure-mode", "refused", "--scenario", "rolling-upgrade"];
    let Some(summary) = scenarios::demo(&args, dir.path(), LIMIT).await? else { return Ok(()) };
    let again = scenarios::verify(dir.path()).await?;
    ensure!(summary == again, "the raw files give a different summary:\n{summary:#}\n{again:#}");
    let scenario = |name: &str| -> Result<&Value> {
        let found = summary["stories"].as_array().and_then(|all| all.iter().find(|s| s["name"] == name));
        let scenario = found.with_context(|| format!("{name} did not run: {summary:#}"))?;
        ensure!(scenario["broken"] == json!([]) && scenario["skipped"].is_null(), "{scenario:#}");
        Ok(scenario)
    };
    let dead = scenario("server-in-dead-cloud")?;
    let ms = |value: &Value| value.as_i64().with_context(|| format!("no time in {dead:#}"));
    let (takeover, acked) = (ms(&dead["servers"]["takeover_ms"])?, ms(&dead["fault_to_all_acked_ms"])?);
    eprintln!("another server took over after {takeover} ms, all had acknowledged after {acked} ms");
    ensure!(dead["servers"]["store_leader_died"] == true, "{dead:#}");
    let upgraded = scenario("rolling-upgrade")?;
    ensure!(upgraded["requests"].as_u64() > Some(0), "{upgraded:#}");
    ensure!(upgraded["failed_get"] == 0 && upgraded["servers"]["changed_resources"] == 0, "{upgraded:#}");
    Ok(())
}
