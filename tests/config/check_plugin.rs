//! `pgfo check` follows the conventions for Nagios plugins. The test serves the check socket itself.

use serde_json::{Value, json};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Command;

fn check(arguments: &[&str]) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_pgfo")).arg("check").args(arguments).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "", "monitors read only standard output");
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

fn check_at(socket: &Path, arguments: &[&str]) -> (i32, String) {
    check(&[&["--socket", socket.to_str().unwrap()], arguments].concat())
}

fn check_answer(answer: &Value, arguments: &[&str]) -> (i32, String) {
    let dir = tempfile::tempdir().unwrap();
    let (socket, answer) = (dir.path().join("s"), answer.to_string());
    let listener = UnixListener::bind(&socket).unwrap();
    std::thread::spawn(move || writeln!(listener.accept().unwrap().0, "{answer}").unwrap());
    check_at(&socket, arguments)
}

fn answer(loss: u64, problems: &[(&str, &str)]) -> Value {
    let problem =
        |(kind, what): &(&str, &str)| json!({"level": "warning", "kind": kind, "what": what, "runbook": "R"});
    json!({
        "cluster": "main", "member": "a", "primary": "a", "term": 4, "members": 3, "members_reachable": 3,
        "standbys_streaming": 2, "standbys_electable": 1, "level": "ok", "summary": "", "planned": [], "expected": [],
        "failover": {"possible": true, "successor": "b", "loss_bytes": loss, "lossless": false, "would_not_start": [], "needs_standbys": false},
        "replication": {}, "replay_backlogs": {},
        "problems": problems.iter().map(problem).collect::<Vec<_>>(),
    })
}

#[test]
fn the_first_line_has_the_answer_and_the_performance_data() {
    let expected = "PGFO OK - a failover would promote b and lose 1024 B of WAL | failover_possible=1;;;0;1 \
        failover_loss=1024B;1024;16777216;0 standbys_electable=1;;;0 standbys_streaming=2;;;0 members_reachable=3;;;0;3 \
        problems=0;;;0 planned_work=0;;;0 term=4;;;0\nCluster main, as a sees it: primary a, term 4\n";
    assert_eq!(check_answer(&answer(1024, &[]), &["-w", "1kB", "-c", "16MB"]), (0, expected.to_owned()));
}

#[test]
fn thresholds_apply_to_the_loss() {
    let limits = ["-w", "0:1000", "-c", "2kB"];
    let codes = [1000, 1001, 2048, 2049].map(|loss| check_answer(&answer(loss, &[]), &limits).0);
    assert_eq!(codes, [0, 1, 1, 2]);
    let behind = answer(20 << 20, &[("standbys-behind", "far behind")]);
    assert_eq!((check_answer(&behind, &[]).0, check_answer(&behind, &["-w", "1GB"]).0), (1, 0));
    let (code, text) = check_answer(&behind, &["-c", "1MB", "--json"]);
    let printed: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (code, &printed["level"], &printed["failover"]["successor"]),
        (2, &json!("critical"), &json!("b"))
    );
}

#[test]
fn planned_work_on_the_only_standby_exceeds_no_threshold() {
    let mut restarting = answer(5 << 20, &[]);
    restarting["expected"] = json!([{"kind": "not-streaming", "what": "b does not stream", "runbook": "R"}]);
    let codes = [0, 1].map(|streaming| {
        restarting["standbys_streaming"] = json!(streaming);
        check_answer(&restarting, &["-c", "1MB"]).0
    });
    assert_eq!(codes, [0, 2]);
}

#[test]
#[ignore = "needs root: run `make verify`"]
fn as_root_a_socket_in_a_directory_of_another_user_is_not_asked() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o1777)).unwrap();
    let directory = dir.path().join("db-check");
    std::fs::create_dir(dir.path().join("db")).unwrap();
    std::fs::create_dir(&directory).unwrap();
    std::os::unix::fs::chown(&directory, Some(65_534), None).unwrap();
    let (code, text) = check_at(&directory.join("check.sock"), &[]);
    assert!(code == 3 && text.contains("belongs to user 65534"), "{code}: {text}");
}

#[test]
fn text_from_outside_adds_neither_lines_nor_performance_data() {
    let hostile = format!("x | evil=1\r\nPGFO OK\u{1b}[0m\u{2028}{}", "ä".repeat(900));
    let (code, text) = check_answer(&answer(0, &[("paused", &hostile)]), &[]);
    assert_eq!((code, text.matches('|').count(), text.lines().count()), (1, 1, 3), "{text}");
    assert!(!text.contains(['\r', '\u{1b}', '\u{2028}']) && text.find('\n').unwrap() < 1023, "{text}");
}

#[test]
fn what_prevents_an_answer_is_unknown_unless_the_daemon_has_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("s");
    let is_unknown = |(code, text): (i32, String), words: &str| {
        let is_one_line = text.starts_with("PGFO UNKNOWN - ") && text.lines().count() == 1;
        assert!(code == 3 && is_one_line && text.contains(words), "{code}: {text}");
    };
    is_unknown(check(&["--no-such"]), "--no-such");
    is_unknown(check(&["-c", "/etc/pgfo/pgfo.toml"]), "--config");
    is_unknown(check(&["-t", "0"]), "the duration is zero");
    is_unknown(check(&["--cluster", "../x"]), "not the name of a cluster");
    is_unknown(check_at(&socket, &["-w", "2", "-c", "1"]), "must not exceed");
    is_unknown(check_at(&socket, &["--cluster", "a"]), "cannot be used with");
    is_unknown(check(&["--config", dir.path().join("none.toml").to_str().unwrap()]), "none.toml");
    is_unknown(check_at(&socket, &["-t", "2"]), "could not connect");
    is_unknown(check_answer(&json!([]), &[]), "is invalid");
    let (code, text) = check(&["--json", "-w", "x"]);
    assert_eq!((code, &serde_json::from_str::<Value>(&text).unwrap()["level"]), (3, &json!("unknown")));

    let suspended = UnixListener::bind(&socket).unwrap();
    is_unknown(check_at(&socket, &["-t", "100ms"]), "did not answer");
    drop(suspended);
    let (code, text) = check_at(&socket, &["-t", "2"]);
    assert!(code == 2 && text.starts_with("PGFO CRITICAL - the daemon is not running"), "{code}: {text}");
}
