//! Converts domain values to and from protobuf messages, and wraps them in the versioned record envelope.
//!
//! Decoding is strict: the version must be known, the kind must match, and the bytes must be exactly what this version
//! would write, apart from [`retired`] fields.

use crate::record::retired;
use prost::Message;
use std::sync::Arc;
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

/// Names a field in a decoding error, such as `Verdict.subject`.
pub(crate) type Field = &'static str;

pub(crate) fn missing(field: Field) -> RecordError {
    RecordError::Value { field, what: "no value".to_owned() }
}
pub(crate) fn bad(field: Field, what: impl std::fmt::Display) -> RecordError {
    RecordError::Value { field, what: what.to_string() }
}

/// Converts between a domain value and its protobuf form `M`. Both directions destructure without `..`, so a new field
/// on either side fails to compile until it is handled.
pub(crate) trait Wire<M>: Sized {
    fn to_wire(&self) -> M;
    /// Decodes `msg`, which was read from `field`.
    fn from_wire(field: Field, msg: M) -> Result<Self, RecordError>;
}

/// Shorthand for [`Wire::from_wire`].
pub(crate) fn parse<M, T: Wire<M>>(field: Field, msg: M) -> Result<T, RecordError> {
    T::from_wire(field, msg)
}
/// Decodes a nested message or a `oneof` that must be present.
pub(crate) fn required<M, T: Wire<M>>(field: Field, msg: Option<M>) -> Result<T, RecordError> {
    parse(field, msg.ok_or_else(|| missing(field))?)
}

impl<M, T: Wire<M>> Wire<Vec<M>> for Vec<T> {
    fn to_wire(&self) -> Vec<M> {
        self.iter().map(T::to_wire).collect()
    }
    fn from_wire(field: Field, msgs: Vec<M>) -> Result<Self, RecordError> {
        msgs.into_iter().map(|msg| T::from_wire(field, msg)).collect()
    }
}
impl<M, T: Wire<M>> Wire<Option<M>> for Option<T> {
    fn to_wire(&self) -> Option<M> {
        self.as_ref().map(T::to_wire)
    }
    fn from_wire(field: Field, msg: Option<M>) -> Result<Self, RecordError> {
        msg.map(|msg| T::from_wire(field, msg)).transpose()
    }
}
impl<M, T: Wire<M>> Wire<M> for Arc<T> {
    fn to_wire(&self) -> M {
        T::to_wire(self)
    }
    fn from_wire(field: Field, msg: M) -> Result<Self, RecordError> {
        T::from_wire(field, msg).map(Self::new)
    }
}

/// Implements [`Wire`] for structs whose message has one field for each of theirs.
///
/// `grace as grace_ms` gives the message's name for a field. The fields after `;` are decoded with [`required`].
/// The message's [`retired`] fields follow in parentheses.
/// A function in square brackets after the fields validates the decoded value.
macro_rules! mirror {
    ($($name:ident => $msg:path {
        $($field:ident $(as $wire_name:ident)?),* $(; $($nested:ident),*)?
    } $(($($retired:ident),*))? $([$validate:path])?)*) => {$(
        impl $crate::record::codec::Wire<$msg> for $name {
            fn to_wire(&self) -> $msg {
                use $crate::record::codec::Wire;
                let Self { $($field,)* $($($nested,)*)? } = self;
                $(let $field = Wire::to_wire($field);)*
                $msg {
                    $($($wire_name:)? $field,)*
                    $($($nested: Some(Wire::to_wire($nested)),)*)?
                    $($($retired: Default::default(),)*)?
                }
            }
            fn from_wire(_: &'static str, msg: $msg) -> Result<Self, $crate::record::codec::RecordError> {
                use $crate::record::codec;
                let $msg { $($($wire_name:)? $field,)* $($($nested,)*)? $($($retired: _,)*)? } = msg;
                let value = Self {
                    $($field: codec::parse(concat!(stringify!($name), ".", stringify!($field)), $field)?,)*
                    $($($nested: codec::required(concat!(stringify!($name), ".", stringify!($nested)), $nested)?,)*)?
                };
                $($validate(&value)?;)?
                Ok(value)
            }
        }
    )*};
}
pub(crate) use mirror;

/// Implements [`Wire`] from two expressions: `Type => Message, |value| encode, |field, message| decode;`.
macro_rules! values {
    ($($name:ty => $msg:ty, |$value:pat_param| $to:expr, |$field:pat_param, $input:pat_param| $from:expr;)*) => {$(
        impl $crate::record::codec::Wire<$msg> for $name {
            fn to_wire(&self) -> $msg {
                let $value = self;
                $to
            }
            fn from_wire($field: &'static str, $input: $msg) -> Result<Self, $crate::record::codec::RecordError> {
                $from
            }
        }
    )*};
}
pub(crate) use values;

/// Encodes a default value as an unset field, so that a fleet which does not use it keeps its bytes.
macro_rules! unset_if_default {
    ($($name:ident),*) => {
        $crate::record::codec::values! { $(
            $name => Option<tidegate_proto::record::$name>,
            |v| (*v != Self::default()).then(|| $crate::record::codec::Wire::to_wire(v)),
            |field, v| v.map_or_else(|| Ok(Self::default()), |v| $crate::record::codec::parse(field, v));
        )* }
    };
}
pub(crate) use unset_if_default;

/// A value that is stored on its own, with its own variant in the envelope. [`record!`] implements it.
pub(crate) trait TopLevel: Sized {
    fn to_body(&self) -> w::record::Body;
    fn from_body(body: Option<w::record::Body>) -> Result<Self, RecordError>;
}

/// Encodes `value` in its envelope.
pub(crate) fn encode<T: TopLevel>(value: &T) -> Vec<u8> {
    w::Record { version: FORMAT, body: Some(value.to_body()) }.encode_to_vec()
}

/// Decodes what [`encode`] wrote, and nothing else.
pub(crate) fn decode<T: TopLevel>(bytes: &[u8]) -> Result<T, RecordError> {
    let mut record = w::Record::decode(bytes).map_err(|e| RecordError::Malformed(e.to_string()))?;
    // Check the version first, because a newer record may have unknown fields.
    if record.version != FORMAT {
        return Err(RecordError::Version { found: record.version, known: FORMAT });
    }
    // prost skips unknown fields; encoding again shows whether there were any.
    if record.encode_to_vec() != bytes {
        return Err(RecordError::NotCanonical);
    }
    let without_retired = retired::clear(&mut record).then(|| record.encode_to_vec());
    let expected = without_retired.as_deref().unwrap_or(bytes);
    let value = T::from_body(record.body)?;
    // A value may have several encodings (an unsorted set, for example). Only the canonical one is accepted.
    if encode(&value) == expected { Ok(value) } else { Err(RecordError::NotCanonical) }
}

/// Declares a record's public encode and decode functions and its envelope variant.
macro_rules! record {
    ($($(#[$doc:meta])* $encode:ident, $decode:ident, $ty:ty, $variant:ident, $kind:literal;)*) => {$(
        impl $crate::record::codec::TopLevel for $ty {
            fn to_body(&self) -> tidegate_proto::record::record::Body {
                tidegate_proto::record::record::Body::$variant($crate::record::codec::Wire::to_wire(self))
            }
            fn from_body(
                body: Option<tidegate_proto::record::record::Body>,
            ) -> Result<Self, $crate::record::codec::RecordError> {
                use tidegate_proto::record::record::Body;
                match body {
                    Some(Body::$variant(msg)) => $crate::record::codec::parse($kind, msg),
                    _ => Err($crate::record::codec::RecordError::Kind { expected: $kind }),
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
