//! The items of the evacuation `residency`: whatever holds or may read a class's data in a forbidden country.
//!
//! They follow from the present state, and not from a change. So a configuration, a policy, a deny and a restore all
//! lead to the same items.

use super::holder::{Classes, Holder, Sighting};
use super::record::Narrowing;
use crate::databases::{Manager, MemberSighting};
use tidegate_api::evacuations::ItemState::{Moving, Staying, Unknown};
use tidegate_api::evacuations::{EvacuationItem, ItemAction, ItemKind};
use tidegate_config::DatabaseEngine;
use tidegate_domain::{Fleet, PolicyMask, Wall};

/// `None` if the holder may be where it is.
pub(super) fn item(holder: &Holder, classes: &Classes<'_>) -> Option<EvacuationItem> {
    let forbidding = classes.forbidding(&holder.identity);
    if forbidding.is_empty() {
        return None;
    }
    let item = match &holder.sighting {
        Sighting::Empty => return None,
        _ if classes.withholds(&holder.identity) => {
            let predicate = format!("may remain, because that country is only {}", PolicyMask::WITHHELD);
            EvacuationItem { action: Some(ItemAction::ConfirmRestore), ..holder.item(Staying, &predicate) }
        }
        Sighting::Member { is_configured: true, .. } if classes.has_lost_a_class_of(&holder.identity) => {
            holder.item(Unknown, "has a class that the fleet no longer has; correct `class` in the database's file")
        }
        Sighting::Silent(why) => holder.attestable(Unknown, &format!("cannot be observed: {why}")),
        Sighting::Receiver { is_connected } => {
            let verb = if *is_connected { "receives" } else { "has received" };
            holder.attestable(Unknown, &format!("{verb} the log, and is no member, so its country is unknown"))
        }
        _ if holder.identity.country.is_none() => holder.attestable(Unknown, "may hold data in an unknown country"),
        Sighting::Former if matches!(holder.identity.kind, ItemKind::Volumes | ItemKind::Backups) => {
            holder.attestable(Staying, "may remain on disks or in snapshots; attest that they are deleted")
        }
        Sighting::Former => holder.attestable(Unknown, "left the configuration before it was seen to be gone"),
        Sighting::Pods(pods) if pods.is_stoppable => {
            holder.item(Moving, &format!("are scaled to zero ({} now)", pods.running))
        }
        Sighting::Pods(pods) => holder
            .item(Staying, &format!("keep running ({} now); Tidegate does not scale them, so stop them", pods.running)),
        Sighting::ForeignNodes => holder.item(Staying, "keep running, and get no requests; move them to other nodes"),
        Sighting::UnmanagedPods => {
            holder.attestable(Unknown, "may use the data; stop them, or attest that they do not")
        }
        Sighting::Jobs(names) => holder.item(Moving, &format!("are suspended: {}", names.join(", "))),
        Sighting::Member { sighting, is_configured } => member_item(holder, sighting, *is_configured),
        Sighting::CurrentVolumes => holder.item(Moving, "are copied to a permitted cluster; see `tidegate volumes`"),
        Sighting::Volumes { is_mounted: true } => holder.item(Staying, "are in use; stop their pods, and delete them"),
        Sighting::Volumes { is_mounted: false } => {
            holder.item(Staying, "are kept, because Tidegate deletes no data; delete their claims and volumes")
        }
        Sighting::Backups => {
            holder.attestable(Staying, "are kept, because Tidegate deletes no data; delete them, and attest that")
        }
    };
    Some(EvacuationItem { classes: forbidding, ..item })
}

fn member_item(holder: &Holder, member: &MemberSighting, is_configured: bool) -> EvacuationItem {
    let copy = |state, predicate: &str| {
        if member.is_running {
            let advice = "its database server still runs, so stop it and delete its data, and then attest that";
            holder.item(state, &format!("{predicate}; {advice}"))
        } else if is_configured {
            holder.attestable(state, &format!("{predicate}; delete its data, and attest that"))
        } else {
            let advice = "make sure that it is stopped and its data deleted, and then attest that";
            holder.attestable(state, &format!("{predicate}, and may still run unseen since its removal; {advice}"))
        }
    };
    match &member.manager {
        Manager::Owner => copy(Staying, "gets no route, but only its owner can end its replication"),
        Manager::OtherServer(why) => copy(Unknown, &format!("cannot be observed here, because its database {why}")),
        Manager::Unread => copy(Unknown, "cannot be observed, because the database's record has not been read"),
        Manager::ThisServer(_) if holder.identity.is_inherited => {
            let role = if member.is_primary { "takes writes" } else { "receives every row" };
            let predicate =
                format!("{role} in a forbidden country; it was there first, so it leaves only if an admin confirms");
            EvacuationItem { action: Some(ItemAction::Confirm), ..holder.item(Staying, &predicate) }
        }
        Manager::ThisServer(_) if member.is_primary && member.is_barred => {
            holder.item(Moving, "is the primary; its gate is closed until a permitted member has taken over")
        }
        Manager::ThisServer(_) if member.is_primary => holder
            .item(Moving, "is the primary; it is switched over to a permitted member, and its replication then ends"),
        Manager::ThisServer(_) => match member.is_receiving {
            Some(true) => holder.item(Moving, "is a standby; it stops being counted, and its replication then ends"),
            Some(false) => copy(Staying, "receives nothing more, but keeps its copy"),
            None => copy(Unknown, "has not been seen to stop replicating"),
        },
    }
}

/// Whether the coordinator of a PostgreSQL database must take this member out.
pub(super) fn is_evicted(holder: &Holder, classes: &Classes<'_>) -> bool {
    let Sighting::Member { sighting, .. } = &holder.sighting else { return false };
    sighting.manager == Manager::ThisServer(DatabaseEngine::Postgresql)
        && classes.is_abroad(&holder.identity)
        && !classes.withholds(&holder.identity)
        && !holder.identity.is_inherited
}

/// The DNS names whose answers may still lead to an edge that a narrowing has taken from them.
pub(super) fn dns_items(narrowing: &Narrowing, fleet: &Fleet, now: Wall) -> Vec<EvacuationItem> {
    let mut items = Vec::new();
    for name in &narrowing.names {
        let item = |state, detail: &str| EvacuationItem {
            classes: narrowing.classes.iter().cloned().collect(),
            ..EvacuationItem::new(format!("dns:{name}"), ItemKind::DnsAnswers, state, format!("{name} {detail}"))
        };
        let served_here = fleet.ingress.name(name).filter(|index| fleet.ingress.zone_of(*index).is_some());
        let Some(index) = served_here else {
            let detail =
                "may still lead to a forbidden edge; delete that edge's records at its DNS provider, and attest that";
            items.push(EvacuationItem { action: Some(ItemAction::Attest), ..item(Unknown, detail) });
            continue;
        };
        let ttl = fleet.ingress.names[index.at()].follow_time();
        if narrowing.acknowledged_ms.is_none_or(|at| now < Wall(at) + ttl) {
            items.push(item(
                Moving,
                "may be cached with a forbidden edge, until one TTL after the DNS servers have the change",
            ));
        }
    }
    items
}
