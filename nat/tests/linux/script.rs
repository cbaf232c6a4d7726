//! What a conversation is, and the means to write one.
//!
//! A script names only the addresses and ports with which a client begins. Everything else the endpoints learn from the
//! packets that they receive (`endpoints`), so the same script runs through any NAT.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, RngExt};

use crate::compare::{Difference, Expect};
use crate::network::{Family, Side};
use crate::wire::{Checksum, ICMP, ICMPV6, MTU_BYTES, TCP, UDP};

pub const FIN: u8 = 0x01;
pub const SYN: u8 = 0x02;
pub const RST: u8 = 0x04;
pub const ACK: u8 = 0x10;

/// The largest payload that fits into a packet of either IP version, and into a fragment.
const PAYLOAD_BYTES_MAX: usize = (MTU_BYTES - 48) / 8 * 8;

/// The shortest fragment but the last. It holds the transport header and what an ICMP error quotes of it.
const FRAGMENT_BYTES_MIN: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Client,
    Server,
}

impl Role {
    pub fn other(self) -> Self {
        if self == Self::Client {
            Self::Server
        } else {
            Self::Client
        }
    }
}

/// A socket, as its own host sees it.
#[derive(Debug, Clone, Copy)]
pub struct Socket {
    pub side: Side,
    pub protocol: u8,
    pub local: SocketAddr,
    pub remote: SocketAddr,
}

#[derive(Debug, Clone)]
pub enum Message {
    /// A transport header and data. The sender fills in the ports and the checksum.
    Transport(Vec<u8>, Checksum),
    /// An ICMP error about the last datagram that the sender received.
    Error {
        header: [u8; 8],
        /// How much it quotes after the IP header.
        quoted_bytes: usize,
        /// Its source, if it comes from the world and not from the endpoint itself.
        router: Option<IpAddr>,
    },
}

/// One datagram.
#[derive(Debug, Clone)]
pub struct Step {
    /// An index into [`Conversation::clients`].
    pub flow: usize,
    pub by: Role,
    pub message: Message,
    pub hop_limit: u8,
    pub traffic_class: u8,
    /// The IP identification, if it is not the sender's next one.
    pub id: Option<u16>,
    /// The parts of the payload in the order of sending. Empty: the datagram is not fragmented.
    pub fragments: Vec<Range<usize>>,
    pub expect: Expect,
}

/// Steps that run in order, on flows that no other conversation uses.
#[derive(Debug, Clone, Default)]
pub struct Conversation {
    pub name: String,
    pub clients: Vec<Socket>,
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy)]
pub enum Order {
    Ascending,
    Reversed,
    Shuffled,
}

/// SCTP chunk types (RFC 9260 section 3.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chunk {
    Data = 0,
    Init = 1,
    InitAck = 2,
    Shutdown = 7,
    ShutdownAck = 8,
    CookieEcho = 10,
    CookieAck = 11,
    ShutdownComplete = 14,
}

/// Writes a conversation.
pub struct Script<'a> {
    pub random: &'a mut StdRng,
    pub family: &'a Family,
    /// Unique among the family's conversations; it selects the peer's address and the ephemeral port.
    pub number: u8,
    pub conversation: Conversation,
    /// The flow of the following steps.
    pub flow: usize,
    /// For each flow, the next TCP sequence numbers of client and server, or their SCTP verification tags.
    sequences: Vec<[u32; 2]>,
}

impl<'a> Script<'a> {
    pub fn new(random: &'a mut StdRng, family: &'a Family, number: u8) -> Self {
        Self {
            random,
            family,
            number,
            conversation: Conversation::default(),
            flow: 0,
            sequences: Vec::new(),
        }
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(self.random).expect("there is a choice")
    }

    pub fn any_role(&mut self) -> Role {
        self.pick(&[Role::Client, Role::Server])
    }

    pub fn bytes(&mut self, len: Range<usize>) -> Vec<u8> {
        let mut bytes = vec![0; self.random.random_range(len)];
        self.random.fill_bytes(&mut bytes);
        bytes
    }

    /// Begins a flow, to which the following steps belong. `ICMP` stands for the family's version of it.
    pub fn open(&mut self, side: Side, protocol: u8, local: (IpAddr, u16), remote: (IpAddr, u16)) {
        let is_icmpv6 = protocol == ICMP && !self.family.is_ipv4();
        self.flow = self.conversation.clients.len();
        self.conversation.clients.push(Socket {
            side,
            protocol: if is_icmpv6 { ICMPV6 } else { protocol },
            local: local.into(),
            remote: remote.into(),
        });
        self.sequences.push([0; 2]);
        self.choose_sequences();
    }

    pub fn client(&self) -> Socket {
        self.conversation.clients[self.flow]
    }

    /// Chooses initial sequence numbers. Some are about to wrap around.
    pub fn choose_sequences(&mut self) {
        for role in 0..2 {
            let any = self.random.random();
            self.sequences[self.flow][role] = self.pick(&[any, any, u32::MAX - any % 2000]);
        }
    }

    pub fn sequence(&mut self, role: Role) -> &mut u32 {
        &mut self.sequences[self.flow][role as usize]
    }

    /// Adds a datagram that both NATs must deliver. It is fragmented if it is too large.
    pub fn send(&mut self, by: Role, payload: Vec<u8>) -> &mut Self {
        let is_large = payload.len() > PAYLOAD_BYTES_MAX;
        self.push(by, Message::Transport(payload, Checksum::Right));
        if is_large {
            self.fragmented(Order::Ascending)
        } else {
            self
        }
    }

    fn push(&mut self, by: Role, message: Message) -> &mut Self {
        self.conversation.steps.push(Step {
            flow: self.flow,
            by,
            message,
            hop_limit: self.random.random_range(2..=255),
            traffic_class: self.random.random::<u8>() & 0xfc,
            id: None,
            fragments: Vec::new(),
            expect: Expect::Delivered,
        });
        self
    }

    /// A TCP segment that continues the sender's stream and acknowledges all of the other's.
    pub fn segment(&mut self, by: Role, flags: u8, len: Range<usize>) -> &mut Self {
        let data = self.bytes(len);
        let sequence = *self.sequence(by);
        let acknowledgment = if flags & ACK == 0 {
            0
        } else {
            *self.sequence(by.other())
        };
        *self.sequence(by) = sequence.wrapping_add(data.len() as u32 + u32::from(flags & (SYN | FIN) != 0));
        // Maximum segment size 1460, SACK permitted, window scale 2.
        let options: &[u8] = if flags & SYN == 0 {
            &[]
        } else {
            &[2, 4, 5, 180, 4, 2, 3, 3, 2, 1, 1, 1]
        };
        let mut segment = [[0; 4], sequence.to_be_bytes(), acknowledgment.to_be_bytes()].concat();
        segment.extend([(5 + options.len() as u8 / 4) << 4, flags, 0xff, 0xff, 0, 0, 0, 0]);
        segment.extend(options);
        segment.extend(data);
        self.send(by, segment)
    }

    /// A TCP segment without data.
    pub fn control(&mut self, by: Role, flags: u8) -> &mut Self {
        self.segment(by, flags, 0..1)
    }

    /// An SCTP packet with one chunk.
    pub fn chunk(&mut self, by: Role, chunk: Chunk, value: &[u8]) -> &mut Self {
        let tag = if chunk == Chunk::Init {
            0
        } else {
            *self.sequence(by.other())
        };
        let mut packet = [0, tag, 0].map(u32::to_be_bytes).concat();
        packet.extend([chunk as u8, 0]);
        packet.extend((value.len() as u16 + 4).to_be_bytes());
        packet.extend(value);
        self.send(by, packet)
    }

    /// The four packets that begin an SCTP association.
    pub fn sctp_handshake(&mut self) {
        // Tag, receive window, one stream each way, and the first TSN.
        let init = |tag| [tag, 0xffff, 0x0001_0001, 1].map(u32::to_be_bytes).concat();
        let [client, server] = self.sequences[self.flow].map(init);
        let cookie = [0, 7, 0, 8, 1, 2, 3, 4];
        self.chunk(Role::Client, Chunk::Init, &client);
        self.chunk(Role::Server, Chunk::InitAck, &[&server[..], &cookie].concat());
        self.chunk(Role::Client, Chunk::CookieEcho, &cookie[4..]);
        self.chunk(Role::Server, Chunk::CookieAck, &[]);
    }

    /// Data in the flow's protocol. With ICMP the client sends echo requests, and the server replies.
    pub fn data(&mut self, by: Role, len: Range<usize>) -> &mut Self {
        let protocol = self.client().protocol;
        if protocol == TCP {
            return self.segment(by, ACK, len);
        }
        let data = self.bytes(len);
        let [high, low] = (data.len() as u16 + 8).to_be_bytes();
        let header = match (protocol, by) {
            (UDP, _) => [0, 0, 0, 0, high, low, 0, 0],
            (ICMP, Role::Client) => [8, 0, 0, 0, 0, 0, 0, 1],
            (ICMP, Role::Server) => [0, 0, 0, 0, 0, 0, 0, 1],
            (ICMPV6, _) => [128 + by as u8, 0, 0, 0, 0, 0, 0, 1],
            // As GRE, this is version 0 with a key; as ESP, an SPI and a sequence number.
            _ => [0x20, 0, 0x08, 0, 0, 0, by as u8, self.number],
        };
        self.send(by, [&header[..], &data].concat())
    }

    /// An ICMP error about the last datagram that `by` received.
    pub fn error(&mut self, by: Role, quoted_bytes: usize) -> &mut Self {
        // Port unreachable, prohibited, packet too big for an MTU of 1400, and time exceeded.
        let (kind, code, mtu) = match self.family.is_ipv4() {
            true => self.pick(&[(3, 3, 0), (3, 13, 0), (3, 4, 1400), (11, 0, 0)]),
            false => self.pick(&[(1, 4, 0), (1, 1, 0), (2, 0, 1400), (3, 0, 0)]),
        };
        let [high, low] = u16::to_be_bytes(mtu);
        let message = Message::Error {
            header: [kind, code, 0, 0, 0, 0, high, low],
            quoted_bytes,
            router: self.pick(&[None, Some(self.family.router)]),
        };
        self.push(by, message)
    }

    pub fn last(&mut self) -> &mut Step {
        self.conversation.steps.last_mut().expect("a step was added")
    }

    /// Sends the last datagram again.
    pub fn repeated(&mut self) -> &mut Self {
        let step = self.last().clone();
        self.conversation.steps.push(step);
        self
    }

    /// Cuts the last datagram into at least two fragments of random sizes.
    pub fn fragmented(&mut self, order: Order) -> &mut Self {
        let Message::Transport(payload, _) = &self.last().message else {
            panic!("ICMP errors are not fragmented");
        };
        let len = payload.len();
        let (mut fragments, mut start) = (Vec::new(), 0);
        while start < len {
            let size = self
                .random
                .random_range(FRAGMENT_BYTES_MIN..=PAYLOAD_BYTES_MAX.min(len - 1))
                / 8
                * 8;
            fragments.push(start..len.min(start + size));
            start += size;
        }
        match order {
            Order::Ascending => {}
            Order::Reversed => fragments.reverse(),
            Order::Shuffled => fragments.shuffle(self.random),
        }
        self.last().fragments = fragments;
        self
    }

    /// Gives the last datagram a wrong checksum, or none.
    pub fn checksum(&mut self, state: Checksum) -> &mut Self {
        if let Message::Transport(_, checksum) = &mut self.last().message {
            *checksum = state;
        }
        self
    }

    /// Neither NAT may deliver the last datagram.
    pub fn dropped(&mut self) {
        self.last().expect = Expect::Dropped;
    }

    /// The NATs treat the last datagram differently, in this way.
    pub fn differs(&mut self, difference: Difference) {
        self.last().expect = Expect::Differs(difference);
    }
}
