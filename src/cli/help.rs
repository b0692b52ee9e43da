//! Groups the commands in `pgfo --help` by task. clap itself can only print one list.

use super::width::{width, wrapped};
use clap::Command;

/// The tasks and their commands. docs/commands.md is generated in this order.
const GROUPS: [(&str, &[&str]); 7] = [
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
            "maintenance",
            "schedule",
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
    ("Take data from a source", &["restore", "follow", "release"]),
    ("Analyze a failover", &["explain", "replay", "incident"]),
    ("Simulate and measure", &["simulate", "sweep", "demo", "bench"]),
    ("Run the services", &["supervise", "daemon", "guard", "http", "vip"]),
];

/// The commands that `pgfo -h` lists.
const DAILY: [&str; 9] =
    ["status", "check", "explain", "switchover", "maintenance", "schedule", "restart", "config", "rejoin"];

/// Returns the top-level command with a short help that lists the commands of daily work, and a long one that lists all by task.
pub fn grouped(pgfo: Command) -> Command {
    let (header, literal) = (*pgfo.get_styles().get_header(), *pgfo.get_styles().get_literal());
    let column = pgfo.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let width = width();
    let group = |(task, names): (&str, &[&str])| {
        let mut text = format!("{header}{task}:{header:#}\n");
        for command in names.iter().filter_map(|name| pgfo.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let entry = wrapped(&format!("  {name:column$}  "), &about, width);
            text += &entry.replacen(name, &format!("{literal}{name}{literal:#}"), 1);
            text.push('\n');
        }
        text + "\n"
    };
    let options = "Run `pgfo help COMMAND` to see the options of a command.";
    let short = group(("Daily work", &DAILY))
        + "Run `pgfo --help` for all commands, including those that set up a cluster.\n"
        + options;
    let long = GROUPS.into_iter().map(group).collect::<String>() + options;
    let template = "{about-with-newline}\n{usage-heading} {usage}{after-help}";
    pgfo.help_template(template)
        .after_help(short)
        .after_long_help(long + " `pgfo --version` prints the release.")
}
