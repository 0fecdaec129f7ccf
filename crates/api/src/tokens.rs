//! Access tokens and the token file format. A token has a subject, a role and an optional expiry; only its SHA-256 is
//! stored.
//!
//! The caller reads the file and supplies the time.

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use std::collections::BTreeMap;
use std::str::FromStr;
use tidegate_domain::Wall;

/// Why a token, a role or a token file was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TokenError(String);

/// A token's permissions. From `Viewer` upwards, each role includes the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Can only post eviction notices for the endpoint or host named by its subject.
    Machine,
    /// Read-only access.
    Viewer,
    /// Can also drain, restore, pause and resume.
    Operator,
    /// Can also reload the configuration and admit probers.
    Admin,
}

impl Role {
    /// All role names.
    pub const NAMES: [&str; 4] = ["instance", "viewer", "operator", "admin"];

    /// The role's name, such as `viewer`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Machine => "machine",
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl FromStr for Role {
    type Err = TokenError;
    fn from_str(text: &str) -> Result<Self, TokenError> {
        // Token files and the API call this role `machine`.
        let text = if text == "instance" { "machine" } else { text };
        let known = [Self::Machine, Self::Viewer, Self::Operator, Self::Admin].into_iter().find(|r| r.as_str() == text);
        known.ok_or_else(|| TokenError(format!("`{text}` is not a role; use instance, viewer, operator or admin")))
    }
}

/// Names that Tidegate's own components use in the journal. Operators cannot use them, because the audit log filters
/// them out.
pub const RESERVED_SUBJECTS: [&str; 6] = ["electorate", "kernel", "server", "edges", "edge", "expiry"];

/// Validates the name of a token's holder.
fn subject(text: &str) -> Result<String, TokenError> {
    let is_valid =
        !text.is_empty() && text.len() <= 63 && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.@".contains(&b));
    if !is_valid {
        return Err(TokenError(format!("invalid subject `{text}`: use 1 to 63 letters, digits, `-`, `_`, `.` or `@`")));
    }
    if RESERVED_SUBJECTS.contains(&text) {
        return Err(TokenError(format!(
            "`{text}` is reserved for Tidegate itself: use the name of the operator or program that holds the token"
        )));
    }
    Ok(text.to_owned())
}

/// The identity that a token or certificate authenticates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// Name recorded in the audit log.
    pub subject: String,
    pub role: Role,
    /// Expiry time, if any.
    pub until: Option<Wall>,
}

/// Replaces the hash in a token line whose subject authenticates with a client certificate of the same name.
pub const CERTIFICATE: &str = "certificate";

/// A token's hash, or the name in a client certificate.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Credential {
    Token([u8; 32]),
    Certificate(String),
}

/// All authorized identities, keyed by credential.
#[derive(Debug, Default)]
pub struct Tokens(BTreeMap<Credential, Holder>);

fn hash(token: &str) -> [u8; 32] {
    let mut out = [0; 32];
    out.copy_from_slice(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, token.as_bytes()).as_ref());
    out
}

#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

fn unhex(text: &str) -> Option<[u8; 32]> {
    let mut out = [0; 32];
    hex::decode_to_slice(text, &mut out).ok()?;
    Some(out)
}

/// One line of the token file.
struct TokenLine {
    credential: Credential,
    holder: Holder,
}

fn parse_line(line: &str) -> Result<TokenLine, TokenError> {
    let parts: Vec<&str> = line.split_whitespace().collect();
    let [name, role, end, digest] = parts[..] else {
        return Err(TokenError("expected `subject role end hash`; `xds-server token` generates such lines".to_owned()));
    };
    let role = role.parse()?;
    let until = expiry(end)?;
    let credential = match digest {
        CERTIFICATE => Credential::Certificate(name.to_owned()),
        digest => Credential::Token(
            unhex(digest).ok_or_else(|| TokenError("the hash must be 64 hex digits or `certificate`".to_owned()))?,
        ),
    };
    let holder = Holder { subject: subject(name)?, role, until };
    Ok(TokenLine { credential, holder })
}

/// Parses milliseconds since 1970, or `-` for a token that never expires.
fn expiry(text: &str) -> Result<Option<Wall>, TokenError> {
    if text == "-" {
        return Ok(None);
    }
    // `parse` alone would accept a sign.
    let has_only_digits = text.bytes().all(|b| b.is_ascii_digit());
    match text.parse() {
        Ok(millis) if has_only_digits => Ok(Some(Wall(millis))),
        _ => Err(TokenError(format!("invalid expiry `{text}`; use milliseconds since 1970 or `-`"))),
    }
}

impl Tokens {
    /// Parses lines of `subject role end hash`, where `end` is Unix milliseconds or `-`. [`CERTIFICATE`] may replace
    /// the hash. `#` starts a comment.
    pub fn parse(text: &str) -> Result<Self, TokenError> {
        let mut all = BTreeMap::new();
        for (index, line) in text.lines().enumerate() {
            let number = index + 1;
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let entry = parse_line(line).map_err(|error| TokenError(format!("line {number}: {error}")))?;
            if all.insert(entry.credential, entry.holder).is_some() {
                return Err(TokenError(format!(
                    "line {number}: duplicate token or certificate; remove one of the two lines"
                )));
            }
        }
        Ok(Self(all))
    }

    /// Authenticates by token or, if there is none, by the name in an operator certificate.
    pub fn admit(&self, token: Option<&str>, certificate: Option<&str>, now: Wall) -> Result<&Holder, TokenError> {
        match (token, certificate) {
            (Some(token), _) => self.holder(token, now).ok_or_else(|| TokenError("the token is unknown or has expired".to_owned())),
            (None, Some(name)) => self.certified(name, now).ok_or_else(|| {
                TokenError(format!("the request carries no token, and the server's token file has no line for the certificate of `{name}`"))
            }),
            (None, None) => Err(TokenError("the request carries no token".to_owned())),
        }
    }

    /// Returns the holder of an unexpired token. Lookup is by hash, so timing reveals nothing about the token.
    #[must_use]
    pub fn holder(&self, token: &str, now: Wall) -> Option<&Holder> {
        self.lookup(&Credential::Token(hash(token)), now)
    }

    /// Returns the holder of a certificate name, if the token file lists it and it has not expired.
    fn certified(&self, name: &str, now: Wall) -> Option<&Holder> {
        self.lookup(&Credential::Certificate(name.to_owned()), now)
    }

    fn lookup(&self, credential: &Credential, now: Wall) -> Option<&Holder> {
        self.0.get(credential).filter(|holder| holder.until.is_none_or(|until| until > now))
    }

    /// Every line's holder, and its hash unless it is for a certificate.
    pub fn entries(&self) -> impl Iterator<Item = (&Holder, Option<&[u8; 32]>)> {
        self.0.iter().map(|(credential, holder)| match credential {
            Credential::Token(hash) => (holder, Some(hash)),
            Credential::Certificate(_) => (holder, None),
        })
    }

    /// Number of credentials.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }
}

/// Generates a token and its line for the token file.
pub fn new_token(name: &str, role: Role, until: Option<Wall>) -> Result<(String, String), TokenError> {
    let subject = subject(name)?;
    let mut secret = [0_u8; 24];
    let filled = SystemRandom::new().fill(&mut secret);
    filled.map_err(|_| TokenError("cannot read the system's random source".to_owned()))?;
    Ok(format_token(&subject, role, until, secret))
}

fn format_token(subject: &str, role: Role, until: Option<Wall>, secret: [u8; 24]) -> (String, String) {
    let token = format!("tg_{}", hex(&secret));
    let end = until.map_or("-".to_owned(), |u| u.0.to_string());
    let line = format!("{subject} {} {end} {}", role.as_str(), hex(&hash(&token)));
    (token, line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_valid_until_expiry() -> Result<(), TokenError> {
        let (token, line) = new_token("anna", Role::Operator, Some(Wall(1000)))?;
        let tokens = Tokens::parse(&format!("# people\n{line}\n"))?;
        assert_eq!(tokens.holder(&token, Wall(999)).map(|h| h.subject.as_str()), Some("anna"));
        assert_eq!(tokens.holder(&token, Wall(1000)), None);
        assert_eq!(tokens.holder("tg_wrong", Wall(0)), None);
        assert!(!line.contains(&token), "the token itself must not be stored");
        Ok(())
    }
    #[test]
    fn certificate_is_accepted_only_if_listed() -> Result<(), TokenError> {
        let tokens = Tokens::parse("anna operator 1000 certificate\n")?;
        assert_eq!(tokens.certified("anna", Wall(999)).map(|h| h.role), Some(Role::Operator));
        assert_eq!(tokens.certified("anna", Wall(1000)), None);
        assert_eq!(tokens.certified("bert", Wall(0)), None);
        assert_eq!(tokens.holder("certificate", Wall(0)), None, "the keyword is not a token");
        assert!(tokens.admit(None, Some("anna"), Wall(0)).is_ok());
        assert!(tokens.admit(Some("tg_wrong"), Some("anna"), Wall(0)).is_err(), "a presented token takes precedence");
        let unknown = tokens.admit(None, Some("bert"), Wall(0)).unwrap_err().to_string();
        assert!(unknown.contains("certificate of `bert`"), "{unknown}");
        Ok(())
    }
    /// Operators have files like `golden/tokens`, so its lines must stay valid in every release.
    #[test]
    fn token_file_format_is_stable() -> Result<(), TokenError> {
        let operators = [
            ("anna", Role::Operator, Some(Wall(1_790_000_000_000))),
            ("bot-1@ci", Role::Viewer, None),
            ("root.of_all", Role::Admin, None),
        ];
        let each =
            (1_u8..).zip(operators).map(|(secret, (name, role, until))| format_token(name, role, until, [secret; 24]));
        let made: Vec<(String, String)> = each.collect();
        let golden = include_str!("../golden/tokens");
        let lines: Vec<&str> = golden.lines().filter(|line| !line.starts_with('#') && !line.is_empty()).collect();
        assert_eq!(made.iter().map(|(_, line)| line.as_str()).collect::<Vec<_>>(), lines);
        let tokens = Tokens::parse(golden)?;
        for ((token, _), (subject, role, until)) in made.iter().zip(operators) {
            let holder = Holder { subject: subject.to_owned(), role, until };
            assert_eq!(tokens.holder(token, Wall(0)), Some(&holder));
        }
        assert!(made[0].0 == format!("tg_{}", "01".repeat(24)), "token format");
        Ok(())
    }
    #[test]
    fn reserved_and_malformed_subjects_are_rejected() {
        for bad in ["kernel", "two words", "line\nbreak", ""] {
            assert!(new_token(bad, Role::Viewer, None).is_err(), "{bad:?}");
        }
    }
    #[test]
    fn error_describes_the_invalid_line() {
        for (text, expected) in [
            ("anna operator", "line 1"),
            ("a b - x", "`b` is not a role"),
            ("a admin x y", "invalid expiry"),
            ("a admin +5 y", "invalid expiry"),
            ("a admin - zz", "64 hex"),
            (&format!("a admin - {}", "+f".repeat(32)), "64 hex"),
        ] {
            let error = Tokens::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
