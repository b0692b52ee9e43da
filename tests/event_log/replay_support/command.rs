//! Runs the command as the binary does, on logs that a cluster wrote.

use super::{Cluster, NODE1, NODE2, NODE3};
use pgfo_cli::explain::{self, ExplainArgs};
use pgfo_cli::replay::{self, ReplayArgs, WhatIfArgs};
use pgfo_events::MemberId;
use pgfo_host::exit::Exit;
use pgfo_lab::what_if;
use std::path::{Path, PathBuf};
use std::process::Command;

pub fn args(logs: &[PathBuf]) -> ReplayArgs {
    ReplayArgs {
        logs: logs.to_vec(),
        json: false,
        from: None,
        to: None,
        all: false,
        quiet: false,
        what_if: WhatIfArgs::default(),
    }
}

pub fn replay(args: &ReplayArgs) -> (Exit, String, String) {
    let mut out = anstream::StripStream::new(Vec::new());
    let mut err = anstream::StripStream::new(Vec::new());
    let exit = match args.what_if.is_asked() {
        true => what_if::run_to(args, &mut out, &mut err),
        false => replay::run_to(args, &mut out, &mut err),
    };
    let exit = exit.unwrap();
    let [out, err] = [out, err].map(|reported| String::from_utf8(reported.into_inner()).unwrap());
    (exit, out, err)
}

pub fn replay_json(args: &ReplayArgs) -> (Exit, serde_json::Value) {
    let (exit, out, _) = replay(&ReplayArgs { json: true, ..args.clone() });
    (exit, serde_json::from_str(&out).unwrap())
}

pub fn page_args(logs: &[PathBuf]) -> ExplainArgs {
    ExplainArgs {
        logs: logs.to_vec(),
        config: None,
        json: false,
        html: None,
        all: false,
        at: None,
        term: None,
        list: false,
    }
}

pub fn explain(args: &ExplainArgs) -> (Exit, String, String) {
    let mut out = anstream::StripStream::new(Vec::new());
    let mut err = Vec::new();
    let exit = explain::run_to(args, &mut out, &mut err).unwrap();
    (exit, String::from_utf8(out.into_inner()).unwrap(), String::from_utf8(err).unwrap())
}

pub fn explain_json(args: &ExplainArgs) -> (Exit, serde_json::Value) {
    let (exit, out, _) = explain(&ExplainArgs { json: true, ..args.clone() });
    (exit, serde_json::from_str(&out).unwrap())
}

/// Plays a scenario, as a file has it, and returns the folder of its members' logs.
pub fn simulated(scenario: &serde_json::Value, dir: &Path) -> PathBuf {
    let (file, logs) = (dir.join("scenario.json"), dir.join("logs"));
    std::fs::write(&file, scenario.to_string()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    let played =
        command.args(["simulate", "--scenario"]).arg(&file).arg("--out").arg(&logs).output().unwrap();
    assert!(played.status.success(), "{}", String::from_utf8_lossy(&played.stderr));
    logs
}

pub fn write(cluster: &mut Cluster, member: MemberId, dir: &Path) -> PathBuf {
    let path = dir.join(format!("node{}", member.0 + 1));
    cluster.node(member).write(&path);
    path
}

pub fn write_all(cluster: &mut Cluster, dir: &Path) -> Vec<PathBuf> {
    [NODE1, NODE2, NODE3].map(|member| write(cluster, member, dir)).into()
}

/// Returns the headline of a report and its details, separated by semicolons.
pub fn outcome(page: &serde_json::Value) -> String {
    let sentences = [&page["headline"]].into_iter().chain(page["details"].as_array().unwrap());
    sentences.map(|sentence| sentence.as_str().unwrap()).collect::<Vec<_>>().join("; ")
}
