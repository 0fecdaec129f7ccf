//! Compares the versions and clocks that components report. Shared by the server's status, checks and metrics and by
//! the CLI.

use crate::ServerLine;
use std::collections::{BTreeMap, BTreeSet};

/// A running program of Tidegate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComponentInfo {
    pub name: String,
    /// Program version; empty if not reported.
    pub version: String,
    /// Clock offset from the queried server and its margin of error, in milliseconds.
    pub ahead: Option<(i64, u64)>,
}

impl From<&ServerLine> for ComponentInfo {
    fn from(server: &ServerLine) -> Self {
        let ahead = server.ahead_ms.map(|ahead| (ahead, server.ahead_error_ms));
        Self { name: server.name.clone(), version: server.version.clone(), ahead }
    }
}

/// The two components whose clocks differ most.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClockSkewPair {
    /// The component whose clock is ahead.
    pub fast: String,
    /// The component whose clock is behind.
    pub slow: String,
    /// Minimum skew in milliseconds, after subtracting measurement error.
    pub ms: u64,
}

/// The clock offsets that a component may have, given the error of the measurement.
struct OffsetRange<'a> {
    name: &'a str,
    min_ms: i64,
    max_ms: i64,
}

impl<'a> OffsetRange<'a> {
    fn of(component: &'a ComponentInfo) -> Option<Self> {
        let (ahead, error) = component.ahead?;
        let error = i64::try_from(error).unwrap_or(i64::MAX);
        Some(Self { name: &component.name, min_ms: ahead.saturating_sub(error), max_ms: ahead.saturating_add(error) })
    }
}

/// Finds the largest clock skew between any two components.
#[must_use]
pub fn max_clock_skew(all: &[ComponentInfo]) -> ClockSkewPair {
    // Each offset is a range. To claim only a skew that is certain, compare the highest lower end of any range with
    // the lowest upper end.
    let ranges = || all.iter().filter_map(OffsetRange::of);
    let Some(fast) = ranges().max_by_key(|range| range.min_ms) else { return ClockSkewPair::default() };
    let Some(slow) = ranges().min_by_key(|range| range.max_ms) else { return ClockSkewPair::default() };
    if fast.min_ms <= slow.max_ms {
        return ClockSkewPair::default();
    }
    let ms = u64::try_from(fast.min_ms.saturating_sub(slow.max_ms)).unwrap_or(0);
    ClockSkewPair { fast: fast.name.to_owned(), slow: slow.name.to_owned(), ms }
}

/// The version of `edge-proxy` in an xDS user agent. `None` for other clients, whose versions are not Tidegate's.
#[must_use]
pub fn proxy_version(user_agent: &str) -> Option<&str> {
    user_agent.strip_prefix("tidegate-edge/")
}

/// Groups component names by version.
#[must_use]
pub fn versions(all: &[ComponentInfo]) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut found: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for component in all.iter().filter(|p| !p.version.is_empty()) {
        found.entry(component.version.as_str()).or_default().insert(component.name.as_str());
    }
    found
}

/// Summarizes versions, such as `0.1.0 (9 of them), 0.2.0 (server-2, aws-1)`.
#[must_use]
pub fn versions_summary(all: &[ComponentInfo]) -> String {
    let versions = versions(all);
    let describe = |(version, names): (&&str, &BTreeSet<&str>)| match names.len() {
        _ if versions.len() == 1 => (*version).to_owned(),
        1..=3 => format!("{version} ({})", names.iter().copied().collect::<Vec<_>>().join(", ")),
        many => format!("{version} ({many} of them)"),
    };
    versions.iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(name: &str, version: &str, ahead: Option<(i64, u64)>) -> ComponentInfo {
        ComponentInfo { name: name.to_owned(), version: version.to_owned(), ahead }
    }

    #[test]
    fn clock_skew_is_measured_between_all_pairs() {
        let mut all = vec![
            component("a", "0.1.0", Some((0, 0))),
            component("b", "0.1.0", Some((300, 20))),
            component("c", "0.1.0", Some((-240, 20))),
            component("d", "0.1.0", None),
        ];
        assert_eq!(max_clock_skew(&all), ClockSkewPair { fast: "b".to_owned(), slow: "c".to_owned(), ms: 500 });
        all[1].ahead = Some((300, 600));
        assert_eq!(max_clock_skew(&all), ClockSkewPair { fast: "a".to_owned(), slow: "c".to_owned(), ms: 220 });
        assert_eq!(max_clock_skew(&all[..1]), ClockSkewPair::default());
        assert_eq!(max_clock_skew(&[]), ClockSkewPair::default());
    }

    #[test]
    fn version_summary_names_small_groups_and_counts_large_ones() {
        let mut all: Vec<ComponentInfo> = (0..5).map(|i| component(&format!("p{i}"), "0.1.0", None)).collect();
        all.push(component("old", "", None));
        assert_eq!(versions_summary(&all), "0.1.0");
        all.push(component("server-2", "0.2.0", None));
        assert_eq!(versions_summary(&all), "0.1.0 (5 of them), 0.2.0 (server-2)");
    }
}
