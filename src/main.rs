//! The `quorate` program: see [`quorate_cli`].

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_cli::main(std::env::args_os())
}
