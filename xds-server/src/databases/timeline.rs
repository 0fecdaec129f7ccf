//! Selects the journal entries that describe a failover: its steps and the related traffic moves. Keeps no state,
//! because the journal is the only history across servers.
//!
//! The timeline is built from the server's last 4,096 events.

use std::collections::BTreeSet;
use tidegate_api::EventLine;
use tidegate_config::Database;
use tidegate_store::record::journal_text::{self, FailoverStep, FindingTopic};

/// Maximum distance in milliseconds between the start of a failover and a related verdict or traffic move.
const NEAR_MS: u64 = 30_000;

/// The latest failover of `database` in `events`, oldest entry first; empty if there is none.
pub(crate) fn timeline(database: &Database, events: &[EventLine]) -> Vec<EventLine> {
    let steps = steps(database, events);
    let Some(first) = steps.first() else { return Vec::new() };
    let near: Vec<&EventLine> = events.iter().filter(|event| event.at_ms.abs_diff(first.at_ms) <= NEAR_MS).collect();
    let verdicts: Vec<&EventLine> = near.iter().copied().filter(|event| is_down_verdict(database, event)).collect();
    let mut decisions: BTreeSet<u64> = verdicts.iter().filter_map(|event| event.decision).collect();
    if !verdicts.is_empty() {
        // Endpoints may fail and lose traffic one cycle before their location is declared down.
        let safety_moves =
            near.iter().filter(|event| event.kind == "decision" && journal_text::is_safety_decision(&event.text));
        decisions.extend(safety_moves.filter_map(|event| event.decision));
    }
    let traffic = near.into_iter().filter(|event| {
        matches!(event.kind.as_str(), "decision" | "acked" | "nacked")
            && event.decision.is_some_and(|id| decisions.contains(&id))
    });
    let chosen: Vec<&EventLine> = traffic.chain(verdicts).chain(steps.iter().copied()).collect();
    events.iter().filter(|event| chosen.contains(event)).cloned().collect()
}

/// Whether `event` declares the region or the provider of a member down.
fn is_down_verdict(database: &Database, event: &EventLine) -> bool {
    if event.kind != "verdict" || !journal_text::declares_down(&event.text) {
        return false;
    }
    let mut regions = database.members.iter().filter_map(|member| Some(member.region.as_ref()?.to_string()));
    regions.any(|region| region == event.about || region.split('/').next() == Some(event.about.as_str()))
}

fn failover_step(event: &EventLine) -> Option<FailoverStep> {
    FailoverStep::parse(&event.about, &event.text)
}

/// The events of the latest failover. It starts with the command or fence that stopped writes, and ends when the
/// database is STEADY again. Retrying with another candidate is part of the same failover.
fn steps<'a>(database: &Database, events: &'a [EventLine]) -> Vec<&'a EventLine> {
    let topic = FindingTopic::Database(database.name.as_str());
    let is_command = |e: &EventLine| e.kind == "promotion" && e.about == database.name.as_str();
    let all: Vec<&EventLine> =
        events.iter().filter(|e| FindingTopic::parse(&e.about) == Some(topic) || is_command(e)).collect();
    let Some(fenced) = all.iter().rposition(|e| failover_step(e) == Some(FailoverStep::Fencing)) else {
        return Vec::new();
    };
    // Around the last fence, the failover reaches back as far as writes were stopped, and on to the next STEADY.
    let stops_writes = |e: &EventLine| {
        let requested = is_command(e) && e.at_ms.abs_diff(all[fenced].at_ms) <= NEAR_MS;
        requested || failover_step(e).is_some_and(|step| step != FailoverStep::Steady)
    };
    let last_serving = all[..fenced].iter().rposition(|e| !stops_writes(e));
    let begin = last_serving.map_or(0, |index| index + 1);
    let steps_to_steady = all[fenced..].iter().position(|e| failover_step(e) == Some(FailoverStep::Steady));
    let end = steps_to_steady.map_or(all.len(), |steps| fenced + steps + 1);
    all[begin..end].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::databases::routes::tests::database;

    #[test]
    fn timeline_has_only_latest_failover_and_related_traffic() {
        let step =
            |wanted, second, phase| (wanted, second, "finding", "database payroll", None, format!("is {phase} (…)"));
        let down = |wanted, second, location, id| {
            (wanted, second, "verdict", location, Some(id), "went from healthy to down (…)".into())
        };
        let decided = |wanted, second, kind, id| (wanted, second, kind, "generation 9", Some(id), String::new());
        let scenario = [
            down(false, 0, "aws", 1),
            step(false, 1, "fencing"),
            step(false, 9, "steady"),
            step(true, 100, "fencing"),
            down(true, 101, "aws", 2),
            decided(true, 101, "decision", 2),
            decided(true, 101, "acked", 2),
            down(false, 102, "oracle", 3),
            decided(false, 102, "decision", 3),
            step(true, 105, "promoting"),
            step(true, 135, "fencing"),
            step(true, 141, "routed"),
            step(true, 142, "steady"),
            step(false, 150, "rebuilding"),
        ];
        let mut events = Vec::new();
        let mut expected = Vec::new();
        for (sequence, (wanted, second, kind, about, decision, text)) in (1..).zip(scenario) {
            let kind = kind.to_owned();
            let text = format!("{about} {text}");
            let about = about.to_owned();
            let at_ms = second * 1000;
            events.push(EventLine { sequence, at_ms, mono_ns: 0, kind, decision, about, by: None, text });
            expected.extend(wanted.then_some(sequence));
        }
        assert_eq!(timeline(&database(), &events).iter().map(|e| e.sequence).collect::<Vec<_>>(), expected);
        assert_eq!(timeline(&database(), &events[..1]), []);
    }
}
