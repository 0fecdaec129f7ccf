//! The `xds-server` executable.

/// The system allocator returns a large fleet's tables to the kernel after every cycle, and faults them in again.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    xds_server::main()
}
