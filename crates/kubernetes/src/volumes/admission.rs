//! Closes and opens a cluster to the pods that mount a workload's claims (rules 15 and 16 of `tidegate_volumes`).
//!
//! The policy in `deploy/kubernetes/fence-policy.yaml` reads the annotation `fence.tidegate/NAME` of the Namespace. Its
//! value is `INCARNATION/REVISION`, followed by the closed claims. An open cluster has no annotation.

use super::Context;
use super::api::{Api, Result, StepError, fail};
use super::seal::{LEASES, lease_name};
use crate::mounts::Mounts;
use crate::object::{Kind, text};
use serde_json::json;
use tidegate_proto::v1::VolumeOrder;

const NAMESPACES: Kind = Kind::new("", "v1", "namespaces");
/// The policy refuses the probe with this text, the annotation's value and `]`.
const PROBE_ANSWER: &str = "tidegate fence [";

/// The annotation that closes a cluster under `order`. It has the holder's claims too, because this cluster may lack
/// the workload or have another manifest.
pub(super) fn closing_annotation(order: &VolumeOrder, mounts: &Mounts) -> String {
    let mut words = vec![format!("{}/{}", order.incarnation, order.revision)];
    words.extend(mounts.patterns());
    words.extend(order.claims.iter().map(|claim| claim.name.clone()).filter(|name| !mounts.contains(name)));
    words.join(" ")
}

/// The incarnation and revision of the order that wrote `annotation`. `None` if it is empty or malformed.
fn written_by(annotation: &str) -> Option<(u64, u64)> {
    let (incarnation, revision) = annotation.split(' ').next()?.split_once('/')?;
    Some((incarnation.parse().ok()?, revision.parse().ok()?))
}

/// The annotation that the policy has seen, from its refusal of the probe.
fn seen_by_policy(refusal: &str) -> Option<&str> {
    let (_, rest) = refusal.split_once(PROBE_ANSWER)?;
    rest.split_once(']').map(|(annotation, _)| annotation)
}

impl Context {
    /// Sets the annotation to `wanted`, or removes it if that is empty. A cluster that is closed already is written
    /// again for each revision, so that the late patch of a replaced agent fails.
    pub(super) async fn annotate_namespace(&self, order: &VolumeOrder, wanted: &str) -> Result<()> {
        let namespaces = Api::new(&self.client, NAMESPACES, None);
        let namespace = namespaces.get(&self.namespace).await?.ok_or(StepError::Outdated)?;
        let key = format!("fence.tidegate/{}", self.name);
        let stored = text(&namespace["metadata"]["annotations"][key.as_str()]);
        if stored == wanted {
            return Ok(());
        }
        if written_by(&stored) > Some((order.incarnation, order.revision)) {
            return Err(StepError::Refused(format!(
                "the annotation {key} of namespace {} is from a newer order; if the store was replaced, make its \
                 value empty",
                self.namespace
            )));
        }
        let value = if wanted.is_empty() { None } else { Some(wanted) };
        let version = text(&namespace["metadata"]["resourceVersion"]);
        let patch = json!({"metadata": {"resourceVersion": version, "annotations": {key: value}}});
        namespaces.patch(&self.namespace, &patch).await.map(drop)
    }

    /// The annotation as one API server's policy sees it. The probe is a dry run of creating the seal's Lease. Unlike
    /// one of a pod, it needs no further permission, and neither Pod Security nor a quota can refuse it first.
    pub(super) async fn probe_policy(&self) -> Result<String> {
        let leases = Api::new(&self.client, LEASES, Some(&self.namespace));
        match leases.dry_run_create("Lease", json!({"metadata": {"name": lease_name(&self.name)}})).await {
            // An answer that the Lease exists has passed admission too.
            Ok(()) | Err(StepError::Outdated) => {
                let fix = "apply fence-policy.yaml from deploy/kubernetes";
                fail(format!("the admission policy tidegate-fence is not in force: {fix}"))
            }
            Err(StepError::Refused(refusal)) => {
                let seen = seen_by_policy(&refusal).map(str::to_owned);
                seen.ok_or(StepError::Refused(refusal))
            }
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_proto::v1::VolumeClaim;

    #[test]
    fn annotation_has_the_order_and_every_claim_once() {
        let volumes = json!([{"name": "s", "persistentVolumeClaim": {"claimName": "shared"}}]);
        let templates = json!([{"metadata": {"name": "data"}}]);
        let spec = json!({"template": {"spec": {"volumes": volumes}}, "volumeClaimTemplates": templates});
        let claims = ["data-db-0", "logs"].map(|name| VolumeClaim { name: name.into(), ..VolumeClaim::default() });
        let order = VolumeOrder { incarnation: 1, revision: 42, claims: claims.into(), ..VolumeOrder::default() };
        let annotation = closing_annotation(&order, &Mounts::of("db", &spec));
        assert_eq!(annotation, "1/42 shared data-db-* logs");
        assert_eq!(written_by(&annotation), Some((1, 42)));
        assert_eq!(closing_annotation(&order, &Mounts::default()), "1/42 data-db-0 logs");
        assert_eq!(["", "data", "1/x data"].map(written_by), [None; 3]);
    }

    #[test]
    fn only_the_fence_policy_answers_the_probe() {
        assert_eq!(seen_by_policy("denied request: tidegate fence [1/42 data]"), Some("1/42 data"));
        assert_eq!(seen_by_policy("denied request: tidegate fence []"), Some(""));
        assert_eq!(seen_by_policy("denied request: no Leases here"), None);
    }
}
