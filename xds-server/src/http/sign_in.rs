//! Serves what a client needs before it has a token: the settings, and the steps of a sign-in.

use super::extract::JsonBody;
use super::{JsonResult, Shared};
use crate::app::App;
use crate::sign_in::Setup;
use axum::Json;
use tidegate_api::sign_in::{
    OidcClient, SignInAttempt, SignInFinish, SignInRenew, SignInSession, SignInSettings, SignInStart,
};
use tidegate_api::{ApiError, Code, VERSION};
use tidegate_controller::Model;
use tidegate_domain::access::Oidc;

/// Get the fleet's display name and its identity provider.
#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/sign-in", responses((status = 200, body = SignInSettings))))]
pub(super) async fn sign_in_settings(app: Shared) -> JsonResult<SignInSettings> {
    let model = app.model()?;
    let fleet = &model.whole_fleet;
    Ok(Json(SignInSettings {
        api_version: VERSION.to_owned(),
        display_name: fleet.access.as_ref().and_then(|access| access.display_name.clone()),
        oidc: fleet.oidc().map(client_of),
        sessions: app.flags.sign_in.is_some(),
    }))
}

/// Start a sign-in at the identity provider.
#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/sign-in/start", request_body = SignInStart, responses((status = 200, body = SignInAttempt))))]
pub(super) async fn start_sign_in(app: Shared, JsonBody(request): JsonBody<SignInStart>) -> JsonResult<SignInAttempt> {
    let model = app.model()?;
    let setup = setup(&app, &model)?;
    Ok(Json(setup.start(request.redirect_uri).await?))
}

/// Exchange the identity provider's answer for a session.
#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/sign-in/finish", request_body = SignInFinish, responses((status = 200, body = SignInSession))))]
pub(super) async fn finish_sign_in(
    app: Shared,
    JsonBody(request): JsonBody<SignInFinish>,
) -> JsonResult<SignInSession> {
    let model = app.model()?;
    let setup = setup(&app, &model)?;
    Ok(Json(setup.finish(&app.sign_in, &request).await?))
}

/// Renew a session at the identity provider.
#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/sign-in/renew", request_body = SignInRenew, responses((status = 200, body = SignInSession))))]
pub(super) async fn renew_sign_in(app: Shared, JsonBody(request): JsonBody<SignInRenew>) -> JsonResult<SignInSession> {
    let model = app.model()?;
    let setup = setup(&app, &model)?;
    Ok(Json(setup.renew(&app.sign_in, &request.renewal).await?))
}

/// Another server may have the file that this one lacks, and the error's code makes the CLI try it.
fn setup<'a>(app: &'a App, model: &'a Model) -> Result<Setup<'a>, Box<ApiError>> {
    app.sessions.setup(model.whole_fleet.access.as_ref(), Code::NotReady)
}

fn client_of(oidc: &Oidc) -> OidcClient {
    let mut scopes = vec!["openid".to_owned()];
    scopes.extend(oidc.scopes.iter().cloned());
    OidcClient { issuer: oidc.issuer.clone(), client_id: oidc.client_id.clone(), scopes }
}
