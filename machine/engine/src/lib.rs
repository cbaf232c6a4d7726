//! The registry's `unicorn-engine-sys` 2.1.5 with the patches in `patches/` applied, and our own files from `own/`.
//!
//! Nothing of upstream is kept here: `build/main.rs` asks cargo for the registry package, checks it, patches it and
//! compiles it; the Rust side below is upstream's own `lib.rs` over freshly generated bindings.
#![allow(
    non_camel_case_types,
    non_snake_case,
    unpredictable_function_pointer_comparisons,
    unsafe_op_in_unsafe_fn,
    clippy::all,
    clippy::pedantic,
    clippy::nursery
)]

include!(concat!(env!("OUT_DIR"), "/upstream_lib.rs"));

#[cfg(not(feature = "arch_aarch64"))]
mod absent;

/// SHA-256 of the engine's patched source, or of a released one that computes the same, in hexadecimal. Two machines with the same
/// entries are equal only on the same engine: nodes, and whoever restores a saved machine, compare it.
pub const ENGINE_ID: &str = env!("ENGINE_ID");
