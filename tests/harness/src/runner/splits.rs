//! Compares two plans to find what moved and whether the original split is restored.

use super::provider_of;
use crate::server_api::Split;
use std::collections::BTreeSet;

/// Whether every region has at least 90% of its original share.
pub(super) fn covers(now: &[Split], original: &[Split]) -> bool {
    original.iter().all(|o| {
        let found = now.iter().find(|n| n.class == o.class && n.group == o.group);
        found.is_some_and(|n| {
            n.shed_bps <= o.shed_bps
                && o.shares.iter().all(|(r, b)| n.shares.get(r).copied().unwrap_or(0) * 10 >= b * 9)
        })
    })
}

/// The largest shift of any class between two plans, in basis points.
pub(super) fn points_moved(before: &[Split], after: &[Split]) -> u64 {
    let gained = |a: &Split| {
        let b = before.iter().find(|b| b.class == a.class && b.group == a.group)?;
        let gain = |(r, n): (&String, &u64)| n.saturating_sub(b.shares.get(r).copied().unwrap_or(0));
        Some(a.shares.iter().map(gain).sum::<u64>())
    };
    after.iter().filter_map(gained).max().unwrap_or(0)
}

/// Describes the class that moved most, for example `payroll/eu at de: aws 60 → 26 %`.
pub(super) fn describe_step(before: &[Split], after: &[Split]) -> String {
    let sum = |s: &Split, p: &str| s.shares.iter().filter(|(r, _)| provider_of(r) == p).map(|(_, b)| *b).sum::<u64>();
    let mut best: Option<(u64, String)> = None;
    for a in after {
        let Some(b) = before.iter().find(|b| b.class == a.class && b.group == a.group) else { continue };
        let providers: BTreeSet<&str> = a.shares.keys().chain(b.shares.keys()).map(|r| provider_of(r)).collect();
        for p in providers {
            let (was, now) = (sum(b, p), sum(a, p));
            if was.abs_diff(now) > best.as_ref().map_or(0, |x| x.0) {
                let text = format!("{} at {}: {p} {} → {} %", a.class, a.group, was / 100, now / 100);
                best = Some((was.abs_diff(now), text));
            }
        }
    }
    best.map_or_else(|| "weights within providers".to_owned(), |x| x.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn split(aws: u64, azure: u64) -> Split {
        Split {
            class: "payroll/eu".into(),
            group: "de".into(),
            serving: "routed".into(),
            shed_bps: 0,
            shares: BTreeMap::from([("aws/eu-central-1".to_owned(), aws), ("azure/westeurope".to_owned(), azure)]),
        }
    }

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
        assert_eq!(text, "payroll/eu at de: aws 60 → 26 %");
    }
}
