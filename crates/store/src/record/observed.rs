//! Encodes the planner's inputs: the policy mask, the view and active intents.

use crate::record::codec::{Field, RecordError, Wire, bad, mirror, missing, parse, record, required, values};
use std::collections::BTreeMap;
use tidegate_domain::{
    ApiOverride, Automation, AutomationSwitch, CellView, ClassIx, Drain, EndpointTraffic, GroupIx, Intents, LostMember,
    MilliRps, Mono, MovedPrimary, Observations, PolicyAnswer, PolicyMask, Principal, ProbeFailure, Restore, RttClass,
    Scope, SiteSignal, TargetState, TrafficStats, VantageHealth, VantageReport, Wall,
};
use tidegate_proto::record as w;

record! {
    encode_mask, decode_mask, PolicyMask, Mask, "mask";
    encode_view, decode_view, Observations, View, "view";
    /// Locations are stored as indexes. Use [`crate::record::NamedIntents`] for intents that must survive a fleet
    /// change.
    encode_intents, decode_intents, Intents, Intents, "set of intents";
}

mirror! {
    TrafficStats => w::Traffic { service, region, group, edges, degraded, failing, verdicts, succeeding, issued, errors }
        (slow, slow_requests, slow_ms, baseline_ms)
    EndpointTraffic => w::EndpointTraffic { endpoint; traffic }
    SiteSignal => w::SiteSignal { region, service, group, failing, partly_failing, has_errors }
    MovedPrimary => w::MovedPrimary { service, at }
    CellView => w::CellView { quotas as quotas_mrps, places_workers }
    ApiOverride => w::ApiOverride { provider, impaired, reason, by, until }
    Drain => w::Drain { id, service, until, grace as grace_ms, break_glass, drill, moves_databases, reason, by, at; scope }
    Restore => w::Restore { service, at; scope }
}

values! {
    Option<VantageReport> => w::MaybeReport, |report| w::MaybeReport { report: report.to_wire() },
        |field, w::MaybeReport { report }| parse(field, report);
    (ClassIx, GroupIx, MilliRps) => w::MeasuredDemand,
        |(class, group, load)| w::MeasuredDemand { class: class.0, group: group.to_wire(), load_mrps: load.0 },
        |field, v| Ok((ClassIx(v.class), parse(field, v.group)?, MilliRps(v.load_mrps)));
}

impl Wire<w::Mask> for PolicyMask {
    fn to_wire(&self) -> w::Mask {
        let Self { bundle, answers, excluded: _, unanswered: _ } = self;
        let answers = answers.iter().map(|((class, country, kind), PolicyAnswer { allow, reason })| w::PolicyAnswer {
            class: class.0,
            jurisdiction: country.to_string(),
            kind: kind.to_wire(),
            allow: *allow,
            reason: reason.clone(),
        });
        w::Mask { bundle: bundle.to_vec(), answers: answers.collect() }
    }
    fn from_wire(_: Field, w::Mask { bundle, answers }: w::Mask) -> Result<Self, RecordError> {
        let mut map = BTreeMap::new();
        for w::PolicyAnswer { class, jurisdiction: country, kind, allow, reason } in answers {
            let key = (ClassIx(class), parse("PolicyMask.jurisdiction", country)?, parse("PolicyMask.kind", kind)?);
            if map.insert(key, PolicyAnswer { allow, reason }).is_some() {
                return Err(bad("PolicyMask.answers", "two answers for the same class, country and kind of move"));
            }
        }
        Ok(Self { bundle: parse("PolicyMask.bundle", bundle)?, answers: map, ..Self::default() })
    }
}

impl Wire<w::View> for Observations {
    fn to_wire(&self) -> w::View {
        let Self {
            reports,
            measured_demand,
            measured_load,
            traffic,
            endpoints,
            needed_outliers,
            signals,
            lost_members,
            moved_primaries,
            held_receivers,
            entries,
            cost,
            pods,
            cell,
            intents,
            wall,
        } = self;
        w::View {
            reports: reports.to_wire(),
            measured_demand: measured_demand.to_wire(),
            measured_load: measured_load.to_wire(),
            traffic: traffic.to_wire(),
            endpoints: endpoints.to_wire(),
            needed_outliers: needed_outliers.to_wire(),
            signals: signals.to_wire(),
            lost_members: lost_members.iter().map(|m| m.vantage.to_wire()).collect(),
            // Older records have no times, and must re-encode to the same bytes.
            lost_since: if lost_members.iter().all(|m| m.since == Mono(0)) {
                Vec::new()
            } else {
                lost_members.iter().map(|m| m.since.0).collect()
            },
            moved_primaries: moved_primaries.to_wire(),
            held_receivers: held_receivers.to_wire(),
            lists_down_backends: false,
            entries: entries.to_wire(),
            cost: cost.to_wire(),
            pods: pods.to_wire(),
            cell: cell.to_wire(),
            intents: Some(intents.to_wire()),
            wall: wall.0,
        }
    }
    fn from_wire(_: Field, msg: w::View) -> Result<Self, RecordError> {
        let w::View {
            reports,
            measured_demand,
            measured_load,
            traffic,
            endpoints,
            needed_outliers,
            signals,
            lost_members,
            mut lost_since,
            moved_primaries,
            held_receivers,
            lists_down_backends: _,
            entries,
            cost,
            pods,
            cell,
            intents,
            wall,
        } = msg;
        if lost_since.is_empty() {
            lost_since.resize(lost_members.len(), 0);
        }
        if lost_since.len() != lost_members.len() {
            return Err(bad("Observations.lost_since", "a different number of entries than `lost_members`"));
        }
        let lost = |(vantage, since)| {
            Ok(LostMember { vantage: parse("Observations.lost_members", vantage)?, since: Mono(since) })
        };
        Ok(Self {
            reports: parse("Observations.reports", reports)?,
            measured_demand: parse("Observations.measured_demand", measured_demand)?,
            measured_load: parse("Observations.measured_load", measured_load)?,
            traffic: parse("Observations.traffic", traffic)?,
            endpoints: parse("Observations.endpoints", endpoints)?,
            needed_outliers: parse("Observations.needed_outliers", needed_outliers)?,
            signals: parse("Observations.signals", signals)?,
            lost_members: lost_members.into_iter().zip(lost_since).map(lost).collect::<Result<_, RecordError>>()?,
            moved_primaries: parse("Observations.moved_primaries", moved_primaries)?,
            held_receivers: parse("Observations.held_receivers", held_receivers)?,
            entries: parse("Observations.entries", entries)?,
            cost: parse("Observations.cost", cost)?,
            pods: parse("Observations.pods", pods)?,
            cell: parse("Observations.cell", cell)?,
            intents: required("Observations.intents", intents)?,
            wall: Wall(wall),
        })
    }
}

impl Wire<w::VantageReport> for VantageReport {
    fn to_wire(&self) -> w::VantageReport {
        let Self { vantage, incarnation, sequence, revision, arrived, local_health, targets, rtt, causes } = self;
        let VantageHealth { references_reached, reference_networks, unreliable } = local_health;
        let state = |state: &TargetState| match state {
            TargetState::Unseen => 0,
            TargetState::Ok => 1,
            TargetState::Slow => 2,
            TargetState::Failing => 3,
            TargetState::UserPath => 4,
        };
        w::VantageReport {
            vantage: vantage.to_wire(),
            incarnation: *incarnation,
            sequence: *sequence,
            revision: revision.0.to_vec(),
            arrived: arrived.0,
            references_reached: references_reached.to_wire(),
            reference_networks: reference_networks.to_wire(),
            unreliable: *unreliable,
            targets: targets.iter().map(state).collect(),
            rtt: rtt.iter().map(|r| r.0).collect(),
            cause_targets: causes.iter().map(|(target, _)| *target).collect(),
            causes: causes.iter().map(|(_, cause)| cause.code()).collect(),
        }
    }
    fn from_wire(_: Field, msg: w::VantageReport) -> Result<Self, RecordError> {
        let w::VantageReport {
            vantage,
            incarnation,
            sequence,
            revision,
            arrived,
            references_reached,
            reference_networks,
            unreliable,
            targets,
            rtt,
            cause_targets,
            causes,
        } = msg;
        if cause_targets.len() != causes.len() || !cause_targets.is_sorted_by(|a, b| a < b) {
            return Err(bad(
                "VantageReport.cause_targets",
                "indexes that do not ascend or do not match `causes` in number",
            ));
        }
        let cause =
            |(at, code)| Ok((at, ProbeFailure::from_code(code).ok_or_else(|| bad("VantageReport.causes", code))?));
        let state = |byte: u8| match byte {
            0 => Ok(TargetState::Unseen),
            1 => Ok(TargetState::Ok),
            2 => Ok(TargetState::Slow),
            3 => Ok(TargetState::Failing),
            4 => Ok(TargetState::UserPath),
            other => Err(bad("VantageReport.targets", other)),
        };
        Ok(Self {
            vantage: parse("VantageReport.vantage", vantage)?,
            incarnation,
            sequence,
            revision: parse("VantageReport.revision", revision)?,
            arrived: Mono(arrived),
            local_health: VantageHealth {
                references_reached: parse("VantageReport.references_reached", references_reached)?,
                reference_networks: parse("VantageReport.reference_networks", reference_networks)?,
                unreliable,
            },
            targets: targets.into_iter().map(state).collect::<Result<_, _>>()?,
            rtt: rtt.into_iter().map(RttClass).collect(),
            causes: cause_targets.into_iter().zip(causes).map(cause).collect::<Result<_, RecordError>>()?,
        })
    }
}

impl Wire<w::Intents> for Intents {
    fn to_wire(&self) -> w::Intents {
        let Self { drains, restores, automation, ramps_paused, ramps_aborted_until, api_overrides } = self;
        let Automation { safety, economic } = automation;
        w::Intents {
            drains: drains.to_wire(),
            restores: restores.to_wire(),
            safety: Some(safety.to_wire()),
            economic: Some(economic.to_wire()),
            ramps_paused: *ramps_paused,
            ramps_aborted_until: ramps_aborted_until.map(|t| t.0),
            api_overrides: api_overrides.to_wire(),
        }
    }
    fn from_wire(_: Field, msg: w::Intents) -> Result<Self, RecordError> {
        let w::Intents { drains, restores, safety, economic, ramps_paused, ramps_aborted_until, api_overrides } = msg;
        Ok(Self {
            drains: parse("Intents.drains", drains)?,
            restores: parse("Intents.restores", restores)?,
            automation: Automation {
                safety: required("Intents.safety", safety)?,
                economic: required("Intents.economic", economic)?,
            },
            ramps_paused,
            ramps_aborted_until: ramps_aborted_until.map(Wall),
            api_overrides: parse("Intents.api_overrides", api_overrides)?,
        })
    }
}

impl Wire<w::Scope> for Scope {
    fn to_wire(&self) -> w::Scope {
        let kind = match self {
            Self::Provider(provider) => w::scope::Kind::Provider(provider.to_wire()),
            Self::Region(region) => w::scope::Kind::Region(region.to_wire()),
            Self::Endpoint(endpoint) => w::scope::Kind::Endpoint(endpoint.to_wire()),
            Self::Edge(edge) => w::scope::Kind::Edge(edge.to_wire()),
        };
        w::Scope { kind: Some(kind) }
    }
    fn from_wire(_: Field, w::Scope { kind }: w::Scope) -> Result<Self, RecordError> {
        Ok(match kind.ok_or_else(|| missing("Scope.kind"))? {
            w::scope::Kind::Provider(provider) => Self::Provider(parse("Scope.provider", provider)?),
            w::scope::Kind::Region(region) => Self::Region(parse("Scope.region", region)?),
            w::scope::Kind::Endpoint(endpoint) => Self::Endpoint(parse("Scope.endpoint", endpoint)?),
            w::scope::Kind::Edge(edge) => Self::Edge(parse("Scope.edge", edge)?),
        })
    }
}

impl Wire<w::Switch> for AutomationSwitch {
    fn to_wire(&self) -> w::Switch {
        let kind = match self {
            Self::On => w::switch::Kind::On(w::Nothing {}),
            Self::Paused { reason, by, until } => w::switch::Kind::Paused(w::Paused {
                reason: reason.clone(),
                by: by.0.clone(),
                until: until.map(|t| t.0),
            }),
        };
        w::Switch { kind: Some(kind) }
    }
    fn from_wire(_: Field, w::Switch { kind }: w::Switch) -> Result<Self, RecordError> {
        Ok(match kind.ok_or_else(|| missing("AutomationSwitch.kind"))? {
            w::switch::Kind::On(w::Nothing {}) => Self::On,
            w::switch::Kind::Paused(w::Paused { reason, by, until }) => {
                Self::Paused { reason, by: Principal(by), until: until.map(Wall) }
            }
        })
    }
}
