//! Checks that no alarm pages an operator while the requests that it is about succeed.
//!
//! Pages for a region or provider that is down are checked as verdicts. Shedding always refuses requests.

use super::ground_truth::GroundTruth;
use crate::edges::RequestHistory;
use crate::units::{Nanos, SECOND, moment};
use std::collections::BTreeMap;
use tidegate_controller::AlarmLine;
use tidegate_domain::{Alarm, Fleet, ServiceIx};

/// The `for` of the alert `TidegateDoubt`. The other alarms page at once.
const DOUBT_PAGES_AFTER: Nanos = 10 * SECOND;

#[derive(Debug)]
pub(super) struct PageChecker {
    limit: u64,
    /// The first false page of each kind of alarm, since one cause pages for many classes.
    false_pages: Vec<(Alarm, String)>,
    /// When each current mass-failure hold began.
    held_since: BTreeMap<ServiceIx, Nanos>,
}

fn is_false(fleet: &Fleet, (truth, requests): (&GroundTruth, &RequestHistory), alarm: &Alarm, now: Nanos) -> bool {
    match alarm {
        Alarm::AllDown { class } | Alarm::NoRegion { class } => !truth.class_failed(fleet, *class, now),
        Alarm::MassFailureHold { service } | Alarm::FailureFollowed { service } => !requests.had_errors(*service, now),
        Alarm::LongUnknown { region } => !truth.region_failed(fleet, *region, now),
        Alarm::PlanRefused { .. } => true,
        _ => false,
    }
}

impl PageChecker {
    pub(super) fn new(limit: u64) -> Self {
        Self { limit, false_pages: Vec::new(), held_since: BTreeMap::new() }
    }

    pub(super) fn observe(
        &mut self,
        fleet: &Fleet,
        truth: (&GroundTruth, &RequestHistory),
        alarms: &[AlarmLine],
        now: Nanos,
    ) {
        let held_before = std::mem::take(&mut self.held_since);
        for AlarmLine { alarm, text, .. } in alarms {
            if let Alarm::MassFailureHold { service } = alarm {
                let since = held_before.get(service).copied().unwrap_or(now);
                self.held_since.insert(*service, since);
                if now < since + DOUBT_PAGES_AFTER {
                    continue;
                }
            }
            if !is_false(fleet, truth, alarm, now) {
                continue;
            }
            let kind = std::mem::discriminant(alarm);
            if self.false_pages.iter().all(|(known, _)| std::mem::discriminant(known) != kind) {
                self.false_pages.push((alarm.clone(), format!("{}: false page: {text}", moment(now))));
            }
        }
    }

    pub(super) fn unmet(&self) -> Vec<String> {
        let exceeded = self.false_pages.len() as u64 > self.limit;
        self.false_pages.iter().filter(|_| exceeded).map(|(_, message)| message.clone()).collect()
    }
}
