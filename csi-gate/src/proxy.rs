//! Forwards gRPC calls from the kubelet's socket to the driver's, without re-encoding them.
//!
//! The h2 crate resets a call whose `:authority` is a socket path. The kubelet sends `localhost` since Kubernetes 1.26.

use crate::csi::{self, PublishRequest, StageRequest, UnpublishRequest};
use crate::driver::Driver;
use crate::gate::Gate;
use crate::pod::Target;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;
use tonic::Status;
use tonic::body::Body;

const STAGE: &str = "/csi.v1.Node/NodeStageVolume";
const PUBLISH: &str = "/csi.v1.Node/NodePublishVolume";
const UNPUBLISH: &str = "/csi.v1.Node/NodeUnpublishVolume";
/// gRPC's default limit, and the prefix of a message.
const REQUEST_BYTES_MAX: usize = (4 << 20) + 5;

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
