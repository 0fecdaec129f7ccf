//! Library benchmarks. `cargo xtask bench NAME` runs one; the targets are in `targets.toml`.
