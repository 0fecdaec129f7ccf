//! Applies a configuration through a canary edge and records which proxies have it along the way. `summary` evaluates
//! the results.

use super::ScenarioRunner;
use crate::backend::BASELINE_PROXY;
use crate::clock::now_ns;
use crate::raw::{DomainCheck, LineWriter, MarkKind, ServerLine};
use crate::timeline::Icon;
use crate::{fleet_dir, programs};
use std::process::Stdio;
use std::time::Duration;

/// The new domain. A proxy that recognises it has the new configuration.
const NEW_DOMAIN: &str = "pay.example";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The canary has ten seconds to accept a configuration and is then watched for the settle time.
const TIMEOUT_NS: u64 = 60_000_000_000;

impl ScenarioRunner<'_> {
    /// Applies the configuration with the operator CLI and polls until every proxy reflects the outcome.
    pub(super) async fn apply(&mut self, replace: bool) -> anyhow::Result<()> {
        let mut fleet = self.deployment.fleet.clone();
        fleet_dir::add_domain(&mut fleet, NEW_DOMAIN, replace);
        let dir = self.deployment.paths.file("sent");
        fleet_dir::write(&dir, &fleet_dir::documents(&fleet, &self.deployment.policy)?)?;
        let names = LineWriter::append(&self.deployment.options.runs.join("names.jsonl"))?;
        let mut last = self.deployment.server.rollout().await?.map(|row| (row.id, row.stage));
        let argv = programs::apply(&self.deployment.topology, &self.deployment.secrets, &dir, "demo: a new name");
        let mut command = tokio::process::Command::new(self.deployment.paths.program("tidegate")?);
        command.args(argv).stdin(Stdio::null()).kill_on_drop(true);
        let relation = if replace { "instead of" } else { "in addition to" };
        let old_domain = &self.deployment.topology.host;
        self.log(Icon::Act, &format!("tidegate config apply: serve {NEW_DOMAIN} {relation} {old_domain}"));
        self.changed_config = true;
        self.mark(MarkKind::Applied);
        let deadline = now_ns() + TIMEOUT_NS;
        let mut applied = std::pin::pin!(command.output());
        let mut ticks = crate::clock::ticks(POLL_INTERVAL);
        let ended = loop {
            tokio::select! {
                ended = &mut applied => break ended?,
                _ = ticks.tick() => {
                    self.poll_rollout(&mut last, &names).await;
                }
            }
            anyhow::ensure!(now_ns() < deadline, "`config apply` timed out");
        };
        let stderr = String::from_utf8_lossy(&ended.stderr);
        let as_expected = if replace { stderr.contains("TG-2012") } else { ended.status.success() };
        anyhow::ensure!(as_expected, "`config apply` exited with {}: {stderr}", ended.status);
        // The command returns once the server decides. The proxies follow shortly after.
        while self.poll_rollout(&mut last, &names).await.iter().any(|recognised| *recognised != Some(!replace)) {
            anyhow::ensure!(now_ns() < deadline, "not every proxy reflects the outcome of the rollout");
            ticks.tick().await;
        }
        if replace {
            self.log(Icon::Passed, "no proxy has the bad configuration any more");
        } else {
            self.deployment.await_edges().await?;
            self.log(Icon::Passed, "every proxy has the new configuration, and all subscribers have acknowledged it");
        }
        Ok(())
    }

    /// Records the rollout's stage if it changed, and returns whether each proxy recognises the new domain. `None`
    /// means no response.
    async fn poll_rollout(&self, last: &mut Option<(u64, String)>, names: &LineWriter) -> Vec<Option<bool>> {
        if let Ok(Some(row)) = self.deployment.server.rollout().await
            && last.as_ref().is_none_or(|(id, stage)| (*id, stage) != (row.id, &row.stage))
        {
            let (edge, stage) = (row.edge.clone(), row.stage.clone());
            self.deployment.event_log.write(&ServerLine::Rollout { t_ns: now_ns(), edge, stage });
            let why = if row.why.is_empty() { "all other proxies keep their configuration" } else { row.why.as_str() };
            self.log(Icon::Seen, &format!("the rollout on canary {} is at stage `{}`: {why}", row.edge, row.stage));
            *last = Some((row.id, row.stage));
        }
        let proxies = self.deployment.proxies().into_iter().filter(|p| p.name != BASELINE_PROXY);
        let probes = proxies.map(|proxy| async move {
            // The request has no class, so a proxy that knows the domain rejects it without contacting a backend.
            let response = self.http.get(format!("http://{}/", proxy.address)).header("host", NEW_DOMAIN).send().await;
            let recognised = response.ok()?.status() != 404;
            names.write(&DomainCheck { t_ns: now_ns(), proxy: proxy.name, recognised });
            Some(recognised)
        });
        futures::future::join_all(probes).await
    }
}
