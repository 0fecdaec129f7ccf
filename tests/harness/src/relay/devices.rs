//! The relay's I/O: one TUN device per site, and one thread that forwards packets until the [`Relay`] is dropped.
//!
//! A device may be moved into another namespace while its descriptor stays here.

use super::queue::{DelayQueue, Delays, RelayCounters};
use crate::lock;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::future::pending;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio_tun::Tun;

/// Packet buffer size. No device has an MTU above 1,500.
const PACKET_MAX: usize = 2_048;

/// A site's attachment to the relay.
#[derive(Debug, Clone)]
pub(crate) struct RelayPort {
    /// Name of the device, 15 bytes at most.
    pub device: String,
    /// Addresses of the site.
    pub addresses: Vec<Ipv4Addr>,
}

/// The running relay.
#[derive(Debug)]
pub struct Relay {
    queue: Arc<Mutex<DelayQueue>>,
    /// Dropped to end the thread.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Relay {
    /// Creates the devices and starts the thread. Needs root. Loss is deterministic for a given `seed` and packet
    /// sequence.
    pub(crate) fn open(ports: &[RelayPort], delays: Delays, seed: u64) -> Result<Self> {
        let mut sites = BTreeMap::new();
        for (i, port) in ports.iter().enumerate() {
            sites.extend(port.addresses.iter().map(|a| (*a, i)));
        }
        let queue = Arc::new(Mutex::new(DelayQueue::new(sites, delays, seed)));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let devices = {
            // A device registers with the reactor that is current when it is created.
            let _reactor = runtime.enter();
            ports.iter().map(|w| device(&w.device).map(Arc::new)).collect::<Result<Vec<_>>>()?
        };
        let (stop, stopped) = oneshot::channel();
        let shared = Arc::clone(&queue);
        let thread = std::thread::Builder::new().name("relay".to_owned()).spawn(move || {
            raise_priority();
            runtime.block_on(async {
                tokio::select! {
                    _ = stopped => {}
                    () = forward(&devices, &shared) => {}
                }
            });
        })?;
        Ok(Self { queue, stop: Some(stop), thread: Some(thread) })
    }

    /// Sets UDP packet loss, in basis points.
    pub fn set_loss(&self, bps: u32) {
        lock(&self.queue).set_loss(bps);
    }

    /// Packet counters so far.
    pub fn counts(&self) -> RelayCounters {
        lock(&self.queue).counts
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Lets this thread run before the processes whose packets it carries.
///
/// It stands for the wires, but competes for a processor with dozens of busy threads. Whenever it waits, every link is
/// slow at once, and Tidegate rightly reports the service as impaired everywhere. A host that forbids the change leaves
/// the priority as it is.
fn raise_priority() {
    let thread = nix::unistd::gettid().to_string();
    let _ = std::process::Command::new("renice").args(["-n", "-15", "-p", &thread]).output();
}

fn device(name: &str) -> Result<Tun> {
    let made = Tun::builder().name(name).close_on_exec().build();
    let made = made.with_context(|| format!("no TUN device `{name}`: is /dev/net/tun here, and are you root?"))?;
    made.into_iter().next().with_context(|| format!("no TUN device `{name}`"))
}

/// Reads from every device and writes packets as they become due. Never returns.
async fn forward(devices: &[Arc<Tun>], queue: &Arc<Mutex<DelayQueue>>) {
    let (start, arrived) = (Instant::now(), Arc::new(Notify::new()));
    let now = move || u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
    // One task per device. In a shared task, the first busy device would use up the scheduling budget and starve the
    // others.
    let _readers: JoinSet<()> =
        devices.iter().map(|device| read(Arc::clone(device), Arc::clone(queue), Arc::clone(&arrived), now)).collect();
    loop {
        loop {
            let next = lock(queue).due(now());
            let Some((site, packet)) = next else { break };
            // If the device's namespace is gone, treat the packet as lost.
            if let Some(device) = devices.get(site) {
                let _ = device.try_send(&packet);
            }
        }
        let next = lock(queue).next_due();
        let wait = async {
            match next {
                Some(at) => tokio::time::sleep_until((start + Duration::from_nanos(at)).into()).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = wait => {}
            () = arrived.notified() => {}
        }
    }
}

async fn read(device: Arc<Tun>, queue: Arc<Mutex<DelayQueue>>, arrived: Arc<Notify>, now: impl Fn() -> u64) {
    let mut packet = [0_u8; PACKET_MAX];
    loop {
        match device.recv(&mut packet).await {
            Ok(length) => {
                let mut queue = lock(&queue);
                let due_before = queue.next_due();
                queue.enqueue(&packet[..length], now());
                // Most packets queue behind others, and then the forwarder's timer is still right.
                if queue.next_due() != due_before {
                    arrived.notify_one();
                }
            }
            // The device is not up yet or its namespace is gone. Back off rather than spin.
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}
