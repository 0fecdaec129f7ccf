//! Tests that a narrowing is found in a change, and applied without the rest of it.

use super::*;

type Edit<'a> = (&'a str, &'a str, &'a str);

const EU: &str = "permitted: [DE, NL]";
/// Changes that must not be applied with a narrowing.
const REST: [Edit; 3] = [
    (SERVICE, "path: /healthz", "path: /wrong"),
    (SERVICE, "permitted: [US]", "permitted: [US, SG]"),
    ("places.yaml", "capacity: 120 rps", "capacity: 121 rps"),
];

fn narrowed(old: &Loaded, new: &Loaded, policy: bool) -> Option<Loaded> {
    let narrowing = Narrowing::between(&old.fleet, &new.fleet, policy).expect("a narrowing");
    narrowing.apply((&old.fleet, &old.sources), (&new.fleet, &new.sources))
}

#[test]
fn narrowing_is_applied_without_the_rest() {
    let (old, apac) = (load(example_payroll()), "permitted: [SG, US, DE, NL]");
    let selector = "    - name: open";
    let stricter = format!("    - {{ name: de, permitted: [DE], match: {{ pathPrefix: /de }} }}\n{selector}");
    for (from, to, kept) in [
        (EU, "permitted: [DE]", "permitted: [DE]"),
        (EU, "permitted: [DE, BE]", "permitted: [DE]"),
        (EU, "permitted: [BE]", "permitted: [BE]"),
        (apac, "permitted: [US, DE]", "permitted: [US, DE]"),
        ("permitted: [anywhere]", "permitted: [NO, DE, US]", "permitted: [NO, DE, US]"),
    ] {
        let new = load(edited(&[&[(SERVICE, from, to)], &REST[..]].concat()));
        assert_eq!(narrowed(&old, &new, false).unwrap().fleet, fleet(&[(SERVICE, from, kept)]), "{to}");
    }
    // Requests for /de had the class `open`.
    let (unmatched, class) =
        ((SERVICE, "  routes:", "  unmatched: open\n  routes:"), (SERVICE, selector, stricter.as_str()));
    let new = load(edited(&[&[unmatched, class], &REST[..]].concat()));
    assert_eq!(narrowed(&load(edited(&[unmatched])), &new, false).unwrap().fleet, fleet(&[unmatched, class]));
}

#[test]
fn class_that_shares_an_anchor_keeps_its_countries() {
    let aliased = [
        (SERVICE, "permitted: [US, DE, NL]", "permitted: &wide [US, DE, NL]"),
        (SERVICE, "permitted: [SG, US, DE, NL]", "permitted: *wide"),
    ];
    let new = load(edited(&[(SERVICE, "[SG, US, DE, NL]", "[US, DE, NL]"), (SERVICE, "[US, DE, NL]", "[US, DE]")]));
    assert_eq!(narrowed(&load(edited(&aliased)), &new, false).unwrap().fleet, new.fleet);
}

#[test]
fn first_class_of_an_unrestricted_service_is_a_narrowing() {
    let with = |text: &str| {
        let minimal = include_str!("../../examples/minimal/fleet.yaml");
        load(vec![("fleet.yaml".to_owned(), minimal.replace("  endpoints:", &format!("{text}  endpoints:")))])
    };
    for name in ["default", "eu"] {
        let class = format!("  classes: [{{ name: {name}, permitted: [NL] }}]\n");
        let new = with(&format!("{class}  domains: [shop.example]\n"));
        assert_eq!(narrowed(&with(""), &new, false).unwrap().fleet, with(&class).fleet);
    }
}

#[test]
fn stricter_policy_is_applied_without_the_rest() {
    let old = load(example_payroll());
    let policy = ("policy/residency.rego", "package ", "# changed\npackage ");
    let new = load(edited(&[&[policy], &REST[..]].concat()));
    let kept = narrowed(&old, &new, true).unwrap();
    assert_eq!((&kept.fleet, &kept.policy), (&old.fleet, &new.policy));
}

#[test]
fn bundle_counts_as_the_policy_of_a_narrowing() {
    let bundle =
        |data: &str| [(".bundle/a.rego", "package a"), (".bundle/data.json", data)].map(|(n, t)| (n.into(), t.into()));
    let old = load(example_payroll()).or_bundle_of(&bundle("{}"));
    let new = load(edited(&[&[(SERVICE, EU, "permitted: [DE]")], &REST[..]].concat()));
    let other = new.clone().or_bundle_of(&bundle(r#"{"a":1}"#));
    assert_eq!(narrowed(&old, &other, false).unwrap().policy, bundle("{}"));
    assert_eq!(narrowed(&old, &other, true).unwrap().policy, other.policy);
    assert_eq!(narrowed(&old, &new, true).unwrap().policy, new.policy);
}

#[test]
fn narrowing_to_a_country_with_only_new_endpoints_cannot_be_separated() {
    let new = edited(&[(SERVICE, EU, "permitted: [FR]"), ("places.yaml", "jurisdiction: BE", "jurisdiction: FR")]);
    assert_eq!(narrowed(&load(example_payroll()), &load(new), false), None);
}

#[test]
fn widenings_and_mistyped_selectors_are_no_narrowing() {
    for edit in REST.into_iter().chain([(SERVICE, "value: eu }", "value: ue }")]) {
        assert_eq!(Narrowing::between(&fleet(&[]), &fleet(&[edit]), false), None, "{edit:?}");
    }
}
