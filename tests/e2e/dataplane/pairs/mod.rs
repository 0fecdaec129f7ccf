//! Tries every pair of features on both proxies, because a feature can change how another behaves on only one of them.
//!
//! Each pair becomes a service and a request. The response and the access log must be right, and alike on both proxies.
//! To add a feature, describe it in `features.rs`, its request in `client.rs`, and its effect in `expect.rs`.

mod case;
mod client;
mod expect;
mod features;
mod service;

use super::{Proxies, Reply, with_files};
use anyhow::{Context, Result, ensure};
use case::Case;
use client::Client;
use serde_json::Value;
use service::Service;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use tidegate_e2e::until_value;

/// The services are spread over this many tests, so that each fleet stays small.
const FLEETS: usize = 3;
/// A request is repeated this often at most to use up a rate of one request a second.
const ATTEMPTS_MAX: usize = 50;
/// Positions in [`Proxies::at`].
const ENVOY: usize = 0;
const EDGE: usize = 1;

/// A service of the fleet, with the cases that use it.
struct Group {
    name: String,
    listener: &'static str,
    cases: Vec<Case>,
}

/// The part of all cases that one test runs.
#[derive(Default)]
struct Plan {
    groups: Vec<Group>,
    documents: Vec<String>,
    /// The name of the listener that has these settings.
    listeners: BTreeMap<String, &'static str>,
}

impl Plan {
    fn new(fleet: usize) -> Self {
        let mut by_service: BTreeMap<Service, Vec<Case>> = BTreeMap::new();
        for case in case::all() {
            by_service.entry(Service::of(&case)).or_default().push(case);
        }
        let mut plan = Self::default();
        for (number, (service, cases)) in by_service.into_iter().enumerate().skip(fleet).step_by(FLEETS) {
            let name = format!("s{number}");
            let new_listener = || -> &'static str { format!("l{number}").leak() };
            let listener = *plan.listeners.entry(service.listener_keys()).or_insert_with(new_listener);
            plan.documents.extend(service.documents(&name, listener));
            plan.groups.push(Group { name, listener, cases });
        }
        plan
    }
}

/// One proxy's response to a case.
struct Observation<'a> {
    service: &'a str,
    case: &'a Case,
    proxy: &'static str,
    /// The request's ID and its response.
    sent: Result<(String, Reply)>,
}

/// The entries of the access log, by request ID.
type Log = BTreeMap<String, Value>;

impl Observation<'_> {
    /// Checks the response and the log entry, and returns the response.
    fn check(&self, log: &Log) -> Result<&Reply> {
        let (id, reply) = self.sent.as_ref().map_err(|error| anyhow::anyhow!("{error:#}"))?;
        expect::response(self.case, self.service, reply)?;
        let entry = log.get(id).context("the request is not in the log")?;
        ensure!(entry["status"] == reply.status, "the log's `status` is {}", entry["status"]);
        expect::log_entry(self.case, self.service, entry)?;
        Ok(reply)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn features_work_alike_in_pairs_on_the_first_fleet() -> Result<()> {
    run(0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn features_work_alike_in_pairs_on_the_second_fleet() -> Result<()> {
    run(1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn features_work_alike_in_pairs_on_the_third_fleet() -> Result<()> {
    run(2).await
}

async fn run(fleet: usize) -> Result<()> {
    let plan = Plan::new(fleet);
    let client = Client::new()?;
    let documents = with_files(&plan.documents.join("---"), &client.ca).replace("JWKS", &client.jwks);
    let listeners: Vec<(&'static str, &str)> = plan.listeners.values().map(|name| (*name, *name)).collect();
    let Some(proxies) = Proxies::with_stored(&documents, &listeners).await? else { return Ok(()) };

    // Both proxies append to one file, and Envoy may write a line in two parts. They therefore take turns.
    let log_file = client.ca.dir.path().join("access.log");
    let on_edge = observe(&plan, &client, &proxies, EDGE).await?;
    await_log(&log_file, &on_edge).await;
    let on_envoy = observe(&plan, &client, &proxies, ENVOY).await?;
    await_log(&log_file, &on_envoy).await;

    let text = std::fs::read_to_string(&log_file)?;
    let log = parse_log(&text);
    let mut failures = Vec::new();
    for (envoy, edge) in on_envoy.iter().zip(&on_edge) {
        failures.extend(failures_of(envoy, edge, &log));
    }
    if text.contains(&client.valid_token) || text.contains(&client.invalid_token) {
        failures.push("the access log contains a token".to_owned());
    }
    println!("{} pairs ran on {} services and {} listeners", on_edge.len(), plan.documents.len(), listeners.len());
    ensure!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
    Ok(())
}

/// Sends every case through one proxy.
async fn observe<'a>(plan: &'a Plan, client: &Client, proxies: &Proxies, which: usize) -> Result<Vec<Observation<'a>>> {
    let mut observations = Vec::new();
    for group in &plan.groups {
        let (proxy, address) = proxies.at(group.listener)[which];
        let service = group.name.as_str();
        // This shows that only a case's class keeps its request out of Belgium.
        let first = &group.cases[0];
        let what = format!("{proxy} sends a request without a class to Belgium, with {:?}", first.pair);
        let unclassified = || client.send_unclassified(first, service, address);
        until_value(&what, unclassified, |reply| reply.field("country") == "BE").await?;
        for case in &group.cases {
            let sent = send(client, case, service, (proxy, address)).await;
            observations.push(Observation { service, case, proxy, sent });
        }
    }
    Ok(observations)
}

/// Sends the case's request. If it should exceed a rate, repeats it until it does.
async fn send(client: &Client, case: &Case, service: &str, proxy: (&str, SocketAddr)) -> Result<(String, Reply)> {
    let (name, address) = proxy;
    for attempt in 0..ATTEMPTS_MAX {
        let id = format!("{name}-{}-{attempt}", case.number);
        let reply = client.send(case, service, address, &id).await?;
        ensure!(reply.field("country") != "BE", "the request reached Belgium");
        if expect::status(case) != 429 || reply.status == 429 {
            return Ok((id, reply));
        }
    }
    anyhow::bail!("none of {ATTEMPTS_MAX} requests got 429")
}

/// Skips the last line if it is still being written.
fn parse_log(text: &str) -> Log {
    let entries = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    entries.map(|entry| (entry["request_id"].as_str().unwrap_or_default().to_owned(), entry)).collect()
}

/// Waits until the log has every request that got a response. A request that never appears fails its own case.
async fn await_log(file: &Path, observations: &[Observation<'_>]) {
    let missing = || async {
        let log = parse_log(&std::fs::read_to_string(file)?);
        let sent = observations.iter().filter_map(|observation| observation.sent.as_ref().ok());
        Ok(sent.filter(|(id, _)| !log.contains_key(id)).count())
    };
    if let Err(error) = until_value("no request is missing from the log", missing, |count| count == 0).await {
        println!("{error:#}");
    }
}

/// The failures of one case: what either proxy got wrong, or else how they differ.
fn failures_of(envoy: &Observation<'_>, edge: &Observation<'_>, log: &Log) -> Vec<String> {
    let pair = envoy.case.pair;
    let mut failures = Vec::new();
    let mut facts = Vec::new();
    for observation in [envoy, edge] {
        match observation.check(log) {
            Ok(reply) => facts.push(expect::comparable_facts(reply)),
            Err(error) => failures.push(format!("{pair:?} on {}: {error:#}", observation.proxy)),
        }
    }
    if let [on_envoy, on_edge] = &facts[..]
        && on_envoy != on_edge
    {
        let only_envoy = on_envoy - on_edge;
        let only_edge = on_edge - on_envoy;
        failures.push(format!("{pair:?}: only on Envoy {only_envoy:?}, only on edge-proxy {only_edge:?}"));
    }
    failures
}
