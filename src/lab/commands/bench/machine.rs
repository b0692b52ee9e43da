//! Describes the machine on which the benchmark ran.

use super::Bench;
use crate::testbed::PostgresBin;
use serde_json::{Value, json};

/// The state of the machine before the measurement.
pub(super) struct Machine {
    postgres: String,
    began: String,
    load: f64,
}

/// Returns the load average of the last minute, which shows whether other processes were busy. Returns 0 if the system does not
/// report it.
fn load() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().next().and_then(|word| word.parse().ok()).unwrap_or(0.0)
}

impl Machine {
    /// Inspects the machine, and the PostgreSQL installation if the benchmark needs one.
    pub(super) fn inspect(bench: &Bench, with_postgres: bool) -> anyhow::Result<Self> {
        let mut postgres = "no PostgreSQL".to_owned();
        if with_postgres {
            let found = PostgresBin::find(bench.sandbox.postgres_bin.as_deref())?;
            let version = std::process::Command::new(found.program("postgres")).arg("--version").output()?;
            postgres = String::from_utf8_lossy(&version.stdout).trim().to_owned();
        }
        let began = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
        Ok(Self { postgres, began, load: load() })
    }

    /// Describes the machine after all measurements, as JSON and as text.
    pub(super) fn describe(self) -> (Value, String) {
        let Self { postgres, began, load: before } = self;
        let read = |path| pgfo_system::limited::read_to_string(path).unwrap_or_default();
        let cpu = read("/proc/cpuinfo");
        let model = cpu.lines().find(|line| line.starts_with("model name"));
        let processor = model.and_then(|line| line.split(':').nth(1)).unwrap_or("unknown").trim();
        let (kernel, after) = (read("/proc/sys/kernel/osrelease"), load());
        let kernel = kernel.trim();
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let version = env!("CARGO_PKG_VERSION");
        let build = if cfg!(debug_assertions) { "debug" } else { "release" };
        let text = format!(
            "pgfo {version} ({build}), {postgres}, {cores} x {processor}, Linux {kernel}\n\
             {began}, load {before:.2} before, {after:.2} after"
        );
        let json = json!({
            "version": version, "build": build, "postgres": postgres, "kernel": kernel, "processor": processor,
            "cores": cores, "began": began, "load_at_start": before, "load_at_end": after,
        });
        (json, text)
    }
}
