//! Endpoints that are down while their service still runs in their region.

use super::board::Board;
use super::inputs::Inputs;
use super::locations::DOWN_RUNBOOK;
use super::symptom::{Symptom, Tag};
use crate::diagnosis::Diagnosis;
use crate::outages::{down_endpoints, site_of};
use tidegate_api::problems::{ProblemSeverity, ReferenceKind};

pub(super) fn add(board: &mut Board, inputs: &Inputs<'_>) {
    let model = inputs.model;
    let down = down_endpoints(model);
    let verb = if down.len() == 1 { "is" } else { "are" };
    let title = format!("{} of {} endpoints {verb} down", down.len(), model.fleet.endpoints.len());
    for (endpoint, since) in down {
        let name = &model.fleet.endpoints[endpoint.at()].name;
        let (service, region) = site_of(model, endpoint);
        let diagnosis = Diagnosis::of(model, &[endpoint], &[region], since, inputs.now.mono);
        let symptom = Symptom::new("endpoints", ProblemSeverity::Warning, "endpoint-down")
            .title(&title)
            .cause(format!("{name} in {} is down{}", inputs.region_name(region), diagnosis.how()))
            .origin(diagnosis.origin_within_region())
            .since(since)
            .about(ReferenceKind::Endpoint, name)
            .response("Tidegate sends their traffic to the other endpoints.")
            .next_step("Check their logs.", format!("tidegate explain endpoint {name}"))
            .caused_by([Tag::Unserved(region), Tag::FailsEverywhere(service), Tag::FailsIn(service, region)])
            .explains([Tag::runbook(DOWN_RUNBOOK)]);
        board.add(symptom);
    }
}
