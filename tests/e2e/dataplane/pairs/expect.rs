//! The right response and log entry for a case, and the parts of them on which the two proxies must agree.

use super::case::{Case, Outcome};
use super::client::{FORGED, IDENTITY, ORIGIN};
use super::features::Feature;
use crate::dataplane::Reply;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(super) fn status(case: &Case) -> u16 {
    match case.outcome() {
        Outcome::Forwarded if case.has(Feature::WebSocket) => 101,
        Outcome::Forwarded | Outcome::Preflight => 200,
        Outcome::Redirect => 302,
        Outcome::InvalidToken => 401,
        Outcome::BodyTooLarge => 413,
        Outcome::Refused(status, _) => status,
    }
}

/// `-` means that the header is absent.
fn header_is(reply: &Reply, name: &str, expected: &str) -> Result<()> {
    let actual = reply.header(name);
    ensure!(actual == expected, "`{name}` is {actual}, not {expected}");
    Ok(())
}

pub(super) fn response(case: &Case, service: &str, reply: &Reply) -> Result<()> {
    let refusal = reply.field("tidegate-refusal");
    ensure!(reply.status == status(case), "the status is {} (refusal: {refusal}), not {}", reply.status, status(case));
    let outcome = case.outcome();
    header_is(reply, "x-country", if outcome == Outcome::Forwarded { "DE" } else { "-" })?;
    if case.has(Feature::Cors) && !case.has(Feature::ForeignOrigin) {
        header_is(reply, "access-control-allow-origin", ORIGIN)?;
        header_is(reply, "access-control-allow-credentials", "true")?;
    }
    match outcome {
        Outcome::Forwarded => forwarded(case, reply),
        Outcome::Preflight => header_is(reply, "access-control-allow-methods", "PUT"),
        Outcome::Redirect => redirected(case, service, reply),
        Outcome::Refused(status, word) => {
            ensure!(status != 429 || reply.header("retry-after").parse::<u32>().is_ok(), "`Retry-After` is no number");
            header_is(reply, "x-tidegate-refusal", word)
        }
        Outcome::InvalidToken | Outcome::BodyTooLarge => Ok(()),
    }
}

fn forwarded(case: &Case, reply: &Reply) -> Result<()> {
    let prefix = if case.has(Feature::Rewrite) { "/eu/v2" } else { "/eu/v1" };
    let target = reply.field("target");
    ensure!(target.starts_with(&format!("{prefix}/{}?page=2", case.file())), "the backend saw {target}");
    header_is(reply, "x-version", if case.has(Feature::Http2Backend) { "HTTP/2.0" } else { "HTTP/1.1" })?;
    header_is(reply, "x-seen-x-forwarded-proto", if case.has(Feature::Tls) { "https" } else { "http" })?;
    header_is(reply, "x-seen-upgrade", if case.has(Feature::WebSocket) { "websocket" } else { "-" })?;
    if case.has(Feature::HeaderEdits) {
        header_is(reply, "x-seen-x-edit", "request")?;
        header_is(reply, "x-edit", "response")?;
    }
    if case.has(Feature::Affinity) {
        let cookie = reply.header("set-cookie");
        let is_secure = cookie.contains("; Secure");
        ensure!(cookie.starts_with("route=") && is_secure == case.has(Feature::Tls), "the cookie is {cookie}");
    }
    if case.has(Feature::TrustedHop) {
        header_is(reply, "x-seen-x-real-ip", &case.client().to_string())?;
    }
    if case.has(Feature::UntrustedPeer) {
        for name in ["seen-forwarded", "seen-x-forwarded-host", "seen-x-real-ip"] {
            ensure!(!reply.field(name).contains(FORGED), "the backend got a forged header: {name}");
        }
    }
    let certificate = reply.field("seen-x-forwarded-client-cert");
    let has_identity = certificate.contains(IDENTITY);
    ensure!(has_identity == case.has(Feature::CertificateClass), "`X-Forwarded-Client-Cert` is {certificate}");
    Ok(())
}

fn redirected(case: &Case, service: &str, reply: &Reply) -> Result<()> {
    let scheme = if case.has(Feature::Tls) { "https" } else { "http" };
    let start = format!("{scheme}://{}/eu/v2/{}", case.host(service), case.file());
    let location = reply.header("location");
    ensure!(location.starts_with(&start) && !location.contains("access_token"), "the location is {location}");
    Ok(())
}

pub(super) fn log_entry(case: &Case, service: &str, entry: &Value) -> Result<()> {
    let field_is = |name: &str, expected: Value| {
        ensure!(entry[name] == expected, "the log's `{name}` is {}, not {expected}", entry[name]);
        anyhow::Ok(())
    };
    field_is("client", json!(case.client().to_string()))?;
    field_is("client_identity", json!(case.has(Feature::CertificateClass).then_some(IDENTITY)))?;
    let outcome = case.outcome();
    field_is("country", json!((outcome == Outcome::Forwarded).then_some("DE")))?;
    if outcome == Outcome::Forwarded {
        field_is("class", json!(format!("{service}/eu")))?;
    }
    match outcome {
        // The client drops its WebSocket without a closing handshake, which only the edge can report.
        Outcome::Forwarded if case.has(Feature::WebSocket) => Ok(()),
        Outcome::Forwarded | Outcome::Preflight | Outcome::Redirect => field_is("reason", Value::Null),
        Outcome::Refused(_, word) => field_is("reason", json!(word)),
        Outcome::InvalidToken => field_is("reason", json!("token")),
        Outcome::BodyTooLarge => field_is("reason", json!("too-large")),
    }
}

/// Facts that must be the same with both proxies, even where no check above prescribes them.
pub(super) fn comparable_facts(reply: &Reply) -> BTreeSet<String> {
    let mut facts = BTreeSet::new();
    for (name, value) in &reply.headers {
        if let Some(seen) = name.strip_prefix("x-seen-") {
            facts.insert(format!("the backend got `{seen}`"));
        } else if ["x-target", "location", "x-tidegate-refusal"].contains(&name.as_str()) {
            facts.insert(format!("{name}: {value}"));
        }
    }
    facts
}
