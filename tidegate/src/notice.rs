//! `notice`: tells every server that an instance is being evicted. Servers do not forward notices, and any of them may
//! become the leader.

use crate::args::{Global, duration_ms};
use crate::client::Client;
use crate::failure::{Failure, RetryAdvice};
use crate::ui::{lines, print_each, print_if_changed, show};
use clap::{Subcommand, ValueEnum};
use futures::future::{join_all, try_join_all};
use std::time::Duration;
use tidegate_api::{Done, Members, NoticeRequest, VERSION};
use tidegate_feeds::{Feed, FeedKind, Feeds};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Resend interval for an active notice, because a restarted server has lost it.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout per server. An evicted instance may have only 30 s left.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug, Subcommand)]
pub(crate) enum NoticeVerb {
    /// Run on a spot instance: poll its metadata service every second and relay eviction notices to every server until
    /// stopped.
    Watch {
        /// This instance's endpoint name, or its host as configured. Must match the subject of a token with the
        /// `machine` role.
        endpoint: String,
        /// The instance's cloud provider.
        #[arg(long, value_enum)]
        cloud: Cloud,
        /// URL of the metadata service, if not the default link-local address.
        #[arg(long, value_name = "URL")]
        metadata: Option<String>,
    },
    /// Immediately take an endpoint, or all endpoints of a host, out of service.
    Give {
        /// Endpoint name or host.
        endpoint: String,
        /// Duration of the notice, such as `10m`; at most one hour.
        #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms, default_value = "10m")]
        for_ms: u64,
        /// Reason, recorded in the audit log.
        #[arg(long)]
        reason: String,
    },
    /// Withdraw a notice before it expires.
    Withdraw {
        /// Endpoint name or host, as given in the notice.
        endpoint: String,
        /// Reason, recorded in the audit log.
        #[arg(long)]
        reason: String,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Cloud {
    Aws,
    Azure,
    Gcp,
}

/// One specific server, without failover to another.
struct Server<'a>(&'a str, &'a Global);

pub(crate) async fn notice(global: &Global, verb: &NoticeVerb) -> Result<u8, Failure> {
    // Report an unreadable file once instead of once per server.
    Client::new(global)?;
    let servers: Vec<Server> = global.server.iter().map(|url| Server(url, global)).collect();
    let (endpoint, for_ms, reason) = match verb {
        NoticeVerb::Watch { endpoint, cloud, metadata } => {
            return watch_metadata(&servers, endpoint, *cloud, metadata.as_deref()).await;
        }
        // The API reads a duration of zero as a withdrawal.
        NoticeVerb::Give { for_ms: 0, .. } => return Err(Failure::usage("a notice cannot last 0 s", "raise --for")),
        NoticeVerb::Give { endpoint, for_ms, reason } => (endpoint.clone(), *for_ms, reason.clone()),
        NoticeVerb::Withdraw { endpoint, reason } => (endpoint.clone(), 0, reason.clone()),
    };
    let request = NoticeRequest { endpoint, for_ms, reason, dry_run: false };
    let answers = join_all(servers.iter().map(|server| server.send(&request))).await;
    let (mut all, mut code) = (Done { api_version: VERSION.to_owned(), changed: false, messages: Vec::new() }, 0);
    for (Server(url, _), answer) in servers.iter().zip(answers) {
        match answer {
            Ok(done) => {
                all.changed |= done.changed;
                all.messages.extend(done.messages.iter().map(|message| format!("{url}: {message}")));
            }
            Err(failure) => {
                eprintln!("{url} did not accept the notice: {}", lines(failure.to_string().lines()));
                code = failure.code;
            }
        }
    }
    show(global.output, &all, |all| print_each("", &all.messages))?;
    if code == 0 {
        check_all_notified(global).await?;
    }
    Ok(code)
}

/// Fails if some live server was not notified. A notice held only by a follower has no effect, and one left on a
/// follower returns when it becomes leader.
async fn check_all_notified(global: &Global) -> Result<(), Failure> {
    // A `machine` token has no read access.
    let Ok(all) = Client::new(global)?.get::<Members>("/v1/members").await else { return Ok(()) };
    let alive: Vec<&str> = all.servers.iter().filter(|s| s.state == "alive").map(|s| s.api.as_str()).collect();
    if alive.len() <= global.server.len() {
        return Ok(());
    }
    let (notified, total) = (global.server.len(), alive.len());
    let what = format!("only {notified} of {total} servers were notified, and servers do not forward notices");
    Err(Failure::new(what, format!("run it again with --server {}", alive.join(","))))
}

async fn watch_metadata(
    servers: &[Server<'_>],
    endpoint: &str,
    cloud: Cloud,
    metadata: Option<&str>,
) -> Result<u8, Failure> {
    let kind = match cloud {
        Cloud::Aws => FeedKind::AwsNotices,
        Cloud::Azure => FeedKind::AzureNotices,
        Cloud::Gcp => FeedKind::GcpNotices,
    };
    let feed = Feed::notices(kind, endpoint, metadata).map_err(|why| Failure::usage(why.to_string(), ""))?;
    let (feeds, mut batches) = Feeds::start(&[feed]).map_err(|why| Failure::new(why.what, why.fix))?;
    let reason = "reported by its metadata service".to_owned();
    let request = NoticeRequest { endpoint: endpoint.to_owned(), for_ms: 1, reason, dry_run: true };
    // Detect a wrong token or name now, not in the instance's last seconds.
    let checked = join_all(servers.iter().map(|server| server.send(&request))).await;
    if checked.iter().all(|answer| answer.as_ref().is_err_and(|failure| failure.after != RetryAdvice::Retry)) {
        return checked.into_iter().collect::<Result<Vec<_>, _>>().map(|_| 1);
    }
    servers.iter().zip(checked).for_each(|(server, answer)| eprintln!("{}", server.describe(answer)));
    let until = watch::Sender::new(Instant::now());
    let poll = async {
        let mut last = String::new();
        loop {
            match timeout(RESEND_INTERVAL, batches.recv()).await {
                Ok(Some(batch)) => {
                    let lasts = batch.readings.iter().map(|r| (r.fresh_until - r.available_at).0).max().unwrap_or(0);
                    until.send_replace(Instant::now() + Duration::from_millis(lasts));
                }
                Ok(None) => {
                    return Err(Failure::new("polling of the metadata service stopped", "restart this command"));
                }
                Err(_) => {}
            }
            for status in feeds.status().iter().filter(|status| status.polls > 0) {
                let state = status.failing.values().next().map_or("answers".to_owned(), |why| format!("fails: {why}"));
                print_if_changed(&mut last, format!("the metadata service {state}"));
            }
        }
    };
    tokio::select! {
        ended = poll => ended,
        _ = try_join_all(servers.iter().map(|server| server.relay(&request, until.subscribe()))) => Ok(1),
    }
}

impl Server<'_> {
    async fn send(&self, request: &NoticeRequest) -> Result<Done, Failure> {
        let timed_out =
            |_| Failure::new(format!("no answer within {REQUEST_TIMEOUT:?}"), "it is safe to retry").retryable();
        // Build a new client each time, because a watcher outlives its first token and certificate.
        let client = Client::new(&Global { server: vec![self.0.to_owned()], ..self.1.clone() })?;
        timeout(REQUEST_TIMEOUT, client.post("/v1/notices", request)).await.map_err(timed_out)?
    }

    fn describe(&self, answer: Result<Done, Failure>) -> String {
        format!("{}: {}", self.0, answer.map_or_else(|failure| failure.message, |done| done.messages.join("; ")))
    }

    /// Relays notices to this server independently, so that a hung server does not delay the others.
    async fn relay(
        &self,
        request: &NoticeRequest,
        mut until: watch::Receiver<Instant>,
    ) -> Result<(), watch::error::RecvError> {
        let mut last = String::new();
        loop {
            let left = *until.wait_for(|until| *until > Instant::now() + RESEND_INTERVAL).await? - Instant::now();
            let answer =
                self.send(&NoticeRequest { for_ms: left.as_millis() as u64, dry_run: false, ..request.clone() }).await;
            if answer.as_ref().map_or(true, |done| done.changed) {
                print_if_changed(&mut last, self.describe(answer));
            }
            sleep(RESEND_INTERVAL).await;
        }
    }
}
