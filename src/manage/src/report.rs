//! How a procedure reaches the person who has started it. Without a reporter, it is silent, and gets no answers.

use std::sync::OnceLock;

use crate::Failure;

/// Gets the number of further bytes that are done. It is dropped when the work ends.
pub type Progress = Box<dyn Fn(u64)>;

pub trait Reporter: Sync {
    /// These whole lines say what has been done, or is left to do.
    fn step(&self, text: &str) -> Result<(), Failure>;
    /// This line is a warning, or other news beside the result.
    fn note(&self, line: &str);
    /// `None`: nobody can answer.
    fn ask(&self, question: &str) -> Option<String>;
    /// Long `work` begins. `None`: it waits, and has no bytes. 0: their number is not known.
    fn progress(&self, work: &'static str, bytes: Option<u64>) -> Progress;
}

static REPORTER: OnceLock<&dyn Reporter> = OnceLock::new();

/// From now on, `reporter` hears of all procedures of this process.
pub fn to(reporter: &'static dyn Reporter) {
    REPORTER.get_or_init(|| reporter);
}

pub(crate) fn step(text: impl AsRef<str>) -> Result<(), Failure> {
    REPORTER.get().map_or(Ok(()), |it| it.step(text.as_ref()))
}

pub(crate) fn note(line: impl AsRef<str>) {
    REPORTER.get().inspect(|it| it.note(line.as_ref()));
}

pub(crate) fn ask(question: &str) -> Option<String> {
    REPORTER.get()?.ask(question)
}

pub(crate) fn progress(work: &'static str, bytes: impl Into<Option<u64>>) -> Progress {
    REPORTER
        .get()
        .map_or(Box::new(drop), |it| it.progress(work, bytes.into()))
}
