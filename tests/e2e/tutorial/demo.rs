//! Tests of `tidegate demo`.

use super::{User, has_curl};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;
use tidegate_e2e::{Process, skip, until};

const DEMO_TIMEOUT: Duration = Duration::from_secs(300);
const LINES_MAX: usize = 40;

/// Starts the demo, and waits until it has printed `text`. Its temporary files go to the user's `tmp`.
async fn run_until(user: &User, flags: &str, text: &str) -> Result<Process> {
    user.run("mkdir tmp").await?;
    // A minimal container has no CA certificates, and the demo needs none.
    let variables = "TMPDIR=$HOME/tmp SSL_CERT_FILE=/dev/null SSL_CERT_DIR=$HOME/missing";
    let demo = user.spawn(&format!("env {variables} tidegate demo --port {} {flags}", user.port))?;
    let has_ended = |printed: String| printed.contains(text) || printed.contains("tidegate: ");
    until(text, DEMO_TIMEOUT, || async { has_ended(demo.printed()).then_some(()).context(demo.printed()) }).await?;
    ensure!(demo.printed().contains(text), "{}", demo.printed());
    Ok(demo)
}

/// Counts the processes that run in the user's home directory, as the demo and its children do.
fn process_count(user: &User) -> Result<usize> {
    let home = user.home.path().canonicalize()?;
    let entries = fs::read_dir("/proc")?.flatten();
    Ok(entries.filter(|entry| fs::read_link(entry.path().join("cwd")).is_ok_and(|dir| dir == home)).count())
}

async fn interrupt(user: &User, mut demo: Process, exit_code: i32) -> Result<()> {
    ensure!(process_count(user)? > 1);
    demo.signal(Signal::SIGINT)?;
    ensure!(demo.wait_for_exit(DEMO_TIMEOUT).await?.code() == Some(exit_code), "{}", demo.printed());
    ensure!(process_count(user)? == 0, "a process was left behind");
    ensure!(user.run("ls -A tmp").await?.is_empty(), "files were left behind");
    Ok(())
}

#[tokio::test]
async fn demo_passes_in_forty_lines_and_keeps_the_console_open() -> Result<()> {
    if !has_curl() {
        return skip("this test needs curl");
    }
    let user = User::new()?;
    let demo = run_until(&user, "--stay", "Ctrl-C").await?;
    let printed = demo.printed();
    ensure!(printed.contains("Every check passed") && printed.contains("simulated"), "{printed}");
    ensure!(printed.lines().count() <= LINES_MAX, "{printed}");
    let console = printed.split_whitespace().find(|word| word.contains("/console/#token=")).context("no console")?;
    ensure!(user.run(&format!("curl -sf '{console}'")).await?.contains("<html"));
    user.until_prints("tidegate drains", "azure").await?;
    interrupt(&user, demo, 0).await
}

#[tokio::test]
async fn demo_fails_if_an_order_reaches_the_forbidden_backend() -> Result<()> {
    if !has_curl() {
        return skip("this test needs curl");
    }
    let user = User::new()?;
    let mut demo = run_until(&user, "", "Clients send").await?;
    // The request bypasses the proxy, so only the backend's own log can reveal it.
    let answer = user.run(&format!("curl -s -H 'x-demo-request: 0' http://127.0.0.1:{}/orders", user.port + 1)).await?;
    ensure!(answer == "Hello from gcp/us-east4\n", "{answer}");
    let status = demo.wait_for_exit(DEMO_TIMEOUT).await?;
    ensure!(status.code() == Some(1) && demo.printed().contains("and 1 of the orders"), "{}", demo.printed());
    ensure!(process_count(&user)? == 0, "a process was left behind");
    Ok(())
}

#[tokio::test]
async fn interrupted_demo_leaves_nothing_and_claims_no_success() -> Result<()> {
    let user = User::new()?;
    let demo = run_until(&user, "", "Clients send").await?;
    interrupt(&user, demo, 130).await
}

#[tokio::test]
async fn demo_names_the_fix_for_a_taken_port_or_a_missing_program() -> Result<()> {
    let user = User::new()?;
    let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, user.port))?;
    user.expect_error(&format!("tidegate demo --port {}", user.port), "omit --port").await?;
    user.expect_error(&format!("tidegate demo --api-port {}", user.port), "pass another --api-port").await?;
    user.expect_error("cp $(command -v tidegate) . && PATH= ./tidegate demo", "xds-server is neither beside").await
}
