//! Splits files into documents and reports their structural errors. A broken document is skipped, but its
//! name is kept so that references to it are not reported as dangling.

use crate::diagnostic::{Sink, Src};
use crate::raw::{At, Body, Doc, FleetSpec, Raw};
use crate::spelling::suggestion;
use crate::structure;
use crate::tree::{NESTING_MAX, NODES_MAX, Node};
use schemars::JsonSchema;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::sync::Arc;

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
    for (offset, text) in split(text) {
        document(&Src::new(Arc::clone(&file), offset), &text, raw, sink);
    }
}

/// Splits at `---` and `...` in the first column, which YAML reserves for this even inside a block scalar. Returns each
/// document with the number of lines before it.
pub(crate) fn split(text: &str) -> Vec<(usize, String)> {
    let mut documents = Vec::new();
    let mut offset = 0;
    let mut current = String::new();
    for (i, line) in tidegate_process::text::normalise(text).lines().enumerate() {
        let after_marker = line.strip_prefix("---").or_else(|| line.strip_prefix("..."));
        if let Some(rest) = after_marker
            && (rest.is_empty() || rest.starts_with([' ', '\t']))
        {
            documents.push((offset, std::mem::take(&mut current)));
            offset = i;
            // Spaces replace the marker, so that the rest of its line keeps its columns.
            current.push_str("   ");
            current.push_str(rest);
        } else {
            current.push_str(line);
        }
        current.push('\n');
    }
    documents.push((offset, current));
    let is_content = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with(['#', '%']);
    documents.retain(|(_, text)| text.lines().any(is_content));
    documents
}

/// Finds a top-level key, returning its line and value. In block style this works even if the rest fails to parse.
pub(crate) fn top_level(text: &str, key: &str) -> Option<(usize, String)> {
    let in_first_column = text.lines().enumerate().find_map(|(i, line)| {
        let rest = line.strip_prefix(key)?.strip_prefix(':')?;
        let value = rest.split(" #").next().unwrap_or(rest).trim().trim_matches(['"', '\'']);
        let is_flow_style = value.ends_with([',', '}']);
        if value.is_empty() || is_flow_style { None } else { Some((i + 1, value.to_owned())) }
    });
    in_first_column.or_else(|| {
        let document = Node::parse(text)?;
        let node = document.get(key)?;
        Some((node.line(), node.text()?.to_owned()))
    })
}

fn document(src: &Src, text: &str, raw: &mut Raw, sink: &mut Sink) {
    let version = top_level(text, "apiVersion");
    let kind = top_level(text, "kind");
    let parsed = match (&version, &kind) {
        (Some((line, version)), _) if version != crate::API_VERSION => {
            let hint = format!("write `{}`, the version that this program supports", crate::API_VERSION);
            sink.error(src, *line, "apiVersion", format!("unknown version `{version}`"), &hint);
            false
        }
        (_, Some((_, kind))) if KINDS.contains(&kind.as_str()) => parse_kind(kind, src, text, raw, sink),
        (_, Some((line, kind))) if kind == SIGNALS_KIND => {
            let hint = "keep it in a file of its own, and pass that to `xds-server --signals`";
            sink.error(src, *line, "kind", "a Signals document is not part of a fleet", hint);
            false
        }
        (_, Some((line, kind))) => {
            sink.error(src, *line, "kind", format!("unknown kind `{kind}`"), &suggestion(kind, &KINDS));
            false
        }
        (_, None) => {
            missing_kind(src, text, version.is_some(), sink);
            false
        }
    };
    if !parsed {
        // Text copied from a web page can contain no-break spaces. They look like plain ones, so they are pointed out.
        if let Some(i) = text.lines().position(|line| line.contains(":\u{a0}") || line.starts_with('\u{a0}')) {
            sink.error(src, i + 1, "", "the line has a no-break space (U+00A0)", "replace it with a plain space");
        }
        let kind = kind.map(|(_, kind)| kind).filter(|kind| KINDS.contains(&kind.as_str())).unwrap_or_default();
        let (line, name) = top_level(text, "name").unwrap_or_default();
        let has_endpoints = |document: Node| document.get("spec").is_some_and(|spec| spec.get("endpoints").is_some());
        if kind == "Service" && Node::parse(text).is_some_and(|document| !has_endpoints(document)) {
            raw.unparsed_services_without_endpoints.push((src.clone(), At { value: name.clone(), line }));
        }
        // A Fleet may have declared any name of any kind, which an empty kind and name stand for.
        raw.broken.insert(if kind == "Fleet" { Default::default() } else { (kind, name) });
    }
}

fn missing_kind(src: &Src, text: &str, has_version: bool, sink: &mut Sink) {
    let Some(document) = Node::parse(text) else {
        let error = deserialize::<IgnoredAny>(text, NODES_MAX).err();
        return match error {
            Some(error) => parser_error(src, &error, "", sink),
            None => sink.error(src, 1, "", "cannot parse the document", "write a mapping with unique, plain keys"),
        };
    };
    let line = document.line();
    if !document.items().is_empty() {
        return sink.error(src, line, "", "the document is a list", "separate documents with a line of `---`");
    }
    if !has_version {
        let hint = format!("start every document with `apiVersion: {}`", crate::API_VERSION);
        sink.error(src, line, "apiVersion", "missing", &hint);
    }
    sink.error(src, line, "kind", "missing", &format!("add `kind:`, one of {}", KINDS.join(", ")));
}

fn parse_kind(kind: &str, src: &Src, text: &str, raw: &mut Raw, sink: &mut Sink) -> bool {
    match kind {
        "Provider" => take(src, text, &mut raw.providers, sink),
        "Area" => take(src, text, &mut raw.areas, sink),
        "Region" => take(src, text, &mut raw.regions, sink),
        "Service" => take(src, text, &mut raw.services, sink),
        "Vantage" => take(src, text, &mut raw.vantages, sink),
        "Reference" => take(src, text, &mut raw.references, sink),
        "ClientGroup" => take(src, text, &mut raw.groups, sink),
        "Rules" => take(src, text, &mut raw.rules, sink),
        "Policy" => take(src, text, &mut raw.policies, sink),
        "Economics" => take(src, text, &mut raw.economics, sink),
        "Pool" => take(src, text, &mut raw.pools, sink),
        "Workload" => take(src, text, &mut raw.workloads, sink),
        "Cluster" => take(src, text, &mut raw.clusters, sink),
        "Placement" => take(src, text, &mut raw.placements, sink),
        "WorkloadKind" => take(src, text, &mut raw.workload_kinds, sink),
        "Sidecar" => take(src, text, &mut raw.sidecars, sink),
        "ControlPlane" => take(src, text, &mut raw.control_planes, sink),
        "Cell" => take(src, text, &mut raw.cells, sink),
        "DnsName" => take(src, text, &mut raw.dns_names, sink),
        "DnsZone" => take(src, text, &mut raw.dns_zones, sink),
        "Access" => take(src, text, &mut raw.access, sink),
        "Fleet" => {
            let mut fleets: Vec<Doc<FleetSpec>> = Vec::new();
            let parsed = take(src, text, &mut fleets, sink);
            fleets.into_iter().for_each(|fleet| fleet.spec.expand(src, raw));
            parsed
        }
        "Budget" => take(src, text, &mut raw.budgets, sink),
        "Tariff" => take(src, text, &mut raw.tariffs, sink),
        _ => false,
    }
}

/// Parses a document into `into`, or reports all of its structural errors. An omitted `spec` counts as empty.
/// Returns whether the document is valid.
pub(crate) fn take<S>(src: &Src, text: &str, into: &mut Vec<Doc<S>>, sink: &mut Sink) -> bool
where
    S: DeserializeOwned + JsonSchema,
{
    use serde_saphyr::Error as E;
    let parsed = deserialize::<Body<S>>(text, NODES_MAX).and_then(|Body { name, spec, .. }| {
        Ok(Doc { src: src.clone(), name, spec: spec.map_or_else(|| serde_saphyr::from_str("{}"), Ok)? })
    });
    let error = match parsed {
        Ok(document) => {
            into.push(document);
            return true;
        }
        Err(error) => error,
    };
    // The typed parser stops at its first error, so the comparison with the schema reports them instead. That does not
    // check values, so the parser's error is added if it is about a value at another key, or if nothing else was found.
    let document = Node::parse(text);
    let errors = document.as_ref().map(structure::check::<S>).unwrap_or_default();
    for error in &errors {
        sink.error(src, error.line, error.path.trim_start_matches('.'), &error.what, &error.hint);
    }
    let path = document.map(|document| document.path_at(position(&error))).unwrap_or_default();
    let is_about_a_value = matches!(error.without_snippet(), E::InvalidScalar { .. } | E::Budget { .. });
    if errors.is_empty() || (is_about_a_value && errors.iter().all(|error| error.path != path)) {
        parser_error(src, &error, path.trim_start_matches('.'), sink);
    }
    false
}

/// Runs the typed parser, whose default limits are too low for a Fleet document with all endpoints of a large fleet.
fn deserialize<T: DeserializeOwned>(text: &str, nodes_max: usize) -> Result<T, serde_saphyr::Error> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! { max_nodes: nodes_max, max_events: 4 * nodes_max },
    };
    serde_saphyr::from_str_with_options(text, options)
}

/// The one-based line and column of an error, or zeros.
fn position(error: &serde_saphyr::Error) -> (usize, usize) {
    error.without_snippet().location().map_or((0, 0), |at| (at.line() as usize, at.column() as usize))
}

/// Reports an error of the typed parser in readable form.
fn parser_error(src: &Src, error: &serde_saphyr::Error, key: &str, sink: &mut Sink) {
    use serde_saphyr::Error as E;
    use serde_saphyr::budget::BudgetBreach;
    let (what, hint) = match error.without_snippet() {
        E::DuplicateMappingKey { key, .. } => {
            (format!("duplicate key `{}`", key.as_deref().unwrap_or("?")), "remove one of them".to_owned())
        }
        E::SerdeInvalidType { unexpected, expected, .. } | E::SerdeInvalidValue { unexpected, expected, .. } => {
            (format!("{unexpected} is not allowed here"), format!("write {expected}"))
        }
        E::InvalidScalar { ty, .. } => ("invalid value".to_owned(), format!("write {}", describe_type(ty, key))),
        E::Budget { breach: BudgetBreach::Nodes { .. } | BudgetBreach::Events { .. }, .. } => {
            (format!("the document exceeds the limit of {NODES_MAX} keys and values"), "split it".to_owned())
        }
        E::Budget { breach: BudgetBreach::Depth { .. }, .. } => {
            (format!("the document exceeds the limit of {NESTING_MAX} levels of nesting"), "flatten it".to_owned())
        }
        other => {
            let text = other.to_string();
            // The parser counts lines from the start of the document, not of the file.
            let first = text.lines().next().and_then(|first| first.split(" at line ").next()).unwrap_or_default();
            (format!("cannot parse: {first}"), "compare the document with `tidegate config schema`".to_owned())
        }
    };
    let (line, _) = position(error);
    sink.error(src, line, key, what, &hint);
}

/// Describes an expected Rust type in readable form.
fn describe_type(ty: &str, key: &str) -> String {
    match ty {
        "u16" if key.rsplit('.').next() == Some("port") => "a number from 1 to 65535".to_owned(),
        "u8" => "a whole number from 0 to 255".to_owned(),
        "u16" => "a whole number from 0 to 65535".to_owned(),
        "bool" => "true or false".to_owned(),
        other => format!("a value of type {other}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_split_at_yaml_document_markers() {
        let got = split("# head\n---\na: 1\nb: |\n  ---\n--- # next\nc: 2\n...\n---\n# nothing\n");
        let lines: Vec<usize> = got.iter().map(|d| d.0).collect();
        assert_eq!(lines, [1, 5]);
        assert!(got[1].1.contains("c: 2"));
    }

    #[test]
    fn too_many_nodes_are_refused_with_the_limit() {
        let text = format!("[{}]", "a,".repeat(100));
        assert!(deserialize::<Vec<String>>(&text, 200).is_ok());
        let error = deserialize::<Vec<String>>(&text, 50).unwrap_err();
        let mut sink = Sink::default();
        parser_error(&Src::new("many.yaml", 0), &error, "", &mut sink);
        let errors = sink.finish().unwrap_err().to_string();
        assert!(errors.contains("limit of 2000000 keys and values; split it"), "{errors}");
    }

    #[test]
    fn hint_for_an_unknown_kind_lists_all_kinds() {
        assert!(suggestion("x", &KINDS).starts_with("use one of"));
    }
}
