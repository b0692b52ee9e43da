//! Stores the verdicts, so that an interrupted run can resume.

use crate::judge::Verdict;
use crate::places::MutationSite;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// The verdicts for one version of the sources.
pub(crate) struct Results {
    kept: Mutex<(File, BTreeMap<String, Verdict>)>,
}

impl Results {
    pub(crate) fn open(at: &Path, version: &str, plays: Option<u64>, first: bool) -> anyhow::Result<Self> {
        let by =
            plays.map_or("core".to_owned(), |plays| plays.to_string()) + if first { ".first" } else { "" };
        let path = at.join(format!("results.{version}.{by}"));
        // A line without a newline is the result of an interrupted write.
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let whole = text.rfind('\n').map_or("", |end| &text[..=end]);
        std::fs::write(&path, whole)?;
        let known = whole.lines().filter_map(read).collect();
        let file = std::fs::OpenOptions::new().append(true).open(&path)?;
        Ok(Self { kept: Mutex::new((file, known)) })
    }

    pub(crate) fn get(&self, place: &MutationSite) -> Option<Verdict> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).1.get(&place.id()).cloned()
    }

    pub(crate) fn add(&self, place: &MutationSite, verdict: &Verdict) -> anyhow::Result<()> {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let said = match verdict {
            Verdict::Caught { kind, by } => format!("caught\t{kind}\t{by}"),
            Verdict::Survived { tests, plays } => format!("survived\t{tests}\t{plays}"),
        };
        let description = format!("{}\t{said}\t{}:{} {}\n", place.id(), place.file, place.line, place.key());
        kept.0.write_all(description.as_bytes())?;
        kept.1.insert(place.id(), verdict.clone());
        Ok(())
    }
}

fn read(line: &str) -> Option<(String, Verdict)> {
    let parts: Vec<&str> = line.split('\t').collect();
    let verdict = match parts.get(1..4)? {
        ["caught", kind, by] => Verdict::Caught { kind: (*kind).to_owned(), by: (*by).to_owned() },
        ["survived", tests, plays] => {
            Verdict::Survived { tests: tests.parse().ok()?, plays: plays.parse().ok()? }
        }
        _ => return None,
    };
    Some((parts[0].to_owned(), verdict))
}
