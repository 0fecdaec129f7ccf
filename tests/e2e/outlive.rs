//! With one server and one etcd member per provider, the leader's provider fails and then everything is upgraded. The
//! scenarios' invariants must hold, and their raw files must reproduce the summary.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;
use tidegate_e2e::parts::alone;
use tidegate_e2e::process::envoy;
use tidegate_e2e::{NO_ENVOY, left_out, played};

const LIMIT: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_control_plane_outlives_its_cloud_and_its_upgrade() -> Result<()> {
    if envoy().is_none() {
        return left_out(NO_ENVOY);
    }
    let _machine = alone().await;
    let dir = tempfile::tempdir()?;
    // Refusing connections works without root; dropping packets does not.
    let stories = ["--story", "server-in-dead-cloud", "--way", "refused", "--story", "rolling-upgrade"];
    let (said, _) = played::demo(&stories, dir.path(), LIMIT).await?;
    let again = played::verify(dir.path()).await?;
    ensure!(said == again, "the raw files give another summary:\n{said:#}\n{again:#}");
    let story = |name: &str| -> Result<&Value> {
        let found = said["stories"].as_array().and_then(|all| all.iter().find(|s| s["name"] == name));
        let story = found.with_context(|| format!("{name} did not run: {said:#}"))?;
        ensure!(story["broken"] == json!([]) && story["skipped"].is_null(), "{story:#}");
        Ok(story)
    };
    let dead = story("server-in-dead-cloud")?;
    let ms = |value: &Value| value.as_i64().with_context(|| format!("no time in {dead:#}"));
    let (takeover, acked) = (ms(&dead["servers"]["takeover_ms"])?, ms(&dead["fault_to_all_acked_ms"])?);
    eprintln!("another server took over after {takeover} ms, all had acknowledged after {acked} ms");
    ensure!(dead["servers"]["store_leader_died"] == true && acked <= 8_000, "{dead:#}");
    let renewed = story("rolling-upgrade")?;
    ensure!(renewed["requests"].as_u64() > Some(0), "{renewed:#}");
    ensure!(renewed["failed_get"] == 0 && renewed["servers"]["changed_resources"] == 0, "{renewed:#}");
    Ok(())
}
