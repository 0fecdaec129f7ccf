//! Checks the region labels of the nodes on which a workload's pods run.
//!
//! A cluster has one country in the fleet, but hybrid and virtual nodes can be anywhere.

use crate::capacity::{Node, REGION_LABEL};
use crate::kinds::{ScalableKind, object_name};
use crate::problems::shorten;
use crate::store::Group;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::cloud_regions::country_of;
use tidegate_proto::v1::workload_problem::Kind;
use tidegate_proto::v1::{DesiredWorkload, NodeLocation, NodeRegions, WorkloadProblem};

/// A message names at most this many nodes.
const NAMES_MAX: usize = 3;

/// Where the nodes of one workload are, and which of them are not known to be in a permitted country.
#[derive(Debug, Default)]
pub(crate) struct NodeFindings {
    /// The country of each forbidden node, by name.
    forbidden: BTreeMap<String, String>,
    /// Nodes whose label is missing, or names no region of the fleet.
    unknown: BTreeSet<String>,
    /// By region label.
    locations: BTreeMap<String, NodeLocation>,
}

impl NodeFindings {
    pub(crate) fn of(names: BTreeSet<&str>, nodes: &Group<Node>, regions: &NodeRegions) -> Self {
        let mut findings = Self::default();
        for name in names {
            // A key is `NAMESPACE/NAME`, and a node has no namespace.
            let node = nodes.items.get(&format!("/{name}"));
            let label = node.and_then(|node| node.region()).unwrap_or_default().to_ascii_lowercase();
            let unseen = || NodeLocation { label: label.clone(), ..NodeLocation::default() };
            let location = findings.locations.entry(label.clone()).or_insert_with(unseen);
            if regions.permitted.contains(&label) {
                continue;
            }
            if let Some(country) = forbidden_country(&label, regions) {
                if location.node.is_empty() {
                    location.node = name.to_owned();
                    location.forbidden_country = country.to_owned();
                }
                findings.forbidden.insert(name.to_owned(), country.to_owned());
            } else {
                findings.unknown.insert(name.to_owned());
            }
        }
        findings
    }

    pub(crate) fn locations(&self) -> Vec<NodeLocation> {
        self.locations.values().cloned().collect()
    }

    pub(crate) fn is_forbidden(&self, node: &str) -> bool {
        self.forbidden.contains_key(node)
    }

    pub(crate) fn problems(&self, spec: &DesiredWorkload) -> Vec<WorkloadProblem> {
        let workload = format!("{} {}/{}", ScalableKind::of(spec), spec.namespace, object_name(spec));
        let mut problems = Vec::new();
        if !self.forbidden.is_empty() {
            let effect = if spec.is_follower {
                "Calls from its application still reach them"
            } else if spec.service.is_empty() {
                "They keep running"
            } else if spec.gateway.is_some() {
                "The gateway gets no traffic while one is ready"
            } else {
                "They get no traffic"
            };
            let nodes = list(self.forbidden.iter().map(|(name, country)| format!("{name} ({country})")));
            let fix = format!("add a node affinity on {REGION_LABEL}");
            let message = format!("{workload} has pods in a country that residency forbids. {effect}; {fix}. {nodes}");
            problems.push(WorkloadProblem { kind: Kind::ForbiddenNode.into(), message: shorten(message) });
        }
        if !self.unknown.is_empty() {
            let nodes = list(self.unknown.iter().cloned());
            let fix = format!("set their label {REGION_LABEL} to a region of the fleet, or declare the one it names");
            let message = format!("{workload} has pods on nodes whose country is unknown: {fix}. {nodes}");
            problems.push(WorkloadProblem { kind: Kind::Warning.into(), message: shorten(message) });
        }
        problems
    }
}

/// The country of a label that is not permitted, if that country is known and forbidden.
fn forbidden_country<'a>(label: &str, regions: &'a NodeRegions) -> Option<&'a str> {
    if let Some(region) = regions.forbidden.iter().find(|region| region.label == label) {
        return Some(&region.country);
    }
    let permitted = &regions.permitted_countries;
    if permitted.is_empty() {
        return None;
    }
    country_of(label).filter(|country| !permitted.iter().any(|code| code == country))
}

pub(crate) fn nodes_unlisted() -> WorkloadProblem {
    let message = "listing the cluster's nodes fails, so their countries are not checked: see the agent's log";
    WorkloadProblem { kind: Kind::Warning.into(), message: message.to_owned() }
}

/// Node names are long, so a message ends with this list and loses nothing else when it is shortened.
fn list(nodes: impl ExactSizeIterator<Item = String>) -> String {
    let more = if nodes.len() > NAMES_MAX { " and others" } else { "" };
    let named: Vec<String> = nodes.take(NAMES_MAX).collect();
    format!("Nodes: {}{more}", named.join(", "))
}
