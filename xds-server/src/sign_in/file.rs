//! The file of `--sign-in`. Its secrets are not part of the fleet, whose documents are in the store and in backups.
//!
//! To replace a session key without ending sessions, add the new one last on every server, then move it to the front,
//! and remove the old one after the maximum age.

use anyhow::{Context, Result, anyhow, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;
use tidegate_access::sign_in::SessionKeys;
use tidegate_api::sign_in::SignInSecret;
use tidegate_domain::Millis;

const DEFAULT_HOURS: u64 = 12;
const HOURS_MAX: u64 = 720;
/// The parameters on which the flow depends.
const OWN_PARAMETERS: [&str; 9] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "redirect_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];
const EXPECTED: &str = "expected YAML with `issuer` and the list `sessionKeys`, and optionally `clientSecret`, \
                        `maxAgeHours` and `authorizationParameters`";

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct RawFile {
    issuer: String,
    session_keys: Vec<String>,
    client_secret: Option<String>,
    max_age_hours: Option<u64>,
    #[serde(default)]
    authorization_parameters: BTreeMap<String, String>,
}

#[derive(Debug)]
pub(super) struct SignInFile {
    /// The only provider that gets the secrets. The author of a fleet could otherwise have them sent anywhere.
    pub(super) issuer: String,
    pub(super) keys: SessionKeys,
    pub(super) client_secret: Option<SignInSecret>,
    pub(super) max_age: Millis,
    /// Added to the address of the provider's page.
    pub(super) authorization_parameters: BTreeMap<String, String>,
}

impl SignInFile {
    pub(super) fn parse(text: &str) -> Result<Self> {
        // The parser's own message could quote a secret that was mistaken for a key.
        let raw: RawFile =
            tidegate_yaml::from_str(text).map_err(|error| anyhow!("line {}: {EXPECTED}", error.line()))?;
        ensure!(raw.issuer.starts_with("https://"), "`issuer` is not an HTTPS URL; copy `oidc.issuer` of the fleet");
        let keys = SessionKeys::parse(&raw.session_keys)
            .context("`sessionKeys` must list keys of 64 hexadecimal digits; generate one with `xds-server key`")?;
        ensure!(raw.client_secret.as_deref() != Some(""), "`clientSecret` is empty; remove it for a public client");
        let hours = raw.max_age_hours.unwrap_or(DEFAULT_HOURS);
        ensure!((1..=HOURS_MAX).contains(&hours), "`maxAgeHours` must be 1 to {HOURS_MAX}");
        for name in OWN_PARAMETERS {
            let is_set = raw.authorization_parameters.contains_key(name);
            ensure!(!is_set, "`authorizationParameters` has `{name}`, which the server decides; remove it");
        }
        Ok(Self {
            issuer: raw.issuer,
            keys,
            client_secret: raw.client_secret.map(SignInSecret),
            max_age: Millis(hours * 3_600_000),
            authorization_parameters: raw.authorization_parameters,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_key_and_quote_no_secret() {
        let good = format!("issuer: https://id.test\nsessionKeys: [{}]\nclientSecret: hunter2\n", "ab".repeat(32));
        assert_eq!(SignInFile::parse(&good).unwrap().max_age, Millis(43_200_000));
        for (text, expected) in [
            (good.replace("clientSecret:", "clientSecret"), "expected YAML"),
            (good.replace("clientSecret", "secret"), "expected YAML"),
            (good.replace("https", "http"), "`issuer` is not"),
            (good.replace("[ab", "["), "64 hexadecimal digits"),
            (format!("{good}maxAgeHours: 0"), "must be 1 to 720"),
            (format!("{good}authorizationParameters: {{ state: a }}"), "has `state`"),
        ] {
            let message = format!("{:#}", SignInFile::parse(&text).unwrap_err());
            assert!(message.contains(expected), "{message}");
            assert!(!message.contains("hunter2") && !message.contains("abab"), "{message}");
        }
    }
}
