//! The `xds-server` executable.

use include_dir::include_dir;
use xds_server::Assets;

/// The system allocator returns a large fleet's tables to the kernel after every cycle, and faults them in again.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// They are embedded here, so that an edit to one compiles only this file again. Cargo notices a new runbook only
/// through its entry in the index, `README.md`.
static ASSETS: Assets = Assets {
    runbooks: include_dir!("$CARGO_MANIFEST_DIR/../docs/runbooks"),
    console: include_dir!("$CARGO_MANIFEST_DIR/../console/dist"),
    openapi: include_str!("../../docs/openapi.json"),
};

fn main() -> anyhow::Result<()> {
    // mimalloc asks for huge pages, which makes mostly unused buffers resident and nearly doubles the server's memory.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_thp_disable(true);
    xds_server::main(&ASSETS)
}
