//! The seed in `.cargo/config.toml` reaches property tests, under Cargo and under nextest.

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

#[test]
fn property_tests_draw_the_same_inputs_in_every_run() {
    let first_input = || any::<u128>().new_tree(&mut TestRunner::default()).unwrap().current();
    assert_eq!(first_input(), first_input(), "PROPTEST_RNG_SEED must be a whole number; `.cargo/config.toml` sets it");
}
