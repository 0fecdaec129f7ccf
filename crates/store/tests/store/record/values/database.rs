//! Arbitrary database records.

use super::Draw;
use tidegate_domain::{
    Choice, Epoch, FencedBy, Incarnation, Loss, LossBound, Lsn, MemberId, Members, MilliRps, Obstacle, Phase, Position,
    Proof, Record, Refusal, Roster, Sample, Stamp, SyncMode,
};

impl Draw {
    fn member(&mut self) -> MemberId {
        MemberId(self.below(64))
    }
    fn members(&mut self) -> Members {
        Members::of_bits(self.u64())
    }
    fn refusal(&mut self) -> Refusal {
        match self.below(15) {
            0 => Refusal::Forbidden(self.law()),
            1 => Refusal::Unwell(self.health()),
            2 => Refusal::Unacknowledged,
            3 => Refusal::Silent,
            4 => Refusal::Promised,
            5 => Refusal::NoPosition,
            6 => Refusal::OtherSystem { has: self.u64(), wants: self.u64() },
            7 => Refusal::OtherTimeline { has: self.u32(), wants: self.u32() },
            8 => Refusal::NothingRecorded,
            9 => Refusal::RecordedTooEarly { age: self.millis(), limit: self.millis() },
            10 => Refusal::LagUnknown,
            11 => Refusal::Lagging { lag: self.millis(), limit: self.millis(), bytes: self.u64() },
            12 => Refusal::Behind { of: self.member(), bytes: self.u64() },
            13 => Refusal::CapacityUnknown,
            _ => Refusal::TooSmall { has: MilliRps(self.u64()), needs: MilliRps(self.u64()) },
        }
    }
    fn obstacle(&mut self) -> Obstacle {
        match self.below(4) {
            0 => Obstacle::Unheard(self.members()),
            1 => Obstacle::Uncut(self.u32()),
            2 => Obstacle::TooFewRead { read: self.u32(), needed: self.u32(), silent: self.members() },
            _ => Obstacle::NoCandidate(self.list(|d| (d.member(), d.list(Draw::refusal)))),
        }
    }
    fn choice(&mut self) -> Choice {
        Choice {
            epoch: Epoch(self.u64()),
            from: self.some(Draw::member),
            to: self.member(),
            planned: self.bit(),
            proof: [Proof::ConfirmedStop, Proof::LeaseWaitedOut, Proof::RoutesCut][usize::from(self.below(3))],
            loss: match self.below(3) {
                0 => Loss::Nothing,
                1 => Loss::Unknown,
                _ => Loss::Bounded { safe_until: self.wall(), span: self.millis(), bytes: self.u64() },
            },
            passed_over: self.list(|d| (d.member(), d.list(Draw::refusal))),
        }
    }
    pub(crate) fn database(&mut self) -> Record {
        Record {
            stamp: Stamp { incarnation: Incarnation(self.u64()), epoch: Epoch(self.u64()) },
            phase: match self.below(6) {
                0 => Phase::Steady,
                1 => Phase::Fencing,
                2 => Phase::Promoting(self.member()),
                3 => Phase::Routing,
                4 => Phase::Rebuilding,
                _ => Phase::Blocked(self.obstacle()),
            },
            primary: self.some(Draw::member),
            tried: self.members(),
            roster: Roster { members: self.members(), acknowledged: self.members(), leaving: self.members() },
            sample: self.some(|d| Sample {
                position: Position { timeline: d.u32(), lsn: Lsn(d.u64()) },
                system: d.u64(),
                taken: d.wall(),
            }),
            sync: SyncMode { quorum: self.below(255), of: self.members() },
            fenced_by: if self.bit() { FencedBy::Routes } else { FencedBy::Lease },
            glass: self.some(|d| if d.bit() { LossBound::UpTo(d.millis()) } else { LossBound::Whatever }),
            heir: self.some(Draw::member),
            choice: self.some(Draw::choice),
            peak_rate: self.u64(),
        }
    }
}
