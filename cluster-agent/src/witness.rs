//! Confirms to the nodes of other clusters that this cluster has not been sealed with a newer epoch.
//!
//! To seal a cluster is to make it store an epoch, after which it confirms no older one.
//!
//! It needs no server. Every call reads the Kubernetes API, because a cache could miss a seal that has been reported.

use tidegate_identity::{ComponentRole, Listener, Peer, expect};
use tidegate_kubernetes::Client;
use tidegate_proto::v1::volume_witness_server::{VolumeWitness, VolumeWitnessServer};
use tidegate_proto::v1::{LeaseConfirmed, LeaseRequest};
use tonic::{Request, Response, Status};

struct Witness(Client);

#[tonic::async_trait]
impl VolumeWitness for Witness {
    async fn confirm(&self, request: Request<LeaseRequest>) -> Result<Response<LeaseConfirmed>, Status> {
        let peer = request.extensions().get::<Peer>().and_then(|peer| Some(peer.component.as_ref()?.to_string()));
        let LeaseRequest { cluster, workload, epoch, .. } = request.into_inner();
        expect(peer.as_deref(), ComponentRole::Cluster, Some(&cluster))
            .map_err(|error| Status::permission_denied(error.to_string()))?;
        let sealed_epoch = self.0.sealed_epoch(&workload).await;
        match sealed_epoch.map_err(|error| Status::unavailable(error.to_string()))? {
            Some(sealed) if sealed <= epoch => Ok(Response::new(LeaseConfirmed {})),
            Some(sealed) => {
                Err(Status::failed_precondition(format!("{workload} is sealed with the newer epoch {sealed}")))
            }
            None => Err(Status::not_found(format!("this cluster has stored no epoch for {workload}"))),
        }
    }
}

pub(crate) async fn serve(listener: Listener, client: Client) {
    let service = VolumeWitnessServer::new(Witness(client));
    if let Err(error) =
        tonic::transport::Server::builder().serve_with_incoming(service, listener.incoming(|peer| peer)).await
    {
        tracing::error!(%error, "the witness listener failed");
    }
}
