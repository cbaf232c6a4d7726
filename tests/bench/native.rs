//! What the guest's work costs beside the same work on this host: processor seconds of ordinary programs, of the same Debian
//! on both sides, started by the same command line.

use std::path::Path;
use std::process::Command;

use harness::lab::debian;
use harness::lab::guests::built_with;

use crate::shell::Shell;
use crate::{Figures, median};

/// Each of them long enough for a clock that ticks a hundred times a second.
const WORKS: [(&str, &str); 16] = [
    ("loop", "i=0; while [ $i -lt 80000 ]; do i=$((i+1)); done"),
    ("forks", "i=0; while [ $i -lt 600 ]; do (:); i=$((i+1)); done"),
    ("starts", "i=0; while [ $i -lt 300 ]; do /bin/true; i=$((i+1)); done"),
    ("system_calls", "dd if=/dev/zero of=/dev/null bs=1 count=400000"),
    ("sha256_c", "head -c 60000000 /dev/zero | sha256sum"),
    (
        "python_start",
        "i=0; while [ $i -lt 12 ]; do /usr/bin/python3 -c pass; i=$((i+1)); done",
    ),
    (
        "python_loop",
        "/usr/bin/python3 -c 'print(sum(i*i%7 for i in range(2000000)))'",
    ),
    ("gzip", "seq 1 700000 | gzip -6"),
    ("openssl_sha256", "head -c 200000000 /dev/zero | openssl dgst -sha256"),
    (
        "openssl_aes",
        "head -c 200000000 /dev/zero | openssl enc -aes-128-cbc -K 00112233445566778899aabbccddeeff -iv 00",
    ),
    (
        "openssl_primes",
        "openssl prime -checks 8000 170141183460469231731687303715884105727",
    ),
    (
        "copy",
        "/usr/bin/python3 -c 'b=bytes(1<<24);any(not bytearray(b) for i in range(60))'",
    ),
    ("floating_point", "awk 'BEGIN{for(i=0;i<2000000;i++)s+=i*0.37;print s}'"),
    ("sort", "seq 1 150000 | LC_ALL=C sort -k1.3 -k1.2"),
    (
        "compile",
        "for i in 1 2 3; do LD_LIBRARY_PATH=. ./cc1 -quiet -O2 program.i -o /dev/null || exit; done",
    ),
    (
        "searches",
        "LD_LIBRARY_PATH=. ./slapd -d 0 -f slapd.conf -h ldapi://socket & until [ -S socket ]; do sleep 0.05; done; sleep 0.2; \
         for i in 1 2 3; do seq 1000; done | ldapsearch -x -H ldapi://socket -b dc=example,dc=org -f - employeeNumber=%s; \
         found=$?; kill $!; wait; [ $found = 0 ]",
    ),
];
/// Once, in the folder where `tests/guests/debian/workbench` is unpacked.
pub const PREPARE: &str = "LD_LIBRARY_PATH=. ./slapd -T add -q -f slapd.conf -l people.ldif";
/// Each runs the work in the guest, and then on this host.
const ROUNDS: usize = 5;

pub fn measure(figures: &mut Figures) {
    let workbench = |architecture| built_with("tests/guests/debian/workbench", &[architecture]);
    let mut guest = Shell::log_in(debian().solo(&workbench("arm64"), 1).expect("the guest boots"));
    guest.run(&format!("tar -xf /dev/vdb && {PREPARE} && sync"));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let archive = workbench(if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" });
    native(folder.path(), &format!("tar -xf {archive:?} && {PREPARE}"));
    figures.add("rounds_native", ROUNDS as f64);
    let mut logarithms = 0.0;
    for (name, command) in WORKS {
        let rounds = [(); ROUNDS].map(|()| [guest.run(command), native(folder.path(), command)]);
        println!("  {name}, seconds in the guest and on this host: {rounds:.3?}");
        let ratio = median(rounds.map(|[there, here]| there / here).into());
        logarithms += ratio.ln();
        figures.add(&format!("native_ratio_{name}"), ratio);
    }
    let mean = (logarithms / WORKS.len() as f64).exp();
    figures.add("native_ratio_geomean", mean);
}

/// Processor seconds of `command` and all it starts.
fn native(folder: &Path, command: &str) -> f64 {
    let timed = format!("TIMEFORMAT='%3U %3S'; time {{ {command}; }} >/dev/null 2>&1");
    let output = Command::new("bash")
        .args(["-c", &timed])
        .current_dir(folder)
        .output()
        .expect("there is bash");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command}: {text}");
    text.split_whitespace()
        .map(|seconds| seconds.parse::<f64>().expect("a time"))
        .sum()
}
