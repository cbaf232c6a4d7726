use super::*;
use crate::log::{AgreedTime, Button, Grant, InputId, Payload, Term};

const SECRET: [u8; 32] = [3; 32];
const LOG: [u8; 32] = [9; 32];

fn keys(node: u16) -> Keys {
    let own = NodeKey::derived(&SECRET, NodeId(node));
    Keys::new((NodeId(node), own), PublicKeys::derived(&SECRET, 3), LOG)
}

fn input(origin: u16, sequence: u64) -> Input {
    let id = InputId {
        origin: NodeId(origin),
        incarnation: 1,
        sequence,
    };
    let payload = Payload::frame(vec![7; 60]);
    Input { id, payload }
}

fn signature_of(origin: u16, inputs: &[Input]) -> OfferSignature {
    OfferSignature {
        inputs: u32::try_from(inputs.len()).unwrap(),
        signature: keys(origin).sign_offer(inputs),
    }
}

/// By node 0, with an input of its own between offers of nodes 1 and 2.
fn entry() -> Entry {
    let (first, second) = (vec![input(1, 1), input(1, 2)], vec![input(2, 5)]);
    let offers = vec![signature_of(1, &first), signature_of(2, &second)];
    let inputs = [first, vec![input(0, 1)], second].concat();
    let genesis = Entry::genesis([0; 32], AgreedTime(1));
    let mut entry = Entry::by(NodeId(0), &genesis, (Term(1), 5), inputs, Grant::default());
    keys(0).sign_entry(&mut entry, offers);
    entry
}

fn signatures(entry: &mut Entry) -> &mut Signatures {
    entry.signatures.as_mut().unwrap()
}

#[test]
fn what_all_signed_counts_everywhere_and_survives_the_database() {
    let entry = entry();
    let read = Entry::decode(&entry.to_row()).unwrap();
    assert_eq!(read, entry);
    (0..3).for_each(|node| assert_eq!(keys(node).check_entry(&read), Ok(())));
}

/// What a sequencer may try that wants another node to have said something.
#[test]
fn a_sequencer_cannot_invent_what_others_say() {
    let check = |change: &dyn Fn(&mut Entry)| {
        let mut entry = entry();
        change(&mut entry);
        // It signs whatever it makes.
        let offers = signatures(&mut entry).offers.clone();
        let inputs = entry.inputs.clone();
        let genesis = Entry::genesis([0; 32], AgreedTime(1));
        let mut entry = Entry::by(NodeId(0), &genesis, (Term(1), 5), inputs, Grant::default());
        keys(0).sign_entry(&mut entry, offers);
        keys(1).check_entry(&entry)
    };
    let invented = |node| Err(SignatureError::Invented(NodeId(node)));
    assert_eq!(check(&|_| {}), Ok(()));
    assert_eq!(
        check(&|entry| entry.inputs[0].payload = Payload::Button(Button::Reset)),
        invented(1)
    );
    assert_eq!(check(&|entry| entry.inputs[3].id.sequence = 6), invented(2));
    assert_eq!(check(&|entry| signatures(entry).offers.truncate(1)), invented(2));
    assert_eq!(check(&|entry| signatures(entry).offers.swap(0, 1)), invented(1));
    assert_eq!(
        check(&|entry| drop(entry.inputs.remove(1))),
        invented(1),
        "half of an offer"
    );
    assert_eq!(check(&|entry| entry.inputs.push(input(2, 6))), invented(2));
    let cover = |entry: &mut Entry, inputs| signatures(entry).offers[0].inputs = inputs;
    assert_eq!(check(&|entry| cover(entry, 0)), invented(1));
    assert_eq!(check(&|entry| cover(entry, u32::MAX)), invented(1));
    assert_eq!(
        check(&|entry| cover(entry, 3)),
        invented(1),
        "its own input as another one's"
    );
}

#[test]
fn an_entry_of_somebody_else_does_not_count() {
    let mut unsigned = entry();
    unsigned.signatures = None;
    assert_eq!(keys(1).check_entry(&unsigned), Err(SignatureError::Missing));
    let mut unknown_signer = entry();
    let offers = signatures(&mut unknown_signer).offers.clone();
    keys(2).sign_entry(&mut unknown_signer, offers);
    assert_eq!(
        keys(1).check_entry(&unknown_signer),
        Err(SignatureError::Wrong(NodeId(0)))
    );
    let genesis = Entry::genesis([0; 32], AgreedTime(1));
    let mut unlisted = Entry::by(NodeId(3), &genesis, (Term(1), 5), vec![], Grant::default());
    keys(0).sign_entry(&mut unlisted, vec![]);
    assert_eq!(keys(1).check_entry(&unlisted), Err(SignatureError::Unknown(NodeId(3))));
}

#[test]
fn an_offer_counts_in_one_log_only() {
    let inputs = vec![input(1, 1)];
    let signature = Some(keys(1).sign_offer(&inputs));
    let offer = Offer { inputs, signature };
    assert_eq!(keys(0).check_offer(NodeId(1), &offer), Ok(()));
    let invented = Err(SignatureError::Invented(NodeId(2)));
    assert_eq!(keys(0).check_offer(NodeId(2), &offer), invented);
    let elsewhere = Keys::new(
        (NodeId(0), NodeKey::new([1; 32])),
        PublicKeys::derived(&SECRET, 3),
        [8; 32],
    );
    let invented = Err(SignatureError::Invented(NodeId(1)));
    assert_eq!(elsewhere.check_offer(NodeId(1), &offer), invented);
    let signature = None;
    let unsigned = Offer { signature, ..offer };
    assert_eq!(keys(0).check_offer(NodeId(1), &unsigned), Err(SignatureError::Missing));
}

#[test]
fn a_key_can_be_replaced_while_nodes_run() {
    let new = NodeKey::new([5; 32]);
    let mut public = PublicKeys::derived(&SECRET, 3);
    public.0[1].push(new.public());
    let (old, new) = (keys(1), Keys::new((NodeId(1), new), public.clone(), LOG));
    for keys in [old, new] {
        let proof = keys.sign_link(b"session");
        assert_eq!(public.check_link(NodeId(1), b"session", &proof), Ok(()));
        let wrong = Err(SignatureError::Wrong(NodeId(1)));
        assert_eq!(public.check_link(NodeId(1), b"another", &proof), wrong);
    }
}

#[test]
fn a_public_key_is_read_as_it_is_written() {
    let key = NodeKey::new([5; 32]).public();
    assert_eq!(key.to_string().parse(), Ok(key));
    let identity = format!("01{}", "00".repeat(31)); // its discrete logarithm is known to everybody
    for wrong in ["", "ab", &"zz".repeat(32), &identity, &format!("{key}0")] {
        assert!(wrong.parse::<PublicKey>().is_err(), "{wrong}");
    }
}
