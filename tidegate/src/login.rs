//! `login`, `logout` and `whoami`: a user's session for one context, and the identity that the servers see.

mod device_flow;
mod loopback_flow;

use crate::args::login::Login;
use crate::args::{Global, Output};
use crate::client::Client;
use crate::context::{self, session};
use crate::failure::{Failure, RetryAdvice};
use crate::ui::{out, show, when};
use std::time::Duration;
use tidegate_api::WhoAmI;
use tidegate_api::sign_in::{SignInSecret, SignInSettings};
use tokio::time::Instant;

/// How long a server may take to accept a new token. If the provider has just changed its key, the server fetches the
/// key first, which it does at most every 10 s.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The result of either flow.
struct Credentials {
    token: String,
    renewal: Option<SignInSecret>,
    /// When the session ends at the latest, if a server has issued it.
    ends_ms: Option<i64>,
}

pub(crate) async fn login(given: &Global, args: &Login) -> Result<u8, Failure> {
    let name = context::for_session(given)?;
    let global = Global { token_file: None, ..context::resolve(given)? };
    let client = Client::new(&global)?;
    let Credentials { token, renewal, ends_ms } = sign_in(&client, args).await?;

    // A token that the fleet refuses must not replace credentials that work.
    let identity = await_accepted(&client.with_token(token.clone())).await?;
    let file = session::save(&name, &global.server, &token, renewal)?;
    if context::resolve(given)?.token_file != Some(file) {
        eprintln!("warning: --token-file and TIDEGATE_TOKEN_FILE override the session while they are set");
    }
    show(global.output, &identity, |identity| {
        let grants: Vec<String> = identity.grants.iter().map(ToString::to_string).collect();
        out!("Logged in to `{name}` as {} ({}).", identity.subject, grants.join(" and "));
        if let Some(until_ms) = ends_ms.or(identity.until_ms) {
            out!("The session expires at {}.", when(until_ms));
        }
    })
}

pub(crate) fn logout(global: &Global) -> Result<u8, Failure> {
    let name = context::for_session(global)?;
    if session::remove(&name)? {
        eprintln!("Logged out of `{name}`.");
    } else {
        eprintln!("Context `{name}` has no session.");
    }
    Ok(0)
}

pub(crate) async fn whoami(client: &Client, out: Output) -> Result<u8, Failure> {
    show(out, &client.get("/v1/whoami").await?, print_identity)
}

fn print_identity(identity: &WhoAmI) {
    out!("name        {}", identity.subject);
    if let Some(user) = identity.user.as_ref().filter(|user| **user != identity.subject) {
        out!("created by  {user}");
    }
    let grants: Vec<String> = identity.grants.iter().map(ToString::to_string).collect();
    out!("roles       {}", grants.join(" and "));
    if let Some(method) = &identity.method {
        out!("credential  {}", method.replace('_', " "));
    }
    if let Some(until_ms) = identity.until_ms {
        out!("expires     {}", when(until_ms));
    }
}

async fn sign_in(client: &Client, args: &Login) -> Result<Credentials, Failure> {
    let settings: SignInSettings = client.get("/v1/sign-in").await?;
    let hint = "use --token-file, or ask an admin to add `oidc` to the fleet's Access document";
    let provider = settings.oidc.ok_or_else(|| Failure::new("the fleet has no identity provider", hint))?;
    if settings.sessions && !args.device {
        let session = loopback_flow::session(client, &provider, args.port.unwrap_or(0)).await?;
        if session.renewal.is_none() {
            eprintln!("warning: the provider gave no refresh token; it may need `offline_access` in `oidc.scopes`");
        }
        return Ok(Credentials { token: session.token.0, renewal: session.renewal, ends_ms: Some(session.ends_ms) });
    }
    if args.port.is_some() {
        return Err(Failure::usage("--port needs a server with a --sign-in file", "omit it to use the device flow"));
    }
    let token = device_flow::id_token(&provider, args.issuer_ca.as_deref()).await?;
    Ok(Credentials { token, renewal: None, ends_ms: None })
}

async fn await_accepted(client: &Client) -> Result<WhoAmI, Failure> {
    let deadline = Instant::now() + ACCEPT_TIMEOUT;
    loop {
        match client.get::<WhoAmI>("/v1/whoami").await {
            Err(failure) if failure.after == RetryAdvice::Retry && Instant::now() < deadline => {}
            outcome => return outcome,
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
