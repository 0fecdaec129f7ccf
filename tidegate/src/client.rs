//! HTTP/JSON client for the operator API.
//!
//! It never sends a token in plaintext to another host unless told to, and never follows a redirect from TLS to
//! plaintext.
//!
//! With several servers, a change goes only to one that has just answered `/healthz`. The client waits 3 s for each,
//! and 10 s for the last, so a frozen server never receives the change.

pub(crate) mod renewal;

use crate::args::Global;
use crate::failure::Failure;
use futures::StreamExt;
use renewal::Renewable;
use reqwest::redirect::Policy;
use reqwest::{RequestBuilder, Response, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tidegate_api::sign_in::{SignInRenew, SignInSession};
use tidegate_api::{ApiError, Code, EventLine};
use tidegate_identity::{
    Identity, error_chain, explain_tls_error, is_local_address, refuse_plain_text, with_rejection_reason,
};
use tidegate_process::secret::{self, SecretError};
use tokio::time::timeout;

/// A read moves on to the next server if the response does not start within this time.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the last server, longer because servers respond slowly while the store is unavailable.
const LAST_SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a request whose work grows with the fleet: one that sends or fetches a configuration, or plans a loss.
const LARGE_REQUEST_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout for renewing a session, for which the server asks the identity provider.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Client {
    http: reqwest::Client,
    servers: Vec<String>,
    token: Mutex<Option<String>>,
    session: Option<Renewable>,
    insecure_plaintext: bool,
}

/// A read may be repeated on another server after a timeout. A write may not, because it may have been applied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Read,
    /// A read for which the last server gets [`LARGE_REQUEST_TIMEOUT`] to start its response.
    LargeRead,
    /// A dry run. It may take as long as the write, but it changes nothing and so may be repeated.
    Preview,
    Write,
}

/// The outcome of a request to one server.
enum ServerOutcome {
    Answered(Response),
    /// Unreachable, or a read timed out. Another server may be tried.
    Unreachable(Failure),
    /// The server is not ready or knows no leader, and did nothing. Another server may be tried.
    NotReady(Failure),
    /// The server is a follower, and this is the leader's address.
    Redirect(String),
    /// The session has expired, and the server did nothing.
    Expired(Failure),
}

impl Client {
    pub(crate) fn new(global: &Global) -> Result<Self, Failure> {
        let read = |file| read_secret(file, "token file", "--token-file or TIDEGATE_TOKEN_FILE");
        let token = global.token_file.as_deref().map(read).transpose()?;
        // Following a redirect would forward the token.
        let builder =
            || reqwest::Client::builder().redirect(Policy::none()).connect_timeout(Duration::from_secs(3)).no_proxy();
        let is_plain = global.server.iter().all(|server| server.starts_with("http://"));
        let http = match Identity::open_any_role(&global.tls)? {
            Some(identity) => builder().tls_backend_preconfigured(identity.http_client()?).build(),
            // Building fails on a machine without CA certificates, which plain HTTP does not need.
            None if is_plain => builder().build().or_else(|_| builder().tls_certs_only([]).build()),
            None => builder().build(),
        };
        let http = http.map_err(|error| {
            let what = format!("cannot create the HTTP client: {}", tidegate_identity::error_chain(&error));
            Failure::new(what, "install the system's CA certificates, or pass --tls-ca")
        })?;
        let servers = global.server.iter().map(|s| s.trim_end_matches('/').to_owned()).collect();
        let session = global.token_file.as_deref().and_then(Renewable::beside);
        Ok(Self { http, servers, token: Mutex::new(token), session, insecure_plaintext: global.insecure_plaintext })
    }

    /// Replaces the token that the settings gave.
    pub(crate) fn with_token(self, token: String) -> Self {
        Self { token: Mutex::new(Some(token)), session: None, ..self }
    }

    fn token(&self) -> Option<String> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_token(&self, token: String) {
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = Some(token);
    }

    /// Tries each server until one is reachable, then follows its redirect to the leader. For a read, a timeout also
    /// moves on to the next server. A write skips servers that hang. `make` builds the request for a server's URL.
    async fn send(&self, kind: RequestKind, make: impl Fn(&str) -> RequestBuilder) -> Result<Response, Failure> {
        let last_timeout = if kind == RequestKind::LargeRead { LARGE_REQUEST_TIMEOUT } else { LAST_SERVER_TIMEOUT };
        let mut unreachable = None;
        let mut not_ready = None;
        let last = self.servers.len().saturating_sub(1);
        for (i, server) in self.servers.iter().enumerate() {
            let limit = if i < last { FAILOVER_TIMEOUT } else { last_timeout };
            match self.attempt(kind, server, limit, &make).await? {
                ServerOutcome::Answered(response) => return Ok(response),
                ServerOutcome::Unreachable(failure) => unreachable = Some(failure),
                ServerOutcome::NotReady(failure) => not_ready = Some(failure),
                ServerOutcome::Expired(failure) => return Err(failure),
                ServerOutcome::Redirect(leader) => {
                    let leader = leader_url(&self.servers, server, leader.trim_end_matches('/'))?;
                    eprintln!("{server} is a follower; using {leader}");
                    return match self.attempt(kind, leader, last_timeout, &make).await? {
                        ServerOutcome::Answered(response) => Ok(response),
                        ServerOutcome::Unreachable(failure)
                        | ServerOutcome::NotReady(failure)
                        | ServerOutcome::Expired(failure) => Err(failure),
                        ServerOutcome::Redirect(_) => {
                            Err(Failure::new("the leader is changing", "try again in a few seconds").retryable())
                        }
                    };
                }
            }
        }
        let unnamed = || Failure::usage("no server specified", "set --server or TIDEGATE_SERVER");
        // Prefer the error from a server that responded, which is more informative.
        Err(not_ready.or(unreachable).unwrap_or_else(unnamed))
    }

    /// Sends the request to one server, which has `limit` to show that it is alive.
    ///
    /// A frozen server still accepts connections, and a write that was sent to it must not be sent again. So if there
    /// is a choice of servers, a write goes only to one that has just answered a read.
    async fn attempt(
        &self,
        kind: RequestKind,
        server: &str,
        limit: Duration,
        make: impl Fn(&str) -> RequestBuilder,
    ) -> Result<ServerOutcome, Failure> {
        if matches!(kind, RequestKind::Read | RequestKind::LargeRead) {
            return self.request(server, Some(limit), make).await;
        }
        if self.servers.len() > 1 {
            let liveness_check = |url: &str| self.http.get(format!("{url}/healthz")).timeout(2 * limit);
            // Any response will do. If it is a refusal, the write gets its own.
            if let Ok(ServerOutcome::Unreachable(failure)) = self.request(server, Some(limit), liveness_check).await {
                return Ok(ServerOutcome::Unreachable(failure));
            }
        }
        // A preview has its own timeout.
        let read_timeout = (kind == RequestKind::Preview).then_some(Duration::MAX);
        self.request(server, read_timeout, make).await
    }

    /// Fails if a new session could arrive in plaintext over the network, unless that is allowed.
    pub(crate) fn check_session_transport(&self) -> Result<(), Failure> {
        self.servers.iter().try_for_each(|server| self.check_token_transport(server))
    }

    /// Fails if a token would reach `server` in plaintext over the network, unless that is allowed.
    fn check_token_transport(&self, server: &str) -> Result<(), Failure> {
        // An invalid URL fails when the request is made. Check the parsed URL, because one supplied by a server may
        // only look local.
        let remote = Url::parse(server).is_ok_and(|url| url.scheme() != "https" && !is_local_address(url.as_str()));
        if remote {
            refuse_plain_text(&[format!("the token to {server}")], self.insecure_plaintext)?;
        }
        Ok(())
    }

    /// Like [`Self::request_once`], but renews an expired session at that server and repeats the request.
    async fn request(
        &self,
        server: &str,
        read_timeout: Option<Duration>,
        make: impl Fn(&str) -> RequestBuilder,
    ) -> Result<ServerOutcome, Failure> {
        loop {
            let used = self.token();
            let outcome = self.request_once(server, read_timeout, &make).await?;
            if !matches!(outcome, ServerOutcome::Expired(_)) {
                return Ok(outcome);
            }
            let Some(session) = self.session.as_ref() else { return Ok(outcome) };

            let lock = session.lock().await?;
            let Some(renewal) = session.renewal() else { return Ok(outcome) };
            let saved = read_secret(&session.token_file, "session", "`tidegate login`")?;
            if used.as_ref() != Some(&saved) {
                // Another command has renewed the session, though perhaps long ago.
                self.set_token(saved);
                continue;
            }
            let body = SignInRenew { renewal };
            let renew =
                |url: &str| self.http.post(format!("{url}/v1/sign-in/renew")).timeout(RENEWAL_TIMEOUT).json(&body);
            let renewed: SignInSession = match self.request_once(server, Some(RENEWAL_TIMEOUT), renew).await? {
                ServerOutcome::Answered(response) => self.read(response).await?,
                failed => return Ok(failed),
            };
            session.save(&renewed)?;
            drop(lock);
            self.set_token(renewed.token.0);
            return self.request_once(server, read_timeout, &make).await;
        }
    }

    /// `read_timeout` is the time allowed for a read's response to start; `None` for a write.
    async fn request_once(
        &self,
        server: &str,
        read_timeout: Option<Duration>,
        make: impl Fn(&str) -> RequestBuilder,
    ) -> Result<ServerOutcome, Failure> {
        let mut request = make(server);
        if let Some(token) = self.token() {
            self.check_token_transport(server)?;
            request = request.bearer_auth(token);
        }
        let use_running_server =
            "point --server or TIDEGATE_SERVER at a running server; proxies keep serving without one";
        let limit = read_timeout.unwrap_or(Duration::MAX);
        let Ok((sent, untrusted)) = timeout(limit, with_rejection_reason(request.send())).await else {
            let why = format!("server {server}: connected, but no response within {limit:?}");
            return Ok(ServerOutcome::Unreachable(Failure::new(why, use_running_server).retryable()));
        };
        let response = match sent {
            Ok(response) => response,
            Err(e) => {
                let why = if e.is_connect() { "cannot connect" } else { "the request was interrupted" };
                let causes = error_chain(&e);
                // `explain_tls_error` returns any other error unchanged.
                let explanation = explain_tls_error(&causes);
                let tls_explanation = if explanation == causes { None } else { Some(explanation) };
                let tls_refusal = untrusted.or(tls_explanation);
                // An interrupted write may have been applied, so it is not retried elsewhere. A refused connection
                // applied nothing.
                let outcome_unknown = read_timeout.is_none() && !e.is_connect() && tls_refusal.is_none();
                let next = if outcome_unknown {
                    "the request may have been applied: check `tidegate audit` before retrying"
                } else {
                    use_running_server
                };
                let why = tls_refusal.unwrap_or_else(|| format!("{why} ({causes})"));
                let failure = Failure::new(format!("server {server}: {why}"), next).retryable();
                let try_next = e.is_connect() || read_timeout.is_some();
                return if try_next { Ok(ServerOutcome::Unreachable(failure)) } else { Err(failure) };
            }
        };
        if response.status().is_success() {
            return Ok(ServerOutcome::Answered(response));
        }
        let status = response.status();
        let body = response.text().await.unwrap_or_default();
        match serde_json::from_str::<ApiError>(&body) {
            Ok(ApiError { redirect: Some(leader), .. }) => Ok(ServerOutcome::Redirect(leader)),
            Ok(error) if matches!(error.catalogued(), Code::NotLeader | Code::NotReady) => {
                Ok(ServerOutcome::NotReady(Failure::from(error)))
            }
            Ok(error) if error.catalogued() == Code::SessionExpired => Ok(ServerOutcome::Expired(Failure::from(error))),
            Ok(error) => Err(Failure::from(error)),
            Err(_) => {
                let what = format!("server {server} answered {status}: {}", body.trim());
                Err(Failure::new(what, "check that this is a Tidegate server"))
            }
        }
    }

    async fn read<T: DeserializeOwned>(&self, response: Response) -> Result<T, Failure> {
        let next = "check that the server and this command have the same version";
        response.json().await.map_err(|e| Failure::new(format!("cannot parse the server's response: {e}"), next))
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        let limit = Duration::from_secs(10);
        let response =
            self.send(RequestKind::Read, |server| self.http.get(format!("{server}{path}")).timeout(limit)).await?;
        self.read(response).await
    }

    /// Like [`Self::get`], for a response that grows with the fleet.
    pub(crate) async fn get_large<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        let make = |server: &str| self.http.get(format!("{server}{path}")).timeout(LARGE_REQUEST_TIMEOUT);
        let response = self.send(RequestKind::LargeRead, make).await?;
        self.read(response).await
    }

    pub(crate) async fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, Failure> {
        self.post_within(Duration::from_secs(30), path, body).await
    }

    /// Like [`Self::post`], for a configuration, which the server validates, plans and probes before it responds.
    pub(crate) async fn post_large<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        self.post_within(LARGE_REQUEST_TIMEOUT, path, body).await
    }

    async fn post_within<T: DeserializeOwned>(
        &self,
        limit: Duration,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        let make = |server: &str| self.http.post(format!("{server}{path}")).timeout(limit).json(body);
        let is_dry_run = serde_json::to_value(body).is_ok_and(|fields| fields["dry_run"] == true);
        let kind = if is_dry_run { RequestKind::Preview } else { RequestKind::Write };
        let response = self.send(kind, make).await?;
        self.read(response).await
    }

    /// Streams the response body to `each`. An interrupted stream is an error.
    pub(crate) async fn download(
        &self,
        path: &str,
        mut each: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> Result<(), Failure> {
        let response = self.send(RequestKind::Read, |server| self.http.get(format!("{server}{path}"))).await?;
        let mut stream = response.bytes_stream();
        while let Some(piece) = stream.next().await {
            let piece = piece.map_err(|e| {
                let next = "nothing was saved; check the server log and run the command again";
                Failure::new(format!("the download was interrupted: {e}"), next).retryable()
            })?;
            each(&piece).map_err(|e| {
                Failure::new(format!("cannot write the download: {e}"), "free up space, or use another disk")
            })?;
        }
        Ok(())
    }

    /// Passes each event to `each` until the stream ends. When following, any end of the stream is an interruption.
    pub(crate) async fn events(&self, path: &str, each: impl Fn(EventLine)) -> Result<(), Failure> {
        let response = self.send(RequestKind::Read, |server| self.http.get(format!("{server}{path}"))).await?;
        let mut stream = response.bytes_stream();
        let mut rest = Vec::new();
        while let Some(part) = stream.next().await {
            let part = part.map_err(|e| {
                Failure::new(format!("the event stream was interrupted: {e}"), "run it again").retryable()
            })?;
            rest.extend_from_slice(&part);
            while let Some(end) = rest.iter().position(|b| *b == b'\n') {
                let line: Vec<u8> = rest.drain(..=end).collect();
                if let Ok(event) = serde_json::from_slice(&line) {
                    each(event);
                }
            }
        }
        Ok(())
    }
}

/// Chooses the URL for the leader that `follower` redirects to, preferring the matching entry in `servers`. During a
/// migration to TLS, a server may advertise the wrong scheme.
fn leader_url<'a>(servers: &'a [String], follower: &str, leader: &'a str) -> Result<&'a str, Failure> {
    let address =
        |url: &str| Url::parse(url).ok().map(|url| (url.host_str().map(str::to_owned), url.port_or_known_default()));
    let uses_tls = |url: &str| Url::parse(url).is_ok_and(|url| url.scheme() == "https");
    let configured = servers.iter().find(|server| address(server).is_some() && address(server) == address(leader));
    let url_to_use = configured.map_or(leader, String::as_str);
    if uses_tls(follower) && !uses_tls(url_to_use) {
        return Err(Failure::new(
            format!("{follower} redirects to {url_to_use}, which uses plaintext; not following the redirect"),
            "start that server with certificates, or pass it explicitly with --server",
        ));
    }
    Ok(url_to_use)
}

/// Reads a file that other users may not access. Errors call it `what` and mention `flag`.
pub(crate) fn read_secret(path: &Path, what: &str, flag: &str) -> Result<String, Failure> {
    let shown = path.display();
    let unusable = |why: String, next: String| Failure::usage(format!("{what} {shown}{why}"), next);
    let text = secret::read(path).map_err(|error| match error {
        SecretError::Unreadable { error, .. } => unusable(format!(": {error}"), format!("set it with {flag}")),
        SecretError::Exposed { .. } => unusable(" can be read by others".to_owned(), format!("chmod 600 {shown}")),
    })?;
    if text.trim().is_empty() {
        return Err(unusable(" is empty".to_owned(), "restore its content".to_owned()));
    }
    Ok(text.trim().to_owned())
}

/// Percent-encodes a name, so that a `/` or `?` in it cannot select another route.
pub(crate) fn path_segment(name: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    name.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_secret_file_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(read_secret(file.path(), "the token file", "--token-file").unwrap_err().message.ends_with("is empty"));
    }

    #[test]
    fn redirect_prefers_configured_url_and_never_downgrades_tls() {
        let redirect = |configured: &[&str], follower: &str, leader: &str| {
            let configured: Vec<String> = configured.iter().map(|s| (*s).to_owned()).collect();
            leader_url(&configured, follower, leader).map(str::to_owned).map_err(|failure| failure.message)
        };
        let a = "https://10.0.1.5:8400";
        let b = "https://10.0.2.5:8400";
        assert_eq!(redirect(&[a], a, b), Ok(b.to_owned()));
        assert_eq!(redirect(&[a, b], a, "http://10.0.2.5:8400"), Ok(b.to_owned()), "the configured URL wins");
        for plain in ["http://10.0.2.5:8400", "HTTP://10.0.2.5:8400", "http://127.0.0.1:8400"] {
            assert!(redirect(&[a], a, plain).is_err_and(|why| why.contains("uses plaintext")), "{plain}");
        }
        let plain = "http://10.0.2.5:8400";
        let from_plaintext = redirect(&[], "http://10.0.1.5:8400", plain);
        assert_eq!(from_plaintext, Ok(plain.to_owned()), "the token has its own plaintext check");
    }
}
