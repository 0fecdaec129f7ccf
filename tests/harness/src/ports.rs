//! Reserves ports for child processes, safely across test processes that run in parallel.
//!
//! A port that the kernel picks is free again before the child binds it, so any socket may take it in between. These
//! ports lie below the ephemeral range instead, and a file lock keeps other tests away until this process exits.

use anyhow::{Context, Result, bail};
use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

const PORTS: Range<u16> = 12_000..20_000;

/// Reserves a port that is free for both TCP and UDP on `ip`.
pub fn reserve(ip: IpAddr) -> Result<SocketAddr> {
    static LOCKS: Mutex<Vec<File>> = Mutex::new(Vec::new());
    let dir = std::env::temp_dir().join(format!("tidegate-ports-{}", nix::unistd::geteuid()));
    fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    // Each process starts at a different offset, so it rarely gets a port whose last user is still shutting down.
    let start = std::process::id() as usize * 61 % PORTS.len();
    for port in PORTS.cycle().skip(start).take(PORTS.len()) {
        let (address, lock) = (SocketAddr::new(ip, port), File::create(dir.join(port.to_string()))?);
        if lock.try_lock().is_ok() && TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
            LOCKS.lock().unwrap_or_else(PoisonError::into_inner).push(lock);
            return Ok(address);
        }
    }
    bail!("no free port on {ip} in {PORTS:?}")
}

/// Reserves a port on 127.0.0.1.
pub fn free_address() -> Result<SocketAddr> {
    reserve(Ipv4Addr::LOCALHOST.into())
}
