//! `dns` and `explain name`: where each DNS name leads, the edges' health, and the DNS servers' state.

mod records;

use crate::args::Output;
use crate::args::dns::DnsVerb;
use crate::client::Client;
use crate::failure::Failure;
use crate::reads::print_vote_lines;
use crate::ui::{age, lines, out, percent, print_each, print_marked, show, state, table};
use tidegate_api::{Dns, DnsNameLine, DnsServerLine, NameEdgeLine, NameExplanation, PublicEdgeLine};

/// Runs `dns` or its subcommand.
pub(crate) async fn dns(
    client: impl Fn() -> Result<Client, Failure>,
    out: Output,
    verb: Option<&DnsVerb>,
) -> Result<u8, Failure> {
    match verb {
        None => show(out, &fetch(&client()?).await?, print_dns),
        Some(DnsVerb::Records { config: Some(dir) }) => records::offline(out, dir),
        Some(DnsVerb::Records { config: None }) => records::records(out, &fetch(&client()?).await?),
    }
}

async fn fetch(client: &Client) -> Result<Dns, Failure> {
    client.get("/v1/dns").await
}

fn print_dns(dns: &Dns) {
    if dns.names.is_empty() {
        out!("this fleet has no DNS names, so the clients of a dead edge stay there: see docs/concepts/edges.md");
    } else {
        out!("{}", table(&["NAME", "HOST", "SERVED BY", "STATE", "EDGES"], dns.names.iter().map(name_row)));
    }
    print_edges(&dns.edges);
    print_servers(&dns.servers);
    eprintln!("committed generation {}", dns.generation);
}

fn name_row(name: &DnsNameLine) -> Vec<String> {
    let served_by = if name.zone.is_some() { "dns-server" } else { "a DNS provider" };
    let edges = lines(name.edges.iter().map(edge_summary));
    vec![name.name.clone(), name.host.clone(), served_by.to_owned(), state(&name.state), edges]
}

/// For example `edge-de 50 %`, `edge-fr in reserve` or `edge-nl drained, 20 %`.
fn edge_summary(edge: &NameEdgeLine) -> String {
    let status = tidegate_api::render::plain_label(&edge.status);
    match (edge.status.as_str(), edge.share_bps) {
        ("usable", 0) => format!("{} in reserve", edge.group),
        ("usable", share) => format!("{} {}", edge.group, percent(share)),
        (_, 0) => format!("{} {status}", edge.group),
        (_, share) => format!("{} {status}, {}", edge.group, percent(share)),
    }
}

fn print_edges(edges: &[PublicEdgeLine]) {
    if edges.is_empty() {
        return;
    }
    let header = ["EDGE", "COUNTRY", "REGION", "ADDRESSES", "VERDICT", "DURATION", "EVIDENCE"];
    out!("\n{}", table(&header, edges.iter().map(edge_row)));
    for edge in edges {
        print_vote_lines(&format!("edge {}", edge.group), &edge.votes);
        if edge.recycling {
            out!("{} asks its clients to reconnect, so that they resolve their name again", edge.group);
        }
    }
}

fn edge_row(edge: &PublicEdgeLine) -> Vec<String> {
    let describe = |address: &String| {
        if edge.excluded_addresses.contains(address) { format!("{address} (down)") } else { address.clone() }
    };
    vec![
        edge.group.clone(),
        edge.jurisdiction.clone(),
        edge.region.clone().unwrap_or_else(|| "not declared".to_owned()),
        lines(edge.addresses.iter().chain(&edge.hostname).map(describe)),
        state(&edge.health),
        if edge.evidence.is_empty() { String::new() } else { age(edge.for_ms) },
        edge.evidence.clone(),
    ]
}

fn print_servers(servers: &[DnsServerLine]) {
    if servers.is_empty() {
        return;
    }
    let rows = servers.iter().map(|line| {
        vec![
            line.name.clone(),
            line.region.clone().unwrap_or_else(|| "not declared".to_owned()),
            lines(&line.zones),
            state(&line.state),
            lines(&line.connected_to),
            line.version.clone().unwrap_or_default(),
            line.acked_generation.map(|generation| generation.to_string()).unwrap_or_default(),
        ]
    });
    out!("\n{}", table(&["DNS SERVER", "REGION", "ZONES", "STATE", "CONNECTED TO", "VERSION", "GENERATION"], rows));
    for line in servers {
        print_marked("failed", line.error.iter().map(|error| format!("{} rejected its table: {error}", line.name)));
    }
}

/// Explains a DNS name, which may be given by its host.
pub(crate) async fn explain(
    client: impl Fn() -> Result<Client, Failure>,
    out: Output,
    name: &str,
) -> Result<u8, Failure> {
    // The name becomes a part of a URL's path, where `/`, `?` or `..` would select something else.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !name.chars().all(is_allowed) || !name.chars().any(|c| c.is_ascii_alphanumeric()) {
        return Err(Failure::usage(format!("`{name}` is not a DNS name"), "`tidegate dns` lists the names and hosts"));
    }
    let explanation: NameExplanation = client()?.get(&format!("/v1/explain/name/{name}")).await?;
    show(out, &explanation, print_explanation)
}

fn print_explanation(explanation: &NameExplanation) {
    let name = &explanation.name;
    out!("{} name {}", state(&name.state), name.name);
    print_each("  ", &explanation.messages);
    let rows = name.edges.iter().map(|edge| {
        vec![
            edge.tier.to_string(),
            edge.group.clone(),
            edge.weight.to_string(),
            state(&edge.status),
            if edge.share_bps == 0 { String::new() } else { percent(edge.share_bps) },
            if edge.offered { "200" } else { "503" }.to_owned(),
        ]
    });
    out!("\n{}", table(&["TIER", "EDGE", "WEIGHT", "STATE", "SHARE", "HEALTH URL"], rows));
    print_edges(&explanation.edges);
    print_servers(&explanation.servers);
    if !explanation.recent_events.is_empty() {
        out!("\nhistory");
    }
    print_each("", explanation.recent_events.iter().map(crate::history::line));
}
