//! Runs nft(8).

use std::io::{self, Write as _};
use std::process::{Command, Stdio};

/// Carries out `script` in one transaction.
pub(crate) fn run(script: &str) -> io::Result<()> {
    let mut nft = Command::new("nft");
    nft.args(["-f", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut nft = nft.spawn()?;
    let written = nft.stdin.take().expect("it is piped").write_all(script.as_bytes());
    let output = nft.wait_with_output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    match output.status.success() {
        true => written,
        false => Err(io::Error::other(said.lines().next().unwrap_or_default().to_owned())),
    }
}

/// A table without the elements of its sets, which come and go. It is empty if there is no such table.
pub(crate) fn list(family: &str, table: &str) -> Vec<u8> {
    let listed = Command::new("nft")
        .args(["--terse", "list", "table", family, table])
        .output();
    listed.map(|listed| listed.stdout).unwrap_or_default()
}
