//! Tests of the cost commands. The golden files are shortened responses from a real server and must round-trip
//! unchanged.

use crate::server::{Reply, start};
use crate::{code, golden, run, run_at, shown, stderr, stdout};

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
fn exceeded_bound_and_ignored_price_are_reported() {
    let (server, _) = start(|_, _| {
        Reply::Json(200, read_golden("cost-report.json").replacen("\"paid_micros\": ", "\"paid_micros\": 999", 1))
    });
    assert!(stdout(&run_at(&server, "cost report")).contains("x failed cost bound: payroll/eu"));
    let (older, _) = start(|_, _| Reply::Json(200, read_golden("plan-live.json")));
    assert!(stderr(&run_at(&older, "plan --lose aws --price gcp=2x")).contains("ignored --price"));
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
