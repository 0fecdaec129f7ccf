//! One split's rows of the context's tables, for loops over all its regions.
//!
//! Each lookup on the context first has to find the split's class, backend and group. A view does that once.

use super::{ANY_MOVE, CONFIG, Location, LocationStatus, PlanningContext, bit};
use tidegate_domain::{MoveKind, RegionIx};

/// The regions as one split sees them. Every slice is indexed by region.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SplitView<'c> {
    pub(crate) split: usize,
    locations: &'c [Location],
    /// Empty if no path has failed, like `cut_locations`.
    cut: &'c [bool],
    cut_locations: &'c [Location],
    permissions: &'c [u8],
    rings: &'c [u16],
}

impl PlanningContext<'_> {
    #[inline]
    pub(crate) fn split_view(&self, split: usize) -> SplitView<'_> {
        let row = |index: usize| index * self.regions..(index + 1) * self.regions;
        let backend = self.backend_of(split);
        SplitView {
            split,
            locations: &self.locations[row(backend)],
            cut: self.cut.get(row(split)).unwrap_or_default(),
            cut_locations: self.cut_locations.get(row(backend)).unwrap_or_default(),
            permissions: &self.permissions[row(self.class_of(split).at())],
            rings: &self.rings[row(self.group_of(split).at())],
        }
    }
}

impl<'c> SplitView<'c> {
    /// See [`PlanningContext::location`].
    #[inline]
    pub(crate) fn location(&self, region: RegionIx) -> &'c Location {
        let is_cut = self.cut.get(region.at()).copied().unwrap_or(false);
        let locations = if is_cut { self.cut_locations } else { self.locations };
        &locations[region.at()]
    }
    /// See [`PlanningContext::ring`].
    #[inline]
    pub(crate) fn ring(&self, region: RegionIx) -> u16 {
        self.rings[region.at()]
    }
    /// See [`PlanningContext::configured`].
    #[inline]
    pub(crate) fn configured(&self, region: RegionIx) -> bool {
        self.permissions[region.at()] & CONFIG != 0
    }
    /// See [`PlanningContext::may`].
    #[inline]
    pub(crate) fn may(&self, region: RegionIx, kind: MoveKind) -> bool {
        self.configured(region) && self.permissions[region.at()] & bit(kind) != 0
    }
    /// Whether the split's backend has an endpoint in the region.
    #[inline]
    pub(crate) fn has_endpoints(&self, region: RegionIx) -> bool {
        self.locations[region.at()].status != LocationStatus::Empty
    }
    /// See [`PlanningContext::is_candidate`].
    #[inline]
    pub(crate) fn is_candidate(&self, region: RegionIx) -> bool {
        self.configured(region) && self.permissions[region.at()] & ANY_MOVE != 0 && self.has_endpoints(region)
    }
}
