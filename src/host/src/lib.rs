//! What a process asks of its host: the time, the installed versions, text files and certificates, and limits for its threads and children.

pub mod build;
#[doc(hidden)]
pub mod child;
#[doc(hidden)]
pub mod claims;
pub mod clock;
pub mod confine;
#[doc(hidden)]
pub mod crash;
#[doc(hidden)]
pub mod durable;
#[doc(hidden)]
pub mod failure;
pub mod lifetime;
#[doc(hidden)]
pub mod mounts;
#[doc(hidden)]
pub mod recorder;
#[doc(hidden)]
pub mod rights;
#[doc(hidden)]
pub mod space;
pub mod text;
pub mod tls;
#[doc(hidden)]
pub mod writes;
