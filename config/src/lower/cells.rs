//! Validates the cells: each client group and each serving region belongs to exactly one.

use super::text::host_port;
use super::{PartialFleet, Tables, name};
use crate::diagnostic::Sink;
use crate::raw::{At, CellSpec, Doc, Raw};
use std::collections::BTreeMap;
use tidegate_domain::{Cell, Fleet};

const CELLS_MAX: usize = 16;
/// A cell that is cut off needs this many probers of its own to find out what it can reach.
const PROBERS_MIN: usize = 2;

/// The cell to which each client group, region or server belongs, by index.
struct Owners<'a, K> {
    docs: &'a [Doc<CellSpec>],
    cells: BTreeMap<K, usize>,
}

impl<'a, K: Ord + Clone> Owners<'a, K> {
    fn new(docs: &'a [Doc<CellSpec>]) -> Self {
        Self { docs, cells: BTreeMap::new() }
    }

    /// Gives `item` to `cell`, or reports that another cell has it.
    fn claim(&mut self, item: K, cell: usize, what: &str, line: usize, key: &str, sink: &mut Sink) {
        let owner = *self.cells.entry(item).or_insert(cell);
        if owner != cell {
            let what = format!("{what} is also in Cell `{}`", self.docs[owner].name.value);
            sink.error(&self.docs[cell].src, line, key, what, "list it in only one cell");
        }
    }

    /// The items of `cell`, sorted.
    fn of(&self, cell: usize) -> impl Iterator<Item = K> {
        self.cells.iter().filter(move |(_, owner)| **owner == cell).map(|(item, _)| item.clone())
    }
}

pub(super) fn lower(raw: &Raw, tables: &Tables, built: &PartialFleet, sink: &mut Sink) -> Vec<Cell> {
    let docs = &raw.cells;
    let fleet = &built.fleet;
    if let Some(doc) = docs.get(CELLS_MAX) {
        let what = format!("{} cells exceed the limit of {CELLS_MAX}", docs.len());
        sink.error(&doc.src, doc.name.line, "name", what, "merge some of them");
    }
    let mut regions = Owners::new(docs);
    let mut groups = Owners::new(docs);
    let mut servers = Owners::new(docs);
    // A mistyped name would also leave its region or group in no cell. To report that mistake only once, coverage is
    // checked only if every name resolves.
    let mut all_resolved = !built.incomplete;
    for (cell, Doc { src, spec, .. }) in docs.iter().enumerate() {
        for provider in &spec.providers {
            all_resolved &= tables.providers.at(provider, src, "spec.providers", sink).is_some();
            let provider_regions =
                fleet.regions.iter().enumerate().filter(|(_, r)| r.name.provider.as_str() == provider.value);
            for (at, region) in provider_regions {
                regions.claim(at, cell, &format!("region {}", region.name), provider.line, "spec.providers", sink);
            }
        }
        for region in &spec.regions {
            let key = "spec.regions";
            match tables.regions.at(region, src, key, sink) {
                Some(at) => regions.claim(at, cell, &format!("region {}", region.value), region.line, key, sink),
                None => all_resolved = false,
            }
        }
        for group in &spec.client_groups {
            let key = "spec.clientGroups";
            match tables.groups.at(group, src, key, sink) {
                Some(at) => groups.claim(at, cell, &format!("client group {}", group.value), group.line, key, sink),
                None => all_resolved = false,
            }
        }
        if spec.servers.value.is_empty() {
            let hint = "list the gRPC URL of each of the cell's servers";
            sink.error(src, spec.servers.line, "spec.servers", "the list is empty", hint);
        }
        for At { value, line } in &spec.servers.value {
            if let Some(url) = server_url(value) {
                servers.claim(url, cell, &format!("server {value}"), *line, "spec.servers", sink);
            } else {
                let hint = "write the scheme, host and gRPC port, such as `https://10.0.0.1:8401`";
                sink.error(src, *line, "spec.servers", format!("`{value}` is not a server URL"), hint);
            }
        }
    }
    let cell = |(at, doc): (usize, &Doc<CellSpec>)| Cell {
        name: name(&doc.name, &doc.src, "name", sink),
        groups: groups.of(at).map(|group| fleet.groups[group].name.clone()).collect(),
        regions: regions.of(at).map(Into::into).collect(),
        servers: servers.of(at).collect(),
    };
    let cells: Vec<Cell> = docs.iter().enumerate().map(cell).collect();
    if all_resolved && !cells.is_empty() {
        check(raw, fleet, &cells, sink);
    }
    cells
}

/// The URL in lower case and without a final slash, if it is valid.
fn server_url(text: &str) -> Option<String> {
    let url = text.strip_suffix('/').unwrap_or(text).to_ascii_lowercase();
    let address = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let (host, _) = host_port(address)?;
    // `host_port` accepts any host with or without brackets. A URL needs them around an IPv6 address, and only there.
    let is_ipv6 = host.contains(':');
    let has_brackets = address.starts_with('[');
    if is_ipv6 == has_brackets { Some(url) } else { None }
}

/// Checks that the cells cover all regions and client groups, have enough probers, and split no `oneSite` class.
fn check(raw: &Raw, fleet: &Fleet, cells: &[Cell], sink: &mut Sink) {
    for (at, (doc, region)) in raw.regions.iter().zip(&fleet.regions).enumerate() {
        if !region.vantage_only && !cells.iter().any(|cell| cell.regions.contains(&at.into())) {
            let hint = "add it to `regions` of one Cell, or its provider to `providers`";
            sink.error(&doc.src, doc.name.line, "name", format!("region {} is in no cell", region.name), hint);
        }
    }
    for (doc, group) in raw.groups.iter().zip(&fleet.groups) {
        if !cells.iter().any(|cell| cell.groups.contains(&group.name)) {
            let what = format!("client group {} is in no cell", group.name);
            sink.error(&doc.src, doc.name.line, "name", what, "add it to `clientGroups` of one Cell");
        }
    }
    let serving = || raw.cells.iter().zip(cells).filter(|(_, cell)| !cell.groups.is_empty());
    for (doc, _) in serving().filter(|(_, cell)| fleet.probers_of(cell).count() < PROBERS_MIN) {
        let what = "the cell has fewer than two probers in its own regions, so it cannot fail over while it is cut off";
        sink.warn(&doc.src, doc.name.line, "name", what, "add a Vantage in one of its regions");
    }
    if serving().count() <= 1 {
        return;
    }
    for doc in &raw.workloads {
        if let Some(At { value: true, line }) = doc.spec.one_site {
            let what = "each cell moves only its own client groups, so several cells cannot keep a class in one region";
            sink.error(&doc.src, line, "spec.oneSite", what, "remove `oneSite`, or put all client groups in one cell");
        }
    }
}
