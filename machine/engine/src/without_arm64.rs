//! The functions that the header always declares, but only the arm64 engine defines. The linker asks for them. Nobody can call
//! them: they take an arm64 engine, and `uc_open` gives none.

macro_rules! absent {
    ($($name:ident),*) => {$(
        #[unsafe(no_mangle)]
        extern "C" fn $name() -> ! {
            unreachable!("{}: the engine was built without arm64", stringify!($name))
        }
    )*};
}

absent!(uc_smp_join, uc_smp_leave, uc_smp_begin, uc_smp_end, uc_smp_untrack, uc_smp_swap);
