//! The command of a hook. Its arguments often contain a token, so only its program is ever displayed.

use super::command_line::CommandLine;
use super::conninfo::MASK;
use super::finding::ConfigFault;
use super::reader::type_name;
use pgfo_postgres::shell_quote;
use std::fmt;
use toml::de::DeValue;

/// A word of a command that is at least this long and contains a digit may be a token.
const TOKEN_BYTES_MIN: usize = 12;
const FORMS: &str = "write a command in quotes, or a list such as [\"/usr/local/bin/notify\", \"--quiet\"]";

/// A hook's command.
#[derive(Clone, PartialEq, Eq)]
pub enum HookCommand {
    /// A program and its arguments. The list is never empty.
    Words(Vec<String>),
    /// A line for `/bin/sh`.
    Shell(String),
}

impl HookCommand {
    /// Returns the program, unless only a shell can determine it.
    pub fn program(&self) -> Option<&str> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-./+".contains(c);
        match self {
            Self::Words(words) => words.first().map(String::as_str).filter(|word| !word.contains("://")),
            Self::Shell(line) => line.split_whitespace().next().filter(|word| word.chars().all(is_plain)),
        }
    }

    /// Returns the words that are absolute paths. One that names no file may be a secret.
    pub fn paths(&self) -> Vec<String> {
        let words = match self {
            Self::Words(words) => words.clone(),
            Self::Shell(line) => shlex::split(line).unwrap_or_default(),
        };
        words.into_iter().filter(|word| word.starts_with('/')).collect()
    }

    /// Returns the program, and a mask in place of everything else.
    pub fn masked(&self) -> String {
        let is_alone = |program: &str| match self {
            Self::Words(words) => words.len() == 1,
            Self::Shell(line) => line.trim() == program,
        };
        match self.program() {
            Some(program) if is_alone(program) => shell_quote(program),
            Some(program) => format!("{} {MASK}", shell_quote(program)),
            None => MASK.to_owned(),
        }
    }

    /// Returns the whole command, including secrets. Use it for comparisons, never to display it.
    pub(super) fn expose(&self) -> String {
        match self {
            Self::Words(words) => format!("{words:?}"),
            Self::Shell(line) => line.clone(),
        }
    }

    /// Masks the secrets that the command's output may repeat: tokens in its arguments, passwords, and each URL except its host.
    pub fn redact(&self, output: &str) -> String {
        let arguments = match self {
            Self::Words(words) => words.get(1..).unwrap_or_default().join(" "),
            Self::Shell(line) => line.replacen(self.program().unwrap_or_default(), "", 1),
        };
        let words = arguments.split(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c));
        let tokens = words.filter(|word| word.len() >= TOKEN_BYTES_MIN && word.contains(char::is_numeric));
        let output = tokens.fold(mask_urls(output), |output, token| output.replace(token, MASK));
        CommandLine::new(&output).masked()
    }
}

impl fmt::Debug for HookCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HookCommand({:?})", self.masked())
    }
}

fn mask_urls(text: &str) -> String {
    let (mut masked, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("://") {
        let end = after.find(|c: char| c.is_whitespace() || "'\"<>".contains(c)).unwrap_or(after.len());
        let (url, after) = after.split_at(end);
        let (authority, path) = url.split_at(url.find(['/', '?', '#']).unwrap_or(url.len()));
        masked.extend([before, "://", authority.rsplit('@').next().unwrap_or_default()]);
        if !path.is_empty() {
            masked.extend(["/", MASK]);
        }
        rest = after;
    }
    masked + rest
}

/// Parses a command that runs without a shell.
pub(super) fn direct(value: &DeValue<'_>) -> Result<HookCommand, ConfigFault> {
    let words = match (value.as_str(), value.as_array()) {
        (Some(line), _) => split(line.trim())?,
        (_, Some(list)) => {
            let words = list.iter().map(|word| word.get_ref().as_str().map(str::to_owned));
            let words: Option<Vec<String>> = words.collect();
            words.ok_or_else(|| ConfigFault::new("an element of the list is not a string", FORMS))?
        }
        _ => return Err(ConfigFault::new(format!("expected a command, found {}", type_name(value)), FORMS)),
    };
    let Some(program) = words.first().filter(|program| !program.trim().is_empty()) else {
        return Err(ConfigFault::new("the command is empty", "write a command, or omit the key"));
    };
    if words.iter().any(|word| word.contains('\0')) {
        return Err(ConfigFault::new("the command contains a NUL character", "remove it"));
    }
    if program.contains("://") {
        let remedy = "write a command that calls the URL, such as the example /usr/share/pgfo/hooks/webhook";
        return Err(ConfigFault::new("a hook is a command, not a URL", remedy));
    }
    if program.contains('=') && !program.starts_with('/') {
        let remedy = "begin the command with `env`, as in \"env NAME=value /usr/local/bin/notify\"";
        return Err(ConfigFault::new("the command begins with a variable assignment", remedy));
    }
    if program.contains('/') && !program.starts_with('/') {
        return Err(ConfigFault::new("the program has a relative path", "write its absolute path"));
    }
    Ok(HookCommand::Words(words))
}

/// Parses a command whose string form is meant for the shell. A list still runs without a shell.
pub(super) fn for_shell(value: &DeValue<'_>) -> Result<HookCommand, ConfigFault> {
    match value.as_str() {
        Some(line) if !line.trim().is_empty() && !line.contains('\0') => {
            Ok(HookCommand::Shell(line.to_owned()))
        }
        _ => direct(value),
    }
}

fn split(line: &str) -> Result<Vec<String>, ConfigFault> {
    if let Some(found) = shell_syntax(line) {
        let remedy = "set `shell = true` in [hooks], or move the command into a script; to pass the character on as text, \
             put the argument in single quotes or write the command as a list";
        return Err(ConfigFault::new(format!("{found:?} needs a shell, and hooks run without one"), remedy));
    }
    shlex::split(line).ok_or_else(|| ConfigFault::new("the command has an unclosed quote", FORMS))
}

/// Returns the first character that a shell would interpret, and that splitting alone would pass on as text.
fn shell_syntax(line: &str) -> Option<char> {
    let (mut chars, mut quote, mut previous) = (line.chars(), None, ' ');
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some('\''), _) => {}
            (_, '\\') => _ = chars.next(),
            (_, '$' | '`') | (None, '|' | '&' | ';' | '<' | '>' | '(' | ')' | '\n') => return Some(c),
            (None, '~' | '#') if previous.is_whitespace() => return Some(c),
            (None, '\'' | '"') => quote = Some(c),
            _ => {}
        }
        previous = c;
    }
    None
}
