//! Tests of the controller, an on-disk store and the API handlers together, without sockets.

mod approvals;
mod forward;
mod grants;
mod impact;
mod incidents;
mod notices;
mod opa;
mod outages;
mod problems;
mod retention;
mod roles;
mod rollouts;
mod stale_files;
mod store;
mod stored_tokens;
mod upgrade;
mod volumes;
mod writes;

use crate::admission::Groups;
use crate::app::{App, Stores};
use crate::flags::Cli;
use crate::metrics::Metrics;
use crate::runtime::clock;
use crate::{Assets, http, start};
use anyhow::{Context, Result, ensure};
use axum::body::Body;
use axum::http::{Request, StatusCode};
use clap::Parser;
use futures::StreamExt;
use include_dir::include_dir;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tempfile::TempDir;
use tidegate_api::tokens::{Role, Tokens, new_token};
use tidegate_api::{ApiError, Audit, Checks, DecisionDetail, EventLine, SplitLine, WhatIf};
use tidegate_cells::global::{Proposer, commit};
use tidegate_controller::{
    CommandReply, Controller, Denial, Effect, EventNotification, HeadProposal, IncomingReport, Input, OperatorCommand,
    RampCommand, StoreState, Ticket, history, keys, notification_from_entry, persist,
};
use tidegate_domain::{Millis, RttClass, TargetState, VantageHealth};
use tidegate_global::GlobalStore;
use tidegate_proto::v1::{UpdatesRequest, server_news_server::ServerNews};
use tidegate_store::record::{Decision, Entry, EntryBody, encode_entry};
use tidegate_store::{Op, Store, Txn};
use tidegate_xds::server::{ChannelObserver, Engine, EngineConfig, Limits, PeerInfo, TokioClock};
use tokio::sync::mpsc;
use tower::ServiceExt;

static ASSETS: Assets = Assets {
    runbooks: include_dir!("$CARGO_MANIFEST_DIR/../docs/runbooks"),
    console: include_dir!("$CARGO_MANIFEST_DIR/../console/dist"),
    openapi: include_str!("../../docs/openapi.json"),
};

/// A policy that allows everything.
const OPEN_POLICY: &str =
    "package tidegate.residency\nimport rego.v1\ndecision := {\"allow\": true, \"reason\": \"\"}\n";

struct TestServer {
    dir: Arc<TempDir>,
    app: Arc<App>,
    /// Inputs sent by the handlers.
    inputs: mpsc::Receiver<Input>,
    token: String,
    controller: Controller,
    /// The store of the head, if the server belongs to a cell.
    global: Option<Arc<dyn GlobalStore>>,
    answer: Option<Result<CommandReply, Denial>>,
}

pub(crate) fn engine() -> Engine {
    Engine::new(EngineConfig {
        identifier: "server-1".to_owned(),
        limits: Limits::default(),
        clock: Arc::new(TokioClock::default()),
        admission: Arc::new(Groups::default()),
        observer: ChannelObserver::new(16).0,
    })
}

/// Reads a response's status and whole body.
async fn status_and_text(response: axum::response::Response) -> Result<(StatusCode, String)> {
    let status = response.status();
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await?;
    Ok((status, String::from_utf8(body.to_vec())?))
}

pub(crate) fn example() -> Result<tidegate_config::Loaded> {
    tidegate_config::load_documents(tidegate_config::example_payroll()).map_err(|f| anyhow::anyhow!("{f}"))
}

/// A configuration directory with these files, which are given as path and text.
pub(crate) fn directory_of(files: Vec<(String, String)>) -> Result<TempDir> {
    let dir = tempfile::tempdir()?;
    for (name, text) in files {
        let file = dir.path().join(name);
        std::fs::create_dir_all(file.parent().context("no directory")?)?;
        std::fs::write(file, text)?;
    }
    Ok(dir)
}

impl TestServer {
    fn new() -> Result<Self> {
        Self::with_tokens("")
    }

    /// Creates a server that accepts Anna's token and those in `more`.
    fn with_tokens(more: &str) -> Result<Self> {
        Self::running(example()?, more)
    }

    /// Creates a server on which `active` is committed, whatever its faults.
    fn running(active: tidegate_config::Loaded, more: &str) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let mut server = Self::on(start::open(&dir.path().join("store"))?, Arc::new(dir), more)?;
        let candidate = start::candidate(active, &server.app.metrics.widenings_refused);
        let loaded = persist::load(&*server.app.store, candidate.map_err(|e| anyhow::anyhow!("{e:?}"))?, "0.0.0")?;
        server.process(Input::Loaded(Box::new(loaded)))?;
        Ok(server)
    }

    /// Creates a server on `store`, which is in `dir`, without loading its state.
    fn on(store: Arc<dyn Store>, dir: Arc<TempDir>, more_tokens: &str) -> Result<Self> {
        let (token, line) = new_token("anna", Role::Operator, None)?;
        let (flags, tokens) =
            (Cli::parse_from(["xds-server"]).serve, Tokens::parse(&format!("{line}\n{more_tokens}"))?);
        let (sender, inputs) = mpsc::channel(16);
        let app = Arc::new(App::new(
            flags,
            None,
            engine(),
            Stores { own: store, global: None },
            sender,
            tokens,
            Metrics::new()?,
        ));
        Ok(Self { dir, app, inputs, token, controller: Controller::new(), global: None, answer: None })
    }

    /// Runs the main loop's work on this thread.
    fn process(&mut self, input: Input) -> Result<()> {
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            let mut effects = self.controller.handle(input, clock::now());
            effects.extend(self.controller.step(clock::now()));
            for effect in effects {
                match effect {
                    Effect::Persist { number, end_revision, puts, blobs, safety, term } => {
                        let answer = persist::write(&*self.app.store, end_revision, puts, &blobs, safety, term);
                        inputs.push(Input::Stored { number, answer });
                    }
                    Effect::Notify(event) => self.app.events.emit(event, true),
                    Effect::Reply { ticket, answer } => {
                        self.answer = Some(answer.clone());
                        self.app.reply(ticket, answer);
                    }
                    Effect::Campaign { .. } | Effect::Heartbeat { .. } | Effect::Follow => {
                        anyhow::bail!("a single server holds no elections")
                    }
                    Effect::ReadHead { .. }
                    | Effect::Publish { .. }
                    | Effect::Canary(_)
                    | Effect::Targets(_)
                    | Effect::Suspects(_)
                    | Effect::Acked { .. }
                    | Effect::Detected { .. } => {}
                    Effect::CommitHead(proposal) => {
                        let store = self.global.as_deref().context("this fleet has no cells")?;
                        let HeadProposal { number, state, agreeing, change, documents } = *proposal;
                        let proposer = Proposer { state: &state, agreeing: &agreeing, wall: clock::wall() };
                        let result = commit(store, proposer, change, documents.as_deref()).map(Box::new);
                        inputs.push(Input::HeadCommitted { number, result });
                    }
                    Effect::Stop { why } => anyhow::bail!(why),
                }
            }
        }
        self.app.publish_model(self.controller.model().map(Arc::new));
        Ok(())
    }

    fn submit(&mut self, command: OperatorCommand) -> Result<()> {
        let (by, reason) = ("anna".to_owned(), "a test".to_owned());
        self.process(Input::Command { ticket: Ticket(1), by, reason, command })?;
        let answer = self.answer.take().context("no answer")?;
        answer.map(|_| ()).map_err(|denial| anyhow::anyhow!("{denial:?}"))
    }

    fn refused(&mut self, request: String) -> Result<()> {
        let [by, reason, why] = ["anna", "a test", "no"].map(str::to_owned);
        self.process(Input::Refused { by, reason, request, why })
    }

    /// A server newly started on the same store, with no events in memory.
    fn restarted(&self) -> Result<Self> {
        let server = Self::on(Arc::clone(&self.app.store), Arc::clone(&self.dir), "")?;
        server.app.publish_model(self.app.model.latest());
        Ok(server)
    }

    async fn response(&self, path: &str) -> Result<axum::response::Response> {
        let request = Request::get(path).header("authorization", format!("Bearer {}", self.token));
        Ok(http::router(Arc::clone(&self.app), &ASSETS).oneshot(request.body(Body::empty())?).await?)
    }

    async fn text(&self, path: &str) -> Result<(StatusCode, String)> {
        status_and_text(self.response(path).await?).await
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let (status, text) = self.text(path).await?;
        ensure!(status.is_success(), "{path}: {status}: {text}");
        Ok(serde_json::from_str(&text)?)
    }

    async fn events(&self, query: &str) -> Result<Vec<EventLine>> {
        let (status, text) = self.text(&format!("/v1/events?{query}")).await?;
        ensure!(status.is_success(), "{query}: {status}: {text}");
        text.lines().map(|l| Ok(serde_json::from_str(l)?)).collect()
    }

    fn end(&self) -> Result<u64> {
        Ok(history::end(&*self.app.store)?.sequence)
    }
}

/// Journals copies of the first decision with IDs up to `newest`.
fn more_decisions(server: &TestServer, newest: u64) -> Result<()> {
    let store = &*server.app.store;
    let mut model = (*server.app.model.latest().context("a snapshot")?).clone();
    let first = history::decision(store, 1)?.context("the first decision")?;
    let mut end = history::end(store)?;
    for id in 2..=newest {
        let body = EntryBody::Decision(Decision { id, ..first.clone() });
        let entry = Entry::following(&end, first.at, body);
        end = entry.link();
        store.txn(Txn::of(vec![
            Op::put(keys::journal(entry.sequence), encode_entry(&entry)),
            Op::put(keys::decision(id), entry.sequence.to_be_bytes()),
            Op::put(keys::END, keys::encode_end(&end)),
        ]))?;
    }
    model.decision.as_mut().context("the newest decision")?.id = newest;
    server.app.publish_model(Some(Arc::new(model)));
    Ok(())
}

fn sequences(events: &[EventLine]) -> Vec<u64> {
    events.iter().map(|e| e.sequence).collect()
}

#[tokio::test]
async fn audit_pages_verify_the_whole_chain() -> Result<()> {
    let mut server = TestServer::new()?;
    for n in 0..30 {
        server.refused(format!("thing {n}"))?;
    }
    let walk = async |server: &TestServer| -> Result<(Vec<String>, u64, Vec<String>)> {
        let (mut actions, mut checked, mut errors, mut after) = (Vec::new(), 0, Vec::new(), Some(0));
        while let Some(from) = after {
            let page: Audit = server.get(&format!("/v1/audit?after={from}&limit=7")).await?;
            ensure!(page.entries_checked <= 7, "{page:?}");
            actions.extend(page.actions.into_iter().map(|a| a.about));
            checked += page.entries_checked;
            errors.extend(page.chain_error);
            after = page.next;
        }
        Ok((actions, checked, errors))
    };
    let (actions, checked, errors) = walk(&server).await?;
    assert_eq!(actions, (0..30).map(|n| format!("thing {n}")).collect::<Vec<_>>());
    assert_eq!((checked, errors), (server.end()?, vec![]));
    let whole: Audit = server.get("/v1/audit").await?;
    assert_eq!((whole.actions.len(), whole.next), (30, None));
    // Replacing an entry breaks the chain on that entry's page.
    let other = server.app.store.get(&keys::journal(12))?.context("entry 12")?.value;
    server.app.store.txn(Txn::of(vec![Op::put(keys::journal(10), other)]))?;
    assert_eq!(walk(&server).await?.2.len(), 1);
    // So does deleting an entry at a page boundary.
    server.app.store.txn(Txn::of(vec![Op::delete(keys::journal(14))]))?;
    assert!(!walk(&server).await?.2.is_empty());
    Ok(())
}

#[tokio::test]
async fn decisions_are_paginated_and_default_to_latest() -> Result<()> {
    #[derive(serde::Deserialize)]
    struct Page {
        decisions: Vec<DecisionDetail>,
    }
    let server = TestServer::new()?;
    let newest = 5;
    more_decisions(&server, newest)?;
    let mut ids: Vec<u64> = Vec::new();
    loop {
        let after = ids.last().copied().unwrap_or(0);
        let page: Page = server.get(&format!("/v1/decisions?after={after}&limit=2")).await?;
        assert!(page.decisions.len() <= 2);
        if page.decisions.is_empty() {
            break;
        }
        ids.extend(page.decisions.iter().map(|d| d.line.id));
    }
    assert_eq!(ids, (1..=newest).collect::<Vec<_>>());
    let last: Page = server.get("/v1/decisions?limit=2").await?;
    assert_eq!(last.decisions.iter().map(|d| d.line.id).collect::<Vec<_>>(), [newest - 1, newest]);
    Ok(())
}

#[tokio::test]
async fn resumed_event_stream_falls_back_to_journal() -> Result<()> {
    let mut before = TestServer::new()?;
    for n in 0..300 {
        before.refused(format!("thing {n}"))?;
    }
    let (server, end) = (before.restarted()?, before.end()?);
    assert!(end >= 300);
    assert_eq!(sequences(&server.events("from=3").await?), (4..=end).collect::<Vec<_>>());
    assert_eq!(sequences(&server.events("from=3&limit=5").await?), (4..=8).collect::<Vec<_>>());
    assert_eq!(sequences(&server.events("last=4").await?), (end - 3..=end).collect::<Vec<_>>());
    // Events still in memory keep their monotonic timestamps.
    assert!(before.events("last=4").await?.iter().all(|e| e.mono_ns > 0));
    // Denials keep their kind on disk.
    let denied = server.events("from=0&denied=true").await?;
    assert_eq!(denied.len(), 300);
    assert!(denied.iter().all(|e| e.kind == "refused"), "{denied:?}");
    // Past events, then new ones, each exactly once.
    let mut body =
        server.response(&format!("/v1/events?follow=true&from={}", end - 2)).await?.into_body().into_data_stream();
    let event = history::entries(&*server.app.store, end - 1, end, 1)?;
    let mut next = notification_from_entry(&event[0]);
    next.sequence = end + 1;
    server.app.events.emit(next, true);
    for expected in [end - 1, end, end + 1] {
        let line = body.next().await.context("the stream ended")??;
        assert_eq!(serde_json::from_slice::<EventLine>(&line)?.sequence, expected);
    }
    // While the store is unavailable, the latest events come from memory, but a request for older ones fails instead of
    // returning a partial list.
    before.app.store.txn(Txn::of(vec![Op::put(keys::END, b"no end")]))?;
    assert_eq!(sequences(&before.events("last=4").await?), (end - 3..=end).collect::<Vec<_>>());
    assert_eq!(server.text("/v1/events?from=3").await?.0, StatusCode::SERVICE_UNAVAILABLE);
    Ok(())
}

#[tokio::test]
async fn follower_events_come_from_journal() -> Result<()> {
    let mut leader = TestServer::new()?;
    (0..5).try_for_each(|n| leader.refused(format!("thing {n}")))?;
    let (server, end) = (leader.restarted()?, leader.end()?);
    let event = |n: u64| -> Result<EventNotification> {
        Ok(notification_from_entry(&history::entries(&*leader.app.store, n - 1, n, 1)?[0]))
    };
    crate::cluster::emit_journal(&*server.app)?;
    assert_eq!(sequences(&server.events("last=100").await?), (1..=end).collect::<Vec<_>>());
    // As leader it emitted an event that was never journaled. Then another server wrote.
    let lost = EventNotification { sequence: end + 1, text: "never journalled".to_owned(), ..event(end)? };
    server.app.events.emit(lost, true);
    // Events that a follower generates go only to its log.
    server.app.events.emit(EventNotification { sequence: 0, ..event(end)? }, false);
    leader.refused("one more thing".to_owned())?;
    crate::cluster::emit_journal(&*server.app)?;
    let events = server.events("last=100").await?;
    assert_eq!(events.last().map(|e| e.about.as_str()), Some("one more thing"));
    assert!(events.iter().all(|e| e.sequence > 0 && e.text != "never journalled"), "{events:?}");
    Ok(())
}

#[tokio::test]
async fn invalid_path_and_query_return_api_errors() -> Result<()> {
    let server = TestServer::new()?;
    for path in ["audit?after=x", "events?last=-1", "decisions?limit=1.5", "decisions/seven", "drains/x"] {
        let (status, text) = server.text(&format!("/v1/{path}")).await?;
        let error: ApiError = serde_json::from_str(&text).with_context(|| format!("{path}: {text}"))?;
        assert_eq!((status, error.code.as_str()), (StatusCode::BAD_REQUEST, "TG-1003"), "{path}");
        assert!(!error.remedy.is_empty() && !error.message.is_empty(), "{path}");
    }
    Ok(())
}

#[tokio::test]
async fn what_if_uses_current_state_and_rejects_unknown_locations() -> Result<()> {
    let mut server = TestServer::new()?;
    let fleet = example()?.fleet;
    for vantage in &fleet.vantages {
        server.process(Input::Report(IncomingReport {
            is_signed: false,
            vantage: vantage.name.to_string(),
            incarnation: 1,
            sequence: 1,
            revision: fleet.revision.short(),
            local_health: VantageHealth { references_reached: 3, reference_networks: 3, unreliable: false },
            targets: vec![TargetState::Ok; fleet.endpoints.len()],
            rtt: vec![RttClass(4); fleet.endpoints.len()],
            causes: Vec::new(),
        }))?;
    }
    let found: WhatIf = server.get("/v1/plan?lose=aws,gcp/europe-west4").await?;
    assert!(found.gaps.is_empty(), "{:?}", found.gaps);
    let sent = |lines: &[SplitLine], location: &str| {
        lines.iter().flat_map(|l| &l.weights).filter(|w| w.region.starts_with(location)).count()
    };
    assert_eq!(found.lost, ["aws", "gcp/europe-west4"]);
    assert!(sent(&found.before, "aws/") > 0 && sent(&found.before, "gcp/europe-west4") > 0, "{found:?}");
    assert_eq!((sent(&found.after, "aws/"), sent(&found.after, "gcp/europe-west4")), (0, 0), "{found:?}");
    assert_eq!(found.after.len(), found.before.len());
    for (query, status, expected) in [("lose=aws,nowhere", 404, "nowhere"), ("lose=", 400, "lost"), ("", 400, "lose")] {
        let (got, text) = server.text(&format!("/v1/plan?{query}")).await?;
        assert!(got.as_u16() == status && text.contains(expected), "{query}: {got}: {text}");
    }
    // A what-if query changes nothing and is not audited.
    let audit: Audit = server.get("/v1/audit").await?;
    assert!(audit.actions.is_empty(), "{audit:?}");
    Ok(())
}

#[tokio::test]
async fn peer_updates_require_server_identity() -> Result<()> {
    let server = TestServer::new()?;
    for (proven, refused) in [(None, false), (Some("server/server-2"), false), (Some("edge/edge-de"), true)] {
        let mut request = tonic::Request::new(UpdatesRequest::default());
        request.extensions_mut().insert(PeerInfo { address: None, identity: proven.map(str::to_owned) });
        let answer = server.app.peers.news(request).await;
        // An authorized peer gets an unsupported-version error instead.
        let status = answer.err().context("an empty request succeeded")?;
        ensure!((status.code() == tonic::Code::PermissionDenied) == refused, "{proven:?}: {status}");
    }
    Ok(())
}

#[tokio::test]
async fn every_failing_check_has_a_hint() -> Result<()> {
    let server = TestServer::new()?;
    let checks: Checks = server.get("/v1/checks").await?;
    let names: std::collections::BTreeSet<&String> = checks.checks.iter().map(|check| &check.name).collect();
    assert_eq!(names.len(), 24, "{names:?}");
    assert!(checks.checks.iter().all(|c| (c.grade == "ok") == c.hint.is_empty()), "{checks:?}");
    let grade = |name: &str| checks.checks.iter().find(|c| c.name == name).map(|c| c.grade.as_str());
    assert_eq!(grade("vantages vote"), Some("failed"));
    assert_eq!(grade("edges are connected"), Some("warning"));
    assert_eq!(grade("the store keeps writes"), Some("ok"));
    Ok(())
}

/// The check ignores the directory's contents at startup and how the active configuration was applied.
#[tokio::test]
async fn directory_check_uses_current_contents() -> Result<()> {
    let (mut server, dir) = (TestServer::new()?, tempfile::tempdir()?);
    Arc::get_mut(&mut server.app).context("the app is shared")?.flags.config = Some(dir.path().to_owned());
    let found = async |server: &TestServer| -> Result<String> {
        let checks: Checks = server.get("/v1/checks").await?;
        let line = checks.checks.into_iter().find(|c| c.name == "the configuration directory is what runs");
        let line = line.context("it is not checked")?;
        ensure!((line.grade == "ok") == (line.found == "yes"), "{line:?}");
        Ok(line.found)
    };
    let empty = found(&server).await?;
    assert!(empty.contains("cannot be used") && empty.contains("there is no configuration here"), "{empty}");
    std::fs::create_dir(dir.path().join("policy"))?;
    for (name, text) in tidegate_config::example_payroll() {
        std::fs::write(dir.path().join(name), text)?;
    }
    assert_eq!(found(&server).await?, "yes");
    for (name, from, to, expected) in [
        ("policy.yaml", "settle: 10s", "settle: 10s # a note", "yes"),
        ("policy.yaml", "settle: 10s", "settle: 20s", "the configuration in "),
        ("policy.yaml", "settle: 20s", "settle: 10s", "yes"),
        ("policy/residency.rego", "import rego.v1", "import rego.v1 # a note", "the policy in "),
    ] {
        let path = dir.path().join(name);
        let text = std::fs::read_to_string(&path)?;
        ensure!(text.contains(from), "{name} has no `{from}`");
        std::fs::write(path, text.replace(from, to))?;
        let found = found(&server).await?;
        assert!(found.starts_with(expected), "{name}, {to}: {found}");
    }
    Ok(())
}

#[tokio::test]
async fn impaired_provider_api_appears_in_all_views() -> Result<()> {
    let mut server = TestServer::new()?;
    let (provider, duration) = ("aws".to_owned(), Millis(3_600_000));
    server.submit(OperatorCommand::ProviderApi { provider, impaired: Some(true), duration })?;
    server.process(Input::Tick)?;
    let status: tidegate_api::Status = server.get("/v1/status").await?;
    let shown = status.unhealthy.iter().find(|u| u.what == "api aws").context("not in status")?;
    assert_eq!((shown.health.as_str(), shown.evidence.as_str()), ("in trouble", "anna marked it as impaired: a test"));
    let verdicts: tidegate_api::Verdicts = server.get("/v1/verdicts").await?;
    assert!(verdicts.findings.iter().any(|f| (f.kind.as_str(), f.name.as_str()) == ("api", "aws")), "{verdicts:?}");
    let region: tidegate_api::Explanation = server.get("/v1/explain/region/aws/us-east-1").await?;
    assert!(
        region.messages.contains(&"api aws is impaired: anna marked it as impaired: a test".to_owned()),
        "{region:?}"
    );
    let reasons = region.locations.iter().flat_map(|p| &p.reasons);
    assert!(reasons.into_iter().any(|r| r.starts_with("the API of aws is impaired")), "{region:?}");
    let (_, page) = server.text("/metrics").await?;
    for (provider, value) in [("aws", 1), ("gcp", 0)] {
        let line = format!("tidegate_provider_api_trouble{{provider=\"{provider}\"}} {value}");
        assert!(page.lines().any(|l| l == line), "{line}: {page}");
    }
    assert!(page.contains("tidegate_override_ends_timestamp_seconds{kind=\"api_word\"}"), "{page}");
    Ok(())
}

/// Any subject with a verdict can be explained, healthy or not.
#[tokio::test]
async fn explain_shows_evidence_and_what_would_change_verdict() -> Result<()> {
    let mut server = TestServer::new()?;
    server.process(Input::Tick)?;
    for (about, parts) in [("provider/aws", 3), ("region/aws/us-east-1", 1), ("endpoint/payroll-aws-us-east-1-0", 1)] {
        let found: tidegate_api::Explanation = server.get(&format!("/v1/explain/{about}")).await?;
        let first = found.messages.first().context("no message")?;
        assert!(first.starts_with("it is unknown: no prober can vote on it"), "{about}: {first}");
        assert!(found.would_change.iter().any(|s| s.contains("probers to be eligible")), "{found:?}");
        let regions: std::collections::BTreeSet<&str> = found.locations.iter().map(|p| p.region.as_str()).collect();
        assert_eq!(regions.len(), parts, "{about}: {regions:?}");
        assert!(found.verdicts.iter().any(|v| about.ends_with(&v.name)), "{about}");
    }
    let outside: tidegate_api::Explanation = server.get("/v1/explain/provider/outside").await?;
    assert_eq!(outside.messages.first().map(String::as_str), Some("it has no endpoints, so there is no verdict"));
    let (status, text) = server.text("/v1/explain/endpoint/payroll").await?;
    assert!(status == StatusCode::NOT_FOUND && text.contains("payroll-aws-eu-central-1-0"), "{status}: {text}");
    Ok(())
}

#[tokio::test]
async fn scrape_is_consistent_and_counters_are_typed() -> Result<()> {
    let mut server = TestServer::new()?;
    let end = clock::wall() + Millis(3_600_000);
    server.submit(OperatorCommand::Ramp(RampCommand::Abort))?;
    let (_, page) = server.text("/metrics").await?;
    for counter in ["cycles", "plans_refused", "plans_held", "decisions_superseded", "journal_entries_dropped"] {
        assert!(page.contains(&format!("# TYPE tidegate_{counter}_total counter")), "{counter}: {page}");
    }
    let value = |name: &str| -> Option<f64> { page.lines().find_map(|l| l.strip_prefix(name)?.trim().parse().ok()) };
    assert!(value("tidegate_store_file_bytes").is_some_and(|v| v > 0.0), "{page}");
    assert!(value("tidegate_store_reserve_bytes").is_some_and(|v| v > 0.0), "{page}");
    assert_eq!(value("tidegate_places_unresolved"), Some(0.0));
    // The server's gossip metrics have the same names as a prober's.
    assert_eq!(value("tidegate_gossip_members"), Some(0.0));
    assert_eq!(value("tidegate_gossip_dropped_total{reason=\"forged\"}"), Some(0.0));
    assert!(page.contains("# TYPE tidegate_gossip_rejoins_total counter"), "{page}");
    let abort = value("tidegate_override_ends_timestamp_seconds{kind=\"ramp_abort\"}").context("no end is shown")?;
    assert!((abort - (end.0 / 1000) as f64).abs() < 60.0, "{abort}");
    assert_eq!(value("tidegate_override_ends_timestamp_seconds{kind=\"drain\"}"), Some(0.0));
    // Concurrent scrapes each see every series.
    let lines = page.lines().filter(|l| !l.starts_with('#')).count();
    let app = &server.app;
    let counts: Vec<usize> = std::thread::scope(|scope| {
        let scrape = || -> Vec<usize> {
            let (model, store) = (app.model.latest(), app.store.health());
            let (engine, gossip) = (&app.engine, &app.gossip.load_full());
            let (model, store, servers, components) = (model.as_deref(), &store, &[], &[]);
            let inputs = crate::metrics::ScrapeInputs {
                failing_services: &[],
                model,
                engine,
                store,
                unresolved: 0,
                misplaced: 0,
                gossip,
                servers,
                components,
                sweeps: &app.sweeps,
                cell_problems: &[],
                evacuation_problems: &[],
                dns_servers: &[],
                readiness: &app.assessor.latest(),
                broken_store_members: 0,
                has_store_alarm: false,
            };
            let others = app.paging.page() + &app.databases.page() + &app.market.page(model) + &app.runs.page(model);
            let others = others + &app.volumes.page(model) + &app.opa.page(model) + &app.issuer_keys.page();
            let count = |page: String| page.lines().filter(|l| !l.starts_with('#')).count();
            let page = |_| app.metrics.page(&inputs).map_or(0, |p| count(p + &others));
            (0..50).map(page).collect()
        };
        let threads = [scope.spawn(scrape), scope.spawn(scrape)];
        threads.into_iter().flat_map(|t| t.join().unwrap_or_default()).collect()
    });
    assert_eq!(counts, vec![lines; 100]);
    Ok(())
}

#[tokio::test]
async fn metrics_report_store_state_and_last_backup() -> Result<()> {
    let server = TestServer::new()?;
    let mut model = (*server.app.model.latest().context("a snapshot")?).clone();
    let message = "no space, no leader".to_owned();
    for (store, away, healthy) in [
        (StoreState::Healthy, 0, 1),
        (StoreState::Full { message: message.clone() }, 0, 0),
        (StoreState::Unavailable { message }, 1, 0),
    ] {
        model.store = store;
        server.app.publish_model(Some(Arc::new(model.clone())));
        let (_, page) = server.text("/metrics").await?;
        for line in [format!("tidegate_store_away {away}"), format!("tidegate_store_well {healthy}")] {
            assert!(page.lines().any(|l| l == line), "{line}, {:?}: {page}", model.store);
        }
    }
    // An interrupted backup does not count.
    let (last_backup, began) = (&server.app.metrics.last_backup, clock::wall().0 / 1000);
    drop(server.response("/v1/store/backup").await?);
    assert_eq!(last_backup.get(), 0);
    let backup = server.response("/v1/store/backup").await?;
    assert_eq!((backup.status(), last_backup.get()), (StatusCode::OK, 0));
    assert!(!axum::body::to_bytes(backup.into_body(), usize::MAX).await?.is_empty() && last_backup.get() >= began);
    Ok(())
}

#[tokio::test]
async fn openapi_documents_auth_role_and_errors_for_every_path() -> Result<()> {
    let document: serde_json::Value = serde_json::from_str(ASSETS.openapi)?;
    assert_eq!(document["components"]["securitySchemes"]["token"]["scheme"], "bearer");
    let paths = document["paths"].as_object().context("no paths")?;
    for (path, item) in paths {
        for (verb, operation) in item.as_object().context("no item")? {
            let what = format!("{verb} {path}");
            if operation["description"].as_str().is_some_and(|d| d.ends_with("Needs no token.")) {
                assert!(operation.get("security").is_none(), "{what}");
                continue;
            }
            assert!(operation["security"][0]["token"].is_array(), "{what}");
            assert!(operation["description"].as_str().is_some_and(|d| d.contains("Needs the role ")), "{what}");
            for status in ["401", "403", "503"] {
                let schema = &operation["responses"][status]["content"]["application/json"]["schema"]["$ref"];
                assert_eq!(schema, "#/components/schemas/ApiError", "{what}: {status}");
            }
        }
    }
    assert!(document["paths"]["/v1/status"]["get"]["responses"].get("404").is_none());
    let reload = &document["paths"]["/v1/config/reload"]["post"];
    assert!(reload["description"].as_str().is_some_and(|d| d.contains("role admin")));
    assert!(reload["responses"].get("422").is_some() && reload["responses"].get("409").is_some());
    Ok(())
}

#[test]
fn policy_widening_is_counted() -> Result<()> {
    let metrics = Metrics::new()?;
    let narrow = start::candidate(example()?, &metrics.widenings_refused);
    assert!(narrow.is_ok() && metrics.widenings_refused.get() == 0);
    let mut documents = tidegate_config::example_payroll();
    for (name, text) in &mut documents {
        if name.ends_with("residency.rego") {
            *text = OPEN_POLICY.to_owned();
        }
    }
    let loaded = tidegate_config::load_documents(documents).map_err(|f| anyhow::anyhow!("{f}"))?;
    let wide = start::candidate(loaded, &metrics.widenings_refused);
    assert!(wide.is_ok() && metrics.widenings_refused.get() > 0);
    Ok(())
}
