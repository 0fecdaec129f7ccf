//! The texts are worded as released journals have them. Never update one to follow a change in the code.

use super::*;

#[test]
fn finding_topics_are_read_with_their_names() {
    for (about, topic) in [
        ("database orders", FindingTopic::Database("orders")),
        ("volumes payroll/ledger", FindingTopic::Volumes { workload: "payroll/ledger" }),
        ("drill #51 of one", FindingTopic::Drill { location: "one" }),
        ("service shop", FindingTopic::Service("shop")),
        ("place shop in one/a", FindingTopic::ServiceInRegion { service: "shop", region: "one/a" }),
        ("region one/a", FindingTopic::Region("one/a")),
        ("endpoint shop-1", FindingTopic::Endpoint("shop-1")),
        ("api aws", FindingTopic::ProviderApi("aws")),
        ("path from edge-de to aws/eu-central-1", FindingTopic::Path { to: "aws/eu-central-1" }),
    ] {
        assert_eq!(FindingTopic::parse(about), Some(topic));
    }
}

#[test]
fn unknown_or_truncated_topic_is_not_read() {
    for about in ["", "database", "vantage one", "drill #51", "place shop", "path from edge-de"] {
        assert_eq!(FindingTopic::parse(about), None, "{about}");
    }
}

#[test]
fn failover_step_is_read_from_the_finding_and_not_from_its_evidence() {
    for (text, step) in [
        ("database orders is fencing (…)", Some(FailoverStep::Fencing)),
        ("database orders is unrouted (…)", Some(FailoverStep::Unrouted)),
        ("database orders is promoting (…)", Some(FailoverStep::Promoting)),
        ("database orders is blocked (…)", Some(FailoverStep::Blocked)),
        ("database orders is steady (…)", Some(FailoverStep::Steady)),
        ("database orders is rebuilding (… is blocked …)", None),
        ("database orders is no longer blocked", None),
    ] {
        assert_eq!(FailoverStep::parse("database orders", text), step, "{text}");
    }
}

#[test]
fn only_a_change_to_down_declares_down() {
    assert!(declares_down("aws went from healthy to down (…)"));
    assert!(!declares_down("aws went from down to healthy (…)"));
    assert!(!declares_down("aws is down (…)"));
}

#[test]
fn safety_decision_differs_from_a_voluntary_one() {
    let safety = "safety (NL is outside the class's permitted set): moves 40 % of shop/eu for edge-one";
    let voluntary = "voluntary (drained by drain 23): moves 26 % of shop/eu for edge-de";
    assert!(is_safety_decision(safety));
    assert!(!is_safety_decision(voluntary));
}

#[test]
fn accepted_losses_and_attestations_are_break_glass() {
    for command in [
        "a promotion of pg-b in orders by break-glass, accepting any loss",
        "a recovery of orders without my-a, attested as destroyed",
        "a failover of the volumes of payroll/ledger to gcp-nl-1, attesting that the holder is fenced: its node is off",
    ] {
        assert!(is_break_glass_command(command), "{command}");
    }
    assert!(!is_break_glass_command("a promotion of pg-b in orders"));
    assert!(!is_break_glass_command("a failover of the volumes of payroll/ledger to gcp-nl-1"));
}

#[test]
fn restore_alarm_differs_from_a_mention_of_the_restore() {
    let alarm = "the store was restored from a backup; plan 1 is now generation 9; what was decided after the backup \
                 is not on record";
    assert!(is_restore_alarm(alarm));
    assert!(!is_restore_alarm("the token is suspended, because the store was restored from a backup"));
}

#[test]
fn rollout_reason_names_its_bundle() {
    assert_eq!(rollout_bundle("bundle 0123456789ab: revision `r2`"), Some("0123456789ab"));
    assert_eq!(rollout_bundle("undo bundle 0123456789ab: too strict"), None);
}

#[test]
fn widenings_and_narrowings_are_read_from_the_first_word() {
    assert!(is_widening("WIDENS  payroll/eu: now permitted in BE too"));
    assert!(is_widening("WIDENS: deny one-1a2c13368e0 of NL is lifted"));
    assert!(!is_widening("deny one-1a2c13368e0 forbids NL"));
    assert_eq!(strip_widening_mark("WIDENS payroll/eu: …"), Some(" payroll/eu: …"));
    assert!(is_narrowing("narrows payroll/eu: …"));
    assert!(!is_narrowing("adds    Service narrows"));
}
