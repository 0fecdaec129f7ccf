//! Entry point: command line, logging, runtime and signal handling.

use edge_proxy::{Args, Edge};
use tidegate_process::shutdown_signal;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    // mimalloc asks for huge pages, which makes unused parts of buffers resident.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_thp_disable(true);
    let args = tidegate_process::command_line::parse::<Args>();
    args.check()?;
    tidegate_process::log::init(args.log_format, "info,pingora=error");
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(args.threads()).enable_all().build()?;
    let done = runtime.block_on(run(&args));
    // Aborts any requests that outlived the grace period. Open sessions write their access log lines as they are dropped.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    done
}

async fn run(args: &Args) -> anyhow::Result<()> {
    let shutdown = shutdown_signal()?;
    let edge = Edge::start(args).await?;
    shutdown.await;
    tracing::info!(grace = ?args.drain_grace, "draining");
    if edge.shutdown(args.drain_grace).await {
        tracing::info!("every request finished");
    } else {
        tracing::warn!("the grace period has ended; closing the remaining requests");
    }
    Ok(())
}
