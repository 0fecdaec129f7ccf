//! Each voter's view of a whole region, or of one service in it.

use super::panel::{EndpointVotes, RegionVoters};
use crate::aggregate::reaches_threshold;
use crate::inputs::Inputs;
use tidegate_domain::{TargetState, VoteKind};

/// One voter's view of one region, or of one service in it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RegionView {
    all: u32,
    failing: u32,
    slow: u32,
    /// The part of `slow` that is due to the user path.
    user_path: u32,
    unseen: u32,
}
impl RegionView {
    pub(crate) fn add(&mut self, state: TargetState) {
        self.all += 1;
        match state {
            TargetState::Unseen => self.unseen += 1,
            TargetState::Ok => {}
            TargetState::Slow => self.slow += 1,
            TargetState::UserPath => {
                self.slow += 1;
                self.user_path += 1;
            }
            TargetState::Failing => self.failing += 1,
        }
    }
    /// Its vote on the region, using the same endpoint threshold as the region's verdict.
    pub(crate) fn vote(&self) -> VoteKind {
        if reaches_threshold(self.failing, self.all) {
            VoteKind::Down
        } else if reaches_threshold(self.unseen, self.all) {
            VoteKind::Unseen
        } else if reaches_threshold(self.user_path, self.all) {
            VoteKind::UserPath
        } else if reaches_threshold(self.slow, self.all) {
            VoteKind::Slow
        } else {
            VoteKind::Up
        }
    }
}

/// Every voter's view of every region that it votes on.
#[derive(Debug)]
pub(crate) struct RegionViews {
    /// Indexed by region, then by position among the region's voters.
    pub(crate) views: Vec<Vec<RegionView>>,
    /// By region: it has at least one endpoint.
    pub(crate) has_endpoints: Vec<bool>,
    /// By region: the verdict on one of its endpoints rests on vantages inside it.
    pub(crate) uses_inside: Vec<bool>,
    /// By region: an eligible voter sees at least one of its endpoints as not healthy.
    pub(crate) suspect: Vec<bool>,
}
impl RegionViews {
    pub(crate) fn of(inputs: &Inputs<'_>, panels: &[RegionVoters<'_>], counts: &[EndpointVotes]) -> Self {
        let mut views: Vec<Vec<RegionView>> =
            panels.iter().map(|b| vec![RegionView::default(); b.members.len()]).collect();
        let mut has_endpoints = vec![false; panels.len()];
        let mut suspect = has_endpoints.clone();
        let mut uses_inside = has_endpoints.clone();
        let mut healthy = vec![0_u32; panels.len()];
        for &i in inputs.sampled.iter().filter(|i| !counts[**i].idle) {
            let r = inputs.region_of(i).at();
            has_endpoints[r] = true;
            uses_inside[r] |= counts[i].uses_inside;
            if counts[i].all_healthy {
                healthy[r] += 1;
                continue;
            }
            suspect[r] = true;
            for (member, view) in panels[r].members.iter().zip(&mut views[r]) {
                view.add(counts[i].seen_by(member, i.into()));
            }
        }
        for (views, healthy) in views.iter_mut().zip(&healthy) {
            for view in views {
                view.all += healthy;
            }
        }
        Self { views, has_endpoints, uses_inside, suspect }
    }
    /// The vote on the region by the voter at `position`.
    pub(crate) fn vote(&self, region: usize, position: usize) -> VoteKind {
        self.views[region][position].vote()
    }
}
