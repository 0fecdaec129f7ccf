//! Stores active intents by name, so that they survive fleet changes that reassign indexes.

use crate::record::codec::{Field, RecordError, Wire, bad, mirror, parse, record, required, values};
use tidegate_domain::{
    ApiOverride, Automation, Drain, Fleet, Intents, Millis, Name, Principal, RegionName, Restore, Scope, ServiceIx,
    Wall,
};
use tidegate_proto::record as w;

/// [`Intents`] with names in place of indexes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NamedIntents {
    pub drains: Vec<NamedDrain>,
    pub restores: Vec<NamedRestore>,
    pub automation: Automation,
    pub ramps_paused: bool,
    pub ramps_aborted_until: Option<Wall>,
    /// Overrides of provider API health.
    pub api_overrides: Vec<NamedApiOverride>,
}
/// An [`ApiOverride`] by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedApiOverride {
    pub provider: Name,
    pub impaired: bool,
    pub reason: String,
    pub by: Principal,
    pub until: Wall,
}
/// A [`Drain`] by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedDrain {
    pub id: u64,
    pub location: Location,
    /// The service, or `None` for all.
    pub service: Option<Name>,
    pub until: Option<Wall>,
    pub grace: Millis,
    pub break_glass: bool,
    pub drill: bool,
    pub moves_databases: bool,
    pub reason: String,
    pub by: Principal,
    pub at: Wall,
}
/// A [`Restore`] by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedRestore {
    /// Provider or region.
    pub location: Location,
    /// The service, or `None` for all.
    pub service: Option<Name>,
    pub at: Wall,
}
/// A provider, region, endpoint or client group by name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Location {
    /// `aws`.
    Provider(Name),
    /// `aws/us-east-1`.
    Region(RegionName),
    /// `endpoint:web-1`.
    Endpoint(Name),
    /// `group:edge-de`.
    Group(Name),
}
impl Location {
    /// Parses `aws`, `aws/us-east-1`, `endpoint:web-1` or `group:edge-de`.
    pub fn new(text: &str) -> Result<Self, tidegate_domain::NameError> {
        if let Some(endpoint) = text.strip_prefix(Scope::ENDPOINT_PREFIX) {
            return Name::new(endpoint).map(Self::Endpoint);
        }
        if let Some(group) = text.strip_prefix(Scope::GROUP_PREFIX) {
            return Name::new(group).map(Self::Group);
        }
        if text.contains('/') { RegionName::new(text).map(Self::Region) } else { Name::new(text).map(Self::Provider) }
    }

    /// The location's index in `fleet`, if it has one.
    #[must_use]
    pub fn scope(&self, fleet: &Fleet) -> Option<Scope> {
        match self {
            Self::Provider(name) => fleet.provider(name).map(Scope::Provider),
            Self::Region(name) => fleet.region(name).map(Scope::Region),
            Self::Endpoint(name) => {
                fleet.endpoints.iter().position(|e| e.name == *name).map(|e| Scope::Endpoint(e.into()))
            }
            Self::Group(name) => fleet.ingress.edge(name.as_str()).map(Scope::Edge),
        }
    }
}
impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Provider(name) => name.fmt(f),
            Self::Region(name) => name.fmt(f),
            Self::Endpoint(name) => write!(f, "{}{name}", Scope::ENDPOINT_PREFIX),
            Self::Group(name) => write!(f, "{}{name}", Scope::GROUP_PREFIX),
        }
    }
}

record! {
    encode_named_intents, decode_named_intents, NamedIntents, NamedIntents, "set of intents by name";
}

impl NamedIntents {
    /// Converts the indexes in `intents` to names, dropping any that `fleet` does not have.
    #[must_use]
    pub fn of(intents: &Intents, fleet: &Fleet) -> Self {
        let Intents { drains, restores, automation, ramps_paused, ramps_aborted_until, api_overrides } = intents;
        let api_override = |ApiOverride { provider, impaired, reason, by, until }: &ApiOverride| {
            let provider = fleet.providers.get(provider.at())?.name.clone();
            let reason = reason.clone();
            let by = by.clone();
            Some(NamedApiOverride { provider, impaired: *impaired, reason, by, until: *until })
        };
        let location = |scope: &Scope| match scope {
            Scope::Provider(p) => fleet.providers.get(p.at()).map(|p| Location::Provider(p.name.clone())),
            Scope::Region(r) => fleet.regions.get(r.at()).map(|r| Location::Region(r.name.clone())),
            Scope::Endpoint(e) => fleet.endpoints.get(e.at()).map(|e| Location::Endpoint(e.name.clone())),
            Scope::Edge(e) => fleet.ingress.edges.get(e.at()).map(|e| Location::Group(e.group.clone())),
        };
        // `Some(None)` stands for all services, and `None` for a service that the fleet does not have.
        let service_name = |ix: Option<ServiceIx>| match ix {
            None => Some(None),
            Some(ix) => fleet.services.get(ix.at()).map(|s| Some(s.name.clone())),
        };
        let drain = |Drain {
                         id,
                         scope,
                         service,
                         until,
                         grace,
                         break_glass,
                         drill,
                         moves_databases,
                         reason,
                         by,
                         at,
                     }: &Drain| {
            Some(NamedDrain {
                id: *id,
                location: location(scope)?,
                service: service_name(*service)?,
                until: *until,
                grace: *grace,
                break_glass: *break_glass,
                drill: *drill,
                moves_databases: *moves_databases,
                reason: reason.clone(),
                by: by.clone(),
                at: *at,
            })
        };
        let restore = |Restore { scope, service, at }: &Restore| {
            Some(NamedRestore { location: location(scope)?, service: service_name(*service)?, at: *at })
        };
        Self {
            drains: drains.iter().filter_map(drain).collect(),
            restores: restores.iter().filter_map(restore).collect(),
            automation: automation.clone(),
            ramps_paused: *ramps_paused,
            ramps_aborted_until: *ramps_aborted_until,
            api_overrides: api_overrides.iter().filter_map(api_override).collect(),
        }
    }

    /// Converts names to the indexes of `fleet`. Also returns the ids of drains whose location or service no longer
    /// exists.
    #[must_use]
    pub fn resolve(&self, fleet: &Fleet) -> (Intents, Vec<u64>) {
        let Self { drains, restores, automation, ramps_paused, ramps_aborted_until, api_overrides } = self;
        let scope = |location: &Location| location.scope(fleet);
        // `Some(None)` stands for all services, and `None` for a service that the fleet does not have.
        let service_index = |name: &Option<Name>| match name {
            None => Some(None),
            Some(name) => fleet.service(name).map(Some),
        };
        let mut orphaned = Vec::new();
        let mut resolved = Vec::new();
        for NamedDrain { id, location, service, until, grace, break_glass, drill, moves_databases, reason, by, at } in
            drains
        {
            match (scope(location), service_index(service)) {
                (Some(scope), Some(service)) => resolved.push(Drain {
                    id: *id,
                    scope,
                    service,
                    until: *until,
                    grace: *grace,
                    break_glass: *break_glass,
                    drill: *drill,
                    moves_databases: *moves_databases,
                    reason: reason.clone(),
                    by: by.clone(),
                    at: *at,
                }),
                _ => orphaned.push(*id),
            }
        }
        let restore = |NamedRestore { location, service, at }: &NamedRestore| {
            Some(Restore { scope: scope(location)?, service: service_index(service)?, at: *at })
        };
        let api_override = |NamedApiOverride { provider, impaired, reason, by, until }: &NamedApiOverride| {
            let provider = fleet.provider(provider)?;
            let reason = reason.clone();
            let by = by.clone();
            Some(ApiOverride { provider, impaired: *impaired, reason, by, until: *until })
        };
        let mut api_overrides: Vec<ApiOverride> = api_overrides.iter().filter_map(api_override).collect();
        api_overrides.sort_by_key(|api_override| api_override.provider);
        let intents = Intents {
            drains: resolved,
            restores: restores.iter().filter_map(restore).collect(),
            automation: automation.clone(),
            ramps_paused: *ramps_paused,
            ramps_aborted_until: *ramps_aborted_until,
            api_overrides,
        };
        (intents, orphaned)
    }
}

mirror! {
    NamedDrain => w::NamedDrain { id, location, service, until, grace as grace_ms, break_glass, drill, moves_databases, reason, by, at }
    NamedRestore => w::NamedRestore { location, service, at }
    NamedApiOverride => w::NamedApiOverride { provider, impaired, reason, by, until }
}

values! {
    Location => String, |v| v.to_string(), |field, v| Self::new(&v).map_err(|e| bad(field, e));
}

impl Wire<w::NamedIntents> for NamedIntents {
    fn to_wire(&self) -> w::NamedIntents {
        let Self { drains, restores, automation, ramps_paused, ramps_aborted_until, api_overrides } = self;
        let Automation { safety, economic } = automation;
        w::NamedIntents {
            drains: drains.to_wire(),
            restores: restores.to_wire(),
            safety: Some(safety.to_wire()),
            economic: Some(economic.to_wire()),
            ramps_paused: *ramps_paused,
            ramps_aborted_until: ramps_aborted_until.map(|t| t.0),
            api_overrides: api_overrides.to_wire(),
        }
    }
    fn from_wire(_: Field, msg: w::NamedIntents) -> Result<Self, RecordError> {
        let w::NamedIntents { drains, restores, safety, economic, ramps_paused, ramps_aborted_until, api_overrides } =
            msg;
        Ok(Self {
            drains: parse("NamedIntents.drains", drains)?,
            restores: parse("NamedIntents.restores", restores)?,
            automation: Automation {
                safety: required("NamedIntents.safety", safety)?,
                economic: required("NamedIntents.economic", economic)?,
            },
            ramps_paused,
            ramps_aborted_until: ramps_aborted_until.map(Wall),
            api_overrides: parse("NamedIntents.api_overrides", api_overrides)?,
        })
    }
}
