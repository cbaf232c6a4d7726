//! What a process asks of its host: the time, the installed versions, text files and certificates, and limits for its threads and children.

pub mod build;
pub mod child;
pub mod claims;
pub mod clock;
pub mod confine;
pub mod crash;
pub mod durable;
pub mod failure;
pub mod lifetime;
pub mod mounts;
pub mod private;
pub mod recorder;
pub mod rights;
pub mod space;
pub mod text;
pub mod tls;
pub mod writes;
