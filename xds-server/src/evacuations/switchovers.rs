//! Moves the primaries out of a drained location. Each move is an operator's switchover, with all its checks.

use super::Evacuations;
use super::drains::covered_regions;
use super::holder::{Holder, Sighting};
use crate::drills::{DrillDatabases, Switchover, describe_refusal};
use crate::runtime::{clock, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::Model;
use tidegate_domain::{Drain, Millis, Mono};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a refusal, which interrupts nothing.
const AFTER_REFUSAL: Millis = Millis(1_000);
/// The pause after a switchover has begun. If its target fails to take over, each further attempt pauses writes again.
const AFTER_ATTEMPT: Millis = Millis(60_000);

#[derive(Debug, Clone)]
pub(super) struct DueSwitchover {
    /// Without its target.
    request: Switchover,
    /// The member that was the primary in that round.
    from: String,
    /// The members that no drain covers, most preferred first.
    targets: Vec<String>,
}

pub(super) fn is_primary(holder: &Holder) -> bool {
    matches!(&holder.sighting, Sighting::Member { sighting, .. } if sighting.is_primary)
}

impl DueSwitchover {
    /// The switchover away from the holder `primary`.
    pub(super) fn of(primary: &str, model: &Model, drain: &Drain, holders: &[Holder]) -> Option<Self> {
        let fleet = &model.fleet;
        let from = holders.iter().find(|holder| holder.identity.id == primary)?.identity.member.as_ref()?;
        let database = &from.database;
        let of_all_services = model.intents.drains.iter().filter(|drain| drain.service.is_none());
        let drained: BTreeSet<String> = of_all_services.flat_map(|drain| covered_regions(fleet, drain)).collect();
        let is_candidate = |holder: &&Holder| {
            matches!(holder.sighting, Sighting::Member { is_configured: true, .. })
                && holder.identity.region.as_ref().is_some_and(|region| !drained.contains(region))
        };
        let members = holders.iter().filter(is_candidate).filter_map(|holder| holder.identity.member.as_ref());
        let targets = members.filter(|member| member.database == *database).map(|member| member.name.clone()).collect();
        let request = Switchover {
            database: database.clone(),
            by: drain.by.0.clone(),
            reason: format!("drain #{} of {}", drain.id, drain.scope.name(fleet)),
            ..Switchover::default()
        };
        Some(Self { request, from: from.name.clone(), targets })
    }

    /// Begins the switchover to the first target that can take over, or returns why none can.
    async fn begin(&self, databases: &dyn DrillDatabases) -> Result<(), String> {
        let mut refusals = Vec::new();
        for target in &self.targets {
            // A failover or an operator may have moved the primary since the round.
            let all = databases.status().map_err(|error| describe_refusal(&error))?.databases;
            let line = all.iter().find(|line| line.name == self.request.database);
            if line.is_none_or(|line| line.primary.as_ref() != Some(&self.from)) {
                return Err("the primary is changing".to_owned());
            }
            match databases.switch_over(Switchover { to: target.clone(), ..self.request.clone() }).await {
                Ok(_) => return Ok(()),
                Err(error) => refusals.push(describe_refusal(&error)),
            }
        }
        refusals.dedup();
        Err(if refusals.is_empty() { "every other member is drained too".to_owned() } else { refusals.join("; ") })
    }
}

impl Evacuations {
    /// Never returns. A checkpoint can take long, so this is no part of a round.
    pub(crate) async fn move_primaries(self: Arc<Self>, databases: Arc<dyn DrillDatabases>) {
        // By the reason, which names the drain, and the database.
        let mut next_attempts: BTreeMap<(String, String), Mono> = BTreeMap::new();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let due = self.inventory.borrow().as_ref().map(|last| last.due_switchovers.clone()).unwrap_or_default();
            lock(&self.refusals).retain(|database, _| due.iter().any(|next| next.request.database == *database));
            next_attempts.retain(|_, at| clock::mono() < *at);
            let key = |next: &DueSwitchover| (next.request.reason.clone(), next.request.database.clone());
            // One at a time, because the next round may no longer want the others.
            let Some(next) = due.iter().find(|next| !next_attempts.contains_key(&key(next))) else { continue };
            let database = &next.request.database;
            let outcome = next.begin(&*databases).await;
            let pause = if outcome.is_ok() { AFTER_ATTEMPT } else { AFTER_REFUSAL };
            // Several drains may cover the same primary.
            for same in due.iter().filter(|other| other.request.database == *database) {
                next_attempts.insert(key(same), clock::mono() + pause);
            }
            let mut refusals = lock(&self.refusals);
            match outcome {
                Ok(()) => drop(refusals.remove(database)),
                Err(why) => drop(refusals.insert(database.clone(), why)),
            }
        }
    }
}
