//! Lookups in the state that earlier cycles left: running ramps and displaced shares.

use crate::place::Ground;
use tidegate_domain::{Bps, MoveKind, Ramp, RegionIx};

pub(crate) fn is_ramping(g: &Ground, split: usize, kind: MoveKind) -> bool {
    ramp(g, split, kind).is_some()
}

pub(crate) fn ramp<'a>(g: &Ground<'a>, split: usize, kind: MoveKind) -> Option<&'a Ramp> {
    let (class, group) = (g.class_of(split), g.group_of(split));
    let all = &g.q.state.ramps;
    all.binary_search_by_key(&(class, group), |r| (r.class, r.group)).ok().map(|at| &all[at]).filter(|r| r.kind == kind)
}

/// Whether the split lost a share of this region that it has not regained.
pub(crate) fn is_displaced(g: &Ground, split: usize, region: RegionIx) -> bool {
    displaced_share(g, split, region).is_some()
}

/// The share that the split had there.
pub(crate) fn displaced_share(g: &Ground, split: usize, region: RegionIx) -> Option<Bps> {
    let (key, all) = ((g.class_of(split), g.group_of(split), region), &g.q.state.displaced);
    all.binary_search_by_key(&key, |d| (d.class, d.group, d.region)).ok().map(|at| all[at].share)
}

/// Whether the region's failure followed its traffic elsewhere, so that its share returns without the delays of an
/// economic move.
pub(crate) fn comes_back(g: &Ground, split: usize, region: RegionIx) -> bool {
    let service = g.service_of(split);
    let left = g.q.judged.followed.iter().any(|f| (f.service, f.from) == (service, region));
    left && is_displaced(g, split, region)
}
