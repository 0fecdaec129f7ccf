//! Tests how soon an excluded endpoint returns to routing.

use crate::world::*;

/// Shorter than `upAfter`, and long enough for every prober to report.
const SOON_MS: u64 = 2_000;

fn exclude_one_endpoint(w: &mut World) {
    let host = w.fleet().endpoints.iter().position(|e| e.name.as_str() == "payroll-aws-eu-central-1-0").unwrap();
    w.gone.insert(host.into());
    w.until(5_000, "the endpoint is excluded", |w| w.plan().excluded_endpoints == [host.into()]);
}

fn settled() -> World {
    let mut w = World::settled(payroll(&[("capacity: 240 rps", "capacity: 2400 rps")]));
    w.run(10_000);
    w
}

/// Before the endpoint has recovered, all lose their quorum. Then the probers see them all respond at once.
fn end_with_a_shared_fault(w: &mut World) {
    w.gone.clear();
    w.run(SOON_MS);
    w.silent.extend(0..8);
    w.run(6_000);
    assert_eq!(w.plan().excluded_endpoints.len(), 1);
    w.silent.clear();
}

#[test]
fn endpoint_that_failed_alone_waits_for_up_after() {
    let mut w = settled();
    exclude_one_endpoint(&mut w);
    w.gone.clear();
    w.run(SOON_MS);
    assert_eq!(w.plan().excluded_endpoints.len(), 1);
    w.until(5_000, "it returns", |w| w.plan().excluded_endpoints.is_empty());
}

#[test]
fn endpoint_returns_together_with_its_siblings_unless_it_flaps() {
    let mut w = settled();
    exclude_one_endpoint(&mut w);
    end_with_a_shared_fault(&mut w);
    w.until(SOON_MS, "it returns", |w| w.plan().excluded_endpoints.is_empty());

    exclude_one_endpoint(&mut w);
    end_with_a_shared_fault(&mut w);
    w.run(SOON_MS);
    assert_eq!(w.plan().excluded_endpoints.len(), 1, "it is held down");
    checks::all_invariants(&w).unwrap();
}
