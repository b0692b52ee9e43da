//! Finds the programs and paths that a shell command names and that this host lacks. The command never runs. The result is a
//! guess, so it counts only if it differs between members.

use crate::format::shell::simple_commands;
use rustix::fs::{Access, access};
use std::path::{Path, PathBuf};

/// The words that precede a command's program.
const PREFIXES: [&str; 9] = ["if", "then", "else", "elif", "!", "{", "exec", "env", "nice"];

/// Returns a phrase for each program or path that is missing. If the command `stores` WAL, its directories must be writable.
pub(super) fn lacks(command: &str, data_dir: &Path, stores: bool) -> Vec<String> {
    let commands = simple_commands(command);
    let creates_directories = commands.iter().flatten().any(|word| word.ends_with("mkdir"));
    let mut lacks = Vec::new();
    for words in &commands {
        let mut words = from_program(words);
        let Some(program) = words.next() else { continue };
        if is_missing(program, data_dir) {
            lacks.push(format!("the program {program} is missing"));
        }
        let mut previous = program.as_str();
        for word in words.filter(|_| !creates_directories) {
            let (option, argument) = word.split_once('=').unwrap_or((previous, word));
            previous = word;
            // A tested file may be a flag that is meant to be absent.
            let is_tested = ["test", "["].contains(&program.as_str()) && !argument.contains("%f");
            let Some(path) =
                needed_path(argument, option == ">").filter(|_| !is_tested && !is_secret(option))
            else {
                continue;
            };
            let needs_write = stores && argument.contains("%f");
            if !data_dir.join(path).exists() {
                lacks.push(format!("{path} is missing"));
            } else if needs_write && access(data_dir.join(path), Access::WRITE_OK).is_err() {
                lacks.push(format!("{path} is not writable"));
            }
        }
    }
    lacks.sort();
    lacks.dedup();
    lacks
}

/// Returns the first program of a command that this host lacks.
pub fn missing_program(command: &str, data_dir: &Path) -> Option<String> {
    let commands = simple_commands(command);
    let programs = commands.iter().filter_map(|words| from_program(words).next());
    // These change where the shell finds a program.
    let mut known =
        programs.take_while(|program| !["cd", "export", "source", "."].contains(&program.as_str()));
    known.find(|program| is_missing(program, data_dir)).cloned()
}

fn from_program(words: &[String]) -> impl Iterator<Item = &String> {
    words.iter().skip_while(|word| word.contains('=') || PREFIXES.contains(&word.as_str()))
}

fn is_missing(program: &str, data_dir: &Path) -> bool {
    is_plain(program) && !is_builtin(program) && !is_program(program, data_dir)
}

/// Returns the part of an argument that must exist before the command runs, if the argument is a local path.
fn needed_path(argument: &str, is_output: bool) -> Option<&str> {
    let fixed = argument.find(['%', '$', '*', '`']).map_or(argument, |at| &argument[..at]);
    let path = if is_output || fixed != argument { fixed.rsplit_once('/')?.0 } else { fixed };
    (is_plain(path) && (path.starts_with('/') || argument.contains("%f"))).then_some(path)
}

/// Returns whether a word looks like a file name. Other words might be secrets, and are never reported.
fn is_plain(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
}

fn is_secret(option: &str) -> bool {
    let option = option.to_ascii_lowercase();
    option == "-p" || ["pass", "secret", "key", "token"].iter().any(|word| option.contains(word))
}

fn is_builtin(word: &str) -> bool {
    [
        "cd", "exit", "export", "set", "source", ".", "umask", "fi", "for", "do", "done", "while", "case",
        "esac",
    ]
    .contains(&word)
}

fn is_program(program: &str, data_dir: &Path) -> bool {
    let search = std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into());
    let directories: Vec<PathBuf> = if program.contains('/') {
        vec![data_dir.to_owned()]
    } else {
        std::env::split_paths(&search).collect()
    };
    directories.iter().any(|directory| access(directory.join(program), Access::EXEC_OK).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_programs_and_directories_are_found_without_showing_secrets() {
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir(data.path().join("here")).unwrap();
        for (command, expected) in [
            ("test ! -f /no/wal/%f && cp %p '/no/wal/%f'", &["/no/wal is missing"][..]),
            ("cp %p here/%f >> /tmp/no-such.log 2>&1", &[]),
            ("gzip < %p > ../no/%f.gz", &["../no is missing"]),
            (
                "KEY='a b' no-tool --config=/no/x.conf %p # c",
                &["/no/x.conf is missing", "the program no-tool is missing"],
            ),
            ("KEY=/hunter2 true --password /hunter2 --token=/hunter2 host:/no/%f s3://no/%f", &[]),
            ("test -e /no/flag || exit 0; mkdir -p /no/wal", &[]),
        ] {
            assert_eq!(lacks(command, data.path(), true), expected, "{command}");
        }
    }
}
