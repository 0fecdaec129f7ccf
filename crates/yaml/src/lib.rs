//! Parses a YAML or JSON document into a tree with line numbers, and deserialises types from that tree.
//!
//! Scalars keep their text, and the type that is read decides what it means. So `NO` stays a country and `007` a name,
//! while `"8080"` is also a port. Stores hold configurations as their users wrote them, so these rules are a stored
//! format: they may accept more, but must never give accepted text another meaning.
//!
//! Serde compiles a deserialiser's methods again for every type that is read. The ones here therefore only pass on the
//! result of a function that is not generic.

mod at;
mod error;
mod parse;
mod read;
mod scalar;
#[cfg(test)]
mod tests;
mod tree;
mod write;

pub use at::At;
pub use error::{ErrorKind, ScalarType, YamlError};
pub use parse::{Partial, parse, parse_partial};
pub use scalar::{LeadingZero, Scalar};
pub use tree::{Entry, Node, Value};

/// The most keys and values in a document. An alias counts as a copy of what it refers to.
pub const NODES_MAX: usize = 2_000_000;
/// The most bytes in those keys and values. It is twice the largest file, so only aliases of long texts can exceed it.
pub const TEXT_MAX_BYTES: usize = 64 << 20;
/// The most lists and mappings inside one another. It bounds the stack of everything that walks a tree.
pub const NESTING_MAX: usize = 64;

/// Parses one document and reads it as a `T`.
pub fn from_str<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, YamlError> {
    parse(text)?.read()
}
