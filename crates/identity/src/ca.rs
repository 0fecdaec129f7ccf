//! A built-in CA for operators without a PKI: a directory with its certificate, its key, and the certificates that it
//! issued.
//!
//! Only [`CertificateAuthority::renew`] and the steps of [`CaRotationStep`] replace files, and they do so
//! atomically. The caller supplies the time.

use crate::certificate::day;
use crate::role::{Roles, domain_of};
use crate::{Certificate, ComponentId, ComponentRole, IdentityError, is_domain};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use tidegate_process::file::{Mode, replace_file};
use tidegate_process::secret;
use time::OffsetDateTime;

/// The CA certificates. Every component gets this file.
pub const CA: &str = "ca.pem";
/// The signing key. Its holder can impersonate any component.
pub const CA_KEY: &str = "ca.key";
/// The key of a new CA that is already trusted but does not sign yet.
const NEXT_KEY: &str = "ca-next.key";
/// A CA's validity in days.
pub const CA_DAYS: u32 = 3_650;
/// A component certificate's validity in days.
pub const DAYS: u32 = 365;
const DAY: i64 = 86_400;
/// Allowed clock skew in seconds.
const SKEW: i64 = 3_600;

/// The three steps of a CA rotation. Every component must have each step's `ca.pem` before the next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CaRotationStep {
    /// Trust a new CA alongside the old one, which still signs.
    Add,
    /// Sign with the new CA. Both are trusted.
    Use,
    /// Stop trusting the old CA.
    Drop,
}

/// A CA loaded from its directory.
#[derive(Debug)]
pub struct CertificateAuthority {
    dir: PathBuf,
    domain: String,
    issuer: Issuer<'static, KeyPair>,
    /// All trusted CA certificates with their PEM text. The signing one is first.
    trusted: Vec<(String, Certificate)>,
}

fn rcgen_error(what: &str) -> impl Fn(rcgen::Error) -> IdentityError + '_ {
    move |error| IdentityError::new(format!("{what}: {error}"))
}

/// Writes a file atomically.
fn write(path: &Path, text: &str, mode: Mode) -> Result<(), IdentityError> {
    replace_file(path, text, mode).map_err(|e| IdentityError::new(format!("{} cannot be written: {e}", path.display())))
}

fn timestamp(seconds: i64) -> Result<OffsetDateTime, IdentityError> {
    OffsetDateTime::from_unix_timestamp(seconds).map_err(|_| IdentityError::new("the number of days is out of range"))
}

/// Generates a P-256 key. rcgen's default is P-384, which an Envoy with the bootstrap of 0.3.0 or earlier refuses.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Generates a new CA's key and certificate.
fn new_ca(domain: &str, now: i64, days: u32) -> Result<(KeyPair, String), IdentityError> {
    let failed = rcgen_error("cannot create the CA");
    let key = generate_key().map_err(&failed)?;
    let mut params = CertificateParams::default();
    // Two CAs of one domain need different names, because verifiers look up the issuer by name.
    let last_bytes: Vec<u8> = key.public_key_raw().iter().rev().take(3).copied().collect();
    let key_suffix = hex::encode(last_bytes);
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, format!("Tidegate authority {domain} {} {key_suffix}", day(now)));
    params.subject_alt_names = vec![SanType::URI(ia5_string(&format!("spiffe://{domain}"))?)];
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = timestamp(now - SKEW)?;
    params.not_after = timestamp(now + i64::from(days) * DAY)?;
    let certificate = params.self_signed(&key).map_err(&failed)?;
    Ok((key, certificate.pem()))
}

fn ia5_string(text: &str) -> Result<Ia5String, IdentityError> {
    Ia5String::try_from(text)
        .map_err(|_| IdentityError::new(format!("`{text}` has a character that is not allowed in a certificate")))
}

/// Splits a PEM text into certificates, each with its own text.
fn split_pem(text: &str) -> Result<Vec<(String, CertificateDer<'static>)>, rustls::pki_types::pem::Error> {
    let blocks = text.split_inclusive("-----END CERTIFICATE-----").filter(|part| !part.trim().is_empty());
    blocks.map(|part| Ok((format!("{}\n", part.trim()), CertificateDer::from_pem_slice(part.as_bytes())?))).collect()
}

impl CertificateAuthority {
    /// Creates a CA in `dir` for the trust domain `domain`, unless one exists. `now` is in seconds since 1970.
    pub fn init(dir: &Path, domain: &str, now: i64, days: u32) -> Result<Self, IdentityError> {
        if !is_domain(domain) {
            return Err(IdentityError::new(format!(
                "`{domain}` is not a trust domain: use lower-case letters, digits, `-`, `_`, `.`"
            )));
        }
        for name in [CA, CA_KEY, NEXT_KEY] {
            let path = dir.join(name);
            if path.exists() {
                let hint = "`tidegate pki rotate --ca add` begins a new one; or name another directory with --dir";
                return Err(IdentityError::new(format!(
                    "{} already exists and was not changed: {hint}",
                    path.display()
                )));
            }
        }
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(|e| IdentityError::new(format!("{} cannot be created: {e}", dir.display())))?;
        let (key, certificate) = new_ca(domain, now, days)?;
        write(&dir.join(CA_KEY), &key.serialize_pem(), Mode::PRIVATE)?;
        write(&dir.join(CA), &certificate, Mode::PUBLIC)?;
        Self::open(dir)
    }

    /// Opens the CA in `dir`.
    pub fn open(dir: &Path) -> Result<Self, IdentityError> {
        let ca = dir.join(CA);
        let key_file = dir.join(CA_KEY);
        if !ca.exists() {
            return Err(IdentityError::new(format!(
                "{} does not exist: `tidegate pki init` creates a CA",
                ca.display()
            )));
        }
        let key = KeyPair::from_pem(&secret::read(&key_file)?)
            .map_err(|e| IdentityError::new(format!("{} holds no usable key: {e}", key_file.display())))?;
        let broken = |why: &str| IdentityError::new(format!("{} {why}: restore both files from a copy", ca.display()));
        let text = tidegate_process::text::read_lossy(&ca).map_err(|e| broken(&format!("cannot be read ({e})")))?;
        let mut trusted = split_pem(&text).map_err(|e| broken(&format!("cannot be read ({e})")))?;
        let signing = trusted.iter().position(|(_, der)| matches_key(der, &key));
        let signing =
            signing.ok_or_else(|| broken(&format!("has no certificate for the key in {}", key_file.display())))?;
        trusted.swap(0, signing);
        let issuer = Issuer::from_ca_cert_der(&trusted[0].1, key).map_err(rcgen_error("the CA cannot be used"))?;
        let mut parsed = Vec::new();
        for (pem, der) in trusted {
            let certificate = Certificate::read(&der).ok_or_else(|| broken("cannot be read"))?;
            parsed.push((pem, certificate));
        }
        let (_, signing_certificate) = &parsed[0];
        let domain = signing_certificate.id().and_then(domain_of);
        let domain = domain.ok_or_else(|| broken("names no trust domain"))?.to_owned();
        Ok(Self { dir: dir.to_owned(), domain, issuer, trusted: parsed })
    }

    /// The trust domain of its ids.
    #[must_use]
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// The signing CA's certificate.
    #[must_use]
    pub fn signing_certificate(&self) -> &Certificate {
        &self.trusted[0].1
    }

    /// Whether a certificate's validity was capped by its CA's expiry.
    #[must_use]
    pub fn is_capped_by_ca(&self, certificate: &Certificate) -> bool {
        self.trusted.iter().any(|(_, ca)| ca.not_after == certificate.not_after)
    }

    /// Writes a new certificate and its key to `out`, mode 0600. Never overwrites a file.
    pub fn issue(
        &self,
        component: &ComponentId,
        hosts: &[String],
        now: i64,
        days: u32,
        out: &Path,
    ) -> Result<Certificate, IdentityError> {
        if out.exists() {
            let hint = format!(
                "`tidegate pki rotate {}` renews it; for other names, write a new file with --out",
                out.display()
            );
            return Err(IdentityError::new(format!("{} already exists and was not changed: {hint}", out.display())));
        }
        self.sign(&component.id(&self.domain), hosts, now, i64::from(days) * DAY, out)
    }

    /// Replaces the key and certificate in `file`, keeping the id and hosts. The validity stays the same, unless `days`
    /// is given or it was capped by the CA's expiry. An error changes nothing.
    pub fn renew(&self, file: &Path, now: i64, days: Option<u32>) -> Result<Certificate, IdentityError> {
        let old = issued(file)?;
        let id = old.id().filter(|id| domain_of(id) == Some(&self.domain));
        let id = id.ok_or_else(|| {
            IdentityError::new(format!(
                "{}: `{}` is not in the trust domain {}: renew it with the CA that issued it",
                file.display(),
                old.display_name(),
                self.domain
            ))
        })?;
        let validity = match days {
            Some(days) => i64::from(days) * DAY,
            // A validity capped by the old CA's expiry must not carry over.
            None if self.is_capped_by_ca(&old) => i64::from(DAYS) * DAY,
            None => old.not_after - old.not_before - SKEW,
        };
        self.sign(id, &old.hosts, now, validity, file)
    }

    fn sign(
        &self,
        id: &str,
        hosts: &[String],
        now: i64,
        validity: i64,
        out: &Path,
    ) -> Result<Certificate, IdentityError> {
        let ca_expiry = self.signing_certificate().not_after;
        if ca_expiry <= now {
            let hint = "`tidegate pki rotate --ca add` begins a new one";
            return Err(IdentityError::new(format!("the CA expired on {}: {hint}", day(ca_expiry))));
        }
        let failed = rcgen_error("cannot create the certificate");
        let key = generate_key().map_err(&failed)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, id.rsplit('/').next().unwrap_or(id));
        params.subject_alt_names = vec![SanType::URI(ia5_string(id)?)];
        for host in hosts {
            params.subject_alt_names.push(match host.parse::<IpAddr>() {
                Ok(ip) => SanType::IpAddress(ip),
                Err(_) => SanType::DnsName(ia5_string(host)?),
            });
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Only servers, database agents and the witnesses of clusters accept connections.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let role = Roles::default().of(id).map(|component| component.role);
        if role.is_some_and(|role| role.accepts_connections() || role == ComponentRole::Cluster) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        // A certificate never outlives its CA.
        let ends = (now + validity).min(ca_expiry);
        params.not_before = timestamp(now - SKEW)?;
        params.not_after = timestamp(ends)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(&failed)?;
        write(out, &format!("{}{}", certificate.pem(), key.serialize_pem()), Mode::PRIVATE)?;
        Certificate::read(certificate.der()).ok_or_else(|| IdentityError::new("the new certificate cannot be read"))
    }

    /// Returns the certificates issued into the CA's directory, sorted by file name.
    #[must_use]
    pub fn issued(&self) -> Vec<(PathBuf, Certificate)> {
        let files = fs::read_dir(&self.dir).into_iter().flatten().filter_map(|entry| Some(entry.ok()?.path()));
        let files = files.filter(|path| path.extension().is_some_and(|end| end == "pem") && *path != self.dir.join(CA));
        let mut all: Vec<_> = files.filter_map(|path| Some((path.clone(), issued(&path).ok()?))).collect();
        all.sort_by(|a, b| a.0.cmp(&b.0));
        all
    }

    fn trusted_pem(&self) -> String {
        self.trusted.iter().map(|(lines, _)| lines.as_str()).collect()
    }

    /// Performs one step of a CA rotation and returns the updated CA. If another step is due, the error names it and
    /// nothing changes.
    pub fn rotate(&self, step: CaRotationStep, now: i64) -> Result<Self, IdentityError> {
        let next = self.dir.join(NEXT_KEY);
        // The files show how far a rotation has come: `Add` leaves the next key and a second trusted CA, `Use` renames
        // that key, and `Drop` removes the old CA.
        let due = if next.exists() {
            CaRotationStep::Use
        } else if self.trusted.len() > 1 {
            CaRotationStep::Drop
        } else {
            CaRotationStep::Add
        };
        if step != due {
            return Err(IdentityError::new(match due {
                CaRotationStep::Add => "no CA rotation is in progress: start one with `tidegate pki rotate --ca add`",
                CaRotationStep::Use => "the new CA does not sign yet: run `tidegate pki rotate --ca use`",
                CaRotationStep::Drop => "the old CA is still trusted: run `tidegate pki rotate --ca drop`",
            }));
        }
        let signed_by_old_ca = |(_, certificate): &(PathBuf, Certificate)| {
            certificate.issuer != self.signing_certificate().subject && certificate.not_after > now
        };
        if step == CaRotationStep::Drop
            && let Some((file, _)) = self.issued().into_iter().find(signed_by_old_ca)
        {
            let hint = "renew it with `tidegate pki rotate --all`, or delete it if it is no longer needed";
            return Err(IdentityError::new(format!("{} is still signed by the old CA: {hint}", file.display())));
        }
        match step {
            CaRotationStep::Add => {
                let (key, certificate) = new_ca(&self.domain, now, CA_DAYS)?;
                // Write the key first, because trusting a CA whose key is lost would leave the rotation stuck.
                write(&next, &key.serialize_pem(), Mode::PRIVATE)?;
                write(&self.dir.join(CA), &format!("{}{certificate}", self.trusted_pem()), Mode::PUBLIC)?;
            }
            CaRotationStep::Use => fs::rename(&next, self.dir.join(CA_KEY))
                .map_err(|e| IdentityError::new(format!("{} cannot be activated: {e}", next.display())))?,
            CaRotationStep::Drop => write(&self.dir.join(CA), &self.trusted[0].0, Mode::PUBLIC)?,
        }
        Self::open(&self.dir)
    }
}

/// Reads the first certificate in a file.
pub fn issued(file: &Path) -> Result<Certificate, IdentityError> {
    let shown = file.display();
    let text = tidegate_process::text::read_lossy(file)
        .map_err(|e| IdentityError::new(format!("{shown} cannot be read: {e}")))?;
    let der = CertificateDer::from_pem_slice(text.as_bytes())
        .map_err(|e| IdentityError::new(format!("{shown} holds no certificate: {e}")))?;
    Certificate::read(&der).ok_or_else(|| IdentityError::new(format!("the certificate in {shown} cannot be read")))
}

/// Whether the certificate is for this key.
fn matches_key(der: &CertificateDer<'_>, key: &KeyPair) -> bool {
    let parsed = rustls::server::ParsedCertificate::try_from(der);
    parsed.is_ok_and(|parsed| parsed.subject_public_key_info().as_ref() == key.subject_public_key_info())
}
