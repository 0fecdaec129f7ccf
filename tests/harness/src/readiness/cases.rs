//! The kinds of broken prerequisite, each with what `status` must show for the loss of `aws`.
//!
//! The seed decides when the fault begins, and whether AWS is killed or frozen.
//!
//! A case fails if the healthy fleet is not protected, if `status` does not show the fault through an item of the right
//! kind, or if a loss that was called protected does not fail over. It then prints every item with its evidence, and
//! the logs. These are the fleets and their cases:
//!
//! - A server and an etcd member in each cloud, with mTLS: `etcd-member-dead`, `etcd-member-frozen`, `etcd-full`,
//!   `etcd-corrupt`, `servers-dead`, `server-certificates-expired`, `probers-dead`, `prober-certificates-expired`,
//!   `references-dead`, `proxy-dead`, `proxy-frozen`, `proxy-certificate-expired`, `automation-paused`,
//!   `receiver-drained`, `receiver-dead`, `receiver-fails-requests`.
//! - A standby cluster with a real control plane, fake nodes and `--rehearse-pods`: `scale-up-refused`,
//!   `permission-removed`, `quota-exhausted`, `nodes-cordoned`, `nodes-tainted`, `nodes-full`, `node-pool-missing`,
//!   `image-missing`, `service-account-missing`, `pod-security-tightened`, `deployment-deleted`, `cluster-agent-dead`,
//!   `api-server-dead`.
//! - PostgreSQL with two asynchronous standbys: `standbys-dead`, `standby-agents-dead`, `replication-stopped`.
//! - That of `edge-lost`, as root: `permitted-edge-dead`, `dns-servers-dead`.
//! - That of `volume-failover`, as root with cgroup v1: `backup-unreachable`. Without a standby pod this fleet is at
//!   best unverified, so the case starts from a verified backup and cannot count as falsely protected.
//!
//! Other cases break nothing that the failover needs, so it must work: `healthy-servers`, `healthy-cluster`,
//! `healthy-database`, `healthy-dns`, `healthy-volumes`, `one-server-dead` and `etcd-member-of-lost-cloud-dead`.
//!
//! `restarts-servers`, `restarts-cluster`, `restarts-database` and `restarts-dns` restart the parts of a healthy fleet
//! one after another, and count every loss that a server calls unprotected meanwhile.

use super::config::FleetKind::{self, Cluster, Database, Dns, Servers, Volumes};
use super::faults::Fault::{self, Apply, ExpireCertificates, Freeze, Kill, KillMembers, Kubectl, Operator};
use super::faults::REFUSE_UPDATES;
use crate::databases::{ALL_PROCESSES, MemberProcess};
use std::time::Duration;
use tidegate_api::{ItemKind, Protection};

/// One state of one fleet, in which the loss of `aws` is predicted and then played.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    pub name: &'static str,
    pub fleet: FleetKind,
    pub(super) fault: Fault,
    /// The prediction must become at least this bad, because of an item of one of `kinds`.
    pub(super) shows: Protection,
    pub(super) kinds: &'static [ItemKind],
}

impl Case {
    /// Whether the fault breaks something that the failover needs. The other cases check that a fleet which is called
    /// protected really fails over.
    #[must_use]
    pub fn breaks_prerequisite(&self) -> bool {
        self.shows != Protection::Protected
    }

    pub fn part(&self) -> BrokenPart {
        let control_plane = [ItemKind::Store, ItemKind::Servers, ItemKind::Probers, ItemKind::DnsServers];
        if matches!(self.fleet, Cluster | Volumes) {
            BrokenPart::Cluster
        } else if self.kinds.first().is_none_or(|kind| control_plane.contains(kind)) {
            BrokenPart::ControlPlane
        } else {
            BrokenPart::Other
        }
    }

    /// The time within which `status` should show the fault.
    pub(super) fn notice_time(&self) -> Duration {
        Duration::from_secs(if self.part() == BrokenPart::ControlPlane { 15 } else { 60 })
    }
}

/// Where a fault lies. That decides how soon it must show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokenPart {
    ControlPlane,
    Cluster,
    /// Backends, proxies, edges, databases and operators' overrides.
    Other,
}

/// A fault that Tidegate can observe.
const fn failed(name: &'static str, fleet: FleetKind, kinds: &'static [ItemKind], fault: Fault) -> Case {
    Case { name, fleet, fault, shows: Protection::Unprotected, kinds }
}

/// A fault that may leave Tidegate without evidence.
const fn silent(name: &'static str, fleet: FleetKind, kinds: &'static [ItemKind], fault: Fault) -> Case {
    Case { name, fleet, fault, shows: Protection::Unverified, kinds }
}

/// No fault, or one that this failover does not depend on.
const fn harmless(name: &'static str, fleet: FleetKind, fault: Fault) -> Case {
    Case { name, fleet, fault, shows: Protection::Protected, kinds: &[] }
}

const STORE: &[ItemKind] = &[ItemKind::Store];
const SERVERS: &[ItemKind] = &[ItemKind::Servers, ItemKind::Certificates];
const PROBERS: &[ItemKind] = &[ItemKind::Probers, ItemKind::Certificates];
const PROXIES: &[ItemKind] = &[ItemKind::Proxies, ItemKind::Certificates];
const TRAFFIC: &[ItemKind] = &[ItemKind::Plan, ItemKind::Receivers];
/// A limit that the planner knows of also leaves a gap in the plan.
const PODS: &[ItemKind] = &[ItemKind::Capacity, ItemKind::Pods, ItemKind::Plan, ItemKind::Receivers];
const DATABASE: &[ItemKind] = &[ItemKind::Database];

const OTHER_SERVERS: &[&str] = &["server-azure", "server-gcp"];
const OTHER_PROBERS: &[&str] = &["prober azure-1", "prober gcp-1", "prober outside-1"];
const REFERENCES: &[&str] = &["reference reference-1", "reference reference-2", "reference reference-3"];
const STANDBYS: &[usize] = &[1, 2];

/// Takes all of the node's processors that the standby pod leaves.
const FILL_NODE: &str = "\
apiVersion: v1
kind: Pod
metadata: { name: batch, namespace: default }
spec:
  containers: [{ name: batch, image: registry.invalid/batch:1, resources: { requests: { cpu: 63850m } } }]
";
const SELECT_ABSENT_NODES: &str =
    r#"-n payroll patch deployment eu -p {"spec":{"template":{"spec":{"nodeSelector":{"pool":"deleted"}}}}}"#;
const RESTRICT_PODS: &str = "label namespace payroll pod-security.kubernetes.io/enforce=restricted";
const LOSE_BUCKET: &str =
    r#"-n velero patch backupstoragelocation eu --type=merge -p {"spec":{"objectStorage":{"bucket":"absent"}}}"#;

/// Every case.
pub const CASES: &[Case] = &[
    // These two cannot run side by side, so they start first.
    harmless("healthy-volumes", Volumes, Fault::Nothing),
    silent("backup-unreachable", Volumes, &[ItemKind::Backup], Kubectl(LOSE_BUCKET)),
    harmless("healthy-servers", Servers, Fault::Nothing),
    harmless("etcd-member-of-lost-cloud-dead", Servers, Kill(&["etcd aws"])),
    harmless("one-server-dead", Servers, Kill(&["server-azure"])),
    failed("etcd-member-dead", Servers, STORE, Kill(&["etcd azure"])),
    failed("etcd-member-frozen", Servers, STORE, Freeze(&["etcd gcp"])),
    failed("etcd-full", Servers, STORE, Fault::FillStore),
    failed("etcd-corrupt", Servers, STORE, Fault::CorruptStore),
    failed("servers-dead", Servers, SERVERS, Kill(OTHER_SERVERS)),
    failed("server-certificates-expired", Servers, SERVERS, ExpireCertificates(OTHER_SERVERS)),
    failed("probers-dead", Servers, PROBERS, Kill(OTHER_PROBERS)),
    // Their reports still arrive by gossip, but they can no longer get new targets.
    silent("prober-certificates-expired", Servers, PROBERS, ExpireCertificates(OTHER_PROBERS)),
    failed("references-dead", Servers, PROBERS, Kill(REFERENCES)),
    silent("proxy-dead", Servers, PROXIES, Kill(&["edge"])),
    silent("proxy-frozen", Servers, PROXIES, Freeze(&["edge"])),
    silent("proxy-certificate-expired", Servers, PROXIES, ExpireCertificates(&["edge"])),
    failed("automation-paused", Servers, TRAFFIC, Operator("automation pause --reason maintenance")),
    failed("receiver-drained", Servers, TRAFFIC, Operator("drain gcp --reason maintenance")),
    failed("receiver-dead", Servers, TRAFFIC, Kill(&["backend gcp/europe-west3"])),
    silent("receiver-fails-requests", Servers, TRAFFIC, Fault::FailRequests("azure")),
    harmless("healthy-cluster", Cluster, Fault::Nothing),
    failed("scale-up-refused", Cluster, PODS, Apply(REFUSE_UPDATES)),
    failed("permission-removed", Cluster, PODS, Kubectl("-n payroll delete rolebinding tidegate-workloads")),
    failed("quota-exhausted", Cluster, PODS, Kubectl("-n payroll create quota small --hard=pods=1")),
    failed("nodes-cordoned", Cluster, PODS, Kubectl("cordon fake-0")),
    failed("nodes-tainted", Cluster, PODS, Kubectl("taint node fake-0 reserved=batch:NoSchedule")),
    failed("nodes-full", Cluster, PODS, Apply(FILL_NODE)),
    failed("node-pool-missing", Cluster, PODS, Kubectl(SELECT_ABSENT_NODES)),
    failed("image-missing", Cluster, PODS, Fault::MissingImage),
    failed("service-account-missing", Cluster, PODS, Kubectl("-n payroll set serviceaccount deployment eu absent")),
    failed("pod-security-tightened", Cluster, PODS, Kubectl(RESTRICT_PODS)),
    failed("deployment-deleted", Cluster, PODS, Kubectl("-n payroll delete deployment eu")),
    silent("cluster-agent-dead", Cluster, PODS, Kill(&["agent gcp-de-1"])),
    silent("api-server-dead", Cluster, PODS, Fault::KillApiServer),
    harmless("healthy-database", Database, Fault::Nothing),
    failed("standbys-dead", Database, DATABASE, KillMembers { members: STANDBYS, parts: ALL_PROCESSES }),
    failed(
        "standby-agents-dead",
        Database,
        DATABASE,
        KillMembers { members: STANDBYS, parts: &[MemberProcess::Agent] },
    ),
    failed("replication-stopped", Database, DATABASE, Fault::StopReplication),
    harmless("healthy-dns", Dns, Fault::Nothing),
    failed("permitted-edge-dead", Dns, &[ItemKind::Edges], Freeze(&["edge-nl-azure", "envoy-nl-azure"])),
    failed("dns-servers-dead", Dns, &[ItemKind::DnsServers], Kill(&["dns-azure", "dns-gcp"])),
];

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn cases_have_distinct_names_and_each_fleet_is_also_played_healthy() {
        let names: BTreeSet<&str> = CASES.iter().map(|case| case.name).collect();
        assert_eq!(names.len(), CASES.len());
        for case in CASES {
            let has_control = CASES.iter().any(|other| other.fleet == case.fleet && other.fault == Fault::Nothing);
            assert!(has_control, "{}", case.name);
        }
    }
}
