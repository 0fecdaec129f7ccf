//! Tests the shipped policy, every way in which a policy can fail, and the mask's rules.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;
use tidegate_domain::{
    Area, AreaIx, Bps, CheckKind, CheckOptions, Class, ClassIx, ClassMatch, Fleet, HealthCheck, Jurisdiction, Listener,
    MilliRps, Millis, MoveKind, Name, Permitted, PicoDollars, PolicyAnswer, PolicyMask, Provider, ProviderIx, Region,
    RegionName, Route, Service, ServiceIx,
};

const SHIPPED: &str = include_str!("../../../../config/policy/residency.rego");
const SHIPPED_TESTS: &str = include_str!("../../../../config/policy/residency_test.rego");

fn files(text: &str) -> Vec<(String, String)> {
    vec![("residency.rego".to_owned(), text.to_owned())]
}
fn bundle(text: &str) -> Bundle {
    Bundle::compile(files(text)).unwrap_or_else(|e| panic!("{e}"))
}
/// A policy with `body` as its rules.
fn rules(body: &str) -> String {
    format!("package tidegate.residency\n\nimport rego.v1\n\n{body}\n")
}
fn name(text: &str) -> Name {
    Name::new(text).expect("name")
}
fn country(text: &str) -> Jurisdiction {
    Jurisdiction::new(text).expect("country")
}

/// One service with classes `eu` {DE, NL} and `open`, regions in DE, NL and BE.
fn fleet() -> Fleet {
    let region = |provider: usize, full: &str, code: &str| Region {
        name: RegionName::new(full).expect("region"),
        provider: ProviderIx::from(provider),
        jurisdiction: country(code),
        area: AreaIx(0),
        zone: None,
        capacity: MilliRps(1),
        safe_utilisation: Bps::FULL,
        cost_per_million: PicoDollars(0),
        vantage_only: false,
        is_estimated: false,
        address_ranges: Vec::new(),
    };
    let class = |text: &str, permitted: Permitted| Class {
        name: name(text),
        service: ServiceIx(0),
        permitted,
        matched_by: ClassMatch::Host(text.to_owned()),
        client_can_set: true,
        priority: 0,
        demand: Vec::new(),
        provider_share_max: Bps::FULL,
        migration_cost: PicoDollars(0),
        rate_limit: None,
    };
    let service = Service {
        name: name("payroll"),
        listener: Listener {
            name: name("public"),
            address: "0.0.0.0".to_owned(),
            port: 80,
            settings: Default::default(),
        },
        domains: vec!["*".to_owned()],
        routes: vec![Route {
            prefix: "/".to_owned(),
            timeout: Millis(1),
            per_try_timeout: Millis(1),
            retries: 0,
            options: Default::default(),
        }],
        classes: vec![ClassIx(0), ClassIx(1)],
        unmatched: None,
        accepted_gaps: Vec::new(),
        upstream: Default::default(),
        jwt: None,
        check: HealthCheck {
            kind: CheckKind::Tcp,
            interval: Millis(500),
            timeout: Millis(500),
            unhealthy_after: 2,
            healthy_after: 2,
            user_path: None,
            options: CheckOptions::default(),
        },
    };
    let regions = [(0, "aws/de", "DE"), (0, "aws/nl", "NL"), (1, "gcp/be", "BE"), (1, "gcp/nl", "NL")];
    let eu = Permitted::Only(BTreeSet::from([country("DE"), country("NL")]));
    Fleet {
        providers: vec![Provider { name: name("aws") }, Provider { name: name("gcp") }],
        areas: vec![Area { name: name("europe"), rings: vec![vec![AreaIx(0)]] }],
        regions: regions.map(|(provider, name, code)| region(provider, name, code)).into(),
        services: vec![service],
        classes: vec![class("eu", eu), class("open", Permitted::Anywhere)],
        ..Fleet::default()
    }
}

#[test]
fn the_shipped_policy_follows_the_permitted_sets() {
    let (fleet, bundle) = (fleet(), bundle(SHIPPED));
    let out = bundle.mask(&fleet, None);
    assert_eq!(out.errors, []);
    // 2 classes × 3 countries × 3 kinds. NL is evaluated once although it has two regions.
    assert_eq!((out.mask.answers.len(), out.decisions.len()), (18, 18));
    for kind in MoveKind::ALL {
        for code in ["DE", "NL", "BE"] {
            assert_eq!(out.mask.allows(ClassIx(0), country(code), kind), code != "BE");
            assert!(out.mask.allows(ClassIx(1), country(code), kind));
        }
    }
    let why = out.mask.reason(ClassIx(0), country("BE"), MoveKind::Safety);
    assert_eq!(why, "payroll/eu may be in DE, NL only, and BE is not among them");
    assert!(out.decisions.iter().all(|d| d.bundle == bundle.hash() && d.origin == AnswerOrigin::Evaluated));
    assert!(!out.decisions.iter().any(|d| d.widening_refused));
}

/// The test fleet with a cluster in NL, where one Deployment serves both classes.
fn fleet_with_pods() -> Fleet {
    use tidegate_domain::{Cluster, DeploymentName, Placement, PodPool, Reach, Scaler, WorkloadRole};
    let (mut fleet, zero) = (fleet(), Millis(0));
    let (region, reach) = (1.into(), Reach::Pods);
    let cluster = Cluster {
        name: name("nl"),
        region,
        pods_max: 1,
        start_rate: 1,
        reach,
        node_autoscaling: false,
        storage: Default::default(),
    };
    fleet.kubernetes.clusters.push(cluster);
    fleet.kubernetes.placements.push(Placement {
        name: "payroll/eu".to_owned(),
        classes: vec![ClassIx(0), ClassIx(1)],
        deployment: DeploymentName { namespace: "pay".to_owned(), name: "api".to_owned() },
        role: WorkloadRole::Worker { replicas: 1, safe_to_run_twice: false },
        scaled_by: Scaler::Tidegate,
        min_replicas: 0,
        zero_minimum: false,
        is_estimated: false,
        is_optional: false,
        has_local_data: false,
        move_within: None,
        start_time: zero,
        ready_timeout: zero,
        scale_down_after: zero,
        stateful_set: false,
        volumes: None,
    });
    fleet.kubernetes.pools.push(PodPool { placement: 0.into(), cluster: 0.into(), endpoint: Some(0.into()) });
    fleet
}

#[test]
fn denial_of_one_class_binds_all_that_share_a_follower() {
    use tidegate_domain::{FollowerSize, Leader, PodPool, WorkloadRole};
    let mut fleet = fleet_with_pods();
    let kubernetes = &mut fleet.kubernetes;
    kubernetes.placements = vec![kubernetes.placements[0].clone(); 3];
    kubernetes.placements[0].classes = vec![ClassIx(0)];
    kubernetes.placements[1].classes = vec![ClassIx(1)];
    let leaders = [0_usize, 1].map(|index| Leader { placement: index.into(), size: FollowerSize::Ratio(1_000) });
    kubernetes.placements[2].role = WorkloadRole::Follower { leaders: leaders.to_vec() };
    kubernetes.pools.push(PodPool { placement: 1.into(), cluster: 0.into(), endpoint: Some(1.into()) });
    kubernetes.pools.push(PodPool { placement: 2.into(), cluster: 0.into(), endpoint: None });
    let mask =
        bundle(&rules(r#"decision := {"allow": input.class == "open", "reason": "audit"}"#)).mask(&fleet, None).mask;
    assert!(!mask.allows(ClassIx(1), country("NL"), MoveKind::Safety));
    assert_eq!(mask.reason(ClassIx(1), country("NL"), MoveKind::Safety), "shares pay/api with payroll/eu: audit");
    assert!(mask.allows(ClassIx(1), country("DE"), MoveKind::Safety));
}

#[test]
fn denial_of_one_class_binds_all_that_share_its_pods() {
    let fleet = fleet_with_pods();
    let mask =
        bundle(&rules(r#"decision := {"allow": input.class == "open", "reason": "audit"}"#)).mask(&fleet, None).mask;
    assert!(!mask.allows(ClassIx(1), country("NL"), MoveKind::Safety));
    assert_eq!(mask.reason(ClassIx(1), country("NL"), MoveKind::Safety), "shares its pods with payroll/eu: audit");
    assert!(mask.allows(ClassIx(1), country("DE"), MoveKind::Safety));
}

#[test]
fn answers_are_cached_by_input_and_logged_once() {
    let (mut fleet, bundle) = (fleet(), bundle(SHIPPED));
    let first = bundle.mask(&fleet, None);
    let again = bundle.mask(&fleet, Some(&first.mask));
    assert_eq!(again.mask, first.mask);
    assert_eq!(again.decisions, []);
    // When one class changes, only its nine inputs are evaluated.
    fleet.classes[0].priority = 1;
    assert_eq!(bundle.mask(&fleet, None).decisions.len(), 9);
}

#[test]
fn input_is_canonical_json() {
    assert_eq!(
        policy_input(&fleet(), ClassIx(0), country("NL"), MoveKind::Economic),
        r#"{"class":"eu","client_can_set":true,"kind":"economic","permitted":{"anywhere":false,"countries":["DE","NL"]},"place":{"jurisdiction":"NL","providers":["aws","gcp"]},"priority":0,"service":"payroll","version":1}"#
    );
}

#[test]
fn hash_covers_names_and_texts_in_any_order() {
    let a = ("a.rego".to_owned(), SHIPPED.to_owned());
    let b = ("b.rego".to_owned(), "package tidegate.more\n".to_owned());
    let one = Bundle::compile(vec![a.clone(), b.clone()]).expect("compiles").hash();
    assert_eq!(one, Bundle::compile(vec![b, a.clone()]).expect("compiles").hash());
    assert_ne!(one, Bundle::compile(vec![a]).expect("compiles").hash());
}

#[test]
fn the_shipped_rego_tests_pass_and_a_changed_policy_fails_them() {
    let tests = vec![("residency_test.rego".to_owned(), SHIPPED_TESTS.to_owned())];
    let got = run_tests(&bundle(SHIPPED), &tests).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(got.len(), 5);
    assert!(got.iter().all(|t| t.passed), "{got:#?}");
    let changed = bundle(&SHIPPED.replace("permitted if input.permitted.anywhere", "permitted if true"));
    let got = run_tests(&changed, &tests).unwrap_or_else(|e| panic!("{e}"));
    assert!(got.iter().any(|t| !t.passed && !t.failure.is_empty()), "{got:#?}");
}

#[test]
fn two_tests_of_one_name_are_refused() {
    let tests = [("t.rego".to_owned(), "package t\ntest_a if true\ntest_a if false\n".to_owned())];
    let message = run_tests(&bundle(SHIPPED), &tests).expect_err("refused").to_string();
    assert!(message.starts_with("t.rego:3: `data.t.test_a` is defined twice"), "{message}");
}

#[test]
fn unusable_bundle_is_rejected_at_load() {
    let refused = |text: &str| Bundle::compile(files(text)).map(|_| ()).expect_err("refused").to_string();
    assert!(Bundle::compile(Vec::new()).is_err());
    let syntax = refused(&rules("decision := {"));
    assert!(syntax.starts_with("residency.rego:"), "{syntax}");
    // Errors that the compiler leaves to evaluation appear in the first mask, which also fails the load.
    for late in ["{\"allow\": x, \"reason\": \"\"}", "{\"allow\": no_such_function(1), \"reason\": \"\"}"] {
        if let Ok(bundle) = Bundle::compile(files(&rules(&format!("decision := {late}")))) {
            let out = bundle.mask(&fleet(), None);
            assert_eq!(out.errors.len(), 18, "{late}");
            assert!(out.mask.answers.values().all(|a| !a.allow), "{late}");
        }
    }
    let impure = refused(&rules("decision := {\"allow\": rand.intn(\"a\", 2) == 0, \"reason\": \"dice\"}"));
    assert_eq!(impure, "residency.rego:5: `rand.intn` is not allowed; a policy's result must depend only on its input");
    let clock = refused(&rules("decision := {\"allow\": time.now_ns() > 0, \"reason\": \"now\"}"));
    assert!(clock.contains("`time.now_ns` is not allowed"), "{clock}");
    assert!(refused(&rules("answer := 1")).contains("no file declares `decision`"));
    assert!(refused(&format!("{SHIPPED}#{}", "x".repeat(SIZE_MAX_BYTES))).contains("shorten it"));
}

/// Policies that fail for BE, each with its expected error.
fn failing() -> Vec<(String, &'static str)> {
    let but = |answer: &str| {
        rules(&format!(
            "decision := {{\"allow\": true, \"reason\": \"\"}} if input.place.jurisdiction != \"BE\"\n\
             decision := {answer} if input.place.jurisdiction == \"BE\""
        ))
    };
    vec![
        (but("1 / (count(input.class) - count(input.class))"), "residency.rego:6: "),
        (but("\"yes\""), "not an object"),
        (but("{\"allow\": true}"), "`reason` is missing"),
        (but("{\"allow\": \"true\", \"reason\": \"\"}"), "`allow` is missing or not a boolean"),
        (but("{\"allow\": true, \"reason\": 7}"), "`reason` is missing or not a string"),
        (but("{\"allow\": true, \"reason\": \"\", \"also\": 1}"), "an unknown key"),
        (but("{\"allow\": false, \"reason\": \" \"}"), "a denial without a reason"),
        (but("object.get(input, \"nothing\", {\"allow\": true, \"reason\": input.nothing})"), "undefined"),
        (rules("decision := {\"allow\": true, \"reason\": \"\"} if input.place.jurisdiction != \"BE\""), "undefined"),
    ]
}

#[test]
fn failing_policy_denies_without_a_previous_answer() {
    let fleet = fleet();
    for (text, complaint) in failing() {
        let out = bundle(&text).mask(&fleet, None);
        // Two classes, three kinds, one country.
        assert_eq!(out.errors.len(), 6, "{text}");
        for error in &out.errors {
            assert!(error.message.contains(complaint) && !error.used_previous, "{text}\n{error:?}");
        }
        for kind in MoveKind::ALL {
            assert!(!out.mask.allows(ClassIx(1), country("BE"), kind), "{text}");
            assert!(out.mask.reason(ClassIx(1), country("BE"), kind).starts_with("policy failed: "), "{text}");
            assert!(out.mask.allows(ClassIx(1), country("DE"), kind), "{text}");
        }
        assert_eq!(out.decisions.iter().filter(|d| d.origin == AnswerOrigin::Denied).count(), 6, "{text}");
    }
}

#[test]
fn previous_answer_is_reused_but_cannot_widen() {
    let fleet = fleet();
    for (text, _) in failing() {
        let bundle = bundle(&text);
        let allow = PolicyAnswer { allow: true, reason: String::new() };
        let mut before = PolicyMask { bundle: bundle.hash(), ..PolicyMask::default() };
        for class in [0, 1] {
            for kind in MoveKind::ALL {
                before.answers.insert((ClassIx(class), country("BE"), kind), allow.clone());
            }
        }
        let out = bundle.mask(&fleet, Some(&before));
        assert!(out.errors.iter().all(|f| f.used_previous), "{text}");
        for kind in MoveKind::ALL {
            assert!(out.mask.allows(ClassIx(1), country("BE"), kind), "{text}");
            // The previous mask allowed it, but the configuration never did.
            assert!(!out.mask.allows(ClassIx(0), country("BE"), kind), "{text}");
        }
        // Answers from another bundle are ignored.
        before.bundle = [7; 32];
        assert!(!bundle.mask(&fleet, Some(&before)).mask.allows(ClassIx(1), country("BE"), MoveKind::Safety), "{text}");
    }
}

#[test]
fn a_policy_cannot_widen() {
    let out = bundle(&rules("decision := {\"allow\": true, \"reason\": \"\"}")).mask(&fleet(), None);
    assert_eq!(out.errors, []);
    assert!(!out.mask.allows(ClassIx(0), country("BE"), MoveKind::Safety));
    assert_eq!(out.mask.reason(ClassIx(0), country("BE"), MoveKind::Safety), "the configuration does not permit BE");
    let refused: Vec<_> = out.decisions.iter().filter(|d| d.widening_refused).collect();
    assert_eq!(refused.len(), 3);
    assert!(refused.iter().all(|d| d.class == "payroll/eu" && d.country == country("BE")));
}

#[test]
fn a_policy_can_narrow_by_kind_of_move() {
    let text = rules(
        "decision := {\"allow\": true, \"reason\": \"\"} if input.kind == \"safety\"\n\
         decision := {\"allow\": false, \"reason\": \"only in need\"} if input.kind != \"safety\"",
    );
    let mask = bundle(&text).mask(&fleet(), None).mask;
    assert!(mask.allows(ClassIx(0), country("DE"), MoveKind::Safety));
    assert_eq!(mask.reason(ClassIx(0), country("DE"), MoveKind::Economic), "only in need");
}

#[test]
fn endless_work_is_cut_off_and_denied() {
    let text = rules(
        "decision := {\"allow\": n > 0, \"reason\": \"\"} if {\n\
         \tn := count([1 | some x in numbers.range(1, 3000); some y in numbers.range(1, 3000); x * y == 7])\n}",
    );
    let mut fleet = fleet();
    fleet.classes.truncate(1);
    fleet.regions.truncate(1);
    let out = bundle(&text).mask(&fleet, None);
    assert_eq!(out.errors.len(), 3, "{:?}", out.decisions);
    assert!(!out.mask.allows(ClassIx(0), country("DE"), MoveKind::Safety));
}

#[test]
fn recursion_is_an_error_not_a_crash() {
    let function = rules("f(x) := f(x)\n\ndecision := {\"allow\": f(1), \"reason\": \"\"}");
    let refused = Bundle::compile(files(&function)).expect_err("recursive").to_string();
    assert_eq!(refused, "residency.rego:5: `f` can call itself; Rego does not allow recursion");
    // The engine detects a recursive rule itself, at load or at evaluation.
    let rule = rules("a := b\n\nb := a\n\ndecision := {\"allow\": a, \"reason\": \"\"}");
    match Bundle::compile(files(&rule)) {
        Err(error) => assert!(!error.to_string().is_empty()),
        Ok(bundle) => assert!(!bundle.mask(&fleet(), None).errors.is_empty()),
    }
}

#[test]
fn deep_nesting_is_refused_not_a_crash() {
    let deep = rules(&format!("decision := {}1{}", "[".repeat(50_000), "]".repeat(50_000)));
    assert!(Bundle::compile(files(&deep)).is_err());
}

/// The target is p99 ≤ 1 ms in a release build; a debug build has to stay within a loose multiple of it.
#[test]
fn an_evaluation_is_fast() {
    let (mut fleet, bundle) = (fleet(), bundle(SHIPPED));
    let mut nanos: Vec<u128> = Vec::new();
    for priority in 0..200 {
        fleet.classes[0].priority = priority;
        #[expect(clippy::disallowed_methods, reason = "the test measures the evaluation's time limit from outside")]
        let begun = std::time::Instant::now();
        let evaluations = bundle.mask(&fleet, None).decisions.len() as u128;
        nanos.push(begun.elapsed().as_nanos() / evaluations.max(1));
    }
    nanos.sort_unstable();
    println!("per evaluation: p50 {} µs, p99 {} µs", nanos[100] / 1000, nanos[198] / 1000);
    assert!(nanos[100] < 5_000_000, "half of the evaluations took over 5 ms");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    /// No policy answer or previous mask can allow anything outside a permitted set.
    #[test]
    fn neither_policy_nor_previous_mask_widens(allowed in prop::collection::btree_set(0_usize..3, 0..4), broken in 0_usize..3,
        before in any::<bool>()) {
        let places = ["DE", "NL", "BE"];
        let list: Vec<String> = allowed.iter().map(|i| format!("\"{}\"", places[*i])).collect();
        let text = rules(&format!(
            "decision := {{\"allow\": true, \"reason\": \"\"}} if {{\n\tinput.place.jurisdiction in [{}]\n\
             \tinput.place.jurisdiction != \"{}\"\n}}", list.join(", "), places[broken]));
        let (fleet, bundle) = (fleet(), bundle(&text));
        let mut last = PolicyMask { bundle: bundle.hash(), ..PolicyMask::default() };
        for place in places {
            let answer = PolicyAnswer { allow: true, reason: String::new() };
            last.answers.insert((ClassIx(0), country(place), MoveKind::Safety), answer);
        }
        let out = bundle.mask(&fleet, before.then_some(&last));
        for (class, place, kind) in out.mask.answers.keys() {
            prop_assert!(!out.mask.allows(*class, *place, *kind) || fleet.permits(*class,
                fleet.regions.iter().position(|r| r.jurisdiction == *place).expect("a region").into()));
        }
    }
}
