//! Derives the OpenAPI document from the handlers and the API's types. The server serves the committed copy, so that
//! other builds need not compile the derivation.

use super::{
    approvals, backup, cells, checks, config_diff, cost, dns, drills, endpoints, evacuations, fleet, hand_back,
    history, impact, incidents, journal, kubernetes, locks, observed, opa, problems, readiness, reads, rollouts,
    routes, runs, servers, sign_in, stores, tokens, volumes, writes,
};
use tidegate_api::document::{self, AuthAndErrors};
use utoipa::OpenApi;

#[derive(OpenApi)]
#[openapi(
    info(title = "Tidegate operator API", description = "See, explain and steer where traffic goes."),
    paths(
        reads::status,
        reads::verdicts,
        reads::members,
        reads::edges,
        dns::dns,
        reads::databases, locks::locks, kubernetes::clusters, kubernetes::workloads, hand_back::evidence,
        volumes::volumes,
        volumes::migrate,
        runs::runs,
        runs::attest,
        evacuations::evacuations,
        evacuations::evacuation,
        evacuations::act_on_items,
        cells::cells,
        cells::deny,
        cells::lift,
        cells::evict,
        reads::splits,
        fleet::whoami,
        fleet::regions,
        fleet::services,
        fleet::service_history,
        reads::what_if,
        checks::checks,
        readiness::readiness,
        reads::explain_service,
        reads::explain_provider,
        reads::explain_region,
        reads::explain_endpoint,
        dns::explain_name,
        cost::explain,
        cost::report,
        cost::feeds,
        cost::export,
        cost::notice,
        cost::watcher_report,
        history::events,
        history::audit,
        history::decisions,
        history::decision,
        history::replay,
        journal::journal_head,
        journal::journal_page,
        backup::backup,
        writes::drain,
        writes::restore,
        writes::drains,
        writes::drain_state,
        drills::start_drill,
        drills::stop_drill,
        drills::drills,
        drills::drill_report,
        writes::automation,
        writes::ramp,
        writes::database,
        writes::provider_api,
        writes::reload,
        rollouts::standing,
        rollouts::all,
        rollouts::one,
        rollouts::sent,
        rollouts::begin,
        rollouts::withdraw,
        opa::bundle_status,
        opa::approve_bundle,
        opa::decision_log,
        config_diff::rollout_diff,
        approvals::list_approvals,
        approvals::show_approval,
        approvals::approval_documents,
        approvals::approve_request,
        approvals::reject_request,
        servers::servers,
        impact::impact,
        impact::impact_history,
        problems::problems,
        problems::runbook,
        endpoints::endpoints,
        stores::store_members,
        sign_in::sign_in_settings,
        sign_in::start_sign_in,
        sign_in::finish_sign_in,
        sign_in::renew_sign_in,
        incidents::incidents,
        incidents::incident,
        incidents::markers,
        observed::observed,
        tokens::list_tokens,
        tokens::create_token,
        tokens::revoke_token,
        tokens::resume_tokens,
        writes::join,
    ),
    modifiers(&AuthAndErrors)
)]
struct Document;

/// The text that `docs/openapi.json` must have.
pub fn derive_openapi() -> serde_json::Result<String> {
    let mut openapi = Document::openapi();
    for route in routes() {
        document::annotate(&mut openapi, route.method.as_str(), route.path, route.needs);
    }
    Ok(serde_json::to_string_pretty(&openapi)? + "\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_shipped_openapi_document_is_current() -> serde_json::Result<()> {
        let shipped = include_str!("../../../docs/openapi.json");
        assert!(shipped == super::derive_openapi()?, "run `cargo xtask schemas`");
        Ok(())
    }
}
