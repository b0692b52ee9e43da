//! `pgfo config set` and `pgfo config reset`: change PostgreSQL settings on every member, after all of them have checked the
//! change.

use crate::call::{call, concurrently};
use crate::difference::printable;
use crate::pause::operator;
use crate::report::Report;
use crate::{load, member};
use pgfo_api::call::CallError;
use pgfo_api::set_settings::{POSTGRES_UNREACHABLE, SetSettings, UNKNOWN_OUTCOME};
use pgfo_config::Config;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_postgres::{SettingChange, SettingReport, SettingState};
use pgfo_set_up::conf_file::quoted_value;
use serde::Serialize;
use std::path::Path;
use std::time::Duration;

/// How long a member may take for its queries and its trial start.
const CALL_TIMEOUT: Duration = Duration::from_secs(40);
pub(super) const EXIT_CODES: &str = "Exit codes: 0 in effect or waiting for a restart on every member; 1 overridden, failed or \
     unreachable on a member; 2 invalid syntax; 5 refused, and nothing was changed; 6 the outcome on a member is unknown; 7 no \
     member is reachable.";

/// Arguments of `pgfo config set`.
#[derive(clap::Args, Debug)]
pub(super) struct SetArgs {
    /// Settings to change. Write each value as in postgresql.conf, with or without the enclosing single quotes.
    #[arg(required = true, value_name = "NAME=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    options: Options,
}

/// Arguments of `pgfo config reset`.
#[derive(clap::Args, Debug)]
pub(super) struct ResetArgs {
    /// Settings to remove from postgresql.auto.conf.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args, Debug)]
struct Options {
    /// Checks the change on every member and shows its expected effect, without making it.
    #[arg(long)]
    dry_run: bool,
    /// Skips the checks that PostgreSQL would start after the change, and that the programs of a command exist.
    #[arg(long)]
    no_check: bool,
}

/// What became of the request on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Reach {
    Checked,
    Changed,
    Refused,
    Unreachable,
    Unknown,
}

/// One member's answer.
#[derive(Debug, Serialize)]
struct Answer {
    member: String,
    result: Reach,
    why: Option<String>,
    settings: Vec<SettingReport>,
}

/// Runs `pgfo config set`.
pub(super) fn set(args: &SetArgs, config: &Path, json: bool) -> Exit {
    let changes = args.settings.iter().map(|text| assignment(text)).collect();
    run(changes, &args.options, config, json).unwrap_or_else(|refusal| refusal.report())
}

/// Runs `pgfo config reset`.
pub(super) fn reset(args: &ResetArgs, config: &Path, json: bool) -> Exit {
    let reset = |name: &String| SettingChange { name: name.trim().to_ascii_lowercase(), value: None };
    let changes = args.names.iter().map(reset).collect();
    run(Ok(changes), &args.options, config, json).unwrap_or_else(|refusal| refusal.report())
}

fn assignment(text: &str) -> Result<SettingChange, String> {
    let (name, value) = text.split_once('=').ok_or(
        "write each setting as NAME=VALUE, such as work_mem=64MB, and quote a value that contains spaces",
    )?;
    // In `name = value`, the spaces belong to neither.
    let value = if name.ends_with(' ') { value.trim_start() } else { value };
    // In a line of postgresql.conf, a value without quotes is one word.
    let commented =
        value.split_once(char::is_whitespace).filter(|(_, rest)| rest.trim_start().starts_with('#'));
    let value =
        commented.filter(|_| name.ends_with(' ') && !value.starts_with('\'')).map_or(value, |(word, _)| word);
    let name = name.trim().to_ascii_lowercase();
    let inner = value.trim().strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let is_quoted_command =
        name.ends_with("_command") && inner.is_some_and(|it| it.contains('%') && !it.contains('"'));
    if is_quoted_command || value.trim_start().starts_with(['‘', '’', '“', '”']) {
        return Err(
            "a value is enclosed in quotes that would become part of it; use straight single quotes, or none"
                .to_owned(),
        );
    }
    Ok(SettingChange { name, value: Some(quoted_value(value).unwrap_or_else(|| value.to_owned())) })
}

fn run(
    changes: Result<Vec<SettingChange>, String>,
    options: &Options,
    config: &Path,
    json: bool,
) -> Result<Exit, Refusal> {
    let changes = changes?;
    for (at, change) in changes.iter().enumerate() {
        change.check_syntax().map_err(|why| format!("setting {}: {why}", at + 1))?;
        if changes[..at].iter().any(|earlier| earlier.name == change.name) {
            return Err(format!("{} is named twice; name each setting once", change.name).into());
        }
    }
    if let Some(why) = changes.iter().find_map(SettingChange::refusal) {
        return finish(&[], Err(Refusal::refused(why)), options, json);
    }
    let config = load(config).map_err(|why| format!("{why:#}"))?;
    let members = member::members(&config).map_err(|why| Refusal::from(&why))?.members;
    let with_data = members.iter().map(|m| &m.member).filter(|m| !m.removed && m.conninfo.is_some());
    let names: Vec<&str> = with_data.map(|m| m.name.as_str()).collect();

    let mut request = SetSettings { changes, by: operator(), dry_run: true, trial: !options.no_check };
    let mut answers = ask_all(&config, &names, &request)?;
    if let Some(refusal) = refusal(&answers) {
        return finish(&answers, Err(refusal), options, json);
    }
    let differs = answers.iter().flat_map(|answer| &answer.settings).any(|setting| !setting.already_set);
    if !options.dry_run {
        request.dry_run = false;
        let checked = answers.iter().filter(|answer| answer.result == Reach::Checked);
        let checked: Vec<&str> = checked.map(|answer| answer.member.as_str()).collect();
        let changed = ask_all(&config, &checked, &request)?;
        for (answer, new) in answers.iter_mut().filter(|answer| answer.result == Reach::Checked).zip(changed)
        {
            *answer = new;
        }
    }
    finish(&answers, Ok(differs), options, json)
}

/// `checked` says whether a member lacked a wanted value.
fn finish(
    answers: &[Answer],
    checked: Result<bool, Refusal>,
    options: &Options,
    json: bool,
) -> Result<Exit, Refusal> {
    let mut report = Report::new(json, options.dry_run, &[crate::report::Key::Changed]);
    let (differs, refusal) = (matches!(checked, Ok(true)), checked.err());
    report.changed =
        differs && answers.iter().any(|answer| matches!(answer.result, Reach::Changed | Reach::Unknown));
    report.set("would_change", differs);
    report.set("refused", refusal.as_ref().map(|refusal| &refusal.why));
    report.set("restart", has(answers, SettingState::RestartPending));
    report.set("members", answers);
    if refusal.is_none() {
        report.lines = [table(answers, options.dry_run), advice(answers, options.dry_run)].concat();
    }
    Ok(report.finish(refusal.map_or_else(|| Ok(exit(answers)), Err))?)
}

fn ask_all(config: &Config, names: &[&str], request: &SetSettings) -> Result<Vec<Answer>, Refusal> {
    concurrently(names, |name| ask(config, name, request)).into_iter().collect()
}

fn ask(config: &Config, member: &str, request: &SetSettings) -> Result<Answer, Refusal> {
    let answer = |result, why, settings| Ok(Answer { member: member.to_owned(), result, why, settings });
    let silent = if request.dry_run { Reach::Unreachable } else { Reach::Unknown };
    let (result, why) = match call(config, member, request, CALL_TIMEOUT) {
        Ok(Ok(settings)) => {
            return answer(if request.dry_run { Reach::Checked } else { Reach::Changed }, None, settings);
        }
        Err(local) if request.dry_run => return Err(local),
        // Other members may have made the change, so their answers must still be shown.
        Err(local) => (Reach::Unknown, local.why),
        Ok(Err(why @ CallError::Unreachable)) => (Reach::Unreachable, why.to_string()),
        Ok(Err(why @ CallError::TimedOut)) => (silent, why.to_string()),
        Ok(Err(why @ CallError::Unsupported)) => (Reach::Refused, why.to_string()),
        Ok(Err(CallError::Refused(why))) => match why.code.as_str() {
            POSTGRES_UNREACHABLE => (Reach::Unreachable, why.message),
            UNKNOWN_OUTCOME => (silent, why.message),
            _ if why.remedy.is_empty() => (Reach::Refused, why.message),
            _ => (Reach::Refused, why.to_string()),
        },
    };
    answer(result, Some(why), Vec::new())
}

/// Returns why nothing may be changed after the check. A reason that several members share appears once.
fn refusal(answers: &[Answer]) -> Option<Refusal> {
    let any = |result| answers.iter().any(|answer| answer.result == result);
    let (exit, result) = match (any(Reach::Refused), any(Reach::Checked)) {
        (true, _) => (Exit::Refused, Reach::Refused),
        (_, false) => (Exit::Unreachable, Reach::Unreachable),
        _ => return None,
    };
    let mut reasons: Vec<(Vec<&str>, &str)> = Vec::new();
    for answer in answers.iter().filter(|answer| answer.result == result) {
        let why = answer.why.as_deref().unwrap_or_default();
        match reasons.iter_mut().find(|(_, other)| *other == why) {
            Some((members, _)) => members.push(&answer.member),
            None => reasons.push((vec![&answer.member], why)),
        }
    }
    let lines =
        reasons.iter().map(|(members, why)| format!("\n  {}: {}", members.join(", "), printable(why)));
    Some(Refusal { exit, why: format!("no member was changed:{}", lines.collect::<String>()) })
}

fn has(answers: &[Answer], state: SettingState) -> bool {
    answers.iter().flat_map(|answer| &answer.settings).any(|setting| setting.state == state)
}

fn exit(answers: &[Answer]) -> Exit {
    let any = |result| answers.iter().any(|answer| answer.result == result);
    let is_missed = any(Reach::Unreachable) || any(Reach::Refused);
    match any(Reach::Unknown) {
        true => Exit::Unknown,
        _ if is_missed || has(answers, SettingState::Overridden) || has(answers, SettingState::Failed) => {
            Exit::Degraded
        }
        _ => Exit::Ok,
    }
}

fn effect(setting: &SettingReport, dry_run: bool) -> String {
    let sources = setting.overridden_by.join(", ");
    let (done, expected) = match setting.state {
        SettingState::InEffect => ("in effect", "would take effect"),
        SettingState::RestartPending => ("restart pending", "would need a restart"),
        SettingState::Overridden => ("overridden", "would be overridden"),
        SettingState::Failed => ("failed", "would fail"),
    };
    let mut text = if dry_run { expected } else { done }.to_owned();
    if !sources.is_empty() {
        text += if setting.state == SettingState::Overridden { " by " } else { ", but overridden for " };
        text += &sources;
    }
    setting.note.iter().fold(text, |text, note| format!("{text} ({note})"))
}

fn table(answers: &[Answer], dry_run: bool) -> Vec<String> {
    let mut rows = vec![["member", "setting", "running value", "result"].map(str::to_owned)];
    for Answer { member, result, why, settings } in answers {
        let row =
            |it: &SettingReport| [member.clone(), it.name.clone(), it.value.clone(), effect(it, dry_run)];
        rows.extend(settings.iter().map(row));
        let label = match result {
            Reach::Checked | Reach::Changed => continue,
            Reach::Refused => "refused",
            Reach::Unreachable => "unreachable",
            Reach::Unknown => "unknown",
        };
        let why = why.as_deref().unwrap_or_default();
        rows.push([member.clone(), "-".to_owned(), "-".to_owned(), format!("{label}: {why}")]);
    }
    let [a, b, c] = [0, 1, 2].map(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    let line = |[member, name, value, result]: &[String; 4]| {
        printable(&format!("{member:a$}  {name:b$}  {value:c$}  {result}"))
    };
    rows.iter().map(line).collect()
}

fn advice(answers: &[Answer], dry_run: bool) -> Vec<String> {
    if dry_run {
        return vec!["\nThis was a dry run: nothing was changed.".to_owned()];
    }
    let missed = answers.iter().filter(|answer| answer.result != Reach::Changed);
    let missed = missed.map(|answer| answer.member.as_str()).collect::<Vec<_>>().join(", ");
    let is_overridden_by = |source: &str| {
        answers
            .iter()
            .flat_map(|answer| &answer.settings)
            .any(|it| it.overridden_by.iter().any(|by| by == source))
    };
    let lines = [
        (
            !missed.is_empty(),
            format!(
                "Repeat this command for {missed}: pgfo does not make the change there later, so a failover could undo it."
            ),
        ),
        (
            is_overridden_by("the command line"),
            "Remove the setting from PostgreSQL's start options, and restart PostgreSQL.".to_owned(),
        ),
        (is_overridden_by("ALTER ROLE ALL"), "Remove the override with ALTER ROLE ALL RESET.".to_owned()),
        (
            has(answers, SettingState::RestartPending),
            "Run `pgfo restart --all` to apply the change.".to_owned(),
        ),
    ];
    let lines: Vec<_> = lines.into_iter().filter(|(applies, _)| *applies).map(|(_, line)| line).collect();
    if lines.is_empty() { lines } else { [vec![String::new()], lines].concat() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_everything_after_the_first_equals_sign() {
        let read = |text| assignment(text).map(|change| (change.name, change.value.unwrap()));
        assert_eq!(read("Log_Line_Prefix= u=%u "), Ok(("log_line_prefix".to_owned(), " u=%u ".to_owned())));
        assert_eq!(read("work_mem = 8MB"), Ok(("work_mem".to_owned(), "8MB".to_owned())));
        assert!(!read("s3cret").unwrap_err().contains("s3cret"));
    }

    #[test]
    fn a_line_of_postgresql_conf_loses_its_quotes() {
        let value = |text| assignment(text).map(|change| change.value.unwrap());
        for (text, expected) in [
            ("archive_command = 'cp %p /a/%f'", "cp %p /a/%f"),
            ("archive_command='echo ''a'' \\'b\\''  # comment\r", "echo 'a' 'b'"),
            ("archive_command=''", ""),
            ("archive_command = 'cp %p /a/%f';", "cp %p /a/%f"),
            ("work_mem = 16MB\t\t# min 64kB", "16MB"),
            ("cluster_name = 'a # b'", "a # b"),
            ("archive_command='/my dir/push' %p 'x'", "'/my dir/push' %p 'x'"),
            ("search_path=\"$user\"", "\"$user\""),
        ] {
            assert_eq!(value(text).as_deref(), Ok(expected));
        }
        assert!(value("archive_command = \"cp %p /a/%f\"").is_err() && value("work_mem = ‘8MB’").is_err());
    }
}
