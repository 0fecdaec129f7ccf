//! The record envelope and strict decoding: the version must be known, the kind must match, and the bytes must be
//! exactly what this version would write.

use prost::Message;
use tidegate_proto::record as w;

/// The version that this build writes, and the only one it reads.
pub const FORMAT: u32 = 1;

/// Why a record could not be read. Retrying with the same bytes will not help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// Invalid protobuf: damaged or truncated.
    #[error("the record cannot be decoded: {0}")]
    Malformed(String),
    /// Written by another version of the format.
    #[error("the record has format {found}, this build reads {known}; use the build that wrote it")]
    Version { found: u32, known: u32 },
    /// A valid record of another kind.
    #[error("the record holds no {expected}")]
    Kind { expected: &'static str },
    /// The record has unknown fields or a non-canonical encoding.
    #[error("the record has fields or an encoding that this build would not have written")]
    NotCanonical,
    /// A field holds a value that the domain type does not allow.
    #[error("field `{field}` holds {what}")]
    Value { field: &'static str, what: String },
}

pub(crate) fn missing(field: &'static str) -> RecordError {
    RecordError::Value { field, what: "nothing".to_owned() }
}
pub(crate) fn bad(field: &'static str, what: impl std::fmt::Display) -> RecordError {
    RecordError::Value { field, what: what.to_string() }
}

/// Converts between a domain value and its message. Both directions destructure without `..`, so a new field on either
/// side fails to compile until it is handled.
pub(crate) trait Wire: Sized {
    type Msg;
    fn to_wire(&self) -> Self::Msg;
    fn from_wire(msg: Self::Msg) -> Result<Self, RecordError>;
}

/// A [`Wire`] value that is a top-level record, with its own variant in the envelope.
pub(crate) trait Sealed: Wire {
    const KIND: &'static str;
    fn wrap(msg: Self::Msg) -> w::record::Body;
    fn unwrap(body: w::record::Body) -> Option<Self::Msg>;
}

pub(crate) fn to_wire_all<T: Wire>(values: &[T]) -> Vec<T::Msg> {
    values.iter().map(Wire::to_wire).collect()
}
pub(crate) fn from_wire_all<T: Wire>(msgs: Vec<T::Msg>) -> Result<Vec<T>, RecordError> {
    msgs.into_iter().map(T::from_wire).collect()
}
pub(crate) fn required<T: Wire>(field: &'static str, msg: Option<T::Msg>) -> Result<T, RecordError> {
    T::from_wire(msg.ok_or_else(|| missing(field))?)
}
pub(crate) fn narrow<T: TryFrom<u32>>(field: &'static str, value: u32) -> Result<T, RecordError> {
    T::try_from(value).map_err(|_| bad(field, value))
}
pub(crate) fn hash(field: &'static str, bytes: &[u8]) -> Result<[u8; 32], RecordError> {
    bytes.try_into().map_err(|_| bad(field, format_args!("{} bytes where 32 belong", bytes.len())))
}

/// Encodes `value` in its envelope.
pub(crate) fn encode<T: Sealed>(value: &T) -> Vec<u8> {
    w::Record { version: FORMAT, body: Some(T::wrap(value.to_wire())) }.encode_to_vec()
}

/// Decodes what [`encode`] wrote, and nothing else.
pub(crate) fn decode<T: Sealed>(bytes: &[u8]) -> Result<T, RecordError> {
    let record = w::Record::decode(bytes).map_err(|e| RecordError::Malformed(e.to_string()))?;
    // Check the version first, because a newer record may have unknown fields.
    if record.version != FORMAT {
        return Err(RecordError::Version { found: record.version, known: FORMAT });
    }
    // prost skips unknown fields; encoding again shows whether there were any.
    if record.encode_to_vec() != bytes {
        return Err(RecordError::NotCanonical);
    }
    let kind = RecordError::Kind { expected: T::KIND };
    let value = record.body.and_then(T::unwrap).ok_or(kind).and_then(T::from_wire)?;
    // A value may have several encodings (an unsorted set, for example). Only the canonical one is accepted.
    if encode(&value) == bytes { Ok(value) } else { Err(RecordError::NotCanonical) }
}

/// Declares a record's public encode and decode functions and its envelope variant.
macro_rules! record {
    ($($(#[$doc:meta])* $encode:ident, $decode:ident, $ty:ty, $variant:ident, $kind:literal;)*) => {$(
        impl $crate::record::codec::Sealed for $ty {
            const KIND: &'static str = $kind;
            fn wrap(msg: Self::Msg) -> tidegate_proto::record::record::Body {
                tidegate_proto::record::record::Body::$variant(msg)
            }
            fn unwrap(body: tidegate_proto::record::record::Body) -> Option<Self::Msg> {
                match body {
                    tidegate_proto::record::record::Body::$variant(msg) => Some(msg),
                    _ => None,
                }
            }
        }
        #[doc = concat!("Encodes a ", $kind, " as a record of format 1.")]
        $(#[$doc])*
        #[must_use]
        pub fn $encode(value: &$ty) -> Vec<u8> {
            $crate::record::codec::encode(value)
        }
        #[doc = concat!("Decodes a ", $kind, ".")]
        /// Rejects anything that this build would not have written.
        pub fn $decode(bytes: &[u8]) -> Result<$ty, $crate::record::codec::RecordError> {
            $crate::record::codec::decode(bytes)
        }
    )*};
}
pub(crate) use record;
