//! Authenticates API requests by token, or by an operator certificate listed in the token file.

use crate::app::App;
use crate::http::HttpError;
use crate::runtime::clock;
use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use std::sync::Arc;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code};
use tidegate_identity::{ComponentRole, Peer, expect};

/// An authenticated client.
#[derive(Debug, Clone)]
pub(super) struct Caller {
    pub(super) subject: String,
    pub(super) role: Role,
}

impl FromRequestParts<Arc<App>> for Caller {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, HttpError> {
        let header = parts.headers.get(axum::http::header::AUTHORIZATION).and_then(|h| h.to_str().ok());
        let token = header.and_then(|h| h.strip_prefix("Bearer ")).map(str::trim);
        let peer = parts.extensions.get::<ConnectInfo<Peer>>().map(|peer| &peer.0);
        let operator = peer.and_then(Peer::operator);
        let tokens = app.tokens.load();
        let holder = tokens.admit(token, operator, clock::wall()).map_err(|why| {
            // Without a token, a certificate of another role is the likelier mistake, so the error names that.
            let component = if token.is_none() { peer.and_then(|peer| peer.component.as_ref()) } else { None };
            let why = match expect(component.map(ToString::to_string).as_deref(), ComponentRole::Operator, None) {
                Ok(()) => why.to_string(),
                Err(wrong_role) => wrong_role.to_string(),
            };
            let remedy =
                "pass a token file with --token-file or TIDEGATE_TOKEN_FILE; `xds-server token` generates tokens";
            ApiError::new(Code::Unauthenticated, why, remedy)
        })?;
        let caller = Self { subject: holder.subject.clone(), role: holder.role };
        let path = parts.uri.path();
        caller.needs(if path.starts_with("/v1/notices") { Role::Machine } else { Role::Viewer }, path)?;
        Ok(caller)
    }
}

impl Caller {
    /// Fails unless the caller has at least `role`. `what` names the action in the error.
    pub(super) fn needs(&self, role: Role, what: &str) -> Result<(), Box<ApiError>> {
        if self.role >= role {
            return Ok(());
        }
        let has = self.role.as_str();
        let needs = role.as_str();
        let why = format!("{what} needs the role {needs}; the token of `{}` has the role {has}", self.subject);
        Err(Box::new(ApiError::new(Code::Forbidden, why, format!("use a token of role {needs}"))))
    }
}
