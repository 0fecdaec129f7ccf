//! A node with a managed volume and no witness, reduced to its requests for a lease. Only servers can keep it writing.

use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use std::time::Duration;
use tidegate_global::GlobalStore;
use tidegate_proto::v1::LeaseRequest;
use tidegate_proto::v1::volume_leases_client::VolumeLeasesClient;
use tidegate_volumes::{Fence, RecordStore, VolumeRecord};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};

const WORKLOAD: &str = "payroll/ledger";
const CLUSTER: &str = "aws-de";
/// Shorter than the wait for a dead older server, so it lapses unless servers renew it without a leader.
const LEASE: Duration = Duration::from_secs(4);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct FakeNode {
    renewals: watch::Receiver<Renewals>,
    /// Aborted on drop.
    _task: JoinSet<()>,
}

#[derive(Clone, Copy)]
struct Renewals {
    /// When the last request that was granted had been sent. The lease counts from then.
    last: Instant,
    longest_gap: Duration,
}

impl FakeNode {
    /// Records the node's cluster as the holder, and renews its lease at any of `servers`.
    pub(super) fn start(store: &dyn GlobalStore, servers: Vec<SocketAddr>) -> Result<Self> {
        let lease_ms = u64::try_from(LEASE.as_millis())?;
        let records = RecordStore { store, workload: WORKLOAD };
        let stored = records.read()?;
        let record = VolumeRecord {
            incarnation: stored.incarnation,
            epoch: 1,
            holder: CLUSTER.to_owned(),
            holder_epoch: 1,
            fence: Fence { lease_ms, longest_ms: lease_ms, ..Fence::default() },
            ..VolumeRecord::default()
        };
        records.write(&stored, record, None)?.context("the record has changed")?;
        let (sender, renewals) = watch::channel(Renewals { last: Instant::now(), longest_gap: Duration::ZERO });
        let mut task = JoinSet::new();
        task.spawn(keep_renewing(servers, sender));
        Ok(Self { renewals, _task: task })
    }

    /// Fails if the lease has ever lapsed.
    pub(super) fn check_lease(&self) -> Result<()> {
        let Renewals { last, longest_gap } = *self.renewals.borrow();
        let gap = longest_gap.max(last.elapsed());
        println!("the longest time between two renewals of the volume's lease: {gap:.1?}");
        ensure!(gap < LEASE, "the volume's lease of {LEASE:?} lapsed");
        Ok(())
    }
}

async fn keep_renewing(servers: Vec<SocketAddr>, renewals: watch::Sender<Renewals>) {
    let mut ticks = interval(RENEWAL_INTERVAL);
    for server in servers.into_iter().cycle() {
        loop {
            ticks.tick().await;
            let sent = Instant::now();
            let Ok(Ok(())) = timeout(REQUEST_TIMEOUT, renew(server)).await else { break };
            renewals.send_modify(|renewals| {
                renewals.longest_gap = renewals.longest_gap.max(renewals.last.elapsed());
                renewals.last = sent;
            });
        }
    }
}

async fn renew(server: SocketAddr) -> Result<()> {
    let request = LeaseRequest {
        cluster: CLUSTER.to_owned(),
        workload: WORKLOAD.to_owned(),
        epoch: 1,
        session: "node/1".to_owned(),
        ..LeaseRequest::default()
    };
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{server}"))?.connect().await?;
    VolumeLeasesClient::new(channel).renew(request).await?;
    Ok(())
}
