//! Detects a crash of the guest's kernel from its messages on the serial console. The console is agreed state, so every
//! node detects the crash at the same entry. The node only reports it to the operator; nothing else changes.

use quorate_history::Text;

/// How a line says that a kernel has stopped for good.
const CRASHES: [&str; 3] = [
    "Kernel panic - not syncing",           // Linux, kernel/panic.c
    "Internal error: Oops",                 // Linux on arm64, arch/arm64/kernel/traps.c
    "Unable to handle kernel NULL pointer", // Linux on arm64, arch/arm64/mm/fault.c
];
/// A line that means a new start: what was before it is over.
const STARTS: [&str; 2] = ["Booting Linux on physical CPU", "quorate: initramfs"];
/// A line of the console that is longer is looked at in pieces.
const LINE_BYTES_MAX: usize = 1024;

/// The console's last crash.
#[derive(Debug, Default)]
pub struct CrashWatch {
    line: Vec<u8>,
    crash: Option<String>,
}

impl CrashWatch {
    /// Processes `bytes` from the guest's console. Returns true if they show a new crash.
    pub fn take_in(&mut self, bytes: &[u8]) -> bool {
        let mut crashed = false;
        for byte in bytes {
            if *byte != b'\n' && self.line.len() < LINE_BYTES_MAX {
                self.line.push(*byte);
                continue;
            }
            let line = String::from_utf8_lossy(&self.line).into_owned();
            self.line.clear();
            let says = |texts: &[&str]| texts.iter().any(|text| line.contains(text));
            if says(&CRASHES) {
                crashed |= self.crash.is_none();
                // The first line names the cause; a panic after it is the consequence.
                self.crash.get_or_insert(Text::from(line.trim()).to_string());
            } else if says(&STARTS) {
                self.crash = None;
            }
        }
        crashed
    }

    /// The kernel's last message, without control characters, if it crashed and the guest was not restarted since.
    #[must_use]
    pub fn crash(&self) -> Option<&str> {
        self.crash.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_noticed_once_and_forgotten_with_a_new_start() {
        let mut watch = CrashWatch::default();
        assert!(!watch.take_in(b"[   12.3] sysrq: Trigger a crash\r\n[   12.3] Kernel panic - not sync"));
        assert!(watch.take_in(b"ing: sysrq triggered crash\r\n"));
        assert_eq!(
            watch.crash(),
            Some("[   12.3] Kernel panic - not syncing: sysrq triggered crash")
        );
        assert!(!watch.take_in(b"---[ end Kernel panic - not syncing: sysrq triggered crash ]---\n"));
        watch.take_in(b"[    0.0] Booting Linux on physical CPU 0x0\n");
        assert_eq!(watch.crash(), None);
    }

    #[test]
    fn a_message_cannot_control_a_terminal() {
        let mut watch = CrashWatch::default();
        watch.take_in("Kernel panic - not syncing: \x1b[2J\x1b]0;title\x07\u{9b}1m\rgood\n".as_bytes());
        assert_eq!(
            watch.crash(),
            Some("Kernel panic - not syncing:  [2J ]0;title  1m good")
        );
    }

    #[test]
    fn endless_lines_take_no_memory() {
        let mut watch = CrashWatch::default();
        watch.take_in(&vec![b'x'; 1 << 20]);
        assert!(watch.line.len() <= LINE_BYTES_MAX);
    }
}
