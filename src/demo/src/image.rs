//! The demo of any guest: it boots, a node dies meanwhile, and in the end the others hold the same machine.
//!
//! Nothing is known about the guest, so it has booted when it is idle and says nothing more.

use std::time::{Duration, Instant};

use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use quorate_guest::import::CHOSEN;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::console::Console;
use super::report::Digests;
use super::story::Story;
use super::topology::node;
use super::{DemoError, Ending, Image, Options, Victim, io_error};
use crate::nodes::{role, start, victim};

/// A distribution's first boot on three nodes that share a few processors.
const BOOT_TIMEOUT: Duration = Duration::from_secs(1800);
/// The node dies so long after the guest's first word: in the middle of most boots.
const KILL_AFTER: Duration = Duration::from_secs(3);
/// A longer line is shown in parts.
const LINE_BYTES_MAX: usize = 4096;
const LOOK_EVERY: Duration = Duration::from_millis(100);
const SEQUENCER_TIMEOUT: Duration = Duration::from_secs(20);

/// How the boot ended.
#[derive(Debug, Clone, PartialEq, Eq)]
enum End {
    /// The guest waits, and has said this last.
    Idle(String),
    /// It switched itself off, or was never switched on.
    Off,
    /// Its kernel gave up, and said this.
    Crashed(String),
    /// It still works after [`BOOT_TIMEOUT`].
    Busy,
}

/// What came of it.
struct Boot {
    file: String,
    nodes: usize,
    killed: Option<(String, &'static str)>,
    kill_asked: bool,
    end: End,
    console_bytes: usize,
    took: Duration,
    digests: Digests,
}

/// Tells the story.
pub(super) fn run(options: &Options, image: &Image, story: &Story) -> Result<Ending, DemoError> {
    image.about.lines().for_each(|line| story.say(line));
    let choices = image.guest.lines().filter(|line| line.starts_with(CHOSEN));
    choices.for_each(|line| story.say(line.trim_start_matches("# ")));
    let mut cluster = start(options, image.guest.clone(), Default::default(), story)?;
    let victim = victim(options.kill, &cluster);
    let console_node = cluster.console_node(victim).unwrap_or_default();
    let console = Console::listen(&cluster.admin_socket(console_node));
    let console = console.map_err(|error| io_error("open the guest's console")(std::io::Error::other(error)))?;
    let (began, mut screen) = (Instant::now(), Screen::default());
    let (mut killed, mut spoke, mut news) = (None, None, Instant::now());
    let end = loop {
        if screen.show(&console.news(), story) {
            news = Instant::now();
            spoke.get_or_insert(news);
        }
        let is_silent = news.elapsed() > image.silence;
        let end = end(&cluster, console_node, &screen, is_silent, began);
        let is_due = end.is_some() || spoke.is_some_and(|at: Instant| at.elapsed() > KILL_AFTER);
        if let (None, Some(index), true) = (&killed, victim, is_due) {
            killed = Some(kill(options, &mut cluster, index, story)?);
            continue; // what was true before it may have changed
        }
        if let Some(end) = end {
            break end;
        }
        std::thread::sleep(LOOK_EVERY);
    };
    let running = cluster.running();
    let digests = cluster.digests(&running)?;
    let boot = Boot {
        file: image.about.lines().next().unwrap_or_default().to_owned(),
        nodes: options.nodes,
        killed,
        kill_asked: options.kill != Victim::None,
        end,
        console_bytes: screen.shown,
        took: news.duration_since(began),
        digests: Digests::of(running.iter().map(|&index| node(index)), digests),
    };
    story.finish(&boot.json(), &boot.table(), &boot.verdict());
    if options.keep {
        story.keep(&cluster, &format!("ping {}", super::topology::EXTERNAL));
    }
    Ok(Ending {
        held: boot.held(),
        digests_equal: boot.digests.equal(),
        verdict: boot.verdict(),
    })
}

/// Kills a node, and waits until another one sequences.
fn kill(
    options: &Options,
    cluster: &mut Cluster,
    index: usize,
    story: &Story,
) -> Result<(String, &'static str), DemoError> {
    let role = role(options.kill);
    story.say(&cluster.killing(index, role));
    cluster.kill(index);
    cluster.wait_for("a new sequencer", SEQUENCER_TIMEOUT, || cluster.sequencer().is_some())?;
    Ok((node(index), role))
}

/// Whether the boot has ended. `is_silent`: the guest has said nothing for long.
fn end(cluster: &Cluster, console_node: usize, screen: &Screen, is_silent: bool, began: Instant) -> Option<End> {
    if began.elapsed() > BOOT_TIMEOUT {
        return Some(End::Busy);
    }
    let status = cluster.status(console_node)?;
    if let Some(message) = status.crash {
        return Some(End::Crashed(message));
    }
    match status.activity.as_str() {
        "stopped" => Some(End::Off),
        // At their prompts, U-Boot and GRUB ask for keys in a loop.
        activity if is_silent && (activity == "idle" || screen.last_line.ends_with('>')) => {
            Some(End::Idle(screen.last_line.clone()))
        }
        _ => None,
    }
}

/// The console, line by line.
#[derive(Default)]
struct Screen {
    /// Bytes that the guest said.
    shown: usize,
    /// What is there of the next line.
    begun: Vec<u8>,
    last_line: String,
}

impl Screen {
    /// Shows what is new; whether there is something.
    fn show(&mut self, news: &[u8], story: &Story) -> bool {
        self.shown += news.len();
        for part in news.split_inclusive(|byte| *byte == b'\n') {
            self.begun.extend(part);
            let line = printable(&String::from_utf8_lossy(&self.begun));
            let is_whole = part.ends_with(b"\n") || self.begun.len() > LINE_BYTES_MAX;
            if is_whole && !line.is_empty() {
                story.say(&format!("  | {line}"));
            }
            if is_whole {
                self.begun.clear();
            }
            if !line.is_empty() {
                self.last_line = line;
            }
        }
        !news.is_empty()
    }
}

/// A line without what moves the cursor or colours it: this is somebody else's terminal.
fn printable(line: &str) -> String {
    let (mut text, mut rest) = (String::new(), line.chars());
    while let Some(character) = rest.next() {
        match character {
            // ECMA-48, 5.4: a control sequence ends with one of these.
            '\x1b' if rest.as_str().starts_with('[') => {
                rest.next();
                rest.by_ref().find(|end| ('@'..='~').contains(end));
            }
            // ECMA-35, 13.1: so does any other escape sequence.
            '\x1b' => {
                rest.by_ref().find(|end| ('0'..='~').contains(end));
            }
            control if control.is_control() => {}
            other => text.push(other),
        }
    }
    text.trim_end().to_owned()
}

impl Boot {
    fn held(&self) -> bool {
        self.digests.equal() && self.kill_asked == self.killed.is_some()
    }

    fn json(&self) -> Value {
        let (ended, last) = match &self.end {
            End::Idle(line) => ("idle", Some(line)),
            End::Off => ("off", None),
            End::Crashed(message) => ("crashed", Some(message)),
            End::Busy => ("busy", None),
        };
        json!({
            "guest": self.file,
            "nodes": self.nodes,
            "killed": self.killed.as_ref().map(|(_, role)| role),
            "killed_node": self.killed.as_ref().map(|(node, _)| node),
            "ended": ended,
            "last_line": last,
            "console_bytes": self.console_bytes,
            "boot_s": self.took.as_secs_f64(),
            "digests_equal": self.digests.equal(),
            "digests": self.digests.json(),
            "held": self.held(),
        })
    }

    fn table(&self) -> String {
        let mut table = Table::new();
        table.load_style(UTF8_FULL_CONDENSED);
        let end = match &self.end {
            End::Idle(line) => format!("is idle; its last line: {line}"),
            End::Off => "is off".to_owned(),
            End::Crashed(message) => format!("CRASHED: {message}"),
            End::Busy => "is still busy".to_owned(),
        };
        table.add_row(["the guest", &end]);
        table.add_row([
            "last console output after",
            &format!("{:.1} s", self.took.as_secs_f64()),
        ]);
        self.digests.add_to(&mut table);
        table.to_string()
    }

    fn verdict(&self) -> String {
        match (self.digests.equal(), &self.killed) {
            (false, _) => "The states of the nodes DIFFER.".to_owned(),
            (true, None) if self.kill_asked => "No node was killed: none had the requested role.".to_owned(),
            (true, None) => "All nodes have the same state.".to_owned(),
            (true, Some((node, _))) => {
                format!("{node} was killed. The guest did not notice, and the other nodes have the same state.")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_reaches_the_terminal() {
        assert_eq!(printable("\x1b[2J\x1b[01;32mroot\x1b[0m \x07#\r"), "root #");
        assert_eq!(printable("\x1b[12"), "");
        assert_eq!(printable("\x1bcSea\x1b(BBIOS"), "SeaBIOS");
    }

    #[test]
    fn a_prompt_is_the_last_line_and_news_only_once() {
        let (mut screen, story) = (Screen::default(), Story::new(true));
        assert!(!screen.show(b"", &story));
        assert!(screen.show(b"GRUB\r\nloa", &story) && screen.show(b"ding", &story));
        assert_eq!((screen.shown, screen.last_line.as_str()), (13, "loading"));
        assert!(screen.show(b"\r\n\r\ndebian login: ", &story));
        assert_eq!(screen.last_line, "debian login:");
    }
}
