//! What the tests of the rules and the model check share.

mod corpus;
mod model;
#[path = "../../../fuzz/replay.rs"]
mod replay;
mod rules;

use crate::{Attestation, ClusterFacts, CronJob, Facts, Job, JobState, Rates, Report};

/// The scheduled time of the first run. The batch is adopted at time 0.
const DUE_MS: i64 = 1_000_000;
/// From the cheapest to the most expensive.
const CLUSTERS: [&str; 3] = ["a", "b", "c"];

fn cluster(index: usize) -> ClusterFacts {
    let cron_job = CronJob {
        schedule: "0 2 1 * *".into(),
        time_zone: Some("Etc/UTC".into()),
        template_suspended: true,
        ..CronJob::default()
    };
    ClusterFacts {
        name: CLUSTERS[index].into(),
        permitted: true,
        healthy: true,
        rates: Rates {
            microdollars_per_pod_hour: Some(1_000 * (index as u64 + 1)),
            milligrams_per_pod_hour: Some(500),
            grams_per_kwh: Some(50),
        },
        report: Some(Report { cron_job: Some(cron_job), jobs: Vec::new() }),
        ..ClusterFacts::default()
    }
}

fn facts(clusters: usize) -> Facts {
    Facts { clusters: (0..clusters).map(cluster).collect(), ..Facts::default() }
}

fn job(name: &str, at_ms: i64, is_manual: bool) -> Job {
    Job {
        name: name.into(),
        uid: format!("{name}-{at_ms}"),
        scheduled_ms: (!is_manual).then_some(at_ms),
        created_ms: at_ms,
        state: JobState::Waiting,
        parallelism: 10,
        ..Job::default()
    }
}

fn attestation() -> Attestation {
    Attestation { by: "ada".into(), reason: "powered off".into(), at_ms: DUE_MS }
}

#[test]
fn fuzz_corpus_is_decoded_as_its_names_say() {
    replay::replay("run_record", corpus::check);
}
