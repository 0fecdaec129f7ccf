//! The pause in which a workload's volumes are copied. Its requests fail, and no release is to blame.

use super::board::Board;
use super::inputs::Inputs;
use super::symptom::{Symptom, Tag};
use tidegate_api::VolumeLine;
use tidegate_api::problems::{Origin, ProblemSeverity, ReferenceKind};
use tidegate_domain::{Millis, Wall};

/// The phases in which the workload has no pod that serves.
const PAUSED_PHASES: [&str; 5] = ["stopping", "fencing", "final_backup", "restoring", "starting"];
/// Failures are counted over the last seconds, so those of a pause still show for a while after it.
const AFTERMATH: Millis = Millis(20_000);

pub(super) fn add(board: &mut Board, inputs: &Inputs<'_>) {
    add_pauses(board, inputs);
    add_ended_pauses(board, inputs);
}

fn add_pauses(board: &mut Board, inputs: &Inputs<'_>) {
    for line in inputs.volumes.iter().filter(|line| PAUSED_PHASES.contains(&line.phase.as_str())) {
        // A failover belongs to the outage that caused it.
        let Some(migration) = line.migration.as_ref().filter(|migration| migration.kind == "move") else { continue };
        let name = &line.name;
        let from = &migration.from;
        let to = &migration.to;
        let next = "Wait for the move. Until the target starts, you can abort it, which restarts the source.";
        let symptom = Symptom::new(format!("volumes:{name}"), ProblemSeverity::Major, "volume-blocked")
            .title(format!("{name} is stopped while its volumes move"))
            .cause(format!("The volumes of {name} are moving from {from} to {to} ({}).", migration.reason))
            .evidence(migration.progress.clone())
            .origin(Origin::OwnChange)
            .about(ReferenceKind::Workload, name)
            .response("Tidegate starts the pods in the target once the copy is verified.")
            .next_step(next, "tidegate volumes")
            .explains(service_tags(inputs, line));
        board.add(symptom);
    }
}

fn add_ended_pauses(board: &mut Board, inputs: &Inputs<'_>) {
    for line in inputs.volumes {
        let is_failing = inputs.failing.iter().any(|impact| Some(impact.name.as_str()) == service_name(line));
        if !is_failing || !has_just_resumed(line, inputs.now.wall) {
            continue;
        }
        let name = &line.name;
        let next = format!("Wait {AFTERMATH}. If requests still fail then, check the workload's pods.");
        let symptom = Symptom::new(format!("volumes:{name}"), ProblemSeverity::Major, "volume-blocked")
            .title(format!("{name} is resuming after a write pause"))
            .cause(format!("A move or failover had stopped {name}. The failed requests may be from that pause."))
            .about(ReferenceKind::Workload, name)
            .response("Tidegate routes the traffic to the cluster that holds the volumes.")
            .next_step(next, "tidegate volumes")
            .explains(service_tags(inputs, line));
        board.add(symptom);
    }
}

/// Whether a move or failover had stopped the workload until a moment ago.
fn has_just_resumed(line: &VolumeLine, now: Wall) -> bool {
    if line.migration.is_some() {
        return line.phase == "routing";
    }
    let Some(last) = &line.last else { return false };
    // A move that is abandoned during its first backup has stopped nothing.
    let has_paused = last.write_pause_ms.is_some_and(|pause| pause > 0);
    has_paused && last.ended_ms.map(Wall).is_some_and(|ended| ended <= now && now < ended + AFTERMATH)
}

/// A Placement with traffic is named after its first class, `SERVICE/CLASS`.
fn service_name(line: &VolumeLine) -> Option<&str> {
    line.name.split_once('/').map(|(service, _)| service)
}

fn service_tags(inputs: &Inputs<'_>, line: &VolumeLine) -> Vec<Tag> {
    let service = service_name(line).and_then(|service| inputs.model.fleet.service_named(service));
    service.map_or(Vec::new(), |service| vec![Tag::FailsEverywhere(service), Tag::Disrupts(service)])
}
