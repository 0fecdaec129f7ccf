//! `status`: the state of the fleet on one screen, with the effect on users first.

use crate::actions::drain_title;
use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::impact;
use crate::ui::{Paragraph, age, out, paragraphs, percent, show, state, terminal_width, when};
use tidegate_api::render::readiness::abridged;
use tidegate_api::render::{plain_label, short_summary};
use tidegate_api::{
    ClassShare, FailingRequests, FleetMode, FreezeState, LeaderStatus, Protection, Status, SwitchState,
    UnhealthySubject,
};

pub(crate) async fn status(client: &Client, out: Output) -> Result<u8, Failure> {
    show(out, &client.get("/v1/status").await?, print_status)
}

fn print_status(status: &Status) {
    let Status { fleet, policy, server_version, term, .. } = status;
    // A server that sees no leader knows only the term in which it last led, which may be long past.
    let is_leaderless = status.leader.as_ref().is_some_and(LeaderStatus::is_vacant);
    let term = if *term == 0 || is_leaderless { String::new() } else { format!(" · term {term}") };
    out!("{}  fleet {fleet} · policy {policy} · server {server_version}{term}", state(&status.summary));
    if !status.mode.is_full() {
        print_line("mode", format!("{}; see `tidegate report observed`", status.mode.describe()));
    }
    let is_observing = status.mode == FleetMode::Observe;
    if !status.automation_safety.on {
        print_line("failover", format!("{}: safety automation is paused, so an outage moves nothing", state("off")));
    }
    print_requests(status);
    let shed_heading = if is_observing { "would shed" } else { "shedding" };
    print_section(shed_heading, (!status.shed.is_empty()).then(|| shedding(&status.shed)));
    print_section("leader", status.leader.as_ref().map(|row| leader(row, status)));
    let down: Vec<String> = status.unhealthy.iter().map(unhealthy).collect();
    print_line("down", if down.is_empty() { "nothing".to_owned() } else { down.join("; ") });
    let decision = status
        .decision
        .as_ref()
        .map(|d| format!("#{} at {}: {}", d.id, when(d.at_ms), short_summary(d.id, &d.summary)));
    print_line("decision", decision.unwrap_or_else(|| "none yet".to_owned()));
    out!(
        "automation   safety {} · economic {}",
        switch(&status.automation_safety),
        switch(&status.automation_economic)
    );
    print_section(if is_observing { "would move" } else { "moving" }, status.moves.clone());
    print_line("waiting for", listed(&status.waits, "nothing", JSON_LISTS_THEM));
    print_protection(status);
    print_line("alarms", listed(&alarms(status), "none", JSON_LISTS_THEM));
    let Status { edges, edges_acked, generation, vantages_eligible, vantages_configured, .. } = status;
    print_line("proxies", format!("{edges_acked} of {edges} acknowledged generation {generation}"));
    print_section("dns", status.dns.clone());
    let cycle = age(status.last_cycle_age_ms);
    print_line(
        "probers",
        format!("{vantages_eligible} of {vantages_configured} can vote · last planning cycle {cycle} ago"),
    );
    let drains: Vec<String> =
        status.drains.iter().map(|d| format!("{}: {}", drain_title(d), plain_label(&d.phase))).collect();
    print_section("drains", if drains.is_empty() { vec!["none".to_owned()] } else { drains });
    let freeze = |f: &FreezeState| format!("until {} ({}); a drain needs --break-glass", when(f.until_ms), f.reason);
    print_section("freeze", status.freezes.iter().map(freeze));
    print_section("overrides", status.overrides.clone());
    let insecure =
        if status.insecure_plaintext { " · INSECURE: the server uses plaintext beyond loopback" } else { "" };
    print_line("store", format!("{}{insecure}", status.store));
    print_section("cost", status.cost.clone());
    if !status.other_versions.is_empty() {
        print_line("versions", abridged(&status.other_versions, " · "));
    }
}

/// Prints the services that fail now, and then what clients saw in the last minute.
fn print_requests(status: &Status) {
    let counts_retries = status.impact.as_ref().is_some_and(|summary| summary.fleet.tries > 0);
    let named = status.failing.iter().take(FAILING_NAMED_MAX).map(|service| failing(service, counts_retries));
    let others = status.failing.len().saturating_sub(FAILING_NAMED_MAX);
    print_section("failing", named.chain((others > 0).then(|| format!("and {others} more: {JSON_LISTS_THEM}"))));
    let Some(summary) = &status.impact else { return };
    print_line("requests", impact::fleet(summary));
    print_section("  services", impact::list(&summary.services));
    print_section("  classes", impact::list(&summary.classes));
    print_section("  regions", impact::list(&summary.regions));
    print_section("  note", summary.notes.clone());
}

const FAILING_NAMED_MAX: usize = 5;
const JSON_LISTS_THEM: &str = "`-o json` lists them";
const READINESS_LISTS_THEM: &str = "`tidegate readiness` lists them";

fn print_protection(status: &Status) {
    let is_proved = !status.losses.is_empty() && status.losses.iter().all(|l| l.protection == Protection::Protected);
    let none = if is_proved {
        let scope = if status.dns.is_some() { "with the edges declared there" } else { "if the edges survive" };
        format!("nothing: the fleet can lose any one provider or region, {scope}")
    } else {
        "nothing known".to_owned()
    };
    print_line("unprotected", listed(&status.unprotected, &none, READINESS_LISTS_THEM));
    if !status.unverified.is_empty() {
        print_line("unverified", listed(&status.unverified, "", READINESS_LISTS_THEM));
    } else if status.losses.is_empty() {
        print_line("unverified", "every loss: the server has no current assessment".to_owned());
    }
    print_section("drilled", drills(status));
}

/// One line for each loss that was drilled, and one for all others.
fn drills(status: &Status) -> Vec<String> {
    let mut lines = Vec::new();
    let mut never = Vec::new();
    for loss in &status.losses {
        match loss.last_drilled_ms {
            Some(at_ms) => lines.push(format!("{} at {}", loss.location, when(at_ms))),
            None => never.push(loss.location.as_str()),
        }
    }
    // A drill that ended early leaves no time here, so "never" could be false.
    if !never.is_empty() {
        let which = if lines.is_empty() { String::new() } else { format!(" for {}", abridged(&never, ", ")) };
        lines.push(format!("no drill has completed{which}"));
    }
    lines
}

/// The alarms, and the two conditions that also make the summary `alarm` but have fields of their own.
fn alarms(status: &Status) -> Vec<String> {
    let mut all = status.alarms.clone();
    if status.leader.as_ref().is_some_and(LeaderStatus::is_vacant) {
        all.push("no server leads, so nothing fails over".to_owned());
    }
    if status.store != "ok" {
        all.push("the store is not healthy: see its line below".to_owned());
    }
    all
}

fn failing(failing: &FailingRequests, counts_retries: bool) -> String {
    let FailingRequests { service, requests, errors, error_bps } = failing;
    let retries = if counts_retries { ", counting retries" } else { "" };
    format!("{} of the requests to {service} ({errors} of the latest {requests}{retries})", percent(*error_bps))
}

fn shedding(shares: &[ClassShare]) -> String {
    let describe = |shed: &ClassShare| format!("{} of {} at {}", percent(shed.share_bps), shed.class, shed.group);
    abridged(&shares.iter().map(describe).collect::<Vec<_>>(), " · ")
}

fn leader(leader: &LeaderStatus, status: &Status) -> String {
    match (leader.here, leader.name.as_str()) {
        (true, name) => format!("{name} (this server)"),
        (false, "") if status.store != "ok" => "NONE visible to this server: check its store status below".to_owned(),
        (false, "") => "NONE: a server takes over within seconds, unless the store has lost its quorum".to_owned(),
        (false, name) => format!("{name} at {}; this server is a follower", leader.api),
    }
}

fn unhealthy(unhealthy: &UnhealthySubject) -> String {
    let subject = unhealthy.what.strip_prefix("place ").unwrap_or(&unhealthy.what);
    format!("{subject} {} for {} ({})", plain_label(&unhealthy.health), age(unhealthy.for_ms), unhealthy.evidence)
}

fn print_line(heading: &str, text: String) {
    print_section(heading, [text]);
}

/// Prints one line per item, the first after the heading. In a pipe, lines stay whole so that `grep` finds them.
fn print_section(heading: &str, items: impl IntoIterator<Item = String>) {
    for (i, text) in items.into_iter().enumerate() {
        let label = format!("{:<12}", if i == 0 { heading } else { "" });
        out!("{}", paragraphs([Paragraph { label, text }], terminal_width()));
    }
}

fn listed(items: &[String], none: &str, see_more: &str) -> String {
    match items {
        [] => none.to_owned(),
        [one] => one.clone(),
        [first, rest @ ..] => format!("{first} (and {} more: {see_more})", rest.len()),
    }
}

fn switch(switch: &SwitchState) -> String {
    if switch.on {
        return state("on");
    }
    let why = switch.reason.as_deref().unwrap_or("no reason given");
    let by = switch.by.as_deref().unwrap_or("?");
    let until = switch.until_ms.map_or(String::new(), |until| format!(" until {}", when(until)));
    format!("{} ({by}: {why}{until})", state("off"))
}
