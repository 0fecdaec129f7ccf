//! Feed pollers. Each subject has its own task, so one timeout does not delay the others.
//!
//! A failed poll is retried after 5 s, with backoff up to four intervals, and `Retry-After` pauses the feed for up to
//! an hour. Notice and file feeds do not back off. A response may have 4 MiB (Google's catalog: 32 MiB) and 50 pages.

use crate::clock;
use crate::error::{FeedError, FeedErrorKind, lock};
use crate::http::back_off;
use crate::kind::FeedKind;
use crate::providers::notices::with_metadata_hint;
use crate::providers::{PollResult, Provider, ProviderClient};
use crate::settings::{Feed, FeedSubject};
use crate::validate::{PollTimes, ReadingValidator};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_domain::{FeedReading, Millis, Wall};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// How often a missing or rejected key file is checked for a change.
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Readings from one poll of one subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadingBatch {
    pub feed: String,
    /// Never empty. Unchanged values are repeated on every poll.
    pub readings: Vec<FeedReading>,
}

/// Health and counters of a feed. Counts are since startup, and one poll covers one subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedStatus {
    pub name: String,
    pub kind: FeedKind,
    /// Time of the last successful poll.
    pub last_success: Option<Wall>,
    /// The last error, even if since resolved. Its message starts with the subject.
    pub last_error: Option<(Wall, FeedError)>,
    /// Subjects whose last poll failed.
    pub failing: BTreeMap<String, FeedError>,
    /// Subjects whose last poll gave a value, but found something that the operator should check.
    pub warnings: BTreeMap<String, String>,
    /// Total polls, successful or not.
    pub polls: u64,
    /// Failed polls, by cause.
    pub failures: BTreeMap<FeedErrorKind, u64>,
    /// Readings delivered.
    pub readings: u64,
    /// Readings that replaced an earlier value for the same time.
    pub revised: u64,
    /// By how much the provider's clock is ahead of ours; 0 within two seconds.
    pub skew_ms: i64,
}

/// Running feeds. Dropping it ends them.
#[derive(Debug)]
pub struct Feeds {
    status: Vec<Arc<Mutex<FeedStatus>>>,
    _tasks: JoinSet<()>,
}

impl Feeds {
    /// Starts polling immediately on the current tokio runtime. The channel holds 256 batches, and pollers wait while
    /// it is full. If there are no feeds, it is closed.
    ///
    /// Reads no file and opens no connection. Every failure appears in [`status`](Self::status).
    #[must_use]
    pub fn start(feeds: &[Feed]) -> (Self, mpsc::Receiver<ReadingBatch>) {
        let (out, batches) = mpsc::channel(256);
        let mut all = Vec::new();
        let mut tasks = JoinSet::new();
        for feed in feeds.iter().cloned().map(Arc::new) {
            let status = Arc::new(Mutex::new(FeedStatus {
                name: feed.name.clone(),
                kind: feed.kind,
                last_success: None,
                last_error: None,
                failing: BTreeMap::new(),
                warnings: BTreeMap::new(),
                polls: 0,
                failures: BTreeMap::new(),
                readings: 0,
                revised: 0,
                skew_ms: 0,
            }));
            let mut shared = None;
            let subjects_per_poller = if feed.kind.polls_subjects_together() { usize::MAX } else { 1 };
            for subjects in feed.subjects.chunks(subjects_per_poller) {
                // A feed's pollers share one provider and its rate limit. Notices are the exception, because each
                // instance has its own metadata service.
                let provider = match shared.take() {
                    Some(provider) if !feed.kind.is_notices() => provider,
                    Some(_) | None => Arc::new(Provider::new(&feed)),
                };
                shared = Some(provider.clone());
                let poller = Poller { feed: feed.clone(), status: status.clone(), out: out.clone() };
                tasks.spawn(poller.run(ProviderClient::new(provider), subjects.to_vec()));
            }
            all.push(status);
        }
        (Self { status: all, _tasks: tasks }, batches)
    }

    /// Status of every feed, in the order of the settings file.
    #[must_use]
    pub fn status(&self) -> Vec<FeedStatus> {
        self.status.iter().map(|status| lock(status).clone()).collect()
    }
}

struct Poller {
    feed: Arc<Feed>,
    status: Arc<Mutex<FeedStatus>>,
    out: mpsc::Sender<ReadingBatch>,
}

impl Poller {
    async fn run(self, mut client: ProviderClient, subjects: Vec<FeedSubject>) {
        let mut validators: Vec<ReadingValidator> = subjects.iter().map(|_| ReadingValidator::default()).collect();
        let mut failures = 0u32;
        while !self.out.is_closed() {
            let key = client.key().await;
            let results = client.poll(&self.feed, &subjects).await;
            let needs_key = results.iter().any(|result| result.as_ref().is_err_and(|e| e.cause == FeedErrorKind::Key));
            self.record_warning(&subjects[0].name, client.take_warning());
            let times = client.times(clock::now(), Millis(self.feed.fresh_for.as_millis() as u64));
            // The poll counts as failed unless some subject yields a reading.
            failures = failures.saturating_add(1);
            for ((subject, validator), result) in subjects.iter().zip(&mut validators).zip(results) {
                let readings = self.record_poll(&subject.name, validator, result, &times);
                if !readings.is_empty() {
                    failures = 0;
                    let _ = self.out.send(ReadingBatch { feed: self.feed.name.clone(), readings }).await;
                }
            }
            if client.is_long_polling() {
                continue;
            }
            let every = self.feed.every;
            // A notice lasts 30 s: backing off would miss it. A file has no server to spare.
            let wait = if failures == 0 || self.feed.kind.is_notices() || self.feed.kind == FeedKind::File {
                // Up to 10% of jitter.
                every * fastrand::u32(900..=1000) / 1000
            } else {
                let longest = (every * 4).min(self.feed.fresh_for / 2).max(every);
                back_off(failures, every.min(Duration::from_secs(5)), longest)
            };
            // A new key ends the backoff, which can last hours.
            let key_changed = async {
                while client.key().await == key {
                    tokio::time::sleep(KEY_CHECK_INTERVAL).await;
                }
            };
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = key_changed, if needs_key => {}
            }
        }
    }

    fn record_warning(&self, subject: &str, warning: Option<String>) {
        let mut status = lock(&self.status);
        let before = status.warnings.remove(subject);
        if let Some(warning) = warning {
            if before.as_ref() != Some(&warning) {
                tracing::warn!(feed = self.feed.name, subject, "{warning}");
            }
            status.warnings.insert(subject.into(), warning);
        }
    }

    /// Validates the values and updates the counters. One bad value does not discard the others.
    fn record_poll(
        &self,
        subject: &str,
        validator: &mut ReadingValidator,
        result: PollResult,
        times: &PollTimes,
    ) -> Vec<FeedReading> {
        let mut status = lock(&self.status);
        let mut error = match &result {
            Err(error) => Some(error.clone()),
            // A response from a stale cache is an error even if it has no values.
            Ok(_) => times.fresh_until(times.generated_at).err(),
        };
        let mut readings = Vec::new();
        for value in result.unwrap_or_default() {
            match validator.reading(subject, value, times) {
                Ok((reading, revised)) => {
                    readings.push(reading);
                    status.revised += u64::from(revised);
                }
                Err(refused) => error = Some(refused),
            }
        }
        status.polls += 1;
        status.readings += readings.len() as u64;
        status.skew_ms = times.skew;
        let feed = self.feed.name.as_str();
        let before = status.failing.remove(subject);
        if let Some(error) = error.map(|error| with_metadata_hint(self.feed.kind, error)) {
            if before.is_none_or(|before| before.cause != error.cause) {
                tracing::warn!(feed, subject, %error, "feed poll failed");
            }
            *status.failures.entry(error.cause).or_default() += 1;
            status.last_error = Some((times.now, error.cause.error(format!("{subject}: {}", error.what), &error.fix)));
            status.failing.insert(subject.into(), error);
        } else {
            if before.is_some() {
                tracing::info!(feed, subject, "feed recovered");
            }
            status.last_success = Some(times.now);
        }
        readings
    }
}
