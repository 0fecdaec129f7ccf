//! Runs real etcd on loopback with the flags that its chart renders.
//!
//! In etcd-io/etcd at c34dc7ee0, `Dockerfile` gives the program's path, `scripts/release.sh` the image's name,
//! `CHANGELOG/CHANGELOG-3.5.md` the default tag, and `server/etcdserver/bootstrap.go` the meaning of the two states.

use super::{ROOT, TIMEOUT, User};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::net::Ipv4Addr;
use tidegate_e2e::{Process, skip, until};
use tidegate_harness::paths::{tool, tools};
use tidegate_harness::ports::reserve;

/// Issues a member's certificate, and returns its flags with the pod's paths and addresses replaced.
async fn prepare(user: &User, members: &str, name: &str, ip: Ipv4Addr) -> Result<Vec<String>> {
    user.run(&format!("tidegate pki issue server {name} --san {ip}")).await?;
    let chart = format!("{ROOT}/deploy/helm/tidegate-etcd --set name={name},clusterToken=test,{members}");
    user.run(&format!("helm lint --strict {chart}")).await?;
    let mut rendered = user.run(&format!("helm template {chart}")).await?.replace("0.0.0.0", &ip.to_string());
    let pem = format!("pki/{name}.pem");
    for (in_pod, here) in [
        ("/etc/tidegate/tls/tls.crt", pem.as_str()),
        ("/etc/tidegate/tls/tls.key", pem.as_str()),
        ("/etc/tidegate/tls/ca.crt", "pki/ca.pem"),
        ("/var/lib/etcd/data", name),
    ] {
        rendered = rendered.replace(in_pod, &user.path(here).to_string_lossy());
    }
    Ok(rendered.lines().filter_map(|line| line.trim().strip_prefix("- --")).map(|flag| format!("--{flag}")).collect())
}

fn start(user: &User, name: &str, flags: &[String], state: &str) -> Result<Process> {
    let env = [("ETCD_INITIAL_CLUSTER_STATE".to_owned(), state.to_owned())];
    Process::start_with(&tool("etcd").context("no etcd")?, flags, &env, &user.path(&format!("{name}.{state}.log")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_form_a_cluster_and_an_emptied_one_starts_no_other() -> Result<()> {
    if tool("etcd").is_none() || !tools().join("helm/bin/helm").exists() {
        return skip("no `etcd` or `helm`: run `cargo xtask setup`");
    }
    let user = User::new()?;
    // The chart's ports are fixed, so the addresses are made from a number that no other test has.
    let [high, low] = reserve(Ipv4Addr::LOCALHOST.into())?.port().to_be_bytes();
    let ip = |number: u8| Ipv4Addr::new(127, 100 + high, low, number);
    let members = format!("members.m1={},members.m2={},members.m3={}", ip(1), ip(2), ip(3));
    user.run("tidegate pki init").await?;
    let first_flags = prepare(&user, &members, "m1", ip(1)).await?;
    let second_flags = prepare(&user, &members, "m2", ip(2)).await?;
    let mut first = start(&user, "m1", &first_flags, "new")?;
    let mut second = start(&user, "m2", &second_flags, "new")?;

    let client = reqwest::Client::builder().no_proxy().timeout(TIMEOUT).build()?;
    let url = format!("http://{}:2381/health", ip(1));
    let ready = until("the readiness probe passes", TIMEOUT, || async {
        ensure!(client.get(&url).send().await?.status().is_success(), "no quorum");
        Ok(())
    });
    ready.await.with_context(|| first.log_tail())?;

    first.kill().await;
    second.kill().await;
    fs::remove_dir_all(user.path("m1"))?;
    let mut emptied = start(&user, "m1", &first_flags, "existing")?;
    emptied.wait_for_exit(TIMEOUT).await?;
    ensure!(emptied.printed().contains("cannot fetch cluster info"), "{}", emptied.log_tail());
    Ok(())
}
