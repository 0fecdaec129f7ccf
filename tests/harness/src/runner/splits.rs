//! Compares two plans to find what moved and whether the original split is restored.

use super::provider_of;
use crate::server_api::Split;
use std::collections::BTreeSet;

/// Whether every region has at least 90% of its original share.
pub(super) fn covers(now: &[Split], original: &[Split]) -> bool {
    let restored = |old: &Split, new: &Split| {
        new.shed_bps <= old.shed_bps && old.shares.iter().all(|(region, bps)| new.share(region) * 10 >= bps * 9)
    };
    original.iter().all(|old| old.counterpart(now).is_some_and(|new| restored(old, new)))
}

/// The largest shift of any class between two plans, in basis points.
pub(super) fn points_moved(before: &[Split], after: &[Split]) -> u64 {
    let gained = |new: &Split| {
        let old = new.counterpart(before)?;
        Some(new.shares.iter().map(|(region, bps)| bps.saturating_sub(old.share(region))).sum::<u64>())
    };
    after.iter().filter_map(gained).max().unwrap_or(0)
}

/// Describes the class that moved most, for example `payroll/eu at de: aws goes from 60 % to 26 %`.
pub(super) fn describe_step(before: &[Split], after: &[Split]) -> String {
    let sum = |split: &Split, provider: &str| {
        split.shares.iter().filter(|(region, _)| provider_of(region) == provider).map(|(_, bps)| *bps).sum::<u64>()
    };
    let (mut largest, mut text) = (0, "weights changed within providers".to_owned());
    for new in after {
        let Some(old) = new.counterpart(before) else { continue };
        let providers: BTreeSet<&str> = new.shares.keys().chain(old.shares.keys()).map(|r| provider_of(r)).collect();
        for provider in providers {
            let (was, now) = (sum(old, provider), sum(new, provider));
            if was.abs_diff(now) > largest {
                largest = was.abs_diff(now);
                text =
                    format!("{} at {}: {provider} goes from {} % to {} %", new.class, new.group, was / 100, now / 100);
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server_api::tests::split;

    #[test]
    fn ninety_percent_counts_as_restored() {
        let original = [split(6_000, 4_000)];
        assert!(covers(&[split(5_500, 4_500)], &original));
        assert!(!covers(&[split(5_000, 5_000)], &original));
        assert!(!covers(&[], &original));
    }
    #[test]
    fn a_step_names_what_moved_most() {
        assert_eq!(points_moved(&[split(6_000, 4_000)], &[split(2_600, 7_400)]), 3_400);
        let text = describe_step(&[split(6_000, 4_000)], &[split(2_600, 7_400)]);
        assert_eq!(text, "payroll/eu at de: aws goes from 60 % to 26 %");
    }
}
