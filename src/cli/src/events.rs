//! `quorate events`: the machine's history.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use clap::Args;
use nix::poll::{PollFd, PollFlags, poll};
use quorate_history::request::Request;
use quorate_history::{DAY, DAY_RECORDS_MAX, Line, Severity};
use quorate_node::admin::word;
use quorate_recorder::site::Site;
use quorate_recorder::{files, time};

use crate::Failure;
use crate::output::written;

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const FOLLOW_EVERY_MS: u16 = 500;

#[derive(Debug, Args)]
pub(super) struct EventsArgs {
    /// Begin at this time: 2h, 3d, yesterday, saturday, 14:00, "2027-01-02 14:00" [default: show all]
    #[arg(long, value_name = "TIME", value_parser = since, allow_hyphen_values = true)]
    since: Option<u64>,
    /// Keep printing new events
    #[arg(long, short)]
    follow: bool,
    /// Print one JSON object on each line
    #[arg(long)]
    json: bool,
}

fn since(text: &str) -> Result<u64, &'static str> {
    time::since(text).ok_or("write a time such as 2h, 3d, yesterday, saturday, 14:00 or \"2027-01-02 14:00\"")
}

pub(super) fn events(arguments: &EventsArgs, site: &Site) -> Result<(), Failure> {
    let since_ms = arguments.since.unwrap_or(0);
    let ask = |known| {
        quorate_manage::events::ask::<(Option<u64>, Option<Vec<Line>>)>(
            site,
            &Request::Lines { since_ms, known },
            ANSWER_WITHIN,
        )
    };
    let (mut known, mut lines) = ask(None).or_else(|failure| {
        let history = files::read_history(&site.directory(), &mut Vec::new()).map_err(|_| failure.clone())?;
        eprintln!(
            "warning: {}, so the newest events may be missing; {}",
            failure.what(),
            failure.fix()
        );
        Ok::<_, Failure>((None, Some(Line::of(history.records()))))
    })?;
    let begins = Vec::from_iter(lines.iter().flatten().filter(|it| !it.is_end).map(|it| it.at_ms / DAY));
    if begins
        .chunk_by(u64::eq)
        .any(|day| day.len() >= DAY_RECORDS_MAX * 9 / 10)
    {
        eprintln!("note: a day keeps {DAY_RECORDS_MAX} events, so the middle of long repetitions may be missing");
    }
    let (mut shown, stdout) = (BTreeSet::new(), io::stdout());
    loop {
        if let Some(lines) = lines.map(BTreeSet::from_iter) {
            let new = lines.difference(&shown).filter(|it| it.at_ms >= since_ms);
            written(
                stdout
                    .lock()
                    .write_all(String::from_iter(new.map(|it| show(it, arguments.json))).as_bytes()),
            )?;
            shown = lines;
        }
        // A pipe without a reader reports an error.
        if !arguments.follow || poll(&mut [PollFd::new(stdout.as_fd(), PollFlags::empty())], FOLLOW_EVERY_MS) == Ok(1) {
            return Ok(());
        }
        (known, lines) = ask(known).unwrap_or_else(|failure| {
            known.inspect(|_| eprintln!("warning: {}", failure.what()));
            (None, None)
        });
    }
}

fn show(line: &Line, json: bool) -> String {
    let text = format!(
        "{}  {:8}  {}",
        time::local(line.at_ms),
        word(&line.severity()),
        line.text()
    );
    match line.severity() {
        _ if json => format!("{}\n", time::json(line)),
        grave @ (Severity::Warning | Severity::Critical)
            if io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none() =>
        {
            format!(
                "\x1b[{}m{text}\x1b[0m\n",
                if grave == Severity::Warning { 33 } else { 31 }
            )
        }
        _ => text + "\n",
    }
}
