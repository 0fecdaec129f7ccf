//! Draws the faults for a topology, and writes them as a scenario file.

use super::pick;
use super::topology::Topology;
use rand::RngExt;
use rand::rngs::StdRng;

/// Times are in milliseconds.
const STARTUP: u64 = 9_000;
/// Probers get this long to learn the usual latencies, without which a stall could not look like slowness.
const BASELINES_LEARNED: u64 = 36_000;
const SETTLED_WITHIN: u64 = 30_000;
/// Longer than any run.
const PERMANENT: u64 = 600_000;
const MODES: [&str; 4] = ["refuse", "hang", "black-hole", "err"];

struct Schedule<'a> {
    rng: &'a mut StdRng,
    topology: &'a Topology,
    faults: Vec<String>,
    /// Regions whose probers an earlier outage has affected.
    lost: Vec<usize>,
    /// The last time at which a fault begins or ends within the run.
    last_event: u64,
}

impl Schedule<'_> {
    fn add(&mut self, at: u64, lasts: u64, keys: &str) {
        self.faults.push(format!("    - {{ at: {at}ms, lasts: {lasts}ms, {keys} }}\n"));
        self.last_event = self.last_event.max(if lasts == PERMANENT { at } else { at + lasts });
    }

    /// A region that has not been lost, or any if all have.
    fn region(&mut self) -> usize {
        let all = self.topology.regions.len();
        let left: Vec<usize> = (0..all).filter(|region| !self.lost.contains(region)).collect();
        if left.is_empty() { self.rng.random_range(0..all) } else { pick(self.rng, &left) }
    }

    /// The number of a service that runs in the region.
    fn service_in(&mut self, region: usize) -> usize {
        let services = self.topology.services.iter().zip(1..).filter(|(service, _)| service.endpoints[region] > 0);
        pick(self.rng, &services.map(|(_, number)| number).collect::<Vec<usize>>())
    }

    /// The keys of an outage of a provider, a region, or a service in a region.
    fn outage(&mut self) -> String {
        let (region, regions) = (self.region(), &self.topology.regions);
        let (provider, name) = (regions[region].provider, &regions[region].name);
        let (target, hit): (String, Vec<usize>) = match self.rng.random_range(0..5) {
            0 | 1 => (
                format!("p{}", provider + 1),
                (0..regions.len()).filter(|r| regions[*r].provider == provider).collect(),
            ),
            2 | 3 => (name.clone(), vec![region]),
            _ => (format!("s{} in {name}", self.service_in(region)), Vec::new()),
        };
        // Only errors leave the processes alone. The server must survive, and no process may have two faults.
        let is_spared = hit.iter().any(|r| self.topology.server == Some(*r) || self.lost.contains(r));
        if is_spared && self.rng.random_bool(0.7) {
            return self.outage();
        }
        self.lost.extend(hit);
        format!("what: down, of: {target}, how: {}", if is_spared { "err" } else { pick(self.rng, &MODES) })
    }

    /// An outage that is repaired in one case of four.
    fn add_outage(&mut self, at: u64) {
        let lasts = if self.rng.random_bool(0.25) { self.rng.random_range(5_000..15_000) } else { PERMANENT };
        let keys = self.outage();
        self.add(at, lasts, &keys);
    }

    /// Bursts of 1 to 6 s in which all backends and proxies are slow or frozen. In some runs the probers and the server
    /// freeze with them, as on one overloaded machine.
    fn add_stalls(&mut self, mut at: u64) {
        let (delay, whole_machine) =
            pick(self.rng, &[(100, false), (200, false), (800, false), (PERMANENT, false), (PERMANENT, true)]);
        for _ in 0..self.rng.random_range(1..=4) {
            let lasts = self.rng.random_range(1_000..=6_000);
            self.add(at, lasts, &format!("what: stall, of: everything, delay: {delay}ms"));
            if whole_machine {
                self.add(at, lasts, "what: pause, of: everything");
            }
            at += lasts + self.rng.random_range(500..4_000);
        }
    }

    /// An endpoint, or sometimes a larger location, that fails several times.
    fn add_flaps(&mut self, mut at: u64) {
        let keys = if self.rng.random_bool(0.3) {
            self.outage()
        } else {
            let region = self.region();
            let (service, name) = (self.service_in(region), self.topology.regions[region].name.replace('/', "-"));
            format!("what: down, of: s{service}-{name}-0, how: {}", pick(self.rng, &MODES))
        };
        let (down, up) = (self.rng.random_range(2_000..=8_000), self.rng.random_range(2_000..=8_000));
        for _ in 0..self.rng.random_range(3..=6) {
            self.add(at, down, &keys);
            at += down + up;
        }
    }

    /// Kills some edges without their regions, sometimes all of them. In one run of four the server dies for good.
    fn add_edge_faults(&mut self) {
        let share = pick(self.rng, &[0.0, 0.3, 0.3, 1.0]);
        for group in 1..=self.topology.groups.len() {
            if self.rng.random_bool(share) {
                let at = STARTUP + self.rng.random_range(1_000..15_000);
                let lasts = pick(self.rng, &[3_000, 10_000, PERMANENT]);
                let how = pick(self.rng, &MODES);
                self.add(at, lasts, &format!("what: down, of: \"group:g{group}\", how: {how}"));
            }
        }
        if self.rng.random_bool(0.25) {
            let at = STARTUP + self.rng.random_range(500..15_000);
            self.add(at, PERMANENT, "what: crash, of: server");
        }
    }

    fn draw(&mut self) {
        let first = STARTUP + self.rng.random_range(1_000..3_000);
        let gap = self.rng.random_range(0..15_000);
        match self.rng.random_range(0..20) {
            0..5 => self.add_outage(first),
            5..13 => {
                self.add_outage(first);
                self.add_outage(first + gap);
            }
            13..16 => self.add_stalls(BASELINES_LEARNED + gap / 10),
            16 => {
                self.add_outage(first);
                self.add_stalls(self.last_event + SETTLED_WITHIN + gap / 10);
            }
            17 => {
                self.add_stalls(BASELINES_LEARNED);
                self.add_outage(self.last_event + gap);
            }
            18 => self.add_flaps(first),
            _ => {
                self.add_flaps(first);
                self.add_outage(first + gap);
            }
        }
    }
}

/// The text of a scenario file, without its fleet.
pub(super) fn scenario(rng: &mut StdRng, topology: &Topology) -> String {
    let mut schedule = Schedule { rng, topology, faults: Vec::new(), lost: Vec::new(), last_event: 0 };
    schedule.draw();
    let expect = format!(
        "failoverWithin: 4s, falsePages: 0, falseRegionVerdicts: 0, settledWithin: {SETTLED_WITHIN}ms, \
         wrongPredictions: 0"
    );
    scenario_file(schedule, &expect)
}

/// Like [`scenario`], for a fleet with edges. No failover time is expected, because the server may die.
pub(super) fn scenario_with_edges(rng: &mut StdRng, topology: &Topology) -> String {
    let mut schedule = Schedule { rng, topology, faults: Vec::new(), lost: Vec::new(), last_event: 0 };
    schedule.draw();
    schedule.add_edge_faults();
    scenario_file(schedule, "falseRegionVerdicts: 0")
}

fn scenario_file(schedule: Schedule<'_>, expect: &str) -> String {
    let Schedule { rng, topology, faults, last_event, .. } = schedule;
    // Every run outlasts the longest deadline for a failover. One in three also shows whether the plan settles.
    let lasts = last_event + pick(rng, &[18_000, 18_000, SETTLED_WITHIN + 12_000]);
    let proxies: Vec<String> = topology.groups.iter().zip(1..).map(|(g, n)| format!("g{n}: {}", g.proxies)).collect();
    let (delay, loss) = (pick(rng, &["100us..2ms", "1ms..30ms"]), pick(rng, &["0", "0.1"]));
    format!(
        "apiVersion: tidegate/v1\nkind: Scenario\nname: fleets\nspec:\n  about: generated\n  lasts: {lasts}ms\n  \
         settles: {STARTUP}ms\n  server: {}\n  proxies: {{ {} }}\n  retries: true\n  network: {{ delay: {delay}, \
         jitter: 1ms, loss: {loss} % }}\n  faults:\n{}  expect: {{ {expect} }}\n",
        topology.server_region(),
        proxies.join(", "),
        faults.concat(),
    )
}
