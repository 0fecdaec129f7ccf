//! Downloads an issuer's key set, from its URL or through OpenID Connect discovery.
//!
//! A discovered `jwks_uri` must be HTTPS, and `HTTPS_PROXY` and `NO_PROXY` apply. A fetch may take 5 s, including
//! discovery, and follows no redirect. The response may have 1 MiB, of which 60 KiB are usable keys.

use crate::runtime::outbound::{self, ProxySettings};
use anyhow::{Context, Result, anyhow, bail, ensure};
use reqwest::Url;
use reqwest::header::ACCEPT;
use serde::Deserialize;
use std::path::Path;
use std::time::Duration;
use tidegate_domain::RemoteKeys;
use tidegate_domain::access::Oidc;
use tidegate_identity::jwks::KeySet;

/// Time allowed for a whole fetch, including discovery.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The largest response.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;
/// The largest set, after unusable keys and fields are dropped. It must fit into one value of the store.
const KEY_SET_BYTES_MAX: usize = 60 * 1024;
/// Most characters that an error quotes from a response.
const QUOTED_MAX: usize = 200;

/// Where a key set comes from. Services with the same source share one fetch and one stored set.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub(super) issuer: String,
    /// If `None`, the issuer's discovery document names it.
    pub(super) jwks_uri: Option<String>,
    pub(super) ca_file: Option<String>,
}

impl Source {
    pub(super) fn new(issuer: &str, remote: &RemoteKeys) -> Self {
        Self { issuer: issuer.to_owned(), jwks_uri: remote.jwks_uri.clone(), ca_file: remote.ca_file.clone() }
    }

    pub(super) fn of_provider(oidc: &Oidc) -> Self {
        Self::new(&oidc.issuer, &oidc.remote_keys())
    }
}

/// The fields of a discovery document that matter here.
#[derive(Debug, Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    jwks_uri: String,
    token_endpoint: Option<String>,
}

/// The URLs that a discovery document names.
#[derive(Debug)]
struct Endpoints {
    keys: Url,
    /// Where a client exchanges a code for tokens. An issuer that signs nobody in has none.
    token: Option<Url>,
}

/// The result of one fetch.
pub(super) struct Fetched {
    pub(super) keys: KeySet,
    pub(super) token_endpoint: Option<Url>,
}

pub(super) async fn key_set(source: &Source) -> Result<Fetched> {
    match tokio::time::timeout(TIMEOUT, discover_and_download(source)).await {
        Ok(result) => result,
        Err(_) => bail!("no complete response within {} s", TIMEOUT.as_secs()),
    }
}

async fn discover_and_download(source: &Source) -> Result<Fetched> {
    let endpoints = match &source.jwks_uri {
        Some(uri) => Endpoints { keys: https_url(uri)?, token: None },
        None => {
            let url = discovery_url(&source.issuer)?;
            let document = download(&url, source).await?;
            endpoints_in(&document, &source.issuer).with_context(|| outbound::shown(&url).to_owned())?
        }
    };
    let text = download(&endpoints.keys, source).await?;
    let keys = parse(&text).with_context(|| outbound::shown(&endpoints.keys).to_owned())?;
    Ok(Fetched { keys, token_endpoint: endpoints.token })
}

fn parse(text: &str) -> Result<KeySet> {
    let keys = KeySet::parse(text).map_err(|error| anyhow!("invalid key set: {:.QUOTED_MAX$}", error.to_string()))?;
    let bytes = keys.to_json().len();
    ensure!(bytes <= KEY_SET_BYTES_MAX, "the usable keys take {bytes} bytes, but the limit is {KEY_SET_BYTES_MAX}");
    Ok(keys)
}

fn discovery_url(issuer: &str) -> Result<Url> {
    https_url(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))
}

fn endpoints_in(document: &str, issuer: &str) -> Result<Endpoints> {
    let document: DiscoveryDocument =
        serde_json::from_str(document).ok().context("not a discovery document with `issuer` and `jwks_uri`")?;
    ensure!(
        document.issuer == issuer,
        "the document is for the issuer `{:.QUOTED_MAX$}`; `issuer` must be exactly that",
        document.issuer.escape_debug().to_string()
    );
    let keys = https_url(&document.jwks_uri).context("its `jwks_uri` cannot be used")?;
    let token = document.token_endpoint.and_then(|url| https_url(&url).ok());
    Ok(Endpoints { keys, token })
}

fn https_url(text: &str) -> Result<Url> {
    let url = Url::parse(text).context("not a URL")?;
    ensure!(url.username().is_empty() && url.password().is_none(), "the URL has a user name or password");
    ensure!(url.scheme() == "https", "{:.QUOTED_MAX$} is not HTTPS", outbound::shown(&url));
    Ok(url)
}

/// Reads the CA file again each time, so that a changed one needs no restart.
async fn download(url: &Url, source: &Source) -> Result<String> {
    let address = url.to_string();
    let ca_file = source.ca_file.clone();
    let build_client = move || -> Result<reqwest::Client> {
        let cas = ca_file.map(|file| outbound::certificates("caFile", Path::new(&file))).transpose()?;
        let builder = outbound::client(&address, cas, &ProxySettings::from_env())?;
        builder.build().map_err(outbound::transport_error)
    };
    let client = tokio::task::spawn_blocking(build_client).await??;
    get(&client, url).await.with_context(|| outbound::shown(url).to_owned())
}

/// Errors never quote the body, because the URL may lead to something that the reader of an alarm should not see.
async fn get(client: &reqwest::Client, url: &Url) -> Result<String> {
    let request = client.get(url.clone()).header(ACCEPT, "application/json, application/jwk-set+json");
    let mut response = request.send().await.map_err(outbound::transport_error)?;
    let status = response.status();
    ensure!(
        !status.is_redirection(),
        "HTTP {status}; redirects are not followed, so set `issuer`, or a service's `jwt.jwksUri`, to the final URL"
    );
    ensure!(status.is_success(), "HTTP {status}");
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(outbound::transport_error)? {
        ensure!(body.len() + chunk.len() <= RESPONSE_BYTES_MAX, "the response is larger than 1 MiB");
        body.extend_from_slice(&chunk);
    }
    tidegate_process::text::decode(&body).context("the response cannot be read")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn discovery_url_keeps_the_issuers_path() {
        for issuer in ["https://id.test/realms/shop", "https://id.test/realms/shop/"] {
            let url = discovery_url(issuer).unwrap();
            assert_eq!(url.as_str(), "https://id.test/realms/shop/.well-known/openid-configuration");
        }
        assert!(discovery_url("http://id.test").is_err());
    }

    #[test]
    fn discovery_document_needs_the_exact_issuer_and_an_https_url() {
        let read = |issuer: &str, jwks_uri: &str| {
            let document = json!({ "issuer": issuer, "jwks_uri": jwks_uri }).to_string();
            endpoints_in(&document, "https://id.test")
        };
        assert_eq!(read("https://id.test", "https://keys.test/a?b").unwrap().keys.as_str(), "https://keys.test/a?b");
        let cases = [
            ("https://id.test/", "https://keys.test", "must be exactly"),
            ("https://other.test", "https://keys.test", "must be exactly"),
            ("https://id.test", "http://keys.test", "is not HTTPS"),
            ("https://id.test", "/keys", "not a URL"),
            ("https://id.test", "https://me:secret@keys.test", "user name"),
        ];
        for (issuer, jwks_uri, expected) in cases {
            let message = format!("{:#}", read(issuer, jwks_uri).unwrap_err());
            assert!(message.contains(expected) && !message.contains("secret"), "{issuer} {jwks_uri}: {message}");
        }
        assert!(endpoints_in("<html>", "https://id.test").is_err());
    }
}
