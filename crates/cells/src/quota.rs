//! Shares a resource, which is a region's capacity or a pool's ready pods, among cells by escrow.
//!
//! A cell must be able to plan while it is cut off, so it holds a quota instead of asking each time. The resource's
//! owner records the quotas in a [`Ledger`]. It may lower a grant at any time, but the holder may not hear of that, so
//! the difference stays reserved until the holder reports that its edges have stopped using it. The owner raises a
//! grant only from what is not reserved.
//!
//! INVARIANT (I8): a holder's edges never use more than the owner has reserved for it, and no raise takes the sum of
//! the reservations above the limit or, while a cell is silent, above the capacity.
//!
//! There is one exception. If two holders were restored or wiped, and no ledger remembers what they use, each may be
//! granted what the other's edges still use. Otherwise both would get nothing, and shed everything.
//!
//! The owner grants by rank, in this order:
//!
//! 1. current load, by class priority;
//! 2. load that is being shed;
//! 3. what each cell needs to use its nearest regions;
//! 4. what each cell needs if it is cut off;
//! 5. what each cell needs after its worst loss of one provider;
//! 6. the rest, evenly.
//!
//! Quota never expires. The scheme has these limits:
//!
//! - Quotas do not bound what a proxy spills by itself, and a falling quota moves no traffic while safety moves are
//!   paused.
//! - `plan --lose` uses the present quotas, without loans or new grants.

use crate::rules::{Rule, Rules};
use crate::version::Version;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How much of a resource a cell would like.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Want {
    /// The load of its present plan. The cell holds at least this much, even if its quota is lower.
    pub used: u64,
    /// By rank, lowest first: the total that it wants if all claims up to that rank can be met.
    pub tiers: BTreeMap<u16, u64>,
}

impl Want {
    /// Ranks below this are for load that exists now, and the others for load that might come. Only the former may be
    /// met from a loan, because a loan takes a region above its safe utilisation.
    pub const FIRST_IDLE_RANK: u16 = 1_000;

    #[must_use]
    pub fn total(&self) -> u64 {
        self.tiers.values().copied().max().unwrap_or(0)
    }

    /// The want to publish. Measured demand changes all the time, and every change of a want is a write in every cell.
    /// So `previous` is reused while it is enough and at most two steps too high. Otherwise this want is rounded up to
    /// whole steps.
    pub(crate) fn settled(&self, previous: Option<&Self>, step: u64) -> Self {
        if let Some(previous) = previous
            && previous.closely_covers(self, step)
        {
            return previous.clone();
        }
        let round = |amount: u64| amount.div_ceil(step.max(1)).saturating_mul(step.max(1));
        Self {
            used: round(self.used),
            tiers: self.tiers.iter().map(|(rank, amount)| (*rank, round(*amount))).collect(),
        }
    }

    /// Whether this has the same ranks as `new`, and each amount is at least as high and at most two steps higher.
    fn closely_covers(&self, new: &Self, step: u64) -> bool {
        let covers = |old: u64, new: u64| new <= old && old <= new.saturating_add(2 * step);
        self.tiers.keys().eq(new.tiers.keys())
            && covers(self.used, new.used)
            && self.tiers.values().zip(new.tiers.values()).all(|(old, new)| covers(*old, *new))
    }
}

/// A resource as one cell sees it now.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Resource {
    /// The region whose owner grants it.
    pub region: String,
    /// The most that is granted without a loan. `None` while it is unknown, which freezes the grants.
    pub limit: Option<u64>,
    /// The most that may be lent beyond the limit.
    pub margin: u64,
    /// Wants are rounded up to multiples of this. 0 keeps them exact.
    pub step: u64,
    /// `None` if this cell cannot use it.
    pub want: Option<Want>,
}

/// The holder's side of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Quota {
    /// The limit for new plans.
    pub amount: u64,
    /// The most that its edges may be using, under this plan or an earlier one.
    pub held: u64,
    /// [`Grant::raised`] of the grant that it obeys. This tells the owner whether `held` already covers the last raise.
    pub raised: Version,
}

/// The owner's side of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Grant {
    pub amount: u64,
    /// The most that the holder may be using, or may yet start to use: a report with an earlier, higher grant may still
    /// be on its way to the holder.
    pub reserved: u64,
    /// The holder was restored or wiped, and the ledger is new, so neither side remembers what the holder uses.
    /// `reserved` is then all the capacity that no other holder is known to use.
    pub is_estimate: bool,
    /// The owner's report that created this grant or last raised it.
    pub raised: Version,
}

/// The grants of one resource. Only its owner writes them, in its report.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Ledger {
    /// [`crate::Owner::since`] of the ownership under which it was created. If a region leaves a cell and returns,
    /// another owner has made grants in between, so a ledger with another value is ignored.
    pub since: u64,
    /// By holder.
    pub grants: BTreeMap<String, Grant>,
}

/// A holder, according to its last report.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Holder<'a> {
    pub(crate) name: &'a str,
    pub(crate) quota: Quota,
    pub(crate) want: Option<&'a Want>,
    pub(crate) is_active: bool,
    pub(crate) is_recovering: bool,
    pub(crate) is_silent: bool,
}

impl Holder<'_> {
    fn can_respond(&self) -> bool {
        self.is_active && !self.is_silent
    }
}

impl Ledger {
    /// Starts a ledger from the quotas that the active holders report, because their edges are already using them.
    pub(crate) fn new(since: u64, holders: &[Holder], raised: Version) -> Self {
        let grant = |Holder { name, quota, .. }: &Holder| {
            ((*name).to_owned(), Grant { amount: quota.amount, reserved: quota.held, is_estimate: false, raised })
        };
        Self { since, grants: holders.iter().filter(|holder| holder.is_active).map(grant).collect() }
    }

    /// A recovering holder cannot say what its edges use, and a new ledger does not know either. So this assumes the
    /// worst: that each one uses all of `capacity` that the others do not hold.
    pub(crate) fn reserve_rest(&mut self, capacity: u64, holders: &[Holder]) {
        let known: u64 = holders.iter().filter(|holder| !holder.is_recovering).map(|holder| holder.quota.held).sum();
        for holder in holders.iter().filter(|holder| holder.is_recovering) {
            if let Some(grant) = self.grants.get_mut(holder.name) {
                grant.reserved = capacity.saturating_sub(known).max(grant.amount);
                grant.is_estimate = true;
            }
        }
    }

    #[must_use]
    pub fn granted(&self) -> u64 {
        self.grants.values().map(|grant| grant.amount).sum()
    }

    /// The most that all holders together may be using. Every estimate covers the same unaccounted capacity, so adding
    /// them up would count it twice. Together they count as the largest one, or as the sum of their grants if that is
    /// more.
    #[must_use]
    pub fn reserved(&self) -> u64 {
        let (estimates, known): (Vec<&Grant>, Vec<&Grant>) = self.grants.values().partition(|grant| grant.is_estimate);
        let granted: u64 = estimates.iter().map(|grant| grant.amount).sum();
        let largest_estimate = estimates.iter().map(|grant| grant.reserved).max().unwrap_or(0);
        known.iter().map(|grant| grant.reserved).sum::<u64>() + granted.max(largest_estimate)
    }

    /// The amount that must stay free for the holders other than `name`. Two holders with estimates would each block
    /// all of the other's capacity, so between them only the granted amounts count (the exception in the module's
    /// invariant).
    fn reserved_besides(&self, name: &str) -> u64 {
        let is_estimate = self.grants[name].is_estimate;
        let others = self.grants.iter().filter(|(other, _)| *other != name).map(|(_, grant)| grant);
        others.map(|grant| if is_estimate && grant.is_estimate { grant.amount } else { grant.reserved }).sum()
    }

    /// Frees what holders have returned, and moves each grant towards its share. `version` is that of the owner's next report.
    pub(crate) fn update(&mut self, resource: &Resource, holders: &[Holder], version: Version, rules: Rules) {
        let holders = holders.iter().filter(|holder| !holder.is_silent || rules.has(Rule::QuotaNeverExpires));
        let holders: Vec<&Holder> = holders.collect();
        self.grants.retain(|name, _| holders.iter().any(|holder| holder.name == name));
        for holder in &holders {
            let grant =
                self.grants.entry(holder.name.to_owned()).or_insert(Grant { raised: version, ..Grant::default() });
            // Once the holder obeys the last raise, no report with a higher grant can still reach it: grants have only
            // fallen since. Its `held` then covers all that it can use, and the reservation may fall to that. Until
            // then, the reservation stays.
            let is_known = holder.is_active && !holder.is_recovering && holder.quota.raised == grant.raised;
            if is_known {
                grant.reserved = grant.amount;
                grant.is_estimate = false;
            }
            grant.reserved = grant.reserved.max(holder.quota.held);
        }
        let Some(limit) = resource.limit else { return };
        let reserved_for = |is_counted: fn(&Holder) -> bool| -> u64 {
            holders.iter().filter(|holder| is_counted(holder)).map(|holder| self.grants[holder.name].reserved).sum()
        };
        // A holder that is silent or joining cannot react to a new grant, so its reservation is left as it is and the
        // rest is divided. To make up for what silent holders block, the owner lends the same amount, up to the margin.
        let frozen = reserved_for(|h| !h.can_respond());
        let silent = reserved_for(|h| h.is_silent);
        let loan = if rules.has(Rule::CapLoans) { silent.min(resource.margin) } else { silent };
        let responding: Vec<&Holder> = holders.into_iter().filter(|holder| holder.can_respond()).collect();
        let wants: Vec<Option<&Want>> = responding.iter().map(|holder| holder.want).collect();
        let shares = divide(&wants, limit.saturating_sub(frozen), (limit + loan).saturating_sub(frozen));

        // The budget exceeds the limit only by the part of the loan that the shares use.
        let budget = limit.max(frozen + shares.iter().sum::<u64>());
        for (holder, share) in responding.iter().zip(shares) {
            let taken = if rules.has(Rule::GrantOnlyFree) { self.reserved_besides(holder.name) } else { 0 };
            let Some(grant) = self.grants.get_mut(holder.name) else { continue };
            // An estimated grant is never lowered. Another holder with an estimate counts only its amount, and so would
            // be granted the difference while these edges still use it.
            let least = if grant.is_estimate { grant.amount } else { 0 };
            let most = budget.saturating_sub(taken).max(grant.amount);
            let amount = share.clamp(least, most);
            let raised = if amount > grant.amount { version } else { grant.raised };
            *grant = Grant { amount, reserved: grant.reserved.max(amount), raised, ..*grant };
        }
    }
}

/// Divides `available` by rank, and what is left evenly. Load that exists now may take up to `with_loan`.
fn divide(wants: &[Option<&Want>], available: u64, with_loan: u64) -> Vec<u64> {
    let mut shares = vec![0; wants.len()];
    let ranks: BTreeSet<u16> = wants.iter().flatten().flat_map(|want| want.tiers.keys().copied()).collect();
    for rank in ranks {
        let claims = wants.iter().map(|want| want.and_then(|want| want.tiers.get(&rank)).copied().unwrap_or(0));
        let total = if rank < Want::FIRST_IDLE_RANK { with_loan } else { available };
        top_up(&mut shares, claims, total);
    }
    let unlimited = wants.iter().map(|want| if want.is_some() { u64::MAX } else { 0 });
    top_up(&mut shares, unlimited, available);
    shares
}

/// Raises the shares towards their claims by equal amounts, until they sum to `total`.
fn top_up(shares: &mut [u64], claims: impl Iterator<Item = u64>, total: u64) {
    let mut left = total.saturating_sub(shares.iter().sum());
    let missing = claims.zip(&*shares).map(|(claim, share)| claim.saturating_sub(*share));
    let mut shortfalls: Vec<(u64, usize)> = missing.zip(0..).collect();
    // Serve the smallest claims first, so that what they leave of their equal part goes to the larger ones.
    shortfalls.sort_unstable();
    for (served, (shortfall, at)) in shortfalls.into_iter().enumerate() {
        let equal_part = left.div_ceil((shares.len() - served) as u64);
        let more = shortfall.min(equal_part);
        shares[at] += more;
        left -= more;
    }
}
