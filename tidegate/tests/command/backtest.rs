//! Tests of the backtest and policy commands.

use super::{code, stderr, stdout, tidegate};

const ALL: &str = "package tidegate.residency\ndecision := {\"allow\": true, \"reason\": \"\"}\n";

#[test]
fn a_policy_is_tested_replayed_and_compared() {
    let home = tempfile::tempdir().expect("temporary folder");
    let tests = "package t\ntest_good if data.tidegate.residency.decision.allow\ntest_bad if 1 == 2\n";
    let trace = "elapsed_s,us-east-1a,us-east-1b\n0,0,1\n3600,0,1\n7200,0,1\n";
    let none = ALL.replace("true", "false").replace("\"\"", "\"no\"");
    for (name, text) in
        [("all.rego", ALL), ("all_test.rego", tests), ("none.rego", &none), ("bad.rego", "{"), ("t.csv", trace)]
    {
        std::fs::write(home.path().join(name), text).expect("file");
    }
    for (line, exit, expected) in [
        ("policy test all.rego", 4, "1 passed · 1 failed"),
        ("policy test all.rego --run good", 0, "test_good"),
        ("policy test none.rego", 2, "no test to run"),
        ("backtest --traces . --policy all.rego --against greedy --html page.html", 0, "Prices: synthetic"),
        ("backtest --traces . -o json", 0, "\"price_of_compliance\""),
        ("backtest --traces . --policy none.rego", 4, "NOT SERVED"),
        ("backtest --traces . --policy bad.rego", 4, "bad.rego:1"),
        ("backtest --traces . --against gredy", 2, "greedy-20"),
        ("policy diff all.rego all.rego --traces .", 0, "Decisions that differ: 0 of"),
        ("policy diff none.rego all.rego --traces .", 3, "old nowhere"),
    ] {
        let out = tidegate(&line.split(' ').collect::<Vec<_>>()).current_dir(home.path()).output().expect("it starts");
        assert!(code(&out) == exit && [stdout(&out), stderr(&out)].concat().contains(expected), "{line}: {out:?}");
    }
    assert!(std::fs::read_to_string(home.path().join("page.html")).expect("the page").contains("<svg"));
}
