//! The generated fleets that are known to break an expectation because of a fault in Tidegate.
//!
//! Each test checks that its seed still fails in the way that is described, and `cargo xtask test` lists it as a known
//! failure. `cargo xtask simulate --scenario fleets --seeds N..N+1 --trace` shows what happens. When a change fixes a seed,
//! its test fails, so that the seed moves to `generated_fleets_hold` and stays fixed.

use tidegate_simulator::fleets::GeneratedCase;

/// Runs `seed`, and checks that it breaks only expectations whose message contains `violation`.
fn assert_still_fails(seed: u64, violation: &str) {
    let broken = GeneratedCase::new(seed).run(false).broken;
    assert!(!broken.is_empty(), "seed {seed} passes: move it to `generated_fleets_hold`");
    assert!(broken.iter().all(|message| message.contains(violation)), "seed {seed} fails in a new way: {broken:#?}");
    println!("known failure: {}", broken[0]);
}

macro_rules! known_failures {
    ($($name:ident: $seed:literal => $violation:literal,)+) => {
        $(
            #[test]
            fn $name() {
                assert_still_fails($seed, $violation);
            }
        )+
    };
}

// In the first three, too few probers are left to move traffic alone, and the split sends too few requests to confirm them.
known_failures! {
    seed_11400_keeps_a_tiny_weight_on_a_dead_region: 11400 => "failover",
    seed_17861_leaves_a_dead_region_late_while_it_sheds_almost_everything: 17861 => "failover",
    seed_24050_leaves_a_dead_region_late_with_one_per_cent_of_its_traffic: 24050 => "failover",
    seed_20361_predicts_a_rounding_error_as_a_gap: 20361 => "wrong prediction",
}
