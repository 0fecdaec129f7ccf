//! Gets an ID token by the device flow (RFC 8628): the user confirms a code in a browser, on any machine.

use crate::failure::{Failure, TIMED_OUT};
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    ClientId, DeviceAuthorizationUrl, DeviceCodeErrorResponse, DeviceCodeErrorResponseType, ErrorResponse,
    ExtraTokenFields, HttpRequest, HttpResponse, PkceCodeChallenge, RequestTokenError, Scope,
    StandardDeviceAuthorizationResponse, StandardRevocableToken, StandardTokenResponse, TokenUrl,
};
use reqwest::redirect::Policy;
use reqwest::{Certificate, StatusCode};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;
use tidegate_api::sign_in::OidcClient;
use tidegate_identity::{error_chain, is_local_address};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const WHILE_DOWN: &str = "while the provider is down, use an access token with --token-file; if it has a private CA, \
                          pass --issuer-ca";
const CHECK_CLIENT: &str =
    "check at the provider that the client is public, and may use the device flow and its scopes";

/// The field that OpenID Connect adds to a token response.
#[derive(Debug, Serialize, Deserialize)]
struct IdTokenField {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdTokenField {}

type OAuthClient = oauth2::Client<
    BasicErrorResponse,
    StandardTokenResponse<IdTokenField, BasicTokenType>,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
>;

/// The fields of a discovery document that matter here.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    token_endpoint: TokenUrl,
    device_authorization_endpoint: Option<DeviceAuthorizationUrl>,
}

/// Prints a code, and waits until the user has confirmed it or it has expired. The token is not verified here.
pub(super) async fn id_token(provider: &OidcClient, ca_file: Option<&Path>) -> Result<String, Failure> {
    let http = http_client(&provider.issuer, ca_file)?;
    let discovery = discover(&http, &provider.issuer).await?;
    run_flow(&http, provider, discovery).await
}

async fn run_flow(http: &reqwest::Client, provider: &OidcClient, discovery: Discovery) -> Result<String, Failure> {
    let Some(device_url) = discovery.device_authorization_endpoint else {
        return Err(Failure::new(format!("{} does not offer the device flow", provider.issuer), CHECK_CLIENT));
    };
    let client = OAuthClient::new(ClientId::new(provider.client_id.clone()))
        .set_device_authorization_url(device_url)
        .set_token_uri(discovery.token_endpoint);
    let transport = |request: HttpRequest| send(http.clone(), request);

    let scopes = provider.scopes.iter().cloned().map(Scope::new);
    // RFC 8628 has no PKCE, but Keycloak demands it here too if the client requires it for the console. OAuth requires
    // other providers to ignore parameters that they do not know.
    let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
    let request = client
        .exchange_device_code()
        .add_scopes(scopes)
        .add_extra_param("code_challenge", challenge.as_str())
        .add_extra_param("code_challenge_method", "S256");
    let code: StandardDeviceAuthorizationResponse =
        request.request_async(&transport).await.map_err(|error| request_failure(&error))?;
    print_instructions(provider, &code);

    let poll_transport = |request: HttpRequest| poll(http.clone(), request);
    let polling = client
        .exchange_device_access_token(&code)
        .add_extra_param("code_verifier", verifier.secret().as_str())
        .request_async(&poll_transport, tokio::time::sleep, None);
    let tokens = polling.await.map_err(|error| polling_failure(&error))?;
    let no_token = || Failure::new("the identity provider returned no ID token", CHECK_CLIENT);
    tokens.extra_fields().id_token.clone().ok_or_else(no_token)
}

/// The server chose the provider and the client, so the user is shown both before confirming.
fn print_instructions(provider: &OidcClient, code: &StandardDeviceAuthorizationResponse) {
    let link = match code.verification_uri_complete() {
        Some(with_code) => with_code.secret().as_str(),
        None => code.verification_uri().as_str(),
    };
    eprintln!("Signing in to the client `{}` of {}.", provider.client_id, provider.issuer);
    eprintln!("Open {link} and confirm the code {}", code.user_code().secret());
}

/// Tidegate's own CA and client certificate do not apply to the provider. `HTTPS_PROXY` does.
fn http_client(issuer: &str, ca_file: Option<&Path>) -> Result<reqwest::Client, Failure> {
    let mut http = reqwest::Client::builder().https_only(true).redirect(Policy::none()).timeout(REQUEST_TIMEOUT);
    // Web application firewalls refuse requests that have none.
    http = http.user_agent(concat!("tidegate/", env!("CARGO_PKG_VERSION")));
    if is_local_address(issuer) {
        http = http.no_proxy();
    }
    if let Some(file) = ca_file {
        http = http.tls_certs_only(certificates(file)?);
    }
    http.build().map_err(|error| Failure::new(format!("cannot create the HTTP client: {}", error_chain(&error)), ""))
}

fn certificates(file: &Path) -> Result<Vec<Certificate>, Failure> {
    let unusable = |why: &str| Failure::usage(format!("--issuer-ca {}: {why}", file.display()), "pass a PEM file");
    let text = tidegate_process::text::read_lossy(file).map_err(|error| unusable(&error.to_string()))?;
    let found = Certificate::from_pem_bundle(text.as_bytes()).unwrap_or_default();
    if found.is_empty() {
        return Err(unusable("it holds no certificate"));
    }
    Ok(found)
}

async fn discover(http: &reqwest::Client, issuer: &str) -> Result<Discovery, Failure> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let response = http.get(url).send().await.and_then(reqwest::Response::error_for_status);
    let response = response.map_err(|error| transport_failure(&error))?;
    let discovery: Discovery = response.json().await.map_err(|error| transport_failure(&error))?;
    if discovery.issuer != issuer {
        let what = format!("the provider at {issuer} calls itself {:.200}", discovery.issuer);
        return Err(Failure::new(what, "correct `oidc.issuer` in the fleet's Access document"));
    }
    Ok(discovery)
}

/// After an error, the library polls again, more slowly, until the code expires.
async fn poll(http: reqwest::Client, request: HttpRequest) -> Result<HttpResponse, reqwest::Error> {
    let response = send(http, request).await;
    if let Err(error) = &response {
        eprintln!("warning: cannot use the identity provider: {}; trying again", error_chain(error));
    }
    response
}

/// A response from an overloaded provider, or from a gateway in front of it, counts as a failed connection.
async fn send(http: reqwest::Client, request: HttpRequest) -> Result<HttpResponse, reqwest::Error> {
    let response = http.execute(reqwest::Request::try_from(request)?).await?;
    let status = response.status();
    if status.is_server_error() || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT) {
        response.error_for_status_ref()?;
    }
    let mut converted = HttpResponse::new(Vec::new());
    *converted.status_mut() = status;
    *converted.headers_mut() = response.headers().clone();
    *converted.body_mut() = response.bytes().await?.to_vec();
    Ok(converted)
}

fn transport_failure(error: &reqwest::Error) -> Failure {
    Failure::new(format!("cannot use the identity provider: {}", error_chain(error)), WHILE_DOWN)
}

fn request_failure<T: ErrorResponse + 'static>(error: &RequestTokenError<reqwest::Error, T>) -> Failure {
    let what = match error {
        RequestTokenError::Request(cause) => return transport_failure(cause),
        RequestTokenError::ServerResponse(refusal) => format!("the identity provider refused the request: {refusal}"),
        RequestTokenError::Parse(..) => {
            let hint = "try again; if that fails, check the provider and any proxy in front of it";
            return Failure::new("the identity provider's response is not an OAuth response", hint);
        }
        RequestTokenError::Other(cause) => format!("cannot use the identity provider: {cause}"),
    };
    Failure::new(what, CHECK_CLIENT)
}

fn polling_failure(error: &RequestTokenError<reqwest::Error, DeviceCodeErrorResponse>) -> Failure {
    let RequestTokenError::ServerResponse(refusal) = error else { return request_failure(error) };
    let again = "run `tidegate login` again";
    match refusal.error() {
        DeviceCodeErrorResponseType::ExpiredToken => {
            Failure::new("the code expired before it was confirmed", again).with_code(TIMED_OUT)
        }
        DeviceCodeErrorResponseType::AccessDenied => Failure::new("the sign-in was declined at the provider", again),
        _ => request_failure(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oauth2::PkceCodeVerifier;
    use serde_json::{Value, json};
    use std::collections::BTreeMap;
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    /// Answers one request with `status` and `answer`, and returns the fields of its form.
    async fn serve_form(listener: &TcpListener, status: u16, answer: &Value) -> BTreeMap<String, String> {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut length = 0_usize;
        loop {
            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            if line.trim().is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().unwrap();
            }
        }
        let mut form = vec![0; length];
        stream.read_exact(&mut form).await.unwrap();

        let body = answer.to_string();
        let head = format!("HTTP/1.1 {status} X\r\ncontent-type: application/json\r\nconnection: close");
        let response = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await.unwrap();
        oauth2::url::form_urlencoded::parse(&form).into_owned().collect()
    }

    #[tokio::test]
    async fn poll_outlasts_gateway_errors_and_sends_the_verifier_of_the_challenge() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let discovery = Discovery {
            issuer: issuer.clone(),
            token_endpoint: TokenUrl::new(format!("{issuer}/token")).unwrap(),
            device_authorization_endpoint: Some(DeviceAuthorizationUrl::new(format!("{issuer}/device")).unwrap()),
        };
        let code =
            json!({"device_code": "d", "user_code": "u", "verification_uri": issuer, "expires_in": 300, "interval": 0});
        let tokens = json!({"access_token": "a", "token_type": "bearer", "id_token": "the-token"});
        let forms = tokio::spawn(async move {
            let first = serve_form(&listener, 200, &code).await;
            for status in [502, 429] {
                serve_form(&listener, status, &json!("<html>")).await;
            }
            (first, serve_form(&listener, 200, &tokens).await)
        });

        let http = reqwest::Client::builder().no_proxy().tls_certs_only(Vec::new()).build().unwrap();
        let provider = OidcClient { issuer, client_id: "tidegate".to_owned(), scopes: vec!["openid".to_owned()] };
        assert_eq!(run_flow(&http, &provider, discovery).await.unwrap(), "the-token");

        let (first, last) = forms.await.unwrap();
        let verifier = PkceCodeVerifier::new(last["code_verifier"].clone());
        assert_eq!(first["code_challenge"], PkceCodeChallenge::from_code_verifier_sha256(&verifier).as_str());
        assert_eq!(first["code_challenge_method"], "S256");
    }
}
