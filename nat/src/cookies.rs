//! SYN cookies (RFC 4987 section 3.6): while too many connections wait for their clients, a node's edge answers a SYN itself and
//! remembers nothing. What it would have to remember is in its sequence number. Only a client that acknowledges this number
//! has shown that it has its address; only then the connection costs a log entry. So a flood from forged addresses costs none.
//!
//! All nodes have the same secret, so the acknowledgment may arrive at any of them.
//!
//! ```text
//!  31      30 29                                         0
//!  | MSS's   | keyed BLAKE3 of both ends, the client's    |
//!  | number  | sequence number, minute and MSS's number   |
//! ```

use crate::flow::{Endpoint, Ends};
use crate::packet::tcp::{Kind, Made, mss_of};
use crate::packet::{Datagram, Payload, Segment};

/// Maximum segment sizes that a cookie can hold, ascending.
const MSS: [u16; 4] = [536, 1220, 1400, 1460];
/// What a client takes that does not say it (RFC 9293 section 3.7.1).
const MSS_DEFAULT: u16 = 536;
/// What the guest takes: its link has 1500 bytes.
const GUEST_MSS: [u16; 2] = [1460, 1440];
/// The guest's window until it speaks for itself.
const WINDOW: u16 = 65_535;
const HASH_BITS: u32 = 30;
/// A cookie of the minute before counts too.
const MINUTE_S: u64 = 60;
/// The nodes' clocks may differ by so much.
const SKEW_S: u64 = 3;

/// Makes and checks cookies.
#[derive(Clone)]
pub struct Cookies {
    secret: [u8; 32],
}

/// What is to be done with a packet that needs a proof.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Judgement {
    /// It is a SYN: this packet is the answer.
    Answer(Vec<u8>),
    /// Its sender has its address, and takes segments with so much payload (see [`Nat::accept`](crate::Nat::accept)).
    Proved(u16),
    /// Neither.
    Refused,
}

impl Cookies {
    /// All nodes need the same secret.
    pub fn new(secret: [u8; 32]) -> Self {
        Self { secret }
    }

    /// Judges a packet of a sender that is not [known](crate::Sender), at a time in seconds since the UNIX epoch.
    pub fn judge(&self, packet: &[u8], now_s: u64) -> Judgement {
        let Ok(datagram) = Datagram::parse(packet) else {
            return Judgement::Refused;
        };
        let (Payload::Tcp(segment), Some(tuple)) = (&datagram.payload, datagram.tuple()) else {
            return Judgement::Refused;
        };
        let name = Ends::toward_guest(&tuple);
        match segment {
            Segment { rst: true, .. } => Judgement::Refused,
            Segment { syn: true, ack, .. } if !ack => {
                let mss = mss_of(packet, &datagram).unwrap_or(MSS_DEFAULT);
                let number = MSS.iter().rposition(|known| *known <= mss).unwrap_or(0);
                let cookie = self.cookie(&name, segment.sequence, number, now_s / MINUTE_S);
                Judgement::Answer(answer(&name, segment.sequence, cookie))
            }
            Segment {
                syn: false, ack: true, ..
            } => {
                let cookie = segment.acknowledgment.wrapping_sub(1);
                let number = (cookie >> HASH_BITS) as usize;
                let sequence = segment.sequence.wrapping_sub(1);
                let minutes =
                    now_s.saturating_sub(MINUTE_S + SKEW_S) / MINUTE_S..=now_s.saturating_add(SKEW_S) / MINUTE_S;
                let is_ours = |minute| self.cookie(&name, sequence, number, minute) == cookie;
                match minutes.into_iter().any(is_ours) {
                    true => Judgement::Proved(MSS[number]),
                    false => Judgement::Refused,
                }
            }
            _ => Judgement::Refused,
        }
    }

    fn cookie(&self, name: &Ends, sequence: u32, mss: usize, minute: u64) -> u32 {
        let mut hash = blake3::Hasher::new_keyed(&self.secret);
        for Endpoint { address, port } in [name.peer, name.local] {
            match address {
                std::net::IpAddr::V4(address) => hash.update(&address.octets()),
                std::net::IpAddr::V6(address) => hash.update(&address.octets()),
            };
            hash.update(&port.to_le_bytes());
        }
        hash.update(&sequence.to_le_bytes());
        hash.update(&minute.to_le_bytes());
        hash.update(&[mss as u8]);
        let first = *hash.finalize().as_bytes().first_chunk().expect("it has 32 bytes");
        u32::from_le_bytes(first) >> (32 - HASH_BITS) | (mss as u32) << HASH_BITS
    }
}

/// Whether `packet` is a SYN that begins a connection.
pub fn is_connect(packet: &[u8]) -> bool {
    Datagram::parse(packet).is_ok_and(|datagram| datagram.payload.is_connect())
}

/// Without the secret.
impl std::fmt::Debug for Cookies {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("Cookies(..)")
    }
}

/// SYN,ACK in the guest's name.
fn answer(name: &Ends, sequence: u32, cookie: u32) -> Vec<u8> {
    let answer = Made {
        source: (name.local.address, name.local.port),
        destination: (name.peer.address, name.peer.port),
        sequence: cookie,
        acknowledgment: Some(sequence.wrapping_add(1)),
        window: WINDOW,
        kind: Kind::Syn {
            mss: GUEST_MSS[usize::from(name.local.address.is_ipv6())],
        },
    };
    answer.emit()
}

#[cfg(test)]
mod test {
    use super::*;
    use crate::testing::*;

    const NOW_S: u64 = 1_700_000_000;

    fn cookie_for(cookies: &Cookies, from: End, to: End, sequence: u32) -> u32 {
        let Judgement::Answer(packet) = cookies.judge(&tcp(from, to, "S", sequence, 0, &[]), NOW_S) else {
            panic!("a SYN is answered")
        };
        assert_checksums(&packet);
        let datagram = Datagram::parse(&packet).unwrap();
        let Payload::Tcp(segment) = datagram.payload else {
            panic!("not TCP")
        };
        assert_eq!((datagram.source, segment.source), to);
        assert_eq!((datagram.destination, segment.destination), from);
        assert!(segment.syn && segment.ack && segment.acknowledgment == sequence.wrapping_add(1));
        segment.sequence
    }

    #[test]
    fn who_acknowledges_a_cookie_has_its_address() {
        let (cookies, elsewhere) = (Cookies::new([7; 32]), Cookies::new([7; 32]));
        for (client, guest) in [((CLIENT, 5000), (SHARED, 80)), ((CLIENT6, 5000), (GUEST6, 80))] {
            for sequence in [0, 7, u32::MAX] {
                let cookie = cookie_for(&cookies, client, guest, sequence);
                let ack = |from: End, sequence: u32, cookie: u32| {
                    tcp(
                        from,
                        guest,
                        "A",
                        sequence.wrapping_add(1),
                        cookie.wrapping_add(1),
                        b"hello",
                    )
                };
                let proved = Judgement::Proved(MSS_DEFAULT); // the SYN did not say it
                assert_eq!(elsewhere.judge(&ack(client, sequence, cookie), NOW_S + 60), proved);
                for wrong in [
                    ack(client, sequence, cookie.wrapping_add(1)),
                    ack(client, sequence.wrapping_add(1), cookie),
                    ack((client.0, 5001), sequence, cookie),
                    tcp(
                        client,
                        guest,
                        "RA",
                        sequence.wrapping_add(1),
                        cookie.wrapping_add(1),
                        &[],
                    ),
                    tcp(
                        client,
                        guest,
                        "SA",
                        sequence.wrapping_add(1),
                        cookie.wrapping_add(1),
                        &[],
                    ),
                ] {
                    assert_eq!(cookies.judge(&wrong, NOW_S), Judgement::Refused);
                }
                assert_eq!(
                    cookies.judge(&ack(client, sequence, cookie), NOW_S + 180),
                    Judgement::Refused
                );
                let unknown_source = Cookies::new([8; 32]);
                assert_eq!(
                    unknown_source.judge(&ack(client, sequence, cookie), NOW_S),
                    Judgement::Refused
                );
            }
        }
    }

    #[test]
    fn what_is_no_connection_is_refused() {
        let cookies = Cookies::new([7; 32]);
        let packets = [
            vec![],
            udp((CLIENT, 5000), (SHARED, 53), b"question"),
            tcp((CLIENT, 5000), (SHARED, 80), "R", 1, 0, &[]),
            tcp((CLIENT, 5000), (SHARED, 80), "F", 1, 0, &[]),
        ];
        packets
            .iter()
            .for_each(|packet| assert_eq!(cookies.judge(packet, NOW_S), Judgement::Refused));
    }
}
