//! The sessions that servers issue. Clients hold all of their state, sealed with a key from the servers' files.
//!
//! The token, which is in every request's header, has the user's name and a digest of each group that has a role. So a
//! role that is changed or removed applies at once, and a group's first role at the next renewal. The provider's refresh
//! token can be large, so it is sealed apart, and sent only to renew.

use super::id_token::IdToken;
use super::refusal::SignInError;
use super::seal::{SealNonce, Sealed, SessionKeys};
use super::user::User;
use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use tidegate_api::access::Principal;
use tidegate_api::sign_in::{SignInSecret, SignInSession};
use tidegate_api::{ApiError, VERSION};
use tidegate_domain::access::{GroupRole, Oidc};
use tidegate_domain::{Millis, Wall};

const ATTEMPT_LIFETIME: Millis = Millis(600_000);
/// How long a renewable session works at most before the provider is asked again.
const RENEWAL_INTERVAL_MAX: Millis = Millis(900_000);
/// Keeps the token below the 8 KiB that nginx allows a header by default.
const GROUPS_MAX: usize = 200;

/// A sign-in while the user is at the provider.
#[derive(Debug, Serialize, Deserialize)]
pub struct Attempt {
    pub redirect_uri: String,
    pub state: String,
    pub nonce: String,
    /// The verifier of PKCE.
    pub verifier: SignInSecret,
    pub began_ms: i64,
}

impl Sealed for Attempt {
    const PREFIX: &'static str = "tga_";
}

#[derive(Serialize, Deserialize)]
struct Token {
    subject: String,
    groups: BTreeSet<u64>,
    began_ms: i64,
    until_ms: i64,
}

impl Sealed for Token {
    const PREFIX: &'static str = "tgu_";
}

/// The state with which a server asks the provider about a user again.
#[derive(Debug, Serialize, Deserialize)]
pub struct Renewal {
    pub refresh_token: SignInSecret,
    /// The provider's own ID of the user.
    sub: String,
    began_ms: i64,
}

impl Sealed for Renewal {
    const PREFIX: &'static str = "tgr_";
}

/// The provider's answers for a code or a refresh token.
#[derive(Debug)]
pub struct Confirmation {
    /// A provider may omit it at a renewal (OpenID Connect Core 1.0, section 12.2).
    pub id_token: Option<IdToken>,
    pub user_info: Option<Value>,
    pub refresh_token: Option<SignInSecret>,
}

/// Issues and admits sessions, under the settings of one moment.
#[derive(Debug)]
pub struct SessionRules<'a> {
    pub keys: &'a SessionKeys,
    pub max_age: Millis,
    pub oidc: &'a Oidc,
    pub roles: &'a [GroupRole],
    pub now: Wall,
}

impl SessionRules<'_> {
    pub fn admit(&self, token: &str) -> Result<Principal, Box<ApiError>> {
        let token: Token = self.open(token)?;
        let until = Wall(token.until_ms).min(Wall(token.began_ms) + self.max_age);
        let groups = self.roles.iter().map(|entry| &entry.group);
        let groups: Vec<String> = groups.filter(|group| token.groups.contains(&group_digest(group))).cloned().collect();
        // If the token's groups have lost their roles, a renewal shows whether the user has others.
        if until <= self.now || groups.is_empty() {
            return Err(SignInError::Expired.into());
        }
        let user = User { subject: token.subject, groups };
        Ok(user.principal(self.roles, until)?)
    }

    pub fn seal_attempt(&self, attempt: &Attempt, nonce: SealNonce) -> Result<SignInSecret, Box<ApiError>> {
        Ok(SignInSecret(self.keys.seal(attempt, self.oidc, nonce)?))
    }

    pub fn open_attempt(&self, sealed: &SignInSecret) -> Result<Attempt, Box<ApiError>> {
        let attempt: Attempt = self.open(&sealed.0)?;
        if Wall(attempt.began_ms) + ATTEMPT_LIFETIME <= self.now {
            return Err(SignInError::AttemptExpired.into());
        }
        Ok(attempt)
    }

    pub fn open_renewal(&self, sealed: &SignInSecret) -> Result<Renewal, Box<ApiError>> {
        let renewal: Renewal = self.open(&sealed.0)?;
        if Wall(renewal.began_ms) + self.max_age <= self.now {
            return Err(SignInError::Expired.into());
        }
        Ok(renewal)
    }

    /// Issues a session's first token.
    pub fn begin(
        &self,
        attempt: &Attempt,
        confirmed: &Confirmation,
        nonces: [SealNonce; 2],
    ) -> Result<SignInSession, Box<ApiError>> {
        let own = confirmed.id_token.as_ref().filter(|token| token.claims["nonce"] == attempt.nonce.as_str());
        let sub = own.and_then(|token| token.claims["sub"].as_str()).ok_or(SignInError::OtherSignIn)?;
        Ok(self.issue(sub, self.now, confirmed, nonces)?)
    }

    /// Issues a session's next token.
    pub fn renew(
        &self,
        renewal: Renewal,
        mut confirmed: Confirmation,
        nonces: [SealNonce; 2],
    ) -> Result<SignInSession, Box<ApiError>> {
        // A provider that does not rotate refresh tokens sends none.
        confirmed.refresh_token.get_or_insert(renewal.refresh_token);
        Ok(self.issue(&renewal.sub, Wall(renewal.began_ms), &confirmed, nonces)?)
    }

    fn issue(
        &self,
        sub: &str,
        began: Wall,
        confirmed: &Confirmation,
        [token_nonce, renewal_nonce]: [SealNonce; 2],
    ) -> Result<SignInSession, SignInError> {
        let id_token = confirmed.id_token.as_ref();
        let sources: Vec<&Value> =
            id_token.map(|token| &token.claims).into_iter().chain(&confirmed.user_info).collect();
        if sources.iter().any(|claims| claims["sub"] != sub) {
            return Err(SignInError::OtherSignIn);
        }
        let user = User::of(&sources, self.oidc)?;

        let latest = began + self.max_age;
        let mut until = id_token.map_or(latest, |token| token.expires.min(latest));
        let mut renewal = None;
        if let Some(refresh_token) = confirmed.refresh_token.clone() {
            until = until.min(self.now + RENEWAL_INTERVAL_MAX);
            let state = Renewal { refresh_token, sub: sub.to_owned(), began_ms: began.0 };
            renewal = Some(SignInSecret(self.keys.seal(&state, self.oidc, renewal_nonce)?));
        }

        let subject = user.principal(self.roles, until)?.subject;
        let held = self.roles.iter().filter(|entry| user.groups.contains(&entry.group));
        let groups: BTreeSet<u64> = held.map(|entry| group_digest(&entry.group)).collect();
        if groups.len() > GROUPS_MAX {
            return Err(SignInError::TooManyGroups { subject, limit: GROUPS_MAX });
        }
        let token = Token { subject, groups, began_ms: began.0, until_ms: until.0 };
        Ok(SignInSession {
            api_version: VERSION.to_owned(),
            token: SignInSecret(self.keys.seal(&token, self.oidc, token_nonce)?),
            ends_ms: if renewal.is_some() { latest.0 } else { until.0 },
            renewal,
        })
    }

    fn open<T: Sealed>(&self, text: &str) -> Result<T, SignInError> {
        self.keys.open(text, self.oidc).ok_or(SignInError::UnknownSession)
    }
}

/// Whether `token` has the form of a session's token.
pub fn is_session(token: &str) -> bool {
    token.starts_with(Token::PREFIX)
}

fn group_digest(group: &str) -> u64 {
    let mut start = [0; 8];
    start.copy_from_slice(&digest(&SHA256, group.as_bytes()).as_ref()[..8]);
    u64::from_be_bytes(start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tidegate_api::Code;
    use tidegate_api::access::Grants;
    use tidegate_api::tokens::Role;
    use tidegate_domain::access::AccessRole;

    const NONCES: [SealNonce; 2] = [[1; 12], [2; 12]];

    struct Server {
        keys: SessionKeys,
        oidc: Oidc,
        roles: Vec<GroupRole>,
    }

    impl Server {
        /// Has one key for each of `digits`.
        fn new(digits: &str) -> Self {
            let keys: Vec<String> = digits.chars().map(|digit| digit.to_string().repeat(64)).collect();
            let oidc = Oidc { subject_claim: "email".to_owned(), groups_claim: "groups".to_owned(), ..Oidc::default() };
            Self { keys: SessionKeys::parse(&keys).unwrap(), oidc, roles: vec![admin("sre")] }
        }

        /// Sessions last 100 minutes.
        fn at(&self, minutes: i64) -> SessionRules<'_> {
            let Self { keys, oidc, roles } = self;
            SessionRules { keys, max_age: Millis(6_000_000), oidc, roles, now: minute(minutes) }
        }

        fn sign_in(&self, confirmed: &Confirmation) -> Result<SignInSession, Box<ApiError>> {
            self.at(0).begin(&attempt(), confirmed, NONCES)
        }
    }

    fn minute(count: i64) -> Wall {
        Wall(count * 60_000)
    }

    fn admin(group: &str) -> GroupRole {
        GroupRole { group: group.to_owned(), role: AccessRole::Admin, services: Vec::new() }
    }

    fn attempt() -> Attempt {
        let verifier = SignInSecret("verifier".to_owned());
        Attempt { redirect_uri: String::new(), state: String::new(), nonce: "once".to_owned(), verifier, began_ms: 0 }
    }

    /// An ID token for an hour, with the name and the groups only in UserInfo.
    fn confirmation(sub: &str, groups: &Value) -> Confirmation {
        Confirmation {
            id_token: Some(IdToken { claims: json!({ "sub": "anna", "nonce": "once" }), expires: minute(60) }),
            user_info: Some(json!({ "sub": sub, "email": "anna@id.test", "groups": groups })),
            refresh_token: Some(SignInSecret("refresh".to_owned())),
        }
    }

    fn anna() -> Confirmation {
        confirmation("anna", &json!(["sre"]))
    }

    fn code<T>(result: Result<T, Box<ApiError>>) -> Option<Code> {
        result.err().map(|error| error.catalogued())
    }

    #[test]
    fn renewals_never_extend_the_maximum_age() {
        let server = Server::new("a");
        let first = server.sign_in(&anna()).unwrap();
        assert_eq!(server.at(14).admit(&first.token.0).unwrap().subject, "oidc:anna@id.test");
        assert_eq!(code(server.at(15).admit(&first.token.0)), Some(Code::SessionExpired));

        let renewal = server.at(95).open_renewal(&first.renewal.unwrap()).unwrap();
        let only_user_info = Confirmation { id_token: None, refresh_token: None, ..anna() };
        let last = server.at(95).renew(renewal, only_user_info, NONCES).unwrap();
        assert_eq!(server.at(99).admit(&last.token.0).unwrap().until, Some(minute(100)));
        assert_eq!(code(server.at(100).open_renewal(&last.renewal.unwrap())), Some(Code::SessionExpired));
    }

    #[test]
    fn session_without_a_refresh_token_ends_with_the_id_token() {
        let session = Server::new("a").sign_in(&Confirmation { refresh_token: None, ..anna() }).unwrap();
        assert!(session.renewal.is_none());
        assert_eq!(Wall(session.ends_ms), minute(60));
    }

    #[test]
    fn token_needs_its_key_its_provider_and_every_byte() {
        let mut server = Server::new("a");
        let session = server.sign_in(&anna()).unwrap();
        let token = session.token.0;
        assert_eq!(code(Server::new("ba").at(0).admit(&token)), None);
        assert_eq!(code(Server::new("b").at(0).admit(&token)), Some(Code::Unauthenticated));
        for length in 0..token.len() {
            assert_eq!(code(server.at(0).admit(&token[..length])), Some(Code::Unauthenticated));
        }
        server.oidc.issuer.push('x');
        assert_eq!(code(server.at(0).admit(&token)), Some(Code::Unauthenticated));
        assert_eq!(code(server.at(0).open_renewal(&session.renewal.unwrap())), Some(Code::Unauthenticated));
    }

    #[test]
    fn changed_role_applies_to_an_existing_token() {
        let mut server = Server::new("a");
        let token = server.sign_in(&anna()).unwrap().token.0;
        server.roles[0].role = AccessRole::Viewer;
        assert_eq!(server.at(0).admit(&token).unwrap().grants, Grants::unlimited(Role::Viewer));
        server.roles = vec![admin("others")];
        assert_eq!(code(server.at(0).admit(&token)), Some(Code::SessionExpired));
    }

    #[test]
    fn answer_for_another_user_or_attempt_is_refused() {
        let server = Server::new("a");
        assert_eq!(code(server.sign_in(&confirmation("bert", &json!(["sre"])))), Some(Code::IdTokenRefused));
        let other = Attempt { nonce: "other".to_owned(), ..attempt() };
        assert_eq!(code(server.at(0).begin(&other, &anna(), NONCES)), Some(Code::IdTokenRefused));

        let sealed = server.at(0).seal_attempt(&attempt(), NONCES[0]).unwrap();
        assert_eq!(code(server.at(9).open_attempt(&sealed)), None);
        assert_eq!(code(server.at(10).open_attempt(&sealed)), Some(Code::SessionExpired));
    }

    /// See `large_client_header_buffers` in nginx's `ngx_http_core_module`.
    #[test]
    fn token_fits_a_header_whatever_the_groups() {
        let groups: Vec<String> = (0..1_000).map(|number| format!("{number:036}")).collect();
        let sign_in = |with_role: usize| {
            let roles = groups[..with_role].iter().map(String::as_str).map(admin).collect();
            let server = Server { roles, ..Server::new("a") };
            server.sign_in(&confirmation("anna", &json!(groups)))
        };
        assert!(sign_in(1).unwrap().token.0.len() < 256);
        assert!(sign_in(GROUPS_MAX).unwrap().token.0.len() < 7_000);
        assert_eq!(code(sign_in(GROUPS_MAX + 1)), Some(Code::NoRole));
    }
}
