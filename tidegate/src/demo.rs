//! `tidegate demo`: writes a fleet as `init` does, runs it as `dev` does, and disturbs it under load.
//!
//! Every figure comes from the demo's clients and backends. None comes from the server, which is what is being judged.
//!
//! The exit code is 0 if every check passed, and 130 after Ctrl-C. It is 1 if a check failed or the fleet could not
//! start, and the directory then stays with the logs, if a process had started.
//!
//! After the kill, the proxy retries in another permitted region even before the probers have voted. The cost page
//! shows a loss, because it compares with having stayed in the cloud that died.

mod checks;
mod load;
mod scenario;

use crate::args::demo::Demo;
use crate::args::dev::Dev;
use crate::args::{Global, Output};
use crate::dev::{self, Session};
use crate::failure::{Failure, INTERRUPTED};
use crate::init;
use crate::ui::out;
use load::Load;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::pin::pin;
use tokio::signal::unix::{SignalKind, signal};

/// The proxy's port is drawn from this range, so that two demos can start together. It lies above the ports that `init`
/// suggests, and below those that Linux gives to outgoing connections.
const PORTS: Range<u16> = 20_000..32_000;

pub(crate) async fn demo(global: &Global, args: &Demo) -> Result<u8, Failure> {
    if global.output == Output::Json {
        return Err(Failure::usage(
            "the demo has no JSON output",
            "omit -o json; the exit code tells whether it passed",
        ));
    }
    let mut interrupted = pin!(interruption_or_hangup()?);
    // Holding the API's port while the fleet's ports are chosen keeps it from becoming one of them.
    let api_reservation = args.api_port.and_then(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok());
    let port = proxy_port(args.port)?;
    let dir = tempfile::Builder::new().prefix("tidegate-demo-").tempdir().map_err(|error| {
        Failure::new(format!("cannot create a temporary directory: {error}"), "set TMPDIR to a writable directory")
    })?;
    init::write_demo_fleet(dir.path(), &scenario::REGIONS, port)?;
    drop(api_reservation);
    let dev_args = Dev::new(dir.path().to_owned(), args.api_port.unwrap_or(0));
    let session = Session::open(global, &dev_args)?;
    let mut children = session.children();
    let mut load = Load::new(port)?;

    let mut outcome = tokio::select! {
        outcome = scenario::run(&session, &mut children, &mut load, dir.path()) => outcome.map(|()| 0),
        () = &mut interrupted => Err(Failure::new("the demo was interrupted", "").with_code(INTERRUPTED)),
    };
    if outcome.is_ok() && args.stay {
        out!("\nProxy:   http://127.0.0.1:{port}{}", init::ORDER_PATH);
        outcome = tokio::select! {
            outcome = session.stay(&mut children) => outcome,
            () = interrupted => Ok(0),
        };
    }
    drop(load);
    session.stop(&mut children).await;
    if outcome.as_ref().is_err_and(|failure| failure.code != INTERRUPTED) {
        eprintln!("The fleet stays in {}, with any logs in .tidegate/logs.", dir.keep().display());
    }
    outcome
}

/// Closing the terminal must remove the temporary directory too.
fn interruption_or_hangup() -> Result<impl Future<Output = ()>, Failure> {
    let interrupted = dev::interruption()?;
    let mut hangup =
        signal(SignalKind::hangup()).map_err(|error| Failure::new(format!("cannot handle signals: {error}"), ""))?;
    Ok(async move {
        tokio::select! {
            () = interrupted => {}
            _ = hangup.recv() => {}
        }
    })
}

fn proxy_port(requested: Option<u16>) -> Result<u16, Failure> {
    let Some(port) = requested else { return Ok(init::free_ports(rand::random_range(PORTS), 1)?[0]) };
    match TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
        Ok(_) => Ok(port),
        Err(error) => {
            Err(Failure::new(format!("cannot listen on port {port}: {error}"), "omit --port, or pass another one"))
        }
    }
}
