//! Entry point of `replica-agent`. The implementation is in the library.

fn main() -> std::process::ExitCode {
    replica_agent::cli::main()
}
