//! `tests/install` on a host with the real apt and dpkg. Its only source of packages is a directory.

use harness::hosts::Lab;
use harness::network::Layout;

/// The group `web` wants `npm`. This one waits for /root/go when its program is unpacked, and then writes /root/configured.
const SOURCE: &str = r#"set -e; mkdir -p /srv/npm/DEBIAN /srv/npm/usr/bin; cd /srv; cp /bin/true npm/usr/bin/npm
    printf 'Package: npm\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n' >npm/DEBIAN/control
    printf '#!/bin/sh\ntouch /root/begun; until [ -e /root/go ]; do sleep 0.1; done; touch /root/configured\n' >npm/DEBIAN/postinst
    chmod -R 755 npm; dpkg-deb --build npm npm.deb
    { cat npm/DEBIAN/control; echo Filename: ./npm.deb; stat -c 'Size: %s' npm.deb; echo SHA256: $(sha256sum <npm.deb | cut -c -64); } >Packages
    rm -f /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] copy:/srv ./' >/etc/apt/sources.list"#;

fn wait_for(lab: &Lab, command: &str) {
    lab.wait(command, |lab| lab.try_on("a", command).is_ok());
}

/// Holds a lock as apt does, until the file is dropped.
fn lock(lab: &Lab, path: &str) -> std::fs::File {
    let file = std::fs::File::create(lab.root("a").join(path)).unwrap();
    let whole = libc::flock {
        l_type: libc::F_WRLCK as i16,
        l_whence: 0,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    nix::fcntl::fcntl(&file, nix::fcntl::FcntlArg::F_SETLK(&whole)).unwrap();
    file
}

#[test]
fn it_waits_for_apts_locks_and_completes_an_interrupted_run() {
    let Some(lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    lab.copy("a", &harness::source("tests/install"), "install");
    lab.on("a", SOURCE);
    let paths = ["var/lib/apt/lists/lock", "var/lib/dpkg/lock-frontend"];
    let locks = paths.map(|path| (path, lock(&lab, path)));
    lab.on(
        "a",
        "systemd-run --unit first -p KillSignal=KILL sh -c '/root/install web 2>/root/said'",
    );
    for (path, _lock) in locks {
        wait_for(&lab, &format!("grep 'waiting.*{path}' /root/said"));
    }
    wait_for(&lab, "test -e /root/begun");
    lab.on(
        "a",
        "systemctl stop first && test -x /usr/bin/npm && test ! -e /root/configured",
    );
    assert_eq!(lab.on("a", "/root/install --missing web"), "npm\n");
    lab.on("a", "touch /root/go && /root/install web && test -e /root/configured");
    assert_eq!(lab.on("a", "dpkg --audit; /root/install --missing web"), "");
}
