//! The steps of `config reload`, which unlike `config apply` shows nobody a diff before it acts.

use super::history::read;
use super::rollouts::{ApplyOptions, apply_prepared};
use super::writes::{AuditedWrite, prepare};
use super::{HttpError, task_failed};
use crate::app::App;
use crate::runtime::require_leader;
use crate::stale_files::{Residency, Source, UndoneNarrowing};
use std::sync::Arc;
use tidegate_api::{ApiError, Code, ReloadRequest};
use tidegate_controller::{CommandReply, Model, ReloadCommand};
use tidegate_domain::Revision;
use tidegate_store::record::journal_text;

/// Applies the request's files, unless that would undo a narrowing unasked. `subject` is the caller.
pub(super) async fn reload(
    app: &Arc<App>,
    write: &AuditedWrite<'_>,
    subject: &str,
    request: ReloadRequest,
) -> Result<CommandReply, HttpError> {
    let ReloadRequest { documents, yes_remove, accept_gap, skip_probes, undo_narrowing, dry_run, .. } = request;
    let model = app.model()?;
    let source = if documents.is_empty() { Source::Directory } else { Source::SentBy(subject.to_owned()) };
    let options = ReloadCommand { yes_remove, accept_gap, dry_run, ..ReloadCommand::default() };
    let steps = ApplyOptions { skip_probes, drop_bundle: false, is_rollback: false };
    let (mut command, mut notes) = write.check(prepare(app, documents, &model, options, steps).await).await?;

    if !dry_run {
        app.issuer_keys.request_fetches();
    }
    if dry_run {
        notes.extend(pending_changes(&model, &command));
    }

    let candidate = command.candidate.clone();
    let files = tokio::task::spawn_blocking(move || Residency::of(&candidate)).await.map_err(|e| task_failed(&e))?;
    if let Some(undone) = undone_narrowing(app, &model, source.clone(), files.clone()).await? {
        let active = model.fleet.revision;
        if !undo_narrowing {
            return Err(write.refused(refusal(&model, files.fleet.revision, undone)).await);
        }
        let note = format!("--undo-narrowing: brings back what revision {active} forbade");
        command.changes.insert(0, note.clone());
        notes.push(note);
    }

    let (reply, _) = apply_prepared(app, write, &model, command, notes, steps).await?;
    if !dry_run {
        let newest_before = model.rollout.as_ref().map_or(0, |rollout| rollout.id);
        let rollout = if reply.changed { reply.id } else { newest_before };
        app.reload_sources.record_applied(source, files, rollout);
    }
    Ok(reply)
}

/// The lines that a dry run adds to its answer. Every answer has the widenings, so they are not repeated.
fn pending_changes(model: &Model, command: &ReloadCommand) -> Vec<String> {
    let mut lines: Vec<String> =
        command.changes.iter().filter(|line| !journal_text::is_widening(line)).cloned().collect();
    if command.candidate.bundle.hash() != model.mask.bundle {
        lines.push("changes the policy".to_owned());
    }
    lines
}

async fn undone_narrowing(
    app: &Arc<App>,
    model: &Model,
    source: Source,
    files: Residency,
) -> Result<Option<UndoneNarrowing>, HttpError> {
    let sources = Arc::clone(&app.reload_sources);
    let active = Residency::active_in(model);
    read(app, move |store| sources.undone_narrowing(store, &source, &active, &files)).await
}

fn refusal(model: &Model, files: Revision, undone: UndoneNarrowing) -> ApiError {
    // The leader reloads its own directory, which may be current although this follower's is not.
    if let Err(redirect) = require_leader(model) {
        return ApiError { message: "this server is a follower".to_owned(), ..*redirect };
    }
    let UndoneNarrowing { earlier, permissions } = undone;
    let active = model.fleet.revision;
    let forbids = if earlier == active.to_string() { "has a later policy that forbids" } else { "forbids" };
    let why = format!(
        "the files (revision {files}) would undo a narrowing of residency: the active revision {active} {forbids} what \
         revision {earlier} permitted"
    );
    let remedy = "bring the files up to date, or pass --undo-narrowing if this is intended; nothing was changed";
    ApiError::new(Code::NarrowingUndone, why, remedy).with_details(permissions)
}
