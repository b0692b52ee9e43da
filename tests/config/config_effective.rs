//! The effective configuration is complete, canonical and free of secrets; reloads are all or nothing;
//! the examples load.

use pgfo_config::{Applies, Config, MASK, MemberRole, Overrides, diff, reload_changes};
use pgfo_core::Nanos;
use pgfo_events::MemberId;
use pgfo_system::text::closest;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Every key that exists, none at its default, members not in the order of their names.
pub(super) const EVERY_KEY: &str = r#"
cluster = { name = "every" }
node = { name = "b", run_directory = "/r", listen = "[::]:3", tags = { rack = "r1", noloadbalance = true } }
log = { directory = "/l", level = "debug", format = "json", age_max = "36h", size_max = "512MB", incidents_max = 7, incidents_size_max = "33MB" }
fencing = { mode = "daemon", reserve = "700ms" }
lease = { duration = "1m 7s" }
replication = { mode = "quorum", standbys = 2, policy = "strict" }
timing = { preset = "tolerant" }
config = { accept_changes = true, may_differ = ["log_*"] }
vip = { address = "fd00::100/64", interface = "eth1" }
wal_store = { directory = "/w", size_max = "2GB" }
tls = { ca = "/t/ca", certificate = "/t/c", key = "/t/k" }
http = { listen = "[::]:8008", connect_address = "lb.example:443", certificate = "/h/c", key = "/h/k", username = "u", password_file = "/h/p", token_file = "/h/t" }
[postgres]
conninfo = "host=/tmp password='it\\'s secret1'"
data_directory = "/d/"
bin_directory = "/b"
start_command = "PGPASSWORD=secret2 start"
stop_command = "stop \"it\""
reload_command = "reload"
[failover]
mode = "manual"
priority = 0
locations = ["here", "there"]
lag_max = "1536kB"
promote_command = "p"
follow_command = "f"
validation_command = "v"
promote_timeout = "61s"
follow_timeout = "62s"
validation_timeout = "29s"
[hooks]
promote = "p"
follow = "f"
fence = ["/f"]
switchover = "s"
rejoin = "r"
health = "h"
all = "a"
repmgr = "r"
shell = true
timeout = "9s"
repmgr_events = ["node_rejoin"]
repmgr_nodes = ["b=1"]
[rejoin]
mode = "rebuild"
keep = "copy"
loss_max = "3MB"
loss_span_max = "7s"
[heartbeat]
interval = "1001ms"
timeout = "1002ms"
reconnect_interval = "11s"
[escalation]
attempts = 4
interval = "301ms"
timeout = "1003ms"
sign_of_life_max = "64s"
not_serving_max = "11s"
recovery_max = "299s"
proof_interval = "31s"
[election]
testimony_timeout = "151ms"
rank_delay = "201ms"
retry_interval = "1004ms"
freeze_timeout = "2001ms"
[[member]]
name = "w"
address = "[2001:db8::1]:1"
role = "witness"
location = "elsewhere"
[[member]]
name = "c"
address = "C.example:2"
conninfo = "postgresql://u:secret3@c/db?sslmode=require"
votes = false
upstream = "b"
[[member]]
name = "b"
address = "b.example:3"
conninfo = "host=b"
[[pooler]]
address = "[::1]:6432"
conninfo = "user=admin"
config_file = "/p/%a.ini"
databases = ["a", "b\"c"]
"#;

fn load(text: &str) -> Config {
    Config::parse(Path::new("pgfo.toml"), text).unwrap_or_else(|errors| panic!("{errors}")).0
}

#[test]
fn members_are_sorted_by_name_and_typed() {
    let config = load(EVERY_KEY);
    let names: Vec<&str> = config.membership.members().iter().map(|m| m.name.as_str()).collect();
    assert_eq!((names.as_slice(), config.me()), (["b", "c", "w"].as_slice(), MemberId(0)));
    assert_eq!(config.membership.id_of("w"), Some(MemberId(2)));
    assert_eq!(config.membership.members()[2].role, MemberRole::Witness);
    assert_eq!(config.lease.duration, Nanos::from_millis(67_000));
    assert_eq!(config.lease.counted(), Nanos::from_millis(65_660));
    assert_eq!(config.escalation.total(), Nanos::from_millis(3 * 301 + 1003));
    assert_eq!(config.failover.lag_max.unwrap().0, 1536 * 1024);
    assert_eq!(config.postgres.unwrap().data_directory, Path::new("/d"));
}

/// Loads a file that has these times alone.
fn timed(times: &str) -> Config {
    let good = include_str!("../config_good.toml");
    let (from, to) = (good.find("[heartbeat]").unwrap(), good.find("[replication]").unwrap());
    load(&[&good[..from], times, &good[to..]].join("\n"))
}

#[test]
fn a_file_with_times_of_its_own_keeps_the_lease_that_they_were_chosen_for() {
    for (times, lease_ms) in [
        ("", 4_000),
        ("[heartbeat]\ninterval = \"1s\"\n[lease]\n[fencing]\nmode = \"daemon\"", 4_000),
        ("[heartbeat]\ninterval = \"1500ms\"", 5_000),
        ("[escalation]\nattempts = 5", 5_000),
        ("[election]\nrank_delay = \"1s\"", 5_000),
        ("[fencing]\nreserve = \"1s\"", 5_000),
        ("[escalation]\nattempts = 5\n[lease]\nduration = \"9s\"", 9_000),
    ] {
        assert_eq!(timed(times).lease.duration, Nanos::from_millis(lease_ms), "{times}");
    }
}

#[test]
fn a_time_is_reloaded_under_the_default_lease_in_force_where_it_fits() {
    let reloads = |old: &str, new: &str| {
        let old = timed(old);
        reload_changes(&old, &timed(new).keeping_default_lease(&old)).map(|changes| changes.len()).ok()
    };
    assert_eq!(reloads("", "[escalation]\nattempts = 4"), Some(1));
    assert_eq!(reloads("[escalation]\nattempts = 4", ""), Some(1));
    assert_eq!(reloads("", "[heartbeat]\ninterval = \"1500ms\""), None, "it takes 5 s");
    assert_eq!(reloads("", "[lease]\nduration = \"5s\""), None);
    assert_eq!(reloads("[lease]\nduration = \"9s\"", ""), None);
}

#[test]
fn effective_text_has_every_key_and_reads_back_to_itself() {
    let config = load(EVERY_KEY);
    let effective = config.effective();
    for line in EVERY_KEY.lines().filter(|line| line.contains('=')) {
        for key in line.split(['{', ',']).filter_map(|part| part.split_once(" = ")) {
            let name = key.0.trim();
            let is_tag = |l: &str| l.starts_with("tags = ") && l.contains(&format!(" {name} = "));
            let written = effective.text.lines().any(|l| l.starts_with(&format!("{name} = ")) || is_tag(l));
            assert!(written || effective.text.contains(&format!("[{name}]")), "{name} is missing");
        }
    }
    assert!(!effective.text.contains("secret"), "{}", effective.text);
    assert_eq!(effective.text.matches(MASK).count(), 3);
    let again = load(&effective.text).effective();
    assert_eq!(again, effective);
    assert_ne!(load(&EVERY_KEY.replace("62s", "65s")).effective().digest, effective.digest);
}

#[test]
fn each_key_is_noticed_by_diff() {
    let old = load(EVERY_KEY);
    assert_eq!(diff(&old, &old), []);
    let cases = [
        ("\"every\"", "\"other\"", "cluster.name", true),
        ("\"/r\"", "\"/r2\"", "node.run_directory", true),
        ("\"r1\"", "\"r2\"", "node.tags", false),
        ("\"/l\"", "\"/l2\"", "log.directory", true),
        ("\"debug\"", "\"info\"", "log.level", false),
        ("\"json\"", "\"terminal\"", "log.format", true),
        ("\"36h\"", "\"2d\"", "log.age_max", false),
        ("\"512MB\"", "\"1GB\"", "log.size_max", false),
        ("incidents_max = 7", "incidents_max = 8", "log.incidents_max", false),
        ("\"33MB\"", "\"34MB\"", "log.incidents_size_max", false),
        ("\"700ms\"", "\"701ms\"", "fencing.reserve", true),
        ("\"1m 7s\"", "\"68s\"", "lease.duration", true),
        ("\"/t/ca\"", "\"/t/ca2\"", "tls.ca", true),
        ("secret1", "secret9", "postgres.conninfo", true),
        ("secret2", "secret9", "postgres.start_command", false),
        ("\"manual\"", "\"automatic\"", "failover.mode", false),
        ("priority = 0", "priority = 1", "failover.priority", false),
        ("upstream = \"b\"\n", "", "member.c.upstream", false),
        ("[\"here\", \"there\"]", "[\"there\"]", "failover.locations", false),
        ("lag_max = \"1536kB\"\n", "", "failover.lag_max", false),
        ("\"rebuild\"", "\"rewind\"", "rejoin.mode", false),
        ("loss_max = \"3MB\"", "loss_max = \"0B\"", "rejoin.loss_max", false),
        ("\"1001ms\"", "\"1s\"", "heartbeat.interval", false),
        ("attempts = 4", "attempts = 5", "escalation.attempts", false),
        ("\"151ms\"", "\"152ms\"", "election.testimony_timeout", false),
        ("secret3", "secret9", "member.c.conninfo", true),
        ("votes = false", "votes = true", "member.c.votes", true),
    ];
    for (from, to, key, needs_restart) in cases {
        let new = load(&EVERY_KEY.replace(from, to));
        let changes = diff(&old, &new);
        assert_eq!(changes.len(), 1, "{key}: {changes:?}");
        assert_eq!(changes[0].key, key);
        assert_eq!(changes[0].applies != Applies::Live, needs_restart, "{key}");
        // Members refuse those whose list of members differs: one restart at a time would part them.
        assert_eq!(changes[0].applies == Applies::NeedsAllStopped, key == "member.c.votes", "{key}");
        assert!(!format!("{changes:?} {}", changes[0]).contains("secret"), "{changes:?}");
    }
}

#[test]
fn a_reload_with_one_key_that_needs_a_restart_is_refused_whole() {
    let old = load(EVERY_KEY);
    let live = load(&EVERY_KEY.replace("attempts = 4", "attempts = 5"));
    assert_eq!(reload_changes(&old, &live).unwrap()[0].to_string(), "escalation.attempts: 4 -> 5");
    let mixed = load(&EVERY_KEY.replace("attempts = 4", "attempts = 5").replace("1m 7s", "68s"));
    let refused = reload_changes(&old, &mixed).unwrap_err().to_string();
    assert!(refused.starts_with("no changes were applied; restart the daemon"), "{refused}");
    assert!(refused.ends_with("\n  lease.duration: \"67s\" -> \"68s\" (needs a restart)"), "{refused}");
    assert!(!refused.contains("attempts"), "{refused}");
    let rotated = load(&EVERY_KEY.replace("secret1", "secret9"));
    let refused = reload_changes(&old, &rotated).unwrap_err().to_string();
    assert!(refused.contains("postgres.conninfo: the password changed (needs a restart)"), "{refused}");
    let without = load(&EVERY_KEY.replace("lag_max = \"1536kB\"\n", ""));
    assert_eq!(
        reload_changes(&old, &without).unwrap()[0].to_string(),
        "failover.lag_max: \"1536kB\" -> (none)"
    );
}

#[test]
fn the_membership_digest_is_the_same_on_all_members_and_for_all_orders() {
    let digest = load(EVERY_KEY).membership_digest();
    let on_c =
        load(&EVERY_KEY.replace("node = { name = \"b\"", "node = { name = \"c\"").replace("67s", "68s"));
    assert_eq!(on_c.membership_digest(), digest);
    let (head, members) = EVERY_KEY.split_once("[[member]]").unwrap();
    let mut parts: Vec<&str> = members.split("[[member]]").collect();
    parts.reverse();
    let reordered = format!("{head}[[member]]{}", parts.join("\n[[member]]"));
    assert_eq!(load(&reordered).membership_digest(), digest);
    assert_eq!(load(&EVERY_KEY.replace("host=b", "host=bb")).membership_digest(), digest);
    for (from, to) in [
        ("b.example:3", "b.example:4"),
        ("elsewhere", "here"),
        ("votes = false", "votes = true"),
        ("\"w\"", "\"x\""),
    ] {
        assert_ne!(load(&EVERY_KEY.replace(from, to)).membership_digest(), digest, "{to}");
    }
}

#[test]
fn the_examples_load_without_a_warning() {
    let examples = [
        (include_str!("../../dist/pgfo.example-3.toml"), MemberRole::Data),
        (include_str!("../../dist/pgfo.example-witness.toml"), MemberRole::Witness),
    ];
    for (text, role) in examples {
        let path = Path::new("pgfo.example.toml");
        let (config, warnings) = Config::parse(path, text).unwrap_or_else(|errors| panic!("{errors}"));
        assert_eq!(warnings, []);
        assert_eq!(config.this_member().role, role);
        assert!(
            config.membership.members().len() == 3 && config.membership.members().iter().all(|m| m.votes)
        );
        // A key that is shown as a comment exists, and shows its default unless it has none.
        let uncommented: String = text
            .lines()
            .map(|line| {
                line.strip_prefix("# ").filter(|rest| is_key(rest) || *rest == "[http]").unwrap_or(line)
            })
            .fold(String::new(), |all, line| all + line + "\n");
        let (shown, _) = Config::parse(path, &uncommented).unwrap_or_else(|errors| panic!("{errors}"));
        let ready = Overrides { default_mode_applies: true, ..Overrides::default() };
        for change in diff(&config.with_overrides(&ready), &shown.with_overrides(&ready)) {
            assert_eq!(change.old, None, "the example shows another default: {change}");
        }
    }
}

/// Returns whether a line reads `word = value`.
fn is_key(line: &str) -> bool {
    let key = line.split_once(" = ").map_or("", |(key, _)| key);
    !key.is_empty() && key.chars().all(|c| c.is_ascii_lowercase() || c == '_')
}

#[test]
fn files_are_checked_apart_from_loading() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    for directory in ["bin", "data", "tls"] {
        std::fs::create_dir(at(directory)).unwrap();
    }
    std::os::unix::fs::symlink(at("data"), at("log")).unwrap();
    let text = EVERY_KEY
        .replace("\"/l\"", &format!("{:?}", at("log/events")))
        .replace("\"/d/\"", &format!("{:?}", at("data")))
        .replace("\"/b\"", &format!("{:?}", at("bin")))
        .replace("\"/t/", &format!("\"{}/", at("tls").display()));
    let file = Path::new("/etc/pgfo.toml");
    let errors = load(&text).check_files(file).unwrap_err().to_string();
    for word in
        ["tls.ca", "tls.key", "`pgfo cert`", "pg_rewind", "resolves to a path inside the data directory"]
    {
        assert!(errors.contains(word), "{word} in {errors}");
    }
    for name in
        ["bin/pg_ctl", "bin/pg_controldata", "bin/pg_rewind", "bin/pg_basebackup", "tls/ca", "tls/c", "tls/k"]
    {
        std::fs::write(at(name), "").unwrap();
    }
    std::fs::remove_file(at("log")).unwrap();
    let errors = load(&text).check_files(file).unwrap_err().to_string();
    assert!(
        errors.contains("has group or world access (mode 0644); run chmod 0600")
            && errors.lines().count() == 1,
        "{errors}"
    );
    let private = std::fs::Permissions::from_mode(0o600);
    std::fs::set_permissions(at("tls/k"), private).unwrap();
    let warnings = load(&text).check_files(file).unwrap();
    assert!(warnings.len() == 1 && warnings[0].to_string().contains("is empty"), "{warnings:?}");
    std::fs::write(at("data/PG_VERSION"), "15\n").unwrap();
    assert_eq!(load(&text).check_files(file), Ok(Vec::new()));
    std::fs::remove_dir_all(at("data")).unwrap();
    let warnings = load(&text).check_files(file).unwrap();
    assert!(warnings[0].to_string().contains("clone this member"), "{warnings:?}");
}

#[test]
fn suggestions_are_near_or_none() {
    assert_eq!(closest("nod2", ["node1", "node2"]), Some("node2"));
    assert_eq!(closest("Lag-Max", ["lag_max", "mode"]), Some("lag_max"));
    assert_eq!(closest("witness", ["node1", "node2"]), None);
}

#[test]
fn a_later_member_list_falls_back_to_the_file_and_not_to_the_previous_list() {
    let file = Config::parse(Path::new("pgfo.toml"), EVERY_KEY).unwrap().0;
    let members: Vec<_> = file.membership.members().iter().map(pgfo_config::Member::listed).collect();
    let (origin, first) = (file.membership_digest(), file.settings().members);
    let same = pgfo_events::MemberList {
        edition: 2,
        origin,
        first,
        members,
        voters_before: Vec::new(),
        extensions: pgfo_events::ListExtensions::default(),
    };
    let mut other = same.clone();
    let own = &mut other.members[usize::from(file.me().0)];
    (own.priority, own.conninfo) = (Some(file.failover.priority + 1), Some("host=elsewhere".to_owned()));

    let changed = file.with_members(Some(&other)).unwrap();
    assert_eq!(changed.failover.priority, file.failover.priority + 1);
    let back = changed.with_members(Some(&same)).unwrap();
    assert_eq!(back.failover.priority, file.failover.priority);
    assert_eq!(back.membership.members(), file.membership.members());
    assert_eq!(changed.with_members(None).unwrap(), file);
}
