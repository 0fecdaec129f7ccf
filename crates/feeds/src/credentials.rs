//! Cloud credentials, loaded by the providers' SDKs during a poll and never at startup.

pub(crate) mod aws;
pub(crate) mod google;

use crate::error::{FeedError, FeedErrorKind};
use crate::transport::request_error;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// Error codes of AWS STS and of OAuth 2.0.
const REJECTIONS: [&str; 12] = [
    "AccessDenied",
    "ExpiredToken",
    "IDPRejectedClaim",
    "InvalidClientTokenId",
    "InvalidIdentityToken",
    "RegionDisabled",
    "SignatureDoesNotMatch",
    "PERMISSION_DENIED",
    "invalid_client",
    "invalid_grant",
    "invalid_scope",
    "unauthorized_client",
];

/// Runs an SDK on a thread and runtime of its own, because the SDKs read files with blocking calls. A hung read thus
/// delays nothing else, and holds at most one thread for each feed.
pub(crate) struct SdkThread(Arc<Semaphore>);

impl Default for SdkThread {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl SdkThread {
    /// Returns the result of `load`, or the reason why there is none.
    async fn run<T: Send + 'static>(
        &self,
        timeout: Duration,
        load: impl AsyncFnOnce() -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let run = async {
            let permit = Arc::clone(&self.0).acquire_owned().await;
            let (sender, result) = oneshot::channel();
            let work = move || {
                let _permit = permit;
                let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
                // The AWS SDK logs whole responses of token services, which hold secrets, so this thread logs nothing.
                let _silence = tracing::dispatcher::set_default(&tracing::Dispatch::none());
                let _ = sender.send(runtime.block_on(async { tokio::time::timeout(timeout, load()).await }));
            };
            std::thread::Builder::new().name("credentials".into()).spawn(work).ok()?;
            result.await.ok()
        };
        match tokio::time::timeout(timeout, run).await {
            Ok(Some(Ok(result))) => result,
            Ok(None) => Err("the SDK could not be run".to_owned()),
            _ => Err(format!("no source responded within {timeout:?}")),
        }
    }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}

/// Describes an SDK's error without its own text, which quotes responses and files that may hold a secret.
fn describe(error: &(dyn Error + 'static)) -> Option<String> {
    causes(error).find_map(describe_cause)
}

/// `None` if the cause is of no known kind.
fn describe_cause(cause: &(dyn Error + 'static)) -> Option<String> {
    let text = cause.to_string();
    if let Some(code) = REJECTIONS.iter().find(|code| text.contains(**code)) {
        return Some(format!("the token service responded with {code}"));
    }
    if let Some(error) = cause.downcast_ref::<FeedError>() {
        return Some(error.what.clone());
    }
    if let Some(error) = cause.downcast_ref::<reqwest::Error>() {
        return Some(request_error(error).what);
    }
    let error = cause.downcast_ref::<std::io::Error>()?;
    Some(format!("a file cannot be read: {}", error.kind()))
}

fn not_loaded(provider: &str, why: &str, fix: &str) -> FeedError {
    FeedErrorKind::Key.error(format!("{provider} credentials cannot be loaded ({why})"), fix)
}
