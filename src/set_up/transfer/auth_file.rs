//! Reads `pg_hba.conf` and `pg_ident.conf` together with the files that they include or name with `@`.

use super::server::Files;
use crate::postgres::is_secret_hba_option;
use crate::set_up::conf_file::{DEPTH_MAX, included_names};
use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// The fields of a rule. Each field is a list of tokens, which keep their double quotes.
pub(super) type Rule = Vec<Vec<String>>;

/// The contents of `pg_hba.conf` or `pg_ident.conf`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthFile {
    /// The text of the main file.
    pub text: String,
    /// The other files by their paths relative to the main file's directory, or `None` if any of them is outside it.
    pub parts: Option<BTreeMap<String, String>>,
    /// An equivalent text that refers to no other file.
    pub flat: String,
}

impl AuthFile {
    /// Reads a file. A missing one has no rules.
    pub fn read(files: &dyn Files, main: &Path) -> anyhow::Result<Self> {
        let mut reader = Reader { files, read: BTreeMap::new(), is_relative: true };
        let text = reader.text(main, 0)?.unwrap_or_default();
        let flat = reader.flatten(main, &text, 0)?;
        reader.read.remove(main);
        let dir = main.parent().unwrap_or(main);
        let relative = |(path, text): (PathBuf, String)| {
            Some((path.strip_prefix(dir).ok()?.to_str().filter(|name| is_below(name))?.to_owned(), text))
        };
        let parts = reader.read.into_iter().map(relative).collect::<Option<_>>();
        Ok(Self { text, parts: parts.filter(|_| reader.is_relative), flat })
    }

    /// Returns the file that has this text, unless the text refers to other files.
    pub fn of_text(text: &str) -> Option<Self> {
        let file = Self { text: text.to_owned(), parts: None, flat: text.to_owned() };
        let refers = |rule: &Rule| {
            directive(rule).is_some() || rule.iter().flatten().any(|token| named_file(token).is_some())
        };
        (!file.rules().iter().any(refers)).then_some(file)
    }

    pub(super) fn rules(&self) -> Vec<Rule> {
        logical_lines(&self.flat).iter().map(|line| fields(line)).filter(|rule| !rule.is_empty()).collect()
    }
}

/// Returns whether a relative path stays below its directory.
pub(super) fn is_below(path: &str) -> bool {
    !path.is_empty() && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
}

/// Returns a rule as one line without its secrets.
pub(super) fn shown(rule: &Rule) -> String {
    let mut columns = Vec::new();
    for field in rule {
        let first = unquoted(&field[0]).to_ascii_lowercase();
        let option = first.split('=').next().unwrap_or_default();
        let is_suspect = first.contains('=') && ["pass", "secret"].iter().any(|word| option.contains(word));
        if is_secret_hba_option(option) || is_suspect {
            // A misquoted password continues in the next column.
            columns.push(format!("{option}=********"));
            break;
        }
        columns.push(field.join(","));
    }
    columns.join(" ")
}

pub(super) fn unquoted(token: &str) -> String {
    token.replace('"', "")
}

struct Reader<'a> {
    files: &'a dyn Files,
    read: BTreeMap<PathBuf, String>,
    /// Whether all references so far were relative paths.
    is_relative: bool,
}

impl Reader<'_> {
    fn text(&mut self, file: &Path, depth: usize) -> anyhow::Result<Option<String>> {
        ensure!(depth <= DEPTH_MAX, "the includes that lead to {} are nested too deeply", file.display());
        let Some(bytes) = self.files.read(file)? else { return Ok(None) };
        let text = crate::raw_text::decode(&bytes);
        self.read.insert(file.to_path_buf(), text.clone());
        Ok(Some(text))
    }

    fn required(&mut self, file: &Path, depth: usize) -> anyhow::Result<String> {
        self.text(file, depth)?.with_context(|| format!("{} does not exist", file.display()))
    }

    fn beside(&mut self, file: &Path, name: &str) -> PathBuf {
        self.is_relative &= Path::new(name).is_relative();
        file.with_file_name(name).components().collect()
    }

    fn flatten(&mut self, file: &Path, text: &str, depth: usize) -> anyhow::Result<String> {
        let mut flat = String::new();
        for line in logical_lines(text) {
            let rule = fields(&line);
            if let Some((directive, name)) = directive(&rule) {
                flat.push_str(&format!("# Expanded from: {line}\n"));
                let named = self.beside(file, &name);
                let included = match directive {
                    "include_dir" => {
                        included_names(self.files.list(&named)?).iter().map(|name| named.join(name)).collect()
                    }
                    "include_if_exists" if self.files.read(&named)?.is_none() => Vec::new(),
                    _ => vec![named],
                };
                for file in included {
                    let text = self.required(&file, depth + 1)?;
                    flat.push_str(&self.flatten(&file, &text, depth + 1)?);
                }
            } else if rule.iter().flatten().any(|token| named_file(token).is_some()) {
                let expanded = rule.into_iter().map(|field| Ok(self.expand(file, field, depth)?.join(",")));
                let expanded = expanded.collect::<anyhow::Result<Vec<_>>>()?.join(" ");
                flat.push_str(&format!("{expanded}\n"));
            } else {
                flat.push_str(&format!("{line}\n"));
            }
        }
        Ok(flat)
    }

    /// Replaces each `@file` with the tokens of that file.
    fn expand(&mut self, file: &Path, tokens: Vec<String>, depth: usize) -> anyhow::Result<Vec<String>> {
        let mut expanded = Vec::new();
        for token in tokens {
            let Some(name) = named_file(&token) else {
                expanded.push(token);
                continue;
            };
            let named = self.beside(file, &name);
            let lines = logical_lines(&self.required(&named, depth + 1)?);
            let listed = lines.iter().flat_map(|line| fields(line)).flatten().collect();
            expanded.extend(self.expand(&named, listed, depth + 1)?);
        }
        Ok(expanded)
    }
}

fn directive(rule: &Rule) -> Option<(&'static str, String)> {
    let [first, name] = rule.as_slice() else { return None };
    let word = ["include", "include_if_exists", "include_dir"].into_iter().find(|word| first[0] == *word)?;
    Some((word, unquoted(&name[0])))
}

fn named_file(token: &str) -> Option<String> {
    token.strip_prefix('@').filter(|name| !name.is_empty()).map(unquoted)
}

/// Joins each line that ends with a backslash with the next one.
fn logical_lines(text: &str) -> Vec<String> {
    text.replace("\r\n", "\n").replace("\\\n", "").lines().map(str::to_owned).collect()
}

fn fields(line: &str) -> Rule {
    let (mut rule, mut token) = (Rule::new(), String::new());
    let (mut quoted, mut continues) = (false, false);
    for c in line.chars().chain(['\n']) {
        quoted ^= c == '"';
        if c != '\n' && (quoted || !matches!(c, ' ' | '\t' | '\r' | ',' | '#')) {
            token.push(c);
            continue;
        }
        if !token.is_empty() {
            match rule.last_mut().filter(|_| continues) {
                Some(field) => field.push(std::mem::take(&mut token)),
                None => rule.push(vec![std::mem::take(&mut token)]),
            }
            continues = c == ',';
        }
        if c == '#' {
            break;
        }
    }
    rule
}

#[cfg(test)]
mod tests {
    use super::super::server::LocalFiles;
    use super::*;

    #[test]
    fn includes_and_lists_are_expanded_and_secrets_are_not_shown() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &[u8]| std::fs::write(dir.path().join(name), text).unwrap();
        std::fs::create_dir(dir.path().join("d")).unwrap();
        write(
            "hba",
            b"# L\xf6sung\r\nlocal a, \"b #\" \\\r\n all peer\r\ninclude_if_exists no\ninclude_dir d",
        );
        write("d/1.conf", b"host all @users,c all ldap ldapbindpasswd=\"s3 cret\" # @other");
        write("d/users", b"ann, bob\n# eve\n+staff");
        let read = || AuthFile::read(&LocalFiles, &dir.path().join("hba"));
        let file = read().unwrap();
        assert_eq!(
            file.rules().iter().map(shown).collect::<Vec<_>>(),
            ["local a,\"b #\" all peer", "host all ann,bob,+staff,c all ldap ldapbindpasswd=********"]
        );
        assert!(file.parts.unwrap().keys().eq(["d/1.conf", "d/users"]));
        assert!(AuthFile::of_text(&file.text).is_none() && AuthFile::of_text(&file.flat).is_some());

        write("hba", format!("local all @{}/d/users peer", dir.path().display()).as_bytes());
        assert_eq!(read().unwrap().parts, None, "another host may not have that directory");
        write("hba", b"local all @gone peer");
        assert!(read().err().unwrap().to_string().ends_with("gone does not exist"));
    }
}
