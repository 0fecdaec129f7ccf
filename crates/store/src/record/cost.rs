//! Encodes economics, cost decisions and cost state.

use crate::record::codec::{Field, RecordError, Wire, mirror, missing, parse, record, unset_if_default, values};
use std::collections::VecDeque;
use std::sync::Arc;
use tidegate_domain::{
    Budget, CostAccount, CostDecision, CostEvaluation, CostState, CostTotals, Departure, Economics, EventTally, Fleet,
    GridIntensity, HomeRegion, InstancePool, Layout, Millis, MonthlySpend, MoveEvidence, MoveHistory, PriceTier,
    Savings, SpotHistory, SpotUse, StayReason, Tariff, Weight, WorkerDecision, Workload,
};
use tidegate_proto::record as w;

/// Cost state that a server saves across restarts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedCostState {
    /// The fleet that the state's indexes refer to.
    pub fleet: Arc<Fleet>,
    pub cost_state: Arc<CostState>,
}

record! {
    encode_cost_state, decode_cost_state, SavedCostState, CostState, "cost state";
}

mirror! {
    Economics => w::Economics { tick, hour, carbon_price, carbon_method, pools, tariffs, workloads, budgets,
        payback_window }
    InstancePool => w::InstancePool { region, list_price, spot_share, spare, watts, carbon }
    PriceTier => w::PriceTier { from_gb, per_gb }
    Tariff => w::Tariff { provider, internet, base_gb, same_area, other_area, nat_per_gb, nat_hourly, dns_per_million,
        address_hourly, snapshot_per_gb, region, to_regions, between_zones }
    Workload => w::Workload { class, per_instance, single_site, response_bytes, nat_bytes, behind_nat, dns_share,
        addresses, volume, replication_bytes, replicas, replication_cpu, overlap, latency_price, rtt_max, rtt_mean_max,
        zone_bytes, carbon_ceiling }
    Budget => w::Budget { service, moves, total }
    MoveEvidence => w::MoveEvidence { basis, accumulated, required, regret, cost, saving, horizon }
    CostDecision => w::CostDecision { class, group, goal, evidence, stay, until }
    CostEvaluation => w::CostEvaluation { decisions, cheapest, evicted, intensities, workers, has_price_feed }
    WorkerDecision => w::WorkerDecision { placement, charged, goal; outcome }
    GridIntensity => w::GridIntensity { region, milligrams }
    CostState => w::CostState { clock, month, spent, spot_history, pooled, accounts }
    MonthlySpend => w::MonthlySpend { moves, running }
    EventTally => w::EventTally { observed, expected }
    SpotHistory => w::SpotHistory { up, age, recent, changes; baseline }
    Departure => w::Departure { region, at }
    MoveHistory => w::MoveHistory { flaps, departures }
    Layout => w::Layout { weights, work, best, last_used; history }
    CostTotals => w::CostTotals { elapsed, paid, moving, best, floor, shadow, allowance, move_max, tick_max, forgone,
        carbon, moves }
    CostAccount => w::CostAccount { class, group, layouts, active, shadow, tracking, overflow, rebate, savings,
        assumed_savings; history, totals }
    HomeRegion => w::HomeRegion { region, share, observed, on_spot }
    Savings => w::Savings { since, home, elapsed, at_home, running, extra_egress, moves, standby, carbon_at_home,
        carbon }
    SpotUse => w::SpotUse { pods, on_spot, unavailable }
    Weight => w::Weight { region, share as share_bps }
    SavedCostState => w::SavedCostState { ; fleet, cost_state }
}

unset_if_default!(SpotUse);

values! {
    VecDeque<u8> => Vec<u8>, |v| v.iter().copied().collect(), |_, v| Ok(v.into());
    // Omitted while empty, so that the records of a fleet without economics keep their bytes.
    CostEvaluation => Option<w::CostEvaluation>, |v| (*v != Self::default()).then(|| v.to_wire()),
        |field, v| v.map_or_else(|| Ok(Self::default()), |v| parse(field, v));
}

impl Wire<w::StayReason> for StayReason {
    fn to_wire(&self) -> w::StayReason {
        use w::stay_reason::Kind;
        let kind = match self {
            Self::Best => Kind::Best(w::Nothing {}),
            Self::Evidence => Kind::Evidence(w::Nothing {}),
            Self::Regret(least) => Kind::Regret(least.to_wire()),
            Self::ReturnBudget(left) => Kind::ReturnBudget(left.0),
            Self::DwellTime(dwell) => Kind::DwellTime(dwell.0),
            Self::Budget(left) => Kind::Budget(left.to_wire()),
            Self::Stale(region) => Kind::Stale(region.to_wire()),
            Self::Held(message) => Kind::Held(message.clone()),
            Self::Payback => Kind::Payback(w::Nothing {}),
            Self::Vetoed(reason) => Kind::Vetoed(reason.clone()),
            Self::AboveCeiling(region) => Kind::AboveCeiling(region.to_wire()),
        };
        w::StayReason { kind: Some(kind) }
    }
    fn from_wire(_: Field, w::StayReason { kind }: w::StayReason) -> Result<Self, RecordError> {
        use w::stay_reason::Kind;
        Ok(match kind.ok_or_else(|| missing("StayReason.kind"))? {
            Kind::Best(w::Nothing {}) => Self::Best,
            Kind::Evidence(w::Nothing {}) => Self::Evidence,
            Kind::Regret(least) => Self::Regret(parse("StayReason.regret", least)?),
            Kind::ReturnBudget(left) => Self::ReturnBudget(Millis(left)),
            Kind::DwellTime(dwell) => Self::DwellTime(Millis(dwell)),
            Kind::Budget(left) => Self::Budget(parse("StayReason.budget", left)?),
            Kind::Stale(region) => Self::Stale(parse("StayReason.region", region)?),
            Kind::Held(message) => Self::Held(message),
            Kind::Payback(w::Nothing {}) => Self::Payback,
            Kind::Vetoed(reason) => Self::Vetoed(reason),
            Kind::AboveCeiling(region) => Self::AboveCeiling(parse("StayReason.region", region)?),
        })
    }
}
