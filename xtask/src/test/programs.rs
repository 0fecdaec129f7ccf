//! The programs that each end-to-end test starts.
//!
//! A run of some tests builds only these. The harness refuses to start another one, which might be out of date.

use super::sources::SourceTest;
use super::suites::END_TO_END;
use crate::install::{STAGE, TUTORIAL_PROGRAMS};
use crate::programs::PROGRAMS;
use std::collections::BTreeSet;

/// Modules whose tests start only a server, probers, proxies and the CLI.
const BASIC_MODULES: &str = "access backup clocks cost dataplane detection disk edge etcd etcd_faults global kills \
    metrics multi_server outlier paging partitions progress real_apps refusals reloads residency restart rollout \
    scale signed_reports start store_outage tls two_clouds";
/// Modules that also start these programs. A module that is in neither list gets every program.
const FURTHER_PROGRAMS: &[(&str, &[&str])] = &[
    ("batch", &["cluster-agent", STAGE]),
    ("cells", &[STAGE]),
    ("databases", &["replica-agent", STAGE]),
    ("dns", &["dns-server", STAGE]),
    ("everyday", &["cluster-agent", "dns-server", STAGE]),
    ("latency", &[STAGE]),
    ("outlive", &[STAGE]),
    ("volumes", &["cluster-agent", "csi-gate", STAGE]),
];

/// Tests of other packages start only their own package's program, which Cargo builds with them.
pub(super) fn started_by(test: &SourceTest) -> BTreeSet<&'static str> {
    if test.target.package != END_TO_END {
        return BTreeSet::new();
    }
    let module = test.name.split("::").next().unwrap_or_default();
    let mut programs = BTreeSet::from(TUTORIAL_PROGRAMS);
    if let Some((_, further)) = FURTHER_PROGRAMS.iter().find(|(name, _)| *name == module) {
        programs.extend(*further);
    } else if !BASIC_MODULES.split_whitespace().any(|name| name == module) {
        programs.extend(PROGRAMS);
        programs.extend([STAGE, "xtask"]);
    }
    programs
}
