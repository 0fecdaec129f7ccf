//! Read-only commands: `status`, `verdicts`, `members`, `edges` and `splits`.

use crate::actions::drain_title;
use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::ui::{age, out, percent, shares, show, state, table, when};
use serde::Serialize;
use std::collections::BTreeMap;
use tidegate_api::render::plain_label;
use tidegate_api::skew::{ComponentInfo, versions, versions_summary};
use tidegate_api::{
    EdgeLine, Edges, FreezeState, Members, ServerLine, Splits, Status, SwitchState, VerdictLine, Verdicts, VoteLine,
};

pub(crate) async fn status(client: &Client, out: Output) -> Result<u8, Failure> {
    show(out, &client.get("/v1/status").await?, print_status)
}

fn print_status(s: &Status) {
    let Status { fleet, policy, server_version, term, .. } = s;
    out!("{}  fleet {fleet} · policy {policy} · server {server_version} · term {term}", state(&s.summary));
    if let Some(leader) = &s.leader {
        let who = match (leader.here, leader.name.as_str()) {
            (true, name) => format!("{name} (this server)"),
            (false, "") if s.store != "ok" => "NONE visible to this server: check its store status below".to_owned(),
            (false, "") => "NONE: another server should take over within seconds".to_owned(),
            (false, name) => format!("{name} at {}; this server is a follower", leader.api),
        };
        out!("leader       {who}");
    }
    let describe = |u: &tidegate_api::UnhealthySubject| {
        let subject = u.what.strip_prefix("place ").unwrap_or(&u.what);
        format!("{subject} {} for {} ({})", plain_label(&u.health), age(u.for_ms), u.evidence)
    };
    let down: Vec<String> = s.unhealthy.iter().map(describe).collect();
    out!("down         {}", if down.is_empty() { "nothing".to_owned() } else { down.join("; ") });
    match &s.decision {
        Some(d) => out!("decision     #{} at {}: {}", d.id, when(d.at_ms), d.summary),
        None => out!("decision     none yet"),
    }
    out!("automation   safety {} · economic {}", switch(&s.automation_safety), switch(&s.automation_economic));
    out!("waiting for  {}", listed(&s.waits, "nothing"));
    let scope = if s.dns.is_some() { "with the edges declared there" } else { "if the edges survive" };
    let protected = format!("nothing: there is a plan for losing any one provider or region, {scope}");
    out!("unprotected  {}", listed(&s.unprotected, &protected));
    out!("alarms       {}", listed(&s.alarms, "none"));
    out!("edges        {} of {} acknowledged generation {}", s.edges_acked, s.edges, s.generation);
    print_section("dns", s.dns.clone());
    let eligible = s.vantages_eligible;
    let configured = s.vantages_configured;
    let cycle = age(s.last_cycle_age_ms);
    out!("probers      {eligible} of {configured} can vote · last planning cycle {cycle} ago");
    let drains: Vec<String> =
        s.drains.iter().map(|d| format!("{}: {}", drain_title(d), plain_label(&d.phase))).collect();
    print_section("drains", if drains.is_empty() { vec!["none".to_owned()] } else { drains });
    let freeze = |f: &FreezeState| format!("until {} ({}); a drain needs --break-glass", when(f.until_ms), f.reason);
    print_section("freeze", s.freezes.iter().map(freeze));
    print_section("overrides", s.overrides.clone());
    let insecure = if s.insecure_plaintext { " · INSECURE: the server uses plaintext beyond loopback" } else { "" };
    out!("store        {}{insecure}", s.store);
    if let Some(cost) = &s.cost {
        out!("cost         {cost}");
    }
}

/// Prints one line per item, the first after the heading.
fn print_section(heading: &str, items: impl IntoIterator<Item = String>) {
    for (i, item) in items.into_iter().enumerate() {
        out!("{:<12} {item}", if i == 0 { heading } else { "" });
    }
}

fn listed(items: &[String], none: &str) -> String {
    match items {
        [] => none.to_owned(),
        [one] => one.clone(),
        [first, rest @ ..] => format!("{first} (and {} more: `-o json` lists them)", rest.len()),
    }
}

fn switch(s: &SwitchState) -> String {
    if s.on {
        return state("on");
    }
    let why = s.reason.as_deref().unwrap_or("no reason given");
    let by = s.by.as_deref().unwrap_or("?");
    let until = s.until_ms.map_or(String::new(), |u| format!(" until {}", when(u)));
    format!("{} ({by}: {why}{until})", state("off"))
}

pub(crate) async fn verdicts(client: &Client, out: Output, all: bool) -> Result<u8, Failure> {
    let verdicts: Verdicts = client.get("/v1/verdicts").await?;
    show(out, &verdicts, |v| {
        let mut shown: Vec<&VerdictLine> =
            v.verdicts.iter().filter(|v| all || v.kind != "endpoint" || v.health != "healthy").collect();
        out!("{}", verdict_table(&shown));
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
    table(&["SERVER", "ROLE", "STATE", "VERSION", "CLOCK SKEW", "EDGES", "GENERATION"], rows)
}

/// JSON output of `version`.
#[derive(Debug, Serialize)]
struct Versions {
    api_version: &'static str,
    command: &'static str,
    /// By server.
    servers: BTreeMap<String, String>,
    /// By prober. Probers too old to report a version are omitted.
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
        let version = edge.agent.strip_prefix(OWN_EDGE)?;
        Some((edge.node.clone(), version.to_owned()))
    };
    let edges: BTreeMap<String, String> = edges.edges.iter().filter_map(own).collect();
    let component = |(name, version): (String, String)| ComponentInfo { name, version, ahead: None };
    let all = [&servers, &probers, &edges].map(|all| all.clone().into_iter().map(component).collect::<Vec<_>>());
    let mixed = versions(&all.concat()).len() > 1;
    let found = Versions { api_version: tidegate_api::VERSION, command, servers, probers, edges, mixed };
    show(out, &found, |v| {
        let kinds = ["servers", "probers", "edges"].into_iter().zip(&all).filter(|(_, all)| !all.is_empty());
        kinds.for_each(|(kind, components)| out!("{kind:<8} {}", versions_summary(components)));
        if v.mixed {
            out!("{} mixed versions are running: see `tidegate explain runbook mixed-versions`", state("warning"));
        }
    })
}

/// User agent prefix of Tidegate's own edge proxies.
const OWN_EDGE: &str = "tidegate-edge/";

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
        eprintln!("committed generation {} (@N is the generation that an edge last acknowledged)", e.generation);
    })
}

pub(crate) async fn splits(client: &Client, out: Output) -> Result<u8, Failure> {
    let splits: Splits = client.get("/v1/splits").await?;
    show(out, &splits, |s| {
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
