//! Forwards gRPC calls from the kubelet's socket to the driver's, without re-encoding them.
//!
//! The h2 crate resets a call whose `:authority` is a socket path. The kubelet sends `localhost` since Kubernetes 1.26.

use crate::csi::{self, PluginInfo, PublishRequest, StageRequest, UnpublishRequest};
use crate::gate::Gate;
use crate::pod::Target;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tonic::Status;
use tonic::body::Body;

const STAGE: &str = "/csi.v1.Node/NodeStageVolume";
const PUBLISH: &str = "/csi.v1.Node/NodePublishVolume";
const UNPUBLISH: &str = "/csi.v1.Node/NodeUnpublishVolume";
/// gRPC's default limit, and the prefix of a message.
const REQUEST_BYTES_MAX: usize = (4 << 20) + 5;

/// The socket of the real CSI driver.
#[derive(Debug, Clone)]
pub(crate) struct Driver(pub(crate) PathBuf);

impl Driver {
    fn error(&self, error: impl std::fmt::Display) -> Status {
        Status::unavailable(format!("csi-gate: no answer from the driver at {}: {error}", self.0.display()))
    }

    /// Each call has its own connection, as with the kubelet, so a restart of the driver needs no handling.
    async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        *request.uri_mut() = format!("http://localhost{}", request.uri().path()).parse().map_err(|e| self.error(e))?;
        let stream = TokioIo::new(UnixStream::connect(&self.0).await.map_err(|e| self.error(e))?);
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
        let (mut sender, connection) = handshake.await.map_err(|e| self.error(e))?;
        tokio::spawn(connection);
        Ok(sender.send_request(request).await.map_err(|e| self.error(e))?.map(Body::new))
    }

    /// Waits for the whole response, and also returns whether the call succeeded.
    async fn call(&self, request: Request<Body>) -> Result<(Response<Body>, bool), Status> {
        let (head, body) = self.send(request).await?.into_parts();
        // A response without a message has its status in the headers instead of the trailers.
        if let Some(status) = head.headers.get("grpc-status") {
            let succeeded = status == "0";
            return Ok((Response::from_parts(head, Body::empty()), succeeded));
        }
        let body = body.collect().await.map_err(|e| self.error(e))?;
        let succeeded = body.trailers().and_then(|trailers| trailers.get("grpc-status")).is_some_and(|s| s == "0");
        Ok((Response::from_parts(head, Body::new(body)), succeeded))
    }

    pub(crate) async fn name(&self) -> Option<String> {
        let request = Request::post("/csi.v1.Identity/GetPluginInfo").header("content-type", "application/grpc");
        // An empty gRPC message is only its prefix: five zero bytes.
        let empty_message = Body::new(Full::new(Bytes::from_static(&[0; 5])));
        let request = request.header("te", "trailers").body(empty_message).ok()?;
        let response = self.send(request).await.ok()?;
        let body = response.into_body().collect().await.ok()?;
        csi::decode::<PluginInfo>(&body.to_bytes()).map(|info| info.name)
    }
}

/// Handles a stage, publish or unpublish, which the gate must admit or record.
async fn gated(gate: Arc<Gate>, driver: Driver, request: Request<Incoming>) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await.map_err(Status::from_error)?.to_bytes();
    let request = Request::from_parts(head, Body::new(Full::new(body.clone())));
    let malformed = || Status::invalid_argument("csi-gate: the request must be one uncompressed CSI message");
    match request.uri().path() {
        STAGE => {
            let stage: StageRequest = csi::decode(&body).ok_or_else(malformed)?;
            gate.admit(&stage.volume_id, stage.capability, None).await?;
            driver.send(request).await
        }
        PUBLISH => {
            let publish: PublishRequest = csi::decode(&body).ok_or_else(malformed)?;
            let target = gate.admit(&publish.volume_id, publish.capability, Some(publish.target_path)).await?;
            let result = driver.call(request).await;
            if let Some(target) = target {
                gate.published(&target, matches!(result, Ok((_, true))))?;
            }
            result.map(|(response, _)| response)
        }
        _ => {
            let target = csi::decode::<UnpublishRequest>(&body).and_then(|r| Target::try_from(r.target_path).ok());
            let Some(target) = target else { return driver.send(request).await };
            gate.unpublishing(&target).await;
            let (response, succeeded) = driver.call(request).await?;
            if succeeded {
                gate.unpublished(&target);
            }
            Ok(response)
        }
    }
}

async fn handle(gate: Arc<Gate>, driver: Driver, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    let result = if [STAGE, PUBLISH, UNPUBLISH].contains(&request.uri().path()) {
        // A task, so that the outcome is recorded even if the kubelet hangs up.
        let task = tokio::spawn(gated(gate, driver, request));
        task.await.unwrap_or_else(|error| Err(Status::unavailable(format!("csi-gate: {error}"))))
    } else {
        driver.send(request.map(Body::new)).await
    };
    Ok(result.unwrap_or_else(Status::into_http))
}

pub(crate) async fn serve(listener: UnixListener, gate: Arc<Gate>, driver: Driver) {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => TokioIo::new(stream),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            }
        };
        if let Err(error) = gate.directory.mark_registered() {
            tracing::warn!(%error, "cannot write to --state-dir");
        }
        let gate = Arc::clone(&gate);
        let driver = driver.clone();
        let service = hyper::service::service_fn(move |request| handle(Arc::clone(&gate), driver.clone(), request));
        let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.auto_date_header(false).serve_connection(stream, service));
    }
}
