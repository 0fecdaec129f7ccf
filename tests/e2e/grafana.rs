//! The Grafana dashboards. Their queries run against a real Prometheus that scraped the demo, which `demo.rs` starts.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::UNIX_EPOCH;
use tempfile::TempDir;
use tidegate_e2e::Process;
use tidegate_e2e::paging::{self, shipped};
use tidegate_e2e::testbed::{TIMEOUT, client};

const SCRAPE_SECONDS: u64 = 3;

/// The uid of the dashboard whose data comes from the scenario `edge-lost`.
pub(crate) const DNS_DASHBOARD: &str = "tidegate-dns";

/// Selectors that may have no series in the demo. Their queries must still parse, and their metrics must be in the
/// reference.
const MAY_BE_EMPTY: [&str; 5] = [
    // These appear with the first such event, and the demo's outage need not cause one.
    "tidegate_alarms",
    "tidegate_workload_problems",
    "tidegate_edge_retries_total",
    r#"tidegate_edge_requests_total{code="5xx""#,
    // The demo's components talk to each other without certificates.
    "tidegate_certificate_ends_timestamp_seconds",
];

/// Metrics of a server's own connections or role, so that every further server rightly adds to a total.
const PER_SERVER: [&str; 4] = [
    "tidegate_edges_connected",
    "tidegate_edges_behind",
    "tidegate_nacks_total",
    "tidegate_last_cycle_timestamp_seconds",
];

/// The `instance` of a second scrape of the demo's only server. It lacks the leader's mark, and so plays a follower.
const FOLLOWER: &str = "follower";

type Labels = BTreeMap<String, String>;
/// The values of each series over the demo, without those that Grafana cannot plot.
type Matrix = BTreeMap<Labels, Vec<Point>>;

#[derive(Debug, Clone, Copy)]
struct Point {
    /// Unix time.
    at: u64,
    value: f64,
}

/// Whether two series are the same, apart from a shift by one scrape. Prometheus scrapes the server and [`FOLLOWER`] at
/// different moments, so one of them shows each change first.
fn is_same_series(found: &[Point], expected: &[Point]) -> bool {
    let is_near = |a: &Point, b: &Point| a.at.abs_diff(b.at) <= SCRAPE_SECONDS;
    let has_gap = expected.iter().any(|point| !found.iter().any(|other| is_near(point, other)));
    let is_expected = |point: &Point| {
        let mut nearby = expected.iter().filter(|other| is_near(point, other));
        // The order in which Prometheus adds floats varies.
        nearby.any(|other| (other.value - point.value).abs() < 1e-6)
    };
    !has_gap && found.iter().all(is_expected)
}

#[test]
fn series_may_change_one_scrape_later_but_not_double() {
    let series = |values: [f64; 4]| -> Vec<Point> {
        (0..).zip(values).map(|(step, value)| Point { at: step * SCRAPE_SECONDS, value }).collect()
    };
    let expected = series([0.0, 1.0, 1.0, 1.0]);
    assert!(is_same_series(&series([0.0, 0.0, 1.0, 1.0]), &expected));
    assert!(!is_same_series(&series([0.0, 0.0, 0.0, 1.0]), &expected));
    assert!(!is_same_series(&series([0.0, 2.0, 2.0, 2.0]), &expected));
}

fn dashboards() -> Result<Vec<Value>> {
    let mut dashboards = Vec::new();
    for entry in fs::read_dir(shipped("grafana/dashboards")?)? {
        let path = entry?.path();
        let parsed = serde_json::from_str::<Value>(&fs::read_to_string(&path)?);
        dashboards.push(parsed.with_context(|| path.display().to_string())?);
    }
    Ok(dashboards)
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Each selector of `query`, as its metric and its text.
fn selectors(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.match_indices("tidegate_").map(|(start, _)| {
        let rest = &query[start..];
        let name = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
        let end = rest.find('}').filter(|_| rest[name..].starts_with('{')).map_or(name, |brace| brace + 1);
        (&rest[..name], &rest[..end])
    })
}

/// Rewrites `query` to ignore the series of [`FOLLOWER`].
fn without_follower(query: &str) -> String {
    let (mut rewritten, mut rest) = (String::new(), query);
    for (metric, selector) in selectors(query) {
        let (before, after) = rest.split_once(selector).unwrap_or_default();
        let matchers = selector[metric.len()..].trim_matches(['{', '}']);
        rewritten += &format!("{before}{metric}{{instance!=\"{FOLLOWER}\",{matchers}}}");
        rest = after;
    }
    rewritten + rest
}

/// A Prometheus that scrapes the demo.
#[derive(Debug)]
pub(crate) struct Prometheus {
    address: SocketAddr,
    /// Unix time of its start.
    started: u64,
    _process: Process,
    _dir: TempDir,
}

impl Prometheus {
    /// Scrapes the `targets` that the demo will list. Returns `None` if Prometheus is missing and not required.
    pub(crate) fn start(targets: &Path) -> Result<Option<Self>> {
        let (dir, interval) = (tempfile::tempdir()?, format!("{SCRAPE_SECONDS}s"));
        let discovery = json!([{ "files": [targets], "refresh_interval": "1s" }]);
        let config = json!({
            "global": { "scrape_interval": interval, "evaluation_interval": interval },
            "scrape_configs": [
                { "job_name": "demo", "file_sd_configs": discovery },
                {
                    "job_name": FOLLOWER,
                    "file_sd_configs": discovery,
                    "relabel_configs": [
                        { "action": "keep", "source_labels": ["job"], "regex": "xds-server" },
                        { "target_label": "instance", "replacement": FOLLOWER },
                    ],
                    "metric_relabel_configs": [
                        { "action": "drop", "source_labels": ["__name__"], "regex": "tidegate_drives" },
                    ],
                },
            ],
        });
        let started = UNIX_EPOCH.elapsed()?.as_secs();
        let running = paging::prometheus(&config, dir.path())?;
        Ok(running.map(|(process, address)| Self { address, started, _process: process, _dir: dir }))
    }

    /// Runs the queries of all variables and panels over the time of the demo. `includes` selects dashboards by uid.
    pub(crate) async fn check_dashboards(&self, includes: impl Fn(&str) -> bool) -> Result<()> {
        // Leave out scrapes that may be in progress, so that all queries see the same samples.
        let end = UNIX_EPOCH.elapsed()?.as_secs() - 2 * SCRAPE_SECONDS;
        let copied = self.range(&format!("tidegate_generation{{instance=\"{FOLLOWER}\"}}"), end).await?;
        ensure!(!copied.is_empty(), "Prometheus did not scrape the demo's server");
        let (mut problems, mut count) = (Vec::new(), 0);
        let mut selected = dashboards()?;
        selected.retain(|dashboard| includes(text(&dashboard["uid"])));
        ensure!(!selected.is_empty(), "no dashboard was selected");
        for dashboard in selected {
            let variables = self.variables(&dashboard).await?;
            for panel in items(&dashboard["panels"]) {
                for target in items(&panel["targets"]) {
                    let query = interpolate(text(&target["expr"]), &variables);
                    if let Err(error) = self.check_query(&query, text(&target["legendFormat"]), end).await {
                        problems.push(format!("{}, {}: {error:#}\n  {query}", dashboard["title"], panel["title"]));
                    }
                    count += 1;
                }
            }
        }
        ensure!(
            problems.is_empty(),
            "{} of {count} dashboard queries failed:\n{}",
            problems.len(),
            problems.join("\n")
        );
        eprintln!("all {count} dashboard queries passed");
        Ok(())
    }

    /// The value of each variable, with all of its options selected.
    async fn variables(&self, dashboard: &Value) -> Result<Labels> {
        let mut variables = Labels::from([("__rate_interval".to_owned(), format!("{}s", 4 * SCRAPE_SECONDS))]);
        for variable in items(&dashboard["templating"]["list"]).iter().filter(|variable| variable["type"] == "query") {
            let query = interpolate(text(&variable["query"]), &variables);
            let arguments = query.strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')'));
            let (selector, label) = arguments.and_then(|both| both.rsplit_once(", ")).context(query.clone())?;
            let options = self.get(&format!("label/{label}/values"), &[("match[]", selector.to_owned())]).await?;
            let options: Vec<&str> = items(&options).iter().map(text).collect();
            ensure!(!options.is_empty(), "{}: `{query}` offers no value", dashboard["title"]);
            variables.insert(text(&variable["name"]).to_owned(), options.join("|"));
        }
        Ok(variables)
    }

    async fn check_query(&self, query: &str, legend: &str, end: u64) -> Result<()> {
        ensure!(!query.contains('$'), "a variable is not defined");
        let mut found = self.range(query, end).await?;
        let is_optional = |selector: &str| MAY_BE_EMPTY.iter().any(|optional| selector.starts_with(optional));
        // One selector may be wrong although the query has a result, as in `A or B`.
        for (_, selector) in selectors(query).filter(|(_, selector)| !is_optional(selector)) {
            let series = self.get("series", &[("match[]", selector.to_owned())]).await?;
            ensure!(!items(&series).is_empty(), "`{selector}` selects no series");
        }
        ensure!(!found.is_empty() || selectors(query).any(|(_, selector)| is_optional(selector)), "no series");
        let shown: BTreeSet<&str> = legend.split("{{").skip(1).filter_map(|rest| rest.split("}}").next()).collect();
        for labels in found.keys() {
            ensure!(labels.keys().eq(&shown), "the legend `{legend}` does not name exactly the labels {labels:?}");
        }
        if !selectors(query).any(|(metric, _)| PER_SERVER.contains(&metric)) {
            found.retain(|labels, _| labels.get("instance").is_none_or(|instance| instance != FOLLOWER));
            let alone = self.range(&without_follower(query), end).await?;
            let mut pairs = found.values().zip(alone.values());
            let same = found.keys().eq(alone.keys()) && pairs.all(|(found, alone)| is_same_series(found, alone));
            ensure!(same, "a second server changes the result");
        }
        Ok(())
    }

    async fn range(&self, query: &str, end: u64) -> Result<Matrix> {
        let times = [("start", self.started), ("end", end), ("step", SCRAPE_SECONDS)];
        let mut parameters = times.map(|(name, seconds)| (name, seconds.to_string())).to_vec();
        parameters.push(("query", query.to_owned()));
        let mut matrix = Matrix::new();
        for series in items(&self.get("query_range", &parameters).await?["result"]) {
            let parse = |point: &Value| Some(Point { at: point[0].as_u64()?, value: text(&point[1]).parse().ok()? });
            let points = items(&series["values"]).iter().filter_map(parse);
            let values = points.filter(|point| point.value.is_finite()).collect();
            matrix.insert(serde_json::from_value(series["metric"].clone())?, values);
        }
        matrix.retain(|_, values| !values.is_empty());
        Ok(matrix)
    }

    async fn get(&self, path: &str, parameters: &[(&str, String)]) -> Result<Value> {
        let url = reqwest::Url::parse_with_params(&format!("http://{}/api/v1/{path}", self.address), parameters)?;
        let mut response: Value = client()?.get(url).timeout(TIMEOUT).send().await?.json().await?;
        ensure!(response["status"] == "success", "{}", response["error"]);
        Ok(response["data"].take())
    }
}

fn interpolate(query: &str, variables: &Labels) -> String {
    variables.iter().fold(query.to_owned(), |query, (name, value)| query.replace(&format!("${name}"), value))
}

#[test]
fn dashboards_use_documented_metrics_and_the_selected_data_source() -> Result<()> {
    let reference = fs::read_to_string(shipped("../docs/reference/metrics.md")?)?;
    let is_documented = |metric: &str| {
        let histogram = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| metric.strip_suffix(suffix));
        reference.contains(&format!("| `{metric}` |"))
            || histogram.is_some_and(|name| reference.contains(&format!("| `{name}` | histogram |")))
    };
    let (source, mut uids) = (json!({ "type": "prometheus", "uid": "${datasource}" }), BTreeSet::new());
    for dashboard in dashboards()? {
        let (title, variables) = (&dashboard["title"], items(&dashboard["templating"]["list"]));
        ensure!(uids.insert(text(&dashboard["uid"]).to_owned()), "{title} repeats a uid");
        let (first, others) = variables.split_first().with_context(|| format!("{title} has no variable"))?;
        ensure!(first["name"] == "datasource" && first["type"] == "datasource", "{title}: {first}");
        ensure!(others.iter().all(|variable| variable["datasource"] == source), "{title}: {others:?}");
        let (mut ids, mut cells) = (BTreeSet::new(), BTreeSet::new());
        for panel in items(&dashboard["panels"]) {
            let at = format!("{title}, {}", panel["title"]);
            ensure!(ids.insert(panel["id"].as_u64()), "{at} repeats an id");
            ensure!(panel["datasource"] == source, "{at} ignores the selected data source");
            ensure!(panel["fieldConfig"]["defaults"]["unit"].is_string(), "{at} has no unit");
            let [x, y, w, h] = ["x", "y", "w", "h"].map(|key| panel["gridPos"][key].as_u64().unwrap_or_default());
            let mut own = (x..x + w).flat_map(|x| (y..y + h).map(move |y| (x, y)));
            ensure!(x + w <= 24 && own.all(|cell| cells.insert(cell)), "{at} overlaps a panel or the margin");
            let queries = items(&panel["targets"]).iter().map(|target| text(&target["expr"]));
            let metrics: Vec<&str> = queries.flat_map(selectors).map(|(metric, _)| metric).collect();
            ensure!(!metrics.is_empty() && metrics.iter().all(|metric| is_documented(metric)), "{at}: {metrics:?}");
        }
    }
    ensure!(!uids.is_empty(), "there is no dashboard");
    Ok(())
}
