//! `evacuation`, and the items that other commands print after a change.

use crate::args::Output;
use crate::args::evacuation::{EvacuationVerb, Items, Show};
use crate::client::{Client, path_segment};
use crate::failure::{Failure, RetryAdvice, TIMED_OUT};
use crate::output::shell_word;
use crate::ui::progress::Progress;
use crate::ui::{out, print_done, print_if_changed, show, state, table, when};
use std::time::Duration;
use tidegate_api::evacuations::{
    Evacuation, EvacuationItem, EvacuationResult, Evacuations, ItemAction, ItemActionRequest, ItemState, RESIDENCY,
};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The most items that a command other than `evacuation show` prints after its change.
const REMAINING_ITEMS_MAX: usize = 20;

pub(crate) async fn evacuation(client: &Client, out: Output, verb: &EvacuationVerb) -> Result<u8, Failure> {
    match verb {
        EvacuationVerb::Show(args) => list(client, out, args).await,
        EvacuationVerb::Attest(args) => act(client, out, ItemAction::Attest, args).await,
        EvacuationVerb::Confirm(args) => act(client, out, ItemAction::Confirm, args).await,
    }
}

/// Other commands print a drain's ID after a `#`.
fn path_of(id: &str) -> String {
    format!("/v1/evacuations/{}", path_segment(id.trim_start_matches('#')))
}

async fn act(client: &Client, out: Output, action: ItemAction, args: &Items) -> Result<u8, Failure> {
    let request = ItemActionRequest { action, items: args.items.clone(), reason: args.reason.clone() };
    let path = format!("{}/actions", path_of(&args.id));
    show(out, &client.post(&path, &request).await?, print_done)
}

async fn list(client: &Client, out: Output, args: &Show) -> Result<u8, Failure> {
    let id = args.id.as_deref();
    let (evacuations, outcome) = if args.wait {
        let mut last = Vec::new();
        let outcome = wait(client, out, id, Instant::now() + Duration::from_millis(args.timeout), &mut last).await;
        (last, outcome)
    } else {
        (fetch(client, id).await?, Ok(()))
    };
    // Print one JSON document whatever the outcome. It has the last state seen.
    let found = Evacuations { api_version: tidegate_api::VERSION.to_owned(), evacuations };
    show(out, &found, |found| found.evacuations.iter().for_each(print_evacuation))?;
    outcome.map(|()| 0)
}

async fn fetch(client: &Client, id: Option<&str>) -> Result<Vec<Evacuation>, Failure> {
    match id {
        Some(id) => Ok(vec![client.get_large(&path_of(id)).await?]),
        None => Ok(client.get_large::<Evacuations>("/v1/evacuations").await?.evacuations),
    }
}

/// Waits until the evacuation `id`, or every one, is done. Retries while no leader answers, because evacuations are
/// stored. `last` receives the last state seen.
pub(crate) async fn wait(
    client: &Client,
    out: Output,
    id: Option<&str>,
    deadline: Instant,
    last: &mut Vec<Evacuation>,
) -> Result<(), Failure> {
    let status = Progress::new(out).spinner("waiting for the evacuation");
    let mut printed = String::new();
    loop {
        let progress = match fetch(client, id).await {
            Ok(found) => {
                *last = found;
                if last.iter().all(|evacuation| evacuation.result == EvacuationResult::Done) {
                    return Ok(());
                }
                let unfinished = last.iter().flat_map(|found| &found.items).filter(|item| item.is_unfinished());
                format!("waiting for {}", abridged_ids(&Vec::from_iter(unfinished)))
            }
            Err(failure) if failure.after == RetryAdvice::Retry => format!("{}; retrying", failure.message),
            Err(failure) => return Err(failure),
        };
        if Instant::now() >= deadline {
            let next = "the evacuation goes on; `tidegate evacuation show` says what each item waits for";
            return Err(Failure::new(format!("not done in time: {progress}"), next).with_code(TIMED_OUT));
        }
        status.set_message(&progress);
        status.above(|| print_if_changed(&mut printed, progress));
        sleep(POLL_INTERVAL).await;
    }
}

/// A line whose length does not grow with the fleet.
fn abridged_ids(items: &[&EvacuationItem]) -> String {
    const NAMED: usize = 3;
    let named = Vec::from_iter(items.iter().take(NAMED).map(|item| item.id.as_str())).join(", ");
    if items.len() > NAMED { format!("{named} and {} more", items.len() - NAMED) } else { named }
}

fn print_evacuation(evacuation: &Evacuation) {
    let Evacuation { id, title, result, items } = evacuation;
    let empty = if items.is_empty() { "; nothing is there" } else { "" };
    out!("{id} ({title}): {}{empty}", state(result.as_str()));
    print_items(items);
    for (action, verb) in [(ItemAction::Confirm, "confirm"), (ItemAction::Attest, "attest")] {
        let is_open = |item: &&EvacuationItem| item.action == Some(action) && item.state != ItemState::Gone;
        let open = Vec::from_iter(items.iter().filter(is_open));
        if let Some(first) = open.first() {
            let command = format!("tidegate evacuation {verb} {id} {} --reason \"...\"", shell_word(&first.id));
            eprintln!("an admin can {verb} {}, as in `{command}`", abridged_ids(&open));
        }
    }
}

pub(crate) fn print_items(items: &[EvacuationItem]) {
    if !items.is_empty() {
        out!("{}", table(&["ITEM", "STATE", "DETAIL"], items.iter().map(item_row)));
    }
}

fn item_row(item: &EvacuationItem) -> Vec<String> {
    let detail = match &item.attestation {
        Some(attestation) => {
            format!("attested by {} at {} ({})", attestation.by, when(attestation.at_ms), attestation.reason)
        }
        None => item.detail.clone(),
    };
    vec![item.id.clone(), state(item.state.as_str()), detail]
}

/// Prints what is still in a forbidden country after a change. The change has succeeded, so a failure here is no error.
pub(crate) async fn report_remaining(client: &Client) {
    let next = format!("`tidegate evacuation show {RESIDENCY} --wait` follows the evacuation");
    let items = match fetch(client, Some(RESIDENCY)).await {
        Ok(found) => Vec::from_iter(found.into_iter().flat_map(|evacuation| evacuation.items)),
        // The server is being upgraded, and has no evacuations yet.
        Err(failure) if failure.after == RetryAdvice::Gone => return,
        Err(failure) => {
            return eprintln!("what remains in forbidden countries is unknown: {}; {next}", failure.message);
        }
    };
    let remaining = Vec::from_iter(items.iter().filter(|item| item.state != ItemState::Gone));
    for item in remaining.iter().take(REMAINING_ITEMS_MAX) {
        eprintln!("remains: {}", item.message());
    }
    if !remaining.is_empty() {
        eprintln!("items that are not gone from forbidden countries: {}; {next}", remaining.len());
    }
}
