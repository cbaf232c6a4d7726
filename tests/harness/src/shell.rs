//! Commands, for tests that set up what operators set up.

use std::process::Command;

/// What a command prints; or what it complains of.
pub fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let (out, err) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    match output.status.success() {
        true => Ok(out.into_owned()),
        false => Err(format!("{}: {err}{out}", output.status)),
    }
}

/// Lines for a shell; each must succeed.
pub fn sh(lines: &str) {
    printed(lines);
}

/// The same; returns what they print.
pub fn printed(lines: &str) -> String {
    output(Command::new("bash").args(["-ec", lines])).unwrap_or_else(|why| panic!("{lines}\n{why}"))
}

/// `text` with each wrapped cell of a table on one line. Only such a cell's further lines are indented so far.
pub fn unwrapped(text: &str) -> String {
    let mut whole = String::new();
    for line in text.split_inclusive('\n') {
        if line.starts_with(&" ".repeat(16)) {
            whole.truncate(whole.trim_end().len());
            whole = whole + " " + line.trim_start();
        } else {
            whole += line;
        }
    }
    whole
}
