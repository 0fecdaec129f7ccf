//! The release packages.
