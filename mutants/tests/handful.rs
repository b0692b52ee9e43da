//! Tests a small fixed sample of mutants with the core's tests only. `make mutants` tests other samples with all checks.

use std::process::{Command, Output};

/// Cargo builds the tool together with the tests.
fn program() -> std::path::PathBuf {
    let own = std::env::current_exe().unwrap();
    let program = own.ancestors().nth(2).unwrap().join("examples/mutants");
    assert!(program.exists(), "{} is missing: cargo build -p pgfo-mutants --examples", program.display());
    program
}

fn judged(changes: &[&str]) -> Output {
    let only = changes.iter().flat_map(|change| ["--only", change]);
    let mut command = Command::new(program());
    command.arg("--core").args(only).output().unwrap()
}

#[test]
#[ignore = "takes minutes: run `make test-long`"]
fn a_handful_of_changes_is_noticed_and_what_is_not_is_reported() {
    let noticed = [
        "Promoter::count_grant | !of_tenure -> false",
        "Voter::is_first | ask.duration > self.view.voting.promise_longest -> false",
        "Promoter::take_over_guard | self.view.is_unidentified() -> false",
        "Voter::agree_to_pause | r >= pause -> true",
        "Machine::postmaster_ended | self.postmaster == Some(postmaster) -> false",
        "kth_largest | below_k < above + equal -> true",
    ];
    // A member that lost its log would never vote again. The stored scenarios detect that, but the core's tests do not.
    let unnoticed = "MemberView::adopt_roster | self.membership.forgetful = false -> left out";
    let made = judged(&[&noticed[..], &[unnoticed]].concat());
    let text = String::from_utf8_lossy(&made.stdout);
    let reported = String::from_utf8_lossy(&made.stderr);
    assert_eq!(made.status.code(), Some(1), "{text}\n{reported}");
    assert!(text.starts_with("src/core/view/folding.rs:"), "{text}\n{reported}");
    assert!(text.ends_with("7 drawn: 6 caught (6 by the core's tests), 0 harmless, 1 survived\n"), "{text}");

    // A text that selects nothing is a mistake, and must not look like a success.
    let made = judged(&["no such function"]);
    assert!(!made.status.success());
    assert!(String::from_utf8_lossy(&made.stderr).contains("no mutant matches `no such function`"));
}
