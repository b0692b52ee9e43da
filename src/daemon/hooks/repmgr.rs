//! Presents events to a command that was written for repmgr's `event_notification_command`.

use pgfo_api::events::{ClusterEvent, EventKind};
use pgfo_config::{Config, Conninfo};

/// The placeholders, each with the variable that carries its value.
const PLACEHOLDERS: [(char, &str); 8] = [
    ('n', "REPMGR_NODE_ID"),
    ('e', "REPMGR_EVENT"),
    ('s', "REPMGR_SUCCESS"),
    ('t', "REPMGR_TIME"),
    ('d', "REPMGR_DETAILS"),
    ('p', "REPMGR_OTHER_ID"),
    ('c', "REPMGR_OTHER_CONNINFO"),
    ('a', "REPMGR_OTHER_NAME"),
];

/// Returns the events that repmgr reports in the same situation, in its order.
pub(super) fn events_of(event: &ClusterEvent) -> &'static [&'static str] {
    match (event.event, event.reason.as_deref().unwrap_or_default()) {
        (EventKind::Promote, "failover") => &["standby_promote", "repmgrd_failover_promote"],
        (EventKind::Promote, "adoption") => &["primary_register"],
        (EventKind::Promote, "resumption") => &["repmgrd_local_reconnect"],
        (EventKind::Promote, _) => &["standby_promote"],
        (EventKind::Switchover, _) => &["standby_switchover"],
        (EventKind::Follow, "failover") => &["standby_follow", "repmgrd_failover_follow"],
        (EventKind::Follow, _) => &["standby_follow"],
        (EventKind::Rejoin | EventKind::RejoinFailed, _) => &["node_rejoin"],
        (EventKind::PromoteFailed, _) => &["repmgrd_promote_error"],
        (EventKind::PrimaryDown, _) if event.primary.as_ref() != Some(&event.member) => {
            &["repmgrd_upstream_disconnect"]
        }
        (EventKind::Fence, reason) if reason != "switchover" => &["repmgrd_local_disconnect"],
        (EventKind::Start, _) => &["repmgrd_start"],
        _ => &[],
    }
}

/// Returns the variables for the placeholders. `name` is repmgr's name of the event.
pub(super) fn variables(event: &ClusterEvent, name: &str, config: &Config) -> Vec<(String, String)> {
    let other = match event.event {
        EventKind::Promote | EventKind::Switchover => event.previous_primary.as_deref(),
        EventKind::Follow | EventKind::Rejoin => event.primary.as_deref(),
        _ => None,
    };
    let id = |member: &str| config.hooks.repmgr_node(member).unwrap_or("0").to_owned();
    let member = config.membership.members().iter().find(|member| Some(member.name.as_str()) == other);
    let is_failure = matches!(event.event, EventKind::PromoteFailed | EventKind::RejoinFailed);
    // Such commands often pass the details to `ssh` or `sh -c`, which would interpret other characters.
    let plain = |c: char| if c.is_alphanumeric() || "_-.,:/".contains(c) { c } else { ' ' };
    let details: String = event.message.chars().map(plain).collect();
    let values = [
        id(&event.member),
        name.to_owned(),
        u8::from(!is_failure).to_string(),
        event.time.replace('T', " ").replace('Z', "+00"),
        details.split_whitespace().collect::<Vec<_>>().join(" "),
        other.map(id).unwrap_or_default(),
        member.and_then(|member| member.conninfo.as_ref()).map(Conninfo::without_secrets).unwrap_or_default(),
        other.unwrap_or_default().to_owned(),
    ];
    PLACEHOLDERS.into_iter().map(|(_, variable)| variable.to_owned()).zip(values).collect()
}

/// Replaces each placeholder with a reference to its variable. The shell never parses a variable's value as syntax. As in repmgr, a
/// value outside quotes is split at spaces, and an unknown placeholder stays as it is.
pub(super) fn with_references(line: &str) -> String {
    let (mut script, mut quote, mut chars) = (String::new(), None, line.chars().peekable());
    while let Some(c) = chars.next() {
        let placeholder = PLACEHOLDERS.iter().find(|(letter, _)| c == '%' && chars.peek() == Some(letter));
        if let Some((_, variable)) = placeholder {
            chars.next();
            let (open, close) = if quote == Some('\'') { ("'\"${", "}\"'") } else { ("${", "}") };
            script.extend([open, variable, close]);
            continue;
        }
        script.push(c);
        match (quote, c) {
            (_, '%') => _ = chars.next_if_eq(&'%'),
            (Some(open), _) if c == open => quote = None,
            (Some('\''), _) => {}
            (_, '\\') => script.extend(chars.next()),
            (None, '\'' | '"') => quote = Some(c),
            _ => {}
        }
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_system::program::{Limit, Run as _};

    #[test]
    fn a_placeholder_stays_text_in_any_quotes() {
        let script = with_references(r#"printf '[%%s]' %e "%d" 'a %d' "it's %e" %t 100%% %z"#);
        let mut shell = std::process::Command::new("/bin/sh");
        shell.args(["-c", &script]).env("REPMGR_EVENT", "$(exit)").env("REPMGR_TIME", "1 2");
        let output = shell.env("REPMGR_DETAILS", "\"'; `exit` #").run(Limit::BRIEF).unwrap();
        let expected = "[$(exit)][\"'; `exit` #][a \"'; `exit` #][it's $(exit)][1][2][100%][%z]";
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    }
}
