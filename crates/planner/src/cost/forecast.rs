//! Forecasts each region's spot availability over the coming hours, from its own history and that of all regions.
//!
//! The longer a region has been in one state, the longer it tends to stay there. State changes are therefore counted by
//! state, age and horizon, relative to what chance alone would give. Each region's counts are shrunk towards the pooled
//! counts, and those towards a prior. The forecast is only advisory.
//!
//! Probabilities and counts are fixed-point numbers in 1/65,536 (Q16).

use super::prices::InstancePrice;
use tidegate_domain::{CostState, EventTally, Millis, SpotHistory};

/// Fraction bits.
pub const SCALE: u32 = 16;
const ONE: u64 = 1 << SCALE;
/// The lengths of the forecast intervals, in quarters of an hour.
pub const QUARTERS: [u64; 10] = [1, 1, 2, 4, 8, 16, 32, 64, 128, 1024];
/// Milliseconds between samples, independent of the tick.
const SAMPLE: u64 = 150_000;
/// Samples per hour.
const HOUR: u64 = Millis::HOUR.0 / SAMPLE;
/// The horizon of each forecast interval, in samples: 7.5 minutes to 96 hours.
const AHEAD: [usize; 10] = [3, 9, 18, 36, 72, 144, 288, 576, 1152, 2304];
/// Upper bounds of the age buckets, in minutes.
const AGES: [u64; 9] = [6, 15, 30, 60, 120, 240, 480, 960, 1920];
/// Prior rate of state changes, as a percentage of chance. Rows are the age buckets without spot capacity, then those
/// with it; columns are horizons. Measured on the tuning days (`docs/reference/benchmarks.md`), then made monotonic.
const PRIOR: [[u64; 10]; 20] = [
    [73, 86, 92, 97, 100, 100, 100, 100, 100, 100],
    [43, 61, 75, 81, 84, 96, 96, 96, 96, 97],
    [29, 45, 58, 67, 80, 91, 95, 95, 96, 96],
    [22, 36, 48, 62, 78, 87, 92, 92, 100, 100],
    [12, 23, 34, 46, 73, 85, 85, 85, 96, 96],
    [9, 19, 31, 50, 64, 79, 79, 81, 88, 88],
    [7, 17, 26, 41, 58, 59, 91, 91, 100, 100],
    [6, 13, 19, 29, 36, 60, 71, 87, 100, 100],
    [4, 8, 13, 20, 31, 44, 52, 62, 100, 100],
    [2, 4, 7, 11, 15, 20, 25, 52, 52, 75],
    [52, 70, 79, 85, 90, 94, 94, 99, 100, 100],
    [41, 56, 68, 79, 83, 92, 92, 96, 100, 100],
    [29, 49, 63, 75, 82, 86, 92, 96, 100, 100],
    [23, 36, 47, 60, 75, 84, 87, 90, 100, 100],
    [15, 26, 37, 51, 70, 80, 92, 92, 96, 96],
    [9, 16, 26, 41, 62, 71, 87, 87, 87, 88],
    [8, 15, 24, 35, 47, 70, 75, 75, 93, 93],
    [7, 14, 23, 35, 52, 67, 67, 67, 67, 82],
    [4, 8, 11, 19, 29, 34, 34, 58, 62, 100],
    [2, 3, 5, 7, 13, 13, 13, 13, 29, 86],
];
const CELLS: usize = PRIOR.len() * AHEAD.len();

/// Per forecast interval: the probability that spot capacity is unavailable.
pub type SpotForecast = [u64; 10];

/// Learns from a period `span` in which each region's availability is as given by its price. `None` means unknown.
pub fn learn<'a>(costs: &mut CostState, prices: impl Iterator<Item = Option<&'a InstancePrice>>, span: Millis) {
    let samples = (costs.clock.0 + span.0).div_ceil(SAMPLE) - costs.clock.0.div_ceil(SAMPLE);
    costs.pooled.resize(CELLS, EventTally::default());
    for (history, price) in costs.spot_history.iter_mut().zip(prices) {
        // Where spot capacity does not change the price, its availability does not matter.
        let Some(price) = price.filter(|p| p.with_spot != p.without_spot) else { continue };
        let unchanged = !history.changes.is_empty() && history.up == price.available;
        history.age = Millis(if unchanged { history.age.0 + span.0 } else { 0 });
        history.up = price.available;
        history.changes.resize(CELLS, EventTally::default());
        for _ in 0..samples {
            sample(history, &mut costs.pooled);
        }
    }
}

fn sample(history: &mut SpotHistory, pooled: &mut [EventTally]) {
    let decay = |sum: u64| sum - sum / (72 * HOUR);
    let EventTally { observed, expected } = history.baseline;
    history.baseline =
        EventTally { observed: decay(observed) + u64::from(history.up) * ONE, expected: decay(expected) + ONE };
    history.recent.truncate(AHEAD[AHEAD.len() - 1]);
    history.recent.push_front(prior_row(history) as u8);
    let base_rate = baseline(history);
    for (interval, ahead) in AHEAD.into_iter().enumerate() {
        // The row that the region was in `ahead` samples ago. The later half of the rows is for available capacity.
        let Some(past_row) = history.recent.get(ahead).map(|row| usize::from(*row) % PRIOR.len()) else { break };
        let was_up = past_row > AGES.len();
        let cell = past_row * AHEAD.len() + interval;
        for tally in [&mut history.changes[cell], &mut pooled[cell]] {
            tally.observed += u64::from(was_up != history.up) * ONE;
            let change_by_chance = if was_up { ONE - base_rate } else { base_rate };
            tally.expected += change_by_chance.max(ONE / 50);
        }
    }
}

/// The region's current row in [`PRIOR`].
fn prior_row(history: &SpotHistory) -> usize {
    usize::from(history.up) * (AGES.len() + 1) + AGES.partition_point(|end| end * 60_000 <= history.age.0)
}

/// The tally's ratio, smoothed as if `prior` had also been observed for `hours`.
fn shrunk(tally: EventTally, prior: u64, hours: u64) -> u64 {
    (tally.observed + prior * hours * HOUR).saturating_mul(ONE) / (tally.expected + ONE * hours * HOUR)
}

/// The fraction of recent days in which spot capacity was available.
fn baseline(history: &SpotHistory) -> u64 {
    shrunk(history.baseline, ONE / 2, 24).min(ONE)
}

/// The forecast for each region.
pub fn forecasts(costs: &CostState) -> Vec<SpotForecast> {
    let forecast = |history: &SpotHistory| {
        let row = prior_row(history);
        let base_rate = baseline(history);
        std::array::from_fn(|interval| {
            let tally = |cells: &[EventTally]| cells.get(row * AHEAD.len() + interval).copied().unwrap_or_default();
            let pooled_rate = shrunk(tally(&costs.pooled), PRIOR[row][interval] * ONE / 100, 2);
            let own_rate = shrunk(tally(&history.changes), pooled_rate, 6);
            let change = |by_chance: u64| ((own_rate * by_chance) >> SCALE).min(ONE);
            if history.up { change(ONE - base_rate) } else { ONE - change(base_rate) }
        })
    };
    costs.spot_history.iter().map(forecast).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{PicoDollars, Wall};

    /// The forecast after learning for `hours`, in ticks of `tick` seconds.
    fn learned(hours: u64, tick: u64, up: impl Fn(u64) -> bool) -> SpotForecast {
        let mut costs = CostState { spot_history: vec![SpotHistory::default()], ..CostState::default() };
        for at in (0..hours * 3_600).step_by(tick as usize) {
            let price = InstancePrice {
                with_spot: PicoDollars(1),
                without_spot: PicoDollars(3),
                available: up(at),
                carbon: 0,
                until: Wall(0),
            };
            learn(&mut costs, [Some(&price)].into_iter(), Millis(tick * 1_000));
            costs.clock.0 += tick * 1_000;
        }
        forecasts(&costs)[0].map(|p| p * 100 / ONE)
    }

    #[test]
    fn forecast_outage_length_follows_region_history() {
        // Both regions are one hour into an outage. Outages last 70 minutes in the first and ten hours in the second.
        let short = learned(2_001, 300, |at| at % 14_400 >= 4_200);
        let long = learned(2_001, 300, |at| at % 72_000 >= 36_000);
        assert!(short[3] < 10 && long[3] > 90, "in an hour and a half: {short:?} {long:?}");
    }
    #[test]
    fn forecast_is_independent_of_tick_length() {
        let up = |at| at % 36_000 < 18_000;
        let (fine, coarse) = (learned(203, 30, up), learned(203, 150, up));
        assert_eq!(fine, coarse);
    }
}
