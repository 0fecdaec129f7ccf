//! Expands each label selector into its Deployments, which are then scaled like any other workload, and folds their
//! reports into one.
//!
//! A selector matches only Deployments, by their own `metadata.labels`, including those deployed later. `labels: {}`
//! selects all of a namespace, except Tidegate's own, which have the label `app.kubernetes.io/part-of: tidegate`.

mod merge;

use crate::Key;
use crate::reports::Snapshot;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::DeploymentName;
use tidegate_kubernetes::{Cluster, MemberFinder, Members, Observation, problems};
use tidegate_proto::v1::{DesiredWorkload, WorkloadProblem, WorkloadReport};

/// A label selector of the desired state, and what it matches at present.
#[derive(Debug)]
struct Selection<'a> {
    spec: &'a DesiredWorkload,
    members: Members,
}

/// The watches of the selectors.
#[derive(Debug, Default)]
pub(crate) struct Selectors {
    finders: BTreeMap<Key, MemberFinder>,
}

impl Selectors {
    pub(crate) fn expand<'a>(&mut self, cluster: &Cluster, listed: &'a [DesiredWorkload]) -> Expansion<'a> {
        // Dropped last, so that a watch which an old and a new selector share keeps running.
        let mut previous = std::mem::take(&mut self.finders);
        let mut selections = Vec::new();
        for spec in listed.iter().filter(|spec| !spec.namespace.is_empty()) {
            let Some(selector) = selector_of(spec) else { continue };
            let key = key_of(spec);
            let mut finder = previous.remove(&key).unwrap_or_else(|| MemberFinder::new(cluster, &spec.namespace));
            let members = finder.find(cluster, spec, &selector);
            selections.extend(members.map(|members| Selection { spec, members }));
            self.finders.insert(key, finder);
        }
        Expansion::new(listed, selections)
    }
}

fn key_of(spec: &DesiredWorkload) -> Key {
    (spec.namespace.clone(), spec.deployment.clone())
}

fn selector_of(spec: &DesiredWorkload) -> Option<String> {
    let name = DeploymentName { namespace: String::new(), name: spec.deployment.clone() };
    name.selector().map(str::to_owned)
}

/// The desired state of one pass, in terms of single workloads.
#[derive(Debug)]
pub(crate) struct Expansion<'a> {
    listed: &'a [DesiredWorkload],
    selections: Vec<Selection<'a>>,
    /// The selectors that match each Deployment.
    matched_by: BTreeMap<Key, Vec<&'a DesiredWorkload>>,
}

impl<'a> Expansion<'a> {
    fn new(listed: &'a [DesiredWorkload], selections: Vec<Selection<'a>>) -> Self {
        let mut matched_by: BTreeMap<Key, Vec<&'a DesiredWorkload>> = BTreeMap::new();
        for Selection { spec, members } in &selections {
            for name in &members.names {
                matched_by.entry((spec.namespace.clone(), name.clone())).or_default().push(*spec);
            }
        }
        Self { listed, selections, matched_by }
    }

    /// The listed workloads in their order of priority, with each selector replaced by its members. A member of
    /// several selectors is repeated.
    pub(crate) fn workloads(&self) -> Vec<Cow<'a, DesiredWorkload>> {
        let mut workloads = Vec::new();
        for spec in self.listed {
            if selector_of(spec).is_none() {
                workloads.push(Cow::Borrowed(spec));
                continue;
            }
            let selection = self.selections.iter().find(|selection| std::ptr::eq(selection.spec, spec));
            for name in selection.into_iter().flat_map(|selection| &selection.members.names) {
                workloads.extend(member_spec(name, self.selectors_of(spec, name)).map(Cow::Owned));
            }
        }
        workloads
    }

    /// Replaces the members' observations by one for each selector. A selector is left out until all of its members
    /// have been observed, so that servers never take some of them for all.
    pub(crate) fn fold(&self, snapshot: &mut Snapshot) {
        for selection in &self.selections {
            if let Some(report) = self.report(selection, snapshot) {
                let observation = Observation { report, ..Observation::default() };
                snapshot.workloads.insert(key_of(selection.spec), Arc::new(observation));
            }
        }
        for member in self.matched_by.keys() {
            snapshot.workloads.remove(member);
        }
    }

    fn report(&self, selection: &Selection<'_>, snapshot: &Snapshot) -> Option<WorkloadReport> {
        let Selection { spec, members } = selection;
        let mut reports = Vec::new();
        for name in &members.names {
            reports.push(&snapshot.workloads.get(&(spec.namespace.clone(), name.clone()))?.report);
        }
        let mut report = merge::reports(&reports, spec.forbidden);
        report.namespace.clone_from(&spec.namespace);
        report.deployment.clone_from(&spec.deployment);
        report.members.clone_from(&members.names);
        report.is_name_resolved = true;
        report.problems.extend(members.problem.clone());
        report.problems.extend(members.names.iter().filter_map(|name| self.overlap(spec, name)));
        problems::sort(&mut report.problems);
        Some(report)
    }

    /// The selectors that match the Deployment `name` in the namespace of `spec`.
    fn selectors_of(&self, spec: &DesiredWorkload, name: &str) -> &[&'a DesiredWorkload] {
        self.matched_by.get(&(spec.namespace.clone(), name.to_owned())).map(Vec::as_slice).unwrap_or_default()
    }

    fn overlap(&self, spec: &DesiredWorkload, name: &str) -> Option<WorkloadProblem> {
        let selectors = self.selectors_of(spec, name);
        let texts: Vec<&str> = selectors.iter().map(|selector| selector.deployment.as_str()).collect();
        is_disputed(selectors).then(|| problems::overlapping_selectors(&spec.namespace, name, &texts))
    }
}

/// Whether the selectors of one Deployment may want different counts. Those that are all forbidden agree on none.
fn is_disputed(selectors: &[&DesiredWorkload]) -> bool {
    selectors.len() > 1 && selectors.iter().any(|selector| !selector.forbidden)
}

/// The spec of the Deployment `name`, from the selectors that match it.
fn member_spec(name: &str, selectors: &[&DesiredWorkload]) -> Option<DesiredWorkload> {
    let largest = *selectors.iter().max_by_key(|selector| (!selector.forbidden, selector.replicas))?;
    let mut spec = DesiredWorkload { deployment: name.to_owned(), skipped: Vec::new(), ..largest.clone() };
    if is_disputed(selectors) {
        // Each selector knows only its own need, so lowering the count could starve the other application.
        spec.rules.get_or_insert_default().paused = true;
        // One application may not run here, and the other needs the pods. They are neither started nor stopped.
        if selectors.iter().any(|selector| selector.forbidden) {
            spec.replicas = None;
        }
    }
    Some(spec)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_proto::v1::workload_problem::Kind;

    fn spec(name: &str, replicas: u32) -> DesiredWorkload {
        DesiredWorkload {
            namespace: "shop".to_owned(),
            deployment: name.to_owned(),
            replicas: Some(replicas),
            ..DesiredWorkload::default()
        }
    }

    fn selection<'a>(spec: &'a DesiredWorkload, names: &[&str]) -> Selection<'a> {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Selection { spec, members: Members { names, problem: None } }
    }

    /// The reports that remain after folding, if the workloads in `observed` have one.
    fn folded(expansion: &Expansion<'_>, observed: &[&str]) -> Vec<WorkloadReport> {
        let mut snapshot = Snapshot::default();
        for name in observed {
            snapshot.workloads.insert(("shop".to_owned(), (*name).to_owned()), Arc::default());
        }
        expansion.fold(&mut snapshot);
        snapshot.workloads.values().map(|observation| observation.report.clone()).collect()
    }

    #[test]
    fn members_get_the_count_and_are_reported_only_together() {
        let listed = [spec("{tier=backend}", 3), spec("web", 5)];
        let expansion = Expansion::new(&listed, vec![selection(&listed[0], &["ads", "cart"])]);
        let workloads: Vec<DesiredWorkload> = expansion.workloads().into_iter().map(Cow::into_owned).collect();
        assert_eq!(workloads, [spec("ads", 3), spec("cart", 3), spec("web", 5)]);
        assert_eq!(folded(&expansion, &["ads"]), []);
        let reports = folded(&expansion, &["ads", "cart"]);
        assert_eq!(reports.len(), 1);
        assert_eq!(reports[0].deployment, "{tier=backend}");
        assert_eq!(reports[0].members, ["ads", "cart"]);
    }

    #[test]
    fn member_of_two_selectors_gets_the_larger_count_and_is_not_lowered() {
        let listed = [spec("{app=shop}", 2), spec("{tier=backend}", 6)];
        let selections = listed.iter().map(|spec| selection(spec, &["cart"])).collect();
        let expansion = Expansion::new(&listed, selections);
        let cart = expansion.workloads().remove(0);
        assert_eq!(cart.replicas, Some(6));
        assert!(cart.rules.unwrap().paused);
        let kinds: Vec<Kind> = folded(&expansion, &["cart"]).iter().map(|report| report.problems[0].kind()).collect();
        assert_eq!(kinds, [Kind::Conflict, Kind::Conflict]);
    }

    #[test]
    fn member_is_emptied_only_if_all_of_its_selectors_are_forbidden() {
        let forbidden = DesiredWorkload { forbidden: true, ..spec("{app=shop}", 0) };
        let permitted = spec("{tier=backend}", 6);
        assert_eq!(member_spec("cart", &[&forbidden, &permitted]).unwrap().replicas, None);
        let emptied = member_spec("cart", &[&forbidden, &forbidden]).unwrap();
        assert!(emptied.forbidden && emptied.replicas == Some(0));
    }
}
