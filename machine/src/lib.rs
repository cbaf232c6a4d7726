//! The guest: a CPU, memory and devices that run as a deterministic function of an agreed log.
//!
//! [`Machine::apply`] takes one [`Entry`] (inputs and a [`Grant`]) and returns the guest's outputs. Nothing here reads a
//! clock, a random source, the environment or a file. Two machines that are made from one [`Definition`] and get the same
//! entries are equal bit for bit; [`Machine::digest`] shows this.
//!
//! The parts, from the outside in: [`Machine`] runs entries and [`state`] saves machines; `system` connects the CPU with
//! [`bus`] and [`devices`]; `core` contains the parts around the CPU, from [`cortexm`], [`arm64`] or [`x86`]; [`cpu`] executes
//! instructions and contains all FFI; [`disk`] contains the disks' contents, `ram` the memory, `time` the arithmetic of
//! agreed time, [`board`] the tables, `hardware` the capabilities of each hardware version, [`boot`] the initial memory contents, and
//! `failure` handles panics. [`strict`] is another CPU, which has no state of its own: the reference. `smp` runs several processors.
//!
//! Two machines that execute the same entries are equal, bit for bit:
//! ```
//! use machine::{AgreedTime, Boot, Definition, Entry, Grant, Machine, Ticks};
//!
//! // A kernel that does nothing for ever (Linux' Documentation/arch/arm64/booting.rst).
//! let mut kernel = vec![0; 64];
//! kernel[..4].copy_from_slice(&0x1400_0000_u32.to_le_bytes()); // b .
//! kernel[16..24].copy_from_slice(&4096_u64.to_le_bytes()); // image_size
//! kernel[24] = 0xa; // pages of 4 KiB, anywhere in memory
//! kernel[0x38..0x3c].copy_from_slice(b"ARM\x64");
//! let definition = Definition {
//!     board: "virt-arm64".into(),
//!     boot: Boot::Linux { kernel: kernel.into(), initramfs: vec![], command_line: String::new() },
//!     ram_bytes: 32 << 20,
//!     macs: vec![],
//!     disks: vec![],
//!     cd: None,
//!     choices: Default::default(),
//!     added: vec![],
//!     seed: [0; 32],
//!     start: AgreedTime(0),
//!     options: machine::BoardOptions::default(),
//! };
//! let grant = Grant { ticks: Ticks(1_000_000), until: AgreedTime(1_000_000) };
//! let mut replicas = [Machine::new(&definition)?, Machine::new(&definition)?];
//! for machine in &mut replicas {
//!     machine.apply(&Entry { inputs: vec![], grant });
//! }
//! assert_eq!(replicas[0].digest(), replicas[1].digest());
//! # Ok::<(), machine::DefinitionError>(())
//! ```

mod access;
mod architecture;
pub mod arm64;
pub mod board;
pub mod boot;
pub mod bus;
mod change;
mod construction;
mod contract;
mod core;
pub mod cortexm;
pub mod cpu;
mod defined;
mod definition;
pub mod devices;
mod digest;
pub mod disk;
mod failure;
mod hardware;
mod host_files;
mod inspect;
mod machine;
mod pieces;
mod processor;
mod ram;
mod rebuilds;
mod revision;
mod schedule;
mod screen;
mod smp;
mod snapshots;
pub mod state;
pub mod strict;
mod system;
mod time;
mod x86;

pub use construction::DefinitionError;
pub use contract::*;
pub use cpu::CODE_BUFFER_BYTES_MIN;
pub use cpu::x86_64::CpuModel;
pub use cpu::{CPUS_MAX, ENGINE_ID, fastest_model, host_direct_level, host_lacks_for_v3, host_processor};
pub use definition::Definition;
pub use digest::Digest;
pub use failure::caught;
pub use hardware::{AGENT_PORT, Capability, HardwareVersion, PcChoices};
pub use host_files::open_host_files;
pub use machine::{Counters, Machine};
pub use machine::{Disturbance, Flush};
pub use pieces::Pieces;
pub use revision::Revision;
pub(crate) use screen::Scanout;
pub use screen::{PIXEL_BYTES, Picture, ScreenDevice, Screens};
pub use snapshots::{SNAPSHOTS_MAX, SnapshotInfo};
pub use state::StateError;
pub use system::Trace;
pub use time::TIME_MAX;
