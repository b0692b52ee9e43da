//! HTML that is escaped by construction. Markup comes only from string literals of this program, and every other string is text.

use std::fmt::{self, Write as _};

/// A fragment of HTML.
#[derive(Clone, Debug, Default)]
pub(super) struct Markup(String);

impl Markup {
    pub(super) fn literal(html: &'static str) -> Self {
        Self(html.to_owned())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends content.
    pub(super) fn and(mut self, content: impl Into<Self>) -> Self {
        self.0.push_str(&content.into().0);
        self
    }
}

impl fmt::Display for Markup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for Markup {
    fn from(text: &str) -> Self {
        let mut html = String::with_capacity(text.len());
        for c in text.chars() {
            match c {
                '&' => html.push_str("&amp;"),
                '<' => html.push_str("&lt;"),
                '>' => html.push_str("&gt;"),
                '"' => html.push_str("&quot;"),
                '\'' => html.push_str("&#39;"),
                // These characters would reverse the direction of the following text.
                '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => html.push(char::REPLACEMENT_CHARACTER),
                c if c.is_control() => html.push(' '),
                c => html.push(c),
            }
        }
        Self(html)
    }
}

impl From<&String> for Markup {
    fn from(text: &String) -> Self {
        text.as_str().into()
    }
}

impl From<String> for Markup {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl<T: Into<Self>> From<Option<T>> for Markup {
    fn from(content: Option<T>) -> Self {
        content.into_iter().collect()
    }
}

impl<T: Into<Self>> FromIterator<T> for Markup {
    fn from_iter<I: IntoIterator<Item = T>>(parts: I) -> Self {
        parts.into_iter().fold(Self::default(), Self::and)
    }
}

/// An element whose content is not known yet.
pub(super) struct Element {
    name: &'static str,
    attributes: String,
}

pub(super) const fn tag(name: &'static str) -> Element {
    Element { name, attributes: String::new() }
}

impl Element {
    /// Adds an attribute with a fixed value.
    pub(super) fn set(mut self, name: &'static str, value: &'static str) -> Self {
        _ = write!(self.attributes, " {name}=\"{}\"", Markup::from(value));
        self
    }

    pub(super) fn class(self, class: &'static str) -> Self {
        self.set("class", class)
    }

    /// Adds a tooltip.
    pub(super) fn title(mut self, text: &str) -> Self {
        _ = write!(self.attributes, " title=\"{}\"", Markup::from(text));
        self
    }

    /// Sets numeric custom properties for the style sheet.
    pub(super) fn numbers(mut self, properties: &[(&'static str, f64)]) -> Self {
        let set: Vec<String> =
            properties.iter().map(|(name, value)| format!("--{name}:{value:.2}")).collect();
        _ = write!(self.attributes, " style=\"{}\"", set.join(";"));
        self
    }

    pub(super) fn with(self, content: impl Into<Markup>) -> Markup {
        let Self { name, attributes } = self;
        Markup(format!("<{name}{attributes}>{}</{name}>", content.into()))
    }
}

/// Returns a sentence, with the parts in backticks as code.
pub(super) fn prose(text: &str) -> Markup {
    if !text.matches('`').count().is_multiple_of(2) {
        return text.into();
    }
    let parts = text.split('`').enumerate();
    parts.map(|(at, part)| if at % 2 == 1 { tag("code").with(part) } else { part.into() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_leave_its_element_or_its_attribute() {
        let html = tag("p").title("\" onclick='x'").with(prose("</p>`<b>`&\u{202e}\n")).to_string();
        let expected =
            "<p title=\"&quot; onclick=&#39;x&#39;\">&lt;/p&gt;<code>&lt;b&gt;</code>&amp;\u{fffd} </p>";
        assert_eq!(html, expected);
    }
}
