//! Remembers every holder that was seen, until it is seen to be empty. A database member, a volume or a backup never is,
//! so a line that is deleted from the configuration does not make its copy disappear.

use super::holder::{Classes, Holder, Identity, Sighting};
use crate::databases::Manager;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_config::DatabaseEngine;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    by_id: BTreeMap<String, Identity>,
    /// The holders whose stored row is outdated.
    pub(super) unsaved: BTreeSet<String>,
    /// The holders that have only been silent. After a restart all are, so they are stored only once they are removed.
    only_silent: BTreeSet<String>,
}

impl Ledger {
    pub(super) fn of(stored: impl IntoIterator<Item = Identity>) -> Self {
        Self { by_id: stored.into_iter().map(|holder| (holder.id.clone(), holder)).collect(), ..Self::default() }
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Identity> {
        self.by_id.get(id)
    }

    /// The present and former members of a database.
    pub(crate) fn members(&self, database: &str) -> impl Iterator<Item = &Identity> {
        let prefix = format!("member:{database}/");
        let rows = self.by_id.range(prefix.clone()..).take_while(move |(id, _)| id.starts_with(&prefix));
        rows.map(|(_, holder)| holder).filter(|holder| holder.member.is_some())
    }

    /// Lets Tidegate take out a member that it has left alone.
    pub(super) fn confirm(&mut self, id: &str) {
        if let Some(holder) = self.by_id.get_mut(id) {
            holder.is_inherited = false;
            self.unsaved.insert(id.to_owned());
        }
    }

    /// Takes in a round's holders, and adds to them those that only the ledger has.
    pub(super) fn update(&mut self, holders: &mut Vec<Holder>, classes: &Classes<'_>) {
        for holder in holders.iter_mut() {
            holder.identity.is_inherited = self.is_inherited(holder, classes);
        }
        for Holder { identity, sighting, .. } in holders.iter() {
            match sighting {
                Sighting::Empty => self.forget(&identity.id),
                Sighting::Silent(_) if !identity.keeps_data() => self.remember_silent(identity),
                Sighting::Silent(_) | Sighting::Former => {}
                Sighting::Pods(_)
                | Sighting::ForeignNodes
                | Sighting::UnmanagedPods
                | Sighting::Jobs(_)
                | Sighting::Member { .. }
                | Sighting::Receiver { .. }
                | Sighting::CurrentVolumes
                | Sighting::Volumes { .. }
                | Sighting::Backups => self.remember(identity),
            }
        }
        let present = BTreeMap::from_iter(holders.iter().map(|holder| (holder.identity.id.as_str(), &holder.sighting)));
        let missing = self.by_id.values().filter(|known| !present.contains_key(known.id.as_str()));
        let unlisted = |identity: &Identity| Holder {
            sighting: sighting_of_missing(identity, &present, classes),
            identity: identity.clone(),
            uses: Vec::new(),
        };
        for holder in Vec::from_iter(missing.map(unlisted)) {
            if holder.sighting == Sighting::Empty {
                self.forget(&holder.identity.id);
            } else {
                self.remember(&holder.identity);
                holders.push(holder);
            }
        }
    }

    /// Call it before the round's holders are remembered.
    fn is_inherited(&self, holder: &Holder, classes: &Classes<'_>) -> bool {
        let (Some(member), Sighting::Member { sighting, .. }) = (&holder.identity.member, &holder.sighting) else {
            return false;
        };
        // MySQL's coordinator has always taken forbidden members out.
        let is_taken_out_anyway = sighting.manager == Manager::ThisServer(DatabaseEngine::Mysql) || sighting.is_barred;
        if is_taken_out_anyway || !classes.is_abroad(&holder.identity) {
            return false;
        }
        match self.get(&holder.identity.id) {
            Some(known) => known.is_inherited,
            None => self.members(&member.database).next().is_none(),
        }
    }

    fn remember(&mut self, identity: &Identity) {
        let was_stored = !self.only_silent.remove(&identity.id);
        if was_stored && self.get(&identity.id) == Some(identity) {
            return;
        }
        self.unsaved.insert(identity.id.clone());
        let earlier = self.by_id.insert(identity.id.clone(), identity.clone());
        if let Some(copy) = earlier.and_then(|earlier| copy_left_behind(earlier, identity)) {
            self.remember(&copy);
        }
    }

    fn remember_silent(&mut self, identity: &Identity) {
        if !self.by_id.contains_key(&identity.id) {
            self.by_id.insert(identity.id.clone(), identity.clone());
            self.only_silent.insert(identity.id.clone());
        }
    }

    fn forget(&mut self, id: &str) {
        if self.by_id.remove(id).is_some() && !self.only_silent.remove(id) {
            self.unsaved.insert(id.to_owned());
        }
    }
}

/// What the round shows of a holder that it lacks. `present` has the others by ID.
fn sighting_of_missing(holder: &Identity, present: &BTreeMap<&str, &Sighting>, classes: &Classes<'_>) -> Sighting {
    let has_no_service = holder.classes.iter().all(|class| classes.successors(class).is_empty());
    match holder.reported_with.as_deref().and_then(|id| present.get(id)) {
        Some(Sighting::Silent(why)) => Sighting::Silent(why),
        Some(_) => Sighting::Empty,
        None if has_no_service && !holder.keeps_data() => Sighting::Empty,
        None => Sighting::Former,
    }
}

/// The data stays where it was if the configuration gives a holder's name to a place in another country.
fn copy_left_behind(earlier: Identity, now: &Identity) -> Option<Identity> {
    let has_moved = earlier.keeps_data() && earlier.region != now.region && earlier.country != now.country;
    let id = format!("{}/{}", earlier.id, earlier.country.as_ref()?);
    has_moved.then_some(Identity { id, member: None, ..earlier })
}
