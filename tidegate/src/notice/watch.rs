//! `notice watch`: polls an instance's metadata service, and relays its notices and its health to every server.

use super::Server;
use crate::failure::{Failure, RetryAdvice};
use crate::ui::print_if_changed;
use futures::future::{join, join_all};
use std::time::Duration;
use tidegate_api::{METADATA_NOTICE_REASON, NoticeRequest, WatcherReport};
use tidegate_feeds::{Feed, FeedKind, Feeds, ReadingBatch};
use tokio::sync::mpsc::Receiver;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Resend interval for an active notice, because a restarted server has lost it.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between reports while nothing changes.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between checks of the poller's status.
const STATUS_INTERVAL: Duration = Duration::from_millis(250);
/// Time allowed for the last poll at shutdown.
const LAST_POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// The poller's findings, shared with the relays.
struct Watcher {
    /// End of the current notice; in the past if there is none.
    until: watch::Sender<Instant>,
    report: watch::Sender<WatcherReport>,
}

pub(super) async fn watch(
    servers: &[Server<'_>],
    endpoint: &str,
    kind: FeedKind,
    metadata: Option<&str>,
) -> Result<u8, Failure> {
    let shutdown = tidegate_process::shutdown_signal().map_err(|e| Failure::new(format!("signals: {e}"), ""))?;
    let feed = [Feed::notices(kind, endpoint, metadata).map_err(|why| Failure::usage(why.to_string(), ""))?];
    let (feeds, batches) = Feeds::start(&feed);
    let report =
        WatcherReport { endpoint: endpoint.to_owned(), kind: kind.as_str().to_owned(), clear: false, error: None };
    let watcher = Watcher { until: watch::Sender::new(Instant::now()), report: watch::Sender::new(report) };
    if kind == FeedKind::AzureNotices {
        eprintln!("waiting for Azure's first response, which can take two minutes");
    }
    let relay = |server| join(watcher.relay_notices(server), watcher.relay_reports(server));
    let run = async {
        watcher.check_access(servers).await?;
        tokio::select! {
            () = watcher.poll(&feeds, batches) => {}
            _ = join_all(servers.iter().map(relay)) => {}
        }
        Err(Failure::new("polling of the metadata service stopped", "restart this command"))
    };
    // Google can announce a preemption and power off at once, so a shutdown may be the first sign of a notice.
    let stop = async {
        shutdown.await;
        watcher.poll_once(&feed).await;
    };
    tokio::select! {
        failed = run => return failed,
        () = stop => {}
    }
    let Some(request) = watcher.notice() else { return Ok(0) };
    let answers = join_all(servers.iter().map(|server| server.send(&request))).await;
    let delivered = answers.iter().all(Result::is_ok);
    servers.iter().zip(answers).for_each(|(server, answer)| eprintln!("{}", server.describe(answer)));
    Ok(u8::from(!delivered))
}

impl Watcher {
    fn request(&self, for_ms: u64, dry_run: bool) -> NoticeRequest {
        let endpoint = self.report.borrow().endpoint.clone();
        let reason = METADATA_NOTICE_REASON.to_owned();
        NoticeRequest { endpoint, for_ms, reason, dry_run }
    }

    /// The active notice, if any.
    fn notice(&self) -> Option<NoticeRequest> {
        let left = *self.until.borrow() - Instant::now();
        (left > RESEND_INTERVAL).then(|| self.request(left.as_millis() as u64, false))
    }

    /// Detects a wrong token or name now, not in the instance's last seconds.
    async fn check_access(&self, servers: &[Server<'_>]) -> Result<(), Failure> {
        let request = self.request(1, true);
        let checked = join_all(servers.iter().map(|server| server.send(&request))).await;
        // Only a refusal by every server ends the command. One that is unreachable now may accept a notice later.
        let all_refused =
            checked.iter().all(|answer| answer.as_ref().is_err_and(|failure| failure.after != RetryAdvice::Retry));
        if all_refused {
            return checked.into_iter().try_for_each(|answer| answer.map(drop));
        }
        servers.iter().zip(checked).for_each(|(server, answer)| eprintln!("{}", server.describe(answer)));
        Ok(())
    }

    /// Adopts a poll's notice, and returns whether it is a withdrawal.
    fn adopt(&self, batch: &ReadingBatch) -> bool {
        let duration_ms = batch.readings.iter().map(|r| (r.fresh_until - r.available_at).0).max().unwrap_or(0);
        self.until.send_replace(Instant::now() + Duration::from_millis(duration_ms));
        duration_ms == 0
    }

    /// Follows the poller until it stops.
    async fn poll(&self, feeds: &Feeds, mut batches: Receiver<ReadingBatch>) {
        let mut last = String::new();
        let mut received = 0;
        let mut has_notice = false;
        loop {
            match timeout(STATUS_INTERVAL, batches.recv()).await {
                Ok(Some(batch)) => {
                    received += batch.readings.len() as u64;
                    let is_withdrawal = self.adopt(&batch);
                    has_notice = !is_withdrawal;
                }
                Ok(None) => return,
                Err(_) => {}
            }
            // The poller updates its status before its readings arrive here. A status with readings that are still on
            // their way is skipped, or the report could be `clear` despite a notice.
            for status in feeds.status().iter().filter(|status| status.polls > 0 && status.readings == received) {
                let error = status.failing.values().next().map(ToString::to_string);
                let state = error.as_ref().map_or("answers".to_owned(), |why| format!("fails: {why}"));
                print_if_changed(&mut last, format!("the metadata service {state}"));
                let report =
                    WatcherReport { clear: error.is_none() && !has_notice, error, ..self.report.borrow().clone() };
                self.report.send_if_modified(|current| {
                    let has_changed = *current != report;
                    *current = report;
                    has_changed
                });
            }
        }
    }

    /// Polls on a new connection, without waiting for the running poller.
    async fn poll_once(&self, feed: &[Feed]) {
        let (feeds, mut batches) = Feeds::start(feed);
        // Completes once a poll has succeeded and found no notice.
        let found_nothing = async {
            while feeds.status().iter().all(|status| status.last_success.is_none() || status.readings > 0) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            Some(batch) = batches.recv() => { self.adopt(&batch); }
            _ = timeout(LAST_POLL_TIMEOUT, found_nothing) => {}
        }
    }

    /// Relays notices to one server independently, so that a hung server does not delay the others.
    async fn relay_notices(&self, server: &Server<'_>) {
        let mut until = self.until.subscribe();
        let mut last = String::new();
        while until.wait_for(|until| *until > Instant::now() + RESEND_INTERVAL).await.is_ok() {
            if let Some(request) = self.notice() {
                let answer = server.send(&request).await;
                if answer.as_ref().map_or(true, |done| done.changed) {
                    print_if_changed(&mut last, server.describe(answer));
                }
            }
            sleep(RESEND_INTERVAL).await;
        }
    }

    /// Reports to one server at every change, and periodically so that silence is detected.
    async fn relay_reports(&self, server: &Server<'_>) {
        let mut reports = self.report.subscribe();
        let mut last = String::new();
        loop {
            let report = reports.borrow_and_update().clone();
            let answer = server.post("/v1/notices/watchers", &report).await;
            if answer.as_ref().map_or(true, |done| done.changed) {
                print_if_changed(&mut last, server.describe(answer));
            }
            let _ = timeout(REPORT_INTERVAL, reports.changed()).await;
        }
    }
}
