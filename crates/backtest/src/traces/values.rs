//! Parses numbers and times as spreadsheets write them in different locales. A value with two readings is resolved by
//! the rest of its file, or refused.

use tidegate_domain::Wall;
use tidegate_process::timestamp::parse_millis;

/// Why a cell has no value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueError {
    Invalid,
    /// `1,234` or `01/02/2025`, with nothing in the file to decide it.
    Ambiguous,
}

const MARKS: [char; 2] = ['.', ','];

/// Whether `text` is a whole number with `mark` between groups of three digits.
fn is_grouped(text: &str, mark: char) -> bool {
    let mut groups = text.split(mark);
    let first = groups.next().unwrap_or_default();
    (1..=3).contains(&first.len()) && !first.starts_with('0') && groups.all(|group| group.len() == 3)
}

/// The decimal mark of a number that can be read in only one way, such as `0,033` or `1,234.5`.
pub(super) fn decimal_mark(text: &str) -> Option<char> {
    let mark = text.chars().rfind(|c| MARKS.contains(c))?;
    let numeric = text.chars().all(|c| c.is_ascii_digit() || MARKS.contains(&c));
    let both = MARKS.iter().all(|mark| text.contains(*mark));
    let occurs_once = text.matches(mark).count() == 1;
    let could_group_thousands = !both && is_grouped(text, mark);
    (numeric && occurs_once && !could_group_thousands).then_some(mark)
}

/// Parses a number. `file_mark` gives the file's decimal mark, and is called only if the number does not show it.
pub fn number(text: &str, file_mark: impl FnOnce() -> Option<char>) -> Result<f64, ValueError> {
    let is_decoration = |c: char| c.is_whitespace() || ['$', '\'', '’'].contains(&c);
    let text = text.replace(is_decoration, "").to_ascii_lowercase();
    let (digits, exponent) = text.split_at(text.find('e').unwrap_or(text.len()));
    let Some(last) = digits.chars().rfind(|c| MARKS.contains(c)) else {
        return text.parse().map_err(|_| ValueError::Invalid);
    };
    let other = |mark: char| if mark == '.' { ',' } else { '.' };
    let mark = match decimal_mark(digits) {
        Some(mark) => mark,
        // A mark that repeats, as in `1,234,567`, groups thousands.
        None if digits.matches(last).count() > 1 => other(last),
        None if !exponent.is_empty() || !is_grouped(digits, last) => last,
        None => file_mark().ok_or(ValueError::Ambiguous)?,
    };
    let (whole, fraction) = digits.split_once(mark).unwrap_or((digits, ""));
    if whole.contains(other(mark)) && !is_grouped(whole, other(mark)) {
        return Err(ValueError::Invalid);
    }
    format!("{}.{fraction}{exponent}", whole.replace(other(mark), "")).parse().map_err(|_| ValueError::Invalid)
}

/// Splits a time into the three numbers of its date, and the rest.
fn date_and_clock(text: &str) -> Option<([u32; 3], &str)> {
    let (date, clock) = text.split_once(['T', ' ']).unwrap_or((text, "0:00"));
    let numbers: Option<Vec<u32>> = date.split(['-', '/', '.']).map(|part| part.parse().ok()).collect();
    Some((numbers?.try_into().ok()?, clock.trim()))
}

/// Whether the day comes before the month, if this date shows it.
pub fn is_day_first(text: &str) -> Option<bool> {
    let (date, _) = date_and_clock(text)?;
    match date {
        [13..=31, ..] => Some(true),
        [0..=12, 13..=31, _] => Some(false),
        // A date with dots, such as `01.02.2025`, is taken to start with the day.
        [0..=12, ..] if text.split(' ').next()?.contains('.') => Some(true),
        _ => None,
    }
}

/// Parses a date or a time, in UTC unless it has a zone. `day_first` gives the order of day and month in its column.
pub fn time(text: &str, day_first: impl FnOnce() -> Option<bool>) -> Result<Wall, ValueError> {
    if let Some(ms) = parse_millis(text) {
        return Ok(Wall(ms));
    }
    let text = text.to_ascii_uppercase();
    let ([first, second, third], clock) = date_and_clock(&text).ok_or(ValueError::Invalid)?;
    let (year, month, day) = match (first, third) {
        (1000.., _) => (first, second, third),
        // `25-03-01` may also start with its year.
        (_, ..1000) if text.contains('-') => return Err(ValueError::Ambiguous),
        _ => {
            let year = if third < 100 { 2000 + third } else { third };
            let day_first = match day_first() {
                Some(day_first) => day_first,
                // Both orders give the same date.
                None if first == second => true,
                None => return Err(ValueError::Ambiguous),
            };
            if day_first { (year, second, first) } else { (year, first, second) }
        }
    };
    let (hour, rest) = clock.split_once(':').ok_or(ValueError::Invalid)?;
    let hour: u32 = hour.parse().map_err(|_| ValueError::Invalid)?;
    let (hour, rest) = match (rest.strip_suffix("AM"), rest.strip_suffix("PM")) {
        (Some(rest), _) => (hour % 12, rest),
        (_, Some(rest)) => (hour % 12 + 12, rest),
        _ => (hour, rest),
    };
    let iso = format!("{year:04}-{month:02}-{day:02}T{hour:02}:{}", rest.trim());
    parse_millis(&iso).or_else(|| parse_millis(&format!("{iso}Z"))).map(Wall).ok_or(ValueError::Invalid)
}
