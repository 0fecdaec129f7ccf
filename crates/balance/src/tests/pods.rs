//! Discovered pods behind a proxy that does not judge.

use super::SECOND;
use crate::{Pods, Results};
use std::ops::Range;

/// Reports ten requests a second to each pod, of which `failures` fail. Returns the pods that are absent at the end.
fn run(pods: &mut Pods<usize>, seconds: Range<u32>, failures: &[u64]) -> Vec<usize> {
    let end = SECOND * (seconds.end - 1);
    for second in seconds {
        let results = |failures: &u64| Results { successes: 10 - failures, failures: *failures, ..Results::default() };
        pods.record(failures.iter().map(results).enumerate(), SECOND * second);
    }
    pods.absent(end).collect()
}

#[test]
fn pod_that_fails_alone_is_left_out_for_longer_each_time() {
    let mut pods = Pods::default();
    assert_eq!(run(&mut pods, 0..1, &[10, 0, 0]), [0; 0]);
    assert_eq!(run(&mut pods, 1..61, &[10, 0, 0]), [0]);
    assert_eq!(run(&mut pods, 61..62, &[10, 0, 0]), [0; 0]);
    assert_eq!(run(&mut pods, 62..182, &[10, 0, 0]), [0]);
    assert_eq!(run(&mut pods, 182..183, &[0, 0, 0]), [0; 0]);
    run(&mut pods, 183..2_200, &[0, 0, 0]);
    assert!(pods.is_empty());
}

#[test]
fn failures_that_siblings_share_remove_nothing() {
    for failures in [[10, 10, 10], [6, 6, 6], [10, 3, 3], [10, 10, 0], [4, 0, 0]] {
        assert_eq!(run(&mut Pods::default(), 0..30, &failures), [0; 0], "{failures:?}");
    }
}

#[test]
fn at_most_half_of_the_pods_are_left_out() {
    let mut pods = Pods::default();
    assert_eq!(run(&mut pods, 0..5, &[10, 10, 0, 0]), [0, 1]);
    assert_eq!(run(&mut pods, 5..30, &[10, 10, 10, 0]), [0, 1]);
}

#[test]
fn sibling_that_has_not_served_since_is_no_witness() {
    let mut pods = Pods::default();
    run(&mut pods, 0..5, &[0, 0]);
    assert_eq!(run(&mut pods, 5..30, &[10]), [0; 0]);
}

#[test]
fn starved_sibling_with_a_stray_failure_is_a_witness() {
    let mut pods = Pods::default();
    pods.record([(1, Results { failures: 1, ..Results::default() })], SECOND);
    assert_eq!(run(&mut pods, 1..5, &[10]), [0; 0]);
    pods.record([(1, Results { successes: 1, ..Results::default() })], SECOND * 5);
    assert_eq!(run(&mut pods, 6..7, &[10]), [0]);
}

#[test]
fn pod_that_has_fewer_requests_after_a_shared_fault_stays() {
    let mut pods = Pods::default();
    run(&mut pods, 0..5, &[10, 10]);
    for second in 5..15 {
        let serves = |successes| Results { successes, ..Results::default() };
        assert_eq!(pods.record([(0, serves(20)), (1, serves(2))], SECOND * second), [0; 0]);
    }
}

#[test]
fn one_burst_of_failures_removes_nothing() {
    let mut pods = Pods::default();
    let burst = Results { failures: 100, ..Results::default() };
    pods.record([(0, burst), (1, Results { successes: 10, ..Results::default() })], SECOND * 30);
    assert_eq!(run(&mut pods, 31..40, &[0, 0]), [0; 0]);
}

#[test]
fn new_pod_at_the_same_address_starts_clean() {
    let mut pods = Pods::default();
    assert_eq!(run(&mut pods, 0..5, &[10, 0]), [0]);
    pods.forget(|pod| *pod == 0);
    assert_eq!(run(&mut pods, 5..6, &[0, 0]), [0; 0]);
}
