//! Linux' own drivers for memory that comes and goes, and for the ports of an aware guest.

use super::*;
use machine::cpu::PLUGGABLE_BASE;
use machine::state::parts::{BLOCK_BYTES, Space};
use machine::{BoardOptions, ClusterView, Cpus, ScreenDevice, Screens, Transport};

/// Two machines that get the same entries. The second one is disturbed, and restored from time to time.
struct Twins {
    definition: Definition,
    machines: [Machine; 2],
    index: u64,
    ready: Vec<u16>,
}

impl Twins {
    fn boot(virtio: Transport) -> Option<Twins> {
        let ram_bytes = 128 << 20;
        Some(Twins::of(Definition { ram_bytes, ..debian()? }, virtio))
    }

    fn of(definition: Definition, virtio: Transport) -> Twins {
        let options = BoardOptions {
            virtio: Some(virtio),
            ram_max_bytes: Some(16 << 30),
            aware: true,
            ..definition.options
        };
        let definition = Definition { options, ..definition };
        let mut machine = Machine::new(&definition).unwrap();
        boot(&mut machine);
        let copy = Machine::restore(&definition, &machine.save()).unwrap();
        Twins {
            definition,
            machines: [machine, copy],
            index: 0,
            ready: vec![0, 1, 2],
        }
    }

    fn apply(&mut self, mut inputs: Vec<Input>) -> String {
        let [one, other] = &mut self.machines;
        self.index += 1;
        inputs.push(Input::Cluster(ClusterView {
            index: self.index,
            time: one.time(),
            nodes: 3,
            ready: self.ready.iter().copied().collect(),
            sequencer: 0,
        }));
        let outputs = apply(one, inputs.clone());
        assert_eq!((&outputs, &outputs.failure), (&apply(other, inputs), &None));
        // Only one of them gives pages back to the host after each entry.
        let digest = one.current_digest();
        if self.index % 40 == 3 {
            one.settle();
            *other = Machine::restore(&self.definition, &other.save()).unwrap();
            assert_eq!(other.digest(), digest, "entry {}", self.index);
            other.disturb(Some(Disturbance {
                seed: self.index,
                stop_every: 4_000_000,
                flush: Flush::Translations,
            }));
        }
        printed(&outputs)
    }

    /// Runs until `done` with what was printed since `input`.
    fn until(&mut self, input: Input, done: impl Fn(&Machine, &str) -> bool) -> String {
        let mut text = self.apply(vec![input.clone()]);
        for _ in 0..1000 {
            if done(&self.machines[0], &text) {
                let [one, other] = &mut self.machines;
                assert_eq!(one.current_digest(), other.current_digest());
                return text;
            }
            text += &self.apply(vec![]);
        }
        panic!("not done after {input:?}: {:?}\n{text}", self.machines[0].ram_size());
    }

    fn says(&mut self, line: &str, expected: &str) {
        let bytes = format!("{line}\n").into_bytes();
        let text = self.until(Input::Serial { port: 0, bytes }, |_, text| text.contains(PROMPT));
        assert!(text.contains(expected), "{expected}:\n{text}");
    }

    fn resize(&mut self, mib: u64) {
        let bytes = mib << 20;
        self.until(Input::Memory { bytes }, |machine, _| {
            machine.ram_size().unwrap().bytes == bytes
        });
    }
}

/// How many pages of pluggable memory a checkpoint would hold.
fn stored(machine: &Machine) -> usize {
    let region = PLUGGABLE_BASE..2 * PLUGGABLE_BASE;
    let blocks = machine.changed_since(None).filter(|block| block.space == Space::Memory);
    blocks
        .filter(|block| region.contains(&(block.number * BLOCK_BYTES as u64)))
        .count()
}

#[test]
fn memory_comes_and_goes_and_what_was_in_it_stays() {
    let Some(mut twins) = Twins::boot(Transport::Mmio) else {
        return;
    };
    let total = "total() { awk '/MemTotal/ { print $2 }' /proc/meminfo; }; first=$(total); echo set=$?";
    twins.says(total, "set=0");
    let more = "usleep 100000; echo more=$((($(total) - first) / 1024)).";
    twins.resize(228);
    twins.says(more, "more=100.");
    // A program, so that translated code is in the new memory, too.
    let copy = "mount -t tmpfs tmp /tmp; cp /bin/busybox /tmp; head -c 8000000 /dev/vda >/tmp/data";
    let check = "/tmp/busybox cmp /tmp/busybox /bin/busybox && /tmp/busybox md5sum /tmp/data";
    let sum = "0b4f4ca4f8e3facbf226eaa362857f24";
    twins.says(&format!("{copy}; {check}"), sum);
    assert!(stored(&twins.machines[0]) > 2000);
    twins.resize(128);
    twins.says("sleep 1; echo slept=$?", "slept=0");
    assert_eq!(stored(&twins.machines[0]), 0);
    twins.says(more, "more=0.");
    twins.says(check, sum);
}

/// Also before the first digest, and so on hosts that cannot track writes ("uw").
#[test]
fn pluggable_memory_gets_no_huge_pages() {
    let Some(mut definition) = debian() else { return };
    definition.options.ram_max_bytes = Some(16 << 30);
    let _machine = Machine::new(&definition).unwrap();
    let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
    let all = |name: &'static str| maps.lines().filter_map(move |line| line.strip_prefix(name));
    let sizes_kib = all("Size:").map(|size| size.trim_end_matches("kB").trim().parse::<u64>().unwrap());
    let mut large = sizes_kib.zip(all("VmFlags:")).filter(|(kib, _)| *kib >= 15 << 20);
    let has_huge_pages = Path::new("/sys/kernel/mm/transparent_hugepage").exists();
    assert!(large.any(|(_, flags)| flags.contains(" nh") == has_huge_pages && !flags.contains(" uw")));
}

#[test]
fn a_guest_that_is_reset_gets_its_memory_again() {
    let Some(mut twins) = Twins::boot(Transport::Pci) else {
        return;
    };
    twins.resize(256);
    twins.says("quorate-cluster", "ready      0,1,2\r\n");
    twins.apply(vec![Input::Reset]);
    let [mut machine, mut other] = twins.machines;
    assert_eq!(machine.current_digest(), other.current_digest());
    assert_eq!(machine.ram_size().unwrap().bytes, 128 << 20);
    boot(&mut machine);
    command(&mut machine, "sleep 1");
    assert_eq!(machine.ram_size().unwrap().bytes, 256 << 20);
}

#[test]
fn an_aware_guest_reads_its_cluster_and_hears_of_a_loss() {
    let Some(mut twins) = Twins::boot(Transport::MmioLegacy) else {
        return;
    };
    twins.says("quorate-cluster watch & sleep 1", "nodes=3 ready=0,1,2 sequencer=0");
    twins.ready = vec![0, 2];
    twins.says("usleep 100000", "ready=0,2 sequencer=0 losses=1 lost=1 joined=\r\n");
    twins.says("quorate-cluster metrics", "\nquorate_cluster_nodes_ready 2\r\n");
    twins.index = 77_000;
    twins.says("quorate-cluster", "index      770");
    twins.resize(130);
}

/// Linux moves the pages of running programs away, and the device wipes code that several engines have translated.
#[test]
#[ignore = "takes half a minute: make test-all"]
fn memory_goes_while_three_processors_use_it() {
    let Some(mut definition) = debian() else { return };
    definition.ram_bytes = 192 << 20;
    definition.options.cpus = Some(Cpus { boot: 1, max: 3 });
    definition.options.screens = Some(Screens {
        device: ScreenDevice::Framebuffer,
        width: 320,
        height: 200,
        seats: 1,
    });
    let mut twins = Twins::of(definition, Transport::Mmio);
    twins.apply(vec![Input::Processors(3)]);
    twins.resize(256);
    twins.says(
        "mount -t tmpfs tmp /tmp; cp /bin/busybox /tmp; sleep 1; nproc",
        "\n3\r\n",
    );
    let work = "until [ -e /end ]; do /tmp/busybox md5sum </tmp/busybox; done >>/sums 2>&1";
    twins.says(
        &format!("for i in 1 2 3; do {work} & done; usleep 100000; echo $?"),
        "\n0\r\n",
    );
    for mib in [192, 224, 192] {
        twins.resize(mib);
        twins.says("usleep 300000; quorate-cluster", "ready      0,1,2");
    }
    let kinds = "touch /end; wait; echo kinds=$(md5sum </bin/busybox | sort -u - /sums | wc -l).";
    twins.says(kinds, "kinds=1.");
    assert_eq!(stored(&twins.machines[0]), 0);
}

#[test]
#[ignore = "takes half a minute: make test-all"]
fn a_pc_gets_gigabytes_and_is_aware() {
    let built = support::built("debian/build", &["--board", "pc-x86-64", "--kernel"]);
    let Some((built, debian)) = built.zip(debian()) else {
        return;
    };
    let file = |name| std::fs::read(built.with_file_name(name)).unwrap();
    let definition = Definition {
        board: "pc-x86-64".into(),
        boot: Boot::Firmware(file("bios.bin")),
        ram_bytes: 2 << 30,
        disks: vec![Disk::from_bytes(file("shell.img"), false)],
        ..debian
    };
    let mut twins = Twins::of(definition, Transport::Pci);
    twins.resize(7 << 10);
    let copy = "mount -t tmpfs tmp /tmp; cp /bin/busybox /tmp; /tmp/busybox echo $((6 * 7))";
    twins.says(copy, "\n42");
    assert!(stored(&twins.machines[0]) > 400);
    twins.resize(2 << 10);
    twins.says("/tmp/busybox sh /bin/quorate-cluster", "ready      0,1,2\r\n");
}
