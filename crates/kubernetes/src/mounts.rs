//! The PersistentVolumeClaims that a workload mounts.

use crate::object::{items, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// The claims that a workload's pods mount. Generic ephemeral volumes end with their pod, and are left out.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Mounts {
    names: BTreeSet<String>,
    /// `TEMPLATE-NAME-` for each of a StatefulSet's `volumeClaimTemplates`.
    prefixes: Vec<String>,
    /// Scaling the StatefulSet down deletes its claims.
    pub(crate) deleted_on_scale_down: bool,
}

impl Mounts {
    pub(crate) fn of(workload: &str, spec: &Value) -> Self {
        let templates: Vec<_> = items(&spec["volumeClaimTemplates"]).map(|t| text(&t["metadata"]["name"])).collect();
        // A claim template takes precedence over a volume of the same name.
        let volumes = items(&spec["template"]["spec"]["volumes"]).filter(|v| !templates.contains(&text(&v["name"])));
        Self {
            names: volumes
                .filter_map(|v| v["persistentVolumeClaim"]["claimName"].as_str())
                .map(str::to_owned)
                .collect(),
            prefixes: templates.iter().map(|template| format!("{template}-{workload}-")).collect(),
            deleted_on_scale_down: !templates.is_empty()
                && spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete",
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty() && self.prefixes.is_empty()
    }

    pub(crate) fn contains(&self, claim: &str) -> bool {
        self.names.contains(claim) || self.ordinal(claim).is_some()
    }

    /// The claims' names, with `*` in place of an ordinal.
    pub(crate) fn patterns(&self) -> Vec<String> {
        self.names.iter().cloned().chain(self.prefixes.iter().map(|prefix| format!("{prefix}*"))).collect()
    }

    /// The ordinal of the StatefulSet's pod for which `claim` is made from a template.
    pub(crate) fn ordinal(&self, claim: &str) -> Option<usize> {
        // Only the form that Kubernetes writes counts, not `01` or `+1`.
        let number = |digits: &str| digits.parse().ok().filter(|number: &usize| number.to_string() == digits);
        self.prefixes.iter().find_map(|prefix| number(claim.strip_prefix(prefix)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn mounts_include_template_claims_but_not_ephemeral_volumes() {
        let volumes = json!([
            {"name": "shared", "persistentVolumeClaim": {"claimName": "assets"}},
            {"name": "data", "persistentVolumeClaim": {"claimName": "overridden"}},
            {"name": "scratch", "ephemeral": {}},
        ]);
        let templates = json!([{"metadata": {"name": "data"}}]);
        let spec = json!({"template": {"spec": {"volumes": volumes}}, "volumeClaimTemplates": templates});
        let mounts = Mounts::of("db", &spec);
        assert!(["assets", "data-db-0", "data-db-12"].iter().all(|claim| mounts.contains(claim)));
        for claim in ["overridden", "db-0-scratch", "data-db-", "data-db-1-0", "data-db-01", "data-db2-0"] {
            assert!(!mounts.contains(claim), "{claim}");
        }
    }
}
