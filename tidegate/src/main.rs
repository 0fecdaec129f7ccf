//! The `tidegate` executable.

use include_dir::include_dir;
use tidegate::Assets;

/// A backtest spends much of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// They are embedded here, so that an edit to a page compiles only this file again.
static ASSETS: Assets = Assets {
    runbooks: include_dir!("$CARGO_MANIFEST_DIR/../docs/runbooks"),
    error_pages: include_dir!("$CARGO_MANIFEST_DIR/../docs/errors"),
};

fn main() -> std::process::ExitCode {
    tidegate::main(&ASSETS)
}
