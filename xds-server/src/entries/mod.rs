//! Gives probers the names whose way in they must try, receives their results, and raises the alerts on them.

mod list;

use crate::runtime::{InputSender, ModelWatch};
use crate::targets::authenticate;
use tidegate_api::ImpactLine;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_controller::{EntryReport, Input, Model, NameReport, TargetReport};
use tidegate_domain::EntryFinding;
use tidegate_proto::v1;
use tidegate_proto::v1::prober_entries_server::ProberEntries;
use tonic::{Request, Response, Status};

pub(crate) struct EntryService {
    pub(crate) model: ModelWatch,
    pub(crate) inputs: InputSender,
}

#[tonic::async_trait]
impl ProberEntries for EntryService {
    async fn exchange(&self, request: Request<v1::EntryReport>) -> Result<Response<v1::EntryReply>, Status> {
        authenticate(&request, &request.get_ref().vantage)?;
        let v1::EntryReport { vantage, wanted_revision, names } = request.into_inner();
        let model = self.model.latest().ok_or_else(|| Status::unavailable("the fleet is not loaded yet"))?;
        let fleet = &model.whole_fleet;
        if fleet.vantages.iter().all(|known| known.name.as_str() != vantage) {
            return Err(Status::permission_denied("the fleet has no such vantage"));
        }
        let names = names.into_iter().map(|(name, result)| (name, name_report(result))).collect();
        let sent = self.inputs.send(Input::Entries(EntryReport { vantage, names })).await;
        sent.map_err(|_| Status::unavailable("the server is shutting down"))?;
        let list = (wanted_revision == fleet.revision.0).then(|| list::build(fleet));
        Ok(Response::new(v1::EntryReply { list }))
    }
}

fn name_report(result: v1::EntryNameResult) -> NameReport {
    let finding = EntryFinding::from_code;
    let target = |result: v1::EntryTargetResult| TargetReport {
        listener: finding(result.listener),
        backends: result.backends.into_iter().map(|(id, code)| (id, finding(code))).collect(),
    };
    NameReport {
        host: finding(result.host),
        dns_servers: result.dns_servers.into_iter().map(|(server, code)| (server, finding(code))).collect(),
        targets: result.targets.into_iter().map(|(host, result)| (host, target(result))).collect(),
        given_out: result.given_out,
    }
}

/// The edges that cannot serve a name, and the moves whose users have not arrived.
pub(crate) fn conditions(model: &Model) -> Vec<Condition> {
    let failures = model.entries.iter().flat_map(|(name, entry)| entry.failure_messages(name));
    let mut all: Vec<Condition> = failures.map(|message| Condition::failed(Kind::EdgeCannotServe, message)).collect();
    all.extend(model.missing_users.iter().map(|missing| Condition::failed(Kind::UsersMissing, missing.to_string())));
    all
}

/// The alert on a service whose users see failures, whatever the cause.
pub(crate) fn failing_service(service: &ImpactLine) -> Condition {
    let message = format!(
        "{} of the last {} requests to {} failed",
        service.figures.failed, service.figures.requests, service.name
    );
    Condition::failed(Kind::RequestsFail, message)
}
