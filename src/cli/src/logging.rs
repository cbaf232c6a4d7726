//! What the program says on standard error while it works.

use std::io::{self, IsTerminal, Write};
use std::sync::LazyLock;

use quorate_guest::settings::{LogFormat, LogSettings};
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// A child inherits the variable also when its output goes elsewhere; see systemd.exec(5).
static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let own = nix::sys::stat::fstat(io::stderr()).map(|it| format!("{}:{}", it.st_dev, it.st_ino));
    own.is_ok_and(|own| std::env::var("JOURNAL_STREAM") == Ok(own))
});

/// It takes whole lines. For the journal it puts their priority before each; see sd-daemon(3).
struct Stderr(Level);

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let priority: &[u8] = match self.0 {
            _ if !*IS_JOURNAL => b"",
            Level::ERROR => b"<3>",
            Level::WARN => b"<4>",
            Level::INFO => b"<6>",
            _ => b"<7>",
        };
        let lines = Vec::from_iter(
            bytes
                .split_inclusive(|it| *it == b'\n')
                .flat_map(|line| [priority, line]),
        );
        io::stderr().write_all(&lines.concat()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Stderr {
    type Writer = Stderr;

    fn make_writer(&self) -> Stderr {
        Stderr(self.0)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Stderr {
        Stderr(*event.level())
    }
}

/// Prints `text` as it is, for a command that may run as a service.
pub(super) fn say(level: Level, text: impl std::fmt::Display) {
    let _ = Stderr(level).write_all(format!("{text}\n").as_bytes()); // nobody reads it
}

/// For a node: as its settings say; `RUST_LOG` goes first.
pub(super) fn start(settings: &LogSettings) {
    let of_environment = std::env::var(EnvFilter::DEFAULT_ENV).ok();
    let of_environment = of_environment.and_then(|filter| EnvFilter::try_new(with_crates(&filter)).ok());
    let filter = of_environment.unwrap_or_else(|| EnvFilter::new(with_crates(&settings.level)));
    if settings.format == LogFormat::Journal
        && let Ok(journal) = tracing_journald::layer()
    {
        let journal = journal.with_field_prefix(Some("QUORATE".to_owned()));
        let _ = tracing_subscriber::registry().with(filter).with(journal).try_init();
        return;
    }
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(Stderr(Level::INFO))
        .with_ansi(io::stderr().is_terminal());
    // Who reads the lines has a clock.
    let is_journal = *IS_JOURNAL;
    // Fails only if there is a subscriber already, as in tests.
    let _ = match settings.format {
        // Without a journal the lines are better than nothing.
        LogFormat::Text | LogFormat::Journal if is_journal => builder.without_time().try_init(),
        LogFormat::Text | LogFormat::Journal => builder.try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
}

/// For an executor. Its node reads the level and the text, and logs them as its settings say.
pub(super) fn start_for_node() {
    let builder = tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false);
    let _ = builder.without_time().with_target(false).try_init();
}

/// For commands that answer one question: warnings only, and none about what the command tries again by itself.
pub(super) fn start_quiet() {
    start(&LogSettings {
        format: LogFormat::Text,
        level: "warn,quorate_protocol::log=error".to_owned(),
    });
}

/// A filter may name a module by its public path, such as `quorate_node::peers`. An event has the path in its crate.
fn with_crates(filter: &str) -> String {
    let directives = filter.split(',').flat_map(|directive| {
        let Some(path) = directive.strip_prefix("quorate::") else {
            return vec![directive.to_owned()];
        };
        let (module, rest) = path.split_at(path.find([':', '[', '=']).unwrap_or(path.len()));
        match module {
            "store" | "demo" | "cli" => vec![format!("quorate_{path}")],
            "config" => vec![format!("quorate_guest::settings{rest}")],
            "guest" => ["state", "files"]
                .map(|part| format!("quorate_guest::{part}{rest}"))
                .into(),
            _ => ["protocol", "guest", "node", "cli"]
                .map(|part| format!("quorate_{part}::{path}"))
                .into(),
        }
    });
    directives.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};

    use super::*;

    #[test]
    fn a_filter_names_modules_by_their_public_paths() {
        let filter = EnvFilter::new(with_crates(
            "warn,quorate_node::peers=debug,quorate_store::postgres=error",
        ));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            assert!(enabled!(target: "quorate_node::peers::link", Level::DEBUG));
            assert!(!enabled!(target: "quorate_node::node", Level::INFO));
            assert!(!enabled!(target: "quorate_store::postgres::lane", Level::WARN));
            assert!(enabled!(target: "quorate_store::sqlite", Level::WARN));
        });
    }
}
