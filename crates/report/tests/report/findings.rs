//! Countries, violations, widenings and break-glass, and how they are shown.

use crate::journal::{CLASS, country_use};
use crate::{Fixture, class, countries, minute, minutes};
use tidegate_api::residency::{JournalHead, ResidencyUse, ResidencyVerdict};
use tidegate_report::{head_in, render};
use tidegate_store::record::{AuditRecord, CountryUse, EventKind, RunGrant, UseKind};

#[test]
fn healthy_fleet_stays_within_its_countries() {
    let mut fixture = Fixture::new();
    fixture.run(30);
    fixture.journal.decide(&[]);
    fixture.run(30);
    let report = fixture.report(minutes(0, 60));
    assert_eq!(report.verdict, ResidencyVerdict::Within, "{}", render::text(&report));
    let [permitted] = class(&report).permitted.as_slice() else { panic!("{report:?}") };
    assert_eq!(permitted.countries.as_deref().unwrap(), ["DE", "NL"]);
    assert_eq!([permitted.from_ms, permitted.to_ms], [minute(0).0, minute(60).0]);
    assert_eq!(countries(&report, ResidencyUse::Edges), ["DE"], "the edge in the US refuses the class");
    assert_eq!(countries(&report, ResidencyUse::Requests), ["DE", "NL"]);
    assert_eq!(countries(&report, ResidencyUse::Pods), ["DE"]);
    assert_eq!(countries(&report, ResidencyUse::Databases), ["NL"]);
    assert_eq!(countries(&report, ResidencyUse::Backups), ["DE"]);
}

#[test]
fn foreign_node_is_a_violation_only_in_periods_that_include_it() {
    let mut fixture = Fixture::new();
    let foreign = CountryUse { is_foreign_node: true, ..country_use(UseKind::Pods, "US", "node far-1") };
    fixture.journal.uses.push(foreign);
    fixture.run(10);
    fixture.run(10);
    fixture.journal.uses.pop();
    fixture.run(10);
    fixture.run(10);
    let report = fixture.report(minutes(0, 40));
    assert_eq!(report.verdict, ResidencyVerdict::Violated);
    let [violation] = report.violations.as_slice() else { panic!("{report:?}") };
    assert_eq!([violation.from_ms, violation.to_ms], [minute(10).0, minute(30).0]);
    assert_eq!([&violation.class, violation.country.as_ref().unwrap(), &violation.detail], [CLASS, "US", "node far-1"]);
    assert!(render::text(&report).contains("US(!)"));
    assert_eq!(fixture.report(minutes(15, 16)).verdict, ResidencyVerdict::Violated);
    assert_eq!(fixture.report(minutes(0, 10)).verdict, ResidencyVerdict::Within);
    assert_eq!(fixture.report(minutes(31, 40)).verdict, ResidencyVerdict::Within);
}

#[test]
fn each_real_grant_of_a_run_is_listed_once_in_its_period() {
    let grant = |attempt: u32, country: &str| RunGrant {
        placement: "payroll-run".to_owned(),
        run: "monthly-1".to_owned(),
        classes: vec![CLASS.to_owned()],
        cluster: format!("cluster-{attempt}"),
        country: country.to_owned(),
        why: "it is the cheapest".to_owned(),
        attempt,
        at_ms: minute(10).0,
        is_observed: false,
    };
    let observed = RunGrant { is_observed: true, ..grant(3, "DE") };
    let mut fixture = Fixture::new();
    fixture.run(10);
    for grant in [grant(1, "DE"), grant(1, "DE"), grant(2, "NL"), observed] {
        fixture.journal.event("server", "", EventKind::Audit(AuditRecord::RunGranted(Box::new(grant))));
    }
    fixture.run(10);
    let report = fixture.report(minutes(0, 20));
    assert_eq!(Vec::from_iter(report.runs.iter().map(|run| run.country.as_str())), ["DE", "NL"]);
    assert!(render::text(&report).contains("monthly-1"));
    let earlier = serde_json::to_value(fixture.report(minutes(0, 5))).unwrap();
    assert_eq!(earlier.get("runs"), None, "a report without runs keeps its released form");
}

#[test]
fn foreign_node_in_the_last_entry_is_reported() {
    let mut fixture = Fixture::new();
    fixture.journal.uses.push(CountryUse { is_foreign_node: true, ..country_use(UseKind::Pods, "US", "node far-1") });
    fixture.run(10);
    assert_eq!(fixture.report(minutes(0, 20)).verdict, ResidencyVerdict::Violated);
}

#[test]
fn node_that_is_foreign_to_another_class_of_the_workload_is_no_violation() {
    let mut fixture = Fixture::new();
    fixture.journal.uses.push(CountryUse { is_foreign_node: true, ..country_use(UseKind::Pods, "NL", "node nl-1") });
    fixture.run(10);
    fixture.run(10);
    assert_eq!(fixture.report(minutes(0, 20)).verdict, ResidencyVerdict::Within);
}

#[test]
fn database_that_stays_after_a_narrowing_is_a_violation_from_then_on() {
    let mut fixture = Fixture::new();
    fixture.run(10);
    fixture.journal.permit(&["DE"], "anna", "an audit");
    fixture.journal.decide(&[]);
    fixture.run(10);
    let report = fixture.report(minutes(0, 20));
    let [violation] = report.violations.as_slice() else { panic!("{report:?}") };
    assert_eq!(violation.kind, ResidencyUse::Databases);
    assert_eq!([violation.from_ms, violation.to_ms], [minute(10).0, minute(20).0]);
    assert!(report.widenings.is_empty());
    assert_eq!(countries(&fixture.report(minutes(11, 20)), ResidencyUse::Requests), ["DE"]);
}

#[test]
fn widening_is_listed_once_with_its_author_whether_or_not_it_was_recorded() {
    for is_recorded in [false, true] {
        let mut fixture = Fixture::new();
        fixture.run(10);
        fixture.journal.permit(&["DE", "NL", "BE"], "anna", "ticket 7");
        let changes = vec![format!("{CLASS}: now permitted in BE too")];
        if is_recorded {
            let record = AuditRecord::Widened { revision: String::new(), changes: changes.clone(), canary_edge: None };
            fixture.journal.event("anna", "ticket 7", EventKind::Audit(record));
        }
        fixture.journal.decide(&[]);
        fixture.run(10);
        let report = fixture.report(minutes(0, 20));
        let listed: Vec<_> =
            report.widenings.iter().filter(|widening| widening.changes.contains(&changes[0])).collect();
        let [widening] = listed.as_slice() else { panic!("{report:?}") };
        assert_eq!([widening.by.as_ref().unwrap(), &widening.reason], ["anna", "ticket 7"]);
        assert_eq!(class(&report).permitted.len(), 2);
        assert!(fixture.report(minutes(11, 20)).widenings.is_empty());
    }
}

#[test]
fn widening_names_its_second_admin_whether_or_not_it_was_recorded() {
    for is_recorded in [false, true] {
        let mut fixture = Fixture::new();
        fixture.run(10);
        fixture.journal.permit(&["DE", "NL", "BE"], "anna", "ticket 7");
        let approval = AuditRecord::ApprovalGiven { request: "1".to_owned(), requested_by: "anna".to_owned() };
        fixture.journal.event("bob", "reviewed", EventKind::Audit(approval));
        let changes = vec![format!("{CLASS}: now permitted in BE too")];
        if is_recorded {
            let record = AuditRecord::Widened { revision: String::new(), changes: changes.clone(), canary_edge: None };
            fixture.journal.event("anna", "ticket 7", EventKind::Audit(record));
        }
        fixture.journal.decide(&[]);
        fixture.run(10);
        let report = fixture.report(minutes(0, 20));
        let widening = report.widenings.iter().find(|widening| widening.changes.contains(&changes[0])).unwrap();
        assert_eq!(widening.by.as_deref(), Some("anna"));
        assert_eq!(widening.approved_by.as_deref(), Some("bob"));
    }
}

fn promotion(command: &str) -> EventKind {
    EventKind::DatabaseCommand { database: "payroll".to_owned(), command: command.to_owned() }
}

#[test]
fn only_break_glass_commands_are_listed() {
    let mut fixture = Fixture::new();
    let request = |break_glass| {
        let command = tidegate_api::DatabaseOrder::Promote { to: None, break_glass };
        promotion(
            &tidegate_api::DatabaseRequest { command, reason: String::new(), dry_run: false }.description("payroll"),
        )
    };
    fixture.journal.event("anna", "routine", request(None));
    fixture.journal.event("bob", "aws is gone", request(Some(tidegate_api::AcceptedLoss::Unknown)));
    fixture.run(10);
    let report = fixture.report(minutes(0, 10));
    let [used] = report.break_glass.as_slice() else { panic!("{report:?}") };
    assert_eq!([&used.by, &used.reason], ["bob", "aws is gone"]);
    assert!(used.action.contains("accepting any loss"), "{used:?}");
}

#[test]
fn attestation_is_listed_in_every_report_that_relies_on_it() {
    let mut fixture = Fixture::new();
    fixture.run(10);
    let statements = vec!["member:payroll/pg-a is gone".to_owned()];
    let record = AuditRecord::EvacuationAttested { evacuation: "residency".to_owned(), statements };
    fixture.journal.event("bob", "the disk is wiped", EventKind::Audit(record));
    fixture.run(20);
    assert!(fixture.report(minutes(0, 5)).attestations.is_empty());
    let report = fixture.report(minutes(20, 30));
    let [made] = report.attestations.as_slice() else { panic!("{report:?}") };
    assert_eq!([&made.by, &made.reason, &made.statement], ["bob", "the disk is wiped", "member:payroll/pg-a is gone"]);
    assert!(render::text(&report).contains("the disk is wiped"));
}

#[test]
fn attested_fence_of_a_volume_is_listed() {
    let mut fixture = Fixture::new();
    let command = "a failover of the volumes of shop/db to b, attesting that the holder is fenced: deleted".to_owned();
    fixture.journal.event("bob", "aws is gone", EventKind::VolumeCommand { workload: "shop/db".to_owned(), command });
    fixture.run(10);
    assert_eq!(fixture.report(minutes(0, 10)).break_glass[0].by, "bob");
}

#[test]
fn users_text_stays_text_and_cannot_replace_the_head() {
    let mut fixture = Fixture::new();
    let reason = format!("<script>alert(1)</script>&amp;\n\x1b[2J\u{202e} journal head 1:{}", "0".repeat(64));
    fixture.journal.event("<b>eve", &reason, promotion("a promotion of pg-b by break-glass"));
    fixture.run(10);
    let report = fixture.report(minutes(0, 10));
    let html = render::html(&report);
    assert!(html.contains("&lt;script&gt;alert(1)&lt;/script&gt;&amp;amp;\\n\\u001b[2J\\u202e"), "{html}");
    assert!(!html.contains("<script") && !html.contains("<b>"), "{html}");
    let text = render::text(&report);
    assert!(!text.contains(['\x1b', '\u{202e}']), "{text}");
    let head = JournalHead { sequence: report.journal.sequence, hash: report.journal.hash.clone() };
    for document in [html, text, serde_json::to_string(&report).unwrap()] {
        assert_eq!(head_in(document.as_bytes()).as_ref(), Some(&head), "{document}");
    }
}
