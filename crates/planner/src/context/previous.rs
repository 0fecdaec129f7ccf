//! Lookups in the state that earlier cycles left: running ramps and displaced shares.

use super::PlanningContext;
use tidegate_domain::{Bps, MoveKind, Ramp, RegionIx};

pub(crate) fn is_ramping(cx: &PlanningContext, split: usize, kind: MoveKind) -> bool {
    ramp(cx, split, kind).is_some()
}

pub(crate) fn ramp<'a>(cx: &PlanningContext<'a>, split: usize, kind: MoveKind) -> Option<&'a Ramp> {
    let class = cx.class_of(split);
    let group = cx.group_of(split);
    let all = &cx.q.state.ramps;
    let at = all.binary_search_by_key(&(class, group), |r| (r.class, r.group)).ok()?;
    (all[at].kind == kind).then_some(&all[at])
}

/// Whether the split lost a share of this region that it has not regained.
pub(crate) fn is_displaced(cx: &PlanningContext, split: usize, region: RegionIx) -> bool {
    displaced_share(cx, split, region).is_some()
}

/// The share that the split had there.
pub(crate) fn displaced_share(cx: &PlanningContext, split: usize, region: RegionIx) -> Option<Bps> {
    let key = (cx.class_of(split), cx.group_of(split), region);
    let all = &cx.q.state.displaced;
    all.binary_search_by_key(&key, |d| (d.class, d.group, d.region)).ok().map(|at| all[at].share)
}

/// Whether the region's failure followed its traffic elsewhere, so that its share returns without the delays of an
/// economic move.
pub(crate) fn comes_back(cx: &PlanningContext, split: usize, region: RegionIx) -> bool {
    let service = cx.service_of(split);
    let followed = &cx.q.health.followed_failures;
    let failure_followed = followed.binary_search_by_key(&(service, region), |f| (f.service, f.from)).is_ok();
    failure_followed && is_displaced(cx, split, region)
}
