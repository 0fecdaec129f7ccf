//! Recognises the two trace files used to design the rule. The reference rows apply only to them.

use tidegate_backtest::traces::Availability;

/// Fingerprints: sites, rows and the sum of all counts. Names are unreliable, because files get renamed and truncated.
pub(crate) const FILES: [(usize, usize, u64); 2] = [(6, 13_292, 42_934), (8, 3_895, 16_349)];

pub(crate) fn matches(files: &[Availability]) -> bool {
    let sum =
        |file: &Availability| file.sites.iter().flat_map(|site| &site.counts).copied().map(u64::from).sum::<u64>();
    files.len() == FILES.len()
        && FILES.iter().all(|fingerprint| files.iter().any(|f| (f.sites.len(), f.ticks(), sum(f)) == *fingerprint))
}
