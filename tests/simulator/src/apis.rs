//! Providers' own APIs: which are in trouble, held against which are found to be.
//!
//! Owns the counting. Refuses to say what must stand still meanwhile: that is an invariant, and the checkers'.

use crate::faults::{Planned, Whom};
use crate::scenario::{Expect, What};
use crate::units::{MILLI, Nanos, SECOND};
use crate::watch::Lasted;
use std::collections::BTreeSet;
use tidegate_domain::{Check, Fleet, ProviderIx};

/// What began while an API was in trouble may be found for so long after it.
const LAG: Nanos = 15 * SECOND;

/// Good answers in a row and one question that was under way, then `upAfter`, and the way of the reports.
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
    /// So long after it the finding may stand.
    over: Nanos,
}

#[derive(Debug)]
pub(crate) struct Apis {
    troubles: Vec<Trouble>,
    /// As the server finds them now.
    found: BTreeSet<ProviderIx>,
    /// Found in trouble though they are well, or have been for long; each counts once, as long as it stands.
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

    /// These are found in trouble now.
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

    /// Of each trouble, how long it lasted and after how long it was found.
    pub(crate) fn troubles(&self) -> Vec<Lasted> {
        let of = |t: &Trouble| Lasted { lasted: t.to.saturating_sub(t.from), found: t.found.map(|at| at - t.from) };
        self.troubles.iter().map(of).collect()
    }

    /// What does not meet the expectations, in sentences.
    pub(crate) fn unmet(&self, fleet: &Fleet, expect: &Expect) -> Vec<String> {
        let mut out = Vec::new();
        if let Some(most) = expect.false_api_troubles.filter(|most| self.wrong > *most) {
            out.push(format!("{} APIs that were well were found in trouble, expected at most {most}", self.wrong));
        }
        let Some(limit) = expect.api_told_within else { return out };
        let late = |l: &Lasted| l.lasted >= limit.0 && l.found.is_none_or(|after| after > limit.0);
        for (trouble, lasted) in self.troubles.iter().zip(self.troubles()).filter(|(_, l)| late(l)) {
            let after = lasted.found.map_or("never".to_owned(), |after| format!("after {} ms", after / MILLI));
            let (name, at) = (&fleet.providers[trouble.provider.at()].name, trouble.from / SECOND);
            let ms = limit.0 / MILLI;
            out.push(format!("the API of {name}, in trouble at {at} s, was found so {after}, expected within {ms} ms"));
        }
        out
    }
}
