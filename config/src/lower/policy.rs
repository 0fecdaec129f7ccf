//! Resolves the Rego files that Policy documents name. Nothing is evaluated here.

use crate::diagnostic::{NO_LINE, Sink, Src};
use crate::raw::{At, Raw};
use std::collections::BTreeSet;

/// Policy and test files as (path, text), sorted by path.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Policy {
    pub(crate) files: Vec<(String, String)>,
    pub(crate) tests: Vec<(String, String)>,
}

pub(super) fn lower(raw: &Raw, sink: &mut Sink) -> Policy {
    let mut policy = Policy::default();
    let mut used = BTreeSet::new();
    for doc in &raw.policies {
        let files = &doc.spec.files;
        if files.value.is_empty() {
            let hint = "list a Rego file, or remove the document to use the built-in policy";
            sink.error(&doc.src, files.line, "spec.files", "the policy has no files", hint);
        }
        add_listed_files(&files.value, "spec.files", &doc.src, raw, &mut used, &mut policy.files, sink);
        add_listed_files(&doc.spec.tests, "spec.tests", &doc.src, raw, &mut used, &mut policy.tests, sink);
    }
    for path in raw.texts.keys().filter(|p| !used.contains(*p)) {
        if !raw.may_have_unparsed("Policy") {
            let src = Src::new(path.as_str(), 0);
            let hint = "list it under `spec.files` or `spec.tests` of a Policy document, or remove it";
            sink.warn(&src, NO_LINE, "", "no Policy lists this file", hint);
        }
    }
    if raw.policies.is_empty() && !raw.may_have_unparsed("Policy") {
        policy.files.push(("builtin/residency.rego".to_owned(), crate::DEFAULT_POLICY.to_owned()));
    }
    policy.files.sort();
    policy.tests.sort();
    policy
}

/// Adds the listed files to `into` and marks them as `used`. Reports a file that is missing or was listed before.
fn add_listed_files(
    paths: &[At<String>],
    key: &str,
    src: &Src,
    raw: &Raw,
    used: &mut BTreeSet<String>,
    into: &mut Vec<(String, String)>,
    sink: &mut Sink,
) {
    for (i, path) in paths.iter().enumerate() {
        let key = format!("{key}[{i}]");
        if !used.insert(path.value.clone()) {
            sink.error(src, path.line, &key, format!("`{}` is listed twice", path.value), "list it once");
        } else if let Some(text) = raw.texts.get(&path.value) {
            into.push((path.value.clone(), text.clone()));
        } else {
            let what = format!("there is no file `{}`", path.value);
            let hint = "write the relative path of a .rego file inside the configuration directory";
            sink.error(src, path.line, &key, what, hint);
        }
    }
}
