//! Detection: turns probers' reports and proxies' statistics into verdicts and findings. It sets no weights.
//!
//! [`evaluate`] is a pure function that runs six stages, once each. A stage reads the inputs and earlier stages only.
//!
//! | Stage | Question |
//! |---|---|
//! | `voters` | Which probers may vote? |
//! | `votes` | What does their quorum say about each endpoint? |
//! | `requests` | What do real requests say, and is a slowdown shared by all regions? |
//! | `verdicts` | Which endpoints, regions and providers are down, and is that too many to accept? |
//! | `findings` | What else is wrong: paths, provider APIs, gossip or edges? |
//! | `short_faults` | How long has each service been failing in each region, and did requests fail? |
//!
//! [`actions`] has the table of what each result permits. `evidence` records the votes for `explain`.

#![deny(clippy::float_arithmetic, clippy::lossy_float_literal)]

pub mod actions;
pub mod hold_down;
pub mod shared_fault;

mod aggregate;
mod assessment;
mod detectable;
mod evidence;
mod failing;
mod findings;
mod inputs;
mod requests;
mod short_faults;
#[cfg(test)]
mod tests;
mod transition;
mod verdicts;
mod voters;
mod votes;

pub use aggregate::REGION_DOWN_PERCENT;
pub use assessment::HealthAssessment;
pub use detectable::{Detectability, detectability, missing_quorum, undetectable_edges, unhandled_losses};
pub use failing::{Failure, Failures, spared_classes};
pub use findings::edges::{edge_healths, mark_lost_edges};
pub use inputs::{is_region_within, is_within, swept_flags};
pub use requests::passive::ends as passive_failure_ends;
pub use requests::slowdown::findings as slowdown_findings;
pub use requests::stats::ERRORS_MIN;
pub use transition::PRESUMED_HEALTHY;
pub use voters::assignment::{PROBE_FROM, PROBE_FROM_ALL, api_probers, assigned, probe_assignments, probers_near};
pub use voters::eligibility::{is_watched_by_minority, not_eligible};
pub use votes::tally::{Fraction, Quorum};

use inputs::Inputs;
use tidegate_domain::{Fleet, Mono, Observations, PlannerState, PolicyMask};
use votes::views::RegionViews;

/// Evaluates the health of the whole fleet by [`Quorum::RULE`]. Never fails: outages are verdicts, not errors.
///
/// `before` is the state from the last evaluation; entries missing from its lists have never been evaluated. `now` is
/// this process's monotonic clock. The mask and the drains do not decide any verdict, only how much capacity a service
/// would lose by one. Evaluating the same observations again before [`HealthAssessment::wake`], with this result as the state,
/// gives the same result.
#[must_use]
pub fn evaluate(
    fleet: &Fleet,
    mask: &PolicyMask,
    view: &Observations,
    before: &PlannerState,
    now: Mono,
) -> HealthAssessment {
    evaluate_with_rule(&Quorum::RULE, fleet, mask, view, before, now)
}

/// Like [`evaluate`], with a different quorum rule. Used only by tests that show what the real rule prevents.
#[must_use]
pub fn evaluate_with_rule(
    rule: &Quorum,
    fleet: &Fleet,
    mask: &PolicyMask,
    view: &Observations,
    before: &PlannerState,
    now: Mono,
) -> HealthAssessment {
    let inputs = &Inputs::new(fleet, mask, view, before, now);
    let voters = voters::select(inputs);
    let mut votes = votes::count(inputs, &voters, rule);
    let requests = requests::evaluate(inputs, &mut votes.endpoints);
    let verdicts = verdicts::decide(inputs, &votes, &requests.signals);
    let views = RegionViews::of(inputs, &votes.panels, &votes.endpoints);
    let findings = findings::find(inputs, &voters, &votes, &views, &verdicts);
    let short_faults = short_faults::evaluate(inputs, &verdicts.endpoints, &findings.paths);

    HealthAssessment {
        verdicts: evidence::verdicts(inputs, &votes, &views, &verdicts),
        endpoints: verdicts.endpoints,
        regions: verdicts.regions,
        providers: verdicts.providers,
        recent_downs: verdicts.hold.recent_downs,
        cut_off: voters.cut_off,
        paths: findings.paths,
        ended_paths: findings.ended_paths,
        passive_failures: requests.passive_failures,
        outliers: requests.outliers,
        apis: findings.apis,
        partition: findings.partition,
        suspected_paths: findings.suspected_paths,
        low_visibility: votes.visibility.low_visibility,
        followed_failures: requests.followed_failures,
        slowdowns: requests.slowdowns,
        short_faults,
        held_services: verdicts.hold.held_services,
        undone_services: verdicts.hold.undone_services,
        all_down: findings.unservable.all_down,
        all_unknown: findings.unservable.all_unknown,
        idle: votes.idle_pools,
        edge_targets: findings.edges.targets,
        edge_verdicts: findings.edges.verdicts,
        wake: inputs.earliest_wake(),
    }
}
