//! What a guest would find if it broke out of the engine, and how an executor and its node end.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use harness::lab::{Lab, Setup};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::checkpoints::OFTEN;
use crate::upgrade::has_ended;

/// Whether the memory that the process can write has each of the `secrets`.
fn has(pid: u32, secrets: &[Vec<u8>]) -> Vec<bool> {
    let (memory, mut found) = (
        File::open(format!("/proc/{pid}/mem")).unwrap(),
        vec![false; secrets.len()],
    );
    for line in fs::read_to_string(format!("/proc/{pid}/maps")).unwrap().lines() {
        let (range, rest) = line.split_once(' ').unwrap();
        let (start, end) = range.split_once('-').unwrap();
        let [start, end] = [start, end].map(|it| u64::from_str_radix(it, 16).unwrap());
        if rest.starts_with("rw-p") {
            let mut bytes = vec![0; (end - start) as usize];
            let _ = memory.read_exact_at(&mut bytes, start); // it was unmapped meanwhile
            for (found, secret) in found.iter_mut().zip(secrets) {
                *found |= memchr::memmem::find(&bytes, secret).is_some();
            }
        }
    }
    found
}

/// What each descriptor is, without numbers and directories.
fn descriptors(pid: u32) -> Vec<String> {
    let describe = |it: fs::DirEntry| {
        let target = fs::read_link(it.path()).unwrap().display().to_string();
        let about = fs::read_to_string(format!("/proc/{pid}/fdinfo/{}", it.file_name().display())).unwrap();
        let flags = about.lines().find_map(|line| line.strip_prefix("flags:\t")).unwrap();
        let access = ["r", "w", "rw"][usize::from_str_radix(flags, 8).unwrap() & 3];
        let kind = target.split(':').next().unwrap().rsplit(['/', '.']).next().unwrap();
        // Only Unix sockets tell of the descriptors that are on their way.
        assert!(kind != "socket" || about.contains("scm_fds"), "{about}");
        format!("{kind} {access}")
    };
    let mut all = Vec::from_iter(fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten().map(describe));
    all.sort();
    all.dedup();
    all
}

#[test]
#[ignore = "make test-all"]
fn a_stopped_one_is_killed_and_holds_up_no_end() {
    let Some(mut lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let (conversation, victim) = (lab.converse(), lab.sequencer());
    let stop = |lab: &Lab| {
        let executor = harness::executor::of(lab.cluster.pid(victim).unwrap());
        kill(Pid::from_raw(executor.cast_signed()), Signal::SIGSTOP).unwrap();
    };
    stop(&lab);
    assert_eq!(lab.wait_for_end(victim), Some(137));
    assert!(lab.log(victim).contains("a signal has stopped the executor"));
    lab.bring_up(&[victim]);
    stop(&lab);
    lab.cluster.terminate(victim);
    assert_eq!(lab.wait_for_end(victim), Some(0));
    assert_eq!(conversation.finish().broken, None);
    assert_eq!(lab.quorate(0, &["executor"]).output().unwrap().status.code(), Some(64));
}

#[test]
fn it_has_no_key_and_ends_with_its_node() {
    let setup = Setup {
        cluster_extra: OFTEN,
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let conversation = lab.converse();
    lab.wait_for_checkpoint();
    let victim = (lab.sequencer() + 1) % 3;
    let node = lab.cluster.pid(victim).unwrap();
    let (executor, directory) = (harness::executor::of(node), lab.cluster.node_directory(victim));

    let keys = ["node.key", "../cluster.key"].map(|file| fs::read_to_string(directory.join(file)).unwrap());
    let bytes = keys.each_ref().map(|key| hex::decode(key.trim()).unwrap());
    assert_eq!(has(node, &bytes), [true; 2], "the search finds what is there");
    assert_eq!(has(executor, &bytes), [false; 2]);
    assert_eq!(has(executor, &keys.map(|key| key.trim().into())), [false; 2]);
    assert_eq!(
        descriptors(executor),
        ["blocks r", "crashes w", "pagemap r", "pipe w", "socket rw"]
    );
    let environment = fs::read_to_string(format!("/proc/{executor}/environ")).unwrap();
    assert!(
        !environment.split('\0').any(|it| it.starts_with("PATH=")),
        "{environment}"
    );
    for task in fs::read_dir(format!("/proc/{executor}/task")).unwrap() {
        let status = fs::read_to_string(task.unwrap().path().join("status")).unwrap();
        assert!(
            status.contains("Seccomp:\t2") && status.contains("NoNewPrivs:\t1"),
            "{status}"
        );
    }

    let signal = |signal| kill(Pid::from_raw(executor.cast_signed()), signal).unwrap();
    signal(Signal::SIGTERM);
    lab.assert_digests_equal();
    signal(Signal::SIGKILL);
    assert_eq!(lab.wait_for_end(victim), Some(137));
    assert!(lab.log(victim).contains("the executor has ended (signal: 9"));
    lab.bring_up(&[victim]);
    lab.assert_digests_equal();

    let executor = harness::executor::of(lab.cluster.pid(victim).unwrap());
    kill(Pid::from_raw(executor.cast_signed()), Signal::SIGSTOP).unwrap(); // it does not see its sockets close
    lab.cluster.kill_node(victim);
    lab.wait("the executor's end", || has_ended(executor));
    assert_eq!(conversation.finish().broken, None);
}
