//! The functions that the header always declares, but only the 64-bit engines define. The linker asks for them.

/// Without the x86 engine, no host gets direct blocks.
#[unsafe(no_mangle)]
extern "C" fn uc_direct_level() -> u8 {
    0
}

/// Nobody can call these functions: they take a 64-bit engine, and `uc_open` gives none.
macro_rules! absent {
    ($($name:ident),*) => {$(
        #[unsafe(no_mangle)]
        extern "C" fn $name() -> ! {
            unreachable!("{}: the engine was built without arm64 and x86", stringify!($name))
        }
    )*};
}

absent!(uc_smp_join, uc_smp_leave, uc_smp_begin, uc_smp_end, uc_smp_untrack, uc_smp_swap);
absent!(uc_x86_aes, uc_x86_chipset, uc_x86_hypervisor, uc_x86_v3);
absent!(uc_x86_smp_swap, uc_x86_set_nmi, uc_x86_events_access, uc_x86_alias);
