//! Checks that a fault exercises each expectation: in the scenario file before a run, and in the results after it.
//! An expectation that was never tested does not count as met.

use crate::bandwidth::BandwidthMeter;
use crate::faults::{self, FaultTarget, PathSource, PlannedFault};
use crate::monitor::{Detection, Monitor};
use crate::scenario::{Expect, FaultKind, Scenario};
use crate::units::{Length, Nanos, Share};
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
use Applies::{After, While};

/// An expectation's key and limit, and the faults that exercise it.
type Need = (&'static str, fn(&Expect) -> Option<Length>, Applies, fn(&PlannedFault) -> bool, &'static str);

/// Expectations that need a fault. All others apply throughout a run.
const NEEDS: &[Need] = &[
    ("verdictWithin", |e| e.verdict_within, While, is_lost, LOST),
    ("verdictP99", |e| e.verdict_p99, While, is_lost, LOST),
    (
        "movedWithin",
        |e| e.moved_within,
        While,
        |f| is_lost(f) || is_location(f) && fails_behind_passing_checks(f),
        LOST_OR_LYING,
    ),
    (
        "lighterWithin",
        |e| e.reduced_within,
        While,
        |f| is_location(f) && is_degraded(f),
        "a provider or region that is `slow`, `errs` or `lies`",
    ),
    (
        "leftWithin",
        |e| e.ejected_within,
        While,
        |f| is_endpoint(f) && is_degraded(f),
        "an endpoint that is `slow`, `errs` or `lies`",
    ),
    ("pathMovedWithin", |e| e.path_moved_within, While, is_path, "a `path` from a client group"),
    ("memberDownWithin", |e| e.member_down_within, While, is_death, DEATH),
    ("allSeeP99", |e| e.all_see_p99, While, is_death, DEATH),
    ("apiToldWithin", |e| e.api_detected_within, While, |f| f.fault.what == FaultKind::Api, "an `api` fault"),
    ("convergedWithin", |e| e.converged_within, After, |f| f.fault.what == FaultKind::Split, "a `split`"),
    (
        "wellAgainWithin",
        |e| e.healthy_again_within,
        After,
        |f| is_lost(f) || is_degraded(f) || is_endpoint(f),
        "a location that is `down`, `cut`, `slow`, `errs` or `lies`",
    ),
    (
        "carriesAgainWithin",
        |e| e.carries_again_within,
        After,
        |f| is_lost(f) || is_location(f) && is_degraded(f),
        "a provider or region that is `down`, `cut`, `slow`, `errs` or `lies`",
    ),
];
const LOST: &str = "a provider or region that is `down` or `cut`";
const LOST_OR_LYING: &str =
    "a provider or region that is `down` or `cut`, or has a `lies` fault on at least half of its requests";
const DEATH: &str = "a `crash` of a vantage";

fn is_location(f: &PlannedFault) -> bool {
    f.target.is_location() || f.target == FaultTarget::LeaderProvider
}
fn is_endpoint(f: &PlannedFault) -> bool {
    matches!(f.target, FaultTarget::Endpoint(_))
}
fn is_lost(f: &PlannedFault) -> bool {
    is_location(f) && matches!(f.fault.what, FaultKind::Down | FaultKind::Cut)
}
fn is_degraded(f: &PlannedFault) -> bool {
    matches!(f.fault.what, FaultKind::Slow | FaultKind::Errors | FaultKind::Lies)
}
fn fails_behind_passing_checks(f: &PlannedFault) -> bool {
    f.fault.what == FaultKind::Lies && f.fault.share.0 >= Share::ALL / 2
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
        let has = all.iter().filter(|f| fits(f)).any(|f| enough(&f));
        ensure!(has, "{file}: spec.expect.{key}: no fault exercises it: it needs {what}, {long}");
    }
    let probed = expect.false_api_outages.is_none() || !fleet.apis.is_empty();
    ensure!(probed, "{file}: spec.expect.falseApiTroubles: no provider's API is probed: give one an `apiStatus`");
    let settles = spec.settles.map_or(faults::SETTLE, |s| s.0);
    let moves = expect.moves.or(expect.needless_moves).is_none() || settles < end;
    ensure!(
        moves,
        "{file}: spec.expect: moves are only checked once the fleet has settled, after {} of {}",
        Length(settles),
        spec.lasts
    );
    Ok(())
}

/// How often each expectation was exercised in one run, by its key in the file. Expectations that only limit a count are omitted.
pub(crate) fn exercise_counts(expect: &Expect, monitor: &Monitor, bytes: &BandwidthMeter) -> Vec<(&'static str, u64)> {
    let of = |key: &str| -> Vec<Detection> {
        match key {
            "verdictWithin" | "verdictP99" => monitor.losses(),
            "movedWithin" => monitor.lasted(),
            "memberDownWithin" | "allSeeP99" => monitor.deaths(),
            "apiToldWithin" => monitor.apis.outages(),
            "convergedWithin" => monitor.healed(),
            "wellAgainWithin" => monitor.recovery.returns(),
            "carriesAgainWithin" => monitor.recovery.loads(),
            _ => monitor.reductions.lasted(key),
        }
    };
    let exercised = |(key, limit, applies, ..): &Need| {
        let limit: Nanos = limit(expect)?.0;
        let due = |l: &&Detection| l.lasted >= limit || (*applies == After && l.found.is_some());
        Some((*key, of(key).iter().filter(due).count() as u64))
    };
    let steady = expect.steady_bytes.map(|_| ("steadyBytes", u64::from(bytes.steady().is_some())));
    let after = expect.loss_bytes.map(|_| ("lossBytes", u64::from(bytes.after_loss().is_some())));
    let leaderless = expect.leader_within.map(|_| ("drivenWithin", u64::from(monitor.terms.was_idle())));
    NEEDS.iter().filter_map(exercised).chain(steady).chain(after).chain(leaderless).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run;
    use std::path::Path;

    const TEXT: &str = "apiVersion: tidegate/v1
kind: Scenario
name: idle
spec:
  about: for tests
  lasts: 60s
  network: { delay: 1ms..2ms }
  faults: [ { at: 35s, WHAT } ]
  expect: { EXPECT }
";

    fn scenario(what: &str, expect: &str) -> Scenario {
        Scenario::parse(&TEXT.replace("WHAT", what).replace("EXPECT", expect), Path::new("idle.yaml")).unwrap()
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
            assert!(message.starts_with(&format!("idle.yaml: spec.expect.{key}: ")), "{what}: {bad}: {message}");
        }
        let message = check(crash, "verdictWithin: 4s").unwrap_err();
        assert!(
            message.ends_with("it needs a provider or region that is `down` or `cut`, for 4 s or longer"),
            "{message}"
        );
    }

    #[test]
    fn unexercised_expectation_is_not_met() {
        // The fault can last long enough, but not in this seed.
        let scenario = scenario("lasts: 1s..5s, what: down, of: aws, how: refuse", "verdictWithin: 4900ms");
        let candidate = run::fleet(&scenario).unwrap();
        check_coverage(&scenario, &candidate.fleet).unwrap();
        let outcome = run::run(&scenario, &candidate, 1, false).unwrap();
        assert_eq!((outcome.broken.as_slice(), outcome.exercised.as_slice()), (&[][..], &[("verdictWithin", 0)][..]));
        let message = run::aggregate_failures(&scenario, std::slice::from_ref(&outcome));
        assert!(
            message.len() == 1 && message[0].what.starts_with("`verdictWithin` was exercised 0 times"),
            "{message:?}"
        );
        // Another seed exercised it.
        let other = run::Outcome { exercised: vec![("verdictWithin", 1)], ..outcome.clone() };
        assert_eq!(run::aggregate_failures(&scenario, &[outcome, other]), vec![]);
    }
}
