//! Compares injected provider API outages with those the server detects.

use crate::faults::{Planned, Whom};
use crate::scenario::{Expect, What};
use crate::units::{MILLI, Nanos, SECOND};
use crate::watch::Lasted;
use std::collections::BTreeSet;
use tidegate_domain::{Check, Fleet, ProviderIx};

/// Detection may lag the end of an outage by this long.
const LAG: Nanos = 15 * SECOND;

/// Time for a detection to clear: the healthy streak, one probe in flight, `upAfter` and report delivery.
fn over(fleet: &Fleet, provider: ProviderIx) -> Nanos {
    let answers = |check: &Check| check.interval.0 * (u64::from(check.healthy_after) + 1) + check.timeout.0;
    let asked = fleet.apis.iter().find(|a| a.provider == provider).map_or(0, |a| answers(&a.check));
    (asked + fleet.rules.up_after.0) * MILLI + 3 * SECOND
}

#[derive(Debug)]
struct Trouble {
    provider: ProviderIx,
    from: Nanos,
    to: Nanos,
    found: Option<Nanos>,
    /// How long the detection may outlast the outage.
    over: Nanos,
}

#[derive(Debug)]
pub(crate) struct Apis {
    troubles: Vec<Trouble>,
    /// Providers whose API the server currently considers impaired.
    found: BTreeSet<ProviderIx>,
    /// Current false positives. Each counts once for as long as it lasts.
    standing: BTreeSet<ProviderIx>,
    wrong: u64,
}

impl Apis {
    pub(crate) fn new(fleet: &Fleet, all: &[Planned], end: Nanos) -> Self {
        let one = |f: &Planned| match (f.fault.what, f.whom) {
            (What::Api, Whom::Provider(provider)) => {
                let over = over(fleet, provider);
                Some(Trouble { provider, from: f.begins, to: f.ends.min(end), found: None, over })
            }
            _ => None,
        };
        let (found, standing) = (BTreeSet::new(), BTreeSet::new());
        Self { troubles: all.iter().filter_map(one).collect(), found, standing, wrong: 0 }
    }

    /// Records the providers whose API is now considered impaired.
    pub(crate) fn look(&mut self, found: BTreeSet<ProviderIx>, now: Nanos) {
        self.standing.retain(|provider| found.contains(provider));
        for provider in &found {
            let after = |t: &Trouble| if self.found.contains(provider) { t.over } else { LAG };
            let own = self.troubles.iter_mut().filter(|t| t.provider == *provider);
            let mut so = own.filter(|t| (t.from..t.to + after(t)).contains(&now)).peekable();
            if so.peek().is_none() && self.standing.insert(*provider) {
                self.wrong += 1;
            }
            so.for_each(|trouble| trouble.found = trouble.found.or(Some(now)));
        }
        self.found = found;
    }

    /// The duration and detection time of each outage.
    pub(crate) fn troubles(&self) -> Vec<Lasted> {
        let of = |t: &Trouble| Lasted { lasted: t.to.saturating_sub(t.from), found: t.found.map(|at| at - t.from) };
        self.troubles.iter().map(of).collect()
    }

    /// Messages for the expectations that were not met.
    pub(crate) fn unmet(&self, fleet: &Fleet, expect: &Expect) -> Vec<String> {
        let mut out = Vec::new();
        if let Some(most) = expect.false_api_troubles.filter(|most| self.wrong > *most) {
            out.push(format!("{} healthy APIs were reported impaired, expected at most {most}", self.wrong));
        }
        let Some(limit) = expect.api_told_within else { return out };
        let late = |l: &Lasted| l.lasted >= limit.0 && l.found.is_none_or(|after| after > limit.0);
        for (trouble, lasted) in self.troubles.iter().zip(self.troubles()).filter(|(_, l)| late(l)) {
            let after = lasted.found.map_or("never".to_owned(), |after| format!("after {} ms", after / MILLI));
            let (name, at) = (&fleet.providers[trouble.provider.at()].name, trouble.from / SECOND);
            let ms = limit.0 / MILLI;
            out.push(format!("the API outage of {name} at {at} s was detected {after}, expected within {ms} ms"));
        }
        out
    }
}
