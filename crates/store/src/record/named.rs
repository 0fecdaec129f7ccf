//! Stores active intents by name, so that they survive fleet changes that reassign indexes.

use crate::record::codec::{RecordError, Wire, record, required};
use crate::record::scalars::name;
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
    /// Provider or region.
    pub location: Location,
    /// The service, or `None` for all.
    pub service: Option<Name>,
    pub until: Option<Wall>,
    pub grace: Millis,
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
/// A provider or a region by name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Location {
    /// `aws`.
    Provider(Name),
    /// `aws/us-east-1`.
    Region(RegionName),
}
impl Location {
    /// Parses `aws` or `aws/us-east-1`.
    pub fn new(text: &str) -> Result<Self, tidegate_domain::NameError> {
        if text.contains('/') { RegionName::new(text).map(Self::Region) } else { Name::new(text).map(Self::Provider) }
    }
}
impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Provider(name) => name.fmt(f),
            Self::Region(name) => name.fmt(f),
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
            let (reason, by) = (reason.clone(), by.clone());
            Some(NamedApiOverride { provider, impaired: *impaired, reason, by, until: *until })
        };
        let location = |scope: &Scope| match scope {
            Scope::Provider(p) => fleet.providers.get(p.at()).map(|p| Location::Provider(p.name.clone())),
            Scope::Region(r) => fleet.regions.get(r.at()).map(|r| Location::Region(r.name.clone())),
        };
        let service = |ix: Option<ServiceIx>| match ix {
            None => Some(None),
            Some(ix) => fleet.services.get(ix.at()).map(|s| Some(s.name.clone())),
        };
        let drain = |Drain { id, scope, service: of, until, grace, reason, by, at }: &Drain| {
            Some(NamedDrain {
                id: *id,
                location: location(scope)?,
                service: service(*of)?,
                until: *until,
                grace: *grace,
                reason: reason.clone(),
                by: by.clone(),
                at: *at,
            })
        };
        let restore = |Restore { scope, service: of, at }: &Restore| {
            Some(NamedRestore { location: location(scope)?, service: service(*of)?, at: *at })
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
        let scope = |location: &Location| match location {
            Location::Provider(name) => fleet.provider(name).map(Scope::Provider),
            Location::Region(name) => fleet.region(name).map(Scope::Region),
        };
        let service = |of: &Option<Name>| match of {
            None => Some(None),
            Some(name) => fleet.service(name).map(Some),
        };
        let mut gone = Vec::new();
        let mut resolved = Vec::new();
        for NamedDrain { id, location, service: of, until, grace, reason, by, at } in drains {
            match (scope(location), service(of)) {
                (Some(scope), Some(service)) => resolved.push(Drain {
                    id: *id,
                    scope,
                    service,
                    until: *until,
                    grace: *grace,
                    reason: reason.clone(),
                    by: by.clone(),
                    at: *at,
                }),
                _ => gone.push(*id),
            }
        }
        let restore = |NamedRestore { location, service: of, at }: &NamedRestore| {
            Some(Restore { scope: scope(location)?, service: service(of)?, at: *at })
        };
        let api_override = |NamedApiOverride { provider, impaired, reason, by, until }: &NamedApiOverride| {
            let (provider, reason, by) = (fleet.provider(provider)?, reason.clone(), by.clone());
            Some(ApiOverride { provider, impaired: *impaired, reason, by, until: *until })
        };
        let mut api_overrides: Vec<ApiOverride> = api_overrides.iter().filter_map(api_override).collect();
        api_overrides.sort_by_key(|w| w.provider);
        let intents = Intents {
            drains: resolved,
            restores: restores.iter().filter_map(restore).collect(),
            automation: automation.clone(),
            ramps_paused: *ramps_paused,
            ramps_aborted_until: *ramps_aborted_until,
            api_overrides,
        };
        (intents, gone)
    }
}

impl Wire for NamedIntents {
    type Msg = w::NamedIntents;
    fn to_wire(&self) -> w::NamedIntents {
        let Self { drains, restores, automation, ramps_paused, ramps_aborted_until, api_overrides } = self;
        let api_override =
            |NamedApiOverride { provider, impaired, reason, by, until }: &NamedApiOverride| w::NamedApiOverride {
                provider: provider.to_string(),
                impaired: *impaired,
                reason: reason.clone(),
                by: by.0.clone(),
                until: until.0,
            };
        let Automation { safety, economic } = automation;
        let drain = |NamedDrain { id, location, service, until, grace, reason, by, at }: &NamedDrain| w::NamedDrain {
            id: *id,
            location: location.to_string(),
            service: service.as_ref().map(ToString::to_string),
            until: until.map(|t| t.0),
            grace_ms: grace.0,
            reason: reason.clone(),
            by: by.0.clone(),
            at: at.0,
        };
        let restore = |NamedRestore { location, service, at }: &NamedRestore| w::NamedRestore {
            location: location.to_string(),
            service: service.as_ref().map(ToString::to_string),
            at: at.0,
        };
        w::NamedIntents {
            drains: drains.iter().map(drain).collect(),
            restores: restores.iter().map(restore).collect(),
            safety: Some(safety.to_wire()),
            economic: Some(economic.to_wire()),
            ramps_paused: *ramps_paused,
            ramps_aborted_until: ramps_aborted_until.map(|t| t.0),
            api_overrides: api_overrides.iter().map(api_override).collect(),
        }
    }
    fn from_wire(msg: w::NamedIntents) -> Result<Self, RecordError> {
        let w::NamedIntents { drains, restores, safety, economic, ramps_paused, ramps_aborted_until, api_overrides } =
            msg;
        let api_override = |w::NamedApiOverride { provider, impaired, reason, by, until }| {
            let provider = name("intents.api_words", &provider)?;
            Ok(NamedApiOverride { provider, impaired, reason, by: Principal(by), until: Wall(until) })
        };
        let service = |of: Option<String>| of.map(|s| name("intents.service", &s)).transpose();
        let drain = |w::NamedDrain { id, location: p, service: of, until, grace_ms, reason, by, at }| {
            Ok(NamedDrain {
                id,
                location: parse_location("intents.place", &p)?,
                service: service(of)?,
                until: until.map(Wall),
                grace: Millis(grace_ms),
                reason,
                by: Principal(by),
                at: Wall(at),
            })
        };
        let restore = |w::NamedRestore { location: p, service: of, at }| {
            Ok(NamedRestore { location: parse_location("intents.place", &p)?, service: service(of)?, at: Wall(at) })
        };
        Ok(Self {
            drains: drains.into_iter().map(drain).collect::<Result<_, RecordError>>()?,
            restores: restores.into_iter().map(restore).collect::<Result<_, RecordError>>()?,
            automation: Automation {
                safety: required("intents.safety", safety)?,
                economic: required("intents.economic", economic)?,
            },
            ramps_paused,
            ramps_aborted_until: ramps_aborted_until.map(Wall),
            api_overrides: api_overrides.into_iter().map(api_override).collect::<Result<_, RecordError>>()?,
        })
    }
}

pub(crate) fn parse_location(field: &'static str, text: &str) -> Result<Location, RecordError> {
    Location::new(text).map_err(|e| crate::record::codec::bad(field, e))
}
