//! What was seen, by whom, and when it arrived.

use crate::ids::{ClassIx, EndpointIx, GroupIx, RegionIx, Revision, ServiceIx, VantageIx};
use crate::time::{Millis, Mono, Wall};
use crate::units::Bps;
use std::fmt;

/// One vantage's view of one target after its own streak rule (`Check::unhealthy_after`, `healthy_after`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum TargetState {
    /// Not probed, or not yet enough probes. Counts as no vote.
    #[default]
    Unseen,
    /// Answers.
    Ok,
    /// Answers, but slower than three times its own baseline, or with an error now and then.
    Slow,
    /// Its health check is well and the user path is not (`Check::user_path`). To every rule the same as `Slow`.
    UserPath,
    /// Refuses, hangs, cannot be reached, or answers with an error.
    Failing,
}

/// How the probe ended by which a vantage last saw a target fail. For people: no rule asks for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// Nobody listens there.
    Refused,
    /// No connection for another reason: no way there, or it was reset.
    Unreachable,
    /// No connection within the time-out.
    NoConnection,
    /// A connection, and no whole answer within the time-out.
    NoAnswer,
    /// No TLS session.
    Tls,
    /// An answer in another protocol, or the end of the connection instead of one.
    Protocol,
    /// The health service of gRPC says that it does not serve.
    NotServing,
    /// An answer with this HTTP status.
    Status(u16),
}
impl Cause {
    /// The number on the wire and on record.
    #[must_use]
    pub fn code(self) -> u32 {
        match self {
            Self::Refused => 1,
            Self::Unreachable => 2,
            Self::NoConnection => 3,
            Self::NoAnswer => 4,
            Self::Tls => 5,
            Self::Protocol => 6,
            Self::NotServing => 7,
            Self::Status(status) => u32::from(status),
        }
    }
    /// None: that of a later version, or none at all.
    #[must_use]
    pub fn of_code(code: u32) -> Option<Self> {
        match code {
            1 => Some(Self::Refused),
            2 => Some(Self::Unreachable),
            3 => Some(Self::NoConnection),
            4 => Some(Self::NoAnswer),
            5 => Some(Self::Tls),
            6 => Some(Self::Protocol),
            7 => Some(Self::NotServing),
            100..1_000 => u16::try_from(code).ok().map(Self::Status),
            _ => None,
        }
    }
}
impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refused => "refused",
            Self::Unreachable => "unreachable",
            Self::NoConnection => "time-out, no connection",
            Self::NoAnswer => "time-out, no answer",
            Self::Tls => "no TLS",
            Self::Protocol => "no such protocol",
            Self::NotServing => "not serving",
            Self::Status(status) => return write!(f, "{status}"),
        })
    }
}

/// Round-trip time in powers of two of milliseconds: class n means below 2ⁿ ms; 15 is "not measured".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct RttClass(pub u8);
impl RttClass {
    /// The middle of the class; none: not measured.
    #[must_use]
    pub fn middle(self) -> Option<Millis> {
        (self.0 < 15).then(|| Millis((3 << self.0) / 4))
    }
}

/// What a vantage says of itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VantageSelf {
    /// How many configured references it reaches.
    pub references_reached: u8,
    /// In how many different networks these stand.
    pub reference_networks: u8,
    /// Its own loop ran late, or it was cut off just before: it doubts what it sees.
    pub self_doubt: bool,
}

/// The newest report of one vantage, as it stood when it arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VantageReport {
    /// Who.
    pub vantage: VantageIx,
    /// The incarnation of the vantage's process (start time): a restarted vantage counts from 1 again.
    pub incarnation: u64,
    /// Rises with every report of one incarnation.
    pub sequence: u64,
    /// The fleet revision whose list gives the target indexes their meaning.
    pub revision: Revision,
    /// Stamped once, on arrival at this server, by its own clock.
    pub arrived: Mono,
    /// Of itself.
    pub own: VantageSelf,
    /// Per target index: the endpoints, then the providers' APIs. Shorter than the fleet's lists: the rest is unseen.
    pub targets: Vec<TargetState>,
    /// Per target index, as `targets`.
    pub rtt: Vec<RttClass>,
    /// Why targets are not well, by rising target index; those of which it is not known are left out.
    pub causes: Vec<(u32, Cause)>,
}
impl VantageReport {
    /// Why the target is not well to this vantage, where it said so.
    #[must_use]
    pub fn cause(&self, target: usize) -> Option<Cause> {
        let at = self.causes.binary_search_by_key(&target, |c| c.0 as usize).ok()?;
        Some(self.causes[at].1)
    }
}

/// What the edges of one client group measured of one service in one region within [`Traffic::WINDOW`]: those alone that
/// sent [`Traffic::SAMPLES_MIN`] requests there. Endpoints that have rows of their own ([`EndpointTraffic`]) are left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Traffic {
    /// Of which service.
    pub service: ServiceIx,
    /// Where.
    pub region: RegionIx,
    /// Whose edges.
    pub group: GroupIx,
    /// How many edges.
    pub edges: u32,
    /// Of these, edges that saw [`Traffic::ERRING`] fail, but less than [`Traffic::FAILING`].
    pub erring: u32,
    /// Of these, edges that saw [`Traffic::FAILING`] fail.
    pub failing: u32,
    /// Of the edges, those whose newest report, not older than [`Traffic::FRESH`], has more answers than failures there.
    pub answered: u32,
    /// Requests that they sent.
    pub issued: u64,
    /// Of these, requests that failed there.
    pub errors: u64,
    /// Of the edges, those that saw less than [`Traffic::ERRING`] fail and waited for good answers longer than
    /// [`Traffic::is_slow`] allows.
    pub slow: u32,
    /// Good answers that these edges timed.
    pub slow_requests: u64,
    /// What these took, together.
    pub slow_took: Millis,
    /// What as many usually take.
    pub slow_usual: Millis,
}
impl Traffic {
    /// What is counted together.
    pub const WINDOW: Millis = Millis(5_000);
    /// An edge that sent less has nothing to say.
    pub const SAMPLES_MIN: u64 = 20;
    /// What an edge got there is news for so long.
    pub const FRESH: Millis = Millis(1_500);
    /// What an edge found lately speaks for it alone, without what went well before, once that has stood so long.
    pub const RUN: Millis = Millis(2_000);
    /// The part of the requests that must have failed in each of its reports for that.
    pub const RUN_ERRING: Bps = Bps::clamped(1_000);
    /// The part of its requests at which a place errs.
    pub const ERRING: Bps = Bps::clamped(500);
    /// The part of its requests at which a place fails.
    pub const FAILING: Bps = Bps::clamped(5_000);

    /// A place is slow from so many times its own usual time on,
    pub const SLOW_TIMES: u64 = 3;
    /// if that is so much more.
    pub const SLOW_FLOOR: Millis = Millis(50);

    /// Whether a mean time is slow against the usual one; both in microseconds.
    #[must_use]
    pub fn is_slow(mean_us: u64, usual_us: u64) -> bool {
        mean_us > usual_us.saturating_mul(Self::SLOW_TIMES)
            && mean_us > usual_us.saturating_add(Self::SLOW_FLOOR.0.saturating_mul(1_000))
    }

    /// Whether so many failures of one endpoint are far more than chance makes of what fails at its siblings: five times the
    /// spread above the number that their part of failures lets expect, and so five at least beside siblings without any.
    #[must_use]
    pub fn stands_out((issued, errors): (u64, u64), (sibling_issued, sibling_errors): (u64, u64)) -> bool {
        // In thousandths, squared in millionths.
        let expected = u128::from(sibling_errors) * 1_000 * u128::from(issued) / u128::from(sibling_issued.max(1));
        let over = (u128::from(errors) * 1_000).saturating_sub(expected);
        sibling_issued > 0 && over.saturating_mul(over) >= (expected + 1_000).saturating_mul(25_000)
    }

    /// Whether so few failures of some edges are far fewer than chance makes of what fails for the others: four times the spread
    /// below the number that the others' part of failures lets expect, and so none of sixteen expected ones at least.
    #[must_use]
    pub fn falls_short((issued, errors): (u64, u64), (others_issued, others_errors): (u64, u64)) -> bool {
        // In thousandths, squared in millionths.
        let expected = u128::from(others_errors) * 1_000 * u128::from(issued) / u128::from(others_issued.max(1));
        let under = expected.saturating_sub(u128::from(errors) * 1_000);
        under > 0 && under.saturating_mul(under) >= expected.saturating_mul(16_000)
    }

    /// The part of the requests that failed.
    #[must_use]
    pub fn rate(issued: u64, errors: u64) -> Bps {
        let part = u128::from(errors) * 10_000 / u128::from(issued.max(1));
        Bps::clamped(u64::try_from(part).unwrap_or(u64::MAX))
    }
}

/// What the same edges measured of one endpoint that is worse than most of its siblings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointTraffic {
    /// Which.
    pub endpoint: EndpointIx,
    /// As of its place: the edges are those that sent the place enough and this endpoint anything.
    pub traffic: Traffic,
}
impl EndpointTraffic {
    /// Endpoints of one service in one region that have rows, at the most; and never more than half of those that were sent
    /// anything: then it is the place.
    pub const OF_PLACE_MAX: usize = 16;
    /// Endpoints that have rows, at the most, each one per client group: a view stays small, however many endpoints there are.
    pub const ALL_MAX: usize = 256;
}

/// A vantage that was a member of this server's gossip and is lost to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LostMember {
    /// Which.
    pub vantage: VantageIx,
    /// Since when, by the server's monotonic clock.
    pub since: Mono,
}

/// Everything that one cycle may know, already stamped.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct View {
    /// The newest report per configured vantage, by vantage index; none if it never reported under a known revision.
    pub reports: Vec<Option<VantageReport>>,
    /// Demand measured at the edges, where it exceeds the declared one.
    pub measured_demand: Vec<(ClassIx, GroupIx, crate::units::MilliRps)>,
    /// What edges measured of the places they send to, by service, region and group, without the endpoints below.
    pub traffic: Vec<Traffic>,
    /// What edges measured of single endpoints that fail or are slow beside siblings that are not, by endpoint and group.
    pub endpoints: Vec<EndpointTraffic>,
    /// Vantages that were members of this server's gossip and are lost to it, by index.
    pub lost_members: Vec<LostMember>,
    /// Receivers that the operator's or the data plane's word calls unfit for more load.
    pub held_receivers: Vec<RegionIx>,
    /// What the last weighing said, and who is evicted.
    pub weighed: crate::weighed::Weighed,
    /// The reports of cluster agents.
    pub pods: crate::pods::PodView,
    /// What people want.
    pub intents: crate::intent::Intents,
    /// The clock of windows and expiry.
    pub wall: Wall,
}
