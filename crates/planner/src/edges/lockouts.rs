//! Undoes a move whose users did not arrive, and holds its name.
//!
//! The controller reports such a move. The plan keeps that report, so the hold outlasts a restart. While it lasts, the
//! receivers give back what they gained, at once and whatever is paused, but only to sources that work. An outage of a
//! source therefore still sends its users to the receivers, and they return when it has recovered.
//!
//! The hold ends when:
//!
//! - an operator restores a receiver, which tries the move again;
//! - the name is no longer meant to move to the receivers, as when the drain ends or they are drained themselves;
//! - every source is forbidden or under a break-glass drain; or
//! - the controller finds that demand had fallen.

use super::shares::{self, Edges};
use crate::context::PlanQuery;
use tidegate_domain::{EdgeShare, EdgeStatus, Lockout, NamePlan};

/// Returns the users of every lockout that lasts, and lists those. `names` has this cycle's safety moves already.
pub(super) fn undo(q: PlanQuery, edges: &Edges, names: &mut [NamePlan]) -> Vec<Lockout> {
    let entries = &q.view.entries;
    let stored = q.state.plan.iter().flat_map(|plan| &plan.dns.lockouts);
    let unrefuted = stored.filter(|lockout| !entries.refuted_lockouts.contains(&lockout.name));
    let mut lasting: Vec<Lockout> = Vec::new();
    for lockout in unrefuted.chain(&entries.lockouts) {
        let Some(name) = names.get_mut(lockout.name.at()) else { continue };
        let is_held = lasting.iter().any(|held| held.name == lockout.name);
        if !is_held && lasts(edges, name, lockout) {
            return_users(edges, name, lockout);
            lasting.push(lockout.clone());
        }
    }
    lasting.sort_by_key(|lockout| lockout.name);
    lasting
}

fn lasts(edges: &Edges, name: &NamePlan, lockout: &Lockout) -> bool {
    let mut sources = lockout.sources.iter().filter_map(|source| name.edge(source.edge));
    let has_source = sources.any(|source| !is_given_up(edges, name, source));
    let goal = edges.goal(name);
    let would_repeat = lockout.receivers.iter().any(|earlier| would_gain(edges, &goal, earlier));
    has_source && would_repeat && !is_retried(edges, lockout)
}

/// Whether users must stay away from the edge, however well it works.
fn is_given_up(edges: &Edges, name: &NamePlan, share: &EdgeShare) -> bool {
    share.status == EdgeStatus::Forbidden || edges.drains(name.name, share.edge).any(|drain| drain.break_glass)
}

/// Whether a receiver would get more than its `earlier` share without the hold.
fn would_gain(edges: &Edges, goal: &NamePlan, earlier: &EdgeShare) -> bool {
    let Some(wanted) = goal.edge(earlier.edge) else { return false };
    let is_drained = edges.drains(goal.name, earlier.edge).next().is_some();
    if is_drained || wanted.status == EdgeStatus::Forbidden {
        return false;
    }
    // The goal passes over an edge that is failing or, as after a restart, not yet probed. That is no reason to forget
    // the lockout, because the move would start again as soon as the edge responds.
    let is_available = wanted.status == EdgeStatus::Usable && edges.responds(earlier.edge);
    !is_available || wanted.share > earlier.share
}

/// Whether an operator has restored a receiver since the lockout. An earlier restore may be what started the move.
fn is_retried(edges: &Edges, lockout: &Lockout) -> bool {
    let mut later = edges.view.intents.restores.iter().filter(|restore| restore.at > lockout.at);
    later
        .any(|restore| lockout.receivers.iter().any(|share| restore.covers_edge(edges.fleet, lockout.name, share.edge)))
}

fn can_take_users_back(edges: &Edges, name: &NamePlan, source: &EdgeShare) -> bool {
    matches!(source.status, EdgeStatus::Usable | EdgeStatus::Drained)
        && edges.responds(source.edge)
        && !edges.view.entries.is_held_down(name.name, source.edge)
        && !is_given_up(edges, name, source)
}

fn return_users(edges: &Edges, name: &mut NamePlan, lockout: &Lockout) {
    let mut gained = vec![0; name.edges.len()];
    let mut lost = vec![0; name.edges.len()];
    for (index, share) in name.edges.iter().enumerate() {
        if let Some(earlier) = lockout.receiver(share.edge) {
            gained[index] = u64::from(share.share.saturating_sub(earlier.share).get());
        } else if let Some(earlier) = lockout.source(share.edge)
            && can_take_users_back(edges, name, share)
        {
            lost[index] = u64::from(earlier.share.saturating_sub(share.share).get());
        }
    }
    shares::transfer(name, &gained, &lost);
}
