//! The handshake between two nodes: Noise, then a Hello and an Answer in each direction.
//!
//! ```text
//! dialer                                     listener
//!   | u16 | e, psk, AES?              ->                      Noise_NNpsk0: the cluster key is the PSK
//!                                     <-     | u16 | e, ee, AES?   a byte each: this host has the instructions (`cipher`)
//!   Hello                             <>     Hello            frames as in `wire` from here on; signed
//!   Answer                            <>     Answer           welcome, or why not
//! ```
//! Whoever has the cluster's key gets as far as the Hello. In it, each side proves with its own key which node it is: it
//! signs the hash of this handshake, which no other connection has.
//!
//! The prologue contains the protocol version and the machine's name, so two clusters that share a key by mistake cannot
//! connect. Other mistakes of an operator (settings, engine, ids) are detected by comparing the Hellos. The connection is
//! then refused with a reason, not with a decryption error. A replayed first message has no effect: the keys depend on the
//! listener's new ephemeral key, and the listener acts on nothing before the dialer's Hello is authenticated with them.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use quorate_host::tls::is_portable;
use quorate_protocol::log::{NodeId, Signature, SignatureError};
use serde::{Deserialize, Serialize};
use snow::{Builder, HandshakeState};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::PeersConfig;
use super::cipher::Cipher;
use super::wire::{Frame, Opener, Sealer, WireError};

/// Noise pattern and primitives.
const NOISE: &str = "Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s";
/// Version of everything on the link; part of the prologue.
const PROTOCOL: &str = "quorate peers 18";
/// Both Noise messages are 49 bytes; more is not one of ours.
const NOISE_BYTES_MAX: usize = 49;
/// A Hello is a dozen short names, 100 bytes, and the host's addresses.
const HELLO_BYTES_MAX: usize = 2048;
/// Most addresses of a host that it names.
pub(crate) const ADDRESSES_MAX: usize = 64;

/// What a dialer wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Purpose {
    /// This connection becomes the link.
    Link,
    /// "I have started: dial me now." The connection ends with the answer.
    Knock,
}

/// How a node introduces itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) node: NodeId,
    pub(super) incarnation: u64,
    pub(super) purpose: Purpose,
    /// Of the handshake's hash, by this node.
    pub(super) proof: Signature,
    /// Digest of the settings that must be equal (see `config`).
    pub(super) digest: [u8; 32],
    /// Chain hash of the log's first entry.
    pub(super) log: [u8; 32],
    /// Of its host: guests must not begin to talk to them.
    pub(super) addresses: Vec<IpAddr>,
    pub(super) engine: String,
    /// What the engine uses of the host's processor: for the log only.
    pub(super) processor: Vec<String>,
    /// Version of the program.
    pub(super) version: String,
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    Welcome,
    Refused(String),
}

/// Why an authenticated node is not let in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("node #{0} is not in this cluster's list of nodes")]
    Unknown(u16),
    #[error("node {got} answers at the address of node {expected}")]
    WrongNode { expected: String, got: String },
    #[error("node {0} must not open this link: of two nodes, the one listed first opens the link")]
    WrongSide(String),
    #[error("the engine differs: {theirs:?} there, {ours:?} here; install the same build on every node")]
    Engine { ours: String, theirs: String },
    #[error("the settings differ: digest {theirs} there, {ours} here; compare `quorate check-config` on both nodes")]
    Settings { ours: String, theirs: String },
    #[error("node {0} follows a different log: its `store` names another database, or was changed")]
    Log(String),
    #[error("the node {node} failed to prove its identity: {error}; compare its key in `cluster.toml` on both nodes")]
    Identity { node: String, error: SignatureError },
    #[error("node {node} has been restarted (its newest incarnation is {newest}, this connection is from {got})")]
    Stale { node: String, newest: u64, got: u64 },
}

/// Why a connection did not become a link.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("closed during the handshake ({0}); the other node may have another cluster key, machine name or version")]
    Io(#[from] io::Error),
    /// `quorate check` and monitoring systems only test whether the port is open.
    #[error("closed before its first byte")]
    Probe,
    #[error("authentication failed: not a quorate node, or a different protocol version, machine or cluster key")]
    NotAuthenticated,
    #[error("after authentication: {0}")]
    Wire(#[from] WireError),
    #[error("refused: {0}")]
    Refused(#[from] Refusal),
    #[error("refused by the other node: {0}")]
    RefusedThere(String),
    #[error("the handshake timed out")]
    TimedOut,
}

/// A connection whose other end holds the cluster key (or replays somebody who does, until it answered once).
pub(super) struct Channel {
    pub(super) stream: TcpStream,
    pub(super) sealer: Sealer,
    pub(super) opener: Opener,
    /// Hash of its handshake: the same on both sides, and on no other connection.
    session: Vec<u8>,
}

/// Dialer's side. `judge` decides about the listener's Hello.
pub(super) async fn initiate(
    stream: TcpStream,
    (config, key): (&PeersConfig, &[u8; 32]),
    purpose: Purpose,
    judge: impl FnOnce(&Hello) -> Result<(), Refusal>,
) -> Result<(Channel, Hello), HandshakeError> {
    let channel = Channel::open(stream, vec![noise(config, key, true)], !is_portable()).await?;
    introduce(channel, config, purpose, judge).await
}

/// Listener's side. `judge` decides about the dialer's Hello.
pub(super) async fn respond(
    stream: TcpStream,
    (config, ring): (&PeersConfig, &[[u8; 32]]),
    judge: impl FnOnce(&Hello) -> Result<(), Refusal>,
) -> Result<(Channel, Hello), HandshakeError> {
    let channel = Channel::open(
        stream,
        ring.iter().map(|key| noise(config, key, false)).collect(),
        !is_portable(),
    )
    .await?;
    introduce(channel, config, Purpose::Link, judge).await
}

/// The same on both sides, so that neither takes a link for up that the other one refuses.
async fn introduce(
    mut channel: Channel,
    config: &PeersConfig,
    purpose: Purpose,
    judge: impl FnOnce(&Hello) -> Result<(), Refusal>,
) -> Result<(Channel, Hello), HandshakeError> {
    channel.send(&hello(config, purpose, &channel.session)).await?;
    let theirs: Hello = channel.receive().await?;
    let node = theirs.node;
    let identity = config.keys.public().check_link(node, &channel.session, &theirs.proof);
    let identity = identity.map_err(|error| {
        let listed = config.nodes.iter().find(|(listed, _)| *listed == node);
        let node = listed.map_or_else(|| format!("#{}", node.0), |(_, address)| format!("at {address}"));
        Refusal::Identity { node, error }
    });
    // Only who proved it is believed: `judge` remembers what it is told.
    if let Err(refusal) = identity.and_then(|()| judge(&theirs)) {
        channel.send(&Answer::Refused(refusal.to_string())).await?;
        return Err(refusal.into());
    }
    channel.send(&Answer::Welcome).await?;
    match channel.receive().await? {
        Answer::Welcome => Ok((channel, theirs)),
        Answer::Refused(reason) => Err(HandshakeError::RefusedThere(reason)),
    }
}

impl Channel {
    /// Exchanges the two Noise messages. A listener has one of the `states` for each key.
    async fn open(
        mut stream: TcpStream,
        mut states: Vec<HandshakeState>,
        has_aes: bool,
    ) -> Result<Channel, HandshakeError> {
        if let Some(noise) = states.first_mut().filter(|it| it.is_initiator()) {
            write_noise(&mut stream, noise, has_aes).await?;
        }
        let (mut noise, peer_has_aes) = read_noise(&mut stream, states).await?;
        if !noise.is_initiator() {
            write_noise(&mut stream, &mut noise, has_aes).await?;
        }
        let session = noise.get_handshake_hash().to_vec();
        let cipher = Arc::new(Cipher::new(noise, has_aes && peer_has_aes));
        Ok(Channel {
            stream,
            sealer: Sealer::new(Arc::clone(&cipher)),
            opener: Opener::new(cipher),
            session,
        })
    }

    async fn send(&mut self, message: &impl Serialize) -> Result<(), HandshakeError> {
        let mut bytes = Vec::new();
        self.sealer.seal(&Frame::new(message)?, &mut bytes);
        Ok(self.stream.write_all(&bytes).await?)
    }

    async fn receive<T: serde::de::DeserializeOwned>(&mut self) -> Result<T, HandshakeError> {
        loop {
            match self.opener.next(HELLO_BYTES_MAX) {
                Ok(Some(message)) => return Ok(message),
                Ok(None) => {}
                // The first message already proved the dialer's key; this one proves that it is no replay.
                Err(WireError::Forged { .. }) => return Err(HandshakeError::NotAuthenticated),
                Err(error) => return Err(error.into()),
            }
            if self.stream.read_buf(&mut self.opener.sealed).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}

fn hello(config: &PeersConfig, purpose: Purpose, session: &[u8]) -> Hello {
    Hello {
        node: config.me,
        incarnation: config.incarnation,
        purpose,
        proof: config.keys.sign_link(session),
        digest: config.digest,
        log: config.log,
        addresses: config.addresses.iter().copied().take(ADDRESSES_MAX).collect(),
        engine: config.engine.clone(),
        processor: config.processor.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

fn noise(config: &PeersConfig, key: &[u8; 32], initiator: bool) -> HandshakeState {
    let prologue = [PROTOCOL.as_bytes(), b"\0", config.machine.as_bytes()].concat();
    let builder = Builder::new(NOISE.parse().expect("a pattern snow knows"))
        .psk(0, key)
        .and_then(|builder| builder.prologue(&prologue))
        .expect("PSK and prologue are given once");
    let state = if initiator {
        builder.build_initiator()
    } else {
        builder.build_responder()
    };
    state.expect("the pattern needs no other keys")
}

async fn write_noise(stream: &mut TcpStream, noise: &mut HandshakeState, has_aes: bool) -> Result<(), HandshakeError> {
    let mut bytes = [0; 2 + NOISE_BYTES_MAX];
    let length = noise
        .write_message(&[has_aes.into()], &mut bytes[2..])
        .expect("a key, one byte and a tag are 49 bytes");
    bytes[..2].copy_from_slice(&u16::try_from(length).expect("49").to_be_bytes());
    Ok(stream.write_all(&bytes[..2 + length]).await?)
}

/// Returns the state that can read the message, and whether the peer has AES.
async fn read_noise(
    stream: &mut TcpStream,
    states: Vec<HandshakeState>,
) -> Result<(HandshakeState, bool), HandshakeError> {
    let length = usize::from(stream.read_u16().await?);
    if length > NOISE_BYTES_MAX {
        return Err(HandshakeError::NotAuthenticated);
    }
    let mut bytes = [0; NOISE_BYTES_MAX];
    stream.read_exact(&mut bytes[..length]).await?;
    let mut payload = [0; NOISE_BYTES_MAX];
    let read = |mut noise: HandshakeState| {
        let length = noise.read_message(&bytes[..length], &mut payload).ok()?;
        Some((noise, payload[..length] == [1]))
    };
    states
        .into_iter()
        .find_map(read)
        .ok_or(HandshakeError::NotAuthenticated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hosts_with_and_without_aes_understand_each_other() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let builder = || Builder::new(NOISE.parse().unwrap()).psk(0, &[7; 32]).unwrap();
        let can = quorate_host::tls::processor_fits();
        for (first, second) in [(false, false), (false, can), (can, false), (can, can)] {
            let dialed = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (accepted, _) = listener.accept().await.unwrap();
            let a = Channel::open(dialed, vec![builder().build_initiator().unwrap()], first);
            let b = Channel::open(accepted, vec![builder().build_responder().unwrap()], second);
            let (mut a, mut b) = tokio::try_join!(a, b).unwrap();
            assert_eq!(matches!(*a.sealer.cipher(), Cipher::Aes { .. }), first && second);
            tokio::try_join!(a.send(&1_u8), b.send(&2_u8)).unwrap();
            assert_eq!(tokio::try_join!(a.receive(), b.receive()).unwrap(), (2_u8, 1_u8));
        }
    }
}
