//! Output helpers. Data goes to stdout and messages to stderr. Colour is used only on a terminal, is never the only
//! signal, and respects NO_COLOR.

use comfy_table::{Cell, Color, ContentArrangement, Table, presets};
use std::fmt;
use std::io::{ErrorKind, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// Prints to stdout as `println!` does, but ends quietly when the reader has gone (`tidegate … | head`).
macro_rules! out {
    ($($words:tt)*) => { $crate::ui::put(format_args!("{}\n", format_args!($($words)*))) };
}
/// Like `out!`, without the newline.
macro_rules! out_raw {
    ($($words:tt)*) => { $crate::ui::put(format_args!($($words)*)) };
}
pub(crate) use {out, out_raw};

/// 0 while stdout works; otherwise the resulting exit code plus one.
static LOST: AtomicU8 = AtomicU8::new(0);
/// Whether the command continues after stdout fails.
static IGNORE_STDOUT_ERRORS: AtomicBool = AtomicBool::new(false);

/// From now on, a stdout failure affects only the exit code and does not stop the command.
pub(crate) fn ignore_stdout_errors() {
    IGNORE_STDOUT_ERRORS.store(true, Ordering::Relaxed);
}

/// The exit code caused by a stdout failure, or 0.
pub(crate) fn stdout_exit_code() -> u8 {
    LOST.load(Ordering::Relaxed).saturating_sub(1)
}

/// Writes to stdout. A closed pipe (`tidegate … | head`) is not an error. Other failures, such as a full disk, are,
/// because truncated output could be mistaken for complete output.
pub(crate) fn put(args: fmt::Arguments<'_>) {
    if LOST.load(Ordering::Relaxed) != 0 {
        return;
    }
    let mut stdout = std::io::stdout().lock();
    let Err(error) = stdout.write_fmt(args).and_then(|()| stdout.flush()) else { return };
    let code = u8::from(error.kind() != ErrorKind::BrokenPipe);
    if code != 0 {
        eprintln!("tidegate: cannot write the output: {error}");
    }
    if !IGNORE_STDOUT_ERRORS.load(Ordering::Relaxed) {
        std::process::exit(i32::from(code));
    }
    LOST.store(code + 1, Ordering::Relaxed);
}

/// Whether stdout is a terminal.
pub(crate) fn terminal() -> bool {
    std::io::stdout().is_terminal()
}

/// Whether stdout may carry colour.
fn colours() -> bool {
    terminal() && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty())
}

const RESET: &str = "\x1b[0m";
const PAINTS: [(&str, Color); 3] =
    [("\x1b[32m", Color::DarkGreen), ("\x1b[33m", Color::DarkYellow), ("\x1b[31m", Color::DarkRed)];

/// Formats a state with its icon, in colour if allowed.
pub(crate) fn state(word: &str) -> String {
    painted(word, colours())
}

fn painted(word: &str, colours: bool) -> String {
    let (icon, colour) = match word {
        "ok" | "healthy" | "synced" | "alive" | "on" | "up" | "carries" | "done" | "steady" => ("+", Some(0)),
        "degraded" | "warning" | "stale" | "suspect" | "unknown" | "slow" | "idle" | "not sent" | "unheard" => {
            ("!", Some(1))
        }
        "down" | "failed" | "nacked" | "outage" | "alarm" | "off" | "excluded" | "silent" | "rolled back" => {
            ("x", Some(2))
        }
        "stalled" | "blocked" | "unreachable" | "api unreachable" | "agent unreachable" => ("x", Some(2)),
        "WIDENS" => ("!", Some(2)),
        _ => ("-", None),
    };
    match colour {
        Some(n) if colours => format!("{}{icon} {word}{RESET}", PAINTS[n].0),
        _ => format!("{icon} {word}"),
    }
}

/// A borderless table that fits the terminal.
pub(crate) fn table(header: &[&str], rows: Vec<Vec<String>>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic).set_header(header.to_vec());
    for row in rows {
        table.add_row(row.iter().map(|text| cell(text)));
    }
    table
}

/// Moves colour from the text to the cell, because the table would count escape sequences as columns.
fn cell(text: &str) -> Cell {
    let Some((mark, colour)) = PAINTS.iter().find(|(mark, _)| text.contains(mark)) else { return Cell::new(text) };
    Cell::new(text.replace(mark, "").replace(RESET, "")).fg(*colour)
}

/// Formats basis points as a percentage.
pub(crate) fn percent(bps: u16) -> String {
    if bps.is_multiple_of(100) { format!("{} %", bps / 100) } else { format!("{}.{:02} %", bps / 100, bps % 100) }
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

/// Formats Unix milliseconds as a UTC date and time, using Howard Hinnant's civil-from-days algorithm.
pub(crate) fn when(ms: i64) -> String {
    let (days, of_day) = (ms.div_euclid(86_400_000), ms.rem_euclid(86_400_000));
    let z = days + 719_468;
    let era = z.div_euclid(146_097);
    let doe = z.rem_euclid(146_097);
    let yoe = (doe - doe / 1_460 + doe / 36_524 - doe / 146_096) / 365;
    let doy = doe - (365 * yoe + yoe / 4 - yoe / 100);
    let mp = (5 * doy + 2) / 153;
    let (day, month) = (doy - (153 * mp + 2) / 5 + 1, if mp < 10 { mp + 3 } else { mp - 9 });
    let year = yoe + era * 400 + i64::from(month <= 2);
    let s = of_day / 1000;
    format!("{year:04}-{month:02}-{day:02} {:02}:{:02}:{:02}.{:03}Z", s / 3600, s / 60 % 60, s % 60, of_day % 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_civil() {
        assert_eq!(when(0), "1970-01-01 00:00:00.000Z");
        assert_eq!(when(951_782_400_123), "2000-02-29 00:00:00.123Z");
        assert_eq!(when(-1), "1969-12-31 23:59:59.999Z");
    }
    #[test]
    fn colour_takes_no_width() {
        let shown = |colours: bool| {
            let row = |name: &str, word: &str| {
                vec![name.to_owned(), format!("{} @7", painted(word, colours)), "x".to_owned()]
            };
            let rows =
                vec![row("edge-de-1", "synced"), row("e", "not sent"), row("edge", "nacked"), row("edges", "else")];
            let mut table = table(&["NODE", "CDS", "LAST"], rows);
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
        let mut plain = String::new();
        let mut rest = coloured.as_str();
        while let Some(at) = rest.find("\x1b[") {
            plain.push_str(&rest[..at]);
            rest = &rest[at + rest[at..].find('m').expect("an end") + 1..];
        }
        plain.push_str(rest);
        assert_eq!(plain, shown(false));
        let columns: Vec<_> = plain.lines().map(|l| l.rfind(['L', 'x']).expect("a last column")).collect();
        assert!(columns.windows(2).all(|w| w[0] == w[1]), "{plain}");
    }
    #[test]
    fn shares_and_ages() {
        assert_eq!(percent(3400), "34 %");
        assert_eq!(percent(3333), "33.33 %");
        assert_eq!(age(1500), "1.5 s");
    }
}
