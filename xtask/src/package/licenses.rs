//! Collects the licences of the code that is linked into the programs. Most require a copy in every binary distribution.

use super::file_names;
use crate::programs::PROGRAMS;
use crate::shell::{output, root};
use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// Lists every crate with its licence, then each distinct licence text once, then the notices of the console.
pub(super) fn third_party() -> Result<String> {
    let text = output("cargo", &["metadata", "--format-version=1", "--locked", "--filter-platform=host-tuple"])?;
    let metadata: Value = serde_json::from_str(&text).context("cargo metadata is not JSON")?;
    let linked = linked(&metadata);
    let mut all = "Tidegate's programs include these crates. Their source code is on crates.io.\n\n".to_owned();
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in items(&metadata["packages"]) {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        if field("source").is_empty() || !linked.contains(field("id")) {
            continue;
        }
        let name = format!("{} {}", field("name"), field("version"));
        all += &format!("{name}: {}\n", field("license"));
        let dir = Path::new(field("manifest_path")).with_file_name("");
        for file in file_names(&dir)? {
            let is_notice = ["LICEN", "COPY", "NOTICE"].iter().any(|start| file.to_uppercase().starts_with(start));
            if is_notice && dir.join(&file).is_file() {
                let text = String::from_utf8_lossy(&fs::read(dir.join(file))?).trim().to_owned();
                users.entry(text).or_default().push(name.clone());
            }
        }
    }
    for (text, names) in users {
        all += &format!("\n======== {}\n\n{text}\n", names.join(", "));
    }
    let console = fs::read_to_string(root().join("console/dist/licenses.txt")).context("the console's licences")?;
    Ok(format!("{all}\n======== The web console\n\n{console}"))
}

/// The ids of the programs' dependencies, without those that only tests and build scripts use.
fn linked(metadata: &Value) -> BTreeSet<&str> {
    let nodes: BTreeMap<_, _> = items(&metadata["resolve"]["nodes"]).map(|node| (node["id"].as_str(), node)).collect();
    let programs = items(&metadata["packages"]).filter(|package| PROGRAMS.iter().any(|name| package["name"] == *name));
    let mut pending: Vec<&str> = programs.filter_map(|package| package["id"].as_str()).collect();
    let mut found = BTreeSet::new();
    while let Some(id) = pending.pop() {
        if let Some(node) = nodes.get(&Some(id))
            && found.insert(id)
        {
            let normal = items(&node["deps"]).filter(|dep| items(&dep["dep_kinds"]).any(|use_| use_["kind"].is_null()));
            pending.extend(normal.filter_map(|dep| dep["pkg"].as_str()));
        }
    }
    found
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
