//! A fake Kubernetes API, a fake server that is also a fake witness, and a fake CSI driver.

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Full};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use prost::Message;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use tidegate_proto::v1::volume_leases_server::{VolumeLeases, VolumeLeasesServer};
use tidegate_proto::v1::volume_witness_server::{VolumeWitness, VolumeWitnessServer};
use tidegate_proto::v1::{LeaseConfirmed, LeaseGrant, LeaseReleased, LeaseRequest};
use tokio::net::{TcpListener, UnixListener};
use tonic::Status;

pub(crate) const DRIVER: &str = "fake.csi.example";

#[derive(Default)]
pub(crate) struct World {
    /// The epoch on each claim, or `None` if it is unmanaged. A claim, its volume and its handle have one name.
    pub(crate) claims: BTreeMap<&'static str, Option<u64>>,
    pub(crate) api_down: bool,
    /// Watches report nothing, so every cache is stale.
    pub(crate) watches_stalled: bool,
    pub(crate) claim_watches: usize,
    pub(crate) epoch: u64,
    pub(crate) lease_ms: u64,
    pub(crate) servers_down: bool,
    pub(crate) witnesses: HashMap<String, String>,
    pub(crate) witness_sealed: bool,
    /// The session of every request, answered or not.
    pub(crate) renewals: Vec<String>,
    pub(crate) unprotected_renewals: usize,
    pub(crate) releases: Vec<String>,
    pub(crate) confirmations: usize,
    /// The method and body of every call that reached the driver.
    pub(crate) calls: Vec<(String, Bytes)>,
    /// The directory that the driver binds to target paths.
    pub(crate) data: Option<PathBuf>,
}

#[derive(Clone, Default)]
pub(crate) struct Fakes(Arc<Mutex<World>>);

impl Fakes {
    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap()
    }

    /// Returns the URL of the API, the server and the witness.
    pub(crate) async fn serve(&self, driver: UnixListener) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let routes = axum::Router::new()
            .route("/api/{*path}", axum::routing::get(fake_api))
            .route_service("/tidegate.v1.VolumeLeases/{method}", VolumeLeasesServer::new(self.clone()))
            .route_service("/tidegate.v1.VolumeWitness/{method}", VolumeWitnessServer::new(self.clone()));
        tokio::spawn(axum::serve(listener, routes.with_state(self.clone())).into_future());
        let routes = axum::Router::new().fallback(fake_driver).with_state(self.clone());
        tokio::spawn(axum::serve(driver, routes).into_future());
        url
    }
}

fn object(is_claim: bool, name: &str, epoch: Option<u64>) -> Value {
    let mut metadata = json!({"name": name, "namespace": "payroll", "resourceVersion": "1"});
    if name == "velero-restore" {
        metadata["ownerReferences"] = json!([{"apiVersion": "velero.io/v2alpha1", "kind": "DataDownload"}]);
    }
    if !is_claim {
        return json!({"metadata": metadata, "spec": {"csi": {"volumeHandle": name}, "claimRef": metadata}});
    }
    if let Some(epoch) = epoch {
        metadata["labels"] = json!({"tidegate/workload": "ledger"});
        metadata["annotations"] = json!({"tidegate/epoch": epoch.to_string()});
    }
    json!({"metadata": metadata, "spec": {"volumeName": name}})
}

async fn fake_api(State(fakes): State<Fakes>, request: Request) -> Response {
    let (mut world, path) = (fakes.world(), request.uri().path());
    if world.api_down {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }
    let is_claim = path.contains("persistentvolumeclaims");
    let objects: Vec<_> = world.claims.iter().map(|(name, epoch)| object(is_claim, name, *epoch)).collect();
    if let Some((_, name)) = path.split_once("/persistentvolumeclaims/") {
        let found = objects.iter().find(|object| object["metadata"]["name"] == name);
        return found.map(Value::to_string).ok_or(StatusCode::NOT_FOUND).into_response();
    }
    if !request.uri().query().is_some_and(|query| query.contains("watch=true")) {
        return json!({"metadata": {"resourceVersion": "1"}, "items": objects}).to_string().into_response();
    }
    // Each watch reports every object and ends.
    world.claim_watches += usize::from(is_claim);
    let events = objects.iter().map(|object| json!({"type": "MODIFIED", "object": object}).to_string() + "\n");
    events.filter(|_| !world.watches_stalled).collect::<String>().into_response()
}

type Reply<T> = Result<tonic::Response<T>, Status>;

#[tonic::async_trait]
impl VolumeLeases for Fakes {
    async fn renew(&self, request: tonic::Request<LeaseRequest>) -> Reply<LeaseGrant> {
        let (mut world, request) = (self.world(), request.into_inner());
        world.renewals.push(request.session.clone());
        world.unprotected_renewals += usize::from(request.unprotected);
        if world.servers_down {
            Err(Status::unavailable("down"))
        } else if (request.workload.as_str(), request.epoch) != ("payroll/ledger", world.epoch) {
            Err(Status::failed_precondition("that epoch has ended"))
        } else {
            Ok(LeaseGrant { lease_ms: world.lease_ms, witnesses: world.witnesses.clone(), witness_version: 1 }.into())
        }
    }

    async fn release(&self, request: tonic::Request<LeaseRequest>) -> Reply<LeaseReleased> {
        let mut world = self.world();
        if world.servers_down {
            return Err(Status::unavailable("down"));
        }
        world.releases.push(request.into_inner().session);
        Ok(LeaseReleased {}.into())
    }
}

#[tonic::async_trait]
impl VolumeWitness for Fakes {
    async fn confirm(&self, _: tonic::Request<LeaseRequest>) -> Reply<LeaseConfirmed> {
        let mut world = self.world();
        world.confirmations += 1;
        if world.witness_sealed { Err(Status::failed_precondition("sealed")) } else { Ok(LeaseConfirmed {}.into()) }
    }
}

/// The fields of CSI's requests that the tests use. Their numbers differ between methods.
#[derive(Message)]
pub(crate) struct CsiRequest {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(string, tag = "2")]
    pub(crate) unpublish_path: String,
    #[prost(string, tag = "4")]
    pub(crate) publish_path: String,
    #[prost(bytes, tag = "5")]
    pub(crate) publish_capability: Vec<u8>,
    #[prost(string, tag = "7")]
    pub(crate) secret: String,
}

pub(crate) fn frame(message: &impl Message) -> Bytes {
    [&[0][..], &(message.encoded_len() as u32).to_be_bytes(), &message.encode_to_vec()].concat().into()
}

/// Echoes each request. The volumes `early` and `late` fail in the headers and in the trailers.
async fn fake_driver(State(fakes): State<Fakes>, request: Request) -> Response {
    let method = request.uri().path().rsplit('/').next().unwrap().to_owned();
    let mut body = request.into_body().collect().await.unwrap().to_bytes();
    let request = CsiRequest::decode(&body[5..]).unwrap();
    let mut world = fakes.world();
    world.calls.push((method.clone(), body.clone()));
    match (method.as_str(), &world.data) {
        ("GetPluginInfo", _) => body = frame(&DRIVER.to_owned()),
        ("NodePublishVolume", Some(data)) => {
            std::fs::create_dir_all(&request.publish_path).unwrap();
            mount(Some(data), request.publish_path.as_str(), None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        }
        ("NodeUnpublishVolume", Some(_)) => {
            // Lazily, because the containers of a test have no mount namespace of their own.
            umount2(request.unpublish_path.as_str(), MntFlags::MNT_DETACH).unwrap();
            std::fs::remove_dir(&request.unpublish_path).unwrap();
        }
        _ => {}
    }
    if request.volume_id == "early" {
        return Status::not_found("no such disk").into_http();
    }
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", if request.volume_id == "late" { 8 } else { 0 }.into());
    trailers.insert("x-driver", 7.into());
    let body = axum::body::Body::new(Full::new(body).with_trailers(std::future::ready(Some(Ok(trailers)))));
    ([("content-type", "application/grpc")], body).into_response()
}
