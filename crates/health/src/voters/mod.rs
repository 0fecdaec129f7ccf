//! Stage 1: decides which probers may vote.
//!
//! A prober votes on the regions that are assigned to it, while its report is fresh and its own network works.
//!
//! A prober tests its own network on the fleet's reference hosts, or else on another provider.

pub(crate) mod assignment;
mod cut_off;
pub(crate) mod eligibility;
pub(crate) mod own_probers;

use crate::inputs::Inputs;
use eligibility::Voter;
use own_probers::OwnProber;
use tidegate_domain::CutOffProber;

/// A single prober's report never moves traffic on its own.
pub(crate) const NEAR_MIN: u16 = 2;

/// The result of this stage.
#[derive(Debug)]
pub(crate) struct Voters<'a> {
    /// Every configured prober, by vantage index.
    pub(crate) all: Vec<Voter<'a>>,
    /// The probers whose votes are ignored because they are cut off, sorted by vantage.
    pub(crate) cut_off: Vec<CutOffProber>,
    /// In a cell: its own probers.
    pub(crate) own: Vec<OwnProber<'a>>,
}

pub(crate) fn select<'a>(inputs: &'a Inputs<'a>) -> Voters<'a> {
    let mut all = eligibility::all_voters(inputs);
    let cut_off = cut_off::exclude(inputs, &mut all);
    let own = own_probers::of(inputs, &all);
    Voters { all, cut_off, own }
}

pub(crate) fn two_thirds(count: u16, total: u16) -> bool {
    count > 0 && u32::from(count) * 3 >= u32::from(total) * 2
}
