//! What feeds say of prices, carbon, demand and evictions, and what is believed of it.

use crate::economics::CarbonMethod;
use crate::ids::{Name, RegionName};
use crate::time::Wall;
use crate::units::{MilliRps, PicoDollars};

/// One figure of a region's machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// Of a machine-hour on demand.
    OnDemand(PicoDollars),
    /// Of a machine-hour as spot.
    Spot(PicoDollars),
    /// Whether spot machines are to be had. Where nobody says, they are but during an eviction.
    Available(bool),
    /// Milligrams of CO₂e per kWh.
    Carbon(u64, CarbonMethod),
}

/// What a reading says, by names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fact {
    /// Of a region.
    Region(RegionName, Signal),
    /// The machine of an endpoint is being taken away: it carries nothing while the reading is fresh.
    Eviction {
        /// The endpoint's name, or a host, which means every endpoint on it.
        endpoint: String,
    },
    /// Load that is asked for; the largest of declared, measured and read demand counts.
    Demand {
        /// `payroll/eu`.
        class: String,
        /// The client group.
        group: Name,
        /// How much.
        load: MilliRps,
    },
}

/// One observation of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// What.
    pub fact: Fact,
    /// The moment of which it speaks. A later reading of the same moment revises it; one of an earlier moment is late.
    pub at: Wall,
    /// From when on it could be known here.
    pub available_at: Wall,
    /// From when on it is stale.
    pub fresh_until: Wall,
}

impl Reading {
    /// The only way to an [`Arrived`]: nobody can decide by what is not known yet.
    ///
    /// # Errors
    /// The reading itself, while `now` is before `available_at`.
    pub fn arrive(self, now: Wall) -> Result<Arrived, Self> {
        if self.available_at <= now { Ok(Arrived(self)) } else { Err(self) }
    }
}

/// A reading whose time has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arrived(Reading);
impl Arrived {
    /// What has arrived.
    #[must_use]
    pub fn reading(&self) -> &Reading {
        &self.0
    }
}

/// Why a reading is not believed. What was believed before stands until it is stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Unbelieved {
    /// The fleet has no such pool, endpoint, class or group.
    Unknown,
    /// No such figure can be true.
    Absurd,
    /// Carbon that is counted in another way than the fleet's.
    OtherMethod,
    /// A newer one is here.
    Late,
    /// It speaks of a moment that has not come.
    Future,
}
impl Unbelieved {
    /// Every one.
    pub const ALL: [Self; 5] = [Self::Unknown, Self::Absurd, Self::OtherMethod, Self::Late, Self::Future];
    /// For metrics and tables.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Absurd => "absurd",
            Self::OtherMethod => "other_method",
            Self::Late => "late",
            Self::Future => "future",
        }
    }
}

/// A figure that is believed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Figure<T> {
    /// In the unit of its [`Signal`].
    pub value: T,
    /// [`Reading::at`].
    pub at: Wall,
    /// [`Reading::fresh_until`].
    pub fresh_until: Wall,
}

/// The newest believed figures of one region; none: no feed has spoken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quote {
    /// [`Signal::OnDemand`].
    pub on_demand: Option<Figure<PicoDollars>>,
    /// [`Signal::Spot`].
    pub spot: Option<Figure<PicoDollars>>,
    /// [`Signal::Available`].
    pub available: Option<Figure<bool>>,
    /// [`Signal::Carbon`].
    pub carbon: Option<Figure<u64>>,
}
