//! Checks that a fault exercises each expectation: in the scenario file before a run, and in the results after it.
//! An expectation that was never tested does not count as met.

use crate::bandwidth::BandwidthMeter;
use crate::detection::Detection;
use crate::faults::{self, FaultTarget, PathSource, PlannedFault};
use crate::monitor::Monitor;
use crate::scenario::{Expect, FaultKind, Scenario};
use crate::units::{Length, Nanos, Share};
use Applies::{After, While};
use anyhow::{Result, ensure};
use tidegate_domain::Fleet;

/// When an expectation applies, relative to a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Applies {
    /// The fault must last at least as long as the limit.
    While,
    /// The run must continue at least that long after the fault.
    After,
}

/// An expectation's key and limit, when it applies, the faults that exercise it, and their description for errors.
type Need = (&'static str, fn(&Expect) -> Option<Length>, Applies, fn(&PlannedFault) -> bool, &'static str);

/// Expectations that need a fault. All others apply throughout a run.
const NEEDS: &[Need] = &[
    ("verdictWithin", |e| e.verdict_within, While, is_lost, LOST),
    ("verdictP99", |e| e.verdict_p99, While, is_lost, LOST),
    ("movedWithin", |e| e.moved_within, While, needs_evacuation, LOST_OR_LYING),
    ("failoverWithin", |e| e.failover_within, While, is_lost, LOST),
    ("lighterWithin", |e| e.reduced_within, While, is_degraded_location, DEGRADED_LOCATION),
    ("leftWithin", |e| e.ejected_within, While, is_degraded_endpoint, "an endpoint that is `slow`, `errs` or `lies`"),
    ("pathMovedWithin", |e| e.path_moved_within, While, is_path, "a `path` from a client group"),
    ("memberDownWithin", |e| e.member_down_within, While, is_death, DEATH),
    ("allSeeP99", |e| e.all_see_p99, While, is_death, DEATH),
    ("apiToldWithin", |e| e.api_detected_within, While, |f| f.fault.what == FaultKind::Api, "an `api` fault"),
    ("convergedWithin", |e| e.converged_within, After, |f| f.fault.what == FaultKind::Split, "a `split`"),
    ("wellAgainWithin", |e| e.healthy_again_within, After, makes_unhealthy, UNHEALTHY),
    ("carriesAgainWithin", |e| e.carries_again_within, After, |f| is_lost(f) || is_degraded_location(f), LOSES_WEIGHT),
];
const DEGRADED_LOCATION: &str = "a provider or region that is `slow`, `errs` or `lies`";
const UNHEALTHY: &str = "a location that is `down`, `cut`, `slow`, `errs` or `lies`";
const LOSES_WEIGHT: &str = "a provider or region that is `down`, `cut`, `slow`, `errs` or `lies`";
const LOST: &str = "a provider or region that is `down` or `cut`";
const LOST_OR_LYING: &str =
    "a provider or region that is `down` or `cut`, or has a `lies` fault on at least half of its requests";
const DEATH: &str = "a `crash` of a vantage";

fn is_location(f: &PlannedFault) -> bool {
    f.target.is_location() || f.target == FaultTarget::LeaderProvider
}
fn is_lost(f: &PlannedFault) -> bool {
    is_location(f) && f.fault.what.is_outage()
}

fn is_degraded_location(f: &PlannedFault) -> bool {
    is_location(f) && f.fault.what.is_degradation()
}

fn is_degraded_endpoint(f: &PlannedFault) -> bool {
    matches!(f.target, FaultTarget::Endpoint(_)) && f.fault.what.is_degradation()
}

fn makes_unhealthy(f: &PlannedFault) -> bool {
    is_lost(f) || f.fault.what.is_degradation() || matches!(f.target, FaultTarget::Endpoint(_))
}

fn needs_evacuation(f: &PlannedFault) -> bool {
    is_lost(f) || is_location(f) && f.fault.what == FaultKind::Lies && f.fault.share.0 >= Share::ALL / 2
}
fn is_path(f: &PlannedFault) -> bool {
    matches!(f.side, Some(PathSource::Group(_)))
}
fn is_death(f: &PlannedFault) -> bool {
    f.fault.what == FaultKind::Crash && matches!(f.target, FaultTarget::Vantage(_))
}

/// Checks that some seed can exercise every expectation. The error names the missing fault.
pub fn check_coverage(scenario: &Scenario, fleet: &Fleet) -> Result<()> {
    let (spec, file) = (&scenario.spec, scenario.file.display());
    let (expect, end) = (&spec.expect, spec.lasts.0);
    let all = faults::longest(scenario, fleet)?;
    for (key, limit, applies, fits, what) in NEEDS {
        let Some(limit) = limit(expect) else { continue };
        let enough = |f: &&PlannedFault| match applies {
            While => f.lasts(end) >= limit.0,
            After => f.ends > f.begins && end.saturating_sub(f.begins + f.fault.lasts.from) >= limit.0,
        };
        let long = match applies {
            While => format!("for {limit} or longer"),
            After => format!("ending at least {limit} before the run does"),
        };
        let exercised = all.iter().filter(|f| fits(f)).any(|f| enough(&f));
        ensure!(exercised, "{file}: spec.expect.{key}: no fault exercises it: it needs {what}, {long}");
    }
    let probed = expect.false_api_outages.is_none() || !fleet.apis.is_empty();
    ensure!(probed, "{file}: spec.expect.falseApiTroubles: no provider's API is probed: give one an `apiStatus`");
    let (settles, lasts) = (spec.settles.unwrap_or(Length(faults::SETTLE)), spec.lasts);
    let checked =
        (expect.moves.or(expect.needless_moves).is_none() && expect.settled_within.is_none()) || settles < lasts;
    ensure!(
        checked,
        "{file}: spec.expect: moves are checked only after {settles} (`settles`), but the run lasts {lasts}"
    );
    Ok(())
}

/// How often each expectation was exercised in one run, by its YAML key. Plain count limits are omitted.
pub(crate) fn exercise_counts(expect: &Expect, monitor: &Monitor, bytes: &BandwidthMeter) -> Vec<(&'static str, u64)> {
    let detections = |key: &str| -> Vec<Detection> {
        match key {
            "verdictWithin" | "verdictP99" => monitor.losses(),
            "movedWithin" => monitor.evacuations(),
            "failoverWithin" => monitor.outcomes.failover.iter().flat_map(|c| c.times(monitor.end)).collect(),
            "memberDownWithin" | "allSeeP99" => monitor.deaths(),
            "apiToldWithin" => monitor.apis.outages(),
            "convergedWithin" => monitor.healed(),
            "wellAgainWithin" => monitor.recovery.returns(),
            "carriesAgainWithin" => monitor.recovery.loads(),
            _ => monitor.reductions.detections(key),
        }
    };
    let exercised = |(key, limit, applies, ..): &Need| {
        let limit: Nanos = limit(expect)?.0;
        let due = |l: &&Detection| {
            l.lasted >= limit || ((*applies == After || *key == "failoverWithin") && l.found.is_some())
        };
        Some((*key, detections(key).iter().filter(due).count() as u64))
    };
    let steady = expect.steady_bytes.map(|_| ("steadyBytes", u64::from(bytes.steady().is_some())));
    let after = expect.loss_bytes.map(|_| ("lossBytes", u64::from(bytes.after_loss().is_some())));
    let leaderless = expect.leader_within.map(|_| ("drivenWithin", u64::from(monitor.terms.was_idle())));
    let predictions = monitor.outcomes.predictions.as_ref().map(|checker| ("wrongPredictions", checker.compared));
    NEEDS.iter().filter_map(exercised).chain(steady).chain(after).chain(leaderless).chain(predictions).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{one_fault, play};
    use crate::run;

    fn scenario(fault: &str, expect: &str) -> Scenario {
        one_fault("60s", &format!("at: 35s, {fault}"), expect)
    }

    #[test]
    fn expectation_without_matching_fault_is_rejected() {
        let check = |what: &str, expect: &str| {
            let scenario = scenario(what, expect);
            check_coverage(&scenario, &run::fleet(&scenario).unwrap().fleet).map_err(|e| format!("{e:#}"))
        };
        let crash = "lasts: 10s, what: crash, of: any-vantage";
        let down = "lasts: 10s, what: down, of: any-region";
        for (what, good, bad) in [
            (crash, "memberDownWithin: 8s", "memberDownWithin: 11s"),
            (crash, "allSeeP99: 8s", "verdictWithin: 4s"),
            (down, "verdictWithin: 10s", "verdictWithin: 10001ms"),
            (down, "verdictP99: 4s", "memberDownWithin: 4s"),
            (down, "wellAgainWithin: 15s", "wellAgainWithin: 16s"),
            (down, "carriesAgainWithin: 15s", "carriesAgainWithin: 31min"),
            ("lasts: 10s, what: lies, share: 50 %, of: aws", "movedWithin: 4s", "verdictWithin: 4s"),
            ("lasts: 10s, what: lies, share: 40 %, of: aws", "lighterWithin: 4s", "movedWithin: 4s"),
            ("lasts: 10s, what: errs, share: 40 %, of: any-endpoint", "leftWithin: 4s", "lighterWithin: 4s"),
            ("lasts: 10s, what: path, from: edge-de, of: gcp", "pathMovedWithin: 4s", "movedWithin: 4s"),
            ("lasts: 10s, what: path, from: aws, of: gcp", "falseVerdicts: 0", "pathMovedWithin: 4s"),
            ("lasts: 10s, what: split, of: server, regions: 2", "convergedWithin: 15s", "convergedWithin: 16s"),
            (crash, "moves: 0", "falseApiTroubles: 0"),
        ] {
            assert_eq!(check(what, good), Ok(()), "{what}: {good}");
            let key = bad.split(':').next().unwrap();
            let message = check(what, bad).unwrap_err();
            assert!(message.starts_with(&format!("test.yaml: spec.expect.{key}: ")), "{what}: {bad}: {message}");
        }
        let message = check(crash, "verdictWithin: 4s").unwrap_err();
        let needed = "it needs a provider or region that is `down` or `cut`, for 4 s or longer";
        assert!(message.ends_with(needed), "{message}");
    }

    #[test]
    fn unexercised_expectation_is_not_met() {
        // The fault can last long enough, but not in this seed.
        let scenario = scenario("lasts: 1s..5s, what: down, of: aws, how: refuse", "verdictWithin: 4900ms");
        check_coverage(&scenario, &run::fleet(&scenario).unwrap().fleet).unwrap();
        let outcome = play(&scenario, 1);
        assert_eq!((outcome.broken.as_slice(), outcome.exercised.as_slice()), (&[][..], &[("verdictWithin", 0)][..]));
        let message = run::aggregate_failures(&scenario, std::slice::from_ref(&outcome));
        assert_eq!(message.len(), 1, "{message:?}");
        assert!(message[0].what.starts_with("`verdictWithin` was exercised 0 times"), "{message:?}");
        // Another seed exercised it.
        let other = run::Outcome { exercised: vec![("verdictWithin", 1)], ..outcome.clone() };
        assert_eq!(run::aggregate_failures(&scenario, &[outcome, other]), vec![]);
    }
}
