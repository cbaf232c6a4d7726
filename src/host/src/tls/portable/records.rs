//! Seals and opens records: RFC 8446 5.2 for TLS 1.3; for TLS 1.2, RFC 5288 3 with AES-GCM and RFC 7905 2 with ChaCha20-Poly1305.
//!
//! ```text
//!   TLS 1.3                      |          | text, content type | tag |
//!   TLS 1.2, AES-GCM             | nonce: 8 | text               | tag |
//!   TLS 1.2, ChaCha20-Poly1305   |          | text               | tag |
//! ```

use aes_gcm::aead::consts::{U12, U16};
use aes_gcm::{AeadInOut, Aes128Gcm, Aes256Gcm, KeyInit};
use chacha20poly1305::ChaCha20Poly1305;
use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, InboundPlainMessage, Iv, KeyBlockShape, MessageDecrypter, MessageEncrypter,
    NONCE_LEN, Nonce, OutboundOpaqueMessage, OutboundPlainMessage, PrefixedPayload, Tls12AeadAlgorithm,
    Tls13AeadAlgorithm, UnsupportedOperationError, make_tls12_aad, make_tls13_aad,
};
use rustls::{ConnectionTrafficSecrets, ContentType, Error, ProtocolVersion};

const TAG_BYTES: usize = 16;
/// RFC 5246 6.2.1.
const TEXT_BYTES_MAX: usize = 1 << 14;

pub(super) static AES_128_GCM: Cipher = Cipher {
    key_bytes: 16,
    sent_nonce_bytes: 8,
    // RFC 8446 5.5.
    records_per_key_max: 1 << 24,
    with_key: with_key::<Aes128Gcm>,
};
pub(super) static AES_256_GCM: Cipher = Cipher {
    key_bytes: 32,
    with_key: with_key::<Aes256Gcm>,
    ..AES_128_GCM
};
pub(super) static CHACHA20_POLY1305: Cipher = Cipher {
    key_bytes: 32,
    sent_nonce_bytes: 0,
    records_per_key_max: u64::MAX,
    with_key: with_key::<ChaCha20Poly1305>,
};

pub(super) struct Cipher {
    key_bytes: usize,
    /// So much of the nonce's end precedes each record of TLS 1.2.
    sent_nonce_bytes: usize,
    pub(super) records_per_key_max: u64,
    with_key: fn(&AeadKey) -> Box<dyn Aead>,
}

/// A cipher with its key.
trait Aead: Send + Sync {
    /// Encrypts `payload` from `start` on, and appends the tag.
    fn seal(&self, nonce: Nonce, header: &[u8], payload: &mut PrefixedPayload, start: usize) -> Result<(), Error>;
    /// Decrypts what precedes the tag at the end of `sealed`.
    fn open(&self, nonce: Nonce, header: &[u8], sealed: &mut [u8]) -> Result<(), Error>;
}

fn with_key<A: Aead + KeyInit + 'static>(key: &AeadKey) -> Box<dyn Aead> {
    Box::new(A::new_from_slice(key.as_ref()).expect("rustls derives a key of key_bytes"))
}

impl<A: AeadInOut<NonceSize = U12, TagSize = U16> + Send + Sync> Aead for A {
    fn seal(&self, nonce: Nonce, header: &[u8], payload: &mut PrefixedPayload, start: usize) -> Result<(), Error> {
        let tag = self.encrypt_inout_detached(&nonce.0.into(), header, (&mut payload.as_mut()[start..]).into());
        payload.extend_from_slice(&tag.map_err(|_| Error::EncryptError)?);
        Ok(())
    }

    fn open(&self, nonce: Nonce, header: &[u8], sealed: &mut [u8]) -> Result<(), Error> {
        let (text, tag) = sealed.split_last_chunk_mut::<TAG_BYTES>().ok_or(Error::DecryptError)?;
        self.decrypt_inout_detached(&nonce.0.into(), header, text.into(), &(*tag).into())
            .map_err(|_| Error::DecryptError)
    }
}

impl Tls13AeadAlgorithm for Cipher {
    fn encrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageEncrypter> {
        Box::new(Tls13((self.with_key)(&key), iv))
    }

    fn decrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageDecrypter> {
        Box::new(Tls13((self.with_key)(&key), iv))
    }

    fn key_len(&self) -> usize {
        self.key_bytes
    }

    fn extract_keys(&self, _: AeadKey, _: Iv) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

/// One direction of a connection.
struct Tls13(Box<dyn Aead>, Iv);

impl MessageEncrypter for Tls13 {
    fn encrypt(&mut self, plain: OutboundPlainMessage<'_>, sequence: u64) -> Result<OutboundOpaqueMessage, Error> {
        let length = self.encrypted_payload_len(plain.payload.len());
        let mut payload = PrefixedPayload::with_capacity(length);
        payload.extend_from_chunks(&plain.payload);
        payload.extend_from_slice(&[plain.typ.into()]);
        let nonce = Nonce::new(&self.1, sequence);
        self.0.seal(nonce, &make_tls13_aad(length), &mut payload, 0)?;
        let (shown_type, shown_version) = (ContentType::ApplicationData, ProtocolVersion::TLSv1_2);
        Ok(OutboundOpaqueMessage::new(shown_type, shown_version, payload))
    }

    fn encrypted_payload_len(&self, text_bytes: usize) -> usize {
        text_bytes + 1 + TAG_BYTES
    }
}

impl MessageDecrypter for Tls13 {
    fn decrypt<'a>(
        &mut self,
        mut record: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let (length, nonce) = (record.payload.len(), Nonce::new(&self.1, sequence));
        self.0.open(nonce, &make_tls13_aad(length), &mut record.payload)?;
        record.payload.truncate(length - TAG_BYTES);
        record.into_tls13_unpadded_message()
    }
}

impl Cipher {
    /// `fixed` and `varying` make the nonce of the first record. A receiver learns the latter from each record.
    fn for_tls12(&self, key: &AeadKey, fixed: &[u8], varying: &[u8]) -> Box<Tls12> {
        let mut iv = [0; NONCE_LEN];
        iv[..fixed.len()].copy_from_slice(fixed);
        iv[NONCE_LEN - varying.len()..].copy_from_slice(varying);
        Box::new(Tls12 {
            aead: (self.with_key)(key),
            iv: iv.into(),
            sent_nonce_bytes: self.sent_nonce_bytes,
        })
    }
}

impl Tls12AeadAlgorithm for Cipher {
    fn encrypter(&self, key: AeadKey, fixed: &[u8], varying: &[u8]) -> Box<dyn MessageEncrypter> {
        self.for_tls12(&key, fixed, varying)
    }

    fn decrypter(&self, key: AeadKey, fixed: &[u8]) -> Box<dyn MessageDecrypter> {
        self.for_tls12(&key, fixed, &[])
    }

    fn key_block_shape(&self) -> KeyBlockShape {
        KeyBlockShape {
            enc_key_len: self.key_bytes,
            fixed_iv_len: NONCE_LEN - self.sent_nonce_bytes,
            explicit_nonce_len: self.sent_nonce_bytes,
        }
    }

    fn extract_keys(
        &self,
        _: AeadKey,
        _: &[u8],
        _: &[u8],
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

/// One direction of a connection.
struct Tls12 {
    aead: Box<dyn Aead>,
    iv: Iv,
    sent_nonce_bytes: usize,
}

impl MessageEncrypter for Tls12 {
    fn encrypt(&mut self, plain: OutboundPlainMessage<'_>, sequence: u64) -> Result<OutboundOpaqueMessage, Error> {
        let (length, nonce) = (plain.payload.len(), Nonce::new(&self.iv, sequence));
        let mut payload = PrefixedPayload::with_capacity(self.encrypted_payload_len(length));
        payload.extend_from_slice(&nonce.0[NONCE_LEN - self.sent_nonce_bytes..]);
        payload.extend_from_chunks(&plain.payload);
        let header = make_tls12_aad(sequence, plain.typ, plain.version, length);
        self.aead.seal(nonce, &header, &mut payload, self.sent_nonce_bytes)?;
        Ok(OutboundOpaqueMessage::new(plain.typ, plain.version, payload))
    }

    fn encrypted_payload_len(&self, text_bytes: usize) -> usize {
        self.sent_nonce_bytes + text_bytes + TAG_BYTES
    }
}

impl MessageDecrypter for Tls12 {
    fn decrypt<'a>(
        &mut self,
        mut record: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let length = record.payload.len().checked_sub(self.encrypted_payload_len(0));
        let length = length.ok_or(Error::DecryptError)?;
        let header = make_tls12_aad(sequence, record.typ, record.version, length);
        let (sent, sealed) = record.payload.split_at_mut(self.sent_nonce_bytes);
        let mut nonce = Nonce::new(&self.iv, sequence);
        nonce.0[NONCE_LEN - sent.len()..].copy_from_slice(sent);
        self.aead.open(nonce, &header, sealed)?;
        if length > TEXT_BYTES_MAX {
            return Err(Error::PeerSentOversizedRecord);
        }
        Ok(record.into_plain_message_range(self.sent_nonce_bytes..self.sent_nonce_bytes + length))
    }
}
