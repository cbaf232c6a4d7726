//! Ports without a kernel, for tests and simulations.

mod loopback;

pub use loopback::pair;
