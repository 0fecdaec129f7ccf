//! `replay`: reruns recorded decisions, and tells another release's decisions from altered ones.
//!
//! `replay all` counts identical decisions, those made by another release, and altered ones. A decision that differs is
//! altered if this version made it, or if the hash chain is broken.
//!
//! If the bytes differ, the recorded plan's edges and regions are checked against the permitted countries and the
//! policy of its time, and a violation gives exit code 1. The plan is read from the next decision's input. It cannot be
//! checked if it went only to a canary, if the next decision has other classes, regions or client groups, or if it is
//! an archive's last.

use crate::args::Output;
use crate::args::history::ArchiveArg;
use crate::client::Client;
use crate::explain::decision_id;
use crate::failure::Failure;
use crate::history::{archive_failure, audit_server, every_decision, open_archive};
use crate::ui::{out, short, show, state};
use serde::Serialize;
use std::fmt::Display;
use std::path::Path;
use tidegate_api::Replay;
use tidegate_controller::recorded_plan;
use tidegate_domain::CycleInput;
use tidegate_store::archive::Segment;
use tidegate_store::record::{self, Decision};

/// JSON output of `replay`.
#[derive(Debug, Serialize)]
struct Replayed {
    api_version: &'static str,
    replays: Vec<Replay>,
    /// Set if a replay differs and the journal's hash chain is broken.
    #[serde(skip_serializing_if = "Option::is_none")]
    chain_error: Option<String>,
    /// Set for `replay all`.
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<Summary>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Finding<'a> {
    Identical,
    /// It differs, and this other version of the planner made it.
    OtherRelease(&'a str),
    Altered,
}

impl<'a> Finding<'a> {
    /// Only the hash chain shows that the record of another release's decision is unchanged, so a broken chain leaves
    /// no excuse for a difference.
    fn of(replay: &'a Replay, is_chain_intact: bool) -> Self {
        match &replay.other_planner {
            _ if replay.same => Self::Identical,
            Some(version) if is_chain_intact => Self::OtherRelease(version),
            Some(_) | None => Self::Altered,
        }
    }
}

/// Numbers of decisions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
struct Summary {
    identical: usize,
    other_release: usize,
    altered: usize,
    /// Those that differ, and whose recorded plan broke the residency rules of its time.
    residency_violated: usize,
    /// Those that differ, and whose plan is not on record.
    residency_unchecked: usize,
}

impl Summary {
    fn of(replays: &[Replay], is_chain_intact: bool) -> Self {
        let mut summary = Self::default();
        for replay in replays {
            match Finding::of(replay, is_chain_intact) {
                Finding::Identical => summary.identical += 1,
                Finding::OtherRelease(_) => summary.other_release += 1,
                Finding::Altered => summary.altered += 1,
            }
            match &replay.residency_violations {
                Some(violations) => summary.residency_violated += usize::from(!violations.is_empty()),
                None => summary.residency_unchecked += usize::from(!replay.same),
            }
        }
        summary
    }

    fn has_failed(self) -> bool {
        self.altered > 0 || self.residency_violated > 0
    }

    fn print(self) {
        let Self { identical, other_release, altered, residency_violated, residency_unchecked } = self;
        let mark = state(if self.has_failed() { "failed" } else { "ok" });
        eprintln!("{mark} {identical} identical, {other_release} made by another release, {altered} altered");
        let differing = other_release + altered;
        if differing > 0 {
            let kept = differing.saturating_sub(residency_violated + residency_unchecked);
            eprintln!(
                "  of the plans that differ, {kept} kept the residency rules of their time, {residency_violated} broke \
                 them, and {residency_unchecked} could not be checked"
            );
        }
    }
}

fn print_replay(replay: &Replay, is_chain_intact: bool) {
    let id = replay.id;
    let output = format!("the replay produced {} bytes ({})", replay.bytes, short(&replay.got));
    match Finding::of(replay, is_chain_intact) {
        Finding::Identical => return out!("{} decision {id} replays identically: {output}", state("ok")),
        Finding::OtherRelease(version) => {
            let maker = format!("another release ({version})");
            out!("{} decision {id} differs, but was made by {maker}: {output}", state("warning"));
        }
        Finding::Altered => out!("{} decision {id} DIFFERS from the record (TG-3003): {output}", state("failed")),
    }
    match replay.residency_violations.as_deref() {
        None => out!("  its plan could not be checked against the residency rules of its time"),
        Some([]) => out!("  its plan kept the residency rules of its time"),
        Some(violations) => {
            for violation in violations {
                out!("{} decision {id} broke the residency rules of its time: {violation}", state("failed"));
            }
        }
    }
}

fn unreadable(error: impl Display) -> Failure {
    Failure::new(error.to_string(), "use the version that made the decision")
}

/// A decision whose replay differs. The next decision's input has its plan.
struct Unchecked {
    decision: Decision,
    input: CycleInput,
}

impl Unchecked {
    fn violations(&self, next: &Decision, segment: &Segment) -> Result<Option<Vec<String>>, Failure> {
        let next_input = record::read_input(next.input, |hash| segment.blob(hash)).map_err(unreadable)?;
        let plan = recorded_plan::from_next(&self.decision, &self.input, next, &next_input);
        Ok(plan.map(|plan| recorded_plan::residency_violations(&self.input, plan)))
    }
}

/// Replays the decision `wanted`, or all, with this program's planner. Reading a file verifies its part of the chain.
fn replay_archive(path: &Path, wanted: Option<u64>) -> Result<Vec<Replay>, Failure> {
    let (archive, chain) = open_archive(path)?;
    let mut replays: Vec<Replay> = Vec::new();
    let mut unchecked: Option<Unchecked> = None;
    for span in chain {
        let holds_wanted = wanted.is_none_or(|id| span.after.decision < id && id <= span.last.decision);
        if !holds_wanted && unchecked.is_none() {
            continue;
        }
        let segment = archive.read(span).map_err(|error| archive_failure(&error))?;
        let blob = |hash| segment.blob(hash);
        for decision in segment.decisions() {
            if let Some(previous) = unchecked.take()
                && let Some(replay) = replays.last_mut()
            {
                replay.residency_violations = previous.violations(decision, &segment)?;
            }
            if wanted.is_some_and(|id| id != decision.id) {
                continue;
            }
            let outcome = record::replay(decision, blob, tidegate_planner::VERSION, tidegate_planner::cycle)
                .map_err(unreadable)?;
            if !outcome.same {
                let input = record::read_input(decision.input, blob).map_err(unreadable)?;
                unchecked = Some(Unchecked { decision: decision.clone(), input });
            }
            replays.push(Replay {
                api_version: tidegate_api::VERSION.to_owned(),
                id: decision.id,
                same: outcome.same,
                other_planner: outcome.other_planner,
                expected: hex::encode(outcome.expected_hash),
                got: hex::encode(outcome.got_hash),
                bytes: record::encode_cycle_output(&outcome.output).len() as u64,
                residency_violations: None,
            });
        }
    }
    if let Some(id) = wanted
        && replays.is_empty()
    {
        return Err(Failure::usage(format!("the archive has no decision {id}"), "omit --archive to ask a server"));
    }
    Ok(replays)
}

async fn replay_on_server(client: &Client, wanted: Option<u64>) -> Result<Vec<Replay>, Failure> {
    let ids = match wanted {
        Some(id) => vec![id],
        None => every_decision(client, true).await?.iter().map(|d| d.line.id).collect(),
    };
    let mut replays = Vec::new();
    for id in ids {
        replays.push(client.post::<Replay>(&format!("/v1/decisions/{id}/replay"), &serde_json::json!({})).await?);
    }
    Ok(replays)
}

pub(crate) async fn replay(
    client: impl FnOnce() -> Result<Client, Failure>,
    out: Output,
    id: &str,
    source: &ArchiveArg,
) -> Result<u8, Failure> {
    let wanted = if id == "all" { None } else { Some(decision_id(id)?) };
    let mut chain_error = None;
    let replays = match &source.archive {
        Some(path) => replay_archive(path, wanted)?,
        None => {
            let client = client()?;
            let replays = replay_on_server(&client, wanted).await?;
            if replays.iter().any(|replay| !replay.same && replay.other_planner.is_some()) {
                chain_error = audit_server(&client).await?.chain_error;
            }
            replays
        }
    };
    let is_chain_intact = chain_error.is_none();
    let counts = Summary::of(&replays, is_chain_intact);
    let summary = wanted.is_none().then_some(counts);
    let replayed = Replayed { api_version: tidegate_api::VERSION, replays, chain_error, summary };
    show(out, &replayed, |replayed| {
        for replay in &replayed.replays {
            print_replay(replay, is_chain_intact);
        }
        if let Some(error) = &replayed.chain_error {
            eprintln!("{} TG-3004: the journal's hash chain is broken: {error}", state("failed"));
        }
        if let Some(summary) = replayed.summary {
            summary.print();
        }
    })?;
    Ok(u8::from(counts.has_failed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replay(same: bool, other_planner: Option<&str>, violations: Option<&[&str]>) -> Replay {
        Replay {
            api_version: String::new(),
            id: 1,
            same,
            other_planner: other_planner.map(str::to_owned),
            expected: String::new(),
            got: String::new(),
            bytes: 0,
            residency_violations: violations.map(|all| all.iter().map(|text| (*text).to_owned()).collect()),
        }
    }

    #[test]
    fn another_release_may_differ_only_while_the_chain_is_intact() {
        let replays =
            [replay(true, Some("old"), None), replay(false, Some("old"), Some(&[])), replay(false, Some("old"), None)];
        let intact = Summary::of(&replays, true);
        assert_eq!(intact, Summary { identical: 1, other_release: 2, residency_unchecked: 1, ..Summary::default() });
        assert!(!intact.has_failed());
        let broken = Summary::of(&replays, false);
        assert_eq!(broken, Summary { other_release: 0, altered: 2, ..intact });
        assert!(broken.has_failed());
    }

    #[test]
    fn difference_of_this_release_fails_and_so_does_an_old_violation() {
        assert!(Summary::of(&[replay(false, None, Some(&[]))], true).has_failed());
        assert!(Summary::of(&[replay(false, Some("old"), Some(&["routed to US"]))], true).has_failed());
    }
}
