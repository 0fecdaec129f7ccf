//! The users' CA, and the right and wrong certificates of edges.

use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_identity::ca::generate_key;

#[derive(Debug)]
pub(super) struct Authority(CertifiedIssuer<'static, KeyPair>);

fn ca_parameters(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters
}

impl Authority {
    pub(super) fn root(name: &str) -> Result<Self> {
        Ok(Self(CertifiedIssuer::self_signed(ca_parameters(name), generate_key()?)?))
    }

    pub(super) fn intermediate(&self) -> Result<Self> {
        Ok(Self(CertifiedIssuer::signed_by(ca_parameters("intermediate"), generate_key()?, &self.0)?))
    }

    pub(super) fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate without its chain, followed by its key.
    pub(super) fn issue(&self, host: &str, expiry: Option<SystemTime>) -> Result<String> {
        let mut parameters = CertificateParams::new([host.to_owned()])?;
        if let Some(expiry) = expiry {
            parameters.not_after = date_time_ymd(1970, 1, 1) + expiry.duration_since(UNIX_EPOCH)?;
        }
        let key = generate_key()?;
        Ok(parameters.signed_by(&key, &self.0)?.pem() + &key.serialize_pem())
    }
}
