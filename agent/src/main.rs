//! The program; its code is in the library.

fn main() -> std::process::ExitCode {
    lictor_runtime::os::exec::run_helper().unwrap_or_else(lictor_agent::cli::main)
}
