//! Consul connection settings: agent addresses, key prefix, and credential files.

use reqwest::header::{HeaderMap, HeaderValue};
use reqwest::{Certificate, Client, Identity};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

const DEFAULT_PREFIX: &str = "tidegate";
/// Shorter than every request's timeout, so that a write to a vanished host is known to have had no effect.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// An unusable address or credential file. The message names it and gives a hint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConsulLocationError(String);

/// Credential files for Consul. They are read again after every failed request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsulAccess {
    /// PEM of the CA that signed the agents' certificates. Enables TLS.
    pub ca: Option<PathBuf>,
    /// PEMs of the client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// An ACL token with write access to the prefix.
    pub token: Option<PathBuf>,
    /// Allows plaintext to remote hosts.
    pub insecure_plaintext: bool,
}

/// The address of a store in Consul, and the credentials for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsulLocation {
    /// `HOST:PORT` of agents in one datacenter, the preferred ones first.
    pub agents: Vec<String>,
    /// The key prefix, without a leading or trailing `/`.
    pub prefix: String,
    pub access: ConsulAccess,
}

impl FromStr for ConsulLocation {
    type Err = ConsulLocationError;
    /// `consul://HOST:PORT,HOST:PORT/PREFIX`; the prefix may be left out.
    fn from_str(text: &str) -> Result<Self, ConsulLocationError> {
        let form = "write `consul://HOST:8500,HOST:8500,HOST:8500/PREFIX`";
        if text.contains(['@', '?']) {
            // Never echo a token.
            let why = "a Consul URL takes no credentials or parameters, and the token belongs in a file";
            return Err(ConsulLocationError(format!("{why}: {form}")));
        }
        let invalid = |what: &str| ConsulLocationError(format!("`{text}` is not a Consul URL ({what}): {form}"));
        let rest = text.strip_prefix(Self::SCHEME).ok_or_else(|| invalid("it does not begin with `consul://`"))?;
        let (hosts, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let agents: Vec<String> = hosts.split(',').map(str::to_owned).collect();
        for agent in &agents {
            let has_port = agent.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            if !has_port || agent.contains(['#', '\\']) || reqwest::Url::parse(&format!("http://{agent}")).is_err() {
                return Err(invalid(&format!("`{agent}` is not HOST:PORT")));
            }
        }
        let prefix = prefix.trim_matches('/');
        let prefix = if prefix.is_empty() { DEFAULT_PREFIX } else { prefix };
        Ok(Self { agents, prefix: prefix.to_owned(), access: ConsulAccess::default() })
    }
}

impl fmt::Display for ConsulLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}/{}", Self::SCHEME, self.agents.join(","), self.prefix)
    }
}

impl ConsulLocation {
    pub const SCHEME: &str = "consul://";

    pub(crate) fn url(&self, agent: &str) -> String {
        self.url_of(agent, "txn?consistent")
    }

    pub(crate) fn url_of(&self, agent: &str, path: &str) -> String {
        let scheme = if self.access.ca.is_some() { "https" } else { "http" };
        format!("{scheme}://{agent}/v1/{path}")
    }

    /// Builds a client from the current files.
    pub(crate) fn client(&self) -> Result<Client, ConsulLocationError> {
        let ConsulAccess { ca, identity, token, insecure_plaintext } = &self.access;
        let remote: Vec<&str> = self.agents.iter().map(String::as_str).filter(|agent| !is_local(agent)).collect();
        if ca.is_none() && !insecure_plaintext && !remote.is_empty() {
            let hint = "name the CA of its certificates with --store-ca, or pass --insecure-plaintext if the network is trusted";
            return Err(ConsulLocationError(format!(
                "refusing plaintext connections to {}: {hint}",
                remote.join(", ")
            )));
        }
        // A proxy or a redirect would pass the token on.
        let mut builder = Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
        builder = builder.connect_timeout(CONNECT_TIMEOUT);
        let roots = match ca {
            Some(path) => certificates(path)?,
            None => Vec::new(),
        };
        builder = builder.tls_certs_only(roots);
        if let Some((certificate, key)) = identity {
            let pem = format!("{}\n{}", read(certificate)?, secret(key)?);
            let unusable =
                format!("{} and {} must be a PEM certificate and its key", certificate.display(), key.display());
            builder = builder.identity(Identity::from_pem(pem.as_bytes()).map_err(|_| ConsulLocationError(unusable))?);
        }
        if let Some(file) = token {
            let value = HeaderValue::from_str(secret(file)?.trim()).ok().filter(|value| !value.is_empty());
            let mut value = value
                .ok_or_else(|| ConsulLocationError(format!("{} must hold an ACL token on one line", file.display())))?;
            value.set_sensitive(true);
            let mut headers = HeaderMap::new();
            headers.insert("x-consul-token", value);
            builder = builder.default_headers(headers);
        }
        let unusable = |error| format!("TLS cannot be set up ({}): check the certificate files", root_cause(&error));
        builder.build().map_err(|error| ConsulLocationError(unusable(error)))
    }
}

/// The innermost error, because reqwest's own message names only the URL.
pub(crate) fn root_cause(error: &reqwest::Error) -> String {
    let chain = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    chain.last().map(ToString::to_string).unwrap_or_default()
}

fn is_local(agent: &str) -> bool {
    let host = agent.rsplit_once(':').map_or(agent, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn certificates(path: &Path) -> Result<Vec<Certificate>, ConsulLocationError> {
    let found = Certificate::from_pem_bundle(read(path)?.as_bytes()).ok().filter(|found| !found.is_empty());
    found.ok_or_else(|| ConsulLocationError(format!("{} must hold a CA certificate as PEM", path.display())))
}

fn read(path: &Path) -> Result<String, ConsulLocationError> {
    tidegate_process::text::read_lossy(path)
        .map_err(|error| ConsulLocationError(format!("{} cannot be read: {error}", path.display())))
}

fn secret(path: &Path) -> Result<String, ConsulLocationError> {
    tidegate_process::secret::read(path).map_err(|error| ConsulLocationError(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn location_parses_and_displays() {
        for (text, shown) in [
            ("consul://a:8500,[::1]:8500/prod/tidegate/", "consul://a:8500,[::1]:8500/prod/tidegate"),
            ("consul://127.0.0.1:1", "consul://127.0.0.1:1/tidegate"),
        ] {
            assert_eq!(text.parse::<ConsulLocation>().unwrap().to_string(), shown);
        }
    }

    #[test]
    fn invalid_location_error_includes_a_hint_and_no_token() {
        for (text, what) in [
            ("http://a:8500", "does not begin"),
            ("consul://a,b:1", "`a` is not HOST:PORT"),
            ("consul://:8500", "`:8500` is not HOST:PORT"),
            ("consul://secret@a:8500", "belongs in a file"),
            ("consul://a:8500/x?token=secret", "belongs in a file"),
        ] {
            let error = text.parse::<ConsulLocation>().unwrap_err().to_string();
            assert!(error.contains(what) && error.contains("write `consul://") && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn remote_plaintext_requires_the_flag() {
        let mut location: ConsulLocation = "consul://localhost:8500,192.0.2.1:8500".parse().unwrap();
        let refused = location.client().unwrap_err().to_string();
        assert!(refused.contains("192.0.2.1:8500: name the CA") && !refused.contains("localhost"), "{refused}");
        location.access.insecure_plaintext = true;
        location.client().unwrap();
    }

    #[test]
    fn unusable_token_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut location: ConsulLocation = "consul://127.0.0.1:1".parse().unwrap();
        location.access.token = Some(file.path().to_owned());
        assert!(location.client().unwrap_err().to_string().contains("on one line"));
        std::fs::write(file.path(), "token\n").unwrap();
        location.client().unwrap();
        std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(location.client().unwrap_err().to_string().contains("chmod 600"));
    }
}
