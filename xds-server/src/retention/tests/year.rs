//! One endpoint flaps in virtual time, and both backends must stay within the size limit.
//!
//! The sizes in `docs/reference/benchmarks.md` come from flapping one endpoint for a virtual year, without hold-down
//! and with etcd compacting every 10 s:
//! `FLAP_SECONDS=1800 LIMIT_MIB=8 cargo test -p xds-server --lib for_a_year -- --ignored --nocapture`. For the etcd
//! row, use `FLAP_SECONDS=7200 LIMIT_MIB=4`, with `target/tools` on `PATH`.

use super::server::{Server, limit, stored_bytes};
use anyhow::{Result, ensure};
use std::sync::Arc;
use tidegate_domain::Millis;
use tidegate_store::Store;

const DAY_MS: u64 = 24 * Millis::HOUR.0;

#[derive(Debug, Clone, Copy)]
struct Run {
    days: u64,
    period: Millis,
    max_bytes: u64,
    /// Flaps between measurements of the store's size.
    measure_every: u64,
}

const SHORT: Run = Run { days: 20, period: Millis(4 * Millis::HOUR.0), max_bytes: 256 << 10, measure_every: 3 };

/// A year. `FLAP_SECONDS` is the period of a flap, and `LIMIT_MIB` the size limit.
fn year() -> Result<Run> {
    let number = |name, default| std::env::var(name).map_or(Ok(default), |text| text.parse::<u64>());
    let (period, max_bytes) = (Millis(1_000 * number("FLAP_SECONDS", 1_800)?), number("LIMIT_MIB", 8)? << 20);
    Ok(Run { days: 365, period, max_bytes, measure_every: max_bytes / 40_000 })
}

fn flap(store: Arc<dyn Store>, run: Run) -> Result<()> {
    let archive = tempfile::tempdir()?;
    let mut server = Server::start(store, archive.path(), limit(run.max_bytes))?;
    let (flaps, mut peak, mut file) = (run.days * DAY_MS / run.period.0, 0, [0; 2]);
    for n in 0..flaps {
        server.flap(run.period)?;
        // A real worker steps every five seconds. This one steps less often, which only delays pruning.
        while n % run.measure_every.min(8) == 0 && server.step().progressed {}
        if n % run.measure_every == 0 {
            peak = peak.max(stored_bytes(&*server.store)?);
            let half = &mut file[usize::from(n >= flaps / 2)];
            *half = server.store.health().file_bytes.max(*half);
        }
    }
    let decisions = server.verify()?;
    let (mut archived, mut compressed) = (0, 0);
    for span in server.retention.archive.files()? {
        archived += server.retention.archive.read(span)?.blobs.values().map(|blob| blob.len() as u64).sum::<u64>();
        compressed += server.retention.archive.path(span).metadata()?.len();
    }
    println!("{run:?}: {flaps} flaps, {decisions} decisions, at most {peak} bytes stored");
    println!(
        "largest database file in each half: {file:?}; archive: {archived} bytes of blobs in {compressed} on disk"
    );
    ensure!(archived > 2 * run.max_bytes, "too little was written to test the limit");
    ensure!(peak <= run.max_bytes, "the store reached {peak} bytes");
    ensure!(peak > run.max_bytes / 4, "far more was pruned than the limit requires");
    Ok(())
}

fn on_embedded(run: Run) -> Result<()> {
    let dir = tempfile::tempdir()?;
    flap(crate::start::open(&dir.path().join("store"))?, run)
}

#[test]
fn embedded_store_stays_within_the_limit() -> Result<()> {
    on_embedded(SHORT)
}

#[test]
#[ignore = "takes minutes; see docs/reference/benchmarks.md"]
fn embedded_store_stays_within_the_limit_for_a_year() -> Result<()> {
    on_embedded(year()?)
}

mod etcd {
    use super::*;
    use anyhow::Context;
    use std::net::TcpListener;
    use std::process::{Child, Command, Stdio};
    use std::time::{Duration, Instant};

    struct Member(Child);
    impl Drop for Member {
        fn drop(&mut self) {
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }

    /// Runs on a new etcd with one member. Time is compressed, so it also compacts much more often than a real one.
    fn on_etcd(run: Run) -> Result<()> {
        let dir = tempfile::tempdir()?;
        let listeners = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
        let (client, peer) = (listeners[0].local_addr()?, listeners[1].local_addr()?);
        drop(listeners);
        let args = format!(
            "--listen-client-urls http://{client} --advertise-client-urls http://{client} --listen-peer-urls \
             http://{peer} --initial-advertise-peer-urls http://{peer} --initial-cluster default=http://{peer} \
             --auto-compaction-mode periodic --auto-compaction-retention 10s --data-dir"
        );
        let etcd = Command::new("etcd").args(args.split(' ')).arg(dir.path()).stderr(Stdio::null()).spawn();
        let _member = Member(etcd.context("etcd cannot be run: run `cargo xtask setup`")?);
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            // Each attempt waits for several seconds.
            match tidegate_store_etcd::Etcd::open(format!("etcd://{client}/year").parse()?) {
                Err(error) if error.retry() && Instant::now() < deadline => {}
                store => return flap(Arc::new(store?), run),
            }
        }
    }

    #[test]
    fn etcd_store_stays_within_the_limit() -> Result<()> {
        on_etcd(SHORT)
    }

    #[test]
    #[ignore = "takes minutes; see docs/reference/benchmarks.md"]
    fn etcd_store_stays_within_the_limit_for_a_year() -> Result<()> {
        on_etcd(year()?)
    }
}
