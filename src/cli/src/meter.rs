//! Shows long work on a file: as a bar in a terminal, and otherwise as a line now and then.

use std::cell::Cell;
use std::time::Duration;

use indicatif::{HumanBytes, ProgressFinish};
use quorate_guest::files::progress::Meter;

/// Shorter work shows nothing.
const BAR_AFTER: Duration = Duration::from_millis(300);
const LINE_EVERY: Duration = Duration::from_secs(5);

pub(crate) fn show(work: String) -> Meter {
    let bar = crate::output::progress("", 0)
        .with_message(crate::output::printable(&work))
        .with_finish(ProgressFinish::AndClear);
    let next_line = Cell::new(LINE_EVERY);
    Box::new(move |bytes| {
        if bar.elapsed() > BAR_AFTER {
            bar.set_position(bytes);
        }
        if bar.is_hidden() && bar.elapsed() > next_line.get() {
            next_line.set(bar.elapsed() + LINE_EVERY);
            eprintln!("{}: {}", bar.message(), HumanBytes(bytes));
        }
    })
}
