//! Tests of the cost commands. The golden files are shortened responses from a real server and must round-trip
//! unchanged.

use crate::server::{Reply, start};
use crate::{code, golden, run, run_at, shown, stdout};

fn read_golden(name: &str) -> String {
    std::fs::read_to_string(format!("{}/golden/{name}", env!("CARGO_MANIFEST_DIR"))).expect("a golden file")
}

#[test]
fn cost_commands_render_json_and_tables() {
    let cases: [(&str, &str, &str, &[&str]); 4] = [
        (
            "cost-explain.json",
            "cost explain payroll/eu",
            "cost/explain/payroll",
            &["DOUBLE-RUNNING", "x gcp/europe-west1: ", "average-lifecycle"],
        ),
        ("cost-report.json", "cost report", "cost/report", &["total", "+ ok cost bound", " of $15000.00"]),
        ("cost-feeds.json", "cost feeds", "cost/feeds", &["aws-spot", "spot-0 is being evicted"]),
        ("plan-price.json", "plan --price azure=3x", "plan?lose=&price=azure=3x", &["at azure=3x", "hourly cost: $"]),
    ];
    for (name, line, path, expected) in cases {
        let (server, requests) = start(move |_, _| Reply::Json(200, read_golden(name)));
        golden(name, stdout(&run_at(&server, &format!("{line} -o json"))));
        let out = run_at(&server, line);
        assert!(code(&out) == 0 && expected.iter().all(|word| stdout(&out).contains(word)), "{out:?}");
        assert_eq!(requests.all()[0], format!("GET /v1/{path}"));
    }
}

#[test]
fn cost_leads_with_the_saving_or_the_loss() {
    for (sign, expected) in [
        (1, "Saved $12.50 and emitted 2.0 kg less CO2e against never having moved, since 2026-12-01"),
        (-1, "Spent $12.50 more and emitted 2.0 kg more CO2e against never having moved, since 2026-12-01"),
    ] {
        let mut report: serde_json::Value = serde_json::from_str(&read_golden("cost-report.json")).unwrap();
        report["savings"] = serde_json::json!({
            "since_ms": 1_796_083_200_000_i64, "compared_ms": 36_000_000, "never_moved_micros": 90_000_000,
            "saved_micros": sign * 12_500_000, "compute_saved_micros": sign * 12_500_000 + 6_000_000,
            "moves_micros": 1_000_000, "standby_micros": 2_000_000, "extra_egress_micros": 3_000_000,
            "carbon_saved_mg": sign * 2_000_000,
        });
        let (server, _) = start(move |_, _| Reply::Json(200, report.to_string()));
        let out = run_at(&server, "cost");
        let text = stdout(&out);
        assert!(text.starts_with(expected), "{out:?}");
        assert!(text.contains("less $1.00 for moves, $2.00 for standby and $3.00 for extra egress"), "{text}");
        assert!(text.contains("estimates from list prices"), "{text}");
    }
}

#[test]
fn exceeded_bound_is_reported() {
    let (server, _) = start(|_, _| {
        Reply::Json(200, read_golden("cost-report.json").replacen("\"paid_micros\": ", "\"paid_micros\": 999", 1))
    });
    assert!(stdout(&run_at(&server, "cost report")).contains("x failed cost bound: payroll/eu"));
}

#[test]
fn export_is_atomic_and_has_one_header() {
    let home = tempfile::tempdir().unwrap();
    let export = |server: &str| run(&["cost", "export", shown(home.path()), "--last", "2d", "--server", server]);
    let (breaks, _) = start(|n, _| if n < 4 { Reply::Lines("head\n".into()) } else { Reply::Stream("head\n".into()) });
    assert!(code(&export(&breaks)) == 1 && !home.path().join("costs.csv").exists());
    let (server, _) = start(|n, _| Reply::Lines(format!("head\n{n}\n")));
    assert_eq!([code(&export(&server)), code(&export(&server))], [0, 2], "existing files are not overwritten");
    assert_eq!(std::fs::read_to_string(home.path().join("readings.csv")).unwrap(), "head\n3\n4\n5\n");
}

#[test]
fn notice_reaches_all_servers_when_one_is_down() {
    let done =
        |_, _: &str| Reply::Json(200, r#"{"api_version":"tidegate/v1","changed":true,"sentences":["out"]}"#.into());
    let (a, b) = (start(done).0, start(done).0);
    let out = run(&["notice", "give", "web-1", "--reason", "x", "--server", &format!("{a},http://127.0.0.1:1,{b}")]);
    assert_eq!((code(&out), stdout(&out)), (1, format!("{a}: out\n{b}: out\n").as_str()));
}
