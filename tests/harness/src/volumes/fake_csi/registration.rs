//! Registers the fake driver with the kubelet, where the real `node-driver-registrar` does not run.

use super::DRIVER;
use crate::grpc::frame;
use crate::wait::until_some;
use anyhow::Result;
use prost::Message;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

pub(in crate::volumes) const REGISTRY: &str = "/var/lib/kubelet/plugins_registry";

#[derive(Message)]
struct PluginInfo {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    endpoint: String,
    #[prost(string, repeated, tag = "4")]
    versions: Vec<String>,
}

/// Tells the kubelet to call the socket `endpoint`, once that exists.
pub(super) async fn serve(endpoint: String) -> Result<()> {
    let exists = || async { Path::new(&endpoint).exists().then_some(()) };
    until_some("the endpoint listens", Duration::from_secs(120), exists).await?;
    std::fs::create_dir_all(REGISTRY)?;
    let listener = UnixListener::bind(format!("{REGISTRY}/{DRIVER}-reg.sock"))?;
    loop {
        let (socket, _) = listener.accept().await?;
        tokio::spawn(answer_registration(socket, endpoint.clone()));
    }
}

/// Answers every call with the `PluginInfo`, which the kubelet also accepts as the empty reply to its second call.
/// This writes HTTP/2 frames itself, because here the kubelet's `:authority` is a path, which hyper rejects.
async fn answer_registration(mut socket: UnixStream, endpoint: String) -> Result<()> {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    let (end_stream, ack, end_headers) = (1, 1, 4);
    let encode = |kind: u8, flags: u8, stream: &[u8], payload: &[u8]| {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], stream, payload].concat()
    };
    let (kind, versions) = ("CSIPlugin".into(), vec!["1.0.0".into()]);
    let info = frame(&PluginInfo { kind, name: DRIVER.into(), endpoint, versions });
    socket.read_exact(&mut [0; b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".len()]).await?;
    socket.write_all(&encode(SETTINGS, 0, &[0; 4], &[])).await?;
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).await?;
        socket.read_exact(&mut vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize]).await?;
        let (kind, flags, stream) = (head[3], head[4], &head[5..]);
        if kind == SETTINGS && flags != ack {
            socket.write_all(&encode(SETTINGS, ack, stream, &[])).await?;
        } else if kind == DATA && flags == end_stream {
            let headers = encode(HEADERS, end_headers, stream, b"\x88\0\x0ccontent-type\x10application/grpc");
            let trailers = encode(HEADERS, end_headers | end_stream, stream, b"\0\x0bgrpc-status\x010");
            socket.write_all(&[headers, encode(DATA, 0, stream, &info), trailers].concat()).await?;
        }
    }
}
