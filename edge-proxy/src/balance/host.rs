//! Per-endpoint state. It persists across assignments while the address stays in the cluster.

use crate::load::RequestCounts;
use crate::pool::Pool;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use tidegate_balance::{Access, Place, Verdict};

/// What the verdicts mean for an endpoint, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Serving,
    /// It has a verdict, but answers some requests.
    Limping,
    Failing,
}

impl Standing {
    pub(super) fn of(verdict: Option<Verdict>) -> Self {
        match verdict {
            None => Self::Serving,
            Some(Verdict { has_answered: true, .. }) => Self::Limping,
            Some(Verdict { has_answered: false, .. }) => Self::Failing,
        }
    }
}

/// One endpoint of one cluster.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) address: SocketAddr,
    pub(crate) place: Place,
    in_flight: AtomicU32,
    /// A [`Standing`] for each [`Access`]. These copies of the verdicts let a pick do without the judge's lock.
    standings: [AtomicU8; 2],
    /// Its latest request failed.
    has_failed: AtomicBool,
    /// It has left the plan. The results of its remaining requests would only linger with the judge.
    is_retired: AtomicBool,
    /// Request counts for load reports.
    pub(crate) load: Arc<RequestCounts>,
    pub(crate) pool: Pool,
}

impl Host {
    pub(super) fn new(region: &str, address: SocketAddr, load: Arc<RequestCounts>) -> Self {
        Self {
            address,
            place: Place::new(region, address),
            in_flight: AtomicU32::new(0),
            standings: Default::default(),
            has_failed: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
            load,
            pool: Pool::default(),
        }
    }

    pub(crate) fn in_flight(&self) -> u32 {
        self.in_flight.load(Ordering::Relaxed)
    }

    pub(crate) fn enter(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn leave(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn is(&self, standing: Standing, access: Access) -> bool {
        self.standings[access as usize].load(Ordering::Relaxed) == standing as u8
    }

    pub(super) fn set_standing(&self, standing: Standing, access: Access) {
        self.standings[access as usize].store(standing as u8, Ordering::Relaxed);
    }

    /// Whether any verdict applies to it. Writes avoid them all.
    pub(crate) fn is_ejected(&self) -> bool {
        !self.is(Standing::Serving, Access::Write)
    }

    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    pub(crate) fn set_failed(&self, has_failed: bool) {
        self.has_failed.store(has_failed, Ordering::Relaxed);
    }
}
