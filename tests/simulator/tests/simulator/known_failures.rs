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

// The only provider flaps. Just as it returns, a class leaves a region that the checker does not find over its limit.
known_failures! {
    seed_5798_makes_a_safety_move_that_nothing_forces: 5798 => "I9",
}
