//! Lists the CronJobs of a namespace, with the change that hands each one over. None is added to the fleet.
//!
//! The order of the change matters. The Placement comes first, because Tidegate grants only the runs that are scheduled
//! after it adopts a CronJob. A CronJob that is resumed creates the Job of its last missed run at once, so the patch
//! that resumes it also suspends its Job template.

use super::survey::Survey;
use crate::output::shell_word;
use k8s_openapi::api::batch::v1::CronJobSpec;
use kube::ResourceExt;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Proposed if no cluster states a time zone. Kubernetes then uses that of its controller manager, which is not visible.
const ASSUMED_TIME_ZONE: &str = "Etc/UTC";
const KUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";
const JOB_CONTROLLER: &str = "kubernetes.io/job-controller";
const STEPS: &str = "\
To let Tidegate start each run of a CronJob in one cluster, install it in a mode that acts. Then, between two runs:
  1. Add the Placement under `placements`, generate and install the Helm values again, and wait until
     `tidegate runs` lists it.
  2. Apply the patches, in Git if it owns the CronJob. Check that `tidegate runs` then shows no problem.
See docs/how-to/batch.md.";

/// A CronJob as one cluster has it.
struct Deployed<'a> {
    context: &'a str,
    spec: &'a CronJobSpec,
}

impl Deployed<'_> {
    fn is_paused(&self) -> bool {
        self.spec.suspend == Some(true)
    }

    /// Whether it starts pods by itself.
    fn is_active(&self) -> bool {
        let holds_jobs = self.spec.job_template.spec.as_ref().is_some_and(|job| job.suspend == Some(true));
        !self.is_paused() && (!holds_jobs || self.has_other_queue())
    }

    fn has_other_queue(&self) -> bool {
        let template = &self.spec.job_template;
        let labels = template.metadata.as_ref().and_then(|metadata| metadata.labels.as_ref());
        let manager = template.spec.as_ref().and_then(|job| job.managed_by.as_deref());
        labels.is_some_and(|labels| labels.contains_key(KUEUE_LABEL))
            || manager.is_some_and(|manager| manager != JOB_CONTROLLER)
    }

    /// Why Tidegate would refuse it even after the patch, and the fix.
    fn obstacle(&self) -> Option<&'static str> {
        let pod = self.spec.job_template.spec.as_ref().and_then(|job| job.template.spec.as_ref());
        let volumes = pod.and_then(|pod| pod.volumes.as_deref()).unwrap_or_default();
        if self.has_other_queue() {
            Some("another queue manages its Jobs; remove Kueue's label and `managedBy`")
        } else if self.spec.concurrency_policy.as_deref() == Some("Replace") {
            Some("its `concurrencyPolicy` is Replace; use Forbid or Allow")
        } else if self.spec.schedule.contains("@every") {
            Some("its `@every` schedule counts from a different moment in each cluster; use fixed times")
        } else if self.spec.schedule.contains("TZ") {
            Some("its `schedule` names a time zone; move that to `timeZone`")
        } else if volumes.iter().any(|volume| volume.persistent_volume_claim.is_some()) {
            Some("it mounts a volume claim; keep its data where every cluster reaches it")
        } else {
            None
        }
    }
}

/// The lines to show, or none if the namespace has no CronJob. `class` is a `service/class` of the fleet.
pub(super) fn describe(surveys: &[Survey], namespace: &str, class: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, copies) in by_name(surveys, namespace) {
        let schedules: Vec<String> =
            copies.iter().map(|copy| format!("`{}` in {}", copy.spec.schedule.escape_debug(), copy.context)).collect();
        lines.push(format!("CronJob {namespace}/{name}: {}", schedules.join(", ")));
        let active: Vec<&str> = copies.iter().filter(|copy| copy.is_active()).map(|copy| copy.context).collect();
        if active.len() > 1 {
            let contexts = active.join(" and ");
            lines.push(format!("warning: {namespace}/{name} is active in {contexts}, so each of them runs it"));
        }
        if let Some(why) = obstacle(&copies) {
            lines.push(format!("  It cannot be handed over yet: {why}."));
            continue;
        }
        // Without the quotes, YAML would read a name such as `null` as something other than text.
        let target = format!("{{ namespace: \"{namespace}\", cronJob: \"{name}\" }}");
        lines.push(format!("  Placement: \"{name}\": {{ class: {class}, target: {target} }}"));
        lines.extend(patches(namespace, &name, &copies));
        for survey in surveys {
            if !copies.iter().any(|copy| copy.context == survey.context) {
                lines.push(format!("  Deploy it, already patched, to {} too.", survey.context));
            }
        }
    }
    if !lines.is_empty() {
        lines.extend(STEPS.lines().map(str::to_owned));
    }
    lines
}

fn by_name<'a>(surveys: &'a [Survey], namespace: &str) -> BTreeMap<String, Vec<Deployed<'a>>> {
    let mut found: BTreeMap<String, Vec<Deployed<'a>>> = BTreeMap::new();
    for survey in surveys {
        for cron_job in &survey.cron_jobs {
            if let Some(spec) = &cron_job.spec
                && cron_job.namespace().as_deref() == Some(namespace)
            {
                found.entry(cron_job.name_any()).or_default().push(Deployed { context: &survey.context, spec });
            }
        }
    }
    found
}

/// What the user must decide or change before a hand-over.
fn obstacle(copies: &[Deployed<'_>]) -> Option<String> {
    let schedules: BTreeSet<&str> = copies.iter().map(|copy| copy.spec.schedule.as_str()).collect();
    let zones: BTreeSet<&str> = copies.iter().filter_map(|copy| copy.spec.time_zone.as_deref()).collect();
    if schedules.len() > 1 || zones.len() > 1 {
        return Some("the schedules differ; give every cluster the same `schedule` and `timeZone`".to_owned());
    }
    copies.iter().find_map(|copy| copy.obstacle().map(|why| format!("in {}, {why}", copy.context)))
}

/// One command for each cluster, and notes on their effects.
fn patches(namespace: &str, name: &str, copies: &[Deployed<'_>]) -> Vec<String> {
    let zone = copies.iter().find_map(|copy| copy.spec.time_zone.as_deref()).unwrap_or(ASSUMED_TIME_ZONE);
    // A CronJob that is paused everywhere is not meant to run.
    let is_in_use = copies.iter().any(|copy| !copy.is_paused());
    let mut lines = Vec::new();
    let mut notes = BTreeSet::new();
    for copy in copies {
        let mut spec = json!({ "jobTemplate": { "spec": { "suspend": true } } });
        if copy.spec.time_zone.is_none() {
            spec["timeZone"] = json!(zone);
            notes.insert("  Check the `timeZone`: with another one than today's, a run can be missed or repeated.");
        }
        if is_in_use && copy.is_paused() {
            spec["suspend"] = json!(false);
            notes.insert("  A resumed CronJob may create a suspended Job for its last missed run. Delete that Job.");
        }
        let context = shell_word(copy.context);
        let patch = shell_word(&json!({ "spec": spec }).to_string());
        lines.push(format!("  kubectl --context {context} -n {namespace} patch cronjob {name} -p {patch}"));
    }
    lines.extend(notes.into_iter().map(str::to_owned));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    /// A cluster with the CronJob `pay/monthly`, whose `spec` has these keys.
    fn cluster(context: &str, keys: &Value) -> Survey {
        let mut spec = json!({ "schedule": "0 2 25 * *", "jobTemplate": { "spec": { "template": {} } } });
        spec.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
        let metadata = json!({ "namespace": "pay", "name": "monthly" });
        let object = json!({ "apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec });
        let cron_jobs = vec![serde_json::from_value(object).unwrap()];
        Survey { context: context.to_owned(), cron_jobs, ..Survey::default() }
    }

    fn text(eks: &Value, gke: &Value) -> String {
        describe(&[cluster("eks", eks), cluster("gke", gke)], "pay", "web/default").join("\n")
    }

    fn printed_patches(text: &str) -> Vec<Value> {
        let quoted = text.lines().filter_map(|line| line.split_once(" -p "));
        quoted.map(|(_, patch)| serde_json::from_str(patch.trim_matches('\'')).unwrap()).collect()
    }

    #[test]
    fn no_line_has_a_line_break_that_printing_would_escape() {
        let lines = describe(&[cluster("eks", &json!({}))], "pay", "web/default");
        assert_eq!(lines.join("\n").lines().count(), lines.len());
    }

    #[test]
    fn warns_only_if_several_clusters_start_pods() {
        let plain = json!({});
        assert!(text(&plain, &plain).contains("warning: pay/monthly is active in eks and gke"));
        assert!(!text(&plain, &json!({ "suspend": true })).contains("warning"));
        let held = json!({ "jobTemplate": { "spec": { "suspend": true, "template": {} } } });
        assert!(!text(&held, &held).contains("warning"));
        assert!(describe(&[cluster("eks", &plain)], "other", "web/default").is_empty());
    }

    /// The fields are those of `CronJobSpec` in the Kubernetes API reference.
    #[test]
    fn one_patch_resumes_a_standby_and_holds_its_jobs() {
        let found = printed_patches(&text(&json!({ "timeZone": "Europe/Berlin" }), &json!({ "suspend": true })));
        let held = json!({ "spec": { "suspend": true } });
        let standby = json!({ "spec": { "jobTemplate": held, "suspend": false, "timeZone": "Europe/Berlin" } });
        assert_eq!(found, [json!({ "spec": { "jobTemplate": held } }), standby]);
    }

    #[test]
    fn cron_job_that_is_paused_everywhere_stays_paused() {
        let paused = json!({ "suspend": true });
        let found = printed_patches(&text(&paused, &paused));
        assert_eq!(found.len(), 2);
        assert!(found.iter().all(|patch| patch["spec"]["suspend"].is_null()));
    }

    /// `validateScheduleFormat` in Kubernetes refuses a `timeZone` beside a schedule that contains `TZ`.
    #[test]
    fn schedule_with_an_interval_or_a_zone_gets_no_patch() {
        for (schedule, expected) in [("@every 1h", "use fixed times"), ("CRON_TZ=UTC 0 2 * * *", "move that")] {
            let keys = json!({ "schedule": schedule });
            let text = text(&keys, &keys);
            assert!(text.contains(expected) && printed_patches(&text).is_empty(), "{text}");
        }
    }

    #[test]
    fn cron_job_that_would_get_no_grant_gets_no_patch() {
        let pod =
            json!({ "containers": [], "volumes": [{ "name": "a", "persistentVolumeClaim": { "claimName": "a" } }] });
        let queued = json!({ "metadata": { "labels": { "kueue.x-k8s.io/queue-name": "main" } } });
        for (keys, expected) in [
            (json!({ "schedule": "@daily" }), "the schedules differ"),
            (json!({ "concurrencyPolicy": "Replace" }), "in gke, its `concurrencyPolicy` is Replace"),
            (json!({ "jobTemplate": queued }), "in gke, another queue"),
            (json!({ "jobTemplate": { "spec": { "template": { "spec": pod } } } }), "in gke, it mounts a volume claim"),
        ] {
            let text = text(&json!({}), &keys);
            assert!(text.contains(expected) && printed_patches(&text).is_empty(), "{text}");
        }
    }
}
