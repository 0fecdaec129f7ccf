//! Encodes a response from shared entries, with gRPC framing. Resources are copied only to save frames: each one
//! passes through h2's locks and flow control, and takes a slot in its queue that is never released.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use super::resource::{field_len, put_field, put_prefix};
use crate::TypeUrl;

// Protobuf field numbers. The first three are the same in both kinds of response.
const VERSION_FIELD: u32 = 1;
const TYPE_URL_FIELD: u32 = 4;
const NONCE_FIELD: u32 = 5;
const DELTA_REMOVED_FIELD: u32 = 6;
const DELTA_CONTROL_PLANE_FIELD: u32 = 7;
const SOTW_CONTROL_PLANE_FIELD: u32 = 6;
/// Inside the `ControlPlane` message.
const IDENTIFIER_FIELD: u32 = 1;

/// Entries of up to this many bytes in all are copied into the head, so that the response is a single frame.
const INLINE_BYTES_MAX: usize = 4_096;

/// One `DeltaDiscoveryResponse` or `DiscoveryResponse`, not yet framed.
#[derive(Debug, Clone)]
pub struct Response {
    pub type_url: TypeUrl,
    /// Unique within the stream.
    pub nonce: String,
    /// The caller's generation that it was made from; `system_version_info` in a delta response.
    pub tag: u64,
    /// The version of a state-of-the-world response. `None` makes this a delta response.
    pub version_info: Option<String>,
    /// Names that the client must forget, or that it asked for and do not exist. Only delta sends them.
    pub removed: Vec<Arc<str>>,
    /// At most three shared buffers of pre-encoded field-2 entries.
    pub entries: Vec<Bytes>,
}

impl Response {
    pub(crate) fn entries_len(&self) -> usize {
        self.entries.iter().map(Bytes::len).sum()
    }

    /// Whether it lists every resource of its type, so that the client deletes the others.
    pub(crate) fn is_full_state(&self) -> bool {
        self.version_info.is_some() && self.type_url.full_state()
    }

    /// The gRPC message as at most four frames: a head with the small fields, then the shared entries unless the head
    /// has them.
    #[must_use]
    pub fn frames(&self, control_plane: &str) -> Vec<Bytes> {
        let mut small = BytesMut::with_capacity(192);
        let version = self.version_info.clone().unwrap_or_else(|| self.tag.to_string());
        put_field(&mut small, VERSION_FIELD, version.as_bytes());
        put_field(&mut small, TYPE_URL_FIELD, self.type_url.as_str().as_bytes());
        put_field(&mut small, NONCE_FIELD, self.nonce.as_bytes());
        let is_delta = self.version_info.is_none();
        if is_delta {
            for name in &self.removed {
                put_field(&mut small, DELTA_REMOVED_FIELD, name.as_bytes());
            }
        }
        let control_plane_field = if is_delta { DELTA_CONTROL_PLANE_FIELD } else { SOTW_CONTROL_PLANE_FIELD };
        put_prefix(&mut small, control_plane_field, field_len(control_plane.len()));
        put_field(&mut small, IDENTIFIER_FIELD, control_plane.as_bytes());

        let entries_len = self.entries_len();
        let is_inline = entries_len <= INLINE_BYTES_MAX;
        let len = small.len() + entries_len;
        let head_len = if is_inline { len } else { small.len() };
        // gRPC's prefix is one byte of flags and four of length.
        let mut head = BytesMut::with_capacity(5 + head_len);
        head.put_u8(0); // not compressed
        head.put_u32(u32::try_from(len).unwrap_or(u32::MAX));
        head.extend_from_slice(&small);
        if is_inline {
            self.entries.iter().for_each(|entry| head.extend_from_slice(entry));
            return vec![head.freeze()];
        }
        std::iter::once(head.freeze()).chain(self.entries.iter().cloned()).collect()
    }
}
