//! MicroPython on the Cortex-M0 board.

#![allow(clippy::disallowed_methods)] // QEMU runs in real time

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use machine::{AgreedTime, Boot, Definition};

use crate::support::script::{Script, always_plays, typed};
use crate::support::{built, skip};

const PROMPT: &str = "\r\n>>> ";
/// What ends QEMU.
const QUIT: &[u8] = b"\x01x";

/// What QEMU's board says; `None` where QEMU is missing, which is said.
fn on_qemu(firmware: &Path, script: Script) -> Option<String> {
    let mut qemu = Command::new("timeout");
    qemu.args("60 qemu-system-arm -M mps2-an385 -display none -serial mon:stdio -kernel".split(' '));
    qemu.arg(firmware).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut qemu = qemu.spawn().unwrap();
    let (mut keyboard, mut screen) = (qemu.stdin.take().unwrap(), qemu.stdout.take().unwrap());
    let (mut text, mut seen, mut bytes) = (String::new(), 0, [0; 4096]);
    for (awaited, input) in script {
        while !text[seen..].contains(awaited) {
            let length = screen.read(&mut bytes).unwrap();
            if length == 0 && text.is_empty() {
                qemu.wait().unwrap();
                skip("qemu-system-arm does not start (Debian: qemu-system-arm)");
                return None;
            }
            assert!(length > 0, "no {awaited:?} in:\n{text}");
            text += std::str::from_utf8(&bytes[..length]).unwrap();
        }
        seen = text.len();
        if let machine::Input::Serial { bytes, .. } = input {
            keyboard.write_all(bytes).unwrap();
        }
    }
    keyboard.write_all(QUIT).unwrap();
    qemu.wait().unwrap();
    Some(text)
}

/// Long numbers, floating point, and a sum that takes several entries.
#[test]
fn computes_at_its_prompt_as_on_qemu() {
    let Some(file) = built("micropython/build", &[]) else {
        return;
    };
    let definition = Definition {
        board: "mps2-an385".into(),
        boot: Boot::Firmware(std::fs::read(&file).unwrap()),
        ram_bytes: 0,
        macs: vec![[2, 0, 0, 0, 0, 1]],
        disks: vec![],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [0; 32],
        start: AgreedTime(1_000_000_000),
        options: Default::default(),
    };
    let script = [
        (PROMPT, typed("import math; 2 ** 100, math.sqrt(2)\r")),
        (PROMPT, typed("sum(n * n for n in range(20000))\r")),
        (PROMPT, typed("")),
    ];
    let text = always_plays(&definition, &script, 3);
    assert!(
        text.contains("(1267650600228229401496703205376, 1.414214)\r\n"),
        "{text}"
    );
    assert!(text.contains("2666466670000\r\n"), "{text}");
    if let Some(theirs) = on_qemu(&file, &script) {
        assert_eq!(text, theirs);
    }
}
