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
    let open = || (0..problem.max_share.len()).filter(|r| problem.max_share[*r] > Bps::ZERO);
    let max_cost = open().map(|r| problem.hourly[r].0).max()?.max(1) as f64;
    let mut share =
        |r: usize| program.add_var(problem.hourly[r].0 as f64 / max_cost, (0.0, f64::from(problem.max_share[r].get())));
    let shares: Vec<_> = open().map(|r| (r, share(r))).collect();
    program.add_constraint(shares.iter().map(|(_, share)| (*share, 1.0)), ComparisonOp::Eq, 10_000.0);
    for limit in &problem.limits {
        let limited = shares.iter().filter(|(r, _)| limit.coefficients[*r] > 0);
        let terms = limited.map(|(r, share)| (*share, limit.coefficients[*r] as f64));
        program.add_constraint(terms, ComparisonOp::Le, limit.bound as f64);
    }
    let solution = program.solve().ok()?.into_solution().ok()?;
    let mut amounts = vec![0; problem.max_share.len()];
    for (r, share) in shares {
        amounts[r] = (solution[share] * 1_000.0).round() as u64;
    }
    Some(LayoutProposal { of: problem.of, amounts })
}
