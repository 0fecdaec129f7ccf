//! The fake driver's Controller service, which the real provisioner and snapshotter call.
//!
//! Beside each directory, a file says what was requested. That tells a repeated call from a conflicting one.

use super::{Reply, capabilities, decode, require, run};
use crate::grpc::frame;
use prost::Message;
use std::fs;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;
use tokio::process::Command;
use tokio::sync::Mutex;
use tonic::Status;

const CREATE_DELETE_VOLUME: u32 = 1;
const CREATE_DELETE_SNAPSHOT: u32 = 5;

#[derive(Message)]
struct CreateVolumeRequest {
    #[prost(string, tag = "1")]
    name: String,
    /// A message whose first field is the required number of bytes.
    #[prost(message, optional, tag = "2")]
    capacity: Option<i64>,
    #[prost(bytes, repeated, tag = "3")]
    capabilities: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "6")]
    source: Option<ContentSource>,
}

#[derive(Message)]
struct ContentSource {
    /// A message whose only field is the ID.
    #[prost(message, optional, tag = "1")]
    snapshot: Option<String>,
}

#[derive(Message)]
struct CreateVolumeResponse {
    #[prost(message, required, tag = "1")]
    volume: Volume,
}

#[derive(Message)]
struct Volume {
    #[prost(int64, tag = "1")]
    capacity_bytes: i64,
    #[prost(string, tag = "2")]
    id: String,
    #[prost(message, optional, tag = "4")]
    source: Option<ContentSource>,
}

#[derive(Message)]
struct ValidateRequest {
    #[prost(string, tag = "1")]
    volume_id: String,
    #[prost(bytes, repeated, tag = "3")]
    capabilities: Vec<Vec<u8>>,
}

#[derive(Message)]
struct CreateSnapshotRequest {
    #[prost(string, tag = "1")]
    volume_id: String,
    #[prost(string, tag = "2")]
    name: String,
}

#[derive(Message)]
struct CreateSnapshotResponse {
    #[prost(message, required, tag = "1")]
    snapshot: Snapshot,
}

#[derive(Message)]
struct Snapshot {
    #[prost(string, tag = "2")]
    id: String,
    #[prost(string, tag = "3")]
    volume_id: String,
    /// A timestamp, whose first field is the Unix time in seconds.
    #[prost(message, optional, tag = "4")]
    created: Option<u64>,
    #[prost(bool, tag = "5")]
    is_ready: bool,
}

pub(super) struct Controller {
    pub disks: PathBuf,
    /// Held during each call, so that none sees a partial copy.
    turn: Mutex<()>,
}

/// The same name always gives the same ID.
fn id_of(kind: &str, name: &str) -> String {
    format!("{kind}-{:.12}", crate::sha256_hex(name.as_bytes()))
}

impl Controller {
    pub(super) fn new(disks: PathBuf) -> Self {
        Self { disks, turn: Mutex::default() }
    }

    pub(super) async fn call(&self, method: &str, body: &[u8]) -> Reply {
        let _turn = self.turn.lock().await;
        match method {
            "ControllerGetCapabilities" => Ok(capabilities(&[CREATE_DELETE_VOLUME, CREATE_DELETE_SNAPSHOT])),
            "CreateVolume" => self.create_volume(decode(body)?).await,
            "CreateSnapshot" => self.create_snapshot(decode(body)?).await,
            "DeleteVolume" | "DeleteSnapshot" => self.delete(&decode::<String>(body)?),
            "ValidateVolumeCapabilities" => self.validate(&decode(body)?),
            _ => Err(Status::unimplemented(method)),
        }
    }

    async fn create_volume(&self, request: CreateVolumeRequest) -> Reply {
        require("name", !request.name.is_empty())?;
        require("volume_capabilities", !request.capabilities.is_empty())?;
        let id = id_of("vol", &request.name);
        let capacity_bytes = request.capacity.unwrap_or(0);
        let snapshot = request.source.as_ref().and_then(|source| source.snapshot.as_deref());
        self.create(&id, snapshot, &format!("{capacity_bytes} bytes from {snapshot:?}")).await?;
        let volume = Volume { capacity_bytes, id, source: request.source };
        Ok(frame(&CreateVolumeResponse { volume }))
    }

    /// The volume's only changing file is appended to, so a copy is the volume at one point in time.
    async fn create_snapshot(&self, request: CreateSnapshotRequest) -> Reply {
        require("name", !request.name.is_empty())?;
        require("source_volume_id", !request.volume_id.is_empty())?;
        let id = id_of("snap", &request.name);
        self.create(&id, Some(&request.volume_id), &request.volume_id).await?;
        let modified = self.request_file(&id).metadata()?.modified()?;
        let created = modified.duration_since(UNIX_EPOCH).ok().map(|age| age.as_secs());
        let snapshot = Snapshot { id, volume_id: request.volume_id, created, is_ready: true };
        Ok(frame(&CreateSnapshotResponse { snapshot }))
    }

    /// Creates the directory `id`, empty or as an exact copy of `source`.
    async fn create(&self, id: &str, source: Option<&str>, request: &str) -> Result<(), Status> {
        if let Ok(earlier) = fs::read_to_string(self.request_file(id)) {
            return if earlier == request { Ok(()) } else { Err(Status::already_exists(earlier)) };
        }
        let dir = self.disks.join(id);
        match source {
            Some(source) => run(Command::new("cp").arg("-aT").arg(self.existing(source)?).arg(dir)).await?,
            None => fs::create_dir(dir)?,
        }
        Ok(fs::write(self.request_file(id), request)?)
    }

    fn delete(&self, id: &str) -> Reply {
        require("the ID", !id.is_empty())?;
        if let Ok(dir) = self.existing(id) {
            fs::remove_dir_all(dir)?;
            fs::remove_file(self.request_file(id))?;
        }
        Ok(frame(&()))
    }

    /// An empty response confirms no capability.
    fn validate(&self, request: &ValidateRequest) -> Reply {
        require("volume_id", !request.volume_id.is_empty())?;
        require("volume_capabilities", !request.capabilities.is_empty())?;
        self.existing(&request.volume_id)?;
        Ok(frame(&()))
    }

    fn existing(&self, id: &str) -> Result<PathBuf, Status> {
        if self.request_file(id).exists() { Ok(self.disks.join(id)) } else { Err(Status::not_found(id)) }
    }

    fn request_file(&self, id: &str) -> PathBuf {
        self.disks.join(format!("{id}.request"))
    }
}
