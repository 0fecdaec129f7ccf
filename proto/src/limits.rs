//! The names with which listeners describe their address lists and limits, the same for Envoy and the edge.

/// The HTTP filter that applies the address lists.
pub const ADDRESS_FILTER: &str = "tidegate.addresses";
/// The HTTP filter that limits each client's requests.
pub const CLIENT_RATE_FILTER: &str = "tidegate.client_rate";
/// The HTTP filter that limits each class's requests.
pub const CLASS_RATE_FILTER: &str = "tidegate.class_rate";
/// The filter chain without filters, which closes the connections of the clients that a TCP listener refuses.
pub const REFUSED_CHAIN: &str = "refused-addresses";

/// In a listener's metadata: all its lists and limits, as JSON text.
pub const LISTENER_KEY: &str = "limits";
/// In the metadata of a health URL's route, to which no list or rate applies.
pub const HEALTH_ROUTE_KEY: &str = "health";

/// The reason for a client that the address lists refuse.
pub const ADDRESS: &str = "address";
/// The reason for a client that sends too many requests.
pub const CLIENT_RATE: &str = "client-rate";
/// The reason for a client that has too many connections.
pub const CLIENT_CONNECTIONS: &str = "client-connections";
/// The reason for a class that gets too many requests.
pub const CLASS_RATE: &str = "class-rate";
/// `Retry-After` of a 429, in seconds. Every bucket gains at least one request in this time.
pub const RETRY_AFTER_SECONDS: &str = "1";
