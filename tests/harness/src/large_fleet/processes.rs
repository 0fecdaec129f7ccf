//! The command lines of a large fleet's probers and proxies.

use super::layout::{GROUP, LISTENER, Layout, Prober};
use crate::paths::Paths;
use crate::process::{ProcessSpec, output};
use crate::programs::Secrets;
use anyhow::{Context, Result};
use serde_json::json;
use std::net::SocketAddr;

/// The ends of the names of Envoy's statistics.
pub(super) const ASSIGNMENTS_APPLIED: &str = "/all.update_success";
pub(super) const XDS_BYTES: &str = "tidegate_ads.upstream_cx_rx_bytes_total";

/// A prober that fetches its targets from `server`.
pub(super) fn prober(paths: &Paths, secrets: &Secrets, prober: &Prober, server: SocketAddr) -> Result<ProcessSpec> {
    let args = vec![
        format!("--name={}", prober.name),
        format!("--gossip={}", prober.gossip),
        format!("--metrics={}", prober.metrics),
        format!("--keyring={}", secrets.keyring.display()),
        format!("--state-dir={}", paths.file(&prober.name).display()),
        format!("--server=http://{server}"),
        "--insecure-plaintext".to_owned(),
    ];
    Ok(paths.process(&prober.name, "", paths.program("health-prober")?, args).without_colour())
}

pub(super) fn edge(paths: &Paths, layout: &Layout) -> Result<ProcessSpec> {
    let edge = layout.edge;
    let args = vec![
        format!("--node={}", edge.name),
        format!("--group={GROUP}"),
        format!("--admin={}", edge.admin),
        format!("--listen-override={LISTENER}={}", edge.listener),
        format!("--state-dir={}", paths.file(edge.name).display()),
        format!("--server=http://{}", layout.server.ads),
        "--insecure-plaintext".to_owned(),
    ];
    Ok(paths.process(edge.name, "", paths.program("edge-proxy")?, args).without_colour())
}

/// An Envoy with one worker and the bootstrap that `tidegate` generates.
pub(super) async fn envoy(paths: &Paths, layout: &Layout) -> Result<ProcessSpec> {
    let program = crate::envoy::find().context("Envoy not found: run `cargo xtask setup` or set TIDEGATE_ENVOY")?;
    let envoy = layout.envoy;
    let mut generate = tokio::process::Command::new(paths.program("tidegate")?);
    generate.args(["bootstrap", "envoy", "--node", envoy.name, "--group", GROUP, "--insecure-plaintext"]);
    generate.arg(format!("--admin={}", envoy.admin)).arg(format!("--xds={}", layout.server.ads));
    let bootstrap = paths.file("envoy.yaml");
    std::fs::write(&bootstrap, output(&mut generate).await?)?;
    // Envoy would keep about a hundred statistics for each cluster, and flush them on the thread that applies xDS.
    // Those of its managers stay, because Envoy reads some of them itself.
    let kept = json!({"inclusion_list": {"patterns": [
        {"suffix": "membership_total"},
        {"suffix": ASSIGNMENTS_APPLIED},
        {"suffix": XDS_BYTES},
        {"prefix": "cluster_manager."},
        {"prefix": "listener_manager."},
        {"prefix": "server."},
    ]}});
    let mut args = crate::envoy::arguments(&bootstrap, 1, 1);
    args.push("--config-yaml".to_owned());
    args.push(json!({"stats_config": {"stats_matcher": kept}}).to_string());
    Ok(paths.process(envoy.name, "", program, args))
}
