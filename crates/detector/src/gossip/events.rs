//! The configuration, input events and effects of a [`crate::gossip::Node`].

use crate::gossip::identity::Role;
use crate::gossip::keyring::Keyring;
use crate::gossip::report::{OwnReport, ReceivedReport};
use std::net::SocketAddr;
use tidegate_domain::Name;

/// A node's startup configuration.
#[derive(Debug)]
pub struct Config {
    /// Name of the vantage or server, unique in the fleet.
    pub name: Name,
    /// This start's number, from [`crate::gossip::next_start`]. Otherwise peers may treat its datagrams as replays.
    pub incarnation: u64,
    /// The wall clock now, in milliseconds since 1970. [`Event::Clock`] updates it.
    pub wall_ms: u64,
    /// Where others reach this node.
    pub advertise: SocketAddr,
    /// Addresses to announce to while they are not members; at most 256 are used.
    pub seeds: Vec<SocketAddr>,
    pub keyring: Keyring,
    pub role: Role,
    /// 32 bytes from the system's random source. Seeds the identity's salt and the choice of peers.
    pub seed: [u8; 32],
}

/// An input to a node.
#[derive(Debug)]
pub enum Event<'a> {
    /// Fires any timers that are due.
    Tick,
    /// A datagram arrived.
    Datagram {
        /// The source address, which can be spoofed.
        from: SocketAddr,
        bytes: &'a [u8],
    },
    /// The prober's latest report. Use [`crate::gossip::Node::publish_report`] to see errors.
    Publish(OwnReport),
    /// Replaces the seeds. New ones are announced to at once.
    Seeds(Vec<SocketAddr>),
    /// Updates the wall clock, in milliseconds since 1970. A new peer is only accepted if both clocks agree to within
    /// 15 minutes.
    Clock(u64),
    /// Replaces the keys.
    Keyring(Keyring),
    /// The answer to [`Effect::Confirm`]. It may come late or never.
    Confirmed {
        /// The number of the check.
        number: u64,
        /// Whether the member accepted the connection.
        reached: bool,
    },
    /// Notifies peers that this node is leaving. Nothing is sent afterwards.
    Leave,
}

/// An action the node asks its caller to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a datagram; losing it is allowed.
    Send {
        to: SocketAddr,
        /// The sealed bytes, at most [`crate::gossip::MAX_DATAGRAM`].
        bytes: Vec<u8>,
    },
    /// Open TCP connections to the member's gossip address at [`crate::gossip::CONFIRM_ATTEMPTS`], and report the first
    /// result within 500 ms with [`Event::Confirmed`]. Without a result the suspicion expires on time.
    Confirm {
        /// The member's gossip address.
        to: SocketAddr,
        /// Identifies the check.
        number: u64,
    },
    /// Deliver this to the program.
    Output(GossipOutput),
}

/// An output for the program that runs the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GossipOutput {
    /// A vantage's newest report, digests resolved. Stamp it with the time of arrival.
    Report(ReceivedReport),
    /// This member is reachable over gossip. It says nothing about any probe target.
    MemberUp(Name),
    /// No member can reach this one over gossip. It says nothing about any probe target.
    MemberDown(Name),
}

/// One member as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    /// Name of the vantage or server.
    pub name: Name,
    /// Its gossip address.
    pub addr: SocketAddr,
    pub role: Role,
    /// A recent probe failed and it has not refuted the suspicion yet.
    pub suspect: bool,
    /// Start of its process, milliseconds since 1970, plus one per rejoin.
    pub generation: u64,
}

/// Failure to publish a report. The previous report stays current.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// It does not fit one datagram. Retrying does not help: assign fewer targets.
    #[error("a report on {targets} targets does not fit one datagram")]
    TooManyTargets {
        /// Number of targets in the report.
        targets: usize,
    },
}
