//! Signatures (Ed25519, RFC 8032): every entry is signed by the node that appended it, and every input by the node that took
//! it in. So a node that lies, or somebody who can write to the database, cannot put words into another node's mouth.
//!
//! A node offers several inputs at once and signs them together. The sequencer appends such an [`Offer`] whole, with its
//! signature. Its own inputs need none: it signs the whole entry.

use std::fmt;
use std::sync::Arc;

use ed25519_dalek::{Signer, SigningKey, VerifyingKey};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{Entry, Input, NodeId};

/// Domain separation: a signature for one purpose says nothing for another one.
const ENTRY: &[u8] = b"quorate 1 entry\0";
const OFFER: &[u8] = b"quorate 1 offer\0";
const LINK: &[u8] = b"quorate 1 link\0";
const RELAY: &[u8] = b"quorate 1 relay\0";
/// Makes a node's key from the cluster's.
const DERIVED: &str = "quorate 1 key of a node, derived from the cluster's key";

/// An Ed25519 signature: the encoded point R and the scalar S (RFC 8032, section 5.1.6).
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    r: [u8; 32],
    s: [u8; 32],
}

impl fmt::Debug for Signature {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "Signature({}..)", hex::encode(&self.r[..4]))
    }
}

/// Consecutive inputs of one node, as it offers them to the sequencer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The inputs. At least one.
    pub inputs: Vec<Input>,
    /// By the node that took them in; `None`: the sequencer's own.
    pub signature: Option<Signature>,
}

/// The signatures of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signatures {
    /// By its author, over its chain hash.
    pub entry: Signature,
    /// Of the offers of other nodes, in the order of their inputs.
    pub offers: Vec<OfferSignature>,
}

/// The signature of an offer that became part of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferSignature {
    /// How many inputs it covers.
    pub inputs: u32,
    /// By their origin.
    pub signature: Signature,
}

/// Why an entry or an offer does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// There is none where one must be.
    #[error("the entry or message is not signed")]
    Missing,
    /// The cluster's settings do not list this node.
    #[error("the signer, node {}, is not listed in `cluster.toml`", .0.0)]
    Unknown(NodeId),
    /// This node did not sign it.
    #[error("the entry or message is not signed with the key of node {}", .0.0)]
    Wrong(NodeId),
    /// An input that its origin did not sign.
    #[error("an input of node {} lacks that node's signature", .0.0)]
    Invented(NodeId),
    /// A signature that belongs to no input.
    #[error("the entry has more signatures than input batches")]
    Spare,
}

/// A secret key: a node's own, or an operator's.
#[derive(Clone)]
pub struct NodeKey(SigningKey);

impl NodeKey {
    /// From its secret, 32 random bytes.
    #[must_use]
    pub fn new(secret: [u8; 32]) -> NodeKey {
        NodeKey(SigningKey::from_bytes(&secret))
    }

    /// The key of `node` where nodes have no keys of their own: whoever has the cluster's key has all of them.
    #[must_use]
    pub fn derived(cluster_key: &[u8; 32], node: NodeId) -> NodeKey {
        let material = [cluster_key.as_slice(), &node.0.to_le_bytes()].concat();
        NodeKey::new(blake3::derive_key(DERIVED, &material))
    }

    /// What the nodes must know of it.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key())
    }

    pub(super) fn sign(&self, message: &[u8]) -> Signature {
        let signature = self.0.sign(message);
        Signature {
            r: *signature.r_bytes(),
            s: *signature.s_bytes(),
        }
    }
}

/// Without the secret.
impl fmt::Debug for NodeKey {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "NodeKey(of {})", self.public())
    }
}

/// The public half of a key. Its text is 64 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublicKey(VerifyingKey);

impl PublicKey {
    /// Strict: all nodes must come to the same result, whatever the signature is.
    pub(super) fn signed(&self, message: &[u8], signature: &Signature) -> bool {
        let signature = ed25519_dalek::Signature::from_components(signature.r, signature.s);
        self.0.verify_strict(message, &signature).is_ok()
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&hex::encode(self.0.as_bytes()))
    }
}

impl Serialize for PublicKey {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for PublicKey {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<PublicKey, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(de::Error::custom)
    }
}

impl std::str::FromStr for PublicKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<PublicKey, &'static str> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes).map_err(|_| "a public key has 64 hexadecimal digits")?;
        let key = VerifyingKey::from_bytes(&bytes).map_err(|_| "these digits are not a valid public key")?;
        if key.is_weak() {
            return Err("this public key is weak: anybody can forge its signatures");
        }
        Ok(PublicKey(key))
    }
}

/// The public keys of all nodes, by id. A node has several while its key is being replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PublicKeys(pub Vec<Vec<PublicKey>>);

impl PublicKeys {
    /// Those of [`NodeKey::derived`].
    #[must_use]
    pub fn derived(cluster_key: &[u8; 32], nodes: u16) -> PublicKeys {
        let key = |node| vec![NodeKey::derived(cluster_key, NodeId(node)).public()];
        PublicKeys((0..nodes).map(key).collect())
    }

    fn verify(&self, node: NodeId, message: &[u8], signature: &Signature) -> Result<(), SignatureError> {
        let keys = self.0.get(usize::from(node.0)).ok_or(SignatureError::Unknown(node))?;
        if keys.iter().any(|key| key.signed(message, signature)) {
            Ok(())
        } else {
            Err(SignatureError::Wrong(node))
        }
    }

    /// Checks who appended `entry`, and who offered each of its inputs. `log`: the chain hash of the log's first entry.
    ///
    /// # Errors
    /// A signature is missing or wrong.
    pub fn check_entry(&self, log: &[u8; 32], entry: &Entry) -> Result<(), SignatureError> {
        self.check_entry_but(log, entry, |_, _, _| false)
    }

    /// The same, without the offers that `is_known`.
    fn check_entry_but(
        &self,
        log: &[u8; 32],
        entry: &Entry,
        is_known: impl Fn(NodeId, &[Input], &Signature) -> bool,
    ) -> Result<(), SignatureError> {
        let signatures = entry.signatures.as_ref().ok_or(SignatureError::Missing)?;
        self.verify(entry.author, &[ENTRY, &entry.chain.0].concat(), &signatures.entry)?;
        let mut offers = signatures.offers.iter();
        let mut inputs = entry.inputs.as_slice();
        while let Some(first) = inputs.first() {
            let origin = first.id.origin;
            if origin == entry.author {
                inputs = &inputs[1..];
                continue;
            }
            let invented = SignatureError::Invented(origin);
            let offer = offers.next().ok_or(invented)?;
            let count = usize::try_from(offer.inputs).unwrap_or(usize::MAX);
            let (offered, rest) = inputs.split_at_checked(count).ok_or(invented)?;
            if !is_known(origin, offered, &offer.signature) {
                self.check_offer(log, origin, offered, &offer.signature)?;
            }
            inputs = rest;
        }
        // Nothing covers them: anybody could make an entry megabytes long.
        offers.next().map_or(Ok(()), |_| Err(SignatureError::Spare))
    }

    /// The inputs of `entry` that their origins have signed. This needs no key of the entry's other nodes, which may be new.
    pub fn signed_inputs<'a>(&self, log: &[u8; 32], entry: &'a Entry) -> Vec<&'a Input> {
        let Some(signatures) = &entry.signatures else {
            return Vec::new();
        };
        let message = [ENTRY, &entry.chain.0].concat();
        let is_authors = self.verify(entry.author, &message, &signatures.entry).is_ok();
        let (mut offers, mut inputs, mut signed) = (signatures.offers.iter(), entry.inputs.as_slice(), Vec::new());
        while let Some((first, rest)) = inputs.split_first() {
            let origin = first.id.origin;
            if origin == entry.author {
                signed.extend(is_authors.then_some(first));
                inputs = rest;
                continue;
            }
            let Some(offer) = offers.next() else { break };
            let Some((offered, rest)) = inputs.split_at_checked(offer.inputs as usize) else {
                break;
            };
            if self.check_offer(log, origin, offered, &offer.signature).is_ok() {
                signed.extend(offered);
            }
            inputs = rest;
        }
        signed
    }

    /// Checks that `origin` signed `inputs`, and that all of them are its own.
    ///
    /// # Errors
    /// It did not, or they are not.
    pub(crate) fn check_offer(
        &self,
        log: &[u8; 32],
        origin: NodeId,
        inputs: &[Input],
        signature: &Signature,
    ) -> Result<(), SignatureError> {
        let is_own = |input: &Input| input.id.origin == origin;
        if inputs.is_empty() || !inputs.iter().all(is_own) {
            return Err(SignatureError::Invented(origin));
        }
        self.verify(origin, &offer_message(log, inputs), signature)
            .map_err(|error| match error {
                SignatureError::Wrong(node) => SignatureError::Invented(node),
                other => other,
            })
    }

    /// Checks who is at the other end of a link. `session`: a hash that no other session has.
    ///
    /// # Errors
    /// It is not `node`.
    pub fn check_link(&self, node: NodeId, session: &[u8], proof: &Signature) -> Result<(), SignatureError> {
        self.verify(node, &[LINK, session].concat(), proof)
    }
}

/// The keys of a node that follows one log; cheap to clone.
#[derive(Debug, Clone)]
pub struct Keys(Arc<Inner>);

#[derive(Debug, Clone)]
struct Inner {
    me: NodeId,
    own: NodeKey,
    public: PublicKeys,
    log: [u8; 32],
    removed: Vec<NodeId>,
}

impl Keys {
    /// Those of node `me`. `log`: the chain hash of the log's first entry, so that a signature does not count in another log.
    #[must_use]
    pub fn new((me, own): (NodeId, NodeKey), public: PublicKeys, log: [u8; 32]) -> Keys {
        let removed = Vec::new();
        Keys(Arc::new(Inner {
            me,
            own,
            public,
            log,
            removed,
        }))
    }

    /// The same in a cluster that has `removed` these nodes. Their keys stay, for what they have signed before.
    #[must_use]
    pub fn with_removed(mut self, removed: Vec<NodeId>) -> Keys {
        Arc::make_mut(&mut self.0).removed = removed;
        self
    }

    /// See [`Keys::with_removed`].
    #[must_use]
    pub fn removed(&self) -> &[NodeId] {
        &self.0.removed
    }

    /// Whose they are.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.0.me
    }

    fn sign(&self, message: &[u8]) -> Signature {
        self.0.own.sign(message)
    }

    /// Signs `entry` as its author. `offers`: the signatures of other nodes' inputs.
    pub fn sign_entry(&self, entry: &mut Entry, offers: Vec<OfferSignature>) {
        let own = self.sign(&[ENTRY, &entry.chain.0].concat());
        entry.signatures = Some(Signatures { entry: own, offers });
    }

    /// Signs this node's `inputs`, to be offered together.
    #[must_use]
    pub fn sign_offer(&self, inputs: &[Input]) -> Signature {
        self.sign(&offer_message(&self.0.log, inputs))
    }

    /// Proves who this node is on a link. `session`: a hash that no other session has.
    #[must_use]
    pub fn sign_link(&self, session: &[u8]) -> Signature {
        self.sign(&[LINK, session].concat())
    }

    /// [`PublicKeys::check_entry`] in this log.
    ///
    /// # Errors
    /// A signature is missing or wrong.
    pub fn check_entry(&self, entry: &Entry) -> Result<(), SignatureError> {
        self.check_entry_knowing(entry, |_, _| false)
    }

    /// The same for a node that remembers which inputs it `has_signed` with which signature.
    pub(crate) fn check_entry_knowing(
        &self,
        entry: &Entry,
        has_signed: impl Fn(&[Input], &Signature) -> bool,
    ) -> Result<(), SignatureError> {
        // Who signs the same thing again gets the same signature (RFC 8032), in a third of the time that a check takes.
        let is_own = |origin, inputs: &[Input], signature: &Signature| {
            let all_own = inputs.iter().all(|input| input.id.origin == origin);
            let is_signed = || has_signed(inputs, signature) || self.sign_offer(inputs) == *signature;
            origin == self.0.me && all_own && !inputs.is_empty() && is_signed()
        };
        self.0.public.check_entry_but(&self.0.log, entry, is_own)
    }

    /// Checks an offer of `origin`.
    ///
    /// # Errors
    /// The signature is missing or wrong, or the inputs are another node's.
    pub(crate) fn check_offer(&self, origin: NodeId, offer: &Offer) -> Result<(), SignatureError> {
        let signature = offer.signature.as_ref().ok_or(SignatureError::Missing)?;
        self.0.public.check_offer(&self.0.log, origin, &offer.inputs, signature)
    }

    /// Signs a message that another node passes on; see [`Relayed`].
    #[must_use]
    pub(crate) fn sign_relayed(&self, relayed: &Relayed<'_>) -> Signature {
        self.sign(&relayed.message(&self.0.log))
    }

    /// Checks that its sender signed a message that another node passed on.
    ///
    /// # Errors
    /// The signature is missing or wrong.
    pub(crate) fn check_relayed(
        &self,
        relayed: &Relayed<'_>,
        signature: Option<&Signature>,
    ) -> Result<(), SignatureError> {
        let signature = signature.ok_or(SignatureError::Missing)?;
        let message = relayed.message(&self.0.log);
        self.0.public.verify(relayed.from, &message, signature)
    }

    /// The chain hash of the log's first entry.
    #[must_use]
    pub fn log(&self) -> [u8; 32] {
        self.0.log
    }

    /// The public keys of all nodes.
    #[must_use]
    pub fn public(&self) -> &PublicKeys {
        &self.0.public
    }
}

/// A message that reaches its receiver through a third node.
#[derive(Debug, Clone, Copy)]
pub struct Relayed<'a> {
    /// Who says it.
    pub from: NodeId,
    /// To whom.
    pub to: NodeId,
    /// Grows, so that nobody can repeat a message: the sender's incarnation, and a count.
    pub at: (u64, u64),
    /// Encoded.
    pub bytes: &'a [u8],
}

impl Relayed<'_> {
    fn message(&self, log: &[u8; 32]) -> Vec<u8> {
        let header = postcard::to_stdvec(&(self.from, self.to, self.at)).expect("numbers can be encoded");
        [RELAY, log, blake3::hash(self.bytes).as_bytes(), &header].concat()
    }
}

/// What the origin of `inputs` signs.
fn offer_message(log: &[u8; 32], inputs: &[Input]) -> Vec<u8> {
    let room = Vec::with_capacity(inputs.iter().map(Input::encoded_bytes_max).sum());
    let encoded = postcard::to_io(inputs, room).expect("numbers and bytes can be encoded");
    [OFFER, log, blake3::hash(&encoded).as_bytes()].concat()
}

#[cfg(test)]
mod test;
