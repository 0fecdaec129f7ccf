//! `health-prober measure`: how late probes start and what they cost, on this machine.
//!
//! The targets run in a process of their own, so that only the prober's CPU is counted.

use crate::engine::{Engine, EngineSinks};
use crate::metrics::Metrics;
use crate::probe::connectors;
use anyhow::Context;
use nix::sys::resource::{UsageWho, getrusage};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tidegate_detector::gossip::task::Clock;
use tidegate_detector::probe::{ProbeList, Target, Tuning};
use tidegate_domain::{CheckKind, CheckOptions, HealthCheck, Millis, Revision};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tonic_health::server::health_reporter;

const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\nconnection: close\r\n\r\nok\n";

/// How targets are probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Protocol {
    Http,
    Grpc,
}
impl Protocol {
    fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Grpc => "grpc",
        }
    }
    fn kind(self) -> CheckKind {
        match self {
            Self::Http => CheckKind::Http { path: "/healthz".to_owned(), tls: false, host: None },
            Self::Grpc => CheckKind::Grpc { service: String::new(), tls: false, host: None },
        }
    }
}

/// Serves `count` targets on loopback, prints their ports on one line, and exits when stdin closes.
pub(crate) async fn serve(count: usize, by: Protocol) -> anyhow::Result<()> {
    let mut serving = tokio::task::JoinSet::new();
    let mut ports = Vec::new();
    // The server reports SERVING for as long as the reporter lives.
    let (_reporter, health) = health_reporter();
    for _ in 0..count {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        ports.push(listener.local_addr()?.port().to_string());
        let server = Server::builder().add_service(health.clone());
        serving.spawn(async move {
            match by {
                Protocol::Http => answer(listener).await,
                Protocol::Grpc => {
                    server.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap_or_default()
                }
            }
        });
    }
    println!("{}", ports.join(" "));
    tokio::task::spawn_blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink())).await??;
    serving.shutdown().await;
    Ok(())
}

async fn answer(listener: TcpListener) {
    let mut head = [0; 1024];
    while let Ok((mut stream, _)) = listener.accept().await {
        if stream.read(&mut head).await.is_ok() {
            let _ = stream.write_all(ANSWER).await;
        }
    }
}

fn cpu() -> nix::Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_SELF)?;
    let time = |t: nix::sys::time::TimeVal| {
        let micros = t.tv_sec() * 1_000_000 + t.tv_usec();
        Duration::from_micros(u64::try_from(micros).unwrap_or(0))
    };
    Ok(time(usage.user_time()) + time(usage.system_time()))
}

pub(crate) fn loopback_target(endpoint: String, port: u16, check: HealthCheck) -> Target {
    Target { endpoint, host: "127.0.0.1".to_owned(), port, check, assigned: true, sample: Vec::new(), tls: None }
}

/// Probes `count` targets every 500 ms for `seconds`, then prints lateness and CPU use.
pub(crate) async fn run(count: usize, seconds: u64, by: Protocol) -> anyhow::Result<()> {
    let program = std::env::current_exe().context("cannot find this program's path")?;
    let mut child = tokio::process::Command::new(program)
        .args(["serve-targets", "--targets", &count.to_string(), "--by", by.as_str()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut line = String::new();
    BufReader::new(child.stdout.take().context("output of the targets")?).read_line(&mut line).await?;
    let ports: Vec<u16> = line.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    let kind = by.kind();
    let interval = Millis(500);
    let timeout = Millis(1_000);
    let check = HealthCheck {
        kind,
        interval,
        timeout,
        unhealthy_after: 3,
        healthy_after: 2,
        user_path: None,
        options: CheckOptions::default(),
    };
    let target = |(i, port): (usize, &u16)| loopback_target(format!("target-{i}"), *port, check.clone());
    let targets = ports.iter().enumerate().map(target).collect();
    let list = ProbeList { revision: Revision([1; 32]), targets, references: vec![], peers: vec![], sweep: None };
    let (_keep, lists) = watch::channel(Some(Arc::new(list)));
    let metrics = Arc::new(Metrics::new()?);
    let (lateness_tx, mut lateness_rx) = mpsc::unbounded_channel();
    let lateness = Box::new(move |micros| _ = lateness_tx.send(micros));
    let sinks = EngineSinks { report: Box::new(|_| {}), lateness };
    let engine = Engine::new(Clock::start(), Tuning::default(), Arc::clone(&metrics), connectors()?, sinks);
    let measured = async {
        // Warm up, and discard the samples from that time.
        tokio::time::sleep(Duration::from_secs(2)).await;
        while lateness_rx.try_recv().is_ok() {}
        let before = cpu()?;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let spent = cpu()? - before;
        let mut late: Vec<u64> = std::iter::from_fn(|| lateness_rx.try_recv().ok()).collect();
        late.sort_unstable();
        anyhow::Ok((spent, late))
    };
    let (spent, late) = tokio::select! {
        () = engine.run(lists) => unreachable!("the probe loop has no end"),
        result = measured => result?,
    };
    let percentile = |percent: usize| {
        let index = (late.len() * percent / 100).min(late.len().saturating_sub(1));
        late.get(index).copied().unwrap_or(0)
    };
    let ms = |micros: u64| Duration::from_micros(micros).as_secs_f64() * 1e3;
    let share = spent.as_secs_f64() / Duration::from_secs(seconds).as_secs_f64() * 100.0;
    println!("targets {count} · by {} · interval 500 ms · {seconds} s · {} probes started", by.as_str(), late.len());
    println!(
        "start lateness  p50 {:.1} ms  p99 {:.1} ms  max {:.1} ms",
        ms(percentile(50)),
        ms(percentile(99)),
        ms(percentile(100))
    );
    println!("cpu  {share:.1} % of one core");
    for result_label in ["ok", "connect", "timeout", "status", "protocol", "still_running", "voided", "too_far"] {
        println!("  {result_label:14} {}", metrics.probes.with_label_values(&[result_label]).get());
    }
    child.kill().await.context("stopping the targets")
}
