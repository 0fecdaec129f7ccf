//! Tests of bundles from a fake bundle server through to the store, and of the decision log.

use super::TestServer;
use super::approvals::ACCESS;
use crate::http::BundleRollout;
use crate::opa::tests::{SECRET, secret_file, signed};
use crate::opa::{self, Poller};
use crate::runtime::lock;
use crate::start;
use anyhow::{Context, Result, ensure};
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tempfile::NamedTempFile;
use tidegate_api::tokens::{Role, hex, new_token};
use tidegate_api::{ApiError, Approvals, Audit, BundleStatus, Code, Configuration, OfferedBundle, Rollouts, Status};
use tidegate_controller::{Input, OperatorCommand, ReloadCommand, persist};

/// Denies the moves that `data.denied` lists, as `CLASS COUNTRY KIND`.
const POLICY: &str = r#"package tidegate.residency
default decision := {"allow": true, "reason": ""}
decision := {"allow": false, "reason": "listed"} if {
	concat(" ", [input.class, input.place.jurisdiction, input.kind]) in data.denied
}
"#;
const NARROW: &str = "eu NL economic";

#[derive(Default)]
struct FakeServices {
    /// `None` makes the bundle server fail.
    bundle: Option<Vec<u8>>,
    downloads: usize,
    accepts_logs: bool,
    events: Vec<Value>,
}
type Fake = State<Arc<Mutex<FakeServices>>>;

fn is_authorised(headers: &HeaderMap) -> bool {
    headers.get("authorization").is_some_and(|value| value == "Bearer t0ken")
}

async fn serve_bundle(fake: Fake, headers: HeaderMap) -> Response {
    let mut fake = lock(&fake);
    let Some(bundle) = fake.bundle.clone().filter(|_| is_authorised(&headers)) else {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    };
    let etag = format!("\"{}\"", hex(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &bundle).as_ref()));
    if headers.get("if-none-match").is_some_and(|value| value == etag.as_str()) {
        return StatusCode::NOT_MODIFIED.into_response();
    }
    fake.downloads += 1;
    ([("etag", etag)], bundle).into_response()
}

async fn receive_logs(fake: Fake, headers: HeaderMap, body: Bytes) -> StatusCode {
    let mut fake = lock(&fake);
    if !fake.accepts_logs || !is_authorised(&headers) || headers["content-encoding"] != "gzip" {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    fake.events.extend(serde_json::from_reader::<_, Vec<Value>>(flate2::read::GzDecoder::new(&body[..])).unwrap());
    StatusCode::OK
}

struct Fixture {
    server: TestServer,
    poller: Poller,
    fake: Arc<Mutex<FakeServices>>,
    admin: (String, String),
    /// The token of another admin. A restart forgets it.
    second_admin: String,
    key: NamedTempFile,
    token: NamedTempFile,
}

fn poller_of(server: &TestServer) -> Result<Poller> {
    let applier = Arc::new(BundleRollout(Arc::clone(&server.app)));
    Poller::new(Arc::clone(&server.app.opa), &server.app.flags.opa, applier).context("no URL")
}

impl Fixture {
    async fn new() -> Result<Self> {
        let (fake, listener) = (Arc::default(), tokio::net::TcpListener::bind("127.0.0.1:0").await?);
        let (at, key, token) = (listener.local_addr()?, secret_file(SECRET), secret_file("t0ken\n"));
        let routes = axum::Router::new().route("/bundle", get(serve_bundle)).route("/logs", post(receive_logs));
        tokio::spawn(axum::serve(listener, routes.with_state(Arc::clone(&fake))).into_future());
        let (key_path, token_path) = (key.path().display(), token.path().display());
        let flags = format!(
            "--bundle-url http://{at}/bundle?sig=hidden --bundle-key {key_path} --bundle-algorithm HS256 \
             --bundle-token {token_path} --decision-log-url http://{at}/logs --decision-log-token {token_path}"
        );
        let admin = new_token("root", Role::Admin, None)?;
        let (second_admin, second_line) = new_token("bob", Role::Admin, None)?;
        let mut server = TestServer::with_tokens(&format!("{}\n{second_line}", admin.1))?;
        Arc::get_mut(&mut server.app).context("shared")?.flags =
            <crate::flags::Cli as clap::Parser>::parse_from(["xds-server"].into_iter().chain(flags.split(' '))).serve;
        let poller = poller_of(&server)?;
        Ok(Self { server, poller, fake, admin, second_admin, key, token })
    }

    /// Replaces the server with one that knows only the store, as a restarted server or a new leader does.
    fn restart(&mut self) -> Result<()> {
        let (old, dir) = (Arc::clone(&self.server.app), tempfile::tempdir()?);
        self.server = TestServer::on(Arc::clone(&old.store), Arc::clone(&self.server.dir), &self.admin.1)?;
        Arc::get_mut(&mut self.server.app).context("shared")?.flags = old.flags.clone();
        let committed = persist::documents(&*old.store)?;
        let candidate = start::initial_candidate(dir.path(), committed, None, &old.metrics.widenings_refused)?;
        self.server.process(Input::Loaded(Box::new(persist::load(&*old.store, candidate, "0.0.0")?)))?;
        self.poller = poller_of(&self.server)?;
        Ok(())
    }

    async fn publish(&mut self, revision: &str, denied: &[&str]) -> Result<BundleStatus> {
        let (manifest, denied) = (json!({"revision": revision}).to_string(), json!(denied).to_string());
        let files = [(".manifest", manifest.as_str()), ("policy.rego", POLICY), ("denied/data.json", denied.as_str())];
        lock(&self.fake).bundle = Some(signed(&files));
        self.poll().await
    }

    async fn poll(&mut self) -> Result<BundleStatus> {
        let mut polling = pin!(self.poller.poll());
        loop {
            tokio::select! {
                _ = &mut polling => break,
                input = self.server.inputs.recv() => self.server.process(input.context("the channel closed")?)?,
            }
        }
        while let Ok(input) = self.server.inputs.try_recv() {
            self.server.process(input)?;
        }
        self.server.process(Input::Tick)?;
        self.server.get("/v1/bundle").await
    }

    async fn active(&self) -> Result<Option<String>> {
        Ok(self.server.get::<BundleStatus>("/v1/bundle").await?.active.map(|active| active.revision))
    }

    /// The alarms about bundles and decision logs.
    async fn alarms(&self) -> Result<String> {
        let status: Status = self.server.get("/v1/status?quick=true").await?;
        Ok(status.alarms.into_iter().filter(|alarm| alarm.contains("bundle") || alarm.contains("upload")).collect())
    }

    async fn as_admin(&mut self, path: &str, mut body: Value) -> Result<(StatusCode, String)> {
        (body["reason"], body["at_once"]) = (json!("reviewed"), json!(true));
        self.server.post(path, Some(&self.admin.0), &body).await
    }

    async fn apply(&mut self, body: Value) -> Result<String> {
        let (status, text) = self.as_admin("/v1/config/rollouts", body).await?;
        ensure!(status == StatusCode::OK, "{status}: {text}");
        Ok(text)
    }
}

#[track_caller]
fn held(status: BundleStatus, state: &str, reason: &str) -> OfferedBundle {
    let offered = status.offered.expect("an offered bundle");
    assert!(offered.state == state && offered.reasons.iter().any(|line| line.contains(reason)), "{offered:?}");
    offered
}

fn example(from: &str, to: &str) -> Value {
    let documents = tidegate_config::example_payroll().into_iter();
    documents.map(|(name, text)| json!({"name": name, "text": text.replace(from, to)})).collect()
}

#[tokio::test]
async fn narrowing_bundle_is_applied_once_and_audited() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    let active = fixture.publish("r1", &[NARROW]).await?.active.context("no active bundle")?;
    let end = fixture.server.end()?;
    assert_eq!(fixture.poll().await?.active, Some(active.clone()));
    assert_eq!((lock(&fixture.fake).downloads, fixture.server.end()?), (1, end), "the second poll got 304");
    let model = fixture.server.app.model.latest().context("no model")?;
    assert_eq!(model.mask.answers.values().filter(|answer| answer.reason == "listed").count(), 1);
    assert_eq!((active.id, active.revision), (hex(&model.mask.bundle), "r1".to_owned()));
    let audit: Audit = fixture.server.get("/v1/audit").await?;
    assert!(audit.actions.iter().any(|a| a.by.as_deref() == Some("opa:bundle") && a.text.contains("r1")), "{audit:?}");
    assert!(!format!("{audit:?}").contains("--accept-gap"), "{audit:?}");
    assert_eq!(fixture.alarms().await?, "");
    Ok(())
}

#[tokio::test]
async fn last_good_bundle_stays_through_failures_and_restarts() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    fixture.publish("r1", &[NARROW]).await?;
    let undefined = signed(&[("a.rego", "package tidegate.residency\ndecision := input.missing")]);
    for (bundle, expected) in [
        (None, "HTTP 503"),
        (Some(b"<html>".to_vec()), "not a complete .tar.gz"),
        (Some(vec![0; 5 << 20]), "exceeds the limit of 4 MiB"),
        (Some(undefined), "was refused"),
    ] {
        lock(&fixture.fake).bundle = bundle;
        fixture.restart()?;
        fixture.poll().await?;
        let alarms = fixture.alarms().await?;
        assert!(alarms.contains(expected) && !alarms.contains("hidden"), "{expected}: {alarms}");
        assert!(fixture.server.text("/metrics").await?.1.contains("\ntidegate_bundle_failing 1\n"));
        assert_eq!(fixture.active().await?.as_deref(), Some("r1"));
    }
    for (flag, file) in [("--bundle-key", fixture.key.path()), ("--bundle-token", fixture.token.path())]
        .map(|(flag, file)| (flag, file.to_owned()))
    {
        std::fs::rename(&file, file.with_extension("away"))?;
        let error = fixture.publish(flag, &[NARROW]).await?.error;
        std::fs::rename(file.with_extension("away"), &file)?;
        assert!(error.as_ref().is_some_and(|error| error.contains(flag)), "{error:?}");
        fixture.poll().await?;
        assert_eq!((fixture.active().await?.as_deref(), fixture.alarms().await?), (Some(flag), String::new()));
    }
    Ok(())
}

#[tokio::test]
async fn widening_bundle_waits_for_an_admin_who_names_it() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    fixture.publish("r1", &[NARROW]).await?;
    let first = held(fixture.publish("r2", &[]).await?, "waiting", "WIDENS payroll/eu");
    let end = fixture.server.end()?;
    fixture.poll().await?;
    assert_eq!(fixture.server.end()?, end, "the refusal is journaled once");
    fixture.restart()?;
    let second = held(fixture.publish("r3", &[]).await?, "waiting", "economic moves to NL");
    assert!(fixture.alarms().await?.contains("waits for an admin: it widens residency"));
    let (path, operator) = ("/v1/bundle/approve", fixture.server.token.clone());
    let request = json!({"id": second.id, "reason": "reviewed", "at_once": true});
    assert_eq!(fixture.server.post(path, Some(&operator), &request).await?.0, StatusCode::FORBIDDEN);
    assert_eq!(fixture.as_admin(path, json!({"id": first.id})).await?.0, StatusCode::NOT_FOUND);
    assert_eq!(fixture.as_admin(path, json!({"id": ""})).await?.0, StatusCode::BAD_REQUEST);
    assert_eq!(fixture.as_admin(path, json!({"id": second.id, "dry_run": true})).await?.0, StatusCode::OK);
    assert_eq!(fixture.active().await?.as_deref(), Some("r1"));
    assert_eq!(fixture.as_admin(path, json!({"id": second.id})).await?.0, StatusCode::OK);
    assert_eq!((fixture.active().await?.as_deref(), fixture.alarms().await?), (Some("r3"), String::new()));
    let history: Rollouts = fixture.server.get("/v1/config/rollouts").await?;
    assert!(history.rollouts.last().is_some_and(|r| r.by == "root" && r.changes[0].starts_with("WIDENS")));
    // An old bundle that is served again has both reasons to wait.
    fixture.publish("r4", &[NARROW]).await?;
    let replayed = held(fixture.publish("r3", &[]).await?, "waiting", "it was active before");
    assert!(replayed.reasons[1].starts_with("WIDENS"), "{replayed:?}");
    Ok(())
}

#[tokio::test]
async fn widening_bundle_needs_two_admins_if_the_fleet_requires_approval() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    let mut documents = tidegate_config::example_payroll();
    documents.push(("access.yaml".to_owned(), ACCESS.to_owned()));
    let documents: Value = documents.into_iter().map(|(name, text)| json!({"name": name, "text": text})).collect();
    fixture.apply(json!({"documents": documents})).await?;
    fixture.publish("r1", &[NARROW]).await?;
    let offered = held(fixture.publish("r2", &[]).await?, "waiting", "WIDENS payroll/eu");
    let before: Approvals = fixture.server.get("/v1/approvals").await?;
    assert!(before.requests.is_empty(), "the poller must not count as the first admin");

    let (_, text) = fixture.as_admin("/v1/bundle/approve", json!({"id": offered.id})).await?;
    assert_eq!(serde_json::from_str::<ApiError>(&text)?.catalogued(), Code::ApprovalNeeded, "{text}");
    let waiting: Approvals = fixture.server.get("/v1/approvals").await?;
    let path = format!("/v1/approvals/{}/approve", waiting.requests.first().context("no request")?.id);
    let review = json!({"reason": "reviewed"});
    let (_, text) = fixture.server.post(&path, Some(&fixture.admin.0), &review).await?;
    assert_eq!(serde_json::from_str::<ApiError>(&text)?.catalogued(), Code::SelfApproval, "{text}");
    assert_eq!(fixture.active().await?.as_deref(), Some("r1"));

    let (status, text) = fixture.server.post(&path, Some(&fixture.second_admin), &review).await?;
    assert_eq!(status, StatusCode::OK, "{text}");
    assert_eq!(fixture.active().await?.as_deref(), Some("r2"));
    Ok(())
}

#[tokio::test]
async fn bundle_waits_for_a_new_gap_but_not_for_an_accepted_one() -> Result<()> {
    let (mut fixture, path) = (Fixture::new().await?, "/v1/bundle/approve");
    let only_de = ["eu NL economic", "eu NL safety", "eu NL voluntary"];
    let id = held(fixture.publish("r1", &only_de).await?, "waiting", "not protected: if ").id;
    assert_eq!(fixture.as_admin(path, json!({"id": id})).await?.0, StatusCode::CONFLICT);
    assert_eq!(fixture.as_admin(path, json!({"id": id, "accept_gap": true})).await?.0, StatusCode::OK);
    fixture.publish("r2", &only_de).await?;
    assert_eq!(fixture.active().await?.as_deref(), Some("r2"));
    Ok(())
}

#[tokio::test]
async fn configuration_keeps_the_bundle_unless_it_is_dropped() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    fixture.publish("r1", &[NARROW]).await?;
    let documents = example("capacity: 120 rps", "capacity: 121 rps");
    let answer = fixture.apply(json!({"documents": documents})).await?;
    assert!(answer.contains("replaces") && !answer.contains("WIDENS"), "{answer}");
    assert_eq!(fixture.active().await?.as_deref(), Some("r1"));
    let answer = fixture.apply(json!({"documents": documents, "drop_bundle": true})).await?;
    assert!(answer.contains("WIDENS"), "{answer}");
    held(fixture.poll().await?, "waiting", "it was active before");
    assert_eq!(fixture.active().await?, None);
    Ok(())
}

#[tokio::test]
async fn rollback_is_not_undone_by_the_next_poll() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    fixture.publish("r1", &[]).await?;
    let before: Configuration = fixture.server.get("/v1/config").await?;
    fixture.publish("r2", &[NARROW]).await?;
    fixture.apply(json!({"documents": before.documents})).await?;
    fixture.restart()?;
    held(fixture.poll().await?, "waiting", "it was active before");
    assert_eq!(fixture.active().await?.as_deref(), Some("r1"));
    fixture.publish("r3", &[NARROW]).await?;
    assert_eq!(fixture.active().await?.as_deref(), Some("r3"));
    Ok(())
}

#[tokio::test]
async fn change_that_was_compared_with_an_earlier_policy_is_refused() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    let (model, documents) =
        (fixture.server.app.model.latest().context("no model")?, tidegate_config::example_payroll());
    let candidate = crate::cluster::ServerContext::candidate(&*fixture.server.app, documents)?;
    let (from, from_policy) = (model.fleet.revision, Some(model.mask.bundle));
    fixture.publish("r1", &[NARROW]).await?;
    let command = ReloadCommand { candidate, from, from_policy, ..ReloadCommand::default() };
    let refusal = fixture.server.submit(OperatorCommand::Reload(Box::new(command))).unwrap_err();
    assert!(refusal.to_string().contains("another policy was applied"), "{refusal}");
    Ok(())
}

async fn until(what: &str, holds: impl AsyncFn() -> Result<bool>) -> Result<()> {
    let attempt = || async {
        match holds().await {
            Ok(false) => None,
            Ok(true) => Some(Ok(())),
            Err(error) => Some(Err(error)),
        }
    };
    tidegate_wait::until_some(what, Duration::from_secs(30), attempt).await?
}

#[tokio::test]
async fn decisions_are_uploaded_after_an_outage_and_match_the_api() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    let app = Arc::clone(&fixture.server.app);
    let export = tokio::spawn(opa::export(Arc::clone(&app.opa), app.flags.opa.decision_log().context("no URL")?));
    until("the alarm is raised", async || Ok(fixture.alarms().await?.contains("cannot upload decisions"))).await?;
    fixture.publish("r1", &[NARROW]).await?;
    lock(&fixture.fake).accepts_logs = true;
    let events: Vec<Value> = fixture.server.get("/v1/decision-log").await?;
    let ids = |events: &[Value]| events.iter().map(|e| e["decision_id"].to_string()).collect::<BTreeSet<_>>();
    assert_eq!(ids(&events).len(), events.len());
    let is_uploaded = || ids(&lock(&fixture.fake).events).is_superset(&ids(&events));
    until("the decisions are uploaded", async || Ok(is_uploaded() && fixture.alarms().await?.is_empty())).await?;
    let denial = events.iter().find(|event| event["result"]["reason"] == "listed").context("no denial")?;
    assert!(lock(&fixture.fake).events.contains(denial));
    assert_eq!(denial["path"], "tidegate/residency/decision");
    assert_eq!(denial["bundles"], json!({"tidegate": {"revision": "r1"}}));
    assert_eq!(denial["input"]["place"]["jurisdiction"], "NL");
    assert!(denial["timestamp"].as_str().and_then(tidegate_process::timestamp::parse).is_some());
    let first_plan = events.iter().find(|event| event["path"] == "tidegate/plan").context("no plan")?;
    assert!(first_plan["input"]["decision"] == 1 && first_plan["bundles"].is_null(), "{first_plan}");
    export.abort();
    Ok(())
}

#[tokio::test]
async fn economics_answers_and_errors_are_in_the_decision_log() -> Result<()> {
    use tidegate_controller::policy::EconomicsAnswer;
    let server = TestServer::new()?;
    let mut model = (*server.app.model.latest().context("no model")?).clone();
    let denial = tidegate_domain::PolicyAnswer { allow: false, reason: "at night".to_owned() };
    let answer = |(hour, result)| EconomicsAnswer { input: json!({"hour": hour}).to_string(), result };
    let answers = [(2, Ok(denial)), (3, Err("undefined".to_owned()))].map(answer);
    Arc::make_mut(&mut model.economy).policy_answers = Arc::new(answers.into());
    server.app.publish_model(Some(Arc::new(model)));
    let events: Vec<Value> = server.get("/v1/decision-log").await?;
    let events = events.iter().filter(|event| event["path"] == "tidegate/economics/decision");
    let found: Value =
        events.map(|e| json!([e["input"]["hour"], e["result"]["reason"], e["error"]["message"]])).collect();
    assert_eq!(found, json!([[2, "at night", null], [3, null, "undefined"]]));
    assert!(server.text("/metrics").await?.1.contains("\ntidegate_economics_policy_failing 1\n"));
    Ok(())
}
