//! The guest's screens, keyboards and pointers for people: a VNC server (RFB, RFC 6143). Nothing here is replicated.
//!
//! ```text
//!   executor: Camera --pictures--> Seats --> session --encode--> viewer
//!   main loop <--SeatInput-- Seats <-- Hand <-- session <--message-- viewer
//! ```
//! Every node takes pictures of its own replica, and only while somebody watches. [`serve`] talks to a viewer on any stream.
//! [`Server`] listens for viewers, and `security` checks who they are. [`relay()`] runs on an operator's computer, and takes the
//! keys out of a viewer's stream, so that they can be signed.

mod encode;
mod frame_capture;
mod hand;
mod keys;
mod message;
mod png;
mod relay;
mod seats;
mod security;
mod server;
mod session;

#[cfg(test)]
mod test;

pub(crate) use frame_capture::FrameCapture;
pub use png::png;
pub use relay::relay;
pub(crate) use seats::Seats;
pub use security::Tls;
pub use server::{LocalSocket, Server, sender, socket_path};
pub use session::{Access, serve};
