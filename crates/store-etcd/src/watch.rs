//! Watches that stream from one member and resume on another, without gaps or duplicates.

use crate::connection::{Inner, RESPONSE_MAX};
use crate::convert::{row, signed, unsigned};
use crate::error::EtcdCallError;
use crate::members::RetryMode;
use etcd_client::{Client, Event, EventType, GetOptions, WatchOptions, WatchResponse};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidegate_store::record::Batch;
use tidegate_store::{StoreError, WatchEndedError, WatchSender};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

/// Interval between progress requests.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// A member silent for this long is abandoned.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before trying the next member.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The revision at which to start an etcd watch that must deliver every change from `from` on. A watch that starts
/// exactly at the compaction revision may silently omit deletes. Starting one revision earlier makes etcd report the
/// compaction instead, and [`forward`] skips the extra revision.
fn start_revision(from: u64) -> i64 {
    signed(from.saturating_sub(1).max(1))
}

/// Fails unless the history still holds every change from revision `from` on.
pub(crate) async fn check_history(inner: &Inner, from: u64) -> Result<(), StoreError> {
    let options = GetOptions::new().with_count_only().with_revision(start_revision(from));
    match inner.read(inner.keys.fence(), options).await {
        Ok(_) | Err(EtcdCallError::Future) => Ok(()),
        Err(EtcdCallError::Compacted) => Err(StoreError::Compacted { oldest: oldest(inner).await? }),
        Err(error) => Err(error.into_store_error()),
    }
}

/// Finds the oldest watchable revision, which etcd reveals only to a watch that starts too early.
async fn oldest(inner: &Inner) -> Result<u64, StoreError> {
    let key = inner.keys.fence();
    let call = |client: Client| {
        let key = key.clone();
        async move {
            let mut stream = client.watch_client().watch(key, Some(WatchOptions::new().with_start_revision(1))).await?;
            while let Some(response) = stream.message().await? {
                if response.compact_revision() > 0 {
                    return Ok(unsigned(response.compact_revision()) + 1);
                }
            }
            Err(etcd_client::Error::WatchError("the watch ended without a response".to_owned()))
        }
    };
    inner.members.call(RetryMode::Read, call).await.map_err(EtcdCallError::into_store_error)
}

/// How a stream ended.
enum StreamEnd {
    /// The reader has gone, or was too slow.
    Reader,
    /// The history was compacted. Holds the oldest revision that can still be watched.
    Compacted(u64),
    /// The member stopped responding.
    Unavailable(String),
}

/// Fills `feed` until its reader goes or changes can no longer be delivered without a gap.
pub(crate) async fn follow(inner: Arc<Inner>, prefix: String, from: u64, feed: WatchSender) {
    inner.watches.fetch_add(1, Ordering::Relaxed);
    let mut next = from;
    loop {
        let member = inner.members.current();
        let end = tokio::select! {
            () = feed.closed() => StreamEnd::Reader,
            end = stream(&inner, member, &prefix, &mut next, &feed) => end,
        };
        match end {
            StreamEnd::Reader => break,
            StreamEnd::Compacted(oldest) => {
                feed.end(WatchEndedError::Compacted { oldest });
                break;
            }
            StreamEnd::Unavailable(why) => {
                tracing::debug!(prefix, next, why, "resuming the watch on another member");
                inner.members.switch_from(member);
                sleep(RETRY_DELAY).await;
            }
        }
    }
    inner.watches.fetch_sub(1, Ordering::Relaxed);
}

/// Streams changes from one member into `feed`. `next` is the first revision that has not been delivered yet.
async fn stream(inner: &Inner, member: usize, prefix: &str, next: &mut u64, feed: &WatchSender) -> StreamEnd {
    let client = match inner.members.client(member).await {
        Ok(client) => client,
        Err(error) => return StreamEnd::Unavailable(error.into_store_error().to_string()),
    };
    let options = WatchOptions::new().with_prefix().with_start_revision(start_revision(*next));
    let mut watches = client.watch_client().max_decoding_message_size(RESPONSE_MAX);
    let stream = match timeout(SILENCE_TIMEOUT, watches.watch(inner.keys.key(prefix), Some(options))).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(e)) => return StreamEnd::Unavailable(e.to_string()),
        Err(_) => return StreamEnd::Unavailable("no answer".to_owned()),
    };
    let (mut requests, mut answers) = stream.split();
    let mut ticks = interval(PROGRESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_response = Instant::now();
    loop {
        tokio::select! {
            response = answers.message() => match response {
                Ok(Some(response)) => {
                    last_response = Instant::now();
                    if let Some(end) = forward(inner, &response, next, feed) {
                        return end;
                    }
                }
                Ok(None) => return StreamEnd::Unavailable("it ended".to_owned()),
                Err(e) => return StreamEnd::Unavailable(e.to_string()),
            },
            _ = ticks.tick() => {
                if last_response.elapsed() > SILENCE_TIMEOUT {
                    return StreamEnd::Unavailable(format!("silent for {SILENCE_TIMEOUT:?}"));
                }
                if let Err(e) = requests.request_progress().await {
                    return StreamEnd::Unavailable(e.to_string());
                }
            }
        }
    }
}

/// Forwards a response's new events, one batch per revision. etcd never splits a revision across responses.
fn forward(inner: &Inner, response: &WatchResponse, next: &mut u64, feed: &WatchSender) -> Option<StreamEnd> {
    if response.compact_revision() > 0 {
        return Some(StreamEnd::Compacted(unsigned(response.compact_revision()) + 1));
    }
    if response.canceled() {
        return Some(StreamEnd::Unavailable(response.cancel_reason().to_owned()));
    }
    let revision = |event: &Event| event.kv().map_or(0, |kv| unsigned(kv.mod_revision()));
    for events in response.events().chunk_by(|a, b| revision(a) == revision(b)) {
        let at = events.first().map_or(0, revision);
        if at < *next {
            continue;
        }
        let change = |event: &Event| {
            let kv = event.kv()?;
            let key = inner.keys.strip_prefix(kv.key()).ok()?;
            Some((key, (event.event_type() == EventType::Put).then(|| row(kv))))
        };
        let changes = events.iter().filter_map(change).collect();
        if !feed.send(Batch { revision: at, changes }) {
            return Some(StreamEnd::Reader);
        }
        *next = at + 1;
    }
    None
}
