//! History in Prometheus: written with Remote Write 1.0 and read as raw samples from the query API.
//!
//! A record is one sample for its value and one for each of its other timestamps. Samples are floats, so 15 digits
//! survive exactly.
//!
//! | Response | Effect |
//! |---|---|
//! | A write gets 401, 403, 408, 429 or 5xx | It is retried in order, after any `Retry-After` of up to 5 minutes |
//! | A write is too large (413, or a 400 that names the message size) | Batches are halved until they fit |
//! | A write gets another 4xx, as for samples that are too old or out of order (Thanos: 409) | The batch counts as dropped, although the store may have kept its valid samples. The store's message is shown |
//! | A query exceeds a limit on samples, chunks or range | Its range of 6 hours is halved, down to a minute. Then the export fails with the store's message |
//! | A query has a warning | The export fails instead of omitting records |
//!
//! | Series | Labels besides `history` and `server` | Timestamp |
//! |---|---|---|
//! | `tidegate_history_reading`, `…_at_ms`, `…_fresh_until_ms` | `subject`, `signal` | Arrival |
//! | `tidegate_history_cost_dollars`, `tidegate_history_cost_start_ms` | `service`, `class`, `region`, `term` | End of the period |
//!
//! The series are named `tidegate_history_*`. A server queries only its own records, for at most 400 days, and holds
//! the result in memory.

use super::Entry;
use crate::error::{FeedError, FeedErrorKind, malformed};
use crate::focus::CostRecord;
use crate::http::{RateLimitedClient, join_url};
use crate::providers::prometheus::{self, NO_PARTIAL_RESPONSE};
use crate::settings::PrometheusSettings;
use crate::{clock, decimal, trace};
use prost::Message;
use reqwest::Method;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_domain::{FeedReading, Wall};

const READING: [&str; 3] =
    ["tidegate_history_reading", "tidegate_history_reading_at_ms", "tidegate_history_reading_fresh_until_ms"];
const COST: [&str; 2] = ["tidegate_history_cost_dollars", "tidegate_history_cost_start_ms"];
const DAY: i64 = 86_400_000;
/// Time range of one query. It is halved, down to the minimum, while the store reports that a limit is exceeded.
const WINDOW_MAX: i64 = DAY / 4;
const WINDOW_MIN: i64 = 60_000;
/// The labels that identify a record. Thanos adds others, which differ between replicas and between a record's series.
const RECORD_LABELS: [&str; 6] = ["subject", "signal", "term", "service", "class", "region"];
/// Thanos's deduplication skips samples of irregular series, and its downsampling averages them.
const RAW_SAMPLES: [(&str, &str); 2] = [("dedup", "false"), ("max_source_resolution", "0s")];
/// Mimir and Cortex report an oversized write with status 400 and these words. Thanos uses status 413.
const WRITE_SIZE_ERRORS: [&str; 2] = ["message size", "larger than max"];
const QUERY_LIMIT_ERRORS: [&str; 2] = ["limit", "too many samples"];
/// Mimir asks for pauses of up to 96 s.
const PAUSE_MAX: Duration = Duration::from_secs(300);

#[derive(Message)]
struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    timeseries: Vec<TimeSeries>,
}

#[derive(Message)]
struct TimeSeries {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
}

#[derive(Message)]
struct Label {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct Sample {
    #[prost(double, tag = "1")]
    value: f64,
    #[prost(int64, tag = "2")]
    timestamp: i64,
}

type Labels = BTreeMap<String, String>;

#[derive(Deserialize)]
struct Range {
    metric: Labels,
    values: Vec<prometheus::Sample>,
}

#[derive(Debug)]
pub(super) struct PrometheusHistory {
    settings: PrometheusSettings,
    server: String,
    writer: RateLimitedClient,
    reader: RateLimitedClient,
}

fn mentions(error: &FeedError, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| error.what.contains(phrase))
}

impl PrometheusHistory {
    pub(super) fn new(settings: &PrometheusSettings, server: &str) -> Self {
        let http = || RateLimitedClient::new(&settings.access, 128 << 20, PAUSE_MAX);
        Self { settings: settings.clone(), server: server.into(), writer: http(), reader: http() }
    }

    /// Sorts labels by name and samples by time, as the protocol requires.
    fn encode(&self, entries: &[Entry]) -> Vec<u8> {
        let mut series = BTreeMap::<Labels, BTreeMap<i64, f64>>::new();
        // Adds one record: a sample at `at` in each series of `names`, with the labels `own`.
        let mut put = |names: &[&str], own: &[(&str, &str)], at: Wall, values: &[f64]| {
            for (name, value) in names.iter().zip(values) {
                let common = [("__name__", *name), ("history", &self.settings.name), ("server", &self.server)];
                let labels = common.iter().chain(own).filter(|(_, value)| !value.is_empty());
                let labels = labels.map(|(name, value)| (name.to_string(), value.to_string())).collect();
                series.entry(labels).or_default().insert(at.0, *value);
            }
        };
        // Convert through text, so the nearest float prints as the same digits.
        let float = |value| decimal::show(value).parse().unwrap_or(f64::NAN);
        for entry in entries {
            match entry {
                Entry::Reading(reading) => {
                    let (subject, (measure, value)) = trace::parts(&reading.fact);
                    let values = [float(value), reading.at.0 as f64, reading.fresh_until.0 as f64];
                    let own = [("subject", subject.as_str()), ("signal", measure.as_str())];
                    put(&READING, &own, reading.available_at, &values);
                }
                Entry::Cost(CostRecord { start, end, service, class, region, term, cost }) => {
                    let region = region.to_string();
                    let own = [("term", term.as_str()), ("service", service), ("class", class), ("region", &region)];
                    put(&COST, &own, *end, &[float(cost.0), start.0 as f64]);
                }
            }
        }
        let timeseries = series.into_iter().map(|(labels, samples)| TimeSeries {
            labels: labels.into_iter().map(|(name, value)| Label { name, value }).collect(),
            samples: samples.into_iter().map(|(timestamp, value)| Sample { value, timestamp }).collect(),
        });
        WriteRequest { timeseries: timeseries.collect() }.encode_to_vec()
    }

    pub(super) async fn append(&self, entries: &[Entry]) -> Result<(), FeedError> {
        let body = snap::raw::Encoder::new().compress_vec(&self.encode(entries));
        let (request, key) = self.writer.prometheus(Method::POST, self.settings.write.clone()).await?;
        let request = request
            .header("content-type", "application/x-protobuf")
            .header("content-encoding", "snappy")
            .header("x-prometheus-remote-write-version", "0.1.0")
            .body(body.map_err(|e| FeedErrorKind::Refused.error(e.to_string(), "shorten the names"))?);
        let fix = "check `writeUrl`, --web.enable-remote-write-receiver, and the clocks: old samples are refused";
        let response = self.writer.send(request).await?;
        let status = response.status;
        prometheus::ensure_accepted(response, &key).map(drop).map_err(|error| match error.cause {
            FeedErrorKind::Refused if status == 413 || mentions(&error, &WRITE_SIZE_ERRORS) => {
                FeedErrorKind::TooLarge.error(error.what, "raise the receiver's limits on requests")
            }
            FeedErrorKind::Refused => FeedErrorKind::Refused.error(error.what, fix),
            _ => error,
        })
    }

    /// This server's series of these names, with at least the samples from `start` to `end`.
    async fn query(&self, names: &[&str], start: i64, end: i64) -> Result<Vec<Range>, FeedError> {
        // Add a second at each end, because whether a range includes its start depends on the Prometheus version.
        let span = (end - start) / 1000 + 3;
        let wanted = names.join("|");
        let history = &self.settings.name;
        let server = &self.server;
        let query = format!("{{__name__=~\"{wanted}\",history=\"{history}\",server={server:?}}}[{span}s]");
        let time = (end / 1000 + 1).to_string();
        let parameters =
            [&[("query", query.as_str()), ("time", &time), NO_PARTIAL_RESPONSE][..], &RAW_SAMPLES].concat();
        let url = join_url(&self.settings.query, "api/v1/query", &parameters);
        let (request, key) = self.reader.prometheus(Method::GET, url).await?;
        match prometheus::ensure_complete(self.reader.send(request).await?, &key) {
            Ok(response) => prometheus::result(&response),
            Err(error) if error.cause != FeedErrorKind::Throttled && mentions(&error, &QUERY_LIMIT_ERRORS) => {
                Err(FeedErrorKind::TooLarge.error(error.what, "raise that limit for this tenant"))
            }
            Err(error) if error.cause == FeedErrorKind::Refused => {
                Err(error.cause.error(error.what, "check `queryUrl`: with Mimir and Cortex it ends in /prometheus"))
            }
            Err(error) => Err(error),
        }
    }

    /// This server's records with `from <= time < to`, by time. Every server records the same hours, so combining them
    /// would double count.
    async fn records<T, const N: usize>(
        &self,
        names: [&str; N],
        from: i64,
        to: i64,
        read: fn(i64, &Labels, [String; N]) -> Option<T>,
    ) -> Result<Vec<T>, FeedError> {
        let to = to.min(clock::now().0 + DAY);
        if to.saturating_sub(from) > 400 * DAY {
            let what = "more than 400 days of history were requested";
            return Err(FeedErrorKind::Refused.error(what, "use a later start time"));
        }
        let mut all = Vec::new();
        let mut start = from;
        let mut window = WINDOW_MAX;
        while start < to {
            let end = to.min(start + window);
            let mut ranges = match self.query(&names, start, end).await {
                Err(error) if error.cause == FeedErrorKind::TooLarge && end - start >= 2 * WINDOW_MIN => {
                    window = (end - start) / 2;
                    continue;
                }
                other => other?,
            };
            // A record's samples share their time and labels, and are put together in the order of `names`.
            let mut joined = BTreeMap::<(i64, &Labels), [String; N]>::new();
            for Range { metric, values } in &mut ranges {
                let name = metric.remove("__name__").unwrap_or_default();
                let Some(part) = names.iter().position(|one| *one == name) else { continue };
                metric.retain(|label, _| RECORD_LABELS.contains(&label.as_str()));
                for sample in values.drain(..) {
                    let parts = joined.entry((sample.at()?.0, &*metric)).or_insert([const { String::new() }; N]);
                    parts[part] = sample.1;
                }
            }
            // Skip records with a missing part: they are still being written.
            joined.retain(|(at, _), parts| (start..end).contains(at) && parts.iter().all(|part| !part.is_empty()));
            for ((at, labels), parts) in joined {
                let foreign = || malformed(format!("a {} series was not written by Tidegate", names[0]));
                all.push(read(at, labels, parts).ok_or_else(foreign)?);
            }
            start = end;
        }
        Ok(all)
    }

    pub(super) async fn readings(&self, from: Wall, to: Wall) -> Result<Vec<FeedReading>, FeedError> {
        self.records(READING, from.0, to.0, |available_at, labels, [value, at, until]| {
            let subject = labels.get("subject")?;
            let signal = labels.get("signal")?;
            trace::from_row(&format!("{at},{available_at},{until},{subject},{signal},{value}"))
        })
        .await
    }

    pub(super) async fn costs(&self, from: Wall, to: Wall) -> Result<Vec<CostRecord>, FeedError> {
        let all = self.records(COST, from.0.saturating_add(1), to.0.saturating_add(1), |end, labels, [cost, start]| {
            let names =
                ["service", "class", "region", "term"].map(|key| trace::cell(labels.get(key).map_or("", |v| v)));
            CostRecord::from_row(&format!("{start},{end},{},{cost}", names.join(",")))
        });
        let mut all = all.await?;
        all.sort();
        all.dedup();
        Ok(all)
    }
}
