//! What is said to a node, and what it says and wants.
//!
//! Owns the types at the machine's door. Refuses to do anything: [`crate::gossip::Node`] does.

use crate::gossip::identity::Role;
use crate::gossip::keyring::Keyring;
use crate::gossip::report::{OwnReport, ReportIn};
use std::net::SocketAddr;
use tidegate_domain::Name;

/// What a node is told at its start.
#[derive(Debug)]
pub struct Config {
    /// Name of the vantage or server, unique in the fleet.
    pub name: Name,
    /// The number of this start, by [`crate::gossip::next_start`]: else the others may take its datagrams for replays.
    pub incarnation: u64,
    /// The wall clock now, milliseconds since 1970; later by [`Event::Clock`].
    pub wall_ms: u64,
    /// Where others reach this node.
    pub advertise: SocketAddr,
    /// Addresses to announce to while they are not members; at most 256 are used.
    pub seeds: Vec<SocketAddr>,
    /// Shared keys.
    pub keyring: Keyring,
    /// Whether it probes.
    pub role: Role,
    /// 32 bytes from the system's random source; what sets this start apart and choices of peers follow from it.
    pub seed: [u8; 32],
}

/// What can happen to a node.
#[derive(Debug)]
pub enum Event<'a> {
    /// A deadline has come, or nothing has.
    Tick,
    /// A datagram arrived.
    Datagram {
        /// From where, as the system says; anybody can write any address there.
        from: SocketAddr,
        /// What.
        bytes: &'a [u8],
    },
    /// The prober's newest view. See [`crate::gossip::Node::publish_report`] for one that must not fail silently.
    Publish(OwnReport),
    /// The seeds are these from now on; new ones are announced to at once.
    Seeds(Vec<SocketAddr>),
    /// The wall clock says this, in milliseconds since 1970. It may have been set since the last word: who is new is met
    /// only where both clocks agree to a quarter of an hour.
    Clock(u64),
    /// The keys are these from now on.
    Keyring(Keyring),
    /// The answer to [`Effect::Confirm`]. It may come late or never.
    Confirmed {
        /// The number of the question.
        number: u64,
        /// Whether the member's machine took the connection.
        reached: bool,
    },
    /// Tell the others that this node goes. Nothing is sent after it.
    Leave,
}

/// What a node wants done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a datagram; losing it is allowed.
    Send {
        /// Where to.
        to: SocketAddr,
        /// The sealed bytes, at most [`crate::gossip::MAX_DATAGRAM`].
        bytes: Vec<u8>,
    },
    /// Try TCP connections to the member's gossip address, at [`crate::gossip::QUESTION_TRIES`], and say within 500 ms what the
    /// first answer was, by [`Event::Confirmed`]. Without an answer the suspicion ends at its time.
    Confirm {
        /// Where to.
        to: SocketAddr,
        /// Names the question.
        number: u64,
    },
    /// Hand this out.
    Output(GossipOutput),
}

/// What a node says to its program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GossipOutput {
    /// A vantage's newest report, digests resolved. Stamp it with the time of arrival.
    Report(ReportIn),
    /// There is a path to this member. A fact about the path only.
    MemberUp(Name),
    /// The members see no path to this member. A fact about the path only: says nothing about any target.
    MemberDown(Name),
}

/// One member as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    /// Name of the vantage or server.
    pub name: Name,
    /// Where it is reached.
    pub addr: SocketAddr,
    /// Whether it probes.
    pub role: Role,
    /// Its probe failed lately and it has not answered yet.
    pub suspect: bool,
    /// Start of its process, milliseconds since 1970, plus one per rejoin.
    pub generation: u64,
}

/// Why a report was not published. Nothing changed; the last report stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// It does not fit one datagram. Retrying does not help: assign fewer targets.
    #[error("a report on {targets} targets does not fit one datagram")]
    TooManyTargets {
        /// How many it speaks of.
        targets: usize,
    },
}
