//! XML within limits. Writers differ in their namespaces, so only local names count.

use roxmltree::{Document, Node, ParsingOptions};
use xmlparser::{ElementEnd, Token, Tokenizer};

use crate::ImageError;

/// A description has some hundred nodes, on eight levels. The parser recurses for each level.
const NODES_MAX: u32 = 20_000;
const LEVELS_MAX: usize = 64;

/// The name of the outermost element, if `text` begins as XML does.
pub(super) fn root(text: &str) -> Option<&str> {
    Tokenizer::from(text.trim_start())
        .map_while(Result::ok)
        .find_map(|token| match token {
            Token::ElementStart { local, .. } => Some(local.as_str()),
            _ => None,
        })
}

pub(super) fn parse(text: &str) -> Result<Document<'_>, ImageError> {
    let options = ParsingOptions {
        nodes_limit: NODES_MAX,
        ..ParsingOptions::default()
    };
    let wrong = |why: String| std::io::Error::other(format!("its description cannot be read: {why}"));
    check_nesting(text.trim_start()).map_err(wrong)?;
    Ok(Document::parse_with_options(text.trim_start(), options).map_err(|error| wrong(error.to_string()))?)
}

fn check_nesting(text: &str) -> Result<(), String> {
    let mut level = 0_usize;
    for token in Tokenizer::from(text) {
        match token.map_err(|error| error.to_string())? {
            Token::ElementStart { .. } if level == LEVELS_MAX => {
                return Err(format!("it has more than {LEVELS_MAX} levels"));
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

/// An element, by local names.
#[derive(Clone, Copy)]
pub(super) struct Element<'a>(pub Node<'a, 'a>);

impl<'a> Element<'a> {
    /// OVF 0.9 has it in an attribute, as in `<Section xsi:type="ovf:DiskSection_Type">`.
    pub fn name(self) -> &'a str {
        let name = self.0.tag_name().name();
        let kind = || self.attribute("type")?.rsplit(':').next()?.strip_suffix("_Type");
        matches!(name, "Section" | "Content")
            .then(kind)
            .flatten()
            .unwrap_or(name)
    }

    pub fn attribute(self, name: &str) -> Option<&'a str> {
        self.0.attributes().find(|it| it.name() == name).map(|it| it.value())
    }

    pub fn text(self) -> Option<&'a str> {
        self.0.text().map(str::trim).filter(|text| !text.is_empty())
    }

    pub fn children(self) -> impl Iterator<Item = Element<'a>> {
        self.0.children().filter(Node::is_element).map(Element)
    }

    pub fn child(self, name: &str) -> Option<Element<'a>> {
        self.children().find(|it| it.name() == name)
    }

    /// The text of that child.
    pub fn value(self, name: &str) -> Option<&'a str> {
        self.child(name)?.text()
    }

    /// Those of this name at any depth.
    pub fn all(self, name: &'static str) -> impl Iterator<Item = Element<'a>> {
        self.0.descendants().map(Element).filter(move |it| it.name() == name)
    }
}
