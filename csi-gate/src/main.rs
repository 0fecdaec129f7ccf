//! Entry point; the program is in the library.

fn main() -> std::process::ExitCode {
    csi_gate::main()
}
