//! Groups the commands in `pgfo --help` by task. clap itself can only print one list.

use super::width::{width, wrapped};
use clap::Command;

/// The tasks and their commands. docs/commands.md is generated in this order.
const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Set up a cluster",
        &["init", "invite", "join", "clone", "import", "cert", "haproxy", "pgbouncer", "leave"],
    ),
    (
        "Monitor and maintain a cluster",
        &[
            "status",
            "check",
            "events",
            "verify",
            "switchover",
            "restart",
            "upgrade",
            "pause",
            "resume",
            "config",
            "set",
            "reload",
            "replication",
            "timing",
            "member",
            "location",
            "rotate",
            "harden",
            "hook",
            "postgres",
        ],
    ),
    ("Recover from a failure", &["rejoin", "acknowledge", "adopt"]),
    ("Analyze a failover", &["explain", "replay", "incident"]),
    ("Simulate and measure", &["simulate", "sweep", "demo", "bench"]),
    ("Run the services", &["supervise", "daemon", "guard", "http", "vip"]),
];

/// Returns the top-level command with a help text that lists its subcommands by task.
pub fn grouped(pgfo: Command) -> Command {
    let (header, literal) = (*pgfo.get_styles().get_header(), *pgfo.get_styles().get_literal());
    let column = pgfo.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let width = width();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (task, names) in GROUPS {
        template += &format!("\n{header}{task}:{header:#}\n");
        for command in names.iter().filter_map(|name| pgfo.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let entry = wrapped(&format!("  {name:column$}  "), &about, width);
            template += &entry.replacen(name, &format!("{literal}{name}{literal:#}"), 1);
            template.push('\n');
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    pgfo.help_template(template).after_help("Run `pgfo help COMMAND` to see the options of a command.")
}
