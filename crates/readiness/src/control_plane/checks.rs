//! Warnings about broken parts of the control plane, whether or not a failover depends on them yet.
//!
//! `tidegate check` also warns of faults that break no failover yet: a dead etcd member, an unsupported etcd version,
//! any server's certificate that ends within three weeks, and a name that two proxies, probers or servers use.

use super::evidence::{ControlPlaneEvidence, GRACE, Member, StoreEvidence};
use super::servers::RENEW;
use super::store::{REPAIR_MEMBER, REPAIR_STORE};
use super::survivors;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_domain::{Fleet, Mono};

/// Warn when a certificate has fewer days left than this. Matches the alert `TidegateCertificateEnds`.
const CERTIFICATE_DAYS: i64 = 21;

/// The lines for `tidegate check`. Each is `ok` or a warning, because the items decide whether a loss is unprotected.
#[must_use]
pub fn checks(fleet: &Fleet, evidence: &ControlPlaneEvidence, now: Mono) -> Vec<Condition> {
    if evidence.observed.is_none() {
        return Vec::new();
    }
    let mut lines = server_checks(fleet, evidence);
    if let Some(store) = &evidence.store {
        lines.extend(store_checks(&STORE, store));
    }
    if let Some(store) = &evidence.global_store {
        lines.extend(store_checks(&GLOBAL_STORE, store));
    }
    // A proxy that moves to another server, or a prober that moves to another address, is briefly listed twice.
    let lasting = evidence.duplicates.iter().filter(|duplicate| now.since(duplicate.since) >= GRACE);
    let duplicates: Vec<String> =
        lasting.map(|duplicate| format!("{} runs at {}", duplicate.name, duplicate.addresses.join(" and "))).collect();
    let hint = "stop the copy, or give it a name of its own";
    lines.push(line(Kind::DuplicateName, &duplicates, "yes", hint));
    lines
}

/// Describes each member of the store and of the global store that has been broken for longer than a restart takes.
#[must_use]
pub fn broken_store_members(evidence: &ControlPlaneEvidence, now: Mono) -> Vec<String> {
    let mut messages = Vec::new();
    for (name, store) in [("store", &evidence.store), ("global store", &evidence.global_store)] {
        let members = store.iter().flat_map(|store| &store.members);
        let broken = members.filter(|member| member.condition.has_failed(now));
        messages.extend(broken.filter_map(Member::problem).map(|problem| format!("{name} member {problem}")));
    }
    messages
}

/// A single server has no others to check, and `check` has a line for its own certificate.
fn server_checks(fleet: &Fleet, evidence: &ControlPlaneEvidence) -> Vec<Condition> {
    let servers = &evidence.servers;
    let mut problems: Vec<String> = servers.iter().filter_map(|server| server.member.problem()).collect();
    let declared = fleet.control_plane.as_ref().map(|declared| survivors::in_own_cell(fleet, &declared.servers));
    let mut declared = declared.unwrap_or_default();
    // A server in a region without a cell may belong to another cell.
    declared.retain(|region| fleet.cells.is_empty() || fleet.owner_of(*region).is_some());
    if servers.len() < declared.len() {
        problems.push(format!("only {} of {} declared servers are running", servers.len(), declared.len()));
    }
    if servers.len() < 2 && problems.is_empty() {
        return Vec::new();
    }
    let all = format!("{0} of {0}", servers.len());
    let mut lines = vec![line(Kind::ServerUnfit, &problems, &all, "`tidegate members` lists the servers")];
    if servers.iter().any(|server| server.certificate_days.is_some()) {
        let mut expiring = Vec::new();
        for server in servers {
            let name = &server.member.name;
            match server.certificate_days {
                Some(..0) => expiring.push(format!("{name}: expired")),
                Some(days @ 0..CERTIFICATE_DAYS) => expiring.push(format!("{name}: {days} days")),
                Some(_) | None => {}
            }
        }
        lines.push(line(Kind::ServerCertificateEnds, &expiring, "yes", RENEW));
    }
    lines
}

/// The kinds of condition that one of the two stores can have.
struct StoreKinds {
    alarm: Kind,
    silent_member: Kind,
    outdated: Kind,
}

const STORE: StoreKinds =
    StoreKinds { alarm: Kind::StoreAlarm, silent_member: Kind::StoreMemberSilent, outdated: Kind::StoreOutdated };
const GLOBAL_STORE: StoreKinds = StoreKinds {
    alarm: Kind::GlobalStoreAlarm,
    silent_member: Kind::GlobalStoreMemberSilent,
    outdated: Kind::GlobalStoreOutdated,
};

fn store_checks(kinds: &StoreKinds, store: &StoreEvidence) -> Vec<Condition> {
    let mut lines = Vec::new();
    if let Some(problem) = store.condition.problem() {
        lines.push(line(kinds.alarm, &[problem.to_owned()], "", REPAIR_STORE));
    }
    if store.members.is_empty() {
        return lines;
    }
    let problems: Vec<String> = store.members.iter().filter_map(Member::problem).collect();
    let all = format!("{0} of {0}", store.members.len());
    lines.push(line(kinds.silent_member, &problems, &all, REPAIR_MEMBER));
    let upgrade = "upgrade the members one at a time";
    lines.push(line(kinds.outdated, &store.outdated, "yes", upgrade));
    lines
}

fn line(kind: Kind, problems: &[String], otherwise: &str, fix: &str) -> Condition {
    if problems.is_empty() {
        return Condition::ok(kind, otherwise);
    }
    Condition::warning(kind, problems.join("; ")).with_fix(fix)
}
