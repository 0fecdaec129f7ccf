//! etcd connection settings: member addresses, key prefix, and credential files that are reread for each new
//! connection.

use etcd_client::{Certificate, ConnectOptions, Identity, TlsOptions};
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

/// The URL scheme of an etcd store.
const SCHEME: &str = "etcd://";
/// The default key prefix.
const PREFIX: &str = "/tidegate";
/// How long a member may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// An unusable address or credential file. The message names it and gives a hint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EtcdLocationError(String);

/// etcd TLS and authentication flags, shared by all programs that use an etcd store.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct EtcdAccess {
    /// PEM of the CA that signed the etcd members' certificates. Enables TLS.
    #[arg(long = "store-ca", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// PEM of this program's client certificate for etcd.
    #[arg(long = "store-cert", value_name = "FILE", requires = "key", requires = "ca")]
    pub certificate: Option<PathBuf>,
    /// PEM of its key, mode 0600.
    #[arg(long = "store-key", value_name = "FILE", requires = "certificate")]
    pub key: Option<PathBuf>,
    /// `USER:PASSWORD` for etcd on one line, mode 0600.
    #[arg(long = "store-user", value_name = "FILE")]
    pub user: Option<PathBuf>,
    /// The members' `--quota-backend-bytes`. The last 15 % are reserved for safety moves. Not needed from etcd 3.6,
    /// which reports it.
    #[arg(long = "store-quota", value_name = "BYTES")]
    pub quota: Option<u64>,
    /// Allows plaintext to remote hosts. Set from the program's own `--insecure-plaintext` flag.
    #[arg(skip)]
    pub insecure_plaintext: bool,
}

/// The address of an etcd store, and the credentials for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdLocation {
    /// `HOST:PORT` of members, the preferred ones first.
    pub members: Vec<String>,
    /// The key prefix, without a trailing `/`.
    pub prefix: String,
    /// Credential files and quota.
    pub access: EtcdAccess,
}

impl FromStr for EtcdLocation {
    type Err = EtcdLocationError;
    /// `etcd://HOST:PORT,HOST:PORT/PREFIX`; the prefix may be left out.
    fn from_str(text: &str) -> Result<Self, EtcdLocationError> {
        // Never echo a password.
        let shown = text.rsplit_once('@').map_or_else(|| text.to_owned(), |(_, rest)| format!("…@{rest}"));
        let invalid = |what: &str| {
            EtcdLocationError(format!(
                "`{shown}` is not an etcd URL ({what}): write `etcd://HOST:2379,HOST:2379,HOST:2379/PREFIX`"
            ))
        };
        let rest = text.strip_prefix(SCHEME).ok_or_else(|| invalid("it does not begin with `etcd://`"))?;
        if rest.contains('@') {
            return Err(invalid("user and password belong in a file of their own"));
        }
        let (hosts, prefix) = rest.find('/').map_or((rest, PREFIX), |at| rest.split_at(at));
        let members: Vec<String> = hosts.split(',').map(str::to_owned).collect();
        for member in &members {
            let is_valid =
                member.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
            if !is_valid {
                return Err(invalid(&format!("`{member}` is not HOST:PORT")));
            }
        }
        let prefix = prefix.trim_end_matches('/');
        let prefix = if prefix.is_empty() { PREFIX } else { prefix };
        Ok(Self { members, prefix: prefix.to_owned(), access: EtcdAccess::default() })
    }
}
impl fmt::Display for EtcdLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}{}", self.members.join(","), self.prefix)
    }
}

impl EtcdLocation {
    /// Returns the remote members that would be contacted in plaintext.
    fn exposed(&self) -> Vec<&str> {
        let local = |member: &str| {
            let host = member.rsplit_once(':').map_or(member, |(host, _)| host).trim_matches(['[', ']']);
            host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
        };
        if self.access.ca.is_some() {
            return Vec::new();
        }
        self.members.iter().map(String::as_str).filter(|m| !local(m)).collect()
    }
    /// Checks the settings and reads the credential files, without contacting etcd.
    pub fn check(&self) -> Result<(), EtcdLocationError> {
        self.options().map(drop)
    }
    pub(crate) fn url(&self, member: &str) -> String {
        let scheme = if self.access.ca.is_some() { "https" } else { "http" };
        format!("{scheme}://{member}")
    }
    /// Builds connect options from the current files, so that a renewed certificate or password applies from the next
    /// connection.
    pub(crate) fn options(&self) -> Result<ConnectOptions, EtcdLocationError> {
        let EtcdAccess { ca, certificate, key, user, quota: _, insecure_plaintext } = &self.access;
        let exposed = self.exposed();
        if !exposed.is_empty() && !insecure_plaintext {
            let hint = "name the CA of its certificates with --store-ca, or pass --insecure-plaintext if the network is trusted";
            return Err(EtcdLocationError(format!("refusing plaintext connections to {}: {hint}", exposed.join(", "))));
        }
        let mut options = ConnectOptions::new()
            .with_connect_timeout(CONNECT_TIMEOUT)
            .with_tcp_keepalive(Duration::from_secs(10))
            // Make a member without a leader fail immediately instead of waiting for one.
            .with_require_leader(true)
            .with_auto_token_refresh(true);
        if let Some(ca) = ca {
            let mut tls = TlsOptions::new().ca_certificate(Certificate::from_pem(read(ca)?));
            if let (Some(certificate), Some(key)) = (certificate, key) {
                tls = tls.identity(Identity::from_pem(read(certificate)?, secret(key)?));
            }
            options = options.with_tls(tls);
        }
        if let Some(file) = user {
            let text = secret(file)?;
            let line = text.trim_end_matches(['\r', '\n']);
            let (name, password) = line
                .split_once(':')
                .filter(|(name, _)| !name.is_empty())
                .ok_or_else(|| EtcdLocationError(format!("{} must hold one line `USER:PASSWORD`", file.display())))?;
            options = options.with_user(name, password);
        }
        Ok(options)
    }
}

fn read(path: &Path) -> Result<String, EtcdLocationError> {
    tidegate_process::text::read_lossy(path)
        .map_err(|e| EtcdLocationError(format!("{} cannot be read: {e}", path.display())))
}
fn secret(path: &Path) -> Result<String, EtcdLocationError> {
    tidegate_process::secret::read(path).map_err(|error| EtcdLocationError(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn location_parses_and_displays() {
        let location: EtcdLocation = "etcd://a:2379,[::1]:2379/prod/tidegate/".parse().unwrap();
        assert_eq!((location.members.len(), location.prefix.as_str()), (2, "/prod/tidegate"));
        assert_eq!(location.to_string(), "etcd://a:2379,[::1]:2379/prod/tidegate");
        assert_eq!(location.exposed(), ["a:2379"]);
        for (text, prefix) in [("etcd://127.0.0.1:1", PREFIX), ("etcd://127.0.0.1:1/", PREFIX)] {
            assert_eq!(text.parse::<EtcdLocation>().unwrap().prefix, prefix);
        }
    }
    #[test]
    fn invalid_location_error_includes_a_hint() {
        for (text, what) in [
            ("/var/lib/tidegate", "does not begin"),
            ("etcd://", "`` is not HOST:PORT"),
            ("etcd://a,b:1", "`a` is not HOST:PORT"),
            ("etcd://a:2379,:2379", "`:2379` is no"),
            ("etcd://root:secret@a:2379", "file of their own"),
        ] {
            let error = text.parse::<EtcdLocation>().unwrap_err().to_string();
            assert!(error.contains(what) && error.contains("write `etcd://") && !error.contains("secret"), "{error}");
        }
    }
    #[test]
    fn client_certificate_requires_key_and_ca() {
        #[derive(Debug, clap::Parser)]
        struct Program {
            #[command(flatten)]
            access: EtcdAccess,
        }
        let read = |args: &[&str]| <Program as clap::Parser>::try_parse_from([&["program"], args].concat());
        let alone = read(&["--store-cert", "own.pem"]).unwrap_err().to_string();
        assert!(alone.contains("--store-key") && alone.contains("--store-ca"), "{alone}");
        let whole =
            read(&["--store-cert", "own.pem", "--store-key", "own.key", "--store-ca", "ca.pem"]).unwrap().access;
        assert_eq!(whole.key, Some("own.key".into()));
    }
    #[test]
    fn remote_plaintext_requires_the_flag() {
        let mut location: EtcdLocation = "etcd://localhost:2379,10.0.1.5:2379".parse().unwrap();
        let refused = location.options().unwrap_err().to_string();
        assert!(refused.contains("10.0.1.5:2379: name the CA") && !refused.contains("localhost"), "{refused}");
        location.access.insecure_plaintext = true;
        location.options().unwrap();
    }
    #[test]
    fn secrets_that_others_can_read_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("etcd.user");
        let mut location: EtcdLocation = "etcd://127.0.0.1:1".parse().unwrap();
        location.access.user = Some(file.clone());
        assert!(location.options().unwrap_err().to_string().contains("cannot be read"));
        std::fs::write(&file, "tidegate:pass:word\n").unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(location.options().unwrap_err().to_string().contains("chmod 600"));
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        location.options().unwrap();
        std::fs::write(&file, "no colon").unwrap();
        assert!(location.options().unwrap_err().to_string().contains("USER:PASSWORD"));
    }
}
