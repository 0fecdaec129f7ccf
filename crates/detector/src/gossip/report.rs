//! Vantage reports: their types, encoding, and the hash by which a digest refers to a full report.
//!
//! Each target takes two bits of state, one user-path bit and four bits of round-trip class, all run-length encoded.
//! Decoding rejects other format versions, invalid names and lists that do not match the target count.

use crate::gossip::rle::{rle_decode, rle_encode};
use aws_lc_rs::digest::{SHA256, digest};
use prost::Message;
use tidegate_domain::{Name, ProbeFailure, RttClass, TargetState, VantageHealth};
use tidegate_proto::v1::VantageReport as Wire;

/// The largest encoded report: leaves room in a datagram for the header and membership updates.
pub(crate) const REPORT_MAX: usize = 1_100;

/// Maximum targets in a report, at two bits each.
pub(crate) const TARGETS_MAX: usize = 4 * REPORT_MAX;

/// The report format version sent and accepted.
const FORMAT: u32 = 2;

/// A vantage's own report. Publish it at least every second even if unchanged: "no change" digests are only sent while
/// the prober keeps confirming it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OwnReport {
    /// [`tidegate_domain::Revision::short`] of the list that gives the indexes their meaning.
    pub revision_short: u64,
    /// The vantage's assessment of its own health.
    pub own: VantageHealth,
    /// Per target index.
    pub states: Vec<TargetState>,
    /// Per target index; empty or as long as `states`. Omitted if it does not fit in the report.
    pub rtt: Vec<RttClass>,
    /// Known causes of slow or failing targets, by ascending index. Also omitted if they do not fit.
    pub causes: Vec<(u32, ProbeFailure)>,
}

/// A vantage's latest received report, with digests resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedReport {
    pub vantage: Name,
    /// Start of the vantage's process, milliseconds since 1970.
    pub incarnation: u64,
    /// Increases with every report delivered for one incarnation.
    pub sequence: u64,
    /// [`tidegate_domain::Revision::short`] of the vantage's list.
    pub revision_short: u64,
    /// The vantage's assessment of its own health.
    pub own: VantageHealth,
    /// Per target index.
    pub states: Vec<TargetState>,
    /// Per target index; empty if it did not fit in the report.
    pub rtt: Vec<RttClass>,
    /// As [`OwnReport::causes`].
    pub causes: Vec<(u32, ProbeFailure)>,
    /// The vantage has signed it, and it is the newest that it signed. It replaces any unsigned report, whatever numbers
    /// that one claimed.
    pub is_signed: bool,
}

/// Hash of the revision, target count and states.
pub(crate) fn states_hash(revision: u64, count: u32, packed: &[u8]) -> u64 {
    let bytes = [&revision.to_be_bytes()[..], &count.to_be_bytes(), packed].concat();
    crate::gossip::identity::first_eight(digest(&SHA256, &bytes).as_ref())
}

pub(crate) fn pack_states(states: &[TargetState]) -> Vec<u8> {
    let mut out = vec![0_u8; states.len().div_ceil(4)];
    for (i, state) in states.iter().enumerate() {
        let bits = match state {
            TargetState::Unseen => 0,
            TargetState::Ok => 1,
            // A separate bitmap distinguishes the two, so a reader that ignores it treats both as slow.
            TargetState::Slow | TargetState::UserPath => 2,
            TargetState::Failing => 3,
        };
        out[i / 4] |= bits << (i % 4 * 2);
    }
    out
}

pub(crate) fn unpack_states(packed: &[u8], count: usize) -> Vec<TargetState> {
    let state = |i: usize| match packed[i / 4] >> (i % 4 * 2) & 3 {
        0 => TargetState::Unseen,
        1 => TargetState::Ok,
        2 => TargetState::Slow,
        _ => TargetState::Failing,
    };
    (0..count).map(state).collect()
}

/// One bit per target that is slow because of its user path. Empty if there are none.
pub(crate) fn pack_user_paths(states: &[TargetState]) -> Vec<u8> {
    if !states.contains(&TargetState::UserPath) {
        return Vec::new();
    }
    let mut out = vec![0_u8; states.len().div_ceil(8)];
    for (i, _) in states.iter().enumerate().filter(|(_, state)| **state == TargetState::UserPath) {
        out[i / 8] |= 1 << (i % 8);
    }
    out
}

fn mark_user_paths(states: &mut [TargetState], packed: &[u8]) {
    for (i, state) in states.iter_mut().enumerate().filter(|(_, state)| **state == TargetState::Slow) {
        if packed[i / 8] >> (i % 8) & 1 == 1 {
            *state = TargetState::UserPath;
        }
    }
}

pub(crate) fn pack_rtt(rtt: &[RttClass]) -> Vec<u8> {
    let mut out = vec![0_u8; rtt.len().div_ceil(2)];
    for (i, class) in rtt.iter().enumerate() {
        out[i / 2] |= class.0.min(15) << (i % 2 * 4);
    }
    out
}

pub(crate) fn unpack_rtt(packed: &[u8], count: usize) -> Vec<RttClass> {
    (0..count).map(|i| RttClass(packed[i / 2] >> (i % 2 * 4) & 15)).collect()
}

fn is_unhealthy(state: &TargetState) -> bool {
    matches!(state, TargetState::Slow | TargetState::UserPath | TargetState::Failing)
}

/// Run-length encodes the causes of all slow or failing targets, as pairs of a cause's code and a count. Code 0 means
/// that the cause is unknown. Empty if none is known.
fn pack_causes(states: &[TargetState], causes: &[(u32, ProbeFailure)]) -> Vec<u32> {
    let mut known = causes.iter().peekable();
    let mut runs: Vec<u32> = Vec::new();
    for (at, _) in states.iter().enumerate().filter(|(_, state)| is_unhealthy(state)) {
        // Skip the causes of earlier targets that are not unhealthy.
        while known.next_if(|(target, _)| (*target as usize) < at).is_some() {}
        let code = known.next_if(|(target, _)| *target as usize == at).map_or(0, |(_, cause)| cause.code());
        match &mut runs[..] {
            [.., last, times] if *last == code => *times += 1,
            _ => runs.extend([code, 1]),
        }
    }
    if runs.iter().step_by(2).any(|code| *code > 0) { runs } else { Vec::new() }
}

/// Returns `None` unless the runs cover exactly the slow and failing targets.
fn unpack_causes(states: &[TargetState], runs: &[u32]) -> Option<Vec<(u32, ProbeFailure)>> {
    let mut unhealthy = (0_u32..).zip(states).filter(|(_, state)| is_unhealthy(state)).map(|(at, _)| at);
    let mut causes = Vec::new();
    for run in runs.chunks(2) {
        let [code, times] = run else { return None };
        for _ in 0..*times {
            let at = unhealthy.next()?;
            causes.extend(ProbeFailure::from_code(*code).map(|cause| (at, cause)));
        }
    }
    (runs.is_empty() || unhealthy.next().is_none()).then_some(causes)
}

/// Encodes a full report. To make it fit, drops round-trip times, then causes, then user paths. Returns `None` if it is
/// still too long.
pub(crate) fn encode_full(vantage: &str, incarnation: u64, sequence: u64, own: &OwnReport) -> Option<Vec<u8>> {
    if own.states.len() > TARGETS_MAX {
        return None;
    }
    let count = u32::try_from(own.states.len()).ok()?;
    let mut wire = head(vantage, incarnation, sequence, own.revision_short, &own.own);
    let states = pack_states(&own.states);
    wire.states_hash = states_hash(own.revision_short, count, &states);
    wire.states = rle_encode(&states);
    wire.rtt = if own.rtt.len() == own.states.len() { rle_encode(&pack_rtt(&own.rtt)) } else { Vec::new() };
    wire.user_paths = rle_encode(&pack_user_paths(&own.states));
    wire.causes = pack_causes(&own.states, &own.causes);
    wire.target_count = count;
    if wire.encoded_len() > REPORT_MAX {
        wire.rtt.clear();
    }
    if wire.encoded_len() > REPORT_MAX {
        wire.causes.clear();
    }
    if wire.encoded_len() > REPORT_MAX {
        wire.user_paths.clear();
    }
    (wire.encoded_len() <= REPORT_MAX).then(|| wire.encode_to_vec())
}

/// Encodes a digest, which states that the full report with sequence `since` is still current.
pub(crate) fn encode_digest(vantage: &str, incarnation: u64, sequence: u64, own: &OwnReport, since: u64) -> Vec<u8> {
    let count = u32::try_from(own.states.len()).unwrap_or(u32::MAX);
    let mut wire = head(vantage, incarnation, sequence, own.revision_short, &own.own);
    wire.target_count = count;
    wire.unchanged_since = since;
    wire.states_hash = states_hash(own.revision_short, count, &pack_states(&own.states));
    wire.encode_to_vec()
}

fn head(vantage: &str, incarnation: u64, sequence: u64, revision: u64, own: &VantageHealth) -> Wire {
    Wire {
        format: FORMAT,
        vantage: vantage.to_owned(),
        incarnation,
        sequence,
        revision,
        references_reached: u32::from(own.references_reached),
        reference_networks: u32::from(own.reference_networks),
        unreliable: own.unreliable,
        ..Wire::default()
    }
}

/// The part of a full report that a digest leaves out.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ReportBody {
    pub(crate) states: Vec<TargetState>,
    pub(crate) rtt: Vec<RttClass>,
    pub(crate) causes: Vec<(u32, ProbeFailure)>,
}

/// A decoded and validated report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DecodedReport {
    pub(crate) vantage: Name,
    pub(crate) incarnation: u64,
    pub(crate) sequence: u64,
    pub(crate) revision: u64,
    pub(crate) own: VantageHealth,
    pub(crate) hash: u64,
    /// None in a digest.
    pub(crate) body: Option<ReportBody>,
}

/// Failure to decode a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DecodeReportError {
    /// Another version of the format, earlier or later.
    OtherFormat,
    /// A field is invalid.
    Malformed,
}

/// Decodes and validates a report.
pub(crate) fn decode(data: &[u8]) -> Result<DecodedReport, DecodeReportError> {
    if data.len() > REPORT_MAX {
        return Err(DecodeReportError::Malformed);
    }
    let wire = Wire::decode(data).map_err(|_| DecodeReportError::Malformed)?;
    // Check the format first, since it determines the meaning of the rest.
    if wire.format != FORMAT {
        return Err(DecodeReportError::OtherFormat);
    }
    parse(&wire).ok_or(DecodeReportError::Malformed)
}

fn parse(wire: &Wire) -> Option<DecodedReport> {
    if wire.sequence == 0 {
        return None;
    }
    let own = VantageHealth {
        references_reached: u8::try_from(wire.references_reached).ok()?,
        reference_networks: u8::try_from(wire.reference_networks).ok()?,
        unreliable: wire.unreliable,
    };
    let count = usize::try_from(wire.target_count).ok()?;
    let is_digest = wire.unchanged_since != 0;
    let body = if is_digest { None } else { Some(parse_body(wire, count)?) };
    Some(DecodedReport {
        vantage: Name::new(&wire.vantage).ok()?,
        incarnation: wire.incarnation,
        sequence: wire.sequence,
        revision: wire.revision,
        own,
        hash: wire.states_hash,
        body,
    })
}

/// Decodes the lists of a full report on `count` targets.
fn parse_body(wire: &Wire, count: usize) -> Option<ReportBody> {
    if count > TARGETS_MAX {
        return None;
    }
    let packed_states = rle_decode(&wire.states, count.div_ceil(4))?;
    if states_hash(wire.revision, wire.target_count, &packed_states) != wire.states_hash {
        return None;
    }
    let rtt =
        if wire.rtt.is_empty() { Vec::new() } else { unpack_rtt(&rle_decode(&wire.rtt, count.div_ceil(2))?, count) };
    let mut states = unpack_states(&packed_states, count);
    if !wire.user_paths.is_empty() {
        mark_user_paths(&mut states, &rle_decode(&wire.user_paths, count.div_ceil(8))?);
    }
    let causes = unpack_causes(&states, &wire.causes)?;
    Some(ReportBody { states, rtt, causes })
}
