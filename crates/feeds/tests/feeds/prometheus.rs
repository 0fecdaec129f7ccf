//! History and queries with the real Prometheus.

use crate::fixture::{expected_facts, load, now, until};
use crate::history::{Process, assert_round_trip, readings};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use tidegate_feeds::{FeedErrorKind, FeedKind, Feeds, History};

/// Starts Prometheus and returns the process and its URL.
fn prometheus(directory: &Path) -> Option<(Process, String)> {
    std::fs::write(directory.join("empty.yml"), "{}").unwrap();
    let mut command = Command::new("prometheus");
    command.args(["--config.file=empty.yml", "--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:0"]);
    command.arg("--web.enable-remote-write-receiver").current_dir(directory).stderr(Stdio::piped());
    let mut process = Process(command.spawn().ok()?);
    let mut log = BufReader::new(process.0.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    let line = log.find(|line| line.contains("\"Listening on\"")).unwrap();
    let url = format!("http://{}", line.split_once("address=").unwrap().1.split(' ').next().unwrap());
    Some((process, url))
}

#[tokio::test]
async fn a_real_prometheus_keeps_history_and_answers_feeds() {
    let directory = tempfile::tempdir().unwrap();
    let Some((_process, url)) = prometheus(directory.path()) else {
        assert!(!std::env::var("TIDEGATE_REAL_PARTS").is_ok_and(|v| v == "required"), "no `prometheus` on the path");
        return eprintln!("skipped: no `prometheus` on the path");
    };
    let spec = format!(
        "history: {{ prometheus: {{ writeUrl: '{url}/api/v1/write', queryUrl: '{url}', tenant: ours }} }}
  feeds:
    - kind: prometheus-demand
      url: {url}
      subjects:
        - {{ class: payroll/eu, group: de, query: 'sum(tidegate_history_reading{{signal=\"demand\"}}) + 0' }}
        - {{ class: a/bad, group: de, query: 'sum(' }}
        - {{ class: a/many, group: de, query: tidegate_history_reading }}
        - {{ class: a/nan, group: de, query: 0/0 }}
    - kind: prometheus-availability
      url: {url}
      subjects: [{{ region: cloud/north-1, query: 2 > bool 1 }}]"
    );
    let settings = load(directory.path(), &spec).unwrap();
    let (history, start) = (History::open(&settings.history, directory.path(), "one"), now());
    until("it is ready", async || history.readings(start, start + tidegate_domain::Millis(1)).await.ok()).await;
    assert_round_trip(&history, start.0 - 60_000).await;

    let (feeds, mut batches) = Feeds::start(&settings.feeds);
    until("all subjects are polled", async || {
        (feeds.status()[0].failing.len() == 3 && batches.len() == 2).then_some(())
    })
    .await;
    while let Ok(batch) = batches.try_recv() {
        assert_eq!(batch.readings[0].fact, expected_facts(FeedKind::named(&batch.feed).unwrap())[0]);
    }
    let causes: Vec<_> = feeds.status()[0].failing.values().map(|error| error.cause).collect();
    assert_eq!(causes, [FeedErrorKind::Refused, FeedErrorKind::Missing, FeedErrorKind::Implausible]);
    assert!(feeds.status()[0].failing["a/bad@de"].what.contains("parse error"));

    // Samples that are too old for Prometheus are dropped and block nothing.
    history.record_readings(&readings(start.0 - 86_400_000, 1, 1));
    let error = history.flush().await.unwrap_err();
    assert!(error.cause == FeedErrorKind::Refused && error.what.contains("out of"), "{error}");
    history.record_readings(&readings(start.0, 1, 1));
    until("writing resumes", async || history.flush().await.ok()).await;
    assert_eq!((history.status().written, history.status().dropped), (62, 1));
}
