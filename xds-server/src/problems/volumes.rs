//! The pause in which a planned move copies a workload's volumes. Its requests fail, and no release is to blame.

use super::board::Board;
use super::inputs::Inputs;
use super::symptom::{Symptom, Tag};
use tidegate_api::VolumeLine;
use tidegate_api::problems::{ProblemSeverity, ReferenceKind};

/// The phases in which the workload has no pod that serves.
const PAUSED_PHASES: [&str; 5] = ["stopping", "fencing", "final_backup", "restoring", "starting"];

pub(super) fn add(board: &mut Board, inputs: &Inputs<'_>) {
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
            .about(ReferenceKind::Workload, name)
            .response("Tidegate starts the pods in the target once the copy is verified.")
            .next_step(next, "tidegate volumes")
            .explains(service_tags(inputs, line));
        board.add(symptom);
    }
}

/// A Placement with traffic is named after its first class, `SERVICE/CLASS`.
fn service_tags(inputs: &Inputs<'_>, line: &VolumeLine) -> Vec<Tag> {
    let service = line.name.split_once('/').and_then(|(service, _)| inputs.model.fleet.service_named(service));
    service.map_or(Vec::new(), |service| vec![Tag::FailsEverywhere(service), Tag::Disrupts(service)])
}
