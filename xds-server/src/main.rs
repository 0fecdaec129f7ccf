//! The `xds-server` executable.

/// The system allocator returns a large fleet's tables to the kernel after every cycle, and faults them in again.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    // mimalloc asks for huge pages, which makes mostly unused buffers resident and nearly doubles the server's memory.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_thp_disable(true);
    xds_server::main()
}
