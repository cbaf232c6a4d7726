//! The thread that finishes drafts.

use machine::state::Part;

use super::*;
use crate::copy::drafter::{Begun, Drafter, Wait};

#[tokio::test]
async fn a_draft_with_a_flipped_bit_is_left_out() {
    for flips in [false, true] {
        let (mut site, mut node) = Site::new().await;
        let entry = site.run(&mut node, vec![Payload::Snapshot { uploader: NodeId(0) }]);
        node.guest.current_digest();
        if flips {
            let page = node
                .guest
                .machine()
                .changed_since(None)
                .find_map(|it| it.contents)
                .unwrap()
                .bytes();
            let memory = OpenOptions::new().write(true).open("/proc/self/mem").unwrap();
            memory.write_all_at(&[page[0] ^ 1], page.as_ptr() as u64).unwrap();
        }
        let (mut drafter, digest) = (
            Drafter::start(Arc::clone(&node.copy)),
            node.guest.begin_digest(Part::ALL),
        );
        node.guest.machine_mut().hash_some(usize::MAX);
        drafter.finish(
            Begun::new(
                &node.copy,
                (&mut node.guest, &entry),
                move || digest.get(),
                None,
                &mut Record::default(),
            ),
            true,
        );
        assert_eq!(
            (drafter.collect(Wait::UntilDone).is_none(), drafter.is_busy()),
            (flips, false)
        );
    }
}
