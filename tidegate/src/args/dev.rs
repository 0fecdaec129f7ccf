//! The arguments of `dev` and `sample-backend`.

use clap::Args;
use std::net::SocketAddr;
use std::path::PathBuf;
use tidegate_domain::RegionName;

#[derive(Debug, Default, Args)]
pub(crate) struct Dev {
    /// Configuration directory.
    pub(crate) dir: PathBuf,
    /// Directory for the store, keys, tokens and logs. Defaults to `.tidegate` in DIR.
    #[arg(long, value_name = "DIR")]
    pub(crate) state_dir: Option<PathBuf>,
    /// Port of the operator API and the console; 0 for any. Defaults to 8400 if that is free.
    #[arg(long, value_name = "PORT")]
    pub(crate) api_port: Option<u16>,
    /// Put the operator API and the fleet's listeners on ports that the system picks.
    #[arg(long)]
    pub(crate) free_ports: bool,
    /// Start no sample backends.
    #[arg(long)]
    pub(crate) no_backends: bool,
    /// File of kind Signals, with the price and carbon feeds that the server polls. Defaults to the one in DIR, if any.
    #[arg(long, value_name = "FILE")]
    pub(crate) signals: Option<PathBuf>,
}

impl Dev {
    pub(crate) fn new(dir: PathBuf, api_port: u16) -> Self {
        Self { dir, api_port: Some(api_port), ..Self::default() }
    }
}

#[derive(Debug, Args)]
pub(crate) struct SampleBackend {
    /// Region to answer with.
    #[arg(long, value_name = "PROVIDER/REGION", value_parser = RegionName::new)]
    pub(crate) region: RegionName,
    /// Address to listen on.
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) listen: SocketAddr,
}
