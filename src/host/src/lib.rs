//! What a process asks of its host: the time, the installed versions, and limits for its threads and children.

pub mod build;
pub mod clock;
pub mod confine;
pub mod lifetime;
pub mod tls;
