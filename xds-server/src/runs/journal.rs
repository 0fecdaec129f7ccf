//! Chooses the grants to journal.
//!
//! A record and the journal can be in different stores, so no transaction covers both. Each leader therefore journals
//! the grants of all recent runs that it reads, whoever wrote them. A crash can repeat an entry.

use super::Snapshot;
use std::collections::BTreeSet;
use tidegate_controller::Model;
use tidegate_domain::Batch;
use tidegate_runs::{Cause, Choice, Run};
use tidegate_store::record::RunGrant;

/// A run is recent until this long after it has settled.
const RECENT_MS: i64 = 600_000;

/// Identifies a grant that the controller was sent. It loses events when its term ends or its queue overflows.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Sent {
    term: u64,
    dropped: u64,
    placement: String,
    run: String,
    attempt: u32,
    is_observed: bool,
}

#[derive(Debug, Default)]
pub(super) struct GrantJournal(BTreeSet<Sent>);

impl GrantJournal {
    /// Returns the grants that this leader has yet to journal, and counts them as sent.
    pub(super) fn take_new(&mut self, model: &Model, snapshot: &Snapshot) -> Vec<RunGrant> {
        let before = std::mem::take(&mut self.0);
        let mut new = Vec::new();
        for batch in &model.fleet.kubernetes.batches {
            let Some(state) = snapshot.get(batch.name.as_str()) else { continue };
            let is_recent = |run: &&Run| run.settled_ms().is_none_or(|at_ms| at_ms > state.facts.now_ms - RECENT_MS);
            for grant in state.record.runs.iter().filter(is_recent).flat_map(|run| grants(model, batch, run)) {
                let sent = Sent {
                    term: model.term,
                    dropped: model.journal_dropped,
                    placement: grant.placement.clone(),
                    run: grant.run.clone(),
                    attempt: grant.attempt,
                    is_observed: grant.is_observed,
                };
                if !before.contains(&sent) {
                    new.push(grant);
                }
                self.0.insert(sent);
            }
        }
        new
    }
}

fn grants(model: &Model, batch: &Batch, run: &Run) -> Vec<RunGrant> {
    let observed = |choice: &Choice| RunGrant {
        placement: batch.name.to_string(),
        run: run.name.clone(),
        classes: vec![model.fleet.class_name(batch.class)],
        cluster: choice.cluster.clone(),
        country: choice.country.clone(),
        why: choice.reason.to_string(),
        attempt: 1,
        at_ms: run.seen_ms,
        is_observed: true,
    };
    let mut all: Vec<RunGrant> = run.would_choose.iter().map(observed).collect();
    for (grant, attempt) in run.grants.iter().zip(1..) {
        let why = match &grant.cause {
            Cause::First => grant.choice.reason.to_string(),
            Cause::Found | Cause::Ungranted | Cause::Edited => grant.cause.to_string(),
            Cause::NeverStarted | Cause::Rerun | Cause::Attested(_) => {
                format!("{}; {}", grant.cause, grant.choice.reason)
            }
        };
        all.push(RunGrant { why, attempt, at_ms: grant.granted_ms, is_observed: false, ..observed(&grant.choice) });
    }
    all
}
