//! Judges the pods that share a proxy's requests in one region, for proxies that do not judge.
//!
//! A pod is left out when its [`Tally`] is a verdict, and enough of its siblings have served in the meantime. A broken
//! page or a shared dependency makes the siblings suspect too, so it removes nothing.

use crate::tally::{Results, Tally};
use std::collections::BTreeMap;
use std::time::Duration;

/// A pod without traffic cannot prove its recovery, so it is tried again after this long.
const FIRST_ABSENCE: Duration = Duration::from_secs(60);
/// Each relapse doubles the absence, up to this. A pod that serves for as long has a clean record.
const ABSENCE_MAX: Duration = Duration::from_mins(32);
/// A pod must fail, and its siblings serve, for this long. A reset connection or the end of a shared fault is shorter.
const PERIOD: Duration = Duration::from_secs(1);
/// Bounds each table. More suspects than this are no fault of single pods.
const PODS_MAX: usize = 256;

#[derive(Debug, Clone, Copy)]
struct Absence {
    length: Duration,
    until: Duration,
}

/// The first and the last report in which a pod served, since it last had notable failures.
#[derive(Debug, Clone, Copy)]
struct Served {
    first: Duration,
    last: Duration,
}

/// `Pod` identifies a pod, such as by its address.
#[derive(Debug)]
pub struct Pods<Pod> {
    suspects: BTreeMap<Pod, Tally>,
    /// Kept only while there are suspects.
    served: BTreeMap<Pod, Served>,
    absences: BTreeMap<Pod, Absence>,
}

impl<Pod> Default for Pods<Pod> {
    fn default() -> Self {
        Self { suspects: BTreeMap::new(), served: BTreeMap::new(), absences: BTreeMap::new() }
    }
}

impl<Pod: Ord + Copy> Pods<Pod> {
    /// Counts one report of one proxy. Returns the pods that are left out because of it.
    pub fn record(&mut self, report: impl IntoIterator<Item = (Pod, Results)>, now: Duration) -> Vec<Pod> {
        self.expire(now);
        let mut convicted = Vec::new();
        for (pod, results) in report {
            // Requests that were sent before the pod was left out must not count against its next trial.
            if self.is_absent(pod, now) {
                continue;
            }
            self.count(pod, results, now);
            if results.failures > results.successes {
                convicted.push(pod);
            }
        }
        convicted.retain(|pod| self.fails_alone(*pod, now));
        for pod in &convicted {
            let length = self.absences.get(pod).map_or(FIRST_ABSENCE, |last| ABSENCE_MAX.min(last.length * 2));
            self.absences.insert(*pod, Absence { length, until: now + length });
            self.suspects.remove(pod);
        }
        convicted
    }

    fn count(&mut self, pod: Pod, results: Results, now: Duration) {
        let tally = Tally::after(self.suspects.remove(&pod), results, now);
        if let Some(tally) = tally
            && self.suspects.len() < PODS_MAX
        {
            self.suspects.insert(pod, tally);
        }
        if tally.is_some_and(|tally| tally.is_notable()) {
            self.served.remove(&pod);
            return;
        }
        let has_room = self.served.len() < PODS_MAX || self.served.contains_key(&pod);
        if results.failures == 0 && results.successes > 0 && has_room {
            self.served.entry(pod).or_insert(Served { first: now, last: now }).last = now;
        }
    }

    /// Whether the suspect has a verdict, and the pods that served since are as many as those that fail or are absent.
    ///
    /// A pod that fails at once draws nearly all requests, so its siblings cannot make up for a stray failure.
    fn fails_alone(&self, suspect: Pod, now: Duration) -> bool {
        let Some(tally) = self.suspects.get(&suspect).filter(|tally| tally.has_verdict_by_counts(PERIOD)) else {
            return false;
        };
        let is_witness = |served: &&Served| served.last >= tally.began() && served.first + PERIOD <= now;
        let witnesses = self.served.values().filter(is_witness).count();
        let failing = self.suspects.values().filter(|other| other.is_notable()).count();
        witnesses >= failing + self.absent(now).count()
    }

    /// Drops what no later verdict can depend on.
    pub fn expire(&mut self, now: Duration) {
        self.suspects.retain(|_, tally| !tally.has_lapsed(now));
        let first_failure = self.suspects.values().map(Tally::began).min();
        self.served.retain(|_, served| first_failure.is_some_and(|first| served.last >= first));
        self.absences.retain(|_, absence| now < absence.until + ABSENCE_MAX);
    }

    /// Clears the record of pods that are gone, because new ones may get their addresses.
    pub fn forget(&mut self, is_gone: impl Fn(&Pod) -> bool) {
        self.suspects.retain(|pod, _| !is_gone(pod));
        self.served.retain(|pod, _| !is_gone(pod));
        self.absences.retain(|pod, _| !is_gone(pod));
    }

    fn is_absent(&self, pod: Pod, now: Duration) -> bool {
        self.absences.get(&pod).is_some_and(|absence| now < absence.until)
    }

    /// The pods that should get no requests.
    pub fn absent(&self, now: Duration) -> impl Iterator<Item = Pod> {
        self.absences.keys().copied().filter(move |pod| self.is_absent(*pod, now))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.suspects.is_empty() && self.absences.is_empty()
    }
}
