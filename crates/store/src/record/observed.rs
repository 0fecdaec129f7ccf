//! Encodes the planner's inputs: the policy mask, the view and active intents.

use crate::record::codec::{
    RecordError, Wire, bad, from_wire_all, hash, missing, narrow, record, required, to_wire_all,
};
use crate::record::kubernetes::unless_empty;
use crate::record::scalars::{jurisdiction, kind, kind_out, revision};
use std::collections::BTreeMap;
use tidegate_domain::{
    ApiOverride, Automation, AutomationSwitch, ClassIx, Drain, EndpointIx, EndpointTraffic, GroupIx, Intents,
    LostMember, MilliRps, Millis, Mono, Observations, PolicyAnswer, PolicyMask, Principal, ProbeFailure, ProviderIx,
    RegionIx, Restore, RttClass, Scope, ServiceIx, TargetState, TrafficStats, VantageHealth, VantageIx, VantageReport,
    Wall,
};
use tidegate_proto::record as w;

record! {
    encode_mask, decode_mask, PolicyMask, Mask, "mask";
    encode_view, decode_view, Observations, View, "view";
    /// Locations are stored as indexes. Use [`crate::record::NamedIntents`] for intents that must survive a fleet
    /// change.
    encode_intents, decode_intents, Intents, Intents, "set of intents";
}

impl Wire for PolicyMask {
    type Msg = w::Mask;
    fn to_wire(&self) -> w::Mask {
        let Self { bundle, answers } = self;
        let answer = |((class, country, kind), PolicyAnswer { allow, reason }): (&(_, _, _), &PolicyAnswer)| {
            let class: &ClassIx = class;
            let country: &tidegate_domain::Jurisdiction = country;
            w::PolicyAnswer {
                class: class.0,
                jurisdiction: country.to_string(),
                kind: kind_out(*kind),
                allow: *allow,
                reason: reason.clone(),
            }
        };
        w::Mask { bundle: bundle.to_vec(), answers: answers.iter().map(answer).collect() }
    }
    fn from_wire(w::Mask { bundle, answers }: w::Mask) -> Result<Self, RecordError> {
        let mut map = BTreeMap::new();
        for w::PolicyAnswer { class, jurisdiction: country, kind: of, allow, reason } in answers {
            let key = (ClassIx(class), jurisdiction("mask.jurisdiction", &country)?, kind("mask.kind", of)?);
            if map.insert(key, PolicyAnswer { allow, reason }).is_some() {
                return Err(bad("mask.answers", "two answers to one question"));
            }
        }
        Ok(Self { bundle: hash("mask.bundle", &bundle)?, answers: map })
    }
}

impl Wire for Observations {
    type Msg = w::View;
    fn to_wire(&self) -> w::View {
        let Self {
            reports,
            measured_demand,
            traffic,
            endpoints,
            lost_members,
            held_receivers,
            cost,
            pods,
            intents,
            wall,
        } = self;
        let report = |r: &Option<VantageReport>| w::MaybeReport { report: r.as_ref().map(Wire::to_wire) };
        let demand = |(class, group, load): &(ClassIx, GroupIx, MilliRps)| w::MeasuredDemand {
            class: class.0,
            group: u32::from(group.0),
            load_mrps: load.0,
        };
        w::View {
            reports: reports.iter().map(report).collect(),
            measured_demand: measured_demand.iter().map(demand).collect(),
            traffic: to_wire_all(traffic),
            endpoints: to_wire_all(endpoints),
            lost_members: lost_members.iter().map(|m| u32::from(m.vantage.0)).collect(),
            // Older records have no times, and must re-encode to the same bytes.
            lost_since: match lost_members.iter().all(|m| m.since == Mono(0)) {
                true => Vec::new(),
                false => lost_members.iter().map(|m| m.since.0).collect(),
            },
            held_receivers: held_receivers.iter().map(|r| u32::from(r.0)).collect(),
            cost: unless_empty(cost),
            pods: unless_empty(pods),
            intents: Some(intents.to_wire()),
            wall: wall.0,
        }
    }
    fn from_wire(msg: w::View) -> Result<Self, RecordError> {
        let w::View {
            reports,
            measured_demand,
            traffic,
            endpoints,
            lost_members,
            mut lost_since,
            held_receivers,
            cost,
            pods,
            intents,
            wall,
        } = msg;
        let report = |w::MaybeReport { report }| report.map(VantageReport::from_wire).transpose();
        let demand = |w::MeasuredDemand { class, group, load_mrps }| {
            Ok((ClassIx(class), GroupIx(narrow("view.measured_demand", group)?), MilliRps(load_mrps)))
        };
        if lost_since.is_empty() {
            lost_since.resize(lost_members.len(), 0);
        }
        if lost_since.len() != lost_members.len() {
            return Err(bad("view.lost_since", "not one for each of view.lost_members"));
        }
        let lost =
            |(v, since)| Ok(LostMember { vantage: VantageIx(narrow("view.lost_members", v)?), since: Mono(since) });
        let held = |r| Ok(RegionIx(narrow("view.held_receivers", r)?));
        Ok(Self {
            reports: reports.into_iter().map(report).collect::<Result<_, _>>()?,
            measured_demand: measured_demand.into_iter().map(demand).collect::<Result<_, RecordError>>()?,
            traffic: from_wire_all(traffic)?,
            endpoints: from_wire_all(endpoints)?,
            lost_members: lost_members.into_iter().zip(lost_since).map(lost).collect::<Result<_, RecordError>>()?,
            held_receivers: held_receivers.into_iter().map(held).collect::<Result<_, RecordError>>()?,
            cost: Option::from_wire(cost)?.unwrap_or_default(),
            pods: Option::from_wire(pods)?.unwrap_or_default(),
            intents: required("view.intents", intents)?,
            wall: Wall(wall),
        })
    }
}

impl Wire for TrafficStats {
    type Msg = w::Traffic;
    fn to_wire(&self) -> w::Traffic {
        let Self {
            service,
            region,
            group,
            edges,
            degraded,
            failing,
            succeeding,
            issued,
            errors,
            slow,
            slow_requests,
            slow_duration: Millis(slow_ms),
            slow_baseline: Millis(baseline_ms),
        } = *self;
        let (service, region, group) = (service.0, u32::from(region.0), u32::from(group.0));
        w::Traffic {
            service,
            region,
            group,
            edges,
            degraded,
            failing,
            succeeding,
            issued,
            errors,
            slow,
            slow_requests,
            slow_ms,
            baseline_ms,
        }
    }
    fn from_wire(msg: w::Traffic) -> Result<Self, RecordError> {
        let w::Traffic {
            service,
            region,
            group,
            edges,
            degraded,
            failing,
            succeeding,
            issued,
            errors,
            slow,
            slow_requests,
            slow_ms,
            baseline_ms,
        } = msg;
        Ok(Self {
            service: ServiceIx(service),
            region: RegionIx(narrow("traffic.region", region)?),
            group: GroupIx(narrow("traffic.group", group)?),
            edges,
            degraded,
            failing,
            succeeding,
            issued,
            errors,
            slow,
            slow_requests,
            slow_duration: Millis(slow_ms),
            slow_baseline: Millis(baseline_ms),
        })
    }
}

impl Wire for EndpointTraffic {
    type Msg = w::EndpointTraffic;
    fn to_wire(&self) -> w::EndpointTraffic {
        let Self { endpoint, traffic } = self;
        w::EndpointTraffic { endpoint: endpoint.0, traffic: Some(traffic.to_wire()) }
    }
    fn from_wire(w::EndpointTraffic { endpoint, traffic }: w::EndpointTraffic) -> Result<Self, RecordError> {
        Ok(Self { endpoint: EndpointIx(endpoint), traffic: required("endpoint_traffic.traffic", traffic)? })
    }
}

impl Wire for VantageReport {
    type Msg = w::VantageReport;
    fn to_wire(&self) -> w::VantageReport {
        let Self { vantage, incarnation, sequence, revision, arrived, local_health, targets, rtt, causes } = self;
        let VantageHealth { references_reached, reference_networks, unreliable } = local_health;
        let state = |t: &TargetState| match t {
            TargetState::Unseen => 0,
            TargetState::Ok => 1,
            TargetState::Slow => 2,
            TargetState::Failing => 3,
            TargetState::UserPath => 4,
        };
        w::VantageReport {
            vantage: u32::from(vantage.0),
            incarnation: *incarnation,
            sequence: *sequence,
            revision: revision.0.to_vec(),
            arrived: arrived.0,
            references_reached: u32::from(*references_reached),
            reference_networks: u32::from(*reference_networks),
            unreliable: *unreliable,
            targets: targets.iter().map(state).collect(),
            rtt: rtt.iter().map(|r| r.0).collect(),
            cause_targets: causes.iter().map(|c| c.0).collect(),
            causes: causes.iter().map(|c| c.1.code()).collect(),
        }
    }
    fn from_wire(msg: w::VantageReport) -> Result<Self, RecordError> {
        let w::VantageReport {
            vantage,
            incarnation,
            sequence,
            revision: of,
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
            return Err(bad("report.cause_targets", "not one rising index for each of report.causes"));
        }
        let cause = |(at, code)| Ok((at, ProbeFailure::from_code(code).ok_or_else(|| bad("report.causes", code))?));
        let state = |byte: u8| match byte {
            0 => Ok(TargetState::Unseen),
            1 => Ok(TargetState::Ok),
            2 => Ok(TargetState::Slow),
            3 => Ok(TargetState::Failing),
            4 => Ok(TargetState::UserPath),
            other => Err(bad("report.targets", other)),
        };
        Ok(Self {
            vantage: VantageIx(narrow("report.vantage", vantage)?),
            incarnation,
            sequence,
            revision: revision("report.revision", &of)?,
            arrived: Mono(arrived),
            local_health: VantageHealth {
                references_reached: narrow("report.references_reached", references_reached)?,
                reference_networks: narrow("report.reference_networks", reference_networks)?,
                unreliable,
            },
            targets: targets.into_iter().map(state).collect::<Result<_, _>>()?,
            rtt: rtt.into_iter().map(RttClass).collect(),
            causes: cause_targets.into_iter().zip(causes).map(cause).collect::<Result<_, RecordError>>()?,
        })
    }
}

impl Wire for Intents {
    type Msg = w::Intents;
    fn to_wire(&self) -> w::Intents {
        let Self { drains, restores, automation, ramps_paused, ramps_aborted_until, api_overrides } = self;
        let Automation { safety, economic } = automation;
        w::Intents {
            drains: to_wire_all(drains),
            restores: to_wire_all(restores),
            safety: Some(safety.to_wire()),
            economic: Some(economic.to_wire()),
            ramps_paused: *ramps_paused,
            ramps_aborted_until: ramps_aborted_until.map(|t| t.0),
            api_overrides: to_wire_all(api_overrides),
        }
    }
    fn from_wire(msg: w::Intents) -> Result<Self, RecordError> {
        let w::Intents { drains, restores, safety, economic, ramps_paused, ramps_aborted_until, api_overrides } = msg;
        Ok(Self {
            drains: from_wire_all(drains)?,
            restores: from_wire_all(restores)?,
            automation: Automation {
                safety: required("intents.safety", safety)?,
                economic: required("intents.economic", economic)?,
            },
            ramps_paused,
            ramps_aborted_until: ramps_aborted_until.map(Wall),
            api_overrides: from_wire_all(api_overrides)?,
        })
    }
}

impl Wire for ApiOverride {
    type Msg = w::ApiOverride;
    fn to_wire(&self) -> w::ApiOverride {
        let Self { provider, impaired, reason, by, until } = self;
        let (reason, by) = (reason.clone(), by.0.clone());
        w::ApiOverride { provider: u32::from(provider.0), impaired: *impaired, reason, by, until: until.0 }
    }
    fn from_wire(
        w::ApiOverride { provider, impaired, reason, by, until }: w::ApiOverride,
    ) -> Result<Self, RecordError> {
        let provider = ProviderIx(narrow("api_word.provider", provider)?);
        Ok(Self { provider, impaired, reason, by: Principal(by), until: Wall(until) })
    }
}

impl Wire for Scope {
    type Msg = w::Scope;
    fn to_wire(&self) -> w::Scope {
        let kind = match self {
            Self::Provider(p) => w::scope::Kind::Provider(u32::from(p.0)),
            Self::Region(r) => w::scope::Kind::Region(u32::from(r.0)),
        };
        w::Scope { kind: Some(kind) }
    }
    fn from_wire(w::Scope { kind }: w::Scope) -> Result<Self, RecordError> {
        Ok(match kind.ok_or_else(|| missing("scope"))? {
            w::scope::Kind::Provider(p) => Self::Provider(ProviderIx(narrow("scope.provider", p)?)),
            w::scope::Kind::Region(r) => Self::Region(RegionIx(narrow("scope.region", r)?)),
        })
    }
}

impl Wire for Drain {
    type Msg = w::Drain;
    fn to_wire(&self) -> w::Drain {
        let Self { id, scope, service, until, grace, reason, by, at } = self;
        w::Drain {
            id: *id,
            scope: Some(scope.to_wire()),
            service: service.map(|s| s.0),
            until: until.map(|t| t.0),
            grace_ms: grace.0,
            reason: reason.clone(),
            by: by.0.clone(),
            at: at.0,
        }
    }
    fn from_wire(msg: w::Drain) -> Result<Self, RecordError> {
        let w::Drain { id, scope, service, until, grace_ms, reason, by, at } = msg;
        Ok(Self {
            id,
            scope: required("drain.scope", scope)?,
            service: service.map(ServiceIx),
            until: until.map(Wall),
            grace: Millis(grace_ms),
            reason,
            by: Principal(by),
            at: Wall(at),
        })
    }
}

impl Wire for Restore {
    type Msg = w::Restore;
    fn to_wire(&self) -> w::Restore {
        let Self { scope, service, at } = self;
        w::Restore { scope: Some(scope.to_wire()), service: service.map(|s| s.0), at: at.0 }
    }
    fn from_wire(w::Restore { scope, service, at }: w::Restore) -> Result<Self, RecordError> {
        Ok(Self { scope: required("restore.scope", scope)?, service: service.map(ServiceIx), at: Wall(at) })
    }
}

impl Wire for AutomationSwitch {
    type Msg = w::Switch;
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
    fn from_wire(w::Switch { kind }: w::Switch) -> Result<Self, RecordError> {
        Ok(match kind.ok_or_else(|| missing("switch"))? {
            w::switch::Kind::On(w::Nothing {}) => Self::On,
            w::switch::Kind::Paused(w::Paused { reason, by, until }) => {
                Self::Paused { reason, by: Principal(by), until: until.map(Wall) }
            }
        })
    }
}
