//! Finds the moves that one policy denied and the next allows.

use std::collections::BTreeSet;
use tidegate_domain::{Fleet, Jurisdiction, MoveKind, PolicyMask};

/// Describes each denial that is lifted. Moves newly permitted by the configuration itself are left out, because its
/// own diff reports them.
#[must_use]
pub fn lifted_denials(old: (&Fleet, &PolicyMask), new: (&Fleet, &PolicyMask)) -> Vec<String> {
    let (old_fleet, old_mask) = old;
    let (new_fleet, new_mask) = new;
    let denied = answered(old_fleet, old_mask, false);
    let allowed = answered(new_fleet, new_mask, true);
    let message = |(class, to, kind): &(_, _, MoveKind)| {
        format!("{class}: the policy now allows {} moves to {to}", kind.as_str())
    };
    denied.intersection(&allowed).map(message).collect()
}

fn answered(fleet: &Fleet, mask: &PolicyMask, allow: bool) -> BTreeSet<(String, Jurisdiction, MoveKind)> {
    let matching = mask.answers.iter().filter(|(_, answer)| answer.allow == allow).map(|(key, _)| key);
    let permitted = matching.filter(|(class, to, _)| fleet.classes[class.at()].permitted.contains(*to));
    permitted.map(|(class, to, kind)| (fleet.class_name(*class), *to, *kind)).collect()
}
