//! Converts readings to and from rows, for traces, the on-disk ring and Prometheus series.

use crate::decimal::{self, MILLI, ONE};
use std::io::{self, Write};
use tidegate_domain::{CarbonMethod, FeedFact, FeedReading, FeedValue, MilliRps, Name, PicoDollars, RegionName, Wall};

/// A [`FeedFact`] without its subject and value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measure {
    OnDemand,
    Spot,
    Available,
    Carbon(CarbonMethod),
    Eviction,
    Demand,
}

impl Measure {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::OnDemand => "on_demand",
            Self::Spot => "spot",
            Self::Available => "available",
            Self::Carbon(CarbonMethod::AverageLifecycle) => "carbon_average_lifecycle",
            Self::Carbon(CarbonMethod::AverageDirect) => "carbon_average_direct",
            Self::Carbon(CarbonMethod::Marginal) => "carbon_marginal",
            Self::Eviction => "eviction",
            Self::Demand => "demand",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        let carbon = [CarbonMethod::AverageLifecycle, CarbonMethod::AverageDirect, CarbonMethod::Marginal];
        let others = [Self::OnDemand, Self::Spot, Self::Available, Self::Eviction, Self::Demand];
        others.into_iter().chain(carbon.map(Self::Carbon)).find(|measure| measure.as_str() == name)
    }

    /// `value` is in the trace's unit, with twelve decimal places.
    pub(crate) fn fact(self, subject: &str, value: i128) -> Option<FeedFact> {
        let signal = match self {
            Self::OnDemand => FeedValue::OnDemand(PicoDollars(value)),
            Self::Spot => FeedValue::Spot(PicoDollars(value)),
            Self::Available => FeedValue::Available(value > 0),
            Self::Carbon(method) => FeedValue::Carbon(decimal::thousandths(value)?, method),
            Self::Eviction => return Some(FeedFact::Eviction { endpoint: subject.into() }),
            Self::Demand => {
                let (class, group) = subject.rsplit_once('@')?;
                let load = MilliRps(decimal::thousandths(value)?);
                return Some(FeedFact::Demand { class: class.into(), group: Name::new(group).ok()?, load });
            }
        };
        Some(FeedFact::Region(RegionName::new(subject).ok()?, signal))
    }

    pub(crate) fn of(signal: FeedValue) -> (Self, i128) {
        match signal {
            FeedValue::OnDemand(price) => (Self::OnDemand, price.0),
            FeedValue::Spot(price) => (Self::Spot, price.0),
            FeedValue::Available(is) => (Self::Available, i128::from(is) * ONE),
            FeedValue::Carbon(milligrams, method) => (Self::Carbon(method), i128::from(milligrams) * MILLI),
        }
    }
}

/// Replaces CSV delimiters. Fleet names never contain them, but a caller-supplied name must not be able to forge a row.
pub(crate) fn cell(text: &str) -> String {
    text.replace([',', '"', '\n', '\r'], "_")
}

/// A fact's subject, and its measure and value as from [`Measure::of`].
pub(crate) fn parts(fact: &FeedFact) -> (String, (Measure, i128)) {
    match fact {
        FeedFact::Region(region, signal) => (region.to_string(), Measure::of(*signal)),
        FeedFact::Eviction { endpoint } => (cell(endpoint), (Measure::Eviction, ONE)),
        FeedFact::Demand { class, group, load } => {
            (format!("{}@{group}", cell(class)), (Measure::Demand, i128::from(load.0) * MILLI))
        }
    }
}

pub(crate) fn row(reading: &FeedReading) -> String {
    let FeedReading { fact, at, available_at, fresh_until } = reading;
    let (subject, (measure, value)) = parts(fact);
    format!("{},{},{},{subject},{},{}", at.0, available_at.0, fresh_until.0, measure.as_str(), decimal::show(value))
}

pub(crate) fn from_row(row: &str) -> Option<FeedReading> {
    let [at, available_at, fresh_until, subject, signal, value] = row.split(',').collect::<Vec<_>>()[..] else {
        return None;
    };
    let time = |text: &str| text.parse().ok().map(Wall);
    let measure = Measure::named(signal)?;
    let value = decimal::parse(value)?;
    let fact = measure.fact(subject, value)?;
    Some(FeedReading { fact, at: time(at)?, available_at: time(available_at)?, fresh_until: time(fresh_until)? })
}

/// Writes a backtest's `readings.csv` in the given order, with exact values in dollars per hour, g/kWh and requests per
/// second.
pub fn write_trace(mut out: impl Write, readings: &[FeedReading]) -> io::Result<()> {
    writeln!(out, "at_ms,available_at_ms,fresh_until_ms,subject,signal,value")?;
    readings.iter().try_for_each(|reading| writeln!(out, "{}", row(reading)))?;
    out.flush()
}
