//! The arguments of `audit` and `replay`.

use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(crate) struct ArchiveArg {
    /// Read this archive directory instead of asking a server. Name a file in it to read the history that ends there.
    #[arg(long, value_name = "DIR|FILE")]
    pub(crate) archive: Option<PathBuf>,
}
