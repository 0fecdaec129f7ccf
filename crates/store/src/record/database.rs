//! Encodes a database's record: which member may write, and the failover phase.

use crate::record::codec::{Field, RecordError, Wire, bad, mirror, missing, parse, record, required, values};
use tidegate_domain::{
    CandidateRejection, DataLoss, DatabaseMembership, DatabaseRecord, EpochStamp, FailoverBlocker, FailoverNotes,
    FailoverPhase, FenceProof, FencedBy, LossBound, Lsn, MemberId, MemberSet, MilliRps, Millis, PrimarySample,
    PromotionDecision, SyncMode, WalPosition, Wall,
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

mirror! {
    EpochStamp => w::Stamp { incarnation, epoch }
    PromotionDecision => w::Promotion { epoch, from, to, planned, passed_over; proof, loss }
}

values! {
    MemberId => u32, |v| v.0.into(), |field, v| if v < 64 { Ok(Self(v as u8)) } else { Err(bad(field, v)) };
    (MemberId, Vec<CandidateRejection>) => w::RejectedCandidate,
        |(member, rejections)| w::RejectedCandidate { member: member.to_wire(), rejections: rejections.to_wire() },
        |field, w::RejectedCandidate { member, rejections }| Ok((parse(field, member)?, parse(field, rejections)?));
}

impl Wire<w::Database> for DatabaseRecord {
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
            notes: _,
        } = self;
        let DatabaseMembership { members, acknowledged, leaving, barred } = membership;
        let SyncMode { quorum, standbys } = sync;
        w::Database {
            stamp: Some(stamp.to_wire()),
            phase: Some(phase.to_wire()),
            primary: primary.to_wire(),
            tried: tried.bits(),
            members: members.bits(),
            acknowledged: acknowledged.bits(),
            leaving: leaving.bits(),
            sample: sample.to_wire(),
            sync_quorum: quorum.to_wire(),
            sync_standbys: standbys.bits(),
            fenced_by_routes: *fenced_by == FencedBy::Routes,
            accepted_loss: accepted_loss.to_wire(),
            switchover_target: switchover_target.to_wire(),
            last_promotion: last_promotion.to_wire(),
            peak_rate: *peak_rate,
            barred: barred.bits(),
        }
    }
    fn from_wire(_: Field, msg: w::Database) -> Result<Self, RecordError> {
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
            barred,
        } = msg;
        Ok(Self {
            stamp: required("DatabaseRecord.stamp", stamp)?,
            phase: required("DatabaseRecord.phase", phase)?,
            primary: parse("DatabaseRecord.primary", primary)?,
            tried: MemberSet::from_bits(tried),
            membership: DatabaseMembership {
                members: MemberSet::from_bits(members),
                acknowledged: MemberSet::from_bits(acknowledged),
                leaving: MemberSet::from_bits(leaving),
                barred: MemberSet::from_bits(barred),
            },
            sample: parse("DatabaseRecord.sample", sample)?,
            sync: SyncMode {
                quorum: parse("DatabaseRecord.quorum", sync_quorum)?,
                standbys: MemberSet::from_bits(sync_standbys),
            },
            fenced_by: if fenced_by_routes { FencedBy::Routes } else { FencedBy::Lease },
            accepted_loss: parse("DatabaseRecord.accepted_loss", accepted_loss)?,
            switchover_target: parse("DatabaseRecord.switchover_target", switchover_target)?,
            last_promotion: parse("DatabaseRecord.last_promotion", last_promotion)?,
            peak_rate,
            notes: FailoverNotes::default(),
        })
    }
}

impl Wire<w::promotion::Proof> for FenceProof {
    fn to_wire(&self) -> w::promotion::Proof {
        use w::promotion::Proof;
        match self {
            Self::ConfirmedStop => Proof::ConfirmedStop(w::Nothing {}),
            Self::LeaseWaitedOut => Proof::LeaseWaitedOut(w::Nothing {}),
            Self::RoutesCut => Proof::RoutesCut(w::Nothing {}),
            Self::GroupMajority => Proof::GroupMajority(w::Nothing {}),
        }
    }
    fn from_wire(_: Field, msg: w::promotion::Proof) -> Result<Self, RecordError> {
        use w::promotion::Proof;
        Ok(match msg {
            Proof::ConfirmedStop(w::Nothing {}) => Self::ConfirmedStop,
            Proof::LeaseWaitedOut(w::Nothing {}) => Self::LeaseWaitedOut,
            Proof::RoutesCut(w::Nothing {}) => Self::RoutesCut,
            Proof::GroupMajority(w::Nothing {}) => Self::GroupMajority,
        })
    }
}

impl Wire<w::promotion::Loss> for DataLoss {
    fn to_wire(&self) -> w::promotion::Loss {
        use w::promotion::Loss;
        match self {
            Self::Nothing => Loss::Nothing(w::Nothing {}),
            Self::Bounded { safe_until, span, bytes } => {
                Loss::Bounded(w::BoundedLoss { safe_until: safe_until.0, span_ms: span.0, bytes: *bytes })
            }
            Self::Unknown => Loss::Unknown(w::Nothing {}),
        }
    }
    fn from_wire(_: Field, msg: w::promotion::Loss) -> Result<Self, RecordError> {
        use w::promotion::Loss;
        Ok(match msg {
            Loss::Nothing(w::Nothing {}) => Self::Nothing,
            Loss::Bounded(w::BoundedLoss { safe_until, span_ms, bytes }) => {
                Self::Bounded { safe_until: Wall(safe_until), span: Millis(span_ms), bytes }
            }
            Loss::Unknown(w::Nothing {}) => Self::Unknown,
        })
    }
}

impl Wire<w::database::Phase> for FailoverPhase {
    fn to_wire(&self) -> w::database::Phase {
        use w::database::Phase;
        match self {
            Self::Steady => Phase::Steady(w::Nothing {}),
            Self::Fencing => Phase::Fencing(w::Nothing {}),
            Self::Promoting(member) => Phase::Promoting(member.to_wire()),
            Self::Routing => Phase::Routing(w::Nothing {}),
            Self::Rebuilding => Phase::Rebuilding(w::Nothing {}),
            Self::Blocked(blocker) => Phase::Blocked(blocker.to_wire()),
        }
    }
    fn from_wire(_: Field, msg: w::database::Phase) -> Result<Self, RecordError> {
        use w::database::Phase;
        Ok(match msg {
            Phase::Steady(w::Nothing {}) => Self::Steady,
            Phase::Fencing(w::Nothing {}) => Self::Fencing,
            Phase::Promoting(number) => Self::Promoting(parse("FailoverPhase.promoting", number)?),
            Phase::Routing(w::Nothing {}) => Self::Routing,
            Phase::Rebuilding(w::Nothing {}) => Self::Rebuilding,
            Phase::Blocked(blocker) => Self::Blocked(parse("FailoverPhase.blocker", blocker)?),
        })
    }
}

impl Wire<w::Sample> for PrimarySample {
    fn to_wire(&self) -> w::Sample {
        let Self { position: WalPosition { timeline, lsn }, system_id, taken_at } = self;
        w::Sample { timeline: *timeline, lsn: lsn.0, system_id: *system_id, taken_at: taken_at.0 }
    }
    fn from_wire(_: Field, msg: w::Sample) -> Result<Self, RecordError> {
        let w::Sample { timeline, lsn, system_id, taken_at } = msg;
        Ok(Self { position: WalPosition { timeline, lsn: Lsn(lsn) }, system_id, taken_at: Wall(taken_at) })
    }
}

impl Wire<w::LossBound> for LossBound {
    fn to_wire(&self) -> w::LossBound {
        use w::loss_bound::Bound;
        let bound = match self {
            Self::UpTo(bound) => Bound::UpToMs(bound.0),
            Self::Unbounded => Bound::Unbounded(w::Nothing {}),
        };
        w::LossBound { bound: Some(bound) }
    }
    fn from_wire(_: Field, msg: w::LossBound) -> Result<Self, RecordError> {
        use w::loss_bound::Bound;
        match msg.bound.ok_or_else(|| missing("LossBound.bound"))? {
            Bound::UpToMs(bound) => Ok(Self::UpTo(Millis(bound))),
            Bound::Unbounded(w::Nothing {}) => Ok(Self::Unbounded),
        }
    }
}

impl Wire<w::FailoverBlocker> for FailoverBlocker {
    fn to_wire(&self) -> w::FailoverBlocker {
        use w::failover_blocker::Kind;
        let kind = match self {
            Self::MembersUnreachable(silent) => Kind::MembersUnreachable(silent.bits()),
            Self::ProxiesUnconfirmed(proxies) => Kind::ProxiesUnconfirmed(*proxies),
            Self::TooFewPositions { read, needed, silent } => {
                Kind::TooFewPositions(w::TooFewPositions { read: *read, needed: *needed, silent: silent.bits() })
            }
            Self::NoMajority(absent) => Kind::NoMajority(absent.bits()),
            Self::NoCandidate(rejected) => Kind::NoCandidate(w::NoCandidate { rejected: rejected.to_wire() }),
        };
        w::FailoverBlocker { kind: Some(kind) }
    }
    fn from_wire(_: Field, msg: w::FailoverBlocker) -> Result<Self, RecordError> {
        use w::failover_blocker::Kind;
        Ok(match msg.kind.ok_or_else(|| missing("FailoverBlocker.kind"))? {
            Kind::MembersUnreachable(silent) => Self::MembersUnreachable(MemberSet::from_bits(silent)),
            Kind::ProxiesUnconfirmed(proxies) => Self::ProxiesUnconfirmed(proxies),
            Kind::TooFewPositions(w::TooFewPositions { read, needed, silent }) => {
                Self::TooFewPositions { read, needed, silent: MemberSet::from_bits(silent) }
            }
            Kind::NoMajority(absent) => Self::NoMajority(MemberSet::from_bits(absent)),
            Kind::NoCandidate(w::NoCandidate { rejected }) => {
                Self::NoCandidate(parse("FailoverBlocker.rejected", rejected)?)
            }
        })
    }
}

impl Wire<w::CandidateRejection> for CandidateRejection {
    fn to_wire(&self) -> w::CandidateRejection {
        use w::candidate_rejection::Kind;
        let nothing = w::Nothing {};
        let mismatch = |actual: u64, expected: u64| w::Mismatch { actual, expected };
        let kind = match self {
            Self::Forbidden(country) => Kind::Forbidden(country.to_string()),
            Self::Unhealthy(health) => Kind::Unhealthy(health.to_wire()),
            Self::Unacknowledged => Kind::Unacknowledged(nothing),
            Self::Unresponsive => Kind::Unresponsive(nothing),
            Self::Promised => Kind::Promised(nothing),
            Self::NoPosition => Kind::NoPosition(nothing),
            Self::OtherSystem { actual, expected } => Kind::OtherSystem(mismatch(*actual, *expected)),
            Self::OtherTimeline { actual, expected } => {
                Kind::OtherTimeline(mismatch(u64::from(*actual), u64::from(*expected)))
            }
            Self::NothingRecorded => Kind::NothingRecorded(nothing),
            Self::RecordTooOld { age, limit } => {
                Kind::RecordTooOld(w::Exceeds { ms: age.0, limit_ms: limit.0, bytes: 0 })
            }
            Self::LagUnknown => Kind::LagUnknown(nothing),
            Self::Lagging { lag, limit, bytes } => {
                Kind::Lagging(w::Exceeds { ms: lag.0, limit_ms: limit.0, bytes: *bytes })
            }
            Self::Behind { of, bytes } => Kind::Behind(w::Behind { of: of.to_wire(), bytes: *bytes }),
            Self::CapacityUnknown => Kind::CapacityUnknown(nothing),
            Self::TooSmall { capacity: actual, needs } => Kind::TooSmall(mismatch(actual.0, needs.0)),
            Self::NeverPromoted => Kind::NeverPromoted(nothing),
            Self::NotInGroup => Kind::NotInGroup(nothing),
            Self::NotElected => Kind::NotElected(nothing),
            Self::Errant(count) => Kind::Errant(*count),
        };
        w::CandidateRejection { kind: Some(kind) }
    }
    fn from_wire(_: Field, msg: w::CandidateRejection) -> Result<Self, RecordError> {
        use w::candidate_rejection::Kind;
        let timeline =
            |number: u64| u32::try_from(number).map_err(|_| bad("CandidateRejection.other_timeline", number));
        Ok(match msg.kind.ok_or_else(|| missing("CandidateRejection.kind"))? {
            Kind::Forbidden(country) => Self::Forbidden(parse("CandidateRejection.forbidden", country)?),
            Kind::Unhealthy(number) => Self::Unhealthy(parse("CandidateRejection.unhealthy", number)?),
            Kind::Unacknowledged(w::Nothing {}) => Self::Unacknowledged,
            Kind::Unresponsive(w::Nothing {}) => Self::Unresponsive,
            Kind::Promised(w::Nothing {}) => Self::Promised,
            Kind::NoPosition(w::Nothing {}) => Self::NoPosition,
            Kind::OtherSystem(w::Mismatch { actual, expected }) => Self::OtherSystem { actual, expected },
            Kind::OtherTimeline(w::Mismatch { actual, expected }) => {
                Self::OtherTimeline { actual: timeline(actual)?, expected: timeline(expected)? }
            }
            Kind::NothingRecorded(w::Nothing {}) => Self::NothingRecorded,
            Kind::RecordTooOld(w::Exceeds { ms, limit_ms, bytes: _ }) => {
                Self::RecordTooOld { age: Millis(ms), limit: Millis(limit_ms) }
            }
            Kind::LagUnknown(w::Nothing {}) => Self::LagUnknown,
            Kind::Lagging(w::Exceeds { ms, limit_ms, bytes }) => {
                Self::Lagging { lag: Millis(ms), limit: Millis(limit_ms), bytes }
            }
            Kind::Behind(w::Behind { of, bytes }) => Self::Behind { of: parse("CandidateRejection.of", of)?, bytes },
            Kind::CapacityUnknown(w::Nothing {}) => Self::CapacityUnknown,
            Kind::NeverPromoted(w::Nothing {}) => Self::NeverPromoted,
            Kind::NotInGroup(w::Nothing {}) => Self::NotInGroup,
            Kind::NotElected(w::Nothing {}) => Self::NotElected,
            Kind::Errant(count) => Self::Errant(count),
            Kind::TooSmall(w::Mismatch { actual, expected }) => {
                Self::TooSmall { capacity: MilliRps(actual), needs: MilliRps(expected) }
            }
        })
    }
}
