//! The error of parsing or reading a document, with its position.

use crate::{NESTING_MAX, NODES_MAX, TEXT_MAX_BYTES};
use std::fmt::{self, Display};

/// Why a document was refused, and where. It never quotes a line, which may hold a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct YamlError(Box<Details>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Details {
    kind: ErrorKind,
    /// Serde creates errors without a position. The innermost value that was being read then adds its own.
    line: Option<usize>,
    path: String,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ErrorKind {
    #[error("duplicate key `{0}`")]
    DuplicateKey(String),
    #[error("a key has no value")]
    NoValue,
    #[error("invalid value: write {0}")]
    InvalidScalar(ScalarType),
    #[error("the document exceeds the limit of {NODES_MAX} keys and values")]
    TooManyNodes,
    #[error("aliases expand the document beyond the limit of {} MiB", TEXT_MAX_BYTES >> 20)]
    TooMuchText,
    #[error("the document exceeds the limit of {NESTING_MAX} levels of nesting")]
    TooDeep,
    /// A syntax error, or the complaint of the type that was read.
    #[error("{0}")]
    Other(String),
}

/// The type that a scalar should have had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScalarType {
    Boolean,
    Integer { min: i64, max: u64 },
    Float,
}

impl Display for ScalarType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean => f.write_str("true or false"),
            Self::Integer { min, max } => write!(f, "a whole number from {min} to {max}"),
            Self::Float => f.write_str("a finite number"),
        }
    }
}

impl YamlError {
    pub(crate) fn other(message: impl Into<String>) -> Self {
        ErrorKind::Other(message.into()).into()
    }

    #[must_use]
    pub fn kind(&self) -> &ErrorKind {
        &self.0.kind
    }

    /// The one-based line. For a value that an alias supplies, it is the alias's line.
    #[must_use]
    pub fn line(&self) -> usize {
        self.0.line.unwrap_or(1)
    }

    /// The path of the value, such as `spec.endpoints[1].port`. It is empty if the text did not parse.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.path.trim_start_matches('.')
    }

    /// Sets the line, unless the error has one.
    pub(crate) fn at(mut self, line: usize) -> Self {
        self.0.line.get_or_insert(line);
        self
    }

    /// Prefixes the path with a step such as `.port` or `[1]`.
    pub(crate) fn under(mut self, step: &str) -> Self {
        self.0.path.insert_str(0, step);
        self
    }

    fn unknown(noun: &str, found: &str, expected: &[&str]) -> Self {
        Self::other(format!("unknown {noun} `{found}`, expected one of {}", expected.join(", ")))
    }
}

impl From<ErrorKind> for YamlError {
    fn from(kind: ErrorKind) -> Self {
        Self(Box::new(Details { kind, line: None, path: String::new() }))
    }
}

impl Display for YamlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: ", self.line())?;
        if !self.path().is_empty() {
            write!(f, "{}: ", self.path())?;
        }
        write!(f, "{}", self.kind())
    }
}

impl std::error::Error for YamlError {}

impl serde::de::Error for YamlError {
    fn custom<T: Display>(message: T) -> Self {
        Self::other(message.to_string())
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        Self::unknown("variant", variant, expected)
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        Self::unknown("field", field, expected)
    }
}
