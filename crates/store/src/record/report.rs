//! Encodes the planner's report: reasons, moves and alarms.

use crate::record::codec::{Field, RecordError, Wire, mirror, missing, parse, record, required, values};
use tidegate_domain::{
    Alarm, ClassIx, CycleReport, Disposition, MilliRps, Millis, Move, Reason, Reasons, RegionReport, ServiceIx,
    SplitReport,
};
use tidegate_proto::record as w;

record! {
    encode_report, decode_report, CycleReport, Report, "report";
}

mirror! {
    CycleReport => w::Report { splits, moves, alarms, pools, name_waits }
    SplitReport => w::SplitReport { class, group, regions, waits }
    RegionReport => w::RegionReport { region, reasons; disposition }
    Move => w::Move { class, group, kind, share as share_bps; cause }
}

values! {
    Reasons => Vec<w::Reason>, |v| v.iter().map(Wire::to_wire).collect(),
        |field, v| parse::<_, Vec<Reason>>(field, v).map(Self::from);
}

impl Wire<w::region_report::Disposition> for Disposition {
    fn to_wire(&self) -> w::region_report::Disposition {
        use w::region_report::Disposition as Kind;
        match self {
            Self::Carries(share) => Kind::CarriesBps(share.to_wire()),
            Self::Idle => Kind::Idle(w::Nothing {}),
            Self::Excluded => Kind::Excluded(w::Nothing {}),
        }
    }
    fn from_wire(field: Field, msg: w::region_report::Disposition) -> Result<Self, RecordError> {
        use w::region_report::Disposition as Kind;
        Ok(match msg {
            Kind::CarriesBps(share) => Self::Carries(parse(field, share)?),
            Kind::Idle(w::Nothing {}) => Self::Idle,
            Kind::Excluded(w::Nothing {}) => Self::Excluded,
        })
    }
}

impl Wire<w::Reason> for Reason {
    fn to_wire(&self) -> w::Reason {
        use w::reason::Kind;
        let kind = match self {
            Self::Chosen => Kind::Chosen(w::Nothing {}),
            Self::NotPermitted { jurisdiction } => Kind::NotPermitted(jurisdiction.to_string()),
            Self::DeniedByPolicy { kind, reason } => {
                Kind::DeniedByPolicy(w::PolicyDenial { kind: kind.to_wire(), reason: reason.clone() })
            }
            Self::Unfit { subject, health } => {
                Kind::Unfit(w::Unfit { subject: Some(subject.to_wire()), health: health.to_wire() })
            }
            Self::Unreachable { failing, near, healthy, elsewhere } => Kind::Unreachable(w::Unreachable {
                failing: failing.to_wire(),
                near: near.to_wire(),
                healthy: healthy.to_wire(),
                elsewhere: elsewhere.to_wire(),
            }),
            Self::RequestErrors { affected, edges, rate } => {
                Kind::RequestErrors(w::RequestErrors { affected: *affected, edges: *edges, rate_bps: rate.to_wire() })
            }
            Self::Slow { affected, edges, mean, baseline } => {
                let slowness = Some(w::Slowness { mean_ms: mean.0, baseline_ms: baseline.0 });
                Kind::Slow(w::Slow { affected: *affected, edges: *edges, slowness })
            }
            Self::UserPath { affected, eligible } => {
                Kind::UserPath(w::UserPathFailure { affected: affected.to_wire(), eligible: eligible.to_wire() })
            }
            Self::Recovering { left } => Kind::RecoveringMs(left.0),
            Self::Detour { region, left } => Kind::Detour(w::DetourWait { region: region.to_wire(), left_ms: left.0 }),
            Self::DetourEnded { region } => Kind::DetourEnded(region.to_wire()),
            Self::Drained { id } => Kind::Drained(*id),
            Self::NoEndpoint => Kind::NoEndpoint(w::Nothing {}),
            Self::Full { limit } => Kind::FullMrps(limit.0),
            Self::FartherRing { ring } => Kind::FartherRing(ring.to_wire()),
            Self::MoreExpensive => Kind::MoreExpensive(w::Nothing {}),
            Self::ProviderShare { max } => Kind::ProviderShareBps(max.to_wire()),
            Self::ShareCap { cap, left } => Kind::ShareCap(w::ShareCap { cap_bps: cap.to_wire(), left_ms: left.0 }),
            Self::DwellTime { left } => Kind::DwellTimeMs(left.0),
            Self::Frozen { reason } => Kind::Frozen(reason.clone()),
            Self::ApiImpaired { provider } => Kind::ApiImpaired(provider.to_wire()),
            Self::AutomationPaused { kind } => Kind::AutomationPaused(kind.to_wire()),
            Self::RampHeld => Kind::RampHeld(w::Nothing {}),
            Self::BelowMargin { margin } => Kind::BelowMarginBps(margin.to_wire()),
            Self::Cost(decision) => Kind::Cost(Box::new(decision.to_wire())),
            Self::Evicted { endpoints, total } => Kind::Evicted(w::Evicted { endpoints: *endpoints, total: *total }),
            Self::MassFailureHold => Kind::MassFailureHold(w::Nothing {}),
            Self::AllDownHeld => Kind::AllDownHeld(w::Nothing {}),
            Self::SafetyFirst => Kind::SafetyFirst(w::Nothing {}),
            Self::Unsettled { left } => Kind::UnsettledMs(left.0),
            Self::FailureFollowed { from, to } => {
                Kind::FailureFollowed(w::FailureFollowed { from: from.to_wire(), to: to.to_wire() })
            }
            Self::ReadyPods { region, ready } => {
                Kind::ReadyPods(w::ReadyPods { region: region.to_wire(), ready: *ready })
            }
            Self::PodsHeld => Kind::PodsHeld(w::Nothing {}),
            Self::Assertion { rule } => Kind::Assertion(rule.clone()),
        };
        w::Reason { kind: Some(kind) }
    }
    fn from_wire(_: Field, w::Reason { kind }: w::Reason) -> Result<Self, RecordError> {
        use w::reason::Kind;
        Ok(match kind.ok_or_else(|| missing("Reason.kind"))? {
            Kind::Chosen(w::Nothing {}) => Self::Chosen,
            Kind::NotPermitted(country) => Self::NotPermitted { jurisdiction: parse("Reason.jurisdiction", country)? },
            Kind::DeniedByPolicy(w::PolicyDenial { kind, reason }) => {
                Self::DeniedByPolicy { kind: parse("Reason.kind", kind)?, reason }
            }
            Kind::Unfit(w::Unfit { subject, health }) => {
                Self::Unfit { subject: required("Reason.subject", subject)?, health: parse("Reason.health", health)? }
            }
            Kind::Unreachable(w::Unreachable { failing, near, healthy, elsewhere }) => Self::Unreachable {
                failing: parse("Reason.failing", failing)?,
                near: parse("Reason.near", near)?,
                healthy: parse("Reason.healthy", healthy)?,
                elsewhere: parse("Reason.elsewhere", elsewhere)?,
            },
            Kind::RequestErrors(w::RequestErrors { affected, edges, rate_bps }) => {
                Self::RequestErrors { affected, edges, rate: parse("Reason.rate", rate_bps)? }
            }
            Kind::Slow(w::Slow { affected, edges, slowness }) => {
                let w::Slowness { mean_ms, baseline_ms } = slowness.ok_or_else(|| missing("Reason.slowness"))?;
                Self::Slow { affected, edges, mean: Millis(mean_ms), baseline: Millis(baseline_ms) }
            }
            Kind::UserPath(w::UserPathFailure { affected, eligible }) => Self::UserPath {
                affected: parse("Reason.affected", affected)?,
                eligible: parse("Reason.eligible", eligible)?,
            },
            Kind::RecoveringMs(left) => Self::Recovering { left: Millis(left) },
            Kind::Detour(w::DetourWait { region, left_ms }) => {
                Self::Detour { region: parse("Reason.region", region)?, left: Millis(left_ms) }
            }
            Kind::DetourEnded(region) => Self::DetourEnded { region: parse("Reason.region", region)? },
            Kind::Drained(id) => Self::Drained { id },
            Kind::NoEndpoint(w::Nothing {}) => Self::NoEndpoint,
            Kind::FullMrps(limit) => Self::Full { limit: MilliRps(limit) },
            Kind::FartherRing(ring) => Self::FartherRing { ring: parse("Reason.ring", ring)? },
            Kind::MoreExpensive(w::Nothing {}) => Self::MoreExpensive,
            Kind::ProviderShareBps(max) => Self::ProviderShare { max: parse("Reason.max", max)? },
            Kind::ShareCap(w::ShareCap { cap_bps, left_ms }) => {
                Self::ShareCap { cap: parse("Reason.cap", cap_bps)?, left: Millis(left_ms) }
            }
            Kind::DwellTimeMs(left) => Self::DwellTime { left: Millis(left) },
            Kind::Frozen(reason) => Self::Frozen { reason },
            Kind::ApiImpaired(provider) => Self::ApiImpaired { provider: parse("Reason.provider", provider)? },
            Kind::AutomationPaused(kind) => Self::AutomationPaused { kind: parse("Reason.kind", kind)? },
            Kind::RampHeld(w::Nothing {}) => Self::RampHeld,
            Kind::BelowMarginBps(margin) => Self::BelowMargin { margin: parse("Reason.margin", margin)? },
            Kind::Cost(decision) => Self::Cost(Box::new(parse("Reason.decision", *decision)?)),
            Kind::Evicted(w::Evicted { endpoints, total }) => Self::Evicted { endpoints, total },
            Kind::MassFailureHold(w::Nothing {}) => Self::MassFailureHold,
            Kind::AllDownHeld(w::Nothing {}) => Self::AllDownHeld,
            Kind::SafetyFirst(w::Nothing {}) => Self::SafetyFirst,
            Kind::UnsettledMs(left) => Self::Unsettled { left: Millis(left) },
            Kind::FailureFollowed(w::FailureFollowed { from, to }) => {
                Self::FailureFollowed { from: parse("Reason.from", from)?, to: parse("Reason.to", to)? }
            }
            Kind::ReadyPods(w::ReadyPods { region, ready }) => {
                Self::ReadyPods { region: parse("Reason.region", region)?, ready }
            }
            Kind::PodsHeld(w::Nothing {}) => Self::PodsHeld,
            Kind::Assertion(rule) => Self::Assertion { rule },
        })
    }
}

impl Wire<w::Alarm> for Alarm {
    fn to_wire(&self) -> w::Alarm {
        use w::alarm::Kind;
        let kind = match self {
            Self::AllDown { class } => Kind::AllDown(class.0),
            Self::NoRegion { class } => Kind::NoRegion(class.0),
            Self::MassFailureHold { service } => Kind::MassFailureHold(service.0),
            Self::Shedding { class, group, shed } => {
                Kind::Shedding(w::Shedding { class: class.0, group: group.to_wire(), shed_bps: shed.to_wire() })
            }
            Self::LongUnknown { region } => Kind::LongUnknown(region.to_wire()),
            Self::CutOff { vantage } => Kind::CutOff(vantage.to_wire()),
            Self::ApiImpaired { provider } => Kind::ApiImpaired(provider.to_wire()),
            Self::Partition => Kind::Partition(w::Nothing {}),
            Self::FailureFollowed { service } => Kind::FailureFollowed(service.0),
            Self::ClusterUnreachable { cluster, api_error } => Kind::ClusterUnreachable(w::ClusterUnreachable {
                cluster: cluster.to_wire(),
                api_error: api_error.clone(),
            }),
            Self::Workload { pool, problem } => {
                Kind::Workload(w::WorkloadAlarm { pool: pool.0, problem: Some(problem.to_wire()) })
            }
            Self::EdgeDown { edge } => Kind::EdgeDown(edge.to_wire()),
            Self::NameFailsOpen { name } => Kind::NameFailsOpen(name.to_wire()),
            Self::NameForbidden { name } => Kind::NameForbidden(name.to_wire()),
            Self::PlanRefused { violation } => Kind::PlanRefused(violation.clone()),
        };
        w::Alarm { kind: Some(kind) }
    }
    fn from_wire(_: Field, w::Alarm { kind }: w::Alarm) -> Result<Self, RecordError> {
        use w::alarm::Kind;
        Ok(match kind.ok_or_else(|| missing("Alarm.kind"))? {
            Kind::AllDown(class) => Self::AllDown { class: ClassIx(class) },
            Kind::NoRegion(class) => Self::NoRegion { class: ClassIx(class) },
            Kind::MassFailureHold(service) => Self::MassFailureHold { service: ServiceIx(service) },
            Kind::Shedding(w::Shedding { class, group, shed_bps }) => Self::Shedding {
                class: ClassIx(class),
                group: parse("Alarm.group", group)?,
                shed: parse("Alarm.shed", shed_bps)?,
            },
            Kind::LongUnknown(region) => Self::LongUnknown { region: parse("Alarm.region", region)? },
            Kind::CutOff(vantage) => Self::CutOff { vantage: parse("Alarm.vantage", vantage)? },
            Kind::ApiImpaired(provider) => Self::ApiImpaired { provider: parse("Alarm.provider", provider)? },
            Kind::Partition(w::Nothing {}) => Self::Partition,
            Kind::FailureFollowed(service) => Self::FailureFollowed { service: ServiceIx(service) },
            Kind::ClusterUnreachable(w::ClusterUnreachable { cluster, api_error }) => {
                Self::ClusterUnreachable { cluster: parse("Alarm.cluster", cluster)?, api_error }
            }
            Kind::Workload(w::WorkloadAlarm { pool, problem }) => {
                Self::Workload { pool: parse("Alarm.pool", pool)?, problem: required("Alarm.problem", problem)? }
            }
            Kind::EdgeDown(edge) => Self::EdgeDown { edge: parse("Alarm.edge", edge)? },
            Kind::NameFailsOpen(name) => Self::NameFailsOpen { name: parse("Alarm.name", name)? },
            Kind::NameForbidden(name) => Self::NameForbidden { name: parse("Alarm.name", name)? },
            Kind::PlanRefused(violation) => Self::PlanRefused { violation },
        })
    }
}
