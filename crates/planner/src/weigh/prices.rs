//! Validates feed readings for plausibility and freshness (I13), and derives instance prices from them. Prices never
//! affect feasibility (I7).

use tidegate_domain::{
    Arrived, Bps, Economics, Fact, Figure, Fleet, Millis, PicoDollars, Pool, Quote, Reading, Signal, Unbelieved, Wall,
};

/// How far ahead a feed's clock may be.
const SKEW: Millis = Millis(300_000);
/// Prices above this multiple of the list price are rejected.
const DEAREST: u64 = 10;
/// Prices below the list price divided by this are rejected. The deepest spot discounts are about 90%.
const CHEAPEST: u64 = 50;
/// Maximum carbon intensity in milligrams per kWh: twice that of lignite.
const DIRTIEST: u64 = 2_500_000;

/// Stores a region's reading in `quotes`, which is indexed by region.
///
/// # Errors
/// When the reading is rejected. The stored values are then unchanged.
pub fn believe(fleet: &Fleet, quotes: &mut Vec<Quote>, arrived: &Arrived) -> Result<(), Unbelieved> {
    let reading = arrived.reading();
    let (Some(economics), Fact::Region(name, signal)) = (&fleet.economics, &reading.fact) else {
        return Err(Unbelieved::Unknown);
    };
    let pool = fleet.region(name).and_then(|r| economics.pool(r)).ok_or(Unbelieved::Unknown)?;
    if reading.at > reading.available_at + SKEW {
        return Err(Unbelieved::Future);
    }
    quotes.resize(fleet.regions.len(), Quote::default());
    let quote = &mut quotes[pool.region.at()];
    let plausible = |price| (pool.list_price.part(1, CHEAPEST)..=pool.list_price.part(DEAREST, 1)).contains(&price);
    match *signal {
        Signal::OnDemand(price) | Signal::Spot(price) if !plausible(price) => Err(Unbelieved::Absurd),
        Signal::OnDemand(price) => keep(&mut quote.on_demand, price, reading),
        Signal::Spot(price) => keep(&mut quote.spot, price, reading),
        Signal::Available(is) => keep(&mut quote.available, is, reading),
        Signal::Carbon(_, method) if method != economics.carbon_method => Err(Unbelieved::OtherMethod),
        Signal::Carbon(mg, _) if mg > DIRTIEST => Err(Unbelieved::Absurd),
        Signal::Carbon(mg, _) => keep(&mut quote.carbon, mg, reading),
    }
}

fn keep<T>(held: &mut Option<Figure<T>>, value: T, reading: &Reading) -> Result<(), Unbelieved> {
    // A stale value never blocks a new one, because its timestamp may come from a clock that has since been set back.
    if held.as_ref().is_some_and(|h| h.at > reading.at && h.fresh_until > reading.available_at) {
        return Err(Unbelieved::Late);
    }
    *held = Some(Figure { value, at: reading.at, fresh_until: reading.fresh_until });
    Ok(())
}

/// The hourly price of one needed instance in a region, including its share of the spares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Price {
    /// The price while spot capacity is available.
    pub up: PicoDollars,
    /// The on-demand price, paid while it is not.
    pub down: PicoDollars,
    /// Whether spot capacity is available.
    pub available: bool,
    /// Milligrams of CO₂e.
    pub carbon: u64,
    /// When the first relevant value goes stale. Far in the past if one is missing.
    pub until: Wall,
}

impl Price {
    /// Uses the latest values regardless of their age, and the pool's configured values where there are none.
    #[must_use]
    pub fn of(economics: &Economics, pool: &Pool, quote: &Quote) -> Self {
        let (never, missing) = (Wall(i64::MAX), Wall(i64::MIN));
        let mut until = quote.on_demand.map_or(never, |f| f.fresh_until);
        let uses_spot = pool.spot_share > Bps::ZERO;
        if uses_spot {
            until = until.min(quote.spot.map_or(missing, |f| f.fresh_until));
            until = until.min(quote.available.map_or(never, |f| f.fresh_until));
        }
        if economics.carbon_price > PicoDollars::ZERO {
            until = until.min(quote.carbon.map_or(pool.carbon.map_or(missing, |_| never), |f| f.fresh_until));
        }
        let down = quote.on_demand.map_or(pool.list_price, |f| f.value);
        let spot = quote.spot.map_or(down, |f| f.value).share(pool.spot_share);
        let per_kwh = quote.carbon.map(|f| f.value).or(pool.carbon).unwrap_or(0);
        Self {
            up: down.share(Bps::FULL.saturating_sub(pool.spot_share)) + spot + spot.share(pool.spare),
            down,
            available: !uses_spot || quote.available.is_none_or(|f| f.value),
            carbon: per_kwh.saturating_mul(u64::from(pool.watts)) / 1_000,
            until,
        }
    }
    /// The current price.
    #[must_use]
    pub fn now(&self) -> PicoDollars {
        if self.available { self.up } else { self.down }
    }
}
