//! `config diff DIR`, `apply`, `history` and `rollback`: commands that work against the active configuration.
//!
//! The server chart runs `apply` in a hook Job. Helm 3.18 and later print its log, and Argo CD runs it in wave 1, once
//! wave 0 is healthy. Each retry of a failed sync runs the canary again. A change by hand is not noticed until the next
//! sync. The hook fails if a new server's address is not there within three quarters of `fleet.apply.timeoutSeconds`,
//! and `helm upgrade --install` then repeats the installation.

mod approval;

use crate::args::{Output, RolloutArgs};
use crate::client::Client;
use crate::config_files::{documents, load};
use crate::diff::{self, Diff, between};
use crate::failure::{Failure, PENDING, RetryAdvice, TIMED_OUT};
use crate::ui::progress::{Progress, StatusLine};
use crate::ui::{lines, out, print_if_changed, show, state, table, when};
use serde::Serialize;
use std::io::{BufRead, IsTerminal, Write};
use std::path::Path;
use std::time::Duration;
use tidegate_api::render::plain_label;
use tidegate_api::{
    Code, Configuration, Document, Done, RolloutBegun, RolloutLine, RolloutRequest, Rollouts, WithdrawRequest,
};
use tidegate_config::{Loaded, load_documents};
use tidegate_controller::stages::{self, CanaryEvent};
use tokio::time::Instant;

/// Interval between polls of a rollout.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum changes listed per revision.
const CHANGES_SHOWN: usize = 3;

/// Parses a configuration received from the server.
fn read(config: &Configuration) -> Result<Loaded, Failure> {
    let texts = config.documents.iter().map(|d| (d.name.clone(), d.text.clone())).collect();
    load_documents(texts).map_err(|errors| {
        let what = format!("this command cannot read the server's revision {}:\n{errors}", config.revision);
        Failure::new(what, "run `tidegate version` to check that the server and this command have the same version")
    })
}

/// The configuration that a server runs.
pub(crate) struct ActiveConfig {
    /// As the server reports it.
    revision: String,
    pub(crate) loaded: Loaded,
}

/// Fetches the active configuration.
pub(crate) async fn live(client: &Client) -> Result<ActiveConfig, Failure> {
    let found: Configuration = client.get_large("/v1/config").await?;
    Ok(ActiveConfig { loaded: read(&found)?, revision: found.revision })
}

/// The files as the server will read them.
fn succeeding(files: Loaded, active: &Loaded) -> Result<Loaded, Failure> {
    files.succeeding(&active.fleet).map_err(|errors| {
        Failure::new(format!("the files cannot replace the active revision:\n{errors}"), "nothing was sent")
    })
}

/// Compares `dir` with the active configuration.
pub(crate) async fn diff(client: &Client, out: Output, dir: &Path) -> Result<u8, Failure> {
    let new = load(dir)?;
    let old = live(client).await?.loaded;
    let new = succeeding(new, &old)?;
    diff::report(out, &between(&old, &new.or_bundle_of(&old.policy))?)
}

/// JSON output of a rollout.
#[derive(Debug, Serialize)]
struct Applied<'a> {
    api_version: &'static str,
    diff: &'a Diff,
    rollout: Option<RolloutLine>,
}

pub(crate) async fn apply(client: &Client, out: Output, dir: &Path, options: &RolloutArgs) -> Result<u8, Failure> {
    let progress = Progress::new(out);
    let new = crate::config_files::load_to_apply(dir)?;
    // Read the files once, so that the operator confirms exactly what is sent.
    let documents = documents(&new)?;
    wait_for_server(client, options).await?;
    send(client, out, new, &documents, options, Purpose::Apply, progress).await
}

/// With `--wait-for-server`, waits until a server has stored a configuration and runs no canary. Files that equal the
/// active ones would otherwise count as applied, just before a canary replaces them.
async fn wait_for_server(client: &Client, options: &RolloutArgs) -> Result<(), Failure> {
    let Some(limit_ms) = options.wait_for_server else { return Ok(()) };
    let deadline = Instant::now() + Duration::from_millis(limit_ms);
    let mut last_printed = String::new();
    let retryable = |failure: Failure| if failure.after == RetryAdvice::Retry { Ok(failure) } else { Err(failure) };
    loop {
        let blocker = match client.get::<Rollouts>("/v1/config/rollouts").await {
            Ok(found) => match found.rollouts.iter().find(|rollout| rollout.ended_ms.is_none()) {
                Some(canary) => Failure::new(
                    format!("the canary of rollout {} is still running", canary.id),
                    "try again once `tidegate config history` shows its end",
                ),
                None => match client.get::<Configuration>("/v1/config").await {
                    Ok(_) => return Ok(()),
                    Err(failure) => retryable(failure)?,
                },
            },
            Err(failure) => retryable(failure)?,
        };
        if Instant::now() >= deadline {
            return Err(blocker.with_code(TIMED_OUT));
        }
        print_if_changed(&mut last_printed, format!("{}; waiting", blocker.message));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Apply,
    /// Restores a revision with the policy and the faults that it had.
    Rollback,
}

/// Shows the changes, asks for confirmation, starts the rollout and waits for it.
async fn send(
    client: &Client,
    out: Output,
    new: Loaded,
    documents: &[Document],
    options: &RolloutArgs,
    purpose: Purpose,
    progress: Progress,
) -> Result<u8, Failure> {
    let ActiveConfig { revision: from, loaded: old } = live(client).await?;
    let drop_bundle = options.drop_bundle || purpose == Purpose::Rollback;
    let new = succeeding(new, &old)?;
    let new = if drop_bundle { new } else { new.or_bundle_of(&old.policy) };
    let mut diff = between(&old, &new)?;
    if options.yes_remove {
        diff.refusals.clear();
    }
    if out == Output::Table {
        diff::print(&diff);
    }
    if crate::output::stdout_error().is_some_and(|kind| kind != std::io::ErrorKind::BrokenPipe) {
        return Err(Failure::new("the changes could not be shown; nothing was sent", "fix the output and try again"));
    }
    let print_result = |rollout: Option<RolloutLine>| {
        let applied = Applied { api_version: tidegate_api::VERSION, diff: &diff, rollout };
        show(out, &applied, |_| {})
    };
    // The server refuses a configuration with faults, even if it is the active one.
    if diff.same && (new.faults.is_empty() || purpose == Purpose::Rollback) {
        return print_result(None);
    }
    let requires_approval = options.require_approval || options.approve_widening.is_some();
    // A fleet that requires a second admin refuses the widening itself, and a value in the caller's files proves less.
    if requires_approval && !old.fleet.needs_residency_approval() {
        approval::check(client, &diff, options.approve_widening.as_deref()).await?;
    }
    let request = |dry_run| RolloutRequest {
        documents: documents.to_vec(),
        from: Some(from.clone()),
        edge: options.edge.clone(),
        at_once: options.at_once,
        yes_remove: options.yes_remove,
        accept_gap: options.accept_gap,
        skip_probes: options.skip_probes,
        accept_refusals: options.accept_refusals,
        drop_bundle,
        dry_run,
        reason: options.reason.clone(),
    };
    let path = match purpose {
        Purpose::Apply => "/v1/config/rollouts",
        Purpose::Rollback => "/v1/config/rollouts?rollback=true",
    };
    let submit = async |dry_run, message: &str| -> Result<RolloutBegun, Failure> {
        let _status = progress.spinner(message);
        client.post_large(path, &request(dry_run)).await
    };
    // Do a dry run first, so that errors appear before the prompt.
    let preview = submit(true, "checking the configuration").await?;
    let shown_widenings = if out == Output::Table { diff.widens.as_slice() } else { &[] };
    print_preview(&preview.messages, shown_widenings, &old);
    if options.dry_run {
        return print_result(None).and(Ok(PENDING));
    }
    if !options.yes {
        confirm()?;
    }
    if !options.yes || requires_approval {
        // Another configuration may have been applied since the diff. The server detects that by its revision, which a
        // change of only the policy does not affect, so the active configuration is compared again here.
        let active = live(client).await?.loaded;
        if !between(&old, &active)?.same {
            return Err(Failure::new(
                "another configuration was applied concurrently; nothing was sent",
                "review the new diff",
            ));
        }
    }
    let begun = submit(false, "starting the rollout").await?;
    let new_messages = begun.messages.iter().filter(|message| !preview.messages.contains(message));
    new_messages.for_each(|message| eprintln!("{message}"));
    if !begun.changed {
        return print_result(None);
    }
    let rollout = wait_for_rollout(client, begun.id, &progress.spinner("starting the rollout")).await?;
    print_result(Some(rollout.clone()))?;
    report_outcome(out, &rollout, begun.narrowed_to.as_deref())?;
    crate::cells::report_revision(client, out, Some(&rollout.to)).await;
    crate::evacuation::report_remaining(client).await;
    Ok(0)
}

/// Prints the messages of a dry run. One line replaces those that repeat a widening which the diff has shown.
fn print_preview(messages: &[String], shown_widenings: &[String], active: &Loaded) {
    for message in messages {
        if !shown_widenings.iter().any(|widening| message.ends_with(widening.as_str())) {
            eprintln!("{message}");
        }
    }
    if !shown_widenings.is_empty() {
        let approval = if active.fleet.needs_residency_approval() { ", and needs a second admin" } else { "" };
        eprintln!("this change WIDENS residency{approval}");
    }
}

/// Waits for a rollout that an approval has started, and reports its outcome.
pub(crate) async fn follow(client: &Client, out: Output, begun: &RolloutBegun) -> Result<u8, Failure> {
    begun.messages.iter().for_each(|message| eprintln!("{message}"));
    let rollout = wait_for_rollout(client, begun.id, &Progress::new(out).spinner("starting the rollout")).await?;
    // This prints only JSON output. The text for a terminal comes from `report_outcome`.
    show(out, &rollout, |_| {})?;
    report_outcome(out, &rollout, begun.narrowed_to.as_deref())?;
    crate::cells::report_revision(client, out, Some(&rollout.to)).await;
    crate::evacuation::report_remaining(client).await;
    Ok(0)
}

/// Prints the success line, or fails if the rollout was rolled back.
fn report_outcome(out: Output, rollout: &RolloutLine, narrowed_to: Option<&str>) -> Result<(), Failure> {
    let RolloutLine { id, edge, to, why, stage, .. } = rollout;
    if stage == "rolled back" {
        let code = Code::RolledBack;
        let what = format!("{} {}: the trial of {to} on {edge} ended: {why}", code.text(), code.title());
        let effect = match narrowed_to {
            Some(revision) => format!(
                "the narrowing of residency stays in force as revision {revision}, and no other proxy received the rest"
            ),
            None => "no other proxy received it".to_owned(),
        };
        let remedy = match stages::event_of(why) {
            Some(CanaryEvent::Overtaken | CanaryEvent::Orphaned) => "apply it again once the fleet is stable",
            Some(CanaryEvent::Left | CanaryEvent::Silent) => "check that proxy's log before you apply it again",
            Some(CanaryEvent::Withdrawn) => "find out why it was withdrawn before you apply it again",
            Some(_) | None => "fix the cause and apply it again",
        };
        let next = format!("{effect}; {remedy}, or see `tidegate explain TG-2012`");
        return Err(Failure::new(what, next).with_code(code.exit()));
    }
    if out == Output::Table {
        out!("{} applied revision {to} (rollout {id})", state("ok"));
    }
    Ok(())
}

/// Prompts for confirmation. Fails if stdin is not a terminal.
fn confirm() -> Result<(), Failure> {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(Failure::usage(
            "cannot prompt for confirmation without a terminal; nothing was sent",
            "pass --yes to confirm",
        ));
    }
    eprint!("Apply it? [y/N] ");
    let mut answer = String::new();
    let read = std::io::stderr().flush().and_then(|()| stdin.lock().read_line(&mut answer));
    match (read, answer.trim()) {
        (Ok(_), "y" | "Y" | "yes") => Ok(()),
        _ => Err(Failure::new("not confirmed, nothing was sent", "")),
    }
}

/// Waits until the rollout is applied or rolled back. Retries while the server is unreachable, because the next leader
/// finishes it.
async fn wait_for_rollout(client: &Client, id: u64, status: &StatusLine) -> Result<RolloutLine, Failure> {
    let mut last_printed = String::new();
    loop {
        let progress = match client.get::<RolloutLine>(&format!("/v1/config/rollouts/{id}")).await {
            Ok(line) if line.ended_ms.is_some() => return Ok(line),
            // Until the rollout ends, its `why` only repeats the stage.
            Ok(line) => format!("proxy {}: {}", line.edge, plain_label(&line.stage)),
            Err(failure) if failure.after == RetryAdvice::Retry => format!("{}; retrying", failure.message),
            Err(failure) => return Err(failure),
        };
        status.set_message(&progress);
        status.above(|| print_if_changed(&mut last_printed, progress));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(crate) async fn history(client: &Client, out: Output) -> Result<u8, Failure> {
    let found: Rollouts = client.get("/v1/config/rollouts").await?;
    show(out, &found, |found| {
        let rows = found.rollouts.iter().map(|r| {
            let more = r.changes.len().saturating_sub(CHANGES_SHOWN);
            let mut what: Vec<String> =
                r.changes.iter().take(CHANGES_SHOWN).map(|line| diff::with_larger_units(line)).collect();
            if more > 0 {
                what.push(format!("and {more} more"));
            }
            let stage = if r.active { "active" } else { &r.stage };
            let outcome = if r.why.is_empty() { state(stage) } else { format!("{} ({})", state(stage), r.why) };
            let id = r.id.to_string();
            vec![id, when(r.at_ms), r.to.clone(), r.by.clone(), r.reason.clone(), lines(&what), outcome]
        });
        out!("{}", table(&["ID", "SUBMITTED", "REVISION", "BY", "REASON", "CHANGES", "OUTCOME"], rows));
    })
}

/// Rolls back the running canary or, if there is none, rolls out an earlier revision.
pub(crate) async fn rollback(
    client: &Client,
    out: Output,
    revision: Option<&str>,
    options: &RolloutArgs,
) -> Result<u8, Failure> {
    let progress = Progress::new(out);
    wait_for_server(client, options).await?;
    let found: Rollouts = client.get("/v1/config/rollouts").await?;
    let canary = found.rollouts.iter().find(|r| r.ended_ms.is_none());
    if let (Some(canary), None) = (canary, revision) {
        if options.dry_run {
            let RolloutLine { id, to, edge, .. } = canary;
            let messages = vec![format!("would withdraw rollout {id}, the canary of revision {to} on {edge}")];
            let done = Done { api_version: tidegate_api::VERSION.to_owned(), changed: false, messages };
            return show(out, &done, |done| out!("{}\nnothing was changed", lines(&done.messages))).and(Ok(PENDING));
        }
        let request = WithdrawRequest { id: Some(canary.id), reason: options.reason.clone() };
        let done: Done = client.post("/v1/config/withdraw", &request).await?;
        return show(out, &done, crate::ui::print_done);
    }
    let wanted = earlier(&found.rollouts, revision)?;
    let old: Configuration = client.get_large(&format!("/v1/config/rollouts/{}/documents", wanted.id)).await?;
    let loaded = read(&old)?;
    send(client, out, loaded, &old.documents, options, Purpose::Rollback, progress).await
}

/// Finds the latest rollout matching `wanted`, or by default the last applied one before the active one that had
/// different files.
fn earlier<'a>(all: &'a [RolloutLine], wanted: Option<&str>) -> Result<&'a RolloutLine, Failure> {
    let next = "`tidegate config history` lists all rollouts";
    if let Some(wanted) = wanted {
        let named = |r: &&RolloutLine| r.to == wanted || r.id.to_string() == wanted;
        let found = all.iter().rfind(named);
        if let Some(newest) = found
            && all.iter().filter(named).any(|other| other.documents != newest.documents)
        {
            let ids: Vec<String> = all.iter().filter(named).map(|r| r.id.to_string()).collect();
            let what =
                format!("revision {wanted} was sent with different files: use one of the IDs {}", ids.join(", "));
            return Err(Failure::usage(what, next));
        }
        return found.ok_or_else(|| Failure::usage(format!("no configuration `{wanted}` was sent"), next));
    }
    let active = all.iter().find(|r| r.active);
    // `taken` is the API's name for the stage of an applied rollout.
    let before = |rollout: &&RolloutLine| {
        let Some(active) = active else { return false };
        rollout.id < active.id && rollout.stage == "taken" && rollout.documents != active.documents
    };
    all.iter().rfind(before).ok_or_else(|| Failure::new("there is no earlier configuration to go back to", next))
}
