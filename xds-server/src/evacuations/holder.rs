//! The things that hold or use a class's data in one place, and the countries that each class forbids.

use crate::databases::MemberSighting;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidegate_api::evacuations::{EvacuationItem, ItemAction, ItemKind, ItemState};
use tidegate_domain::{ClassIx, Fleet, Jurisdiction, Permitted, PolicyMask, PoolIx, RegionIx};
use tidegate_store::record::CountryUse;

/// A holder by its names, which outlast its configuration. Stored as JSON, so only add fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// The ID of its items.
    pub(crate) id: String,
    pub(crate) kind: ItemKind,
    /// For example `member pg-a of payroll`.
    pub(crate) name: String,
    pub(crate) classes: Vec<String>,
    pub(crate) region: Option<String>,
    pub(crate) country: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) member: Option<MemberRef>,
    /// A database member that was in a forbidden country when its database was first seen. It is left alone until an
    /// admin confirms, because an upgrade must not stop a database.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_inherited: bool,
    /// The ID of the holder whose report has this one for as long as it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reported_with: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberRef {
    pub(crate) database: String,
    pub(crate) name: String,
    pub(crate) number: u8,
}

impl Identity {
    /// A holder in an unknown place.
    pub(crate) fn new(id: String, kind: ItemKind, name: String, classes: Vec<String>) -> Self {
        Self {
            id,
            kind,
            name,
            classes,
            region: None,
            country: None,
            member: None,
            is_inherited: false,
            reported_with: None,
        }
    }

    pub(crate) fn in_region(self, fleet: &Fleet, region: RegionIx) -> Self {
        let region = &fleet.regions[region.at()];
        Self { region: Some(region.name.to_string()), country: Some(region.jurisdiction.to_string()), ..self }
    }

    fn jurisdiction(&self) -> Option<Jurisdiction> {
        Jurisdiction::new(self.country.as_deref()?).ok()
    }

    /// Whether it keeps data after it has stopped.
    pub(super) fn keeps_data(&self) -> bool {
        !matches!(self.kind, ItemKind::Pods | ItemKind::Runs)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PodSighting {
    pub(crate) pool: PoolIx,
    pub(crate) running: u32,
    /// Tidegate stops these pods if their country is forbidden.
    pub(crate) is_stoppable: bool,
}

/// The present observation of a holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Sighting {
    /// It is seen to have no pods or Jobs.
    Empty,
    /// It cannot be observed, for this reason.
    Silent(&'static str),
    /// Only the ledger has it: it is no longer configured or reported.
    Former,
    Pods(PodSighting),
    /// Pods of a permitted cluster, on nodes in another country.
    ForeignNodes,
    /// Pods that only share a workload's namespace.
    UnmanagedPods,
    /// The names of the Jobs that run or are starting.
    Jobs(Vec<String>),
    Member {
        sighting: MemberSighting,
        is_configured: bool,
    },
    Receiver {
        is_connected: bool,
    },
    /// The managed volumes that the workload writes to.
    CurrentVolumes,
    /// Any other claims or volumes.
    Volumes {
        is_mounted: bool,
    },
    Backups,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) identity: Identity,
    pub(crate) sighting: Sighting,
    /// What the residency report shows of it. Without any, the report shows it only while it is abroad.
    pub(crate) uses: Vec<CountryUse>,
}

impl Holder {
    /// An item whose detail continues the holder's name.
    pub(super) fn item(&self, state: ItemState, predicate: &str) -> EvacuationItem {
        let Identity { id, kind, name, country, .. } = &self.identity;
        let place = country.as_ref().map_or_else(String::new, |country| format!(" ({country})"));
        EvacuationItem::new(id, *kind, state, format!("{name}{place} {predicate}"))
    }

    pub(super) fn attestable(&self, state: ItemState, predicate: &str) -> EvacuationItem {
        EvacuationItem { action: Some(ItemAction::Attest), ..self.item(state, predicate) }
    }
}

/// For example `pods:payroll/api@eks`.
pub(crate) fn pool_id(kind: &str, fleet: &Fleet, pool: PoolIx) -> String {
    format!("{kind}:{}@{}", fleet.placement_of(pool).deployment, fleet.cluster_of(pool).name)
}

/// A fleet's classes by name.
#[derive(Debug)]
pub(super) struct Classes<'a> {
    pub(super) fleet: &'a Fleet,
    mask: &'a PolicyMask,
    by_name: BTreeMap<String, ClassIx>,
}

impl<'a> Classes<'a> {
    pub(super) fn new(fleet: &'a Fleet, mask: &'a PolicyMask) -> Self {
        let by_name = (0..fleet.classes.len()).map(|index| (fleet.class_name(index.into()), index.into())).collect();
        Self { fleet, mask, by_name }
    }

    pub(super) fn named(&self, name: &str) -> Option<ClassIx> {
        self.by_name.get(name).copied()
    }

    /// The class itself or, if it was renamed or removed, all classes of its service.
    pub(super) fn successors(&self, name: &str) -> Vec<ClassIx> {
        if let Some(class) = self.named(name) {
            return vec![class];
        }
        let prefix = format!("{}/", name.split('/').next().unwrap_or_default());
        let of_service = self.by_name.range(prefix.clone()..).take_while(|(other, _)| other.starts_with(&prefix));
        of_service.map(|(_, class)| *class).collect()
    }

    /// Whether one of the holder's classes was renamed or removed. Any of its successors may own the data now.
    pub(super) fn has_lost_a_class_of(&self, holder: &Identity) -> bool {
        holder.classes.iter().any(|name| self.named(name).is_none())
    }

    /// The holder's classes, or their successors, that forbid its country. If that is unknown, all that forbid any.
    pub(super) fn forbidding(&self, holder: &Identity) -> Vec<String> {
        let country = holder.jurisdiction();
        let forbids = |class: &ClassIx| {
            let permitted = &self.fleet.classes[class.at()].permitted;
            country.map_or(*permitted != Permitted::Anywhere, |country| !permitted.contains(country))
        };
        let successors = holder.classes.iter().flat_map(|name| self.successors(name));
        successors.filter(forbids).map(|class| self.fleet.class_name(class)).collect()
    }

    /// Whether the holder's country only waits for an admin's confirmation after a restore.
    pub(super) fn withholds(&self, holder: &Identity) -> bool {
        let Some(country) = holder.jurisdiction() else { return false };
        holder.classes.iter().filter_map(|name| self.named(name)).any(|class| self.mask.withholds(class, country))
    }

    /// Whether the holder is known to be in a country that one of its own classes forbids.
    pub(super) fn is_abroad(&self, holder: &Identity) -> bool {
        let Some(country) = holder.jurisdiction() else { return false };
        let mut classes = holder.classes.iter().filter_map(|name| self.named(name));
        classes.any(|class| !self.fleet.classes[class.at()].permitted.contains(country))
    }
}
