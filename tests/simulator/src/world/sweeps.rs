//! Runs the probers' sweeps in a fleet with a sample, and their streams to the servers.
//!
//! The sweep and the encoding of its updates are the shipped code. A stream delivers in order. It breaks when a message
//! cannot get through or its server restarts, and the next update opens a new one.

use crate::units::{MILLI, Nanos, SECOND};
use crate::world::{ProcessEvent, World};
use anyhow::Result;
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_controller::{IncomingSweep, ProbeRequest};
use tidegate_detector::probe::{
    ProbeList, SWEEP_CONNECTIONS_MAX, SweepAnswer, SweepEncoder, SweepResults, Sweeper, Trust, Tuning,
};
use tidegate_domain::EndpointIx;
use tidegate_proto::v1::Suspects;

/// The least and the most time between two updates.
const UPDATE_SPACING: Nanos = 100 * MILLI;
const HEARTBEAT: Nanos = SECOND;

/// Both ends of one stream.
struct Stream {
    number: u64,
    server_incarnation: u64,
    encoder: SweepEncoder,
    received: SweepResults,
    sent_at: Nanos,
    /// When the last message arrives.
    arrives: Nanos,
}

/// One prober's sweep, and its streams by server.
pub(crate) struct Sweep {
    pub(crate) sweeper: Sweeper,
    streams: BTreeMap<usize, Stream>,
    next_update: Nanos,
}

impl Sweep {
    /// `None` if the list has no sweep.
    pub(crate) fn new(vantage: &str, list: &ProbeList) -> Option<Self> {
        let mut sweeper = Sweeper::new(vantage, Tuning::default(), SWEEP_CONNECTIONS_MAX);
        sweeper.set_list(list);
        sweeper.revision()?;
        Some(Self { sweeper, streams: BTreeMap::new(), next_update: 0 })
    }
}

impl World {
    /// Starts the probes that are due, and sends the updates that are.
    pub(crate) fn tick_sweep(&mut self, process: usize, trust: Trust) -> Result<()> {
        let now = self.mono(process);
        let Some(mut sweep) = self.processes[process].sweep.take() else { return Ok(()) };
        sweep.sweeper.set_trust(trust, now);
        if sweep.sweeper.next_deadline().is_some_and(|deadline| deadline <= now) {
            for probe in sweep.sweeper.tick(now) {
                let target = (EndpointIx(probe.endpoint()), probe.kind);
                let (after, ended, opened) = self.probe(process, target, probe.timeouts);
                let answer = SweepAnswer { ended, took: Duration::from_nanos(after), opened };
                self.send(after, process, ProcessEvent::Swept { probe, answer });
            }
        }
        if self.now >= sweep.next_update {
            sweep.next_update = self.now + UPDATE_SPACING;
            for server in 0..self.servers.len() {
                self.send_sweep_update(&mut sweep, process, server)?;
            }
        }
        self.processes[process].sweep = Some(sweep);
        Ok(())
    }

    fn send_sweep_update(&mut self, sweep: &mut Sweep, process: usize, server: usize) -> Result<()> {
        let now = self.now;
        let revision = self.fleet.revision;
        let receiver = self.server_at() + server;
        let server_incarnation = self.incarnation(receiver);
        let results = sweep.sweeper.results();
        let open = sweep.streams.remove(&server).filter(|stream| stream.server_incarnation == server_incarnation);
        let has_nothing_to_send =
            |stream: &Stream| !stream.encoder.has_changes(revision, results) && now < stream.sent_at + HEARTBEAT;
        if open.as_ref().is_some_and(has_nothing_to_send) {
            sweep.streams.extend(open.map(|stream| (server, stream)));
            return Ok(());
        }
        if self.is_clustered() && !self.servers[server].io.loaded {
            return Ok(());
        }
        let Some(latency) = self.network.connect(process, receiver, now) else { return Ok(()) };

        let vantage = self.fleet.vantages[process].name.to_string();
        let mut stream = open.unwrap_or_else(|| Stream {
            // A prober opens at most one stream to a server at a time, so the time is an increasing number.
            number: now + 1,
            server_incarnation,
            encoder: SweepEncoder::new(vantage.clone(), self.incarnation(process)),
            received: SweepResults::default(),
            sent_at: now,
            arrives: now,
        });
        let update = stream.encoder.update(revision, results);
        let results = stream.received.apply(&update, self.fleet.endpoints.len())?;
        let message = IncomingSweep { vantage, stream: stream.number, revision, is_complete: update.complete, results };
        stream.sent_at = now;
        stream.arrives = stream.arrives.max(now + latency);
        self.send(stream.arrives - now, receiver, ProcessEvent::SweepUpdate(Box::new(message)));
        sweep.streams.insert(server, stream);
        Ok(())
    }

    /// Sends suspects from a server to a prober, if the two have a stream.
    pub(crate) fn send_suspects(&mut self, server: usize, request: &ProbeRequest) {
        let Some(vantage) = self.fleet.vantage(&request.vantage) else { return };
        let process = vantage.at();
        if !self.processes[process].sweep.as_ref().is_some_and(|sweep| sweep.streams.contains_key(&server)) {
            return;
        }
        let Some(latency) = self.network.back(process, self.server_regions[server], self.now) else { return };
        let endpoints = request.endpoints.iter().map(|endpoint| endpoint.0).collect();
        let suspects = Suspects { revision: request.revision.0.to_vec(), endpoints };
        self.send(latency, process, ProcessEvent::Suspects(suspects));
    }
}

#[cfg(test)]
mod tests {
    use crate::fixtures::{scenario_with, world_at};
    use crate::units::SECOND;
    use crate::world::World;
    use tidegate_domain::EndpointIx;

    /// One round of the sweep takes over half a minute, so only a suspicion finds a failure within seconds.
    const FLEET: &str = "fleet: { providers: 3, regionsEach: 1, vantages: 5, outside: 2, endpoints: 600, services: 10, \
                         samplePerRegion: 5, probeBudget: 45 }";

    fn is_excluded(world: &World, endpoint: EndpointIx) -> bool {
        world.monitor.plan.as_ref().unwrap().excluded_endpoints.contains(&endpoint)
    }

    #[test]
    fn dead_swept_endpoint_leaves_within_five_seconds_and_stays_out_across_a_server_restart() {
        let faults = "[{ at: 15s, lasts: 20s, what: down, of: s1-p1-r1-1, how: refuse }, \
                      { at: 21s, lasts: 1s, what: crash, of: server }]";
        let keys = format!("{FLEET}, lasts: 60s, faults: {faults}, expect: {{ falseVerdicts: 0 }}");
        let mut world = world_at(&scenario_with(&keys), 1, 14 * SECOND);
        let position = world.fleet.endpoints.iter().position(|endpoint| endpoint.name.as_str() == "s1-p1-r1-1");
        let endpoint = EndpointIx::from(position.unwrap());
        assert!(world.fleet.probing.is_swept(endpoint));
        assert!(!is_excluded(&world, endpoint));
        for tenth in 200..280 {
            world.run_until(tenth * SECOND / 10).unwrap();
            assert!(is_excluded(&world, endpoint), "at {tenth} tenths of a second");
        }
    }
}
