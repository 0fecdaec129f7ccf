//! The arguments of `context`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum ContextVerb {
    /// List the contexts.
    List,
    /// Print the name of the context that commands use.
    Current,
    /// Make a context the current one.
    Use { name: String },
    /// Create or update a context from --server, --token-file, --insecure-plaintext and the TLS flags. Environment
    /// variables are not saved.
    Set { name: String },
    /// Delete a context and its session. Its token and certificate files stay.
    Delete { name: String },
}
