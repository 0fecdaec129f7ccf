//! The part of a plan that sends clients to edges.

use crate::ids::{ClassIx, DnsNameIx, EdgeIx, GroupIx};
use crate::time::Wall;
use crate::units::{Bps, MilliRps};

/// Where each DNS name leads. Empty in a fleet without edges.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DnsPlan {
    /// Sorted by name. A plan remapped to another fleet may lack some names.
    pub names: Vec<NamePlan>,
    /// Positions in [`crate::Ingress::targets`] of addresses that answers omit, because they are Down while their edge
    /// has a live one. Sorted.
    pub excluded_targets: Vec<u32>,
    /// Edges that keep serving, but ask their clients to reconnect, so that those resolve their name again. Sorted.
    pub recycling: Vec<EdgeIx>,
    /// The demand planned for groups that have taken over or lost clients. It replaces their own. Sorted by class and
    /// group.
    pub demand: Vec<PlannedDemand>,
    /// The names that take no step, because their last one locked users out. Sorted by name.
    pub lockouts: Vec<Lockout>,
}

/// A move of a DNS name whose users did not arrive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lockout {
    pub name: DnsNameIx,
    /// The edges that the users left, as they were before the move.
    pub sources: Vec<EdgeShare>,
    /// The edges at which they should have arrived, as they were before the move.
    pub receivers: Vec<EdgeShare>,
    /// When they were found missing.
    pub at: Wall,
    /// The requests that all the name's edges served before the move.
    pub before: MilliRps,
    /// The same, when the users were found missing.
    pub after: MilliRps,
}

/// The edges of one DNS name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamePlan {
    pub name: DnsNameIx,
    /// One for each edge in the name's tiers, sorted by edge. The shares sum to 10,000, unless every edge is forbidden.
    pub edges: Vec<EdgeShare>,
}

/// An edge's part in the answers for one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EdgeShare {
    pub edge: EdgeIx,
    pub status: EdgeStatus,
    /// Always zero if the edge is forbidden. An edge with another unusable status has a share while a drain is in
    /// progress or held, while safety moves are paused, or if the name has no usable edge.
    pub share: Bps,
}

/// Whether a name can use an edge. If several reasons apply, the last one in this list is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EdgeStatus {
    /// With no share, it is held in reserve.
    Usable,
    /// It is alive but cannot serve the name, while another edge can.
    NoRoute,
    Drained,
    Down,
    /// One of the name's classes may not enter its country.
    Forbidden,
}

/// The demand for which a class is planned at a client group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlannedDemand {
    pub class: ClassIx,
    pub group: GroupIx,
    pub load: MilliRps,
    /// The part of `load` that comes from withdrawn edges.
    pub inherited: MilliRps,
    /// The group's demand before clients began to move. Without it, the clients that have arrived at a receiver would be
    /// counted both as measured and as inherited. It is part of the plan so that a new leader knows it too.
    pub earlier: MilliRps,
    /// The load that was measured at that time, or `earlier` if none was.
    pub earlier_load: MilliRps,
    /// `load` ignores measurements. They lag while clients move, and counting those clients at both ends would shed
    /// requests.
    pub is_estimate: bool,
}

impl EdgeStatus {
    /// The value in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Usable => "usable",
            Self::NoRoute => "no-route",
            Self::Drained => "drained",
            Self::Down => "down",
            Self::Forbidden => "forbidden",
        }
    }
}

impl EdgeShare {
    /// Whether the edge's health URL for this name answers 200: it has a share, or is held in reserve.
    #[must_use]
    pub fn is_offered(&self) -> bool {
        self.share > Bps::ZERO || self.status == EdgeStatus::Usable
    }
}

impl NamePlan {
    #[must_use]
    pub fn edge(&self, edge: EdgeIx) -> Option<&EdgeShare> {
        self.edges.iter().find(|share| share.edge == edge)
    }
}

impl Lockout {
    #[must_use]
    pub fn source(&self, edge: EdgeIx) -> Option<&EdgeShare> {
        self.sources.iter().find(|share| share.edge == edge)
    }

    #[must_use]
    pub fn receiver(&self, edge: EdgeIx) -> Option<&EdgeShare> {
        self.receivers.iter().find(|share| share.edge == edge)
    }
}

impl DnsPlan {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    #[must_use]
    pub fn name(&self, name: DnsNameIx) -> Option<&NamePlan> {
        self.names.iter().find(|plan| plan.name == name)
    }

    #[must_use]
    pub fn lockout(&self, name: DnsNameIx) -> Option<&Lockout> {
        self.lockouts.iter().find(|lockout| lockout.name == name)
    }
}
