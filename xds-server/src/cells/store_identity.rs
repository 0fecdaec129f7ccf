//! Makes sure that all cells use one global store.
//!
//! A mistyped prefix looks like the empty store of a new fleet. A cell that filled it would run on a head of its own,
//! which no later change reaches. So each global store has a random identity, and cells announce it in their gossip. A
//! *newcomer*, which is a cell without a head, writes no head and sends no state until the others agree with it. A
//! cell that has a head remembers where that came from, and follows no other store.
//!
//! Backups of the global store keep its identity. A cell that has a head refuses an empty store, and a newcomer refuses
//! one that belongs to another fleet. If newcomers disagree, only a store that has a head or that most cells name is
//! used. Cells that started apart on different stores keep failing over, but raise an alarm and do not count each
//! other's confirmations of a revision.

use super::{CellDependencies, ConfigurationLoader};
use crate::ownership::CellClaim;
use crate::runtime::{clock, lock, random_id};
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use tidegate_cells::global::{self, GlobalError, StoreIdentity};
use tidegate_cells::{CellState, Head, Phase, codec};
use tidegate_controller::{Model, keys};
use tidegate_domain::{Millis, Mono};
use tidegate_store::{Op, Txn};

/// A newcomer waits this long for the announcements of cells that may be down.
const ANNOUNCEMENT_WAIT: Millis = Millis(3_000);
/// An announcement is forgotten after this long, so that a corrected cell does not hold the others back.
const ANNOUNCEMENT_TTL: Millis = Millis(3_000);
/// Interval between checks once the cell follows the store.
const CHECK_INTERVAL: Millis = Millis(1_000);

/// A cell's statement of the global store that it uses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Announcement {
    pub(super) cell: String,
    pub(super) store: String,
    pub(super) is_newcomer: bool,
}

/// Whether the cell may read and write the head.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Admission {
    Admitted,
    /// The store does not answer, or other cells have yet to.
    Pending,
    Refused(String),
}

#[derive(Debug, Default)]
struct State {
    /// The identity that this server announces, and since when.
    own: Option<(String, Mono)>,
    /// When the last check admitted the cell. `None` if it did not.
    admitted_at: Option<Mono>,
    /// The announcements of other cells, each with the time when it was last heard.
    heard: BTreeMap<Announcement, Mono>,
}

#[derive(Debug, Default)]
pub(super) struct StoreAgreement(Mutex<State>);

fn has_no_head(cell: &CellState) -> bool {
    cell.phase != Phase::Standalone && cell.head.sequence == 0
}

impl StoreAgreement {
    /// This server's announcement. Its store is empty until the identity is known.
    pub(super) fn announcement(&self, cell: &CellState) -> Announcement {
        let state = lock(&self.0);
        Announcement {
            cell: cell.name.clone(),
            store: state.own.as_ref().map(|(id, _)| id.clone()).unwrap_or_default(),
            is_newcomer: has_no_head(cell) && state.admitted_at.is_none(),
        }
    }

    /// Records another cell's announcement. Returns whether it names another store than this server's.
    pub(super) fn hear(&self, announcement: Announcement) -> bool {
        if announcement.store.is_empty() {
            return false;
        }
        let now = clock::mono();
        let mut state = lock(&self.0);
        let differs = state.own.as_ref().is_some_and(|(id, _)| *id != announcement.store);
        state.heard.retain(|_, at| now.since(*at) < ANNOUNCEMENT_TTL);
        state.heard.insert(announcement, now);
        differs
    }

    /// The recent announcements of other cells.
    pub(super) fn heard(&self) -> Vec<Announcement> {
        let now = clock::mono();
        let state = lock(&self.0);
        let recent = state.heard.iter().filter(|(_, at)| now.since(**at) < ANNOUNCEMENT_TTL);
        recent.map(|(announcement, _)| announcement.clone()).collect()
    }

    /// Decides whether the cell may follow the global store. Blocks.
    pub(super) fn check(
        &self,
        deps: &CellDependencies,
        loader: &dyn ConfigurationLoader,
        model: &Model,
        cell: &CellState,
    ) -> Admission {
        let now = clock::mono();
        let admitted_at = lock(&self.0).admitted_at;
        if admitted_at.is_some_and(|at| now.since(at) < CHECK_INTERVAL) {
            return Admission::Admitted;
        }
        let checked = if cell.phase == Phase::Standalone {
            self.forget(deps)
        } else if has_no_head(cell) && admitted_at.is_none() {
            self.check_newcomer(deps, loader, model, cell)
        } else {
            self.check_member(deps, loader, model)
        };
        let admission = match checked {
            Ok(admission) => admission,
            Err(error) => {
                tracing::debug!("cannot check the global store's identity: {error:#}");
                return match error.downcast_ref::<GlobalError>() {
                    Some(damaged @ GlobalError::Decode(_)) => Admission::Refused(damaged.to_string()),
                    // A failure of the cell's own store says nothing about the global one.
                    None if admitted_at.is_some() => Admission::Admitted,
                    Some(_) | None => Admission::Pending,
                };
            }
        };
        lock(&self.0).admitted_at = (admission == Admission::Admitted).then(clock::mono);
        admission
    }

    /// Servers without cells depend on no head, so they may use any global store when they declare cells again.
    fn forget(&self, deps: &CellDependencies) -> Result<Admission> {
        lock(&self.0).own = None;
        if deps.store.get(keys::GLOBAL_STORE)?.is_some() {
            deps.store.txn(Txn::of(vec![Op::delete(keys::GLOBAL_STORE)]))?;
        }
        Ok(Admission::Admitted)
    }

    /// Announces `id` from here on. Returns since when this server has announced it.
    fn announce(&self, id: &str) -> Mono {
        let mut state = lock(&self.0);
        state.own.take_if(|(known, _)| known != id);
        state.own.get_or_insert_with(|| (id.to_owned(), clock::mono())).1
    }

    fn check_newcomer(
        &self,
        deps: &CellDependencies,
        loader: &dyn ConfigurationLoader,
        model: &Model,
        cell: &CellState,
    ) -> Result<Admission> {
        let head = global::head(&*deps.global)?;
        let has_head = head.sequence > 0;
        // Another fleet's head may declare a cell of this name, and registering would push that cell out.
        if let Some(why) = refusal_by_owner(deps, loader, model, &head)? {
            return Ok(Admission::Refused(why));
        }
        let identity = global::identity(&*deps.global, &random_id()?)?;
        let waited = clock::mono().since(self.announce(&identity.id));
        let configured_peer = cell.peers.iter().find(|(_, report)| report.confirmed.revised > 0);
        let cell_with_head = configured_peer.map(|(name, _)| name.as_str());
        let declared_cells = model.whole_fleet.cells.len();
        let newcomer = Newcomer { store: &identity.id, has_head, cell_with_head, declared_cells, waited };
        let admission = newcomer.admission(&self.heard());
        if admission == Admission::Admitted && model.is_leader {
            remember(deps, &identity)?;
        }
        Ok(admission)
    }

    /// Announces and returns the identity that the cell's own store remembers. Blocks.
    pub(super) fn recall(&self, deps: &CellDependencies) -> Result<Option<StoreIdentity>> {
        let row = deps.store.get(keys::GLOBAL_STORE)?;
        let remembered: Option<StoreIdentity> = row.and_then(|row| codec::decode(&row.value).ok());
        if let Some(remembered) = &remembered {
            self.announce(&remembered.id);
        }
        Ok(remembered)
    }

    fn check_member(
        &self,
        deps: &CellDependencies,
        loader: &dyn ConfigurationLoader,
        model: &Model,
    ) -> Result<Admission> {
        let remembered = self.recall(deps)?;
        let head = global::head(&*deps.global)?;
        // A store without a head must stay empty, so that a backup can be restored into it. The poll reports it.
        if head.sequence == 0 {
            return Ok(Admission::Admitted);
        }
        // A backup of an older version has no identity, and the store then gets the former one back.
        let proposed = match &remembered {
            Some(remembered) => remembered.id.clone(),
            None => random_id()?,
        };
        let identity = global::identity(&*deps.global, &proposed)?;
        if remembered.as_ref().is_some_and(|remembered| !identity.continues(remembered)) {
            let why = "it is not the store from which this cell has its configuration. Correct --global-store; or, if \
                       the earlier one was the mistake, start this cell's servers on an empty --store";
            return Ok(Admission::Refused(why.to_owned()));
        }
        // The store was restored later than the remembered one, but that may be true of another fleet's too.
        if remembered.as_ref().is_some_and(|remembered| remembered.id != identity.id)
            && let Some(why) = refusal_by_owner(deps, loader, model, &head)?
        {
            return Ok(Admission::Refused(why));
        }
        self.announce(&identity.id);
        if model.is_leader {
            // A full store must not stop the cell from following the head, and the next check tries again.
            let saved = if remembered.as_ref() == Some(&identity) { Ok(()) } else { remember(deps, &identity) };
            if let Err(error) = saved.and_then(|()| deps.claimant.mark_global_store(&*deps.global)) {
                tracing::debug!("cannot record the global store's identity and owner: {error:#}");
            }
        }
        Ok(Admission::Admitted)
    }
}

/// Why the fleet that owns the global store, whose head this is, refuses the cell. Blocks.
fn refusal_by_owner(
    deps: &CellDependencies,
    loader: &dyn ConfigurationLoader,
    model: &Model,
    head: &Head,
) -> Result<Option<String>> {
    if !head.has_cells() {
        return Ok(None);
    }
    let stored = || super::head::candidate(deps, loader, head).ok().map(|candidate| candidate.fleet);
    match deps.claimant.claim_global_store(&*deps.global, stored, &model.whole_fleet, model.is_leader)? {
        CellClaim::Accepted => {}
        CellClaim::Adopted(entry) => drop(deps.inputs.blocking_send(*entry)),
        CellClaim::Refused(why) => return Ok(Some(why)),
    }
    Ok(None)
}

fn remember(deps: &CellDependencies, identity: &StoreIdentity) -> Result<()> {
    deps.store.txn(Txn::of(vec![Op::put(keys::GLOBAL_STORE, codec::encode(identity))]).urgent())?;
    Ok(())
}

/// A cell without a head, and the global store that it was given.
#[derive(Debug, Clone, Copy)]
struct Newcomer<'a> {
    store: &'a str,
    /// Whether some cell has written a head into that store.
    has_head: bool,
    /// A cell whose report shows that it has a head.
    cell_with_head: Option<&'a str>,
    declared_cells: usize,
    /// The time since it first announced the store.
    waited: Millis,
}

impl Newcomer<'_> {
    fn admission(self, heard: &[Announcement]) -> Admission {
        let (same, other): (Vec<_>, Vec<_>) = heard.iter().partition(|announcement| announcement.store == self.store);
        if same.iter().any(|announcement| !announcement.is_newcomer) {
            return Admission::Admitted;
        }
        let agreeing: BTreeSet<&str> = same.iter().map(|announcement| announcement.cell.as_str()).collect();
        let with_own = agreeing.len() + 1;
        // Among newcomers, nothing shows whose store is the mistake unless one store is in use or most cells name it.
        let outranks_newcomers = self.has_head || with_own * 2 > self.declared_cells;
        let objector = other.iter().find(|announcement| !announcement.is_newcomer || !outranks_newcomers);
        let has_head_elsewhere = if self.has_head { None } else { self.cell_with_head };
        if let Some(cell) = objector.map(|objector| objector.cell.as_str()).or(has_head_elsewhere) {
            return Admission::Refused(format!(
                "cell {cell} uses another global store. Give all cells the same --global-store, including its prefix"
            ));
        }
        let has_heard_all = with_own >= self.declared_cells;
        if has_heard_all || self.waited >= ANNOUNCEMENT_WAIT { Admission::Admitted } else { Admission::Pending }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: Newcomer =
        Newcomer { store: "ours", has_head: false, cell_with_head: None, declared_cells: 3, waited: Millis(0) };
    const PATIENT: Newcomer = Newcomer { waited: ANNOUNCEMENT_WAIT, ..NEW };

    fn running(cell: &str, store: &str) -> Announcement {
        Announcement { cell: cell.to_owned(), store: store.to_owned(), is_newcomer: false }
    }

    fn new(cell: &str, store: &str) -> Announcement {
        Announcement { is_newcomer: true, ..running(cell, store) }
    }

    #[test]
    fn newcomer_waits_for_silent_cells_only_briefly() {
        assert_eq!(NEW.admission(&[new("b", "ours")]), Admission::Pending);
        assert_eq!(NEW.admission(&[new("b", "ours"), new("c", "ours")]), Admission::Admitted);
        assert_eq!(NEW.admission(&[running("b", "ours")]), Admission::Admitted);
        assert_eq!(PATIENT.admission(&[]), Admission::Admitted);
    }

    #[test]
    fn newcomer_with_another_store_is_refused() {
        let in_use = Newcomer { has_head: true, ..PATIENT };
        for (newcomer, heard) in [
            (PATIENT, vec![running("b", "theirs")]),
            (PATIENT, vec![new("b", "theirs")]),
            (PATIENT, vec![running("b", "theirs"), new("c", "ours")]),
            (in_use, vec![running("b", "theirs")]),
            (Newcomer { cell_with_head: Some("b"), ..PATIENT }, Vec::new()),
        ] {
            assert!(
                matches!(newcomer.admission(&heard), Admission::Refused(why) if why.contains("cell b")),
                "{heard:?}"
            );
        }
    }

    #[test]
    fn mistake_of_another_cell_refuses_nobody_else() {
        let in_use = Newcomer { has_head: true, ..PATIENT };
        assert_eq!(PATIENT.admission(&[new("b", "theirs"), new("c", "ours")]), Admission::Admitted);
        assert_eq!(NEW.admission(&[running("b", "theirs"), running("c", "ours")]), Admission::Admitted);
        assert_eq!(in_use.admission(&[new("b", "theirs")]), Admission::Admitted);
        assert_eq!(Newcomer { cell_with_head: Some("b"), ..in_use }.admission(&[]), Admission::Admitted);
    }
}
