//! Google credentials: an API key or a credentials file in `keyFile`, or else application default credentials.

use super::{SdkThread, describe, not_loaded};
use crate::error::FeedError;
use crate::http::RateLimitedClient;
use crate::secret;
use crate::transport::Transport;
use google_cloud_auth::credentials::{
    Builder, CacheableResource, Credentials, external_account, external_account_authorized_user, impersonated,
    service_account, user_account,
};
use reqwest::header::{HeaderMap, HeaderName};
use serde_json::Value;
use std::time::Duration;

/// The headers that authenticate one poll. Nothing is cached, because polls are about as far apart as a token lasts.
pub(crate) async fn headers(http: &RateLimitedClient, sdk: &SdkThread) -> Result<HeaderMap, FeedError> {
    let key = http.key().await?;
    let timeout = http.timeout();
    let fix = if key.is_empty() {
        "attach a service account, or check GOOGLE_APPLICATION_CREDENTIALS, or set `keyFile`"
    } else if key.starts_with('{') {
        "put an API key or a valid credentials file from Google in `keyFile`"
    } else {
        // Anything but a JSON file is an API key, which needs no SDK.
        return Ok(HeaderMap::from_iter([(HeaderName::from_static("x-goog-api-key"), secret::header(&key)?)]));
    };
    let loading = sdk.run(timeout, async move || load(&key, timeout).await);
    loading.await.map_err(|why| not_loaded("Google", &why, fix))
}

async fn load(key: &str, timeout: Duration) -> Result<HeaderMap, String> {
    // The SDK panics if there are no CA certificates. Building a client first turns that case into an error.
    Transport::new(timeout).tls_client(false).await.map_err(|error| error.to_string())?;
    match build(key)?.headers(hyper::http::Extensions::new()).await {
        Ok(CacheableResource::New { data, .. }) => Ok(data),
        other => Err(other.err().and_then(|e| describe(&e)).unwrap_or_else(|| "no access token was issued".to_owned())),
    }
}

fn build(key: &str) -> Result<Credentials, String> {
    let built = if key.is_empty() {
        Builder::default().build()
    } else {
        let json: Value = serde_json::from_str(key).map_err(|e| format!("line {} is not valid JSON", e.line()))?;
        match json["type"].as_str().unwrap_or_default() {
            "service_account" => service_account::Builder::new(json).build(),
            "authorized_user" => user_account::Builder::new(json).build(),
            "external_account" => external_account::Builder::new(json).build(),
            "external_account_authorized_user" => external_account_authorized_user::Builder::new(json).build(),
            "impersonated_service_account" => impersonated::Builder::new(json).build(),
            _ => return Err("the file's `type` is missing or not supported".to_owned()),
        }
    };
    built.map_err(|error| {
        let why = if error.is_loading() { "is missing or unreadable" } else { "is incomplete or not valid" };
        format!("the credentials file {why}")
    })
}
