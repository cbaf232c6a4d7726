//! A description as a tree of keys, options, elements and attributes. Each remembers whether a reader has consumed it.

use std::cell::Cell;

use super::is_among;

/// A key, an option, an element or an attribute. Names are compared in any case.
#[derive(Default)]
pub(super) struct Part {
    name: String,
    text: String,
    pub is_element: bool,
    pub parts: Vec<Part>,
    is_consumed: Cell<bool>,
}

impl Part {
    pub(super) fn new(name: &str, text: &str, parts: Vec<Part>) -> Part {
        Part {
            name: name.to_owned(),
            text: text.to_owned(),
            parts,
            ..Part::default()
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Consumes it, but none of its parts.
    pub(super) fn consume(&self) -> &Part {
        self.is_consumed.set(true);
        self
    }

    /// Consumes it with all its parts: it is switched off, or has a note of its own.
    pub(crate) fn dismiss(&self) {
        self.consume().parts.iter().for_each(Part::dismiss);
    }

    pub(super) fn text(&self) -> Option<&str> {
        Some(self.consume().text.as_str()).filter(|text| !text.is_empty())
    }

    /// Finds a part without consuming it.
    pub(super) fn peek(&self, name: &str) -> Option<&Part> {
        self.parts.iter().find(|it| it.name.eq_ignore_ascii_case(name))
    }

    pub(super) fn child(&self, name: &str) -> Option<&Part> {
        self.peek(name).map(Part::consume)
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.peek(name)?.text()
    }

    /// Consumes a part only if `parse` understands its value.
    pub(super) fn parsed<'a, T>(&'a self, name: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        let part = self.peek(name)?;
        parse(&part.text).inspect(|_| part.is_consumed.set(true))
    }

    /// Consumes a part only if its value is among the `words`.
    pub(super) fn is(&self, name: &str, words: &str) -> bool {
        self.parsed(name, |it| is_among(it, words).then_some(())).is_some()
    }

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        let is_on = self.is(name, "1 true yes on");
        (is_on || self.is(name, "0 false no off")).then_some(is_on)
    }

    /// Visits it and its parts at any depth, and consumes none.
    pub(crate) fn descendants(&self) -> impl Iterator<Item = &Part> {
        let mut stack = vec![self];
        std::iter::from_fn(move || stack.pop().inspect(|part| stack.extend(part.parts.iter().rev())))
    }

    /// Visits the elements of this name at any depth, and consumes none.
    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &Part> {
        self.descendants().filter(move |it| it.is_element && it.name == name)
    }

    /// Names the outermost parts that are neither consumed nor `harmless`. Values may be secrets, so none is shown.
    ///
    /// A word of `harmless` is `parents/names` or `parents/names=values`, each with commas. Without `parents/`, it is about
    /// the top level. It covers all that is inside such a part. An element that is among the parents is judged by its parts alone.
    pub(crate) fn unconsumed(&self, harmless: &str) -> Vec<String> {
        let rule = |word: &str| {
            let (path, values) = word.split_once('=').unwrap_or((word, "*"));
            let (parents, names) = path.split_once('/').unwrap_or(("/", path));
            [parents, names, values].map(|it| it.replace(',', " "))
        };
        let (rules, mut notes) = (Vec::from_iter(harmless.split_ascii_whitespace().map(rule)), Vec::new());
        self.name_unconsumed(true, &rules, &mut notes);
        notes
    }

    fn name_unconsumed(&self, is_top: bool, rules: &[[String; 3]], notes: &mut Vec<String>) {
        let own = if is_top { "/" } else { &self.name };
        let here = Vec::from_iter(rules.iter().filter(|[parents, ..]| is_among(own, parents)));
        for part in &self.parts {
            if here
                .iter()
                .any(|[_, names, values]| is_among(&part.name, names) && is_among(&part.text, values))
            {
                continue;
            }
            let is_parent = |[parents, ..]: &[String; 3]| parents != "*" && is_among(&part.name, parents);
            if part.descendants().any(|it| it.is_consumed.get())
                || part.is_element && part.text.is_empty() && rules.iter().any(is_parent)
            {
                part.name_unconsumed(false, rules, notes);
            } else if is_top {
                notes.push(part.label());
            } else {
                notes.push(format!("{} in {}", part.label(), self.label()));
            }
        }
    }

    fn label(&self) -> String {
        match self.is_element {
            true => format!("<{}>", super::short(&self.name)),
            false => super::short(&self.name),
        }
    }
}
