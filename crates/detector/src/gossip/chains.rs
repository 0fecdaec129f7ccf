//! A server's copies of one vantage's certificate chains: joins their parts, and caches their verification.
//!
//! Anyone with the gossip key can send parts. So a new chain replaces the one in use only after a digest that was signed
//! with it has been accepted.

use crate::gossip::signature::{CHAIN_PART_BYTES, CHAIN_PARTS_MAX, chain_id};
use crate::gossip::transport::ClockReading;
use std::collections::BTreeMap;
use tidegate_domain::{Millis, Mono, Name};
use tidegate_identity::{ComponentRole, Identity, IdentityError, VerifyingKey};
use tidegate_proto::v1::CertificateChainPart;

/// A chain is verified again after this time, because the trusted CAs can change and an intermediate can expire.
const VERIFY_EVERY: Millis = Millis(5_000);

#[derive(Debug)]
struct Verification {
    at: Mono,
    result: Result<VerifyingKey, IdentityError>,
}

impl Verification {
    fn is_current(&self, clock: ClockReading) -> bool {
        let seconds = i64::try_from(clock.wall_ms / 1_000).unwrap_or(i64::MAX);
        let has_expired = self.result.as_ref().is_ok_and(|key| key.not_after < seconds);
        clock.now.since(self.at) < VERIFY_EVERY && !has_expired
    }
}

#[derive(Debug)]
pub(crate) struct Chain {
    id: u64,
    bytes: Vec<u8>,
    verification: Option<Verification>,
}

impl Chain {
    /// The key of the chain's first certificate, if the chain is valid now and is of the prober `vantage`.
    pub(crate) fn key(
        &mut self,
        identity: &Identity,
        vantage: &Name,
        clock: ClockReading,
    ) -> Result<&VerifyingKey, &IdentityError> {
        self.verification.take_if(|verification| !verification.is_current(clock));
        let verification = self.verification.get_or_insert_with(|| {
            let seconds = clock.wall_ms / 1_000;
            let result = identity.verifying_key(&self.bytes, ComponentRole::Prober, vantage.as_str(), seconds);
            Verification { at: clock.now, result }
        });
        verification.result.as_ref()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Chains {
    /// The chain of the last accepted digest.
    in_use: Option<Chain>,
    /// The last other chain that arrived completely.
    offered: Option<Chain>,
    /// The id of the chain whose parts are arriving.
    arriving: u64,
    /// Its parts by index. They are kept, so that a repetition fills the gaps that loss has left.
    parts: BTreeMap<u32, Vec<u8>>,
}

impl Chains {
    pub(crate) fn add_part(&mut self, part: CertificateChainPart) {
        let count = part.count as usize;
        let is_valid = count <= CHAIN_PARTS_MAX && part.index < part.count && part.data.len() <= CHAIN_PART_BYTES;
        if !is_valid || self.find(part.chain).is_some() {
            return;
        }
        if self.arriving != part.chain {
            self.arriving = part.chain;
            self.parts.clear();
        }
        self.parts.insert(part.index, part.data);
        let bytes: Vec<u8> = self.parts.values().take(count).flatten().copied().collect();
        if chain_id(&bytes) == part.chain {
            self.offered = Some(Chain { id: part.chain, bytes, verification: None });
            self.parts.clear();
        }
    }

    pub(crate) fn find(&mut self, id: u64) -> Option<&mut Chain> {
        self.in_use.iter_mut().chain(self.offered.iter_mut()).find(|chain| chain.id == id)
    }

    /// Records that a digest signed with this chain was accepted.
    pub(crate) fn mark_in_use(&mut self, id: u64) {
        if let Some(chain) = self.offered.take_if(|chain| chain.id == id) {
            self.in_use = Some(chain);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_chain_is_joined_from_parts_in_any_order() {
        let bytes: Vec<u8> = (0..2_500_u32).map(|i| (i % 251) as u8).collect();
        let chain = chain_id(&bytes);
        let part = |index: u32| {
            let data = bytes.chunks(CHAIN_PART_BYTES).nth(index as usize).unwrap().to_vec();
            CertificateChainPart { chain, index, count: 3, data }
        };
        let mut chains = Chains::default();
        chains.add_part(part(2));
        chains.add_part(CertificateChainPart { data: vec![7; 9], ..part(1) });
        chains.add_part(part(0));
        assert!(chains.find(chain).is_none(), "a wrong part does not complete the chain");
        chains.add_part(part(1));
        assert_eq!(chains.find(chain).unwrap().bytes, bytes);
    }
}
