//! The on-disk ring, and the files exported from a history.

use crate::fixture::{TIMEOUT, expected_facts, load, until};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use tidegate_domain::{CostTerm, FeedReading, Millis, PicoDollars, RegionName, Wall};
use tidegate_feeds::fake::{Failure, FakeFeeds};
use tidegate_feeds::{
    CostRecord, FeedErrorKind, FeedKind, History, HistorySettings, RingReader, write_focus, write_trace,
};

const HOUR: i64 = 3_600_000;
/// 2025-12-31T23:00:00Z.
const T0: i64 = 490_895 * HOUR;
const FILE: &str = "readings/490895.v1";

/// A child process that is killed on drop.
pub(crate) struct Process(pub(crate) Child);
impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Readings that cycle through every kind of fact.
pub(crate) fn readings(from: i64, step: i64, count: i64) -> Vec<FeedReading> {
    let facts: Vec<_> = FeedKind::REMOTE.into_iter().flat_map(expected_facts).collect();
    let reading =
        |(at, fact)| FeedReading { fact, at: Wall(at - 1500), available_at: Wall(at), fresh_until: Wall(at + HOUR) };
    (0..count).map(|n| from + n * step).zip(facts.into_iter().cycle()).map(reading).collect()
}

pub(crate) fn costs(end: i64) -> Vec<CostRecord> {
    let record = |term| CostRecord {
        start: Wall(end - HOUR),
        end: Wall(end),
        service: "payroll".into(),
        class: "eu".into(),
        region: RegionName::new("azure/westeurope").unwrap(),
        term,
        cost: PicoDollars(123_456_789_012_345 >> (term as u32 * 5)),
    };
    CostTerm::ALL.map(record).into()
}

/// Checks the behaviour that all history backends share.
pub(crate) async fn assert_round_trip(history: &History, t0: i64) {
    let all = readings(t0, 1001, 40);
    history.record_readings(&all);
    history.record_costs(&costs(t0));
    history.record_costs(&[costs(t0 + 5), costs(t0 + 5)].concat());
    history.flush().await.unwrap();
    history.record_readings(&all[39..]);
    history.flush().await.unwrap();
    assert_eq!(history.readings(Wall(t0 - 24 * HOUR + 2002), Wall(i64::MAX)).await.unwrap(), all);
    assert_eq!(history.readings(all[3].available_at, all[9].available_at).await.unwrap(), all[3..9]);
    assert_eq!(history.readings(Wall(t0 + HOUR), Wall(t0)).await.unwrap(), []);
    assert_eq!(history.costs(Wall(t0 - HOUR), Wall(t0)).await.unwrap(), costs(t0));
    let summed: Vec<_> = costs(t0 + 5).into_iter().map(|r| CostRecord { cost: r.cost + r.cost, ..r }).collect();
    assert_eq!(history.costs(Wall(t0), Wall(t0 + HOUR)).await.unwrap(), summed);
    assert_eq!((history.status().written, history.status().dropped), (61, 0));
}

fn open(directory: &Path) -> History {
    History::open(&HistorySettings::default(), directory, "one")
}

fn stored_readings(directory: &Path) -> Vec<FeedReading> {
    RingReader::new(directory).readings(Wall(i64::MIN), Wall(i64::MAX)).unwrap()
}

fn bytes(directory: &Path) -> u64 {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len()).sum()
}

#[tokio::test]
async fn ring_round_trips_and_allows_one_writer() {
    let directory = tempfile::tempdir().unwrap();
    let history = open(directory.path());
    assert_round_trip(&history, T0 - 5000).await;
    let second = open(directory.path());
    second.record_readings(&readings(T0, 1, 1));
    assert!(second.flush().await.unwrap_err().what.contains("has a writer"));
}

#[tokio::test]
async fn records_wait_until_the_directory_is_usable() {
    let directory = tempfile::tempdir().unwrap();
    let (ring, all) = (directory.path().join("ring"), readings(T0, 1, 3));
    fs::write(&ring, "a file in the way").unwrap();
    let history = open(&ring);
    history.record_readings(&all);
    assert_eq!(history.flush().await.unwrap_err().cause, FeedErrorKind::Disk);
    fs::remove_file(&ring).unwrap();
    until("it is written", async || history.flush().await.ok()).await;
    assert_eq!(stored_readings(&ring), all);
}

#[tokio::test]
async fn ring_trace_and_focus_match_golden_files() {
    let (directory, golden) = (tempfile::tempdir().unwrap(), Path::new(env!("CARGO_MANIFEST_DIR")).join("golden"));
    let (history, all, records) = (open(directory.path()), readings(T0, 1000, 13), costs(T0 + HOUR));
    history.record_readings(&all);
    history.record_costs(&records);
    history.flush().await.unwrap();
    write_trace(fs::File::create(directory.path().join("readings.csv")).unwrap(), &all).unwrap();
    write_focus(fs::File::create(directory.path().join("focus.csv")).unwrap(), &records).unwrap();
    for name in [FILE, "costs/490896.v1", "readings.csv", "focus.csv"] {
        let [written, expected] = [directory.path(), &golden].map(|dir| fs::read_to_string(dir.join(name)).unwrap());
        assert_eq!(written, expected);
    }
    assert_eq!(stored_readings(&golden), all);
    assert_eq!(RingReader::new(golden.as_path()).costs(Wall(T0), Wall(T0 + HOUR)).unwrap(), records);
}

#[tokio::test]
async fn torn_tail_or_flipped_bit_loses_only_that_line() {
    let directory = tempfile::tempdir().unwrap();
    let (history, all, file) = (open(directory.path()), readings(T0, 1, 3), directory.path().join(FILE));
    history.record_readings(&all[..2]);
    history.flush().await.unwrap();
    let whole = fs::read(&file).unwrap();
    let second = whole.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    for at in second..whole.len() - 1 {
        let mut flipped = whole.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &whole[..at]] {
            fs::write(&file, damaged).unwrap();
            assert_eq!(stored_readings(directory.path()), all[..1]);
        }
        history.record_readings(&all[2..]);
        history.flush().await.unwrap();
        assert_eq!(stored_readings(directory.path()), [all[0].clone(), all[2].clone()]);
    }
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn write_to_a_full_disk_is_retried_without_duplicates() {
    let directory = tempfile::tempdir().unwrap();
    let (history, all) = (open(directory.path()), readings(T0 - 5, 1, 10));
    fs::create_dir(directory.path().join("readings")).unwrap();
    std::os::unix::fs::symlink("/dev/full", directory.path().join(FILE)).unwrap();
    history.record_readings(&all);
    assert!(history.flush().await.unwrap_err().fix.contains("free space"));
    assert_eq!(history.readings(Wall(0), Wall(T0 - 1)).await.unwrap(), all[..4]);
    fs::remove_file(directory.path().join(FILE)).unwrap();
    until("it is written", async || history.flush().await.ok()).await;
    assert_eq!(stored_readings(directory.path()), all);
}

#[tokio::test]
async fn oldest_hours_are_evicted_and_readings_never_evict_costs() {
    let directory = tempfile::tempdir().unwrap();
    let settings = load(directory.path(), "history: { directory: ring, maxSize: 1MiB }").unwrap();
    let (history, ring) = (History::open(&settings.history, directory.path(), "one"), directory.path().join("ring"));
    let all = readings(T0, HOUR / 500, 10_000);
    history.record_costs(&costs(T0));
    history.record_readings(&all);
    history.flush().await.unwrap();
    assert!((450 << 10..=512 << 10).contains(&bytes(&ring.join("readings"))));
    assert!(all.ends_with(&stored_readings(&ring)));
    history.record_readings(&readings(T0 + 30 * HOUR, 1, 8000));
    assert_eq!(history.flush().await.unwrap_err().fix, "raise `maxSize`");
    assert!(history.status().dropped > 0 && bytes(&ring.join("readings")) <= 512 << 10);
    assert_eq!(history.costs(Wall(0), Wall(T0)).await.unwrap(), costs(T0));
}

/// Runs itself as a child process: with the variable set, it writes until killed.
#[tokio::test]
async fn a_writer_is_read_while_it_writes_and_a_kill_loses_nothing_that_was_flushed() {
    if let Some(directory) = std::env::var_os("TIDEGATE_TEST_RING") {
        let (history, start) = (open(directory.as_ref()), std::time::Instant::now());
        let mut count = history.readings(Wall(0), Wall(i64::MAX)).await.unwrap().len() as i64;
        while start.elapsed() < TIMEOUT {
            history.record_readings(&readings(T0 + count * 10_000, 10_000, 50));
            history.flush().await.unwrap();
            count += 50;
            eprintln!("{count}");
        }
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    for round in 0..8 {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["a_writer_is_read_while", "--nocapture"]).env("TIDEGATE_TEST_RING", directory.path());
        let mut writer = Process(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
        let mut flushed =
            BufReader::new(writer.0.stderr.take().unwrap()).lines().map(|n| n.unwrap().parse::<usize>().unwrap());
        let first = flushed.nth(round % 3).unwrap();
        let live = RingReader::new(directory.path()).readings(Wall(T0 + (first as i64 - 50) * 10_000), Wall(i64::MAX));
        assert!(live.unwrap().len() >= 50);
        drop(writer);
        let all = stored_readings(directory.path());
        assert!(all.len() >= flushed.last().unwrap_or(first));
        assert!(all.iter().zip(0..).all(|(reading, n)| reading.available_at == Wall(T0) + Millis(n * 10_000)));
    }
}

#[tokio::test]
async fn a_remote_write_is_tried_again_unless_it_is_refused() {
    let (fake, directory, kind) =
        (FakeFeeds::start().await.unwrap(), tempfile::tempdir().unwrap(), FeedKind::PrometheusDemand);
    let spec = format!("history: {{ prometheus: {{ writeUrl: '{0}/none', queryUrl: '{0}' }} }}", fake.url(kind));
    let history = History::open(&load(directory.path(), &spec).unwrap().history, directory.path(), "one");
    fake.fail(kind, Failure::ServerError);
    history.record_readings(&readings(T0, 1, 3));
    assert_eq!(history.flush().await.unwrap_err().cause, FeedErrorKind::Server);
    assert_eq!(history.readings(Wall(T0), Wall(T0 + 9)).await.unwrap_err().cause, FeedErrorKind::Server);
    assert_eq!((history.status().waiting, history.status().dropped), (3, 0));
    fake.clear_failure(kind);
    until("the write is dropped", async || (history.status().dropped == 3).then_some(())).await;
    assert!(history.flush().await.unwrap_err().fix.contains("writeUrl"));
}
