//! The guest is stopped and started, and its disks leave for QEMU.

use std::process::Command;

use harness::lab::{GuestKind, Lab, Setup, TIMEOUT, debian_on};
use harness::shell::output;
use harness::terminal::Terminal;

#[test]
fn qemu_boots_an_exported_disk_and_finds_what_the_guest_wrote() {
    debian_on("pc-x86-64"); // the lab's network reaches no packages
    let setup = Setup {
        guest: GuestKind::PcShell,
        nodes: 1,
        ..Setup::default()
    };
    let Some(lab) = Lab::start(&setup) else { return };
    let mut shell = Terminal::open(&lab, 0);
    shell.wait_for("quorate# ", 5 * TIMEOUT);
    assert_eq!(lab.prints(0, &["guest", "start"]), "the guest is already running\n");
    lab.fails(0, &["guest", "stop", "--wait", "1"], 75, "power button");
    let last = "$(($(cat /sys/block/vda/size) - 1))";
    shell.type_in(&format!(
        "echo farewell | dd of=/dev/vda seek={last} conv=fsync; busybox poweroff -f\r"
    ));
    lab.wait("the guest to be off", || lab.json(0, "list")[0]["guest"] == "off");
    assert_eq!(lab.prints(0, &["guest", "stop"]), "the guest is already off\n");

    let directory = lab.cluster.node_directory(0).join("export");
    let export = |format| lab.prints(0, &["guest", "export", directory.to_str().unwrap(), "--format", format]);
    assert!(!(export("qcow2") + &export("raw")).contains("power cut"));
    lab.fails(0, &["guest", "export", directory.to_str().unwrap()], 64, "exists");
    let tool = |arguments: &str| {
        output(
            Command::new("qemu-img")
                .args(arguments.split(' '))
                .current_dir(&directory),
        )
        .unwrap()
    };
    tool("check test-disk0.qcow2");
    tool("compare test-disk0.qcow2 test-disk0.raw");

    let mut command = Command::new("qemu-system-x86_64");
    command.args("-m 512 -nodefaults -display none -serial stdio -drive file=test-disk0.qcow2,if=virtio".split(' '));
    let (mut qemu, mut theirs) = Terminal::run("client", command.current_dir(&directory));
    theirs.wait_for("quorate# ", 5 * TIMEOUT);
    theirs.type_in(&format!(
        "dd if=/dev/vda skip={last} | head -c 8; busybox poweroff -f\r"
    ));
    theirs.wait("farewell");
    assert!(qemu.0.wait().unwrap().success());

    assert_eq!(lab.prints(0, &["guest", "start"]), "the guest is running\n");
    assert_eq!(lab.json(0, "list")[0]["guest"], "running");
}

#[test]
fn a_board_without_a_button_is_forced_off_and_started_again() {
    let Some(lab) = Lab::start(&Setup::default()) else {
        return;
    };
    lab.fails(0, &["guest", "stop"], 75, "stop --force");
    let force = ["guest", "stop", "--force"];
    assert_eq!(lab.prints(0, &force), "the guest is off\n");
    assert_eq!(lab.prints(0, &force), "the guest is already off\n");
    lab.wait("another node to know", || lab.json(1, "list")[0]["guest"] == "off");
    lab.assert_digests_equal();
    assert_eq!(lab.prints(1, &["guest", "start"]), "the guest is running\n");
    lab.wait_answering();
    lab.assert_digests_equal();
}
