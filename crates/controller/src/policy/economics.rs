//! Asks the economics rule about economic moves. A denial, an error and a timeout all veto the move.
//!
//! The answer becomes part of the cost decision, which is a recorded input, so replay never evaluates the rule.

use crate::policy::bundle::{Bundle, EVALUATION_MAX_MS};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};
use tidegate_domain::{Fleet, GB, Millis, MoveBasis, PicoDollars, PolicyAnswer};
use tidegate_planner::cost::{MovePolicy, ProposedMove, RegionFacts};

/// The most time that the rule may take in one cost evaluation, over all moves. It runs in the control loop, so a
/// safety move would have to wait for it. Once the time is used up, the remaining moves are vetoed unasked.
const TICK_TIME_MAX: Duration = Duration::from_millis(EVALUATION_MAX_MS);
/// 1970-01-01 was a Thursday.
const WEEKDAYS: [&str; 7] = ["Thursday", "Friday", "Saturday", "Sunday", "Monday", "Tuesday", "Wednesday"];

/// One evaluation of the economics rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EconomicsAnswer {
    /// The input, as JSON.
    pub input: String,
    /// The answer, or why the evaluation failed.
    pub result: Result<PolicyAnswer, String>,
}

/// A bundle's economics rule, for one cost evaluation.
#[derive(Debug)]
pub struct EconomicsRule<'a> {
    bundle: &'a Bundle,
    used: Cell<Duration>,
    answers: RefCell<Vec<EconomicsAnswer>>,
}

impl<'a> EconomicsRule<'a> {
    /// Returns `None` if the bundle has no such rule.
    #[must_use]
    pub fn of(bundle: &'a Bundle) -> Option<Self> {
        bundle.has_economics().then(|| Self { bundle, used: Cell::default(), answers: RefCell::default() })
    }

    /// The answers given so far, in order.
    #[must_use]
    pub fn into_answers(self) -> Vec<EconomicsAnswer> {
        self.answers.into_inner()
    }
}

impl MovePolicy for EconomicsRule<'_> {
    fn veto(&self, fleet: &Fleet, proposed: &ProposedMove) -> Option<String> {
        if self.used.get() >= TICK_TIME_MAX {
            return Some(format!("it used up its {EVALUATION_MAX_MS} ms for this tick on other moves; simplify it"));
        }
        #[expect(clippy::disallowed_methods, reason = "the veto that a timeout causes is recorded for replay")]
        let started = Instant::now();
        let input = input(fleet, proposed).to_string();
        let result = self.bundle.query_economics(&input);
        self.used.set(self.used.get() + started.elapsed());
        self.answers.borrow_mut().push(EconomicsAnswer { input, result: result.clone() });
        match result {
            Ok(PolicyAnswer { allow, reason }) => (!allow).then_some(reason),
            Err(error) => Some(format!("its evaluation failed: {error}")),
        }
    }
}

/// The input document, which `config/policy/README.md` describes.
fn input(fleet: &Fleet, proposed: &ProposedMove) -> Value {
    let ProposedMove { class, group, wall, volume, evidence, from, to } = proposed;
    let class = &fleet.classes[class.at()];
    let minutes = wall.0.max(0) / 60_000;
    let layout = |regions: &[RegionFacts]| regions.iter().map(|facts| region(fleet, facts)).collect::<Vec<_>>();
    let cause = match evidence.basis {
        MoveBasis::Limits => "limits",
        MoveBasis::CarbonCeiling => "carbon_ceiling",
        MoveBasis::Forecast | MoveBasis::Overflow | MoveBasis::RegretLimit | MoveBasis::Free => "saving",
    };
    without_nulls(json!({
        "version": 1,
        "service": fleet.services[class.service.at()].name.as_str(),
        "class": class.name.as_str(),
        "priority": class.priority,
        "client_group": group.map(|group| fleet.groups[group.at()].name.as_str()),
        "cause": cause,
        "hour": minutes / 60 % 24,
        "weekday": WEEKDAYS[(minutes / 60 / 24 % 7) as usize],
        "volume_gb": *volume as f64 / GB as f64,
        "move_cost": dollars(evidence.cost),
        "hourly_saving": dollars(evidence.saving.mul_div(Millis::HOUR.0, evidence.horizon.0.max(1))),
        "from": layout(from),
        "to": layout(to),
    }))
}

fn region(fleet: &Fleet, facts: &RegionFacts) -> Value {
    let region = &fleet.regions[facts.region.at()];
    without_nulls(json!({
        "region": region.name.to_string(),
        "provider": region.name.provider.as_str(),
        "jurisdiction": region.jurisdiction.as_str(),
        "percent": f64::from(facts.share.get()) / 100.0,
        "instance_price": facts.instance_price.map(dollars),
        "hourly_cost": dollars(facts.hourly),
        "carbon": facts.intensity.map(|mg| mg as f64 / 1_000.0),
    }))
}

/// Removes the keys whose value is unknown. Rego orders null below every number, so null would pass `carbon < 200`,
/// whereas a comparison with a missing key does not hold.
fn without_nulls(mut object: Value) -> Value {
    if let Some(keys) = object.as_object_mut() {
        keys.retain(|_, value| !value.is_null());
    }
    object
}

fn dollars(amount: PicoDollars) -> f64 {
    (amount.0 / 1_000_000) as f64 / 1e6
}
