//! Copying sweep results from a prober to a server.

use crate::probe::{SweepEncoder, SweepError, SweepResults};
use tidegate_domain::{ProbeFailure, Revision, TargetState};
use tidegate_proto::v1;

const ENDPOINTS: usize = 1_000;
const REVISION: Revision = Revision([1; 32]);
const UNAVAILABLE: Option<ProbeFailure> = Some(ProbeFailure::Status(503));

fn encoder() -> SweepEncoder {
    SweepEncoder::new("v1".to_owned(), 1)
}

fn healthy(endpoints: impl IntoIterator<Item = u32>) -> SweepResults {
    let mut results = SweepResults::default();
    for endpoint in endpoints {
        results.set(endpoint, TargetState::Ok, None);
    }
    results
}

#[test]
fn updates_carry_only_changes_until_the_revision_changes() {
    let mut prober = healthy(0..1_000);
    let mut server = SweepResults::default();
    let mut encoder = encoder();
    assert_eq!(server.apply(&encoder.update(REVISION, &prober), ENDPOINTS).unwrap().len(), 1_000);
    assert!(!encoder.has_changes(REVISION, &prober));

    prober.set(300, TargetState::Failing, UNAVAILABLE);
    prober.set(999, TargetState::Unseen, None);
    let update = encoder.update(REVISION, &prober);
    let failing = v1::SweepResult { endpoints: vec![300], state: 3, cause: 503 };
    assert_eq!(update.results, [v1::SweepResult { endpoints: vec![999], state: 0, cause: 0 }, failing]);
    let changed = server.apply(&update, ENDPOINTS).unwrap();
    assert_eq!(changed, [(300, TargetState::Failing, UNAVAILABLE), (999, TargetState::Unseen, None)]);
    assert_eq!(server, prober);

    let update = encoder.update(Revision([2; 32]), &healthy([300]));
    assert!(update.complete);
    assert_eq!(server.apply(&update, ENDPOINTS).unwrap().len(), 999);
    assert_eq!(server, healthy([300]));
}

#[test]
fn digest_depends_on_the_results_and_not_on_their_order() {
    assert_eq!(healthy([1, 2, 700]).digest(), healthy([700, 2, 1]).digest());
    assert_ne!(healthy([1, 4]).digest(), healthy([2, 3]).digest());
}

#[test]
fn rejected_update_changes_nothing() {
    let rejected = |change: fn(&mut v1::SweepUpdate)| {
        let mut update = encoder().update(REVISION, &healthy([1, 2]));
        change(&mut update);
        let mut server = healthy([5]);
        let error = server.apply(&update, ENDPOINTS).unwrap_err();
        assert_eq!(server, healthy([5]));
        error
    };
    assert_eq!(rejected(|update| update.complete = false), SweepError::Digest);
    assert_eq!(rejected(|update| update.results[0].endpoints.push(1)), SweepError::Duplicate(1));
    assert_eq!(rejected(|update| update.results[0].state = 5), SweepError::State { state: 5, cause: 0 });
    assert_eq!(rejected(|update| update.results[0].cause = u32::MAX), SweepError::State { state: 1, cause: u32::MAX });
    let beyond = SweepError::Endpoint { endpoint: 1_000, endpoints: ENDPOINTS };
    assert_eq!(rejected(|update| update.results[0].endpoints.push(1_000)), beyond);
}

#[test]
fn failures_recoveries_and_lost_results_differ_from_first_healthy_ones() {
    let earlier = healthy([1]);
    assert!(healthy([1, 2, 700]).adds_only_healthy_to(&earlier));
    assert!(!healthy([2]).adds_only_healthy_to(&earlier), "a result was lost");

    let mut failed = healthy([1, 2]);
    failed.set(700, TargetState::Failing, None);
    assert!(!failed.adds_only_healthy_to(&earlier));
    assert!(!healthy([1, 2, 700]).adds_only_healthy_to(&failed), "an endpoint recovered");
}
