//! What commands print: text, JSON, findings, progress and questions.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use comfy_table::{ContentArrangement, Table};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use quorate_manage::report::{Progress, Reporter};
use quorate_store::{Finding, Verdict};
use serde::Serialize;

use crate::{Exit, Failure};

/// The width of a table that goes to a file or a pipe.
const COLUMNS: u16 = 100;
/// A longer command would not fit its column.
const COMMAND_BYTES_MAX: usize = 56;
const UNBROKEN_SPACE: &str = "\u{a0}";

/// `text` without what would control a terminal. Messages quote the names of files, which a stranger may have chosen.
pub(crate) fn printable(text: &str) -> String {
    text.replace(|it: char| it.is_control() && !['\n', '\t'].contains(&it), "\u{fffd}")
}

/// Writes to standard output. A reader that went away (`quorate status | head`) is no failure.
pub(crate) fn print(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    written(stdout.write_all(bytes).and_then(|()| stdout.flush()))
}

/// It is no failure if nobody reads the standard output any more.
pub(crate) fn written(result: io::Result<()>) -> Result<(), Failure> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failure::io(
            &error,
            format!("standard output: {error}"),
            "check where the output goes",
        )),
        _ => Ok(()),
    }
}

pub(crate) fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    let json = serde_json::to_string_pretty(value);
    let json = json.map_err(|error| {
        Failure::new(
            Exit::Data,
            format!("the result is no JSON: {error}"),
            "leave out --json",
        )
    })?;
    print(format!("{json}\n").as_bytes())
}

/// A row for each, with its remedy below what was found. It fits a terminal, or else [`COLUMNS`].
pub(crate) fn findings_table(findings: &[Finding]) -> String {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_content_arrangement(ContentArrangement::Dynamic);
    table.set_width(table.width().unwrap_or(COLUMNS));
    table.set_header(["WHAT", "VERDICT", "FOUND"]);
    for finding in findings {
        let verdict = match finding.verdict {
            Verdict::Good => "good",
            Verdict::Look => "warning",
            Verdict::Wrong => "WRONG",
            Verdict::Unknown => "unknown",
        };
        let text = match finding.remedy.is_empty() {
            true => finding.found.clone(),
            false => format!("{}\nfix: {}", finding.found, finding.remedy),
        };
        table.add_row([&finding.about, verdict, &with_whole_commands(&printable(&text))]);
    }
    format!("{}\n", table.trim_fmt().replace(UNBROKEN_SPACE, " "))
}

/// `text` with no place for a line break between backticks, so that a command can be copied.
fn with_whole_commands(text: &str) -> String {
    let parts = text
        .split('`')
        .enumerate()
        .map(|(at, part)| match at % 2 == 1 && part.len() <= COMMAND_BYTES_MAX {
            true => part.replace(' ', UNBROKEN_SPACE),
            false => part.to_owned(),
        });
    Vec::from_iter(parts).join("`")
}

/// How many findings an operator must do something about.
pub(crate) fn wrong(findings: &[Finding]) -> usize {
    findings
        .iter()
        .filter(|finding| finding.verdict == Verdict::Wrong)
        .count()
}

/// `bytes`: 0 if it is not known how many there are.
pub(crate) fn progress(what: &'static str, bytes: u64) -> ProgressBar {
    let bar = if bytes == 0 {
        ProgressBar::new_spinner()
    } else {
        ProgressBar::new(bytes)
    };
    let style = ProgressStyle::with_template("{msg}: {bytes} {bytes_per_sec}").expect("a template of this file");
    bar.with_style(style).with_message(what)
}

/// One line. A terminal does not show it, and lets all of it through: by lines it would keep 4,095 characters.
pub(crate) fn read_secret_line(what: &str) -> io::Result<String> {
    /// An invitation has some kilobytes.
    const LINE_BYTES_MAX: u64 = 1 << 20;
    let stdin = io::stdin();
    let before = tcgetattr(&stdin).ok();
    if let Some(before) = &before {
        eprintln!("paste {what}, and press Enter:");
        let mut quiet = before.clone();
        quiet.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO);
        tcsetattr(&stdin, SetArg::TCSANOW, &quiet)?;
    }
    let mut line = String::new();
    let read = stdin.lock().take(LINE_BYTES_MAX).read_line(&mut line);
    if let Some(before) = &before {
        // Lines that were pasted after it are not for the shell.
        tcsetattr(&stdin, SetArg::TCSAFLUSH, before)?;
    }
    read.map(|_| line)
}

/// Shows the steps of a procedure.
pub(crate) struct Terminal;

impl Reporter for Terminal {
    fn step(&self, text: &str) -> Result<(), Failure> {
        print(printable(text).as_bytes())
    }

    fn note(&self, line: &str) {
        eprintln!("{}", printable(line));
    }

    fn ask(&self, question: &str) -> Option<String> {
        io::stdin().is_terminal().then(|| {
            eprint!("{question}");
            let line = io::stdin().lines().next().and_then(Result::ok);
            line.unwrap_or_default().trim().to_owned()
        })
    }

    fn progress(&self, work: &'static str, bytes: Option<u64>) -> Progress {
        let bar = progress(work, bytes.unwrap_or(0)).with_finish(ProgressFinish::AndClear);
        if bytes.is_none() {
            bar.set_style(ProgressStyle::default_spinner());
        }
        Box::new(move |bytes| bar.inc(bytes))
    }
}
