//! Reads certificates, keys and CA bundles, and reads them again when the files change.

use super::PROVIDER;
use crate::{Certificate, IdentityError, day};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use std::fmt::Debug;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Minimum time between two looks at the same files.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Files from which a value is read.
pub(super) trait Source: Debug {
    type Value: Debug;
    fn paths(&self) -> Vec<&str>;
    fn read(&self) -> Result<Self::Value, IdentityError>;
    /// Fails if peers would reject the value now.
    fn check_dates(&self, value: &Self::Value) -> Result<(), IdentityError>;
}

/// The paths of a certificate chain and its private key. They may be the same file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyPairPaths {
    pub certificate: String,
    pub key: String,
}

impl Source for KeyPairPaths {
    type Value = Arc<CertifiedKey>;

    fn paths(&self) -> Vec<&str> {
        vec![&self.certificate, &self.key]
    }

    fn read(&self) -> Result<Self::Value, IdentityError> {
        let Self { certificate, key } = self;
        let chain = certificates(certificate)?;
        // The parser's own error could quote a part of the key.
        let no_key = |_| IdentityError(format!("{key} holds no private key; write it as unencrypted PEM"));
        let private = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(no_key)?;
        CertifiedKey::from_der(chain, private, &PROVIDER).map(Arc::new).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => IdentityError(format!(
                "{key} is not the key of the first certificate in {certificate}; use the key that it was issued for"
            )),
            other => IdentityError(format!(
                "{certificate} and {key} cannot be used ({other}); use an X.509 v3 certificate with an RSA (2048 bits \
                 or more), P-256 or P-384 key"
            )),
        })
    }

    fn check_dates(&self, pair: &Self::Value) -> Result<(), IdentityError> {
        pair.cert.first().map_or(Ok(()), |leaf| check_dates(&self.certificate, leaf))
    }
}

/// The path of a CA bundle.
#[derive(Debug)]
pub(super) struct CaPath(pub(super) String);

#[derive(Debug)]
pub(super) struct Authorities {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
}

impl Source for CaPath {
    type Value = Arc<Authorities>;

    fn paths(&self) -> Vec<&str> {
        vec![&self.0]
    }

    fn read(&self) -> Result<Self::Value, IdentityError> {
        let certificates = certificates(&self.0)?;
        let mut roots = RootCertStore::empty();
        let (added, _ignored) = roots.add_parsable_certificates(certificates.iter().cloned());
        if added == 0 {
            return Err(IdentityError(format!("{} holds no usable CA certificate; replace the file", self.0)));
        }
        Ok(Arc::new(Authorities { roots: Arc::new(roots), certificates }))
    }

    /// A bundle may keep expired CAs, as long as one is valid.
    fn check_dates(&self, authorities: &Self::Value) -> Result<(), IdentityError> {
        let each = authorities.certificates.iter().map(|certificate| check_dates(&self.0, certificate));
        each.reduce(Result::or).unwrap_or(Ok(()))
    }
}

fn read(path: &str) -> Result<Vec<u8>, IdentityError> {
    tidegate_process::text::read_lossy(path.as_ref())
        .map(String::into_bytes)
        .map_err(|error| IdentityError(format!("{path} cannot be read: {error}; check the path and its permissions")))
}

fn certificates(path: &str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let all = CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<Vec<_>, _>>();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        _ => Err(IdentityError(format!("{path} holds no certificate; write it as PEM"))),
    }
}

pub(super) fn check_dates(path: &str, der: &[u8]) -> Result<(), IdentityError> {
    let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
    let problem = match Certificate::read(der) {
        None => "is malformed; replace it".to_owned(),
        Some(found) if found.not_after < now => format!("expired on {}; renew it", day(found.not_after)),
        Some(found) if found.not_before > now => {
            format!("is not valid until {}; check the clock", day(found.not_before))
        }
        Some(_) => return Ok(()),
    };
    Err(IdentityError(format!("the certificate in {path} {problem}")))
}

fn read_valid<S: Source>(source: &S) -> Result<S::Value, IdentityError> {
    let value = source.read()?;
    source.check_dates(&value).map(|()| value)
}

/// Checks that the files hold a certificate that is valid now, and its key. Returns the certificate.
pub fn check_key_pair(paths: &KeyPairPaths) -> Result<Option<Certificate>, IdentityError> {
    Ok(read_valid(paths)?.cert.first().and_then(|leaf| Certificate::read(leaf)))
}

/// Checks that the file holds a CA certificate that is valid now.
pub fn check_ca_file(path: &str) -> Result<(), IdentityError> {
    read_valid(&CaPath(path.to_owned())).map(drop)
}

/// The latest usable value of a source. Files that are missing, mismatched or expired never replace a loaded value.
#[derive(Debug)]
pub(super) struct Watched<S: Source> {
    pub(super) source: S,
    state: Mutex<WatchState<S::Value>>,
}

#[derive(Debug)]
struct WatchState<V> {
    value: Option<V>,
    checked: Option<Instant>,
    /// The stamp of each file when the value was read.
    stamps: Vec<Option<FileStamp>>,
    /// The last error that was logged, so that it is not logged again at every check.
    logged: Option<IdentityError>,
}

/// The inode and change time of a file, which differ once it has been rewritten or replaced.
#[derive(Debug, PartialEq, Eq)]
struct FileStamp {
    inode: u64,
    changed_seconds: i64,
    changed_nanos: i64,
}

impl FileStamp {
    fn of(path: impl AsRef<std::path::Path>) -> Option<Self> {
        let file = std::fs::metadata(path).ok()?;
        Some(Self { inode: file.ino(), changed_seconds: file.ctime(), changed_nanos: file.ctime_nsec() })
    }
}

impl<S: Source<Value: Clone>> Watched<S> {
    pub(super) fn new(source: S) -> Self {
        Self { source, state: Mutex::new(WatchState { value: None, checked: None, stamps: Vec::new(), logged: None }) }
    }

    /// Returns `None` if the files have never been usable.
    pub(super) fn get(&self) -> Option<S::Value> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.checked.is_none_or(|checked| checked.elapsed() >= RECHECK_INTERVAL) {
            state.checked = Some(Instant::now());
            self.reload(&mut state);
        }
        state.value.clone()
    }

    fn reload(&self, state: &mut WatchState<S::Value>) {
        let stamps: Vec<_> = self.source.paths().into_iter().map(FileStamp::of).collect();
        if stamps == state.stamps {
            return;
        }
        // With nothing else to use, an expired certificate at least gives the peer a clear error.
        let read = if state.value.is_some() { read_valid(&self.source) } else { self.source.read() };
        match read {
            Ok(value) => {
                let previous = state.value.replace(value);
                if previous.is_some() {
                    tracing::info!(files = ?self.source.paths(), "reloaded TLS files");
                }
                state.stamps = stamps;
                state.logged = None;
            }
            Err(error) if state.logged.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::error!(keeps_previous = state.value.is_some(), "{error}");
                state.logged = Some(error);
            }
        }
    }
}
