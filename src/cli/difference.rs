//! Describes what changes when a member gets the primary's configuration.

use pgfo_set_up::transfer::Difference;

/// Returns a line for each setting and each rule that changes.
pub(super) fn changes(difference: &Difference) -> Vec<String> {
    let value =
        |value: Option<&String>| value.map_or_else(|| "default".to_owned(), |value| format!("'{value}'"));
    let settings = difference.settings.iter();
    let settings =
        settings.map(|it| format!("{}: {} -> {}", it.name, value(it.from.as_ref()), value(it.to.as_ref())));
    let rules = difference.rules.iter();
    let rules = rules.map(|it| format!("{}: {} {}", it.file, if it.added { '+' } else { '-' }, it.rule));
    settings.chain(rules).map(|line| printable(&line)).collect()
}

/// Returns a line for each group of settings that is not copied, with the reason.
pub(super) fn left_out(difference: &Difference) -> Vec<String> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for setting in &difference.left_out {
        match groups.iter_mut().find(|(reason, _)| *reason == setting.reason) {
            Some((_, names)) => names.push(&setting.name),
            None => groups.push((&setting.reason, vec![&setting.name])),
        }
    }
    groups.iter().map(|(reason, names)| printable(&format!("{} ({reason})", names.join(", ")))).collect()
}

/// Text from another host must not control the terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
