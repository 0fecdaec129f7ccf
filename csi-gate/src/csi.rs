//! The few fields of CSI messages that the gate reads. Secrets are never decoded.

use prost::Message;

#[derive(Message)]
pub(crate) struct StageRequest {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(message, optional, tag = "4")]
    pub(crate) capability: Option<Capability>,
}

#[derive(Message)]
pub(crate) struct PublishRequest {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(string, tag = "4")]
    pub(crate) target_path: String,
    #[prost(message, optional, tag = "5")]
    pub(crate) capability: Option<Capability>,
}

#[derive(Message)]
pub(crate) struct UnpublishRequest {
    #[prost(string, tag = "2")]
    pub(crate) target_path: String,
}

#[derive(Message)]
pub(crate) struct Capability {
    #[prost(message, optional, tag = "1")]
    pub(crate) block: Option<()>,
}

#[derive(Message)]
pub(crate) struct PluginInfo {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
}

/// Decodes a gRPC body of exactly one uncompressed message.
pub(crate) fn decode<T: Message + Default>(body: &[u8]) -> Option<T> {
    let (&[compressed, length @ ..], message) = body.split_first_chunk::<5>()?;
    if compressed != 0 || u32::from_be_bytes(length) as usize != message.len() {
        return None;
    }
    T::decode(message).ok()
}

/// Whether the kubelet made this ID for an inline ephemeral volume, which has no PersistentVolume.
pub(crate) fn is_inline(volume_id: &str) -> bool {
    volume_id.strip_prefix("csi-").is_some_and(|hash| hash.len() == 64 && hash.bytes().all(|b| b.is_ascii_hexdigit()))
}
