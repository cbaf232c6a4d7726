//! The result of one check of a store.

use serde::Serialize;

/// How a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// As it should be.
    Good,
    /// It works, and may not be what you want.
    Look,
    /// Entries can be lost, or nodes cannot work.
    Wrong,
    /// It could not be found out.
    Unknown,
}

/// One thing that was looked at.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The subject of the check.
    pub about: String,
    /// The result.
    pub found: String,
    /// The severity of the result.
    pub verdict: Verdict,
    /// The fix: a command, or a document to read; empty if nothing needs to be done.
    pub remedy: String,
}

impl Finding {
    /// A finding. A good result needs no remedy.
    #[must_use]
    pub fn new(about: &str, found: impl Into<String>, verdict: Verdict, remedy: &str) -> Finding {
        Finding {
            about: about.to_owned(),
            found: found.into(),
            verdict,
            remedy: if verdict == Verdict::Good { "" } else { remedy }.to_owned(),
        }
    }

    /// All is well.
    #[must_use]
    pub fn good(about: &str, found: impl Into<String>) -> Finding {
        Finding::new(about, found, Verdict::Good, "")
    }
}

/// A size for people.
pub(super) fn megabytes(bytes: f64) -> String {
    match bytes / 1e6 {
        many if many >= 10_000.0 => format!("{:.0} GB", many / 1e3),
        few if few < 10.0 => format!("{few:.1} MB"),
        some => format!("{some:.0} MB"),
    }
}
