//! Entry point. The implementation is in the library.

fn main() -> std::process::ExitCode {
    dns_server::main()
}
