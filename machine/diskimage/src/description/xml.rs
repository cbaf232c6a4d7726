//! XML within limits. Writers differ in their namespaces, so only local names count.

use std::collections::BTreeSet;

use roxmltree::{Document, Node, ParsingOptions};
use xmlparser::{ElementEnd, Token, Tokenizer};

use super::Part;
use crate::ImageError;

/// A description has some hundred nodes, on eight levels. The parser recurses for each level.
const NODES_MAX: u32 = 20_000;
const LEVELS_MAX: usize = 64;
/// The parser's time for an element grows with the square of its attributes, and of the namespaces around it.
const ATTRIBUTES_MAX: usize = 64;
const PREFIXES_MAX: usize = 64;

/// The name of the outermost element, if `text` begins as XML does.
pub(super) fn root(text: &str) -> Option<&str> {
    Tokenizer::from(text.trim_start())
        .map_while(Result::ok)
        .find_map(|token| match token {
            Token::ElementStart { local, .. } => Some(local.as_str()),
            _ => None,
        })
}

pub(super) fn parse(text: &str) -> Result<Part, ImageError> {
    let options = ParsingOptions {
        nodes_limit: NODES_MAX,
        ..ParsingOptions::default()
    };
    let wrong = |why: String| std::io::Error::other(format!("its description cannot be read: {why}"));
    check_limits(text.trim_start()).map_err(wrong)?;
    let document =
        Document::parse_with_options(text.trim_start(), options).map_err(|error| wrong(error.to_string()))?;
    Ok(part(document.root_element()))
}

fn check_limits(text: &str) -> Result<(), String> {
    let (mut level, mut elements, mut attributes, mut prefixes) = (0_usize, 0, 0, BTreeSet::new());
    for token in Tokenizer::from(text) {
        match token.map_err(|error| error.to_string())? {
            Token::ElementStart { .. } if level == LEVELS_MAX => {
                return Err(format!("it has more than {LEVELS_MAX} levels"));
            }
            Token::ElementStart { .. } if elements == NODES_MAX => {
                return Err(format!("it has more than {NODES_MAX} nodes"));
            }
            Token::ElementStart { .. } => (elements, attributes) = (elements + 1, 0),
            Token::Attribute { prefix, local, .. } => {
                attributes += 1;
                prefixes.extend((prefix == "xmlns").then_some(local.as_str()));
                if attributes > ATTRIBUTES_MAX {
                    return Err(format!("an element has more than {ATTRIBUTES_MAX} attributes"));
                } else if prefixes.len() > PREFIXES_MAX {
                    return Err(format!("it has more than {PREFIXES_MAX} namespaces"));
                }
            }
            Token::ElementEnd {
                end: ElementEnd::Open, ..
            } => level += 1,
            Token::ElementEnd {
                end: ElementEnd::Close(..),
                ..
            } => level = level.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

fn part(node: Node<'_, '_>) -> Part {
    let attributes = node.attributes().map(|it| Part::new(it.name(), it.value(), Vec::new()));
    let parts = attributes.chain(node.children().filter(Node::is_element).map(part));
    let (name, text) = (node.tag_name().name(), node.text().unwrap_or_default().trim());
    let mut part = Part::new(name, text, parts.collect());
    // OVF 0.9 has the name in an attribute, as in `<Section xsi:type="ovf:DiskSection_Type">`.
    if matches!(name, "Section" | "Content")
        && let Some(kind) = part.parsed("type", |it| {
            it.rsplit(':').next()?.strip_suffix("_Type").map(String::from)
        })
    {
        part = Part::new(&kind, text, part.parts);
    }
    part.is_element = true;
    part
}
