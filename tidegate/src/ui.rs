//! Output helpers. Data goes to stdout and messages to stderr. Colour is used only on a terminal, is never the only
//! signal, and respects NO_COLOR.

pub(crate) mod progress;
pub(crate) mod readiness;

use crate::args::Output;
use crate::failure::Failure;
use crate::output::{layout, resolve};
use crate::wrap;
use comfy_table::{Cell, Color, ColumnConstraint, ContentArrangement, Table, presets};
use serde::Serialize;
use std::fmt;
use std::io::IsTerminal;
use tidegate_api::render::plain_label;
use tidegate_api::{Done, GroupShare, NameChange, RegionShare};
use tidegate_domain::PicoDollars;
use time::OffsetDateTime;

pub(crate) use crate::output::lines;

/// Prints a line to stdout. Line breaks in the format string are kept, and those in its arguments are escaped.
macro_rules! out {
    ($format:literal $($arguments:tt)*) => {
        $crate::output::stdout(&($crate::output::render($format, format_args!($format $($arguments)*)) + "\n"))
    };
}
pub(crate) use out;

/// Prints text of several lines, such as a page or a report.
pub(crate) fn print_page(text: &str) {
    let page = text.lines().map(|line| line.replace('\t', "    "));
    out!("{}", lines(page));
}

/// Prints `value` as JSON, or calls `print` for human-readable output. Returns the exit code 0.
pub(crate) fn show<T: Serialize>(out: Output, value: &T, print: impl FnOnce(&T)) -> Result<u8, Failure> {
    if out == Output::Json {
        return print_json(value);
    }
    print(value);
    Ok(0)
}

/// Prints `value` as indented JSON. Returns the exit code 0.
pub(crate) fn print_json(value: &impl Serialize) -> Result<u8, Failure> {
    let text = serde_json::to_string_pretty(value).map_err(|e| Failure::new(format!("cannot encode JSON: {e}"), ""))?;
    print_page(&text);
    Ok(0)
}

/// Prints each item on its own line, after `prefix`.
pub(crate) fn print_each(prefix: &str, items: impl IntoIterator<Item = impl fmt::Display>) {
    items.into_iter().for_each(|item| out!("{prefix}{item}"));
}

/// Prints each item on its own line, after a state such as `warning`.
pub(crate) fn print_marked(mark: &str, items: impl IntoIterator<Item = impl fmt::Display>) {
    print_each(&format!("{} ", state(mark)), items);
}

pub(crate) fn print_done(done: &Done) {
    print_marked(if done.changed { "done" } else { "no change" }, &done.messages);
}

/// Prints `line` to stderr unless it repeats the `last` one.
pub(crate) fn print_if_changed(last: &mut String, line: String) {
    if *last != line {
        eprintln!("{line}");
        *last = line;
    }
}

pub(crate) fn stdout_is_terminal() -> bool {
    std::io::stdout().is_terminal()
}

/// Whether stdout may carry colour.
fn colours() -> bool {
    stdout_is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty())
}

const RESET: &str = "\x1b[0m";
/// A colour as an escape sequence, and as a table cell's colour.
type Paint = (&'static str, Color);
const GREEN: Paint = ("\x1b[32m", Color::DarkGreen);
const YELLOW: Paint = ("\x1b[33m", Color::DarkYellow);
const RED: Paint = ("\x1b[31m", Color::DarkRed);
const PAINTS: [Paint; 3] = [GREEN, YELLOW, RED];

/// Formats a state with its icon, in colour if allowed.
pub(crate) fn state(word: &str) -> String {
    painted(word, colours())
}

fn painted(word: &str, colours: bool) -> String {
    let (icon, (escape, _)) = match word {
        "ok" | "healthy" | "synced" | "alive" | "on" | "up" | "carries" | "done" | "active" | "steady" | "serving" => {
            ("+", GREEN)
        }
        "degraded" | "warning" | "stale" | "suspect" | "unknown" | "slow" | "idle" => ("!", YELLOW),
        "usable" | "protected" | "verified" | "succeeded" => ("+", GREEN),
        "gone" => ("+", GREEN),
        "unverified" | "moving" | "staying" => ("!", YELLOW),
        "unprotected" => ("x", RED),
        "drained" | "no-route" | "disconnected" | "unplanned" => ("!", YELLOW),
        "forbidden" | "failing-open" => ("x", RED),
        "not sent" | "unheard" => ("!", YELLOW),
        "down" | "failed" | "nacked" | "outage" | "alarm" | "off" | "excluded" | "silent" => ("x", RED),
        "rolled back" | "stalled" | "blocked" | "unreachable" | "api unreachable" | "agent unreachable" => ("x", RED),
        "WIDENS" => ("!", RED),
        _ => return format!("- {}", plain_label(word)),
    };
    let word = plain_label(word);
    if colours { format!("{}{icon} {word}{}", layout(escape), layout(RESET)) } else { format!("{icon} {word}") }
}

/// A borderless table that fits the terminal.
pub(crate) fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    layout(&build_table(header, rows).to_string())
}

fn build_table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> Table {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_header(header.iter().map(|text| cell(text)));
    for row in rows {
        table.add_row(row.iter().map(|text| cell(text)));
    }
    table
}

/// A short label, and the text beside it.
pub(crate) struct Paragraph {
    pub(crate) label: String,
    pub(crate) text: String,
}

/// A width that is reported as less than this is taken for unknown. Some terminals report 0.
const WIDTH_MIN: u16 = 40;
/// The width of long messages where the terminal's is unknown.
const DEFAULT_WIDTH: u16 = 120;

/// The width of the terminal, or else that in the variable `COLUMNS`.
pub(crate) fn terminal_width() -> Option<u16> {
    let configured = || std::env::var("COLUMNS").ok()?.parse().ok();
    Table::new().width().or_else(configured).filter(|width| *width >= WIDTH_MIN)
}

/// Prints paragraphs that are wrapped even in a pipe, such as the log of a CI job.
pub(crate) fn print_paragraphs(all: impl IntoIterator<Item = Paragraph>) {
    let width = terminal_width().unwrap_or(DEFAULT_WIDTH);
    out!("{}", paragraphs(all, Some(width)));
}

/// Lays out labels with their texts, which are wrapped at `width` if there is one.
pub(crate) fn paragraphs(all: impl IntoIterator<Item = Paragraph>, width: Option<u16>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    if let Some(width) = width {
        table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width);
    }
    let all = Vec::from_iter(all);
    let label_width = all.iter().map(|paragraph| cell(&paragraph.label).content().chars().count()).max().unwrap_or(0);
    let text_width = width.map_or(usize::MAX, |width| usize::from(width).saturating_sub(label_width + 1));
    for paragraph in all {
        // The table would continue an indented line at the left edge of its column.
        let text = wrap::list_items(&resolve(&paragraph.text), text_width);
        table.add_row([cell(&paragraph.label), coloured_cell(&text)]);
    }
    if let Some(labels) = table.column_mut(0) {
        labels.set_padding((0, 1)).set_constraint(ColumnConstraint::ContentWidth);
    }
    if let Some(texts) = table.column_mut(1) {
        texts.set_padding((0, 0));
    }
    layout(&table.trim_fmt())
}

fn cell(text: &str) -> Cell {
    coloured_cell(&resolve(text))
}

/// Moves the colour of escaped text to the cell, because the table would count escape sequences as columns.
fn coloured_cell(text: &str) -> Cell {
    let Some((mark, colour)) = PAINTS.iter().find(|(mark, _)| text.contains(mark)) else { return Cell::new(text) };
    Cell::new(text.replace(mark, "").replace(RESET, "")).fg(*colour)
}

/// Formats millionths of a dollar.
pub(crate) fn dollars(micros: i64) -> String {
    PicoDollars(i128::from(micros) * 1_000_000).to_string()
}

/// Formats basis points as a percentage.
pub(crate) fn percent(bps: u16) -> String {
    if bps.is_multiple_of(100) { format!("{} %", bps / 100) } else { format!("{}.{:02} %", bps / 100, bps % 100) }
}

/// Formats thousandths of a request per second.
pub(crate) fn request_rate(milli_rps: u64) -> String {
    format!("{}.{} rps", milli_rps / 1_000, milli_rps % 1_000 / 100)
}

/// Formats weights as `aws/us-east-1 60 % · gcp/europe-west4 40 %`.
pub(crate) fn shares(weights: &[RegionShare]) -> String {
    weights.iter().map(|w| format!("{} {}", w.region, percent(w.share_bps))).collect::<Vec<_>>().join(" · ")
}

/// Prints the DNS names whose answers change, if there are any.
pub(crate) fn print_name_changes(changes: &[NameChange], before_heading: &str, after_heading: &str) {
    if changes.is_empty() {
        return;
    }
    let row = |change: &NameChange| vec![change.name.clone(), answers(&change.before), answers(&change.after)];
    out!("{}", table(&["DNS NAME", before_heading, after_heading], changes.iter().map(row)));
}

/// Formats a name's answers as `edge-de 60 % · edge-nl 40 %`.
fn answers(shares: &[GroupShare]) -> String {
    if shares.is_empty() {
        return "no answer".to_owned();
    }
    shares.iter().map(|share| format!("{} {}", share.group, percent(share.share_bps))).collect::<Vec<_>>().join(" · ")
}

/// The first 12 digits of a hash.
pub(crate) fn short(hash: &str) -> &str {
    hash.get(..12).unwrap_or(hash)
}

/// The current time in Unix milliseconds.
pub(crate) fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64)
}

/// Formats milliseconds as a short duration.
pub(crate) fn age(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..120_000 => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        _ => format!("{} h", ms / 3_600_000),
    }
}

/// Formats Unix milliseconds as a UTC date and time.
pub(crate) fn when(ms: i64) -> String {
    let Ok(at) = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000) else {
        return "a date out of range".to_owned();
    };
    format!("{} {:02}:{:02}:{:02}.{:03}Z", at.date(), at.hour(), at.minute(), at.second(), at.millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_formatted_in_utc() {
        assert_eq!(when(0), "1970-01-01 00:00:00.000Z");
        assert_eq!(when(951_782_400_123), "2000-02-29 00:00:00.123Z");
        assert_eq!(when(-1), "1969-12-31 23:59:59.999Z");
    }
    #[test]
    fn wrapped_items_keep_their_indentation() {
        let text = lines(["aws is down", "  cause: both probers cannot reach it", "  next: wait"]);
        let printed = resolve(&paragraphs([Paragraph { label: "major".to_owned(), text }], Some(40)));
        let expected =
            ["major aws is down", "        cause: both probers cannot reach", "          it", "        next: wait"];
        assert_eq!(Vec::from_iter(printed.lines()), expected);
    }
    #[test]
    fn colour_takes_no_width() {
        let shown = |colours: bool| {
            let row = |name: &str, word| vec![name.into(), format!("{} @7", painted(word, colours)), "x".into()];
            let rows =
                vec![row("edge-de-1", "synced"), row("e", "not sent"), row("edge", "nacked"), row("edges", "else")];
            let mut table = build_table(&["NODE", "CDS", "LAST"], rows);
            if colours {
                table.enforce_styling();
            }
            table.to_string()
        };
        let coloured = shown(true);
        assert!(
            PAINTS.iter().all(|(mark, _)| !mark.is_empty()) && coloured.contains('\x1b'),
            "no colour: {coloured:?}"
        );
        // Every colour sequence starts with ESC [ and ends with m.
        let mut pieces = coloured.split("\x1b[");
        let start = pieces.next().unwrap().to_owned();
        let plain = pieces.fold(start, |text, piece| text + piece.split_once('m').expect("the sequence ends").1);
        assert_eq!(plain, shown(false));
        let columns: Vec<_> = plain.lines().map(|l| l.rfind(['L', 'x']).expect("a last column")).collect();
        assert!(columns.windows(2).all(|w| w[0] == w[1]), "{plain}");
    }
    #[test]
    fn percentages_and_durations_are_formatted() {
        assert_eq!(percent(3400), "34 %");
        assert_eq!(percent(3333), "33.33 %");
        assert_eq!(age(1500), "1.5 s");
    }
}
