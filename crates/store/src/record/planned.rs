//! Encodes plans, planner state, verdicts, and a cycle's whole input and output.

use crate::record::codec::{Field, RecordError, Wire, mirror, missing, parse, record, values};
use tidegate_domain::plan::MeasuredShed;
use tidegate_domain::{
    ApiCause, ApiImpairment, ClassIx, ClassSplit, CutOffCause, CutOffProber, CycleInput, CycleOutput, Detour,
    DisplacedShare, Diversion, EndpointHealth, EndpointIx, FollowedFailure, Health, LowVisibility, LoweredWeight, Mono,
    Outlier, Partition, PassiveFailure, PathFailure, PathFrom, PidState, Plan, PlannerState, Ramp, Reversal, Serving,
    SharedSlowdown, ShortFault, Subject, SuspectedPath, Verdict, Vote, WeightSnapshot,
};
use tidegate_proto::record as w;

record! {
    encode_plan, decode_plan, Plan, Plan, "plan";
    encode_state, decode_state, PlannerState, State, "planner state";
    encode_verdict, decode_verdict, Verdict, Verdict, "verdict";
    encode_cycle_input, decode_cycle_input, CycleInput, CycleInput, "cycle's input";
    encode_cycle_output, decode_cycle_output, CycleOutput, CycleOutput, "cycle's output";
}

mirror! {
    Plan => w::Plan { fleet, splits, excluded_endpoints, replicas, measured_shed, down_backends, dns }
    MeasuredShed => w::MeasuredShed { class, group, shed as shed_bps, weights }
    ClassSplit => w::ClassSplit { class, group, weights, spill; serving }
    PlannerState => w::State { endpoints, regions, providers, recent_downs, plan, before_downs, ramps, moved, forced,
        returning, displaced, lowered, reversals, cut_off, paths, passive_failures, outliers, apis, partition,
        suspected_paths, low_visibility, diversions, followed_failures, slowdowns, ended_paths, pools, edges,
        short_faults, detours }
    ShortFault => w::ShortFault { service, region, since, passing_since, is_harmless }
    Detour => w::Detour { class, group, region, fault_since, home }
    CutOffProber => w::CutOff { vantage, since, healthy_since; cause }
    Partition => w::Partition { since, lost }
    ApiImpairment => w::ApiImpairment { provider, since; cause }
    PassiveFailure => w::PassiveFailure { service, region, health, since, last_seen, relapses, affected, edges,
        rate as rate_bps } (slowness)
    PathFailure => w::PathFailure { to, service, recoveries, since, healthy_since, failing, near, healthy, elsewhere; from }
    SuspectedPath => w::SuspectedPath { to, since; from }
    Outlier => w::Outlier { endpoint; failure }
    Diversion => w::Diversion { service, from, to, since, at, baseline as baseline_bps }
    FollowedFailure => w::FollowedFailure { service, from, to, since, until, origin_rate as origin_bps,
        rate as rate_bps } (slow)
    LowVisibility => w::LowVisibility { provider, until }
    DisplacedShare => w::DisplacedShare { class, group, region, share as share_bps }
    EndpointHealth => w::EndpointHealth { health, since, healthy_since, recoveries }
    LoweredWeight => w::LoweredWeight { class, group, region, at }
    SharedSlowdown => w::SharedSlowdown { service, since, until, stalled_until }
    Reversal => w::Reversal { class, at }
    WeightSnapshot => w::WeightSnapshot { at; plan }
    Vote => w::Vote { vantage, kind, age as age_ms }
    Verdict => w::Verdict { health, since, voters, eligible, agreeing, agreeing_providers, votes; subject }
    CycleInput => w::CycleInput { now; fleet, mask, state, view }
    CycleOutput => w::CycleOutput { verdicts, edge_verdicts, wake; state, report }
}

values! {
    (Health, Mono) => w::HealthSince, |(health, since)| w::HealthSince { health: health.to_wire(), since: since.0 },
        |field, w::HealthSince { health, since }| Ok((parse(field, health)?, Mono(since)));
    (EndpointIx, Mono) => w::RecentDown, |(endpoint, at)| w::RecentDown { endpoint: endpoint.0, at: at.0 },
        |_, w::RecentDown { endpoint, at }| Ok((EndpointIx(endpoint), Mono(at)));
    Option<Mono> => w::MaybeMono, |at| w::MaybeMono { at: at.to_wire() }, |_, w::MaybeMono { at }| Ok(at.map(Mono));
}

impl Wire<w::class_split::Serving> for Serving {
    fn to_wire(&self) -> w::class_split::Serving {
        use w::class_split::Serving as Kind;
        match self {
            Self::Routed { shed } => Kind::RoutedShedBps(shed.to_wire()),
            Self::WrongJurisdiction => Kind::WrongJurisdiction(w::Nothing {}),
            Self::NoRegion => Kind::NoRegion(w::Nothing {}),
        }
    }
    fn from_wire(field: Field, msg: w::class_split::Serving) -> Result<Self, RecordError> {
        use w::class_split::Serving as Kind;
        Ok(match msg {
            Kind::RoutedShedBps(shed) => Self::Routed { shed: parse(field, shed)? },
            Kind::WrongJurisdiction(w::Nothing {}) => Self::WrongJurisdiction,
            Kind::NoRegion(w::Nothing {}) => Self::NoRegion,
        })
    }
}

impl Wire<w::cut_off::Cause> for CutOffCause {
    fn to_wire(&self) -> w::cut_off::Cause {
        use w::cut_off::Cause;
        match self {
            Self::References { reached } => Cause::ReferencesReached(reached.to_wire()),
            Self::Contradicted { failing, targets, providers, others } => {
                let providers = providers.to_wire();
                let others = others.to_wire();
                Cause::Contradicted(w::Contradicted { failing: *failing, targets: *targets, providers, others })
            }
        }
    }
    fn from_wire(field: Field, msg: w::cut_off::Cause) -> Result<Self, RecordError> {
        use w::cut_off::Cause;
        Ok(match msg {
            Cause::ReferencesReached(reached) => Self::References { reached: parse(field, reached)? },
            Cause::Contradicted(w::Contradicted { failing, targets, providers, others }) => {
                let providers = parse(field, providers)?;
                let others = parse(field, others)?;
                Self::Contradicted { failing, targets, providers, others }
            }
        })
    }
}

impl Wire<w::api_impairment::Cause> for ApiCause {
    fn to_wire(&self) -> w::api_impairment::Cause {
        use w::api_impairment::Cause;
        match self {
            Self::Probed { healthy_since, failing, eligible, voters } => Cause::Probed(w::ApiProbed {
                healthy_since: healthy_since.to_wire(),
                failing: failing.to_wire(),
                eligible: eligible.to_wire(),
                voters: voters.to_wire(),
            }),
            Self::Override { by, reason } => {
                Cause::Overridden(w::ApiOverridden { by: by.clone(), reason: reason.clone() })
            }
        }
    }
    fn from_wire(field: Field, msg: w::api_impairment::Cause) -> Result<Self, RecordError> {
        use w::api_impairment::Cause;
        Ok(match msg {
            Cause::Probed(w::ApiProbed { healthy_since, failing, eligible, voters }) => Self::Probed {
                healthy_since: healthy_since.map(Mono),
                failing: parse(field, failing)?,
                eligible: parse(field, eligible)?,
                voters: parse(field, voters)?,
            },
            Cause::Overridden(w::ApiOverridden { by, reason }) => Self::Override { by, reason },
        })
    }
}

impl Wire<w::path_failure::From> for PathFrom {
    fn to_wire(&self) -> w::path_failure::From {
        use w::path_failure::From as Kind;
        match self {
            Self::Group(group) => Kind::Group(group.to_wire()),
            Self::Provider(provider) => Kind::Provider(provider.to_wire()),
        }
    }
    fn from_wire(field: Field, msg: w::path_failure::From) -> Result<Self, RecordError> {
        use w::path_failure::From as Kind;
        Ok(match msg {
            Kind::Group(group) => Self::Group(parse(field, group)?),
            Kind::Provider(provider) => Self::Provider(parse(field, provider)?),
        })
    }
}

impl Wire<w::suspected_path::From> for PathFrom {
    fn to_wire(&self) -> w::suspected_path::From {
        use w::suspected_path::From as Kind;
        match self {
            Self::Group(group) => Kind::Group(group.to_wire()),
            Self::Provider(provider) => Kind::Provider(provider.to_wire()),
        }
    }
    fn from_wire(field: Field, msg: w::suspected_path::From) -> Result<Self, RecordError> {
        use w::suspected_path::From as Kind;
        Ok(match msg {
            Kind::Group(group) => Self::Group(parse(field, group)?),
            Kind::Provider(provider) => Self::Provider(parse(field, provider)?),
        })
    }
}

impl Wire<w::Ramp> for Ramp {
    fn to_wire(&self) -> w::Ramp {
        let Self { class, group, kind, started, stepped, phase, pid: PidState { error, integral } } = self;
        w::Ramp {
            class: class.0,
            group: group.to_wire(),
            kind: kind.to_wire(),
            started: started.0,
            stepped: stepped.0,
            phase: phase.to_wire(),
            error: *error,
            integral: *integral,
        }
    }
    fn from_wire(_: Field, msg: w::Ramp) -> Result<Self, RecordError> {
        let w::Ramp { class, group, kind, started, stepped, phase, error, integral } = msg;
        Ok(Self {
            class: ClassIx(class),
            group: parse("Ramp.group", group)?,
            kind: parse("Ramp.kind", kind)?,
            started: Mono(started),
            stepped: Mono(stepped),
            phase: parse("Ramp.phase", phase)?,
            pid: PidState { error, integral },
        })
    }
}

impl Wire<w::Subject> for Subject {
    fn to_wire(&self) -> w::Subject {
        use w::subject::Kind;
        let kind = match self {
            Self::Endpoint(endpoint) => Kind::Endpoint(endpoint.0),
            Self::Region(region) => Kind::Region(region.to_wire()),
            Self::Provider(provider) => Kind::Provider(provider.to_wire()),
        };
        w::Subject { kind: Some(kind) }
    }
    fn from_wire(_: Field, w::Subject { kind }: w::Subject) -> Result<Self, RecordError> {
        use w::subject::Kind;
        Ok(match kind.ok_or_else(|| missing("Subject.kind"))? {
            Kind::Endpoint(endpoint) => Self::Endpoint(EndpointIx(endpoint)),
            Kind::Region(region) => Self::Region(parse("Subject.region", region)?),
            Kind::Provider(provider) => Self::Provider(parse("Subject.provider", provider)?),
        })
    }
}
