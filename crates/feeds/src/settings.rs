//! The file that declares a server's feeds and history.

use crate::decimal;
use crate::error::{InvalidSetting, SettingsError};
use crate::http::{ProviderAccess, is_loopback};
use crate::kind::{CARBON, FeedDefaults, FeedKind, FileValue};
use crate::secret::KeyGuard;
use reqwest::Url;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{CarbonMethod, Name, RegionName};
use tidegate_yaml::{At, YamlError};

/// A validated settings file of kind `Signals`. The default has no feeds and keeps history on disk.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// For [`Feeds::start`](crate::Feeds::start).
    pub feeds: Vec<Feed>,
    /// For [`History::open`](crate::History::open).
    pub history: HistorySettings,
}

/// Validated settings of one feed.
#[derive(Debug, Clone)]
pub struct Feed {
    pub(crate) name: String,
    pub(crate) kind: FeedKind,
    pub(crate) access: ProviderAccess,
    pub(crate) every: Duration,
    pub(crate) fresh_for: Duration,
    /// How carbon is counted, for the kinds that have a choice.
    pub(crate) method: CarbonMethod,
    /// For a file feed: the figures that it reads for each subject.
    pub(crate) values: BTreeSet<FileValue>,
    pub(crate) subjects: Vec<FeedSubject>,
}

/// One thing that a feed polls for. Fields that its kind does not use are empty.
#[derive(Debug, Clone)]
pub(crate) struct FeedSubject {
    /// As a trace writes it: a region, an endpoint, or `service/class@group`.
    pub(crate) name: String,
    /// For a file feed, the `file:` URL of its path.
    pub(crate) url: Url,
    /// The provider's identifier for it: a region, a grid or a query.
    pub(crate) provider_key: String,
    /// An instance type, or the prefix of its SKU descriptions.
    pub(crate) machine: String,
    pub(crate) zones: Vec<String>,
    /// The instance's `[cores, GiB of memory]`, each in thousandths.
    pub(crate) size: [u64; 2],
}

/// Where history goes; by default into 4 GiB of disk.
#[derive(Debug, Clone)]
pub struct HistorySettings(pub(crate) HistoryLocation);

#[derive(Debug, Clone)]
pub(crate) enum HistoryLocation {
    Disk { directory: Option<PathBuf>, bytes: u64 },
    Prometheus(Box<PrometheusSettings>),
}

#[derive(Debug, Clone)]
pub(crate) struct PrometheusSettings {
    pub(crate) name: String,
    pub(crate) write: Url,
    pub(crate) query: Url,
    pub(crate) access: ProviderAccess,
}

const HISTORY_BYTES: u64 = 4 << 30;

impl Default for HistorySettings {
    fn default() -> Self {
        Self(HistoryLocation::Disk { directory: None, bytes: HISTORY_BYTES })
    }
}

/// An invalid value in the settings file. The message includes a hint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
struct ValueError(String);

impl Settings {
    /// Reads and validates a settings file. Paths in it are relative to its directory. Key files are not read,
    /// because a missing API key must not stop the server.
    pub fn load(file: &Path) -> Result<Self, SettingsError> {
        let raw = read_raw(file).map_err(|error| SettingsError(vec![error]))?;
        let mut check =
            SettingsValidator { file, key_path: String::new(), errors: Vec::new(), declared: BTreeMap::new() };
        let settings = check.all(&raw);
        if check.errors.is_empty() { Ok(settings) } else { Err(SettingsError(check.errors)) }
    }

    /// The key files of the feeds and of the history.
    #[must_use]
    pub fn key_files(&self) -> Vec<PathBuf> {
        let mut files: Vec<PathBuf> = self.feeds.iter().filter_map(|feed| feed.access.key_file.clone()).collect();
        if let HistoryLocation::Prometheus(remote) = &self.history.0 {
            files.extend(remote.access.key_file.clone());
        }
        files
    }

    /// Makes the feeds and the history ask `guard` each time that they read a key.
    pub fn guard_keys(&mut self, guard: Arc<dyn KeyGuard>) {
        for feed in &mut self.feeds {
            feed.access.guard = Some(Arc::clone(&guard));
        }
        if let HistoryLocation::Prometheus(remote) = &mut self.history.0 {
            remote.access.guard = Some(guard);
        }
    }
}

fn read_raw(file: &Path) -> Result<RawFile, InvalidSetting> {
    let refuse = |line, message| InvalidSetting { file: file.to_owned(), line, key: String::new(), message };
    let text = tidegate_process::text::read(file).map_err(|error| {
        let is_undecodable = error.kind() == std::io::ErrorKind::InvalidData;
        let fix = if is_undecodable { "save it as UTF-8" } else { "name a file of the kind Signals" };
        refuse(None, format!("{error}: {fix}"))
    })?;
    let invalid = |error: YamlError| {
        let no_break_space = text.lines().position(|line| line.split('#').next().is_some_and(|l| l.contains('\u{a0}')));
        if let Some(at) = no_break_space {
            return refuse(Some(at + 1), "the line has a no-break space: replace it with a plain space".into());
        }
        let message = match error.kind() {
            tidegate_yaml::ErrorKind::NoValue => "a key has no value: give it one".into(),
            other => format!("{other}: docs/reference/feeds.md lists every key"),
        };
        refuse(Some(error.line()), message)
    };
    let settings: Option<RawFile> = tidegate_yaml::from_str(&text).map_err(invalid)?;
    settings.ok_or_else(|| refuse(Some(1), "the file has no settings: see docs/reference/feeds.md".into()))
}

impl Feed {
    /// A feed of one instance's eviction notices, for a watcher on that instance; needs no settings file. Without `url`
    /// it uses the link-local metadata service.
    pub fn notices(kind: FeedKind, endpoint: &str, url: Option<&str>) -> Result<Self, SettingsError> {
        let refuse = |key: &str, message: String| {
            SettingsError(vec![InvalidSetting { key: key.to_owned(), message, ..InvalidSetting::default() }])
        };
        if !kind.is_notices() {
            let what = "this kind reports no evictions: use aws-notices, azure-notices or gcp-notices";
            return Err(refuse(kind.as_str(), what.into()));
        }
        let FeedDefaults { url: default_url, every, fresh_for, timeout, per_minute } = kind.defaults();
        let subject = FeedSubject {
            name: plain_token(endpoint).map_err(|e| refuse("endpoint", e.0))?,
            url: address(url.or(default_url).unwrap_or_default(), ApiKey::NotSent).map_err(|e| refuse("url", e.0))?,
            provider_key: String::new(),
            machine: String::new(),
            zones: Vec::new(),
            size: [0; 2],
        };
        let access = ProviderAccess { key_file: None, guard: None, tenant: None, timeout, per_minute };
        Ok(Self {
            name: kind.as_str().into(),
            kind,
            access,
            every,
            fresh_for,
            method: CarbonMethod::default(),
            values: BTreeSet::new(),
            subjects: vec![subject],
        })
    }

    /// The feed's carbon accounting method, if any. A fleet that uses another method rejects all its readings.
    #[must_use]
    pub fn carbon_method(&self) -> Option<CarbonMethod> {
        match self.kind {
            FeedKind::ElectricityMaps => Some(self.method),
            FeedKind::File if self.values.contains(&FileValue::Carbon) => Some(self.method),
            FeedKind::WattTime => Some(CarbonMethod::Marginal),
            _ => None,
        }
    }

    /// Whether the feed reads this figure of `region` from a file.
    #[must_use]
    pub fn reads_from_file(&self, region: &RegionName, value: FileValue) -> bool {
        let region = region.to_string();
        self.values.contains(&value) && self.subjects.iter().any(|subject| subject.name == region)
    }

    /// Whether this feed reports the carbon intensity of `region`.
    #[must_use]
    pub fn reads_carbon(&self, region: &RegionName) -> bool {
        let region = region.to_string();
        self.provides().any(|figure| figure == CARBON) && self.subjects.iter().any(|subject| subject.name == region)
    }

    /// How long the figures of a price file stay fresh. `None` for other kinds of feed.
    #[must_use]
    pub fn file_fresh_for(&self) -> Option<Duration> {
        (self.kind == FeedKind::File).then_some(self.fresh_for)
    }

    /// The figures that the feed reports about each subject.
    fn provides(&self) -> impl Iterator<Item = &'static str> {
        self.kind.provides().iter().copied().chain(self.values.iter().map(|value| value.provides()))
    }
}

type Text = At<String>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct RawFile {
    api_version: Text,
    kind: Text,
    name: Text,
    spec: RawSpec,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawSpec {
    #[serde(default)]
    feeds: Vec<RawFeed>,
    history: Option<RawHistory>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct RawFeed {
    kind: Text,
    name: Option<Text>,
    url: Option<Text>,
    key_file: Option<Text>,
    tenant: Option<Text>,
    every: Option<Text>,
    fresh_for: Option<Text>,
    timeout: Option<Text>,
    requests_per_minute: Option<Text>,
    method: Option<Text>,
    path: Option<Text>,
    values: Option<At<Vec<Text>>>,
    subjects: Vec<At<RawSubject>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct RawSubject {
    region: Option<Text>,
    provider_region: Option<Text>,
    machine: Option<Text>,
    zones: Option<Vec<String>>,
    sku: Option<Text>,
    cores: Option<Text>,
    gib: Option<Text>,
    grid: Option<Text>,
    endpoint: Option<Text>,
    url: Option<Text>,
    class: Option<Text>,
    group: Option<Text>,
    query: Option<Text>,
}

impl RawSubject {
    fn keys(&self) -> [(&'static str, bool); 13] {
        [
            ("region", self.region.is_some()),
            ("providerRegion", self.provider_region.is_some()),
            ("machine", self.machine.is_some()),
            ("zones", self.zones.is_some()),
            ("sku", self.sku.is_some()),
            ("cores", self.cores.is_some()),
            ("gib", self.gib.is_some()),
            ("grid", self.grid.is_some()),
            ("endpoint", self.endpoint.is_some()),
            ("url", self.url.is_some()),
            ("class", self.class.is_some()),
            ("group", self.group.is_some()),
            ("query", self.query.is_some()),
        ]
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct RawHistory {
    directory: Option<Text>,
    max_size: Option<Text>,
    prometheus: Option<RawRemote>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct RawRemote {
    write_url: Text,
    query_url: Text,
    key_file: Option<Text>,
    tenant: Option<Text>,
}

/// A field of a feed, and whether the feed's kind allows or requires it.
struct FieldRule<'a> {
    text: &'a Option<Text>,
    field: &'static str,
    is_allowed: bool,
    is_required: bool,
}

struct SettingsValidator<'a> {
    file: &'a Path,
    /// Key path of the item being checked.
    key_path: String,
    errors: Vec<InvalidSetting>,
    /// The line that declares each (subject, measure), for detecting duplicates.
    declared: BTreeMap<(String, &'static str), usize>,
}

impl SettingsValidator<'_> {
    fn report<T>(&mut self, at: &At<T>, field: &str, what: &str) {
        self.errors.push(InvalidSetting {
            file: self.file.to_owned(),
            line: Some(at.line),
            key: format!("{}{field}", self.key_path),
            message: what.to_owned(),
        });
    }

    /// Parses a value if it is given. An invalid one is reported, and gives `None` too.
    fn take<'t, T>(
        &mut self,
        text: impl Into<Option<&'t Text>>,
        field: &str,
        read: impl Fn(&str) -> Result<T, ValueError>,
    ) -> Option<T> {
        let text = text.into()?;
        read(&text.value).map_err(|what| self.report(text, field, &what.0)).ok()
    }

    fn key_file(&self, text: Option<&Text>) -> Option<PathBuf> {
        Some(self.file.with_file_name(&text?.value))
    }

    fn file_url(&mut self, path: Option<&Text>) -> Option<Url> {
        let settings_file = self.file;
        self.take(path, "path", |text| {
            let absolute = std::path::absolute(settings_file.with_file_name(text)).ok();
            let url = absolute.and_then(|path| Url::from_file_path(path).ok());
            url.ok_or_else(|| ValueError(format!("{text:?} is not a path: name a JSON file")))
        })
    }

    fn file_values(&mut self, kind: FeedKind, raw: &RawFeed) -> BTreeSet<FileValue> {
        let Some(listed) = &raw.values else {
            return if kind == FeedKind::File { BTreeSet::from([FileValue::OnDemand]) } else { BTreeSet::new() };
        };
        if kind != FeedKind::File {
            self.report(listed, "values", &format!("{} does not use this key: remove it", kind.as_str()));
            return BTreeSet::new();
        }
        if listed.value.is_empty() {
            self.report(listed, "values", "the list is empty: add onDemand, spot or carbon");
        }
        listed.value.iter().filter_map(|text| self.take(text, "values", file_value)).collect()
    }

    fn all(&mut self, raw: &RawFile) -> Settings {
        for (text, field, wanted) in [(&raw.api_version, "apiVersion", "tidegate/v1"), (&raw.kind, "kind", "Signals")] {
            if text.value != wanted {
                self.report(text, field, &format!("`{}` is not known here: write {wanted}", text.value));
            }
        }
        self.take(&raw.name, "name", name);
        let mut feeds = Vec::new();
        let mut names = BTreeSet::new();
        let mut first_method: Option<CarbonMethod> = None;
        for (at, raw) in raw.spec.feeds.iter().enumerate() {
            self.key_path = format!("spec.feeds[{at}].");
            let Some(mut feed) = self.feed(raw) else { continue };
            if !names.insert(feed.name.clone()) {
                self.report(&raw.kind, "name", &format!("two feeds are called `{}`: give each a name", feed.name));
            }
            first_method = first_method.or(feed.carbon_method());
            if let Some(method) = feed.carbon_method()
                && let Some(first) = first_method
                && first != method
            {
                let what =
                    format!("{} carbon cannot be compared with {}: keep one method", method.as_str(), first.as_str());
                self.report(&raw.kind, "kind", &what);
            }
            let has_credentials = raw.key_file.is_some() || feed.kind.has_default_credentials();
            let api_key = if has_credentials { ApiKey::Sent } else { ApiKey::NotSent };
            let url = self.take(&raw.url, "url", |text| url_template(text, api_key));
            let file = self.file_url(raw.path.as_ref());
            for (nth, subject) in raw.subjects.iter().enumerate() {
                self.key_path = format!("spec.feeds[{at}].subjects[{nth}].");
                let Some(parsed) = self.subject(&feed, url.as_deref(), file.as_ref(), subject) else { continue };
                if feed.kind.is_notices() && feed.subjects.iter().any(|other| other.url == parsed.url) {
                    let what =
                        "one instance's notice would evict two endpoints: give each its own URL, or name the host";
                    self.report(subject, "url", what);
                }
                feed.subjects.push(parsed);
            }
            // Each instance has its own rate limit.
            let requests =
                if feed.kind.is_notices() || feed.kind.polls_subjects_together() { 1 } else { feed.subjects.len() };
            let round = Duration::from_secs(60 * requests as u64) / feed.access.per_minute;
            if round > feed.fresh_for {
                self.key_path = format!("spec.feeds[{at}].");
                let what =
                    format!("a round takes {round:?} at this rate, so values go stale: raise the rate or freshFor");
                self.report(raw.requests_per_minute.as_ref().unwrap_or(&raw.kind), "requestsPerMinute", &what);
            }
            feeds.push(feed);
        }
        self.key_path = "spec.history.".into();
        let location = raw.spec.history.as_ref().and_then(|history| self.history(&raw.name.value, history));
        Settings { feeds, history: location.map(HistorySettings).unwrap_or_default() }
    }

    fn feed(&mut self, raw: &RawFeed) -> Option<Feed> {
        let kinds = FeedKind::all().map(FeedKind::as_str).collect::<Vec<_>>().join(", ");
        let kind = self.take(&raw.kind, "kind", |t| {
            FeedKind::named(t).ok_or_else(|| ValueError(format!("`{t}` is not a feed kind: use one of {kinds}")))
        })?;
        let defaults = kind.defaults();
        let needs_key_file = matches!(kind, FeedKind::ElectricityMaps | FeedKind::WattTime);
        let is_file = kind == FeedKind::File;
        let has_method = is_file || kind == FeedKind::ElectricityMaps;
        let needs_url = !is_file && defaults.url.is_none();
        let rules = [
            FieldRule {
                text: &raw.key_file,
                field: "keyFile",
                is_allowed: kind.takes_key(),
                is_required: needs_key_file,
            },
            FieldRule { text: &raw.url, field: "url", is_allowed: !is_file, is_required: needs_url },
            FieldRule { text: &raw.path, field: "path", is_allowed: is_file, is_required: is_file },
            FieldRule { text: &raw.tenant, field: "tenant", is_allowed: kind.is_prometheus(), is_required: false },
            FieldRule { text: &raw.method, field: "method", is_allowed: has_method, is_required: false },
        ];
        for FieldRule { text, field, is_allowed, is_required } in rules {
            match text {
                Some(text) if !is_allowed => {
                    self.report(text, field, &format!("{} does not use this key: remove it", kind.as_str()))
                }
                None if is_required => {
                    self.report(&raw.kind, field, &format!("{} requires this key: add it", kind.as_str()))
                }
                _ => {}
            }
        }
        if raw.subjects.is_empty() {
            self.report(&raw.kind, "subjects", "the list is empty: add one, or remove the feed");
        }
        let every = self.take(&raw.every, "every", parse_duration).unwrap_or(defaults.every);
        let fresh_for = self.take(&raw.fresh_for, "freshFor", parse_duration).unwrap_or(defaults.fresh_for);
        if fresh_for < every {
            let what = format!("values would go stale before the next poll: make it more than {every:?}");
            self.report(raw.fresh_for.as_ref().unwrap_or(&raw.kind), "freshFor", &what);
        }
        let count = |t: &str| {
            let count = t.parse().ok().filter(|n| *n > 0);
            count.ok_or_else(|| ValueError(format!("`{t}` is not a positive integer: write 1 or more")))
        };
        let access = ProviderAccess {
            key_file: self.key_file(raw.key_file.as_ref()),
            guard: None,
            tenant: self.take(&raw.tenant, "tenant", tenant),
            timeout: self.take(&raw.timeout, "timeout", parse_duration).unwrap_or(defaults.timeout),
            per_minute: self.take(&raw.requests_per_minute, "requestsPerMinute", count).unwrap_or(defaults.per_minute),
        };
        let method = self.take(&raw.method, "method", |text| carbon_method(kind, text)).unwrap_or_default();
        let values = self.file_values(kind, raw);
        let name = self.take(&raw.name, "name", name).unwrap_or_else(|| kind.as_str().into());
        Some(Feed { name, kind, access, every, fresh_for, method, values, subjects: Vec::new() })
    }

    /// Validates one subject of a feed. Each kind allows its own keys, so most of the values read here are absent.
    fn subject(
        &mut self,
        feed: &Feed,
        feed_url: Option<&str>,
        file: Option<&Url>,
        at: &At<RawSubject>,
    ) -> Option<FeedSubject> {
        let kind = feed.kind;
        let raw = &at.value;
        let (required, optional) = kind.keys();
        for (key, given) in raw.keys() {
            if optional.contains(&key) {
                continue;
            }
            let is_missing = !given && required.contains(&key);
            let is_unexpected = given && !required.contains(&key);
            if is_missing || is_unexpected {
                let fix = if given { "remove" } else { "add" };
                self.report(at, key, &format!("a subject of {} has {}: {fix} it", kind.as_str(), required.join(", ")));
            }
        }
        let region =
            self.take(&raw.region, "region", |text| RegionName::new(text).map_err(|e| ValueError(e.to_string())));
        let class = self.take(&raw.class, "class", |text| match text.split_once('/') {
            Some((service, class)) => Ok(format!("{}/{}", name(service)?, name(class)?)),
            None => Err(ValueError(format!("`{text}` names no service: write it as payroll/eu"))),
        });
        let demand = class.zip(self.take(&raw.group, "group", name)).map(|(class, group)| format!("{class}@{group}"));
        let provider_region = self.take(&raw.provider_region, "providerRegion", name);
        let grid = self.take(&raw.grid, "grid", plain_token);
        let query = raw.query.as_ref().map(|query| query.value.clone());
        let default_key = region.as_ref().map(|name| name.region.to_string());
        // No kind allows more than one of `providerRegion`, `grid` and `query`. Without any, the region's name is used.
        let provider_key = provider_region.or(grid).or(query).or(default_key).unwrap_or_default();
        let machine = self.take(&raw.machine, "machine", plain_token).or(raw.sku.as_ref().map(|sku| sku.value.clone()));
        let cores = self.take(&raw.cores, "cores", amount).unwrap_or(0);
        let gib = self.take(&raw.gib, "gib", amount).unwrap_or(0);
        let subject_url = self.take(&raw.url, "url", |text| address(text, ApiKey::NotSent));
        let endpoint = self.take(&raw.endpoint, "endpoint", plain_token);
        // Likewise, each kind names its subjects in one way: by endpoint, by class and group, or by region.
        let name = endpoint.or(demand).or(region.map(|name| name.to_string()))?;
        for what in feed.provides() {
            if let Some(line) = self.declared.insert((name.clone(), what), at.line) {
                self.report(at, required[0], &format!("line {line} already provides {what} of {name}: keep one"));
            }
        }
        let url = match subject_url.or(file.cloned()) {
            Some(url) => url,
            None => {
                let template = feed_url.or(kind.defaults().url)?;
                let parsed = address(&template.replace("{region}", &provider_key), ApiKey::NotSent);
                parsed.map_err(|what| self.report(at, "url", &what.0)).ok()?
            }
        };
        let zones = raw.zones.clone().unwrap_or_default();
        Some(FeedSubject { name, url, provider_key, machine: machine.unwrap_or_default(), zones, size: [cores, gib] })
    }

    fn history(&mut self, name: &str, raw: &RawHistory) -> Option<HistoryLocation> {
        let Some(remote) = &raw.prometheus else {
            let directory = raw.directory.as_ref().map(|text| self.file.with_file_name(&text.value));
            let bytes = self.take(&raw.max_size, "maxSize", size).unwrap_or(HISTORY_BYTES);
            return Some(HistoryLocation::Disk { directory, bytes });
        };
        if let Some(text) = raw.directory.as_ref().or(raw.max_size.as_ref()) {
            self.report(text, "prometheus", "history can have only one backend: remove this, or directory and maxSize");
        }
        self.key_path.push_str("prometheus.");
        let access = ProviderAccess {
            key_file: self.key_file(remote.key_file.as_ref()),
            guard: None,
            tenant: self.take(&remote.tenant, "tenant", tenant),
            timeout: Duration::from_secs(30),
            per_minute: 6000,
        };
        let api_key = if access.key_file.is_some() { ApiKey::Sent } else { ApiKey::NotSent };
        let parse_url = |text: &str| address(text, api_key);
        let write = self.take(&remote.write_url, "writeUrl", parse_url);
        let query = self.take(&remote.query_url, "queryUrl", parse_url);
        let settings = PrometheusSettings { name: name.into(), write: write?, query: query?, access };
        Some(HistoryLocation::Prometheus(Box::new(settings)))
    }
}

fn name(text: &str) -> Result<String, ValueError> {
    Name::new(text).map(|_| text.to_owned()).map_err(|e| ValueError(e.to_string()))
}

fn file_value(text: &str) -> Result<FileValue, ValueError> {
    let value = FileValue::ALL.into_iter().find(|value| value.key() == text);
    value.ok_or_else(|| ValueError(format!("`{text}` is not a figure of a price file: write onDemand, spot or carbon")))
}

fn carbon_method(kind: FeedKind, text: &str) -> Result<CarbonMethod, ValueError> {
    let mut supported = vec![CarbonMethod::AverageLifecycle, CarbonMethod::AverageDirect];
    if kind == FeedKind::File {
        supported.push(CarbonMethod::Marginal);
    }
    let names: Vec<&str> = supported.iter().map(|method| method.as_str()).collect();
    let method = supported.into_iter().find(|method| method.as_str() == text);
    method.ok_or_else(|| ValueError(format!("`{text}` is not a supported method: write {}", names.join(" or "))))
}

/// Accepts text that needs no escaping in a filter, a header or a CSV line.
fn plain_token(text: &str) -> Result<String, ValueError> {
    let plain = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@[]".contains(c));
    plain
        .then(|| text.to_owned())
        .ok_or_else(|| ValueError(format!("`{text}` is not one word: use letters, digits and -_./:@[]")))
}

/// Accepts any one word, since stores differ in what they allow. Mimir and Cortex query several tenants as `a|b`.
fn tenant(text: &str) -> Result<String, ValueError> {
    let is_word = !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic());
    is_word
        .then(|| text.to_owned())
        .ok_or_else(|| ValueError(format!("{text:?} is not one word: use ASCII without spaces")))
}

fn amount(text: &str) -> Result<u64, ValueError> {
    let amount = decimal::parse(text).and_then(decimal::thousandths).filter(|n| (1..=100_000_000).contains(n));
    amount.ok_or_else(|| ValueError(format!("`{text}` is not a valid instance size: write a number such as 4 or 3.75")))
}

fn parse_duration(text: &str) -> Result<Duration, ValueError> {
    tidegate_process::duration::parse_millis(text)
        .ok()
        .filter(|ms| (200..=31 * 86_400_000).contains(ms))
        .map(Duration::from_millis)
        .ok_or_else(|| ValueError(format!("`{text}` is not a duration from 200ms to 31d: write it as 30s, 5m or 2h")))
}

fn size(text: &str) -> Result<u64, ValueError> {
    let parse = |(unit, bytes): (&str, u64)| text.strip_suffix(unit)?.trim().parse::<u64>().ok()?.checked_mul(bytes);
    let bytes = [("MiB", 1 << 20), ("GiB", 1 << 30)].into_iter().find_map(parse).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| ValueError(format!("`{text}` is not a valid size: write it as 512MiB or 4GiB")))
}

/// Whether requests to a URL carry an API key, which must not cross the network in plain text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ApiKey {
    Sent,
    NotSent,
}

/// A rejected URL is not quoted in the error, because it may contain a secret API key.
fn address(text: &str, api_key: ApiKey) -> Result<Url, ValueError> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(|| ValueError("this is not a valid URL: write it as https://host/path".to_owned()))?;
    if !url.username().is_empty() || url.password().is_some() || url.query().is_some() {
        return Err(ValueError("a URL must not contain a user, password or query: a key goes into keyFile".to_owned()));
    }
    if api_key == ApiKey::Sent && url.scheme() == "http" && !is_loopback(&url) {
        return Err(ValueError("the key would cross the network in plain text: use https".to_owned()));
    }
    Ok(url)
}

/// Accepts a feed's URL, in which each subject later fills in `{region}`. A sample value is filled in to validate it.
fn url_template(text: &str, api_key: ApiKey) -> Result<String, ValueError> {
    address(&text.replace("{region}", "region"), api_key)?;
    Ok(text.to_owned())
}
