//! How fast the guest of the default installation reads its image, over the same with another build. The host has the image in its cache.

use std::path::{Path, PathBuf};
use std::time::Duration;

use harness::lab::guests::debian_on;
use harness::lab::{GuestKind, Setup};

use crate::turns::{Turn, in_turns, median_ratio};
use crate::{Figures, baseline, default_installation};

const ROUNDS: usize = 7;
const IMAGE_BYTES: usize = 512 << 20;
/// With the options of `dd`.
const READS: [(&str, &str); 2] = [("long", "bs=1M"), ("short", "bs=4k count=4096")];

pub fn measure(figures: &mut Figures) {
    let Some(program) = baseline::program() else { return };
    let (image, mut bytes) = (tempfile::NamedTempFile::new().unwrap(), vec![0; IMAGE_BYTES]);
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    std::fs::write(&image, bytes).unwrap();
    debian_on("pc-x86-64"); // a cluster's namespace cannot fetch its packages
    let own = |turn: &Turn| rounds(turn, None, image.path());
    let other = |turn: &Turn| rounds(turn, Some(program.clone()), image.path());
    let [own, other] = in_turns([&own, &other]);
    for (at, (name, _)) in READS.iter().enumerate() {
        let [own, other] = [&own, &other].map(|side| Vec::from_iter(side.iter().map(|round| round[at].as_secs_f64())));
        figures.add(&format!("image_{name}_reads_over_baseline"), median_ratio(&other, &own));
    }
}

fn rounds(turn: &Turn, program: Option<PathBuf>, image: &Path) -> Vec<[Duration; 2]> {
    let guest = GuestKind::Pc(format!("[[guest.disk]]\nimage = {image:?}\nraw = true\n").leak());
    let lab = default_installation::start(&Setup {
        guest,
        program,
        ..Setup::default_installation()
    });
    let round = |_| {
        turn.pass();
        READS.map(|(_, options)| {
            default_installation::time_script(&format!("dd if=/dev/vdb of=/dev/null iflag=direct {options}"))
        })
    };
    let rounds = (0..ROUNDS).map(round).collect();
    lab.assert_digests_equal();
    rounds
}
