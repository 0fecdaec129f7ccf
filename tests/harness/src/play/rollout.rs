//! Applies a configuration through a canary edge and records which proxies have it along the way. `summary` evaluates
//! the results.

use super::Player;
use crate::backend::ANCHOR;
use crate::clock::now_ns;
use crate::raw::{Lines, MarkKind, Named, ServerLine};
use crate::timeline::Icon;
use crate::{fleet_dir, programs};
use std::process::Stdio;
use std::time::Duration;

/// The new domain. A proxy that recognises it has the new configuration.
const NAME: &str = "pay.example";
/// Polling interval.
const LOOK: Duration = Duration::from_millis(100);
/// The canary has ten seconds to accept a configuration and is then watched for the settle time.
const PATIENCE_NS: u64 = 60_000_000_000;

impl Player<'_> {
    /// Applies the configuration with the operator CLI and polls until every proxy reflects the outcome.
    pub(super) async fn apply(&mut self, forgets: bool) -> anyhow::Result<()> {
        let mut fleet = self.cast.fleet.clone();
        fleet_dir::rename(&mut fleet, NAME, forgets);
        let dir = self.cast.paths.file("sent");
        fleet_dir::write(&dir, &fleet_dir::documents(&fleet, &self.cast.policy)?)?;
        let names = Lines::append(&self.cast.options.runs.join("names.jsonl"))?;
        let mut last = self.cast.server.rollout().await?.map(|row| (row.id, row.stage));
        let words = programs::apply(&self.cast.topology, &self.cast.secrets, &dir, "demo: a new name");
        let mut command = tokio::process::Command::new(self.cast.paths.program("tidegate")?);
        command.args(words).stdin(Stdio::null()).kill_on_drop(true);
        let kept = if forgets { "instead of" } else { "beside" };
        self.say(Icon::Act, &format!("tidegate config apply: {NAME} {kept} {}", self.cast.topology.host));
        self.changed_config = true;
        self.mark(MarkKind::Applied);
        let deadline = now_ns() + PATIENCE_NS;
        let mut applied = std::pin::pin!(command.output());
        let mut ticks = tokio::time::interval(LOOK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let ended = loop {
            tokio::select! {
                ended = &mut applied => break ended?,
                _ = ticks.tick() => {
                    self.look(&mut last, &names).await;
                }
            }
            anyhow::ensure!(now_ns() < deadline, "`tidegate config apply` timed out");
        };
        let said = String::from_utf8_lossy(&ended.stderr);
        let as_due = if forgets { said.contains("TG-2012") } else { ended.status.success() };
        anyhow::ensure!(as_due, "`tidegate config apply` exited with {}: {said}", ended.status);
        // The command returns once the server decides. The proxies follow shortly after.
        while self.look(&mut last, &names).await.iter().any(|knows| *knows != Some(!forgets)) {
            anyhow::ensure!(now_ns() < deadline, "not every proxy reflects the outcome of the rollout");
            ticks.tick().await;
        }
        if forgets {
            self.say(Icon::Held, "no proxy has it any more");
        } else {
            self.cast.await_edges().await?;
            self.say(Icon::Held, "every proxy has it, and all subscribers have acknowledged");
        }
        Ok(())
    }

    /// Records the rollout's stage if it changed, and returns whether each proxy recognises the new domain. `None`
    /// means no response.
    async fn look(&self, last: &mut Option<(u64, String)>, names: &Lines) -> Vec<Option<bool>> {
        if let Ok(Some(row)) = self.cast.server.rollout().await
            && last.as_ref().is_none_or(|(id, stage)| (*id, stage) != (row.id, &row.stage))
        {
            let (edge, stage) = (row.edge.clone(), row.stage.clone());
            self.cast.feed.write(&ServerLine::Rollout { t_ns: now_ns(), edge, stage });
            let why = if row.why.is_empty() { "all other proxies keep their configuration" } else { row.why.as_str() };
            self.say(Icon::Seen, &format!("{}, {}: {why}", row.edge, row.stage));
            *last = Some((row.id, row.stage));
        }
        let proxies = self.cast.proxies().into_iter().filter(|p| p.name != ANCHOR);
        let asked = proxies.map(|proxy| async move {
            // The request has no class, so a proxy that knows the domain rejects it without contacting a backend.
            let answer = self.http.get(format!("http://{}/", proxy.address)).header("host", NAME).send().await;
            let knows = answer.ok()?.status() != 404;
            names.write(&Named { t_ns: now_ns(), proxy: proxy.name, knows });
            Some(knows)
        });
        futures::future::join_all(asked).await
    }
}
