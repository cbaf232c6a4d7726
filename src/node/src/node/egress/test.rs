use quorate_protocol::log::{AgreedTime, Grant, Input, InputId, Payload, Term};

use super::*;

#[test]
fn the_gate_opens_for_a_ready_node_that_confirmed_the_log_and_closes_by_itself() {
    let gate = Gate::new(Duration::from_nanos(100));
    assert!(!gate.open(0), "nothing is known yet");
    gate.confirm(1000);
    assert!(!gate.open(1000), "not ready");
    gate.set_ready(true);
    assert!(gate.open(1000) && gate.open(1100));
    assert!(!gate.open(1101), "the process was stopped, or the database is away");
    gate.confirm(1200);
    gate.confirm(900); // an older answer that came late takes nothing back
    assert!(gate.open(1300));
    gate.set_ready(false);
    assert!(!gate.open(1300));
}

#[derive(Default)]
struct Recorded(std::sync::Mutex<Vec<Vec<u8>>>);

impl Outlet for Recorded {
    fn send(&self, output: &[u8]) -> io::Result<()> {
        self.0.lock().unwrap().push(output.to_vec());
        Ok(())
    }

    fn announce_mac(&self, _: &BTreeSet<u16>) {}
}

/// Three nodes that execute the same log.
struct Nodes(Vec<(Egress<Recorded>, Arc<Recorded>)>);

impl Nodes {
    fn new() -> Nodes {
        let (gate, long) = (Arc::new(Gate::new(Duration::MAX)), Duration::MAX);
        gate.set_ready(true);
        let node = |id| {
            let wire = Arc::<Recorded>::default();
            let ways = [(Policy::IngressOwner, Arc::clone(&wire))];
            (
                Egress::new(NodeId(id), ways, Arc::clone(&gate), Arc::default(), long),
                wire,
            )
        };
        let mut nodes = Nodes((0..3).map(node).collect());
        nodes.list(&[0, 1, 2], 1);
        nodes
    }

    fn list(&mut self, ready: &[u16], leader: u16) {
        let ready: Vec<NodeId> = ready.iter().copied().map(NodeId).collect();
        for (egress, _) in &mut self.0 {
            egress.membership(&ready, Some(NodeId(leader)), 0);
        }
    }

    /// The nodes that have sent something since the last call.
    fn senders(&self) -> Vec<usize> {
        let count = |wire: &Recorded| std::mem::take(&mut *wire.0.lock().unwrap()).len();
        let each = self.0.iter().enumerate();
        each.flat_map(|(node, (_, wire))| vec![node; count(wire)]).collect()
    }

    fn emit(&mut self, owner: Option<u16>, tcp: bool) -> Vec<usize> {
        let output = Output {
            nic: 0,
            bytes: vec![0; 40],
            owner: owner.map(NodeId),
            flow: 7,
            tcp,
            by_guest: owner.is_none(),
        };
        self.senders();
        self.0.iter_mut().for_each(|(egress, _)| egress.emit(&output, 0));
        self.senders()
    }
}

#[test]
fn a_datagram_leaves_once_also_when_its_owner_is_gone() {
    let mut nodes = Nodes::new();
    assert_eq!(
        (nodes.emit(Some(0), false), nodes.emit(None, false)),
        (vec![0], vec![1])
    );
    nodes.list(&[1, 2], 1);
    assert!(nodes.senders().is_empty(), "a datagram is not repeated");
    assert_eq!(nodes.emit(Some(0), false), [1]);
    assert_eq!(nodes.emit(Some(0), true), [1, 2]);
    nodes.list(&[2], 1);
    assert_eq!(nodes.emit(Some(0), false), [2], "the sequencer does not serve");
}

#[test]
fn a_replaced_sequencer_has_no_flows_until_it_is_heard_again() {
    let mut nodes = Nodes::new();
    nodes.list(&[0, 1, 2], 2);
    assert_eq!(nodes.emit(Some(1), false), [2]);
    let id = InputId {
        origin: NodeId(1),
        ..InputId::default()
    };
    let inputs = vec![Input {
        id,
        payload: Payload::frame(vec![0; 40]),
    }];
    let (genesis, until) = (Entry::genesis([0; 32], AgreedTime(0)), AgreedTime(1));
    let entry = Entry::after(&genesis, Term(1), 1, inputs, Grant { ticks: 0, until });
    nodes.0.iter_mut().for_each(|(egress, _)| egress.follow(&entry, 0));
    assert_eq!(nodes.emit(Some(1), false), [1]);
}
