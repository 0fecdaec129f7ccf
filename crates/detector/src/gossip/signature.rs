//! The format of signed reports, shared by [`crate::gossip::signer`] and [`crate::gossip::verifier`].
//!
//! A full report may fill all the bytes that members accept, so it has no space for a signature. Instead a digest
//! follows it at once, and every digest is signed and holds the SHA-256 of the last full report. The certificate chain
//! travels in further digests.

use crate::gossip::identity::first_eight;
use aws_lc_rs::digest::{SHA256, digest};
use prost::Message;
use std::sync::Arc;
use tidegate_identity::Identity;
use tidegate_proto::v1::VantageReport as Wire;

/// Bytes of a certificate chain in one digest.
pub(crate) const CHAIN_PART_BYTES: usize = 900;
/// Maximum parts of a certificate chain.
pub(crate) const CHAIN_PARTS_MAX: usize = 8;

/// Precedes the signed bytes, so that the signature is valid for nothing else.
const PURPOSE: &[u8] = b"tidegate vantage report\0";

/// A node's part in signing reports.
#[derive(Debug, Clone)]
pub enum Signing {
    /// The node has no certificates. It neither signs nor verifies.
    Off,
    /// A prober signs with its current certificate.
    Sign(Arc<Identity>),
    /// A server verifies against its current CAs.
    Verify {
        identity: Arc<Identity>,
        /// Whether unsigned reports never count. Otherwise they count while their vantage does not sign.
        is_required: bool,
    },
}

pub(crate) fn sha256(bytes: &[u8]) -> Vec<u8> {
    digest(&SHA256, bytes).as_ref().to_vec()
}

/// The number by which digests refer to a chain. It only selects the chain, and proves nothing.
pub(crate) fn chain_id(chain: &[u8]) -> u64 {
    first_eight(&sha256(chain))
}

/// The message to sign for an encoded digest.
pub(crate) fn signed_message(digest: &[u8]) -> Vec<u8> {
    [PURPOSE, digest].concat()
}

/// The bytes that end a signed digest. The signature covers all that precedes them, including fields of later versions.
pub(crate) fn signature_field(signature: Vec<u8>) -> Vec<u8> {
    Wire { signature, ..Wire::default() }.encode_to_vec()
}
