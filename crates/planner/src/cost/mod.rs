//! Cost evaluation: decides whether a move pays off, by comparing the full cost of every feasible layout, tick by tick,
//! with the cost of moving there.
//!
//! It maintains the cost state and produces cost decisions, but moves nothing itself: the planning cycle paces each
//! move, and the linter checks the evidence again. It is separate from the cycle because it runs far less often and
//! keeps days of history.
//!
//! - A *layout* is one way to spread a load over regions.
//! - A *subject* is the load that moves as one: a split, or all splits of a single-site class.
//! - An *account* is a subject's history: the layouts that it tracks, and what each would have cost so far.
//! - The *regret* against a layout is how much more the active one has cost.
//!
//! `tick` runs one evaluation. It asks `feasible` where load may go and `model` what that costs, and `work_function`
//! decides whether the regret justifies a move. `savings` keeps the comparison with never having moved.

mod account;
mod applications;
mod breakdown;
mod feasible;
pub mod forecast;
mod idle;
mod limits;
mod model;
mod moves;
mod padding;
mod price_order;
mod prices;
mod savings;
#[cfg(test)]
mod tests;
mod tick;
mod veto;
mod work_function;
mod workers;

pub use feasible::{LayoutProblem, LayoutProposal, LinearConstraint};
pub use model::{CostModel, EdgeLoad};
pub use moves::FLAP_WINDOW;

pub use applications::region_spot_use;
pub use breakdown::breakdowns;
pub use prices::{InstancePrice, accept_reading, known_intensities};
pub use veto::{MovePolicy, ProposedMove, RegionFacts};
pub use workers::undecided_workers;

use crate::context::pods::{Assume, Load};
use crate::context::{PlanQuery, PlanningContext, SplitMode, active_demand};
use crate::draft::ledger::{self, Ledger, weights};
use crate::health::{self, HealthAssessment};
use applications::Component;
use feasible::CostSubject;
use model::RemoteDatabase;
use std::borrow::Cow;
use tidegate_domain::{
    Bps, CostDecision, CostState, CostTerms, DatabaseWriter, Economics, Fleet, GroupIx, InstancePool, MilliRps, Millis,
    Mono, Observations, PicoDollars, PlannerState, PolicyMask, Quote, RegionIx, RttClass, SpotUse, VolumeSite, Wall,
    Weight, WorkerDecision, Workload,
};

/// All inputs of a cost evaluation, apart from the cost state.
#[derive(Debug, Clone, Copy)]
pub struct CostInput<'a> {
    pub fleet: &'a Fleet,
    pub mask: &'a PolicyMask,
    /// The state from the last cycle, with the active plan and the verdicts.
    pub state: &'a PlannerState,
    /// Observations, including the last cost decisions.
    pub view: &'a Observations,
    /// Indexed by region. May be shorter than the region list.
    pub quotes: &'a [Quote],
    /// The writers of external databases, which stay where they are when their class moves.
    pub writers: &'a [DatabaseWriter],
    /// The policy that can veto an economic move.
    pub policy: Option<&'a dyn MovePolicy>,
    pub now: Mono,
}

/// The result of one cost evaluation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CostOutput {
    /// For [`tidegate_domain::CostEvaluation::decisions`].
    pub decisions: Vec<CostDecision>,
    /// For [`tidegate_domain::CostEvaluation::cheapest`].
    pub cheapest: Vec<RegionIx>,
    /// For [`tidegate_domain::CostEvaluation::has_price_feed`].
    pub has_price_feed: bool,
    /// For [`tidegate_domain::CostEvaluation::workers`].
    pub workers: Vec<WorkerDecision>,
    /// For [`tidegate_domain::PodView::prices`].
    pub instance_prices: Vec<(RegionIx, PicoDollars)>,
    /// Problems for a solver to solve before the next evaluation, sorted by [`LayoutProblem::of`].
    pub problems: Vec<LayoutProblem>,
}

/// The fields of [`CostOutput`] with the same names.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PriceOrder {
    pub cheapest: Vec<RegionIx>,
    pub has_price_feed: bool,
}

/// Accounts for the `tick` (in real time) that begins now at current prices, and makes a decision for every
/// cost-managed split. `proposals` must be sorted by [`LayoutProposal::of`], and `costs` must belong to the input's
/// fleet.
#[must_use]
pub fn evaluate(input: &CostInput, costs: &mut CostState, proposals: &[LayoutProposal], tick: Millis) -> CostOutput {
    CostContext::with(input, |evaluator| tick::run(evaluator, costs, proposals, tick))
}

/// The part of [`evaluate`] that failovers use. It accounts for no time, so it may run whenever a price changes.
#[must_use]
pub fn order_by_price(input: &CostInput) -> PriceOrder {
    CostContext::with(input, |evaluator| {
        let workloads = evaluator.economics.workloads.iter();
        let subjects: Vec<_> = workloads.flat_map(|workload| evaluator.subjects(workload)).collect();
        PriceOrder {
            cheapest: price_order::cheapest(evaluator, &subjects),
            has_price_feed: price_order::has_price_feed(evaluator),
        }
    })
}

/// The tables used by one cost evaluation.
#[derive(Debug)]
struct CostContext<'a> {
    cx: &'a PlanningContext<'a>,
    economics: &'a Economics,
    /// Current load plus the load reserved for decided moves, so that two moves never claim the same headroom.
    ledger: Ledger,
    /// Indexed by region, at the declared share of spot instances. `None` if the region has no pool.
    prices: Vec<Option<InstancePrice>>,
    /// Indexed by region.
    spot: Vec<SpotUse>,
    /// By placement: the workload and its followers. Empty unless it takes traffic.
    applications: Vec<Vec<Component>>,
    /// By region: the part of its limit that is reserved as a buffer against evictions.
    spare: Vec<Load>,
    quotes: &'a [Quote],
    writers: &'a [DatabaseWriter],
    policy: Option<&'a dyn MovePolicy>,
    /// Group × region.
    rtts: Vec<Option<Millis>>,
}

impl<'a> CostContext<'a> {
    /// Builds the tables and runs `work` on them. Without prices or a plan there is nothing to evaluate, and the result
    /// is the default.
    fn with<T: Default>(input: &CostInput, work: impl FnOnce(&mut CostContext) -> T) -> T {
        let CostInput { fleet, mask, state, view, quotes, policy, writers, now } = *input;
        let Some(economics) = &fleet.economics else { return T::default() };
        if state.plan.is_none() {
            return T::default();
        }
        let mut economics = with_volumes(fleet, economics, &view.pods.volumes);
        applications::add_followers(fleet, &view.pods, &mut economics);
        let economics = &*economics;
        let assessment = HealthAssessment::from_state(state);
        // A move starts the pods that it needs, so a region is not ruled out for having too few ready ones now.
        let assume = Assume::PodsStarted;
        let demand = active_demand(state);
        let query = PlanQuery { fleet, mask, state, view, health: &assessment, now, assume, demand };
        let cx = PlanningContext::build(query);
        let spot: Vec<SpotUse> = cx.all_regions().map(|region| region_spot_use(fleet, &view.pods, region)).collect();
        let mut applications = vec![Vec::new(); fleet.kubernetes.placements.len()];
        for first in applications::servers(fleet) {
            applications[first.at()] = applications::components(fleet, &view.pods, first);
        }
        let mut prices = vec![None; cx.regions];
        let mut spare = vec![0; cx.regions];
        for pool in &economics.pools {
            let at = pool.region.at();
            let price =
                InstancePrice::observed(economics, pool, &quotes.get(at).copied().unwrap_or_default(), spot[at]);
            prices[at] =
                Some(InstancePrice { available: price.available && !is_mostly_evicted(&cx, pool.region), ..price });
            let beyond = Load::from(pool.spare.of(u64::from(pool.spot_share.get())));
            spare[at] = cx.limit[at] * beyond / (10_000 + beyond);
        }
        let rtts = (0..cx.groups).flat_map(|group| round_trips(input, group.into())).collect();
        let ledger = ledger::of_active_plan(&cx).ledger;
        work(&mut CostContext {
            cx: &cx,
            economics,
            ledger,
            prices,
            spot,
            applications,
            spare,
            quotes,
            writers,
            policy,
            rtts,
        })
    }

    /// The units in which the class is evaluated: each routed split alone or, if it runs in a single site, all together.
    fn subjects(&self, workload: &'a Workload) -> Vec<CostSubject<'a>> {
        let cx = self.cx;
        let class = workload.class;
        let routed = |s: &usize| {
            matches!(cx.mode[*s], SplitMode::Open | SplitMode::AllDown)
                && cx.active_split(*s).is_some_and(|active| !active.weights.is_empty())
        };
        let all: Vec<usize> = cx.splits_of(class).filter(routed).collect();
        let class_demand = self.demand(&all);
        let subject = |splits: &[usize]| CostSubject {
            key: (class, (!workload.single_site).then(|| cx.group_of(splits[0]))),
            splits: splits.to_vec(),
            model: CostModel {
                fleet: cx.q.fleet,
                economics: self.economics,
                workload,
                demand: self.demand(splits),
                class_demand,
            },
            edges: self.edge_loads(splits),
            databases: self.databases(workload),
            current: self.current_weights(splits),
        };
        let together = if workload.single_site { all.len().max(1) } else { 1 };
        all.chunks(together).map(subject).filter(|s| !s.current.is_empty()).collect()
    }

    fn demand(&self, splits: &[usize]) -> MilliRps {
        MilliRps(splits.iter().fold(0, |sum, s| self.cx.demand[*s].saturating_add(sum)))
    }

    fn edge_loads(&self, splits: &[usize]) -> Vec<EdgeLoad> {
        let cx = self.cx;
        let edge_load = |split: &usize| EdgeLoad::of(cx.q.fleet, cx.group_of(*split), MilliRps(cx.demand[*split]));
        splits.iter().filter_map(edge_load).collect()
    }

    /// The external databases that the class uses.
    fn databases(&self, workload: &Workload) -> Vec<RemoteDatabase> {
        let fleet = self.cx.q.fleet;
        let used = self.writers.iter().filter(|writer| writer.class == fleet.class_name(workload.class));
        used.filter_map(|writer| {
            Some(RemoteDatabase { region: fleet.region(&writer.region)?, traffic: writer.traffic })
        })
        .collect()
    }

    /// The observed share of the subject's pods in `region` that is on spot nodes.
    fn spot_share(&self, subject: &CostSubject, region: RegionIx) -> Option<Bps> {
        let cx = self.cx;
        let placement = cx.backends.placement(cx.backends.of_class(subject.key.0))?;
        applications::spot_share(cx.q.fleet, &cx.q.view.pods, &self.applications[placement.at()], region)
    }

    /// The price of an instance in `region` at `spot_share`, or else at the share that its pool declares.
    fn price_at(&self, region: RegionIx, spot_share: Option<Bps>) -> Option<InstancePrice> {
        let mut price = self.prices[region.at()]?;
        if let Some(spot_share) = spot_share {
            let pool = InstancePool { spot_share, ..self.economics.pool(region)?.clone() };
            let quote = self.quotes.get(region.at()).copied().unwrap_or_default();
            price.with_spot = InstancePrice::of(self.economics, &pool, &quote).with_spot;
        }
        Some(price)
    }

    /// The price of one of the subject's instances in `region`.
    fn price(&self, subject: &CostSubject, region: RegionIx) -> Option<InstancePrice> {
        self.price_at(region, self.spot_share(subject, region))
    }

    /// The cost of an hour of the subject's whole load in `region`.
    fn hourly(&self, subject: &CostSubject, region: RegionIx) -> CostTerms {
        let price = self.price(subject, region);
        subject.hourly(region, price.as_ref(), self.rtt(subject, region))
    }

    /// The active weights of one split, or those of several combined in proportion to their demand.
    fn current_weights(&self, splits: &[usize]) -> Vec<Weight> {
        let cx = self.cx;
        if let [only] = splits {
            return cx.active_split(*only).map(|active| active.weights.clone()).unwrap_or_default();
        }
        let load = |r: usize, s: usize| cx.demand[s].clamp(1, 1 << 40) * u64::from(self.ledger.row(s)[r]);
        let region_load = |region: usize| splits.iter().map(|split| load(region, *split)).sum::<u64>();
        let loads: Vec<u64> = (0..cx.regions).map(region_load).collect();
        weights(&loads)
    }

    /// When the region's prices go stale. A region without a pool has only its configured cost, which never does.
    fn fresh_until(&self, region: RegionIx) -> Wall {
        self.prices[region.at()].map_or(Wall(i64::MAX), |p| p.until)
    }

    /// Milligrams of CO₂e per kWh: the feed's value, or the pool's until a feed reports. `None` if it is stale.
    fn intensity(&self, region: RegionIx) -> Option<u64> {
        match self.quotes.get(region.at()).and_then(|quote| quote.carbon) {
            Some(read) => (read.fresh_until > self.cx.q.view.wall).then_some(read.value),
            None => self.economics.pool(region)?.carbon,
        }
    }

    /// Whether the region is known to be above the workload's carbon ceiling.
    fn is_above_ceiling(&self, workload: &Workload, region: RegionIx) -> bool {
        workload.carbon_ceiling.is_some_and(|ceiling| self.intensity(region).is_some_and(|mg| mg > ceiling))
    }

    /// The mean round-trip time over the subject's requests.
    fn rtt(&self, subject: &CostSubject, region: RegionIx) -> Option<Millis> {
        let split_rtt = |split: usize| self.rtts[self.cx.group_of(split).at() * self.cx.regions + region.at()];
        if subject.splits.len() == 1 || subject.model.demand.0 == 0 {
            return split_rtt(subject.splits[0]);
        }
        let busy = subject.splits.iter().filter(|s| self.cx.demand[**s] > 0);
        let mut weighted_sum = 0_u128;
        for split in busy {
            weighted_sum += u128::from(split_rtt(*split)?.0) * u128::from(self.cx.demand[*split]);
        }
        Some(Millis((weighted_sum / u128::from(subject.model.demand.0)) as u64))
    }
}

/// Adds the observed size of managed volumes, and the time to copy them, to the workloads of their classes.
fn with_volumes<'a>(fleet: &Fleet, economics: &'a Economics, sites: &[VolumeSite]) -> Cow<'a, Economics> {
    let mut economics = Cow::Borrowed(economics);
    for site in sites {
        let placement = &fleet.kubernetes.placements[site.placement.at()];
        let Some(settings) = &placement.volumes else { continue };
        if placement.is_worker() {
            continue;
        }
        for workload in economics.to_mut().workloads.iter_mut().filter(|w| placement.classes.contains(&w.class)) {
            workload.volume = workload.volume.max(site.bytes);
            let move_time = Millis(settings.move_time(site.bytes).0.saturating_add(placement.start_time.0));
            workload.overlap = workload.overlap.max(move_time);
        }
    }
    economics
}

/// The cost of moving a workload's volumes to `to`, or `None` if the fleet has no prices.
#[must_use]
pub fn volume_move_cost(fleet: &Fleet, site: &VolumeSite, to: RegionIx) -> Option<PicoDollars> {
    let economics = &*with_volumes(fleet, fleet.economics.as_ref()?, std::slice::from_ref(site));
    let placement = fleet.placement_of(site.holder);
    let class = placement.classes[0];
    let data_only = Workload { volume: site.bytes, ..Workload::compute_only(class, MilliRps(1)) };
    let workload = if placement.is_worker() { &data_only } else { economics.workload(class).unwrap_or(&data_only) };
    let declared = fleet.classes[class.at()].demand.iter().fold(0, |sum, demand| demand.load.0.saturating_add(sum));
    let demand = MilliRps(declared.max(1));
    let model = CostModel { fleet, economics, workload, demand, class_demand: demand };
    Some(model.moving_with(Some(site.placement), fleet.cluster_of(site.holder).region, to).total())
}

/// Whether most of the region's instances have an eviction notice. Single evictions are routine and say nothing about
/// the price. When most instances go, spot counts as unavailable there whatever the feed reports, so that the region is
/// priced on demand.
fn is_mostly_evicted(cx: &PlanningContext, region: RegionIx) -> bool {
    let locations = || (0..cx.q.fleet.services.len()).map(|service| cx.location_of(service, region));
    cx.evicting[region.at()] && locations().map(|p| 2 * p.evicted).sum::<u32>() > locations().map(|p| p.total).sum()
}

/// By region: the median round-trip time to its endpoints, measured by the probers near the group's clients.
fn round_trips(input: &CostInput, group: GroupIx) -> impl Iterator<Item = Option<Millis>> {
    // By region: a histogram of its endpoints over the round-trip classes.
    let mut counts = vec![[0_u32; 15]; input.fleet.regions.len()];
    for vantage in health::probers_near(input.fleet, group) {
        let Some(Some(report)) = input.view.reports.get(vantage.at()) else { continue };
        if health::not_eligible(input.fleet, Some(report), input.now).is_some() {
            continue;
        }
        for (endpoint, class) in input.fleet.endpoints.iter().zip(&report.rtt) {
            if let Some(count) = counts[endpoint.region.at()].get_mut(usize::from(class.0)) {
                *count += 1;
            }
        }
    }
    counts.into_iter().map(|counts| {
        let all = counts.iter().sum::<u32>();
        let mut below = 0;
        let median = counts.iter().position(|count| {
            below += count;
            2 * below > all
        });
        RttClass(median? as u8).midpoint()
    })
}
