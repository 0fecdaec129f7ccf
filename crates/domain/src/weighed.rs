//! What weighing says: the full cost term by term, and for each split whether a move pays, with its numbers.

use crate::books::Totals;
use crate::ids::{ClassIx, EndpointIx, GroupIx, RegionIx};
use crate::plan::Weight;
use crate::time::{Millis, Wall};
use crate::units::{Bps, MilliRps, PicoDollars};
use std::ops::{Index, IndexMut};
use std::sync::Arc;

/// One part of a cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Term {
    /// Machines, spare ones included.
    Compute,
    /// Bytes to clients; of a move, its copy.
    Egress,
    /// Gateways, their bytes, and public addresses.
    Nat,
    /// Queries.
    Dns,
    /// Bytes to replicas, and the CPU that sends them.
    Replication,
    /// Of the state.
    Snapshots,
    /// Of a move: both sides run.
    DoubleRunning,
    /// Of a move: `Class::migration_cost`.
    Migration,
    /// Emissions at their price.
    Carbon,
    /// Round trips at their price.
    Latency,
}
impl Term {
    /// Every one, in order.
    pub const ALL: [Self; 10] = [
        Self::Compute,
        Self::Egress,
        Self::Nat,
        Self::Dns,
        Self::Replication,
        Self::Snapshots,
        Self::DoubleRunning,
        Self::Migration,
        Self::Carbon,
        Self::Latency,
    ];
    /// For tables and metrics.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Compute => "compute",
            Self::Egress => "egress",
            Self::Nat => "nat",
            Self::Dns => "dns",
            Self::Replication => "replication",
            Self::Snapshots => "snapshots",
            Self::DoubleRunning => "double-running",
            Self::Migration => "migration",
            Self::Carbon => "carbon",
            Self::Latency => "latency",
        }
    }
    /// Whether a provider sends a bill for it.
    #[must_use]
    pub fn is_billed(self) -> bool {
        !matches!(self, Self::Carbon | Self::Latency)
    }
}

/// A cost by [`Term`]: of an hour, or of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Terms([PicoDollars; Term::ALL.len()]);
impl Terms {
    /// All together.
    #[must_use]
    #[inline]
    pub fn total(&self) -> PicoDollars {
        self.0.iter().copied().sum()
    }
    /// Those that are billed.
    #[must_use]
    pub fn billed(&self) -> PicoDollars {
        Term::ALL.into_iter().filter(|t| t.is_billed()).map(|t| self[t]).sum()
    }
}
impl Index<Term> for Terms {
    type Output = PicoDollars;
    fn index(&self, term: Term) -> &PicoDollars {
        &self.0[term as usize]
    }
}
impl IndexMut<Term> for Terms {
    fn index_mut(&mut self, term: Term) -> &mut PicoDollars {
        &mut self.0[term as usize]
    }
}

/// On what a move rests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    /// Past regret and the forecast together.
    Advice,
    /// What staying has cost beyond all regret that is remembered.
    Overflow,
    /// What following forecasts has cost more than the plain work function, which is followed now.
    Guard,
    /// It costs nothing, and an hour there is cheaper by the margin.
    Free,
    /// What stands breaks a limit of the class that can be kept again.
    Limits,
}

/// The numbers of one move, made or not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Evidence {
    /// What `has` measures.
    pub basis: Basis,
    /// What speaks for it.
    pub has: PicoDollars,
    /// What must.
    pub needs: PicoDollars,
    /// By how much the best way to be there by now beats the best way to be here.
    pub regret: PicoDollars,
    /// Of the move: M.
    pub cost: PicoDollars,
    /// Forecast for `horizon`, before the cost of the move; may be below zero.
    pub saving: PicoDollars,
    /// The longer of four hours and the expected stay.
    pub horizon: Millis,
}

/// Why money does not move a split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stay {
    /// Nothing that is feasible is better.
    Best,
    /// The evidence is less than it needs.
    Evidence,
    /// Past regret is less than this.
    Regret(PicoDollars),
    /// It would return to what it left, and the best choice in hindsight has not done so more often; free after this time.
    ReturnBudget(Millis),
    /// It has stood for this long only.
    Residency(Millis),
    /// Only so much is left of the month's budget for moves.
    Budget(PicoDollars),
    /// A figure of this region, which carries, is stale or missing.
    Stale(RegionIx),
    /// A freeze, a switch or another move holds it, in words.
    Held(String),
}

/// What money says of one split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruling {
    /// Class.
    pub class: ClassIx,
    /// Group.
    pub group: GroupIx,
    /// The best other shares; empty: there are none.
    pub goal: Vec<Weight>,
    /// For going there.
    pub evidence: Option<Evidence>,
    /// None: it goes.
    pub stay: Option<Stay>,
    /// From then on a figure behind it is stale, or the ruling itself.
    pub until: Wall,
}

/// What a cycle is told of the market.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Weighed {
    /// By class and group.
    pub rulings: Arc<Vec<Ruling>>,
    /// Regions, the cheapest first: where weighed classes go that must move.
    pub cheapest: Vec<RegionIx>,
    /// Endpoints under a notice of eviction, sorted.
    pub evicted: Vec<EndpointIx>,
}
impl Weighed {
    /// Of one split.
    #[must_use]
    pub fn ruling(&self, class: ClassIx, group: GroupIx) -> Option<&Ruling> {
        self.rulings.binary_search_by_key(&(class, group), |r| (r.class, r.group)).ok().map(|at| &self.rulings[at])
    }
    /// Whether the endpoint is under a notice.
    #[must_use]
    #[inline]
    pub fn is_evicted(&self, endpoint: EndpointIx) -> bool {
        self.evicted.binary_search(&endpoint).is_ok()
    }
}

/// One region of a [`Sheet`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SheetLine {
    /// Which.
    pub region: RegionIx,
    /// What it carries.
    pub share: Bps,
    /// Of an hour, if it carried everything; by the last figures, stale or not.
    pub hourly: Terms,
    /// Milligrams of CO₂e in such an hour.
    pub carbon: u64,
    /// Of moving everything there that stands elsewhere.
    pub moving: Terms,
    /// Measured from near the clients.
    pub rtt: Option<Millis>,
    /// The most that money may put there.
    pub room: Bps,
    /// Why it may put nothing more there, in words.
    pub barred: Option<String>,
    /// The term in which it differs most from what stands, in the direction of the whole difference.
    pub decides: Option<Term>,
}

/// The full cost of one class for some clients, region by region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sheet {
    /// Class.
    pub class: ClassIx,
    /// Group; none: all together, as one site.
    pub group: Option<GroupIx>,
    /// What is priced.
    pub demand: MilliRps,
    /// Every region with an endpoint of the service.
    pub lines: Vec<SheetLine>,
    /// Of the last weighing.
    pub ruling: Option<Ruling>,
    /// Since the books were opened.
    pub totals: Totals,
}
