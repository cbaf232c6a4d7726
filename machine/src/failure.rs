//! Turns a panic of our own code, or an error of the CPU engine, into a message while the machine runs. Otherwise it would
//! be a panic on every node with the same log.
//!
//! Invariant: the message is the same on every host, because the same program runs there and the message depends only on
//! the machine's state. Only the paths of libraries differ between hosts, so they are shortened.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind, set_hook, take_hook};
use std::sync::Once;

/// The words are part of the agreed state, and are shown in one line.
pub(crate) const FAILURE_CHARS_MAX: usize = 300;

thread_local! {
    /// Where this thread panicked last.
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `part`; if it panics, returns the reason. The caller must repair the data that `part` has changed until then.
pub fn caught<T>(part: impl FnOnce() -> T) -> Result<T, String> {
    // Only the hook is told where a panic came from. Whoever had one before is called as well: it prints the backtrace.
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = take_hook();
        set_hook(Box::new(move |panic: &PanicHookInfo<'_>| {
            PLACE.set(panic.location().map(|at| place(at.file(), at.line())));
            before(panic);
        }));
    });
    catch_unwind(AssertUnwindSafe(part)).map_err(|panic| words(&*panic, PLACE.take()))
}

fn words(panic: &(dyn Any + Send), place: Option<String>) -> String {
    let said = panic.downcast_ref::<&str>().copied();
    let said = said.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    let said = said.unwrap_or("a panic without words");
    let place = place.unwrap_or_else(|| "an unknown place".to_owned());
    let words = format!("{place}: {said}");
    let printable = words.chars().map(|char| if char.is_control() { ' ' } else { char });
    printable.take(FAILURE_CHARS_MAX).collect()
}

/// File and line. A library's file is called by where it is in its package, wherever that is on this host.
fn place(file: &str, line: u32) -> String {
    let package = file.starts_with('/').then(|| file.rfind("/src/")).flatten();
    let slash = package.and_then(|end| file[..end].rfind('/'));
    let start = slash.map_or(0, |slash| slash + 1);
    format!("{}:{line}", &file[start..])
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn a_panic_becomes_words() {
        assert_eq!(caught(|| 7), Ok(7));
        let line = line!() + 1;
        let found = caught(|| panic!("a queue of {}\nframes", 3));
        let file = "machine/src/failure.rs";
        assert_eq!(found, Err::<(), _>(format!("{file}:{line}: a queue of 3 frames")));
    }

    #[test]
    fn they_are_bounded_whatever_is_said() {
        let found: Result<(), _> = caught(|| panic!("{}", "ä".repeat(10_000)));
        assert_eq!(found.unwrap_err().chars().count(), FAILURE_CHARS_MAX);
        let found: Result<(), _> = caught(|| std::panic::panic_any(7));
        assert!(found.unwrap_err().ends_with("a panic without words"));
    }

    #[test]
    fn a_library_is_called_alike_on_every_host() {
        for (file, called) in [
            ("machine/src/bus.rs", "machine/src/bus.rs:7"),
            (
                "/home/a/.cargo/registry/src/index-1/postcard-1.1.3/src/ser/mod.rs",
                "postcard-1.1.3/src/ser/mod.rs:7",
            ),
            ("/rustc/59807616e1fa/library/core/src/cell.rs", "core/src/cell.rs:7"),
            ("/elsewhere.rs", "/elsewhere.rs:7"),
        ] {
            assert_eq!(place(file, 7), called);
        }
    }
}
