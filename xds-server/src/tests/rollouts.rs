//! Tests of the steps of a configuration change: the narrowing first, then probes, then the rest.

use super::TestServer;
use crate::preflight::PreflightService;
use crate::publication::PublicationOutcome;
use anyhow::{Context, Result};
use axum::http::StatusCode;
use futures::StreamExt;
use serde_json::{Value, json};
use std::sync::Arc;
use tidegate_api::tokens::{Role, new_token};
use tidegate_controller::persist;
use tidegate_domain::Revision;
use tidegate_proto::v1::prober_preflight_server::ProberPreflight;
use tidegate_proto::v1::{PreflightReport, PreflightResult, Target, WatchPreflights, check};
use tokio::task::JoinSet;
use tonic::Request;

type Edit<'a> = (&'a str, &'a str);

const WRONG_PATH: Edit = ("path: /healthz", "path: /wrong");
const NEW_PORT: Edit = ("127.0.34.12, port: 8080", "127.0.34.12, port: 8081");
const ONLY_DE: Edit = ("permitted: [DE, NL]", "permitted: [DE]");
const LARGER: Edit = ("capacity: 120 rps", "capacity: 121 rps");

fn documents(edits: &[Edit<'_>]) -> Vec<(String, String)> {
    let edit = |text| edits.iter().fold(text, |text: String, (from, to)| text.replace(from, to));
    tidegate_config::example_payroll().into_iter().map(|(name, text)| (name, edit(text))).collect()
}

fn revision(edits: &[Edit<'_>]) -> Result<Revision> {
    Ok(tidegate_config::load_documents(documents(edits))?.fleet.revision)
}

fn has_wrong_path(target: &Target) -> bool {
    let kind = target.check.as_ref().and_then(|check| check.kind.as_ref());
    matches!(kind, Some(check::Kind::Http(http)) if http.path == "/wrong")
}

struct Fixture {
    server: TestServer,
    admin: String,
    probers: JoinSet<Result<()>>,
}

impl Fixture {
    fn new() -> Result<Self> {
        Self::running(&[])
    }

    fn running(edits: &[Edit<'_>]) -> Result<Self> {
        let (admin, line) = new_token("root", Role::Admin, None)?;
        let active = tidegate_config::load_documents(documents(edits))?;
        Ok(Self { server: TestServer::running(active, &line)?, admin, probers: JoinSet::new() })
    }

    /// Connects a prober for which exactly the targets that match `fails` fail.
    async fn prober(&mut self, vantage: &'static str, fails: fn(&Target) -> bool) -> Result<()> {
        let app = &self.server.app;
        let service = PreflightService { preflight: Arc::clone(&app.preflight), model: app.model.clone() };
        let mut requests = service.watch(Request::new(WatchPreflights { vantage: vantage.into() })).await?.into_inner();
        self.probers.spawn(async move {
            while let Some(request) = requests.next().await.transpose()? {
                let result = |target| PreflightResult { passed: Some(!fails(target)), cause: "HTTP status 404".into() };
                let results = request.targets.iter().map(result).collect();
                service
                    .report(Request::new(PreflightReport { vantage: vantage.into(), id: request.id, results }))
                    .await?;
            }
            Ok(())
        });
        Ok(())
    }

    /// Starts a rollout with these flags set. No edge is connected, so a canary cannot start.
    async fn apply(&mut self, edits: &[Edit<'_>], flags: &[&str]) -> Result<(StatusCode, String)> {
        let documents = documents(edits).into_iter().map(|(name, text)| json!({"name": name, "text": text}));
        let mut body = json!({"documents": documents.collect::<Value>(), "reason": "a test"});
        flags.iter().for_each(|flag| body[flag] = json!(true));
        self.server.post("/v1/config/rollouts", Some(&self.admin), &body).await
    }

    async fn reload(&mut self, edits: &[Edit<'_>]) -> Result<(StatusCode, String)> {
        let documents = documents(edits).into_iter().map(|(name, text)| json!({"name": name, "text": text}));
        let body = json!({"documents": documents.collect::<Value>(), "accept_gap": true, "reason": "a test"});
        self.server.post("/v1/config/reload", Some(&self.admin), &body).await
    }

    /// Why a server with an empty store does not start on these files.
    fn refusal_at_a_first_start(&self, edits: &[Edit<'_>]) -> Result<String> {
        let dir = super::directory_of(documents(edits))?;
        let refused = &self.server.app.metrics.widenings_refused;
        let started = crate::start::initial_candidate(dir.path(), None, None, refused);
        Ok(format!("{:#}", started.err().context("the server would start")?))
    }

    async fn has_alarm(&self, text: &str) -> Result<bool> {
        let shown: tidegate_api::Status = self.server.get("/v1/status").await?;
        Ok(shown.alarms.iter().any(|alarm| alarm.contains(text)))
    }

    /// The active revision, after checking that a restart would load the same.
    fn active(&self) -> Result<Revision> {
        let active = self.server.app.model.latest().context("no model")?.fleet.revision;
        let stored = persist::documents(&*self.server.app.store)?.context("no documents")?;
        let stored = stored.into_iter().map(|(name, text)| (name, String::from_utf8_lossy(&text).into_owned()));
        assert_eq!(tidegate_config::load_documents(stored.collect())?.fleet.revision, active);
        Ok(active)
    }
}

#[tokio::test]
async fn target_that_most_probers_see_failing_is_refused_unless_probes_are_skipped() -> Result<()> {
    let mut fixture = Fixture::new()?;
    fixture.prober("aws-1", |target| target.port == 8081).await?;
    fixture.prober("aws-2", |target| target.port == 8081).await?;
    fixture.prober("gcp-1", |_| false).await?;
    let (status, text) = fixture.apply(&[NEW_PORT], &["at_once"]).await?;
    let detail =
        "endpoint payroll-gcp-asia-southeast1-1 (127.0.34.12:8081/healthz): HTTP status 404 (from aws-1, aws-2)";
    assert!(status == StatusCode::CONFLICT && text.contains("TG-2020") && text.contains(detail), "{text}");
    assert_eq!(fixture.active()?, revision(&[])?);
    fixture.apply(&[NEW_PORT], &["at_once", "skip_probes"]).await?;
    assert_eq!(fixture.active()?, revision(&[NEW_PORT])?);
    Ok(())
}

#[tokio::test]
async fn absent_probers_an_isolated_prober_and_a_dead_endpoint_only_warn() -> Result<()> {
    let mut fixture = Fixture::new()?;
    let (_, text) = fixture.apply(&[WRONG_PATH], &["at_once"]).await?;
    assert!(text.contains("no prober answered this server, so 18 new or changed endpoints may be wrong"), "{text}");
    fixture.prober("aws-1", |target| target.host == "127.0.11.11").await?;
    let (_, text) = fixture.apply(&[], &["at_once"]).await?;
    assert!(text.contains("(127.0.11.11:8080/healthz) fails the active health check too"), "{text}");
    fixture.prober("gcp-1", |_| true).await?;
    let (_, text) = fixture.apply(&[NEW_PORT], &["at_once"]).await?;
    assert!(text.contains("fails for some probers: HTTP status 404 (from gcp-1)"), "{text}");
    assert_eq!(fixture.active()?, revision(&[NEW_PORT])?);
    Ok(())
}

#[tokio::test]
async fn narrowing_stays_when_the_rest_is_refused() -> Result<()> {
    for (rest, code) in [(WRONG_PATH, "TG-2020"), (LARGER, "TG-2011")] {
        let mut fixture = Fixture::new()?;
        fixture.prober("aws-1", has_wrong_path).await?;
        let (_, text) = fixture.apply(&[ONLY_DE, rest], &[]).await?;
        assert!(text.contains("TG-2005"), "{text}");
        let (status, text) = fixture.apply(&[ONLY_DE, rest], &["accept_gap", "dry_run"]).await?;
        assert!(status == StatusCode::OK && text.contains("narrowing of residency first"), "{text}");
        assert_eq!(fixture.active()?, revision(&[])?, "a refusal or a dry run changed something");
        let (_, text) = fixture.apply(&[ONLY_DE, rest], &["accept_gap"]).await?;
        let narrowed = revision(&[ONLY_DE])?;
        assert!(text.contains(code) && text.contains(&format!("in force as revision {narrowed}")), "{text}");
        assert_eq!(fixture.active()?, narrowed);
    }
    Ok(())
}

#[tokio::test]
async fn narrowing_alone_needs_no_canary_and_a_good_rest_follows_it() -> Result<()> {
    for (edits, flags) in [(&[ONLY_DE][..], &["accept_gap"][..]), (&[ONLY_DE, NEW_PORT], &["accept_gap", "at_once"])] {
        let mut fixture = Fixture::new()?;
        fixture.prober("aws-1", has_wrong_path).await?;
        let (status, text) = fixture.apply(edits, flags).await?;
        assert_eq!((status, fixture.active()?), (StatusCode::OK, revision(edits)?), "{text}");
    }
    Ok(())
}

#[tokio::test]
async fn stricter_policy_stays_when_the_rest_is_refused() -> Result<()> {
    let mut fixture = Fixture::new()?;
    let before = fixture.server.app.model.latest().context("no model")?.mask.bundle;
    let deny_all = "package tidegate.residency\ndecision := {\"allow\": false, \"reason\": \"no\"}\n";
    let (_, text) = fixture.apply(&[(tidegate_config::DEFAULT_POLICY, deny_all), LARGER], &["accept_gap"]).await?;
    assert!(text.contains("TG-2011") && text.contains("the narrowing of residency is in force"), "{text}");
    let mask = Arc::clone(&fixture.server.app.model.latest().context("no model")?.mask);
    assert!(mask.bundle != before && mask.answers.values().all(|answer| !answer.allow));
    assert_eq!(fixture.active()?, revision(&[])?);
    Ok(())
}

#[tokio::test]
async fn narrowing_is_refused_for_a_fault_that_the_active_revision_lacks() -> Result<()> {
    const LEAK: Edit = (
        "  routes:\n",
        "  unmatched: open\n  routes:\n    - { prefix: /eu, requestRedirect: { path: { replaceFullPath: /a } } }\n",
    );
    const BY_PATH: Edit = ("{ header: { name: x-residency-class, value: eu } }", "{ pathPrefix: /eu }");
    let mut fixture = Fixture::new()?;
    let (_, text) = fixture.apply(&[ONLY_DE, BY_PATH, LEAK], &["accept_gap", "at_once"]).await?;
    assert!(text.contains("TG-2003") && text.contains("the 302 redirect of `/eu`"), "{text}");
    assert_eq!(fixture.active()?, revision(&[])?);
    Ok(())
}

#[tokio::test]
async fn narrowing_that_cannot_be_published_is_stored_but_fails_under_an_alarm() -> Result<()> {
    let mut fixture = Fixture::new()?;
    fixture.server.app.publication.record(PublicationOutcome::Failed { cause: "a bug".to_owned() });
    let (status, text) = fixture.apply(&[ONLY_DE], &["accept_gap"]).await?;
    assert!(!status.is_success() && text.contains("no proxy gets it") && text.contains("a bug"), "{text}");
    assert_eq!(fixture.active()?, revision(&[ONLY_DE])?);
    let shown: tidegate_api::Status = fixture.server.get("/v1/status").await?;
    assert!(shown.alarms.iter().any(|alarm| alarm.ends_with("publishing fails: a bug")), "{shown:?}");
    Ok(())
}

/// A second service, whose routes take well over 64 MiB, to be put in front of the example's.
fn oversized_service() -> String {
    let value = |number| format!("{number}-{}", "x".repeat(200));
    let class =
        |n| format!("{{ name: c{n}, permitted: [DE, NL], match: {{ header: {{ name: x-c, value: {} }} }} }}", value(n));
    let classes: Vec<String> = (0..60).map(class).collect();
    let routes: Vec<String> = (0..100).map(|number| format!("{{ prefix: /{number}/ }}")).collect();
    format!(
        "apiVersion: tidegate/v1
kind: Service
name: large
spec:
  listener: {{ name: large, address: 0.0.0.0, port: 10001, trustedHops: [10.0.9.0/24] }}
  routes: [{}]
  classes: [{}]
  endpoints: [{{ region: aws/eu-central-1, host: 127.0.11.99, port: 8080 }}]
---
{SERVICE_START}",
        routes.join(", "),
        classes.join(", ")
    )
}

const SERVICE_START: &str = "# The service, its residency classes";
const TOO_LARGE: &str = "the routes of listener `large` take more than the limit of 64 MiB";

#[tokio::test]
async fn oversized_routes_are_refused_without_a_canary_and_at_a_first_start() -> Result<()> {
    let service = oversized_service();
    let edits = [(SERVICE_START, service.as_str())];
    let mut fixture = Fixture::new()?;
    let (_, text) = fixture.apply(&edits, &["accept_gap", "at_once", "skip_probes"]).await?;
    assert!(text.contains("TG-2003") && text.contains(TOO_LARGE), "{text}");
    assert_eq!(fixture.active()?, revision(&[])?);

    let error = fixture.refusal_at_a_first_start(&edits)?;
    assert!(error.contains(TOO_LARGE), "{error}");
    Ok(())
}

#[tokio::test]
async fn stored_revision_with_oversized_routes_can_be_narrowed() -> Result<()> {
    let service = oversized_service();
    let large = (SERVICE_START, service.as_str());
    let mut fixture = Fixture::running(&[large])?;
    let (status, text) = fixture.apply(&[ONLY_DE, large], &["accept_gap", "at_once"]).await?;
    assert!(status == StatusCode::OK && text.contains(&format!("still to fix: {TOO_LARGE}")), "{text}");
    assert_eq!(fixture.active()?, revision(&[ONLY_DE, large])?);
    Ok(())
}

const AT_ONCE: &[&str] = &["accept_gap", "at_once"];
/// A policy that forbids the Netherlands to the class `eu` alone.
const POLICY_WITHOUT_NL: Edit = (
    tidegate_config::DEFAULT_POLICY,
    r#"package tidegate.residency
default decision := {"allow": true, "reason": ""}
decision := {"allow": false, "reason": "an audit"} if {
    input.class == "eu"
    input.place.jurisdiction == "NL"
}
"#,
);

/// An edit that is known to take requests abroad, and a part of its fault's message.
struct KnownLeak {
    edit: Edit<'static>,
    message: &'static str,
}

const KNOWN_LEAKS: [KnownLeak; 3] = [
    KnownLeak {
        edit: ("jurisdiction: BE", "jurisdiction: NL"),
        message: "gcp/europe-west1 is declared in NL, but its provider runs it in BE",
    },
    KnownLeak {
        edit: ("  routes:\n", "  unmatched: open\n  routes:\n"),
        message: "the `unmatched` class `open` is wider than `eu`",
    },
    KnownLeak {
        edit: ("{ header: { name: x-residency-class, value: open } }", "{ pathPrefix: /open }"),
        message: "requests of `payroll/eu` that also match the wider class `open` leave their countries",
    },
];

#[tokio::test]
async fn known_leak_is_refused_by_an_apply_a_reload_and_a_first_start() -> Result<()> {
    for KnownLeak { edit, message } in KNOWN_LEAKS {
        let mut fixture = Fixture::new()?;
        let (_, applied) = fixture.apply(&[edit], AT_ONCE).await?;
        assert!(applied.contains("TG-2003") && applied.contains(message), "{applied}");
        let (_, reloaded) = fixture.reload(&[edit]).await?;
        assert!(reloaded.contains("TG-2003") && reloaded.contains(message), "{reloaded}");
        assert_eq!(fixture.active()?, revision(&[])?);
        let error = fixture.refusal_at_a_first_start(&[edit])?;
        assert!(error.contains(message), "{error}");
    }
    Ok(())
}

#[tokio::test]
async fn stored_leak_starts_under_an_alarm_and_refuses_every_change_but_a_narrowing() -> Result<()> {
    for KnownLeak { edit, message } in KNOWN_LEAKS {
        let mut fixture = Fixture::running(&[edit])?;
        assert!(fixture.has_alarm(message).await?, "{message}");
        let dir = super::directory_of(documents(&[edit]))?;
        let stored = persist::documents(&*fixture.server.app.store)?;
        crate::start::initial_candidate(dir.path(), stored, None, &fixture.server.app.metrics.widenings_refused)?;
        let (_, text) = fixture.apply(&[edit, LARGER], AT_ONCE).await?;
        assert!(text.contains("TG-2003") && text.contains(message), "{text}");

        let (status, text) = fixture.apply(&[edit, POLICY_WITHOUT_NL], AT_ONCE).await?;
        assert!(status == StatusCode::OK && text.contains("still to fix"), "{text}");
        let narrowed = [edit, POLICY_WITHOUT_NL, ONLY_DE];
        let (_, text) = fixture.apply(&narrowed, AT_ONCE).await?;
        assert_eq!(fixture.active()?, revision(&narrowed)?, "{text}");
        let narrower = [edit, POLICY_WITHOUT_NL, ONLY_DE, ("[SG, US, DE, NL]", "[US, DE, NL]")];
        let (_, text) = fixture.reload(&narrower).await?;
        assert_eq!(fixture.active()?, revision(&narrower)?, "{text}");
        assert!(fixture.has_alarm(message).await?, "{message}");
    }
    Ok(())
}

/// Puts a service in front of the example's, whose fallback `rest` has the same countries as its class `eu`.
const WITH_SHOP: Edit = (
    SERVICE_START,
    "apiVersion: tidegate/v1
kind: Service
name: shop
spec:
  listener: { name: shop, address: 0.0.0.0, port: 10001, trustedHops: [] }
  unmatched: rest
  classes:
    - { name: eu, permitted: [NL, DE], match: { pathPrefix: /eu } }
    - { name: rest, permitted: [NL, DE], match: { pathPrefix: /rest } }
  endpoints: [{ region: aws/eu-central-1, host: 127.0.11.99, port: 8080 }]
---
# The service, its residency classes",
);
const NARROW_THE_FALLBACK: &str = "narrow `rest` to [DE], or write `unmatched: eu`";

#[tokio::test]
async fn narrowing_that_leaves_the_fallback_wider_says_what_else_to_narrow() -> Result<()> {
    let eu = ("name: eu, permitted: [NL, DE]", "name: eu, permitted: [DE]");
    let rest = ("name: rest, permitted: [NL, DE]", "name: rest, permitted: [DE]");
    let mut fixture = Fixture::running(&[WITH_SHOP])?;
    let (_, text) = fixture.apply(&[WITH_SHOP, eu], AT_ONCE).await?;
    assert!(text.contains(NARROW_THE_FALLBACK) && text.contains("NOT in force"), "{text}");
    assert_eq!(fixture.active()?, revision(&[WITH_SHOP])?);
    let (_, text) = fixture.apply(&[WITH_SHOP, eu, rest], AT_ONCE).await?;
    assert_eq!(fixture.active()?, revision(&[WITH_SHOP, eu, rest])?, "{text}");
    Ok(())
}

#[tokio::test]
async fn policy_that_leaves_the_fallback_wider_is_applied_under_an_alarm() -> Result<()> {
    let mut fixture = Fixture::running(&[WITH_SHOP])?;
    assert!(!fixture.has_alarm(NARROW_THE_FALLBACK).await?);
    let (status, text) = fixture.apply(&[WITH_SHOP, POLICY_WITHOUT_NL], AT_ONCE).await?;
    assert!(status == StatusCode::OK && text.contains(NARROW_THE_FALLBACK), "{text}");
    assert!(fixture.has_alarm(NARROW_THE_FALLBACK).await?);
    Ok(())
}
