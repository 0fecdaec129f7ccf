//! The global store on a real etcd and a real Consul.

mod conformance;
pub(crate) mod consul;

use anyhow::Result;
use std::sync::Arc;
use tidegate_e2e::TestEtcd;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_conforms() -> Result<()> {
    let Some(cluster) = TestEtcd::start().await? else { return Ok(()) };
    let open = move |prefix: &str| Ok(tidegate_global::over(cluster.open(prefix)?));
    tokio::task::spawn_blocking(move || conformance::run(&open)).await?
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consul_conforms() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let Some(consul) = consul::start(dir.path(), &serde_json::json!({})).await? else { return Ok(()) };
    // Nothing listens on the first address, so every handle has to move on.
    let (dead, live) = (tidegate_harness::ports::reserve([127, 0, 0, 1].into())?, consul.clients()[0]);
    let open = move |prefix: &str| -> Result<conformance::Handle> {
        Ok(Arc::new(tidegate_store_consul::Consul::new(format!("consul://{dead},{live}{prefix}").parse()?)?))
    };
    tokio::task::spawn_blocking(move || conformance::run(&open)).await?
}
