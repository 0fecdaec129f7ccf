//! A named resource with opaque content, a content-hash version and a pre-encoded response entry.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::{BufMut, Bytes, BytesMut};
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryResponse;
use envoy_types::pb::google::protobuf::Any;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use prost::{Message, Name};

use super::request::Protocol;
use crate::TypeUrl;

/// Error creating a resource. Retrying with the same input fails again.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ResourceError {
    /// The message's type is not served.
    #[error("type {0} is not served (CDS, EDS, LDS, RDS, SDS and ECDS are)")]
    UnknownType(String),
    /// The name is empty, is `*`, or is longer than 1,024 bytes.
    #[error("resource name {0:?} is empty, `*`, or longer than 1024 bytes")]
    BadName(String),
}

/// A cluster's endpoints have its name, or its name with this suffix.
pub const ALTERNATE_ENDPOINTS_SUFFIX: &str = "/+labelled";

/// The longest resource name, in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 1024;

/// An immutable resource, shared by all streams that receive it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    type_url: TypeUrl,
    name: Arc<str>,
    version: Arc<str>,
    content: u64,
    fingerprint: u64,
    encoded: Bytes,
    /// A slice of `encoded`.
    sotw_entry: Bytes,
}

impl Resource {
    /// Encodes `message` as the resource `name`.
    ///
    /// The version is a hash of the encoded bytes, so equal content must encode to equal bytes on every server and
    /// after every restart. prost writes a map field of two or more keys in no fixed order: keep such maps out of
    /// resources (or encode them yourself and use [`Resource::from_any_bytes`]).
    pub fn from_message<M: Message + Name>(name: &str, message: &M) -> Result<Self, ResourceError> {
        let url = M::type_url();
        let found = TypeUrl::ALL.into_iter().find(|served| message_name(served.as_str()) == message_name(&url));
        let type_url = found.ok_or(ResourceError::UnknownType(url))?;
        Self::from_any_bytes(type_url, name, &message.encode_to_vec())
    }

    /// Creates a resource from the bytes of `google.protobuf.Any.value`.
    pub fn from_any_bytes(type_url: TypeUrl, name: &str, value: &[u8]) -> Result<Self, ResourceError> {
        if name.is_empty() || name == "*" || name.len() > NAME_BYTES_MAX {
            return Err(ResourceError::BadName(name.chars().take(80).collect()));
        }
        let hash = hash64(value);
        let version = format!("{hash:016x}");
        // The subscription state reserves 0 (nothing held) and 1 (unknown version held).
        let content = hash.max(2);
        let fingerprint = hash64(format!("{version}{name}").as_bytes());
        let (encoded, sotw_entry) = encode_entry(type_url, name, &version, value);
        Ok(Self { type_url, name: name.into(), version: version.into(), content, fingerprint, encoded, sotw_entry })
    }

    #[must_use]
    pub fn type_url(&self) -> TypeUrl {
        self.type_url
    }

    /// The name, unique within a type and variant.
    #[must_use]
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// 16 hex digits: the first 8 bytes of the SHA-256 of the content.
    #[must_use]
    pub fn version(&self) -> &Arc<str> {
        &self.version
    }

    /// One entry of field 2 of `DeltaDiscoveryResponse`, key and length included.
    #[must_use]
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// First 8 bytes of the content hash. Streams store only this.
    pub(crate) fn content(&self) -> u64 {
        self.content
    }

    /// Hash of the name and the content.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// One entry of field 2 of the protocol's response, key and length included.
    pub(crate) fn entry(&self, protocol: Protocol) -> &Bytes {
        match protocol {
            Protocol::Delta => &self.encoded,
            Protocol::Sotw => &self.sotw_entry,
        }
    }

    /// A copy of the content.
    pub(crate) fn to_any(&self) -> Option<Any> {
        DiscoveryResponse::decode(self.sotw_entry.clone()).ok()?.resources.pop()
    }
}

/// The part of a type URL after its last slash, such as `envoy.config.cluster.v3.Cluster`.
fn message_name(type_url: &str) -> &str {
    type_url.rsplit_once('/').map_or(type_url, |(_, name)| name)
}

/// The first 8 bytes of the SHA-256.
fn hash64(bytes: &[u8]) -> u64 {
    digest(&SHA256, bytes).as_ref()[..8].iter().fold(0, |hash, &byte| (hash << 8) | u64::from(byte))
}

/// Length of a length-delimited field whose key takes one byte.
pub(super) fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

/// Writes the key and the length of a length-delimited field.
pub(super) fn put_prefix(buf: &mut BytesMut, tag: u32, len: usize) {
    encode_key(tag, WireType::LengthDelimited, buf);
    encode_varint(len as u64, buf);
}

pub(super) fn put_field(buf: &mut BytesMut, tag: u32, value: &[u8]) {
    put_prefix(buf, tag, value.len());
    buf.put_slice(value);
}

/// `Resource { version = 1, resource = 2 (Any { type_url = 1, value = 2 }), name = 3 }` as field 2 of the response.
///
/// Returns that delta entry and the state-of-the-world entry. The latter is the `Any` as field 2, which the former
/// already contains, so both protocols share one buffer.
fn encode_entry(type_url: TypeUrl, name: &str, version: &str, value: &[u8]) -> (Bytes, Bytes) {
    let url = type_url.as_str();
    let any_len = field_len(url.len()) + field_len(value.len());
    let body_len = field_len(version.len()) + field_len(any_len) + field_len(name.len());
    let mut buf = BytesMut::with_capacity(field_len(body_len));
    put_prefix(&mut buf, 2, body_len);
    put_field(&mut buf, 1, version.as_bytes());
    let any_field = buf.len()..buf.len() + field_len(any_len);
    put_prefix(&mut buf, 2, any_len);
    put_field(&mut buf, 1, url.as_bytes());
    put_field(&mut buf, 2, value);
    put_field(&mut buf, 3, name.as_bytes());
    let delta = buf.freeze();
    let sotw = delta.slice(any_field);
    (delta, sotw)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message;
    use envoy_types::pb::envoy::config::cluster::v3::Cluster;
    use envoy_types::pb::envoy::service::discovery::v3::DeltaDiscoveryResponse;

    #[test]
    fn entry_round_trips() {
        let cluster = message!(Cluster { name: "payroll".into() });
        let resource = Resource::from_message("payroll", &cluster).unwrap();
        let response = DeltaDiscoveryResponse::decode(resource.encoded().clone()).unwrap();
        let entry = &response.resources[0];
        assert_eq!(entry.name, "payroll");
        assert_eq!(entry.version, resource.version().as_ref());
        assert_eq!(entry.version.len(), 16);
        let any = entry.resource.as_ref().unwrap();
        assert_eq!(any.type_url, TypeUrl::Cds.as_str());
        assert_eq!(Cluster::decode(any.value.as_slice()).unwrap(), cluster);
    }

    #[test]
    fn version_depends_only_on_content() {
        let make = |name: &str, value: &[u8]| Resource::from_any_bytes(TypeUrl::Eds, name, value).unwrap();
        assert_eq!(make("a", b"x").version(), make("b", b"x").version());
        assert_ne!(make("a", b"x").version(), make("a", b"y").version());
        // The version is pinned, because every server must compute the same one, also after a restart.
        assert_eq!(make("a", b"x").version().as_ref(), "2d711642b726b044");
    }

    #[test]
    fn invalid_names_are_rejected() {
        for name in ["", "*", &"n".repeat(1025)] {
            assert!(matches!(Resource::from_any_bytes(TypeUrl::Cds, name, b""), Err(ResourceError::BadName(_))));
        }
    }
}
