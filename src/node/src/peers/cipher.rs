//! Encrypts the records and datagrams of a link with the keys from its handshake.
//!
//! Both ciphers are those of the Noise specification (revision 34, sections 12.3 and 12.4). AES-256-GCM is about twice as fast as
//! ChaCha20-Poly1305, but needs instructions that some hosts lack. A link uses one of them for its whole life.

use graviola::aead::AesGcm;
use snow::{HandshakeState, StatelessTransportState};

/// The authentication tag at the end of every record and datagram.
pub(super) const TAG_BYTES: usize = 16;

/// The keys of both directions.
pub(super) enum Cipher {
    Aes { out: Box<AesGcm>, into: Box<AesGcm> },
    ChaCha(Box<StatelessTransportState>),
}

impl Cipher {
    /// After both messages of `noise`.
    pub(super) fn new(mut noise: HandshakeState, both_have_aes: bool) -> Cipher {
        assert!(noise.is_handshake_finished(), "the keys depend on both messages");
        if !both_have_aes {
            return Cipher::ChaCha(Box::new(noise.into_stateless_transport_mode().expect("it is finished")));
        }
        let (dialer, listener) = noise.dangerously_get_raw_split();
        let keys = if noise.is_initiator() {
            [dialer, listener]
        } else {
            [listener, dialer]
        };
        let [out, into] = keys.map(|key| Box::new(AesGcm::new(&key)));
        Cipher::Aes { out, into }
    }

    /// Appends the ciphertext of `plain`, which fits a record, and its tag. No `nonce` may be used twice.
    pub(super) fn seal(&self, nonce: u64, plain: &[u8], onto: &mut Vec<u8>) {
        let start = onto.len();
        match self {
            Cipher::Aes { out, .. } => {
                let mut tag = [0; TAG_BYTES];
                onto.extend_from_slice(plain);
                out.encrypt(&aes_nonce(nonce), &[], &mut onto[start..], &mut tag);
                onto.extend_from_slice(&tag);
            }
            Cipher::ChaCha(noise) => {
                onto.resize(start + plain.len() + TAG_BYTES, 0);
                let written = noise.write_message(nonce, plain, &mut onto[start..]);
                written.expect("it fits a record, and there is room for it and its tag");
            }
        }
    }

    /// Decrypts `sealed` in place. `None`: the peer has not sealed it with this `nonce`.
    pub(super) fn open<'a>(&self, nonce: u64, sealed: &'a mut [u8]) -> Option<&'a [u8]> {
        let length = sealed.len().checked_sub(TAG_BYTES)?;
        match self {
            Cipher::Aes { into, .. } => {
                let (text, tag) = sealed.split_at_mut(length);
                into.decrypt(&aes_nonce(nonce), &[], text, tag).ok()?;
            }
            Cipher::ChaCha(noise) => {
                let copy = sealed.to_vec();
                noise.read_message(nonce, &copy, sealed).ok()?;
            }
        }
        Some(&sealed[..length])
    }
}

fn aes_nonce(number: u64) -> [u8; 12] {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&number.to_be_bytes());
    nonce
}

#[cfg(test)]
mod tests {
    use crate::peers::test::session_with;

    #[test]
    fn only_the_peer_opens_what_is_unchanged() {
        for has_aes in [false, quorate_host::tls::processor_fits()] {
            let ((a, b), (_, unknown_source)) = (session_with(has_aes), session_with(has_aes));
            for (from, to) in [(&a, &b), (&b, &a)] {
                let mut sealed = Vec::new();
                from.seal(5, b"a message", &mut sealed);
                assert!(!sealed.starts_with(b"a message"));
                assert_eq!(to.open(5, &mut sealed.clone()), Some(&b"a message"[..]));
                for (cipher, nonce) in [(to, 6), (to, 5 | 1 << 63), (from, 5), (&unknown_source, 5)] {
                    assert_eq!(cipher.open(nonce, &mut sealed.clone()), None);
                }
                for at in 0..sealed.len() {
                    let mut altered = sealed.clone();
                    altered[at] ^= 1;
                    assert_eq!(to.open(5, &mut altered), None);
                    assert_eq!(to.open(5, &mut sealed.clone()[..at]), None);
                }
            }
        }
    }
}
