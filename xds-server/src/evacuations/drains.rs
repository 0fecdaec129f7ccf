//! The items of a drain or a drill.

use super::holder::{Classes, Holder, PodSighting, Sighting, pool_id};
use super::record::Record;
use crate::databases::{Manager, MemberSighting};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::evacuations::ItemState::{Moving, Staying, Unknown};
use tidegate_api::evacuations::{EvacuationItem, ItemAction, ItemKind, ItemState};
use tidegate_controller::{DrainPhase, DrainProgress, Model, RemainderState, Traffic};
use tidegate_domain::{Drain, Fleet, PoolStatus, RegionIx, Scope};

/// One item for each way in which traffic still reaches the location.
pub(super) fn traffic_items(progress: &DrainProgress) -> Vec<EvacuationItem> {
    let mut found: BTreeMap<&str, EvacuationItem> = BTreeMap::new();
    let mut add = |traffic: Traffic, state: ItemState, detail: &str| {
        let (id, kind) = match traffic {
            Traffic::Requests => ("requests", ItemKind::Requests),
            Traffic::Answers => ("dns", ItemKind::DnsAnswers),
            Traffic::Clients => ("clients", ItemKind::Requests),
        };
        if let Some(item) = found.get_mut(id) {
            item.state = item.state.min(state);
            item.detail = format!("{}; {detail}", item.detail);
        } else {
            found.insert(id, EvacuationItem::new(id, kind, state, detail));
        }
    };
    match progress.phase {
        DrainPhase::Stepping => add(Traffic::Requests, Moving, "the traffic leaves in steps"),
        DrainPhase::Acking => add(Traffic::Requests, Moving, "not all proxies have acknowledged the last step"),
        DrainPhase::Emptying | DrainPhase::Done => {}
    }
    for remainder in &progress.remains {
        let state = match remainder.state {
            RemainderState::Moving => Moving,
            RemainderState::Unknown => Unknown,
            RemainderState::Staying => Staying,
        };
        add(remainder.traffic, state, &remainder.detail);
    }
    let with_action =
        |item: EvacuationItem| EvacuationItem { action: (item.state == Unknown).then_some(ItemAction::Attest), ..item };
    found.into_values().map(with_action).collect()
}

/// The names of the regions that a drain covers.
pub(super) fn covered_regions(fleet: &Fleet, drain: &Drain) -> BTreeSet<String> {
    let covered = (0..fleet.regions.len()).map(RegionIx::from).filter(|region| drain.scope.covers(fleet, *region));
    covered.map(|region| fleet.regions[region.at()].name.to_string()).collect()
}

/// Decides what one drain does with each holder.
#[derive(Debug)]
pub(super) struct DrainRules<'a> {
    model: &'a Model,
    drain: &'a Drain,
    /// As of the last round.
    record: &'a Record,
    /// The states of its items, by ID.
    listed: BTreeMap<&'a str, ItemState>,
    /// By database: why its last switchover was refused.
    refusals: &'a BTreeMap<String, String>,
    classes: Classes<'a>,
    regions: BTreeSet<String>,
    /// The IDs of the holders that are a worker's pods.
    workers: BTreeSet<String>,
}

impl<'a> DrainRules<'a> {
    pub(super) fn new(
        model: &'a Model,
        drain: &'a Drain,
        record: &'a Record,
        refusals: &'a BTreeMap<String, String>,
    ) -> Self {
        let fleet = &*model.fleet;
        let classes = Classes::new(fleet, &model.mask);
        let workers = fleet.pools().filter(|(pool, _)| fleet.placement_of(*pool).is_worker());
        let workers = workers.map(|(pool, _)| pool_id("pods", fleet, pool)).collect();
        let listed = record.evacuation.items.iter().map(|item| (item.id.as_str(), item.state)).collect();
        Self { model, drain, record, listed, refusals, classes, regions: covered_regions(fleet, drain), workers }
    }

    pub(super) fn is_inside(&self, holder: &Holder) -> bool {
        let Some(region) = &holder.identity.region else { return false };
        match self.drain.scope {
            // The fleet may have lost the region, or never have had that of a database member.
            Scope::Provider(provider) => {
                region.split('/').next() == Some(self.model.fleet.providers[provider.at()].name.as_str())
            }
            Scope::Region(_) | Scope::Endpoint(_) | Scope::Edge(_) => self.regions.contains(region),
        }
    }

    fn applies_to(&self, holder: &Holder) -> bool {
        let fleet = &self.model.fleet;
        let Some(service) = self.drain.service else { return true };
        let mut classes = holder.identity.classes.iter().flat_map(|name| self.classes.successors(name));
        classes.any(|class| fleet.classes[class.at()].service == service)
    }

    pub(super) fn item(&self, holder: &Holder) -> Option<EvacuationItem> {
        if !self.is_inside(holder) || !self.applies_to(holder) {
            return None;
        }
        let is_drill = self.drain.drill;
        Some(match &holder.sighting {
            // Their pool stands for them.
            _ if holder.identity.reported_with.is_some() => return None,
            Sighting::Empty | Sighting::ForeignNodes | Sighting::UnmanagedPods | Sighting::Receiver { .. } => {
                return None;
            }
            Sighting::Member { is_configured: false, sighting } if !sighting.is_primary => {
                holder.item(Staying, "was removed from its database, and may still run or keep its copy")
            }
            Sighting::Former => return self.former_item(holder),
            Sighting::Silent(why) if self.would_stay_anyway(holder) => {
                holder.item(Staying, &format!("may remain: {why}"))
            }
            Sighting::Silent(why) => holder.attestable(Unknown, &format!("cannot be observed: {why}")),
            Sighting::Pods(pods) => self.pods_item(holder, *pods),
            Sighting::Jobs(_) if is_drill => holder.item(Staying, "run on, because a drill switches nothing off"),
            Sighting::Jobs(names) => holder.item(Moving, &format!("have not ended: {}", names.join(", "))),
            Sighting::Member { sighting, .. } => self.member_item(holder, sighting),
            Sighting::CurrentVolumes if is_drill => holder.item(Staying, "are not moved by a drill"),
            Sighting::CurrentVolumes => holder.item(Moving, "are copied to another cluster; see `tidegate volumes`"),
            Sighting::Volumes { .. } | Sighting::Backups => {
                holder.item(Staying, "are kept, because a drain deletes no data")
            }
        })
    }

    /// A holder that left the configuration before the drain began is no part of it.
    fn former_item(&self, holder: &Holder) -> Option<EvacuationItem> {
        let listed = self.listed.get(holder.identity.id.as_str())?;
        Some(if *listed == Staying {
            holder.item(Staying, "may remain, although Tidegate no longer sees that")
        } else {
            holder.attestable(Unknown, "left the configuration before it was seen to stop")
        })
    }

    /// Pods that serve requests are left running, so their silence hides nothing that a drain waits for.
    fn would_stay_anyway(&self, holder: &Holder) -> bool {
        self.drain.drill || (holder.identity.kind == ItemKind::Pods && !self.workers.contains(&holder.identity.id))
    }

    fn pods_item(&self, holder: &Holder, pods: PodSighting) -> EvacuationItem {
        let Model { fleet, report, .. } = self.model;
        let placement = fleet.kubernetes.pools[pods.pool.at()].placement;
        let count = pods.running;
        if !fleet.placement_of(pods.pool).is_worker() {
            return holder.item(Staying, &format!("keep running ({count} now); only a surplus is scaled down, later"));
        }
        let Some(sizing) = report.pools.get(pods.pool.at()) else { return holder.item(Moving, "have no plan yet") };
        let is_moved = pods.is_stoppable
            && sizing.status.is_scaled()
            && !self.drain.skips(fleet, &self.model.pods, placement)
            && fleet
                .placement_of(pods.pool)
                .classes
                .iter()
                .any(|class| self.drain.moves_class(fleet, &self.model.pods, *class));
        if !is_moved {
            return holder.item(Staying, &format!("keep working ({count} now), because Tidegate does not move them"));
        }
        let wanted = self.model.pods.pools.get(pods.pool.at()).map_or(0, |observed| observed.replicas);
        let is_settled = self.drain.drill || (sizing.status == PoolStatus::Steady && count <= wanted);
        if sizing.serving == 0 && is_settled {
            holder.item(Staying, &format!("keep working ({count} now), as the cluster's floor or for a drill's return"))
        } else {
            holder.item(Moving, &format!("are replaced by pods elsewhere, and then stopped ({count} now)"))
        }
    }

    fn member_item(&self, holder: &Holder, member: &MemberSighting) -> EvacuationItem {
        let database = holder.identity.member.as_ref().map_or("", |member| member.database.as_str());
        let role = if member.is_primary { "is the primary, and stays" } else { "stays" };
        match &member.manager {
            Manager::Owner => holder.item(Staying, &format!("{role}, because only its owner can move it")),
            Manager::OtherServer(why) => holder.item(Staying, &format!("may be the primary; its database {why}")),
            Manager::Unread if self.drain.moves_databases => {
                holder.attestable(Unknown, "may be the primary: the database's record has not been read")
            }
            Manager::Unread => holder.item(Staying, "may be the primary"),
            Manager::ThisServer(_) if !member.is_primary => holder.item(Staying, "is a standby, and keeps its copy"),
            Manager::ThisServer(_) if self.drain.drill => {
                holder.item(Staying, "is the primary, which only a drill with --databases moves")
            }
            Manager::ThisServer(_) if !self.drain.moves_databases => {
                holder.item(Staying, "is the primary, and keeps taking writes until a switchover moves it")
            }
            Manager::ThisServer(_) if member.was_requested && self.record.moved_databases.contains(database) => {
                holder.item(Staying, "is the primary, because a switchover put it there during the drain")
            }
            Manager::ThisServer(_) => match self.refusals.get(database) {
                Some(why) => holder.item(Moving, &format!("is the primary, and its switchover is refused: {why}")),
                None => holder
                    .item(Moving, "is the primary; it is switched over after the traffic, which ends its sessions"),
            },
        }
    }
}
