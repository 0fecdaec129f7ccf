//! The fake driver's Node service, which binds a volume's directory to the kubelet's paths.

use super::{Reply, capabilities, decode, require, run};
use crate::grpc::frame;
use prost::Message;
use std::path::Path;
use tokio::process::Command;
use tonic::Status;

const STAGE_UNSTAGE_VOLUME: u32 = 1;

#[derive(Message)]
struct StageRequest {
    #[prost(string, tag = "1")]
    volume_id: String,
    #[prost(string, tag = "3")]
    staging_path: String,
    #[prost(bytes, optional, tag = "4")]
    capability: Option<Vec<u8>>,
}

#[derive(Message)]
struct PublishRequest {
    #[prost(string, tag = "1")]
    volume_id: String,
    #[prost(string, tag = "3")]
    staging_path: String,
    #[prost(string, tag = "4")]
    target_path: String,
    #[prost(bytes, optional, tag = "5")]
    capability: Option<Vec<u8>>,
}

/// A request to unpublish or to unstage.
#[derive(Message)]
struct UnmountRequest {
    #[prost(string, tag = "1")]
    volume_id: String,
    #[prost(string, tag = "2")]
    path: String,
}

pub(super) async fn call(method: &str, body: &[u8], disks: &Path) -> Reply {
    match method {
        "NodeGetInfo" => Ok(frame(&"node".to_owned())),
        "NodeGetCapabilities" => Ok(capabilities(&[STAGE_UNSTAGE_VOLUME])),
        "NodeStageVolume" => {
            let request: StageRequest = decode(body)?;
            require("volume_id", !request.volume_id.is_empty())?;
            require("volume_capability", request.capability.is_some())?;
            mount(&disks.join(request.volume_id), &request.staging_path).await
        }
        "NodePublishVolume" => {
            let request: PublishRequest = decode(body)?;
            require("volume_id", !request.volume_id.is_empty())?;
            require("volume_capability", request.capability.is_some())?;
            mount(request.staging_path.as_ref(), &request.target_path).await
        }
        "NodeUnpublishVolume" | "NodeUnstageVolume" => unmount(&decode(body)?).await,
        _ => Err(Status::unimplemented(method)),
    }
}

fn is_mounted(path: &str) -> std::io::Result<bool> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo")?;
    Ok(mounts.lines().any(|line| line.split(' ').nth(4) == Some(path)))
}

async fn mount(source: &Path, target: &str) -> Reply {
    require("the path", !target.is_empty())?;
    if !source.is_dir() {
        return Err(Status::not_found(format!("no volume {}", source.display())));
    }
    if !is_mounted(target)? {
        std::fs::create_dir_all(target)?;
        run(Command::new("mount").arg("--bind").arg(source).arg(target)).await?;
    }
    Ok(frame(&()))
}

async fn unmount(request: &UnmountRequest) -> Reply {
    require("volume_id", !request.volume_id.is_empty())?;
    require("the path", !request.path.is_empty())?;
    if is_mounted(&request.path)? {
        run(Command::new("umount").arg(&request.path)).await?;
        std::fs::remove_dir(&request.path)?;
    }
    Ok(frame(&()))
}
