//! Reads documents as the types of their kinds, and reports their structural errors. A broken document is skipped, but
//! its name is kept so that references to it are not reported as dangling.

use crate::diagnostic::{NO_LINE, Sink, Src};
use crate::document::{Document, documents};
use crate::raw::{At, Body, Doc, FleetSpec, Raw};
use crate::spelling::suggestion;
use crate::structure::{self, SpecSchema};
use schemars::{JsonSchema, SchemaGenerator};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tidegate_yaml::{ErrorKind, Node, ScalarType, YamlError};

/// Every kind of document.
const KINDS: [&str; 24] = [
    "Provider",
    "Area",
    "Region",
    "Service",
    "Vantage",
    "Reference",
    "ClientGroup",
    "Rules",
    "Policy",
    "Economics",
    "Pool",
    "Workload",
    "Budget",
    "Tariff",
    "Cluster",
    "Placement",
    "WorkloadKind",
    "Sidecar",
    "ControlPlane",
    "Cell",
    "DnsName",
    "DnsZone",
    "Access",
    "Fleet",
];

/// The kind of a server's feed settings, which are not part of a fleet.
pub(crate) const SIGNALS_KIND: &str = "Signals";

/// Reads every document of one YAML file into `raw`.
pub(crate) fn file(name: &str, text: &str, raw: &mut Raw, sink: &mut Sink) {
    let file: Arc<str> = Arc::from(name);
    for document in documents(text) {
        let src = Src::new(Arc::clone(&file), document.offset);
        if !read_document(&src, &document, raw, sink) {
            note_broken(&src, &document, raw, sink);
        }
    }
}

/// Returns whether the document is valid.
fn read_document(src: &Src, document: &Document, raw: &mut Raw, sink: &mut Sink) -> bool {
    if let Some(version) = document.header("apiVersion")
        && version.value != crate::API_VERSION
    {
        let hint = format!("write `{}`, the version that this program supports", crate::API_VERSION);
        sink.error(src, version.line, "apiVersion", format!("unknown version `{}`", version.value), &hint);
        return false;
    }
    match document.header("kind") {
        Some(At { value: kind, .. }) if KINDS.contains(&kind) => return parse_kind(kind, src, document, raw, sink),
        Some(At { value: SIGNALS_KIND, line }) => {
            let hint = "keep it in a file of its own, and pass that to `xds-server --signals`";
            sink.error(src, line, "kind", "a Signals document is not part of a fleet", hint);
        }
        Some(At { value: kind, line }) => {
            sink.error(src, line, "kind", format!("unknown kind `{kind}`"), &suggestion(kind, &KINDS));
        }
        None => missing_kind(src, document, sink),
    }
    false
}

/// Records what an invalid document may have declared.
fn note_broken(src: &Src, document: &Document, raw: &mut Raw, sink: &mut Sink) {
    // Text copied from a web page can contain no-break spaces. They look like plain ones, so they are pointed out.
    if let Some(i) = document.text.lines().position(|line| line.contains(":\u{a0}") || line.starts_with('\u{a0}')) {
        sink.error(src, i + 1, "", "the line has a no-break space (U+00A0)", "replace it with a plain space");
    }
    let kind = KINDS.into_iter().find(|kind| *kind == document.header_text("kind")).unwrap_or_default();
    let At { value: name, line } = document.header("name").unwrap_or(At { value: "", line: NO_LINE });
    let has_endpoints = document.root.get("spec").is_some_and(|spec| spec.get("endpoints").is_some());
    if kind == "Service" && document.error.is_none() && !has_endpoints {
        raw.unparsed_services_without_endpoints.push((src.clone(), At { value: name.to_owned(), line }));
    }
    // A Fleet may have declared any name of any kind, which an empty kind and name stand for.
    raw.broken.insert(if kind == "Fleet" { Default::default() } else { (kind.to_owned(), name.to_owned()) });
}

fn missing_kind(src: &Src, document: &Document, sink: &mut Sink) {
    if let Some(error) = &document.error {
        return report_yaml_error(src, error, sink);
    }
    let line = document.root.key_line();
    if !document.root.items().is_empty() {
        return sink.error(src, line, "", "the document is a list", "separate documents with a line of `---`");
    }
    if document.header("apiVersion").is_none() {
        let hint = format!("start every document with `apiVersion: {}`", crate::API_VERSION);
        sink.error(src, line, "apiVersion", "missing", &hint);
    }
    let kinds = KINDS.join(", ");
    match document.root.get("kind").filter(|kind| !kind.is_null()) {
        Some(kind) => {
            sink.error(src, kind.key_line(), "kind", "expected a single value", &format!("use one of {kinds}"))
        }
        None => sink.error(src, line, "kind", "missing", &format!("add `kind:`, one of {kinds}")),
    }
}

fn parse_kind(kind: &str, src: &Src, document: &Document, raw: &mut Raw, sink: &mut Sink) -> bool {
    match kind {
        "Provider" => take(src, document, &mut raw.providers, sink),
        "Area" => take(src, document, &mut raw.areas, sink),
        "Region" => take(src, document, &mut raw.regions, sink),
        "Service" => take(src, document, &mut raw.services, sink),
        "Vantage" => take(src, document, &mut raw.vantages, sink),
        "Reference" => take(src, document, &mut raw.references, sink),
        "ClientGroup" => take(src, document, &mut raw.groups, sink),
        "Rules" => take(src, document, &mut raw.rules, sink),
        "Policy" => take(src, document, &mut raw.policies, sink),
        "Economics" => take(src, document, &mut raw.economics, sink),
        "Pool" => take(src, document, &mut raw.pools, sink),
        "Workload" => take(src, document, &mut raw.workloads, sink),
        "Cluster" => take(src, document, &mut raw.clusters, sink),
        "Placement" => take(src, document, &mut raw.placements, sink),
        "WorkloadKind" => take(src, document, &mut raw.workload_kinds, sink),
        "Sidecar" => take(src, document, &mut raw.sidecars, sink),
        "ControlPlane" => take(src, document, &mut raw.control_planes, sink),
        "Cell" => take(src, document, &mut raw.cells, sink),
        "DnsName" => take(src, document, &mut raw.dns_names, sink),
        "DnsZone" => take(src, document, &mut raw.dns_zones, sink),
        "Access" => take(src, document, &mut raw.access, sink),
        "Fleet" => {
            let mut fleets: Vec<Doc<FleetSpec>> = Vec::new();
            let parsed = take(src, document, &mut fleets, sink);
            fleets.into_iter().for_each(|fleet| fleet.spec.expand(src, raw));
            parsed
        }
        "Budget" => take(src, document, &mut raw.budgets, sink),
        "Tariff" => take(src, document, &mut raw.tariffs, sink),
        _ => false,
    }
}

/// Reads a document into `into`, or reports all of its structural errors. Returns whether the document is valid.
pub(crate) fn take<S>(src: &Src, document: &Document, into: &mut Vec<Doc<S>>, sink: &mut Sink) -> bool
where
    S: DeserializeOwned + JsonSchema,
{
    if let Some(error) = &document.error {
        report_yaml_error(src, error, sink);
        return false;
    }
    match read_body(src, &document.root) {
        Ok(valid) => {
            into.push(valid);
            true
        }
        Err(error) => {
            report_structure(src, &document.root, SchemaGenerator::subschema_for::<S>, &error, sink);
            false
        }
    }
}

/// An omitted `spec` counts as empty.
fn read_body<S: DeserializeOwned>(src: &Src, root: &Node) -> Result<Doc<S>, YamlError> {
    let Body { name, spec, .. } = root.read()?;
    let spec = match spec {
        Some(spec) => spec,
        None => Node::empty_map(root.key_line()).read()?,
    };
    Ok(Doc { src: src.clone(), name, spec })
}

/// Reading stops at its `first` error, so a comparison with the schema reports the errors instead. That does not check
/// values, so `first` is added if it is about a value at another key, or if nothing else was found.
fn report_structure(src: &Src, root: &Node, spec: SpecSchema, first: &YamlError, sink: &mut Sink) {
    let errors = structure::check(root, spec);
    let mut is_reported = false;
    for error in &errors {
        let path = error.path.trim_start_matches('.');
        is_reported |= path == first.path();
        sink.error(src, error.line, path, &error.what, &error.hint);
    }
    let is_about_a_value = matches!(first.kind(), ErrorKind::InvalidScalar(_));
    if errors.is_empty() || (is_about_a_value && !is_reported) {
        report_yaml_error(src, first, sink);
    }
}

fn report_yaml_error(src: &Src, error: &YamlError, sink: &mut Sink) {
    let mut report = |what: &str, hint: &str| sink.error(src, error.line(), error.path(), what, hint);
    let what = error.kind().to_string();
    let is_port = error.path().rsplit('.').next() == Some("port");
    match error.kind() {
        ErrorKind::InvalidScalar(ScalarType::Integer { max, .. }) if is_port => {
            report("invalid value", &format!("write a number from 1 to {max}"));
        }
        ErrorKind::InvalidScalar(wanted) => report("invalid value", &format!("write {wanted}")),
        ErrorKind::DuplicateKey(_) => report(&what, "remove one of them"),
        ErrorKind::NoValue => report("the key has no value", "add one"),
        ErrorKind::TooManyNodes | ErrorKind::TooMuchText => report(&what, "split it"),
        ErrorKind::TooDeep => report(&what, "flatten it"),
        ErrorKind::Other(_) => {
            report(&format!("cannot parse: {what}"), "compare the document with `tidegate config schema`");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_for_an_unknown_kind_lists_all_kinds() {
        assert!(suggestion("x", &KINDS).starts_with("use one of"));
    }
}
