//! foca's settings, which are the same for every member. Per-member timeouts are in `probing`.

use crate::gossip::probing::INDIRECT_DELAY_MIN;
use crate::gossip::seal::{MAX_DATAGRAM, OVERHEAD};
use foca::PeriodicParams;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;
use tidegate_domain::Millis;

pub(crate) const PROBE_PERIOD: Millis = Millis(500);
const SUSPECT_TO_DOWN: Duration = Duration::from_secs(2);
pub(crate) const GOSSIP_EVERY: Duration = Duration::from_millis(100);
const ANNOUNCE_DOWN_EVERY: Duration = Duration::from_secs(5);
/// Total transmissions of an update, not rounds. foca's default of 6 for 32 members leaves some uninformed for 30 s.
const MAX_TRANSMISSIONS: u8 = 15;
const FANOUT: usize = 3;
/// How long a down member is remembered. Longer partitions heal through the seeds.
const REMEMBER_DOWN: Duration = Duration::from_secs(3600);

pub(crate) fn foca_config() -> foca::Config {
    let non_zero = |n: usize| NonZeroUsize::new(n).unwrap_or(NonZeroUsize::MIN);
    let every = |frequency, n| Some(PeriodicParams { frequency, num_members: non_zero(n) });
    foca::Config {
        probe_period: Duration::from_millis(PROBE_PERIOD.0),
        // foca has one timeout for all members; `probing` adjusts it per member.
        probe_rtt: Duration::from_millis(INDIRECT_DELAY_MIN.0),
        num_indirect_probes: non_zero(FANOUT),
        max_transmissions: NonZeroU8::new(MAX_TRANSMISSIONS).unwrap_or(NonZeroU8::MIN),
        suspect_to_down_after: SUSPECT_TO_DOWN,
        remove_down_after: Some(REMEMBER_DOWN),
        max_packet_size: non_zero(MAX_DATAGRAM - OVERHEAD),
        notify_down_members: true,
        periodic_announce: every(Duration::from_secs(30), 1),
        periodic_announce_to_down_members: every(ANNOUNCE_DOWN_EVERY, 2),
        periodic_gossip: every(GOSSIP_EVERY, FANOUT),
    }
}
