//! The requests of the last minute, for each class and for each of its regions.

use super::counts::{Counts, sort_worst_first};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tidegate_api::{self as api, ImpactLine};
use tidegate_domain::{Millis, Mono};

/// Requests are summed in buckets of this length.
const BUCKET_MS: u64 = 5_000;

/// A period that ends now. Its last bucket is still filling.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Period {
    /// 10 to 15 seconds. Envoy exports every five, so a shorter period would often miss its requests.
    Recent,
    /// 55 to 60 seconds.
    Minute,
}

impl Period {
    fn first_bucket(self, now: Mono) -> u64 {
        let full_buckets = match self {
            Self::Recent => 2,
            Self::Minute => 11,
        };
        bucket(now).saturating_sub(full_buckets)
    }
}

fn bucket(at: Mono) -> u64 {
    at.since(Mono(0)).0 / BUCKET_MS
}

/// The services that a report lists.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    /// Exactly this service.
    pub service: Option<&'a str>,
    /// Text that the name must contain.
    pub search: &'a str,
    /// Leave out the services without requests.
    pub is_busy_only: bool,
    pub offset: usize,
    pub limit: usize,
}

impl Selection<'_> {
    /// Every service that had requests.
    pub const BUSY: Selection<'static> =
        Selection { service: None, search: "", is_busy_only: true, offset: 0, limit: usize::MAX };

    fn includes(&self, service: &str) -> bool {
        self.service.is_none_or(|only| only == service) && service.contains(self.search)
    }
}

/// The buckets that have requests, each with its number, in the order in which they were added.
#[derive(Debug, Default)]
struct Buckets(VecDeque<(u64, Counts)>);

impl Buckets {
    fn add(&mut self, number: u64, counts: Counts) {
        match self.0.iter_mut().rfind(|(existing, _)| *existing == number) {
            Some((_, sum)) => sum.add(counts),
            None => self.0.push_back((number, counts)),
        }
    }

    fn sum_from(&self, first: u64) -> Counts {
        let mut sum = Counts::default();
        for (_, counts) in self.0.iter().filter(|(number, _)| *number >= first) {
            sum.add(*counts);
        }
        sum
    }

    fn forget_before(&mut self, first: u64) {
        self.0.retain(|(number, _)| *number >= first);
    }
}

#[derive(Debug, Default)]
struct ClassWindow {
    /// All requests of the class. The counts in `regions` lack the requests that reached no region. For Envoy they also
    /// count each try, while this total counts each request once.
    total: Buckets,
    regions: BTreeMap<String, Buckets>,
}

impl ClassWindow {
    fn sum_from(&self, first: u64, now: Mono) -> Counts {
        let mut sum = self.total.sum_from(first);
        if self.is_total_overdue(now) {
            sum.add(self.sum_of_regions(first));
        }
        sum
    }

    fn sum_of_regions(&self, first: u64) -> Counts {
        let mut sum = Counts::default();
        for region in self.regions.values() {
            sum.add(region.sum_from(first));
        }
        sum
    }

    /// Whether Envoy has reported tries by region, and the statistics with the total have not followed. They may be
    /// turned off. The tries are then better than nothing.
    fn is_total_overdue(&self, now: Mono) -> bool {
        let due = Period::Recent.first_bucket(now);
        let mut buckets = self.regions.values().flat_map(|region| &region.0);
        self.total.0.is_empty() && buckets.any(|(number, _)| *number <= due)
    }
}

/// The fleet's names: for each service, those of its classes.
pub type ClassNames = BTreeMap<String, Vec<String>>;

/// Holds twelve buckets for each class and region with traffic. The caller adds only the fleet's names.
#[derive(Debug)]
pub struct Window {
    started: Mono,
    classes: BTreeMap<String, ClassWindow>,
    /// The classes whose endpoints speak HTTP/2, and so may answer gRPC calls.
    http2_classes: BTreeSet<String>,
    /// The oldest bucket that is kept.
    first_kept: u64,
}

impl Window {
    pub fn new(started: Mono) -> Self {
        Self { started, classes: BTreeMap::new(), http2_classes: BTreeSet::new(), first_kept: 0 }
    }

    pub fn set_http2_classes(&mut self, classes: BTreeSet<String>) {
        self.http2_classes = classes;
    }

    /// Adds requests to one region of a class, or to its total if `region` is empty.
    pub fn add(&mut self, class: String, region: String, counts: Counts, at: Mono) {
        let window = self.classes.entry(class).or_default();
        let buckets = if region.is_empty() { &mut window.total } else { window.regions.entry(region).or_default() };
        buckets.add(bucket(at), counts);
    }

    pub fn forget_old(&mut self, now: Mono) {
        let first = Period::Minute.first_bucket(now);
        if std::mem::replace(&mut self.first_kept, first) == first {
            return;
        }
        self.classes.retain(|_, window| {
            window.total.forget_before(first);
            window.regions.retain(|_, buckets| {
                buckets.forget_before(first);
                !buckets.0.is_empty()
            });
            !window.total.0.is_empty() || !window.regions.is_empty()
        });
    }

    /// The requests of a class. Envoy's statistics take a gRPC error with HTTP status 200 for a success, and only its
    /// tries count it as an error. So where gRPC is possible, failing tries replace a total that looks better.
    fn sum_of_class(&self, class: &str, first: u64, now: Mono) -> Counts {
        let Some(window) = self.classes.get(class) else { return Counts::default() };
        let total = window.sum_from(first, now);
        if !self.http2_classes.contains(class) {
            return total;
        }
        let by_region = window.sum_of_regions(first);
        let hides_errors = by_region.tries > 0 && by_region.is_failing() && by_region.error_bps() > total.error_bps();
        if hides_errors { by_region } else { total }
    }

    /// The time from the start of bucket `first` until now, as far as this server has run.
    fn length_from(&self, first: u64, now: Mono) -> Millis {
        let start = (Mono(0) + Millis(first * BUCKET_MS)).max(self.started);
        now.since(start)
    }

    /// The figures of one service, which has these `classes`.
    pub fn service_line(&self, service: &str, classes: &[String], period: Period, now: Mono) -> ImpactLine {
        let first = period.first_bucket(now);
        let mut sum = Counts::default();
        for class in classes {
            sum.add(self.sum_of_class(class, first, now));
        }
        sum.line(service, self.length_from(first, now))
    }

    /// One sentence for each region that got requests of the class outside the plan in the last minute, and each verdict.
    pub fn detours(&self, class: &str, now: Mono) -> Vec<String> {
        let mut sentences = Vec::new();
        for (region, buckets) in self.classes.get(class).into_iter().flat_map(|window| &window.regions) {
            let counts = buckets.sum_from(Period::Minute.first_bucket(now)).detours;
            for (count, aspect) in counts.into_iter().zip(["connections", "reads", "writes"]) {
                if count > 0 {
                    let requests = if count == 1 { "request" } else { "requests" };
                    sentences.push(format!(
                        "in the last minute, {count} {requests} of {class} left the plan for {region}, \
                         because proxies found {aspect} failing in the planned region"
                    ));
                }
            }
        }
        sentences
    }

    /// The figures of the fleet, and of the selected services.
    pub fn report(&self, names: &ClassNames, period: Period, selection: Selection<'_>, now: Mono) -> api::Impact {
        let first = period.first_bucket(now);
        let length = self.length_from(first, now);
        let mut fleet = Counts::default();
        let mut services = Vec::new();
        let mut by_region: BTreeMap<&str, Counts> = BTreeMap::new();
        for (service, classes) in names {
            let is_selected = selection.includes(service);
            let mut sum = Counts::default();
            for class in classes {
                sum.add(self.sum_of_class(class, first, now));
                if is_selected && let Some(window) = self.classes.get(class) {
                    for (region, buckets) in &window.regions {
                        by_region.entry(region.as_str()).or_default().add(buckets.sum_from(first));
                    }
                }
            }
            fleet.add(sum);
            if is_selected && (sum.requests > 0 || !selection.is_busy_only) {
                services.push(sum.line(service, length));
            }
        }

        sort_worst_first(&mut services);
        let total = u32::try_from(services.len()).unwrap_or(u32::MAX);
        let services: Vec<ImpactLine> = services.into_iter().skip(selection.offset).take(selection.limit).collect();
        let mut classes = Vec::new();
        for class in services.iter().filter_map(|service| names.get(&service.name)).flatten() {
            classes.push(self.sum_of_class(class, first, now).line(class, length));
        }
        sort_worst_first(&mut classes);
        by_region.retain(|_, sum| sum.requests > 0);
        let mut regions: Vec<ImpactLine> = by_region.into_iter().map(|(name, sum)| sum.line(name, length)).collect();
        sort_worst_first(&mut regions);
        let refused = self.sum_of_class("", first, now).client_errors;
        api::Impact {
            api_version: api::VERSION.to_owned(),
            window_ms: length.0,
            fleet: api::RequestFigures { refused: (refused > 0).then_some(refused), ..fleet.figures(length) },
            total,
            services,
            classes,
            regions,
            notes: Vec::new(),
        }
    }
}
