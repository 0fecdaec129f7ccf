//! Collects what the evidence shows within the report's period, and turns it into the report.
//!
//! Missing evidence has one of these values as its `cause` in JSON:
//!
//! - `before_journal`: the period begins before the journal.
//! - `after_archive`: the archive ends before the period does. A server has the rest.
//! - `damaged`: entries are missing or were altered.
//! - `restored`: the store was restored from a backup, and the entries after the backup are lost.
//! - `no_leader`: a server restarted or the leader changed, or the fleet has no leader or writable store at present.
//!   Proxies kept their routes, but nothing was recorded.
//! - `silence`: the leader records what is in use on each change and every 30 minutes, and that record is overdue.
//! - `not_recorded`: the leader was release 0.2.0 or older. Edges and requests are still known. The permitted countries
//!   are the configured ones, without the policy's restrictions. Pods are known only at each decision, backups only as
//!   configured, and databases not at all.
//! - `unknown_plan`: a decision's input cannot be read, or its routes cannot be established.
//! - `unknown_country`: a node has no known region label, an agent is silent, or the evacuation `residency` has an item
//!   whose country is not known. That may be a proxy that has not confirmed a narrowing, or a receiver of a database's
//!   log that is no member.
//! - `unknown_country`: the fleet, or a group that declares demand, has no proxy.
//! - `unknown_country`: a region in use is not in its declared country, or a restore is not confirmed.
//! - `unknown_country`: jobs or other unmanaged pods run in a workload's namespace in a forbidden cluster. Tidegate
//!   never stops them, and agents before 0.4.0 do not report them.
//! - `refused_abroad`: an access log shows requests that a proxy in a forbidden country read, and then refused
//!   with 451.
//! - `clock`: a server's clock went back by more than a minute.
//!
//! Lines of access logs that cannot be read or checked are counted, and make the verdict `incomplete`.

use crate::period::{Dated, LIST_MAX, Period, Timeline};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::residency::{
    AccessLogSummary, BreakGlassUse, ClassResidency, CountryUsed, JournalSummary, MissingCause, MissingEvidence,
    PermittedPeriod, ReportedAttestation, ReportedFleet, ReportedRun, ResidencyReport, ResidencyUse, ResidencyVerdict,
    ResidencyViolation, ResidencyWidening,
};
use tidegate_domain::{Permitted, Wall};

/// The most names listed for one use of a country.
const NAMES_MAX: usize = 8;

/// One way in which a class used one country.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Use {
    pub(crate) class: String,
    pub(crate) kind: ResidencyUse,
    pub(crate) country: String,
}

#[derive(Debug)]
struct UseTotals {
    /// From the first use to the end of the last.
    period: Period,
    names: BTreeSet<String>,
    requests: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Violation {
    pub(crate) class: String,
    pub(crate) kind: ResidencyUse,
    pub(crate) country: Option<String>,
    pub(crate) detail: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PermittedSet {
    class: String,
    countries: Option<Vec<String>>,
    canary: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Gap {
    cause: MissingCause,
    detail: String,
}

/// The contents of a report that is being made. Whatever lies outside its period is ignored.
#[derive(Debug)]
pub struct Findings {
    pub(crate) period: Period,
    pub(crate) journal: JournalSummary,
    pub(crate) cell: Option<String>,
    pub fleet: ReportedFleet,
    /// By the name of a region: the country that the configuration declared for it.
    pub(crate) region_countries: BTreeMap<String, Timeline<String>>,
    pub(crate) configuration_warnings: BTreeSet<String>,
    pub(crate) access_logs: Vec<AccessLogSummary>,
    permitted: Timeline<PermittedSet>,
    used: BTreeMap<Use, UseTotals>,
    violations: Timeline<Violation>,
    gaps: Timeline<Gap>,
    widenings: Vec<ResidencyWidening>,
    break_glass: Vec<BreakGlassUse>,
    attestations: Vec<ReportedAttestation>,
    runs: Vec<ReportedRun>,
    /// Whether a widening, a break-glass or a run was dropped at the limit.
    has_dropped_events: bool,
}

impl Findings {
    pub(crate) fn new(period: Period, journal: JournalSummary) -> Self {
        Self {
            period,
            journal,
            cell: None,
            fleet: ReportedFleet::default(),
            region_countries: BTreeMap::new(),
            configuration_warnings: BTreeSet::new(),
            access_logs: Vec::new(),
            permitted: Timeline::new(),
            used: BTreeMap::new(),
            violations: Timeline::new(),
            gaps: Timeline::new(),
            widenings: Vec::new(),
            break_glass: Vec::new(),
            attestations: Vec::new(),
            runs: Vec::new(),
            has_dropped_events: false,
        }
    }

    /// Whether any part of `period` belongs in the report.
    pub(crate) fn covers(&self, period: Period) -> bool {
        self.period.overlap(period).is_some()
    }

    pub(crate) fn add_permitted(&mut self, class: String, permitted: &Permitted, canary: bool, period: Period) {
        let Some(period) = self.period.overlap(period) else { return };
        let countries = match permitted {
            Permitted::Anywhere => None,
            Permitted::Only(countries) => Some(countries.iter().map(ToString::to_string).collect()),
        };
        self.permitted.add(PermittedSet { class, countries, canary }, period);
    }

    pub(crate) fn country_of(&self, region: &str, at: Wall) -> Option<&String> {
        let declared = self.region_countries.get(region)?.items.iter().find(|dated| dated.period.contains(at))?;
        Some(&declared.fact)
    }

    /// Records that the place called `name` was used. If `is_permitted` is false, that is a violation too.
    pub(crate) fn add_use(&mut self, used: Use, name: &str, is_permitted: bool, period: Period) {
        let Some(period) = self.period.overlap(period) else { return };
        if !is_permitted {
            let class = used.class.clone();
            let country = Some(used.country.clone());
            self.add_violation(Violation { class, kind: used.kind, country, detail: name.to_owned() }, period);
        }
        self.totals(used, name, period);
    }

    pub(crate) fn add_logged_request(&mut self, used: Use, region: &str, at: Wall) {
        self.totals(used, region, Period::instant(at)).requests += 1;
    }

    /// Extends the totals of a use by one name and period, and returns them.
    fn totals(&mut self, used: Use, name: &str, period: Period) -> &mut UseTotals {
        let totals = self.used.entry(used).or_insert(UseTotals { period, names: BTreeSet::new(), requests: 0 });
        totals.period = totals.period.joined(period);
        if !name.is_empty() && totals.names.len() < NAMES_MAX && !totals.names.contains(name) {
            totals.names.insert(name.to_owned());
        }
        totals
    }

    pub(crate) fn add_violation(&mut self, violation: Violation, period: Period) {
        if let Some(period) = self.period.overlap(period) {
            self.violations.add(violation, period);
        }
    }

    pub(crate) fn add_gap(&mut self, cause: MissingCause, detail: impl Into<String>, period: Period) {
        if let Some(period) = self.period.overlap(period)
            && period.from < period.to
        {
            self.gaps.add(Gap { cause, detail: detail.into() }, period);
        }
    }

    pub(crate) fn add_widening(&mut self, widening: ResidencyWidening) {
        if self.period.contains(Wall(widening.at_ms)) {
            self.has_dropped_events |= !push_bounded(&mut self.widenings, widening);
        }
    }

    pub(crate) fn add_break_glass(&mut self, used: BreakGlassUse) {
        if self.period.contains(Wall(used.at_ms)) {
            self.has_dropped_events |= !push_bounded(&mut self.break_glass, used);
        }
    }

    /// An earlier attestation counts too: without it, the period would show the item.
    pub(crate) fn add_attestation(&mut self, attestation: ReportedAttestation) {
        if Wall(attestation.at_ms) < self.period.to {
            self.has_dropped_events |= !push_bounded(&mut self.attestations, attestation);
        }
    }

    /// A new leader can journal a grant again, so only its first entry counts.
    pub(crate) fn add_run(&mut self, run: ReportedRun) {
        let is_same = |known: &ReportedRun| {
            known.at_ms == run.at_ms && known.attempt == run.attempt && known.job == run.job && known.batch == run.batch
        };
        if self.period.contains(Wall(run.at_ms)) && !self.runs.iter().any(is_same) {
            self.has_dropped_events |= !push_bounded(&mut self.runs, run);
        }
    }

    /// The permitted sets of each class, oldest first.
    pub(crate) fn permitted_by_class(&self) -> BTreeMap<String, Vec<PermittedPeriod>> {
        let mut by_class: BTreeMap<String, Vec<PermittedPeriod>> = BTreeMap::new();
        for Dated { fact, period } in &self.permitted.items {
            by_class.entry(fact.class.clone()).or_default().push(PermittedPeriod {
                from_ms: period.from.0,
                to_ms: period.to.0,
                countries: fact.countries.clone(),
                canary: fact.canary,
            });
        }
        by_class
    }

    fn classes(&self) -> Vec<ClassResidency> {
        let mut classes = BTreeMap::new();
        for (class, permitted) in self.permitted_by_class() {
            classes.insert(class.clone(), ClassResidency { class, permitted, used: Vec::new() });
        }
        for (used, totals) in &self.used {
            let unknown = || ClassResidency { class: used.class.clone(), permitted: Vec::new(), used: Vec::new() };
            classes.entry(used.class.clone()).or_insert_with(unknown).used.push(CountryUsed {
                kind: used.kind,
                country: used.country.clone(),
                names: totals.names.iter().cloned().collect(),
                first_ms: totals.period.from.0,
                last_ms: totals.period.to.0,
                requests: (used.kind == ResidencyUse::LoggedRequests).then_some(totals.requests),
            });
        }
        classes.into_values().collect()
    }

    fn is_truncated(&self) -> bool {
        self.has_dropped_events || self.permitted.is_truncated || self.violations.is_truncated || self.gaps.is_truncated
    }

    fn verdict(&self) -> ResidencyVerdict {
        if !self.violations.items.is_empty() {
            return ResidencyVerdict::Violated;
        }
        let has_unchecked_lines = self.access_logs.iter().any(|log| log.unchecked > 0 || log.unreadable > 0);
        if !self.journal.intact || !self.gaps.items.is_empty() || has_unchecked_lines || self.is_truncated() {
            return ResidencyVerdict::Incomplete;
        }
        ResidencyVerdict::Within
    }

    #[must_use]
    pub fn into_report(self, made_at: Wall) -> ResidencyReport {
        let verdict = self.verdict();
        let truncated = self.is_truncated();
        let classes = self.classes();
        let mut violations: Vec<ResidencyViolation> = self.violations.items.into_iter().map(violation).collect();
        violations.sort_by_key(|violation| violation.from_ms);
        let mut missing_evidence: Vec<MissingEvidence> = self.gaps.items.into_iter().map(missing).collect();
        missing_evidence.sort_by_key(|missing| missing.from_ms);
        ResidencyReport {
            api_version: tidegate_api::VERSION.to_owned(),
            verdict,
            journal: self.journal,
            from_ms: self.period.from.0,
            to_ms: self.period.to.0,
            made_at_ms: made_at.0,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cell: self.cell,
            fleet: self.fleet,
            configuration_warnings: self.configuration_warnings.into_iter().collect(),
            classes,
            violations,
            widenings: self.widenings,
            break_glass: self.break_glass,
            attestations: self.attestations,
            runs: self.runs,
            missing_evidence,
            access_logs: self.access_logs,
            truncated,
        }
    }
}

/// Returns whether the list had space for the item.
fn push_bounded<Item>(list: &mut Vec<Item>, item: Item) -> bool {
    let has_space = list.len() < LIST_MAX;
    if has_space {
        list.push(item);
    }
    has_space
}

fn violation(dated: Dated<Violation>) -> ResidencyViolation {
    let Violation { class, kind, country, detail } = dated.fact;
    ResidencyViolation { from_ms: dated.period.from.0, to_ms: dated.period.to.0, class, kind, country, detail }
}

fn missing(dated: Dated<Gap>) -> MissingEvidence {
    let Gap { cause, detail } = dated.fact;
    MissingEvidence { from_ms: dated.period.from.0, to_ms: dated.period.to.0, cause, detail }
}
