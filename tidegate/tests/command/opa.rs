//! Tests of `bundle`, and of `config` while a bundle is active, against a mock server.

use crate::server::{json, start};
use crate::{code, fleet, run_at, shown, stdout};
use tidegate_api::{BundleStatus, Configuration, Document, OfferedBundle, RolloutBegun, VERSION};

const NO_ECONOMIC_MOVES: &str = "package tidegate.residency\n\
    decision := {\"allow\": input.kind != data.denied, \"reason\": \"no\"}\n";

fn bundle_files() -> Vec<Document> {
    let files = [(".bundle/a.rego", NO_ECONOMIC_MOVES), (".bundle/data.json", r#"{"denied":"economic"}"#)];
    files.map(|(name, text)| Document { name: name.to_owned(), text: text.to_owned() }).into()
}

fn preview(message: &str) -> RolloutBegun {
    let messages = vec![message.to_owned()];
    RolloutBegun { api_version: VERSION.to_owned(), id: 0, changed: false, narrowed_to: None, messages }
}

#[test]
fn directory_is_compared_under_the_active_bundle_unless_it_is_dropped() {
    let (server, _) = start(|_, request| {
        let own = tidegate_config::example_payroll().into_iter().map(|(name, text)| Document { name, text });
        let documents = own.chain(bundle_files()).collect();
        let live = Configuration { api_version: VERSION.to_owned(), revision: "86bcabd88c77".to_owned(), documents };
        if request == "GET /v1/config" { json(&live) } else { json(&preview("revision replaces")) }
    });
    let home = tempfile::tempdir().expect("temporary folder");
    let dir = fleet(home.path(), "same", &[]);
    let apply = format!("config apply {} --reason x --dry-run", shown(&dir));
    for line in [&format!("config diff {}", shown(&dir)), &apply] {
        let out = run_at(&server, line);
        assert_eq!((code(&out), stdout(&out)), (0, "no change\n"), "{out:?}");
    }
    let out = run_at(&server, &format!("{apply} --drop-bundle"));
    assert!(code(&out) == 3 && stdout(&out).contains("WIDENS  payroll/eu: the policy now allows economic"), "{out:?}");
}

#[test]
fn status_shows_why_a_bundle_waits_and_escapes_its_text() {
    let (server, _) = start(|_, _| {
        let (id, revision, state) = ("ab".repeat(32), "r2\x1b[2J".to_owned(), "waiting".to_owned());
        let reasons = vec!["it widens residency".to_owned()];
        let offered = Some(OfferedBundle { id, revision, state, reasons, files: bundle_files() });
        json(&BundleStatus { offered, ..BundleStatus::default() })
    });
    let out = run_at(&server, "bundle status --files");
    let approve = format!("tidegate bundle approve {} --reason", "ab".repeat(32));
    for expected in ["waiting  bundle abababab", "  it widens residency\n", NO_ECONOMIC_MOVES, &approve] {
        assert!(stdout(&out).contains(expected) && !stdout(&out).contains('\x1b'), "{expected}: {out:?}");
    }
}

#[test]
fn preview_of_an_approval_exits_with_3_only_if_it_would_change_something() {
    for (message, exit) in [("WIDENS payroll/eu", 3), ("nothing to change: revision 1 and its policy hold already", 0)]
    {
        let (server, requests) = start(move |_, _| json(&preview(message)));
        let out = run_at(&server, "bundle approve abababababab --reason x --dry-run");
        assert_eq!((code(&out), stdout(&out).trim()), (exit, message), "{out:?}");
        assert_eq!(requests.all(), ["POST /v1/bundle/approve"]);
    }
}
