//! A fake CSI driver whose volumes and snapshots are directories. It speaks the real protocol, and runs in the node's
//! namespaces.

mod controller;
mod node;
pub(super) mod registration;

use crate::grpc::frame;
use anyhow::Result;
use bytes::Bytes;
use controller::Controller;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::UnixListener;
use tonic::Status;

pub(super) const DRIVER: &str = "fake.csi.tidegate.invalid";
pub(super) const DRIVER_SOCKET: &str = "/run/csi-driver.sock";
pub(super) const GATE_SOCKET: &str = "/run/csi-gate.sock";
/// The length of the flag and the size that precede a gRPC message.
const PREFIX_BYTES: usize = 5;
/// A type of plugin capability.
const CONTROLLER_SERVICE: u32 = 1;

/// A framed response message.
type Reply = Result<Bytes, Status>;

#[derive(Message)]
struct PluginInfo {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    vendor_version: String,
}

/// The capabilities of the plugin, the controller or the node, which have the same shape.
#[derive(Message)]
struct Capabilities {
    #[prost(message, repeated, tag = "1")]
    all: Vec<Capability>,
}

#[derive(Message)]
struct Capability {
    /// A message whose only field is the type.
    #[prost(message, optional, tag = "1")]
    kind: Option<u32>,
}

fn capabilities(kinds: &[u32]) -> Bytes {
    let all = kinds.iter().map(|kind| Capability { kind: Some(*kind) }).collect();
    frame(&Capabilities { all })
}

fn decode<M: Message + Default>(body: &[u8]) -> Result<M, Status> {
    M::decode(body).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Refuses a request that lacks a required field.
fn require(field: &str, is_given: bool) -> Result<(), Status> {
    if is_given { Ok(()) } else { Err(Status::invalid_argument(format!("{field} is required"))) }
}

async fn run(command: &mut tokio::process::Command) -> Result<(), Status> {
    let result = crate::process::output(command).await;
    result.map(drop).map_err(|error| Status::internal(format!("{error:#}")))
}

/// Serves the volumes in `disks` until it is killed. If there is an `endpoint`, it is registered with the kubelet. That
/// is the driver's own socket or that of `csi-gate`.
pub(crate) async fn serve(disks: PathBuf, endpoint: Option<String>) -> Result<()> {
    std::fs::create_dir_all(&disks)?;
    let calls = accept(UnixListener::bind(DRIVER_SOCKET)?, Arc::new(Controller::new(disks)));
    match endpoint {
        Some(endpoint) => tokio::try_join!(calls, registration::serve(endpoint)).map(drop),
        None => calls.await,
    }
}

async fn accept(listener: UnixListener, controller: Arc<Controller>) -> Result<()> {
    loop {
        let (socket, _) = listener.accept().await?;
        let controller = Arc::clone(&controller);
        let service = hyper::service::service_fn(move |request| respond(request, Arc::clone(&controller)));
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(socket), service));
    }
}

async fn respond(
    request: Request<Incoming>,
    controller: Arc<Controller>,
) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await?.to_bytes();
    let message = body.get(PREFIX_BYTES..).unwrap_or_default();
    let reply = match path.trim_start_matches("/csi.v1.").split_once('/') {
        Some(("Identity", method)) => identity(method),
        Some(("Controller", method)) => controller.call(method, message).await,
        Some(("Node", method)) => node::call(method, message, &controller.disks).await,
        _ => Err(Status::unimplemented(&path)),
    };
    let status = reply.as_ref().err().cloned().unwrap_or_else(|| Status::ok(""));
    println!("{} {path}: {:?} {}", crate::clock::now_ns(), status.code(), status.message());
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers)?;
    let frames = reply.map(Frame::data).into_iter().chain([Frame::trailers(trailers)]);
    let body = StreamBody::new(futures::stream::iter(frames.map(Ok)));
    Ok(Response::builder().header("content-type", "application/grpc").body(body)?)
}

fn identity(method: &str) -> Reply {
    match method {
        "GetPluginInfo" => Ok(frame(&PluginInfo { name: DRIVER.into(), vendor_version: "1".into() })),
        "GetPluginCapabilities" => Ok(capabilities(&[CONTROLLER_SERVICE])),
        "Probe" => Ok(frame(&())),
        _ => Err(Status::unimplemented(method)),
    }
}
