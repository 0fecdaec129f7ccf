//! The programs that are shipped.

pub(crate) const PROGRAMS: [&str; 8] = [
    "tidegate",
    "xds-server",
    "health-prober",
    "edge-proxy",
    "dns-server",
    "cluster-agent",
    "csi-gate",
    "replica-agent",
];
