//! Operator intents. An intent is only an input: the planning cycle decides whether and how to satisfy it.

use crate::fleet::Fleet;
use crate::ids::{ProviderIx, RegionIx, ServiceIx};
use crate::time::{Millis, Wall};
use crate::verdict::Subject;

/// The identity that made a request: the subject of its token.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Principal(pub String);

/// The target of a drain or restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// Every region of a provider.
    Provider(ProviderIx),
    /// One region.
    Region(RegionIx),
}

impl Scope {
    /// Whether `region` is, or belongs to, the target.
    #[must_use]
    pub fn covers(self, fleet: &Fleet, region: RegionIx) -> bool {
        self == Self::Region(region) || self == Self::Provider(fleet.provider_of(region))
    }
}

impl From<Scope> for Subject {
    fn from(scope: Scope) -> Self {
        match scope {
            Scope::Provider(p) => Self::Provider(p),
            Scope::Region(r) => Self::Region(r),
        }
    }
}

/// A request to move all traffic away from a provider or region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drain {
    /// Unique and increasing.
    pub id: u64,
    pub scope: Scope,
    /// Limits the drain to one service. `None` means all.
    pub service: Option<ServiceIx>,
    /// Expiry time. `None` means until restored.
    pub until: Option<Wall>,
    /// How long open streams may continue after new requests stop.
    pub grace: Millis,
    pub reason: String,
    /// The requester.
    pub by: Principal,
    /// Creation time.
    pub at: Wall,
}

/// An operator's permission to refill a location without waiting for the dwell time. The slow ramp still applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restore {
    pub scope: Scope,
    /// Limits the restore to one service. `None` means all.
    pub service: Option<ServiceIx>,
    /// Creation time. The restore expires after [`Restore::DURATION`].
    pub at: Wall,
}
impl Restore {
    /// How long a restore stays in effect.
    pub const DURATION: Millis = Millis(3_600_000);

    #[must_use]
    pub fn expires_at(&self) -> Wall {
        self.at + Self::DURATION
    }
}

/// An operator's override of the probed status of a provider's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiOverride {
    pub provider: ProviderIx,
    /// Marks the API as impaired if true, and as healthy if false.
    pub impaired: bool,
    pub reason: String,
    /// The requester.
    pub by: Principal,
    /// Expiry time.
    pub until: Wall,
}

/// The automation state for one kind of move.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum AutomationSwitch {
    /// Moves are applied automatically.
    #[default]
    On,
    /// Moves are proposed but not applied.
    Paused {
        reason: String,
        /// The requester.
        by: Principal,
        /// Expiry time. `None` means until resumed.
        until: Option<Wall>,
    },
}
impl AutomationSwitch {
    #[must_use]
    pub fn is_on(&self, wall: Wall) -> bool {
        match self {
            Self::On => true,
            Self::Paused { until, .. } => until.is_some_and(|u| u <= wall),
        }
    }
}

/// Separate automation switches for safety and economic moves.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Automation {
    /// Moves away from outages.
    pub safety: AutomationSwitch,
    /// Cost-driven moves and failback.
    pub economic: AutomationSwitch,
}

/// All active intents, sorted by id. The controller removes expired ones and emits an event.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Intents {
    pub drains: Vec<Drain>,
    /// Restores from the last hour.
    pub restores: Vec<Restore>,
    pub automation: Automation,
    /// Ramps are paused (`ramp pause`).
    pub ramps_paused: bool,
    /// Set by `ramp abort`: running ramps stop where they are, and their classes keep their weights until this time.
    pub ramps_aborted_until: Option<Wall>,
    /// Provider API overrides, sorted by provider, at most one each.
    pub api_overrides: Vec<ApiOverride>,
}
