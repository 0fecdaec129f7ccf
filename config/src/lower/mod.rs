//! Converts documents to a `domain::Fleet` and runs all semantic checks. An invalid value is reported and replaced by a
//! placeholder, so that one error does not hide another.

mod access;
mod api;
mod backends;
mod cells;
mod check;
mod check_options;
mod control_plane;
mod cors;
mod countries;
mod delegation;
mod dns_names;
mod dns_zones;
mod economics;
mod edges;
mod key_sources;
mod kubernetes;
mod limits;
mod listener;
mod location;
mod policy;
mod raw_paths;
mod routes;
mod rules;
mod sample;
mod selectors;
mod service;
mod sidecars;
mod tariffs;
mod text;
mod tokens;
mod upstream;
mod user_path;

use crate::diagnostic::{Severity, Sink, Src};
use crate::raw::{At, Doc, Raw};
use crate::spelling::suggestion;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Fleet, Name, Probing};

pub use countries::check_country;
pub(crate) use policy::Policy;
pub use tariffs::{TARIFF_EDITION, TariffRow, shipped_tariffs};

/// Maximum documents of one kind, within the range of the domain's indexes.
const DOCUMENTS_MAX: usize = 65_000;
const SERVICES_MAX: usize = 20_000;
const CLASSES_MAX: usize = 1_000_000;

/// The names of one kind, in fleet order.
#[derive(Debug)]
pub(crate) struct Table {
    kind: &'static str,
    by_name: BTreeMap<String, usize>,
    /// Names of documents that failed to parse. References to them are not reported.
    broken: BTreeSet<String>,
    /// A document of unknown name or kind failed to parse, so unresolved references are not reported.
    has_unnamed_broken: bool,
}

impl Table {
    fn new(kind: &'static str, names: impl Iterator<Item = String>, raw: &Raw) -> Self {
        let mut by_name = BTreeMap::new();
        for (i, name) in names.enumerate() {
            by_name.entry(name).or_insert(i);
        }
        // An empty kind or name is one that could not be read.
        let maybe_this_kind =
            raw.broken.iter().filter(|(broken_kind, _)| broken_kind == kind || broken_kind.is_empty());
        let broken: BTreeSet<String> = maybe_this_kind.map(|(_, name)| name.clone()).collect();
        let has_unnamed_broken = broken.contains("");
        Self { kind, by_name, broken, has_unnamed_broken }
    }
    /// Returns the index of `name`, or reports an error.
    fn find(&self, name: &str, src: &Src, line: usize, key: &str, sink: &mut Sink) -> Option<usize> {
        if let Some(at) = self.by_name.get(name) {
            return Some(*at);
        }
        if !self.has_unnamed_broken && !self.broken.contains(name) {
            let known: Vec<&str> = self.by_name.keys().map(String::as_str).collect();
            let mut fix = format!("declare a document of kind {} with this name", self.kind);
            if !known.is_empty() {
                fix += &format!(", or {}", suggestion(name, &known));
            }
            sink.error(src, line, key, format!("there is no {} `{name}`", self.kind), &fix);
        }
        None
    }
    /// Like [`Self::find`], for a name that carries its line.
    fn at(&self, name: &At<String>, src: &Src, key: &str, sink: &mut Sink) -> Option<usize> {
        self.find(&name.value, src, name.line, key, sink)
    }
}

/// All name tables, built first so that file order does not matter.
#[derive(Debug)]
pub(crate) struct Tables {
    pub(crate) providers: Table,
    pub(crate) areas: Table,
    pub(crate) regions: Table,
    pub(crate) groups: Table,
}

/// The fleet built so far, with source positions for later checks.
#[derive(Debug, Default)]
pub(crate) struct PartialFleet {
    pub(crate) fleet: Fleet,
    /// Position of each class.
    pub(crate) class_at: Vec<SourcePosition>,
    /// Position of each endpoint.
    pub(crate) endpoint_at: Vec<SourcePosition>,
    /// Position of each reference.
    pub(crate) reference_at: Vec<SourcePosition>,
    /// Position of each service's listener.
    pub(crate) listener_at: Vec<SourcePosition>,
    /// Regions, classes or endpoints had errors, so fleet-wide checks would be misleading.
    pub(crate) incomplete: bool,
}

/// A position in a file.
#[derive(Debug, Clone)]
pub(crate) struct SourcePosition {
    pub(crate) src: Src,
    pub(crate) line: usize,
    pub(crate) key: String,
    /// Lines of nested keys, such as `(".match", 12)`. In block style each key has its own line.
    pub(crate) nested_lines: Vec<(String, usize)>,
}

impl SourcePosition {
    /// The line of `nested_key`, or of its nearest ancestor that has one.
    fn line_of(&self, nested_key: &str) -> usize {
        let is_self_or_ancestor = |key: &str| {
            nested_key.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        let best =
            self.nested_lines.iter().filter(|(key, _)| is_self_or_ancestor(key)).max_by_key(|(key, _)| key.len());
        best.map_or(self.line, |(_, line)| *line)
    }
}

/// The position of the last document of a kind, where a missing one would be added.
fn last_of<'a>(raw: &'a Raw, kind: &str) -> Option<(&'a Src, usize)> {
    fn last<S>(docs: &[Doc<S>]) -> Option<(&Src, usize)> {
        let position = |d: &&Doc<S>| (d.src.file.to_string(), d.src.offset);
        docs.iter().max_by_key(position).map(|d| (&d.src, d.name.line))
    }
    match kind {
        "Provider" => last(&raw.providers),
        "Area" => last(&raw.areas),
        "Region" => last(&raw.regions),
        "Vantage" => last(&raw.vantages),
        "Reference" => last(&raw.references),
        "ClientGroup" => last(&raw.groups),
        "DnsName" => last(&raw.dns_names),
        "DnsZone" => last(&raw.dns_zones),
        _ => last(&raw.services),
    }
}

/// The result of [`lower`]. It may hold placeholders if an error was reported.
#[derive(Default)]
pub(crate) struct Lowered {
    pub(crate) fleet: Fleet,
    pub(crate) policy: Policy,
    pub(crate) tariffs: Vec<TariffRow>,
}

/// Builds the fleet from `raw` and runs all semantic checks.
pub(crate) fn lower(mut raw: Raw, sink: &mut Sink, exposures: &mut Sink) -> Lowered {
    sort(&mut raw.providers, "Provider", sink);
    sort(&mut raw.areas, "Area", sink);
    sort(&mut raw.regions, "Region", sink);
    sort(&mut raw.services, "Service", sink);
    sort(&mut raw.vantages, "Vantage", sink);
    sort(&mut raw.references, "Reference", sink);
    sort(&mut raw.groups, "ClientGroup", sink);
    sort(&mut raw.rules, "Rules", sink);
    sort(&mut raw.policies, "Policy", sink);
    sort(&mut raw.economics, "Economics", sink);
    sort(&mut raw.pools, "Pool", sink);
    sort(&mut raw.workloads, "Workload", sink);
    sort(&mut raw.budgets, "Budget", sink);
    sort(&mut raw.tariffs, "Tariff", sink);
    sort(&mut raw.clusters, "Cluster", sink);
    sort(&mut raw.placements, "Placement", sink);
    sort(&mut raw.workload_kinds, "WorkloadKind", sink);
    sort(&mut raw.sidecars, "Sidecar", sink);
    sort(&mut raw.control_planes, "ControlPlane", sink);
    sort(&mut raw.cells, "Cell", sink);
    sort(&mut raw.dns_names, "DnsName", sink);
    sort(&mut raw.dns_zones, "DnsZone", sink);
    sort(&mut raw.access, "Access", sink);
    if !is_within_limits(&raw, sink) {
        return Lowered::default();
    }
    require_kinds(&raw, sink);
    let tables = Tables {
        providers: Table::new("Provider", names(&raw.providers), &raw),
        areas: Table::new("Area", names(&raw.areas), &raw),
        regions: Table::new("Region", names(&raw.regions), &raw),
        groups: Table::new("ClientGroup", names(&raw.groups), &raw),
    };
    let mut built = PartialFleet { incomplete: !raw.broken.is_empty(), ..PartialFleet::default() };
    location::lower(&raw, &tables, &mut built, sink);
    service::lower(&raw, &tables, &mut built, sink);
    kubernetes::lower(&raw, &tables, &mut built, sink);
    sidecars::lower(&raw, &mut built, sink);
    built.fleet.ingress.edges = edges::lower(&raw, &tables, &built, sink);
    built.fleet.ingress.names = dns_names::lower(&raw, &tables, &built, sink);
    built.fleet.ingress.zones = dns_zones::lower(&raw, &tables, sink);
    built.fleet.control_plane = control_plane::lower(&raw, &tables, sink);
    built.fleet.access = access::lower(&raw, sink);
    built.fleet.cells = cells::lower(&raw, &tables, &built, sink);
    built.fleet.rules = rules::lower(&raw, &built.fleet, sink);
    built.fleet.probing = sample::lower(&raw, &built, sink);
    check::check_fleet(&raw, &built, sink);
    if !built.incomplete {
        check::exposures(&raw, &built, exposures);
    }
    let policy = policy::lower(&raw, sink);
    let (economics, tariffs) = economics::lower(&raw, &tables, &built, sink).unzip();
    if let Some(economics) = &economics {
        economics::warn_unpriced_hops(&raw, economics, &built.fleet, exposures);
    }
    Lowered { fleet: Fleet { economics, ..built.fleet }, policy, tariffs: tariffs.unwrap_or_default() }
}

fn names<S>(docs: &[Doc<S>]) -> impl Iterator<Item = String> {
    docs.iter().map(|d| d.name.value.clone())
}

/// Sorts by name, reporting and removing duplicates.
fn sort<S>(docs: &mut Vec<Doc<S>>, kind: &str, sink: &mut Sink) {
    docs.sort_by_key(|d| (d.name.value.clone(), d.src.file.to_string(), d.src.offset));
    // The name and the `file:line` of the last document that was not a duplicate.
    let mut first: Option<(String, String)> = None;
    docs.retain(|d| {
        let here = format!("{}:{}", d.src.file, d.src.offset + d.name.line);
        match &first {
            Some((name, position)) if *name == d.name.value => {
                let what = format!("{kind} `{name}` is declared twice, first at {position}");
                sink.error(&d.src, d.name.line, "name", what, "remove or rename one of them");
                false
            }
            _ => {
                first = Some((d.name.value.clone(), here));
                true
            }
        }
    });
}

/// Reports each kind that has too many entries. It only counts, so that such a fleet is refused before any costly work.
fn is_within_limits(raw: &Raw, sink: &mut Sink) -> bool {
    let classes = raw.services.iter().map(|s| s.spec.declared_classes().len().max(1)).sum();
    let endpoints = raw.services.iter().filter_map(|s| Some(s.spec.endpoints.as_ref()?.value.len())).sum();
    let counts: [(&str, usize, usize); 12] = [
        ("Provider", raw.providers.len(), DOCUMENTS_MAX),
        ("Area", raw.areas.len(), DOCUMENTS_MAX),
        ("Region", raw.regions.len(), DOCUMENTS_MAX),
        ("Vantage", raw.vantages.len(), DOCUMENTS_MAX),
        ("Reference", raw.references.len(), DOCUMENTS_MAX),
        ("ClientGroup", raw.groups.len(), DOCUMENTS_MAX),
        ("Cluster", raw.clusters.len(), DOCUMENTS_MAX),
        ("DnsName", raw.dns_names.len(), DOCUMENTS_MAX),
        ("DnsZone", raw.dns_zones.len(), DOCUMENTS_MAX),
        ("Service", raw.services.len(), SERVICES_MAX),
        ("residency class", classes, CLASSES_MAX),
        ("endpoint", endpoints, Probing::ENDPOINTS_MAX),
    ];
    let mut is_within = true;
    for (kind, count, limit) in counts {
        if count > limit {
            let what = format!("{count} entries of {kind} exceed the limit of {limit}");
            sink.fleet_wide(Severity::Error, last_of(raw, kind), "", what, "split the fleet");
            is_within = false;
        }
    }
    is_within
}

fn require_kinds(raw: &Raw, sink: &mut Sink) {
    let required = [
        ("Provider", raw.providers.len()),
        ("Region", raw.regions.len()),
        ("Service", raw.services.len()),
        ("ClientGroup", raw.groups.len()),
    ];
    for (kind, count) in required {
        if count == 0 && !raw.may_have_unparsed(kind) {
            let fix = format!("declare at least one document of kind {kind}");
            sink.fleet_wide(Severity::Error, None, "", format!("the fleet has no {kind}"), &fix);
        }
    }
}

/// Validates a name. An invalid one is reported and replaced by a placeholder.
fn name(text: &At<String>, src: &Src, key: &str, sink: &mut Sink) -> Name {
    Name::new(&text.value).unwrap_or_else(|error| {
        let what = format!("`{}` is not a valid name", text.value);
        sink.error(src, text.line, key, what, &format!("write {}", error.expected));
        placeholder_name()
    })
}

/// The placeholder for an invalid name. It never leaves this crate, because an error is always reported with it.
fn placeholder_name() -> Name {
    Name::new("x").unwrap_or_else(|_| unreachable!("`x` is a valid name"))
}
