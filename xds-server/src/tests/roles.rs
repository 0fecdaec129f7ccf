//! Calls every route with every role, and compares the answers with `roles/expected.rs`.

mod expected;

use super::{ASSETS, TestServer, status_and_text};
use crate::{http, start};
use anyhow::{Context, Result, anyhow};
use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use expected::{Case, Who, cases};
use serde_json::json;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use tidegate_api::WhoAmI;
use tidegate_api::access::{GrantLine, Needs};
use tidegate_api::stored_tokens::TokenChange;
use tidegate_api::tokens::{Role, new_token};
use tidegate_controller::{Input, persist};
use tower::ServiceExt;

/// The service of the limited roles.
const OWN_SERVICE: &str = "payroll";
/// The subject of the machine's token.
const OWN_INSTANCE: &str = "instance-1";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    Nobody,
    Machine,
    Viewer,
    LimitedOperator,
    Operator,
    LimitedAdmin,
    Admin,
}

impl Holder {
    fn is_in(self, who: Who) -> bool {
        use Holder::{Admin, LimitedAdmin, LimitedOperator, Machine, Operator, Viewer};
        let admitted: &[Self] = match who {
            Who::Anyone => return true,
            Who::Viewers => &[Viewer, LimitedOperator, Operator, LimitedAdmin, Admin],
            Who::ServiceOperators => &[LimitedOperator, Operator, LimitedAdmin, Admin],
            Who::ServiceAdmins => &[LimitedAdmin, Admin],
            Who::FleetOperators => &[Operator, Admin],
            Who::FleetAdmins => &[Admin],
            Who::InstanceAndFleetOperators => &[Machine, Operator, Admin],
        };
        admitted.contains(&self)
    }
}

struct Client {
    holder: Holder,
    subject: String,
    token: Option<String>,
}

struct Fixture {
    server: TestServer,
    router: Router,
    /// The sequence number of the newest refusal that was looked at.
    last_refusal: u64,
}

impl Fixture {
    /// A server with the example `payroll-kubernetes`, which has workloads, and one client for each role.
    async fn start() -> Result<(Self, Vec<Client>)> {
        let mut clients = vec![Client { holder: Holder::Nobody, subject: String::new(), token: None }];
        let mut lines = Vec::new();
        for (holder, subject, role) in [
            (Holder::Machine, OWN_INSTANCE, Role::Machine),
            (Holder::Viewer, "vera", Role::Viewer),
            (Holder::Operator, "olga", Role::Operator),
            (Holder::Admin, "adam", Role::Admin),
        ] {
            let (token, line) = new_token(subject, role, None)?;
            lines.push(line);
            clients.push(Client { holder, subject: subject.to_owned(), token: Some(token) });
        }

        let dir = tempfile::tempdir()?;
        let mut server = TestServer::on(start::open(&dir.path().join("store"))?, Arc::new(dir), &lines.join("\n"))?;
        let example = tidegate_config::EXAMPLES.iter().find(|(name, _)| *name == "payroll-kubernetes");
        let (_, files) = example.context("the example")?;
        let documents = files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
        let loaded = tidegate_config::load_documents(documents)?;
        let candidate =
            start::candidate(loaded, &server.app.metrics.widenings_refused).map_err(|e| anyhow!("{e:?}"))?;
        let loaded = persist::load(&*server.app.store, candidate, "0.0.0")?;
        server.process(Input::Loaded(Box::new(loaded)))?;

        let admin = client(&clients, Holder::Admin)?.token.clone();
        for (holder, role) in [(Holder::LimitedOperator, "operator"), (Holder::LimitedAdmin, "admin")] {
            let request = json!({"name": role, "role": role, "services": [OWN_SERVICE], "reason": "a test"});
            let (_, text) = server.post("/v1/tokens", admin.as_deref(), &request).await?;
            let created: TokenChange = serde_json::from_str(&text).context(text)?;
            let subject = created.tokens.first().context("the new token")?.subject.clone();
            clients.push(Client { holder, subject, token: created.secret });
        }
        let router = http::router(Arc::clone(&server.app), &ASSETS);
        Ok((Self { server, router, last_refusal: 0 }, clients))
    }

    /// Sends the request, and runs the controller until it has answered and has journaled any refusal.
    async fn call(&mut self, case: &Case, client: &Client) -> Result<Response> {
        let mut request = Request::builder().method(case.method).uri(case.url());
        request = request.header("content-type", "application/json");
        if let Some(token) = &client.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let body = case.body.as_ref().map_or_else(Body::empty, |body| Body::from(body.to_string()));
        let mut call = pin!(self.router.clone().oneshot(request.body(body)?));
        let server = &mut self.server;
        let response = loop {
            tokio::select! {
                response = &mut call => break response?,
                input = server.inputs.recv() => server.process(input.context("the input channel closed")?)?,
            }
        };
        while let Ok(input) = server.inputs.try_recv() {
            server.process(input)?;
        }
        server.process(Input::Tick)?;
        Ok(response)
    }

    /// The subjects of the refusals that the journal has gained since the last call.
    async fn newly_refused(&mut self) -> Result<Vec<String>> {
        let denied = self.server.events(&format!("from={}&denied=true", self.last_refusal)).await?;
        if let Some(last) = denied.last() {
            self.last_refusal = last.sequence;
        }
        Ok(denied.into_iter().filter_map(|event| event.by).collect())
    }

    async fn check(&mut self, case: &Case, client: &Client) -> Result<()> {
        let response = self.call(case, client).await?;
        let status = response.status();
        // A backup and the console's font are not text.
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await?;
        let text = String::from_utf8_lossy(&body);
        let what = format!("{:?}, {case:?}: {status}: {text:.300}", client.holder);
        let refused = self.newly_refused().await?;

        if client.holder.is_in(case.who) {
            assert!(status != StatusCode::UNAUTHORIZED && status != StatusCode::FORBIDDEN, "{what}");
            assert!(status != StatusCode::METHOD_NOT_ALLOWED, "{what}");
            assert!(status.is_success() || !text.contains("unknown path"), "{what}");
            return Ok(());
        }
        if client.holder == Holder::Nobody {
            assert_eq!(status, StatusCode::UNAUTHORIZED, "{what}");
            return Ok(());
        }
        assert_eq!(status, StatusCode::FORBIDDEN, "{what}");
        if matches!(client.holder, Holder::LimitedOperator | Holder::LimitedAdmin) {
            assert!(text.contains(&format!("of `{OWN_SERVICE}`")), "the caller's services are missing: {what}");
        }
        if case.is_refusal_journaled {
            assert_eq!(refused, [client.subject.as_str()], "{what}");
        }
        Ok(())
    }
}

fn client(clients: &[Client], holder: Holder) -> Result<&Client> {
    clients.iter().find(|client| client.holder == holder).context("a client with that role")
}

#[tokio::test]
async fn every_route_admits_exactly_the_expected_roles() -> Result<()> {
    let (mut fixture, clients) = Fixture::start().await?;
    for case in cases() {
        for client in &clients {
            fixture.check(&case, client).await?;
        }
    }
    Ok(())
}

#[test]
fn every_route_has_an_expectation_and_is_documented() -> Result<()> {
    let expected: BTreeSet<String> = cases().iter().map(|case| format!("{} {}", case.method, case.path)).collect();
    let mut routed: BTreeSet<String> =
        http::routes().iter().map(|route| format!("{} {}", route.method, route.path)).collect();
    let untested: Vec<&String> = routed.symmetric_difference(&expected).collect();
    assert!(untested.is_empty(), "in only one of `http::routes` and `tests/roles/expected.rs`: {untested:?}");

    let document: serde_json::Value = serde_json::from_str(ASSETS.openapi)?;
    let mut documented = BTreeSet::new();
    for (path, item) in document["paths"].as_object().context("no paths")? {
        for method in item.as_object().context("no operations")?.keys() {
            documented.insert(format!("{} {path}", method.to_uppercase()));
        }
    }
    routed.retain(|route| route.contains(" /v1/") && route != "GET /v1/openapi.json");
    let undocumented: Vec<&String> = routed.symmetric_difference(&documented).collect();
    assert!(undocumented.is_empty(), "in only one of `http::routes` and the OpenAPI document: {undocumented:?}");
    Ok(())
}

/// The OpenAPI document states the table's role, so it must be the one that the handler enforces.
#[test]
fn route_table_states_the_role_of_each_ordinary_request() -> Result<()> {
    let cases = cases();
    for route in http::routes() {
        let ordinary = cases.iter().find(|case| case.method == route.method.as_str() && case.path == route.path);
        let ordinary = ordinary.context(route.path)?;
        let is_stated = match ordinary.who {
            Who::Anyone => route.needs == Needs::Public,
            Who::Viewers => route.needs == Needs::Read(Role::Viewer),
            Who::ServiceOperators => route.needs == Needs::ServiceWrite(Role::Operator),
            Who::ServiceAdmins => route.needs == Needs::ServiceWrite(Role::Admin),
            Who::FleetOperators => matches!(route.needs, Needs::Read(Role::Operator) | Needs::Write(Role::Operator)),
            Who::FleetAdmins => matches!(route.needs, Needs::Read(Role::Admin) | Needs::Write(Role::Admin)),
            Who::InstanceAndFleetOperators => route.needs == Needs::Instance,
        };
        assert!(is_stated, "the table has {:?} for {ordinary:?}", route.needs);
    }
    Ok(())
}

#[tokio::test]
async fn whoami_reports_grants_method_and_expiry() -> Result<()> {
    let (Fixture { mut server, .. }, clients) = Fixture::start().await?;
    let from_file: WhoAmI = server.get("/v1/whoami").await?;
    assert_eq!(from_file.role, "operator");
    assert_eq!(from_file.method.as_deref(), Some("token_file"));
    assert_eq!(from_file.until_ms, None);

    server.token = client(&clients, Holder::LimitedOperator)?.token.clone().context("a token")?;
    let limited: WhoAmI = server.get("/v1/whoami").await?;
    let operator = GrantLine { role: "operator".to_owned(), services: Some(vec![OWN_SERVICE.to_owned()]) };
    assert_eq!(limited.grants, [operator, GrantLine { role: "viewer".to_owned(), services: None }]);
    assert_eq!(limited.role, "viewer");
    assert_eq!(limited.user.as_deref(), Some("adam"));
    assert_eq!(limited.method.as_deref(), Some("stored_token"));
    assert!(limited.until_ms.is_some(), "{limited:?}");
    Ok(())
}

#[tokio::test]
async fn stream_sends_no_event_after_its_token_is_removed() -> Result<()> {
    let mut server = TestServer::new()?;
    let stream = server.response("/v1/events?follow=true&last=0").await?;
    server.app.replace_tokens(&new_token("adam", Role::Admin, None)?.1)?;
    server.refused("a drain".to_owned())?;
    assert_eq!(status_and_text(stream).await?, (StatusCode::OK, String::new()));
    Ok(())
}
