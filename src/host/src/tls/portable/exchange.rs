//! Ephemeral key exchanges: X25519 (RFC 7748), and ECDH on P-256 and P-384.

use curve25519_dalek::MontgomeryPoint;
use p256::elliptic_curve::ecdh::EphemeralSecret;
use p256::elliptic_curve::sec1::{FromSec1Point, ModulusSize, ToSec1Point};
use p256::elliptic_curve::subtle::ConstantTimeEq;
use p256::elliptic_curve::zeroize::Zeroizing;
use p256::elliptic_curve::{CurveArithmetic, Generate, PublicKey};
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved};

/// The first byte of the only form of a point that TLS allows (RFC 8446 4.2.8.2).
const UNCOMPRESSED: u8 = 4;

pub(super) static GROUPS: [&dyn SupportedKxGroup; 3] = [
    &Group(NamedGroup::X25519, x25519),
    &Group(NamedGroup::secp256r1, ecdh::<p256::NistP256>),
    &Group(NamedGroup::secp384r1, ecdh::<p384::NistP384>),
];

/// Has our secret, and takes the peer's share. `None`: that share is invalid.
type Agree = Box<dyn FnOnce(&[u8]) -> Option<SharedSecret> + Send + Sync>;
/// Our share, and the rest of the exchange. `None`: the host has no random bytes.
type Begun = Option<(Vec<u8>, Agree)>;

#[derive(Debug)]
struct Group(NamedGroup, fn() -> Begun);

impl SupportedKxGroup for Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let (group, (share, agree)) = (self.0, self.1().ok_or(Error::FailedToGetRandomBytes)?);
        Ok(Box::new(Exchange { group, share, agree }))
    }

    fn name(&self) -> NamedGroup {
        self.0
    }
}

struct Exchange {
    group: NamedGroup,
    share: Vec<u8>,
    agree: Agree,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peers_share: &[u8]) -> Result<SharedSecret, Error> {
        (self.agree)(peers_share).ok_or(PeerMisbehaved::InvalidKeyShare.into())
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        self.group
    }
}

fn x25519() -> Begun {
    let mut secret = Zeroizing::new([0; 32]);
    getrandom::fill(&mut *secret).ok()?;
    let share = MontgomeryPoint::mul_base_clamped(*secret).0.to_vec();
    let agree = move |peers: &[u8]| {
        let shared = Zeroizing::new(MontgomeryPoint(peers.try_into().ok()?).mul_clamped(*secret).0);
        // A point of small order gives zeros, whatever our secret is (RFC 8446 7.4.2).
        bool::from(!shared.ct_eq(&[0; 32])).then(|| shared[..].into())
    };
    Some((share, Box::new(agree)))
}

fn ecdh<C>() -> Begun
where
    C: CurveArithmetic<AffinePoint: FromSec1Point<C> + ToSec1Point<C>, FieldBytesSize: ModulusSize>,
{
    let secret = EphemeralSecret::<C>::try_generate().ok()?;
    let share = secret.public_key().to_sec1_point(false).as_bytes().to_vec();
    let agree = move |peers: &[u8]| {
        let peers = PublicKey::from_sec1_bytes(peers)
            .ok()
            .filter(|_| peers.starts_with(&[UNCOMPRESSED]))?;
        Some(secret.diffie_hellman(&peers).raw_secret_bytes()[..].into())
    };
    Some((share, Box::new(agree)))
}
