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
    command.args(["--core", "--opt-level", "0"]).args(only).output().unwrap()
}

#[test]
fn a_handful_of_changes_is_noticed_and_what_is_not_is_reported() {
    let noticed = [
        "Promoter::count_grant | !of_tenure -> false",
        "Voter::is_first | ask.duration > self.view.voting.promise_longest -> false",
        "Promoter::take_over_guard | self.view.is_unidentified() -> false",
        "Voter::agree_to_pause | r >= pause -> true",
        "Machine::postmaster_ended | self.postmaster == Some(postmaster) -> false",
        "kth_largest | below_k < above + equal -> true",
    ];
    let made = judged(&noticed);
    let text = String::from_utf8_lossy(&made.stdout);
    let reported = String::from_utf8_lossy(&made.stderr);
    assert!(made.status.success(), "{text}\n{reported}");
    assert!(text.starts_with("6 drawn: 6 caught (6 by the core's tests)"), "{text}");

    // A member that lost its log would never vote again. The stored scenarios detect that, but the core's tests do not.
    let made = judged(&["MemberView::adopt_roster | self.membership.forgetful = false -> left out"]);
    let text = String::from_utf8_lossy(&made.stdout);
    assert_eq!(made.status.code(), Some(1), "{text}");
    assert!(text.contains("src/core/view/folding.rs:") && text.contains("1 survived"), "{text}");
}
