//! Parses the certificate fields used for roles and messages. Verification happens elsewhere.

use rustls::CertificateError;
use std::net::IpAddr;
use time::OffsetDateTime;
use x509_parser::extensions::GeneralName;

/// The readable part of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// Its URIs; a SPIFFE certificate has exactly one.
    pub ids: Vec<String>,
    /// Host names and IP addresses that it is valid for.
    pub hosts: Vec<String>,
    /// Start of validity, in seconds since 1970.
    pub not_before: i64,
    /// End of validity, in seconds since 1970.
    pub not_after: i64,
    /// The subject's distinguished name.
    pub subject: String,
    /// The issuer's distinguished name, unverified.
    pub issuer: String,
}

impl Certificate {
    /// Parses DER. Returns `None` if it is not a certificate.
    #[must_use]
    pub fn read(der: &[u8]) -> Option<Self> {
        let (_, found) = x509_parser::parse_x509_certificate(der).ok()?;
        let names = found.subject_alternative_name().ok()?.map(|names| names.value.general_names.clone());
        let mut ids = Vec::new();
        let mut hosts = Vec::new();
        for name in names.into_iter().flatten() {
            match name {
                GeneralName::URI(id) => ids.push(id.to_owned()),
                GeneralName::DNSName(host) => hosts.push(host.to_owned()),
                GeneralName::IPAddress(bytes) => hosts.extend(ip(bytes).map(|ip| ip.to_string())),
                _ => {}
            }
        }
        Some(Self {
            ids,
            hosts,
            not_before: found.validity().not_before.timestamp(),
            not_after: found.validity().not_after.timestamp(),
            subject: found.subject().to_string(),
            issuer: found.issuer().to_string(),
        })
    }

    /// Its SPIFFE id. A certificate with several URIs has none (X.509-SVID standard, section 2).
    #[must_use]
    pub fn id(&self) -> Option<&str> {
        match self.ids.as_slice() {
            [id] => Some(id),
            _ => None,
        }
    }

    /// The name to use in messages.
    #[must_use]
    pub fn display_name(&self) -> &str {
        self.id().unwrap_or(&self.subject)
    }

    /// Explains why `error` rejects this certificate, with a hint. `ca` is the path of the trusted CA file.
    pub(crate) fn rejection_message(&self, error: &rustls::Error, ca: &str) -> String {
        let rustls::Error::InvalidCertificate(error) = error else { return error.to_string() };
        let why = match error {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                format!(
                    "it expired on {}: renew it with `tidegate pki rotate` where it was issued",
                    day(self.not_after)
                )
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                format!("it is not valid until {}: check the clocks of both hosts", day(self.not_before))
            }
            CertificateError::UnknownIssuer => format!("it was signed by `{}`, which is not a CA in {ca}", self.issuer),
            CertificateError::BadSignature => {
                format!("`{}` in {ca} did not sign it: another CA has the same name", self.issuer)
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                "its key usage does not allow this end of a connection".to_owned()
            }
            other => other.to_string(),
        };
        format!("the certificate of `{}` is refused: {why}", self.display_name())
    }
}

fn ip(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Formats seconds since 1970 as a UTC date, such as `2026-12-24`.
#[must_use]
pub fn day(seconds: i64) -> String {
    OffsetDateTime::from_unix_timestamp(seconds)
        .map_or_else(|_| "a date out of range".to_owned(), |at| at.date().to_string())
}

/// Formats seconds since 1970 as a UTC date and time, such as `2026-12-24 at 18:05 UTC`.
#[must_use]
pub fn day_and_time(seconds: i64) -> String {
    let minute_of_day = seconds.rem_euclid(86_400) / 60;
    format!("{} at {:02}:{:02} UTC", day(seconds), minute_of_day / 60, minute_of_day % 60)
}
