//! The cached form of a CronJob.

use super::job::{is_suspended, other_queue, parallelism};
use crate::object::{Entry, Kind, Projection, items, text};
use crate::scalable::{Template, entry};
use kube::ResourceExt;
use kube::core::DynamicObject;
use tidegate_proto::v1::CronJobSpec;
use tidegate_proto::v1::cron_job_spec::Concurrency;

#[derive(Debug, PartialEq)]
pub(super) struct CronJob {
    pub(super) spec: CronJobSpec,
    pub(super) pod: Template,
}

impl Projection for CronJob {
    type Raw = DynamicObject;
    const KIND: Kind = Kind::new("batch", "v1", "cronjobs");

    fn project(raw: DynamicObject) -> Entry<Self> {
        let fields = &raw.data["spec"];
        let job = &fields["jobTemplate"];
        let pod = Template::of(&job["spec"]["template"]);
        // An `ephemeral` volume has a claim too, but it ends with its pod.
        let mut volumes = items(&job["spec"]["template"]["spec"]["volumes"]);
        let has_volume_claims = volumes.any(|volume| volume["persistentVolumeClaim"].is_object());
        let concurrency = match fields["concurrencyPolicy"].as_str() {
            Some("Forbid") => Concurrency::Forbid,
            Some("Replace") => Concurrency::Replace,
            _ => Concurrency::Allow,
        };
        let spec = CronJobSpec {
            schedule: text(&fields["schedule"]),
            time_zone: text(&fields["timeZone"]),
            concurrency: concurrency.into(),
            starting_deadline_seconds: fields["startingDeadlineSeconds"].as_u64(),
            is_suspended: is_suspended(&raw.data),
            is_template_suspended: is_suspended(job),
            other_queue: other_queue(job),
            has_volume_claims,
            parallelism: parallelism(job),
            cpu_millis: pod.scheduling.requests.cpu,
            memory_bytes: pod.scheduling.requests.memory / 1000,
        };
        entry(&raw, &raw.name_any(), Self { spec, pod })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::project;
    use serde_json::json;

    #[test]
    fn scratch_volume_is_not_a_claim() {
        for (source, expected) in [("ephemeral", false), ("persistentVolumeClaim", true)] {
            let job = json!({"spec": {"template": {"spec": {"volumes": [{source: {}}]}}}});
            let found = project::<CronJob>(json!({"metadata": {"name": "pay"}, "spec": {"jobTemplate": job}}));
            assert_eq!(found.value.spec.has_volume_claims, expected);
        }
    }

    #[test]
    fn spec_is_read_from_the_cron_job_and_both_templates() {
        let pod = json!({"containers": [{"resources": {"requests": {"cpu": "250m", "memory": "1Ki"}}}]});
        let job = json!({"suspend": true, "parallelism": 10, "completions": 4, "template": {"spec": pod}});
        let spec = json!({"schedule": "@monthly", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": job}});
        let expected = CronJobSpec {
            schedule: "@monthly".into(),
            concurrency: Concurrency::Forbid.into(),
            is_template_suspended: true,
            parallelism: 4,
            cpu_millis: 250,
            memory_bytes: 1024,
            ..CronJobSpec::default()
        };
        assert_eq!(project::<CronJob>(json!({"metadata": {"name": "pay"}, "spec": spec})).value.spec, expected);
    }
}
