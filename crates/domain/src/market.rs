//! Feed readings of prices, carbon, demand and evictions, and the values accepted from them.

use crate::economics::CarbonMethod;
use crate::ids::{Name, RegionName};
use crate::time::Wall;
use crate::units::{MilliRps, PicoDollars};

/// One value reported for a region's instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeedValue {
    /// On-demand price per instance-hour.
    OnDemand(PicoDollars),
    /// Spot price per instance-hour.
    Spot(PicoDollars),
    /// Whether spot capacity is available. Without a reading, it is assumed available except during an eviction.
    Available(bool),
    /// Milligrams of CO₂e per kWh.
    Carbon(u64, CarbonMethod),
}

/// The content of a reading. It refers to objects by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedFact {
    Region(RegionName, FeedValue),
    /// An endpoint's instance is being evicted. The endpoint gets no traffic while the reading is fresh.
    Eviction {
        /// The endpoint's name, or a host, which means every endpoint on it.
        endpoint: String,
    },
    /// Expected load. The planner uses the largest of declared, measured and feed demand.
    Demand {
        /// For example `payroll/eu`.
        class: String,
        group: Name,
        load: MilliRps,
    },
}

/// One observation from a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedReading {
    pub fact: FeedFact,
    /// The time that the reading describes. A later reading for the same time revises it; a reading for an earlier time
    /// is late.
    pub at: Wall,
    /// The earliest time at which the reading could have been known here.
    pub available_at: Wall,
    /// The time at which it becomes stale.
    pub fresh_until: Wall,
}

impl FeedReading {
    /// The only constructor of [`AvailableReading`], so that no decision uses data that is not available yet. Fails
    /// with the reading itself while `now` is before `available_at`.
    pub fn arrive(self, now: Wall) -> Result<AvailableReading, Self> {
        if self.available_at <= now { Ok(AvailableReading(self)) } else { Err(self) }
    }
}

/// A reading whose `available_at` has passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AvailableReading(FeedReading);
impl AvailableReading {
    #[must_use]
    pub fn reading(&self) -> &FeedReading {
        &self.0
    }
}

/// The reason a reading was rejected. The previously accepted value stays in effect until it is stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReadingRejection {
    /// The fleet has no such pool, endpoint, class or group.
    Unknown,
    Implausible,
    /// The carbon value uses a different accounting method from the fleet's.
    OtherMethod,
    /// A newer reading has already been accepted.
    Late,
    /// Its timestamp is in the future.
    Future,
}
impl ReadingRejection {
    pub const ALL: [Self; 5] = [Self::Unknown, Self::Implausible, Self::OtherMethod, Self::Late, Self::Future];
    /// The label used in metrics and tables.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Implausible => "absurd",
            Self::OtherMethod => "other_method",
            Self::Late => "late",
            Self::Future => "future",
        }
    }
}

/// An accepted feed value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcceptedValue<T> {
    /// In the unit of its [`FeedValue`].
    pub value: T,
    /// [`FeedReading::at`].
    pub at: Wall,
    /// [`FeedReading::fresh_until`].
    pub fresh_until: Wall,
}

/// The latest accepted [`FeedValue`] of each kind for one region. A field is `None` until a feed reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quote {
    pub on_demand: Option<AcceptedValue<PicoDollars>>,
    pub spot: Option<AcceptedValue<PicoDollars>>,
    pub available: Option<AcceptedValue<bool>>,
    pub carbon: Option<AcceptedValue<u64>>,
}
