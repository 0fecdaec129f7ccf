//! Reads the `followers` of one Placement.

use super::super::economics::SpecReader;
use super::kinds::{Kinds, ObjectKeys};
use super::settings::{Floor, ready_timeout, scaler};
use super::{NAME_BYTES_MAX, is_label};
use crate::raw::{At, FollowerDataSpec, FollowerSpec, PlacementSpec};
use crate::units;
use std::collections::BTreeMap;
use tidegate_domain::{DeploymentName, FollowerSize, MilliRps, Millis, Placement, Scaler};

/// The most characters in a label's value, and in its key after the prefix.
const LABEL_BYTES_MAX: usize = 63;

/// What one Placement says about a follower, with the defaults filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Follower {
    pub(super) deployment: DeploymentName,
    pub(super) stateful_set: bool,
    pub(super) size: FollowerSize,
    pub(super) scaled_by: Scaler,
    pub(super) floor: Floor,
    pub(super) start_time: Millis,
    pub(super) ready_timeout: Millis,
    pub(super) is_optional: bool,
    pub(super) has_local_data: bool,
}

/// The followers of `leader`, sorted by workload.
pub(super) fn read(raw: &PlacementSpec, leader: &Placement, kinds: Kinds, spec: &mut SpecReader) -> Vec<At<Follower>> {
    let Some(first) = raw.followers.first() else { return Vec::new() };
    if leader.is_worker() {
        let what = "does not apply to a worker, which takes no traffic";
        spec.error(first, "followers", what, "give each workload a Placement of its own");
        return Vec::new();
    }
    if leader.volumes.is_some() {
        let what = "does not apply with `volumes`, because a move of volumes starts no other workload";
        spec.error(first, "followers", what, "remove it, and keep these workloads running in every cluster");
        return Vec::new();
    }
    let mut found: BTreeMap<DeploymentName, At<Follower>> = BTreeMap::new();
    for (i, entry) in raw.followers.iter().enumerate() {
        let key = format!("followers[{i}]");
        let Some(follower) = follower(entry, &key, leader, kinds, spec) else { continue };
        let workload = follower.deployment.clone();
        if found.contains_key(&workload) {
            spec.error(entry, &key, &format!("{workload} is listed twice"), "remove one of the two entries");
        }
        found.insert(workload, At { value: follower, line: entry.line });
    }
    found.into_values().collect()
}

fn follower(
    entry: &At<FollowerSpec>,
    key: &str,
    leader: &Placement,
    kinds: Kinds,
    spec: &mut SpecReader,
) -> Option<Follower> {
    let raw = &entry.value;
    let prefix = format!("{key}.");
    let deployment = workload(entry, key, leader, kinds, spec);
    let is_fixed = raw.fixed || raw.data.is_some();
    let has_local_data = raw.data == Some(FollowerDataSpec::Local);
    let has_size =
        raw.ratio.is_some() || raw.per_pod.is_some() || raw.min_replicas.is_some() || raw.scaled_by.is_some();
    if is_fixed && has_size {
        let what = "is never scaled, because it has `fixed` or `data`";
        spec.error(entry, key, what, "remove that key, or else `ratio`, `perPod`, `minReplicas` and `scaledBy`");
    }
    if has_local_data && raw.optional {
        spec.error(entry, key, "`data: local` cannot be optional", "remove `optional`, or write `data: cache`");
    }
    let size = if is_fixed { FollowerSize::FIXED } else { size(raw, key, spec) };
    let default_scaler = if is_fixed { Scaler::Nobody } else { leader.scaled_by };
    let floor = if raw.min_replicas.is_some() || raw.keep_original.is_some() {
        Floor::read(raw.min_replicas.as_ref(), raw.keep_original.as_ref(), &prefix, spec)
    } else {
        inherited_floor(leader, size)
    };
    let start_time = spec.optional(&raw.start_time, units::duration, &format!("{key}.startTime"));
    let ready_timeout = ready_timeout(&raw.ready_timeout, &prefix, spec);
    Some(Follower {
        deployment: deployment?,
        stateful_set: raw.stateful_set.is_some(),
        size,
        scaled_by: raw.scaled_by.as_ref().map_or(default_scaler, scaler),
        is_optional: raw.optional,
        has_local_data,
        floor,
        start_time: start_time.unwrap_or(leader.start_time),
        ready_timeout: ready_timeout.unwrap_or(leader.ready_timeout),
    })
}

/// The floor that supports the leader's. Without it, the pods that the leader keeps could serve nothing.
fn inherited_floor(leader: &Placement, size: FollowerSize) -> Floor {
    let per_pod = leader.per_pod().unwrap_or_default();
    let load = MilliRps(per_pod.0.saturating_mul(u64::from(leader.min_replicas)));
    Floor { min_replicas: size.pods_for(load, per_pod), zero_minimum: leader.zero_minimum }
}

fn size(raw: &FollowerSpec, key: &str, spec: &mut SpecReader) -> FollowerSize {
    let ratio = spec.optional(&raw.ratio, units::ratio, &format!("{key}.ratio"));
    let Some(text) = &raw.per_pod else { return FollowerSize::Ratio(ratio.unwrap_or(FollowerSize::RATIO_UNIT)) };
    let key = format!("{key}.perPod");
    if raw.ratio.is_some() {
        spec.error(text, &key, "`ratio` sets the size too", "remove one of the two keys");
    }
    let per_pod = spec.optional(&raw.per_pod, units::load, &key);
    if per_pod == Some(MilliRps(0)) {
        spec.error(text, &key, "is zero", "write the application's load that one pod supports, such as `50 rps`");
    }
    match per_pod {
        Some(load) if load.0 > 0 => FollowerSize::PerPod(load),
        // The error has been reported. The default size causes no further one.
        _ => FollowerSize::Ratio(FollowerSize::RATIO_UNIT),
    }
}

fn workload(
    entry: &At<FollowerSpec>,
    key: &str,
    leader: &Placement,
    kinds: Kinds,
    spec: &mut SpecReader,
) -> Option<DeploymentName> {
    let raw = &entry.value;
    let mut namespace = leader.deployment.namespace.as_str();
    if let Some(stated) = &raw.namespace {
        if !is_label(&stated.value) {
            let what = format!("`{}` is not the name of a namespace", stated.value.escape_debug());
            spec.error(stated, &format!("{key}.namespace"), &what, "use lower-case letters, digits and `-`");
        }
        namespace = &stated.value;
    }
    let keys = ObjectKeys {
        deployment: raw.deployment.as_ref(),
        stateful_set: raw.stateful_set.as_ref(),
        kind: raw.kind.as_ref(),
        name: raw.name.as_ref(),
    };
    let found = match &raw.labels {
        None => kinds.object(keys, namespace, key, spec),
        Some(labels) if keys.is_empty() => Some(selector(labels, namespace, &format!("{key}.labels"), spec)),
        Some(_) => None,
    };
    if found.is_none() {
        let hint = "write one of `deployment`, `statefulSet`, `labels`, or `kind` with `name`";
        spec.error(entry, key, "must name exactly one workload or selector", hint);
    }
    found
}

fn selector(
    labels: &At<BTreeMap<String, String>>,
    namespace: &str,
    key: &str,
    spec: &mut SpecReader,
) -> DeploymentName {
    for (name, value) in &labels.value {
        let is_valid_value = value.is_empty() || is_label_text(value);
        if !is_label_key(name) || !is_valid_value {
            let what = format!("`{}: {}` is not a Kubernetes label", name.escape_debug(), value.escape_debug());
            spec.error(labels, key, &what, "copy it from the Deployments' `metadata.labels`");
        }
    }
    let workload = DeploymentName::of_labels(namespace, &labels.value);
    if workload.name.len() > NAME_BYTES_MAX {
        let what = format!("the selector is longer than {NAME_BYTES_MAX} characters");
        spec.error(labels, key, &what, "use fewer labels");
    }
    workload
}

fn is_label_key(key: &str) -> bool {
    match key.split_once('/') {
        Some((prefix, name)) => prefix.split('.').all(is_label) && is_label_text(name),
        None => is_label_text(key),
    }
}

fn is_label_text(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.len() <= LABEL_BYTES_MAX
        && text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|c| is_alphanumeric(c) || matches!(c, '-' | '_' | '.'))
}
