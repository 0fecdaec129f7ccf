//! Encodes the planner's report: reasons, moves and alarms.

use crate::record::codec::{RecordError, Wire, from_wire_all, missing, narrow, record, required, to_wire_all};
use crate::record::scalars::{bps, bps_out, health, health_out, jurisdiction, kind, kind_out};
use tidegate_domain::{
    Alarm, ClassIx, CycleReport, Disposition, GroupIx, MilliRps, Millis, Move, ProviderIx, Reason, RegionIx,
    RegionReport, ServiceIx, SplitReport, VantageIx,
};
use tidegate_proto::record as w;

record! {
    encode_report, decode_report, CycleReport, Report, "report";
}

impl Wire for CycleReport {
    type Msg = w::Report;
    fn to_wire(&self) -> w::Report {
        let Self { splits, moves, alarms, pools } = self;
        w::Report {
            splits: to_wire_all(splits),
            moves: to_wire_all(moves),
            alarms: to_wire_all(alarms),
            pools: to_wire_all(pools),
        }
    }
    fn from_wire(w::Report { splits, moves, alarms, pools }: w::Report) -> Result<Self, RecordError> {
        Ok(Self {
            splits: from_wire_all(splits)?,
            moves: from_wire_all(moves)?,
            alarms: from_wire_all(alarms)?,
            pools: from_wire_all(pools)?,
        })
    }
}

impl Wire for SplitReport {
    type Msg = w::SplitReport;
    fn to_wire(&self) -> w::SplitReport {
        let Self { class, group, regions, waits } = self;
        w::SplitReport {
            class: class.0,
            group: u32::from(group.0),
            regions: to_wire_all(regions),
            waits: to_wire_all(waits),
        }
    }
    fn from_wire(w::SplitReport { class, group, regions, waits }: w::SplitReport) -> Result<Self, RecordError> {
        Ok(Self {
            class: ClassIx(class),
            group: GroupIx(narrow("report.group", group)?),
            regions: from_wire_all(regions)?,
            waits: from_wire_all(waits)?,
        })
    }
}

impl Wire for RegionReport {
    type Msg = w::RegionReport;
    fn to_wire(&self) -> w::RegionReport {
        let Self { region, disposition, reasons } = self;
        let disposition = match disposition {
            Disposition::Carries(share) => w::region_report::Disposition::CarriesBps(bps_out(*share)),
            Disposition::Idle => w::region_report::Disposition::Idle(w::Nothing {}),
            Disposition::Excluded => w::region_report::Disposition::Excluded(w::Nothing {}),
        };
        w::RegionReport { region: u32::from(region.0), disposition: Some(disposition), reasons: to_wire_all(reasons) }
    }
    fn from_wire(w::RegionReport { region, disposition, reasons }: w::RegionReport) -> Result<Self, RecordError> {
        let disposition = match disposition.ok_or_else(|| missing("report.disposition"))? {
            w::region_report::Disposition::CarriesBps(share) => Disposition::Carries(bps("report.carries", share)?),
            w::region_report::Disposition::Idle(w::Nothing {}) => Disposition::Idle,
            w::region_report::Disposition::Excluded(w::Nothing {}) => Disposition::Excluded,
        };
        Ok(Self {
            region: RegionIx(narrow("report.region", region)?),
            disposition,
            reasons: from_wire_all::<Reason>(reasons)?.into(),
        })
    }
}

impl Wire for Move {
    type Msg = w::Move;
    fn to_wire(&self) -> w::Move {
        let Self { class, group, kind, share, cause } = self;
        w::Move {
            class: class.0,
            group: u32::from(group.0),
            kind: kind_out(*kind),
            share_bps: bps_out(*share),
            cause: Some(cause.to_wire()),
        }
    }
    fn from_wire(w::Move { class, group, kind: total, share_bps, cause }: w::Move) -> Result<Self, RecordError> {
        Ok(Self {
            class: ClassIx(class),
            group: GroupIx(narrow("move.group", group)?),
            kind: kind("move.kind", total)?,
            share: bps("move.share", share_bps)?,
            cause: required("move.cause", cause)?,
        })
    }
}

impl Wire for Reason {
    type Msg = w::Reason;
    fn to_wire(&self) -> w::Reason {
        use w::reason::Kind;
        const N: w::Nothing = w::Nothing {};
        let kind = match self {
            Self::Chosen => Kind::Chosen(N),
            Self::NotPermitted { jurisdiction } => Kind::NotPermitted(jurisdiction.to_string()),
            Self::DeniedByPolicy { kind, reason } => {
                Kind::DeniedByPolicy(w::PolicyDenial { kind: kind_out(*kind), reason: reason.clone() })
            }
            Self::Unfit { subject, health } => {
                Kind::Unfit(w::Unfit { subject: Some(subject.to_wire()), health: health_out(*health) })
            }
            Self::Unreachable { failing, near, healthy, elsewhere } => Kind::Unreachable(w::Unreachable {
                failing: u32::from(*failing),
                near: u32::from(*near),
                healthy: u32::from(*healthy),
                elsewhere: u32::from(*elsewhere),
            }),
            Self::RequestErrors { affected, edges, rate } => {
                Kind::RequestErrors(w::RequestErrors { affected: *affected, edges: *edges, rate_bps: bps_out(*rate) })
            }
            Self::Slow { affected, edges, slowness } => {
                Kind::Slow(w::Slow { affected: *affected, edges: *edges, slowness: Some(slowness.to_wire()) })
            }
            Self::UserPath { affected, eligible } => {
                Kind::UserPath(w::UserPathFailure { affected: u32::from(*affected), eligible: u32::from(*eligible) })
            }
            Self::Recovering { left } => Kind::RecoveringMs(left.0),
            Self::Drained { id } => Kind::Drained(*id),
            Self::NoEndpoint => Kind::NoEndpoint(N),
            Self::Full { limit } => Kind::FullMrps(limit.0),
            Self::FartherRing { ring } => Kind::FartherRing(u32::from(*ring)),
            Self::MoreExpensive => Kind::MoreExpensive(N),
            Self::ProviderShare { max } => Kind::ProviderShareBps(bps_out(*max)),
            Self::ShareCap { cap, left } => Kind::ShareCap(w::ShareCap { cap_bps: bps_out(*cap), left_ms: left.0 }),
            Self::DwellTime { left } => Kind::DwellTimeMs(left.0),
            Self::Frozen { reason } => Kind::Frozen(reason.clone()),
            Self::ApiImpaired { provider } => Kind::ApiImpaired(u32::from(provider.0)),
            Self::AutomationPaused { kind } => Kind::AutomationPaused(kind_out(*kind)),
            Self::RampHeld => Kind::RampHeld(N),
            Self::BelowMargin { margin } => Kind::BelowMarginBps(bps_out(*margin)),
            Self::Cost(decision) => Kind::Cost(Box::new(decision.to_wire())),
            Self::Evicted { endpoints, total } => Kind::Evicted(w::Evicted { endpoints: *endpoints, total: *total }),
            Self::MassFailureHold => Kind::MassFailureHold(N),
            Self::AllDownHeld => Kind::AllDownHeld(N),
            Self::SafetyFirst => Kind::SafetyFirst(N),
            Self::Unsettled { left } => Kind::UnsettledMs(left.0),
            Self::FailureFollowed { from, to } => {
                Kind::FailureFollowed(w::FailureFollowed { from: u32::from(from.0), to: u32::from(to.0) })
            }
            Self::ReadyPods { region, ready } => {
                Kind::ReadyPods(w::ReadyPods { region: region.to_wire(), ready: *ready })
            }
            Self::PodsHeld => Kind::PodsHeld(w::Nothing {}),
            Self::Assertion { rule } => Kind::Assertion(rule.clone()),
        };
        w::Reason { kind: Some(kind) }
    }
    fn from_wire(w::Reason { kind: total }: w::Reason) -> Result<Self, RecordError> {
        use w::reason::Kind;
        Ok(match total.ok_or_else(|| missing("reason"))? {
            Kind::Chosen(w::Nothing {}) => Self::Chosen,
            Kind::NotPermitted(country) => {
                Self::NotPermitted { jurisdiction: jurisdiction("reason.not_permitted", &country)? }
            }
            Kind::DeniedByPolicy(w::PolicyDenial { kind: total, reason }) => {
                Self::DeniedByPolicy { kind: kind("reason.denied", total)?, reason }
            }
            Kind::Unfit(w::Unfit { subject, health: h }) => {
                Self::Unfit { subject: required("reason.accused", subject)?, health: health("reason.health", h)? }
            }
            Kind::Unreachable(w::Unreachable { failing, near, healthy, elsewhere }) => Self::Unreachable {
                failing: narrow("reason.failing", failing)?,
                near: narrow("reason.near", near)?,
                healthy: narrow("reason.well", healthy)?,
                elsewhere: narrow("reason.elsewhere", elsewhere)?,
            },
            Kind::RequestErrors(w::RequestErrors { affected, edges, rate_bps }) => {
                Self::RequestErrors { affected, edges, rate: bps("reason.rate", rate_bps)? }
            }
            Kind::Slow(w::Slow { affected, edges, slowness }) => {
                Self::Slow { affected, edges, slowness: required("reason.slowness", slowness)? }
            }
            Kind::UserPath(w::UserPathFailure { affected, eligible }) => Self::UserPath {
                affected: narrow("reason.against", affected)?,
                eligible: narrow("reason.eligible", eligible)?,
            },
            Kind::RecoveringMs(left) => Self::Recovering { left: Millis(left) },
            Kind::Drained(id) => Self::Drained { id },
            Kind::NoEndpoint(w::Nothing {}) => Self::NoEndpoint,
            Kind::FullMrps(limit) => Self::Full { limit: MilliRps(limit) },
            Kind::FartherRing(ring) => Self::FartherRing { ring: narrow("reason.ring", ring)? },
            Kind::MoreExpensive(w::Nothing {}) => Self::MoreExpensive,
            Kind::ProviderShareBps(max) => Self::ProviderShare { max: bps("reason.provider_share", max)? },
            Kind::ShareCap(w::ShareCap { cap_bps, left_ms }) => {
                Self::ShareCap { cap: bps("reason.share_cap", cap_bps)?, left: Millis(left_ms) }
            }
            Kind::DwellTimeMs(left) => Self::DwellTime { left: Millis(left) },
            Kind::Frozen(reason) => Self::Frozen { reason },
            Kind::ApiImpaired(total) => {
                Self::ApiImpaired { provider: ProviderIx(narrow("reason.api_trouble", total)?) }
            }
            Kind::AutomationPaused(total) => Self::AutomationPaused { kind: kind("reason.paused", total)? },
            Kind::RampHeld(w::Nothing {}) => Self::RampHeld,
            Kind::BelowMarginBps(margin) => Self::BelowMargin { margin: bps("reason.margin", margin)? },
            Kind::Cost(decision) => Self::Cost(Box::new(Wire::from_wire(*decision)?)),
            Kind::Evicted(w::Evicted { endpoints, total }) => Self::Evicted { endpoints, total },
            Kind::MassFailureHold(w::Nothing {}) => Self::MassFailureHold,
            Kind::AllDownHeld(w::Nothing {}) => Self::AllDownHeld,
            Kind::SafetyFirst(w::Nothing {}) => Self::SafetyFirst,
            Kind::UnsettledMs(left) => Self::Unsettled { left: Millis(left) },
            Kind::FailureFollowed(w::FailureFollowed { from, to }) => Self::FailureFollowed {
                from: RegionIx(narrow("reason.followed.from", from)?),
                to: RegionIx(narrow("reason.followed.to", to)?),
            },
            Kind::ReadyPods(w::ReadyPods { region, ready }) => {
                Self::ReadyPods { region: Wire::from_wire(region)?, ready }
            }
            Kind::PodsHeld(w::Nothing {}) => Self::PodsHeld,
            Kind::Assertion(rule) => Self::Assertion { rule },
        })
    }
}

impl Wire for Alarm {
    type Msg = w::Alarm;
    fn to_wire(&self) -> w::Alarm {
        use w::alarm::Kind;
        let kind = match self {
            Self::AllDown { class } => Kind::AllDown(class.0),
            Self::NoRegion { class } => Kind::NoRegion(class.0),
            Self::MassFailureHold { service } => Kind::MassFailureHold(service.0),
            Self::Shedding { class, group, shed } => {
                Kind::Shedding(w::Shedding { class: class.0, group: u32::from(group.0), shed_bps: bps_out(*shed) })
            }
            Self::LongUnknown { region } => Kind::LongUnknown(u32::from(region.0)),
            Self::CutOff { vantage } => Kind::CutOff(u32::from(vantage.0)),
            Self::ApiImpaired { provider } => Kind::ApiImpaired(u32::from(provider.0)),
            Self::Partition => Kind::Partition(w::Nothing {}),
            Self::FailureFollowed { service } => Kind::FailureFollowed(service.0),
            Self::ClusterUnreachable { cluster, api_error } => Kind::ClusterUnreachable(w::ClusterUnreachable {
                cluster: cluster.to_wire(),
                api_error: api_error.clone(),
            }),
            Self::Workload { pool, problem } => {
                Kind::Workload(w::WorkloadAlarm { pool: pool.0, problem: Some(problem.to_wire()) })
            }
            Self::PlanRefused { violation } => Kind::PlanRefused(violation.clone()),
        };
        w::Alarm { kind: Some(kind) }
    }
    fn from_wire(w::Alarm { kind }: w::Alarm) -> Result<Self, RecordError> {
        use w::alarm::Kind;
        Ok(match kind.ok_or_else(|| missing("alarm"))? {
            Kind::AllDown(class) => Self::AllDown { class: ClassIx(class) },
            Kind::NoRegion(class) => Self::NoRegion { class: ClassIx(class) },
            Kind::MassFailureHold(service) => Self::MassFailureHold { service: ServiceIx(service) },
            Kind::Shedding(w::Shedding { class, group, shed_bps }) => Self::Shedding {
                class: ClassIx(class),
                group: GroupIx(narrow("alarm.group", group)?),
                shed: bps("alarm.shed", shed_bps)?,
            },
            Kind::LongUnknown(region) => Self::LongUnknown { region: RegionIx(narrow("alarm.region", region)?) },
            Kind::CutOff(vantage) => Self::CutOff { vantage: VantageIx(narrow("alarm.cut_off", vantage)?) },
            Kind::ApiImpaired(total) => Self::ApiImpaired { provider: ProviderIx(narrow("alarm.api_trouble", total)?) },
            Kind::Partition(w::Nothing {}) => Self::Partition,
            Kind::FailureFollowed(service) => Self::FailureFollowed { service: ServiceIx(service) },
            Kind::ClusterUnreachable(w::ClusterUnreachable { cluster, api_error }) => {
                Self::ClusterUnreachable { cluster: Wire::from_wire(cluster)?, api_error }
            }
            Kind::Workload(w::WorkloadAlarm { pool, problem }) => {
                Self::Workload { pool: Wire::from_wire(pool)?, problem: required("alarm.problem", problem)? }
            }
            Kind::PlanRefused(violation) => Self::PlanRefused { violation },
        })
    }
}
