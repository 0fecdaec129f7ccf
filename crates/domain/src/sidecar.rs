//! Envoy sidecars: the services that an application calls, and the port on which it is called.

use crate::{ClassIx, KeyPairFiles, Name, ServiceIx};

/// The configuration of the Envoys that run beside one application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sidecar {
    pub name: Name,
    /// The application's certificate. It replaces the client certificates of the services that it calls.
    pub identity: Option<KeyPairFiles>,
    pub outbound: Vec<SidecarOutbound>,
    pub inbound: Option<SidecarInbound>,
    /// Absolute path of the JSON access log of outbound requests.
    pub access_log: Option<String>,
}

/// A loopback port on which the application reaches a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SidecarOutbound {
    pub service: ServiceIx,
    pub port: u16,
    /// The default class of requests on this port. A request can select only a stricter class, one whose permitted set
    /// lies within this one's.
    pub class: Option<ClassIx>,
    pub filters: Vec<EnvoyFilter>,
}

/// An mTLS port that forwards to the application, which serves `service`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SidecarInbound {
    pub service: ServiceIx,
    pub address: String,
    pub port: u16,
    /// The application's port on loopback.
    pub application_port: u16,
    pub ca_file: String,
    /// SPIFFE IDs of the permitted callers. A trailing `*` matches any suffix.
    pub allowed_identities: Vec<String>,
    pub filters: Vec<EnvoyFilter>,
}

/// An Envoy HTTP filter, which Tidegate passes on without interpreting it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnvoyFilter {
    pub name: String,
    pub type_url: String,
    /// Its configuration as a JSON object, without `@type`.
    pub config: String,
}
