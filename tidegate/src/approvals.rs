//! `approval list`, `show`, `approve` and `reject`: the changes that wait for a second admin.

use crate::args::Output;
use crate::args::approval::{ApprovalAnswer, ApprovalVerb};
use crate::client::{Client, path_segment};
use crate::diff::print_change;
use crate::failure::Failure;
use crate::ui::{lines, out, print_each, print_page, show, table, when};
use tidegate_api::{
    ApprovalDetail, ApprovalLine, Approvals, ConfigDiff, Configuration, Done, ReasonRequest, RolloutBegun,
};

pub(crate) async fn approval(client: &Client, out: Output, verb: &ApprovalVerb) -> Result<u8, Failure> {
    match verb {
        ApprovalVerb::List => show(out, &client.get::<Approvals>("/v1/approvals").await?, print_list),
        ApprovalVerb::Show { id, files } => show_request(client, out, id, *files).await,
        ApprovalVerb::Approve(answer) => approve(client, out, answer).await,
        ApprovalVerb::Reject(ApprovalAnswer { id, reason }) => {
            let body = ReasonRequest { reason: reason.clone() };
            let done: Done = client.post(&format!("{}/reject", path(id)), &body).await?;
            show(out, &done, |done| print_each("", &done.messages))
        }
    }
}

fn path(id: &str) -> String {
    format!("/v1/approvals/{}", path_segment(id))
}

fn print_list(found: &Approvals) {
    if found.requests.is_empty() {
        let why = if found.required { "" } else { "; this fleet does not require a second admin" };
        return out!("no requests{why}");
    }
    let rows = found.requests.iter().map(|request| {
        let ApprovalLine { id, state, by, reason, until_ms, changes, .. } = request;
        vec![id.clone(), state.clone(), by.clone(), reason.clone(), lines(changes), when(*until_ms)]
    });
    out!("{}", table(&["ID", "STATE", "BY", "REASON", "NEEDS APPROVAL", "EXPIRES"], rows));
}

async fn show_request(client: &Client, out: Output, id: &str, with_files: bool) -> Result<u8, Failure> {
    let detail: ApprovalDetail = client.get_large(&path(id)).await?;
    show(out, &detail, print_detail)?;
    if let Some(diff) = &detail.diff
        && with_files
        && out == Output::Table
    {
        let requested: Configuration = client.get_large(&format!("{}/documents", path(id))).await?;
        for file in requested.documents.iter().filter(|file| diff.files.contains(&file.name)) {
            out!("\n==> {} <==", file.name);
            print_page(&file.text);
        }
    }
    Ok(0)
}

fn print_detail(detail: &ApprovalDetail) {
    let request = &detail.request;
    out!("request  {}, {}", request.id, request.state);
    out!("change   {}, against revision {}", request.description, request.from);
    out!("by       {}, {}", request.by, when(request.at_ms));
    out!("reason   {}", request.reason);
    out!("expires  {}", when(request.until_ms));
    out!("\nneeds a second admin:");
    print_each("  ", &request.changes);
    if let Some(diff) = &detail.diff {
        print_diff(diff);
    }
    if request.state == "pending" {
        out!("\nanother admin can run: tidegate approval approve {} --reason WHY", request.id);
    }
}

fn print_diff(diff: &ConfigDiff) {
    out!("\nall changes:");
    for change in &diff.changes {
        print_change(change);
    }
    if diff.omitted > 0 {
        out!("  and {} more; --files prints the files", diff.omitted);
    }
    print_each("  file    ", &diff.files);
}

async fn approve(client: &Client, out: Output, answer: &ApprovalAnswer) -> Result<u8, Failure> {
    let body = ReasonRequest { reason: answer.reason.clone() };
    let begun: RolloutBegun = client.post_large(&format!("{}/approve", path(&answer.id)), &body).await?;
    // The lift of a deny starts no rollout.
    if begun.id == 0 {
        return show(out, &begun, |begun| print_each("", &begun.messages));
    }
    crate::rollout::follow(client, out, &begun).await
}
