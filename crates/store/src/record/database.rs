//! Encodes a database's record: which member may write, and the failover phase.

use crate::record::codec::{RecordError, Wire, bad, from_wire_all, missing, narrow, record, required, to_wire_all};
use crate::record::scalars::{health, health_out, jurisdiction};
use tidegate_domain::{
    CandidateRejection, DataLoss, DatabaseMembership, DatabaseRecord, Epoch, EpochStamp, FailoverBlocker,
    FailoverPhase, FenceProof, FencedBy, Incarnation, LossBound, Lsn, MemberId, MemberSet, MilliRps, Millis,
    PrimarySample, PromotionDecision, SyncMode, WalPosition, Wall,
};
use tidegate_proto::record as w;

/// Key of the store's incarnation, eight bytes big-endian. Absent in the first incarnation.
pub const INCARNATION: &str = "databases/incarnation";

/// Key prefix of all database records.
pub const DATABASES: &str = "databases/of/";

/// Key of the record of the database with this name.
#[must_use]
pub fn database_key(name: &str) -> String {
    format!("{DATABASES}{name}")
}

record! {
    encode_database, decode_database, DatabaseRecord, Database, "database";
}

fn member(field: &'static str, number: u32) -> Result<MemberId, RecordError> {
    let known = narrow::<u8>(field, number)?;
    if known < 64 { Ok(MemberId(known)) } else { Err(bad(field, number)) }
}

impl Wire for DatabaseRecord {
    type Msg = w::Database;
    fn to_wire(&self) -> w::Database {
        let Self {
            stamp,
            phase,
            primary,
            tried,
            membership,
            sample,
            sync,
            fenced_by,
            accepted_loss,
            switchover_target,
            last_promotion,
            peak_rate,
        } = self;
        let DatabaseMembership { members, acknowledged, leaving } = membership;
        let SyncMode { quorum, standbys } = sync;
        w::Database {
            stamp: Some(stamp.to_wire()),
            phase: Some(phase.to_wire()),
            primary: primary.map(|m| u32::from(m.0)),
            tried: tried.bits(),
            members: members.bits(),
            acknowledged: acknowledged.bits(),
            leaving: leaving.bits(),
            sample: sample.as_ref().map(Wire::to_wire),
            sync_quorum: u32::from(*quorum),
            sync_standbys: standbys.bits(),
            fenced_by_routes: *fenced_by == FencedBy::Routes,
            accepted_loss: accepted_loss.as_ref().map(Wire::to_wire),
            switchover_target: switchover_target.map(|m| u32::from(m.0)),
            last_promotion: last_promotion.as_ref().map(Wire::to_wire),
            peak_rate: *peak_rate,
        }
    }
    fn from_wire(msg: w::Database) -> Result<Self, RecordError> {
        let w::Database {
            stamp,
            phase,
            primary,
            tried,
            members,
            acknowledged,
            leaving,
            sample,
            sync_quorum,
            sync_standbys,
            fenced_by_routes,
            accepted_loss,
            switchover_target,
            last_promotion,
            peak_rate,
        } = msg;
        Ok(Self {
            stamp: required("database.stamp", stamp)?,
            phase: required("database.phase", phase)?,
            primary: primary.map(|m| member("database.primary", m)).transpose()?,
            tried: MemberSet::from_bits(tried),
            membership: DatabaseMembership {
                members: MemberSet::from_bits(members),
                acknowledged: MemberSet::from_bits(acknowledged),
                leaving: MemberSet::from_bits(leaving),
            },
            sample: sample.map(Wire::from_wire).transpose()?,
            sync: SyncMode {
                quorum: narrow("database.sync_quorum", sync_quorum)?,
                standbys: MemberSet::from_bits(sync_standbys),
            },
            fenced_by: if fenced_by_routes { FencedBy::Routes } else { FencedBy::Lease },
            accepted_loss: accepted_loss.map(Wire::from_wire).transpose()?,
            switchover_target: switchover_target.map(|m| member("database.heir", m)).transpose()?,
            last_promotion: last_promotion.map(Wire::from_wire).transpose()?,
            peak_rate,
        })
    }
}

impl Wire for PromotionDecision {
    type Msg = w::Promotion;
    fn to_wire(&self) -> w::Promotion {
        use w::promotion::{Loss as L, Proof as P};
        let Self { epoch, from, to, planned, proof, loss, passed_over } = self;
        w::Promotion {
            epoch: epoch.0,
            from: from.map(|m| u32::from(m.0)),
            to: u32::from(to.0),
            planned: *planned,
            proof: Some(match proof {
                FenceProof::ConfirmedStop => P::ConfirmedStop(w::Nothing {}),
                FenceProof::LeaseWaitedOut => P::LeaseWaitedOut(w::Nothing {}),
                FenceProof::RoutesCut => P::RoutesCut(w::Nothing {}),
            }),
            loss: Some(match *loss {
                DataLoss::Nothing => L::Nothing(w::Nothing {}),
                DataLoss::Bounded { safe_until, span, bytes } => {
                    L::Bounded(w::BoundedLoss { safe_until: safe_until.0, span_ms: span.0, bytes })
                }
                DataLoss::Unknown => L::Unknown(w::Nothing {}),
            }),
            passed_over: to_wire_all(passed_over),
        }
    }
    fn from_wire(msg: w::Promotion) -> Result<Self, RecordError> {
        use w::promotion::{Loss as L, Proof as P};
        let w::Promotion { epoch, from, to, planned, proof, loss, passed_over } = msg;
        Ok(Self {
            epoch: Epoch(epoch),
            from: from.map(|m| member("promotion.from", m)).transpose()?,
            to: member("promotion.to", to)?,
            planned,
            proof: match proof.ok_or_else(|| missing("promotion.proof"))? {
                P::ConfirmedStop(w::Nothing {}) => FenceProof::ConfirmedStop,
                P::LeaseWaitedOut(w::Nothing {}) => FenceProof::LeaseWaitedOut,
                P::RoutesCut(w::Nothing {}) => FenceProof::RoutesCut,
            },
            loss: match loss.ok_or_else(|| missing("promotion.loss"))? {
                L::Nothing(w::Nothing {}) => DataLoss::Nothing,
                L::Bounded(w::BoundedLoss { safe_until, span_ms, bytes }) => {
                    DataLoss::Bounded { safe_until: Wall(safe_until), span: Millis(span_ms), bytes }
                }
                L::Unknown(w::Nothing {}) => DataLoss::Unknown,
            },
            passed_over: from_wire_all(passed_over)?,
        })
    }
}

impl Wire for (MemberId, Vec<CandidateRejection>) {
    type Msg = w::RejectedCandidate;
    fn to_wire(&self) -> w::RejectedCandidate {
        let (member, rejections) = self;
        w::RejectedCandidate { member: u32::from(member.0), rejections: to_wire_all(rejections) }
    }
    fn from_wire(msg: w::RejectedCandidate) -> Result<Self, RecordError> {
        let w::RejectedCandidate { member: number, rejections } = msg;
        Ok((member("judged.member", number)?, from_wire_all(rejections)?))
    }
}

impl Wire for EpochStamp {
    type Msg = w::Stamp;
    fn to_wire(&self) -> w::Stamp {
        let Self { incarnation, epoch } = self;
        w::Stamp { incarnation: incarnation.0, epoch: epoch.0 }
    }
    fn from_wire(msg: w::Stamp) -> Result<Self, RecordError> {
        let w::Stamp { incarnation, epoch } = msg;
        Ok(Self { incarnation: Incarnation(incarnation), epoch: Epoch(epoch) })
    }
}

impl Wire for FailoverPhase {
    type Msg = w::database::Phase;
    fn to_wire(&self) -> Self::Msg {
        use w::database::Phase as P;
        match self {
            Self::Steady => P::Steady(w::Nothing {}),
            Self::Fencing => P::Fencing(w::Nothing {}),
            Self::Promoting(member) => P::Promoting(u32::from(member.0)),
            Self::Routing => P::Routing(w::Nothing {}),
            Self::Rebuilding => P::Rebuilding(w::Nothing {}),
            Self::Blocked(why) => P::Blocked(why.to_wire()),
        }
    }
    fn from_wire(msg: Self::Msg) -> Result<Self, RecordError> {
        use w::database::Phase as P;
        Ok(match msg {
            P::Steady(w::Nothing {}) => Self::Steady,
            P::Fencing(w::Nothing {}) => Self::Fencing,
            P::Promoting(number) => Self::Promoting(member("database.promoting", number)?),
            P::Routing(w::Nothing {}) => Self::Routing,
            P::Rebuilding(w::Nothing {}) => Self::Rebuilding,
            P::Blocked(why) => Self::Blocked(FailoverBlocker::from_wire(why)?),
        })
    }
}

impl Wire for PrimarySample {
    type Msg = w::Sample;
    fn to_wire(&self) -> w::Sample {
        let Self { position: WalPosition { timeline, lsn }, system_id, taken_at } = self;
        w::Sample { timeline: *timeline, lsn: lsn.0, system_id: *system_id, taken_at: taken_at.0 }
    }
    fn from_wire(msg: w::Sample) -> Result<Self, RecordError> {
        let w::Sample { timeline, lsn, system_id, taken_at } = msg;
        Ok(Self { position: WalPosition { timeline, lsn: Lsn(lsn) }, system_id, taken_at: Wall(taken_at) })
    }
}

impl Wire for LossBound {
    type Msg = w::LossBound;
    fn to_wire(&self) -> w::LossBound {
        use w::loss_bound::Bound as B;
        let bound = match self {
            Self::UpTo(bound) => B::UpToMs(bound.0),
            Self::Unbounded => B::Unbounded(w::Nothing {}),
        };
        w::LossBound { bound: Some(bound) }
    }
    fn from_wire(msg: w::LossBound) -> Result<Self, RecordError> {
        use w::loss_bound::Bound as B;
        match msg.bound.ok_or_else(|| missing("loss_bound"))? {
            B::UpToMs(bound) => Ok(Self::UpTo(Millis(bound))),
            B::Unbounded(w::Nothing {}) => Ok(Self::Unbounded),
        }
    }
}

impl Wire for FailoverBlocker {
    type Msg = w::FailoverBlocker;
    fn to_wire(&self) -> w::FailoverBlocker {
        use w::failover_blocker::Kind as K;
        let kind = match self {
            Self::MembersUnreachable(silent) => K::MembersUnreachable(silent.bits()),
            Self::ProxiesUnconfirmed(proxies) => K::ProxiesUnconfirmed(*proxies),
            Self::TooFewPositions { read, needed, silent } => {
                K::TooFewPositions(w::TooFewPositions { read: *read, needed: *needed, silent: silent.bits() })
            }
            Self::NoCandidate(rejected) => K::NoCandidate(w::NoCandidate { rejected: to_wire_all(rejected) }),
        };
        w::FailoverBlocker { kind: Some(kind) }
    }
    fn from_wire(msg: w::FailoverBlocker) -> Result<Self, RecordError> {
        use w::failover_blocker::Kind as K;
        Ok(match msg.kind.ok_or_else(|| missing("obstacle"))? {
            K::MembersUnreachable(silent) => Self::MembersUnreachable(MemberSet::from_bits(silent)),
            K::ProxiesUnconfirmed(proxies) => Self::ProxiesUnconfirmed(proxies),
            K::TooFewPositions(w::TooFewPositions { read, needed, silent }) => {
                Self::TooFewPositions { read, needed, silent: MemberSet::from_bits(silent) }
            }
            K::NoCandidate(w::NoCandidate { rejected }) => Self::NoCandidate(from_wire_all(rejected)?),
        })
    }
}

impl Wire for CandidateRejection {
    type Msg = w::CandidateRejection;
    fn to_wire(&self) -> w::CandidateRejection {
        use w::candidate_rejection::Kind as K;
        let nothing = w::Nothing {};
        let differs = |actual: u64, expected: u64| w::Mismatch { actual, expected };
        let kind = match self {
            Self::Forbidden(country) => K::Forbidden(country.to_string()),
            Self::Unhealthy(health) => K::Unhealthy(health_out(*health)),
            Self::Unacknowledged => K::Unacknowledged(nothing),
            Self::Unresponsive => K::Unresponsive(nothing),
            Self::Promised => K::Promised(nothing),
            Self::NoPosition => K::NoPosition(nothing),
            Self::OtherSystem { actual, expected } => K::OtherSystem(differs(*actual, *expected)),
            Self::OtherTimeline { actual, expected } => {
                K::OtherTimeline(differs(u64::from(*actual), u64::from(*expected)))
            }
            Self::NothingRecorded => K::NothingRecorded(nothing),
            Self::RecordTooOld { age, limit } => K::RecordTooOld(w::Exceeds { ms: age.0, limit_ms: limit.0, bytes: 0 }),
            Self::LagUnknown => K::LagUnknown(nothing),
            Self::Lagging { lag, limit, bytes } => {
                K::Lagging(w::Exceeds { ms: lag.0, limit_ms: limit.0, bytes: *bytes })
            }
            Self::Behind { of: standbys, bytes } => K::Behind(w::Behind { of: u32::from(standbys.0), bytes: *bytes }),
            Self::CapacityUnknown => K::CapacityUnknown(nothing),
            Self::TooSmall { capacity: actual, needs } => K::TooSmall(differs(actual.0, needs.0)),
        };
        w::CandidateRejection { kind: Some(kind) }
    }
    fn from_wire(msg: w::CandidateRejection) -> Result<Self, RecordError> {
        use w::candidate_rejection::Kind as K;
        let timeline = |number: u64| u32::try_from(number).map_err(|_| bad("against.other_timeline", number));
        Ok(match msg.kind.ok_or_else(|| missing("against"))? {
            K::Forbidden(country) => Self::Forbidden(jurisdiction("against.forbidden", &country)?),
            K::Unhealthy(number) => Self::Unhealthy(health("against.unwell", number)?),
            K::Unacknowledged(w::Nothing {}) => Self::Unacknowledged,
            K::Unresponsive(w::Nothing {}) => Self::Unresponsive,
            K::Promised(w::Nothing {}) => Self::Promised,
            K::NoPosition(w::Nothing {}) => Self::NoPosition,
            K::OtherSystem(w::Mismatch { actual, expected }) => Self::OtherSystem { actual, expected },
            K::OtherTimeline(w::Mismatch { actual, expected }) => {
                Self::OtherTimeline { actual: timeline(actual)?, expected: timeline(expected)? }
            }
            K::NothingRecorded(w::Nothing {}) => Self::NothingRecorded,
            K::RecordTooOld(w::Exceeds { ms, limit_ms, bytes: _ }) => {
                Self::RecordTooOld { age: Millis(ms), limit: Millis(limit_ms) }
            }
            K::LagUnknown(w::Nothing {}) => Self::LagUnknown,
            K::Lagging(w::Exceeds { ms, limit_ms, bytes }) => {
                Self::Lagging { lag: Millis(ms), limit: Millis(limit_ms), bytes }
            }
            K::Behind(w::Behind { of: standbys, bytes }) => {
                Self::Behind { of: member("against.behind", standbys)?, bytes }
            }
            K::CapacityUnknown(w::Nothing {}) => Self::CapacityUnknown,
            K::TooSmall(w::Mismatch { actual, expected }) => {
                Self::TooSmall { capacity: MilliRps(actual), needs: MilliRps(expected) }
            }
        })
    }
}
