//! Measures `pgfo verify` on pgbench's tables, and `pg_checksums --check` on the standby's copy of them. Both find the data in the
//! cache, as far as the machine's memory allows.

use super::idle::count;
use super::{Bench, Measured, Spread, healthy, row, word};
use crate::testbed::contents::await_replay;
use crate::testbed::{Cluster, Deadline, StopMode};
use anyhow::{Context as _, anyhow, ensure};
use serde_json::json;
use std::time::{Duration, Instant};

const MEGABYTES_PER_SCALE: u64 = 15;
const RATIO_MAX: f64 = 1.5;
const WITHIN: Duration = Duration::from_secs(3600);

pub(super) fn measure(bench: &Bench, megabytes: u64, runs: u32) -> anyhow::Result<Measured> {
    let builder =
        Cluster::builder().data(2).witness(1).checksums().setting("max_wal_size = 256MB\nautovacuum = off");
    let builder = builder.toml(&bench.members.toml("", bench.replication));
    let (cluster, _) = healthy(builder.pgfo(&bench.pgfo).sandbox(bench.sandbox.clone()))?;
    let (sandbox, [primary, standby]) =
        (cluster.sandbox(), ["node1", "node2"].map(|name| cluster.node(name)));
    let run = |program: &str, arguments: &[&str]| {
        sandbox.run(None, &sandbox.postgres().program(program).to_string_lossy(), |command| {
            _ = command.args(arguments)
        })
    };
    bench.say(&format!("verify: filling two members with {megabytes} MB"));
    let scale = format!("--scale={}", megabytes.div_ceil(MEGABYTES_PER_SCALE));
    run("pgbench", &["--initialize", "--quiet", &scale, &primary.conninfo()?])?;
    primary.session()?.query("CHECKPOINT", WITHIN)?;
    let end = primary.query_one("SELECT pg_current_wal_flush_lsn()")?;
    await_replay(standby, &end, Deadline::after(WITHIN)).map_err(|why| anyhow!(why))?;
    standby.session()?.query("CHECKPOINT", WITHIN)?;

    let timed = |work: &dyn Fn() -> anyhow::Result<()>| {
        let time = |_| {
            let began = Instant::now();
            work().map(|()| began.elapsed())
        };
        (0..runs).map(time).collect::<anyhow::Result<Vec<_>>>().map(Spread::of)
    };
    let config = standby.config_file().to_string_lossy().into_owned();
    let verify = timed(&|| {
        let output = standby.pgfo(&["verify", "--config", &config], WITHIN)?;
        ensure!(
            output.status.success(),
            "the comparison failed: {}",
            String::from_utf8_lossy(&output.stdout)
        );
        Ok(())
    })?;
    let resident_mb = count(standby.daemon_pid().context("the standby's daemon has exited")?)?.resident_kib
        * 1024
        / 1_000_000;

    standby.kill_daemon()?;
    standby.stop_postgres(StopMode::Fast)?;
    let data = standby.data_directory()?.to_string_lossy();
    let checksums = timed(&|| Ok(run("pg_checksums", &["--check", &data]).map(drop)?))?;

    let ratio = verify.median_ms / checksums.median_ms;
    let reached = ratio <= RATIO_MAX;
    let title = format!("{megabytes} MB, {runs} runs");
    let text = [
        format!("{title:<36}{:>10}{:>10}{:>10}", "min ms", "median", "max"),
        row("pg_checksums --check, one copy", checksums),
        row("pgfo verify, two copies", verify),
        format!(
            "the standby's daemon has {resident_mb} MB; ratio {ratio:.2}, at most {RATIO_MAX}: {}\n",
            word(reached)
        ),
    ];
    let json = json!({
        "megabytes": megabytes, "runs": runs, "pg_checksums": checksums, "verify": verify, "ratio": ratio,
        "resident_mb": resident_mb, "reached": reached,
    });
    Ok(Measured { json, text: text.join("\n"), reached })
}
