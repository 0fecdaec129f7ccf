//! Prices and carbon intensities from a file that an operator or a script writes.
//!
//! The file may be read while it is being written. It is JSON because a cut-off JSON list never parses, whereas a cut-off
//! CSV or YAML file can turn $0.45 into $0.4. One error rejects the whole file, so that prices from two versions of it
//! are never compared.
//!
//! A server that starts with a bad file takes the last good values from its history. If none are fresh, it moves
//! nothing for cost there, and records costs at list prices. A price below a fiftieth or above ten times `listPrice` is
//! rejected by itself.

use super::{PollResult, ProviderClient};
use crate::decimal;
use crate::error::{FeedError, FeedErrorKind};
use crate::kind::{FeedKind, FileValue};
use crate::settings::Feed;
use crate::trace::Measure;
use crate::validate::{ProviderValue, ValueTime, plausible};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::io;
use std::path::Path;
use tidegate_domain::FeedFact;

const FORMAT_HINT: &str = r#"write a JSON list such as [{ "region": "aws/eu-central-1", "onDemand": 0.20 }]"#;

/// One region's entry. Numbers stay text, so that they never pass through a float.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "an entry for one region")]
struct Entry {
    region: String,
    on_demand: Option<Box<RawValue>>,
    spot: Option<Box<RawValue>>,
    carbon: Option<Box<RawValue>>,
}

impl Entry {
    fn text_of(&self, value: FileValue) -> Option<&str> {
        let raw = match value {
            FileValue::OnDemand => &self.on_demand,
            FileValue::Spot => &self.spot,
            FileValue::Carbon => &self.carbon,
        };
        raw.as_deref().map(RawValue::get)
    }
}

struct PriceFile {
    /// The values of each of the feed's subjects, in their order.
    by_subject: Vec<Vec<ProviderValue>>,
    warning: Option<String>,
}

pub(super) async fn poll(client: &mut ProviderClient, feed: &Feed) -> Result<Vec<PollResult>, FeedError> {
    let feed = feed.clone();
    let file = client.http().transport().run_blocking("the price file", move || read(&feed)).await??;
    if let Some(warning) = file.warning {
        client.warn(warning);
    }
    Ok(file.by_subject.into_iter().map(Ok).collect())
}

/// The contents of a valid price file.
#[derive(Debug, Default)]
pub struct CheckedPriceFile {
    pub facts: Vec<FeedFact>,
    /// The warning that a server would show.
    pub warning: Option<String>,
}

/// Reads a file feed's file as a server would. Other kinds of feed have nothing to check.
pub fn check_price_file(feed: &Feed) -> Result<CheckedPriceFile, FeedError> {
    if feed.kind != FeedKind::File {
        return Ok(CheckedPriceFile::default());
    }
    let file = read(feed)?;
    let mut facts = Vec::new();
    for (subject, values) in feed.subjects.iter().zip(file.by_subject) {
        facts.extend(values.iter().filter_map(|value| value.measure.fact(&subject.name, value.value)));
    }
    Ok(CheckedPriceFile { facts, warning: file.warning })
}

fn read(feed: &Feed) -> Result<PriceFile, FeedError> {
    // Validation gave a file feed at least one subject, and gave each the URL of the feed's file.
    let path = feed.subjects[0].url.to_file_path().unwrap_or_default();
    let file = read_entries(&path).and_then(|entries| select(feed, &entries));
    file.map_err(|error| FeedError { what: format!("{} {}", path.display(), error.what), ..error })
}

fn read_entries(path: &Path) -> Result<Vec<Entry>, FeedError> {
    let text = read_regular_file(path).map_err(|error| {
        FeedErrorKind::Disk.error(format!("cannot be read ({error})"), "check the file, and the feed's `path`")
    })?;
    serde_json::from_str(&text).map_err(|error| {
        // The parser calls a number that ends after its decimal point invalid, and not cut off.
        let is_unclosed = text.trim_start().starts_with('[') && !text.contains(']');
        if error.is_eof() || is_unclosed {
            let fix = "complete it; a script should write a temporary file and rename that";
            FeedErrorKind::Malformed.error(format!("is cut off at line {}", error.line()), fix)
        } else {
            FeedErrorKind::Malformed.error(format!("is not valid ({error})"), FORMAT_HINT)
        }
    })
}

/// Opening a named pipe would block until something writes to it.
fn read_regular_file(path: &Path) -> io::Result<String> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    tidegate_process::text::read(path)
}

/// Takes the values that the feed asks for.
fn select(feed: &Feed, entries: &[Entry]) -> Result<PriceFile, FeedError> {
    let mut by_subject = Vec::new();
    for subject in &feed.subjects {
        let entry = only_entry(entries, &subject.name)?;
        let values = feed.values.iter().map(|value| parse_value(feed, entry, *value));
        by_subject.push(values.collect::<Result<_, _>>()?);
    }
    Ok(PriceFile { by_subject, warning: entries.iter().find_map(|entry| unread_warning(feed, entry)) })
}

fn only_entry<'a>(entries: &'a [Entry], region: &str) -> Result<&'a Entry, FeedError> {
    let matching: Vec<&Entry> = entries.iter().filter(|entry| entry.region == region).collect();
    match matching[..] {
        [entry] => Ok(entry),
        [] => {
            let fix = "add one, or remove the region from the feed's `subjects`";
            Err(FeedErrorKind::Missing.error(format!("has no entry for {region}"), fix))
        }
        _ => Err(FeedErrorKind::Malformed.error(format!("has {} entries for {region}", matching.len()), "keep one")),
    }
}

fn parse_value(feed: &Feed, entry: &Entry, wanted: FileValue) -> Result<ProviderValue, FeedError> {
    let key = wanted.key();
    let region = &entry.region;
    let Some(text) = entry.text_of(wanted) else {
        let fix = "add it, or remove it from the feed's `values`";
        return Err(FeedErrorKind::Missing.error(format!("has no `{key}` for {region}"), fix));
    };
    let measure = match wanted {
        FileValue::OnDemand => Measure::OnDemand,
        FileValue::Spot => Measure::Spot,
        FileValue::Carbon => Measure::Carbon(feed.method),
    };
    let (range, unit) = plausible(measure);
    let Some(value) = decimal::parse(text).filter(|value| range.contains(value)) else {
        let lowest = decimal::show(*range.start());
        let highest = decimal::show(*range.end());
        let fix = format!("write a number from {lowest} to {highest}{unit}, without quotes or a unit");
        return Err(FeedErrorKind::Implausible.error(format!("has an invalid `{key}` for {region}"), fix));
    };
    Ok(ProviderValue { measure, value, when: ValueTime::UntilChanged })
}

/// An operator who adds a region or a figure to the file alone would otherwise wonder why it has no effect.
fn unread_warning(feed: &Feed, entry: &Entry) -> Option<String> {
    if !feed.subjects.iter().any(|subject| subject.name == entry.region) {
        return Some(format!(
            "the price file's entry for {:?} is not read: add it to the feed's `subjects`",
            entry.region
        ));
    }
    let unread =
        FileValue::ALL.into_iter().find(|value| entry.text_of(*value).is_some() && !feed.values.contains(value))?;
    Some(format!("the price file's `{}` is not read: add it to the feed's `values`", unread.key()))
}
