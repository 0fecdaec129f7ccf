//! `/v1/tokens`. Stored tokens are in the global store, so any server handles these requests, also without a leader.

use super::auth::Caller;
use super::extract::JsonBody;
use super::writes::AuditedWrite;
use super::{HttpError, JsonResult, Shared};
use crate::app::App;
use crate::audit;
use crate::runtime::clock;
use crate::stored_tokens::{self, Committed, ServerAddress, Survey};
use axum::Json;
use tidegate_api::conditions::Condition;
use tidegate_api::stored_tokens::{
    CreateTokenRequest, ResumeTokensRequest, RevokeTokenRequest, TokenChange, TokenList, TokenServerLine,
};
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code, VERSION};
use tidegate_proto::v1::TokenSyncRequest;
use tidegate_store::record::AuditRecord;

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/tokens", responses((status = 200, body = TokenList))))]
pub(super) async fn list_tokens(_: Caller, app: Shared) -> JsonResult<TokenList> {
    let (listing, survey) = tokio::join!(app.stored_tokens.list(), survey_files(&app));
    Ok(Json(TokenList {
        api_version: VERSION.to_owned(),
        tokens: listing.tokens,
        store_error: listing.error,
        file_tokens: stored_tokens::file_lines(&survey, clock::wall()),
        servers: survey.lines(),
    }))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/tokens", request_body = CreateTokenRequest, responses((status = 200, body = TokenChange))))]
pub(super) async fn create_token(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<CreateTokenRequest>,
) -> JsonResult<TokenChange> {
    let description = format!("the creation of the token `{:.80}`", request.name);
    let write = operator_write(&app, &caller, description, &request.reason).await?;
    let credential = stored_tokens::generate_credential()
        .map_err(|error| ApiError::new(Code::Internal, error.to_string(), "check the server log"))?;
    let now = clock::wall();
    let drafted = write.check(stored_tokens::draft(&request, &caller, &credential, now)).await?;
    let model = app.model()?;
    if let Some(unknown) = request.services.iter().find(|name| model.whole_fleet.service_named(name).is_none()) {
        let why = format!("there is no service `{unknown:.80}`");
        return Err(write.refused(ApiError::new(Code::NotFound, why, "`tidegate splits` lists the services")).await);
    }
    let id = drafted.id.clone();
    let record = AuditRecord::TokenCreated {
        token: drafted.subject(),
        id: id.clone(),
        grant: drafted.grant_line().to_string(),
        until_ms: drafted.until_ms,
        reason: request.reason.trim().to_owned(),
    };
    let creator = caller.0.clone();
    let committed = app.stored_tokens.commit(move |table| stored_tokens::create(table, &drafted, &creator, now)).await;
    let committed = write.check(committed).await?;
    if let Err(error) = audit::submit_or_fail(&app, caller.subject.clone(), record).await {
        // Nobody learns the secret, so no token works that the audit log lacks.
        let why = format!("the token is withheld, because its creation cannot be audited: {error:#}");
        let remedy = format!("free its name with `tidegate token revoke {id} --reason REASON`, and try again");
        return Err(ApiError { state_changed: true, ..ApiError::new(Code::StoreUnavailable, why, remedy) }.into());
    }
    let announcement = TokenSyncRequest { activated: vec![id], ..TokenSyncRequest::default() };
    let change = announce(&app, &committed, &announcement).await;
    Ok(Json(TokenChange { secret: Some(credential.secret), ..change }))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/tokens/revoke", request_body = RevokeTokenRequest, responses((status = 200, body = TokenChange))))]
pub(super) async fn revoke_token(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<RevokeTokenRequest>,
) -> JsonResult<TokenChange> {
    let description = match (&request.token, &request.created_by) {
        (Some(token), _) => format!("the revocation of the token `{token:.80}`"),
        (None, Some(user)) => format!("the revocation of the tokens of `{user:.80}`"),
        (None, None) => "the revocation of a token".to_owned(),
    };
    let write = operator_write(&app, &caller, description, &request.reason).await?;
    if !request.forget_servers.is_empty() {
        write.check(caller.needs(Role::Admin, "forgetting a server")).await?;
        write.check(check_forgettable(&app, &request.forget_servers).await).await?;
    }
    let commit = {
        let request = request.clone();
        let principal = caller.0.clone();
        app.stored_tokens.commit(move |table| stored_tokens::revoke(table, &request, &principal, clock::wall()))
    };
    let committed = write.check(commit.await).await?;

    let reason = request.reason.trim();
    let mut records = Vec::new();
    for token in &committed.change.written {
        let id = token.id.clone();
        records.push(AuditRecord::TokenRevoked { token: token.subject(), id, reason: reason.to_owned() });
    }
    for server in &committed.change.forgotten_servers {
        records.push(AuditRecord::TokenServerForgotten { server: server.clone(), reason: reason.to_owned() });
    }
    let announcement = TokenSyncRequest { revoked: committed.change.ids(), ..TokenSyncRequest::default() };
    let warning = journal(&app, &caller, records).await;
    let mut change = announce(&app, &committed, &announcement).await;
    change.warnings.extend(warning);
    Ok(Json(change))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/tokens/resume", request_body = ResumeTokensRequest, responses((status = 200, body = TokenChange))))]
pub(super) async fn resume_tokens(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<ResumeTokensRequest>,
) -> JsonResult<TokenChange> {
    let ResumeTokensRequest { tokens, reason } = request;
    let description = "the resumption of suspended tokens".to_owned();
    let write = AuditedWrite::new(&app, &caller, Role::Admin, description, &reason).await?;
    let committed = app.stored_tokens.commit(move |table| stored_tokens::resume(table, &tokens, clock::wall())).await;
    let committed = write.check(committed).await?;

    let mut records = Vec::new();
    for token in &committed.change.written {
        let id = token.id.clone();
        records.push(AuditRecord::TokenResumed { token: token.subject(), id, reason: reason.trim().to_owned() });
    }
    let announcement = TokenSyncRequest { activated: committed.change.ids(), ..TokenSyncRequest::default() };
    let warning = journal(&app, &caller, records).await;
    let mut change = announce(&app, &committed, &announcement).await;
    change.warnings.extend(warning);
    Ok(Json(change))
}

/// The conditions of the token files and the stored tokens.
pub(super) async fn checks(app: &App) -> Vec<Condition> {
    let survey = survey_files(app).await;
    let now = clock::wall();
    stored_tokens::file_check(&survey, now).into_iter().chain(app.stored_tokens.check(now)).collect()
}

/// Admits an operator of any service. The decision then compares the caller's grants with those of the token.
async fn operator_write<'a>(
    app: &'a App,
    caller: &'a Caller,
    description: String,
    reason: &'a str,
) -> Result<AuditedWrite<'a>, HttpError> {
    let role = if caller.grants.allows_any(Role::Operator) { Role::Viewer } else { Role::Operator };
    AuditedWrite::new(app, caller, role, description, reason).await
}

/// Fails unless all of `names` are among the servers that cache tokens.
async fn check_forgettable(app: &App, names: &[String]) -> Result<(), Box<ApiError>> {
    let listed = app.stored_tokens.caching_servers().await?;
    for name in names {
        if !listed.iter().any(|server| server.name.as_ref() == Some(name)) {
            let why = format!("no server named `{name:.200}` is listed as caching tokens, so nothing was revoked");
            let remedy = "revoke without it; a stopped server leaves the member list after a minute, and one that \
                          is named by its URL must be removed from its `Cell`";
            return Err(Box::new(ApiError::new(Code::NotFound, why, remedy)));
        }
    }
    Ok(())
}

/// Returns a warning if a record does not reach the audit log. The change is already stored.
async fn journal(app: &App, caller: &Caller, records: Vec<AuditRecord>) -> Option<String> {
    for record in records {
        if let Err(error) = audit::submit_or_fail(app, caller.subject.clone(), record).await {
            tracing::warn!(by = caller.subject, "a change of tokens is missing from the audit log: {error:#}");
            return Some(format!("the change is missing from the audit log: {error:#}"));
        }
    }
    None
}

/// Has every server confirm a stored change.
async fn announce(app: &App, committed: &Committed, announcement: &TokenSyncRequest) -> TokenChange {
    let mut addresses = known_servers(app);
    let mut warnings = Vec::new();
    match app.stored_tokens.caching_servers().await {
        Ok(caching) => addresses.extend(caching),
        Err(error) => warnings.push(format!("there may be more servers, because {}", error.message)),
    }
    let are_all_known = warnings.is_empty();
    let servers = app.stored_tokens.announce(announcement, &addresses).await.lines();
    TokenChange {
        api_version: VERSION.to_owned(),
        secret: None,
        tokens: committed.before.lines(committed.change.tokens(), clock::wall()),
        confirmed: are_all_known && servers.iter().all(|server| server.state != TokenServerLine::UNCONFIRMED),
        servers,
        warnings,
    }
}

async fn survey_files(app: &App) -> Survey {
    let own_file = app.tokens.load_full();
    let servers = known_servers(app);
    app.stored_tokens.survey_files(&own_file, &servers).await
}

/// The other servers in the member list, and those of the other cells.
fn known_servers(app: &App) -> Vec<ServerAddress> {
    let own_cell = app.flags.cell.as_ref();
    let mut servers = Vec::new();
    for (name, url) in app.peers.listed_addresses() {
        servers.push(ServerAddress { name: Some(stored_tokens::server_name(own_cell, &name)), url });
    }
    let Some(model) = app.model.latest() else { return servers };
    for cell in &model.whole_fleet.cells {
        if Some(&cell.name) != own_cell {
            servers.extend(cell.servers.iter().map(|url| ServerAddress { name: None, url: url.clone() }));
        }
    }
    servers
}
