//! A StatefulSet with two replicas moves, moves back and fails over, with and without `csi-gate`.

use crate::timeline::Icon;
use crate::volumes::app::Client;
use crate::volumes::objects::{EVENT, text};
use crate::volumes::testbed::VolumeTestbed;
use crate::volumes::{TIMEOUT, samples};
use crate::wait::until;
use anyhow::{Context, Result};
use nix::sys::signal::Signal;

const CONCEPT_PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/concepts/volumes.md");

impl VolumeTestbed<'_> {
    pub(super) async fn round_trip_with_gate(&self, client: &Client) -> Result<()> {
        let preview = self.prepare_round_trip().await?;
        self.move_to(client, 1).await?;
        self.move_to(client, 0).await?;
        self.check_samples(&preview).await?;
        self.fail_over_automatically(client, 1).await
    }

    pub(super) async fn round_trip_without_gate(&mut self, client: &Client) -> Result<()> {
        let preview = self.prepare_round_trip().await?;
        let old = self.clusters[0].volumes().await?;
        self.begin_held_move(1).await?;
        self.scale_up_closed_source().await?;
        self.clusters[1].velero.resume_sync().await?;
        self.await_serving(1).await?;
        self.check_moved(client, &old, 1).await?;
        self.move_to(client, 0).await?;
        self.check_samples(&preview).await?;
        self.fail_over_by_attestation(client).await
    }

    /// Makes the last change to the samples, and returns the preview of the first move.
    async fn prepare_round_trip(&self) -> Result<String> {
        samples::change_unnoticeably(&self.clusters[0].volumes().await?[0])?;
        self.await_movable(1, true).await?;
        self.migrate(1, &["--dry-run"]).await
    }

    /// Checks that `preview` names exactly the kinds of files that were not preserved, and that the docs name them too.
    async fn check_samples(&self, preview: &str) -> Result<()> {
        let preview = preview.to_lowercase();
        let named: Vec<&str> = preview.lines().filter(|line| line.contains("not copied:")).collect();
        let docs = std::fs::read_to_string(CONCEPT_PAGE)?.to_lowercase();
        let findings = samples::examine(&self.clusters[0].volumes().await?[0]).await?;
        for finding in &findings {
            let kind = finding.kind;
            let is_named = named.iter().any(|line| line.contains(kind));
            if finding.is_preserved {
                self.check(&format!("`{kind}` was preserved, and the preview does not name it"), !is_named);
            } else {
                let claim = format!("`{kind}` was not preserved, and the preview and the docs name it");
                self.check(&claim, is_named && docs.contains(kind));
            }
        }
        let lost = findings.iter().filter(|finding| !finding.is_preserved).count();
        self.check("the preview names no other kind", named.len() == lost);
        Ok(())
    }

    /// Restores the source's replicas, as a GitOps tool would. The agent would undo that at once, so it is frozen
    /// meanwhile, and only the admission policy is left.
    async fn scale_up_closed_source(&self) -> Result<()> {
        let source = &self.clusters[0];
        let agent = [format!("agent {}", source.plan.name)];
        self.tidegate.signal(&agent, Signal::SIGSTOP);
        source.scale(self.setup.workload.replicas()).await?;
        self.timeline.log(Icon::Fault, "the source is scaled up after the final backup, while its agent is frozen");
        let refusal = until("the StatefulSet reports the policy's refusal", TIMEOUT, || async {
            let events = source.objects.list(EVENT, "").await?;
            let mut messages = events.iter().map(|event| text(event, "/message"));
            Ok(messages.find(|message| message.contains("has closed claim")).context("no such event")?.to_owned())
        })
        .await?;
        self.check(&format!("it gets no pod: {refusal}"), source.pods().await?.is_empty());
        self.tidegate.signal(&agent, Signal::SIGCONT);
        Ok(())
    }

    async fn fail_over_by_attestation(&mut self, client: &Client) -> Result<()> {
        let attested = ["--failover", "--fenced", "its node is off", "--wait"];
        let old = self.clusters[0].volumes().await?;
        self.check_error(self.migrate(1, &attested).await, &["reports ready pods"]);
        self.cut_off(0)?;
        self.await_blocked("--fenced").await?;
        self.check_error(self.migrate(1, &["--failover"]).await, &["--fenced"]);
        self.clusters[0].cluster.turn_off_real_node();
        self.timeline.log(Icon::Act, "an admin turns the holder's node off");
        self.migrate(1, &attested).await?;
        self.check_failed_over(&[client], &old, 1).await
    }
}
