//! The generators of the machine's tests, and their ROMs.

#[path = "../tests/systems/pc/fuzzed/code.rs"]
pub mod code;
#[path = "../tests/systems/pc/fuzzed/driver.rs"]
pub mod driver;
#[path = "../tests/systems/pc/fuzzed/instruction.rs"]
mod instruction;
#[path = "../tests/systems/pc/fuzzed/plan.rs"]
mod plan;
#[path = "../tests/systems/pc/fuzzed/requests.rs"]
mod requests;
#[path = "../tests/support/rom.rs"]
mod rom;

use std::path::Path;

/// A PC with `NAME.c` of the tests' programs.
pub fn program(name: &str) -> machine::Definition {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/programs/pc");
    let file = std::env::temp_dir().join(format!("{name}-{}.rom", std::process::id()));
    rom::compile(&folder, name, &file).expect("x86_64-linux-gnu-gcc is installed")
}
