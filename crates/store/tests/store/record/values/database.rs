//! Arbitrary database records.

use super::Draw;
use tidegate_domain::{
    CandidateRejection, DataLoss, DatabaseMembership, DatabaseRecord, Epoch, EpochStamp, FailoverBlocker,
    FailoverPhase, FenceProof, FencedBy, Incarnation, LossBound, Lsn, MemberId, MemberSet, MilliRps, PrimarySample,
    PromotionDecision, SyncMode, WalPosition,
};

impl Draw {
    fn member(&mut self) -> MemberId {
        MemberId(self.below(64))
    }
    fn members(&mut self) -> MemberSet {
        MemberSet::from_bits(self.u64())
    }
    fn rejection(&mut self) -> CandidateRejection {
        match self.below(15) {
            0 => CandidateRejection::Forbidden(self.country()),
            1 => CandidateRejection::Unhealthy(self.health()),
            2 => CandidateRejection::Unacknowledged,
            3 => CandidateRejection::Unresponsive,
            4 => CandidateRejection::Promised,
            5 => CandidateRejection::NoPosition,
            6 => CandidateRejection::OtherSystem { actual: self.u64(), expected: self.u64() },
            7 => CandidateRejection::OtherTimeline { actual: self.u32(), expected: self.u32() },
            8 => CandidateRejection::NothingRecorded,
            9 => CandidateRejection::RecordTooOld { age: self.millis(), limit: self.millis() },
            10 => CandidateRejection::LagUnknown,
            11 => CandidateRejection::Lagging { lag: self.millis(), limit: self.millis(), bytes: self.u64() },
            12 => CandidateRejection::Behind { of: self.member(), bytes: self.u64() },
            13 => CandidateRejection::CapacityUnknown,
            _ => CandidateRejection::TooSmall { capacity: MilliRps(self.u64()), needs: MilliRps(self.u64()) },
        }
    }
    fn blocker(&mut self) -> FailoverBlocker {
        match self.below(4) {
            0 => FailoverBlocker::MembersUnreachable(self.members()),
            1 => FailoverBlocker::ProxiesUnconfirmed(self.u32()),
            2 => FailoverBlocker::TooFewPositions { read: self.u32(), needed: self.u32(), silent: self.members() },
            _ => FailoverBlocker::NoCandidate(self.list(|d| (d.member(), d.list(Draw::rejection)))),
        }
    }
    fn promotion(&mut self) -> PromotionDecision {
        PromotionDecision {
            epoch: Epoch(self.u64()),
            from: self.some(Draw::member),
            to: self.member(),
            planned: self.bit(),
            proof: [FenceProof::ConfirmedStop, FenceProof::LeaseWaitedOut, FenceProof::RoutesCut]
                [usize::from(self.below(3))],
            loss: match self.below(3) {
                0 => DataLoss::Nothing,
                1 => DataLoss::Unknown,
                _ => DataLoss::Bounded { safe_until: self.wall(), span: self.millis(), bytes: self.u64() },
            },
            passed_over: self.list(|d| (d.member(), d.list(Draw::rejection))),
        }
    }
    pub(crate) fn database(&mut self) -> DatabaseRecord {
        DatabaseRecord {
            stamp: EpochStamp { incarnation: Incarnation(self.u64()), epoch: Epoch(self.u64()) },
            phase: match self.below(6) {
                0 => FailoverPhase::Steady,
                1 => FailoverPhase::Fencing,
                2 => FailoverPhase::Promoting(self.member()),
                3 => FailoverPhase::Routing,
                4 => FailoverPhase::Rebuilding,
                _ => FailoverPhase::Blocked(self.blocker()),
            },
            primary: self.some(Draw::member),
            tried: self.members(),
            membership: DatabaseMembership {
                members: self.members(),
                acknowledged: self.members(),
                leaving: self.members(),
                barred: tidegate_domain::MemberSet::NONE,
            },
            sample: self.some(|d| PrimarySample {
                position: WalPosition { timeline: d.u32(), lsn: Lsn(d.u64()) },
                system_id: d.u64(),
                taken_at: d.wall(),
            }),
            sync: SyncMode { quorum: self.below(255), standbys: self.members() },
            fenced_by: if self.bit() { FencedBy::Routes } else { FencedBy::Lease },
            accepted_loss: self.some(|d| if d.bit() { LossBound::UpTo(d.millis()) } else { LossBound::Unbounded }),
            switchover_target: self.some(Draw::member),
            last_promotion: self.some(Draw::promotion),
            peak_rate: self.u64(),
            notes: tidegate_domain::FailoverNotes::default(),
        }
    }
}
