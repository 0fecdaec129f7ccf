//! Detects failures that followed the traffic to another region. The requests or the load then cause the failure, and
//! moving again would only carry it from region to region.
//!
//! This module moves nothing itself; `pace` moves the traffic back.

use super::traffic::{ERRORS_MIN, Sum, Sums, hold};
use tidegate_domain::{Blame, Followed, Health, Millis, Mono, Received, RegionIx, ServiceIx, State, Traffic};

/// A receiver's statistics count once the window holds nothing from before the move, and one more report has arrived.
const SHOWN: Millis = Millis(Traffic::WINDOW.0 + 1_000);
/// After a failure was last seen to follow the traffic, no new passive failure is recorded for the service for this
/// long.
const QUIET: Millis = Millis(60_000);
/// A receiver is healthy if its excess error rate is less than the origin's divided by this.
const WELL_PART: u64 = 8;

/// The result of comparing one receiver with the origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shown {
    /// It shows at least half of the origin's excess error rate.
    Came,
    /// It shows almost none of it.
    Well,
    /// Too early to tell, or in between.
    Open,
}

/// Returns the current followed failures, and the next time at which they could change without new input.
pub(super) fn judge(sums: &Sums, before: &State, now: Mono) -> (Vec<Followed>, Option<Mono>) {
    let mut found: Vec<Followed> = Vec::new();
    // If the origin carries traffic again and is healthy, failures at the receivers are their own.
    let is_well = |service, from, slow| sums.get(&(service, from)).is_some_and(|s| s.is_well(slow));
    for f in before.followed.iter().filter(|f| f.until > now) {
        if is_well(f.service, f.from, f.slow) {
            continue;
        }
        let (service, region, rate) = (f.service, f.from, u64::from(f.origin.get()));
        let origin = Origin { service, region, since: None, rate, slow: f.slow };
        match origin.worst(sums, &before.received, now) {
            Some((to, sum)) => found.push(Followed { to, rate: sum.rate(), until: f.until.max(now + QUIET), ..*f }),
            None => found.push(*f),
        }
    }
    for b in before.blamed.iter().filter(|b| matches!(b.health, Health::Degraded | Health::Down)) {
        let known = found.iter().any(|f| (f.service, f.from) == (b.service, b.region));
        let origin = Origin::of(b, sums);
        if known || is_well(b.service, b.region, origin.slow) {
            continue;
        }
        let Some((to, sum)) = origin.worst(sums, &before.received, now) else { continue };
        let (service, from, slow) = (b.service, b.region, origin.slow);
        found.push(Followed {
            service,
            from,
            to,
            since: now,
            until: now + hold(b),
            origin: b.rate,
            rate: sum.rate(),
            slow,
        });
    }
    found.sort_unstable();
    let shown = before.received.iter().flat_map(|r| [r.since + SHOWN, r.at + SHOWN]);
    let wake = found.iter().map(|f| f.until).chain(shown).filter(|at| *at > now).min();
    (found, wake)
}

/// Whether to suppress a new passive failure for the region: either it took over traffic too recently to be evaluated,
/// or the service's failure is known to follow its traffic.
pub(super) fn excuses(
    followed: &[Followed],
    received: &[Received],
    (service, region): (ServiceIx, RegionIx),
    health: Health,
    now: Mono,
) -> bool {
    let mut took = received.iter().filter(|r| (r.service, r.to) == (service, region)).peekable();
    let follows = followed.iter().any(|f| f.service == service);
    // A region that took over no traffic and fails outright has a problem of its own.
    let own = health == Health::Down && took.peek().is_none();
    (follows && !own) || took.any(|r| r.at + SHOWN > now)
}

/// The region that the traffic left.
struct Origin {
    service: ServiceIx,
    region: RegionIx,
    /// When its failure began. Diversions from before then are unrelated.
    since: Option<Mono>,
    /// Its error rate in basis points.
    rate: u64,
    slow: bool,
}

impl Origin {
    /// Uses the current error rate if one is measured, because this same evaluation will update the failure with it.
    fn of(b: &Blame, sums: &Sums) -> Self {
        let now = sums.get(&(b.service, b.region)).map(Sum::rate).filter(|rate| *rate >= Traffic::ERRING);
        let (service, region, rate) = (b.service, b.region, u64::from(now.unwrap_or(b.rate).get()));
        Self { service, region, since: Some(b.since), rate, slow: b.slowness.is_some() }
    }

    /// The receiver where the failure is most visible. Returns `None` if any receiver is healthy, since failures at the
    /// others are then their own.
    fn worst<'a>(&self, sums: &'a Sums, received: &[Received], now: Mono) -> Option<(RegionIx, &'a Sum)> {
        let mut worst: Option<(RegionIx, &Sum)> = None;
        for r in received.iter().filter(|r| {
            (r.service, r.from) == (self.service, self.region) && self.since.is_none_or(|since| r.at >= since)
        }) {
            let Some(sum) = sums.get(&(r.service, r.to)) else { continue };
            match self.shows(r, sum, now) {
                Shown::Came if worst.is_none_or(|(_, w)| w.rate() < sum.rate()) => worst = Some((r.to, sum)),
                Shown::Came | Shown::Open => {}
                Shown::Well => return None,
            }
        }
        worst
    }

    fn shows(&self, r: &Received, sum: &Sum, now: Mono) -> Shown {
        if sum.edges == 0 || self.since.map_or(r.since, |s| s.max(r.since)) + SHOWN > now {
            return Shown::Open;
        }
        if self.slow {
            return if sum.is_slow() { Shown::Came } else { Shown::Well };
        }
        let usual = u64::from(r.usual.get());
        let (excess, origin) = (u64::from(sum.rate().get()).saturating_sub(usual), self.rate.saturating_sub(usual));
        if origin > 0 && sum.errors >= ERRORS_MIN && excess * 2 >= origin {
            Shown::Came
        } else if excess * WELL_PART < origin {
            Shown::Well
        } else {
            Shown::Open
        }
    }
}
