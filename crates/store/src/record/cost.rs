//! Encodes economics, cost decisions and cost state. Their messages mirror the domain types, so macros generate the
//! conversions.

use crate::record::codec::{RecordError, Wire, bad, from_wire_all, missing, narrow, record, required, to_wire_all};
use crate::record::scalars::{basis, basis_out, bps, bps_out, method, method_out, money, money_out};
use std::collections::VecDeque;
use std::sync::Arc;
use tidegate_domain::{
    Bps, Budget, CarbonMethod, ClassIx, CostAccount, CostDecision, CostEvaluation, CostState, CostTotals, Departure,
    Economics, EndpointIx, EventTally, Fleet, GroupIx, InstancePool, Layout, MilliRps, Millis, MonthlySpend, MoveBasis,
    MoveEvidence, MoveHistory, PicoDollars, PriceTier, ProviderIx, RegionIx, ServiceIx, SpotHistory, StayReason,
    Tariff, Wall, Weight, Workload,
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

/// Implements `Wire` for structs whose message has the same fields. Fields after `;` are required messages.
macro_rules! alike {
    ($($name:ident { $($field:ident),* $(; $($inner:ident),*)? })*) => {$(
        impl Wire for $name {
            type Msg = w::$name;
            fn to_wire(&self) -> w::$name {
                let Self { $($field,)* $($($inner,)*)? } = self;
                w::$name { $($field: $field.to_wire(),)* $($($inner: Some($inner.to_wire()),)*)? }
            }
            fn from_wire(w::$name { $($field,)* $($($inner,)*)? }: w::$name) -> Result<Self, RecordError> {
                Ok(Self { $($field: Wire::from_wire($field)?,)* $($($inner: required(stringify!($inner), $inner)?,)*)? })
            }
        }
    )*};
}
pub(crate) use alike;
alike! {
    Economics { tick, hour, carbon_price, carbon_method, pools, tariffs, workloads, budgets }
    InstancePool { region, list_price, spot_share, spare, watts, carbon }
    PriceTier { from_gb, per_gb }
    Tariff { provider, internet, base_gb, same_area, other_area, nat_per_gb, nat_hourly, dns_per_million,
        address_hourly, snapshot_per_gb }
    Workload { class, per_instance, single_site, response_bytes, nat_bytes, behind_nat, dns_share, addresses, volume,
        replication_bytes, replicas, replication_cpu, overlap, latency_price, rtt_max, rtt_mean_max }
    Budget { service, moves, total }
    MoveEvidence { basis, accumulated, required, regret, cost, saving, horizon }
    CostDecision { class, group, goal, evidence, stay, until }
    CostEvaluation { decisions, cheapest, evicted }
    CostState { clock, month, spent, spot_history, pooled, accounts }
    MonthlySpend { moves, running }
    EventTally { observed, expected }
    SpotHistory { up, age, recent, changes; baseline }
    Departure { region, at }
    MoveHistory { flaps, departures }
    Layout { weights, work, best, last_used; history }
    CostTotals { elapsed, paid, moving, best, floor, shadow, allowance, move_max, tick_max, forgone, carbon, moves }
    CostAccount { class, group, layouts, active, shadow, tracking, overflow, rebate; history, totals }
    SavedCostState { ; fleet, cost_state }
}

/// Implements `Wire` for a value, given its wire type and both conversions.
macro_rules! values {
    ($($name:ty => $msg:ty, |$v:ident| $to:expr, $from:expr;)*) => {$(
        impl Wire for $name {
            type Msg = $msg;
            fn to_wire(&self) -> $msg {
                let $v = self;
                $to
            }
            fn from_wire($v: $msg) -> Result<Self, RecordError> {
                $from
            }
        }
    )*};
}
pub(crate) use values;
values! {
    bool => bool, |v| *v, Ok(v);
    u32 => u32, |v| *v, Ok(v);
    u64 => u64, |v| *v, Ok(v);
    usize => u64, |v| *v as u64, Self::try_from(v).map_err(|_| bad("layout", v));
    VecDeque<u8> => Vec<u8>, |v| v.iter().copied().collect(), Ok(v.into());
    Millis => u64, |v| v.0, Ok(Self(v));
    MilliRps => u64, |v| v.0, Ok(Self(v));
    Wall => i64, |v| v.0, Ok(Self(v));
    Bps => u32, |v| bps_out(*v), bps("share", v);
    PicoDollars => Vec<u8>, |v| money_out(*v), money("money", &v);
    ClassIx => u32, |v| v.0, Ok(Self(v));
    ServiceIx => u32, |v| v.0, Ok(Self(v));
    EndpointIx => u32, |v| v.0, Ok(Self(v));
    GroupIx => u32, |v| v.0.into(), narrow("group", v).map(Self);
    RegionIx => u32, |v| v.0.into(), narrow("region", v).map(Self);
    ProviderIx => u32, |v| v.0.into(), narrow("provider", v).map(Self);
    MoveBasis => i32, |v| basis_out(*v), basis("evidence.basis", v);
    CarbonMethod => i32, |v| method_out(*v), method("economics.carbon_method", v);
    Weight => w::Weight, |v| w::Weight { region: v.region.to_wire(), share_bps: v.share.to_wire() },
        Ok(Self { region: Wire::from_wire(v.region)?, share: Wire::from_wire(v.share_bps)? });
}

impl<T: Wire> Wire for Vec<T> {
    type Msg = Vec<T::Msg>;
    fn to_wire(&self) -> Self::Msg {
        to_wire_all(self)
    }
    fn from_wire(msg: Self::Msg) -> Result<Self, RecordError> {
        from_wire_all(msg)
    }
}
impl<T: Wire> Wire for Option<T> {
    type Msg = Option<T::Msg>;
    fn to_wire(&self) -> Self::Msg {
        self.as_ref().map(T::to_wire)
    }
    fn from_wire(msg: Self::Msg) -> Result<Self, RecordError> {
        msg.map(T::from_wire).transpose()
    }
}
impl<T: Wire> Wire for Arc<T> {
    type Msg = T::Msg;
    fn to_wire(&self) -> T::Msg {
        T::to_wire(self)
    }
    fn from_wire(msg: T::Msg) -> Result<Self, RecordError> {
        T::from_wire(msg).map(Self::new)
    }
}

impl Wire for StayReason {
    type Msg = w::StayReason;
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
        };
        w::StayReason { kind: Some(kind) }
    }
    fn from_wire(w::StayReason { kind }: w::StayReason) -> Result<Self, RecordError> {
        use w::stay_reason::Kind;
        Ok(match kind.ok_or_else(|| missing("ruling.stay"))? {
            Kind::Best(w::Nothing {}) => Self::Best,
            Kind::Evidence(w::Nothing {}) => Self::Evidence,
            Kind::Regret(least) => Self::Regret(Wire::from_wire(least)?),
            Kind::ReturnBudget(left) => Self::ReturnBudget(Millis(left)),
            Kind::DwellTime(dwell) => Self::DwellTime(Millis(dwell)),
            Kind::Budget(left) => Self::Budget(Wire::from_wire(left)?),
            Kind::Stale(region) => Self::Stale(Wire::from_wire(region)?),
            Kind::Held(message) => Self::Held(message),
        })
    }
}
