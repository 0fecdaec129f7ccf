//! Samples the memory and descriptors of the processes that live through the run.

use super::fleet::SoakFleet;
use super::plan::THIRDS;
use crate::clock::ticks;
use crate::everyday::entry::configuration::{group, name_servers};
use crate::everyday::entry::processes::prober_name;
use crate::everyday::episode::Cloud;
use crate::lock;
use crate::process::Process;
use crate::raw::LineWriter;
use anyhow::{Context, Result};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(5);

/// How much of something all processes of a program used.
#[derive(Debug)]
pub struct Growth {
    pub program: &'static str,
    /// Of each third.
    pub medians: [u64; THIRDS],
}

impl Growth {
    /// The last third as a multiple of the second.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        let [_, second, last] = self.medians;
        last as f64 / second.max(1) as f64
    }
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Usage {
    pub anonymous_kib: u64,
    pub descriptors: u64,
    resident_kib: u64,
    cpu_seconds: f64,
}

impl Usage {
    /// Fails once the process has exited.
    fn of(process: &Process) -> Result<Self> {
        let pid = process.pid().context("it has exited")?;
        Ok(Self {
            anonymous_kib: process.memory_kib("RssAnon")? + process.memory_kib("VmSwap")?,
            descriptors: std::fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64,
            resident_kib: process.memory_kib("VmRSS")?,
            cpu_seconds: process.cpu_seconds()?,
        })
    }
}

/// A program's processes at one moment.
struct Sample {
    third: usize,
    processes: Vec<Usage>,
}

pub(super) struct Sampler {
    began: Instant,
    file: LineWriter,
    by_program: BTreeMap<&'static str, Vec<Sample>>,
    /// The first error of each process that could not be measured.
    errors: BTreeMap<String, String>,
}

impl Sampler {
    pub(super) fn new(file: &Path) -> Result<Self> {
        let file = LineWriter::append(file)?;
        Ok(Self { began: Instant::now(), file, by_program: BTreeMap::new(), errors: BTreeMap::new() })
    }

    /// Samples until it is cancelled.
    pub(super) async fn watch(&mut self, fleet: &SoakFleet, third: usize) -> Infallible {
        let mut ticks = ticks(INTERVAL);
        loop {
            ticks.tick().await;
            self.sample_fleet(fleet, third);
        }
    }

    fn sample_fleet(&mut self, fleet: &SoakFleet, third: usize) {
        let entry = &fleet.entry;
        let programs: [(&'static str, Vec<String>); 5] = [
            ("xds-server", entry.servers.iter().map(|server| server.name.clone()).collect()),
            ("edge-proxy", vec![group(Cloud::Preferred)]),
            ("envoy", vec![group(Cloud::Standby)]),
            ("dns-server", name_servers(&entry.testbed.network).into_iter().map(|server| server.name).collect()),
            ("health-prober", Cloud::PERMITTED.map(prober_name).to_vec()),
        ];
        let running = lock(&entry.processes);
        for (program, names) in programs {
            self.sample(program, third, names.iter().map(|name| &running[name]));
        }
        self.sample("replica-agent", third, fleet.database.members.iter().flat_map(|member| member.agent_processes()));
    }

    fn sample<'a>(&mut self, program: &'static str, third: usize, processes: impl Iterator<Item = &'a Process>) {
        let at_s = self.began.elapsed().as_secs();
        let mut sample = Sample { third, processes: Vec::new() };
        for process in processes {
            let name = &process.spec.name;
            match Usage::of(process) {
                Ok(usage) => {
                    self.file.write(&json!({"at_s": at_s, "third": third + 1, "process": name, "usage": usage}));
                    sample.processes.push(usage);
                }
                Err(error) => {
                    let problem = format!("{name} has exited or cannot be measured, after {at_s} s: {error:#}");
                    self.errors.entry(name.clone()).or_insert(problem);
                }
            }
        }
        self.by_program.entry(program).or_default().push(sample);
    }

    pub(super) fn problems(&self) -> Vec<String> {
        self.errors.values().cloned().collect()
    }

    pub(super) fn growth(&self, figure: fn(&Usage) -> u64) -> Vec<Growth> {
        let mut programs = Vec::new();
        for (&program, samples) in &self.by_program {
            programs.push(Growth { program, medians: std::array::from_fn(|third| median(samples, third, figure)) });
        }
        programs
    }
}

fn median(samples: &[Sample], third: usize, figure: fn(&Usage) -> u64) -> u64 {
    let of_third = samples.iter().filter(|sample| sample.third == third);
    let mut sums: Vec<u64> = of_third.map(|sample| sample.processes.iter().map(figure).sum::<u64>()).collect();
    sums.sort_unstable();
    sums.get(sums.len() / 2).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_shows_a_leak_but_no_warm_up_spike_or_moved_connection() {
        let dir = tempfile::tempdir().unwrap();
        let mut sampler = Sampler::new(&dir.path().join("samples")).unwrap();
        let sample = |third: usize, counts: [u64; 2]| Sample {
            third,
            processes: counts.map(|descriptors| Usage { descriptors, ..Usage::default() }).into(),
        };
        let mut steady = vec![sample(0, [1, 1]), sample(1, [30, 10])];
        steady.extend([sample(2, [10, 30]), sample(2, [500, 30]), sample(2, [20, 20])]);
        sampler.by_program.insert("leaking", vec![sample(1, [30, 10]), sample(2, [30, 30])]);
        sampler.by_program.insert("steady", steady);
        let ratios: Vec<f64> = sampler.growth(|usage| usage.descriptors).iter().map(Growth::ratio).collect();
        assert_eq!(ratios, [1.5, 1.0]);
    }

    #[test]
    fn exited_process_is_reported_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut sampler = Sampler::new(&dir.path().join("samples")).unwrap();
        let mut process = Process::start(Path::new("sleep"), &["60".to_owned()], &dir.path().join("log")).unwrap();
        sampler.sample("sleep", 0, std::iter::once(&process));
        assert!(sampler.problems().is_empty());
        process.sigkill().unwrap();
        sampler.sample("sleep", 1, std::iter::once(&process));
        sampler.sample("sleep", 2, std::iter::once(&process));
        assert_eq!(sampler.problems().len(), 1);
    }
}
