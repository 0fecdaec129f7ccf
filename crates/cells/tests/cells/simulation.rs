//! Runs the simulation.
use crate::sim::*;
use tidegate_cells::Rule;

#[allow(clippy::disallowed_methods)]
fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

#[test]
fn survey() {
    let from = number("FROM").unwrap_or(0);
    let mutation =
        number("M").map(|m| Rule::ALL.get(m as usize).map_or(Mutation::SendBeforeStoring, |r| Mutation::Without(*r)));
    for seed in from..from + number("N").unwrap_or(1) {
        let mut world = World::new(seed, mutation);
        world.traces = number("T").is_some();
        if let Err((i, why)) = world.explore() {
            println!("FAIL {mutation:?} {seed} {i:?} {why}");
        }
    }
}
