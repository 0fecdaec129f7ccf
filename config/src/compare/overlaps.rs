//! Compares the requests that match several selectors at once, such as a token with two regions, or a path on a host.
//!
//! Such a request gets the strictest of its classes. If that class's selector changes, the request does not get the
//! fallback, but the class of a selector that it still matches. Pairs are enough to find this, because the old and the
//! new class each come from one selector.

use super::{Change, FleetService, class_for, newly_trusted};
use crate::facts;
use std::mem::discriminant;
use tidegate_domain::{ClassIx, ClassMatch};

/// An old selector that selects nothing now, and a new selector of a wider class that its requests may match too.
pub(super) struct Overlap {
    pub(super) lost: ClassMatch,
    pub(super) remaining: ClassMatch,
    old_class: ClassIx,
    new_class: ClassIx,
}

impl Overlap {
    /// The message for these `requests`, such as `shop: requests`.
    pub(super) fn describe(&self, requests: &str, old: FleetService, new: FleetService) -> String {
        let lost = facts::matched(&self.lost);
        let remaining = facts::matched(&self.remaining);
        let was = old.treatment(Some(self.old_class));
        let is = new.treatment(Some(self.new_class));
        format!("{requests} with both {lost} and {remaining} are now {is}, and the former had them {was}")
    }
}

/// Every such pair, ordered by the lost selector.
pub(super) fn find(old: FleetService, new: FleetService) -> Vec<Overlap> {
    let after = new.classes_by_selector();
    let mut found = Vec::new();
    for (lost, old_class) in old.classes_by_selector() {
        if lost == ClassMatch::All || class_for(&after, &lost).is_some() {
            continue;
        }
        let permitted = &old.fleet.classes[old_class.at()].permitted;
        // The comparison of single selectors reports it if the fallback is wider.
        if !new.treatment(None).permitted.is_within(permitted) {
            continue;
        }
        let is_wider = |class: ClassIx| !new.fleet.classes[class.at()].permitted.is_within(permitted);
        if after.iter().any(|(selector, class)| covers(selector, &lost) && !is_wider(*class)) {
            continue;
        }
        let is_refused = after.keys().any(|selector| refuses_unknown_value(selector, &lost));
        for (remaining, &new_class) in &after {
            let is_same_kind = discriminant(remaining) == discriminant(&lost);
            let selects = if is_same_kind { can_match_both(&lost, remaining) } else { !is_refused };
            if selects && is_wider(new_class) {
                found.push(Overlap { lost: lost.clone(), remaining: remaining.clone(), old_class, new_class });
            }
        }
    }
    found
}

/// Reports one wider class for each lost selector, and a class header that is now ignored.
pub(super) fn compare(old: FleetService, new: FleetService, change: &mut Change) {
    let name = &new.service.name;
    let mut found = find(old, new);
    found.dedup_by(|second, first| second.lost == first.lost);
    for overlap in found {
        change.widenings.push(overlap.describe(&format!("{name}: requests"), old, new));
    }
    // With the services swapped, this finds a sender that is no longer trusted.
    if let Some(sender) = newly_trusted(new.service, old.service)
        && let Some(wider) = class_that_overrides_header(new)
    {
        let wider = new.treatment(Some(wider));
        let line = format!("{name}: the class header of {sender} may now be ignored, and its requests {wider}");
        change.widenings.push(line);
    }
}

/// A class that is wider than a header's, and that a request gets although it has that header from an untrusted sender.
fn class_that_overrides_header(service: FleetService) -> Option<ClassIx> {
    let classes = service.classes_by_selector();
    let is_wider_than_a_header = |class: ClassIx| {
        let mut headers = classes.iter().filter(|(selector, _)| matches!(selector, ClassMatch::Header { .. }));
        headers.any(|(_, strict)| !service.fleet.is_class_within(class, *strict))
    };
    let mut overriding = classes.iter().filter(|(selector, _)| {
        matches!(selector, ClassMatch::Host(_) | ClassMatch::ClientCertificate(_) | ClassMatch::Claim { .. })
    });
    overriding.find(|(_, class)| is_wider_than_a_header(**class)).map(|(_, class)| *class)
}

/// Whether two tokens in one request can select different classes, of which one is wider.
pub(super) fn has_unequal_token_classes(service: FleetService) -> bool {
    let mut classes = service.classes_by_selector();
    classes.retain(|selector, _| matches!(selector, ClassMatch::Claim { .. }));
    classes.values().any(|first| classes.values().any(|second| !service.fleet.is_class_within(*first, *second)))
}

/// Whether a service with `selector` refuses a request whose `lost` header or token selects no class.
fn refuses_unknown_value(selector: &ClassMatch, lost: &ClassMatch) -> bool {
    match (selector, lost) {
        (ClassMatch::Header { name, .. }, ClassMatch::Header { name: lost_name, .. }) => name == lost_name,
        (ClassMatch::Claim { .. }, ClassMatch::Claim { .. }) => true,
        _ => false,
    }
}

/// Whether `outer` is a path that has `inner` at or below it.
fn covers(outer: &ClassMatch, inner: &ClassMatch) -> bool {
    let (ClassMatch::PathPrefix(outer), ClassMatch::PathPrefix(inner)) = (outer, inner) else { return false };
    let outer = format!("{}/", outer.to_ascii_lowercase());
    format!("{}/", inner.to_ascii_lowercase()).starts_with(&outer)
}

/// Whether one request can match two different selectors of the same kind.
fn can_match_both(lost: &ClassMatch, remaining: &ClassMatch) -> bool {
    match (lost, remaining) {
        (ClassMatch::Header { name, .. }, ClassMatch::Header { name: other, .. }) => name != other,
        (ClassMatch::Host(host), ClassMatch::Host(other)) => host.eq_ignore_ascii_case(other),
        (_, ClassMatch::PathPrefix(_)) => covers(lost, remaining) || covers(remaining, lost),
        (_, ClassMatch::Claim { in_array, .. }) => *in_array || !lost.reads_same_claim(remaining),
        // A certificate can have several names.
        _ => true,
    }
}
