//! Hosts with the processors of virtual machines and mini PCs, which QEMU emulates, beside hosts with this one's.

use std::process::Command;
use std::time::Duration;

use harness::by_seed;
use harness::lab::gray::start_wrapped;
use harness::lab::{GuestKind, Lab, Setup, TIMEOUT};
use harness::terminal::Terminal;
use quorate_demo::client::{Conversation, Pace};
use serde_json::Value;
use tempfile::TempDir;

/// The default of a Proxmox VM.
const V2_WITH_AES: &str = "qemu64,+aes,+popcnt,+pni,+sse4.1,+sse4.2,+ssse3";
/// x86-64-v2 without AES.
const V2: &str = "Nehalem";

/// Host node0 has the `model` whenever it starts while the shell's `condition` holds.
fn start(model: &str, guest: GuestKind, condition: &str) -> Option<(Lab, TempDir)> {
    let (program, model) = (harness::program(), format!("{model},check=off"));
    let mut check = Command::new("qemu-x86_64-static");
    let printed = check
        .args(["-cpu", &model])
        .arg(&program)
        .args(["check", "--json"])
        .output();
    let (true, Ok(printed)) = (cfg!(target_arch = "x86_64"), printed) else {
        harness::skip("it needs an x86-64 host with qemu-x86_64-static (Debian: qemu-user-static)");
        return None;
    };
    let findings: Value = serde_json::from_slice(&printed.stdout).unwrap();
    assert!(
        findings[0]["found"].to_string().contains("TLS uses portable code"),
        "{findings}"
    );
    guest.settings(); // builds it while this thread still reaches the packages
    let (calls, program) = (harness::source("tests/lab/qemu_user.c"), program.display());
    let emulate = format!(
        r#"if [ "${{node##*/}}" = node0 ] && {condition}; then
            [ -e $node/calls.so ] || cc -shared -fPIC -o $node/calls.so {calls:?}
            exec qemu-x86_64-static -cpu {model} -E LD_PRELOAD=$node/calls.so {program} "$@"
        fi"#
    );
    start_wrapped(
        Setup {
            guest,
            ..Setup::floating()
        },
        &emulate,
    )
}

/// The emulated host begins the store, and the quorum then needs it.
#[test]
#[ignore = "make test-all"]
fn each_small_processor_carries_a_failover() {
    // Snowridge has the cores of a Celeron N5105, and Haswell has AVX2 without ADX.
    for model in [V2, by_seed([V2_WITH_AES, "Snowridge", "Haswell"])] {
        let fail_over = move || {
            let Some((mut lab, _files)) = start(model, GuestKind::Freertos, "true") else {
                return;
            };
            // QEMU emulates AVX2 slowly, and a node checks signatures with it for each entry.
            let conversation = Conversation::start(lab.guest(7), 256, Pace::Every(Duration::from_millis(100))).unwrap();
            lab.goes_on(&conversation);
            lab.power_off(1);
            lab.goes_on(&conversation);
            lab.wait_for_checkpoint();
            lab.assert_survived(conversation);
        };
        std::thread::spawn(fail_over).join().expect(model); // each cluster has the namespaces of its thread
    }
}

#[test]
#[ignore = "make test-all"]
fn a_host_without_aes_and_avx_computes_the_same_pc() {
    let Some((mut lab, _files)) = start(V2, GuestKind::PcShell, "[ -e $node/booted ]") else {
        return;
    };
    let mut shell = Terminal::open(&lab, lab.cluster.console_node(None).unwrap());
    shell.wait_for("quorate# ", 5 * TIMEOUT);
    lab.wait_for_checkpoint();
    // Under two emulators the boot would take minutes.
    lab.power_off(0);
    std::fs::write(lab.cluster.node_directory(0).join("booted"), "").unwrap();
    lab.power_on(0);
    lab.cluster.wait_members().unwrap();
    lab.wait_ready();
    assert!(lab.log(0).contains("the host CPUs differ"));
    lab.power_off(2);
    let mut shell = Terminal::open(&lab, 0);
    shell.type_in("sha256sum /bin/busybox; awk 'BEGIN { print 10.5 * 4 \"nd\" }'\r");
    shell.wait("42nd");
    lab.assert_digests_equal();
}
