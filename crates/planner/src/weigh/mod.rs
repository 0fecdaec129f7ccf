//! Whether a move pays: the full cost of every feasible layout, tick by tick, against the cost of getting there.
//!
//! Owns the books and the rulings. Refuses to move anything: a cycle paces what is ruled, and its linter checks the evidence
//! again. It runs apart from the cycle because it runs far more seldom, and remembers days.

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

/// Everything that weighing reads beside its books.
#[derive(Debug, Clone, Copy)]
pub struct Scene<'a> {
    /// Configuration.
    pub fleet: &'a Fleet,
    /// Policy's answers.
    pub mask: &'a Mask,
    /// The last cycle's: the plan that stands, and the verdicts.
    pub state: &'a State,
    /// Observations, with the last rulings.
    pub view: &'a View,
    /// By region; may be shorter.
    pub quotes: &'a [Quote],
    /// Now.
    pub now: Mono,
}

/// What one weighing says.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Weighing {
    /// For [`tidegate_domain::Weighed::rulings`].
    pub rulings: Vec<Ruling>,
    /// For [`tidegate_domain::Weighed::cheapest`].
    pub cheapest: Vec<RegionIx>,
    /// For [`tidegate_domain::PodView::prices`].
    pub instance_prices: Vec<(RegionIx, PicoDollars)>,
    /// What a solver should answer before the next one, by [`Problem::of`].
    pub problems: Vec<Problem>,
}

/// Books the `tick` that begins now (in time of clocks) at the prices that stand, and rules on every weighed split.
/// `proposals` are sorted by whose they are. Pure but for `books`, which must be of the scene's fleet.
#[must_use]
pub fn weigh(scene: &Scene, books: &mut Books, proposals: &[Proposal], tick: Millis) -> Weighing {
    Scales::with(scene, |scales| tick::run(scales, books, proposals, tick))
}

/// The tables of one weighing.
#[derive(Debug)]
struct Scales<'a> {
    g: &'a Ground<'a>,
    economics: &'a Economics,
    /// What stands, and what is promised to moves that were ruled: two are never sent to the same room.
    ledger: Ledger,
    /// By region; none: it has no pool.
    prices: Vec<Option<Price>>,
    /// By region: the part of its limit that is kept against evictions.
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

    /// The mean over the subject's requests.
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

/// Most of its machines have a notice: spot is taken for not to be had there. Single ones go every day.
fn is_taken_back(g: &Ground, region: RegionIx) -> bool {
    let places = || (0..g.q.fleet.services.len()).map(|service| g.place_of(service, region));
    g.evicting[region.at()] && places().map(|p| 2 * p.evicted).sum::<u32>() > places().map(|p| p.total).sum()
}

fn weights(amounts: &[u64]) -> Vec<Weight> {
    let shares = apportion(amounts).into_iter().enumerate().filter(|(_, share)| *share > Bps::ZERO);
    shares.map(|(r, share)| Weight { region: r.into(), share }).collect()
}

/// By region: the median of what the probers near the group's clients measure to its endpoints.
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
