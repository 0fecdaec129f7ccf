//! A backend that stops answering while nobody has found it down, behind routes with the default settings.

use crate::resources as xds;
use crate::support::*;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const PAGES: [&str; 3] = ["/cart", "/orders/1", "/help"];
/// Enough requests for each page that lateness is rare for it.
const WARM_UP: usize = 60 * PAGES.len();

struct Fleet {
    serving: Backend,
    standby: Backend,
    server: Server,
    edge: edge_proxy::Edge,
    _state: tempfile::TempDir,
}

impl Fleet {
    /// Its edge has learned that every page is quick, and then its backend hangs.
    async fn hanging() -> Self {
        let (serving, standby) = (Backend::healthy().await, Backend::healthy().await);
        let ring = xds::TestLocality { priority: 1, ..azure(10_000, standby.address) };
        let server = Server::with_default_routes(&[aws(10_000, serving.address), ring], 600_000).await;
        let (_state, edge) = fresh_edge(&server).await;
        for user in 0..WARM_UP {
            assert_eq!(send_as(public(&edge), "GET", user).await, 200);
        }
        serving.set_behavior(BackendBehavior::Hang);
        Self { serving, standby, server, edge, _state }
    }

    /// Sends requests that hang, and waits until they have arrived.
    async fn leave_waiting(&self, method: &'static str, users: usize) -> JoinSet<u16> {
        let received = || self.serving.count() + self.serving.posts.load(Ordering::SeqCst);
        let before = received();
        let mut waiting = JoinSet::new();
        for user in 0..users {
            waiting.spawn(send_as(public(&self.edge), method, user));
        }
        until("the requests have arrived", || async { received() == before + users as u64 }).await;
        waiting
    }
}

async fn send_as(to: SocketAddr, method: &'static str, user: usize) -> u16 {
    let cookie = format!("session={user}");
    send(to, method, PAGES[user % PAGES.len()], &[CLAIM, ("cookie", &cookie)], "").await.status
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hung_backend_is_left_and_its_waiting_reads_are_rescued_but_no_write_is_repeated() {
    let fleet = Fleet::hanging().await;
    let _writes = fleet.leave_waiting("POST", 3).await;
    let reads = fleet.leave_waiting("GET", 6).await;
    assert_eq!(reads.join_all().await, [200; 6]);
    assert_eq!(metric(&fleet.edge, &["retries_total", "overdue"]).await, 6);
    assert_eq!(fleet.standby.posts.load(Ordering::SeqCst), 0);

    assert_eq!(send_as(public(&fleet.edge), "POST", 7).await, 200);
    assert_eq!(metric(&fleet.edge, &["detours_total", "azure", "reads"]).await, 1);

    fleet.serving.set_behavior(BackendBehavior::Answer);
    until("a trial ends the verdict", || async {
        assert_eq!(send_as(public(&fleet.edge), "GET", 0).await, 200);
        metric(&fleet.edge, &["ejected_endpoints"]).await == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overdue_read_is_not_repeated_without_a_verdict_and_fails_if_its_client_leaves() {
    let fleet = Fleet::hanging().await;
    let mut client = TcpStream::connect(public(&fleet.edge)).await.unwrap();
    let request = format!("GET /cart HTTP/1.1\r\nhost: payroll.example\r\n{}: {}\r\n\r\n", CLAIM.0, CLAIM.1);
    client.write_all(request.as_bytes()).await.unwrap();
    // Beyond the time at which a verdict would have it sent again. That nothing happens is no condition to await.
    tokio::time::sleep(Duration::from_millis(5_500)).await;
    drop(client);
    until("it is reported as failed", || async { fleet.server.loads.requests() == (WARM_UP as u64 + 1, 1) }).await;
    until("its try is reported as failed", || async { fleet.server.loads.of("aws/eu-central-1").errors == 1 }).await;
    assert_eq!(fleet.standby.count(), 0);
}
