//! Shares a resource, which is a region's capacity or a pool's ready pods, among cells by escrow.
//!
//! The owner keeps a [`Ledger`]. It lowers a grant at any time, but the difference stays reserved until the holder
//! reports that its edges no longer use it. It raises a grant only from what is not reserved.
//!
//! INVARIANT (I8): a holder's edges never use more than the owner has reserved for it, and no raise takes the sum of
//! the reservations above the limit or, while a cell is silent, above the capacity. The exception is two holders whose use
//! nobody remembers: each may be granted what the other's edges still use, because otherwise both would shed everything.

use crate::report::Version;
use crate::rules::{Rule, Rules};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How much of a resource a cell would like.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Want {
    /// The load of its present plan, for display.
    pub used: u64,
    /// By rank, lowest first: the total that it wants if all claims up to that rank can be met.
    pub tiers: BTreeMap<u16, u64>,
}

impl Want {
    /// Ranks below this are for load that exists now. Only they may borrow.
    pub const FIRST_IDLE_RANK: u16 = 1_000;

    #[must_use]
    pub fn total(&self) -> u64 {
        self.tiers.values().copied().max().unwrap_or(0)
    }

    /// This want rounded up to whole steps, or `previous` if that is enough and not much more. Measured demand changes
    /// all the time, and every change of a want is a write in every cell.
    pub(crate) fn settled(&self, previous: Option<&Self>, step: u64) -> Self {
        let is_near = |new: u64, old: u64| new <= old && old <= new.saturating_add(2 * step);
        let is_close = |old: &&Self| {
            let mut tiers = self.tiers.values().zip(old.tiers.values());
            self.tiers.keys().eq(old.tiers.keys())
                && is_near(self.used, old.used)
                && tiers.all(|(n, o)| is_near(*n, *o))
        };
        let round = |amount: u64| amount.div_ceil(step.max(1)).saturating_mul(step.max(1));
        previous.filter(is_close).cloned().unwrap_or_else(|| Self {
            used: round(self.used),
            tiers: self.tiers.iter().map(|(rank, amount)| (*rank, round(*amount))).collect(),
        })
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
    /// [`Grant::raised`] of the grant that it obeys.
    pub raised: Version,
}

/// The owner's side of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Grant {
    pub amount: u64,
    /// The most that the holder may be using, or may yet start to use because of a report that is under way.
    pub reserved: u64,
    /// Neither side remembers what the holder uses, so `reserved` is all that no other holder is known to use.
    pub is_estimate: bool,
    /// The owner's report that created this grant or last raised it.
    pub raised: Version,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Ledger {
    /// [`crate::Owner::since`] of the ownership under which it was created.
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
    /// Takes over the quotas that the holders have now.
    pub(crate) fn new(since: u64, holders: &[Holder], raised: Version) -> Self {
        let grant = |Holder { name, quota, .. }: &Holder| {
            ((*name).to_owned(), Grant { amount: quota.amount, reserved: quota.held, is_estimate: false, raised })
        };
        Self { since, grants: holders.iter().filter(|holder| holder.is_active).map(grant).collect() }
    }

    /// Assumes that each recovering holder uses all of `capacity` that the others do not hold.
    pub(crate) fn reserve_rest(&mut self, capacity: u64, holders: &[Holder]) {
        let known: u64 = holders.iter().filter(|holder| !holder.is_recovering).map(|holder| holder.quota.held).sum();
        for holder in holders.iter().filter(|holder| holder.is_recovering) {
            if let Some(grant) = self.grants.get_mut(holder.name) {
                (grant.reserved, grant.is_estimate) = (capacity.saturating_sub(known).max(grant.amount), true);
            }
        }
    }

    #[must_use]
    pub fn granted(&self) -> u64 {
        self.grants.values().map(|grant| grant.amount).sum()
    }

    /// The most that all holders together may be using. Estimates cover the same capacity, so only one counts.
    #[must_use]
    pub fn reserved(&self) -> u64 {
        let (estimates, known): (Vec<&Grant>, Vec<&Grant>) = self.grants.values().partition(|grant| grant.is_estimate);
        let granted: u64 = estimates.iter().map(|grant| grant.amount).sum();
        known.iter().map(|grant| grant.reserved).sum::<u64>() + estimates.iter().fold(granted, |m, g| m.max(g.reserved))
    }

    /// What must be kept free for the holders other than `name`.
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
            // Every grant since the last raise is at most the one that the holder has seen, and `held` covers that.
            let is_known = holder.is_active && !holder.is_recovering && holder.quota.raised == grant.raised;
            grant.reserved = holder.quota.held.max(if is_known { grant.amount } else { grant.reserved });
            grant.is_estimate &= !is_known;
        }
        let Some(limit) = resource.limit else { return };
        let reserved_for = |is_counted: fn(&Holder) -> bool| -> u64 {
            holders.iter().filter(|holder| is_counted(holder)).map(|holder| self.grants[holder.name].reserved).sum()
        };
        let frozen = reserved_for(|h| !h.can_respond());
        let silent = reserved_for(|h| h.is_silent);
        let loan = if rules.has(Rule::CapLoans) { silent.min(resource.margin) } else { silent };
        let responding: Vec<&Holder> = holders.into_iter().filter(|holder| holder.can_respond()).collect();
        let wants: Vec<Option<&Want>> = responding.iter().map(|holder| holder.want).collect();
        let shares = divide(&wants, limit.saturating_sub(frozen), (limit + loan).saturating_sub(frozen));

        let budget = limit.max(frozen + shares.iter().sum::<u64>());
        for (holder, share) in responding.iter().zip(shares) {
            let taken = if rules.has(Rule::GrantOnlyFree) { self.reserved_besides(holder.name) } else { 0 };
            let Some(grant) = self.grants.get_mut(holder.name) else { continue };
            // Another estimated holder would get the difference before it is returned.
            let least = if grant.is_estimate { grant.amount } else { 0 };
            let amount = share.clamp(least, budget.saturating_sub(taken).max(grant.amount));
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
        top_up(&mut shares, claims, if rank < Want::FIRST_IDLE_RANK { with_loan } else { available });
    }
    top_up(&mut shares, wants.iter().map(|want| want.map_or(0, |_| u64::MAX)), available);
    shares
}

/// Raises the shares towards their claims by equal amounts, until they sum to `total`.
fn top_up(shares: &mut [u64], claims: impl Iterator<Item = u64>, total: u64) {
    let mut left = total.saturating_sub(shares.iter().sum());
    let missing = claims.zip(&*shares).map(|(claim, share)| claim.saturating_sub(*share));
    let mut missing: Vec<(u64, usize)> = missing.zip(0..).collect();
    missing.sort_unstable();
    for (done, (missing, at)) in missing.into_iter().enumerate() {
        let more = missing.min(left.div_ceil((shares.len() - done) as u64));
        (shares[at], left) = (shares[at] + more, left - more);
    }
}
