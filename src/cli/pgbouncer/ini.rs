//! Edits the text of PgBouncer's configuration. Every line that pgfo does not need to change stays as it is.

use pgfo_config::PeerAddress;

/// Returns the key and the value of an assignment.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let line = line.trim();
    let (key, value) = line.split_once('=').filter(|_| !line.starts_with([';', '#', '%', '[']))?;
    Some((key.trim(), value.trim()))
}

/// Returns each line with the name of its section, which a heading itself belongs to.
fn sections(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.lines().scan("", |section, line| {
        if let Some((name, _)) = line.trim().strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            *section = name.trim();
        }
        Some((*section, line))
    })
}

/// Returns the file that an `%include` on this line names.
pub(super) fn included(line: &str) -> Option<&str> {
    line.trim().strip_prefix("%include").map(str::trim)
}

/// Returns the number of the first line that is neither a comment nor the `%include` of `file`.
pub(super) fn line_besides_include(text: &str, file: &str) -> Option<usize> {
    let is_other =
        |line: &str| !line.is_empty() && !line.starts_with([';', '#']) && included(line) != Some(file);
    text.lines().map(str::trim).position(is_other).map(|index| index + 1)
}

pub(super) fn has_settings(text: &str) -> bool {
    sections(text).any(|(section, _)| section == "pgbouncer")
}

/// Returns the value of a setting in `[pgbouncer]`.
pub(super) fn setting<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let own = sections(text)
        .filter(|(section, _)| *section == "pgbouncer")
        .filter_map(|(_, line)| assignment(line));
    own.filter(|(name, _)| *name == key).last().map(|(_, value)| value)
}

/// Returns the names and the connection strings in `[databases]`.
pub(super) fn databases(text: &str) -> Vec<(&str, &str)> {
    sections(text)
        .filter(|(section, _)| *section == "databases")
        .filter_map(|(_, line)| assignment(line))
        .collect()
}

/// Returns the text without its databases, and with `admin` among the `admin_users`.
pub(super) fn common(text: &str, admin: &str) -> String {
    let admins = setting(text, "admin_users").unwrap_or_default();
    let is_missing = !admins.split(',').any(|name| name.trim() == admin);
    let all = if admins.is_empty() { admin.to_owned() } else { format!("{admins}, {admin}") };
    let edited = |(section, line): (&str, &str)| match (section, assignment(line)) {
        ("databases", Some(_)) => String::new(),
        ("pgbouncer", Some(("admin_users", _))) if is_missing => String::new(),
        // A second heading of this section would reset every setting before it.
        ("pgbouncer", None) if is_missing && line.trim().starts_with('[') => {
            format!("{line}\nadmin_users = {all}\n")
        }
        _ => format!("{line}\n"),
    };
    sections(text).map(edited).collect()
}

/// Returns the entry of a database that leads to `server`, with its other parameters unchanged.
pub(super) fn redirected(name: &str, parameters: &str, server: &PeerAddress) -> String {
    let (mut kept, mut is_quoted) = (Vec::new(), false);
    for word in parameters.split(' ') {
        // PgBouncer uses the last value of a parameter, so one that is spelled differently may stay.
        if is_quoted || !(word.is_empty() || word.starts_with("host=") || word.starts_with("port=")) {
            kept.push(format!("{word} "));
        }
        is_quoted ^= word.matches('\'').count() % 2 == 1;
    }
    format!("{name} = {}host={} port={}\n", kept.concat(), server.host(), server.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_servers_and_the_administrators_change() {
        let text = "[databases]\r\n;old = host=x\r\napp = host=a  password='b  host=c' port=1 pool_size=5\r\n\
                    [ pgbouncer ]\r\nadmin_users=root\r\n";
        let [(name, parameters)] = databases(text)[..] else { panic!("{:?}", databases(text)) };
        let server = PeerAddress::parse("[fd00::2]:5433").unwrap();
        assert_eq!(
            redirected(name, parameters, &server),
            "app = password='b  host=c' pool_size=5 host=fd00::2 port=5433\n"
        );
        let once = common(text, "pgfo");
        assert_eq!((setting(&once, "admin_users"), databases(&once)), (Some("root, pgfo"), Vec::new()));
        assert!(once.contains(";old = host=x"));
        assert_eq!(common(&once, "pgfo"), once);
        assert!(has_settings(text) && !has_settings("\"app\" \"secret\"\n"));
    }
}
