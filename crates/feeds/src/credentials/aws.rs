//! AWS credentials from `keyFile` or the SDK's default chain, and Signature Version 4.

use super::{SdkThread, causes, describe, not_loaded};
use crate::error::{FeedError, FeedErrorKind};
use crate::http::RateLimitedClient;
use crate::transport::{Transport, read_body};
use aws_config::default_provider::credentials::DefaultCredentialsChain;
use aws_config::environment::EnvironmentVariableRegionProvider;
use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::{ProfileFileCredentialsProvider, ProfileFileRegionProvider};
use aws_config::provider_config::ProviderConfig;
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_runtime::env_config::file::{EnvConfigFileKind, EnvConfigFiles};
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::http::{HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidegate_domain::Wall;
use tokio::sync::Mutex;

/// Temporary credentials are replaced this long before they expire.
const EXPIRY_MARGIN: Duration = Duration::from_secs(300);
/// Credentials that do not expire are loaded again after this long.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);
const BODY_MAX: usize = 1 << 20;

/// The credentials that all subjects of one feed share.
#[derive(Default)]
pub(crate) struct CredentialCache(Mutex<Option<Cached>>);

struct Cached {
    /// Content of `keyFile` when the credentials were loaded.
    key: String,
    credentials: Credentials,
    until: SystemTime,
}

impl CredentialCache {
    /// `region` selects the STS endpoint, unless the environment or the profile names a region.
    pub(crate) async fn get(
        &self,
        http: &RateLimitedClient,
        sdk: &SdkThread,
        region: &str,
    ) -> Result<Credentials, FeedError> {
        let key = http.key().await?;
        let timeout = http.timeout();
        let fix = if key.is_empty() {
            "give the server an IAM role or AWS credentials in its environment, or set `keyFile`"
        } else {
            "check that `keyFile` is an AWS credentials file with one profile or [default], and check any role it names"
        };
        let mut cached = self.0.lock().await;
        let now = SystemTime::now();
        if let Some(cached) = cached.as_ref().filter(|cached| cached.key == key && now < cached.until) {
            return Ok(cached.credentials.clone());
        }
        let text = key.clone();
        let region = region.to_owned();
        let loading =
            sdk.run(timeout, async move || load(&text, region, timeout).await.map_err(|error| reason(&error)));
        let credentials = loading.await.map_err(|why| not_loaded("AWS", &why, fix))?;
        let until = credentials.expiry().map_or(now + RELOAD_INTERVAL, |expiry| expiry - EXPIRY_MARGIN);
        *cached = Some(Cached { key, credentials: credentials.clone(), until });
        Ok(credentials)
    }

    pub(crate) async fn clear(&self) {
        *self.0.lock().await = None;
    }
}

fn reason(error: &CredentialsError) -> String {
    match error {
        CredentialsError::CredentialsNotLoaded(_) => "none were found".to_owned(),
        // These messages name a line, a profile or a setting, and quote no value.
        CredentialsError::InvalidConfiguration(_) => {
            let text = causes(error).last().map(ToString::to_string).unwrap_or_default();
            text.split_whitespace().collect::<Vec<_>>().join(" ")
        }
        _ => describe(error).unwrap_or_else(|| "their source failed".to_owned()),
    }
}

/// Uses only `key` if there is one: a broken key file must not silently select another identity.
async fn load(key: &str, region: String, timeout: Duration) -> Result<Credentials, CredentialsError> {
    let transport = Arc::new(Transport::new(timeout));
    let client = http_client_fn(move |settings, _| {
        let timeout = settings.read_timeout().map(|read| read + settings.connect_timeout().unwrap_or_default());
        SharedHttpConnector::new(SdkConnector { transport: Arc::clone(&transport), timeout })
    });
    let config = ProviderConfig::without_region().with_http_client(client);
    let mut profile_region = ProfileFileRegionProvider::builder().configure(&config);
    let mut profile = ProfileFileCredentialsProvider::builder();
    if !key.is_empty() {
        let (text, name) = as_config_file(key);
        let files = EnvConfigFiles::builder().with_contents(EnvConfigFileKind::Config, text).build();
        profile_region = profile_region.profile_files(files.clone()).profile_name(name);
        profile = profile.profile_files(files).profile_name(name);
    }
    // The SDK's own region chain would query the metadata service.
    let regions = RegionProviderChain::first_try(EnvironmentVariableRegionProvider::new())
        .or_else(profile_region.build())
        .or_else(aws_config::Region::new(region));
    if key.is_empty() {
        DefaultCredentialsChain::builder().configure(config).region(regions).build().await.provide_credentials().await
    } else {
        profile.configure(&config.with_region(regions.region().await)).build().provide_credentials().await
    }
}

/// Rewrites a credentials or config file in the syntax of a config file. Also returns the profile to use: the only one,
/// or else `default`.
fn as_config_file(key: &str) -> (String, &str) {
    let mut lines = vec!["[profile default]".to_owned()];
    let mut profiles = Vec::new();
    for line in key.lines() {
        let trimmed = line.trim();
        let section_name = trimmed.strip_prefix('[').and_then(|rest| rest.split(']').next());
        match section_name.map(str::trim) {
            Some(section) if section.starts_with("sso-session ") || section.starts_with("services ") => {
                lines.push(trimmed.to_owned());
            }
            Some(section) => {
                let name = section.trim_start_matches("profile ").trim();
                profiles.push(name);
                lines.push(format!("[profile {name}]"));
            }
            // Indentation would continue the previous value.
            None if trimmed.starts_with("aws_") => lines.push(trimmed.to_owned()),
            None if trimmed.contains('=') => lines.push(line.to_owned()),
            None => {}
        }
    }
    let profile = if let [only] = profiles[..] { only } else { "default" };
    (lines.join("\n"), profile)
}

/// Sends the SDK's requests with the feed's rules for proxies, CA certificates and redirects.
#[derive(Debug, Clone)]
struct SdkConnector {
    transport: Arc<Transport>,
    timeout: Option<Duration>,
}

impl SdkConnector {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, BoxError> {
        let mut builder = self.transport.request(request.method().parse()?, request.uri().parse()?);
        for (name, value) in request.headers().iter() {
            builder = builder.header(name, crate::secret::header(value)?);
        }
        let mut outgoing = builder.body(request.body().bytes().unwrap_or_default().to_vec()).build()?;
        *outgoing.timeout_mut() = self.timeout;
        let response = self.transport.execute(outgoing).await?;
        let status = response.status().as_u16().try_into()?;
        let headers = response.headers().clone();
        let mut incoming = HttpResponse::new(status, read_body(response, BODY_MAX).await?.into());
        for (name, value) in &headers {
            incoming
                .headers_mut()
                .try_append(name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned())?;
        }
        Ok(incoming)
    }
}

impl HttpConnector for SdkConnector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let this = self.clone();
        HttpConnectorFuture::new(async move { this.send(request).await.map_err(ConnectorError::io) })
    }
}

/// The signed parts of a POST request.
pub(crate) struct SignedPost<'a> {
    pub(crate) url: &'a str,
    pub(crate) region: &'a str,
    pub(crate) service: &'a str,
    pub(crate) headers: &'a [(&'a str, &'a str)],
    pub(crate) body: &'a [u8],
    pub(crate) at: Wall,
}

impl SignedPost<'_> {
    /// The headers that authenticate the request.
    pub(crate) fn signature_headers(&self, credentials: Credentials) -> Result<Vec<(String, String)>, FeedError> {
        let identity = credentials.into();
        let signed = || -> Result<_, BoxError> {
            let parameters = aws_sigv4::sign::v4::SigningParams::builder()
                .identity(&identity)
                .region(self.region)
                .name(self.service)
                .time(UNIX_EPOCH + Duration::from_millis((self.at - Wall(0)).0))
                .settings(SigningSettings::default())
                .build()?;
            let request =
                SignableRequest::new("POST", self.url, self.headers.iter().copied(), SignableBody::Bytes(self.body))?;
            let (instructions, _) = sign(request, &parameters.into())?.into_parts();
            Ok(instructions.headers().map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
        };
        signed()
            .map_err(|_| FeedErrorKind::Key.error("the request cannot be signed", "check the credentials and `url`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The case `post-x-www-form-urlencoded` of AWS's test suite.
    #[test]
    fn signature_matches_aws_example() {
        let post = SignedPost {
            url: "https://example.amazonaws.com/",
            region: "us-east-1",
            service: "service",
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: b"Param1=value1",
            at: crate::clock::from_iso("2015-08-30T12:36:00Z").unwrap(),
        };
        let credentials =
            Credentials::new("AKIDEXAMPLE", "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY", None, None, "test");
        let signature = "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a";
        assert!(post.signature_headers(credentials).unwrap().iter().any(|(_, value)| value.ends_with(signature)));
    }
}
