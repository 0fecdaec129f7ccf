//! `report` for an auditor who has only the archive directory.

use super::archive::archive;
use super::{assert_exit, run, shown, stdout};
use std::fs;
use std::path::Path;
use std::process::Output;
use tidegate_api::residency::{MissingCause, ResidencyReport, ResidencyUse, ResidencyVerdict};

fn residency(archive: &Path, more: &[&str]) -> Output {
    let args = ["report", "residency", "--from", "2000-01-01", "--to", "now", "--archive", shown(archive)];
    run(&[&args[..], more].concat())
}

#[test]
fn released_journal_gives_routes_and_says_what_it_lacks() {
    let (dir, ..) = archive();
    let out = residency(dir.path(), &["-o", "json"]);
    assert_exit(&out, 0, "some evidence is missing");
    let report: ResidencyReport = serde_json::from_str(stdout(&out)).unwrap();
    assert_eq!(report.verdict, ResidencyVerdict::Incomplete);
    assert!(report.missing_evidence.iter().any(|gap| gap.cause == MissingCause::NotRecorded));
    let eu = report.classes.iter().find(|class| class.class == "payroll/eu").unwrap();
    // The demo lets the class go anywhere for a while.
    let [widening] = report.widenings.as_slice() else { panic!("{report:?}") };
    assert_eq!([widening.by.as_ref().unwrap(), &widening.reason], ["demo", "demo: Belgium costs nothing"]);
    let requests = eu.used.iter().filter(|used| used.kind == ResidencyUse::Requests);
    let (before, after): (Vec<_>, Vec<_>) = requests.partition(|used| used.first_ms < widening.at_ms);
    assert_eq!(before.iter().map(|used| used.country.as_str()).collect::<Vec<_>>(), ["DE", "NL"]);
    assert_eq!(after.iter().map(|used| used.country.as_str()).collect::<Vec<_>>(), ["US"]);
    // A change of the fleet follows decision 17, so only the planner that made it could tell its routes.
    let mut unknown = report.missing_evidence.iter().filter(|gap| gap.cause == MissingCause::UnknownPlan);
    assert!(unknown.any(|gap| gap.detail.starts_with("decision 17 ")), "{report:?}");
}

#[test]
fn edited_report_and_truncated_archive_are_caught() {
    let (dir, archive, spans) = archive();
    let home = tempfile::tempdir().unwrap();
    let key = home.path().join("key");
    let public = home.path().join("key.pub");
    let file = home.path().join("report.html");
    assert_exit(&run(&["report", "keygen", shown(&key)]), 0, "");
    assert_exit(&run(&["report", "keygen", shown(&key)]), 2, "already exists");
    let sign_with = |key: &Path| residency(dir.path(), &["--file", shown(&file), "--sign", shown(key)]);
    assert_exit(&sign_with(&home.path().join("none")), 2, "signing key");
    assert_exit(&sign_with(&public), 2, "is a public key");
    assert!(!file.exists());
    assert_exit(&sign_with(&key), 0, "report.html.sig");
    assert_exit(&sign_with(&key), 2, "already exists");

    let verify = || run(&["report", "verify", shown(&file), "--key", shown(&public), "--archive", shown(dir.path())]);
    assert!(stdout(&verify()).contains("the archive holds the unaltered journal"));
    let page = fs::read_to_string(&file).unwrap();
    assert!(page.starts_with("<!doctype html>"));
    fs::write(&file, page.replacen("NL", "US", 1)).unwrap();
    assert_exit(&verify(), 1, "the signature does not match");
    fs::write(&file, page).unwrap();

    let last = archive.path(spans[2]);
    let whole = fs::read(&last).unwrap();
    fs::write(&last, &whole[..whole.len() / 2]).unwrap();
    assert_exit(&verify(), 1, "is damaged or was altered");
    let out = residency(dir.path(), &[]);
    assert_exit(&out, 1, "is damaged or was altered");
    assert!(stdout(&out).contains("The journal is damaged"), "{out:?}");
}

#[test]
fn empty_period_unknown_format_and_signature_without_a_file_are_refused() {
    assert_exit(&residency(Path::new("."), &["--file", "report.pdf"]), 2, "no format `pdf`");
    assert_exit(&run(&["report", "residency", "--from", "2020-01-02", "--to", "2020-01-01"]), 2, "period is empty");
    assert_exit(&residency(Path::new("."), &["--sign", "key"]), 2, "--file");
}
