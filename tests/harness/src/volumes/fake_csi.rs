//! The node plugin of a fake CSI driver whose volumes are directories. It speaks the real protocol, and runs in the
//! node's namespaces.

use crate::demo::grpc::frame;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::Command;

pub(super) const DRIVER: &str = "fake.csi.tidegate.invalid";
pub(super) const DRIVER_SOCKET: &str = "/run/csi-driver.sock";
pub(super) const GATE_SOCKET: &str = "/run/csi-gate.sock";
const REGISTRY: &str = "/var/lib/kubelet/plugins_registry";

/// The kubelet's `PluginInfo`. With the first two fields alone, it is CSI's `GetPluginInfoResponse`.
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

/// The fields of a request by number. Which of them are paths depends on the method.
#[derive(Message)]
struct VolumeRequest {
    #[prost(string, tag = "1")]
    volume_id: String,
    #[prost(bytes, tag = "2")]
    second: Vec<u8>,
    #[prost(string, tag = "3")]
    staging_path: String,
    #[prost(bytes, tag = "4")]
    fourth: Vec<u8>,
}

/// Serves the volumes in `disks` until it is killed. It registers `endpoint` with the kubelet, which is its own
/// socket or that of `csi-gate`.
pub(crate) async fn serve(disks: PathBuf, endpoint: String) -> Result<()> {
    let driver = UnixListener::bind(DRIVER_SOCKET)?;
    let register = async {
        let exists = || async { Path::new(&endpoint).exists().then_some(()) };
        crate::wait::until_some("the endpoint listens", std::time::Duration::from_secs(120), exists).await?;
        std::fs::create_dir_all(REGISTRY)?;
        let listener = UnixListener::bind(format!("{REGISTRY}/{DRIVER}-reg.sock"))?;
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(answer_registration(socket, endpoint.clone()));
        }
        Ok(())
    };
    tokio::try_join!(accept(driver, &disks), register).map(drop)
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

async fn accept(listener: UnixListener, disks: &Path) -> Result<()> {
    loop {
        let (socket, disks) = (listener.accept().await?.0, disks.to_owned());
        let service = hyper::service::service_fn(move |request| respond(request, disks.clone()));
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(socket), service));
    }
}

async fn respond(
    request: Request<Incoming>,
    disks: PathBuf,
) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>> {
    let method = request.uri().path().rsplit('/').next().unwrap_or("").to_owned();
    let body = request.into_body().collect().await?.to_bytes();
    let result = call(&method, body.get(5..).unwrap_or_default(), &disks).await;
    println!("{} {method}: {:?}", crate::clock::now_ns(), result.as_ref().map(|_| "OK"));
    let (status, message) = match result {
        Ok(Some(message)) => ("0", Some(Frame::data(message))),
        Ok(None) => ("12", None),
        Err(_) => ("13", None),
    };
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", status.parse()?);
    let frames = futures::stream::iter(message.into_iter().chain([Frame::trailers(trailers)]).map(Ok));
    Ok(Response::builder().header("content-type", "application/grpc").body(StreamBody::new(frames))?)
}

/// Returns the framed response, or `None` if the method is not implemented.
async fn call(method: &str, body: &[u8], disks: &Path) -> Result<Option<Bytes>> {
    Ok(Some(match method {
        "GetPluginInfo" => frame(&PluginInfo { kind: DRIVER.into(), name: "1".into(), ..PluginInfo::default() }),
        "NodeGetInfo" => frame(&"node".to_owned()),
        // capabilities { rpc { type: STAGE_UNSTAGE_VOLUME } }
        "NodeGetCapabilities" => frame(&1_u32.encode_to_vec().encode_to_vec()),
        "GetPluginCapabilities" | "Probe" => frame(&()),
        "NodeStageVolume" | "NodePublishVolume" | "NodeUnpublishVolume" | "NodeUnstageVolume" => {
            let request = VolumeRequest::decode(body)?;
            match method {
                "NodeStageVolume" => mount(&disks.join(request.volume_id), &request.staging_path).await?,
                "NodePublishVolume" => mount(request.staging_path.as_ref(), str::from_utf8(&request.fourth)?).await?,
                _ => unmount(str::from_utf8(&request.second)?).await?,
            }
            frame(&())
        }
        _ => return Ok(None),
    }))
}

fn is_mounted(path: &str) -> Result<bool> {
    Ok(std::fs::read_to_string("/proc/self/mountinfo")?.lines().any(|line| line.split(' ').nth(4) == Some(path)))
}

async fn mount(source: &Path, target: &str) -> Result<()> {
    ensure!(source.is_dir(), "no volume {}", source.display());
    if !is_mounted(target)? {
        std::fs::create_dir_all(target)?;
        crate::process::output(Command::new("mount").arg("--bind").arg(source).arg(target)).await?;
    }
    Ok(())
}

async fn unmount(target: &str) -> Result<()> {
    if is_mounted(target)? {
        crate::process::output(Command::new("umount").arg(target)).await?;
        std::fs::remove_dir(target).context(target.to_owned())?;
    }
    Ok(())
}
