//! The file in which an executor notes the entry in which it crashes.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use quorate_host::crash::Crash;
use quorate_host::durable;
use quorate_protocol::log::Index;
use tracing::warn;

/// Far more than there can be between two checkpoints.
const KEPT_MAX: usize = 256;

/// Reads `file` for a guest that has `applied` this entry. Returns the crashes that lie ahead, and the file for later ones.
pub(super) fn open(file: &Path, applied: Index) -> (Vec<Crash>, Option<File>) {
    let text = String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned();
    let lines: Vec<&str> = text.lines().filter(|line| Crash::parse(line).is_some()).collect();
    let lines = &lines[lines.len().saturating_sub(KEPT_MAX)..];
    let mut ahead: Vec<Crash> = lines.iter().copied().filter_map(Crash::parse).collect();
    ahead.retain(|crash| crash.index > applied.0);
    if let Some(crash) = ahead.last() {
        warn!(
            entry = crash.index,
            "this node has crashed while it ran the guest: it uses slower, portable code; report this, and restart it after the next checkpoint"
        );
    }
    let failed =
        |error: &io::Error| warn!(%error, file = %file.display(), "a crash of the CPU engine cannot be recorded");
    (ahead, reopen(file, &text, lines).inspect_err(failed).ok())
}

/// Opens `file` for appending. It has this `text`, and keeps only these `lines`.
fn reopen(file: &Path, text: &str, lines: &[&str]) -> io::Result<File> {
    let kept: String = lines.iter().flat_map(|line| [line, "\n"]).collect();
    if kept != text {
        durable::replace(file, kept.as_bytes(), |_| Ok(()))?;
    }
    let file = File::options().create(true).append(true).open(file)?;
    if !text.is_empty() {
        file.sync_all()?; // the process that wrote it could not
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_bounded_and_a_torn_line_is_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("door.crashes");
        let lines: String = (1..=300).map(|index| format!("{index} 7 0\n")).collect();
        fs::write(&file, [lines.as_bytes(), b"301 7\xff"].concat()).unwrap();
        assert_eq!(open(&file, Index(298)).0.len(), 2);
        let kept = fs::read_to_string(&file).unwrap();
        assert!(kept.lines().count() == KEPT_MAX && kept.ends_with("\n300 7 0\n"));
    }
}
