//! Arguments of `demo`.

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct Demo {
    /// Afterwards, keep the fleet, its load and its console running until Ctrl-C.
    #[arg(long)]
    pub(crate) stay: bool,
    /// Port of the proxy. Backends and probers get the next free ports. Defaults to a free one.
    #[arg(long, value_parser = super::init::port)]
    pub(crate) port: Option<u16>,
    /// Port of the operator API and the console. Defaults to a free one.
    #[arg(long, value_name = "PORT")]
    pub(crate) api_port: Option<u16>,
}
