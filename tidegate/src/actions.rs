//! Operator actions: drain, restore, ramp and automation. The server authorizes and audits each.

use crate::args::{Automation, Drain, Output, ProviderApi, RampAction, Restore};
use crate::client::Client;
use crate::failure::{Failure, PENDING, RetryAdvice, TIMED_OUT};
use crate::output::stdout_error;
use crate::ui::progress::{Progress, StatusLine};
use crate::ui::{age, out, percent, print_done, print_each, print_json, print_name_changes, shares, show, table, when};
use clap::ValueEnum;
use serde::Serialize;
use std::io::IsTerminal;
use std::time::Duration;
use tidegate_api::render::plain_label;
use tidegate_api::{
    AutomationRequest, DrainAnswer, DrainRequest, DrainState, Drains, JoinToken, JoinTokenRequest, ProviderApiRequest,
    RampRequest, RestoreRequest,
};
use tidegate_domain::Scope;
use tokio::time::Instant;

pub(crate) async fn drain(client: &Client, out: Output, args: &Drain) -> Result<u8, Failure> {
    let request = DrainRequest {
        location: args.location.clone(),
        service: args.service.clone(),
        for_ms: args.for_ms,
        grace_ms: Some(args.grace),
        break_glass: args.break_glass,
        keep_databases: args.keep_databases,
        reason: args.reason.clone(),
        dry_run: args.dry_run,
    };
    let warned = warn_first(client, &request).await;
    let progress = Progress::new(out);
    let answer: DrainAnswer = client.post("/v1/drains", &request).await?;
    for warning in answer.warnings.iter().filter(|warning| !warned.contains(warning)) {
        eprintln!("warning: {warning}");
    }
    if args.dry_run || !args.wait {
        show(out, &answer, print_answer)?;
        // A dry run has an id only if the same drain is already active.
        return Ok(if args.dry_run && answer.id == 0 { PENDING } else { 0 });
    }
    if out == Output::Table {
        print_answer(&answer);
    }
    let mut last = None;
    let status = progress.spinner(&format!("drain #{}", answer.id));
    let outcome = wait(client, answer.id, args, &status, &mut last).await;
    // Clears the status line before anything else is printed.
    drop(status);
    if out == Output::Json {
        // Print one JSON document whatever the outcome. The last state shows the drain's progress.
        let done = outcome.is_ok();
        print_json(&DrainWaitOutput { api_version: tidegate_api::VERSION, done, answer, state: last })?;
    }
    outcome.map(|()| 0)
}

/// The time in which an operator can cancel a drain after its warning.
const WARNING_PAUSE: Duration = Duration::from_secs(10);

/// On a terminal, prints and returns the warnings of the drain's preview. It pauses instead of asking, because a
/// question would block a script that runs in a terminal. A break-glass is never delayed.
async fn warn_first(client: &Client, request: &DrainRequest) -> Vec<String> {
    if request.dry_run || request.break_glass || !std::io::stderr().is_terminal() {
        return Vec::new();
    }
    let preview = DrainRequest { dry_run: true, ..request.clone() };
    // The drain itself reports any failure.
    let answer: DrainAnswer = client.post("/v1/drains", &preview).await.unwrap_or_default();
    for warning in &answer.warnings {
        eprintln!("warning: {warning}");
    }
    if !answer.warnings.is_empty() {
        eprintln!("the drain starts in {} s; press Ctrl-C to cancel it", WARNING_PAUSE.as_secs());
        tokio::time::sleep(WARNING_PAUSE).await;
    }
    answer.warnings
}

/// JSON output of `drain --wait`.
#[derive(Debug, Serialize)]
struct DrainWaitOutput {
    api_version: &'static str,
    done: bool,
    answer: DrainAnswer,
    state: Option<DrainState>,
}

pub(crate) async fn restore(client: &Client, out: Output, args: &Restore) -> Result<u8, Failure> {
    let request = RestoreRequest {
        location: args.location.clone(),
        service: args.service.clone(),
        owner: args.owner.clone(),
        all: args.all,
        reason: args.reason.clone(),
        dry_run: args.dry_run,
    };
    let answer: DrainAnswer = client.post("/v1/restores", &request).await?;
    show(out, &answer, print_answer)?;
    if answer.changed && args.location.starts_with(Scope::GROUP_PREFIX) {
        eprintln!("its clients have not returned yet; watch its share with `tidegate dns -w`");
    }
    // A restore always changes something: it allows traffic to return, whether or not a drain is active.
    Ok(if args.dry_run { PENDING } else { 0 })
}

fn print_answer(answer: &DrainAnswer) {
    print_each("", &answer.steps);
    let rows =
        answer.splits.iter().map(|s| vec![s.class.clone(), s.group.clone(), shares(&s.before), shares(&s.after)]);
    if !answer.splits.is_empty() {
        out!("{}", table(&["CLASS", "CLIENTS", "NOW", "AFTERWARDS"], rows));
    }
    print_name_changes(&answer.names, "NOW", "AFTERWARDS");
    crate::evacuation::print_items(&answer.items);
    if answer.id != 0 {
        eprintln!("drain #{}; watch its progress with `tidegate drains -w`", answer.id);
    } else if !answer.changed {
        eprintln!("nothing was changed");
    }
}

/// Interval between polls of a drain.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between the lines that `drain --wait` prints during one phase.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The state for which `wait` last printed a line.
#[derive(PartialEq)]
enum Printed {
    Nothing,
    ServerUnreachable,
    Phase(String),
}

/// Waits until the drain is done, printing progress to stderr. Retries while the server is unreachable or starting,
/// because the drain is persisted. `last` receives the last state seen.
async fn wait(
    client: &Client,
    id: u64,
    args: &Drain,
    status: &StatusLine,
    last: &mut Option<DrainState>,
) -> Result<(), Failure> {
    let deadline = Instant::now() + Duration::from_millis(args.timeout);
    let mut printed_state = Printed::Nothing;
    let mut printed_at = Instant::now();
    let mut done_before = false;
    loop {
        let line = match client.get::<DrainState>(&format!("/v1/drains/{id}")).await {
            Ok(drain) => {
                let line = drain_line(&drain, usize::MAX);
                status.set_message(&drain_status(&drain));
                let progress = Printed::Phase(drain.phase.clone());
                if printed_state != progress || printed_at.elapsed() >= PROGRESS_INTERVAL {
                    status.above(|| eprintln!("{}", progress_line(&drain)));
                    printed_at = Instant::now();
                    printed_state = progress;
                }
                let done = drain.phase == "done";
                *last = Some(drain);
                // The first state seen may predate the drain taking effect, so `done` counts only if two polls in a row
                // report it.
                if done && done_before {
                    return Ok(());
                }
                done_before = done;
                line
            }
            Err(failure) if failure.after == RetryAdvice::Gone => {
                let what = format!("drain #{id} ended before it finished: it was restored, or its --for expired");
                return Err(Failure::new(what, "`tidegate events --last 20` shows who ended it"));
            }
            Err(failure) if failure.after == RetryAdvice::Retry => {
                if printed_state != Printed::ServerUnreachable {
                    status.set_message(&format!("drain #{id}: waiting for a server"));
                    status.above(|| eprintln!("{}; retrying", failure.message));
                    printed_state = Printed::ServerUnreachable;
                }
                done_before = false;
                failure.message
            }
            Err(failure) => return Err(failure),
        };
        if Instant::now() >= deadline {
            let service = args.service.as_ref().map_or(String::new(), |service| format!(" --service {service}"));
            let location = format!("{}{service}", args.location);
            let next = format!(
                "the drain is still active; watch it with `tidegate drains -w`, or end it with `tidegate restore {location} --reason \"...\"`"
            );
            let what = format!("not done after {}: {line}", age(args.timeout));
            return Err(Failure::new(what, next).with_code(TIMED_OUT));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// For example `#7 aws for payroll by bob (kernel upgrade) until 2026-03-01 08:00:00.000Z`.
pub(crate) fn drain_title(d: &DrainState) -> String {
    format!("#{} {} by {} ({}){}", d.id, target(d), d.by, d.reason, terms(d))
}

fn target(d: &DrainState) -> String {
    d.service.as_ref().map_or_else(|| d.location.clone(), |service| format!("{} for {service}", d.location))
}

/// When the drain ends, and whether it is a break-glass or a drill.
fn terms(d: &DrainState) -> String {
    let end = d.until_ms.map_or("restored".to_owned(), when);
    let break_glass = if d.break_glass { ", break-glass" } else { "" };
    let drill = if d.drill { ", a drill" } else { "" };
    format!(" until {end}{break_glass}{drill}")
}

/// For example `drain #7, step 2 of 3: waiting for proxies to acknowledge`.
fn drain_status(d: &DrainState) -> String {
    const PHASES: [&str; 3] = ["stepping", "acking", "emptying"];
    let step = PHASES.iter().position(|phase| *phase == d.phase);
    let step = step.map_or_else(String::new, |at| format!(", step {} of {}", at + 1, PHASES.len()));
    format!("drain #{}{step}: {}", d.id, plain_label(&d.phase))
}

/// A line whose length does not grow with the fleet. The last one is complete, because it says what stays behind.
fn progress_line(d: &DrainState) -> String {
    drain_line(d, if d.phase == "done" { usize::MAX } else { 1 })
}

/// Joins the first `items_max` items, and counts the rest.
fn abridged(items: &[String], items_max: usize) -> String {
    if items.len() <= items_max {
        return items.join(", ");
    }
    format!("{} and {} more", items[..items_max].join(", "), items.len() - items_max)
}

/// Describes a drain with at most `items_max` items of each list.
fn drain_line(d: &DrainState, items_max: usize) -> String {
    let mut parts = vec![format!("drain #{} of {}: {}", d.id, target(d), plain_label(&d.phase))];
    let left: Vec<String> =
        d.left.iter().map(|l| format!("{} of {} from {}", percent(l.share_bps), l.class, l.group)).collect();
    if !left.is_empty() {
        parts.push(format!("still receives {}", abridged(&left, items_max)));
    }
    if !d.edges_behind.is_empty() {
        parts.push(format!("not acknowledged by {}", abridged(&d.edges_behind, items_max)));
    }
    if let Some(rate) = d.new_requests_milli_rps.filter(|r| *r > 0) {
        parts.push(format!("{}.{:03} new requests/s", rate / 1000, rate % 1000));
    }
    if let Some(open) = d.in_progress.filter(|n| *n > 0) {
        parts.push(format!("{open} requests and streams still open"));
    }
    parts.extend(d.waits.iter().take(items_max).cloned());
    if d.waits.len() > items_max {
        parts.push(format!("`tidegate drains` shows {} more", d.waits.len() - items_max));
    }
    parts.join("; ")
}

pub(crate) async fn drains(client: &Client, out: Output) -> Result<u8, Failure> {
    let drains: Drains = client.get("/v1/drains").await?;
    show(out, &drains, |d| {
        for drain in &d.drains {
            out!("{} (by {}: {}){}", drain_line(drain, usize::MAX), drain.by, drain.reason, terms(drain));
        }
        if d.drains.is_empty() {
            eprintln!("no active drains");
        }
    })
}

pub(crate) async fn ramp(client: &Client, out: Output, action: RampAction, reason: &str) -> Result<u8, Failure> {
    let request = RampRequest { action: value_name(&action), reason: reason.to_owned() };
    show(out, &client.post("/v1/ramp", &request).await?, print_done)
}

/// The name of a value on the command line, which is also its name in the API.
fn value_name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

pub(crate) async fn join_token(
    client: &Client,
    out: Output,
    vantage: &str,
    for_ms: u64,
    reason: &str,
) -> Result<u8, Failure> {
    let request = JoinTokenRequest { vantage: vantage.to_owned(), for_ms, reason: reason.to_owned() };
    let token: JoinToken = client.post("/v1/joins", &request).await?;
    // Print only the token on stdout, so that `> FILE` captures it. Instructions go to stderr.
    show(out, &token, |token| out!("{}", token.token))?;
    if stdout_error().is_some() {
        return Err(Failure::new("the token could not be written, and expires unused", "run the command again"));
    }
    let vantage = &token.vantage;
    let until = when(token.until_ms);
    eprintln!(
        "single-use token for prober {vantage}, valid at this server until {until}; save it on the prober's host (mode 0600) and run:\n  \
         health-prober --name {vantage} --gossip IP:7946 --keyring FILE --join-token TOKENFILE --state-dir DIR \
         --tls-cert FILE --tls-ca FILE --server https://SERVER:8401"
    );
    Ok(0)
}

pub(crate) async fn provider_api(client: &Client, out: Output, args: &ProviderApi) -> Result<u8, Failure> {
    if let Some((provider, _)) = args.provider.split_once('/') {
        return Err(Failure::usage("an API override applies to a provider, not a region", format!("use `{provider}`")));
    }
    // The API's names for impaired, healthy and no override.
    let value = if args.impaired {
        "trouble"
    } else if args.healthy {
        "well"
    } else {
        "forget"
    };
    let request =
        ProviderApiRequest { state: value.to_owned(), for_ms: Some(args.for_ms), reason: args.reason.clone() };
    show(out, &client.post(&format!("/v1/providers/{}/api", args.provider), &request).await?, print_done)
}

pub(crate) async fn automation(client: &Client, out: Output, args: &Automation) -> Result<u8, Failure> {
    let action = value_name(&args.action);
    let kind = value_name(&args.only);
    let request = AutomationRequest { action, kind, for_ms: args.for_ms, reason: args.reason.clone() };
    show(out, &client.post("/v1/automation", &request).await?, print_done)
}
