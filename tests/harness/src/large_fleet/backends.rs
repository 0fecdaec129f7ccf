//! The endpoints and reference hosts of a large fleet, served by four listeners.
//!
//! Each provider has one port, on which it listens for every loopback address. A response's body is the address that
//! was called. The responder parses no HTTP, because it shares the processor with the programs that are measured.

use super::layout::Layout;
use anyhow::{Result, ensure};
use nix::net::if_::InterfaceFlags;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

const BACKLOG: u32 = 4_096;
const REQUEST_BYTES_MAX: usize = 2_048;

type DeadEndpoints = Arc<Mutex<BTreeSet<IpAddr>>>;

#[derive(Debug)]
pub(super) struct Backends {
    ports: [u16; 3],
    /// By provider: the task that owns its listener and connections. Empty while the provider is dead.
    providers: [JoinSet<()>; 3],
    _references: JoinSet<()>,
    dead: DeadEndpoints,
}

impl Backends {
    pub(super) fn start(layout: &Layout) -> Result<Self> {
        // Proxies keep a connection open to every endpoint that they have used.
        crate::raise_open_file_limit()?;
        let mut references = JoinSet::new();
        references.spawn(accept(listen(layout.reference_port)?, DeadEndpoints::default()));
        let mut backends = Self {
            ports: layout.backend_ports,
            providers: Default::default(),
            _references: references,
            dead: DeadEndpoints::default(),
        };
        for provider in 0..backends.ports.len() {
            backends.start_provider(provider)?;
        }
        Ok(backends)
    }

    pub(super) fn start_provider(&mut self, provider: usize) -> Result<()> {
        let listener = listen(self.ports[provider])?;
        self.providers[provider].spawn(accept(listener, Arc::clone(&self.dead)));
        Ok(())
    }

    /// Closes the provider's connections, and refuses new ones.
    pub(super) async fn kill_provider(&mut self, provider: usize) {
        self.providers[provider].shutdown().await;
    }

    /// From now on, the endpoint closes the connection instead of answering a request.
    pub(super) fn kill_endpoint(&self, address: Ipv4Addr) {
        crate::lock(&self.dead).insert(IpAddr::V4(address));
    }

    pub(super) fn start_endpoint(&self, address: Ipv4Addr) {
        crate::lock(&self.dead).remove(&IpAddr::V4(address));
    }
}

/// Listens on all addresses. Fails unless loopback is the only network, so that no other host can connect.
fn listen(port: u16) -> Result<TcpListener> {
    for interface in nix::ifaddrs::getifaddrs()? {
        let is_up = interface.flags.contains(InterfaceFlags::IFF_UP);
        let is_loopback = interface.flags.contains(InterfaceFlags::IFF_LOOPBACK);
        let name = interface.interface_name;
        ensure!(is_loopback || !is_up, "`{name}` is up: a large fleet must run in a network namespace of its own");
    }
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::UNSPECIFIED, port).into())?;
    Ok(socket.listen(BACKLOG)?)
}

async fn accept(listener: TcpListener, dead: DeadEndpoints) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                connections.spawn(respond(socket, Arc::clone(&dead)));
            }
            Err(error) => {
                eprintln!("a backend cannot accept a connection: {error}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Answers requests without a body, one at a time, until the client closes the connection.
async fn respond(mut socket: TcpStream, dead: DeadEndpoints) -> std::io::Result<()> {
    let address = socket.local_addr()?.ip();
    let body = address.to_string();
    let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let mut request = [0; REQUEST_BYTES_MAX];
    let mut filled = 0;
    loop {
        let count = socket.read(&mut request[filled..]).await?;
        let is_dead = crate::lock(&dead).contains(&address);
        if count == 0 || is_dead {
            return Ok(());
        }
        filled += count;
        if request[..filled].ends_with(b"\r\n\r\n") {
            socket.write_all(response.as_bytes()).await?;
            filled = 0;
        }
    }
}
