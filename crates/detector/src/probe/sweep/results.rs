//! The states of swept endpoints, and the updates that copy them from a prober to a server.

use crate::probe::hash::mix;
use std::collections::BTreeMap;
use tidegate_domain::{ProbeFailure, Revision, TargetState};
use tidegate_proto::v1;

/// The states, in the order of their numbers in [`v1::SweepResult`].
const STATES: [TargetState; 5] =
    [TargetState::Unseen, TargetState::Ok, TargetState::Slow, TargetState::Failing, TargetState::UserPath];
const STATE_BITS: u32 = 3;
/// Results are compared in blocks of this many, because nearly all blocks are equal.
const BLOCK: usize = 256;

/// An index among the fleet's endpoints, that endpoint's state, and the cause of its failures.
pub type EndpointResult = (u32, TargetState, Option<ProbeFailure>);

/// Reason an update was rejected. The results stay as they were.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SweepError {
    #[error("the update names endpoint {endpoint}, but the fleet has only {endpoints}")]
    Endpoint { endpoint: u32, endpoints: usize },
    #[error("the update names endpoint {0} twice")]
    Duplicate(u32),
    #[error("state {state} with cause {cause} is not a valid result")]
    State { state: u32, cause: u32 },
    #[error("the results differ from the prober's; it must send a complete update")]
    Digest,
}

/// A state and a cause in two bytes. The default is unseen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Code(u16);

impl Code {
    const UNSEEN: Self = Self(0);

    /// The cause may be one that only a newer prober knows. It is stored as it is, because the digest covers it.
    fn from_wire(state: u32, cause: u32) -> Option<Self> {
        let is_known_state = (state as usize) < STATES.len();
        let is_unseen_with_cause = state == 0 && cause != 0;
        if !is_known_state || is_unseen_with_cause {
            return None;
        }
        let code = (u64::from(cause) << STATE_BITS) | u64::from(state);
        u16::try_from(code).ok().map(Self)
    }

    fn new(state: TargetState, cause: Option<ProbeFailure>) -> Self {
        let number = STATES.iter().position(|known| *known == state).unwrap_or(0) as u32;
        let with_cause = cause.and_then(|cause| Self::from_wire(number, cause.code()));
        with_cause.unwrap_or(Self(number as u16))
    }

    fn state_number(self) -> u32 {
        u32::from(self.0) & ((1 << STATE_BITS) - 1)
    }

    fn cause_number(self) -> u32 {
        u32::from(self.0) >> STATE_BITS
    }

    fn state(self) -> TargetState {
        STATES[self.state_number() as usize]
    }

    fn cause(self) -> Option<ProbeFailure> {
        ProbeFailure::from_code(self.cause_number())
    }

    /// The term that an endpoint with this result adds to the digest.
    fn digest_term(self, endpoint: u32) -> u64 {
        if self == Self::UNSEEN { 0 } else { mix((u64::from(endpoint) << 16) | u64::from(self.0)) }
    }
}

/// One prober's results for the swept endpoints of one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SweepResults {
    /// By index among the fleet's endpoints. The last one is never unseen, so equal results compare as equal.
    codes: Vec<Code>,
    digest: u64,
}

impl SweepResults {
    /// The state of the endpoint with this index in the fleet.
    #[must_use]
    pub fn get(&self, endpoint: u32) -> TargetState {
        self.code(endpoint).state()
    }

    /// The endpoints that have a result, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = EndpointResult> {
        let seen = (0_u32..).zip(&self.codes).filter(|(_, code)| **code != Code::UNSEEN);
        seen.map(|(endpoint, code)| (endpoint, code.state(), code.cause()))
    }

    /// A sum with one term for each result. It does not depend on the order in which the results arrived.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Whether every change since `earlier` is the first result of a healthy endpoint.
    #[must_use]
    pub fn adds_only_healthy_to(&self, earlier: &Self) -> bool {
        self.changes_since(earlier)
            .into_iter()
            .all(|(endpoint, code)| code.state() == TargetState::Ok && earlier.code(endpoint) == Code::UNSEEN)
    }

    /// Sets one endpoint's result. Returns whether that changed it.
    pub fn set(&mut self, endpoint: u32, state: TargetState, cause: Option<ProbeFailure>) -> bool {
        self.set_code(endpoint, Code::new(state, cause))
    }

    /// Applies an update for a fleet with this many `endpoints`. Returns the results that changed, in ascending order.
    /// They include the endpoints that became unseen.
    pub fn apply(&mut self, update: &v1::SweepUpdate, endpoints: usize) -> Result<Vec<EndpointResult>, SweepError> {
        let mut changes = decode(update, endpoints)?;
        if update.complete {
            let mut complete = Self::default();
            for (endpoint, code) in changes {
                complete.set_code(endpoint, code);
            }
            changes = complete.changes_since(self);
        } else {
            changes.retain(|(endpoint, code)| self.code(*endpoint) != *code);
        }
        let mut digest = self.digest;
        for (endpoint, code) in &changes {
            digest = digest.wrapping_add(self.digest_change(*endpoint, *code));
        }
        if digest != update.digest {
            return Err(SweepError::Digest);
        }
        for (endpoint, code) in &changes {
            self.set_code(*endpoint, *code);
        }
        Ok(changes.into_iter().map(|(endpoint, code)| (endpoint, code.state(), code.cause())).collect())
    }

    fn code(&self, endpoint: u32) -> Code {
        self.codes.get(endpoint as usize).copied().unwrap_or_default()
    }

    fn digest_change(&self, endpoint: u32, code: Code) -> u64 {
        code.digest_term(endpoint).wrapping_sub(self.code(endpoint).digest_term(endpoint))
    }

    fn set_code(&mut self, endpoint: u32, code: Code) -> bool {
        if self.code(endpoint) == code {
            return false;
        }
        self.digest = self.digest.wrapping_add(self.digest_change(endpoint, code));
        let at = endpoint as usize;
        if self.codes.len() <= at {
            self.codes.resize(at + 1, Code::UNSEEN);
        }
        self.codes[at] = code;
        while self.codes.last() == Some(&Code::UNSEEN) {
            self.codes.pop();
        }
        true
    }

    /// The results that differ from `earlier`, in ascending order.
    fn changes_since(&self, earlier: &Self) -> Vec<(u32, Code)> {
        let length = self.codes.len().max(earlier.codes.len());
        let mut changes = Vec::new();
        for start in (0..length).step_by(BLOCK) {
            let end = start + BLOCK;
            let block = self.codes.get(start..end);
            if block.is_some() && block == earlier.codes.get(start..end) {
                continue;
            }
            for endpoint in start as u32..end as u32 {
                if self.code(endpoint) != earlier.code(endpoint) {
                    changes.push((endpoint, self.code(endpoint)));
                }
            }
        }
        changes
    }
}

/// Validates an update's results and sorts them by endpoint.
fn decode(update: &v1::SweepUpdate, endpoints: usize) -> Result<Vec<(u32, Code)>, SweepError> {
    let mut results = Vec::new();
    for result in &update.results {
        let v1::SweepResult { state, cause, .. } = *result;
        let code = Code::from_wire(state, cause).ok_or(SweepError::State { state, cause })?;
        for &endpoint in &result.endpoints {
            if endpoint as usize >= endpoints {
                return Err(SweepError::Endpoint { endpoint, endpoints });
            }
            results.push((endpoint, code));
        }
    }
    results.sort_unstable();
    if let Some(pair) = results.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(SweepError::Duplicate(pair[0].0));
    }
    Ok(results)
}

/// Writes the updates of one stream. It compares with what it has sent, so a slow stream needs no queue of changes.
#[derive(Debug, Clone)]
pub struct SweepEncoder {
    vantage: String,
    incarnation: u64,
    /// `None` before the first update.
    revision: Option<Revision>,
    sent: SweepResults,
}

impl SweepEncoder {
    #[must_use]
    pub fn new(vantage: String, incarnation: u64) -> Self {
        Self { vantage, incarnation, revision: None, sent: SweepResults::default() }
    }

    /// Whether the next update would be more than a heartbeat.
    #[must_use]
    pub fn has_changes(&self, revision: Revision, results: &SweepResults) -> bool {
        self.revision != Some(revision) || self.sent.digest != results.digest
    }

    /// The next update. The first one is complete, and so is the first for another revision.
    pub fn update(&mut self, revision: Revision, results: &SweepResults) -> v1::SweepUpdate {
        let complete = self.revision != Some(revision);
        if complete {
            self.revision = Some(revision);
            self.sent = SweepResults::default();
        }
        let mut by_code = BTreeMap::<Code, Vec<u32>>::new();
        if self.sent.digest != results.digest {
            for (endpoint, code) in results.changes_since(&self.sent) {
                self.sent.set_code(endpoint, code);
                by_code.entry(code).or_default().push(endpoint);
            }
        }
        let to_wire = |(code, endpoints): (Code, Vec<u32>)| v1::SweepResult {
            endpoints,
            state: code.state_number(),
            cause: code.cause_number(),
        };
        v1::SweepUpdate {
            vantage: self.vantage.clone(),
            revision: revision.0.to_vec(),
            incarnation: self.incarnation,
            complete,
            results: by_code.into_iter().map(to_wire).collect(),
            digest: results.digest,
        }
    }
}
