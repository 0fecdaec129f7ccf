//! Entry point; the program is in the library.

fn main() -> std::process::ExitCode {
    cluster_agent::main()
}
