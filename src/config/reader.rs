//! Reads the tables of a parsed file key by key, and records which keys are known.
//!
//! The reader must never stop at the first error. An invalid key yields a placeholder value and is marked as invalid. The rest
//! of the file is still read, and checks that depend on the key are skipped.

use super::finding::{ConfigFault, Findings, Span};
use std::cell::RefCell;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Reads one value.
pub(super) type Parse<T> = fn(&DeValue<'_>) -> Result<T, ConfigFault>;

/// One table of the file that is being read.
pub(super) struct Section<'r, 'f> {
    /// Dotted path, such as `heartbeat` or `member[1]`; empty for the whole file.
    path: String,
    table: Option<&'r DeTable<'r>>,
    /// The start of the table, or the start of the file if the table is absent.
    span: Span,
    findings: &'r RefCell<Findings<'f>>,
    known: Vec<&'static str>,
}

impl<'r, 'f> Section<'r, 'f> {
    /// Returns the whole file as a section.
    pub(super) fn root(table: &'r DeTable<'r>, findings: &'r RefCell<Findings<'f>>) -> Self {
        Self { path: String::new(), table: Some(table), span: 0..0, findings, known: Vec::new() }
    }

    /// Returns whether the section is present in the file.
    pub(super) fn is_written(&self) -> bool {
        self.table.is_some()
    }

    /// Returns the sub-table `key`, which is empty if it is absent from the file.
    pub(super) fn section(&mut self, key: &'static str) -> Self {
        let value = self.lookup(key);
        let table = value.and_then(|value| {
            let table = value.get_ref().as_table();
            if table.is_none() {
                self.not_a_section(key, value, "a section", &format!("write it as a section, [{key}]"));
            }
            table
        });
        self.child(
            self.key_path(key),
            table,
            value.map_or(0..0, Spanned::span),
            table.is_some() || value.is_none(),
        )
    }

    /// Returns the elements of the array of tables `key`, numbered from 1 in messages.
    pub(super) fn sections(&mut self, key: &'static str) -> Vec<Self> {
        let Some(value) = self.lookup(key) else { return Vec::new() };
        let remedy = format!("write one [[{key}]] section for each entry, with double brackets");
        let Some(array) = value.get_ref().as_array() else {
            self.not_a_section(key, value, "a list of sections", &remedy);
            return Vec::new();
        };
        let mut sections = Vec::with_capacity(array.len());
        for (index, element) in array.iter().enumerate() {
            let table = element.get_ref().as_table();
            if table.is_none() {
                self.not_a_section(key, element, "a section", &remedy);
            }
            let path = format!("{}[{}]", self.key_path(key), index + 1);
            sections.push(self.child(path, table, element.span(), table.is_some()));
        }
        sections
    }

    /// Puts these keys first in the message that lists the valid keys. The others follow in the order in which they are read.
    pub(super) fn listing_first(mut self, keys: impl IntoIterator<Item = &'static str>) -> Self {
        self.known.extend(keys);
        self
    }

    /// Reads `key` into an `Option` or a collection, which is empty if the key is not set or is invalid.
    pub(super) fn or_empty<T, F: From<T> + Default>(&mut self, key: &'static str, parse: Parse<T>) -> F {
        self.optional(key, parse).map(F::from).unwrap_or_default()
    }

    /// Reads `key`, and reports an error if the key is not set. Returns `None` after an error.
    pub(super) fn required<T>(&mut self, key: &'static str, parse: Parse<T>) -> Option<T> {
        if self.is_absent(key) {
            let section = match self.path.split_once('[') {
                Some((array, _)) => format!("this [[{array}]]"),
                None => format!("[{}]", self.path),
            };
            let fault = ConfigFault::new("the key is missing", format!("add `{key} = …` to {section}"));
            let path = self.key_path(key);
            let mut findings = self.findings.borrow_mut();
            findings.place(&path, self.span.clone(), false);
            findings.error(&path, fault);
            return None;
        }
        self.optional(key, parse)
    }

    /// Reads `key`, or returns `None` if the key is not set or is invalid.
    pub(super) fn optional<T>(&mut self, key: &'static str, parse: Parse<T>) -> Option<T> {
        let path = self.key_path(key);
        let value = self.lookup(key);
        let mut findings = self.findings.borrow_mut();
        let Some(value) = value else {
            findings.place(&path, self.span.clone(), true);
            return None;
        };
        findings.place(&path, value.span(), true);
        match parse(value.get_ref()) {
            Ok(value) => Some(value),
            Err(fault) => {
                findings.error(&path, fault);
                None
            }
        }
    }

    /// Reports the keys that were never looked up.
    fn report_unknown(&self) {
        let Some(table) = self.table else { return };
        for key in table.keys() {
            let name: &str = key.get_ref();
            if self.known.contains(&name) {
                continue;
            }
            let abbreviated =
                || self.known.iter().copied().find(|key| name.len() >= 6 && key.starts_with(name));
            let meant = pgfo_system::text::closest(name, self.known.iter().copied()).or_else(abbreviated);
            if let Some(meant) = meant.filter(|meant| !table.contains_key(*meant)) {
                // The intended key has its default instead of the operator's value, so do not validate it.
                let path = self.key_path(meant);
                self.findings.borrow_mut().place(&path, key.span(), false);
            }
            let remedy = match meant {
                Some(meant) => format!("did you mean `{meant}`?"),
                None if matches!(name, "accept_changes" | "may_differ") => {
                    "move it to the section [config]".to_owned()
                }
                None => format!("remove it; valid keys here: {}", self.known.join(", ")),
            };
            let path = self.key_path(name);
            self.findings.borrow_mut().error_at(&key.span(), &path, ConfigFault::new("unknown key", remedy));
        }
    }

    fn child(&self, path: String, table: Option<&'r DeTable<'r>>, span: Span, sound: bool) -> Self {
        self.findings.borrow_mut().place(&path, span.clone(), sound);
        Self { path, table, span, findings: self.findings, known: Vec::new() }
    }

    fn key_path(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    fn is_absent(&mut self, key: &'static str) -> bool {
        self.lookup(key).is_none()
    }

    fn lookup(&mut self, key: &'static str) -> Option<&'r Spanned<DeValue<'r>>> {
        if !self.known.contains(&key) {
            self.known.push(key);
        }
        self.table?.get(key)
    }

    fn not_a_section(&self, key: &str, value: &Spanned<DeValue<'_>>, expected: &str, remedy: &str) {
        let problem = format!("expected {expected}, found {}", type_name(value.get_ref()));
        let path = self.key_path(key);
        let mut findings = self.findings.borrow_mut();
        findings.place(&path, value.span(), false);
        findings.error(&path, ConfigFault::new(problem, remedy));
    }
}

/// When a section is dropped, all of its known keys have been looked up.
impl Drop for Section<'_, '_> {
    fn drop(&mut self) {
        self.report_unknown();
    }
}

/// Returns whether the file sets the key with this dotted path.
pub(super) fn is_set(file: &DeTable<'_>, path: &str) -> bool {
    let (section, key) = path.split_once('.').unwrap_or_default();
    file.get(section).and_then(|it| it.get_ref().as_table()).is_some_and(|it| it.contains_key(key))
}

/// Returns the name of the value's type, with its article.
pub(super) fn type_name(value: &DeValue<'_>) -> &'static str {
    match value {
        DeValue::String(_) => "a string",
        DeValue::Integer(_) => "an integer",
        DeValue::Float(_) => "a float",
        DeValue::Boolean(_) => "a boolean",
        DeValue::Datetime(_) => "a date",
        DeValue::Array(_) => "an array",
        DeValue::Table(_) => "a section",
    }
}
