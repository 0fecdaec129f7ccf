//! Signs a prober's digests and adds its certificate chain. See [`crate::gossip::signature`] for the format.
//!
//! A prober's certificate file may hold up to 7,000 bytes of certificates in DER.

use crate::gossip::signature::{CHAIN_PART_BYTES, CHAIN_PARTS_MAX, chain_id, sha256, signature_field, signed_message};
use prost::Message;
use std::sync::Arc;
use tidegate_identity::{Identity, SigningKey};
use tidegate_proto::v1::{CertificateChainPart, ReportAttestation, VantageReport as Wire};

/// The evidence that a digest is recent.
#[derive(Debug, Clone)]
pub(crate) struct Freshness {
    /// The prober's clock, in milliseconds since 1970.
    pub(crate) wall_ms: u64,
    /// The salts of the servers' identities. Each server chooses a new one when it starts.
    pub(crate) servers: Vec<u32>,
}

#[derive(Debug)]
pub(crate) struct ReportSigner {
    identity: Arc<Identity>,
    /// `None` while there is no usable certificate. Reports are then sent unsigned.
    key: Option<SigningKey>,
    chain: Vec<u8>,
    /// SHA-256 of the last full report.
    report_hash: Vec<u8>,
}

impl ReportSigner {
    pub(crate) fn new(identity: Arc<Identity>) -> Self {
        Self { identity, key: None, chain: Vec::new(), report_hash: Vec::new() }
    }

    /// Takes the certificate that is in use now. Returns true if it has changed, so that servers need the new chain.
    pub(crate) fn refresh(&mut self) -> bool {
        let Some(key) = self.identity.signing_key() else { return false };
        let chain = key.chain();
        if chain == self.chain {
            return false;
        }
        let limit = CHAIN_PART_BYTES * CHAIN_PARTS_MAX;
        if chain.len() <= limit {
            self.key = Some(key);
        } else {
            tracing::error!(limit, "reports are not signed: the chain in --tls-cert is too long; remove its root CA");
            self.key = None;
        }
        self.chain = chain;
        true
    }

    /// Returns the digests that follow a full report: the parts of the chain, and then a signed one. `next_digest`
    /// encodes a digest of that report with the next sequence number.
    pub(crate) fn follow_full(
        &mut self,
        full: &[u8],
        freshness: Freshness,
        mut next_digest: impl FnMut() -> Vec<u8>,
    ) -> Vec<Vec<u8>> {
        self.report_hash = sha256(full);
        if self.key.is_none() {
            return Vec::new();
        }
        let chain = chain_id(&self.chain);
        let count = self.chain.len().div_ceil(CHAIN_PART_BYTES) as u32;
        let mut digests = Vec::new();
        for (index, data) in (0_u32..).zip(self.chain.chunks(CHAIN_PART_BYTES)) {
            let part = CertificateChainPart { chain, index, count, data: data.to_vec() };
            let mut digest = next_digest();
            digest.extend(Wire { chain_part: Some(part), ..Wire::default() }.encode_to_vec());
            digests.push(digest);
        }
        digests.push(self.sign(next_digest(), freshness));
        digests
    }

    /// Adds the attestation and the signature to an encoded digest.
    pub(crate) fn sign(&self, mut digest: Vec<u8>, freshness: Freshness) -> Vec<u8> {
        let Some(key) = &self.key else { return digest };
        let attestation = ReportAttestation {
            report_hash: self.report_hash.clone(),
            signed_ms: freshness.wall_ms,
            servers: freshness.servers,
            chain: chain_id(&self.chain),
        };
        digest.extend(Wire { attestation: Some(attestation), ..Wire::default() }.encode_to_vec());
        match key.sign(&signed_message(&digest)) {
            Ok(signature) => digest.extend(signature_field(signature)),
            Err(error) => tracing::error!(%error, "report sent unsigned"),
        }
        digest
    }
}
