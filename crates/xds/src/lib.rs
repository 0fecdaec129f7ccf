//! ADS over opaque named resources: a server for the delta (incremental) and state-of-the-world protocols, and a delta
//! client.
//!
//! Handles content-hash versions, subscriptions, ACK and NACK, type ordering, pre-encoded responses and resuming after
//! a reconnect. The caller decides what resources mean, when to publish and, through [`server::Admission`], who may
//! read them. Follows Envoy's `xds_protocol.rst` and gRPC proposals A46 and A57.
//!
//! Each side is a state machine without I/O, wrapped in a thin tokio task over tonic.

#[cfg(feature = "client")]
pub mod client;
#[cfg(feature = "server")]
mod message;
pub mod server;
mod type_url;
pub mod typed_struct;

pub use type_url::TypeUrl;

/// Entry in `node.client_features`: the client compares generations and rejects any older than the one it has.
pub const REFUSES_OLDER: &str = "tidegate.refuses_older";
/// Entry in `node.client_features`: no server has answered this process yet. A client that starts from a saved state
/// brings resources, so it would otherwise look like one that reconnects.
pub const FIRST_STREAM: &str = "tidegate.first_stream";
