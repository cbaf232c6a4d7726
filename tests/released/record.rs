//! Records what a released program offers, and the machines that it leaves behind:
//! `QUORATE_RELEASE=COMMIT cargo test --test released record_a_release -- --ignored`, as root.

use std::fs;
use std::path::Path;

use harness::lab::guests::built_with;

use crate::site::{Database, SQLITE, Site, nodes_of, tool};
use crate::{FOLDER, installed, offers};

const DOOR: &str = "board = \"mps2-an385\"\nfirmware = \"door.elf\"";
const TINY: &str = "board = \"virt-arm64\"\nkernel = \"Image\"\nram_mb = 32\ndisk = [{ image = \"root.img\" }]";

pub fn write_machine(site: &Site, machine: &str, guest: &str) {
    let folder = site.path(machine);
    let mut cluster = format!("machine = \"{machine}\"\nstore = \"{}\"\n", site.store());
    cluster += "key_file = \"cluster.key\"\n";
    for (port, node) in (7101..).zip(nodes_of(machine)) {
        fs::create_dir_all(folder.join(node)).unwrap();
        let settings = format!("node = \"{node}\"\nstate_dir = \"{node}\"\n[tap]\nname = \"vm-{node}\"\n");
        fs::write(folder.join(format!("{node}.toml")), settings).unwrap();
        cluster += &format!("[[node]]\nname = \"{node}\"\npeer = \"127.0.0.1:{port}\"\n");
    }
    cluster += "[checkpoint]\nevery_s = 1\n[network]\nguest = \"10.77.0.2/24\"\ngateway = \"10.77.0.1\"\n";
    cluster += &format!("external = [\"203.0.113.10\"]\nforward = [\"tcp/80\", \"icmp\"]\n[guest]\n{guest}\n");
    fs::write(folder.join("cluster.toml"), cluster).unwrap();
    // A made-up key: the logs in both databases are signed with it.
    fs::write(folder.join("cluster.key"), format!("{:064}\n", 1)).unwrap();
    tool(&folder, "chmod 600 cluster.key");
}

/// Compiles a file of `guests` into `pc.rom`.
pub fn build_rom(folder: &Path, source: &str) {
    let board = harness::source("machine/tests/programs/pc");
    let options = "-O2 -ffreestanding -nostdlib -mgeneral-regs-only -mno-red-zone -fno-pic -static -fno-stack-protector \
                   -fno-asynchronous-unwind-tables -Wl,--no-warn-rwx-segments,--build-id=none,--oformat=binary";
    let sources = format!("-T {0}/rom.ld {0}/start.S {FOLDER}/guests/{source}", board.display());
    tool(folder, &format!("x86_64-linux-gnu-gcc {options} {sources} -o pc.rom"));
}

fn build_guests(site: &Site) {
    for line in [
        &format!("arm-none-eabi-as -mcpu=cortex-m0 -o door.o {FOLDER}/guests/door.s"),
        "arm-none-eabi-ld -s -n -Ttext=0 -o door/door.elf door.o",
        &format!("aarch64-linux-gnu-as -o tiny.o {FOLDER}/guests/tiny.s"),
        "aarch64-linux-gnu-objcopy -O binary tiny.o tiny/Image",
    ] {
        tool(site.folder.path(), line);
    }
    let mut image = vec![0; 64 << 10];
    image[4096..4104].copy_from_slice(b"an image");
    fs::write(site.path("tiny/root.img"), image).unwrap();
}

/// Each guest has got "ab" before its newest checkpoint, and "c" after it.
fn run_machines(program: &Path, database: Database) -> Site {
    let site = Site::empty(program, database).unwrap();
    write_machine(&site, "door", DOOR);
    write_machine(&site, "tiny", TINY);
    build_guests(&site);
    site.ends("door", "db migrate", 0);
    for machine in ["door", "tiny"] {
        let mut nodes = site.start(machine);
        nodes.type_in(b'a', "1 a");
        nodes.checkpoint();
        nodes.type_in(b'b', "2 ab");
        nodes.checkpoint();
        nodes.type_in(b'c', "3 abc");
        drop(nodes);
        let newest = format!(
            "SELECT CAST(max(pos) AS TEXT) FROM checkpoint c JOIN machine m ON m.machine = c.machine WHERE m.name = '{machine}'"
        );
        let console = site.ends(machine, &format!("replay --console --to {}", site.sql(&newest)[0]), 0);
        assert_eq!(console, "1 a\n2 ab\n", "a checkpoint came too soon: record again");
    }
    site
}

#[test]
#[ignore = "records a released program"]
fn record_a_release() {
    let commit = std::env::var("QUORATE_RELEASE").expect("set QUORATE_RELEASE");
    let into = Path::new(FOLDER).join(&commit);
    let program = built_with("tests/released/program", &[&commit]);
    fs::create_dir_all(&into).unwrap();
    let on_postgres = run_machines(&program, Database::Postgres);
    let dump = format!("pg_dump --no-owner --no-comments {}", on_postgres.store());
    let (dump, mut offered) = (tool(Path::new("/"), &dump), offers::of_database(&on_postgres));
    let site = run_machines(&program, Database::Sqlite);
    assert_eq!(site.store(), SQLITE);
    let portable = dump
        .lines()
        .filter(|line| !line.contains("restrict ") && !line.starts_with("SET "));
    fs::write(
        site.path("machines.sql"),
        portable.collect::<Vec<_>>().join("\n") + "\n",
    )
    .unwrap();
    for machine in ["door", "tiny"] {
        site.ends(
            machine,
            "boot --cluster cluster.toml --until= --quiet booted.quorate",
            0,
        );
        // The same format, with something in memory and on the disk.
        site.ends(machine, "replay --fork fork", 0);
        let [from, to] = ["fork/machine", "forked"].map(|name| site.path(&format!("{machine}/{name}.quorate")));
        fs::rename(from, to).unwrap();
        fs::remove_dir_all(site.path(&format!("{machine}/fork"))).unwrap();
    }
    site.sql("VACUUM");
    let archive = "tar -czf archive --exclude=admin.sock* door tiny machines.db machines.sql";
    tool(site.folder.path(), archive);
    fs::copy(site.path("archive"), into.join("machines.tar.gz")).unwrap();

    offered.extend(offers::of_database(&site));
    offered.extend(offers::of_command_line(&site));
    offered.extend(offers::of_settings(&site));
    offers::serve(&site);
    let mut nodes = site.start("tiny");
    nodes.type_in(b'd', "4 abcd");
    nodes.checkpoint();
    offered.extend(offers::of_nodes(&site));
    let lines: Vec<String> = offered.into_iter().map(|line| line + "\n").collect();
    fs::write(offers::LIST, lines.concat()).unwrap();
    drop(nodes);
    installed::record(&program, &into);
}
