//! The wording and the tables of a report, without layout. Every string here is still unescaped.

use std::collections::BTreeSet;
use tidegate_api::residency::{
    ClassResidency, CountryUsed, JournalHead, MissingCause, PermittedPeriod, ResidencyReport, ResidencyUse,
    ResidencyVerdict,
};
use tidegate_domain::{Millis, Wall};
use tidegate_process::timestamp::format_millis;

pub(super) const TITLE: &str = "Data residency report";
/// Follows a country that was used while it was forbidden.
pub(super) const VIOLATION_MARK: &str = "(!)";

/// The limits of the report, which it states at its end.
pub(super) const LIMITS: [&str; 4] = [
    "The report shows what Tidegate planned and what its agents reported. The country of a region, edge, database \
     member or bucket is the one that the configuration declares; that of a node comes from its label.",
    "It does not cover what applications do with data, traffic that bypasses the proxies, or copies that others make. \
     Without access logs, it shows where proxies were meant to send requests, and not each request. \
     A proxy that had been cut off from the servers for over an hour before a change keeps its old routes unnoticed.",
    "A valid signature proves that the holder of the key signed exactly this file, including the journal's head. The \
     head's hash depends on every earlier entry, so a later change to those entries can be detected.",
    "A signature does not prove that the entries are true, that the signer left the report as Tidegate made it, or \
     when it was signed. To check the report itself, make it again from the journal.",
];

/// The columns of the overview, after the class and its permitted countries.
const OVERVIEW_USES: [&[ResidencyUse]; 7] = [
    &[ResidencyUse::Edges],
    &[ResidencyUse::Requests, ResidencyUse::LoggedRequests],
    &[ResidencyUse::Fallback],
    &[ResidencyUse::Pods],
    &[ResidencyUse::Databases],
    &[ResidencyUse::Backups],
    &[ResidencyUse::Volumes],
];

/// One line of the report's heading.
pub(super) struct Field {
    pub(super) label: &'static str,
    pub(super) value: String,
}

/// A titled table. One without rows is shown as "None."
pub(super) struct Section {
    pub(super) title: &'static str,
    pub(super) note: &'static str,
    pub(super) columns: &'static [&'static str],
    pub(super) rows: Vec<Vec<String>>,
}

/// Whether a column's values must stay on one line.
pub(super) fn is_unbroken(column: &str) -> bool {
    matches!(column, "From" | "To" | "Time" | "Lasted" | "Entry" | "Country")
}

pub(super) fn headline(report: &ResidencyReport) -> String {
    match report.verdict {
        ResidencyVerdict::Within => {
            "All planned routes and recorded data stayed within the permitted countries.".to_owned()
        }
        ResidencyVerdict::Incomplete if !report.journal.intact => {
            "The journal is damaged. What remains of it shows no use of a forbidden country.".to_owned()
        }
        ResidencyVerdict::Incomplete if report.classes.is_empty() => "There is no evidence for this period.".to_owned(),
        ResidencyVerdict::Incomplete => {
            let has_refusals = report.missing_evidence.iter().any(|gap| gap.cause == MissingCause::RefusedAbroad);
            let finding = if has_refusals {
                "Some requests reached a proxy in a forbidden country, which read and refused them."
            } else {
                "The evidence shows no use of a forbidden country, but some evidence is missing."
            };
            format!("{finding}{}", coverage(report).unwrap_or_default())
        }
        ResidencyVerdict::Violated => {
            let classes: BTreeSet<&str> = report.violations.iter().map(|violation| violation.class.as_str()).collect();
            let subject = if classes.len() == 1 { "1 class".to_owned() } else { format!("{} classes", classes.len()) };
            format!("{subject} used a forbidden country.")
        }
    }
}

/// A sentence on how much of the period has no gap. `None` if there is no gap.
fn coverage(report: &ResidencyReport) -> Option<String> {
    // The gaps are sorted by their start. Those that touch count as one.
    let mut joined: Vec<std::ops::Range<i64>> = Vec::new();
    for gap in &report.missing_evidence {
        match joined.last_mut() {
            Some(last) if gap.from_ms <= last.end => last.end = last.end.max(gap.to_ms),
            _ => joined.push(gap.from_ms..gap.to_ms),
        }
    }
    let lengths = || joined.iter().map(|gap| gap.end.abs_diff(gap.start));
    let longest = duration(Millis(lengths().max()?));
    let whole = report.to_ms.abs_diff(report.from_ms);
    // Rounded down, so that a short gap never reads as 100%.
    let thousandths = (u128::from(whole.saturating_sub(lengths().sum())) * 100_000).checked_div(u128::from(whole))?;
    let percent = format!("{}.{:03}%", thousandths / 1_000, thousandths % 1_000);
    Some(format!(" The evidence covers {percent} of the period, and the longest gap is {longest}."))
}

/// The head comes before all text that users wrote, because verification takes the first one that it finds.
pub(super) fn fields(report: &ResidencyReport) -> Vec<Field> {
    let journal = &report.journal;
    let head = JournalHead { sequence: journal.sequence, hash: journal.hash.clone() };
    let chain = match &journal.error {
        None => format!("intact over {} entries", journal.entries_checked),
        Some(error) => format!("BROKEN: {error}"),
    };
    let mut fields = vec![
        Field { label: "Period", value: format!("{} to {} UTC", time(report.from_ms), time(report.to_ms)) },
        Field { label: "Made", value: format!("{} UTC by Tidegate {}", time(report.made_at_ms), report.version) },
        Field { label: "Read to", value: head.to_string() },
        Field { label: "Hash chain", value: chain },
    ];
    let identity = [
        Field { label: "Fleet", value: report.fleet.id.clone().unwrap_or_default() },
        Field { label: "Hosts", value: report.fleet.hosts.join(", ") },
        Field { label: "Read from", value: report.fleet.source.clone() },
    ];
    fields.extend(identity.into_iter().filter(|field| !field.value.is_empty()));
    if let Some(cell) = &report.cell {
        fields.push(Field { label: "Cell", value: format!("{cell} only; each cell has its own journal and report") });
    }
    if report.truncated {
        let value = "a list reached its limit and lacks later items; report on shorter periods".to_owned();
        fields.push(Field { label: "Truncated", value });
    }
    fields
}

pub(super) fn sections(report: &ResidencyReport) -> Vec<Section> {
    let mut sections = vec![overview(report), violations(report), widenings(report), break_glass(report), gaps(report)];
    if !report.attestations.is_empty() {
        sections.push(attestations(report));
    }
    if !report.configuration_warnings.is_empty() {
        sections.push(Section {
            title: "Warnings about the configuration",
            note: "Ways in which data could have left its countries without a trace in the evidence.",
            columns: &["Warning"],
            rows: report.configuration_warnings.iter().map(|warning| vec![warning.clone()]).collect(),
        });
    }
    if !report.runs.is_empty() {
        sections.push(runs(report));
    }
    if !report.access_logs.is_empty() {
        sections.push(access_logs(report));
    }
    sections.push(permitted_periods(report));
    sections.push(uses(report));
    sections
}

fn overview(report: &ResidencyReport) -> Section {
    let row = |class: &ClassResidency| {
        let mut row = vec![class.class.clone(), ever_permitted(&class.permitted)];
        for kinds in OVERVIEW_USES {
            row.push(used_countries(report, class, kinds));
        }
        row
    };
    Section {
        title: "Countries by class",
        note: "A class is a kind of a service's data, with its own permitted countries. Edges are the proxies that accept \
               and decrypt its requests. They may use a fallback country by themselves when the planned regions fail. \
               (!) marks a violation. - means that no use was recorded, which is also so for whatever Tidegate does not \
               manage.",
        columns: &["Class", "Permitted", "Edges", "Requests", "Fallback", "Pods", "Databases", "Backups", "Volumes"],
        rows: report.classes.iter().map(row).collect(),
    }
}

/// Every country that was permitted at some time.
fn ever_permitted(periods: &[PermittedPeriod]) -> String {
    let Some(first) = periods.first() else { return "unknown".to_owned() };
    let ever = if periods.iter().any(|period| period.countries.is_none()) {
        "anywhere".to_owned()
    } else {
        let sets = periods.iter().filter_map(|period| period.countries.as_ref());
        let countries: BTreeSet<&str> = sets.flatten().map(String::as_str).collect();
        Vec::from_iter(countries).join(" ")
    };
    let has_changed = periods.iter().any(|period| period.countries != first.countries);
    if has_changed { format!("{ever} (changed)") } else { ever }
}

fn used_countries(report: &ResidencyReport, class: &ClassResidency, kinds: &[ResidencyUse]) -> String {
    let own = report.violations.iter().filter(|violation| violation.class == class.class);
    let violations = own.filter(|violation| kinds.contains(&violation.kind));
    let forbidden: BTreeSet<&str> = violations.map(|violation| violation.country.as_deref().unwrap_or("?")).collect();
    let mut countries = forbidden.clone();
    countries.extend(class.used.iter().filter(|used| kinds.contains(&used.kind)).map(|used| used.country.as_str()));
    if countries.is_empty() {
        return "-".to_owned();
    }
    let mut marked = Vec::new();
    for country in countries {
        marked.push(if forbidden.contains(country) {
            format!("{country}{VIOLATION_MARK}")
        } else {
            country.to_owned()
        });
    }
    marked.join(" ")
}

fn violations(report: &ResidencyReport) -> Section {
    let rows = report.violations.iter().map(|violation| {
        vec![
            time(violation.from_ms),
            time(violation.to_ms),
            violation.class.clone(),
            violation.country.clone().unwrap_or_else(|| "?".to_owned()),
            format!("{}: {}", use_label(violation.kind), violation.detail),
        ]
    });
    Section {
        title: "Violations",
        note: "Uses of a country that was forbidden at the time.",
        columns: &["From", "To", "Class", "Country", "Used by"],
        rows: rows.collect(),
    }
}

fn widenings(report: &ResidencyReport) -> Section {
    let mut rows = Vec::new();
    for widening in &report.widenings {
        let scope = if widening.canary { " (on a canary edge)" } else { "" };
        for change in &widening.changes {
            let mut who = widening.by.clone().unwrap_or_else(|| "(not recorded)".to_owned());
            if let Some(approver) = &widening.approved_by {
                who = format!("{who}, approved by {approver}");
            }
            rows.push(vec![
                time(widening.at_ms),
                widening.sequence.to_string(),
                who,
                reason(&widening.reason),
                format!("{change}{scope}"),
            ]);
        }
    }
    Section {
        title: "Widenings",
        note: "Changes that let data go where it could not go before.",
        columns: &["Time", "Entry", "Who", "Why", "Change"],
        rows,
    }
}

fn break_glass(report: &ResidencyReport) -> Section {
    let rows = report.break_glass.iter().map(|used| {
        vec![time(used.at_ms), used.sequence.to_string(), used.by.clone(), reason(&used.reason), used.action.clone()]
    });
    Section {
        title: "Break-glass",
        note: "Requests to override a safety rule. None of them can override residency.",
        columns: &["Time", "Entry", "Who", "Why", "Request"],
        rows: rows.collect(),
    }
}

fn attestations(report: &ResidencyReport) -> Section {
    let rows = report.attestations.iter().map(|made| {
        vec![time(made.at_ms), made.sequence.to_string(), made.by.clone(), reason(&made.reason), made.statement.clone()]
    });
    Section {
        title: "Attestations",
        note: "Statements by admins that Tidegate could not check, up to the end of the period. The verdict relies on them.",
        columns: &["Time", "Entry", "Who", "Why", "Statement"],
        rows: rows.collect(),
    }
}

fn runs(report: &ResidencyReport) -> Section {
    let rows = report.runs.iter().map(|run| {
        let name = format!("{} of {}", run.job, run.batch);
        vec![
            time(run.at_ms),
            name,
            run.attempt.to_string(),
            run.cluster.clone(),
            run.country.clone(),
            run.reason.clone(),
        ]
    });
    Section {
        title: "Batch runs",
        note: "The cluster to which each run of a CronJob was granted, and its declared country. A run that was started \
               again has a line for each attempt. Jobs that an agent saw running also count as pods, \
               but the labels of their nodes are not checked.",
        columns: &["Time", "Run", "Attempt", "Cluster", "Country", "Why"],
        rows: rows.collect(),
    }
}

fn gaps(report: &ResidencyReport) -> Section {
    let rows = report.missing_evidence.iter().map(|gap| {
        let lasted = duration(Wall(gap.to_ms) - Wall(gap.from_ms));
        vec![time(gap.from_ms), time(gap.to_ms), lasted, gap.detail.clone()]
    });
    Section {
        title: "Missing evidence",
        note: "Periods about which the journal proves nothing, or not everything.",
        columns: &["From", "To", "Lasted", "Reason"],
        rows: rows.collect(),
    }
}

fn access_logs(report: &ResidencyReport) -> Section {
    let rows = report.access_logs.iter().map(|log| {
        let counts = [log.checked, log.not_forwarded, log.outside_period, log.unchecked, log.unreadable];
        let mut row = vec![log.file.clone()];
        row.extend(counts.iter().map(ToString::to_string));
        row
    });
    Section {
        title: "Access logs",
        note: "Numbers of lines. A request is not forwarded if the proxy answers it, as with a health probe or a refusal. \
               Logs are not part of the hash chain, so nothing shows whether they are complete.",
        columns: &["File", "Checked", "Not forwarded", "Outside the period", "Cannot be checked", "Unreadable"],
        rows: rows.collect(),
    }
}

fn permitted_periods(report: &ResidencyReport) -> Section {
    let mut rows = Vec::new();
    for class in &report.classes {
        for period in &class.permitted {
            let countries = period.countries.as_ref().map_or_else(|| "anywhere".to_owned(), |list| list.join(" "));
            let scope = if period.canary { " (on a canary edge)" } else { "" };
            rows.push(vec![class.class.clone(), time(period.from_ms), time(period.to_ms), countries + scope]);
        }
    }
    Section {
        title: "Permitted countries over time",
        note: "The configured countries, less those that a deny or, from release 0.3.0 on, the policy took away.",
        columns: &["Class", "From", "To", "Permitted"],
        rows,
    }
}

fn uses(report: &ResidencyReport) -> Section {
    let mut rows = Vec::new();
    for class in &report.classes {
        for used in &class.used {
            let label = use_label(used.kind).to_owned();
            let country = used.country.clone();
            rows.push(vec![class.class.clone(), label, country, time(used.first_ms), time(used.last_ms), places(used)]);
        }
    }
    Section {
        title: "Uses in detail",
        note: "From the first use to the end of the last. At most eight places are named for each.",
        columns: &["Class", "Used by", "Country", "From", "To", "Where"],
        rows,
    }
}

fn places(used: &CountryUsed) -> String {
    let names = used.names.join(", ");
    match used.requests {
        Some(requests) => format!("{names} ({requests} logged)"),
        None => names,
    }
}

fn use_label(kind: ResidencyUse) -> &'static str {
    match kind {
        ResidencyUse::Edges => "edges",
        ResidencyUse::Requests => "requests",
        ResidencyUse::Fallback => "fallback",
        ResidencyUse::LoggedRequests => "logged requests",
        ResidencyUse::Pods => "pods",
        ResidencyUse::Databases => "databases",
        ResidencyUse::Backups => "backups",
        ResidencyUse::Volumes => "volumes",
    }
}

fn reason(given: &str) -> String {
    if given.is_empty() { "(none recorded)".to_owned() } else { given.to_owned() }
}

fn duration(length: Millis) -> String {
    let days = length.0 / (24 * Millis::HOUR.0);
    if days >= 3 { format!("{days} days") } else { length.to_string() }
}

/// Formats a time as `2026-03-01 08:00:00`.
fn time(ms: i64) -> String {
    let whole_seconds = ms - ms.rem_euclid(1_000);
    format_millis(whole_seconds).replace('T', " ").replace('Z', "")
}
