//! The application's users. Each request opens a connection, and none is retried.

use super::wait_until;
use anyhow::{Result, ensure};
use reqwest::{Client, RequestBuilder};
use std::net::Ipv4Addr;
use std::time::Duration;
use tidegate_e2e::Load;

/// Longer than a route's timeout, so that a failure shows the proxy's answer.
const REQUEST_LIMIT: Duration = Duration::from_secs(20);
const INTERVAL: Duration = Duration::from_millis(200);
/// So many answers in a row from one region are unlikely while another has a share.
const STREAK: usize = 30;

fn client() -> Result<Client> {
    let builder = Client::builder().no_proxy().pool_max_idle_per_host(0).timeout(REQUEST_LIMIT);
    Ok(builder.build()?)
}

fn request(client: &Client, address: Ipv4Addr) -> RequestBuilder {
    client.get(format!("http://{address}/"))
}

/// Waits until a load balancer forwards requests.
pub(super) async fn until_answering(address: Ipv4Addr) -> Result<()> {
    let client = client()?;
    wait_until(&format!("{address} answers"), || async {
        request(&client, address).send().await?.error_for_status()?;
        Ok(())
    })
    .await
}

/// Waits until the pods in `region` answer every request to `address`.
pub(super) async fn until_served_by(address: Ipv4Addr, region: &str) -> Result<()> {
    let client = client()?;
    wait_until(&format!("{region} serves the clients of {address}"), || async {
        for _ in 0..STREAK {
            let answer = request(&client, address).send().await?.error_for_status()?.text().await?;
            ensure!(answer.contains(region), "{answer}");
        }
        Ok(())
    })
    .await
}

/// Steady requests to several load balancers.
pub(super) struct Clients(Vec<Load>);

impl Clients {
    pub(super) fn start(addresses: &[Ipv4Addr]) -> Result<Self> {
        let client = client()?;
        Ok(Self(addresses.iter().map(|address| Load::repeat(request(&client, *address), INTERVAL)).collect()))
    }

    pub(super) async fn expect_no_failure(self) -> Result<()> {
        for load in self.0 {
            let (sent, failed) = load.counts();
            println!("{failed} of {sent} requests failed");
            load.expect_no_failure().await?;
        }
        Ok(())
    }
}
