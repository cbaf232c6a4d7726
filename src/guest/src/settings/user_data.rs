//! Finds the mistakes in user data for which cloud-init would drop it, and tell only a log in the guest.
//!
//! cloud-init reads YAML 1.1 with PyYAML's safe loader. libyaml has nearly the same grammar; the rest is checked here.

use std::collections::{BTreeMap, BTreeSet};

use libyaml_safer::{Event, EventData, MappingStyle, Parser, ScalarStyle, SequenceStyle};
use mailparse::ParsedMail;

const CLOUD_CONFIG: &str = "text/cloud-config";
const TAB: &str = "a tab outside quotes; use spaces";
const ARCHIVE: &str = "text/cloud-config-archive";
/// How user data may begin, and its MIME type then. The first that fits counts.
const KINDS: [(&str, &str); 9] = [
    ("#cloud-config-archive", ARCHIVE),
    ("#cloud-config-jsonp", "text/cloud-config-jsonp"),
    ("#cloud-config", CLOUD_CONFIG),
    ("#!", "text/x-shellscript"),
    ("#include-once", "text/x-include-once-url"),
    ("#include", "text/x-include-url"),
    ("#cloud-boothook", "text/cloud-boothook"),
    ("#part-handler", "text/part-handler"),
    ("## template: jinja", "text/jinja2"),
];
/// cloud-init looks so far for the header of a MIME message.
const HEADER_BYTES: usize = 4096;
/// Python's stack ends at about three times as many levels of YAML.
const LEVELS_MAX: usize = 100;

/// Finds mistakes that cloud-init would only write to a log in the guest.
///
/// # Errors
/// Says what is wrong, with the line.
pub fn check_user_data(text: &str) -> Result<(), String> {
    if text.starts_with('\u{feff}') {
        return Err("starts with a byte order mark (BOM): cloud-init would ignore it".to_owned());
    }
    let lower = text.to_ascii_lowercase();
    if kind(text).is_some() || lower.find("mime-version:").is_none_or(|at| at >= HEADER_BYTES) {
        return check_as(kind(text), text);
    }
    if lower.matches("multipart/").count() > LEVELS_MAX {
        return Err(format!("has more than {LEVELS_MAX} multipart messages"));
    }
    let message =
        mailparse::parse_mail(text.as_bytes()).map_err(|error| format!("is a damaged MIME message: {error}"))?;
    let parts = || message.parts().filter(|part| part.subparts.is_empty());
    let has_handler = parts().any(|part| part.ctype.mimetype == "text/part-handler");
    (1..)
        .zip(parts())
        .try_for_each(|(number, part)| check_part(part, has_handler).map_err(|what| format!("part {number}: {what}")))
}

fn kind(text: &str) -> Option<&'static str> {
    let begins = |start: &str| {
        text.trim_start()
            .get(..start.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(start))
    };
    KINDS.iter().find(|(start, _)| begins(start)).map(|(_, kind)| *kind)
}

/// `has_handler`: the message brings code that may know further types.
fn check_part(part: &ParsedMail<'_>, has_handler: bool) -> Result<(), String> {
    let body = part.get_body_raw().map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&body);
    match part.ctype.mimetype.as_str() {
        "text/plain" | "text/x-not-multipart" => check_as(kind(&text), &text),
        named if KINDS.iter().any(|(_, kind)| *kind == named) => check_as(Some(named), &text),
        named if has_handler || named.starts_with("text/x-shellscript-per-") || named.contains("gzip") => Ok(()),
        named if named.starts_with("multipart/") => Err("no line has the boundary that its header names".to_owned()),
        named => Err(format!("cloud-init would ignore the type {named:?}")),
    }
}

fn check_as(kind: Option<&str>, text: &str) -> Result<(), String> {
    match kind {
        None => Err("starts with neither #cloud-config nor #!: cloud-init would ignore it".to_owned()),
        Some(CLOUD_CONFIG) => check_yaml(text, Shape::Mapping),
        Some(ARCHIVE) => check_yaml(text, Shape::Sequence),
        Some(_) => Ok(()),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    Scalar,
    Sequence,
    Mapping,
}

/// A mapping or a sequence that has not ended yet.
struct Open {
    shape: Shape,
    /// It is in brackets or braces.
    is_flow: bool,
    nodes: usize,
    keys: BTreeSet<String>,
    /// The next node belongs to the key `<<`.
    merges: bool,
}

/// What is known of a document so far.
struct Document {
    root: Shape,
    has_begun: bool,
    open: Vec<Open>,
    anchors: BTreeMap<String, Shape>,
}

/// A text on which libyaml comes to PyYAML's verdict on `text`. The additions only change values, and no line's number.
fn for_parser(text: &str) -> String {
    let (mut safe, mut is_in_tag) = (String::new(), false);
    let begins_block = |before: &str| {
        let header = before.trim_end_matches(' ').strip_suffix('\n');
        header.is_some_and(|it| it.trim_end().trim_end_matches(['+', '-']).ends_with(['|', '>']))
    };
    for character in text.chars() {
        safe += match (safe.chars().next_back(), character) {
            // The parser panics at a comma right behind a tag. For PyYAML it is a part of the tag, which is then unknown.
            (Some('!'), ',') => "x ",
            (_, ',') if is_in_tag => " ",
            // Only PyYAML takes `[key:]`, and a block whose text begins with a tab.
            (Some(':'), ',' | ']' | '}') => "x",
            (Some(' '), '\t') if begins_block(&safe) => "x",
            // Only libyaml takes a comment without a space before it there.
            (Some('|' | '>'), '#') => "x",
            _ => "",
        };
        is_in_tag = character == '!' || is_in_tag && !character.is_whitespace();
        safe.push(character);
    }
    // The parser panics at a last line without an end.
    safe + "\n"
}

fn check_yaml(text: &str, root: Shape) -> Result<(), String> {
    let text = &for_parser(text);
    let line_at = |at: usize| text[..at].split('\n').count();
    if let Some(at) = text.find(|c: char| c.is_control() && !"\t\n\r\u{85}".contains(c)) {
        return Err(format!("line {}: YAML allows no control character", line_at(at)));
    }
    let (mut parser, mut unquoted_at) = (Parser::new(), 0);
    parser.set_input(text.as_bytes());
    let mut document = Document {
        root,
        has_begun: false,
        open: Vec::new(),
        anchors: BTreeMap::new(),
    };
    loop {
        let Event {
            data,
            start_mark,
            end_mark,
            ..
        } = parser.parse().map_err(|error| {
            let mark = error.problem_mark().unwrap_or_default();
            let is_tab = text.as_bytes().get(mark.index as usize) == Some(&b'\t');
            let problem = if is_tab { TAB } else { error.problem() };
            format!("line {}, column {}: {}", mark.line + 1, mark.column + 1, problem)
        })?;
        let line = start_mark.line + 1;
        document
            .take(&data, line)
            .map_err(|what| format!("line {line}: {what}"))?;
        let is_end = data == EventData::StreamEnd;
        if is_end || matches!(data, EventData::Scalar { style, .. } if style != ScalarStyle::Plain) {
            let unquoted = text.get(unquoted_at..start_mark.index as usize).unwrap_or_default();
            let has_tab =
                |line: &str| !line.starts_with('#') && line.split(" #").next().is_some_and(|it| it.contains('\t'));
            if let Some(lines) = unquoted.split('\n').position(has_tab) {
                return Err(format!("line {}: {TAB}", line_at(unquoted_at) + lines));
            }
            unquoted_at = end_mark.index as usize;
        }
        if is_end {
            return Ok(());
        }
    }
}

impl Document {
    fn take(&mut self, event: &EventData, line: u64) -> Result<(), String> {
        let (shape, anchor, tag, plain) = match event {
            EventData::DocumentStart { .. } if std::mem::replace(&mut self.has_begun, true) => {
                return Err("a second document begins, and cloud-init reads only one; remove the ---".to_owned());
            }
            EventData::SequenceEnd | EventData::MappingEnd => {
                self.open.pop();
                return Ok(());
            }
            EventData::Alias { anchor } => {
                let shape = self
                    .anchors
                    .get(anchor)
                    .ok_or("a value that begins with * must name an anchor; put it in quotes")?;
                return self.place(*shape, None, line).map(drop);
            }
            EventData::Scalar {
                anchor,
                tag,
                value,
                plain_implicit,
                ..
            } => (Shape::Scalar, anchor, tag, plain_implicit.then_some(value.as_str())),
            EventData::SequenceStart { anchor, tag, .. } => (Shape::Sequence, anchor, tag, None),
            EventData::MappingStart { anchor, tag, .. } => (Shape::Mapping, anchor, tag, None),
            _ => return Ok(()),
        };
        // The tag is not shown: it is often a password.
        if tag.as_ref().is_some_and(|tag| !is_known(tag, shape)) {
            return Err(
                "a value that begins with ! is a tag, which cloud-init does not know; put it in quotes".to_owned(),
            );
        }
        if anchor
            .as_ref()
            .is_some_and(|name| self.anchors.insert(name.clone(), shape).is_some())
        {
            return Err("an anchor (&) has the name of an earlier one".to_owned());
        }
        if plain.is_some_and(is_impossible_date) {
            return Err("YAML reads this value as a date, and there is no such day; put it in quotes".to_owned());
        }
        let merges = self.place(shape, plain, line)?;
        if shape != Shape::Scalar {
            self.open.push(Open {
                shape,
                is_flow: matches!(
                    event,
                    EventData::SequenceStart {
                        style: SequenceStyle::Flow,
                        ..
                    } | EventData::MappingStart {
                        style: MappingStyle::Flow,
                        ..
                    }
                ),
                nodes: 0,
                keys: BTreeSet::new(),
                merges,
            });
        }
        match self.open.len() > LEVELS_MAX {
            true => Err(format!("it is nested more than {LEVELS_MAX} levels deep")),
            false => Ok(()),
        }
    }

    /// Checks a node in its place, and returns whether it is merged. `plain`: the text of a scalar whose type YAML guesses.
    fn place(&mut self, shape: Shape, plain: Option<&str>, line: u64) -> Result<bool, String> {
        let Some(parent) = self.open.last_mut() else {
            return match self.root {
                root if root == shape || matches!(plain, Some("" | "~")) => Ok(false),
                Shape::Sequence => Err("an archive must be a list".to_owned()),
                _ => Err("not a list of keys, as in `packages: [curl]`".to_owned()),
            };
        };
        if parent.is_flow && plain.is_some_and(|text| text.contains('?')) {
            return Err("a value with ? needs quotes between [ ] or { }".to_owned());
        }
        parent.nodes += 1;
        let is_key = parent.shape == Shape::Mapping && parent.nodes % 2 == 1;
        if is_key {
            parent.merges = plain == Some("<<");
            if let Some(key) = plain.filter(|key| !parent.merges && !parent.keys.insert((*key).to_owned())) {
                tracing::warn!("user data, line {line}: {key} appears twice, and only the last one takes effect");
            }
        }
        match (is_key, shape) {
            (true, Shape::Scalar) => Ok(false),
            (true, _) => Err("a key is a list or a mapping, as in {{ name }}; put it in quotes".to_owned()),
            (_, Shape::Scalar) if parent.merges => Err("<< can only merge mappings".to_owned()),
            _ if matches!(plain, Some("=" | "<<")) => {
                Err("= and << have a meaning in YAML; put them in quotes".to_owned())
            }
            _ => Ok(parent.merges),
        }
    }
}

fn is_known(tag: &str, shape: Shape) -> bool {
    let known: &[&str] = match shape {
        Shape::Scalar => &[
            "null",
            "bool",
            "int",
            "float",
            "binary",
            "timestamp",
            "str",
            "python/unicode",
        ],
        Shape::Sequence => &["seq", "omap", "pairs"],
        Shape::Mapping => &["map", "set"],
    };
    tag == "!"
        || tag
            .strip_prefix("tag:yaml.org,2002:")
            .is_some_and(|name| known.contains(&name))
}

fn is_impossible_date(text: &str) -> bool {
    let is_date = text.len() == 10 && text.replace(|c: char| c.is_ascii_digit(), "0") == "0000-00-00";
    let Some(year) = text
        .get(..4)
        .and_then(|year| year.parse::<u16>().ok())
        .filter(|_| is_date)
    else {
        return false;
    };
    // The calendar repeats after 400 years, and the parser begins in 1970.
    year == 0 || humantime::parse_rfc3339(&format!("{}{}T00:00:00Z", 2000 + year % 400, &text[4..])).is_err()
}
