//! Sums the request counts of all proxies, and answers queries about them. Does no I/O.

use crate::cluster::{RemoteRequests, try_rows};
use crate::runtime::{clock, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::{self as api, ImpactLine, ImpactPoint, Overload, RequestFigures};
use tidegate_controller::{ClassLoad, Now};
use tidegate_domain::{Fleet, Millis, Mono, Revision, Route, UpstreamProtocol};
use tidegate_incidents::impact::{
    ClassNames, Counts, EarlierOutages, FLEET, OverloadWatch, Period, RequestHistory, Selection, Window,
};
use tidegate_proto::requests::{self, FEATURE_METADATA, FEATURE_STATISTICS};
use tidegate_proto::v1::RequestRow;
use tidegate_xds::server::lrs::ClusterLoad;

/// Maximum pairs of class and region that this server's proxies report within a second. Further ones are not counted.
const PENDING_MAX: usize = 200_000;
/// Envoy exports its statistics every 5 s.
const LISTENERS_KEPT_FOR: Millis = Millis(60_000);
/// No class or region has a longer name.
const NAME_BYTES_MAX: usize = 256;

/// The fleet's names. Counts under other names, such as those of database clusters, are ignored.
#[derive(Debug, Default)]
struct Catalog {
    revision: Option<Revision>,
    services: ClassNames,
    /// By class: whether it has a route with `timeout: none`.
    has_streams: BTreeMap<String, bool>,
    regions: BTreeSet<String>,
}

impl Catalog {
    fn of(fleet: &Fleet) -> Self {
        let mut catalog = Self { revision: Some(fleet.revision), ..Self::default() };
        for service in &fleet.services {
            let classes: Vec<String> = service.classes.iter().map(|class| fleet.class_name(*class)).collect();
            let has_streams = service.routes.iter().any(Route::is_for_streams);
            catalog.has_streams.extend(classes.iter().map(|class| (class.clone(), has_streams)));
            catalog.services.insert(service.name.to_string(), classes);
        }
        catalog.regions = fleet.regions.iter().map(|region| region.name.to_string()).collect();
        catalog
    }

    /// Whether the fleet has the row's class and region. The proxies' own responses have neither.
    fn has(&self, row: &RequestRow) -> bool {
        (row.class.is_empty() || self.has_streams.contains_key(&row.class))
            && (row.region.is_empty() || self.regions.contains(&row.region))
    }
}

fn http2_classes(fleet: &Fleet) -> BTreeSet<String> {
    let services = fleet.services.iter().filter(|service| service.upstream_protocol() == UpstreamProtocol::Http2);
    services.flat_map(|service| &service.classes).map(|class| fleet.class_name(*class)).collect()
}

#[derive(Debug)]
struct Recent {
    catalog: Catalog,
    window: Window,
    overloads: OverloadWatch,
}

/// The results of [`ImpactTracker::advance`].
#[derive(Debug)]
pub(crate) struct Advanced {
    /// The counts of this server's proxies, for the other servers.
    pub(crate) own_rows: Vec<RequestRow>,
    /// The redirects and client errors of each proxy, of all servers.
    pub(crate) by_proxy: Vec<RequestRow>,
    /// The new points of the history, each with its service.
    pub(crate) points: Vec<(String, ImpactPoint)>,
}

/// What the clients of all proxies saw. A row with a region counts only for that region, and a row without one is
/// the total of its class.
#[derive(Debug)]
pub(crate) struct ImpactTracker {
    started: Mono,
    /// The counts of this server's proxies since the last [`Self::advance`], by class and region.
    pending: Mutex<BTreeMap<(String, String), Counts>>,
    /// Their redirects and client errors again, each with its proxy.
    pending_by_proxy: Mutex<Vec<RequestRow>>,
    /// See [`Self::changing_listeners`].
    changing_listeners: Mutex<BTreeMap<String, (Mono, u64)>>,
    /// Locked before `history`, if both are.
    recent: Mutex<Recent>,
    pub(super) history: Mutex<RequestHistory>,
    pub(super) earlier_outages: Mutex<EarlierOutages>,
    /// Why the latest attempt to save the charts failed.
    pub(super) save_failure: Mutex<Option<String>>,
}

impl ImpactTracker {
    pub(crate) fn new(started: Now) -> Self {
        Self {
            started: started.mono,
            pending: Mutex::default(),
            pending_by_proxy: Mutex::default(),
            changing_listeners: Mutex::default(),
            recent: Mutex::new(Recent {
                catalog: Catalog::default(),
                window: Window::new(started.mono),
                overloads: OverloadWatch::default(),
            }),
            history: Mutex::new(RequestHistory::new(started.mono)),
            earlier_outages: Mutex::new(EarlierOutages::new(started.wall)),
            save_failure: Mutex::default(),
        }
    }

    /// Warns while the charts cannot be saved.
    pub(crate) fn check(&self) -> Option<Condition> {
        let failure = lock(&self.save_failure).clone()?;
        let fix = "make the directory writable, or set --charts-dir; the server tries again every minute";
        Some(Condition::warning(Kind::ChartsNotSaved, failure).with_fix(fix))
    }

    /// Counts the tries in a load report, as far as a proxy with these `features` reports nothing better.
    pub(crate) fn record_tries(&self, features: &[String], classes: &[ClassLoad]) {
        let has = |feature: &str| features.iter().any(|listed| listed == feature);
        if has(FEATURE_METADATA) {
            return;
        }
        let mut rows = try_rows(classes);
        // Envoy's statistics have the totals of classes, but no regions.
        if has(FEATURE_STATISTICS) {
            rows.retain(|row| !row.region.is_empty());
        }
        self.record(rows);
    }

    /// Counts the abandoned requests in a load report, if a proxy with these `features` has statistics that lack them.
    pub(crate) fn record_abandoned(&self, features: &[String], clusters: &[ClusterLoad]) {
        if !features.iter().any(|feature| feature == FEATURE_STATISTICS) {
            return;
        }
        let row = |load: &ClusterLoad| {
            let counts = Counts { requests: load.abandoned, failed: load.abandoned, ..Counts::default() };
            counts.into_row(load.cluster.clone(), String::new())
        };
        self.record(clusters.iter().filter(|load| load.abandoned > 0).map(row).collect());
    }

    /// Counts the requests in the metadata of a load report.
    pub(crate) fn record_metadata(&self, proxy: &str, metadata: &BTreeMap<String, String>) {
        let Some(text) = metadata.get(requests::METADATA_KEY) else { return };
        let mut rows = Vec::new();
        for row in requests::decode(text).take(PENDING_MAX) {
            if !row.region.is_empty() {
                rows.push(RequestRow { region: String::new(), ..row.clone() });
            }
            rows.push(row);
        }
        self.record_by_proxy(proxy, &rows);
        self.record(rows);
    }

    /// Counts rows from Envoy's statistics. Those time streams too, and how long a client stayed is not latency. So the
    /// durations of a class with a route for streams are left out.
    pub(super) fn record_statistics(&self, proxy: &str, mut rows: Vec<RequestRow>) {
        let recent = lock(&self.recent);
        rows.retain(|row| recent.catalog.revision.is_none() || recent.catalog.has(row));
        rows.retain(|row| row.timed == 0 || recent.catalog.has_streams.get(&row.class) == Some(&false));
        drop(recent);
        // Listeners count all responses. Those that no cluster counted are Envoy's own.
        let mut own = Counts::default();
        for of_listener in rows.extract_if(.., |row| row.class.is_empty()) {
            own.add(Counts::of(&of_listener));
        }
        for row in &rows {
            own.redirects = own.redirects.saturating_sub(row.redirects);
            own.client_errors = own.client_errors.saturating_sub(row.client_errors);
        }
        if own != Counts::default() {
            rows.push(own.into_row(String::new(), String::new()));
        }
        self.record_by_proxy(proxy, &rows);
        self.record(rows);
    }

    /// Notes how many listeners an Envoy is replacing. It takes the way of the counts, which reach every server.
    pub(super) fn record_changing_listeners(&self, proxy: &str, count: u64) {
        let mut pending = lock(&self.pending_by_proxy);
        if !proxy.is_empty() && proxy.len() <= NAME_BYTES_MAX && pending.len() < PENDING_MAX {
            pending.push(RequestRow {
                proxy: proxy.to_owned(),
                changing_listeners: Some(count),
                ..RequestRow::default()
            });
        }
    }

    /// The time of an Envoy's latest statistics, and the number of listeners that it was replacing.
    pub(crate) fn changing_listeners(&self, proxy: &str) -> Option<(Mono, u64)> {
        lock(&self.changing_listeners).get(proxy).copied()
    }

    fn record_by_proxy(&self, proxy: &str, rows: &[RequestRow]) {
        let mut pending = lock(&self.pending_by_proxy);
        for row in rows.iter().filter(|row| row.region.is_empty() && (row.redirects > 0 || row.client_errors > 0)) {
            let is_plausible = !proxy.is_empty() && row.class.len().max(proxy.len()) <= NAME_BYTES_MAX;
            if is_plausible && pending.len() < PENDING_MAX {
                let RequestRow { redirects, client_errors, .. } = *row;
                pending.push(RequestRow {
                    proxy: proxy.to_owned(),
                    class: row.class.clone(),
                    redirects,
                    client_errors,
                    ..RequestRow::default()
                });
            }
        }
    }

    fn record(&self, rows: Vec<RequestRow>) {
        let mut pending = lock(&self.pending);
        for row in rows {
            let counts = Counts::of(&row);
            let is_plausible = row.class.len().max(row.region.len()) <= NAME_BYTES_MAX;
            if is_plausible && pending.len() < PENDING_MAX {
                pending.entry((row.class, row.region)).or_default().add(counts);
            }
        }
    }

    /// Makes the recorded counts and those of other servers visible. Call it once a second.
    pub(crate) fn advance(&self, fleet: &Fleet, remote: Vec<RemoteRequests>, now: Now) -> Advanced {
        let pending = std::mem::take(&mut *lock(&self.pending));
        let mut own_rows: Vec<RequestRow> =
            pending.into_iter().map(|((class, region), counts)| counts.into_row(class, region)).collect();
        own_rows.append(&mut lock(&self.pending_by_proxy));
        let mut by_proxy = Vec::new();
        let mut listeners = lock(&self.changing_listeners);
        listeners.retain(|_, (at, _)| now.mono.since(*at) < LISTENERS_KEPT_FOR);

        let mut recent = lock(&self.recent);
        let Recent { catalog, window, overloads } = &mut *recent;
        let mut history = lock(&self.history);
        if catalog.revision != Some(fleet.revision) {
            *catalog = Catalog::of(fleet);
            window.set_http2_classes(http2_classes(fleet));
            history.set_services(catalog.services.len(), |name| catalog.services.contains_key(name));
            overloads.retain_services(|name| catalog.services.contains_key(name));
        }
        own_rows.retain(|row| catalog.has(row));
        let own = RemoteRequests { at: now.mono, rows: own_rows.clone() };
        // A server that has just started gets some seconds of the others' past, which would inflate its rates.
        for RemoteRequests { at, rows } in remote.into_iter().filter(|batch| batch.at >= self.started).chain([own]) {
            for row in rows.into_iter().filter(|row| catalog.has(row)) {
                if let Some(count) = row.changing_listeners {
                    listeners.insert(row.proxy, (at, count));
                    continue;
                }
                if !row.proxy.is_empty() {
                    by_proxy.push(row);
                    continue;
                }
                let counts = Counts::of(&row);
                if row.region.is_empty()
                    && let Some((service, _)) = row.class.split_once('/')
                {
                    history.add(service, counts);
                    overloads.add(service, counts, now.mono);
                }
                window.add(row.class, row.region, counts, at);
            }
        }
        window.forget_old(now.mono);
        overloads.advance(now.mono);
        Advanced { own_rows, by_proxy, points: history.close_periods(now) }
    }

    /// The figures of the fleet and of the selected services, without notes.
    pub(crate) fn report(&self, period: Period, selection: Selection<'_>, now: Mono) -> api::Impact {
        let recent = lock(&self.recent);
        recent.window.report(&recent.catalog.services, period, selection, now)
    }

    /// The last minute of one service. `None` until [`Self::advance`] has seen a fleet that has it.
    pub(crate) fn service_line(&self, service: &str, now: Mono) -> Option<ImpactLine> {
        let recent = lock(&self.recent);
        let classes = recent.catalog.services.get(service)?;
        Some(recent.window.service_line(service, classes, Period::Minute, now))
    }

    /// Describes the requests of a service that left the plan in the last minute.
    pub(crate) fn detours(&self, service: &str, now: Mono) -> Vec<String> {
        let recent = lock(&self.recent);
        let classes = recent.catalog.services.get(service).into_iter().flatten();
        classes.flat_map(|class| recent.window.detours(class, now)).collect()
    }

    /// The services whose clients see failures now, the worst first.
    pub(crate) fn failing_services(&self, now: Mono) -> Vec<ImpactLine> {
        let mut services = self.report(Period::Recent, Selection::BUSY, now).services;
        services.retain(ImpactLine::is_failing);
        services
    }

    /// The last minute of each service that had any failed request in it.
    pub(crate) fn services_with_errors(&self, now: Mono) -> Vec<ImpactLine> {
        let mut services = self.report(Period::Minute, Selection::BUSY, now).services;
        services.retain(|service| service.figures.failed > 0);
        services
    }

    /// The services whose latest errors may come from their load.
    pub(crate) fn overloads(&self) -> BTreeMap<String, Overload> {
        lock(&self.recent).overloads.suspects()
    }

    /// The whole fleet's figures, for the same period as [`Self::failing_services`].
    pub(crate) fn fleet_now(&self, now: Mono) -> RequestFigures {
        // No service has this name, so only the fleet is summed.
        let nothing = Selection { service: Some(FLEET), ..Selection::BUSY };
        self.report(Period::Recent, nothing, now).fleet
    }

    /// The points of one service or of the whole fleet, oldest first.
    pub(crate) fn history(&self, service: Option<&str>) -> Vec<ImpactPoint> {
        lock(&self.history).of(service.unwrap_or(FLEET))
    }

    /// The duration of an outage that this process has known for `for_ms`. It is longer if the outage began before a
    /// restart.
    pub(crate) fn outage_ms(&self, what: &str, health: &str, for_ms: u64) -> u64 {
        lock(&self.earlier_outages).duration_ms(what, health, for_ms, clock::wall())
    }
}
