//! Entry point. The implementation is in the library.

fn main() -> std::process::ExitCode {
    health_prober::cli::main()
}
