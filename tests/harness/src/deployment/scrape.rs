//! Lists a deployment's metrics endpoints for Prometheus.

use super::TestDeployment;
use crate::databases::Member;
use anyhow::Result;
use serde_json::json;

/// Each program's flag for the address that serves `/metrics`.
const METRICS_FLAGS: [(&str, &str); 5] = [
    ("xds-server", "--api"),
    ("health-prober", "--metrics"),
    ("edge-proxy", "--admin"),
    ("cluster-agent", "--metrics"),
    ("dns-server", "--metrics"),
];

impl TestDeployment {
    /// Writes the running programs and the agents of `members` to `targets.json`, in the format of `file_sd_configs`.
    pub(crate) fn write_scrape_targets(&self, members: &[Member]) -> Result<()> {
        let target = |job: &str, name: &str, address: String| json!({ "targets": [address], "labels": { "job": job, "instance": name.replace(' ', "-") } });
        let programs = self.running.values().map(|process| &process.spec).filter_map(|spec| {
            let (job, flag) = METRICS_FLAGS.into_iter().find(|(program, _)| spec.program.ends_with(program))?;
            let address = spec.args.iter().skip_while(|arg| *arg != flag).nth(1)?;
            Some(target(job, &spec.name, address.clone()))
        });
        let agents = members.iter().map(|member| target("replica-agent", &member.name, member.metrics.to_string()));
        let targets: Vec<_> = programs.chain(agents).collect();
        crate::raw::write_json(Some(&self.options.runs.join("targets.json")), &targets)
    }
}
