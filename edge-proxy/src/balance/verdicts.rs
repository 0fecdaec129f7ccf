//! Shares a service's judge among its classes, and copies the verdicts to their hosts and load reports.
//!
//! A dead endpoint is dead for every class, so only one of them should have to find that out.

use super::Cluster;
use super::host::Standing;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tidegate_balance::{Access, Judge, Place};
use tidegate_proto::load::{FAILING_ENDPOINTS, ISOLATED_ERRORS};
use tidegate_xds::client::{Gauge, LocalityTotals};

#[derive(Debug, Default)]
pub(super) struct SharedJudge {
    judge: Mutex<Judge>,
    /// Copies of the judge's own, so that a pick in a healthy cluster takes no lock.
    version: AtomicU64,
    has_verdicts: AtomicBool,
}

/// The judge of each service, for as long as one of its clusters exists.
#[derive(Debug, Default)]
pub(crate) struct Judges(Mutex<BTreeMap<String, Weak<SharedJudge>>>);

impl Judges {
    pub(super) fn of(&self, service: &str) -> Arc<SharedJudge> {
        let mut judges = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        judges.get(service).and_then(Weak::upgrade).unwrap_or_else(|| {
            let judge = Arc::default();
            judges.insert(service.to_owned(), Arc::downgrade(&judge));
            judge
        })
    }

    /// Removes the entries of services that are gone.
    pub(crate) fn sweep(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|_, judge| judge.strong_count() > 0);
    }
}

impl Cluster {
    /// Asks or informs the judge.
    pub(crate) fn judge<T>(&self, consult: impl FnOnce(&mut Judge) -> T) -> T {
        let shared = &self.judge;
        let mut judge = shared.judge.lock().unwrap_or_else(PoisonError::into_inner);
        let result = consult(&mut judge);
        if self.judged_version.load(Ordering::Relaxed) != judge.version() {
            self.copy_verdicts(&judge);
            self.judged_version.store(judge.version(), Ordering::Relaxed);
            shared.version.store(judge.version(), Ordering::Relaxed);
            shared.has_verdicts.store(judge.has_verdicts(), Ordering::Relaxed);
        }
        result
    }

    /// Retires the hosts of the `old` assignment that this one does not have.
    pub(super) fn retire_hosts_of(&self, old: &Self) {
        let places: BTreeSet<Place> = self.hosts().map(|host| host.place).collect();
        let mut left = Vec::new();
        for host in old.hosts().filter(|host| !places.contains(&host.place)) {
            host.retire();
            left.push(host.place);
        }
        if !left.is_empty() {
            self.judge(|judge| judge.forget(&left, places));
        }
    }

    /// A request copies its verdict only to the hosts of its own class and assignment.
    pub(super) fn catch_up(&self) {
        if self.judged_version.load(Ordering::Relaxed) != self.judge.version.load(Ordering::Relaxed) {
            self.judge(|_| ());
        }
    }

    pub(crate) fn has_verdicts(&self) -> bool {
        self.judge.has_verdicts.load(Ordering::Relaxed)
    }

    /// Adds the verdicts to the rows of a load report. Detours hide a fault from its counts.
    pub(crate) fn add_judgements(&self, rows: &mut [LocalityTotals], now: Duration) {
        if rows.is_empty() || self.spec.ejection.is_none() {
            return;
        }
        let are_errors_isolated = self.judge(|judge| judge.are_failures_isolated(now));
        for row in rows {
            let localities = self.localities.iter().filter(|locality| *locality.region == row.region);
            let hosts = localities.flat_map(|locality| &locality.hosts);
            let failing: Vec<_> = hosts.clone().filter(|host| host.is_ejected()).map(|host| host.address).collect();
            row.gauges.push(Gauge { name: FAILING_ENDPOINTS, part: failing.len() as u64, all: hosts.count() as u64 });
            row.gauges.extend(are_errors_isolated.then_some(Gauge { name: ISOLATED_ERRORS, part: 1, all: 1 }));
            for endpoint in row.endpoints.iter_mut().filter(|endpoint| failing.contains(&endpoint.address)) {
                endpoint.gauges.push(Gauge { name: FAILING_ENDPOINTS, part: 1, all: 1 });
            }
        }
    }

    fn copy_verdicts(&self, judge: &Judge) {
        for locality in &self.localities {
            let mut ejected = 0;
            for host in &locality.hosts {
                let was_ejected = host.is_ejected();
                for access in [Access::Read, Access::Write] {
                    host.set_standing(Standing::of(judge.verdict(host.place, access)), access);
                }
                ejected += u64::from(host.is_ejected() && !was_ejected);
            }
            if ejected > 0 {
                locality.meters.ejections.inc_by(ejected);
                tracing::warn!(class = %self.spec.class, region = %locality.region, endpoints = ejected, "failing endpoints were ejected");
            }
        }
        self.count_ejected();
    }

    pub(crate) fn count_ejected(&self) {
        for locality in &self.localities {
            locality.meters.set_ejected(locality.hosts.iter().filter(|host| host.is_ejected()).count());
        }
    }
}
