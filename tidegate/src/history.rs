//! `events`, `audit` and `decisions`.

use crate::args::Output;
use crate::args::history::ArchiveArg;
use crate::client::Client;
use crate::failure::{Failure, RetryAdvice};
use crate::ui::{out, print_each, show, state, table, when};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;
use tidegate_api::tokens::RESERVED_SUBJECTS;
use tidegate_api::{Audit, DecisionDetail, EventLine};
use tidegate_controller::{EventNotification, notification_from_entry};
use tidegate_store::archive::{Archive, ArchiveError, Span};
use tidegate_store::record::{Entry, EntryBody};

pub(crate) fn archive_failure(error: &ArchiveError) -> Failure {
    Failure::new(error.to_string(), "see `tidegate explain runbook archive`")
}

/// Opens an archive and returns its spans, from the journal's first entry on.
pub(crate) fn open_archive(path: &Path) -> Result<(Archive, Vec<Span>), Failure> {
    let (archive, end) = Archive::open(path).map_err(|error| archive_failure(&error))?;
    let chain = archive.chain(end).map_err(|error| archive_failure(&error))?;
    let others = archive.files().unwrap_or_default().iter().filter(|file| !chain.contains(file)).count();
    eprintln!("reading the archive up to entry {}, whose hash is {}", end.link.sequence, hex::encode(end.link.hash));
    if others > 0 {
        eprintln!("not reading {others} other files, which are newer or were abandoned by a restore");
    }
    Ok((archive, chain))
}

pub(crate) fn line(e: &EventLine) -> String {
    let decision = e.decision.map_or(String::new(), |d| format!(" [decision {d}]"));
    let by = e.by.as_ref().map_or(String::new(), |b| format!(" ({b})"));
    format!("{} {:<10} {}{by}{decision}", when(e.at_ms), e.kind, e.text)
}

/// One line of `-o json`.
#[derive(Debug, Serialize)]
struct VersionedEvent<'a> {
    api_version: &'static str,
    #[serde(flatten)]
    event: &'a EventLine,
}

/// Delay before resuming an interrupted stream.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) async fn events(
    client: &Client,
    out: Output,
    follow: bool,
    last: usize,
    denied: bool,
) -> Result<u8, Failure> {
    let last_sequence = Cell::new(0_u64);
    // Records that the event was received, so that a stream can resume after it, and returns whether to print it.
    let receive = |event: &EventLine| {
        last_sequence.set(last_sequence.get().max(event.sequence));
        !denied || matches!(event.kind.as_str(), "refused" | "nacked")
    };
    let print_event = |event: &EventLine| match out {
        Output::Json => {
            let line = VersionedEvent { api_version: tidegate_api::VERSION, event };
            out!("{}", serde_json::to_string(&line).unwrap_or_default());
        }
        Output::Table => out!("{}", line(event)),
    };
    let mut first_request = format!("/v1/events?last={last}&follow={follow}");
    if denied {
        // Denials are rare, so the latest ones may be far back in the journal.
        let newest = RefCell::new(VecDeque::new());
        let keep = |event: EventLine| {
            if receive(&event) {
                let mut newest = newest.borrow_mut();
                newest.push_back(event);
                let more = newest.len().saturating_sub(last);
                newest.drain(..more);
            }
        };
        client.events("/v1/events?from=0&denied=true", keep).await?;
        newest.into_inner().iter().for_each(print_event);
        first_request = format!("/v1/events?follow=true&from={}&denied=true", last_sequence.get());
    }
    let print = |event: EventLine| {
        if receive(&event) {
            print_event(&event);
        }
    };
    if !follow {
        if !denied {
            client.events(&first_request, print).await?;
        }
        return Ok(0);
    }
    tokio::select! {
        ended = follow_with_resume(client, first_request, denied, &last_sequence, print) => ended.map(|()| 0),
        _ = tokio::signal::ctrl_c() => Ok(0),
    }
}

/// Follows the event stream, resuming after the last event seen. Stops only on a non-retryable error or if it never
/// connects.
async fn follow_with_resume(
    client: &Client,
    mut path: String,
    denied: bool,
    last_sequence: &Cell<u64>,
    print: impl Fn(EventLine),
) -> Result<(), Failure> {
    let mut ever_connected = false;
    let mut warned = false;
    loop {
        let before = last_sequence.get();
        let outcome = client.events(&path, &print).await;
        let connected = last_sequence.get() > before || outcome.is_ok();
        ever_connected |= connected;
        match outcome {
            Err(failure) if !ever_connected || failure.after != RetryAdvice::Retry => return Err(failure),
            // Print once per outage, not once per second.
            _ if warned && !connected => {}
            _ => eprintln!("tidegate: the stream was cut off after event {}; resuming from there", last_sequence.get()),
        }
        warned = true;
        // Fetch missed events from the journal. If none were seen yet, repeat the original request.
        if last_sequence.get() > 0 {
            path = format!("/v1/events?follow=true&from={}&denied={denied}", last_sequence.get());
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Describes an entry if it is an operator's action, or the expiry of one.
fn operator_action(entry: &Entry) -> Option<EventLine> {
    let EntryBody::Event(event) = &entry.body else { return None };
    if !event.ends_override() && RESERVED_SUBJECTS.contains(&event.subject.0.as_str()) {
        return None;
    }
    let EventNotification { sequence, at, mono, decision, kind, about, by, text } = notification_from_entry(entry);
    Some(EventLine { sequence, at_ms: at.0, mono_ns: mono.0, kind: kind.to_owned(), decision, about, by, text })
}

fn audit_archive(path: &Path) -> Result<Audit, Failure> {
    let (archive, chain) = open_archive(path)?;
    let mut audit = Audit { api_version: tidegate_api::VERSION.to_owned(), ..Audit::default() };
    for span in chain {
        match archive.read(span) {
            Ok(segment) => {
                audit.entries_checked += segment.entries.len() as u64;
                audit.actions.extend(segment.entries.iter().filter_map(operator_action));
            }
            Err(error @ ArchiveError::Io { .. }) => return Err(archive_failure(&error)),
            Err(error) => audit.chain_error = audit.chain_error.or(Some(error.to_string())),
        }
    }
    Ok(Audit { chain_intact: audit.chain_error.is_none(), ..audit })
}

pub(crate) async fn audit_server(client: &Client) -> Result<Audit, Failure> {
    let mut audit: Audit = client.get("/v1/audit").await?;
    while let Some(after) = audit.next {
        let page: Audit = client.get(&format!("/v1/audit?after={after}")).await?;
        let Audit { api_version: _, chain_intact, chain_error, entries_checked, actions, next } = page;
        audit.chain_intact &= chain_intact;
        audit.chain_error = audit.chain_error.or(chain_error);
        audit.entries_checked += entries_checked;
        audit.actions.extend(actions);
        // Stop if the cursor does not advance, to avoid looping forever.
        audit.next = next.filter(|n| *n > after);
    }
    Ok(audit)
}

pub(crate) async fn audit(
    client: impl FnOnce() -> Result<Client, Failure>,
    out: Output,
    source: &ArchiveArg,
) -> Result<u8, Failure> {
    let audit = match &source.archive {
        Some(path) => audit_archive(path)?,
        None => audit_server(&client()?).await?,
    };
    show(out, &audit, |a| {
        print_each("", a.actions.iter().map(line));
        match &a.chain_error {
            None => eprintln!("{} the journal's hash chain is intact over {} entries", state("ok"), a.entries_checked),
            Some(error) => eprintln!("{} TG-3004: the journal's hash chain is broken: {error}", state("failed")),
        }
    })?;
    Ok(u8::from(!audit.chain_intact))
}

/// `GET /v1/decisions`.
#[derive(Debug, Serialize, Deserialize)]
struct Decisions {
    api_version: String,
    decisions: Vec<DecisionDetail>,
}

/// Fetches the decisions in the store, and with `archived` also those in the server's archive, page by page.
pub(crate) async fn every_decision(client: &Client, archived: bool) -> Result<Vec<DecisionDetail>, Failure> {
    let mut all: Vec<DecisionDetail> = Vec::new();
    let source = if archived { "&archived=true" } else { "" };
    loop {
        let after = all.last().map_or(0, |d| d.line.id);
        let page: Decisions = client.get(&format!("/v1/decisions?after={after}{source}")).await?;
        let before = all.len();
        all.extend(page.decisions.into_iter().filter(|d| d.line.id > after));
        if all.len() == before {
            return Ok(all);
        }
    }
}

pub(crate) async fn decisions(client: &Client, out: Output) -> Result<u8, Failure> {
    let all = every_decision(client, false).await?;
    let decisions = Decisions { api_version: tidegate_api::VERSION.to_owned(), decisions: all };
    show(out, &decisions, |d| {
        let lines = d.decisions.iter().map(|d| &d.line);
        let rows =
            lines.map(|d| vec![format!("#{}", d.id), when(d.at_ms), d.generation.to_string(), d.summary.clone()]);
        out!("{}", table(&["DECISION", "TIME", "GENERATION", "SUMMARY"], rows));
    })
}
