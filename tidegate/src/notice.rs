//! `notice`: tells every server that an instance is being evicted. Servers do not forward notices, and any of them may
//! become the leader.

mod watch;

use crate::args::Global;
use crate::args::notice::{Cloud, NoticeVerb};
use crate::client::Client;
use crate::failure::Failure;
use crate::ui::{lines, print_each, show};
use futures::future::join_all;
use std::time::Duration;
use tidegate_api::{Done, Members, NoticeRequest, VERSION};
use tidegate_feeds::FeedKind;
use tokio::time::timeout;

/// Timeout per server. An evicted instance may have only 30 s left.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// One specific server, without failover to another.
struct Server<'a> {
    url: &'a str,
    global: &'a Global,
}

pub(crate) async fn notice(global: &Global, verb: &NoticeVerb) -> Result<u8, Failure> {
    // Report an unreadable file once instead of once per server.
    Client::new(global)?;
    let servers: Vec<Server> = global.server.iter().map(|url| Server { url, global }).collect();
    let (endpoint, for_ms, reason) = match verb {
        NoticeVerb::Watch { endpoint, cloud, metadata } => {
            let kind = match cloud {
                Cloud::Aws => FeedKind::AwsNotices,
                Cloud::Azure => FeedKind::AzureNotices,
                Cloud::Gcp => FeedKind::GcpNotices,
            };
            return watch::watch(&servers, endpoint, kind, metadata.as_deref()).await;
        }
        // The API reads a duration of zero as a withdrawal.
        NoticeVerb::Give { for_ms: 0, .. } => return Err(Failure::usage("a notice cannot last 0 s", "raise --for")),
        NoticeVerb::Give { endpoint, for_ms, reason } => (endpoint.clone(), *for_ms, reason.clone()),
        NoticeVerb::Withdraw { endpoint, reason } => (endpoint.clone(), 0, reason.clone()),
    };
    let request = NoticeRequest { endpoint, for_ms, reason, dry_run: false };
    let answers = join_all(servers.iter().map(|server| server.send(&request))).await;
    let mut all = Done { api_version: VERSION.to_owned(), changed: false, messages: Vec::new() };
    let mut code = 0;
    for (Server { url, .. }, answer) in servers.iter().zip(answers) {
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
    let notified = global.server.len();
    let total = alive.len();
    let what = format!("only {notified} of {total} servers were notified, and servers do not forward notices");
    Err(Failure::new(what, format!("run it again with --server {}", alive.join(","))))
}

impl Server<'_> {
    async fn send(&self, request: &NoticeRequest) -> Result<Done, Failure> {
        self.post("/v1/notices", request).await
    }

    async fn post(&self, path: &str, body: &impl serde::Serialize) -> Result<Done, Failure> {
        let timed_out =
            |_| Failure::new(format!("no answer within {REQUEST_TIMEOUT:?}"), "it is safe to retry").retryable();
        // Build a new client each time, because a watcher outlives its first token and certificate.
        let client = Client::new(&Global { server: vec![self.url.to_owned()], ..self.global.clone() })?;
        timeout(REQUEST_TIMEOUT, client.post(path, body)).await.map_err(timed_out)?
    }

    fn describe(&self, answer: Result<Done, Failure>) -> String {
        format!("{}: {}", self.url, answer.map_or_else(|failure| failure.message, |done| done.messages.join("; ")))
    }
}
