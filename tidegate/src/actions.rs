//! Operator actions: drain, restore, ramp and automation. The server authorizes and audits each.

use crate::args::{AutomationKind, Drain, Output, ProviderApi, RampAction, SwitchAction};
use crate::client::Client;
use crate::failure::{Failure, PENDING, RetryAdvice, TIMED_OUT};
use crate::show;
use crate::ui::out;
use crate::ui::{age, ignore_stdout_errors, percent, state, table, when};
use serde::Serialize;
use std::time::Duration;
use tidegate_api::{
    AutomationRequest, Done, DrainAnswer, DrainRequest, DrainState, Drains, JoinToken, JoinTokenRequest,
    ProviderApiRequest, RampRequest, RegionShare, RestoreRequest,
};

pub(crate) async fn drain(client: &Client, out: Output, args: &Drain) -> Result<u8, Failure> {
    let request = DrainRequest {
        location: args.place.clone(),
        service: args.service.clone(),
        for_ms: args.lasting_ms,
        grace_ms: Some(args.grace),
        reason: args.reason.clone(),
        dry_run: args.dry_run,
    };
    let answer: DrainAnswer = client.post("/v1/drains", &request).await?;
    if args.dry_run || !args.wait {
        show(out, &answer, print_answer)?;
        return Ok(if args.dry_run && !answer.splits.is_empty() { PENDING } else { 0 });
    }
    // The drain is now active, so keep waiting even if stdout closes.
    ignore_stdout_errors();
    if out == Output::Table {
        print_answer(&answer);
    }
    let (id, location) = (answer.id, restore_args(args));
    let mut last = None;
    let outcome = wait(client, id, &location, args.timeout, &mut last).await;
    if out == Output::Json {
        // Print one JSON document whatever the outcome. The last state shows the drain's progress.
        let done = outcome.is_ok();
        show(out, &DrainWaitOutput { api_version: tidegate_api::VERSION, done, answer, state: last }, |_| {})?;
    }
    outcome.map(|()| 0)
}

/// JSON output of `drain --wait`.
#[derive(Debug, Serialize)]
struct DrainWaitOutput {
    api_version: &'static str,
    done: bool,
    answer: DrainAnswer,
    state: Option<DrainState>,
}

fn restore_args(args: &Drain) -> String {
    match &args.service {
        Some(service) => format!("{} --service {service}", args.place),
        None => args.place.clone(),
    }
}

pub(crate) async fn restore(
    client: &Client,
    out: Output,
    location: &str,
    service: Option<&str>,
    reason: &str,
    dry_run: bool,
) -> Result<u8, Failure> {
    let request = RestoreRequest {
        location: location.to_owned(),
        service: service.map(str::to_owned),
        reason: reason.to_owned(),
        dry_run,
    };
    let answer: DrainAnswer = client.post("/v1/restores", &request).await?;
    show(out, &answer, print_answer)?;
    // A restore always changes something: it allows traffic to return, whether or not a drain is active.
    Ok(if dry_run { PENDING } else { 0 })
}

fn print_answer(answer: &DrainAnswer) {
    for step in &answer.steps {
        out!("{step}");
    }
    let shares = |shares: &[RegionShare]| {
        let all: Vec<String> = shares.iter().map(|s| format!("{} {}", s.region, percent(s.share_bps))).collect();
        all.join(" · ")
    };
    let rows =
        answer.splits.iter().map(|s| vec![s.class.clone(), s.group.clone(), shares(&s.before), shares(&s.after)]);
    if !answer.splits.is_empty() {
        out!("{}", table(&["CLASS", "CLIENTS", "NOW", "THEN"], rows.collect()));
    }
    if answer.id != 0 {
        eprintln!("drain #{}; watch its progress with `tidegate drains -w`", answer.id);
    } else if !answer.changed {
        eprintln!("nothing was changed");
    }
}

/// Interval between polls of a drain.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until the drain is done, printing progress to stderr. Retries while the server is unreachable or starting,
/// because the drain is persisted. `last` receives the last state seen.
async fn wait(
    client: &Client,
    id: u64,
    location: &str,
    timeout_ms: u64,
    last: &mut Option<DrainState>,
) -> Result<(), Failure> {
    let deadline = tokio::time::Instant::now() + Duration::from_millis(timeout_ms);
    let mut printed_state = None;
    let mut printed_at = tokio::time::Instant::now();
    let mut done_before = false;
    loop {
        let line = match client.get::<DrainState>(&format!("/v1/drains/{id}")).await {
            Ok(drain) => {
                let line = drain_line(&drain);
                // Print when something other than the countdown changed, or every ten seconds.
                let of = Some((drain.phase.clone(), drain.left.clone(), drain.edges_behind.len(), drain.in_progress));
                if printed_state != of || printed_at.elapsed() >= Duration::from_secs(10) {
                    eprintln!("{line}");
                    printed_at = tokio::time::Instant::now();
                    printed_state = of;
                }
                let done = drain.phase == "done";
                *last = Some(drain);
                // The first state seen may predate the drain taking effect.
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
                let silent = Some((String::new(), Vec::new(), 0, None));
                if printed_state != silent {
                    eprintln!("{}; retrying", failure.message);
                    printed_state = silent;
                }
                done_before = false;
                failure.message
            }
            Err(failure) => return Err(failure),
        };
        if tokio::time::Instant::now() >= deadline {
            let next = format!(
                "the drain is still active; watch it with `tidegate drains -w`, or end it with `tidegate restore {location} --reason \"...\"`"
            );
            return Err(Failure::new(format!("not done after {}: {line}", age(timeout_ms)), next).with_code(TIMED_OUT));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn drain_line(d: &DrainState) -> String {
    let mut parts = vec![format!("drain #{} of {}: {}", d.id, d.location, d.phase)];
    let left: Vec<String> =
        d.left.iter().map(|l| format!("{} at {} {}", l.class, l.group, percent(l.share_bps))).collect();
    if !left.is_empty() {
        parts.push(format!("still carries {}", left.join(", ")));
    }
    if !d.edges_behind.is_empty() {
        parts.push(format!("{} edges have not acknowledged ({})", d.edges_behind.len(), d.edges_behind.join(", ")));
    }
    if let Some(rate) = d.new_requests_milli_rps.filter(|r| *r > 0) {
        parts.push(format!("{}.{:03} new requests/s", rate / 1000, rate % 1000));
    }
    if let Some(open) = d.in_progress.filter(|n| *n > 0) {
        parts.push(format!("{open} requests and streams still open"));
    }
    parts.extend(d.waits.iter().cloned());
    parts.join("; ")
}

pub(crate) async fn drains(client: &Client, out: Output) -> Result<u8, Failure> {
    let drains: Drains = client.get("/v1/drains").await?;
    show(out, &drains, |d| {
        for drain in &d.drains {
            out!("{} (by {}: {})", drain_line(drain), drain.by, drain.reason);
        }
        if d.drains.is_empty() {
            eprintln!("no active drains");
        }
    })?;
    Ok(0)
}

pub(crate) async fn ramp(client: &Client, out: Output, action: RampAction, reason: &str) -> Result<u8, Failure> {
    let value = match action {
        RampAction::Pause => "pause",
        RampAction::Resume => "resume",
        RampAction::Abort => "abort",
    };
    let request = RampRequest { action: value.to_owned(), reason: reason.to_owned() };
    let done: Done = client.post("/v1/ramp", &request).await?;
    show(out, &done, print_done)?;
    Ok(0)
}

pub(crate) async fn join_token(
    client: &Client,
    out: Output,
    vantage: &str,
    for_ms: u64,
    reason: &str,
) -> Result<u8, Failure> {
    let request = JoinTokenRequest { vantage: vantage.to_owned(), for_ms, reason: reason.to_owned() };
    let made: JoinToken = client.post("/v1/joins", &request).await?;
    // Print only the token on stdout, so that `> FILE` captures it. Instructions go to stderr.
    show(out, &made, |made| out!("{}", made.token))?;
    eprintln!(
        "single-use token for vantage {}, valid at this server until {}; save it on the prober's host (mode 0600) and run:\n  \
         health-prober --name {} --gossip IP:7946 --keyring FILE --join-token TOKENFILE --state-dir DIR \
         --tls-cert FILE --tls-ca FILE --server https://SERVER:8401",
        made.vantage,
        when(made.until_ms),
        made.vantage
    );
    Ok(0)
}

pub(crate) async fn provider_api(client: &Client, out: Output, args: &ProviderApi) -> Result<u8, Failure> {
    if let Some((provider, _)) = args.provider.split_once('/') {
        return Err(Failure::usage("an API override applies to a provider, not a region", format!("use `{provider}`")));
    }
    let value = match (args.trouble, args.well) {
        (true, _) => "trouble",
        (false, true) => "well",
        (false, false) => "forget",
    };
    let (for_ms, reason) = (Some(args.lasting_ms), args.reason.clone());
    let request = ProviderApiRequest { state: value.to_owned(), for_ms, reason };
    let done: Done = client.post(&format!("/v1/providers/{}/api", args.provider), &request).await?;
    show(out, &done, print_done)?;
    Ok(0)
}

pub(crate) async fn automation(
    client: &Client,
    out: Output,
    action: SwitchAction,
    only: AutomationKind,
    for_ms: Option<u64>,
    reason: &str,
) -> Result<u8, Failure> {
    let action = match action {
        SwitchAction::Pause => "pause",
        SwitchAction::Resume => "resume",
    };
    let kind = match only {
        AutomationKind::Safety => "safety",
        AutomationKind::Economic => "economic",
        AutomationKind::All => "all",
    };
    let request =
        AutomationRequest { action: action.to_owned(), kind: kind.to_owned(), for_ms, reason: reason.to_owned() };
    let done: Done = client.post("/v1/automation", &request).await?;
    show(out, &done, print_done)?;
    Ok(0)
}

pub(crate) fn print_done(done: &Done) {
    for message in &done.messages {
        out!("{} {message}", state(if done.changed { "done" } else { "no change" }));
    }
}
