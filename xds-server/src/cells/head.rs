//! Reads the head from the global store and commits changes to it. The head is the record that names the fleet's
//! committed configuration and its member cells.

use super::store_identity::Admission;
use super::{CellDependencies, Cells};
use crate::backup::residency::{self, LimitedHead};
use crate::runtime::{clock, lock};
use anyhow::{Context, Result};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidegate_cells::global::{self, GlobalError, Proposer};
use tidegate_cells::{Author, CellState, Configuration, Head, HeadChange, Phase};
use tidegate_controller::{Candidate, CellInput, CellSnapshot, HeadProposal, Input, Model, keys, persist};
use tidegate_domain::Fleet;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Extra pause after a refusal, which only an operator ends, and whose check may load a whole configuration.
const REFUSED_PAUSE: Duration = Duration::from_secs(2);

/// Prepares a configuration from the global store for the controller.
#[tonic::async_trait]
pub(crate) trait ConfigurationLoader: Send + Sync {
    /// Builds a candidate from file names and contents. Fails if this version cannot use them. Blocks.
    fn candidate(&self, documents: Vec<(String, String)>) -> Result<Candidate>;
    /// Resolves the fleet's host names, so that its first publication has their addresses.
    async fn resolve_hosts(&self, fleet: &Fleet);
    /// Fetches the keys of token issuers that are new to this cell, so that their first publication has them.
    async fn fetch_token_keys(&self, fleet: &Fleet);
}

impl Cells {
    /// Runs an [`tidegate_controller::Effect::CommitHead`]. Blocks.
    pub(crate) fn commit(&self, proposal: HeadProposal) -> Input {
        let HeadProposal { number, state, agreeing, change, documents } = proposal;
        let proposer = Proposer { state: &state, agreeing: &agreeing, wall: clock::wall() };
        let result = global::commit(&*self.deps.global, proposer, change, documents.as_deref());
        Input::HeadCommitted { number, result: result.map(Box::new) }
    }
}

/// The outcome of one attempt to read the head.
enum Poll {
    Done(Result<Box<Head>, GlobalError>),
    /// The cell may not follow this store, with the reason if that is more than a wait.
    Skipped(Option<String>),
}

/// Passes each new head to the controller, with its configuration.
pub(super) async fn follow(cells: Arc<Cells>, loader: Arc<dyn ConfigurationLoader>) -> Result<()> {
    // Whether the global store answered the last poll.
    let mut answered = None;
    // The sequence of the last head that was passed on, and the cell's phase at that time. A joining cell needs a
    // head's configuration even if an active one would not, so the same head is passed on again when the phase changes.
    let mut offered = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(model) = cells.deps.model.latest() else { continue };
        let Some(cell) = model.cell.clone() else { continue };
        let shared = Arc::clone(&cells);
        let polling = cell.clone();
        let builder = Arc::clone(&loader);
        let checked_poll = move || match shared.agreement.check(&shared.deps, &*builder, &model, &polling.state) {
            Admission::Admitted => match limit_restored_head(&shared.deps, &model, &polling) {
                Ok(()) => Poll::Done(poll(&shared, &model, &polling).map(Box::new)),
                Err(error) => Poll::Skipped(Some(format!("{error:#}"))),
            },
            Admission::Pending => Poll::Skipped(None),
            Admission::Refused(why) => Poll::Skipped(Some(why)),
        };
        let polled = tokio::task::spawn_blocking(checked_poll).await?;
        let answers = match &polled {
            Poll::Done(Err(GlobalError::Store(_) | GlobalError::UnknownOutcome(_) | GlobalError::Empty))
            | Poll::Skipped(_) => false,
            Poll::Done(_) => true,
        };
        if answered != Some(answers) {
            answered = Some(answers);
            cells.send(CellInput::GlobalStore { answers }).await;
            cells.head_unreadable.store(!answers, Ordering::Relaxed);
        }

        let polled = match polled {
            Poll::Done(result) => result.map(|head| *head),
            Poll::Skipped(refusal) => {
                let pause = if refusal.is_some() { REFUSED_PAUSE } else { Duration::ZERO };
                set_unusable(&cells, refusal);
                tokio::time::sleep(pause).await;
                continue;
            }
        };
        let head = match polled {
            Ok(head) if cell.state.is_behind(&head) && offered != Some((head.sequence, cell.state.phase)) => head,
            Err(error @ (GlobalError::Decode(_) | GlobalError::Empty)) => {
                set_unusable(&cells, Some(error.to_string()));
                continue;
            }
            Ok(head) if !cell.state.is_behind(&head) => {
                set_unusable(&cells, None);
                continue;
            }
            Ok(_) | Err(_) => continue,
        };
        let shared = Arc::clone(&cells);
        let builder = Arc::clone(&loader);
        let wanted = head.clone();
        let attempt = (head.sequence, cell.state.phase);
        match tokio::task::spawn_blocking(move || configuration(&shared, &*builder, &cell.state, &wanted)).await? {
            Ok(candidate) => {
                if let Some(candidate) = &candidate {
                    loader.resolve_hosts(&candidate.fleet).await;
                    loader.fetch_token_keys(&candidate.fleet).await;
                }
                offered = Some(attempt);
                set_unusable(&cells, None);
                cells.send(CellInput::Head(Box::new(head), candidate)).await;
            }
            Err(error) => set_unusable(&cells, Some(format!("revision {}: {error:#}", head.configuration.revision))),
        }
    }
}

/// Records why the head cannot be used, and logs each new reason once.
fn set_unusable(cells: &Cells, why: Option<String>) {
    let before = std::mem::replace(&mut *lock(&cells.unusable), why.clone());
    if before != why
        && let Some(why) = why
    {
        tracing::error!("this cell cannot follow the global store: {why}");
    }
}

/// Commits the limits that cells wait for once they have all been lost together with the global store. Fails if the
/// files cannot be compared. The poll that follows reports a store that does not answer. Blocks.
fn limit_restored_head(deps: &CellDependencies, model: &Model, cell: &CellSnapshot) -> Result<()> {
    let store = &*deps.global;
    if !model.is_leader || !global::awaits_comparison(store, &cell.state).unwrap_or(false) {
        return Ok(());
    }
    let dir = deps.config_dir.as_deref().context("--config DIR is required")?;
    let LimitedHead { configuration, documents, lines } = residency::limit_head(store, &cell.state.head, dir)
        .context("it was restored, and its configuration cannot be compared with the files")?;
    let proposer = Proposer { state: &cell.state, agreeing: &cell.agreeing, wall: clock::wall() };
    match global::commit(store, proposer, HeadChange::Configure(configuration), Some(&documents)) {
        Ok(_) => {
            for line in lines {
                tracing::warn!("after the restore: {line}");
            }
        }
        // Another cell may have been first. Otherwise the next poll tries again.
        Err(error) => tracing::debug!("cannot commit the limits after the restore: {error}"),
    }
    Ok(())
}

/// Reads the head. The leader's poll may also write, such as the first head of a new fleet; a follower's never does.
fn poll(cells: &Cells, model: &Model, cell: &CellSnapshot) -> Result<Head, GlobalError> {
    if !model.is_leader {
        return global::head(&*cells.deps.global);
    }
    let running_configuration = || {
        // The documents are stored with the cell's first state. If they cannot be read now, the next poll tries again.
        let documents = persist::documents(&*cells.deps.store).ok().flatten().ok_or(GlobalError::Raced)?;
        let documents = keys::encode_documents(&documents);
        let author = Author { by: cells.deps.server_name.clone(), reason: "the first configuration".to_owned() };
        Ok((Configuration::of(&model.whole_fleet, &documents, author), documents))
    };
    global::poll(
        &*cells.deps.global,
        Proposer { state: &cell.state, agreeing: &cell.agreeing, wall: clock::wall() },
        running_configuration,
    )
}

/// The configuration of `head`, unless the cell runs it already or never will.
fn configuration(
    cells: &Cells,
    loader: &dyn ConfigurationLoader,
    state: &CellState,
    head: &Head,
) -> Result<Option<Candidate>> {
    let is_running = state.phase == Phase::Active && state.head.configuration.documents == head.configuration.documents;
    if is_running || !state.runs_configuration_of(head) {
        return Ok(None);
    }
    candidate(&cells.deps, loader, head).map(Some)
}

/// Reads and loads the configuration of `head`. Blocks.
pub(super) fn candidate(deps: &CellDependencies, loader: &dyn ConfigurationLoader, head: &Head) -> Result<Candidate> {
    let documents =
        keys::decode_documents(&global::documents(&*deps.global, head)?).context("its documents are damaged")?;
    let texts = documents.into_iter().map(|(name, text)| (name, String::from_utf8_lossy(&text).into_owned()));
    loader.candidate(texts.collect())
}
