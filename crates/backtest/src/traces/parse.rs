//! Turns a file into a [`Table`]: decodes it, and detects JSON or its delimiter, its header and its format.

use super::table::{Row, Table, key};
use super::{carbon, spot_prices};
use crate::{BacktestError, input_error};
use csv::StringRecord;
use serde_json::{Map, Value};
use std::path::Path;
use tidegate_process::text;

/// Largest trace file. It is parsed in memory.
const SIZE_MAX: usize = 512 << 20;
/// Lines searched for the header, which may follow a title or comments.
const PREAMBLE_MAX: usize = 30;
/// `|` is the delimiter of the AWS CLI's `--output table`.
const DELIMITERS: [u8; 4] = *b",;\t|";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Availability,
    Carbon,
    /// FOCUS cost records, which a server exports beside its readings.
    Costs,
    Readings,
    RoundTrips,
    SpotPrices,
}

impl Format {
    pub(super) fn of(header: &[String]) -> Option<Self> {
        if header.len() < 2 {
            return None;
        }
        let keys: Vec<String> = header.iter().map(|name| key(name)).collect();
        let has = |name: &str| keys.iter().any(|key| key == name);
        // A column that identifies each format, as `key` spells it: `at_ms` is `atms`, and `elapsed_s` is `elapseds`.
        let by_column = [
            ("billedcost", Self::Costs),
            ("spotprice", Self::SpotPrices),
            ("atms", Self::Readings),
            ("elapseds", Self::Availability),
            ("datetimeutc", Self::Carbon),
            ("origin", Self::RoundTrips),
        ];
        let format = by_column.into_iter().find(|(name, _)| has(name)).map(|(_, format)| format);
        let is_carbon = has("datetime") && keys.iter().any(|key| carbon::scope(key).is_some());
        format.or(is_carbon.then_some(Self::Carbon))
    }
}

/// Reads a file as UTF-8, as UTF-16 with a byte order mark, or else as Windows-1252, in which Excel saves plain CSV.
/// Lines end with LF.
pub(super) fn read_text(path: &Path) -> Result<String, BacktestError> {
    let bytes = std::fs::File::open(path).and_then(|file| text::read_limited(file, SIZE_MAX));
    let bytes = bytes.map_err(|e| input_error(path.display(), e, "pass a readable trace file, or a folder of them"))?;
    let decoded = text::decode(&bytes).unwrap_or_else(|_| text::normalise(&encoding_rs::WINDOWS_1252.decode(&bytes).0));
    Ok(decoded.replace("\r\n", "\n"))
}

/// Parses JSON or delimited text. `None` if it has no known format.
pub(super) fn table<'a>(path: &'a Path, text: &str) -> Result<Option<(Format, Table<'a>)>, BacktestError> {
    let table = if text.trim_start().starts_with(['{', '[']) { json(path, text)? } else { delimited(path, text)? };
    let Some(mut table) = table else { return Ok(None) };
    // The AWS CLI's `--query` option can rename the columns of a price history. So the usual names are inferred from
    // the values in the first row, and each that the header lacks replaces the name of its column.
    if matches!(Format::of(&table.header), None | Some(Format::SpotPrices)) {
        let inferred = table.rows.first().and_then(spot_prices::infer_header).unwrap_or_default();
        for (column, name) in inferred.into_iter().enumerate().take(table.header.len()) {
            if !name.is_empty() && table.column(&name).is_none() {
                table.header[column] = name;
            }
        }
    }
    Ok(Format::of(&table.header).map(|format| (format, table)))
}

fn reader(text: &str, delimiter: u8) -> csv::Reader<&[u8]> {
    csv::ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes())
}

/// The column names that a line gives: as a header, or as the first row of a price history that has no header.
fn header(line: &str, delimiter: u8) -> Option<Vec<String>> {
    let record = reader(line, delimiter).records().next()?;
    let row = Row { number: 0, cells: record.ok()? };
    let names: Vec<String> = (0..row.cells.len()).map(|column| row.text(column).to_owned()).collect();
    if Format::of(&names).is_some() { Some(names) } else { spot_prices::infer_header(&row) }
}

/// The line at which the table of a delimited file starts.
struct TableStart {
    /// Lines before it.
    skipped: usize,
    header: Vec<String>,
    delimiter: u8,
}

/// Finds the first line that gives a header. If several delimiters do, the one that gives the most columns wins.
fn find_start(text: &str) -> Option<TableStart> {
    let lines = text.split_inclusive('\n').take(PREAMBLE_MAX).enumerate();
    lines.filter(|(_, line)| !line.starts_with('#')).find_map(|(skipped, line)| {
        let start = |delimiter| Some(TableStart { skipped, header: header(line, delimiter)?, delimiter });
        DELIMITERS.into_iter().filter_map(start).max_by_key(|start| start.header.len())
    })
}

fn delimited<'a>(path: &'a Path, text: &str) -> Result<Option<Table<'a>>, BacktestError> {
    let Some(TableStart { skipped, header, delimiter }) = find_start(text) else { return Ok(None) };
    let body = text.splitn(skipped + 1, '\n').last().unwrap_or_default();
    let mut table = Table::new(path, header, Some(delimiter));
    for cells in reader(body, delimiter).records() {
        let cells = cells.map_err(|e| table.error(e, "save it as CSV"))?;
        // If blank lines precede a record, the CSV reader gives the first of them as its position. An error would then
        // name the wrong line, so their number is added to the line number.
        let line = cells.position().map_or(0, |at| {
            let blank_lines = body.bytes().skip(at.byte() as usize).take_while(|byte| *byte == b'\n').count();
            at.line() + blank_lines as u64
        });
        let row = Row { number: skipped as u64 + line, cells };
        let is_table_border = row.cells.iter().all(|cell| cell.chars().all(|c| c.is_whitespace() || "+-".contains(c)));
        // Concatenated files repeat the header.
        let is_header = table.header.iter().enumerate().all(|(at, name)| row.text(at).eq_ignore_ascii_case(name));
        // A spreadsheet's `#N/A` is a bad value, not a comment.
        let is_comment = row.text(0).starts_with("# ") || (row.text(0).starts_with('#') && row.text(1).is_empty());
        // The AWS CLI prints `None` for the page token when `--query` drops it.
        let is_dropped_token = row.cells.len() == 1 && row.text(0) == "None";
        if is_table_border || is_header || is_comment || is_dropped_token {
            continue;
        }
        // Each page but the last ends with a token. In concatenated pages, only the final row says if one is missing.
        let is_page_token = row.text(0) == "NEXTTOKEN";
        table.has_next_page = is_page_token;
        if (table.header.len()..row.cells.len()).any(|column| !row.text(column).is_empty()) {
            return Err(table.width_error(&row));
        }
        if !is_page_token {
            table.rows.push(row);
        }
    }
    // If the starting line is itself a row, the file has no header. A line before it may then be a damaged row and not
    // a title, so such lines are counted for a note.
    if table.rows.first().is_some_and(|row| row.number == skipped as u64 + 1) {
        table.unread_lines = text.lines().take(skipped).filter(|line| !line.trim().is_empty()).count();
    }
    Ok(Some(table))
}

/// Reads a sequence of JSON values, such as one response, concatenated pages or JSON Lines.
fn json<'a>(path: &'a Path, text: &str) -> Result<Option<Table<'a>>, BacktestError> {
    let mut table = Table::new(path, Vec::new(), None);
    for value in serde_json::Deserializer::from_str(text).into_iter() {
        match value {
            Ok(value) => add_records(&mut table, value, &Map::new()),
            Err(error) if mentions_a_format(text) => {
                return Err(table.error(format!("invalid JSON: {error}"), "export it again; it may have been cut off"));
            }
            Err(_) => return Ok(None),
        }
    }
    Ok(Some(table))
}

/// Whether text that cannot be parsed was meant as a provider's export.
pub(super) fn mentions_a_format(text: &str) -> bool {
    ["SpotPrice", "SPOTPRICEHISTORY", "carbonIntensity"].iter().any(|name| text.contains(name))
}

/// Adds the records in `value`. Each inherits the fields of the responses around it, such as Electricity Maps' `zone`.
fn add_records(table: &mut Table, value: Value, inherited: &Map<String, Value>) {
    let cell = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => String::new(),
    };
    let cells: Vec<String> = match value {
        // `--query 'SpotPriceHistory[].[…]'` gives rows without names.
        Value::Array(items) if items.iter().any(Value::is_string) => items.iter().map(cell).collect(),
        // Any other array is a list of records, not a row.
        Value::Array(items) => {
            for item in items {
                add_records(table, item, inherited);
            }
            return;
        }
        Value::Object(mut fields) => {
            let is_list = |name: &&String| matches!(key(name).as_str(), "spotpricehistory" | "history" | "data");
            let list_name = fields.keys().find(is_list).cloned();
            let list = list_name.and_then(|name| fields.remove(&name));
            if let Some(list) = list {
                table.has_next_page = fields.remove("NextToken").is_some_and(|token| !cell(&token).is_empty());
                return add_records(table, list, &fields);
            }
            let mut cells = vec![String::new(); table.header.len()];
            for (name, value) in inherited.iter().chain(&fields) {
                match table.header.iter().position(|known| known == name) {
                    Some(column) => cells[column] = cell(value),
                    // No format has this many fields, so the file is something else.
                    None if table.header.len() >= 100 => {}
                    None => {
                        table.header.push(name.clone());
                        cells.push(cell(value));
                    }
                }
            }
            cells
        }
        _ => return,
    };
    let row = Row { number: table.rows.len() as u64 + 1, cells: StringRecord::from(cells) };
    if table.header.is_empty() {
        table.header = spot_prices::infer_header(&row).unwrap_or_default();
    }
    table.rows.push(row);
}
