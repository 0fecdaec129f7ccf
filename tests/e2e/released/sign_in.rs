//! A user's session, as a server sealed it and as the CLI saved it.

use super::backup::Backup;
use super::{V0_4, Workspace};
use anyhow::{Context, Result};
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, StatusCode};
use serde::Deserialize;
use std::fs;
use tidegate_access::sign_in::{SessionKeys, SessionRules};
use tidegate_api::sign_in::SignInSecret;
use tidegate_api::{ApiError, Code};
use tidegate_domain::{Millis, Wall};
use tidegate_e2e::program;
use tidegate_e2e::testbed::LISTEN_IP;
use tidegate_store::record::read_input;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::sync::mpsc;

/// A time shortly after the user signed in.
const SIGNED_IN: Wall = Wall(1_799_463_082_300);

fn text(name: &str) -> Result<String> {
    Ok(fs::read_to_string(V0_4.fixture(name))?)
}

fn token() -> Result<String> {
    text("sign-in/cli/prod.session")
}

fn renewal() -> Result<SignInSecret> {
    #[derive(Deserialize)]
    struct Saved {
        renewal: SignInSecret,
    }
    Ok(serde_json::from_str::<Saved>(&text("sign-in/cli/prod.session.renewal")?)?.renewal)
}

fn session_keys() -> Result<SessionKeys> {
    let file = text("sign-in/sign-in.yaml")?;
    let key = file.split(['[', ']']).nth(1).context("no key")?;
    SessionKeys::parse(&[key.to_owned()]).context("the key is refused")
}

/// A server would find the session expired by now, so this applies its rules at the time of the run.
#[test]
fn session_keeps_its_user_role_and_refresh_token() -> Result<()> {
    let store = Backup::read(V0_4, "sign-in/store.backup")?;
    let decisions = store.replay_journal(21)?;
    let input = read_input(decisions[0].input, |hash| store.blob(hash))?;
    let access = input.fleet.access.as_ref().context("no Access document")?;
    let rules = SessionRules {
        keys: &session_keys()?,
        max_age: Millis::HOUR,
        oidc: access.oidc.as_ref().context("no provider")?,
        roles: &access.roles,
        now: SIGNED_IN,
    };

    let user = rules.admit(&token()?).expect("the token is admitted");
    assert_eq!(user.subject, "oidc:anna@id.test");
    assert_eq!(user.grants.lines()[0].role, "admin");
    assert_eq!(user.until, Some(Wall(1_799_463_978_068)));
    let opened = rules.open_renewal(&renewal()?).expect("the renewal opens");
    assert_eq!(opened.refresh_token.0, "refresh-1");
    Ok(())
}

struct Received {
    headers: HeaderMap,
    body: String,
}

#[tokio::test]
async fn cli_sends_its_saved_token_and_then_its_renewal() -> Result<()> {
    let listener = TcpListener::bind((LISTEN_IP, 0)).await?;
    let address = listener.local_addr()?.to_string();
    let (requests, mut received) = mpsc::unbounded_channel();
    let expired = serde_json::to_string(&ApiError::new(Code::SessionExpired, "it has expired", "sign in"))?;
    let refuse = move |headers: HeaderMap, body: String| async move {
        requests.send(Received { headers, body }).expect("the test is running");
        (StatusCode::UNAUTHORIZED, expired)
    };
    let fake_server = tokio::spawn(axum::serve(listener, axum::Router::new().fallback(refuse)).into_future());

    let workspace = Workspace::new(V0_4)?;
    workspace.copy("sign-in/cli", "cli")?;
    workspace.write("cli/contexts.yaml", text("sign-in/cli/contexts.yaml")?.replace("127.0.0.1:8400", &address))?;
    let mut tidegate = Command::new(program("tidegate")?);
    tidegate.env_clear().env("TIDEGATE_CONTEXTS_FILE", workspace.path("cli/contexts.yaml"));
    let output = tidegate.args(["whoami", "--context", "prod"]).output().await?;

    let first = received.try_recv().with_context(|| format!("no request: {output:?}"))?;
    assert_eq!(first.headers[AUTHORIZATION], format!("Bearer {}", token()?));
    let second = received.try_recv().with_context(|| format!("no renewal: {output:?}"))?;
    assert!(second.body.contains(&renewal()?.0), "{}", second.body);
    fake_server.abort();
    Ok(())
}
