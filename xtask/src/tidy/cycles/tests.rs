//! Tests of the rules for imports, on crates that exist only in memory.

use super::*;

/// A crate of the package `p`, from the paths and texts of its files under `src`.
fn crate_of(files: &[(&str, &str)]) -> Crate {
    let read = |file: &Path| {
        let (_, text) = files.iter().find(|(name, _)| Path::new("src").join(name) == file)?;
        Some((*text).to_owned())
    };
    Crate { package: "p".to_owned(), imports: imports::of_crate(Path::new("src/lib.rs"), &read).unwrap() }
}

/// Whether the module `a` imports `b` if its text is `code`.
fn imports_b(code: &str) -> bool {
    let root = "mod a; mod b; mod c; pub use b::{Thing, Old as New}; use self::b::inner::*; pub use c::*; use std::fmt;
                fn own() {}";
    let b = "pub mod inner { pub struct Globbed; struct Private; pub use x::Passed; }";
    crate_of(&[("lib.rs", root), ("a.rs", code), ("b.rs", b), ("c.rs", "pub fn f() {}")]).imports["a"].contains_key("b")
}

/// A crate in which each module has a file of its own, and imports the modules listed with it.
fn graph(modules: &[(&str, &[&str])]) -> Crate {
    let mut root = String::new();
    let mut files = Vec::new();
    for (name, imported) in modules {
        root += &format!("mod {name};");
        files.push((format!("{name}.rs"), format!("use crate::{{{}}};", imported.join(", "))));
    }
    files.push(("lib.rs".to_owned(), root));
    crate_of(&files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect::<Vec<_>>())
}

fn cycle_violations(modules: &[(&str, &[&str])], known: &[KnownCycle]) -> Vec<String> {
    let mut violations = Vec::new();
    check_cycles(&[graph(modules)], known, &mut violations);
    violations
}

const KNOWN: &[KnownCycle] = &[KnownCycle { package: "p", modules: "a b c" }];

#[test]
fn every_way_to_name_another_module_is_an_import() {
    for code in [
        "use crate::b;",
        "use super::b::X;",
        "use crate::{c, b::{self, X}};",
        "use {std::fmt, crate::b as other};",
        "use crate::b::*;",
        "fn f() { use crate::b::X; }",
        "fn f() -> Vec<crate::b::X> { crate::c::f() }",
        "impl crate::b::Trait for X {}",
        "mod inner { use super::super::b; }",
        "fn f() { crate::b::log!(); }",
        "fn f() { format!(\"{}\", g(&[crate::b::X])); }",
        "fn f() { select! { x = X { field: super::b::f() } => {} } }",
        "macro_rules! m { () => { use $crate::{c, b::X}; } }",
        "#[command(default = crate::b::X)] struct S;",
        "#[cfg(not(test))] use crate::b;",
        "#[cfg(feature = \"test\")] use crate::b;",
        "use super::*; fn f() { b::f() }",
    ] {
        assert!(imports_b(code), "{code}");
    }
}

#[test]
fn name_that_the_root_reexports_is_an_import_of_its_module() {
    for name in ["Thing", "New", "Globbed", "Passed"] {
        assert!(imports_b(&format!("use crate::{name};")), "{name}");
    }
    for name in ["Old", "Private", "f", "fmt", "own"] {
        assert!(!imports_b(&format!("use crate::{name};")), "{name}");
    }
}

#[test]
fn test_code_comments_and_unrelated_names_are_not_imports() {
    for code in [
        "#[cfg(test)] use crate::b;",
        "#[cfg(test)] mod tests { use crate::b; }",
        "#[cfg(test)] mod without_a_file;",
        "#[cfg(any(test, feature = \"fuzzing\"))] fn f() { crate::b::f() }",
        "#[test] fn f() { crate::b::f() }",
        "impl X { #[cfg(test)] fn f() { crate::b::f() } }",
        "struct S { #[cfg(test)] field: crate::b::X }",
        "/// See [`crate::b`].\nfn f() { g(\"crate::b\") }",
        "mod inner { use super::b; }",
        "mod b {} use self::b::X; use b::Y; use other::b; use crate::c::b;",
        "fn f() { m!(crate::c::f(b), b::X, other::b) }",
    ] {
        assert!(!imports_b(code), "{code}");
    }
}

#[test]
fn submodules_in_files_count_for_their_top_level_module() {
    let found = crate_of(&[
        ("lib.rs", "mod a; mod b; mod c {} mod d {}"),
        ("a.rs", "mod x; #[path = \"elsewhere.rs\"] mod y;"),
        ("a/x.rs", "use super::d;\nuse super::super::b;"),
        ("elsewhere.rs", "use crate::c;"),
        ("b/mod.rs", "mod z;"),
        ("b/z.rs", "use crate::d;"),
    ]);
    let places = |module: &str| found.imports[module].values().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(places("a"), ["src/a/x.rs:2", "src/elsewhere.rs:1"]);
    assert_eq!(places("b"), ["src/b/z.rs:1"]);
}

#[test]
fn layers_pass() {
    assert!(cycle_violations(&[("a", &["a", "b", "c"]), ("b", &["c"]), ("c", &[])], &[]).is_empty());
}

#[test]
fn new_cycle_is_reported_with_its_files() {
    let violations = cycle_violations(&[("a", &["b"]), ("b", &["c"]), ("c", &["a", "d"]), ("d", &[])], &[]);
    let expected = "3 modules of `p` form an import cycle (a, b, c). For example:
    src/a.rs:1: `a` imports `b`
    src/b.rs:1: `b` imports `c`
    src/c.rs:1: `c` imports `a`
  Remove one of these imports";
    assert_eq!(violations.len(), 1);
    assert!(violations[0].starts_with(expected), "{}", violations[0]);
}

#[test]
fn cycle_within_a_known_one_passes_only_in_that_package() {
    let modules: &[(&str, &[&str])] = &[("a", &["b"]), ("b", &["a", "c"]), ("c", &[])];
    assert!(cycle_violations(modules, KNOWN).is_empty());
    let of_another = [KnownCycle { package: "q", modules: "a b" }];
    assert!(cycle_violations(modules, &of_another)[0].contains("form an import cycle"));
}

#[test]
fn grown_cycle_is_reported_through_its_new_module() {
    let violations = cycle_violations(&[("a", &["b"]), ("b", &["a", "c"]), ("c", &["d"]), ("d", &["a"])], KNOWN);
    assert_eq!(violations.len(), 1);
    assert!(violations[0].contains("src/d.rs:1: `d` imports `a`"), "{}", violations[0]);
}

#[test]
fn known_cycle_that_is_gone_must_leave_the_list() {
    let violations = cycle_violations(&[("a", &["b"]), ("b", &["c"]), ("c", &[])], KNOWN);
    assert_eq!(violations.len(), 1);
    assert!(violations[0].contains("remove that entry"));
}

#[test]
fn subsystem_imports_neither_another_nor_the_wiring() {
    let violations = |modules: &[(&str, &[&str])]| {
        let rule = Isolation { package: "p", subsystems: &["a", "b"], wiring: &["run"] };
        let mut violations = Vec::new();
        check_isolation(&[graph(modules)], &[rule], &mut violations);
        violations
    };
    assert!(violations(&[("a", &["base"]), ("b", &["base"]), ("base", &[]), ("run", &["a", "b"])]).is_empty());
    let found = violations(&[("a", &["b"]), ("b", &["run"]), ("run", &[])]);
    assert_eq!(found.len(), 2);
    assert!(found[0].starts_with("src/a.rs:1: the subsystem `a` must not import `b`"));
    assert!(found[1].starts_with("src/b.rs:1: the subsystem `b` must not import `run`"));
    assert!(violations(&[("a", &[])])[0].contains("has no module `b`"));
}
