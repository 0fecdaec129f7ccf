//! Accumulates each tick's cost into hourly records per class, region and term. A pure state machine: the caller
//! supplies the time.

use std::collections::BTreeMap;
use tidegate_domain::{
    Bps, ClassIx, Fleet, GroupIx, Millis, Name, PicoDollars, RegionName, Sheet, SheetLine, Term, Wall,
};
use tidegate_feeds::CostRecord;
use tidegate_store::record::KeptBooks;

/// Keyed by names rather than indexes, because the configuration can change within an hour.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    weighings: u64,
    start: Option<Wall>,
    /// By service, class, region and term.
    sums: BTreeMap<(Name, Name, RegionName, Term), PicoDollars>,
    accounts: BTreeMap<(String, Option<Name>), Seen>,
}

/// An account's state at the previous tick.
#[derive(Debug, Default)]
struct Seen {
    moving: PicoDollars,
    shares: BTreeMap<RegionName, Bps>,
    /// The region that gained most in the last share change. A move is recorded one tick after it starts.
    receiver: Option<RegionName>,
}

fn account(fleet: &Fleet, class: ClassIx, group: Option<GroupIx>) -> (String, Option<Name>) {
    (fleet.class_name(class), group.map(|group| fleet.groups[group.at()].name.clone()))
}

impl Meter {
    /// Creates a meter that treats the moves in the saved cost state as already metered.
    pub(crate) fn after(kept: &KeptBooks) -> Self {
        let accounts = kept
            .books
            .accounts
            .iter()
            .map(|a| (account(&kept.fleet, a.class, a.group), Seen { moving: a.totals.moving, ..Seen::default() }));
        Self { accounts: accounts.collect(), ..Self::default() }
    }

    /// Records the ticks up to evaluation number `weighings` at the rates in `sheets`. Returns the records of the
    /// previous hour if it has just ended.
    pub(crate) fn book(&mut self, fleet: &Fleet, weighings: u64, sheets: &[Sheet], now: Wall) -> Vec<CostRecord> {
        let ticks = weighings.saturating_sub(std::mem::replace(&mut self.weighings, weighings));
        let Some(economics) = &fleet.economics else { return self.end(now) };
        let hour_of = |at: Wall| Wall(at.0 - at.0.rem_euclid(economics.hour.0 as i64));
        let mut ended = Vec::new();
        if let Some(start) = self.start.filter(|start| hour_of(*start) < hour_of(now)) {
            ended = self.end(hour_of(start) + economics.hour);
            self.start = Some(hour_of(now));
        }
        self.start.get_or_insert(now);
        for sheet in sheets {
            self.add(fleet, sheet, economics.priced(Millis(economics.tick.0 * ticks)));
        }
        ended
    }

    fn add(&mut self, fleet: &Fleet, sheet: &Sheet, span: Millis) {
        let class = &fleet.classes[sheet.class.at()];
        let mut add = |region: &RegionName, term, cost| {
            if cost > PicoDollars::ZERO {
                let service = fleet.services[class.service.at()].name.clone();
                *self.sums.entry((service, class.name.clone(), region.clone(), term)).or_default() += cost;
            }
        };
        let name = |line: &SheetLine| &fleet.regions[line.region.at()].name;
        let carrying = || sheet.lines.iter().filter(|line| line.share > Bps::ZERO);
        for line in carrying() {
            Term::ALL
                .into_iter()
                .for_each(|term| add(name(line), term, line.hourly[term].share(line.share).over(span)));
        }
        let seen = self.accounts.entry(account(fleet, sheet.class, sheet.group)).or_default();
        let gain =
            |line: &&SheetLine| line.share.saturating_sub(seen.shares.get(name(line)).copied().unwrap_or_default());
        if let Some(line) = carrying().max_by_key(gain).filter(|line| gain(line) > Bps::ZERO) {
            seen.receiver = Some(name(line).clone());
            seen.shares = carrying().map(|line| (name(line).clone(), line.share)).collect();
        }
        if let Some(receiver) = &seen.receiver {
            add(receiver, Term::Migration, sheet.totals.moving - seen.moving);
        }
        seen.moving = sheet.totals.moving;
    }

    /// Returns the records of the current partial hour, up to `end`.
    pub(crate) fn begun(&self, end: Wall) -> Vec<CostRecord> {
        let start = self.start.unwrap_or(end).min(end);
        let records = self.sums.iter().map(|((service, class, region, term), cost)| {
            let (service, class) = (service.to_string(), class.to_string());
            CostRecord { start, end, service, class, region: region.clone(), term: *term, cost: *cost }
        });
        records.collect()
    }

    /// Like [`Self::begun`], but also resets the hour.
    pub(crate) fn end(&mut self, end: Wall) -> Vec<CostRecord> {
        let records = self.begun(end);
        (self.start, self.sums) = Default::default();
        records
    }
}
