//! Cost evaluation: decides whether a move pays off, by comparing the full cost of every feasible layout, tick by tick,
//! with the cost of moving there.
//!
//! It maintains the cost state and produces cost decisions, but moves nothing itself: the planning cycle paces each
//! move, and the linter checks the evidence again. It is separate from the cycle because it runs far less often and
//! keeps days of history.

mod account;
mod cost;
mod feasible;
pub mod forecast;
mod moves;
mod prices;
mod rule;
mod sheet;
mod tick;

pub use cost::Costing;
pub use feasible::{Limit, Problem, Proposal};
pub use moves::FLAP_WINDOW;

pub use prices::{Price, believe};
pub use sheet::sheets;

use crate::health::{self, Judgement};
use crate::ledger::{self, Ledger};
use crate::place::{Case, Ground, Question};
use crate::pods::{Assume, Load};
use feasible::Subject;
use tidegate_domain::{
    Books, Bps, Economics, Fleet, GroupIx, Mask, MilliRps, Millis, Mono, PicoDollars, Quote, RegionIx, RttClass,
    Ruling, State, View, Wall, Weight, Workload, apportion,
};

/// All inputs of a cost evaluation, apart from the cost state.
#[derive(Debug, Clone, Copy)]
pub struct Scene<'a> {
    pub fleet: &'a Fleet,
    pub mask: &'a Mask,
    /// The state from the last cycle, with the active plan and the verdicts.
    pub state: &'a State,
    /// Observations, including the last cost decisions.
    pub view: &'a View,
    /// Indexed by region. May be shorter than the region list.
    pub quotes: &'a [Quote],
    pub now: Mono,
}

/// The result of one cost evaluation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Weighing {
    /// For [`tidegate_domain::Weighed::rulings`].
    pub rulings: Vec<Ruling>,
    /// For [`tidegate_domain::Weighed::cheapest`].
    pub cheapest: Vec<RegionIx>,
    /// For [`tidegate_domain::PodView::prices`].
    pub instance_prices: Vec<(RegionIx, PicoDollars)>,
    /// Problems for a solver to solve before the next evaluation, sorted by [`Problem::of`].
    pub problems: Vec<Problem>,
}

/// Accounts for the `tick` (in real time) that begins now at current prices, and makes a decision for every
/// cost-managed split. `proposals` must be sorted by [`Proposal::of`]. The only side effect is on `books`, which must
/// belong to the input's fleet.
#[must_use]
pub fn weigh(scene: &Scene, books: &mut Books, proposals: &[Proposal], tick: Millis) -> Weighing {
    Scales::with(scene, |scales| tick::run(scales, books, proposals, tick))
}

/// The tables used by one cost evaluation.
#[derive(Debug)]
struct Scales<'a> {
    g: &'a Ground<'a>,
    economics: &'a Economics,
    /// Current load plus the load reserved for decided moves, so that two moves never claim the same headroom.
    ledger: Ledger,
    /// Indexed by region. `None` if the region has no pool.
    prices: Vec<Option<Price>>,
    /// By region: the part of its limit that is reserved as a buffer against evictions.
    spare: Vec<Load>,
    /// Group × region.
    rtts: Vec<Option<Millis>>,
}

impl<'a> Scales<'a> {
    fn with<T: Default>(scene: &Scene, work: impl FnOnce(&mut Scales) -> T) -> T {
        let Scene { fleet, mask, state, view, quotes, now } = *scene;
        let Some(economics) = fleet.economics.as_ref().filter(|_| state.plan.is_some()) else { return T::default() };
        let judged = Judgement::remembered(state);
        let g = Ground::lay(Question { fleet, mask, state, view, judged: &judged, now, assume: Assume::PodsStarted });
        let (mut prices, mut spare) = (vec![None; g.regions], vec![0; g.regions]);
        for pool in &economics.pools {
            let at = pool.region.at();
            let price = Price::of(economics, pool, &quotes.get(at).copied().unwrap_or_default());
            prices[at] = Some(Price { available: price.available && !is_taken_back(&g, pool.region), ..price });
            let beyond = Load::from(pool.spare.of(u64::from(pool.spot_share.get())));
            spare[at] = g.limit[at] * beyond / (10_000 + beyond);
        }
        let rtts = (0..g.groups).flat_map(|group| round_trips(scene, group.into())).collect();
        work(&mut Scales { g: &g, economics, ledger: ledger::standing(&g).0, prices, spare, rtts })
    }

    fn subjects(&self, workload: &'a Workload) -> Vec<Subject<'a>> {
        let (g, class) = (self.g, workload.class);
        let stands = |split: usize| g.q.state.plan.as_ref()?.split(class, g.group_of(split)).map(|s| &s.weights);
        let routed =
            |s: &usize| matches!(g.case[*s], Case::Open | Case::AllDown) && stands(*s).is_some_and(|w| !w.is_empty());
        let all: Vec<usize> = (class.at() * g.groups..(class.at() + 1) * g.groups).filter(routed).collect();
        let demand = |splits: &[usize]| MilliRps(splits.iter().fold(0, |sum, s| g.demand[*s].saturating_add(sum)));
        let subject = |splits: &[usize]| {
            let standing = match splits {
                [one] => stands(*one).cloned().unwrap_or_default(),
                _ => {
                    let load = |r: usize, s: usize| g.demand[s].clamp(1, 1 << 40) * u64::from(self.ledger.row(s)[r]);
                    weights(&(0..g.regions).map(|r| splits.iter().map(|s| load(r, *s)).sum()).collect::<Vec<_>>())
                }
            };
            let (fleet, economics) = (g.q.fleet, self.economics);
            Subject {
                of: (class, (!workload.one_site).then(|| g.group_of(splits[0]))),
                splits: splits.to_vec(),
                costing: Costing { fleet, economics, workload, demand: demand(splits), whole: demand(&all) },
                standing,
            }
        };
        let together = if workload.one_site { all.len().max(1) } else { 1 };
        all.chunks(together).map(subject).filter(|s| !s.standing.is_empty()).collect()
    }

    fn fresh_until(&self, region: RegionIx) -> Wall {
        self.prices[region.at()].map_or(Wall(i64::MAX), |p| p.until)
    }

    /// The mean round-trip time over the subject's requests.
    fn rtt(&self, subject: &Subject, region: RegionIx) -> Option<Millis> {
        let of = |split: usize| self.rtts[self.g.group_of(split).at() * self.g.regions + region.at()];
        if subject.splits.len() == 1 || subject.costing.demand.0 == 0 {
            return of(subject.splits[0]);
        }
        let busy = subject.splits.iter().filter(|s| self.g.demand[**s] > 0);
        let sum: Option<u128> = busy.map(|s| Some(u128::from(of(*s)?.0) * u128::from(self.g.demand[*s]))).sum();
        Some(Millis((sum? / u128::from(subject.costing.demand.0)) as u64))
    }
}

/// Whether most of the region's instances have an eviction notice, in which case spot counts as unavailable there.
/// Individual evictions are routine.
fn is_taken_back(g: &Ground, region: RegionIx) -> bool {
    let places = || (0..g.q.fleet.services.len()).map(|service| g.place_of(service, region));
    g.evicting[region.at()] && places().map(|p| 2 * p.evicted).sum::<u32>() > places().map(|p| p.total).sum()
}

fn weights(amounts: &[u64]) -> Vec<Weight> {
    let shares = apportion(amounts).into_iter().enumerate().filter(|(_, share)| *share > Bps::ZERO);
    shares.map(|(r, share)| Weight { region: r.into(), share }).collect()
}

/// By region: the median round-trip time to its endpoints, measured by the probers near the group's clients.
fn round_trips(scene: &Scene, group: GroupIx) -> impl Iterator<Item = Option<Millis>> {
    let mut counts = vec![[0_u32; 15]; scene.fleet.regions.len()];
    for vantage in health::near(scene.fleet, group) {
        let report = scene.view.reports.get(vantage.at()).and_then(Option::as_ref);
        let Some(report) = report.filter(|_| health::not_eligible(scene.fleet, report, scene.now).is_none()) else {
            continue;
        };
        for (endpoint, class) in scene.fleet.endpoints.iter().zip(&report.rtt) {
            if let Some(count) = counts[endpoint.region.at()].get_mut(usize::from(class.0)) {
                *count += 1;
            }
        }
    }
    counts.into_iter().map(|counts| {
        let (all, mut below) = (counts.iter().sum::<u32>(), 0);
        let median = counts.iter().position(|count| {
            below += count;
            2 * below > all
        });
        RttClass(median? as u8).middle()
    })
}
