//! Other people's systems, as their makers distribute them or build them, run on our boards.

mod disks;
mod micropython;
mod programs;
