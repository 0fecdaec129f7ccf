//! Finds the cheapest shares under capacity and latency limits, as a linear program solved by `microlp`.
//!
//! This is the only floating-point code that leads to a decision. Its result is a proposal, which the planner rounds
//! and checks against every limit in integers.

use microlp::{ComparisonOp, OptimizationDirection};
use tidegate_domain::Bps;
use tidegate_planner::cost::{LayoutProblem, LayoutProposal};

/// Returns `None` if the problem is infeasible.
pub(crate) fn solve(problem: &LayoutProblem) -> Option<LayoutProposal> {
    let mut program = microlp::Problem::new(OptimizationDirection::Minimize);
    let usable_regions = || (0..problem.max_share.len()).filter(|region| problem.max_share[*region] > Bps::ZERO);
    let max_cost = usable_regions().map(|region| problem.hourly[region].0).max()?;
    let max_cost = max_cost.max(1) as f64;

    // One variable per region: its share in basis points. The shares sum to the whole.
    let mut shares = Vec::new();
    for region in usable_regions() {
        let relative_cost = problem.hourly[region].0 as f64 / max_cost;
        let max_share = f64::from(problem.max_share[region].get());
        shares.push((region, program.add_var(relative_cost, (0.0, max_share))));
    }
    program.add_constraint(shares.iter().map(|(_, share)| (*share, 1.0)), ComparisonOp::Eq, 10_000.0);
    for limit in &problem.limits {
        let limited = shares.iter().filter(|(region, _)| limit.coefficients[*region] > 0);
        let terms = limited.map(|(region, share)| (*share, limit.coefficients[*region] as f64));
        program.add_constraint(terms, ComparisonOp::Le, limit.bound as f64);
    }
    let solution = program.solve().ok()?.into_solution().ok()?;
    // The proposal is in thousandths of a basis point.
    let mut amounts = vec![0; problem.max_share.len()];
    for (region, share) in shares {
        amounts[region] = (solution[share] * 1_000.0).round() as u64;
    }
    Some(LayoutProposal { of: problem.of, amounts })
}
