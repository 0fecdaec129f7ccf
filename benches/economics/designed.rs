//! Recognises the two trace files used to design the rule. The reference rows apply only to them.
//!
//! The design model is the model that was used to design the rule. Its mean, p95 and worst ratios were 1.0535, 1.165
//! and 1.496 for Tidegate, 1.0587, 1.204 and 1.685 for `work-function`, and 1.0609, 1.165 and 1.518 for `rent-or-buy`.
//! Its lifetimes, seeds and zone sets were not recorded, and the break-even and near-tie adversaries were reconstructed
//! from their names. Tuning the initial regret lowered the mean and p95, but raised the worst tuning result from 1.55
//! to 1.75.

use tidegate_backtest::traces::Availability;

/// Fingerprints: sites, rows and the sum of all counts. Names are unreliable, because files get renamed and truncated.
pub(crate) const FILES: [(usize, usize, u64); 2] = [(6, 13_292, 42_934), (8, 3_895, 16_349)];

pub(crate) fn matches(files: &[Availability]) -> bool {
    let sum =
        |file: &Availability| file.sites.iter().flat_map(|site| &site.counts).copied().map(u64::from).sum::<u64>();
    files.len() == FILES.len()
        && FILES.iter().all(|fingerprint| files.iter().any(|f| (f.sites.len(), f.ticks(), sum(f)) == *fingerprint))
}
