//! Turns a seed into evacuations and their faults.

use super::config::{CLUSTERS, PLACES};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::ops::Range;
use std::time::Duration;

/// The time in an episode at which the operator gives the command. Faults can begin before it.
pub(super) const COMMAND_AT: Duration = Duration::from_secs(3);
const FAULT_BEGINS_MS: Range<u64> = 0..12_000;
/// The longest lets an operator delete and attest a copy while the fault lasts.
const FAULT_LENGTHS_S: [u64; 4] = [1, 8, 20, 40];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    DrainProvider,
    DrainRegion,
    DrainKeepingDatabases,
    /// Applies a configuration without the country.
    Apply,
    Deny,
}

impl Command {
    pub(super) fn is_narrowing(self) -> bool {
        matches!(self, Self::Apply | Self::Deny)
    }
}

/// Each number is an index into [`PLACES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    KillServer,
    KillProxy(&'static str),
    KillClusterAgent(usize),
    KillReplicaAgent(usize),
    /// The proxy loses the server, and keeps its clients and backends.
    CutProxy(&'static str),
    /// A provider's agents and prober lose the server and the store. Requests and replication go on.
    CutProvider(usize),
    /// Drops all packets of a database member.
    CutMember(usize),
    FillEdgeDisk,
    FillMemberDisk(usize),
    /// Only a cell has its store on a disk of its own.
    FillServerDisk,
}

#[derive(Debug, Clone)]
pub(super) struct TimedFault {
    pub fault: Fault,
    /// Counted from the start of the episode.
    pub during: Range<Duration>,
}

/// One evacuation. It starts from a healthy fleet, and is undone afterwards.
#[derive(Debug, Clone)]
pub(super) struct Episode {
    /// An index into [`PLACES`].
    pub place: usize,
    pub command: Command,
    /// At most one restart, one partition and one full disk.
    pub faults: Vec<TimedFault>,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub is_cell: bool,
    pub episodes: Vec<Episode>,
}

impl Plan {
    /// No place is evacuated twice, because traffic need not return to it, and an empty place tests nothing.
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let is_cell = seed % 2 == 1;
        let mut places = Vec::from_iter(0..PLACES.len());
        places.shuffle(&mut rng);
        Self { is_cell, episodes: places.into_iter().map(|place| episode(&mut rng, place, is_cell)).collect() }
    }
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

fn episode(rng: &mut StdRng, place: usize, is_cell: bool) -> Episode {
    use Command::{Apply, Deny, DrainKeepingDatabases, DrainProvider, DrainRegion};
    let narrowings: &[Command] = if is_cell { &[Apply, Deny, Deny] } else { &[Apply] };
    let drains = [DrainProvider, DrainProvider, DrainRegion, DrainRegion, DrainKeepingDatabases];
    let command = if rng.random_bool(0.6) { pick(rng, narrowings) } else { pick(rng, &drains) };
    let mut faults = faults(rng, place, is_cell);
    faults.shuffle(rng);
    faults.truncate(pick(rng, &[0, 0, 1, 2, 2, 3]));
    let timed = |fault| {
        let begin = Duration::from_millis(rng.random_range(FAULT_BEGINS_MS));
        TimedFault { fault, during: begin..begin + Duration::from_secs(pick(rng, &FAULT_LENGTHS_S)) }
    };
    Episode { place, command, faults: faults.into_iter().map(timed).collect() }
}

/// A restart, a partition and a full disk. Most of them hit the place that is being left.
fn faults(rng: &mut StdRng, evacuated: usize, is_cell: bool) -> Vec<Fault> {
    let place = if rng.random_bool(0.5) { evacuated } else { rng.random_range(0..PLACES.len()) };
    let proxy = pick(rng, &["envoy", "edge"]);
    let cluster_agent = Fault::KillClusterAgent(place % CLUSTERS);
    let restarts = [Fault::KillServer, Fault::KillProxy(proxy), cluster_agent, Fault::KillReplicaAgent(place)];
    let partitions = [Fault::CutProxy(proxy), Fault::CutProvider(place), Fault::CutMember(place)];
    let mut disks = vec![Fault::FillEdgeDisk, Fault::FillMemberDisk(place)];
    disks.extend(is_cell.then_some(Fault::FillServerDisk));
    vec![pick(rng, &restarts), pick(rng, &partitions), pick(rng, &disks)]
}
