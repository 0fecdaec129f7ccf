//! `bench dns`: how fast DNS moves clients off a dead edge, whether a drain loses requests, and the accuracy and cost
//! of `dns-server`'s answers.
//!
//! The `xds-server` is outside the three clouds, except in `site-lost`. Links add no latency. `--runs N` sets the number
//! of outages and rounds (3), and `--only ROW` selects rows.
//!
//! Each resolver has eleven clients, which send five requests a second and never retry. A client keeps an answer for
//! exactly its TTL. The clients start a second apart, so one of them gets the dead edge's address within about a second
//! before the answers change. The worst possible age of an answer can add that second. Real clients that ignore TTLs or
//! keep dead connections take longer.
//!
//! The standby is fixed endpoints that can carry 1.6 times the EU demand, so no pod has to start. An empty answer, or
//! one that leads an EU name to a forbidden country, fails the benchmark.
//!
//! The DNS servers are asked every 20 ms.
//!
//! The fleet is that of the scenario `edge-lost`. A cloud is black-holed with its edge, backends, prober and DNS
//! server, and clients resolve through unbound, BIND and Knot Resolver. `query-cpu` is the median ratio of whole
//! processes under dnsperf at 20,000 UDP queries/s. `weight-error` compares 10,000 answers with weights of 50%, 30% and
//! 20%. With 0.4.0, it was 0.34 points, and no request was shed after the outage.

use super::entry::{self, EDGE_USELESS};
use super::testbed::ratio_row;
use super::{BenchOptions, BenchRunner, host_info, load_average, row};
use crate::schema::BenchRow;
use anyhow::{Context, Result, bail, ensure};
use std::time::Duration;
use tidegate_harness::deployment::dns::fleet::{CLIENT_RATE, EU_CLASS_COUNT, GROUPS, OPEN_CLASS};
use tidegate_harness::deployment::dns::traffic::POLL_INTERVAL;
use tidegate_harness::deployment::dns::{DnsDeployment, DnsOptions, PRIMARY, RESERVE, ThreeSites};
use tidegate_harness::dns::hierarchy::{self, NameServer};
use tidegate_harness::dns::query::resolve;
use tidegate_harness::dns::{DnsProgram, Recording, name_of};
use tidegate_harness::raw::RequestOutcome;
use tidegate_harness::timeline::Icon;

const ANSWERS_CHANGE: &str = "answers-change";
const WITHOUT_SERVERS: &str = "answers-change-no-servers";
const CLIENTS_RECOVER: &str = "clients-recover";
const SITE_LOST: &str = "site-lost";
const DRAIN_FAILED: &str = "drain-failed";
const SHED: &str = "shed-after-failover";
const WEIGHT_ERROR: &str = "weight-error";
const QUERY_CPU: &str = "query-cpu";
pub(super) const ROWS: [&str; 9] = [
    ANSWERS_CHANGE,
    WITHOUT_SERVERS,
    CLIENTS_RECOVER,
    SITE_LOST,
    EDGE_USELESS,
    DRAIN_FAILED,
    SHED,
    WEIGHT_ERROR,
    QUERY_CPU,
];

const WEIGHT_QUERIES: u32 = 10_000;
const CPU_QUERIES: u32 = 40_000;
const CPU_QUERIES_PER_SECOND: u32 = 20_000;
/// All queries come from one subnet. This limit is never reached, but its accounting still costs CPU time.
const RATE_LIMIT: u32 = 1_000_000;
/// How long the clients keep running after all have moved, so that the receiver's measured load reaches the plan.
const STEADY_TIME: Duration = Duration::from_secs(5);

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    ensure!(options.runs() > 0, "--runs must be at least 1");
    if let Some(reason) = DnsDeployment::unsupported()? {
        bail!("`bench dns` cannot run on this machine: {reason}");
    }
    let programs = [&DnsProgram::RESOLVERS[..], &[DnsProgram::Gdnsd, DnsProgram::Dnsperf]].concat();
    if let Some(missing) = DnsProgram::missing(&programs) {
        bail!("{missing}");
    }
    runner.machine = Some(host_info(load_average(), "namespaces"));

    let mut rows = Vec::new();
    if [ANSWERS_CHANGE, CLIENTS_RECOVER, SHED].iter().any(|id| options.includes(id)) {
        rows.extend(outages(runner, options.runs()).await?);
    }
    if options.includes(WITHOUT_SERVERS) {
        rows.push(outages_without_servers(runner, options.runs()).await?);
    }
    if options.includes(SITE_LOST) {
        rows.push(lost_sites(runner, options.runs()).await?);
    }
    if options.includes(EDGE_USELESS) {
        rows.push(entry::edge_useless(runner).await?);
    }
    if options.includes(DRAIN_FAILED) {
        rows.push(drain(runner).await?);
    }
    if options.includes(WEIGHT_ERROR) || options.includes(QUERY_CPU) {
        let mut dns = open(runner, DnsOptions { rate_limit: Some(RATE_LIMIT), ..DnsOptions::default() }).await?;
        rows.push(weight_error(&dns).await?);
        rows.push(query_cpu(&mut dns, runner, options.runs()).await?);
    }
    rows.retain(|row| options.includes(&row.id));
    rows.sort_by_key(|row| ROWS.iter().position(|id| *id == row.id));
    Ok(rows)
}

async fn open(runner: &mut BenchRunner, options: DnsOptions) -> Result<DnsDeployment> {
    let dir = runner.base.join(format!("run-{:02}", runner.runs));
    runner.runs += 1;
    let dns = DnsDeployment::start(options, &dir).await?;
    ensure!(dns.deployment.envoy.is_some(), "Envoy not found: run `cargo xtask setup` or set TIDEGATE_ENVOY");
    Ok(dns)
}

fn with_resolvers() -> DnsOptions {
    DnsOptions { resolvers: DnsProgram::RESOLVERS.to_vec(), ..DnsOptions::default() }
}

fn described(row: BenchRow, method: String) -> BenchRow {
    BenchRow { method: Some(method), ..row }
}

/// Saves the records beside the run's other raw files. A forbidden or empty answer fails the benchmark.
fn check_and_save(runner: &mut BenchRunner, dns: &DnsDeployment, recording: &Recording) -> Result<()> {
    if let Some(first) = recording.forbidden_answers().first() {
        runner.invariants_held = false;
        runner.timeline.log(Icon::Failed, &format!("an answer led to a forbidden country: {first}"));
    }
    if let Some(first) = recording.empty_answers().first() {
        runner.invariants_held = false;
        runner.timeline.log(Icon::Failed, &format!("a surviving DNS server gave an empty answer: {first}"));
    }
    tidegate_harness::raw::write_json(Some(&dns.deployment.options.runs.join("recording.json")), recording)
}

/// Keeps the fault out of step with the probes and with the clients' caches.
async fn wait_for_random_phase() {
    tokio::time::sleep(Duration::from_millis(rand::random_range(500..1_500))).await;
}

async fn outages(runner: &mut BenchRunner, runs: u32) -> Result<Vec<BenchRow>> {
    let mut changes = Vec::new();
    let mut recoveries = Vec::new();
    let mut shed = Vec::new();
    for run in 1..=runs {
        let dns = open(runner, with_resolvers()).await?;
        let traffic = dns.start_traffic().await?;
        wait_for_random_phase().await;
        dns.black_hole(&traffic)?;
        traffic.await_answers_change().await?;
        traffic.await_recovery().await?;
        tokio::time::sleep(STEADY_TIME).await;
        let recording = traffic.stop().await;
        check_and_save(runner, &dns, &recording)?;

        let changed_ms = recording.answers_change_ms().context("the answers changed back")?;
        let mut line = format!("outage {run} of {runs}: answers changed after {changed_ms} ms; clients recovered");
        for resolver in DnsProgram::RESOLVERS.map(DnsProgram::package) {
            let ms = recording.recovery_ms(resolver).with_context(|| format!("a client of {resolver} failed again"))?;
            line += &format!(" after {ms} ms behind {resolver},");
            recoveries.push(ms as f64);
        }
        runner.timeline.always(line.trim_end_matches(','));
        changes.push(changed_ms as f64);
        shed.push(recording.count(RequestOutcome::Shed) as f64);
    }

    let change_method = format!(
        "From black-holing a cloud with its edge, backends, prober and DNS server, until both other DNS servers answer \
         without that edge. They are asked every {} ms. The xds-server is outside the clouds. Worst run.",
        POLL_INTERVAL.as_millis()
    );
    let recovery_method = format!(
        "In the same outages, until the last client's first response after its last failure. unbound, BIND and Knot \
         Resolver each have {} clients, whose cached answers are a second apart in age, so the worst age may be \
         missed by that much. A client keeps an answer for its TTL of 10 s, and sends {CLIENT_RATE} requests a \
         second. Worst resolver of the worst run.",
        EU_CLASS_COUNT + 1
    );
    let shed_method = format!(
        "In the same outages, responses that a proxy marked as shed, until {} s after the last client moved. The \
         standby is fixed endpoints, not pods, and can carry 1.6 times the EU demand. Worst run.",
        STEADY_TIME.as_secs()
    );
    Ok(vec![
        described(row(ANSWERS_CHANGE.to_owned(), changes, "ms", None), change_method),
        described(row(CLIENTS_RECOVER.to_owned(), recoveries, "ms", None), recovery_method),
        described(row(SHED.to_owned(), shed, "requests", None), shed_method),
    ])
}

async fn outages_without_servers(runner: &mut BenchRunner, runs: u32) -> Result<BenchRow> {
    let mut changes = Vec::new();
    for run in 1..=runs {
        let mut dns = open(runner, DnsOptions::default()).await?;
        let traffic = dns.start_traffic().await?;
        wait_for_random_phase().await;
        dns.black_hole(&traffic)?;
        dns.kill_server().await;
        let ms = traffic.await_answers_change().await?;
        check_and_save(runner, &dns, &traffic.stop().await)?;
        runner.timeline.always(&format!("outage {run} of {runs} without servers: answers changed after {ms} ms"));
        changes.push(ms as f64);
    }
    let method = "The same outage, but the only xds-server is killed at the same moment, so the DNS servers must first \
                  notice its silence. No clients run. Worst run.";
    Ok(described(row(WITHOUT_SERVERS.to_owned(), changes, "ms", None), method.to_owned()))
}

async fn lost_sites(runner: &mut BenchRunner, runs: u32) -> Result<BenchRow> {
    let mut recoveries = Vec::new();
    for run in 1..=runs {
        for sites in ThreeSites::CASES {
            let case = format!("{} lost while {} leads", sites.lost, sites.leading);
            let recording = lose_site(runner, sites).await.with_context(|| case.clone())?;
            let mut line = format!("round {run} of {runs}, {case}: clients recovered");
            for resolver in DnsProgram::RESOLVERS.map(DnsProgram::package) {
                let recovery = recording.recovery_ms(resolver);
                let ms = recovery.with_context(|| format!("{case}: a client of {resolver} failed again"))?;
                line += &format!(" after {ms} ms behind {resolver},");
                recoveries.push(ms as f64);
            }
            runner.timeline.always(line.trim_end_matches(','));
        }
    }
    let method = "Each of three clouds has a server, an etcd member, a prober, an edge, a DNS server and backends, as \
                  plain processes without TLS. From black-holing one until the last client's first response after its \
                  last failure. Each cloud is lost with the leaders of Tidegate and etcd, and the busiest also without \
                  them. The clients are those of `clients-recover`. Worst resolver of the worst outage.";
    Ok(described(row(SITE_LOST.to_owned(), recoveries, "ms", None), method.to_owned()))
}

async fn lose_site(runner: &mut BenchRunner, sites: ThreeSites) -> Result<Recording> {
    let options = DnsOptions { three_sites: Some(sites), ..with_resolvers() };
    let ttl = options.ttl;
    let dns = open(runner, options).await?;
    let traffic = dns.start_traffic().await?;
    wait_for_random_phase().await;
    sites.check_leaders(&dns.deployment).await?;
    dns.black_hole(&traffic)?;
    sites.await_new_plan(&dns.deployment).await?;
    // A client whose edge survives can still fail when it next resolves its host.
    tokio::time::sleep(ttl).await;
    traffic.await_recovery().await?;
    tokio::time::sleep(STEADY_TIME).await;
    let recording = traffic.stop().await;
    check_and_save(runner, &dns, &recording)?;
    Ok(recording)
}

async fn drain(runner: &mut BenchRunner) -> Result<BenchRow> {
    let dns = open(runner, with_resolvers()).await?;
    let traffic = dns.start_traffic().await?;
    let group = format!("group:{}", PRIMARY.name);
    dns.operate(&["drain", &group]).await?;
    dns.await_shares(Some(PRIMARY)).await?;
    traffic.await_clients_at(RESERVE).await?;
    dns.operate(&["restore", &group]).await?;
    dns.await_shares(None).await?;
    traffic.await_clients_at(PRIMARY).await?;
    let recording = traffic.stop().await;
    check_and_save(runner, &dns, &recording)?;

    let unserved = recording.unserved_requests();
    for request in unserved.iter().take(10) {
        runner.timeline.always(&format!("drain: {request}"));
    }
    let method = "Requests that failed, were shed or did not resolve, from before the drain of a client group until \
                  every EU client had moved away and, after `restore`, back. The clients are those of \
                  `clients-recover`, and never retry. One run; the samples are its requests.";
    let row = row(DRAIN_FAILED.to_owned(), vec![unserved.len() as f64], "requests", None);
    Ok(described(row.with_samples(recording.requests.len()), method.to_owned()))
}

async fn weight_error(dns: &DnsDeployment) -> Result<BenchRow> {
    let server = dns.name_servers().swap_remove(0);
    let addresses = GROUPS.map(|group| dns.addresses(group));
    let mut counts = [0_u32; GROUPS.len()];
    for _ in 0..WEIGHT_QUERIES {
        let answer = resolve(server.address, &name_of(OPEN_CLASS)).await?;
        let first = answer.addresses.first().context("an answer was empty")?;
        let group = addresses.iter().position(|own| own.contains(first)).context("an answer had an unknown address")?;
        counts[group] += 1;
    }
    let mut worst: f64 = 0.0;
    for (group, count) in GROUPS.iter().zip(counts) {
        let percent = f64::from(count) * 100.0 / f64::from(WEIGHT_QUERIES);
        worst = worst.max((percent - f64::from(group.percent)).abs());
    }
    let weights = GROUPS.map(|group| group.percent);
    let method = format!(
        "The largest difference between a group's share of {WEIGHT_QUERIES} answers from one DNS server and its \
         weight. The weights were {weights:?}, and the counts {counts:?}."
    );
    let row = row(WEIGHT_ERROR.to_owned(), vec![worst], "points", None);
    Ok(described(row.with_samples(WEIGHT_QUERIES as usize), method))
}

async fn query_cpu(dns: &mut DnsDeployment, runner: &BenchRunner, runs: u32) -> Result<BenchRow> {
    dns.start_gdnsd().await?;
    let dns_server = dns.name_servers().swap_remove(0);
    let gdnsd = hierarchy::provider(&dns.deployment.network);
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for round in 1..=runs {
        let own = microseconds_per_query(dns, &dns_server).await?;
        let baseline = microseconds_per_query(dns, &gdnsd).await?;
        runner.timeline.always(&format!("round {round} of {runs}: {own:.2} µs per query, gdnsd {baseline:.2} µs"));
        ours.push(own);
        theirs.push(baseline);
    }
    let method = format!(
        "User and system time of the whole process, while dnsperf sends {CPU_QUERIES} UDP queries for a weighted name \
         at {CPU_QUERIES_PER_SECOND} a second. Both servers also probe the edges, and dns-server's rate limiter is on. \
         Median ratio of interleaved rounds; the peer's value is in µs."
    );
    let row = BenchRow { id: QUERY_CPU.to_owned(), ..ratio_row(QUERY_CPU, &ours, "gdnsd", &theirs) };
    Ok(described(row, method))
}

async fn microseconds_per_query(dns: &DnsDeployment, server: &NameServer) -> Result<f64> {
    let queries = dns.deployment.paths.file("queries.txt");
    std::fs::write(&queries, format!("{} A\n", name_of(OPEN_CLASS)))?;
    let queries = queries.display().to_string();
    let flags = format!("-s {} -n {CPU_QUERIES} -Q {CPU_QUERIES_PER_SECOND} -t 1 -d", server.address);
    let args: Vec<&str> = flags.split(' ').chain([queries.as_str()]).collect();

    let process = dns.process(&server.name)?;
    let before = process.cpu_seconds()?;
    let printed = dns.run_tool(DnsProgram::Dnsperf, &args).await?.printed;
    let seconds = process.cpu_seconds()? - before;
    // The line is `Response codes: NOERROR 40000 (100.00%)`.
    let answered = printed.split_whitespace().skip_while(|word| *word != "NOERROR").nth(1);
    let answered: u32 = answered.and_then(|count| count.parse().ok()).unwrap_or(0);
    ensure!(answered >= CPU_QUERIES / 100 * 99, "{} did not answer 99 % of the queries:\n{printed}", server.name);
    Ok(seconds * 1e6 / f64::from(answered))
}
