use super::*;
use crate::report::{Holdings, Shortage};

fn stock(resource: Resource, free: u64, claimed: u64) -> Stock {
    Stock {
        resource,
        free,
        floor: 100,
        claimed,
        ..Stock::default()
    }
}

fn host(kernel: u32, stocks: &[Stock]) -> Resources {
    Resources {
        kernel,
        stocks: stocks.to_vec(),
        holdings: Holdings {
            memory: 300,
            disks: Some(1000),
        },
        shortage: None,
    }
}

#[test]
fn each_work_needs_what_the_manual_says() {
    let stocks = [Resource::Memory, Resource::Disk, Resource::Inodes].map(|resource| Stock {
        claimed_by_others: 7,
        ..stock(resource, 0, if resource == Resource::Inodes { 0 } else { 20 })
    });
    let resources = host(1, &stocks);
    for (work, expected) in [
        (Work::Claims, &[177, 177, 157][..]),
        (Work::MoreMemory(5), &[182]),
        (Work::MoreDisk(5), &[182, 157]),
        (Work::Files(5), &[155, 150]),
        (Work::Snapshot, &[450, 150]),
        (Work::ShadowRun, &[450, 1450, 150]),
        (Work::Evidence, &[450, 1600, 150]),
        (Work::MoreMemory(u64::MAX), &[u64::MAX]),
    ] {
        let needed = Vec::from_iter(lacks(&[("a", &resources)], work).iter().map(|lack| lack.needed));
        assert_eq!(needed, expected, "{work:?}");
    }
}

#[test]
fn a_refusal_says_which_host_lacks_how_much_of_what() {
    let memory = |free| stock(Resource::Memory, free, 50);
    let all = [
        host(1, &[memory(1200)]),
        host(2, &[memory(1199)]),
        host(3, &[memory(2000)]),
        host(3, &[memory(9000), stock(Resource::Cgroup, 900, 50)]),
    ];
    let hosts = Vec::from_iter(["a", "b", "c", "d"].into_iter().zip(&all));
    let expected = [
        "b lacks 1 MiB of memory (1199 free, 1200 needed)",
        "c lacks 250 MiB of memory (2000 free, 2250 needed, 1050 of them for other guests)",
        "d lacks 300 MiB of memory in the node's cgroup (900 free, 1200 needed)",
    ];
    let found = Vec::from_iter(lacks(&hosts, Work::MoreMemory(1000)).iter().map(Lack::to_string));
    assert_eq!(found, expected);
}

#[test]
fn earlier_checkpoints_give_way_to_a_snapshot_but_not_to_evidence() {
    let disk = Stock {
        reclaimable: 5000,
        ..stock(Resource::Disk, 200, 9000)
    };
    let found = |work| lacks(&[("a", &host(1, &[disk]))], work);
    assert_eq!([Work::Snapshot, Work::Evidence].map(|work| found(work).len()), [0, 1]);
    assert!(!found(Work::Claims)[0].is_near);
}

#[test]
fn a_shortage_of_space_lasts_until_the_reserve_is_back() {
    let mut alarm = Alarm::default();
    let found = [120, 99, 149, 49, 150, 100].map(|free| alarm.look(&[stock(Resource::Disk, free, 0)], 0));
    let expected = [None, Some(false), Some(false), Some(true), None, None];
    assert_eq!(found.map(|it| Some(it?.is_exhausted)), expected);
}

#[test]
fn memory_that_other_programs_take_pauses_only_a_guest_that_grows() {
    let mut alarm = Alarm::default();
    let looks = [
        (500, 900),
        (10, 900),
        (10, 915),
        (10, 916),
        (120, 916),
        (120, 300),
        (10, 300),
    ];
    let found = looks.map(|(free, resident)| alarm.look(&[stock(Resource::Memory, free, 0)], resident).is_some());
    assert_eq!(found, [false, false, false, true, true, false, false]);
}

#[test]
fn a_checkpoint_neither_pauses_a_guest_nor_exhausts_its_host() {
    assert!(checkpoint_limit(384, 256) > 256);
    assert!((129..256).contains(&checkpoint_limit(255, 256)));
}

/// For all states of up to five nodes: nodes that step out leave enough for a checkpoint, and a guest runs only on hosts with room.
#[test]
fn no_node_steps_out_that_the_others_need() {
    let shortage = |is_exhausted| {
        Some(Shortage {
            resource: Resource::Disk,
            is_exhausted,
        })
    };
    let kinds = [
        (false, None),
        (true, None),
        (true, shortage(false)),
        (true, shortage(true)),
        (false, shortage(true)),
    ];
    for (count, number) in (1..=5).flat_map(|count| (0..5_usize.pow(count)).map(move |number| (count, number))) {
        let kind = |at| kinds[number / 5_usize.pow(at) % 5];
        let nodes = Vec::from_iter(
            (0..count)
                .map(kind)
                .map(|(follows, shortage)| Carrier { follows, shortage }),
        );
        let sound = nodes.iter().filter(|it| it.follows && it.shortage.is_none()).count();
        for node in nodes.iter().filter(|node| node.shortage.is_some()) {
            let mut pilot = Pilot::default();
            let courses = [0, 3000].map(|now_ms| pilot.choose(node.shortage, &nodes, now_ms));
            let expected = match node.shortage.unwrap() {
                _ if 2 * sound < nodes.len() => [Course::Pause; 2],
                shortage if shortage.is_exhausted => [Course::Run, Course::StepOut(shortage)],
                _ => [Course::Run; 2],
            };
            assert_eq!(courses, expected, "{nodes:?}");
        }
    }
}
