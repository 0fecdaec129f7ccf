//! The checks that read the readiness model.

use super::line;
use crate::render::counted;
use crate::render::readiness::{OpenItem, open_items, protection};
use crate::{CheckLine, ItemKind, ItemState, Protection, Readiness};

const PROTECTED: &str = "every single loss is protected";
const SEE_READINESS: &str = "`tidegate readiness` lists what each failover needs";

/// At most this many failed items get a line of their own.
const FAILURES_MAX: usize = 10;

fn first(readiness: &Readiness, kind: ItemKind, wanted: Protection) -> Option<String> {
    let open = open_items(&readiness.losses);
    open.iter().find(|open| open.item.kind == kind && protection(open.item) == wanted).map(OpenItem::describe)
}

/// Describes the first failed item of a kind.
pub(super) fn first_failure(readiness: &Readiness, kind: ItemKind) -> Option<String> {
    first(readiness, kind, Protection::Unprotected)
}

/// Whether some loss would go unnoticed although its traffic could move.
pub(super) fn has_plan_without_probers(readiness: &Readiness) -> bool {
    readiness.losses.iter().any(|loss| {
        let worst = |kind| loss.items.iter().filter(|item| item.kind == kind).map(protection).max();
        let has_plan = worst(ItemKind::Plan).is_none_or(|plan| plan == Protection::Protected);
        has_plan && worst(ItemKind::Probers) == Some(Protection::Unprotected)
    })
}

/// The line of a check whose items have not failed. It passes only if they are all verified.
pub(super) fn unless_unverified(name: &str, readiness: &Readiness, kind: ItemKind) -> CheckLine {
    if readiness.losses.is_empty() {
        return line(name, "warning", "not known".to_owned(), SEE_READINESS);
    }
    match first(readiness, kind, Protection::Unverified) {
        Some(found) => line(name, "warning", found, SEE_READINESS),
        None => line(name, "ok", "yes".to_owned(), ""),
    }
}

/// Checks that each loss has a plan. A gap is only a warning, because an operator may have accepted it.
pub(super) fn planned(readiness: &Readiness) -> CheckLine {
    let name = "every single loss has a plan";
    let hint = "end a drain, or add capacity or a permitted region; `tidegate plan --lose LOCATION` shows what fails";
    match first_failure(readiness, ItemKind::Plan) {
        Some(found) => line(name, "warning", found, hint),
        None => unless_unverified(name, readiness, ItemKind::Plan),
    }
}

/// One line for each failed item, because each has its own fix, and one for all that is unverified. If no loss could be
/// assessed, `why_unknown` is the reason.
pub(super) fn protected(readiness: &Readiness, why_unknown: Option<&String>) -> Vec<CheckLine> {
    let all = readiness.losses.len();
    if all == 0 {
        let found = why_unknown.map_or("no loss was assessed", String::as_str);
        return vec![line(PROTECTED, "warning", found.to_owned(), SEE_READINESS)];
    }
    let open = open_items(&readiness.losses);
    let mut lines: Vec<CheckLine> = open.iter().filter_map(failure_line).collect();
    // Sort before the list is cut, so that it keeps a line that fails the command.
    lines.sort_by_key(|line| line.grade != "failed");
    lines.truncate(FAILURES_MAX);
    let unverified: Vec<_> = open.iter().filter(|open| protection(open.item) == Protection::Unverified).collect();
    if let Some(first) = unverified.first() {
        let found = format!("{} unverified, such as {}", counted(unverified.len(), "prerequisite"), first.describe());
        lines.push(line(PROTECTED, "warning", found, SEE_READINESS));
    }
    if lines.is_empty() {
        let protected = readiness.losses.iter().filter(|loss| loss.protection == Protection::Protected).count();
        let grade = if protected == all { "ok" } else { "warning" };
        lines.push(line(PROTECTED, grade, format!("{protected} of {all}"), SEE_READINESS));
    }
    lines
}

fn failure_line(open: &OpenItem<'_>) -> Option<CheckLine> {
    let ItemState::Failed { fix, .. } = &open.item.state else { return None };
    // It has a check of its own, which only warns.
    if open.item.is_manual {
        return None;
    }
    let grade = match open.item.kind {
        // These have checks of their own.
        ItemKind::Plan | ItemKind::Probers => return None,
        // A receiver that is down is an outage, for which `check` only warns.
        ItemKind::Receivers => "warning",
        ItemKind::Servers
        | ItemKind::Store
        | ItemKind::Certificates
        | ItemKind::Proxies
        | ItemKind::Edges
        | ItemKind::DnsServers
        | ItemKind::Capacity
        | ItemKind::Pods
        | ItemKind::Database
        | ItemKind::Backup => "failed",
    };
    Some(line(PROTECTED, grade, open.describe(), fix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReadinessItem;
    use crate::render::readiness::fixtures::readiness;

    fn grades(items: Vec<ReadinessItem>) -> Vec<String> {
        protected(&readiness([("aws", items)]), None).into_iter().map(|line| line.grade).collect()
    }

    #[test]
    fn failed_item_fails_with_its_fix_and_unverified_one_warns() {
        let verified = ReadinessItem::verified(ItemKind::Store, "etcd", "3 of 3 answer", 1);
        let unverified = ReadinessItem::unverified(ItemKind::Pods, "web", "the agent is silent");
        let failed = ReadinessItem::failed(ItemKind::Store, "etcd", "a member is dead", "replace it");
        assert_eq!(grades(vec![verified.clone()]), ["ok"]);
        assert_eq!(grades(vec![verified, unverified.clone()]), ["warning"]);
        assert_eq!(grades(vec![unverified, failed.clone()]), ["failed", "warning"]);
        assert_eq!(protected(&readiness([("aws", vec![failed])]), None)[0].hint, "replace it");
    }

    #[test]
    fn gap_in_a_plan_only_warns() {
        let gap = ReadinessItem::failed(ItemKind::Plan, "plan", "20 % would be shed", "add capacity");
        assert_eq!(planned(&readiness([("aws", vec![gap.clone()])])).grade, "warning");
        assert_eq!(grades(vec![gap]), ["warning"]);
    }

    #[test]
    fn manual_failover_only_warns() {
        let failed = ReadinessItem::failed(ItemKind::Backup, "ledger", "an admin must attest", "run csi-gate");
        assert_eq!(grades(vec![ReadinessItem { is_manual: true, ..failed }]), ["warning"]);
    }

    #[test]
    fn nothing_passes_without_an_assessment() {
        let unknown = Readiness::default();
        let why = "no server leads".to_owned();
        assert_eq!(planned(&unknown).grade, "warning");
        assert_eq!(protected(&unknown, Some(&why)), [line(PROTECTED, "warning", why.clone(), SEE_READINESS)]);
    }
}
