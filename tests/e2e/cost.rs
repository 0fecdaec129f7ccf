//! Cost end to end: from an HTTP feed to a move and its CLI output, cost state across a restart, and eviction notices.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal::SIGTERM;
use std::fs;
use tidegate_api::tokens::{Role, new_token};
use tidegate_api::{AccountLine, CostReport, WhatIf};
use tidegate_domain::{Millis, PicoDollars, Signal};
use tidegate_e2e::process::{Process, program};
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{Remote, Stand, until};
use tidegate_feeds::{Kind, fake::FakeFeeds};

/// 100 instances, 60 of them initially in `one/a`. Moving 20 costs $2.
const PRICES: [(&str, &str, &str); 5] = [
    ("Economics", "economics", "tariffs: none, hour: 12s"),
    ("Pool", "one/a", "listPrice: $1, spotShare: 100 %"),
    ("Pool", "two/b", "listPrice: $1, spotShare: 100 %"),
    ("Workload", "shop/eu", "perMachine: 1 rps, overlap: 6min"),
    ("Budget", "shop", "total: $2"),
];

fn spot(cents: u64) -> Signal {
    Signal::Spot(PicoDollars::DOLLAR.part(cents, 100))
}

async fn says(stand: &Stand, args: &[&str], words: &str) -> Result<()> {
    until(words, PATIENCE, || async {
        let said = stand.tidegate(args)?;
        ensure!(said.contains(words), "{said}");
        Ok(())
    })
    .await
}

async fn restart(stand: &mut Stand) -> Result<()> {
    stand.server.signal(SIGTERM)?;
    stand.server.end(PATIENCE).await?;
    stand.restart_server()?;
    stand.whole().await
}

fn price(stand: &Stand, prices: [(&str, &str, &str); 5]) -> Result<()> {
    let document =
        |(kind, name, spec)| format!("---\napiVersion: tidegate/v1\nkind: {kind}\nname: {name}\nspec: {{ {spec} }}\n");
    fs::write(stand.file("fleet/prices.yaml"), prices.map(document).concat())?;
    stand.tidegate(&["config", "reload", "--reason", "prices"]).map(drop)
}

fn account(stand: &Stand) -> Result<AccountLine> {
    let mut report: CostReport = serde_json::from_str(&stand.tidegate(&["cost", "report", "-o", "json"])?)?;
    report.accounts.pop().context("no account")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_price_moves_traffic_once_it_pays_and_a_notice_at_once() -> Result<()> {
    let (mut stand, fake) = (Stand::start().await?, FakeFeeds::start().await?);
    fake.set("one/a", spot(30));
    fake.set("two/b", spot(40));
    let file =
        fake.write_settings(&stand.file(""), &[(Kind::AwsSpot, &["one/a", "two/b"])], Millis(200), Millis(60_000))?;
    stand.server_flags = vec![format!("--signals={}", file.display())];
    let (token, line) = new_token("shop-b-0", Role::Machine, None).map_err(anyhow::Error::msg)?;
    fs::write(stand.file("tokens"), fs::read_to_string(stand.file("tokens"))? + &line)?;
    // Copying gives the file the permissions that a secret needs.
    fs::copy(stand.file("token-admin"), stand.file("token-machine"))?;
    fs::write(stand.file("token-machine"), token)?;
    restart(&mut stand).await?;
    says(&stand, &["cost", "feeds"], "the spot price of one/a: the fleet has no such pool").await?;
    price(&stand, PRICES)?;
    says(&stand, &["cost", "explain", "shop"], "100 rps, $34.00 an hour").await?;

    let foreseen: WhatIf = serde_json::from_str(&stand.tidegate(&["plan", "--price", "one=4x", "-o", "json"])?)?;
    let cost = foreseen.cost.context("no outlook")?;
    ensure!(
        (cost.moves.len(), cost.hourly_at_once_micros, cost.hourly_end_micros) == (1, 88_000_000, 72_000_000),
        "{cost:?}"
    );
    fake.set("one/a", spot(120));
    says(&stand, &["cost", "explain", "shop/eu"], "100 rps, $72.00 an hour").await?;
    ensure!(stand.share("two/b").await? == 6_000);
    says(&stand, &["cost", "report"], "1 for $2.00").await?;
    says(&stand, &["status"], "shop is over its budget").await?;
    fake.set("one/a", spot(1));
    says(&stand, &["cost", "feeds"], "$0.01 is too far from its `listPrice`").await?;
    fake.set("one/a", spot(120));

    let before = account(&stand)?;
    restart(&mut stand).await?;
    let after = account(&stand)?;
    ensure!(after.moves == 1 && after.paid_micros >= before.paid_micros, "{before:?} became {after:?}");
    ensure!(after.best_micros < after.paid_micros && after.paid_micros <= after.bound_micros, "{after:?}");
    exported(&stand)?;
    evicted(&stand, &fake).await?;
    stand.tidegate(&["replay", "all"]).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_takes_over_has_the_books_and_makes_the_move_that_was_due() -> Result<()> {
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let (mut stand, mut prices) = (Stand::several(&remote).await?, PRICES);
    (prices[1].2, prices[2].2) = ("listPrice: $1.20", "listPrice: $0.40");
    stand.tidegate(&["automation", "pause", "--only", "economic", "--reason", "not yet"])?;
    price(&stand, prices)?;
    let follower = format!("--server=http://{}", stand.others[0].api);
    says(&stand, &["cost", "explain", "shop", &follower], "paused").await?;
    until("a notice that reached one server is not reported as reaching all", PATIENCE, || async {
        let out = stand.cli(&["notice", "withdraw", "shop-b-0", "--reason", "it stays", &follower])?;
        ensure!(String::from_utf8_lossy(&out.stderr).contains("1 of 3 servers were notified"), "{out:?}");
        Ok(())
    })
    .await?;
    stand.server.kill_nine()?;
    says(&stand, &["automation", "resume", "--only", "economic", "--reason", "now"], "").await?;
    says(&stand, &["cost", "explain", "shop"], "100 rps, $72.00 an hour").await?;
    // Do not check the number of moves: on an overloaded host, regions briefly turn gray and lose traffic.
    until("the move and the cost of the pause are both recorded", PATIENCE, || async {
        let books = account(&stand)?;
        ensure!(books.moves > 0 && books.forgone_micros != 0 && books.paid_micros <= books.bound_micros, "{books:?}");
        Ok(())
    })
    .await?;
    stand.tidegate(&["replay", "all"]).map(drop)
}

/// Checks that the exported history matches the cost state and contains the move once.
fn exported(stand: &Stand) -> Result<()> {
    let booked = || account(stand).map(|account| account.paid_micros as f64 / 1e6);
    let paid = booked()?;
    stand.tidegate(&["cost", "export", &stand.file("out").display().to_string(), "--last", "2d"])?;
    let costs = fs::read_to_string(stand.file("out/costs.csv"))?;
    let sum = |such: &str| -> Result<f64> {
        let rows = costs.lines().skip(1).filter(|row| row.contains(such));
        rows.map(|row| Ok(row.rsplit(',').next().unwrap_or_default().parse::<f64>()?)).sum()
    };
    ensure!(sum(",migration,")? == 2.0 && sum(",two,b,b,Migration")? == 2.0, "{costs}");
    // Ticks without a price, just after startup, appear only in the history.
    ensure!((paid * 0.8..booked()? * 1.5).contains(&sum("")?), "{paid} were paid: {costs}");
    ensure!(fs::read_to_string(stand.file("out/readings.csv"))?.contains(",one/a,spot,1.2"));
    Ok(())
}

async fn evicted(stand: &Stand, fake: &FakeFeeds) -> Result<()> {
    for args in
        [&["status"][..], &["notice", "watch", "shop-b-1", "--cloud", "aws", "--metadata", &fake.url(Kind::AwsNotices)]]
    {
        let out = stand.cli_as("token-machine", args)?;
        ensure!(!out.status.success() && String::from_utf8_lossy(&out.stderr).contains("TG-1002"), "{out:?}");
    }
    let mut args = ["notice", "watch", "shop-b-0", "--cloud=aws"].map(str::to_owned).to_vec();
    args.push(format!("--metadata={}", fake.notices_url(Kind::AwsNotices, "shop-b-0")));
    args.push(format!("--server=http://127.0.0.1:1,http://{}", stand.api));
    args.push(format!("--token-file={}", stand.file("token-machine").display()));
    fake.evict("shop-b-0", Millis(120_000));
    let _watcher = Process::start(&program("tidegate")?, &args, &stand.file("watcher.log"))?;
    says(stand, &["audit"], "eviction notice reported by shop-b-0").await?;
    stand.tidegate(&["notice", "give", "shop-b-1", "--reason", "it goes too"])?;
    says(stand, &["cost", "explain", "shop"], "100 rps, $120.00 an hour").await?;
    stand.tidegate(&["notice", "withdraw", "shop-b-1", "--reason", "it stays"])?;
    until("one notice is left", PATIENCE, || async {
        ensure!(stand.get("/metrics").await?.contains("tidegate_cost_endpoints_evicted 1"));
        Ok(())
    })
    .await
}
