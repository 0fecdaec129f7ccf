//! Parses and validates xDS resources into the subset that this edge implements.
//!
//! Anything unsupported or not permitted is rejected with a reason, which becomes the NACK message. Fields that affect
//! routing are never guessed.
//!
//! The proxy applies the valid resources of a response. A field that it does not implement makes a resource invalid,
//! but not all nested values are checked.

mod assignment;
mod backends;
mod cluster;
mod cors;
mod edits;
mod extension;
mod field_name;
mod limits;
mod listener;
mod metadata_match;
mod query;
mod routes;
mod tcp;
mod tls;
mod tokens;

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use assignment::Locality;
pub(crate) use assignment::{Assignment, assignment};
pub(crate) use backends::WeightedCluster;
pub(crate) use cluster::{ClusterSpec, CountedStatuses, RetryBudget, cluster};
pub(crate) use edits::{Affinity, Redirect};
pub(crate) use extension::token_extension;
pub(crate) use field_name::FieldName;
pub(crate) use limits::Rate;
pub(crate) use listener::{HttpSettings, ListenerKind, ListenerSpec, Protocol, ServiceListener, TcpSettings, listener};
pub(crate) use routes::{Action, DirectResponse, Forward, RequestHeaders, RetryOn, RouteTable, route_table};
pub(crate) use tcp::{HostPort, TcpCluster, tcp_cluster};
pub(crate) use tokens::{TokenVerifiers, token_verifiers};

use envoy_types::pb::envoy::config::core::v3::Metadata;
use envoy_types::pb::google::protobuf::{Value, value::Kind};
use prost::Name;
use std::fmt::Debug;
use std::time::Duration;
use tidegate_proto::metadata;

/// Reason a resource was rejected, used as the NACK message. The previous version stays in use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct InvalidResourceError(pub(crate) String);

pub(crate) fn refused<T>(why: impl Into<String>) -> Result<T, InvalidResourceError> {
    Err(InvalidResourceError(why.into()))
}

/// Decodes the resource `name` of this `kind`, such as `cluster`.
fn decode<M: Name + Default>(kind: &str, name: &str, value: &[u8]) -> Result<M, InvalidResourceError> {
    M::decode(value).map_err(|e| InvalidResourceError(format!("{kind} `{name}`: not a {}: {e}", M::NAME)))
}

/// Rejects a message in which a field other than the listed ones is set. The error starts with the prefix, if one is
/// given. A setting that is silently ignored would make the edge behave differently from Envoy under the same
/// configuration.
macro_rules! only_fields {
    ($message:expr; $($field:ident),+ $(,)?) => {
        $crate::model::only_fields!("", $message; $($field),+)
    };
    ($prefix:expr, $message:expr; $($field:ident),+ $(,)?) => {{
        let mut rest = Clone::clone($message);
        $(rest.$field = Default::default();)+
        $crate::model::reject_set_field(&rest).map_err(|why| $crate::model::InvalidResourceError(format!("{}{why}", $prefix)))
    }};
}
use only_fields;

fn reject_set_field<M: Name + Default + PartialEq + Debug>(message: &M) -> Result<(), String> {
    if *message == M::default() {
        return Ok(());
    }
    // The generated types have no reflection, but their debug output starts each field on its own line.
    let set = format!("{message:#?}");
    let unset = format!("{:#?}", M::default());
    let first_difference = set.lines().zip(unset.lines()).find(|(set, unset)| set != unset);
    let line = first_difference.map_or("", |(set, _)| set);
    let field_name = line.trim().split(':').next().unwrap_or_default();
    Err(format!("the setting `{}.{field_name}` is not supported", M::NAME))
}

/// Converts a protobuf duration. Negative or out-of-range values count as absent.
pub(crate) fn duration(duration: Option<&envoy_types::pb::google::protobuf::Duration>) -> Option<Duration> {
    let duration = duration?;
    let seconds = u64::try_from(duration.seconds).ok().filter(|s| *s < 1_000_000_000)?;
    let nanos = u32::try_from(duration.nanos).ok().filter(|n| *n < 1_000_000_000)?;
    Some(Duration::new(seconds, nanos))
}

/// A field of Tidegate's own metadata.
pub(crate) fn field<'a>(source: Option<&'a Metadata>, key: &str) -> Option<&'a Value> {
    source?.filter_metadata.get(metadata::NAMESPACE)?.fields.get(key)
}

pub(crate) fn text(source: Option<&Metadata>, key: &str) -> Option<String> {
    match field(source, key)?.kind.as_ref()? {
        Kind::StringValue(text) => Some(text.clone()),
        _ => None,
    }
}
