//! Reads the head from the global store and commits changes to it.

use super::send;
use crate::app::App;
use crate::cluster::ServerContext;
use crate::runtime::{clock, lock};
use anyhow::{Context, Result};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidegate_cells::global::{self, GlobalError, Proposer};
use tidegate_cells::{Author, Configuration, Head, Phase};
use tidegate_controller::{Candidate, CellInput, CellSnapshot, HeadProposal, Input, Model, keys, persist};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs an [`tidegate_controller::Effect::CommitHead`]. Blocks.
pub(crate) fn commit(app: &App, HeadProposal { number, state, agreeing, change, documents }: HeadProposal) -> Input {
    let proposer = Proposer { state: &state, agreeing: &agreeing, wall: clock::wall() };
    let result = global::commit(&*app.global, proposer, change, documents.as_deref());
    Input::HeadCommitted { number, result: result.map(Box::new) }
}

/// Passes each new head to the controller, with its configuration.
pub(super) async fn follow(app: Arc<App>) -> Result<()> {
    let mut answered = None;
    let mut offered = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(model) = app.model.load_full() else { continue };
        let Some(cell) = model.cell.clone() else { continue };
        let shared = Arc::clone(&app);
        let polling = cell.clone();
        let polled = tokio::task::spawn_blocking(move || poll(&shared, &model, &polling)).await?;
        let answers =
            !matches!(polled, Err(GlobalError::Store(_) | GlobalError::UnknownOutcome(_) | GlobalError::Empty));
        if answered.replace(answers) != Some(answers) {
            send(&app, CellInput::GlobalStore { answers }).await;
            app.cells.head_unreadable.store(!answers, Ordering::Relaxed);
        }
        // Whether a head needs its configuration depends on the phase too.
        let head = match polled {
            Ok(head) if cell.state.is_behind(&head) && offered != Some((head.sequence, cell.state.phase)) => head,
            Err(error @ (GlobalError::Decode(_) | GlobalError::Empty)) => {
                set_unusable(&app, Some(error.to_string()));
                continue;
            }
            Ok(head) if !cell.state.is_behind(&head) => {
                set_unusable(&app, None);
                continue;
            }
            Ok(_) | Err(_) => continue,
        };
        let shared = Arc::clone(&app);
        let wanted = head.clone();
        let attempt = (head.sequence, cell.state.phase);
        match tokio::task::spawn_blocking(move || configuration(&shared, &cell, &wanted)).await? {
            Ok(candidate) => {
                if let Some(candidate) = &candidate {
                    app.names.look_up(&tidegate_translate::hosts::hosts(&candidate.fleet)).await;
                }
                offered = Some(attempt);
                set_unusable(&app, None);
                send(&app, CellInput::Head(Box::new(head), candidate)).await;
            }
            Err(error) => set_unusable(&app, Some(format!("revision {}: {error:#}", head.configuration.revision))),
        }
    }
}

fn set_unusable(app: &App, why: Option<String>) {
    if std::mem::replace(&mut *lock(&app.cells.unusable), why.clone()) != why
        && let Some(why) = why
    {
        tracing::error!("this cell cannot follow the global store: {why}");
    }
}

/// Only the leader writes to the global store.
fn poll(app: &App, model: &Model, cell: &CellSnapshot) -> Result<Head, GlobalError> {
    if !model.is_leader {
        return global::head(&*app.global);
    }
    let running = || {
        // The documents are stored with the cell's first state. If they cannot be read now, the next poll tries again.
        let documents = persist::documents(&*app.store).ok().flatten().ok_or(GlobalError::Raced)?;
        let documents = keys::encode_documents(&documents);
        let author = Author { by: app.flags.name.clone(), reason: "the first configuration".to_owned() };
        Ok((Configuration::of(&model.whole_fleet, &documents, author), documents))
    };
    global::poll(&*app.global, Proposer { state: &cell.state, agreeing: &cell.agreeing, wall: clock::wall() }, running)
}

/// The configuration of `head`, unless the cell runs it already or never will.
fn configuration(app: &App, CellSnapshot { state, .. }: &CellSnapshot, head: &Head) -> Result<Option<Candidate>> {
    let is_running = state.phase == Phase::Active && state.head.configuration.documents == head.configuration.documents;
    if is_running || !state.runs_configuration_of(head) {
        return Ok(None);
    }
    let documents =
        keys::decode_documents(&global::documents(&*app.global, head)?).context("its documents are damaged")?;
    let texts = documents.into_iter().map(|(name, text)| (name, String::from_utf8_lossy(&text).into_owned()));
    app.candidate(texts.collect()).map(Some)
}
