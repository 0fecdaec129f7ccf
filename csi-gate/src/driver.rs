//! Calls the CSI driver behind the gate.

use crate::csi::{self, PluginInfo};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::path::PathBuf;
use tokio::net::UnixStream;
use tonic::Status;
use tonic::body::Body;

/// The socket of the real CSI driver.
#[derive(Debug, Clone)]
pub(crate) struct Driver(pub(crate) PathBuf);

impl Driver {
    fn error(&self, error: impl std::fmt::Display) -> Status {
        Status::unavailable(format!("csi-gate: no answer from the driver at {}: {error}", self.0.display()))
    }

    /// Each call has its own connection, as with the kubelet, so a restart of the driver needs no handling.
    pub(crate) async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        *request.uri_mut() = format!("http://localhost{}", request.uri().path()).parse().map_err(|e| self.error(e))?;
        let stream = TokioIo::new(UnixStream::connect(&self.0).await.map_err(|e| self.error(e))?);
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
        let (mut sender, connection) = handshake.await.map_err(|e| self.error(e))?;
        tokio::spawn(connection);
        Ok(sender.send_request(request).await.map_err(|e| self.error(e))?.map(Body::new))
    }

    /// Waits for the whole response, and also returns whether the call succeeded.
    pub(crate) async fn call(&self, request: Request<Body>) -> Result<(Response<Body>, bool), Status> {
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
