//! What stands between a guest that finds a bug in the engine and its host.

use object::{NameOrOrdinal, Object};

use crate::support::{rom, run};
use machine::Machine;

#[test]
#[allow(clippy::disallowed_methods)] // it looks at this process
fn no_page_is_writable_and_executable() {
    let Some(definition) = rom("mixture") else { return };
    let mut machine = Machine::new(&definition).unwrap();
    run(&mut machine, 1_000_000);
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
    assert!(maps.contains(" r-xs ") && !maps.contains(" rwx"), "{maps}");
}

/// The engine is this program's only C code.
#[test]
#[allow(clippy::disallowed_methods)] // it looks at this program
fn the_c_code_checks_its_stack_and_its_buffers() {
    let program = std::fs::read("/proc/self/exe").unwrap();
    let program = object::File::parse(&*program).unwrap();
    let imports: Vec<_> = program.imports().unwrap().map(Result::unwrap).collect();
    for name in ["__stack_chk_fail", "__longjmp_chk", "__snprintf_chk"] {
        assert!(
            imports
                .iter()
                .any(|it| it.name() == NameOrOrdinal::Name(name.as_bytes())),
            "{name}"
        );
    }
}
