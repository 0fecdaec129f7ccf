//! Limits the lists in responses about a fleet with a sweep, where one outage can concern tens of thousands of
//! endpoints and classes. A smaller fleet gets whole lists.
//!
//! `verdicts` and `explain` list at most 1,000 swept endpoints, and count the rest. If there are more, they list only
//! those that fail in a region that is not down. `tidegate explain endpoint NAME` shows any endpoint. Findings, and the
//! lists in `status`, end after 100 entries of a kind.

use std::collections::{BTreeMap, HashMap};
use tidegate_api::{UnhealthyKind, UnhealthySubject};
use tidegate_conditions::outages;
use tidegate_controller::Model;
use tidegate_domain::{Finding, Fleet, Health, Subject, Verdict};

/// Maximum verdicts on swept endpoints in one response.
const SWEPT_VERDICTS_MAX: usize = 1_000;
/// Maximum entries of one kind in any other list.
const ENTRIES_MAX: usize = 100;

/// The verdicts that a response lists.
#[derive(Debug, Default)]
pub(super) struct ListedVerdicts<'a> {
    pub(super) listed: Vec<&'a Verdict>,
    /// The number of swept endpoints that are left out, by the name of their health.
    pub(super) omitted: BTreeMap<String, usize>,
}

/// Selects among the verdicts whose subject is wanted. If there are too many on swept endpoints, it keeps only those
/// that say something new: the endpoint fails, but its region is not Down.
pub(super) fn verdicts(model: &Model, is_wanted: impl Fn(Subject) -> bool) -> ListedVerdicts<'_> {
    let wanted: Vec<&Verdict> = model.verdicts.iter().filter(|verdict| is_wanted(verdict.subject)).collect();
    let fleet = &model.fleet;
    let swept_endpoint = |verdict: &Verdict| match verdict.subject {
        Subject::Endpoint(endpoint) if fleet.probing.is_swept(endpoint) => Some(endpoint),
        Subject::Endpoint(_) | Subject::Region(_) | Subject::Provider(_) => None,
    };
    if wanted.iter().copied().filter_map(swept_endpoint).count() <= SWEPT_VERDICTS_MAX {
        return ListedVerdicts { listed: wanted, omitted: BTreeMap::new() };
    }
    let mut selection = ListedVerdicts::default();
    let mut swept_listed = 0;
    for verdict in wanted {
        let Some(endpoint) = swept_endpoint(verdict) else {
            selection.listed.push(verdict);
            continue;
        };
        let is_failing = matches!(verdict.health, Health::Down | Health::Degraded);
        let is_region_down = outages::region_health(model, fleet.endpoints[endpoint.at()].region) == Health::Down;
        if is_failing && !is_region_down && swept_listed < SWEPT_VERDICTS_MAX {
            swept_listed += 1;
            selection.listed.push(verdict);
        } else {
            *selection.omitted.entry(verdict.health.as_str().to_owned()).or_default() += 1;
        }
    }
    selection
}

/// The first findings of each kind.
pub(super) fn findings(model: &Model) -> Vec<Finding> {
    let mut all = model.findings();
    if model.fleet.probing.has_sweep() {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        all.retain(|finding| {
            let count = counts.entry(finding.kind).or_default();
            *count += 1;
            *count <= ENTRIES_MAX
        });
    }
    all
}

/// The maximum of entries of one kind.
pub(super) fn limit(fleet: &Fleet) -> usize {
    if fleet.probing.has_sweep() { ENTRIES_MAX } else { usize::MAX }
}

/// The first messages, followed by one that counts the rest.
pub(super) fn messages(fleet: &Fleet, mut all: Vec<String>) -> Vec<String> {
    if fleet.probing.has_sweep() && all.len() > ENTRIES_MAX {
        let rest = all.len() - ENTRIES_MAX;
        all.truncate(ENTRIES_MAX);
        all.push(format!("and {rest} more"));
    }
    all
}

/// The first subjects of each kind, followed by one entry for each health that counts the rest. Thousands of failing
/// services must not hide an edge or a provider's API.
pub(super) fn unhealthy(fleet: &Fleet, all: Vec<UnhealthySubject>) -> Vec<UnhealthySubject> {
    if !fleet.probing.has_sweep() {
        return all;
    }
    let mut listed = Vec::new();
    let mut counts: HashMap<_, usize> = HashMap::new();
    let mut rest_by_health: BTreeMap<String, Vec<UnhealthySubject>> = BTreeMap::new();
    for subject in all {
        let count = counts.entry(std::mem::discriminant(&subject.kind)).or_default();
        *count += 1;
        if *count <= ENTRIES_MAX {
            listed.push(subject);
        } else {
            rest_by_health.entry(subject.health.clone()).or_default().push(subject);
        }
    }
    for (health, rest) in rest_by_health {
        listed.push(UnhealthySubject {
            kind: UnhealthyKind::Other,
            what: format!("{} more", rest.len()),
            health,
            for_ms: rest.iter().map(|subject| subject.for_ms).max().unwrap_or(0),
            evidence: "too many to list".to_owned(),
        });
    }
    listed
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{EndpointIx, Probing};

    fn fleet_with_sweep() -> Fleet {
        Fleet { probing: Probing { budget: None, sample: vec![EndpointIx(0)] }, ..Fleet::default() }
    }

    #[test]
    fn many_failing_services_are_counted_and_hide_no_edge() {
        let down = |what: String| UnhealthySubject { what, health: "down".to_owned(), ..UnhealthySubject::default() };
        let mut all: Vec<_> = (0..250).map(|i| down(format!("place s{i} in aws/eu"))).collect();
        all.push(UnhealthySubject { kind: UnhealthyKind::Edge, ..down("edge de".to_owned()) });
        assert_eq!(unhealthy(&Fleet::default(), all.clone()), all);
        let listed = unhealthy(&fleet_with_sweep(), all);
        let last: Vec<&str> = listed[ENTRIES_MAX..].iter().map(|subject| subject.what.as_str()).collect();
        assert_eq!(last, ["edge de", "150 more"]);
    }

    #[test]
    fn long_list_of_messages_ends_with_a_count() {
        let all = vec!["alarm".to_owned(); 250];
        assert_eq!(messages(&Fleet::default(), all.clone()), all);
        assert_eq!(messages(&fleet_with_sweep(), all)[ENTRIES_MAX..], ["and 150 more"]);
    }
}
