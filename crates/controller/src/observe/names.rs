//! Maps the names that edges use to the indexes of one fleet. Consulted for every row of every load report, and rebuilt
//! when the fleet changes.

use std::collections::BTreeMap;
use tidegate_domain::{ClassIx, Fleet, GroupIx, RegionIx, ServiceIx};

/// Name-to-index maps of one fleet.
#[derive(Debug, Default)]
pub(crate) struct NameIndex {
    groups: BTreeMap<String, GroupIx>,
    services: BTreeMap<String, ServiceIx>,
    classes: BTreeMap<String, ClassIx>,
    regions: BTreeMap<String, RegionIx>,
}

impl NameIndex {
    pub(crate) fn of(fleet: &Fleet) -> Self {
        Self {
            groups: numbered(fleet.groups.iter().map(|g| g.name.to_string())),
            services: numbered(fleet.services.iter().map(|s| s.name.to_string())),
            classes: numbered((0..fleet.classes.len()).map(|c| fleet.class_name(c.into()))),
            regions: numbered(fleet.regions.iter().map(|r| r.name.to_string())),
        }
    }
    pub(crate) fn group(&self, name: &str) -> Option<GroupIx> {
        self.groups.get(name).copied()
    }
    /// Returns the service of a class name such as `payroll/eu`, even if the fleet has no such class.
    pub(crate) fn service_of(&self, class: &str) -> Option<ServiceIx> {
        let (service, _) = class.split_once('/')?;
        self.services.get(service).copied()
    }
    /// Looks up a name such as `payroll/eu`.
    pub(crate) fn class(&self, name: &str) -> Option<ClassIx> {
        self.classes.get(name).copied()
    }
    /// Looks up a name such as `aws/eu-central-1`.
    pub(crate) fn region(&self, name: &str) -> Option<RegionIx> {
        self.regions.get(name).copied()
    }
}

fn numbered<Ix: From<usize>>(names: impl Iterator<Item = String>) -> BTreeMap<String, Ix> {
    names.enumerate().map(|(i, name)| (name, Ix::from(i))).collect()
}
