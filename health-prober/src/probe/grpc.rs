//! A gRPC health check: one `grpc.health.v1.Health/Check` on its own connection, as defined in
//! <https://github.com/grpc/grpc/blob/master/doc/health-checking.md>.
//!
//! SERVING is healthy. Any other status, an error (NOT_FOUND for an unknown service) or no answer is a failure. The
//! connection's tasks end with the probe.

#[cfg(test)]
mod tests;

use super::{Cleanup, USER_AGENT};
use http::Uri;
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_detector::probe::ProbeResult;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, TimeoutExpired};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// Maximum response size. A response holds one number.
const ANSWER_MAX: usize = 1_024;

/// The health check request for one target.
#[derive(Debug)]
pub(crate) struct GrpcRequest {
    endpoint: Endpoint,
    service: String,
}

impl GrpcRequest {
    /// Returns `None` if `authority` is invalid.
    pub(super) fn new(authority: &str, tls: bool, service: &str) -> Option<Self> {
        // The channel gets an established connection. An `https` scheme would make it look for its own TLS settings.
        let endpoint = Endpoint::from_shared(format!("http://{authority}")).ok()?.user_agent(USER_AGENT).ok()?;
        let origin: Uri = format!("{}://{authority}", if tls { "https" } else { "http" }).parse().ok()?;
        Some(Self { endpoint: endpoint.origin(origin), service: service.to_owned() })
    }
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs the connection's tasks. They hold references to it too, so only [`AbortOnDrop`] can end them.
#[derive(Debug, Clone, Default)]
struct Tasks(Arc<Mutex<JoinSet<()>>>);
impl Tasks {
    fn take(&self) -> JoinSet<()> {
        self.0.lock().map(|mut tasks| std::mem::take(&mut *tasks)).unwrap_or_default()
    }
}
impl Executor<Task> for Tasks {
    fn execute(&self, task: Task) {
        if let Ok(mut tasks) = self.0.lock() {
            tasks.spawn(task);
        }
    }
}

/// Aborts the tasks when the probe is dropped, for example on timeout.
struct AbortOnDrop(Tasks);
impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.take().abort_all();
    }
}

/// Sends one check over `stream`. `limit` is passed to the server as the deadline; the caller enforces it.
pub(super) async fn check<S>(stream: S, health_check: &GrpcRequest, limit: Duration) -> (ProbeResult, Option<Cleanup>)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let owned = AbortOnDrop(Tasks::default());
    let Ok(channel) = channel(stream, health_check, owned.0.clone()).await else {
        return (ProbeResult::Protocol, None);
    };
    let mut client = HealthClient::new(channel).max_decoding_message_size(ANSWER_MAX);
    let mut request = Request::new(HealthCheckRequest { service: health_check.service.clone() });
    request.set_timeout(limit);
    let ended = match client.check(request).await {
        Ok(answer) if answer.get_ref().status() == ServingStatus::Serving => ProbeResult::Ok,
        Ok(_) => ProbeResult::NotServing,
        Err(status) => failed(&status),
    };
    drop(client);
    (ended, Some(Cleanup::Closing(owned.0.take())))
}

async fn channel<S>(stream: S, health_check: &GrpcRequest, tasks: Tasks) -> Result<Channel, tonic::transport::Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    // Use this one connection and never reconnect.
    let mut stream = Some(TokioIo::new(stream));
    let once = tower::service_fn(move |_: Uri| {
        let stream = stream.take();
        async move { stream.ok_or_else(|| std::io::Error::other("a probe has one connection")) }
    });
    health_check.endpoint.clone().executor(tasks).connect_with_connector(once).await
}

/// A status sent by the server has no source; one the client derived from an error does.
fn failed(status: &Status) -> ProbeResult {
    let sources = || std::iter::successors(status.source(), |error| <dyn Error>::source(*error));
    if sources().any(|error| error.is::<TimeoutExpired>()) {
        return ProbeResult::Timeout;
    }
    if sources().next().is_some() { ProbeResult::Protocol } else { ProbeResult::NotServing }
}
