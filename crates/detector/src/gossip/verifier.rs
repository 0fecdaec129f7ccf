//! Decides on a server which reports their probers have signed. See [`crate::gossip::signature`] for the format.
//!
//! Only a valid signature changes the order kept here, so no forged incarnation or sequence can hide a signed report.
//! Three rules stop replays. A digest must name this server's process, so none from before a restart counts. Its
//! sequence must be above every earlier one of its incarnation. And after a silence its signed time must be near ours,
//! which limits the age of a digest that was withheld from this server.
//!
//! A holder of the gossip key can withhold reports. It can also deliver a report late if the server has received no
//! later one. After 30 seconds without reports from a prober, a server refuses those that were signed more than 15
//! minutes ago.

use crate::gossip::chains::Chains;
use crate::gossip::peer_table::SKEW_MAX_MS;
use crate::gossip::report::{DecodedReport, ReceivedReport, decode};
use crate::gossip::report_cache::{VANTAGES_MAX, report_of};
use crate::gossip::signature::{sha256, signature_field, signed_message};
use crate::gossip::transport::ClockReading;
use prost::Message;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tidegate_domain::{Millis, Mono, Name};
use tidegate_identity::{Identity, IdentityError};
use tidegate_proto::v1::{ReportAttestation, VantageReport as Wire};

/// Unsigned reports do not count for this long after a signed one. Then they do, so that a prober can be rolled back.
const SIGNS_FOR: Millis = Millis(5_000);
/// A vantage is silent after this time without a digest. Another host may then replace it, even one whose clock is
/// behind and whose incarnation is therefore lower.
const SILENT_AFTER: Millis = Millis(30_000);
/// Maximum time for which a signed digest waits for its full report.
const FULL_WITHIN: Millis = Millis(2_000);
/// Full reports of one vantage that wait for a signed digest. The oldest is dropped.
const UNPROVEN_MAX: usize = 4;
/// Incarnations of one vantage whose highest sequence is remembered. The least recently used is dropped.
const INCARNATIONS_MAX: usize = 256;
/// The problem of a vantage whose reports claim no signature.
pub(crate) const UNSIGNED: &str = "it does not sign: it has no usable certificate";

/// Whether a vantage signs, as one server sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignatureStatus {
    /// Why its reports have no valid signature. `None` if they have one.
    pub problem: Option<String>,
    /// Expiry of the certificate of its last accepted signature, in seconds since 1970.
    pub certificate_ends: Option<i64>,
}

/// Why a signed digest does not count.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SignatureError {
    #[error("it has not heard of this server since the server started")]
    OtherServer,
    #[error("its clock is more than 15 minutes from this server's")]
    Clock,
    #[error("its certificate has not arrived")]
    UnknownChain,
    #[error("{0}")]
    Certificate(IdentityError),
    #[error("the signature does not match its certificate")]
    Mismatch,
}

/// A digest that claims a signature.
struct SignedDigest {
    digest: DecodedReport,
    attestation: ReportAttestation,
    message: Vec<u8>,
    signature: Vec<u8>,
}

/// The newest digest with a valid signature.
#[derive(Debug)]
struct AcceptedDigest {
    digest: DecodedReport,
    report_hash: Vec<u8>,
    certificate_ends: i64,
    at: Mono,
    is_delivered: bool,
}

#[derive(Debug, Clone, Copy)]
struct HighestSequence {
    incarnation: u64,
    sequence: u64,
}

/// A full report that anyone with the gossip key may have sent.
#[derive(Debug)]
struct UnprovenReport {
    hash: Vec<u8>,
    bytes: Vec<u8>,
}

#[derive(Debug, Default)]
struct VantageState {
    chains: Chains,
    unproven: VecDeque<UnprovenReport>,
    /// The last full report whose hash was in a signed digest.
    full: Option<DecodedReport>,
    accepted: Option<AcceptedDigest>,
    sequences: VecDeque<HighestSequence>,
    /// When anything last arrived in this vantage's name.
    received_at: Mono,
    /// When its last signed report was delivered.
    delivered_at: Option<Mono>,
    /// The last refusal since a digest was accepted.
    refusal: Option<SignatureError>,
}

impl VantageState {
    fn add_unproven(&mut self, bytes: &[u8]) {
        if self.unproven.iter().any(|report| report.bytes == bytes) {
            return;
        }
        if self.unproven.len() >= UNPROVEN_MAX {
            self.unproven.pop_front();
        }
        self.unproven.push_back(UnprovenReport { hash: sha256(bytes), bytes: bytes.to_vec() });
    }

    /// The incarnation that is signing now, unless the vantage is silent.
    fn live_incarnation(&self, now: Mono) -> Option<u64> {
        let accepted = self.accepted.as_ref()?;
        (now.since(accepted.at) < SILENT_AFTER).then_some(accepted.digest.incarnation)
    }

    /// Whether a digest is a relayed copy, a replay, or has been overtaken.
    fn is_old(&self, digest: &DecodedReport, now: Mono) -> bool {
        let highest = self.sequences.iter().find(|highest| highest.incarnation == digest.incarnation);
        let is_repeated = highest.is_some_and(|highest| digest.sequence <= highest.sequence);
        let is_superseded = self.live_incarnation(now).is_some_and(|live| digest.incarnation < live);
        is_repeated || is_superseded
    }

    /// Checks a digest, the cheap conditions first. Returns the expiry of its certificate.
    fn verify(&mut self, signed: &SignedDigest, server: &Server, clock: ClockReading) -> Result<i64, SignatureError> {
        if !signed.attestation.servers.contains(&server.salt) {
            return Err(SignatureError::OtherServer);
        }
        // While digests keep arriving, their sequence is enough. So a step of either clock does not end the vote.
        let is_continuation = self.live_incarnation(clock.now) == Some(signed.digest.incarnation);
        if !is_continuation && signed.attestation.signed_ms.abs_diff(clock.wall_ms) > SKEW_MAX_MS {
            return Err(SignatureError::Clock);
        }
        let chain = self.chains.find(signed.attestation.chain).ok_or(SignatureError::UnknownChain)?;
        let key = chain.key(&server.identity, &signed.digest.vantage, clock);
        let key = key.map_err(|error| SignatureError::Certificate(error.clone()))?;
        if !key.has_signed(&signed.message, &signed.signature) {
            return Err(SignatureError::Mismatch);
        }
        Ok(key.not_after)
    }

    fn accept(&mut self, signed: SignedDigest, certificate_ends: i64, now: Mono) {
        let SignedDigest { digest, attestation, .. } = signed;
        self.chains.mark_in_use(attestation.chain);
        self.sequences.retain(|highest| highest.incarnation != digest.incarnation);
        if self.sequences.len() >= INCARNATIONS_MAX {
            self.sequences.pop_front();
        }
        self.sequences.push_back(HighestSequence { incarnation: digest.incarnation, sequence: digest.sequence });
        let report_hash = attestation.report_hash;
        self.accepted = Some(AcceptedDigest { digest, report_hash, certificate_ends, at: now, is_delivered: false });
        self.refusal = None;
    }

    /// Returns the report for the accepted digest, once, when its states are known.
    fn resolve(&mut self, now: Mono) -> Option<ReceivedReport> {
        let accepted = self.accepted.as_mut()?;
        let proven = self.unproven.iter().position(|report| report.hash == accepted.report_hash);
        if let Some(report) = proven.and_then(|index| self.unproven.remove(index)) {
            self.full = decode(&report.bytes).ok();
        }
        if accepted.is_delivered || now.since(accepted.at) > FULL_WITHIN {
            return None;
        }
        // If a periodic full report was lost, the one before it still has the same states.
        let full = self.full.as_ref()?;
        let digest = &accepted.digest;
        if full.incarnation != digest.incarnation || full.revision != digest.revision || full.hash != digest.hash {
            return None;
        }
        let report = ReceivedReport { is_signed: true, ..report_of(full, digest) };
        accepted.is_delivered = true;
        self.delivered_at = Some(now);
        Some(report)
    }

    fn signs_at(&self, time: Mono) -> bool {
        self.delivered_at.is_some_and(|delivered| time.since(delivered) < SIGNS_FOR)
    }

    fn status(&self) -> SignatureStatus {
        let certificate_ends = self.accepted.as_ref().map(|accepted| accepted.certificate_ends);
        // A prober that has just stopped has not stopped signing, so look at the time of its last report.
        if self.signs_at(self.received_at) {
            return SignatureStatus { problem: None, certificate_ends };
        }
        match &self.refusal {
            Some(error) => SignatureStatus { problem: Some(error.to_string()), certificate_ends },
            None => SignatureStatus { problem: Some(UNSIGNED.to_owned()), certificate_ends: None },
        }
    }
}

/// The verifying server.
#[derive(Debug)]
struct Server {
    identity: Arc<Identity>,
    /// The salt of its gossip identity, which is random for each process.
    salt: u32,
}

#[derive(Debug)]
pub(crate) struct ReportVerifier {
    server: Server,
    is_required: bool,
    vantages: BTreeMap<Name, VantageState>,
}

impl ReportVerifier {
    pub(crate) fn new(identity: Arc<Identity>, salt: u32, is_required: bool) -> Self {
        Self { server: Server { identity, salt }, is_required, vantages: BTreeMap::new() }
    }

    /// Handles a report and its bytes. Returns a signed report if this one completes it.
    pub(crate) fn receive(
        &mut self,
        report: DecodedReport,
        bytes: &[u8],
        clock: ClockReading,
    ) -> Result<Option<ReceivedReport>, SignatureError> {
        if !self.reserve_entry(&report.vantage) {
            return Ok(None);
        }
        let state = self.vantages.entry(report.vantage.clone()).or_default();
        state.received_at = clock.now;
        if report.body.is_some() {
            state.add_unproven(bytes);
            return Ok(state.resolve(clock.now));
        }
        let Ok(Wire { chain_part, attestation, signature, .. }) = Wire::decode(bytes) else { return Ok(None) };
        if let Some(part) = chain_part {
            state.chains.add_part(part);
        }
        let Some(attestation) = attestation else { return Ok(None) };
        // This comes before the signature is checked, so that the copies from relays cost nothing.
        if state.is_old(&report, clock.now) {
            return Ok(None);
        }
        let ending = signature_field(signature.clone());
        let covered = bytes.strip_suffix(ending.as_slice()).ok_or(SignatureError::Mismatch)?;
        let signed = SignedDigest { digest: report, attestation, message: signed_message(covered), signature };
        match state.verify(&signed, &self.server, clock) {
            Ok(certificate_ends) => {
                state.accept(signed, certificate_ends, clock.now);
                Ok(state.resolve(clock.now))
            }
            Err(error) => {
                state.refusal = Some(error.clone());
                Err(error)
            }
        }
    }

    /// Whether the table can hold `vantage`. A full table drops a name that has never signed, so that invented names
    /// cannot keep a prober out.
    fn reserve_entry(&mut self, vantage: &Name) -> bool {
        if self.vantages.len() < VANTAGES_MAX || self.vantages.contains_key(vantage) {
            return true;
        }
        let never_signed = self.vantages.iter().filter(|(_, state)| state.accepted.is_none());
        let Some((name, _)) = never_signed.min_by_key(|(_, state)| state.received_at) else { return false };
        let name = name.clone();
        self.vantages.remove(&name);
        true
    }

    pub(crate) fn is_required(&self) -> bool {
        self.is_required
    }

    /// Whether a report in this vantage's name counts without a signature.
    pub(crate) fn accepts_unsigned(&self, vantage: &Name, now: Mono) -> bool {
        let is_signing = self.vantages.get(vantage).is_some_and(|state| state.signs_at(now));
        !self.is_required && !is_signing
    }

    /// The status of every vantage that is not silent.
    pub(crate) fn statuses(&self, now: Mono) -> BTreeMap<Name, SignatureStatus> {
        let reporting = self.vantages.iter().filter(|(_, state)| now.since(state.received_at) < SILENT_AFTER);
        reporting.map(|(name, state)| (name.clone(), state.status())).collect()
    }
}
