//! Saves the charts and the starts of outages to this server's file, and restores them after a restart.
//!
//! The charts have these limits:
//!
//! - Requests of the fleet: 1,080 points of 10 s, which is three hours.
//! - Requests of services: 100,000 points in all. Above 92 services, points get longer: 110 s with 1,000 services.
//! - Shares and pods: the last 1,000 changes of each service, and 30,000 in all.
//! - Writes: one append every 10 s, with the new points and up to 2,000 changes, or one for each service if there are
//!   more.
//! - File size: the file is rewritten from memory after a start, and when it has doubled and holds at least 1 MiB.
//!
//! A restart loses the last 10 s and each unfinished point. An outage keeps its start if the server was away for at
//! most ten minutes and finds the same state within a minute. If the file cannot be written, `tidegate check` warns,
//! and the server keeps its charts in memory.

use super::file::{ChartFile, Record};
use super::tracker::ImpactTracker;
use crate::runtime::lock;
use crate::service_history::ServiceHistory;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use tidegate_api::{ImpactPoint, ServiceSample, UnhealthySubject};
use tidegate_controller::Now;
use tidegate_domain::{Millis, Mono};

/// Pause after a failed write. The next attempt writes the whole file, so it must not come every few seconds.
const RETRY_AFTER: Millis = Millis(60_000);

pub(super) struct ChartArchive {
    file: ChartFile,
    tracker: Arc<ImpactTracker>,
    shares: Arc<ServiceHistory>,
    /// The file's last record of outages lists some, so their end must be written.
    has_outages: bool,
    /// When the latest write failed. `None` if it succeeded.
    failed_at: Option<Mono>,
}

impl ChartArchive {
    pub(super) fn new(dir: &Path, server: &str, tracker: Arc<ImpactTracker>, shares: Arc<ServiceHistory>) -> Self {
        Self { file: ChartFile::new(dir, server), tracker, shares, has_outages: false, failed_at: None }
    }

    /// Reads the file. Call it before the tracker has made a point. Blocks.
    pub(super) fn restore(&self) {
        let mut samples: BTreeMap<String, Vec<ServiceSample>> = BTreeMap::new();
        let mut outages = None;
        let read = self.file.read(|record| match record {
            Record::Requests { service, point } => lock(&self.tracker.history).push(&service, point),
            Record::Shares { service, sample } => samples.entry(service).or_default().push(sample),
            Record::Outages(saved) => outages = Some(saved),
        });
        if let Err(error) = read {
            tracing::warn!("cannot read {}: {error}; charts lack what came before", self.file.path.display());
        }
        self.shares.restore(samples);
        lock(&self.tracker.earlier_outages).restore(outages.unwrap_or_default());
    }

    /// Writes what is new since the last call. Blocks.
    pub(super) fn save(&mut self, points: Vec<(String, ImpactPoint)>, unhealthy: &[UnhealthySubject], now: Now) {
        if self.failed_at.is_some_and(|at| now.mono.since(at) < RETRY_AFTER) {
            return;
        }
        let written = self.write(points, unhealthy, now);
        let failure = written.err().map(|error| format!("cannot write {}: {error}", self.file.path.display()));
        if let Some(failure) = &failure
            && self.failed_at.is_none()
        {
            tracing::warn!("{failure}; a restart will empty the charts. Check --charts-dir");
        }
        self.failed_at = failure.is_some().then_some(now.mono);
        *lock(&self.tracker.save_failure) = failure;
    }

    fn write(
        &mut self,
        points: Vec<(String, ImpactPoint)>,
        unhealthy: &[UnhealthySubject],
        now: Now,
    ) -> io::Result<()> {
        let outages = lock(&self.tracker.earlier_outages).to_save(unhealthy, now.wall);
        let had_outages = std::mem::replace(&mut self.has_outages, !outages.is_empty());
        let samples = self.shares.take_unsaved();
        if self.file.needs_rewrite() {
            // One series is copied at a time, so no lock is held while the file is written.
            let names = lock(&self.tracker.history).names();
            let all_points = names.into_iter().flat_map(|service| {
                let points = lock(&self.tracker.history).of(&service);
                points.into_iter().map(move |point| Record::Requests { service: service.clone(), point })
            });
            let all_samples = self.shares.names().into_iter().flat_map(|service| {
                let samples = self.shares.of(&service);
                samples.into_iter().map(move |sample| Record::Shares { service: service.clone(), sample })
            });
            return self.file.rewrite(all_points.chain(all_samples).chain([Record::Outages(outages)]));
        }
        let mut records = Vec::new();
        records.extend(points.into_iter().map(|(service, point)| Record::Requests { service, point }));
        records.extend(samples.into_iter().map(|(service, sample)| Record::Shares { service, sample }));
        if had_outages || self.has_outages {
            records.push(Record::Outages(outages));
        }
        self.file.append(records)
    }
}
