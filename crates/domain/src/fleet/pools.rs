//! Queries about a fleet's clusters, placements and pools.

use crate::fleet::{Endpoint, Fleet};
use crate::ids::{ClusterIx, PlacementIx, PoolIx, RegionIx};
use crate::kubernetes::{Cluster, DeploymentName, FollowerSize, Placement, PodPool, PoolKey, WorkloadKind};

impl Endpoint {
    /// Whether it represents a [`PodPool`].
    #[must_use]
    pub fn is_discovered(&self) -> bool {
        self.host.is_empty()
    }
}

impl Fleet {
    /// Every pool with its index.
    pub fn pools(&self) -> impl Iterator<Item = (PoolIx, &PodPool)> {
        self.kubernetes.pools.iter().enumerate().map(|(i, pool)| (i.into(), pool))
    }
    pub fn pools_of(&self, placement: PlacementIx) -> impl Iterator<Item = PoolIx> + Clone + use<> {
        let pools = &self.kubernetes.pools;
        let start = pools.partition_point(|pool| pool.placement < placement);
        let end = pools.partition_point(|pool| pool.placement <= placement);
        (start..end).map(PoolIx::from)
    }
    /// The pool of `placement` in `cluster`.
    #[must_use]
    pub fn pool_in(&self, placement: PlacementIx, cluster: ClusterIx) -> Option<PoolIx> {
        self.pools_of(placement).find(|pool| self.kubernetes.pools[pool.at()].cluster == cluster)
    }
    /// Whether `pool` is that of a follower, and one of its leaders may get traffic in the same cluster.
    #[must_use]
    pub fn has_serving_leader(&self, pool: &PodPool) -> bool {
        let leaders = self.kubernetes.placements[pool.placement.at()].leaders();
        let mut pools = leaders.iter().filter_map(|leader| self.pool_in(leader.placement, pool.cluster));
        pools.any(|leader| self.kubernetes.pools[leader.at()].endpoint.is_some())
    }
    /// The followers of `leader`, each with its size for that leader.
    pub fn followers_of(&self, leader: PlacementIx) -> impl Iterator<Item = (PlacementIx, FollowerSize)> {
        let placements = &self.kubernetes.placements;
        let first = placements.partition_point(|placement| !placement.is_follower());
        placements.iter().enumerate().skip(first).filter_map(move |(index, placement)| {
            let followed = placement.leaders().iter().find(|followed| followed.placement == leader)?;
            Some((PlacementIx::from(index), followed.size))
        })
    }
    /// The followers of `leader` whose data exists only in their own cluster.
    pub fn local_data_of(&self, leader: PlacementIx) -> impl Iterator<Item = &Placement> {
        let followers = self.followers_of(leader).map(|(follower, _)| &self.kubernetes.placements[follower.at()]);
        followers.filter(|follower| follower.has_local_data)
    }
    /// Whether only one cluster at a time may serve `leader`, because each has its own copy of the data.
    #[must_use]
    pub fn is_single_cluster(&self, leader: PlacementIx) -> bool {
        self.local_data_of(leader).next().is_some()
    }
    /// The declared kind of a workload. None for a Deployment or StatefulSet.
    #[must_use]
    pub fn declared_kind(&self, workload: &DeploymentName) -> Option<&WorkloadKind> {
        let name = workload.kind_name()?;
        self.kubernetes.kinds.iter().find(|kind| kind.name() == name)
    }
    #[must_use]
    pub fn placement_of(&self, pool: PoolIx) -> &Placement {
        &self.kubernetes.placements[self.kubernetes.pools[pool.at()].placement.at()]
    }
    #[must_use]
    pub fn cluster_of(&self, pool: PoolIx) -> &Cluster {
        &self.kubernetes.clusters[self.kubernetes.pools[pool.at()].cluster.at()]
    }
    /// Whether `cluster` is at Google Cloud, which is known only by its provider's name.
    #[must_use]
    pub fn is_at_google(&self, cluster: &Cluster) -> bool {
        self.providers[self.provider_of(cluster.region).at()].name.as_str() == "gcp"
    }
    /// Where the VolumeSnapshots of `cluster` can be restored, or `None` if it has no class for them. Volumes move by
    /// snapshots between clusters with the same scope. Google's snapshots are global. Those of AWS and Azure can be
    /// read only in their own region, which is assumed for other providers too.
    #[must_use]
    pub fn snapshot_scope(&self, cluster: &Cluster) -> Option<String> {
        if cluster.storage.snapshot_class.is_empty() {
            None
        } else if self.is_at_google(cluster) {
            Some("gcp".to_owned())
        } else {
            Some(self.regions[cluster.region.at()].name.to_string())
        }
    }
    /// The identity of a pool across revisions.
    #[must_use]
    pub fn pool_key(&self, pool: PoolIx) -> PoolKey {
        (self.cluster_of(pool).name.clone(), self.placement_of(pool).deployment.clone())
    }
    /// The display name of a pool, such as `payroll/eu in gcp-nl-1`.
    #[must_use]
    pub fn pool_name(&self, pool: PoolIx) -> String {
        format!("{} in {}", self.placement_of(pool).name, self.cluster_of(pool).name)
    }
    /// The regions that store backups or snapshots of managed volumes, with repetitions.
    pub fn storage_regions(&self) -> impl Iterator<Item = RegionIx> {
        let volumes = self.kubernetes.placements.iter().filter_map(|placement| placement.volumes.as_ref());
        let snapshots = self.kubernetes.clusters.iter().flat_map(|cluster| &cluster.storage.snapshot_regions);
        volumes.flat_map(|settings| &settings.backup_location.regions).chain(snapshots).copied()
    }
    /// The priority of a workload: that of its most important class.
    #[must_use]
    pub fn workload_priority(&self, placement: &Placement) -> u8 {
        placement.classes.iter().map(|c| self.classes[c.at()].priority).min().unwrap_or(u8::MAX)
    }
}
