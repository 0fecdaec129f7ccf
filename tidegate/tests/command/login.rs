//! Tests of a context's session: where its token goes, and how it ends. The device flow is tested end to end.

use crate::contexts::{home, run};
use crate::server::{Reply, json, start};
use crate::{assert_exit, samples};
use std::fs;
use std::path::PathBuf;
use tempfile::TempDir;
use tidegate_api::{ApiError, Code};

/// Writes what `tidegate login` would for the context `prod`, which also has the token `a`. Returns the session's file.
fn log_in(home: &TempDir, server: &str) -> PathBuf {
    let dir = home.path().join("tidegate");
    fs::create_dir_all(&dir).expect("a directory");
    let context = format!("{{ servers: ['{server}'], tokenFile: ../a, loggedIn: true }}");
    fs::write(dir.join("contexts.yaml"), format!("current: prod\ncontexts:\n  prod: {context}\n")).expect("a file");
    // The copy has the mode of the token file, and the token `b`.
    fs::copy(home.path().join("b"), dir.join("prod.session")).expect("a file");
    dir.join("prod.session")
}

fn refusal(error: &ApiError) -> Reply {
    Reply::Json(error.catalogued().status(), serde_json::to_string(error).expect("JSON"))
}

#[test]
fn session_replaces_the_contexts_token_until_logout() {
    let home = home();
    let (server, log) = start(|_, _| json(&samples::verdicts()));
    let session = log_in(&home, &server);
    assert_exit(&run(&home, "verdicts"), 0, "");
    assert_exit(&run(&home, "verdicts --token-file a"), 0, "");
    assert_exit(&run(&home, "logout"), 0, "Logged out of `prod`");
    assert!(!session.exists());
    assert_exit(&run(&home, "verdicts"), 0, "");
    assert_eq!(log.tokens(), ["b", "a", "a"]);
    assert_exit(&run(&home, "logout"), 0, "has no session");
}

#[test]
fn session_never_goes_to_another_server() {
    let home = home();
    let (own, _) = start(|_, _| json(&samples::verdicts()));
    let (other, log) = start(|_, _| json(&samples::verdicts()));
    let session = log_in(&home, &own);
    assert_exit(&run(&home, &format!("verdicts --server {other}")), 0, "");
    assert_exit(&run(&home, &format!("login --server {other}")), 2, "not in context `prod`");
    assert_exit(&run(&home, &format!("context set prod --server {other} --token-file a")), 2, "tidegate logout");
    assert_eq!(log.tokens(), [""]);
    assert_exit(&run(&home, "context delete prod"), 0, "");
    assert!(!session.exists());
}

#[test]
fn expired_session_does_not_fall_back_to_the_contexts_token() {
    let home = home();
    let (server, log) = start(|_, _| refusal(&ApiError::new(Code::SessionExpired, "expired", "sign in again")));
    log_in(&home, &server);
    assert_exit(&run(&home, "verdicts"), 1, "TG-1010");
    assert_eq!(log.tokens(), ["b"]);
}

#[test]
fn expired_session_is_renewed_and_outlasts_an_outage_of_the_provider() {
    let home = home();
    let (server, log) = start(|number, _| match number {
        0 | 2 => refusal(&ApiError::new(Code::SessionExpired, "expired", "sign in again")),
        1 => refusal(&ApiError::new(Code::NotReady, "the provider is down", "")),
        3 => json(&serde_json::json!({ "api_version": "tidegate/v1", "token": "c", "renewal": "next", "ends_ms": 1 })),
        _ => json(&samples::verdicts()),
    });
    let session = log_in(&home, &server);
    let renewal = session.with_added_extension("renewal");
    fs::copy(&session, &renewal).expect("a private file");
    fs::write(&renewal, r#"{"login":1,"renewal":"first"}"#).expect("a file");

    assert_exit(&run(&home, "verdicts"), 1, "the provider is down");
    assert_exit(&run(&home, "verdicts"), 0, "");
    assert_exit(&run(&home, "verdicts"), 0, "");
    assert_eq!(log.tokens(), ["b", "b", "b", "b", "c", "c"]);
    assert!(fs::read_to_string(&renewal).expect("a file").contains("next"));
    assert_exit(&run(&home, "logout"), 0, "Logged out");
    assert!(!renewal.exists());
}

#[test]
fn login_explains_why_it_cannot_start() {
    let home = home();
    assert_exit(&run(&home, "login"), 2, "none is selected");
    let (server, _) =
        start(|_, _| json(&serde_json::json!({ "api_version": "tidegate/v1", "display_name": null, "oidc": null })));
    log_in(&home, &server);
    assert_exit(&run(&home, "login"), 1, "no identity provider");
}
