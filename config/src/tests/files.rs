//! Tests of directories: file names, encodings and limits.

use super::*;
use std::fs;
use tempfile::TempDir;

const FREEZE: &str = "apiVersion: tidegate/v1\nkind: Rules\nname: rules\nspec:\n  minDwell: 1h30m
  freeze: [{ from: 2026-12-24T00:00:00+00:00, until: 2026-12-27T00:00:00.000Z, reason: holidays }]\n";
const FREEZE_JSON: &str = "{\n\t\"kind\": \"Rules\", \"apiVersion\": \"tidegate/v1\", \"name\": \"rules\",
\t\"spec\": {\"minDwell\":\"90min\", \"freeze\": [{\"from\": \"2026-12-24T01:00:00+01:00\",
\t\t\"until\": \"2026-12-27 00:00 UTC\", \"reason\": \"holidays\"}]}\n}";

/// The example's YAML files without rules or policy, and these further files.
fn directory(more: &[(&str, &[u8])]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let example = example_payroll();
    let example = example.iter().filter(|(name, _)| !name.starts_with("policy"));
    for (name, bytes) in example.map(|(name, text)| (name.as_str(), text.as_bytes())).chain(more.iter().copied()) {
        fs::write(dir.path().join(name), bytes).unwrap();
    }
    dir
}

#[test]
fn freeze_is_read_whatever_its_name_and_encoding() {
    let utf16: Vec<u8> = format!("\u{feff}{FREEZE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, bytes) in [
        ("freeze.YAML", FREEZE.as_bytes()),
        ("freeze.Yml", format!("\u{feff}{}", FREEZE.replace('\n', "\r")).as_bytes()),
        ("freeze.yaml", format!("%YAML 1.2\r\n---\r\n{}", FREEZE.replace('\n', "\r\n")).as_bytes()),
        ("freeze.yaml", &utf16),
        ("freeze.json", FREEZE_JSON.as_bytes()),
        ("freeze.JSON", format!("\u{feff}{FREEZE_JSON}").as_bytes()),
    ] {
        let loaded = load_dir(directory(&[(name, bytes)]).path()).unwrap_or_else(|errors| panic!("{errors}"));
        let rules = &loaded.fleet.rules;
        let windows: Vec<_> = rules.freeze.iter().map(|window| (window.from.0, window.until.0)).collect();
        assert_eq!(
            (rules.min_dwell, windows),
            (Millis(5_400_000), vec![(1_798_070_400_000, 1_798_329_600_000)]),
            "{name}"
        );
        assert_eq!(loaded.warnings, [], "{name}");
    }
}

#[test]
fn policy_with_a_byte_order_mark_and_cr_line_ends_has_the_same_text() {
    let mut files = example_payroll();
    *text_of(&mut files, "policy/residency.rego") = format!("\u{feff}{}", DEFAULT_POLICY.replace('\n', "\r"));
    assert_eq!(load(files).policy, load(example_payroll()).policy);
}

#[test]
fn files_that_are_not_read_are_reported() {
    let (freeze, schema) = (FREEZE.as_bytes(), json_schema().to_string());
    let files = [
        (".freeze.yaml", freeze),
        ("empty.yaml", b"".as_slice()),
        ("freeze", freeze),
        ("freeze.yaml.txt", freeze),
        ("schema.json", schema.as_bytes()),
    ];
    let dir = directory(&[&files[..], &[(".gitignore", b"*~")]].concat());
    let loaded = load_dir(dir.path()).unwrap();
    assert!(loaded.warnings.iter().map(|warning| &warning.file).eq(files.map(|file| file.0)), "{:#?}", loaded.warnings);
    assert!(loaded.skipped == loaded.warnings && loaded.fleet.rules.freeze.is_empty());
}

#[test]
fn signals_and_their_files_are_not_part_of_the_fleet() {
    let signals = "apiVersion: tidegate/v1\nkind: Signals\nname: s\nspec: { feeds: [{ path: ./prices.json }] }\n";
    let dir = directory(&[("signals.yaml", signals.as_bytes()), ("prices.json", b"[{ \"region\": \xc3")]);
    let loaded = load_dir(dir.path()).unwrap();
    assert_eq!(loaded.signals_files, [dir.path().join("signals.yaml")]);
    assert_eq!(loaded.sources, load_dir(directory(&[]).path()).unwrap().sources);
    assert_eq!(loaded.warnings, []);

    let with_freeze = format!("{signals}---\n{FREEZE}");
    let errors = load_dir(directory(&[("signals.yaml", with_freeze.as_bytes())]).path()).unwrap_err().to_string();
    assert!(errors.contains("keep it in a file of its own"), "{errors}");
}

#[test]
fn broken_json_documents_are_errors() {
    for (text, expected) in [
        (FREEZE_JSON.replace("}]}", "}}"), "freeze.json:3: cannot parse"),
        (FREEZE_JSON.replace("\"apiVersion\": \"tidegate/v1\",", ""), "freeze.json:1: apiVersion: missing"),
        (format!("[{FREEZE_JSON}]"), "freeze.json:1: the document is a list"),
    ] {
        let errors = load_dir(directory(&[("freeze.json", text.as_bytes())]).path()).unwrap_err().to_string();
        assert!(errors.contains(expected), "{errors}");
    }
}

#[test]
fn refusals_name_the_limit() {
    let dir = directory(&[]);
    fs::File::create(dir.path().join("huge.yaml")).unwrap().set_len(202_000_000).unwrap();
    fs::create_dir_all(dir.path().join("1/2/3/4/5/6/7/8/9")).unwrap();
    let errors = load_dir(dir.path()).unwrap_err().to_string();
    for limit in ["202000000 bytes exceed the limit of 32 MiB", "limit of 8 levels"] {
        assert!(errors.contains(limit), "{limit}: {errors}");
    }
}

#[test]
fn refused_file_is_not_reported_as_a_missing_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("huge.yaml");
    fs::File::create(&file).unwrap().set_len(202_000_000).unwrap();
    for path in [dir.path(), file.as_path()] {
        let errors = load_dir(path).unwrap_err();
        assert_eq!(errors.errors(), 1, "{errors}");
        assert!(errors.to_string().contains("too large"), "{errors}");
    }
}

#[test]
fn digest_follows_the_names_and_texts_of_readable_files() {
    let digest = |name: &str, bytes: &[u8]| crate::ConfigFiles::read(directory(&[(name, bytes)]).path()).digest();
    let first = digest("a.yaml", b"# one").unwrap();
    assert_eq!(digest("a.yaml", b"# one").unwrap(), first);
    assert_ne!(digest("a.yaml", b"# two").unwrap(), first);
    assert_ne!(digest("b.yaml", b"# one").unwrap(), first);
    assert_eq!(digest("a.yaml", &[0xff]), None);
}

/// Templates quote every value, and a server reads its committed documents again after an upgrade.
#[test]
fn quoted_number_is_a_number() {
    assert_eq!(fleet(&[(SERVICE, "port: 10000", "port: \"10000\"")]), fleet(&[]));
}
