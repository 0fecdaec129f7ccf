//! Starts, finishes and renews sign-ins: the I/O around [`SessionRules`].

use super::file::SignInFile;
use super::provider::{Provider, SIGN_IN_AGAIN, Tokens, refused, unavailable};
use super::refreshes::RecentRefreshes;
use crate::runtime::{Task, clock};
use anyhow::Context;
use arc_swap::ArcSwapOption;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use futures::FutureExt;
use oauth2::url::form_urlencoded;
use oauth2::{CsrfToken, PkceCodeChallenge, Scope, TokenResponse};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidegate_access::sign_in::{Attempt, Confirmation, IdToken, SealNonce, SessionRules, SignIn, needs_user_info};
use tidegate_api::access::Principal;
use tidegate_api::sign_in::{SignInAttempt, SignInFinish, SignInSecret, SignInSession};
use tidegate_api::{ApiError, Code, VERSION};
use tidegate_domain::access::{Access, GroupRole, Oidc};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// Most sign-ins, and most renewals, that wait for the provider at a time. Further ones get a retryable error.
const IN_FLIGHT_MAX: usize = 32;
/// If the provider has just changed its key, the server first fetches that, which it does at most every 10 s.
const NEW_KEY_TIMEOUT: Duration = Duration::from_secs(12);
const NEW_KEY_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Sessions {
    file: ArcSwapOption<SignInFile>,
    /// Anyone can start a sign-in, so these must not use up the permits of renewals.
    sign_ins: Semaphore,
    renewals: Semaphore,
    refreshes: RecentRefreshes,
}

impl Default for Sessions {
    fn default() -> Self {
        Self {
            file: ArcSwapOption::empty(),
            sign_ins: Semaphore::new(IN_FLIGHT_MAX),
            renewals: Semaphore::new(IN_FLIGHT_MAX),
            refreshes: RecentRefreshes::default(),
        }
    }
}

impl Sessions {
    /// Reads the file of `--sign-in`, and returns the task that follows its changes.
    pub(crate) fn follow(self: Arc<Self>, path: &Path) -> anyhow::Result<Task> {
        let text = tidegate_process::secret::read(path).context("--sign-in")?;
        self.load(&text).with_context(|| format!("--sign-in {}", path.display()))?;
        Ok(tidegate_identity::follow(path.to_owned(), move |text| self.load(text)).map(Ok).boxed())
    }

    fn load(&self, text: &str) -> anyhow::Result<()> {
        self.file.store(Some(Arc::new(SignInFile::parse(text)?)));
        Ok(())
    }

    /// Fails with `code` unless this server has a file for the fleet's provider.
    pub(crate) fn setup<'a>(&'a self, access: Option<&'a Access>, code: Code) -> Result<Setup<'a>, Box<ApiError>> {
        let error = |why: &str, remedy: &str| Box::new(ApiError::new(code, why, remedy));
        let Some(Access { oidc: Some(oidc), roles, .. }) = access else {
            return Err(error("the fleet has no identity provider", "use an access token"));
        };
        let Some(file) = self.file.load_full() else {
            return Err(error("this server has no session keys", "start every server with the same --sign-in file"));
        };
        if file.issuer != oidc.issuer {
            let why = format!("the fleet's issuer is {}, but this server's --sign-in file is for another", oidc.issuer);
            return Err(error(&why, "correct `issuer` in that file, or `oidc.issuer` in the Access document"));
        }
        Ok(Setup { sessions: self, file, oidc, roles })
    }
}

/// The server's file and the fleet's settings for one request. Both name the same issuer.
pub(crate) struct Setup<'a> {
    sessions: &'a Sessions,
    file: Arc<SignInFile>,
    oidc: &'a Oidc,
    roles: &'a [GroupRole],
}

impl Setup<'_> {
    fn rules(&self) -> SessionRules<'_> {
        let SignInFile { keys, max_age, .. } = &*self.file;
        SessionRules { keys, max_age: *max_age, oidc: self.oidc, roles: self.roles, now: clock::wall() }
    }

    pub(crate) fn admit(&self, token: &str) -> Result<Principal, Box<ApiError>> {
        self.rules().admit(token)
    }

    /// The provider checks `redirect_uri` against those of the client. The server never requests it.
    pub(crate) async fn start(&self, redirect_uri: String) -> Result<SignInAttempt, Box<ApiError>> {
        let _permit = permit(&self.sessions.sign_ins)?;
        let provider = Provider::discover(&self.file, self.oidc).await?;
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = CsrfToken::new_random().into_secret();
        let (mut url, state) = provider
            .client
            .authorize_url(CsrfToken::new_random)
            .add_scope(Scope::new("openid".to_owned()))
            .add_scopes(self.oidc.scopes.iter().cloned().map(Scope::new))
            .set_pkce_challenge(challenge)
            .add_extra_param("nonce", nonce.as_str())
            .add_extra_param("redirect_uri", redirect_uri.as_str())
            .url();
        url.query_pairs_mut().extend_pairs(&self.file.authorization_parameters);

        let verifier = SignInSecret(verifier.into_secret());
        let attempt = Attempt { redirect_uri, state: state.into_secret(), nonce, verifier, began_ms: clock::wall().0 };
        let sealed = self.rules().seal_attempt(&attempt, seal_nonce()?)?;
        Ok(SignInAttempt { api_version: VERSION.to_owned(), url: url.into(), state: attempt.state, attempt: sealed })
    }

    pub(crate) async fn finish(
        &self,
        sign_in: &SignIn,
        request: &SignInFinish,
    ) -> Result<SignInSession, Box<ApiError>> {
        let attempt = self.rules().open_attempt(&request.attempt)?;
        let code = code_in(&request.answer.0, &attempt.state, &self.oidc.issuer)?;
        let _permit = permit(&self.sessions.sign_ins)?;
        let provider = Provider::discover(&self.file, self.oidc).await?;
        let tokens = provider.exchange(code, &attempt).await?;
        let confirmed = self.confirm(sign_in, &provider, &tokens).await?;
        logged(self.rules().begin(&attempt, &confirmed, [seal_nonce()?, seal_nonce()?]))
    }

    pub(crate) async fn renew(&self, sign_in: &SignIn, sealed: &SignInSecret) -> Result<SignInSession, Box<ApiError>> {
        let renewal = self.rules().open_renewal(sealed)?;
        let _permit = permit(&self.sessions.renewals)?;
        let provider = Provider::discover(&self.file, self.oidc).await?;
        let answer = self.sessions.refreshes.answer_to(&sealed.0, clock::mono());
        let tokens = answer.get_or_try_init(|| provider.refresh(&renewal.refresh_token)).await?;
        let confirmed = self.confirm(sign_in, &provider, tokens).await?;
        logged(self.rules().renew(renewal, confirmed, [seal_nonce()?, seal_nonce()?]))
    }

    /// Verifies the ID token, and asks UserInfo if that lacks a claim.
    async fn confirm(
        &self,
        sign_in: &SignIn,
        provider: &Provider,
        tokens: &Tokens,
    ) -> Result<Confirmation, Box<ApiError>> {
        let id_token = match &tokens.extra_fields().id_token {
            Some(token) => Some(self.verify(sign_in, &token.0).await?),
            None => None,
        };
        let lacks_claims = id_token.as_ref().is_none_or(|token| needs_user_info(token, self.oidc));
        let user_info = if lacks_claims { provider.user_info(tokens).await? } else { None };
        let refresh_token = tokens.refresh_token().map(|token| SignInSecret(token.secret().clone()));
        Ok(Confirmation { id_token, user_info, refresh_token })
    }

    async fn verify(&self, sign_in: &SignIn, token: &str) -> Result<IdToken, Box<ApiError>> {
        let deadline = Instant::now() + NEW_KEY_TIMEOUT;
        loop {
            match sign_in.verify(token, self.oidc, clock::wall()) {
                Err(error) if error.retry && Instant::now() < deadline => {}
                outcome => return logged(outcome),
            }
            tokio::time::sleep(NEW_KEY_POLL_INTERVAL).await;
        }
    }
}

/// Reads the query with which the provider sent the browser back. RFC 9207 adds `iss`.
fn code_in(answer: &str, state: &str, issuer: &str) -> Result<String, Box<ApiError>> {
    let fields: BTreeMap<String, String> = form_urlencoded::parse(answer.as_bytes()).into_owned().collect();
    let field = |name: &str| fields.get(name).map(String::as_str);
    if field("state") != Some(state) || field("iss").is_some_and(|named| named != issuer) {
        let why = "the provider's answer belongs to another sign-in";
        return Err(Box::new(ApiError::new(Code::Unauthenticated, why, SIGN_IN_AGAIN)));
    }
    let Some(code) = field("code") else {
        let reason = field("error_description").or(field("error")).unwrap_or("it sent no code");
        return Err(refused(Code::Unauthenticated, reason, "check `oidc.scopes`, and that you may use this client"));
    };
    Ok(code.to_owned())
}

/// Only the steps after the provider has accepted a user are logged, so that nobody else can fill the log.
fn logged<T>(outcome: Result<T, Box<ApiError>>) -> Result<T, Box<ApiError>> {
    outcome.inspect_err(|error| tracing::warn!("a sign-in was refused: {}", error.message))
}

fn permit(permits: &Semaphore) -> Result<SemaphorePermit<'_>, Box<ApiError>> {
    permits.try_acquire().map_err(|_| unavailable("too many requests are waiting for it"))
}

fn seal_nonce() -> Result<SealNonce, Box<ApiError>> {
    let mut nonce = SealNonce::default();
    let filled = SystemRandom::new().fill(&mut nonce);
    filled
        .map_err(|_| ApiError::new(Code::Internal, "cannot read the system's random source", "try another server"))?;
    Ok(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_used_only_with_the_files_issuer() {
        let sessions = Sessions::default();
        sessions.load(&format!("issuer: https://id.test/a\nsessionKeys: [{}]", "ab".repeat(32))).unwrap();
        let is_used_with = |issuer: &str| {
            let oidc = Oidc { issuer: issuer.to_owned(), ..Oidc::default() };
            let access = Access { oidc: Some(oidc), ..Access::default() };
            sessions.setup(Some(&access), Code::NotReady).is_ok()
        };
        assert!(is_used_with("https://id.test/a"));
        assert!(!is_used_with("https://id.test/b"));
        assert!(!is_used_with("https://other.test/a"));
    }

    #[test]
    fn answer_needs_the_attempts_state_and_issuer() {
        let read = |answer: &str| code_in(answer, "s", "https://id.test").map_err(|error| error.message);
        assert_eq!(read("state=s&code=a%2Fb&iss=https%3A%2F%2Fid.test").unwrap(), "a/b");
        for answer in ["code=c", "state=other&code=c", "state=s&code=c&iss=https://other.test"] {
            assert!(read(answer).unwrap_err().contains("another sign-in"), "{answer}");
        }
        assert!(read("state=s&error=invalid_scope").unwrap_err().ends_with("refused: invalid_scope"));
    }
}
