//! Formats drills as plain text. A report may go to a file, so it has no colours, and escapes outside text itself.

use crate::ui::{age, dollars, when};
use tidegate_api::{DrillFigures, DrillPhase, DrillReport, DrillSwitchover, DrilledDatabase};
use tidegate_domain::Millis;
use tidegate_process::terminal::escape;

pub(super) const LIST_HEADER: [&str; 7] = ["ID", "LOCATION", "STARTED", "BY", "RESULT", "EVACUATED IN", "FAILED"];
const FIGURES: [&str; 5] = ["time to evacuate", "pods started", "failed requests", "write pause", "cost"];

fn target(report: &DrillReport) -> String {
    match &report.service {
        Some(service) => format!("{service} in {}", report.location),
        None => report.location.clone(),
    }
}

pub(super) fn list_row(report: &DrillReport) -> Vec<String> {
    vec![
        report.id.to_string(),
        target(report),
        when(report.started_ms),
        report.by.clone(),
        report.state().to_owned(),
        report.measured.evacuation_ms.map_or_else(|| "-".to_owned(), age),
        format!("{} of {}", report.measured.failed_requests, report.requests),
    ]
}

/// One line on a running drill, which changes only when something has happened.
pub(super) fn progress(report: &DrillReport) -> String {
    let mut parts = vec![format!("drill #{} of {}: {}", report.id, target(report), report.state())];
    parts.extend(report.measured.evacuation_ms.map(|ms| format!("evacuated in {}", age(ms))));
    parts.extend(report.end.as_ref().map(|end| end.why.clone()));
    if report.measured.failed_requests > 0 {
        parts.push(format!("{} requests failed", report.measured.failed_requests));
    }
    parts.extend(report.databases.iter().flat_map(switchover_lines));
    parts.join("; ")
}

/// The values of [`FIGURES`]. `no_evacuation` and `no_pause` stand for missing times.
fn values(figures: &DrillFigures, no_evacuation: &str, no_pause: &str) -> [String; 5] {
    [
        figures.evacuation_ms.map_or_else(|| no_evacuation.to_owned(), age),
        figures.pods_started.to_string(),
        figures.failed_requests.to_string(),
        figures.write_pause_ms.map_or_else(|| no_pause.to_owned(), |ms| Millis(ms).upper_bound().to_string()),
        dollars(figures.cost_micros),
    ]
}

fn predicted(report: &DrillReport) -> [String; 5] {
    let no_pause = if report.databases.is_empty() { "none" } else { "no earlier drill" };
    match &report.predicted {
        Some(figures) => values(figures, "unknown", no_pause),
        None => FIGURES.map(|_| "not recorded".to_owned()),
    }
}

fn measured(report: &DrillReport) -> [String; 5] {
    let no_pause = if report.databases.is_empty() { "none" } else { "not measured" };
    let no_evacuation = if report.phase == DrillPhase::Evacuating { "not yet" } else { "not seen" };
    let [evacuation, pods, failed, pause, cost] = values(&report.measured, no_evacuation, no_pause);
    let mut failed = format!("{failed} of {}", report.requests);
    if report.failed_during_switchovers > 0 {
        failed = format!("{failed}, {} of them around switchovers", report.failed_during_switchovers);
    }
    [evacuation, pods, failed, pause, cost]
}

/// The prediction for a drill that has not run yet.
pub(super) fn prediction(report: &DrillReport) -> String {
    let duration = age(report.until_ms.abs_diff(report.started_ms));
    let mut lines = vec![format!("A drill of {} for {duration} is predicted to give:", target(report))];
    lines.extend(FIGURES.iter().zip(predicted(report)).map(|(name, value)| format!("  {name:<18}{value}")));
    let moves = report.databases.iter().map(|database| {
        let DrilledDatabase { name, from, to, .. } = database;
        format!("{name}: from {from} to {to}, and back")
    });
    section(&mut lines, "Switchovers", moves);
    section(&mut lines, "Not drilled", report.not_drilled.iter().cloned());
    section(&mut lines, "Notes", report.notes.iter().cloned());
    page(&lines)
}

pub(super) fn report(report: &DrillReport) -> String {
    let mut lines = vec![
        format!("Drill #{} of {}: {}", report.id, target(report), report.state()),
        format!("  started   {} by {} ({})", when(report.started_ms), report.by, report.reason),
    ];
    lines.push(match &report.end {
        Some(end) => format!("  ended     {}: {}", when(end.at_ms), end.why),
        None => format!("  ends      {}", when(report.until_ms)),
    });
    match report.returned_ms {
        Some(ms) => lines.push(format!("  returned  {} later", age(ms))),
        None if report.phase == DrillPhase::Finished => {
            lines.push("  returned  not seen: the traffic was still away when the report was closed".to_owned());
        }
        None => {}
    }
    lines.push(String::new());
    lines.push(format!("  {:<18}{:<18}MEASURED", "", "PREDICTED"));
    for ((name, predicted), measured) in FIGURES.iter().zip(predicted(report)).zip(measured(report)) {
        lines.push(format!("  {name:<18}{predicted:<18}{measured}"));
    }
    let regions = report.regions.iter();
    let requests = regions.map(|(region, counts)| format!("{region}: {} sent, {} failed", counts.sent, counts.failed));
    section(&mut lines, "Requests until the drill ended", requests);
    let rates = report.edges.iter().map(|(group, rates)| {
        let before = rates.before_milli_rps as f64 / 1_000.0;
        let during = rates.during_milli_rps as f64 / 1_000.0;
        format!("{group}: {before:.1} before the drill, {during:.1} in its last seconds")
    });
    section(&mut lines, "Requests served per second at each edge", rates);
    section(&mut lines, "Switchovers", report.databases.iter().flat_map(switchover_lines));
    section(&mut lines, "Not drilled", report.not_drilled.iter().cloned());
    section(&mut lines, "Notes", report.notes.iter().cloned());
    page(&lines)
}

fn switchover_lines(database: &DrilledDatabase) -> Vec<String> {
    let DrilledDatabase { name, from, to, away, back } = database;
    let away = away.as_ref().map(|result| format!("{name} to {to}: {}", switchover_result(result)));
    let back = back.as_ref().map(|result| format!("{name} back to {from}: {}", switchover_result(result)));
    away.into_iter().chain(back).collect()
}

fn switchover_result(switchover: &DrillSwitchover) -> String {
    match switchover {
        DrillSwitchover::Done { pause_ms: Some(ms) } => {
            format!("writes paused for at most {}", Millis(*ms).upper_bound())
        }
        DrillSwitchover::Done { pause_ms: None } => "done, but its pause was not measured".to_owned(),
        DrillSwitchover::Failed { why } => format!("not done: {why}"),
    }
}

/// Adds a heading and its items, unless there are none.
fn section(lines: &mut Vec<String>, heading: &str, items: impl Iterator<Item = String>) {
    let items: Vec<String> = items.map(|item| format!("  - {item}")).collect();
    if !items.is_empty() {
        lines.extend([String::new(), heading.to_owned()]);
        lines.extend(items);
    }
}

/// Escapes each line, so that a reason cannot add lines of its own to a signed report.
fn page(lines: &[String]) -> String {
    lines.iter().map(|line| escape(line) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::{DrillEnd, DrillOutcome};

    #[test]
    fn report_puts_the_predicted_beside_the_measured_and_keeps_a_reason_on_its_line() {
        let figures = |evacuation_ms, pods_started| DrillFigures {
            evacuation_ms: Some(evacuation_ms),
            pods_started,
            cost_micros: 1_500_000,
            ..DrillFigures::default()
        };
        let drill = DrillReport {
            id: 7,
            location: "aws".to_owned(),
            by: "ann".to_owned(),
            reason: "weekly\nDrill #8".to_owned(),
            phase: DrillPhase::Finished,
            end: Some(DrillEnd { at_ms: 600_000, outcome: DrillOutcome::Completed, why: "its time was up".to_owned() }),
            predicted: Some(figures(40_000, 6)),
            measured: figures(43_200, 7),
            requests: 9_000,
            returned_ms: Some(31_000),
            not_drilled: vec!["mailer in aws-1 is not safe to run twice".to_owned()],
            ..DrillReport::default()
        };
        let expected = r"Drill #7 of aws: completed
  started   1970-01-01 00:00:00.000Z by ann (weekly\nDrill #8)
  ended     1970-01-01 00:10:00.000Z: its time was up
  returned  31.0 s later

                    PREDICTED         MEASURED
  time to evacuate  40.0 s            43.2 s
  pods started      6                 7
  failed requests   0                 0 of 9000
  write pause       none              none
  cost              $1.50             $1.50

Not drilled
  - mailer in aws-1 is not safe to run twice
";
        assert_eq!(report(&drill), expected);
    }
}
