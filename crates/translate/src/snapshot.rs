//! Publishes plans as xDS snapshots: one variant per client group and kind of subscriber, plus an optional canary for
//! one edge. The other edges may be waiting for a failover, so a canary that cannot be published is left out instead of
//! blocking them.
//!
//! An Envoy with its own clusters gets an empty assignment for a name that is not published, because it would ignore a
//! removal.
//!
//! Each change sends these resources again:
//!
//! - A region gains or loses weight, or joins or leaves the spill rings: the assignments of the classes that it
//!   affects, each with all its endpoints.
//! - An endpoint is removed or restored, goes down or responds again: the assignments of its service.
//! - A class loses its last region or regains one: its cluster and assignment, and its listener's whole route
//!   configuration.
//! - An issuer rotates its keys: the ECDS resource `envoy.filters.http.jwt_authn`, which all listeners with fetched
//!   keys share.

use crate::addresses::without_misplaced;
use crate::connect_timeouts::ConnectTimeouts;
use crate::databases::{self, DatabaseRoute};
use crate::subsets::VARIANT_SUFFIX;
use crate::{DownEndpoints, EncodeError, EncodedGroup, Encoder, RESOURCE_BYTES_MAX, ResolvedHosts, TokenKeys};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::{Discovered, Fleet, Plan};
use tidegate_xds::TypeUrl;
use tidegate_xds::server::{Engine, PublishError, ResourceError, ResourceSet, Snapshot, Variant};

/// A canary plan for one edge.
#[derive(Debug, Clone, Copy)]
pub struct CanaryPlan<'a> {
    pub edge: &'a str,
    /// The edge's client group.
    pub group: &'a str,
    /// Name of the canary's variant.
    pub variant: &'a str,
    /// The fleet that the plan's indexes refer to.
    pub fleet: &'a Fleet,
    pub plan: &'a Plan,
}

/// Publishing error. The previous snapshot stays active.
#[derive(Debug, thiserror::Error)]
pub enum PlanPublishError {
    /// The plan cannot be encoded.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// A route of a database cannot be encoded.
    #[error(transparent)]
    Route(#[from] ResourceError),
    /// The engine rejected the snapshot.
    #[error(transparent)]
    Engine(#[from] PublishError),
}

/// Publishes successive plans, re-encoding only what changed.
#[derive(Debug, Default)]
pub struct Publisher {
    all: Encoder,
    // An encoder caches one fleet, and a canary's fleet differs. A shared encoder would re-encode everything on each
    // publication.
    canary: Encoder,
    routes: Vec<DatabaseRoute>,
    /// The variants for sidecars and gRPC clients that were ever published. One that the fleet no longer has is served
    /// empty. Ending its streams instead would leave them routing by rules that no longer hold.
    partial: BTreeSet<String>,
    /// The content of each variant of the last snapshot.
    sets: BTreeMap<Variant, VariantContent>,
    /// The name of a resource of the last snapshot that exceeds [`RESOURCE_BYTES_MAX`].
    oversized: Option<Arc<str>>,
}

#[derive(Debug, Default)]
struct VariantContent {
    resources: ResourceSet,
    /// The same for subscribers that support subsets.
    with_subsets: ResourceSet,
}

fn with_subsets(variant: &Variant) -> Variant {
    Variant::new(&format!("{variant}{VARIANT_SUFFIX}"))
}

impl Publisher {
    /// Sets the database routes published with every later plan. Returns true if they changed and the caller should
    /// publish again.
    pub fn route(&mut self, routes: Vec<DatabaseRoute>) -> bool {
        let changed = self.routes != routes;
        self.routes = routes;
        changed
    }

    /// Sets the measured connect timeouts for every later plan. Returns true if they changed and the caller should
    /// publish again.
    pub fn set_connect_timeouts(&mut self, timeouts: &ConnectTimeouts) -> bool {
        self.canary.set_connect_timeouts(timeouts);
        self.all.set_connect_timeouts(timeouts)
    }

    /// Sets the fetched token keys for every later plan.
    pub fn set_token_keys(&mut self, keys: &TokenKeys) {
        self.canary.set_token_keys(keys);
        self.all.set_token_keys(keys);
    }

    /// Sets the endpoints that are down for every later plan. Returns true if they changed and the caller should publish
    /// again.
    pub fn set_down_endpoints(&mut self, down: DownEndpoints) -> bool {
        let changed = self.all.down != down;
        self.canary.down.clone_from(&down);
        self.all.down = down;
        changed
    }

    /// The addresses of discovered pools.
    #[must_use]
    pub fn discovered(&self) -> &Discovered {
        &self.all.discovered
    }

    /// Sets the addresses of discovered pools for every later plan. Returns true if they changed and the caller should
    /// publish again.
    pub fn discover(&mut self, discovered: &Discovered) -> bool {
        let changed = self.all.discovered != *discovered;
        self.all.discovered.clone_from(discovered);
        self.canary.discovered.clone_from(discovered);
        changed
    }

    /// The name of a published resource that is larger than a new configuration may make one.
    #[must_use]
    pub fn oversized(&self) -> Option<&str> {
        self.oversized.as_deref()
    }

    /// Publishes a plan to all groups, and `canary` to its edge. If the canary cannot be published, publishes without
    /// it and returns the reason.
    pub fn publish(
        &mut self,
        engine: &Engine,
        fleet: &Fleet,
        plan: &Plan,
        generation: u64,
        canary: Option<CanaryPlan<'_>>,
        resolved: &ResolvedHosts,
    ) -> Result<Option<String>, PlanPublishError> {
        let mut canary_error = None;
        if canary.is_some() {
            match self.publish_snapshot(engine, fleet, plan, generation, canary, resolved) {
                Ok(()) => return Ok(None),
                Err(error) => canary_error = Some(error.to_string()),
            }
        }
        self.publish_snapshot(engine, fleet, plan, generation, None, resolved)?;
        Ok(canary_error)
    }

    fn publish_snapshot(
        &mut self,
        engine: &Engine,
        fleet: &Fleet,
        plan: &Plan,
        generation: u64,
        canary: Option<CanaryPlan<'_>>,
        resolved: &ResolvedHosts,
    ) -> Result<(), PlanPublishError> {
        let mut builder = Snapshot::builder();
        let mut earlier = std::mem::take(&mut self.sets);
        self.oversized = None;
        let (usable, _) = without_misplaced(fleet, resolved);
        for group in self.all.encode(fleet, plan, &usable)? {
            let name = fleet.groups[group.group.at()].name.as_str();
            if !group.suffix.is_empty() {
                self.partial.insert(format!("{name}{}", group.suffix));
            }
            self.add_variant(&mut earlier, name, fleet, group)?;
        }
        if fleet.groups.is_empty() && fleet.local_cell.is_some() {
            // A cell without a client group has no edges, but must still reach each generation to confirm it. So it
            // publishes one empty variant.
            builder.variant(&Variant::new(""));
        }
        for name in &self.partial {
            let variant = Variant::new(name);
            builder.variant(&variant).variant(&with_subsets(&variant));
        }
        if let Some(CanaryPlan { edge, group, variant, fleet, plan }) = canary {
            let (usable, _) = without_misplaced(fleet, resolved);
            let groups = self.canary.encode(fleet, plan, &usable)?;
            for own in groups.into_iter().filter(|g| fleet.groups[g.group.at()].name.as_str() == group) {
                let with_suffix = |name: &str| Variant::new(&format!("{name}{}", own.suffix));
                builder.override_node(edge, &with_suffix(group), &with_suffix(variant));
                builder.override_node(edge, &with_subsets(&with_suffix(group)), &with_subsets(&with_suffix(variant)));
                self.add_variant(&mut earlier, variant, fleet, own)?;
            }
        }
        for (variant, set) in &self.sets {
            builder.set(variant, &set.resources);
            builder.set(&with_subsets(variant), &set.with_subsets);
        }
        engine.publish(builder.build(), generation)?;
        Ok(())
    }

    /// Updates the variant's set from the `earlier` snapshot, or makes a new one.
    fn add_variant(
        &mut self,
        earlier: &mut BTreeMap<Variant, VariantContent>,
        variant: &str,
        fleet: &Fleet,
        group: EncodedGroup,
    ) -> Result<(), ResourceError> {
        let variant = Variant::new(&format!("{variant}{}", group.suffix));
        let database_routes = if group.suffix.is_empty() { &self.routes[..] } else { &[] };
        let mut resources = group.resources;
        resources.extend(databases::resources(database_routes, fleet, group.group)?.into_iter().map(Arc::new));
        let mut set = earlier.remove(&variant).unwrap_or_default();
        let mut with_subsets = group.subset_assignments;
        for resource in &resources {
            if resource.encoded().len() > RESOURCE_BYTES_MAX {
                self.oversized = Some(Arc::clone(resource.name()));
            }
            let is_cluster = resource.type_url() == TypeUrl::Cds;
            let replacement = if is_cluster { group.subset_clusters.get(resource.name()) } else { None };
            with_subsets.push(Arc::clone(replacement.unwrap_or(resource)));
        }
        set.with_subsets.update(with_subsets);
        set.resources.update(resources);
        self.sets.insert(variant, set);
        Ok(())
    }
}
