//! Which readings are believed, and what a machine costs by them.
//!
//! Owns plausibility and freshness (I13). Refuses to say where anything may be (I7).

use tidegate_domain::{
    Arrived, Bps, Economics, Fact, Figure, Fleet, Millis, PicoDollars, Pool, Quote, Reading, Signal, Unbelieved, Wall,
};

/// A feed's clock may be so far ahead.
const SKEW: Millis = Millis(300_000);
/// No price is believed above so many list prices.
const DEAREST: u64 = 10;
/// Nor below this part of one. The deepest discounts of spot are about nine tenths.
const CHEAPEST: u64 = 50;
/// Milligrams per kWh: twice what lignite gives.
const DIRTIEST: u64 = 2_500_000;

/// Takes a reading of a region into `quotes`, which are by region.
///
/// # Errors
/// Why it is not believed; nothing has changed then.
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
    // What is stale keeps nothing out: it may be of a clock that has been set back since.
    if held.as_ref().is_some_and(|h| h.at > reading.at && h.fresh_until > reading.available_at) {
        return Err(Unbelieved::Late);
    }
    *held = Some(Figure { value, at: reading.at, fresh_until: reading.fresh_until });
    Ok(())
}

/// The hour of one needed machine in one region, its part of the spare ones included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Price {
    /// While spot is to be had.
    pub up: PicoDollars,
    /// While it is not: on demand.
    pub down: PicoDollars,
    /// Whether it is.
    pub available: bool,
    /// Milligrams of CO₂e.
    pub carbon: u64,
    /// From then on a figure that counts is stale; long past where one is missing.
    pub until: Wall,
}

impl Price {
    /// By the last figures, whatever their age; by the pool's own where no feed has spoken.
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
    /// What is paid now.
    #[must_use]
    pub fn now(&self) -> PicoDollars {
        if self.available { self.up } else { self.down }
    }
}
