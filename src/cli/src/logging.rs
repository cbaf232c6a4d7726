//! What the program says on standard error while it works.

use std::io::{self, IsTerminal};

use quorate_guest::config::{LogFormat, LogSettings};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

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
        .with_writer(io::stderr)
        .with_ansi(io::stderr().is_terminal());
    // Who reads the lines has a clock.
    let is_journal = std::env::var_os("JOURNAL_STREAM").is_some();
    // Fails only if there is a subscriber already, as in tests.
    let _ = match settings.format {
        // Without a journal the lines are better than nothing.
        LogFormat::Text | LogFormat::Journal if is_journal => builder.without_time().try_init(),
        LogFormat::Text | LogFormat::Journal => builder.try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
}

/// For commands that answer one question: warnings only, and none about what the command tries again by itself.
pub(super) fn start_quiet() {
    start(&LogSettings {
        format: LogFormat::Text,
        level: "warn,quorate::log=error".to_owned(),
    });
}

/// A filter may name a module by its public path, such as `quorate::peers`. An event has the path in its crate.
fn with_crates(filter: &str) -> String {
    let directives = filter.split(',').flat_map(|directive| {
        let Some(path) = directive.strip_prefix("quorate::") else {
            return vec![directive.to_owned()];
        };
        let (module, rest) = path.split_at(path.find([':', '[', '=']).unwrap_or(path.len()));
        match module {
            "store" | "demo" | "cli" => vec![format!("quorate_{path}")],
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
        let filter = EnvFilter::new(with_crates("warn,quorate::peers=debug,quorate::store::postgres=error"));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            assert!(enabled!(target: "quorate_node::peers::link", Level::DEBUG));
            assert!(!enabled!(target: "quorate_node::node", Level::INFO));
            assert!(!enabled!(target: "quorate_store::postgres::lane", Level::WARN));
            assert!(enabled!(target: "quorate_store::sqlite", Level::WARN));
        });
    }
}
