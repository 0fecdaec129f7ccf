//! `drill`: starts a drill and follows it to its report, and lists, stops and reports drills.
//!
//! The exit codes are:
//!
//! - 0: the drill was completed or, with `--no-wait`, has started.
//! - 1: it ended early or is incomplete.
//! - 3: the dry run would be accepted.
//! - 6: it was refused: TG-2023 or TG-2001.

mod text;

use crate::args::Output;
use crate::args::drill::{Drill, DrillVerb};
use crate::args::report::FileArgs;
use crate::client::Client;
use crate::failure::{Failure, PENDING, RetryAdvice};
use crate::report::{journal_head, save};
use crate::ui::{out, print_done, print_if_changed, print_json, print_page, show, table, when};
use serde::Serialize;
use std::time::Duration;
use tidegate_api::residency::JournalHead;
use tidegate_api::{DrillOutcome, DrillPhase, DrillReport, DrillRequest, Drills, StopDrillRequest};
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The command stops following a drill when no server has had its report for this long.
const SILENCE_MAX: Duration = Duration::from_secs(300);

pub(crate) async fn drill(client: &Client, out: Output, args: &Drill) -> Result<u8, Failure> {
    let Some(verb) = &args.verb else { return start(client, out, args).await };
    // `--dry-run stop` must not stop a drill.
    let has_target = args.location.is_some() || args.service.is_some();
    if has_target || args.for_ms.is_some() || args.databases || args.dry_run || args.no_wait {
        let why = "list, stop and report take neither a location nor the options of a new drill; nothing was done";
        return Err(Failure::usage(why, "see `tidegate drill --help`"));
    }
    match verb {
        DrillVerb::List => list(client, out).await,
        DrillVerb::Stop { reason } => {
            let request = StopDrillRequest { reason: reason.clone() };
            show(out, &client.post("/v1/drills/stop", &request).await?, print_done)
        }
        DrillVerb::Report { id, files } => report(client, out, *id, files).await,
    }
}

async fn start(client: &Client, out: Output, args: &Drill) -> Result<u8, Failure> {
    let request = DrillRequest {
        location: args.location.clone().unwrap_or_default(),
        service: args.service.clone(),
        for_ms: args.for_ms.unwrap_or_default(),
        databases: args.databases,
        reason: args.reason.clone(),
        dry_run: args.dry_run,
    };
    let started: DrillReport = client.post("/v1/drills", &request).await?;
    if args.dry_run {
        show(out, &started, |report| print_page(&text::prediction(report)))?;
        eprintln!("the drill would be accepted; nothing was changed");
        return Ok(PENDING);
    }
    let id = started.id;
    let until = when(started.until_ms);
    eprintln!("drill #{id} runs until {until}, even if this command exits; `tidegate drill stop` ends it sooner");
    if args.no_wait {
        return show(out, &started, |report| print_page(&text::prediction(report)));
    }
    let finished = follow(client, id).await?;
    show(out, &finished, |report| print_page(&text::report(report)))?;
    match &finished.end {
        Some(end) if end.outcome == DrillOutcome::Completed => Ok(0),
        Some(end) => {
            let why = format!("drill #{id} was not completed: {}", end.why);
            Err(Failure::new(why, "`tidegate events --last 50` shows what happened"))
        }
        None => Err(Failure::new(format!("the report of drill #{id} has no outcome"), "report this as a bug")),
    }
}

/// Waits for the final report, printing progress to stderr. It retries across a change of leader.
async fn follow(client: &Client, id: u64) -> Result<DrillReport, Failure> {
    let mut printed = String::new();
    let mut answered_at = Instant::now();
    loop {
        match client.get::<DrillReport>(&format!("/v1/drills/{id}")).await {
            Ok(report) if report.phase == DrillPhase::Finished => return Ok(report),
            Ok(report) => {
                answered_at = Instant::now();
                print_if_changed(&mut printed, text::progress(&report));
            }
            // If the leader died before it stored the report, the next one begins another.
            Err(failure) if failure.after != RetryAdvice::Stop && answered_at.elapsed() < SILENCE_MAX => {
                print_if_changed(&mut printed, format!("{}; retrying", failure.message));
            }
            Err(failure) => {
                let next = "the drill ends by itself; read its report with `tidegate drill report`";
                return Err(Failure::new(failure.message, next));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn list(client: &Client, out: Output) -> Result<u8, Failure> {
    let all: Drills = client.get("/v1/drills").await?;
    show(out, &all, |all| {
        if all.drills.is_empty() {
            eprintln!("no drill has run; preview one with `tidegate drill LOCATION --for 10m --dry-run`");
        } else {
            out!("{}", table(&text::LIST_HEADER, all.drills.iter().map(text::list_row)));
        }
    })
}

/// JSON output of `drill report`.
#[derive(Debug, Serialize)]
struct ReportDocument {
    #[serde(flatten)]
    report: DrillReport,
    /// The journal's newest entry when the document was written.
    journal: JournalHead,
}

async fn report(client: &Client, out: Output, id: Option<u64>, files: &FileArgs) -> Result<u8, Failure> {
    let report: DrillReport = match id {
        Some(id) => client.get(&format!("/v1/drills/{id}")).await?,
        None => {
            let all: Drills = client.get("/v1/drills").await?;
            let none = || Failure::usage("no drill has run", "start one with `tidegate drill LOCATION --for 10m`");
            all.drills.into_iter().next().ok_or_else(none)?
        }
    };
    if files.sign.is_some() && report.phase != DrillPhase::Finished {
        let why = format!("drill #{} is still {}, so its report is not final", report.id, report.state());
        return Err(Failure::new(why, "sign it when `tidegate drill list` shows its outcome"));
    }
    let document = ReportDocument { report, journal: journal_head(client).await? };
    let names_json = files.file.as_ref().is_some_and(|file| file.extension().is_some_and(|end| end == "json"));
    let is_json = out == Output::Json || names_json;
    // `report verify` takes the first head in the text, so this one comes before any operator's words.
    let page = format!("{}\n\n{}", document.journal, text::report(&document.report));
    match (&files.file, is_json) {
        (None, true) => return print_json(&document),
        (None, false) => print_page(&page),
        (Some(_), false) => save(files, &page)?,
        (Some(_), true) => {
            let json = serde_json::to_string_pretty(&document);
            let json = json.map_err(|error| Failure::new(format!("cannot encode JSON: {error}"), ""))?;
            save(files, &(json + "\n"))?;
        }
    }
    Ok(0)
}
