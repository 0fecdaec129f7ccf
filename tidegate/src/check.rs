//! `check`: the server's own checks, and those of DNS and certificates that this command runs where the operator is.
//!
//! `tidegate check` exits with 1 if a check fails, or with 5 if one still fails after `--wait`. A missing proxy is only
//! a warning, and a loss that is only unverified changes no exit code.

mod delegation;
mod findings;
mod hosts;
mod listeners;

use crate::args::Output;
use crate::args::dns::DnsCheck;
use crate::client::Client;
use crate::failure::{Failure, RetryAdvice, TIMED_OUT};
use crate::runbooks;
use crate::ui::{Paragraph, lines, print_paragraphs, show, state};
use futures::StreamExt;
use std::time::Duration;
use tidegate_api::conditions::{EXTERNAL_DATABASE_CHECK, Kind};
use tidegate_api::{CheckLine, Checks, Dns, ItemKind, ItemState, Readiness};
use tidegate_detector::lookup::Lookup;
use tokio::time::Instant;

/// Interval between attempts of `check --wait`.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The interval after an attempt that sent DNS queries, which go to third-party servers.
const DNS_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A plan stays unverified for as long as an agent is missing, and that alone does not fail the check.
const PLAN_WAIT_MAX: Duration = Duration::from_secs(30);
/// Each attempt may make the server plan every loss.
const PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// The number of hosts that are checked at a time.
const CONCURRENT_HOSTS: usize = 4;

pub(crate) async fn check(client: &Client, out: Output, wait_ms: Option<u64>, dns: &DnsCheck) -> Result<u8, Failure> {
    let deadline = wait_ms.map(|ms| Instant::now() + Duration::from_millis(ms));
    let mut plan_deadline: Option<Instant> = None;
    loop {
        let answer = client.get::<Checks>("/v1/checks").await;
        let is_last_attempt = deadline.is_none_or(|deadline| Instant::now() >= deadline);
        if let Some(deadline) = deadline
            && answer.as_ref().is_ok_and(passes)
        {
            // Half of the time is left for retries of the checks that follow.
            let now = Instant::now();
            let until = *plan_deadline.get_or_insert(now + PLAN_WAIT_MAX.min((deadline - now) / 2));
            if now < until && has_unverified_plan(client).await {
                tokio::time::sleep_until(until.min(now + PLAN_INTERVAL)).await;
                continue;
            }
        }
        let mut interval = CHECK_INTERVAL;
        match answer {
            Ok(mut checks) => {
                if let Some(names) = checks.dns.take()
                    && (is_last_attempt || passes(&checks))
                {
                    checks.checks.extend(dns_checks(&names, dns).await);
                    interval = DNS_CHECK_INTERVAL;
                }
                if is_last_attempt || passes(&checks) {
                    checks.checks.extend(listeners::check(client).await);
                }
                if passes(&checks) {
                    return show(out, &checks, print_checks);
                }
                if is_last_attempt {
                    show(out, &checks, print_checks)?;
                    return Ok(if wait_ms.is_some() { TIMED_OUT } else { 1 });
                }
            }
            // Do not wait on a non-retryable error, such as a missing token.
            Err(failure) if wait_ms.is_none() || failure.after != RetryAdvice::Retry => return Err(failure),
            Err(failure) if is_last_attempt => return Err(failure.with_code(TIMED_OUT)),
            Err(_) => {}
        }
        tokio::time::sleep(interval).await;
    }
}

/// Just after an installation, no check fails although a cluster's agent may still be starting. A `plan` or `drain` that
/// followed at once would find nowhere to go.
async fn has_unverified_plan(client: &Client) -> bool {
    let Ok(readiness) = client.get::<Readiness>("/v1/readiness").await else { return false };
    let mut items = readiness.losses.iter().flat_map(|loss| &loss.items);
    items.any(|item| item.kind == ItemKind::Plan && matches!(item.state, ItemState::Unverified { .. }))
}

fn passes(checks: &Checks) -> bool {
    checks.checks.iter().all(|check| check.grade != "failed")
}

async fn dns_checks(dns: &Dns, args: &DnsCheck) -> Vec<CheckLine> {
    let mut subjects = dns.names.iter().map(|name| &name.host).chain(dns.zones.iter().map(|zone| &zone.name));
    let Some(first) = subjects.next() else { return Vec::new() };
    if args.skip_dns {
        return not_checked("--skip-dns was given", "run the check without --skip-dns");
    }
    let lookup = match Lookup::new(args.resolver, args.dns_port, first).await {
        Ok(lookup) => lookup,
        Err(error) => return not_checked(&format!("{error:#}"), "name a working resolver with --resolver"),
    };
    let mut lines = Vec::new();
    for zone in &dns.zones {
        lines.extend(delegation::check(lookup, zone).await);
    }
    let edge_addresses = hosts::edge_addresses(lookup, dns).await;
    let checks = dns.names.iter().map(|name| hosts::check(lookup, dns, name, &edge_addresses));
    lines.extend(futures::stream::iter(checks).buffered(CONCURRENT_HOSTS).concat().await);
    lines
}

fn not_checked(why: &str, hint: &str) -> Vec<CheckLine> {
    let found = format!("not checked: {why}");
    vec![CheckLine { name: hosts::CHECK.to_owned(), grade: "warning".to_owned(), found, hint: hint.to_owned() }]
}

fn print_checks(checks: &Checks) {
    print_paragraphs(checks.checks.iter().map(paragraph));
}

fn paragraph(check: &CheckLine) -> Paragraph {
    let label = state(&check.grade);
    let title = title(&check.name);
    if check.grade == "ok" {
        return Paragraph { label, text: format!("{title}: {}", check.found) };
    }
    let page = help(&check.name);
    // The runbooks are built in, so they can be read where the documentation is not installed.
    let reader = if runbooks::named(&page).is_some() { "tidegate explain " } else { "" };
    let found = format!("  found: {}", check.found);
    let fix = format!("  fix: {}", check.hint);
    Paragraph { label, text: lines([format!("expected: {title}"), found, fix, format!("  read more: {reader}{page}")]) }
}

/// The label of a check in the output. Its name in JSON output is fixed.
fn title(check: &str) -> &str {
    Kind::of_check(check).and_then(|kind| kind.entry().check).map_or(check, |check| check.label)
}

/// The page to read for a check. Unknown checks from a newer server get the runbook index.
fn help(check: &str) -> String {
    let runbook = match check {
        hosts::CHECK => return "docs/concepts/edges.md".to_owned(),
        delegation::CHECK => return "docs/how-to/dns-server.md".to_owned(),
        EXTERNAL_DATABASE_CHECK => return "docs/how-to/external-databases.md".to_owned(),
        listeners::CHECK => "certificates",
        other => match Kind::of_check(other) {
            // These are mistakes of set-up, which the manual explains better than a runbook.
            Some(Kind::NoProxies) => return "docs/reference/envoy.md".to_owned(),
            Some(Kind::HealthQueryFailing) => return "docs/concepts/detection.md".to_owned(),
            Some(Kind::DuplicateName) => return "docs/concepts/high-availability.md".to_owned(),
            Some(kind) => kind.entry().runbook,
            None => "README",
        },
    };
    format!("docs/runbooks/{runbook}.md")
}
