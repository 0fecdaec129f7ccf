//! `bundle status`, `bundle approve` and `decision-log`.

use crate::args::Output;
use crate::args::opa::{Approve, BundleVerb, DecisionLog};
use crate::client::Client;
use crate::failure::{Failure, PENDING};
use crate::rollout::follow;
use crate::ui::{out, print_each, print_json, print_page, short, show, state, when};
use tidegate_api::{BundleApproval, BundleStatus, OfferedBundle, RolloutBegun};

pub(crate) async fn bundle(client: &Client, out: Output, verb: &BundleVerb) -> Result<u8, Failure> {
    match verb {
        BundleVerb::Status { files } => {
            show(out, &client.get::<BundleStatus>("/v1/bundle").await?, |status| print_status(status, *files))
        }
        BundleVerb::Approve(args) => approve(client, out, args).await,
    }
}

fn print_status(status: &BundleStatus, with_files: bool) {
    let contact = status.downloaded_ms.map_or("never reached".to_owned(), |at| format!("last reached {}", when(at)));
    match &status.url {
        Some(url) => out!("source   {url}, {contact}"),
        None => out!("source   none: the leader has no --bundle-url"),
    }
    match &status.active {
        Some(active) => out!("active   bundle {}, revision `{}`", short(&active.id), active.revision),
        None => out!("active   the configuration's own policy"),
    }
    print_each(&format!("{} ", state("failed")), &status.error);
    let Some(OfferedBundle { id, revision, state: offer_state, reasons, files }) = &status.offered else { return };
    out!("{offer_state:8} bundle {}, revision `{revision}`", short(id));
    print_each("  ", reasons);
    if with_files {
        for file in files {
            out!("\n==> {} <==", file.name);
            print_page(&file.text);
        }
    }
    if offer_state == "waiting" {
        out!("\nan admin can run: tidegate bundle approve {id} --reason WHY");
    }
}

async fn approve(client: &Client, out: Output, args: &Approve) -> Result<u8, Failure> {
    let &Approve { ref id, at_once, accept_gap, dry_run, ref reason } = args;
    let request = BundleApproval { id: id.clone(), at_once, accept_gap, dry_run, reason: reason.clone() };
    let begun: RolloutBegun = client.post("/v1/bundle/approve", &request).await?;
    if !begun.changed {
        show(out, &begun, |begun| print_each("", &begun.messages))?;
        // No rollout began: either the bundle is already active, or this is a dry run that found changes.
        let is_active = crate::config::is_already_active(&begun.messages);
        return Ok(if is_active { 0 } else { PENDING });
    }
    follow(client, out, &begun).await
}

pub(crate) async fn decision_log(client: &Client, args: &DecisionLog) -> Result<u8, Failure> {
    print_json(&client.get::<serde_json::Value>(&format!("/v1/decision-log?last={}", args.last)).await?)
}
