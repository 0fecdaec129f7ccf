//! HTTP clients for the services that flags name: Alertmanagers, the bundle server and the decision-log service.

use anyhow::{Context, Result, anyhow, ensure};
use reqwest::header::HeaderValue;
use reqwest::{Certificate, ClientBuilder, NoProxy, Proxy, RequestBuilder, Response, StatusCode, Url};
use std::path::{Path, PathBuf};
use tidegate_identity::{error_chain, is_local_address};
use tidegate_process::{secret, text};

/// Maximum characters quoted from an error response.
const QUOTED_MAX: usize = 200;
/// Web application firewalls refuse requests that have none.
const USER_AGENT: &str = concat!("tidegate/", env!("CARGO_PKG_VERSION"));

/// Refuses credentials in the URL, and plaintext to another host. `credentials` says where they belong.
pub(crate) fn check_url(flag: &str, url: &Url, credentials: &str, insecure_plaintext: bool) -> Result<()> {
    let host = url.host_str().unwrap_or("");
    let anonymous = url.username().is_empty() && url.password().is_none();
    ensure!(anonymous, "{flag} {host}: put the {credentials}");
    ensure!(matches!(url.scheme(), "http" | "https"), "{flag} {}: use https://, or http:// for this host", shown(url));
    ensure!(
        url.scheme() == "https" || is_local_address(url.as_str()) || insecure_plaintext,
        "{flag} {}: plaintext to another host; use https://, or --insecure-plaintext on a trusted network",
        shown(url)
    );
    Ok(())
}

/// The URL without its query, which may hold a signature.
pub(crate) fn shown(url: &Url) -> &str {
    url.as_str().split('?').next().unwrap_or_default()
}

/// Reads the CA certificates in the file that `flag` names.
pub(crate) fn certificates(flag: &str, file: &Path) -> Result<Vec<Certificate>> {
    let shown = format!("{flag} {}", file.display());
    let text = text::read_lossy(file).with_context(|| shown.clone())?;
    let found = Certificate::from_pem_bundle(text.as_bytes()).with_context(|| shown.clone())?;
    ensure!(!found.is_empty(), "{shown} holds no certificate");
    Ok(found)
}

/// Reads the token in the file that `flag` names, as the value of an `Authorization` header.
pub(crate) fn bearer(flag: &str, file: &Path) -> Result<HeaderValue> {
    let text = secret::read(file).with_context(|| flag.to_owned())?;
    let token = text.trim();
    let is_one_token = !token.is_empty() && token.bytes().all(|b| b.is_ascii_graphic());
    ensure!(is_one_token, "{flag} {} must contain one token, on one line", file.display());
    let mut value = HeaderValue::from_str(&format!("Bearer {token}"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// The values of `HTTPS_PROXY` and `NO_PROXY`.
#[derive(Clone, Default)]
pub(crate) struct ProxySettings {
    pub(crate) https: Option<String>,
    pub(crate) exceptions: Option<String>,
}

impl ProxySettings {
    pub(crate) fn from_env() -> Self {
        let first = |names: [&str; 2]| names.iter().filter_map(|n| std::env::var(n).ok()).find(|v| !v.is_empty());
        Self { https: first(["HTTPS_PROXY", "https_proxy"]), exceptions: first(["NO_PROXY", "no_proxy"]) }
    }
}

/// Starts a client for `url` that trusts `cas`, or else the system's roots, and follows no redirects. The proxy is not
/// used for this host, or for plaintext, which would show it the credentials.
pub(crate) fn client(url: &str, cas: Option<Vec<Certificate>>, proxy: &ProxySettings) -> Result<ClientBuilder> {
    // A redirect may lead to a login page, whose status 200 would count as a successful delivery.
    let mut builder = reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
    builder = builder.user_agent(USER_AGENT);
    let is_plaintext = url.starts_with("http://");
    if let Some(cas) = cas {
        builder = builder.tls_certs_only(cas);
    } else if is_plaintext {
        // Plaintext needs no root certificates, and some hosts have none.
        builder = builder.tls_certs_only(Vec::new());
    }
    if is_plaintext || is_local_address(url) {
        return Ok(builder);
    }
    let Some(address) = &proxy.https else { return Ok(builder) };
    // The cause would quote the address, which may hold a password.
    let through = Proxy::https(address).ok().context("HTTPS_PROXY is not a URL such as http://HOST:3128")?;
    Ok(builder.proxy(through.no_proxy(proxy.exceptions.as_deref().and_then(NoProxy::from_string))))
}

/// Sends a request. Any status but 2xx and 304 is an error, which quotes the start of the response.
pub(crate) async fn send(request: RequestBuilder) -> Result<Response> {
    let mut response = request.send().await.map_err(transport_error)?;
    let status = response.status();
    if status.is_success() || status == StatusCode::NOT_MODIFIED {
        return Ok(response);
    }
    let start = response.chunk().await.ok().flatten().unwrap_or_default();
    Err(StatusError::new(status, &String::from_utf8_lossy(&start)).into())
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct StatusError {
    pub(crate) status: StatusCode,
    message: String,
}

impl StatusError {
    /// Quotes the start of `body`, but not where a server may have echoed the token.
    fn new(status: StatusCode, body: &str) -> Self {
        let is_about_token = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        let end = if is_about_token { 0 } else { body.to_ascii_lowercase().find("bearer").unwrap_or(body.len()) };
        let quoted = body[..end].trim();
        let message = format!("HTTP {status} {quoted:.QUOTED_MAX$}");
        Self { status, message: message.trim_end().to_owned() }
    }
}

pub(crate) fn transport_error(error: reqwest::Error) -> anyhow::Error {
    anyhow!(error_chain(&error.without_url()))
}

/// A service that the flags `PREFIX-url`, `PREFIX-token` and `PREFIX-ca` describe.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub(crate) prefix: &'static str,
    pub(crate) url: Url,
    pub(crate) token: Option<PathBuf>,
    pub(crate) ca: Option<PathBuf>,
}

impl Service {
    /// Validates the URL. The files are not read, so that a missing one cannot stop the server.
    pub(crate) fn check(&self, insecure_plaintext: bool) -> Result<()> {
        let credentials = format!("token in {}-token FILE", self.prefix);
        check_url(&format!("{}-url", self.prefix), &self.url, &credentials, insecure_plaintext)
    }

    /// Starts a client from the current contents of the files.
    pub(crate) async fn client(&self) -> Result<ClientBuilder> {
        let Self { prefix, url, token, ca } = self.clone();
        let read = move || {
            let cas = ca.map(|file| certificates(&format!("{prefix}-ca"), &file)).transpose()?;
            let token = token.map(|file| bearer(&format!("{prefix}-token"), &file)).transpose()?;
            let headers = token.map(|token| (reqwest::header::AUTHORIZATION, token)).into_iter().collect();
            Ok(client(url.as_str(), cas, &ProxySettings::from_env())?.default_headers(headers))
        };
        tokio::task::spawn_blocking(read).await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    /// Requests `SCHEME://HOST:PORT`. Returns which listener got the connection, and its first bytes.
    async fn first_hop(scheme: &str, host: &str, exceptions: Option<&str>) -> Result<(&'static str, String)> {
        let proxy = TcpListener::bind("127.0.0.1:0").await?;
        let origin = TcpListener::bind("127.0.0.1:0").await?;
        let https = Some(format!("http://me:secret@{}", proxy.local_addr()?));
        let settings = ProxySettings { https, exceptions: exceptions.map(str::to_owned) };
        let url = format!("{scheme}://{host}:{}", origin.local_addr()?.port());
        let http = client(&url, Some(Vec::new()), &settings)?.resolve(host, origin.local_addr()?).build()?;
        let request = tokio::spawn(http.post(url).send());
        let (hop, (mut stream, _)) = tokio::select! {
            accepted = proxy.accept() => ("proxy", accepted?),
            accepted = origin.accept() => ("origin", accepted?),
        };
        let mut start = [0; 512];
        let length = stream.read(&mut start).await?;
        request.abort();
        Ok((hop, String::from_utf8_lossy(&start[..length]).into_owned()))
    }

    #[tokio::test]
    async fn proxy_is_used_for_tls_to_other_hosts_unless_excepted() -> Result<()> {
        let (hop, start) = first_hop("https", "alerts.example.test", Some("other.test")).await?;
        assert!(hop == "proxy" && start.starts_with("CONNECT alerts.example.test:"), "{hop}: {start}");
        assert!(start.contains("Basic bWU6c2VjcmV0"), "{start}");
        assert_eq!(first_hop("https", "alerts.example.test", Some("other.test, .example.test")).await?.0, "origin");
        assert_eq!(first_hop("http", "alerts.example.test", None).await?.0, "origin");
        assert_eq!(first_hop("https", "localhost", None).await?.0, "origin");
        Ok(())
    }

    #[test]
    fn echoed_token_is_not_quoted() {
        let message = |status, body| StatusError::new(status, body).to_string();
        assert_eq!(message(StatusCode::UNAUTHORIZED, "bad token s3cret"), "HTTP 401 Unauthorized");
        assert_eq!(message(StatusCode::BAD_REQUEST, "got Bearer s3cret"), "HTTP 400 Bad Request got");
    }

    #[test]
    fn malformed_proxy_is_reported_without_its_password() {
        let settings = ProxySettings { https: Some("http://me:secret@[".to_owned()), exceptions: None };
        let why = format!("{:#}", client("https://alerts.example.test", None, &settings).unwrap_err());
        assert!(why.contains("HTTPS_PROXY") && !why.contains("secret"), "{why}");
    }
}
