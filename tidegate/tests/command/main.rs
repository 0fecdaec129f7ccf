//! End-to-end tests of the CLI's output and exit codes. This file has the helpers and the offline commands; `online`
//! uses a mock server.

mod archive;
mod backtest;
mod cells;
mod contexts;
mod cost;
mod dns;
mod dns_check;
mod first_run;
mod generate;
mod help;
mod incidents;
mod lists;
mod login;
mod name_servers;
mod notices;
mod online;
mod opa;
mod output;
mod readiness;
mod report;
mod rollouts;
mod samples;
mod server;
mod switchover;

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

fn tidegate(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tidegate"));
    command.args(args).stdin(Stdio::null()).env("TIDEGATE_CONTEXTS_FILE", "/dev/null");
    for name in ["CONTEXT", "SERVER", "TOKEN_FILE", "TLS_CERT", "TLS_KEY", "TLS_CA", "TLS_ROLE"] {
        command.env_remove(format!("TIDEGATE_{name}"));
    }
    command
}

fn run(args: &[&str]) -> Output {
    tidegate(args).output().expect("the program starts")
}

/// Runs a command line, whose arguments contain no spaces, against `server`.
fn run_at(server: &str, line: &str) -> Output {
    run(&line.split(' ').chain(["--server", server]).collect::<Vec<_>>())
}

#[track_caller]
fn assert_exit(out: &Output, exit: i32, in_stderr: &str) {
    assert!(code(out) == exit && stderr(out).contains(in_stderr), "expected {exit} and `{in_stderr}`: {out:?}");
}

fn code(out: &Output) -> i32 {
    out.status.code().unwrap_or_else(|| panic!("killed by a signal: {out:?}"))
}

fn stdout(out: &Output) -> &str {
    std::str::from_utf8(&out.stdout).expect("UTF-8")
}

fn stderr(out: &Output) -> &str {
    std::str::from_utf8(&out.stderr).expect("UTF-8")
}

/// Writes the example fleet to a directory, applying each `(file, from, to)` replacement.
fn fleet(home: &Path, name: &str, edits: &[(&str, &str, &str)]) -> PathBuf {
    let dir = home.join(name);
    for (path, mut text) in tidegate_config::example_payroll() {
        for (_, from, to) in edits.iter().filter(|(file, _, _)| *file == path) {
            assert!(text.contains(from), "{path} has no `{from}`");
            text = text.replacen(from, to, 1);
        }
        let path = dir.join(path);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("folder");
        std::fs::write(path, text).expect("file");
    }
    dir
}

fn shown(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

#[test]
fn diff_shows_widenings_and_policy_changes() {
    let home = tempfile::tempdir().expect("temporary folder");
    let old = fleet(home.path(), "old", &[]);
    let same = run(&["config", "diff", shown(&old), shown(&old)]);
    assert_eq!((code(&same), stdout(&same)), (0, "no change\n"));

    let swap = [
        ("service.yaml", "value: eu }", "value: once }"),
        ("service.yaml", "value: open }", "value: eu }"),
        ("service.yaml", "value: once }", "value: open }"),
    ];
    let swapped = fleet(home.path(), "swapped", &swap);
    let out = run(&["config", "diff", shown(&old), shown(&swapped)]);
    assert_eq!(code(&out), 3);
    let widening = "requests with header `x-residency-class: eu` are now served as payroll/open (anywhere)";
    assert!(stdout(&out).starts_with(&format!("! WIDENS  payroll: {widening}")), "{out:?}");

    let rego = [("policy/residency.rego", "package ", "# another text\npackage ")];
    let policy = fleet(home.path(), "policy", &rego);
    let out = run(&["config", "diff", shown(&old), shown(&policy)]);
    assert_eq!(code(&out), 3);
    let line = stdout(&out);
    assert!(line.starts_with("  policy  bundle ") && line.contains(" -> ") && line.lines().count() == 1, "{line}");

    let rego = [("policy/residency.rego", "permitted if input.permitted.anywhere", "")];
    let strict = fleet(home.path(), "strict", &rego);
    let widens = |from, to| {
        stdout(&run(&["config", "diff", shown(from), shown(to)])).contains("WIDENS  payroll/open: the policy")
    };
    assert_eq!([widens(&strict, &old), widens(&old, &strict)], [true, false]);
}

#[test]
fn check_gives_the_detection_times_and_the_sample_of_a_large_fleet() {
    let home = tempfile::tempdir().unwrap();
    let endpoint = |i| format!("    - {{ region: aws/us-east-1, host: h{i}.example, port: 10000 }}\n");
    let endpoints = format!("  endpoints:\n{}", (0..4_000).map(endpoint).collect::<String>());
    let dir = fleet(home.path(), "large", &[("service.yaml", "  endpoints:\n", &endpoints)]);
    let out = run(&["config", "check", shown(&dir), "--sample", "-o", "json"]);
    assert_eq!(code(&out), 0, "{}", stderr(&out));
    let checked: serde_json::Value = serde_json::from_str(stdout(&out)).unwrap();
    let number = |key: &str| checked["sweep"][key].as_u64().unwrap();
    assert_eq!(number("sampled_endpoints") + number("swept_endpoints"), 4_018);
    assert_eq!(checked["sample"].as_array().unwrap().len() as u64, number("sampled_endpoints"));
    // The check runs every 500 ms, times out after 400 ms, and must fail twice.
    assert_eq!(number("region_ms"), 1_400);
    assert_eq!(number("reported_endpoint_ms"), 900);
    // Nearly all of the 2,000 probes per second are left for about 4,000 endpoints.
    assert!((2_000..2_200).contains(&number("sweep_ms")), "{checked}");
    assert_eq!(number("idle_endpoint_ms"), number("sweep_ms") + 900);
}

#[test]
fn check_refuses_routes_that_are_too_large_to_publish() {
    let home = tempfile::tempdir().unwrap();
    let selector = |n| format!("{{ header: {{ name: x-residency-class, value: {n}-{} }} }}", "x".repeat(200));
    let class = |n| format!("    - {{ name: c{n}, permitted: [DE, NL], match: {} }}\n", selector(n));
    let classes = format!("  classes:\n{}", (0..60).map(class).collect::<String>());
    let route = |n| format!("    - {{ prefix: /{n}/ }}\n");
    let routes = format!("  routes:\n{}", (0..100).map(route).collect::<String>());
    let edits = [("service.yaml", "  classes:\n", classes.as_str()), ("service.yaml", "  routes:\n", routes.as_str())];
    let out = run(&["config", "check", shown(&fleet(home.path(), "large", &edits))]);
    assert_exit(&out, 1, "the routes of listener `public` take more than the limit of 64 MiB; spread its services");
}

#[test]
fn check_counts_a_long_interval_in_the_time_of_the_sweep() {
    let home = tempfile::tempdir().unwrap();
    let endpoint = |i| format!("    - {{ region: aws/us-east-1, host: h{i}.example, port: 10000 }}\n");
    let endpoints = format!("  endpoints:\n{}", (0..4_000).map(endpoint).collect::<String>());
    let edits =
        [("service.yaml", "  endpoints:\n", endpoints.as_str()), ("service.yaml", "interval: 500ms", "interval: 10m")];
    let out = run(&["config", "check", shown(&fleet(home.path(), "slow", &edits))]);
    // One round takes about 2 s and the timeout is 400 ms. Both add to the interval.
    for figure in ["at least every 10 min ", "within 10 min 1 s after a proxy does", "without traffic within 20 min "] {
        assert!(stdout(&out).contains(figure), "{figure}: {out:?}");
    }
}

#[test]
fn watch_is_rejected_for_writes() {
    // No server is needed, because the command fails before sending anything. Nothing listens at this address.
    for line in [
        "drain aws --reason x",
        "drain aws --reason x --dry-run",
        "restore aws --reason x",
        "deny NL --reason x",
        "cell evict aws --reason x",
        "ramp pause --reason x",
        "join-token aws-1 --reason x",
        "automation pause --reason x",
        "provider api aws --healthy --reason x",
        "config reload --reason x",
        "config apply . --reason x",
        "config rollback --reason x",
        "config schema",
        "cost export /nowhere/at/all",
        "notice give web-1 --reason x",
        "replay all",
        "events --follow",
        "bootstrap envoy --node n --group g --xds 127.0.0.1:1",
        "completions bash",
        "pki init --dir /nowhere/at/all",
    ] {
        let out = run_at("http://127.0.0.1:1", &format!("{line} -w"));
        assert!(code(&out) == 2 && stderr(&out).contains("nothing was done"), "{line}: {out:?}");
        assert_eq!(stdout(&out), "", "{line}");
    }
    let drain = run(&["drain", "aws", "--reason", "x", "-w"]);
    assert!(stderr(&drain).contains("pass --wait"), "{drain:?}");
}

#[test]
fn full_disk_fails_but_closed_pipe_does_not() {
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").expect("/dev/full");
    for verb in [&["config", "schema"][..], &["completions", "bash"], &["explain", "TG-2001"]] {
        let out =
            tidegate(verb).stdout(full.try_clone().expect("a second handle")).output().expect("the program starts");
        assert_exit(&out, 1, "cannot write the output");
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let out = tidegate(verb).stdout(writer).output().expect("the program starts");
        assert_eq!((code(&out), stderr(&out)), (0, ""), "{verb:?}");
    }
}

#[test]
fn explain_validates_arguments_before_connecting() {
    for (line, expected) in [
        ("explain region aws", "PROVIDER/REGION"),
        ("explain decision first", "is not a decision ID"),
        ("explain TG-7777", "there is no code TG-7777"),
        ("explain service", "needs a name"),
        ("replay first", "is not a decision ID"),
    ] {
        assert_exit(&run_at("http://127.0.0.1:1", line), 2, expected);
    }
    let lower = run(&["explain", "tg-2001"]);
    assert!(code(&lower) == 0 && stdout(&lower).starts_with("# TG-2001"), "{lower:?}");
}

#[test]
fn bootstrap_warns_on_one_server_and_rejects_remote_plaintext() {
    let base = ["bootstrap", "envoy", "--node", "edge-1", "--group", "edge-de"];
    let with = |more: &[&str]| run(&[&base[..], more].concat());
    let two = with(&["--xds", "127.0.0.1:8401", "--xds", "localhost:8402"]);
    assert_eq!((code(&two), stderr(&two)), (0, ""));
    let one = with(&["--xds", "[::1]:8401"]);
    assert_exit(&one, 0, "only one server given");
    let far = ["--xds", "127.0.0.1:8401", "--xds", "10.0.0.1:8401"];
    let refused = with(&far);
    assert_exit(&refused, 2, "10.0.0.1:8401");
    assert_eq!(stdout(&refused), "");
    let taken = with(&[&far[..], &["--insecure-plaintext"]].concat());
    assert!(code(&taken) == 0 && stdout(&taken).contains("10.0.0.1"), "{taken:?}");
}

#[test]
fn pki_issues_certificates_and_never_overwrites() {
    let home = tempfile::tempdir().expect("temporary folder");
    let pki =
        |args: &[&str]| tidegate(&[&["pki"][..], args].concat()).current_dir(home.path()).output().expect("it starts");
    let early = pki(&["issue", "edge", "edge-de"]);
    assert_exit(&early, 2, "`tidegate pki init` creates");
    for (args, file, id_path) in [
        (&["init"][..], "pki/ca.pem", ""),
        (&["issue", "server", "s-1", "--san", "10.0.0.1"], "pki/s-1.pem", "/tidegate/server/s-1"),
        (&["issue", "edge", "edge-de"], "pki/edge-de.pem", "/tidegate/edge/edge-de"),
    ] {
        let made = pki(args);
        assert_exit(&made, 0, "next");
        assert!(!stderr(&made).contains("\\n"), "the instructions keep their lines: {made:?}");
        assert!(stdout(&made).starts_with(&format!("{file}: spiffe://tidegate.internal{id_path}")), "{made:?}");
        let before = std::fs::read(home.path().join(file)).expect("a file");
        let again = pki(args);
        assert_exit(&again, 2, "already exists");
        assert_eq!(std::fs::read(home.path().join(file)).expect("a file"), before);
    }
    let due = pki(&["rotate", "-o", "json"]);
    let none: serde_json::Value = serde_json::from_str(stdout(&due)).expect("JSON");
    assert_eq!(none, serde_json::json!({ "api_version": "tidegate/v1", "certificates": [] }));
    assert!(stderr(&due).contains("not due: 2"), "{due:?}");
    let one = pki(&["rotate", "pki/s-1.pem"]);
    assert!(stdout(&one).contains("for 10.0.0.1, localhost, 127.0.0.1, ::1, until"), "{one:?}");

    // An Envoy bootstrap requires the group's own certificate and writes the secret files next to it.
    let bootstrap = |certificate: &str| {
        let (base, ca) = (["bootstrap", "envoy", "--node", "n", "--group", "edge-de"], "pki/ca.pem");
        let args = [&base[..], &["--xds", "10.0.0.1:8401", "--tls-cert", certificate, "--tls-ca", ca]].concat();
        tidegate(&args).current_dir(home.path()).output().expect("it starts")
    };
    let other = bootstrap("pki/s-1.pem");
    assert_exit(&other, 2, "of `server/s-1`");
    let good = bootstrap("pki/edge-de.pem");
    assert!(code(&good) == 0 && stdout(&good).contains("UpstreamTlsContext"), "{good:?}");
    let trusted = std::fs::read_to_string(home.path().join("pki/envoy-authorities.json")).expect("a file");
    assert!(trusted.contains("spiffe://tidegate.internal/tidegate/server/"), "{trusted}");
}

/// Compares JSON output byte for byte. After an intended change, run `UPDATE_GOLDEN=1 cargo test -p tidegate`.
#[track_caller]
fn golden(name: &str, got: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(name);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("folder");
        std::fs::write(&path, got).expect("golden written");
    }
    let expected_json = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(got, expected_json, "{name}: the JSON output changed");
    let first: serde_json::Value =
        serde_json::Deserializer::from_str(got).into_iter().next().expect("a document").expect("JSON");
    assert_eq!(first["api_version"], "tidegate/v1", "{name}");
}

#[test]
fn offline_commands_match_golden_json() {
    let home = tempfile::tempdir().expect("temporary folder");
    let good = fleet(home.path(), "good", &[]);
    let tight = fleet(home.path(), "tight", &[("places.yaml", "capacity: 120 rps", "capacity: 121 rps")]);
    let bad = fleet(home.path(), "bad", &[("service.yaml", "permitted: [DE, NL]", "permitted: [DE, Germany]")]);
    let cases: &[(&str, i32, &[&str])] = &[
        ("config-check.json", 0, &["config", "check", shown(&good)]),
        ("config-check-faults.json", 1, &["config", "check", shown(&bad)]),
        ("config-diff.json", 3, &["config", "diff", shown(&good), shown(&tight)]),
        ("config-diff-same.json", 0, &["config", "diff", shown(&good), shown(&good)]),
        ("policy-check.json", 0, &["policy", "check", shown(&good)]),
        ("plan.json", 0, &["plan", "--config", shown(&good), "--lose", "aws"]),
        ("cost-tariffs.json", 0, &["cost", "tariffs", "--shipped"]),
        ("explain-code.json", 0, &["explain", "TG-2001"]),
    ];
    for (name, exit, verb) in cases {
        let out = run(&[*verb, &["-o", "json"]].concat());
        assert_eq!(code(&out), *exit, "{verb:?}: {out:?}");
        golden(name, stdout(&out));
    }
}
