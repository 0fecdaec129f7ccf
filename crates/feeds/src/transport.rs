//! Connections for one feed: proxies, CA certificates and timeouts. Nothing is read from disk until the first request,
//! so a missing CA file fails that request and not the server.

use crate::error::{FeedError, FeedErrorKind, malformed};
use reqwest::{Client, ClientBuilder, Method, Request, RequestBuilder, Response, Url};
use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};

const CA_HINT: &str = "install the system's root certificates, or name a file of CA certificates in SSL_CERT_FILE";

#[derive(Debug)]
pub(crate) struct Transport {
    timeout: Duration,
    /// Never uses a proxy, which could read the key or respond with its own instance's metadata.
    plain: Client,
    tls: Mutex<Option<Client>>,
    /// For metadata addresses.
    tls_without_proxy: Mutex<Option<Client>>,
    blocking: Arc<Semaphore>,
}

fn client_builder(timeout: Duration) -> ClientBuilder {
    let user_agent = concat!("tidegate/", env!("CARGO_PKG_VERSION"));
    Client::builder().redirect(reqwest::redirect::Policy::none()).timeout(timeout).user_agent(user_agent)
}

/// Whether the host is link-local, or is one of the other addresses of a provider's metadata service.
fn is_metadata(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']', '.']);
    match host.parse() {
        Ok(IpAddr::V4(ip)) => ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => {
            // AWS uses fd00:ec2::254, and Google fd20:ce::254.
            let is_metadata_prefix = matches!(ip.segments(), [0xfd00, 0xec2, ..] | [0xfd20, 0xce, ..]);
            ip.is_unicast_link_local() || is_metadata_prefix
        }
        Err(_) => matches!(host, "metadata" | "metadata.google.internal"),
    }
}

pub(crate) fn request_error(error: &reqwest::Error) -> FeedError {
    if error.is_timeout() {
        let fix = "if it persists, check the network path, or raise `timeout`";
        return FeedErrorKind::Slow.error("no complete response arrived in time", fix);
    }
    if error.is_body() || error.is_decode() {
        return malformed("the response was truncated");
    }
    let host = error.url().map_or("the provider", Url::authority);
    let cause = root_cause(error);
    let fix = if cause.contains("certificate") { CA_HINT } else { "check the URL, DNS, HTTPS_PROXY and the network" };
    FeedErrorKind::Unreachable.error(format!("{host} is unreachable ({cause})"), fix)
}

/// Skips the outermost error, which quotes the URL.
fn root_cause(error: &reqwest::Error) -> String {
    std::iter::successors(error.source(), |error| (*error).source()).last().map(ToString::to_string).unwrap_or_default()
}

pub(crate) async fn read_body(mut response: Response, limit: usize) -> Result<Vec<u8>, FeedError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| request_error(&error))? {
        if body.len() + chunk.len() > limit {
            return Err(malformed(format!("the response is larger than {} MiB", limit >> 20)));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

impl Transport {
    pub(crate) fn new(timeout: Duration) -> Self {
        let plain = client_builder(timeout).no_proxy().tls_certs_only([]).build();
        let plain = plain.expect("a client without proxies or certificates depends on nothing outside the process");
        Self {
            timeout,
            plain,
            tls: Default::default(),
            tls_without_proxy: Default::default(),
            blocking: Arc::new(Semaphore::new(1)),
        }
    }

    pub(crate) fn request(&self, method: Method, url: Url) -> RequestBuilder {
        self.plain.request(method, url)
    }

    pub(crate) async fn execute(&self, request: Request) -> Result<Response, FeedError> {
        if request.url().scheme() == "http" {
            return self.plain.execute(request).await.map_err(|error| request_error(&error));
        }
        let bypass_proxy = is_metadata(request.url());
        let result = self.tls_client(bypass_proxy).await?.execute(request).await.map_err(|error| request_error(&error));
        if result.as_ref().is_err_and(|error| error.fix == CA_HINT) {
            // Read the CA certificates again next time, since they may be in the middle of a rotation.
            *self.tls_slot(bypass_proxy).lock().await = None;
        }
        result
    }

    fn tls_slot(&self, bypass_proxy: bool) -> &Mutex<Option<Client>> {
        if bypass_proxy { &self.tls_without_proxy } else { &self.tls }
    }

    /// Loads the CA certificates unless they are cached.
    pub(crate) async fn tls_client(&self, bypass_proxy: bool) -> Result<Client, FeedError> {
        let mut slot = self.tls_slot(bypass_proxy).lock().await;
        if let Some(client) = &*slot {
            return Ok(client.clone());
        }
        let builder = if bypass_proxy { client_builder(self.timeout).no_proxy() } else { client_builder(self.timeout) };
        let client = self.run_blocking("the CA certificates", || builder.build()).await?.map_err(|error| {
            FeedErrorKind::Unreachable.error(format!("TLS cannot be set up ({})", root_cause(&error)), CA_HINT)
        })?;
        Ok(slot.insert(client).clone())
    }

    /// Runs `work`, which reads `what` from disk, off the async threads. A hung disk occupies at most one thread.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        what: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, FeedError> {
        let run = async {
            let permit = Arc::clone(&self.blocking).acquire_owned().await;
            let task = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                work()
            });
            task.await.ok()
        };
        let error =
            || FeedErrorKind::Slow.error(format!("reading {what} did not finish"), "check the file and its disk");
        tokio::time::timeout(self.timeout, run).await.ok().flatten().ok_or_else(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_addresses_are_recognised() {
        let check = |host: &str| is_metadata(&format!("https://{host}/").parse().unwrap());
        let metadata =
            ["169.254.169.254", "169.254.170.2", "[fd00:ec2::254]", "[fe80::1]", "metadata.google.internal."];
        assert!(metadata.into_iter().all(check));
        assert!(!["prices.azure.com", "10.0.0.1", "[fd00::1]", "metadata.example.com"].into_iter().any(check));
    }

    #[tokio::test]
    async fn hung_read_times_out_and_occupies_one_thread() {
        let (transport, (release, hung)) =
            (Transport::new(Duration::from_millis(50)), std::sync::mpsc::channel::<()>());
        assert_eq!(transport.run_blocking("a key", move || hung.recv()).await.unwrap_err().cause, FeedErrorKind::Slow);
        assert!(transport.run_blocking("a key", || ()).await.is_err());
        drop(release);
        drop(transport.blocking.acquire().await);
    }
}
