//! Waits for the connect timeout that the servers derive from the probers' round trips.

use super::TestDeployment;
use crate::envoy::BASELINE_CONNECT_TIMEOUT;
use crate::timeline::Timeline;
use crate::wait::until_every;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::net::SocketAddr;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(250);

impl TestDeployment {
    /// Waits until Envoy has the same connect timeout as the baseline. A fault just after the start would freeze the
    /// default for unmeasured distances. If the servers derive a longer timeout, the run goes on and measures that.
    pub(super) async fn await_derived_connect_timeout(&self, timeline: &Timeline) -> Result<()> {
        let Some(envoy) = self.proxies().into_iter().find(|proxy| proxy.name == "envoy") else { return Ok(()) };
        let http = crate::http_client(Duration::from_secs(2))?;
        let service = self.fleet.services[0].name.as_str();
        let check = || check_connect_timeout(&http, envoy.admin, service);
        if let Err(error) = until_every(PAUSE, "the derived connect timeout", LIMIT, check).await {
            timeline.always(&format!("Envoy's connect timeout differs from the baseline's: {error:#}"));
        }
        Ok(())
    }
}

/// Fails unless every cluster of `service` in the Envoy at `admin` has the baseline's connect timeout.
async fn check_connect_timeout(http: &reqwest::Client, admin: SocketAddr, service: &str) -> Result<()> {
    let url = format!("http://{admin}/config_dump?resource=dynamic_active_clusters");
    let dump: Value = http.get(url).send().await?.json().await?;
    let wanted = format!("{:.3}s", BASELINE_CONNECT_TIMEOUT.0 as f64 / 1e3);
    let prefix = format!("{service}/");
    for config in dump["configs"].as_array().context("Envoy has no clusters")? {
        let name = config["cluster"]["name"].as_str().unwrap_or_default();
        let timeout = config["cluster"]["connect_timeout"].as_str().unwrap_or_default();
        ensure!(!name.starts_with(&prefix) || timeout == wanted, "{name} has {timeout}");
    }
    Ok(())
}
