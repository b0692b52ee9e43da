//! `pgfo status --all-clusters`: one line for each cluster that has a member on this host.

use crate::pipe;
use pgfo_api::status::{Health, StatusReport};
use pgfo_config::Config;
use pgfo_host::exit::Exit;
use pgfo_operations::client::status;
use pgfo_set_up::neighbors::{self, HostMember};
use serde::Serialize;
use std::io::Write as _;

#[derive(Serialize)]
struct Line {
    cluster: String,
    member: Option<String>,
    /// This host's part in the cluster, if its daemon answers.
    role: Option<&'static str>,
    primary: Option<String>,
    health: &'static str,
    /// The first reason why the cluster is not healthy.
    problem: Option<String>,
    /// The members that are in maintenance.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    maintenance: Vec<String>,
    #[serde(skip)]
    exit: Exit,
}

impl Line {
    fn of(member: &HostMember) -> Self {
        let config = member.config.as_ref();
        let unknown = Self {
            cluster: member.label(),
            member: config.ok().map(|it| it.node.name.clone()),
            role: None,
            primary: None,
            health: "unreachable",
            problem: None,
            maintenance: Vec::new(),
            exit: Exit::Unreachable,
        };
        match config
            .map_err(String::clone)
            .and_then(|it| Ok((it, status(it).map_err(|refusal| refusal.why)?)))
        {
            Ok((config, report)) => unknown.with(config, report),
            Err(why) => Self { problem: Some(why), ..unknown },
        }
    }

    fn with(self, config: &Config, report: StatusReport) -> Self {
        let role = match &report.primary {
            _ if config.postgres.is_none() => "witness",
            Some(primary) if *primary == config.node.name => "primary",
            _ => "standby",
        };
        let health = match report.health {
            Health::Healthy => "healthy",
            Health::Degraded => "degraded",
            Health::NoPrimary => "no primary",
        };
        let exit = super::exit_of(report.health);
        let problem = report.complaints.into_iter().next().filter(|_| exit != Exit::Ok);
        let maintenance =
            report.members.into_iter().filter(|m| m.maintenance.is_some()).map(|m| m.name).collect();
        Self { role: Some(role), primary: report.primary, health, problem, maintenance, exit, ..self }
    }

    fn cells(&self) -> [String; 6] {
        let cell = |text: Option<&str>| pgfo_events::printable(text.unwrap_or("-").replace('\n', " "));
        let away = self.maintenance.iter().map(|name| format!("{name} is in maintenance"));
        let remarks = away.chain(self.problem.clone()).reduce(|first, next| format!("{first}; {next}"));
        [
            Some(&*self.cluster),
            self.member.as_deref(),
            self.role,
            self.primary.as_deref(),
            Some(self.health),
            remarks.as_deref(),
        ]
        .map(cell)
    }
}

/// Asks all daemons at once, so that those that hang cost only one timeout. Returns the highest exit code.
pub(super) fn show(json: bool) -> anyhow::Result<Exit> {
    let members = neighbors::all()?;
    let lines: Vec<Line> = std::thread::scope(|scope| {
        let asked = Vec::from_iter(members.iter().map(|member| scope.spawn(|| Line::of(member))));
        asked
            .into_iter()
            .map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    let mut out = pipe::stdout();
    if json {
        writeln!(out, "{:#}", serde_json::json!({ "clusters": lines }))?;
    } else if !lines.is_empty() {
        let heading = ["CLUSTER", "MEMBER", "ROLE", "PRIMARY", "HEALTH", "PROBLEM"].map(str::to_owned);
        let rows = Vec::from_iter([heading].into_iter().chain(lines.iter().map(Line::cells)));
        let width =
            |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default();
        for row in &rows {
            let padded = row.iter().enumerate().map(|(column, cell)| format!("{cell:0$}", width(column)));
            writeln!(out, "{}", padded.collect::<Vec<_>>().join("  ").trim_end())?;
        }
    }
    Ok(lines.iter().map(|line| line.exit).max_by_key(|exit| exit.code()).unwrap_or_else(|| {
        pgfo_system::eprint_line!("pgfo: this host is not a member of any cluster");
        Exit::Unreachable
    }))
}
