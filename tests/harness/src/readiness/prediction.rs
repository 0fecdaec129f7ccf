//! Reads what `status` predicts for a loss, with the items behind it.

use super::LOST;
use super::config::FleetKind;
use super::fleet::{POLL_INTERVAL, ReadinessFleet};
use crate::server_api::ApiClient;
use crate::wait::until_every;
use anyhow::{Result, anyhow, ensure};
use std::fmt;
use std::time::Duration;
use tidegate_api::{ItemKind, ItemState, Protection, Readiness, ReadinessItem, Status};

#[derive(Debug, Clone)]
pub(super) struct Prediction {
    pub location: String,
    pub protection: Protection,
    /// Empty if the server did not list them.
    items: Vec<ReadinessItem>,
    /// The lines of `status` about losses that are not protected.
    status_lines: Vec<String>,
}

impl Prediction {
    /// The prediction for `location` in a status that `server` gave.
    pub(super) async fn of(server: &ApiClient, status: &Status, location: &str) -> Self {
        let summary = status.losses.iter().find(|loss| loss.location == location);
        let readiness: Readiness = server.get("/v1/readiness?local=true").await.unwrap_or_default();
        let loss = readiness.losses.into_iter().find(|loss| loss.location == location);
        Self {
            location: location.to_owned(),
            protection: summary.map_or(Protection::Unverified, |loss| loss.protection),
            items: loss.map(|loss| loss.items).unwrap_or_default(),
            status_lines: [&status.unprotected[..], &status.unverified[..]].concat(),
        }
    }

    /// Whether it is at least as bad as `protection`, because of an item of one of `kinds`.
    pub(super) fn shows(&self, protection: Protection, kinds: &[ItemKind]) -> bool {
        let blamed: Vec<ReadinessItem> = self.items.iter().filter(|item| kinds.contains(&item.kind)).cloned().collect();
        self.protection >= protection && !blamed.is_empty() && Protection::of(&blamed) >= protection
    }

    fn has_verified_backup(&self) -> bool {
        let is_verified = |item: &ReadinessItem| matches!(item.state, ItemState::Verified { .. });
        self.items.iter().any(|item| item.kind == ItemKind::Backup && is_verified(item))
    }
}

impl fmt::Display for Prediction {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "the loss of {} is {}", self.location, self.protection.name())?;
        for item in &self.items {
            let state = match &item.state {
                ItemState::Verified { evidence, age_ms } => format!("verified {age_ms} ms ago: {evidence}"),
                ItemState::Unverified { reason } => format!("UNVERIFIED: {reason}"),
                ItemState::Failed { problem, fix } => format!("FAILED: {problem}. Fix: {fix}"),
            };
            writeln!(out, "  {} `{}` {state}", item.kind.name(), item.subject)?;
        }
        if self.items.is_empty() {
            writeln!(out, "  the server lists no items; its status says {:?}", self.status_lines)?;
        }
        Ok(())
    }
}

impl ReadinessFleet {
    /// The leader's prediction for the lost cloud. Without a leader, that of another server.
    pub(super) async fn prediction(&self) -> Result<Prediction> {
        let mut found = Err(anyhow!("no server answers"));
        for index in 0..self.deployment.topology.servers.len() {
            let server = self.deployment.server.at(index);
            let Ok(status) = server.status().await else { continue };
            found = Ok(Prediction::of(&server, &status, LOST).await);
            if status.leader.is_none_or(|leader| leader.here) {
                break;
            }
        }
        found
    }

    /// Waits until the prediction satisfies `holds`. The error has the last prediction's items.
    pub(super) async fn await_prediction(
        &self,
        what: &str,
        limit: Duration,
        holds: impl Fn(&Prediction) -> bool,
    ) -> Result<Prediction> {
        until_every(POLL_INTERVAL, what, limit, || async {
            let prediction = self.prediction().await?;
            ensure!(holds(&prediction), "{prediction}");
            Ok(prediction)
        })
        .await
    }

    /// Waits until every item is verified that can be. A workload with volumes has no standby pod, so nothing proves
    /// that its pod would start.
    pub(super) async fn await_protected(&self, limit: Duration) -> Result<()> {
        let is_protected = |prediction: &Prediction| match self.kind {
            FleetKind::Volumes => prediction.protection != Protection::Unprotected && prediction.has_verified_backup(),
            _ => prediction.protection == Protection::Protected,
        };
        self.await_prediction("the healthy fleet is protected", limit, is_protected).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_item_of_another_kind_does_not_count_as_noticing_a_fault() {
        let items = vec![
            ReadinessItem::failed(ItemKind::Probers, "quorum", "two are silent", "restart them"),
            ReadinessItem::unverified(ItemKind::Store, "etcd quorum", "a member is silent"),
        ];
        let protection = Protection::of(&items);
        let prediction = Prediction { location: LOST.to_owned(), protection, items, status_lines: Vec::new() };
        assert!(prediction.shows(Protection::Unprotected, &[ItemKind::Probers]));
        assert!(prediction.shows(Protection::Unverified, &[ItemKind::Store]));
        assert!(!prediction.shows(Protection::Unprotected, &[ItemKind::Store]));
        assert!(!prediction.shows(Protection::Unverified, &[ItemKind::Pods]));
        let unexplained = Prediction { items: Vec::new(), ..prediction };
        assert!(!unexplained.shows(Protection::Unverified, &[ItemKind::Store]));
    }
}
