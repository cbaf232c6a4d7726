//! Detects a crash of the guest's kernel. Its words on the serial console are only a suspicion, because a program may print them, too. A
//! kernel that has panicked spins for ever, or resets the machine. So the guest must not be idle or run a program again.
//!
//! The node only reports a crash to the operator; nothing else changes.

use quorate_history::Text;

/// How a line says that a kernel has stopped for good.
const CRASHES: [&str; 3] = [
    "Kernel panic - not syncing",           // Linux, kernel/panic.c
    "Internal error: Oops",                 // Linux on arm64, arch/arm64/kernel/traps.c
    "Unable to handle kernel NULL pointer", // Linux on arm64, arch/arm64/mm/fault.c
];
/// A line of the console that is longer is looked at in pieces.
const LINE_BYTES_MAX: usize = 1024;
/// A kernel that works has left its own code by then, in the guest's time.
const CERTAIN_AFTER_NS: u64 = 3_000_000_000;

/// What the guest does at the end of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sign {
    /// It is idle or off, or runs a program.
    Life,
    /// It executes its kernel.
    Kernel,
    /// It has started anew in this entry.
    Reset,
}

/// The console's last crash.
#[derive(Debug, Default)]
pub(super) struct CrashWatch {
    line: Vec<u8>,
    /// The first line, which names the cause, and when it came.
    words: Option<(String, u64)>,
    is_certain: bool,
}

impl CrashWatch {
    /// The guest has written these `bytes` in an entry that ends at `now`. Returns the kernel's words when a crash becomes certain.
    pub(super) fn take_in(&mut self, bytes: &[u8], now: u64, sign: Sign) -> Option<String> {
        for byte in bytes {
            if *byte != b'\n' && self.line.len() < LINE_BYTES_MAX {
                self.line.push(*byte);
                continue;
            }
            let line = String::from_utf8_lossy(&self.line);
            if CRASHES.iter().any(|text| line.contains(text)) {
                self.words.get_or_insert((Text::from(line.trim()).to_string(), now));
            }
            self.line.clear();
        }
        let (since, was_certain) = (self.words.as_ref()?.1, self.is_certain);
        self.is_certain = sign == Sign::Kernel && now.saturating_sub(since) >= CERTAIN_AFTER_NS;
        let is_news = !was_certain && (self.is_certain || sign == Sign::Reset);
        let news = self.words.as_ref().filter(|_| is_news).map(|it| it.0.clone());
        self.words.take_if(|_| sign != Sign::Kernel);
        news
    }

    /// The kernel's last message, without control characters, if it crashed and the guest was not restarted since.
    #[must_use]
    pub(super) fn crash(&self) -> Option<&str> {
        self.words.as_ref().filter(|_| self.is_certain).map(|it| &*it.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PANIC: &str = "[   12.3] Kernel panic - not syncing: sysrq triggered crash";
    const S: u64 = 1_000_000_000;

    #[test]
    fn a_panic_is_noticed_once_and_forgotten_with_a_new_start() {
        let mut watch = CrashWatch::default();
        assert_eq!(watch.take_in(&PANIC.as_bytes()[..20], 0, Sign::Life), None);
        assert_eq!(
            watch.take_in(format!("{}\r\n", &PANIC[20..]).as_bytes(), S, Sign::Kernel),
            None
        );
        assert_eq!(watch.crash(), None);
        let end = b"---[ end Kernel panic - not syncing: sysrq triggered crash ]---\n";
        assert_eq!(watch.take_in(end, 4 * S, Sign::Kernel).as_deref(), Some(PANIC));
        assert_eq!(watch.take_in(b"", 5 * S, Sign::Kernel), None);
        assert_eq!(watch.crash(), Some(PANIC));
        assert_eq!(watch.take_in(b"", 6 * S, Sign::Reset), None);
        assert_eq!(watch.crash(), None);
    }

    #[test]
    fn a_panic_that_reboots_at_once_is_noticed() {
        let mut watch = CrashWatch::default();
        let news = watch.take_in(format!("{PANIC}\n").as_bytes(), S, Sign::Reset);
        assert_eq!((news.as_deref(), watch.crash()), (Some(PANIC), None));
    }

    #[test]
    fn a_guest_that_only_prints_the_words_has_not_crashed() {
        let mut watch = CrashWatch::default();
        assert_eq!(watch.take_in(format!("{PANIC}\n").as_bytes(), S, Sign::Kernel), None);
        for (at, sign) in [(2, Sign::Life), (9, Sign::Kernel), (10, Sign::Reset)] {
            assert_eq!((watch.take_in(b"", at * S, sign), watch.crash()), (None, None));
        }
    }

    #[test]
    fn a_message_cannot_control_a_terminal() {
        let words = "Kernel panic - not syncing: \x1b[2J\x1b]0;title\x07\u{9b}1m\rgood\n";
        assert_eq!(
            CrashWatch::default()
                .take_in(words.as_bytes(), 0, Sign::Reset)
                .as_deref(),
            Some("Kernel panic - not syncing:  [2J ]0;title  1m good")
        );
    }

    #[test]
    fn endless_lines_take_no_memory() {
        let mut watch = CrashWatch::default();
        watch.take_in(&vec![b'x'; 1 << 20], 0, Sign::Kernel);
        assert!(watch.line.len() <= LINE_BYTES_MAX);
    }
}
