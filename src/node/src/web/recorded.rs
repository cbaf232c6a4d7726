//! What a page gets from this host's recorder: the history, the long graphs, and the host's other machines.

use std::time::Duration;

use futures_util::{Stream, stream};
use quorate_history::request::{Overview, Request};
use quorate_history::{Event, Line, Text};
use quorate_protocol::log::pass::Rights;
use serde_json::{Value, json};

use crate::admin::{AdminBackend, ask_recorder};

const ASK_EVERY: Duration = Duration::from_secs(2);
/// The graphs come with one answer in so many.
const GRAPHS_EVERY: u32 = 5;

/// Messages for a visitor with these `rights`. Each has the parts that have changed.
pub(super) fn messages(host: &impl AdminBackend, rights: Rights) -> impl Stream<Item = Value> {
    stream::unfold((0_u32, None), move |(count, told)| async move {
        tokio::time::sleep(ASK_EVERY * count.min(1)).await;
        let Some(Overview {
            now_ms,
            lines,
            graphs,
            neighbours,
        }) = ask_recorder(host, Request::Overview).await
        else {
            return Some((json!({ "recorded": null }), (GRAPHS_EVERY, None)));
        };
        let mut parts = json!({ "now_ms": now_ms, "neighbours": neighbours });
        if told.as_ref() != Some(&lines) {
            parts["events"] = lines.iter().filter_map(|line| shown(line.clone(), rights)).collect();
        }
        if rights.graphs && count.is_multiple_of(GRAPHS_EVERY) {
            parts["graphs"] = json!(graphs);
        }
        Some((json!({ "recorded": parts }), (count % GRAPHS_EVERY + 1, Some(lines))))
    })
}

/// A visitor is no operator, and learns no paths and arguments.
fn shown(mut line: Line, rights: Rights) -> Option<Value> {
    match &mut line.key.event {
        Event::Backup { .. } | Event::BackupFailed { .. } | Event::BackupOverdue { .. } if !rights.ages => return None,
        Event::BackupFailed { why: hidden } | Event::Command { arguments: hidden, .. } => *hidden = Text::default(),
        _ => {}
    }
    Some(json!({ "at_ms": line.at_ms, "severity": line.severity(), "is_end": line.is_end, "text": line.text() }))
}
