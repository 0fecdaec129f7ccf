//! `tidegate-stage`: runs the demo, the benchmarks and their helper processes, and verifies recorded runs.

fn main() -> std::process::ExitCode {
    tidegate_harness::main()
}
