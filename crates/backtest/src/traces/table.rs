//! The header and rows of a trace file, with typed access to cells. Errors name the file, line and column.

use super::values::{self, ValueError};
use crate::{BacktestError, input_error};
use csv::StringRecord;
use std::cell::OnceCell;
use std::path::Path;
use tidegate_domain::Wall;

/// A column name without case, spaces or punctuation: `Datetime (UTC)` and `datetime_utc` are the same column.
pub(super) fn key(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

pub(super) struct Row {
    /// Line of a delimited file, or record of a JSON file, counted from 1.
    pub(super) number: u64,
    pub(super) cells: StringRecord,
}

impl Row {
    /// The cell's text; empty if the row ends before it.
    pub(super) fn text(&self, column: usize) -> &str {
        self.cells.get(column).unwrap_or_default().trim_matches(|c: char| c.is_whitespace() || c == '"' || c == '\0')
    }
}

pub(super) struct Table<'a> {
    pub(super) path: &'a Path,
    pub(super) header: Vec<String>,
    pub(super) rows: Vec<Row>,
    /// `None` for JSON.
    delimiter: Option<u8>,
    /// The export ends with a token for a next page.
    pub(super) has_next_page: bool,
    /// Lines before the first row of a file without a header.
    pub(super) unread_lines: usize,
    decimal_mark: OnceCell<Option<char>>,
    /// A table has at most one column of dates.
    day_first: OnceCell<Option<bool>>,
}

impl<'a> Table<'a> {
    pub(super) fn new(path: &'a Path, header: Vec<String>, delimiter: Option<u8>) -> Self {
        Self {
            path,
            header,
            rows: Vec::new(),
            delimiter,
            has_next_page: false,
            unread_lines: 0,
            decimal_mark: OnceCell::new(),
            day_first: OnceCell::new(),
        }
    }

    pub(super) fn stem(&self) -> String {
        self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
    }

    pub(super) fn note(&self, what: &str) -> String {
        format!("{}: {what}.", self.stem())
    }

    /// A note with a count, unless that is 0.
    pub(super) fn counted(&self, what: &str, count: usize) -> Option<String> {
        (count > 0).then(|| self.note(&format!("{what}: {count}")))
    }

    pub(super) fn column(&self, name: &str) -> Option<usize> {
        let wanted = key(name);
        self.header.iter().position(|column| key(column) == wanted)
    }

    pub(super) fn required(&self, name: &str) -> Result<usize, BacktestError> {
        let missing = || self.error(format!("it has no column `{name}`"), "add that column (docs/reference/traces.md)");
        self.column(name).ok_or_else(missing)
    }

    /// The columns of a matrix, which are all but `label` and those of remarks. Every row must reach the last of them.
    pub(super) fn matrix_columns(&self, label: usize, notes: &mut Vec<String>) -> Result<Vec<usize>, BacktestError> {
        let mut columns = Vec::new();
        for column in (0..self.header.len()).filter(|column| *column != label) {
            let mut cells = self.rows.iter().map(|row| row.text(column)).filter(|text| !text.is_empty()).peekable();
            let is_empty = cells.peek().is_none();
            match self.header[column].as_str() {
                // pandas and R write row numbers in a first column without a name.
                "" | "Unnamed: 0" if column == 0 || is_empty => {}
                "" => {
                    return Err(
                        self.error(format!("column {} has values but no name", column + 1), "name or delete it")
                    );
                }
                name if cells.all(|text| values::number(text, || None) == Err(ValueError::Invalid)) => {
                    notes.push(self.note(&format!("the column `{name}` has no numbers, and is not used")));
                }
                _ => columns.push(column),
            }
        }
        let width = columns.last().map_or(label, |last| label.max(*last)) + 1;
        match self.rows.iter().find(|row| row.cells.len() < width) {
            Some(short) => Err(self.width_error(short)),
            None => Ok(columns),
        }
    }

    pub(super) fn error(&self, what: impl std::fmt::Display, hint: &str) -> BacktestError {
        input_error(self.path.display(), what, hint)
    }

    pub(super) fn location(&self, row: &Row) -> String {
        format!("{}{}{}", self.path.display(), if self.delimiter.is_some() { ":" } else { ", record " }, row.number)
    }

    pub(super) fn width_error(&self, row: &Row) -> BacktestError {
        let what = format!("the row has {} fields, but the header has {}", row.cells.len(), self.header.len());
        input_error(self.location(row), what, "give every row the header's fields, and quote values with a comma")
    }

    fn error_at(&self, row: &Row, column: usize, what: &str, hint: &str) -> BacktestError {
        let location = format!("{}, column `{}`", self.location(row), self.header[column]);
        input_error(location, format!("`{:.80}` {what}", row.text(column)), hint)
    }

    pub(super) fn cell_error(&self, row: &Row, column: usize, wanted: &str) -> BacktestError {
        self.error_at(row, column, "is not valid here", &format!("expected {wanted}"))
    }

    fn decimal_mark(&self) -> Option<char> {
        *self.decimal_mark.get_or_init(|| {
            let is_json = self.delimiter.is_none();
            if is_json {
                return Some('.');
            }
            self.rows.iter().flat_map(|row| &row.cells).find_map(|cell| values::decimal_mark(cell.trim()))
        })
    }

    /// A number from 0 to below `limit`.
    pub(super) fn number_below(&self, row: &Row, column: usize, limit: f64) -> Result<f64, BacktestError> {
        let text = row.text(column);
        // If no number in the file shows its decimal mark, a point is taken to be one. That is unsafe in a file with
        // semicolons, which are the delimiter of locales in which a point may group thousands.
        let assumed = (text.contains('.') && self.delimiter != Some(b';')).then_some('.');
        match values::number(text, || self.decimal_mark().or(assumed)) {
            Ok(number) if (0.0..limit).contains(&number) => Ok(number),
            Err(ValueError::Ambiguous) => {
                let what = "may have a decimal mark or a thousands separator";
                Err(self.error_at(row, column, what, "save numbers without thousands separators, or with 4 decimals"))
            }
            _ => Err(self.cell_error(row, column, &format!("a number, 0 or more and below {limit:e}"))),
        }
    }

    pub(super) fn number(&self, row: &Row, column: usize) -> Result<f64, BacktestError> {
        self.number_below(row, column, 1e12)
    }

    pub(super) fn thousandths(&self, row: &Row, column: usize) -> Result<u64, BacktestError> {
        Ok((self.number(row, column)? * 1_000.0).round() as u64)
    }

    pub(super) fn time(&self, row: &Row, column: usize) -> Result<Wall, BacktestError> {
        let order = || self.rows.iter().find_map(|row| values::is_day_first(row.text(column)));
        values::time(row.text(column), || *self.day_first.get_or_init(order)).map_err(|error| match error {
            ValueError::Invalid => self.cell_error(row, column, "a time like `2025-03-01 00:00:00`"),
            ValueError::Ambiguous => {
                self.error_at(row, column, "does not show the order of day and month", "save dates as YYYY-MM-DD")
            }
        })
    }
}
