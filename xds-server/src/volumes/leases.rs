//! The gRPC service with which nodes renew and release their leases.
//!
//! A node that cannot renew its lease may be fenced, so renewals should not depend on a leader. The service uses only
//! the record in the global store, and any server can answer. It does not consult the configuration either, so a
//! workload that is removed from it stays fenced.

use super::Volumes;
use std::sync::Arc;
use tidegate_global::GlobalStore;
use tidegate_identity::{ComponentRole, expect};
use tidegate_proto::v1::volume_leases_server::{VolumeLeases, VolumeLeasesServer};
use tidegate_proto::v1::{LeaseGrant, LeaseReleased, LeaseRequest};
use tidegate_volumes::{LeaseError, RecordStore};
use tidegate_xds::server::PeerInfo;
use tonic::{Request, Response, Status};

/// The longest name in a request. It allows for a node's name and a session's ID.
const NAME_BYTES_MAX: usize = 320;

pub(crate) struct Leases {
    global: Arc<dyn GlobalStore>,
}

impl Volumes {
    pub(crate) fn service(&self) -> VolumeLeasesServer<Leases> {
        VolumeLeasesServer::new(Leases { global: Arc::clone(&self.deps.global) })
    }
}

impl Leases {
    async fn answer<T: Send + 'static>(
        &self,
        request: Request<LeaseRequest>,
        call: fn(RecordStore, &LeaseRequest) -> Result<T, LeaseError>,
    ) -> Result<T, Status> {
        let identity = request.extensions().get::<PeerInfo>().and_then(|peer| peer.identity.clone());
        let request = request.into_inner();
        let store = Arc::clone(&self.global);
        let is_name = |text: &String| text.len() <= NAME_BYTES_MAX && text.bytes().all(|b| b.is_ascii_graphic());
        if ![&request.cluster, &request.workload, &request.session].into_iter().all(is_name) {
            return Err(Status::invalid_argument("a name is too long, or is not printable ASCII"));
        }
        expect(identity.as_deref(), ComponentRole::Cluster, Some(&request.cluster))
            .map_err(|error| Status::permission_denied(error.to_string()))?;
        let call = move || call(RecordStore { store: &*store, workload: &request.workload }, &request);
        let answer = tokio::task::spawn_blocking(call).await.map_err(|error| Status::internal(error.to_string()))?;
        answer.map_err(|error| match error {
            LeaseError::Denied(why) => Status::failed_precondition(why),
            LeaseError::Unavailable(why) => Status::unavailable(why),
        })
    }
}

#[tonic::async_trait]
impl VolumeLeases for Leases {
    async fn renew(&self, request: Request<LeaseRequest>) -> Result<Response<LeaseGrant>, Status> {
        self.answer(request, |records, request| records.renew(request)).await.map(Response::new)
    }

    async fn release(&self, request: Request<LeaseRequest>) -> Result<Response<LeaseReleased>, Status> {
        self.answer(request, |records, request| records.release(request)).await?;
        Ok(Response::new(LeaseReleased {}))
    }
}
