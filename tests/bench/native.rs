//! What the guest's work costs beside the same work on this host: processor seconds of ordinary programs, of the same
//! Debian on both sides, started by the same command line.

use std::path::{Path, PathBuf};
use std::process::Command;

use harness::lab::guests::{built_with, debian_on};

use crate::default_installation::BOARD;
use crate::shell::Shell;
use crate::{Figures, median};

/// Each of them is long enough for bash, which counts milliseconds.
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
/// In the directory of `tests/guests/debian/servers`. The JVM would choose its threads and its heap by the host.
const SERVERS: [(&str, &str); 2] = [
    (
        "java",
        "usr/lib/jvm/java-17-openjdk-amd64/bin/java -XX:ActiveProcessorCount=1 -Xms64m -Xmx64m Words",
    ),
    ("pgbench", "./pgbench --transactions 1000"),
];
/// In the directory of `tests/guests/debian/variety`.
const VARIETY: [(&str, &str); 12] = [
    ("node", "./work node"),
    ("luajit", "./work luajit"),
    ("sqlite", "./work sqlite"),
    ("numpy", "./work numpy"),
    ("x264", "./work x264"),
    ("zstd", "./work zstd"),
    ("clang", "./work clang"),
    ("heap", "./work heap"),
    ("pypy", "./work pypy"),
    ("redis", "./work redis"),
    ("pari", "./work pari"),
    ("lame", "./work lame"),
];
/// Nobody profiles these, or tunes the engine for them. So they show what other programs can expect.
const HELD_OUT: [&str; 4] = ["pypy", "redis", "pari", "lame"];
/// Each runs the work in the guest, and then on the host.
const ROUNDS: usize = 5;

/// What a work takes in the guest, relative to the host.
#[derive(Clone, Copy)]
struct Ratio {
    name: &'static str,
    /// In the first round, when the guest's code is translated and its files are read.
    first: f64,
    /// Of all rounds.
    median: f64,
}

/// Programs, and how a guest with `disk` as its second one, or a directory of this host, gets them.
pub struct Programs {
    pub works: &'static [(&'static str, &'static str)],
    pub disk: PathBuf,
    pub in_guest: String,
    on_host: String,
}

impl Programs {
    pub fn workbench() -> Programs {
        let archive = |architecture| built_with("tests/guests/debian/workbench", &[architecture]);
        let own = archive(if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" });
        Programs {
            works: &WORKS,
            disk: archive("amd64"),
            in_guest: format!("tar -xf /dev/vdb && {PREPARE} && sync"),
            on_host: format!("tar -xf {own:?} && {PREPARE}"),
        }
    }

    pub fn servers() -> Programs {
        let directory = built_with("tests/guests/debian/servers", &[]);
        let prepare = "./pgbench --initialize";
        Programs {
            works: &SERVERS,
            disk: directory.join("disk.img"),
            in_guest: format!(
                "mkdir -p /usr/share/zoneinfo && mount /dev/vdb /mnt && ln -s /mnt/* . && {prepare} && sync"
            ),
            on_host: format!("cp -a {directory:?}/root/. . && {prepare}"),
        }
    }

    fn variety() -> Programs {
        let directory = built_with("tests/guests/debian/variety", &[]);
        Programs {
            works: &VARIETY,
            disk: directory.join("disk.img"),
            in_guest: "mount /dev/vdb /mnt && ln -s /mnt/work .".into(),
            on_host: format!("ln -s {directory:?}/root/work ."),
        }
    }

    /// For each work, the guest's processor seconds over those of the host.
    fn over_host(&self) -> Vec<Ratio> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        native(directory.path(), &self.on_host);
        let mut guest = Shell::log_in(debian_on(BOARD).solo(&self.disk, 1).expect("the guest boots"));
        guest.run(&self.in_guest);
        let ratio = |&(name, command): &(&'static str, &str)| {
            let rounds = [(); ROUNDS].map(|()| [guest.run(command), native(directory.path(), command)]);
            println!("  {name}, seconds in the guest and on the host: {rounds:.3?}");
            let ratios: Vec<f64> = rounds.iter().map(|[guest, host]| guest / host).collect();
            Ratio {
                name,
                first: ratios[0],
                median: median(ratios),
            }
        };
        self.works.iter().map(ratio).collect()
    }
}

pub fn measure(figures: &mut Figures) {
    let all = [Programs::workbench(), Programs::servers(), Programs::variety()];
    let ratios = all.map(|programs| programs.over_host()).concat();
    record(figures, &ratios);
    let first_eighteen = &ratios[..WORKS.len() + SERVERS.len()];
    figures.add(
        "native_pc_ratio_first_eighteen",
        geometric_mean(first_eighteen.iter().map(|it| it.median)),
    );
    let held_out = ratios.iter().filter(|it| HELD_OUT.contains(&it.name));
    figures.add("native_pc_ratio_held_out", geometric_mean(held_out.map(|it| it.median)));
}

fn record(figures: &mut Figures, ratios: &[Ratio]) {
    figures.add("rounds_native_pc", ROUNDS as f64);
    for (kind, of) in [
        ("ratio", (|it| it.median) as fn(&Ratio) -> f64),
        ("first", |it| it.first),
    ] {
        for ratio in ratios {
            figures.add(&format!("native_pc_{kind}_{}", ratio.name), of(ratio));
        }
        let values = || ratios.iter().map(of);
        figures.add(&format!("native_pc_{kind}_geomean"), geometric_mean(values()));
        figures.add(&format!("native_pc_{kind}_min"), values().fold(f64::MAX, f64::min));
        figures.add(&format!("native_pc_{kind}_max"), values().fold(0.0, f64::max));
    }
}

pub fn geometric_mean(of: impl Iterator<Item = f64>) -> f64 {
    let logarithms: Vec<f64> = of.map(f64::ln).collect();
    (logarithms.iter().sum::<f64>() / logarithms.len() as f64).exp()
}

/// Processor seconds of `command` and all it starts. It inherits no variables: cargo's `LD_LIBRARY_PATH` slows every start of a program.
fn native(folder: &Path, command: &str) -> f64 {
    let timed = format!("TIMEFORMAT='%3U %3S'; time {{ {command}; }} >/dev/null 2>&1");
    let output = Command::new("bash")
        .args(["-c", &timed])
        .env_clear()
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .env("HOME", folder)
        .current_dir(folder)
        .output()
        .expect("there is bash");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command}: {text}");
    text.split_whitespace()
        .map(|seconds| seconds.parse::<f64>().expect("a time"))
        .sum()
}
