//! Runs a guard on its own: `guard_serve RUN_DIR DATA_DIR RESERVE_MS [unit]`. The tests use this program to run the guard as a
//! separate process, as a daemon or a systemd unit starts it.

use pgfo::core::Nanos;
use pgfo::guard::{ServeOptions, log, serve};
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut args: Vec<String> = std::env::args().skip(1).collect();
    let detached = args.pop_if(|last| last == "unit").is_none();
    let [run_dir, data_dir, reserve_ms] = args.as_slice() else {
        eprintln!("usage: guard_serve RUN_DIR DATA_DIR RESERVE_MS [unit]");
        return ExitCode::from(2);
    };
    let Ok(reserve_ms) = reserve_ms.parse() else {
        eprintln!("invalid number of milliseconds: {reserve_ms}");
        return ExitCode::from(2);
    };
    let options = ServeOptions {
        run_dir: run_dir.into(),
        data_dir: data_dir.into(),
        fence_reserve: Nanos::from_millis(reserve_ms),
        detach: detached,
        announce: detached,
        log: log::stderr(),
    };
    match serve(options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("guard: {e}");
            ExitCode::FAILURE
        }
    }
}
