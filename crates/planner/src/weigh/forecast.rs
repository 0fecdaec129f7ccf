//! Forecasts each region's spot availability over the coming hours, from its own history and that of all regions.
//!
//! The longer a region has been in one state, the longer it tends to stay there. State changes are therefore counted by
//! state, age and horizon, relative to what chance alone would give. Each region's counts are shrunk towards the pooled
//! counts, and those towards a prior. The forecast is only advisory.
//!
//! Probabilities and counts are fixed-point numbers in 1/65,536 (Q16).

use super::prices::Price;
use tidegate_domain::{Books, Millis, Spells, Tally};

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
/// with it; columns are horizons. Measured on the tuning days (`docs/concepts/cost.md`), then made monotonic.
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
pub type Outlook = [u64; 10];

/// Learns from a period `span` in which each region's availability is as given by its price. `None` means unknown.
pub fn learn<'a>(books: &mut Books, prices: impl Iterator<Item = Option<&'a Price>>, span: Millis) {
    let samples = (books.clock.0 + span.0).div_ceil(SAMPLE) - books.clock.0.div_ceil(SAMPLE);
    books.pooled.resize(CELLS, Tally::default());
    for (spells, price) in books.spells.iter_mut().zip(prices) {
        let Some(price) = price.filter(|p| p.up != p.down) else { continue };
        let goes_on = !spells.changes.is_empty() && spells.up == price.available;
        spells.age = Millis(if goes_on { spells.age.0 + span.0 } else { 0 });
        spells.up = price.available;
        spells.changes.resize(CELLS, Tally::default());
        for _ in 0..samples {
            sample(spells, &mut books.pooled);
        }
    }
}

fn sample(spells: &mut Spells, pooled: &mut [Tally]) {
    let fade = |sum: u64| sum - sum / (72 * HOUR);
    let Tally { seen, chance } = spells.usual;
    spells.usual = Tally { seen: fade(seen) + u64::from(spells.up) * ONE, chance: fade(chance) + ONE };
    spells.past.truncate(AHEAD[AHEAD.len() - 1]);
    spells.past.push_front(kind(spells) as u8);
    let usual = usual(spells);
    for (stretch, ahead) in AHEAD.into_iter().enumerate() {
        let Some(then) = spells.past.get(ahead).map(|k| usize::from(*k) % PRIOR.len()) else { break };
        let (was_up, cell) = (then > AGES.len(), then * AHEAD.len() + stretch);
        for tally in [&mut spells.changes[cell], &mut pooled[cell]] {
            tally.seen += u64::from(was_up != spells.up) * ONE;
            tally.chance += (if was_up { ONE - usual } else { usual }).max(ONE / 50);
        }
    }
}

/// The region's current row in [`PRIOR`].
fn kind(spells: &Spells) -> usize {
    usize::from(spells.up) * (AGES.len() + 1) + AGES.partition_point(|end| end * 60_000 <= spells.age.0)
}

/// The tally's ratio, smoothed as if `prior` had also been observed for `hours`.
fn shrunk(tally: Tally, prior: u64, hours: u64) -> u64 {
    (tally.seen + prior * hours * HOUR).saturating_mul(ONE) / (tally.chance + ONE * hours * HOUR)
}

/// The fraction of recent days in which spot capacity was available.
fn usual(spells: &Spells) -> u64 {
    shrunk(spells.usual, ONE / 2, 24).min(ONE)
}

/// The forecast for each region.
pub fn outlooks(books: &Books) -> Vec<Outlook> {
    let of = |spells: &Spells| {
        let (kind, usual) = (kind(spells), usual(spells));
        std::array::from_fn(|stretch| {
            let at = |all: &[Tally]| all.get(kind * AHEAD.len() + stretch).copied().unwrap_or_default();
            let all = shrunk(at(&books.pooled), PRIOR[kind][stretch] * ONE / 100, 2);
            let change = |chance: u64| ((shrunk(at(&spells.changes), all, 6) * chance) >> SCALE).min(ONE);
            if spells.up { change(ONE - usual) } else { ONE - change(usual) }
        })
    };
    books.spells.iter().map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{PicoDollars, Wall};

    /// The forecast after learning for `hours`, in ticks of `tick` seconds.
    fn learned(hours: u64, tick: u64, up: impl Fn(u64) -> bool) -> Outlook {
        let mut books = Books { spells: vec![Spells::default()], ..Books::default() };
        for at in (0..hours * 3_600).step_by(tick as usize) {
            let price =
                Price { up: PicoDollars(1), down: PicoDollars(3), available: up(at), carbon: 0, until: Wall(0) };
            learn(&mut books, [Some(&price)].into_iter(), Millis(tick * 1_000));
            books.clock.0 += tick * 1_000;
        }
        outlooks(&books)[0].map(|p| p * 100 / ONE)
    }

    #[test]
    fn a_gap_is_expected_to_last_as_the_gaps_of_its_region_do() {
        // Both regions are one hour into an outage. Outages last 70 minutes in the first and ten hours in the second.
        let short = learned(2_001, 300, |at| at % 14_400 >= 4_200);
        let long = learned(2_001, 300, |at| at % 72_000 >= 36_000);
        assert!(short[3] < 10 && long[3] > 90, "in an hour and a half: {short:?} {long:?}");
    }
    #[test]
    fn the_tick_does_not_change_what_is_learned() {
        let up = |at| at % 36_000 < 18_000;
        let (fine, coarse) = (learned(203, 30, up), learned(203, 150, up));
        assert_eq!(fine, coarse);
    }
}
