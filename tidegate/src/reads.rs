//! Read-only commands: `verdicts`, `members`, `edges` and `splits`.

use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::ui::{age, out, percent, shares, show, state, table};
use serde::Serialize;
use std::collections::BTreeMap;
use tidegate_api::render::{counted, plain_label};
use tidegate_api::skew::{ComponentInfo, proxy_version, versions, versions_summary};
use tidegate_api::{EdgeLine, Edges, Members, ServerLine, Splits, Status, VerdictLine, Verdicts, VoteLine};

pub(crate) async fn verdicts(client: &Client, out: Output, all: bool) -> Result<u8, Failure> {
    let verdicts: Verdicts = client.get("/v1/verdicts").await?;
    show(out, &verdicts, |v| {
        let mut shown: Vec<&VerdictLine> =
            v.verdicts.iter().filter(|v| all || v.kind != "endpoint" || v.health != "healthy").collect();
        out!("{}", verdict_table(&shown));
        for (health, count) in v.omitted.iter().filter(|(health, _)| all || *health != "healthy") {
            // A swept endpoint is unknown until its first turn in the sweep, which is no problem.
            let label = if health == "unknown" { "without a verdict yet" } else { health.as_str() };
            out!("not listed: {}, {label}", counted(*count, "swept endpoint"));
        }
        for f in &v.findings {
            let kind = if f.kind == "place" { "service" } else { &f.kind };
            out!("{kind} {} is {} for {}: {}", f.name, plain_label(&f.finding), age(f.for_ms), f.evidence);
        }
        shown.retain(|v| all || v.health != "healthy");
        let most = if all { usize::MAX } else { VOTED_MAX };
        shown.iter().take(most).for_each(|verdict| print_votes(verdict));
        if shown.len() > most {
            out!("to see the votes on {} more, run `tidegate verdicts --all`", shown.len() - most);
        }
    })
}

/// Without `--all`, votes are shown for at most this many unhealthy subjects.
const VOTED_MAX: usize = 12;

pub(crate) fn verdict_table(verdicts: &[&VerdictLine]) -> String {
    let rows = verdicts.iter().map(|v| {
        let eligible = format!("{} of {}", v.eligible, v.voters);
        vec![v.kind.clone(), v.name.clone(), state(&v.health), age(v.for_ms), eligible, agreeing(v)]
    });
    table(&["KIND", "NAME", "VERDICT", "DURATION", "ELIGIBLE VOTERS", "AGREEING"], rows)
}

/// Formats the number of agreeing voters and their providers, avoiding the `6 of 7` form of the adjacent column.
fn agreeing(v: &VerdictLine) -> String {
    match (v.agreeing, v.agreeing_providers) {
        (0, _) => "none".to_owned(),
        (n, 1) => format!("{n}, from 1 provider"),
        (n, providers) => format!("{n}, from {providers} providers"),
    }
}

pub(crate) fn print_votes(verdict: &VerdictLine) {
    print_vote_lines(&format!("{} {}", verdict.kind, verdict.name), &verdict.votes);
}

pub(crate) fn print_vote_lines(subject: &str, votes: &[VoteLine]) {
    let described = votes.iter().map(|v| {
        let why = v.why.as_ref().map_or_else(String::new, |why| format!(" ({why})"));
        let when = v.age_ms.map_or("(no report)".to_owned(), |ms| format!("{} ago", age(ms)));
        format!("{} ({}) {}{why} {when}", v.vantage, v.location, v.vote)
    });
    if !votes.is_empty() {
        out!("votes on {subject}: {}", described.collect::<Vec<_>>().join(" · "));
    }
}

pub(crate) async fn members(client: &Client, out: Output) -> Result<u8, Failure> {
    let members: Members = client.get("/v1/members").await?;
    show(out, &members, |m| {
        let rows = m.members.iter().map(|m| {
            vec![
                m.name.clone(),
                m.location.clone(),
                state(&m.gossip),
                if m.eligible { "yes".to_owned() } else { format!("no: {}", m.why_not) },
                m.report_age_ms.map_or("never".to_owned(), age),
                m.references_reached.to_string(),
                m.failing.to_string(),
                clock(m.ahead_ms, m.ahead_error_ms),
            ]
        });
        let heads =
            ["MEMBER", "REGION", "GOSSIP", "CAN VOTE", "REPORT AGE", "REFERENCES UP", "TARGETS DOWN", "CLOCK SKEW"];
        out!("{}", table(&heads, rows));
        if !m.servers.is_empty() {
            out!("\n{}", server_table(&m.servers));
        }
    })
}

/// Formats a clock offset from the queried server.
fn clock(ahead_ms: Option<i64>, error_ms: u64) -> String {
    ahead_ms.map_or_else(|| "unknown".to_owned(), |ahead| format!("{ahead:+} ms ±{error_ms}"))
}

/// The table of servers sharing a store, starting with the queried one.
fn server_table(servers: &[ServerLine]) -> String {
    let rows = servers.iter().map(|s| {
        vec![
            s.name.clone(),
            if s.is_leader { "leader" } else { "follower" }.to_owned(),
            if s.why_not.is_empty() { state(&s.state) } else { format!("{}: {}", state(&s.state), s.why_not) },
            s.version.clone(),
            clock(s.ahead_ms, s.ahead_error_ms),
            s.edges.to_string(),
            s.generation.to_string(),
        ]
    });
    table(&["SERVER", "ROLE", "STATE", "VERSION", "CLOCK SKEW", "PROXIES", "GENERATION"], rows)
}

/// JSON output of `version`.
#[derive(Debug, Serialize)]
struct Versions {
    api_version: &'static str,
    command: &'static str,
    /// By server.
    servers: BTreeMap<String, String>,
    /// By prober. Those that have not reported a version yet are omitted.
    probers: BTreeMap<String, String>,
    /// Tidegate's own edge proxies, by node.
    edges: BTreeMap<String, String>,
    /// Whether any two differ.
    mixed: bool,
}

pub(crate) async fn version(client: &Client, out: Output) -> Result<u8, Failure> {
    let command = env!("CARGO_PKG_VERSION");
    if matches!(out, Output::Table) {
        out!("tidegate {command}");
    }
    let members: Members = client.get("/v1/members").await?;
    let edges: Edges = client.get("/v1/edges").await?;
    let running = members.servers.iter().filter(|s| s.state != "silent");
    let mut servers: BTreeMap<String, String> = running.map(|s| (s.name.clone(), s.version.clone())).collect();
    if servers.is_empty() {
        let status: Status = client.get("/v1/status").await?;
        servers.insert("server".to_owned(), status.server_version);
    }
    let reporting = members.members.iter().filter(|m| !m.version.is_empty());
    let probers: BTreeMap<String, String> = reporting.map(|m| (m.name.clone(), m.version.clone())).collect();
    let own = |edge: &EdgeLine| {
        let version = proxy_version(&edge.agent)?;
        Some((edge.node.clone(), version.to_owned()))
    };
    let edges: BTreeMap<String, String> = edges.edges.iter().filter_map(own).collect();
    let component = |(name, version): (String, String)| ComponentInfo { name, version, ahead: None };
    let all = [&servers, &probers, &edges].map(|all| all.clone().into_iter().map(component).collect::<Vec<_>>());
    let mixed = versions(&all.concat()).len() > 1;
    let found = Versions { api_version: tidegate_api::VERSION, command, servers, probers, edges, mixed };
    show(out, &found, |v| {
        let kinds = ["servers", "probers", "proxies"].into_iter().zip(&all).filter(|(_, all)| !all.is_empty());
        kinds.for_each(|(kind, components)| out!("{kind:<8} {}", versions_summary(components)));
        if v.mixed {
            out!("{} mixed versions are running: see `tidegate explain runbook mixed-versions`", state("warning"));
        }
    })
}

pub(crate) async fn edges(client: &Client, out: Output) -> Result<u8, Failure> {
    let edges: Edges = client.get("/v1/edges").await?;
    show(out, &edges, |e| {
        let rows = e.edges.iter().map(|edge| {
            let cell = |kind: &str| {
                let resource = edge.types.iter().find(|t| t.kind == kind);
                resource.map_or("-".to_owned(), |t| format!("{} @{}", state(&t.state), t.acked))
            };
            let identity = [&edge.node, &edge.group, &edge.agent, &edge.server].map(String::clone);
            [identity, ["CDS", "EDS", "LDS", "RDS"].map(cell)].concat()
        });
        out!("{}", table(&["NODE", "GROUP", "AGENT", "SERVER", "CDS", "EDS", "LDS", "RDS"], rows));
        for edge in &e.edges {
            for resource in &edge.types {
                if let (Some(generation), Some(message)) = (resource.nacked, &resource.error) {
                    out!("{} rejected {} of generation {generation}: {message}", edge.node, resource.kind);
                }
            }
        }
        eprintln!("committed generation {} (@N is the generation that a proxy last acknowledged)", e.generation);
    })
}

pub(crate) async fn splits(client: &Client, out: Output) -> Result<u8, Failure> {
    let splits: Splits = client.get("/v1/splits").await?;
    show(out, &splits, |s| {
        if s.mode == tidegate_api::FleetMode::Observe {
            out!("Tidegate only observes. It would have set these shares, and no traffic follows them.");
        }
        let rows = s.splits.iter().map(|s| {
            let how = match s.serving.as_str() {
                "routed" if s.shed_bps > 0 => format!("routed, {} shed", percent(s.shed_bps)),
                "wrong-jurisdiction" => "451: wrong jurisdiction".to_owned(),
                "no-place" => "503: no region available".to_owned(),
                other => other.to_owned(),
            };
            vec![s.class.clone(), s.group.clone(), how, shares(&s.weights)]
        });
        out!("{}", table(&["CLASS", "CLIENTS", "SERVED", "SHARES"], rows));
        eprintln!("generation {}", s.generation);
    })
}
