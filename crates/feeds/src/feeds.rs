//! The pollers: one task for each subject, so that none waits for another's time-out.

use crate::clock;
use crate::http::back_off;
use crate::judge::{Judge, Times};
use crate::kind::Kind;
use crate::settings::{Feed, Subject};
use crate::shapes::{Caller, Found, Provider};
use crate::trouble::{Cause, Trouble, lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_domain::{Millis, Reading, Wall};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// What one poll of one subject gave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The feed's name.
    pub feed: String,
    /// Never empty. What stands is told again at every poll.
    pub readings: Vec<Reading>,
}

/// How a feed fares. Counts are since the start, and a poll is of one subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedStatus {
    /// Its name.
    pub name: String,
    /// Its kind.
    pub kind: Kind,
    /// The last poll without trouble.
    pub last_success: Option<Wall>,
    /// The last trouble, mended or not; it begins with its subject.
    pub last_error: Option<(Wall, Trouble)>,
    /// The subjects whose last poll had trouble.
    pub failing: BTreeMap<String, Trouble>,
    /// Good and bad.
    pub polls: u64,
    /// Polls with trouble.
    pub failures: BTreeMap<Cause, u64>,
    /// Handed on.
    pub readings: u64,
    /// Of those, other figures for a moment that had one.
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
    /// Starts polling at once, on the current tokio runtime. The channel holds 256 batches; while it is full the pollers
    /// wait. Without feeds it is closed.
    ///
    /// # Errors
    /// TLS cannot be set up. A provider that fails is no error here: see [`status`](Self::status).
    pub fn start(feeds: &[Feed]) -> Result<(Self, mpsc::Receiver<Batch>), Trouble> {
        let (out, batches) = mpsc::channel(256);
        let (mut all, mut tasks) = (Vec::new(), JoinSet::new());
        for feed in feeds.iter().cloned().map(Arc::new) {
            let status = Arc::new(Mutex::new(FeedStatus {
                name: feed.name.clone(),
                kind: feed.kind,
                last_success: None,
                last_error: None,
                failing: BTreeMap::new(),
                polls: 0,
                failures: BTreeMap::new(),
                readings: 0,
                revised: 0,
                skew_ms: 0,
            }));
            let mut shared = None;
            // Google's catalog has no filter: it is read once for all regions.
            for subjects in feed.subjects.chunks(if feed.kind == Kind::GcpPrices { usize::MAX } else { 1 }) {
                // Each machine has a metadata service of its own, with its own limits.
                let provider = match shared.take().filter(|_| !feed.kind.is_notices()) {
                    Some(provider) => provider,
                    None => Arc::new(Provider::new(&feed, &subjects[0].url)?),
                };
                shared = Some(provider.clone());
                let poller = Poller { feed: feed.clone(), status: status.clone(), out: out.clone() };
                tasks.spawn(poller.run(Caller::new(provider), subjects.to_vec()));
            }
            all.push(status);
        }
        Ok((Self { status: all, _tasks: tasks }, batches))
    }

    /// Of every feed, in the file's order.
    #[must_use]
    pub fn status(&self) -> Vec<FeedStatus> {
        self.status.iter().map(|status| lock(status).clone()).collect()
    }
}

struct Poller {
    feed: Arc<Feed>,
    status: Arc<Mutex<FeedStatus>>,
    out: mpsc::Sender<Batch>,
}

impl Poller {
    async fn run(self, mut caller: Caller, subjects: Vec<Subject>) {
        let mut judges: Vec<Judge> = subjects.iter().map(|_| Judge::default()).collect();
        let mut failures = 0u32;
        while !self.out.is_closed() {
            let found = caller.ask(&self.feed, &subjects).await;
            let times = caller.times(clock::now(), Millis(self.feed.fresh_for.as_millis() as u64));
            failures = failures.saturating_add(1);
            for ((subject, judge), found) in subjects.iter().zip(&mut judges).zip(found) {
                let readings = self.take(&subject.name, judge, found, &times);
                if !readings.is_empty() {
                    failures = 0;
                    let _ = self.out.send(Batch { feed: self.feed.name.clone(), readings }).await;
                }
            }
            let every = self.feed.every;
            // A notice lasts 30 s: backing off would miss it.
            let wait = if failures == 0 || self.feed.kind.is_notices() {
                every * fastrand::u32(900..=1000) / 1000
            } else {
                back_off(
                    failures,
                    every.min(Duration::from_secs(5)),
                    (every * 4).min(self.feed.fresh_for / 2).max(every),
                )
            };
            tokio::time::sleep(wait).await;
        }
    }

    /// Judges and counts. One bad figure does not take its good neighbour along.
    fn take(&self, subject: &str, judge: &mut Judge, found: Found, times: &Times) -> Vec<Reading> {
        let mut status = lock(&self.status);
        let mut trouble = found.as_ref().err().cloned().or_else(|| times.fresh(times.made).err());
        let mut readings = Vec::new();
        for said in found.unwrap_or_default() {
            match judge.reading(subject, said, times) {
                Ok((reading, revised)) => {
                    readings.push(reading);
                    status.revised += u64::from(revised);
                }
                Err(refused) => trouble = Some(refused),
            }
        }
        status.polls += 1;
        status.readings += readings.len() as u64;
        status.skew_ms = times.skew;
        let (feed, before) = (self.feed.name.as_str(), status.failing.remove(subject));
        if let Some(trouble) = trouble {
            if before.is_none_or(|before| before.cause != trouble.cause) {
                tracing::warn!(feed, subject, %trouble, "a feed fails");
            }
            *status.failures.entry(trouble.cause).or_default() += 1;
            status.last_error =
                Some((times.now, trouble.cause.says(format!("{subject}: {}", trouble.what), &trouble.fix)));
            status.failing.insert(subject.into(), trouble);
        } else {
            if before.is_some() {
                tracing::info!(feed, subject, "a feed is well again");
            }
            status.last_success = Some(times.now);
        }
        readings
    }
}
