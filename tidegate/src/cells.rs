//! `cells`, `deny` and `cell evict`, and the enforcement summary after a configuration change.

use crate::args::{Deny, Output};
use crate::client::{Client, path_segment};
use crate::evacuation;
use crate::failure::{Failure, PENDING, RetryAdvice, TIMED_OUT, USAGE};
use crate::output::shell_word;
use crate::ui::progress::{Progress, StatusLine};
use crate::ui::{age, lines, out, print_done, print_each, print_if_changed, print_marked, show, state, table, when};
use std::time::Duration;
use tidegate_api::evacuations::RESIDENCY;
use tidegate_api::{CellLine, Cells, DenyAnswer, DenyLine, DenyRequest, Enforcement, QuotaLine, ReasonRequest};
use tidegate_domain::MilliRps;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a command without `--wait` waits for the cells to confirm its change.
const BRIEF_WAIT: Duration = Duration::from_secs(3);

pub(crate) async fn cells(client: &Client, out: Output) -> Result<u8, Failure> {
    show(out, &client.get("/v1/cells").await?, print_cells)
}

fn print_cells(found: &Cells) {
    let Some(here) = &found.here else {
        return out!("this fleet has no cells: one group of servers decides for all of it");
    };
    let header = ["CELL", "STATE", "LEADER", "LAST SEEN", "REVISION", "OVERRIDES", "CLIENT GROUPS", "REGIONS"];
    out!("{}", table(&header, found.cells.iter().map(|cell| cell_row(cell, here))));
    out!("\n{}", enforcement(&format!("revision {}", found.revision), &found.enforcement));
    for deny in &found.denies {
        out!("{}\n  by {} at {}: {}", deny_enforcement(deny), deny.by, when(deny.at_ms), deny.reason);
    }
    if !found.quotas.is_empty() {
        let header = ["REGION", "OWNER", "HOLDER", "QUOTA", "USED", "REGION'S LIMIT", "LENT ABOVE IT"];
        out!("\n{}", table(&header, found.quotas.iter().map(quota_row)));
    }
    if !found.limitations.is_empty() {
        out!("\nlimitations of cell {here}:");
        print_each("  ", &found.limitations);
    }
    print_marked("alarm", &found.problems);
}

fn cell_row(cell: &CellLine, here: &str) -> Vec<String> {
    let known = |text: &str| if text.is_empty() { "unknown" } else { text }.to_owned();
    let last_seen = match cell.last_seen_ms {
        _ if cell.name == here => "this cell".to_owned(),
        Some(ms) => format!("{} ago", age(ms)),
        None => "never".to_owned(),
    };
    vec![
        cell.name.clone(),
        cell.state.clone(),
        known(&cell.leader),
        last_seen,
        known(&cell.revision),
        if cell.in_sync { "in sync" } else { "not in sync" }.to_owned(),
        lines(&cell.client_groups),
        lines(&cell.regions),
    ]
}

fn quota_row(quota: &QuotaLine) -> Vec<String> {
    let rate = |milli| MilliRps(milli).to_string();
    vec![
        quota.region.clone(),
        quota.owner.clone(),
        quota.cell.clone(),
        rate(quota.quota_milli_rps),
        rate(quota.used_milli_rps),
        rate(quota.limit_milli_rps),
        if quota.lent_milli_rps == 0 { "nothing".to_owned() } else { rate(quota.lent_milli_rps) },
    ]
}

/// For example `+ ok revision eed4364bb840: enforced in all 3 cells`, and a second line if edges are missing.
fn enforcement(subject: &str, enforcement: &Enforcement) -> String {
    let Enforcement { enforced, missing_edges, summary, .. } = enforcement;
    let missing = (!missing_edges.is_empty()).then(|| {
        format!("  disconnected without acknowledging, and may keep their old routes: {}", missing_edges.join(", "))
    });
    let text = lines([format!("{subject}: {summary}")].into_iter().chain(missing));
    format!("{} {text}", state(if *enforced { "ok" } else { "warning" }))
}

fn deny_enforcement(deny: &DenyLine) -> String {
    let scope = deny.scope.as_deref().unwrap_or("all services");
    enforcement(&format!("deny {} of {} for {scope}", deny.id, deny.country), &deny.enforcement)
}

/// Waits briefly for the cells to confirm a configuration change, and prints how far they are. The change has already
/// succeeded, so a server that has no cells or does not answer is no error.
pub(crate) async fn report_revision(client: &Client, out: Output, revision: Option<&str>) {
    let mut last = None;
    let poll = async {
        while let Ok(found @ Cells { here: Some(_), .. }) = client.get("/v1/cells").await {
            // A follower may still describe the previous revision.
            let done = found.enforcement.enforced && revision.is_none_or(|revision| revision == found.revision);
            last = Some(found);
            if done {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let _ = timeout(BRIEF_WAIT, poll).await;
    let Some(found) = last else { return };
    let text = enforcement(&format!("revision {}", found.revision), &found.enforcement);
    match out {
        Output::Table => out!("{text}"),
        Output::Json => eprintln!("{text}"),
    }
}

pub(crate) async fn deny(client: &Client, out: Output, args: &Deny) -> Result<u8, Failure> {
    if let Some(id) = &args.lift {
        return post_reason(client, out, &format!("/v1/denies/{}/lift", path_segment(id)), &args.reason).await;
    }
    if let Some(class) = args.class.as_ref().filter(|class| !class.contains('/')) {
        let what = format!("--class {class} names no service");
        return Err(Failure::new(what, "use --class SERVICE/CLASS, or --service to cover all classes of a service")
            .with_code(USAGE));
    }
    let progress = Progress::new(out);
    let request = DenyRequest {
        country: args.country.clone().unwrap_or_default(),
        scope: args.service.clone().or_else(|| args.class.clone()),
        dry_run: args.dry_run,
        reason: args.reason.clone(),
    };
    let mut answer: DenyAnswer = client.post("/v1/denies", &request).await?;
    if out == Output::Table {
        print_each("", &answer.messages);
    }
    let outcome = match &mut answer.deny {
        None if args.dry_run => Ok(PENDING),
        None => Err(Failure::new("the server accepted the deny, but does not list it", "check `tidegate cells`")),
        Some(_) if args.dry_run => Ok(0),
        Some(deny) if args.wait => {
            let deadline = Instant::now() + Duration::from_millis(args.timeout);
            let status = progress.spinner(&format!("deny {}", deny.id));
            let waited = timeout_at(deadline, wait(client, deny, Some(&status))).await;
            drop(status);
            match waited {
                Ok(Ok(())) => {
                    evacuation::wait(client, out, Some(RESIDENCY), deadline, &mut Vec::new()).await.map(|()| 0)
                }
                Ok(Err(failure)) => Err(failure),
                Err(_) => Err(timed_out(deny, args.timeout)),
            }
        }
        Some(deny) => {
            // The deny is already stored, so the command succeeds even if the cells do not confirm it in time.
            let _ = timeout(BRIEF_WAIT, wait(client, deny, None)).await;
            Ok(0)
        }
    };
    // Print one JSON document whatever the outcome. It has the last enforcement seen.
    show(out, &answer, |answer| print_each("", answer.deny.iter().map(deny_enforcement)))?;
    if args.dry_run {
        eprintln!("nothing was changed");
    } else {
        evacuation::report_remaining(client).await;
    }
    outcome
}

fn timed_out(deny: &DenyLine, after_ms: u64) -> Failure {
    let what = format!("not enforced after {}: {}", age(after_ms), deny.enforcement.summary);
    let next = format!(
        "the deny is still active; watch it with `tidegate cells -w`, or end it with `tidegate deny --lift {} --reason \"...\"`",
        shell_word(&deny.id)
    );
    Failure::new(what, next).with_code(TIMED_OUT)
}

/// Updates `deny` until it is enforced. Retries while the server is unreachable, because the deny is persisted.
async fn wait(client: &Client, deny: &mut DenyLine, status: Option<&StatusLine>) -> Result<(), Failure> {
    let mut was_listed = false;
    let mut printed = String::new();
    while !deny.enforcement.enforced {
        sleep(POLL_INTERVAL).await;
        let progress = match client.get::<Cells>("/v1/cells").await {
            Ok(found) => match found.denies.into_iter().find(|listed| listed.id == deny.id) {
                Some(listed) => {
                    *deny = listed;
                    was_listed = true;
                    format!("waiting for {}", deny.enforcement.waiting_for.join(", "))
                }
                None if was_listed => {
                    let what = format!("deny {} was lifted before it was enforced", deny.id);
                    return Err(Failure::new(what, "`tidegate events --last 20` shows who lifted it"));
                }
                // A follower may not have loaded it yet.
                None => continue,
            },
            Err(failure) if failure.after == RetryAdvice::Retry => format!("{}; retrying", failure.message),
            Err(failure) => return Err(failure),
        };
        if let Some(status) = status
            && !deny.enforcement.enforced
        {
            status.set_message(&deny.enforcement.summary);
            status.above(|| print_if_changed(&mut printed, progress));
        }
    }
    Ok(())
}

pub(crate) async fn evict(client: &Client, out: Output, name: &str, reason: &str) -> Result<u8, Failure> {
    post_reason(client, out, &format!("/v1/cells/{}/evict", path_segment(name)), reason).await
}

async fn post_reason(client: &Client, out: Output, path: &str, reason: &str) -> Result<u8, Failure> {
    show(out, &client.post(path, &ReasonRequest { reason: reason.to_owned() }).await?, print_done)
}
