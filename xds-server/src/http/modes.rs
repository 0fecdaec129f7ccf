//! Checks a change of mode against what only the server knows: its peers, subscribers, databases and batches.

use crate::app::App;
use crate::dependants::QUIET_PERIOD;
use crate::runs::changes::dependent_cron_jobs;
use crate::runtime::clock;
use std::collections::BTreeSet;
use tidegate_api::{ApiError, Code};
use tidegate_domain::Fleet;

/// The most reasons that a refusal lists.
const DETAILS_MAX: usize = 20;

pub(super) fn check_change(app: &App, active: &Fleet, new: &Fleet) -> Result<(), Box<ApiError>> {
    if new.is_observing() && !active.is_observing() {
        let remedy = "send users another way and stop these first, or use `mode: failover`";
        refuse_if_any("`mode: observe` would abandon what depends on the plan", remedy, dependants(app, new))?;

        let cron_jobs = dependent_cron_jobs(active, new, &app.runs.snapshot());
        let remedy = "take these CronJobs back first (docs/how-to/batch.md#take-it-back), or use `mode: failover`";
        refuse_if_any("`mode: observe` would leave Jobs suspended", remedy, cron_jobs.into_iter().collect())?;
    }
    Ok(())
}

fn dependants(app: &App, new: &Fleet) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (_, status) in app.peers.nodes() {
        found.insert(format!("proxy {} is connected", status.node.id));
    }
    for (_, stream) in app.peers.dns_streams() {
        found.insert(format!("DNS server {} is connected", stream.name));
    }
    if found.is_empty() && app.dependants.may_exist(clock::mono()) {
        let wait = format!("wait until this server has seen none for {QUIET_PERIOD}");
        found.insert(format!("a disconnected proxy or DNS server may still serve; {wait}"));
    }
    for server in app.peers.unreachable_servers() {
        found.insert(format!("server {server} is unreachable, and may have proxies"));
    }
    if let Err(error) = app.databases.check_mode(new) {
        found.insert(error.to_string());
    }
    found
}

fn refuse_if_any(what: &str, remedy: &str, details: BTreeSet<String>) -> Result<(), Box<ApiError>> {
    if details.is_empty() {
        return Ok(());
    }
    let details: Vec<String> = details.into_iter().take(DETAILS_MAX).collect();
    let error = ApiError::new(Code::ConfigFaults, format!("{what}; nothing was changed"), remedy);
    Err(Box::new(error.with_details(details)))
}
