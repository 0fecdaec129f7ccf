//! Builds the cost breakdown: every term for every region, which regions are infeasible and why, and which term is
//! decisive. Makes no decisions.

use super::feasible::{Bar, Feasible, Subject};
use super::moves::share;
use super::{Scales, Scene};
use crate::explain;
use crate::place::Stand;
use crate::why::sentence;
use tidegate_domain::{Books, Bps, PicoDollars, Reason, RegionIx, ServiceIx, Sheet, SheetLine, Term, Terms, Wall};

/// The breakdowns of one service or of all, sorted by class and group. Empty if no class is cost-managed or there is no
/// plan.
#[must_use]
pub fn sheets(scene: &Scene, books: &Books, service: Option<ServiceIx>) -> Vec<Sheet> {
    Scales::with(scene, |scales| {
        let all = scales.economics.workloads.iter();
        let asked = all.filter(|w| service.is_none_or(|s| scene.fleet.classes[w.class.at()].service == s));
        asked.flat_map(|w| scales.subjects(w)).map(|subject| sheet(scales, books, &subject)).collect()
    })
}

fn sheet(scales: &Scales, books: &Books, subject: &Subject) -> Sheet {
    let (g, costing, first) = (scales.g, &subject.costing, subject.splits[0]);
    let feasible = Feasible::of(scales, subject);
    let hourly = |r: RegionIx| costing.hourly(r, scales.prices[r.at()].as_ref(), scales.rtt(subject, r));
    let standing = mean(subject, hourly);
    let line = |region: RegionIx| SheetLine {
        region,
        share: share(&subject.standing, region),
        hourly: hourly(region),
        carbon: scales.prices[region.at()].map_or(0, |p| costing.carbon(&p)),
        moving: mean(subject, |from| costing.moving(from, region)),
        rtt: scales.rtt(subject, region),
        room: if matches!(feasible.bars[region.at()], Some(Bar::Ring(_))) {
            Bps::ZERO
        } else {
            feasible.room[region.at()]
        },
        barred: feasible.bars[region.at()].map(|bar| barred(scales, subject, region, bar)),
        decides: decides(&standing, &hourly(region)),
    };
    let regions = (0..g.regions).map(RegionIx::from).filter(|r| g.place(first, *r).stand != Stand::Empty);
    let account = books.accounts.binary_search_by_key(&subject.of, |a| (a.class, a.group));
    Sheet {
        class: subject.of.0,
        group: subject.of.1,
        demand: costing.demand,
        lines: regions.map(line).collect(),
        ruling: g.q.view.weighed.ruling(subject.of.0, g.group_of(first)).cloned(),
        totals: account.map(|at| books.accounts[at].totals).unwrap_or_default(),
    }
}

/// The mean over the regions in use, weighted by their shares.
fn mean(subject: &Subject, of: impl Fn(RegionIx) -> Terms) -> Terms {
    let mut sum = Terms::default();
    for w in &subject.standing {
        let terms = of(w.region);
        Term::ALL.into_iter().for_each(|term| sum[term] += terms[term].share(w.share));
    }
    sum
}

fn decides(standing: &Terms, other: &Terms) -> Option<Term> {
    let (low, high) = if other.total() < standing.total() { (other, standing) } else { (standing, other) };
    Term::ALL.into_iter().rev().max_by_key(|t| high[*t] - low[*t]).filter(|t| high[*t] - low[*t] > PicoDollars::ZERO)
}

fn barred(scales: &Scales, subject: &Subject, region: RegionIx, bar: Bar) -> String {
    let (g, first) = (scales.g, subject.splits[0]);
    let reason = match bar {
        Bar::Closed(split) => explain::unwelcome(g, split, region),
        Bar::Evicted | Bar::Full => explain::full(g, first, region),
        Bar::Ring(ring) => Reason::FartherRing { ring },
        Bar::Unmeasured => return "no prober near the clients has measured its round trip".to_owned(),
        Bar::Slow(rtt) => {
            return format!(
                "its round trip is {rtt}, above the limit of {}",
                subject.costing.workload.rtt_max.unwrap_or_default()
            );
        }
        Bar::Stale if scales.fresh_until(region) == Wall(i64::MIN) => {
            return "no feed has reported its spot price or carbon intensity".to_owned();
        }
        Bar::Stale => {
            return format!("its feed data has been stale for {}", g.q.view.wall - scales.fresh_until(region));
        }
    };
    sentence(&reason, g.q.fleet)
}
