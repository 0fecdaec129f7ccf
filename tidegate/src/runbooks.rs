//! Runbooks built into the command. Alerts name them by path, and there may be no network during an incident.

use crate::args::Output;
use crate::failure::Failure;
use crate::ui::{print_page, show};
use serde::Serialize;

/// Path prefix used in an alert's `runbook` annotation.
const FOLDER: &str = "docs/runbooks/";

macro_rules! pages {
    ($($name:literal),* $(,)?) => {
        const PAGES: &[(&str, &str)] = &[$(($name, include_str!(concat!("../../docs/runbooks/", $name, ".md"))),)*];
    };
}
pages!(
    "README",
    "all-down",
    "api-trouble",
    "archive",
    "automation-off",
    "bad-rollout",
    "blocked-behind",
    "blocked-capacity",
    "blocked-errant",
    "blocked-forbidden",
    "blocked-lag",
    "blocked-no-majority",
    "blocked-other-history",
    "blocked-restored",
    "blocked-too-few",
    "blocked-uncounted",
    "blocked-uncut",
    "blocked-unwell",
    "books",
    "budget",
    "cell-not-active",
    "cell-silent",
    "certificates",
    "clock-skew",
    "cluster-unreachable",
    "control-plane-dead",
    "database-at-risk",
    "database-down",
    "dns-server-no-leader",
    "dns-server-no-table",
    "dns-server-silent",
    "doubt",
    "drain-conflict",
    "edge-down",
    "endpoint-down",
    "eviction",
    "feeds",
    "forbidden-pods",
    "global-store-unreachable",
    "gossip-cut",
    "gray",
    "keyring",
    "long-unknown",
    "lying-health-path",
    "mixed-versions",
    "nack",
    "name-fails-open",
    "name-forbidden",
    "no-driver",
    "no-place",
    "not-enforced",
    "not-protected",
    "opa",
    "override-ends",
    "paging",
    "path-failure",
    "plan-refused",
    "prober-not-eligible",
    "problem-followed",
    "provider-down",
    "publish-failed",
    "quota-lent",
    "region-down",
    "restore",
    "server-unheard",
    "shedding",
    "slow-detection",
    "store-away",
    "store-full",
    "store-member-down",
    "token-keys",
    "unbelieved",
    "volume-at-risk",
    "volume-blocked",
    "workload-problem",
);

/// JSON output of `explain runbook NAME`.
#[derive(Debug, Serialize)]
struct Runbook<'a> {
    api_version: &'static str,
    runbook: &'a str,
    page: &'static str,
}

/// Extracts the name from a path such as `docs/runbooks/provider-down.md`.
pub(crate) fn named(path: &str) -> Option<&str> {
    path.strip_prefix(FOLDER).map(|file| file.strip_suffix(".md").unwrap_or(file))
}

/// Prints the named runbook.
pub(crate) fn print(out: Output, name: &str) -> Result<u8, Failure> {
    let Some((name, page)) = PAGES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) else {
        let known: Vec<&str> = PAGES.iter().map(|(name, _)| *name).collect();
        let next = format!("available runbooks: {}", known.join(", "));
        return Err(Failure::usage(format!("there is no runbook {name}"), next));
    };
    show(out, &Runbook { api_version: tidegate_api::VERSION, runbook: name, page }, |r| print_page(r.page))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_runbook_is_built_in() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(FOLDER);
        let files = std::fs::read_dir(folder).unwrap().map(|f| f.unwrap().file_name().into_string().unwrap());
        let on_disk: BTreeSet<String> = files.map(|f| f.trim_end_matches(".md").to_owned()).collect();
        assert_eq!(on_disk, PAGES.iter().map(|(name, _)| (*name).to_owned()).collect());
        assert_eq!(named("docs/runbooks/provider-down.md"), Some("provider-down"));
        assert_eq!(named("service"), None);
    }
}
