//! `dns-server` starts from its saved table, while no server answers.

use super::{Release, V0_3, V0_4, Workspace, enter_own_network, free_address};
use anyhow::{Context, Result};
use std::net::SocketAddr;
use tidegate_e2e::testbed::{LISTEN_IP, TIMEOUT, admin_page};
use tidegate_e2e::until;
use tokio::net::{TcpListener, UdpSocket};

/// Asks `server` for the IPv4 addresses of `name`, and returns the raw response.
async fn query(server: SocketAddr, name: &str) -> Result<Vec<u8>> {
    const HEADER_WITH_ONE_QUESTION: [u8; 12] = [0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    const TYPE_A_CLASS_IN: [u8; 4] = [0, 1, 0, 1];
    let mut message = HEADER_WITH_ONE_QUESTION.to_vec();
    for label in name.split('.').chain([""]) {
        message.push(u8::try_from(label.len())?);
        message.extend(label.bytes());
    }
    message.extend(TYPE_A_CLASS_IN);

    let socket = UdpSocket::bind((LISTEN_IP, 0)).await?;
    socket.send_to(&message, server).await?;
    let mut response = [0; 512];
    let length = tokio::time::timeout(TIMEOUT, socket.recv(&mut response)).await??;
    Ok(response[..length].to_vec())
}

#[tokio::test]
async fn dns_server_answers_from_its_saved_table() -> Result<()> {
    // It probes the edge's address in the table.
    enter_own_network()?;
    check_dns_server(V0_3).await?;
    check_dns_server(V0_4).await
}

async fn check_dns_server(release: Release) -> Result<()> {
    let workspace = Workspace::new(release)?;
    workspace.copy("dns", "state")?;
    let silent_server = TcpListener::bind(free_address()?).await?;
    let listen = free_address()?;
    let metrics = free_address()?;
    let args = format!(
        "--name dns-1 --state-dir ./state --server http://{} --listen {listen} --metrics {metrics}",
        silent_server.local_addr()?
    );
    let dns = workspace.start("dns-server", &args)?;
    let ready = until("the table is loaded", TIMEOUT, || admin_page(metrics, "/readyz"));
    ready.await.with_context(|| dns.printed())?;
    let page = admin_page(metrics, "/metrics").await?;
    assert!(page.lines().any(|line| line == "tidegate_dns_table_generation 15"), "{page}");

    // A record ends with its TTL, the length of its address, and the address.
    let edge = query(listen, "eu.gslb.shop.test").await?;
    assert!(edge.ends_with(&[0, 0, 0, 20, 0, 4, 127, 0, 98, 30]), "{edge:?}");
    let name_server = query(listen, "ns2.gslb.shop.test").await?;
    assert!(name_server.ends_with(&[127, 0, 98, 52]), "{name_server:?}");
    Ok(())
}
