//! The cost history in a real Thanos: two receivers that both store every sample, behind one querier.

use anyhow::{Result, ensure};
use serde_json::json;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidegate_domain::{CostTerm, FeedFact, FeedReading, FeedValue, PicoDollars, RegionName, Wall};
use tidegate_e2e::testbed::{LISTEN_IP, free};
use tidegate_e2e::{Process, skip, until};
use tidegate_feeds::{CostRecord, FeedErrorKind, History, Settings};
use tidegate_harness::interop;

const HOUR: i64 = 3_600_000;
const TIMEOUT: Duration = Duration::from_secs(120);

struct Thanos {
    write: SocketAddr,
    query: SocketAddr,
    receivers: Vec<Process>,
    _querier: Process,
}

impl Thanos {
    fn start(program: &Path, dir: &Path) -> Result<Self> {
        let grpc = [free(LISTEN_IP)?, free(LISTEN_IP)?];
        let writes = [free(LISTEN_IP)?, free(LISTEN_IP)?];
        let ring = json!([{ "endpoints": grpc }]);
        let start = |name: &str, args: String| {
            let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
            Process::start(program, &args, &dir.join(format!("{name}.log")))
        };
        let mut receivers = Vec::new();
        for (i, (grpc, write)) in grpc.iter().zip(writes).enumerate() {
            let args = format!(
                "receive --grpc-address={grpc} --http-address={} --remote-write.address={write} \
                 --receive.capnproto-address={} --tsdb.path={}/{i} --label=replica=\"{i}\" \
                 --receive.local-endpoint={grpc} --receive.hashrings={ring} --receive.replication-factor=2",
                free(LISTEN_IP)?,
                free(LISTEN_IP)?,
                dir.display(),
            );
            receivers.push(start(&format!("receiver-{i}"), args)?);
        }
        let query = free(LISTEN_IP)?;
        let args = format!(
            "query --http-address={query} --grpc-address={} --endpoint={} --endpoint={} --query.replica-label=replica",
            free(LISTEN_IP)?,
            grpc[0],
            grpc[1],
        );
        Ok(Self { write: writes[0], query, receivers, _querier: start("querier", args)? })
    }

    fn history(&self, dir: &Path) -> Result<History> {
        let (write, query) = (format!("http://{}/api/v1/receive", self.write), format!("http://{}", self.query));
        let spec = json!({ "history": { "prometheus": { "writeUrl": write, "queryUrl": query, "tenant": "ours" } } });
        let file = dir.join("signals.yaml");
        std::fs::write(&file, format!("apiVersion: tidegate/v1\nkind: Signals\nname: test\nspec: {spec}\n"))?;
        Ok(History::open(&Settings::load(&file)?.history, dir, "one"))
    }
}

fn region() -> RegionName {
    RegionName::new("azure/westeurope").unwrap()
}

fn reading(at: i64) -> FeedReading {
    let fact = FeedFact::Region(region(), FeedValue::Spot(PicoDollars(41_600_000_000 + i128::from(at % 1_000))));
    FeedReading { fact, at: Wall(at - 1_500), available_at: Wall(at), fresh_until: Wall(at + HOUR) }
}

fn cost(end: i64, term: CostTerm) -> CostRecord {
    let (service, class, cost) = ("payroll".into(), "eu".into(), PicoDollars(123_456_789_012_345));
    CostRecord { start: Wall(end - HOUR), end: Wall(end), service, class, region: region(), term, cost }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicated_history_is_read_back_once_and_never_in_part() -> Result<()> {
    let program = match interop::program("thanos") {
        Ok(path) => path,
        Err(error) => return skip(&error.to_string()),
    };
    let dir = tempfile::tempdir()?;
    let mut thanos = Thanos::start(&program, dir.path())?;
    let history = thanos.history(dir.path())?;
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
    // Thanos's own deduplication would skip samples at such irregular times.
    let readings: Vec<FeedReading> = (0..40).map(|n| reading(now - 60_000 + n * n * 31)).collect();
    let costs = CostTerm::ALL.map(|term| cost(now - 1_000, term));
    history.record_readings(&readings);
    history.record_costs(&costs);
    until("Thanos takes the records", TIMEOUT, || async { Ok(history.flush().await?) }).await?;
    let read = || history.readings(Wall(now - 24 * HOUR), Wall(now));
    until("the querier has every record", TIMEOUT, || async {
        let found = read().await?;
        ensure!(found == readings, "{found:?}");
        Ok(())
    })
    .await?;
    ensure!(history.costs(Wall(now - HOUR), Wall(now)).await? == costs);

    history.record_readings(&[reading(now - 24 * HOUR)]);
    let refusal = history.flush().await.err();
    ensure!(refusal.as_ref().is_some_and(|error| error.cause == FeedErrorKind::Refused), "{refusal:?}");
    history.record_readings(&[reading(now + 1)]);
    until("writing resumes after a sample that is too old", TIMEOUT, || async { Ok(history.flush().await?) }).await?;
    ensure!(history.status().dropped == 1, "{:?}", history.status());

    thanos.receivers.pop();
    let after_loss = read().await;
    println!("after the loss of one receiver: {:?}", after_loss.as_ref().map(Vec::len));
    ensure!(after_loss.ok().is_none_or(|found| found == readings), "the export lacks records, and says nothing");
    Ok(())
}
