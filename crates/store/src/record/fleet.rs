//! Encodes the fleet.

use crate::record::codec::{Field, RecordError, Wire, bad, mirror, missing, parse, record, unset_if_default, values};
use crate::record::edge::validate_ingress;
use tidegate_domain::{
    AcceptedGap, Area, Cell, CheckKind, CheckOptions, Class, ClassMatch, ClientGroup, ControlPlane, Demand, Endpoint,
    Fleet, FreezeWindow, HealthCheck, HostLocation, Millis, Mode, Permitted, Probing, Provider, ProviderApi,
    ReferenceHost, Region, SafetyRules, Service, UserPath, Vantage,
};
use tidegate_proto::record as w;

record! {
    encode_fleet, decode_fleet, Fleet, Fleet, "fleet";
}

mirror! {
    Fleet => w::Fleet { revision, providers, areas, regions, services, classes, endpoints, vantages, references, groups,
        apis, economics, kubernetes, sidecars, control_plane, cells, local_cell, ingress, probing, access;
        rules } [validate]
    Probing => w::Probing { budget, sample }
    Cell => w::Cell { name, groups, regions, servers }
    ControlPlane => w::ControlPlane { servers, store, locations }
    HostLocation => w::HostLocation { name, region }
    ProviderApi => w::ProviderApi { provider, host, port; check }
    Area => w::Area { name, rings }
    Region => w::Region { name, provider, jurisdiction, area, zone, capacity as capacity_mrps,
        safe_utilisation as safe_utilisation_bps, cost_per_million, vantage_only, is_estimated, address_ranges }
    Service => w::Service { name, domains, routes, classes, unmatched, upstream, jwt, accepted_gaps; listener, check }
    AcceptedGap => w::AcceptedGap { location, reason }
    Class => w::Class { name, service, client_can_set, priority, demand, provider_share_max as provider_share_max_bps,
        migration_cost, rate_limit; permitted, matched_by }
    Demand => w::Demand { group, load as load_mrps }
    FreezeWindow => w::FreezeWindow { from, until, reason }
    Endpoint => w::Endpoint { name, service, region, host, port }
    HealthCheck => w::Check { interval as interval_ms, timeout as timeout_ms, unhealthy_after, healthy_after, user_path,
        options; kind }
    CheckOptions => w::CheckOptions { port, headers, expected_statuses }
    Vantage => w::Vantage { name, region, gossip }
    ReferenceHost => w::Reference { name, address, network }
    ClientGroup => w::ClientGroup { name, area, jurisdiction }
    SafetyRules => w::Rules { min_serving_regions as min_regions_on, share_cap as share_cap_bps, settle as settle_ms,
        min_dwell as min_dwell_ms, report_max_age as report_max_age_ms, mass_failure_window as mass_failure_window_ms,
        unknown_alarm as unknown_alarm_ms, up_after as up_after_ms, economic_margin as economic_margin_bps, freeze,
        mode }
}

unset_if_default!(CheckOptions, Probing);

fn validate(fleet: &Fleet) -> Result<(), RecordError> {
    let sample = &fleet.probing.sample;
    if !sample.is_sorted_by(|a, b| a < b) {
        return Err(bad("Probing.sample", "endpoints that are not in ascending order"));
    }
    if sample.last().is_some_and(|last| last.at() >= fleet.endpoints.len()) {
        return Err(bad("Probing.sample", "an endpoint that the fleet does not have"));
    }
    validate_ingress(fleet)
}

values! {
    Mode => u32, |v| *v as u32, |field, v| Self::ALL.get(v as usize).copied().ok_or_else(|| bad(field, v));
    Provider => String, |Provider { name }| name.to_wire(), |field, name| Ok(Self { name: parse(field, name)? });
}

impl Wire<w::class::Permitted> for Permitted {
    fn to_wire(&self) -> w::class::Permitted {
        use w::class::Permitted as Kind;
        match self {
            Self::Anywhere => Kind::Anywhere(w::Nothing {}),
            Self::Only(set) => {
                Kind::Only(w::Jurisdictions { countries: set.iter().map(ToString::to_string).collect() })
            }
        }
    }
    fn from_wire(field: Field, msg: w::class::Permitted) -> Result<Self, RecordError> {
        use w::class::Permitted as Kind;
        Ok(match msg {
            Kind::Anywhere(w::Nothing {}) => Self::Anywhere,
            // An empty set would read as "nowhere" here and could be taken for "anywhere" elsewhere.
            Kind::Only(w::Jurisdictions { countries }) if countries.is_empty() => {
                return Err(bad(field, "an empty set"));
            }
            Kind::Only(w::Jurisdictions { countries }) => {
                Self::Only(countries.into_iter().map(|country| parse(field, country)).collect::<Result<_, _>>()?)
            }
        })
    }
}

impl Wire<w::class::MatchedBy> for ClassMatch {
    fn to_wire(&self) -> w::class::MatchedBy {
        use w::class::MatchedBy;
        match self {
            Self::Header { name, value } => {
                MatchedBy::Header(w::HeaderMatch { name: name.clone(), value: value.clone() })
            }
            Self::Host(host) => MatchedBy::Host(host.clone()),
            Self::PathPrefix(prefix) => MatchedBy::PathPrefix(prefix.clone()),
            Self::ClientCertificate(name) => MatchedBy::ClientCertificate(name.clone()),
            Self::Claim { parents, name, value, in_array: false } if parents.is_empty() => {
                MatchedBy::Claim(w::HeaderMatch { name: name.clone(), value: value.clone() })
            }
            Self::Claim { parents, name, value, in_array } => MatchedBy::NestedClaim(w::NestedClaim {
                parents: parents.clone(),
                name: name.clone(),
                value: value.clone(),
                in_array: *in_array,
            }),
            Self::All => MatchedBy::All(w::Nothing {}),
        }
    }
    fn from_wire(_: Field, msg: w::class::MatchedBy) -> Result<Self, RecordError> {
        use w::class::MatchedBy;
        Ok(match msg {
            MatchedBy::Header(w::HeaderMatch { name, value }) => Self::Header { name, value },
            MatchedBy::Host(host) => Self::Host(host),
            MatchedBy::PathPrefix(prefix) => Self::PathPrefix(prefix),
            MatchedBy::ClientCertificate(name) => Self::ClientCertificate(name),
            MatchedBy::Claim(w::HeaderMatch { name, value }) => {
                Self::Claim { parents: Vec::new(), name, value, in_array: false }
            }
            MatchedBy::NestedClaim(w::NestedClaim { parents, name, value, in_array }) => {
                Self::Claim { parents, name, value, in_array }
            }
            MatchedBy::All(w::Nothing {}) => Self::All,
        })
    }
}

impl Wire<w::check::Kind> for CheckKind {
    fn to_wire(&self) -> w::check::Kind {
        use w::check::Kind;
        match self.clone() {
            Self::Tcp => Kind::Tcp(w::Nothing {}),
            Self::Http { path, tls, host } => Kind::Http(w::HttpCheck { path, tls, host }),
            Self::Grpc { service, tls, host } => Kind::Grpc(w::GrpcCheck { service, tls, host }),
        }
    }
    fn from_wire(_: Field, msg: w::check::Kind) -> Result<Self, RecordError> {
        use w::check::Kind;
        Ok(match msg {
            Kind::Tcp(w::Nothing {}) => Self::Tcp,
            Kind::Http(w::HttpCheck { path, tls, host }) => Self::Http { path, tls, host },
            Kind::Grpc(w::GrpcCheck { service, tls, host }) => Self::Grpc { service, tls, host },
        })
    }
}

impl Wire<w::UserPath> for UserPath {
    fn to_wire(&self) -> w::UserPath {
        let Self { path, tls, host, header, interval, timeout } = self;
        let header = header.as_ref().map(|(name, value)| w::HeaderMatch { name: name.clone(), value: value.clone() });
        w::UserPath {
            http: Some(w::HttpCheck { path: path.clone(), tls: *tls, host: host.clone() }),
            header,
            interval_ms: interval.0,
            timeout_ms: timeout.0,
        }
    }
    fn from_wire(
        _: Field,
        w::UserPath { http, header, interval_ms, timeout_ms }: w::UserPath,
    ) -> Result<Self, RecordError> {
        let w::HttpCheck { path, tls, host } = http.ok_or_else(|| missing("UserPath.http"))?;
        Ok(Self {
            path,
            tls,
            host,
            header: header.map(|w::HeaderMatch { name, value }| (name, value)),
            interval: Millis(interval_ms),
            timeout: Millis(timeout_ms),
        })
    }
}
