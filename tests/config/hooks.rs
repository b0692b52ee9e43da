//! `[hooks]`: its commands and secrets, its import, its examples, and its tables in `docs/hooks.md`.

use pgfo_api::events::EventKind;
use pgfo_config::{Config, Hook, HookCommand, REPMGR_EVENTS, diff};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

const BASE: &str = include_str!("../config_good.toml");
const HOOKS_PAGE: &str = include_str!("../../docs/hooks.md");
const MIGRATION: &str = include_str!("../../docs/migration.md");

fn parse(hooks: &str) -> Result<Config, String> {
    let parsed = Config::parse(Path::new("pgfo.toml"), &format!("{BASE}\n[hooks]\n{hooks}\n"));
    parsed.map(|(config, _)| config).map_err(|errors| errors.to_string())
}

fn words(words: &[&str]) -> HookCommand {
    HookCommand::Words(words.iter().map(|word| (*word).to_owned()).collect())
}

#[test]
fn a_command_gets_a_shell_only_on_request() {
    let all = |hooks: &str| parse(hooks).unwrap().hooks.commands[&Hook::All].clone();
    assert_eq!(all(r#"all = '''/a\ b "c d" '$e;' f%20g?'''"#), words(&["/a b", "c d", "$e;", "f%20g?"]));
    assert_eq!(all("shell = true\nall = ['/a', '$b > c']"), words(&["/a", "$b > c"]));
    assert_eq!(all("all = 'a | b'\nshell = true"), HookCommand::Shell("a | b".to_owned()));
    for (command, remedy) in [
        ("'a s3cret | b'", "set `shell = true`"),
        ("'a s3cret \"$PGFO_EVENT\"'", "set `shell = true`"),
        ("'a s3cret > /b'", "set `shell = true`"),
        ("'~/a s3cret'", "set `shell = true`"),
        ("'TOKEN=s3cret a'", "begin the command with `env`"),
        ("'https://example.com/s3cret'", "calls the URL"),
        ("'a \"s3cret'", "unclosed quote"),
        ("'./a s3cret'", "absolute path"),
        ("['a', 1]", "not a string"),
        ("[]", "omit the key"),
        ("' '", "omit the key"),
    ] {
        let error = parse(&format!("promote = {command}")).unwrap_err();
        assert!(
            error.contains(remedy) && error.contains("hooks.promote") && !error.contains("s3cret"),
            "{error}"
        );
    }
}

#[test]
fn arguments_are_never_displayed() {
    let with = |token: &str| {
        let hooks = format!(
            "shell = true\nall = ['curl', '-H', 'Key: {token}']\nfence = 'URL=https://h/{token} notify'"
        );
        parse(&hooks).unwrap()
    };
    let (old, new) = (with("s3cret-0123456789"), with("s3cret-9876543210"));
    let changes: Vec<String> = diff(&old, &new).iter().map(ToString::to_string).collect();
    assert_eq!(changes, ["hooks.all: the command changed", "hooks.fence: the command changed"]);
    let shown = format!("{} {old:?}", old.effective().text);
    assert!(shown.contains("all = \"curl ********\"") && !shown.contains("s3cret"), "{shown}");
    let output = "Key: s3cret-0123456789 for https://u:pw@h:1/a?b=c failed, password=x";
    let redacted = old.hooks.commands[&Hook::All].redact(output);
    assert_eq!(redacted, "Key: ******** for https://h:1/******** failed, password=********");
}

/// Returns the first column of a table, without its backticks.
fn first_column<'a>(page: &'a str, header: &str) -> Vec<&'a str> {
    let rows = page.split_once(header).unwrap().1.lines().skip(2).take_while(|line| line.starts_with('|'));
    rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2)).collect()
}

/// The cluster test compares the variables and the JSON keys with what a hook receives.
#[test]
fn the_docs_list_every_hook_and_event() {
    assert_eq!(first_column(HOOKS_PAGE, "| hook | runs"), Hook::ALL.map(Hook::key));
    let events: Vec<&str> = EventKind::ALL.iter().map(|kind| kind.word()).collect();
    assert_eq!(first_column(HOOKS_PAGE, "| event | meaning"), events);
    assert_eq!(first_column(MIGRATION, "| repmgr's event |"), REPMGR_EVENTS);
}

fn imported(files: &[(&str, &str)], arguments: &[&str]) -> (Config, String) {
    let dir = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, text)| std::fs::write(dir.path().join(name), text).unwrap());
    let mut import = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    let output = import.arg("import").args(arguments).current_dir(&dir).output().unwrap();
    let notes = String::from_utf8(output.stderr).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    let config = Config::parse(Path::new("pgfo.toml"), &String::from_utf8(output.stdout).unwrap());
    (config.unwrap_or_else(|errors| panic!("{errors}\n{notes}")).0, notes)
}

#[test]
fn repmgr_notifications_keep_their_placeholders_and_node_ids() {
    let file = "node_id = 7\nconninfo = 'host=127.0.0.1 port=1'\ndata_directory = '/d'\n\
        event_notification_command = '/notify %n %e \"%d\"'\nevent_notifications = 'standby_promote, standby_clone'\n";
    let nodes = "node_id,upstream_node_id,active,node_name,type,location,priority,conninfo\n\
        7,,t,b,primary,default,100,host=127.0.0.1\n3,7,t,a,standby,default,100,host=127.0.0.2\n";
    let (config, notes) =
        imported(&[("repmgr.conf", file), ("nodes.csv", nodes)], &["repmgr.conf", "--nodes", "nodes.csv"]);
    assert_eq!(config.hooks.commands[&Hook::Repmgr], HookCommand::Shell("/notify %n %e \"%d\"".to_owned()));
    assert_eq!(config.hooks.repmgr_events, ["standby_promote"]);
    assert_eq!((config.hooks.repmgr_node("a"), config.hooks.repmgr_node("b")), (Some("3"), Some("7")));
    assert!(notes.contains("no equivalent of standby_clone"), "{notes}");
}

#[test]
fn patroni_callbacks_keep_their_three_arguments() {
    let file = "scope: my $(db)\nname: a\npostgresql:\n  connect_address: 127.0.0.1:5432\n  data_dir: /d\n  callbacks:\n    \
        on_role_change: echo 'x y'\n    on_stop: echo\n    on_reload: /reload\n";
    let (config, notes) = imported(&[("patroni.yml", file)], &["patroni.yml"]);
    let commands = &config.hooks.commands;
    assert_eq!(commands[&Hook::Promote], words(&["echo", "x y", "on_role_change", "primary", "my $(db)"]));
    assert_eq!(commands[&Hook::Follow], words(&["echo", "x y", "on_role_change", "replica", "my $(db)"]));
    let HookCommand::Words(fence) = &commands[&Hook::Fence] else { panic!("{commands:?}") };
    let output = Command::new(&fence[0]).args(&fence[1..]).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "on_stop primary my $(db)\nx y on_role_change replica my $(db)\n"
    );
    assert!(notes.contains("on_reload") && notes.contains("`master`"), "{notes}");
}

#[test]
fn patroni_callbacks_come_from_the_dynamic_configuration_unless_the_member_has_its_own() {
    let file = "scope: c\nname: a\nbootstrap:\n  dcs:\n    postgresql:\n      callbacks:\n        on_role_change: /shared\n\
        postgresql:\n  connect_address: 127.0.0.1:5432\n  data_dir: /d\n";
    let commands = |file: &str| imported(&[("patroni.yml", file)], &["patroni.yml"]).0.hooks.commands;
    assert_eq!(commands(file)[&Hook::Promote], words(&["/shared", "on_role_change", "primary", "c"]));
    assert!(!commands(&format!("{file}  callbacks:\n    on_stop: /own\n")).contains_key(&Hook::Promote));
}

/// Returns an example that finds the stand-ins in `dir` before any real program.
fn example(name: &str, dir: &Path) -> Command {
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("contrib/hooks").join(name));
    command.env_clear().env("PATH", format!("{}:/usr/bin:/bin", dir.display())).current_dir(dir);
    command
}

#[test]
fn the_address_examples_act_only_on_the_primary_and_not_in_a_test() {
    let dir = tempfile::tempdir().unwrap();
    for stand_in in ["aws", "nsupdate"].map(|name| dir.path().join(name)) {
        std::fs::write(&stand_in, "#!/bin/sh\necho \"$@\" >&2\ncat >&2\n").unwrap();
        std::fs::set_permissions(&stand_in, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let run = |line: &str, host: &str, is_primary: bool, test: bool| {
        let (name, arguments) = line.split_once(' ').unwrap();
        let mut command = example(name, dir.path());
        command.args(arguments.split(' ')).env("PGFO_MEMBER", "b").env("PGFO_PRIMARY_HOST", host);
        let output = command
            .env("PGFO_IS_PRIMARY", is_primary.to_string())
            .env("PGFO_TEST", test.to_string())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let (dns, aws) = ("dns-address db.test 127.0.0.1 /key", "aws-address 192.0.2.9 a=eni-1 b=eni-2");
    for (host, record) in
        [("192.0.2.1", "A 192.0.2.1"), ("2001:db8::1", "AAAA 2001:db8::1"), ("b.test", "CNAME b.test.")]
    {
        assert!(
            run(dns, host, true, false).ends_with(&format!("update add db.test 5 {record}\nsend\n")),
            "{host}"
        );
    }
    assert!(
        run(aws, "b", true, false)
            .ends_with("--network-interface-id eni-2 --private-ip-addresses 192.0.2.9\n")
    );
    let route = "aws-route 192.0.2.9 rtb-1 a=eni-1 b=eni-2";
    assert!(run(route, "b", true, false).ends_with("192.0.2.9/32 --network-interface-id eni-2\n"));
    assert_eq!([run(route, "b", false, false), run(route, "b", true, true)], ["", ""]);
    assert_eq!([run(dns, "b", false, false), run(aws, "b", false, false)], ["", ""]);
    assert!(!run(dns, "b", true, true).contains("add") && !run(aws, "b", true, true).contains("assign"));
}
