//! Describes the state in which a volume scenario has failed, with the ends of the logs that the next run removes.

use super::testbed::VolumeTestbed;
use crate::kubernetes::Cluster;
use anyhow::Result;

/// The number of lines that are shown of each output.
const TAIL_LINES: usize = 25;
const KUBECTL_COMMANDS: [&[&str]; 4] = [
    &["get", "pods,pvc,pv,volumeattachments", "-n", Cluster::NAMESPACE],
    &["get", "events", "--field-selector=type=Warning", "-n", Cluster::NAMESPACE],
    &["get", "pods,pvc,events", "-n", "velero"],
    &[
        "get",
        "backups.velero.io,datauploads,restores.velero.io,datadownloads",
        "-n",
        "velero",
        "-o=custom-columns=N:.metadata.name,S:.status",
    ],
];

impl VolumeTestbed<'_> {
    pub(super) async fn diagnostics(&self) -> String {
        let mut all = section("the record", self.status().await.map(|status| format!("{status:?}")));
        for command in ["volumes", "workloads", "status", "events --last 20"] {
            let args: Vec<&str> = command.split(' ').collect();
            all += &section(&format!("tidegate {command}"), self.cli(&args).await);
        }
        let mut logs: Vec<String> = self.tidegate.topology.servers.iter().map(|server| server.name.clone()).collect();
        for cluster in &self.clusters {
            let name = cluster.plan.name;
            for args in KUBECTL_COMMANDS {
                all += &section(&format!("{} in {name}", args[1]), cluster.kubectl(args).await);
            }
            logs.extend([format!("agent {name}"), format!("gate {name}")]);
        }
        for name in logs {
            let path = self.tidegate.paths.log(&name);
            if let Ok(log) = std::fs::read_to_string(&path) {
                all += &section(&path.display().to_string(), Ok(log));
            }
        }
        all
    }
}

fn section(title: &str, output: Result<String>) -> String {
    let output = output.unwrap_or_else(|error| format!("{error:#}"));
    let lines: Vec<&str> = output.lines().collect();
    format!("--- {title}\n{}\n", lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n"))
}
