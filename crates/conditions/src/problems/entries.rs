//! Problems on users' way in. An edge that reaches no backend fails in every region, which looks like a bad release.

use super::board::Board;
use super::inputs::Inputs;
use super::symptom::{Symptom, Tag};
use tidegate_api::ItemKind;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::problems::ReferenceKind;
use tidegate_domain::EntryFinding;

pub(super) fn add(board: &mut Board, inputs: &Inputs<'_>) {
    let fleet = &inputs.model.fleet;
    for name in &fleet.ingress.names {
        for (group, edge) in inputs.model.entries.get(&name.name).into_iter().flat_map(|entry| &entry.edges) {
            let Some((failure, message)) = edge.failure.zip(edge.failure_message(group, &name.name)) else { continue };
            let mut symptom = Symptom::of(&Condition::failed(Kind::EdgeCannotServe, message))
                .covers(Kind::EdgeCannotServe)
                .title(format!("Edge {group} is alive but cannot serve"))
                .about(ReferenceKind::Edge, group)
                .about(ReferenceKind::DnsName, &name.name)
                .response(
                    "Tidegate takes it out of DNS, provided that another permitted edge is seen to serve the name.",
                )
                .next_step(
                    format!("To repair it, {}.", failure.remedy()),
                    format!("tidegate explain name {}", name.name),
                )
                .explains(Tag::weakens(ItemKind::Edges));
            symptom.problem.id = format!("entry:{group}");
            // A reserve without requests explains none of the service's errors.
            let has_errors = inputs.model.edge_rates.has_errors(group);
            if has_errors && matches!(failure, EntryFinding::NoBackend | EntryFinding::RequestsFail) {
                let services = name.classes.iter().map(|class| fleet.classes[class.at()].service);
                symptom = symptom
                    .explains(services.flat_map(|service| [Tag::FailsEverywhere(service), Tag::Disrupts(service)]));
            }
            board.add(symptom);
        }
    }
    for missing in &inputs.model.missing_users {
        let next = "Check that the edge's firewall admits users. Then restore that edge to try the move again.";
        let symptom = Symptom::of(&Condition::failed(Kind::UsersMissing, missing.to_string()))
            .covers(Kind::UsersMissing)
            .about(ReferenceKind::DnsName, &missing.name)
            .impact("Users who are sent there may get no response. No proxy sees them, so no error is counted.")
            .response("Tidegate ends a drill. It undoes any other move while the old edge works, and holds it.")
            .next_step(next, format!("tidegate explain name {}", missing.name));
        board.add(symptom);
    }
}
