//! The rule that a widening of residency needs a second admin, if the active configuration says so.
//!
//! Only two commands can widen residency: a new configuration, whatever its source, and the lift of a deny. Both call
//! [`check`]. The end of a canary does not: a promotion applies what was checked when the canary began, and a rollback
//! returns one edge to the active configuration, which every other edge runs.

use crate::policy::lifted_denials;
use crate::protocol::effect::{Denial, DenialKind};
use crate::protocol::input::GivenApproval;
use crate::reconcile::rollouts::Rollouts;
use crate::state::intents::REASON_MAX;
use crate::state::subject;
use crate::storage::journal;
use tidegate_cells::{Approval, Author};
use tidegate_domain::access::{Access, AccessRole, GroupRole};
use tidegate_domain::{Fleet, PolicyMask};
use tidegate_store::record::{AuditRecord, Event, EventKind};

/// Describes the parts of a new configuration that need a second admin. `widenings` come from the server, which
/// compares both the fleets and the countries that their classes can reach.
#[must_use]
pub fn changes_needing_approval(
    active: (&Fleet, &PolicyMask),
    new: (&Fleet, &PolicyMask),
    widenings: &[String],
) -> Vec<String> {
    let (active_fleet, _) = active;
    let (new_fleet, _) = new;
    let Some(access) = active_fleet.access.as_ref().filter(|access| access.approval.residency) else {
        return Vec::new();
    };
    // These come first, because long lists are cut short and a comparison does not mark them as widenings.
    let mut changes = weakened_access(access, new_fleet.access.as_ref());
    changes.extend_from_slice(widenings);
    changes.extend(lifted_denials(active, new));
    changes
}

/// Describes the changes with which one admin could widen residency alone afterwards. Taking access away is not one.
fn weakened_access(old: &Access, new: Option<&Access>) -> Vec<String> {
    let mut changes = Vec::new();
    if !new.is_some_and(|new| new.approval.residency) {
        changes.push("access: widening residency no longer needs a second admin".to_owned());
    }
    let Some(new) = new else { return changes };
    // Another issuer, client or CA can sign in anyone. Other claims or scopes give an admin another name or groups.
    if new.oidc.is_some() && new.oidc != old.oidc {
        changes.push("access: `oidc` changes, which decides who is an admin and under which name".to_owned());
    }
    for grant in new.roles.iter().filter(|grant| grant.role == AccessRole::Admin) {
        if !old.roles.iter().any(|earlier| includes(earlier, grant)) {
            changes.push(format!("access: group `{}` gains admin rights", grant.group));
        }
    }
    changes
}

/// Whether `earlier` gives the group of `grant` everything that `grant` does. No services means no limit.
fn includes(earlier: &GroupRole, grant: &GroupRole) -> bool {
    let is_listed = |service| earlier.services.contains(service);
    let is_within_limit = !grant.services.is_empty() && grant.services.iter().all(is_listed);
    earlier.group == grant.group && earlier.role >= grant.role && (earlier.services.is_empty() || is_within_limit)
}

/// Refuses `changes` if the active fleet requires a second admin and none has approved them. Returns the approval to
/// record.
pub(super) fn check(
    active: &Fleet,
    rollouts: &Rollouts,
    changes: Vec<String>,
    given: Option<GivenApproval>,
) -> Result<Option<Approval>, Denial> {
    let Some(GivenApproval { record, rollout }) = given else {
        if changes.is_empty() || !active.needs_residency_approval() {
            return Ok(None);
        }
        let why = "this fleet requires a second admin for the change";
        let denial = Denial::new(DenialKind::NeedsApproval, why, "see `tidegate approval list`");
        return Err(Denial { details: changes, ..denial });
    };
    // An approved configuration becomes a rollout itself, so this also makes its approval single-use.
    let newest = rollouts.newest.as_ref().map_or(0, |row| row.id);
    if newest != rollout {
        let why = format!("rollout {newest} began after request {} was made", record.request);
        return Err(Denial::new(DenialKind::ApprovalOutdated, why, "request the change again"));
    }
    Ok(Some(record))
}

/// Shortens the approval of a lift like its author, because all lifts must fit in the head's one store value.
pub(super) fn shortened(approval: Approval) -> Approval {
    let Approval { request, requested_by, approver } = approval;
    let approver = Author { by: subject::short(&approver.by), reason: journal::clip(&approver.reason, REASON_MAX) };
    Approval { request, requested_by: subject::short(&requested_by), approver }
}

/// The journal event of an approval. It is written in the same transaction as the approved change.
pub(super) fn event(approval: &Approval) -> Event {
    let Approval { request, requested_by, approver } = approval.clone();
    let record = AuditRecord::ApprovalGiven { request, requested_by };
    journal::event(&approver.by, &approver.reason, EventKind::Audit(record))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Name;
    use tidegate_domain::access::Oidc;

    fn grant(group: &str, role: AccessRole, services: &[&str]) -> GroupRole {
        let services = services.iter().map(|service| Name::new(service).unwrap()).collect();
        GroupRole { group: group.to_owned(), role, services }
    }

    fn access() -> Access {
        let roles = vec![grant("shop", AccessRole::Admin, &["shop"]), grant("sre", AccessRole::Admin, &[])];
        let mut access = Access { oidc: Some(Oidc::default()), roles, ..Access::default() };
        access.approval.residency = true;
        access
    }

    fn needs_approval(edit: impl FnOnce(&mut Access)) -> bool {
        let mut new = access();
        edit(&mut new);
        !weakened_access(&access(), Some(&new)).is_empty()
    }

    fn payroll() -> Fleet {
        tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap().fleet
    }

    #[test]
    fn access_that_could_make_one_user_two_admins_needs_approval() {
        assert_eq!(weakened_access(&access(), None).len(), 1);
        assert!(needs_approval(|new| new.approval.residency = false));
        assert!(needs_approval(|new| new.oidc.as_mut().unwrap().issuer.push('x')));
        assert!(needs_approval(|new| new.oidc.as_mut().unwrap().subject_claim.push('x')));
        assert!(needs_approval(|new| new.roles.push(grant("friends", AccessRole::Admin, &[]))));
        assert!(needs_approval(|new| new.roles[0].services.clear()));
        assert!(needs_approval(|new| new.roles[0] = grant("shop", AccessRole::Admin, &["cart", "shop"])));
    }

    #[test]
    fn access_that_makes_no_admin_needs_no_approval() {
        assert!(!needs_approval(|new| new.display_name = Some("Acme".to_owned())));
        assert!(!needs_approval(|new| new.roles.clear()));
        assert!(!needs_approval(|new| new.oidc = None));
        assert!(!needs_approval(|new| new.roles.push(grant("support", AccessRole::Operator, &[]))));
        assert!(!needs_approval(|new| new.roles[1] = grant("sre", AccessRole::Admin, &["shop"])));
    }

    #[test]
    fn only_the_active_fleet_decides_whether_approval_is_needed() {
        let open = payroll();
        let guarded = Fleet { access: Some(access()), ..payroll() };
        let mask = PolicyMask::default();
        let widenings = ["payroll/eu: now permitted in US too".to_owned()];
        assert!(changes_needing_approval((&open, &mask), (&guarded, &mask), &widenings).is_empty());
        assert_eq!(changes_needing_approval((&guarded, &mask), (&guarded, &mask), &widenings), widenings);
        assert!(changes_needing_approval((&guarded, &mask), (&guarded, &mask), &[]).is_empty());
    }

    #[test]
    fn approval_is_void_after_another_rollout() {
        let guarded = Fleet { access: Some(access()), ..payroll() };
        let outcome = |rollout: Option<u64>| {
            let given = rollout.map(|rollout| GivenApproval { record: Approval::default(), rollout });
            let changes = vec!["deny 1 of DE is lifted".to_owned()];
            check(&guarded, &Rollouts::default(), changes, given).map_err(|denial| denial.kind)
        };
        assert_eq!(outcome(None), Err(DenialKind::NeedsApproval));
        assert_eq!(outcome(Some(7)), Err(DenialKind::ApprovalOutdated));
        assert_eq!(outcome(Some(0)), Ok(Some(Approval::default())));
    }
}
