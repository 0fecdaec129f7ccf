//! Keeps the server's own secrets from being sent as the credential of a database or a feed.
//!
//! The author of a Database or Signals file chooses both a credential and the host that gets it, and need not be the
//! person who runs the server. A fleet's documents name no credential of a server, and flags are trusted.
//!
//! A file is checked each time that it is read, because links change and keys rotate. Its content is compared as well
//! as its path, because hard links and mounts give a file many paths. All checks of files block.

use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use tidegate_feeds::KeyGuard;
use tidegate_process::{secret, text};

/// The variables with a secret that the server or its libraries use. A URL may include a password.
const SECRET_VARIABLES: [&str; 10] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
    "ALL_PROXY",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "TIDEGATE_ALERTMANAGER",
    "TIDEGATE_FLAGS",
];
/// The variables that name a file with the server's identity at a cloud.
const IDENTITY_VARIABLES: [&str; 4] = [
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
];
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io";
/// The hexadecimal digits after the prefix of an access token.
const TOKEN_DIGITS: usize = 48;

/// The files and directories that hold the server's secrets.
#[derive(Debug, Default)]
pub(crate) struct OwnSecrets {
    /// What protects Tidegate itself. It is sent to neither feeds nor databases.
    private: Vec<PathBuf>,
    /// Credentials for clouds and monitoring. Feeds call the same services, so they may use these.
    shared_with_feeds: Vec<PathBuf>,
}

impl OwnSecrets {
    /// Adds the paths that no flag names.
    pub(crate) fn new(mut private: Vec<PathBuf>, mut shared_with_feeds: Vec<PathBuf>) -> Self {
        private.push("/proc".into());
        shared_with_feeds.push(SERVICE_ACCOUNT_DIR.into());
        shared_with_feeds.extend(IDENTITY_VARIABLES.into_iter().filter_map(std::env::var_os).map(PathBuf::from));
        Self { private, shared_with_feeds }
    }

    /// Reads a database's password from a file.
    pub(crate) fn password_in_file(&self, path: &Path) -> Result<String> {
        let shown = path.display();
        // Opening a pipe would block until something writes to it.
        ensure!(path.is_file() || !path.exists(), "{shown} is not a regular file; name the password's file");
        let content = secret::read(path)?;
        let is_own = self.is_private(path, &content) || is_among(&self.shared_with_feeds, path, &content);
        ensure!(!is_own, "{shown} holds a secret of the server; give the database a password and a file of its own");
        // This covers the files that no flag names, such as systemd's environment file.
        ensure!(!content.trim().contains('\n'), "{shown} has several lines; leave only the password in it");
        Ok(content.trim_end_matches('\n').to_owned())
    }

    fn is_private(&self, path: &Path, content: &str) -> bool {
        has_private_format(content) || is_among(&self.private, path, content)
    }
}

impl KeyGuard for OwnSecrets {
    fn forbids(&self, path: &Path, key: &str) -> bool {
        self.is_private(path, key)
    }
}

/// Reads a database's password from an environment variable.
pub(crate) fn password_in_variable(name: &str) -> Result<String> {
    let is_own = SECRET_VARIABLES.iter().any(|own| own.eq_ignore_ascii_case(name));
    ensure!(!is_own, "{name} is reserved for the server; put the password in another variable");
    // The error of `var` is dropped, because it can quote the value.
    let value = std::env::var(name).ok().context("the server's environment has no such variable")?;
    ensure!(!has_private_format(&value), "{name} holds a key or an access token; name the password's variable");
    Ok(value)
}

/// Whether the file at `path` is one of `secrets`, lies below one, or has the same `content` as one.
fn is_among(secrets: &[PathBuf], path: &Path, content: &str) -> bool {
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let content = content.trim();
    let has_content = |own: &Path| own.is_file() && text::read(own).is_ok_and(|found| found.trim() == content);
    let mut existing = secrets.iter().filter_map(|own| own.canonicalize().ok());
    existing.any(|own| target.starts_with(&own) || (!content.is_empty() && has_content(&own)))
}

/// Recognises PEM, session keys and access tokens, which an operator may also keep in files that no flag names.
fn has_private_format(content: &str) -> bool {
    // Google's credentials have PEM inside a JSON string, so no line starts with it.
    let is_pem = content.lines().any(|line| line.starts_with("-----BEGIN "));
    is_pem || content.contains("sessionKeys") || is_access_token(content.trim())
}

fn is_access_token(word: &str) -> bool {
    let Some(("tg" | "tgs", digits)) = word.split_once('_') else { return false };
    digits.len() == TOKEN_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;
    use tempfile::{TempDir, tempdir};
    use tidegate_api::tokens::{Role, new_token};
    use tidegate_process::file::{Mode, replace_file};

    fn write(dir: &TempDir, name: &str, content: &str) -> PathBuf {
        let path = dir.path().join(name);
        replace_file(&path, content, Mode::PRIVATE).unwrap();
        path
    }

    fn assert_never_sent(secrets: &OwnSecrets, path: &Path) {
        let content = fs::read_to_string(path).unwrap();
        assert!(secrets.forbids(path, content.trim()), "{}", path.display());
        let error = secrets.password_in_file(path).unwrap_err().to_string();
        assert!(error.contains("a secret of the server") && !error.contains(content.trim()), "{error}");
    }

    #[test]
    fn own_file_is_refused_by_every_path_and_after_a_rotation() -> Result<()> {
        let dir = tempdir()?;
        let at = |name: &str| dir.path().join(name);
        let secrets = OwnSecrets::new(vec![at("keyring"), at("store")], Vec::new());
        write(&dir, "keyring", "first key\n");
        write(&dir, "copy", "first key");
        fs::create_dir(at("store"))?;
        write(&dir, "store/data", "some records");
        symlink(at("keyring"), at("link"))?;
        symlink(at("store"), at("linked-store"))?;
        fs::hard_link(at("keyring"), at("hard-link"))?;
        for name in ["keyring", "copy", "link", "hard-link", "store/../keyring", "store/data", "linked-store/data"] {
            assert_never_sent(&secrets, &at(name));
        }
        write(&dir, "keyring", "second key\n");
        assert_never_sent(&secrets, &write(&dir, "copy", "second key"));
        Ok(())
    }

    #[test]
    fn link_into_proc_is_refused() -> Result<()> {
        let dir = tempdir()?;
        let link = dir.path().join("link");
        symlink("/proc/self/status", &link)?;
        assert!(OwnSecrets::new(Vec::new(), Vec::new()).forbids(&link, "anything"));
        Ok(())
    }

    #[test]
    fn keys_and_tokens_that_no_flag_names_are_refused() -> Result<()> {
        let dir = tempdir()?;
        let secrets = OwnSecrets::default();
        let (token, _) = new_token("anna", Role::Admin, None)?;
        let pem = "a comment\n-----BEGIN PRIVATE KEY-----\nAAAA\n";
        for content in [token.as_str(), pem, "issuer: https://id.test\nsessionKeys: [ab]\n"] {
            assert_never_sent(&secrets, &write(&dir, "file", content));
        }
        let error = secrets.password_in_file(&write(&dir, "server.env", "A=1\nB=2\n")).unwrap_err();
        assert!(error.to_string().contains("several lines"), "{error}");
        Ok(())
    }

    #[test]
    fn real_credentials_beside_the_secrets_are_accepted() -> Result<()> {
        let dir = tempdir()?;
        let metrics = write(&dir, "metrics.key", "user:metrics");
        let secrets = OwnSecrets::new(vec![write(&dir, "store", "own")], vec![metrics.clone()]);
        // Kubernetes mounts each key of a Secret as a link.
        let mounted = dir.path().join("password");
        symlink(write(&dir, "store-password", "tg_two words \n"), &mounted)?;
        assert_eq!(secrets.password_in_file(&mounted)?, "tg_two words ");
        let google = r#"{"private_key": "-----BEGIN PRIVATE KEY-----\nAAAA\n"}"#;
        for key in [google, "[default]\naws_access_key_id = A\naws_secret_access_key = B"] {
            assert!(!secrets.forbids(&write(&dir, "feed.key", key), key), "{key}");
        }
        assert!(!secrets.forbids(&metrics, "user:metrics"));
        assert!(secrets.password_in_file(&metrics).is_err(), "only feeds may share it");
        Ok(())
    }

    #[test]
    fn only_the_variables_of_the_server_are_refused() -> Result<()> {
        for name in ["AWS_SECRET_ACCESS_KEY", "https_proxy"] {
            assert!(password_in_variable(name).is_err_and(|error| error.to_string().contains("reserved")), "{name}");
        }
        assert_eq!(password_in_variable("PATH")?, std::env::var("PATH")?);
        Ok(())
    }
}
