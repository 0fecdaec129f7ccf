//! What is particular to Consul: late writes, TLS and ACLs.

use crate::etcd::{certificates, private};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{skip, until};
use tidegate_global::GlobalStore;
use tidegate_harness::consul::Consul as Datacenter;
use tidegate_store::{Op, StoreError, Txn, UnavailableReason, WriteEffect};
use tidegate_store_consul::{Consul, ConsulAccess, ConsulLocation};

/// Starts one server. Returns `None` if Consul is missing and not required.
pub(crate) async fn start(dir: &Path, settings: &Value) -> Result<Option<Datacenter>> {
    if Datacenter::program().is_none() {
        return skip("Consul is required: run `cargo xtask setup`").map(|()| None);
    }
    Ok(Some(Datacenter::on_loopback(dir, 1, settings).await?))
}

fn put(key: &str) -> Txn {
    Txn::of(vec![Op::put(key, "value")])
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_that_a_read_did_not_show_is_never_applied() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let Some(consul) = start(dir.path(), &json!({})).await? else { return Ok(()) };
    // This agent takes a request, and passes it on only after the client has given up.
    let (stalled, live) = (TcpListener::bind("127.0.0.1:0")?, consul.clients()[0]);
    let open = |agents: String| anyhow::Ok(Consul::new(format!("consul://{agents}").parse()?)?);
    let (store, other) = (open(format!("{},{live}", stalled.local_addr()?))?, open(live.to_string())?);
    let check = move || {
        let error = store.txn(put("late")).err().context("the stalled agent answered")?;
        ensure!(error.changed() == WriteEffect::Perhaps && store.get("late")?.is_none(), "{error}");
        let (mut request, mut status, mut upstream) = (Vec::new(), String::new(), TcpStream::connect(live)?);
        stalled.accept()?.0.read_to_end(&mut request)?;
        upstream.write_all(&request)?;
        BufReader::new(upstream).read_line(&mut status)?;
        ensure!(status.contains("409") && store.get("late")?.is_none(), "{status}");
        ensure!(other.txn(put("other"))?.succeeded && store.txn(put("own"))?.succeeded, "the fence stops no new write");
        Ok(())
    };
    tokio::task::spawn_blocking(check).await?
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn access_needs_the_certificate_and_the_token() -> Result<()> {
    let (dir, https) = (tempfile::tempdir()?, tidegate_harness::ports::reserve([127, 0, 0, 1].into())?);
    let tls = certificates(dir.path())?;
    let settings = json!({
        "ports": {"https": https.port()}, "verify_incoming_https": true,
        "ca_file": tls.ca, "cert_file": tls.certificate, "key_file": tls.key,
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": "right"}},
    });
    let Some(_consul) = start(dir.path(), &settings).await? else { return Ok(()) };
    let token = private(&dir.path().join("token"), "right\n")?;
    let identity = Some((tls.certificate, tls.key));
    let access = ConsulAccess { ca: Some(tls.ca), identity, token: Some(token.clone()), insecure_plaintext: false };
    let open = |access| anyhow::Ok(Consul::new(ConsulLocation { access, ..format!("consul://{https}").parse()? })?);
    let is_denied = |store: &Consul| {
        let errors = [store.get("key").err(), store.range("").err(), store.txn(put("key")).err()];
        errors
            .iter()
            .all(|error| matches!(error, Some(StoreError::Unavailable { reason: UnavailableReason::Denied, .. })))
    };
    let store = open(access.clone())?;
    until("Consul has set up its ACLs", TIMEOUT, || async { Ok(store.txn(put("key"))?) }).await?;
    ensure!(is_denied(&open(ConsulAccess { token: None, ..access.clone() })?), "keys must not just look absent");
    ensure!(open(ConsulAccess { identity: None, ..access.clone() })?.get("key").is_err());
    private(&token, "wrong")?;
    let renewed = open(access)?;
    ensure!(is_denied(&renewed));
    private(&token, "right")?;
    ensure!(renewed.get("key")?.is_some(), "the token file is read again");
    Ok(())
}
