//! Prints the demo's narration.
//!
//! Every line has a text icon, so colour is never the only signal. Colour is used only on a terminal and without
//! NO_COLOR.

use crate::clock::now_ns;
use crate::server_api::Split;
use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicU64, Ordering};

/// The kind of a line. `Icon::style` has the meaning of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Icon {
    Fault,
    Seen,
    Moved,
    Passed,
    Failed,
    Act,
    Note,
}

impl Icon {
    /// The icon's symbol, ANSI colour and meaning.
    fn style(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Fault => ("✗", "31", "injected fault"),
            Self::Seen => ("●", "33", "seen by Tidegate"),
            Self::Moved => ("→", "36", "move"),
            Self::Passed => ("✓", "32", "check passed"),
            Self::Failed => ("!", "31", "check failed"),
            Self::Act => ("▸", "35", "action"),
            Self::Note => ("·", "2", "note"),
        }
    }
}

/// Prints lines with the time since the scenario's origin.
#[derive(Debug)]
pub struct Timeline {
    zero_ns: AtomicU64,
    colour: bool,
    quiet: bool,
    hides_tables: bool,
}

impl Timeline {
    /// With `quiet`, only titles and failures are printed.
    pub fn new(quiet: bool) -> Self {
        let colour = std::env::var_os("NO_COLOR").is_none() && std::io::stdout().is_terminal();
        Self { zero_ns: AtomicU64::new(now_ns()), colour, quiet, hides_tables: false }
    }
    /// Leaves out the tables and command output between the lines.
    pub(crate) fn hide_tables(&mut self) {
        self.hides_tables = true;
    }
    /// Sets the time origin, normally to the time of the fault.
    pub(crate) fn zero(&self, at_ns: u64) {
        self.zero_ns.store(at_ns, Ordering::Relaxed);
    }
    pub(crate) fn title(&self, name: &str, headline: &str) {
        self.zero(now_ns());
        self.always(&format!("\n{}  {headline}", self.paint("1", name)));
    }
    pub fn log(&self, icon: Icon, text: &str) {
        self.log_at(now_ns(), icon, text);
    }
    pub fn note(&self, text: &str) {
        self.log(Icon::Note, text);
    }

    /// Explains the icons, unless the timeline is quiet.
    pub(crate) fn legend(&self) {
        let icons = [Icon::Fault, Icon::Act, Icon::Seen, Icon::Moved, Icon::Passed, Icon::Failed, Icon::Note];
        if !self.quiet {
            self.always(&icons.map(|icon| format!("{} {}", self.symbol(icon), icon.style().2)).join("   "));
        }
    }

    fn symbol(&self, icon: Icon) -> String {
        let (symbol, colour, _) = icon.style();
        self.paint(colour, symbol)
    }

    /// Prints a line about something that happened at `at_ns`.
    pub(crate) fn log_at(&self, at_ns: u64, icon: Icon, text: &str) {
        if self.quiet && icon != Icon::Failed {
            return;
        }
        let ms = crate::clock::ms_between(self.zero_ns.load(Ordering::Relaxed), at_ns);
        self.always(&format!("{}  {} {text}", relative(ms), self.symbol(icon)));
    }
    /// Prints text without a timestamp, such as a table.
    pub(crate) fn block(&self, text: &str) {
        if !self.hides_tables {
            self.quote(text);
        }
    }
    /// Announces a command that is run only for the table that it prints.
    pub(crate) fn table_command(&self, command: &str) {
        if !self.hides_tables {
            self.log(Icon::Act, command);
        }
    }
    /// Like [`Self::block`], for a short message that is shown even without the tables.
    pub(crate) fn quote(&self, text: &str) {
        if self.quiet {
            return;
        }
        let lines: Vec<String> = text.lines().map(|l| format!("             {l}")).collect();
        self.always(&lines.join("\n"));
    }
    /// Prints even when quiet.
    pub fn always(&self, text: &str) {
        // Keep measuring even if stdout is a closed pipe.
        let _ = writeln!(std::io::stdout(), "{text}");
    }
    pub(crate) fn paint(&self, colour: &str, text: &str) -> String {
        if self.colour { format!("\x1b[{colour}m{text}\x1b[0m") } else { text.to_owned() }
    }
}

/// Formats a time like `  +1.38 s`, right-aligned so that decimal points line up.
pub(crate) fn relative(ms: i64) -> String {
    let sign = if ms < 0 { '-' } else { '+' };
    let ms = ms.unsigned_abs();
    format!("{:>10}", format!("{sign}{}.{:02} s", ms / 1000, ms % 1000 / 10))
}

/// A table without borders.
pub fn plain_table(header: impl Into<comfy_table::Row>) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(header);
    table
}

/// A table of shares before and after, in percent per region, with one line per class and group. Changes are marked.
pub(crate) fn split_table(before: &[Split], after: &[Split]) -> String {
    let regions: BTreeSet<&String> = before.iter().chain(after).flat_map(|split| split.shares.keys()).collect();
    let mut head = vec!["class at\nclient group".to_owned()];
    head.extend(regions.iter().map(|region| region.replacen('/', "\n", 1)));
    head.push("shed".to_owned());
    let mut table = plain_table(head);
    for split in after {
        let old = split.counterpart(before).unwrap_or(split);
        let mut row = vec![format!("{} at {}", split.class, split.group)];
        if split.serving == "routed" {
            row.extend(regions.iter().map(|region| cell(old.share(region), split.share(region))));
            row.push(cell(old.shed_bps, split.shed_bps));
        } else {
            row.push(if split.serving == "wrong-jurisdiction" { "HTTP 451" } else { "HTTP 503" }.to_owned());
        }
        table.add_row(row);
    }
    format!("Percentage of each class's traffic by region (before→after):\n{table}")
}

fn cell(was: u64, now: u64) -> String {
    let percent = |bps: u64| match bps {
        0 if was == now => "-".to_owned(),
        b if b.is_multiple_of(100) => format!("{}", b / 100),
        b => format!("{}.{}", b / 100, b % 100 / 10),
    };
    if was == now { percent(now) } else { format!("{}→{}", percent(was), percent(now)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server_api::tests::split;

    #[test]
    fn times_are_right_aligned() {
        for (ms, text) in [(0, "   +0.00 s"), (1_380, "   +1.38 s"), (-250, "   -0.25 s"), (101_239, " +101.23 s")] {
            assert_eq!(relative(ms), text);
        }
    }
    #[test]
    fn a_table_shows_what_changed() {
        let table = split_table(&[split(6_000, 4_000)], &[split(0, 10_000)]);
        assert!(table.contains("60→0") && table.contains("40→100"), "{table}");
    }
}
