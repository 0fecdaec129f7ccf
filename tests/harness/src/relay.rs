//! Emulates link latency and loss from a matrix. Every packet between two sites passes through a TUN device and a delay
//! queue.
//!
//! Only addresses and protocol are inspected, so all packets are delayed equally and transparently. Loss applies only
//! to UDP, because a lost TCP segment would just cause a retransmission delay. Traffic within a site does not pass
//! through the relay.

mod devices;
mod matrix;
mod queue;

pub use devices::Relay;
pub(crate) use devices::RelayPort;
pub(crate) use matrix::LatencyMatrix;
pub use queue::Delays;

#[cfg(test)]
mod tests;
