//! Checks the dependency rules of ARCHITECTURE.md: which crate may use which, and which code must stay free of I/O.

use anyhow::{Context, Result};
use serde_json::Value;
use std::path::Path;

/// The workspace crates that each library or small program may use, without their `tidegate-` prefix.
const ALLOWED: &[(&str, &[&str])] = &[
    ("domain", &[]),
    ("proto", &["tonic-prost-build"]),
    ("tonic-prost-build", &[]),
    ("process", &[]),
    ("xds", &[]),
    ("jwks", &[]),
    ("yaml", &[]),
    ("runs", &[]),
    ("balance", &[]),
    ("xtask", &[]),
    ("wait", &[]),
    ("api", &["domain"]),
    ("health", &["domain"]),
    ("planner", &["domain", "health"]),
    ("identity", &["jwks", "process"]),
    ("config", &["domain", "jwks", "process", "yaml"]),
    ("feeds", &["domain", "process", "yaml"]),
    ("detector", &["domain", "identity", "process", "proto"]),
    ("dns", &["domain", "proto"]),
    ("kubernetes", &["domain", "proto", "volumes"]),
    ("store", &["domain", "proto"]),
    ("global", &["domain", "store"]),
    ("cells", &["domain", "global", "store"]),
    ("volumes", &["domain", "global", "proto", "store"]),
    ("store-conformance", &["domain", "store"]),
    ("store-consul", &["global", "process", "store"]),
    ("store-etcd", &["process", "store"]),
    ("translate", &["domain", "jwks", "proto", "xds"]),
    ("failover", &["domain", "global", "identity", "proto", "store"]),
    ("controller", &["balance", "cells", "domain", "global", "planner", "store", "volumes"]),
    ("readiness", &["api", "controller", "domain", "planner"]),
    ("conditions", &["api", "controller", "domain", "planner", "readiness"]),
    ("incidents", &["api", "controller", "domain", "process", "proto", "store"]),
    ("access", &["api", "config", "controller", "domain", "jwks"]),
    ("report", &["api", "config", "domain", "planner", "process", "store"]),
    ("backtest", &["config", "controller", "domain", "planner", "process"]),
    ("cluster-agent", &["domain", "identity", "kubernetes", "process", "proto", "volumes"]),
    ("csi-gate", &["domain", "identity", "kubernetes", "process", "proto", "volumes"]),
    ("dns-server", &["detector", "dns", "domain", "health-prober", "identity", "process", "proto"]),
    ("edge-proxy", &["balance", "identity", "process", "proto", "xds"]),
    ("health-prober", &["config", "detector", "domain", "identity", "process", "proto"]),
    (
        "replica-agent",
        &[
            "config",
            "domain",
            "failover",
            "global",
            "identity",
            "process",
            "proto",
            "store",
            "store-consul",
            "store-etcd",
        ],
    ),
    // The harness observes the product from outside, so it must not share the code that decides.
    ("harness", &["api", "config", "domain", "feeds", "identity", "process", "proto", "wait", "xds", "yaml"]),
    // So do the benchmarks of real processes. Only those that `cargo bench` runs call that code.
    ("benches", &["api", "config", "domain", "harness", "identity", "process", "proto", "wait", "xds"]),
];
/// These may use any library.
const PROGRAMS: &[&str] = &["xds-server", "tidegate", "simulator"];
/// These may use anything, the harness and programs included.
const TESTS: &[&str] = &["decisions", "e2e", "features"];
/// These exist for tests, and so are not among the libraries that programs may use.
const TEST_SUPPORT: &[&str] = &["benches", "harness", "store-conformance", "wait"];
/// Additional crates that a crate's tests may use.
const ALLOWED_IN_TESTS: &[(&str, &[&str])] = &[
    ("access", &["store"]),
    ("benches", &["backtest", "controller", "planner"]),
    ("controller", &["config", "translate"]),
    ("csi-gate", &["wait"]),
    ("dns", &["config"]),
    ("dns-server", &["wait"]),
    ("edge-proxy", &["wait"]),
    ("feeds", &["wait"]),
    ("readiness", &["config"]),
    ("store", &["store-conformance"]),
    ("translate", &["tempfile", "tokio", "tokio-stream", "tonic"]),
    ("xds", &["wait"]),
    ("xds-server", &["store-conformance", "wait"]),
];

/// Libraries for sockets, files, runtimes, randomness or logging.
const IO: &str = "tokio tokio-util tokio-stream futures hyper hyper-util tonic axum tower reqwest http pingora rustls \
    tokio-rustls redb foca nix tempfile rand getrandom fastrand tracing tracing-subscriber prometheus clap arc-swap \
    backon mimalloc anyhow";
/// Libraries for encodings and hashes.
const ENCODINGS: &str = "serde serde_json serde-saphyr granit-parser schemars utoipa prost aws-lc-rs regorus";

/// Libraries that a pure crate must not depend on.
const PURE_CRATES: &[(&str, &[&str])] = &[
    ("domain", &[IO, ENCODINGS]),
    ("health", &[IO, ENCODINGS]),
    ("balance", &[IO, ENCODINGS]),
    ("planner", &[IO, ENCODINGS]),
    ("translate", &[IO]),
    ("dns", &[IO]),
    ("cells", &[IO]),
    ("volumes", &[IO]),
    ("runs", &[IO]),
    ("controller", &[IO]),
    ("api", &[IO]),
    ("readiness", &[IO]),
    ("conditions", &[IO]),
    ("incidents", &[IO]),
    ("access", &[IO]),
];
/// Libraries that a pure module must not name, although its crate depends on them.
const PURE_MODULES: &[(&str, &[&str])] = &[
    ("crates/failover/src/core", &[IO, ENCODINGS]),
    ("crates/detector/src/probe", &[IO, ENCODINGS]),
    ("crates/store/src/record", &[IO]),
];
/// Parts of the standard library that a pure module must not use. The iteration order of a hash map is random.
const IMPURE_STD: &[&str] = &[
    "std::fs",
    "std::net::Tcp",
    "std::net::Udp",
    "std::env",
    "std::thread",
    "Instant",
    "SystemTime",
    "HashMap",
    "HashSet",
];

pub(super) fn check_crates(metadata: &Value, violations: &mut Vec<String>) {
    let members: Vec<&Value> = array(&metadata["packages"]).iter().filter(|p| p["source"].is_null()).collect();
    for package in &members {
        let from = short_name(package);
        if !ALLOWED.iter().any(|(name, _)| *name == from) && !PROGRAMS.contains(&from) && !TESTS.contains(&from) {
            violations.push(format!("crate `{from}` has no rule in xtask/src/tidy/dependencies.rs"));
            continue;
        }
        for dependency in array(&package["dependencies"]) {
            let to = short_name(dependency);
            if to == from || (dependency["kind"] == "dev" && lookup(ALLOWED_IN_TESTS, from).contains(&to)) {
                continue;
            }
            let in_workspace = members.iter().any(|member| member["name"] == dependency["name"]);
            let is_library = !TEST_SUPPORT.contains(&to) && dependency["name"] != to;
            let allowed = if in_workspace {
                lookup(ALLOWED, from).contains(&to) || TESTS.contains(&from) || (PROGRAMS.contains(&from) && is_library)
            } else {
                !words(lookup(PURE_CRATES, from)).any(|library| library == to)
            };
            if !allowed {
                violations.push(format!("`{from}` must not depend on `{to}`"));
            }
        }
    }
}

/// Checks one source file, whose `path` is relative to the repository's root.
pub(super) fn check_module(path: &str, text: &str, violations: &mut Vec<String>) {
    let Some((_, banned)) = PURE_MODULES.iter().find(|(module, _)| path.starts_with(module)) else { return };
    let libraries = words(banned).map(|library| format!("{}::", library.replace('-', "_")));
    for name in libraries.chain(IMPURE_STD.iter().map(|name| (*name).to_owned())) {
        let starts_word = |line: &str, at: usize| !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_');
        let mut code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        if code.any(|line| line.match_indices(&name).any(|(at, _)| starts_word(line, at))) {
            violations.push(format!("{path} must stay pure, but uses `{name}`"));
        }
    }
}

/// Reports entries of `[workspace.dependencies]` that no crate uses.
pub(super) fn check_unused(root: &Path, metadata: &Value, violations: &mut Vec<String>) -> Result<()> {
    let text = std::fs::read_to_string(root.join("Cargo.toml")).context("Cargo.toml")?;
    violations.extend(unused(&text.parse().context("Cargo.toml")?, metadata));
    Ok(())
}

fn unused(manifest: &toml::Table, metadata: &Value) -> Vec<String> {
    let members = array(&metadata["packages"]).iter().filter(|p| p["source"].is_null());
    let used: Vec<&str> = members.flat_map(|p| array(&p["dependencies"])).filter_map(|d| d["name"].as_str()).collect();
    let declared = manifest.get("workspace").and_then(|w| w.get("dependencies")).and_then(toml::Value::as_table);
    (declared.into_iter().flatten())
        .filter(|(name, entry)| !used.contains(&entry.get("package").and_then(toml::Value::as_str).unwrap_or(name)))
        .map(|(name, _)| format!("no crate uses `{name}` of [workspace.dependencies]"))
        .collect()
}

fn array(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn short_name(package: &Value) -> &str {
    package["name"].as_str().unwrap_or_default().trim_start_matches("tidegate-")
}

fn lookup<'a>(table: &[(&str, &'a [&'a str])], key: &str) -> &'a [&'a str] {
    table.iter().find(|(name, _)| *name == key).map_or(&[], |(_, list)| list)
}

fn words<'a>(lists: &'a [&'a str]) -> impl Iterator<Item = &'a str> {
    lists.iter().flat_map(|list| list.split_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn is_allowed(from: &str, to: &str, kind: Option<&str>) -> bool {
        let mut packages = vec![json!({"name": from, "dependencies": [{"name": to, "kind": kind}]})];
        packages.extend(to.starts_with("tidegate").then(|| json!({"name": to})));
        let mut violations = Vec::new();
        check_crates(&json!({ "packages": packages }), &mut violations);
        violations.is_empty()
    }

    #[test]
    fn only_listed_workspace_dependencies_are_allowed() {
        assert!(is_allowed("tidegate-controller", "tidegate-planner", None));
        assert!(is_allowed("xds-server", "tidegate-planner", None));
        assert!(!is_allowed("tidegate-planner", "tidegate-config", None));
        assert!(!is_allowed("tidegate-domain", "tidegate-api", None));
        assert!(!is_allowed("tidegate-api", "tidegate-harness", None));
        assert!(!is_allowed("xds-server", "tidegate-harness", None));
        assert!(!is_allowed("unknown-crate", "serde", None));
    }

    #[test]
    fn pure_crates_use_no_io_library_even_in_tests() {
        for library in ["hyper", "tonic", "axum", "reqwest", "futures", "aws-lc-rs", "rand", "tracing", "serde"] {
            assert!(!is_allowed("tidegate-planner", library, None), "{library}");
            assert!(!is_allowed("tidegate-planner", library, Some("dev")), "{library} in tests");
        }
    }

    #[test]
    fn exceptions_for_tests_do_not_extend_to_the_library() {
        for (from, to) in [
            ("tidegate-translate", "tokio"),
            ("tidegate-controller", "tidegate-config"),
            ("xds-server", "tidegate-wait"),
            ("xds-server", "tidegate-store-conformance"),
            ("tidegate-benches", "tidegate-planner"),
        ] {
            assert!(is_allowed(from, to, Some("dev")) && !is_allowed(from, to, None), "{from} uses {to}");
        }
        assert!(!is_allowed("tidegate-planner", "tidegate-config", Some("dev")));
    }

    #[test]
    fn io_in_a_pure_module_is_reported() {
        let mut violations = Vec::new();
        check_module("crates/failover/src/calls.rs", "use tokio::time;", &mut violations);
        check_module("crates/failover/src/core/a.rs", "// tokio::time\nuse string::x;", &mut violations);
        assert_eq!(violations, Vec::<String>::new());
        check_module("crates/failover/src/core/a.rs", "use tokio::time;\nlet t = Instant::now();", &mut violations);
        assert_eq!(violations.len(), 2);
    }

    #[test]
    fn unused_workspace_dependency_is_reported() {
        let manifest = "[workspace.dependencies]\na = \"1\"\nb = \"1\"\nc = { package = \"d\", version = \"1\" }";
        let metadata = json!({"packages": [
            {"dependencies": [{"name": "a"}, {"name": "d"}]},
            {"source": "registry", "dependencies": [{"name": "b"}]},
        ]});
        assert_eq!(unused(&manifest.parse().unwrap(), &metadata), ["no crate uses `b` of [workspace.dependencies]"]);
    }
}
