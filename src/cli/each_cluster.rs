//! Changes the planned work of one cluster, or of all clusters of this host, and prints the result.

use super::pipe::say;
use super::report::{Key, Report};
use super::select::Clusters;
use pgfo_api::plans::PlansChanged;
use pgfo_config::Config;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::advice;
use serde_json::json;

/// The options that `pgfo maintenance` and `pgfo schedule` share.
#[derive(clap::Args, Debug)]
pub(super) struct EachCluster {
    /// Only runs the checks, and shows what would change.
    #[arg(long, global = true)]
    dry_run: bool,
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    pub(super) clusters: Clusters,
}

/// The result for one cluster, with the sentences that describe it.
pub(super) type Described = (PlansChanged, Vec<String>);

/// Describes a result by its jobs, or by `otherwise` if it has none.
pub(super) fn by_jobs(result: PlansChanged, otherwise: &str) -> Described {
    let mut lines = Vec::from_iter(result.jobs.iter().map(ToString::to_string));
    lines.extend(lines.is_empty().then(|| otherwise.to_owned()));
    (result, lines)
}

impl EachCluster {
    /// Runs `work` for each cluster. Its second argument asks for a dry run. Several clusters first all have to pass one.
    pub(super) fn run(
        &self,
        work: impl Fn(&Config, bool) -> Result<Described, Refusal>,
    ) -> anyhow::Result<Exit> {
        let mut report =
            Report::interactive(self.json, self.dry_run, &[Key::Changed, Key::Warnings, Key::Error]);
        let configs = match self.clusters.load() {
            Ok(configs) => configs,
            Err(refusal) => return report.finish(Err(refusal)),
        };
        let attempt = |config: &Config, dry_run| {
            let cluster = &config.cluster.name;
            if configs.len() > 1 {
                advice::name_cluster(cluster);
            }
            work(config, dry_run)
                .map_err(|it| Refusal { why: format!("{cluster}: {}", advice::completed(&it.why)), ..it })
        };
        let mut failures = Vec::new();
        if configs.len() > 1 && !self.dry_run {
            failures.extend(configs.iter().filter_map(|config| attempt(config, true).err()));
        }
        let (mut entries, is_refused) = (Vec::new(), !failures.is_empty());
        for config in if is_refused { &[][..] } else { &configs } {
            let cluster = &config.cluster.name;
            let (result, error) = match attempt(config, self.dry_run) {
                Ok((result, lines)) => {
                    let mark = if self.dry_run { " (dry run, nothing was changed)" } else { "" };
                    lines.iter().for_each(|line| say(&format!("{cluster}{mark}: {line}")));
                    result.warnings.iter().for_each(|warning| {
                        report.warn(format!("{cluster}: {}", advice::completed(warning)))
                    });
                    (result, None)
                }
                Err(refusal) => {
                    let changed = matches!(refusal.exit, Exit::Degraded | Exit::Unknown);
                    failures.push(refusal.clone());
                    (PlansChanged { changed, ..PlansChanged::default() }, Some(refusal.why))
                }
            };
            report.changed |= result.changed;
            entries.push(json!({ "cluster": cluster, "maintenance": result.maintenance, "jobs": result.jobs, "error": error }));
        }
        report.set("clusters", entries);
        let Some(first) = failures.first() else { return report.finish(Ok(Exit::Ok)) };
        let exit = match failures.iter().find(|it| it.exit == Exit::Unknown) {
            Some(_) => Exit::Unknown,
            None if report.changed => Exit::Degraded,
            None => first.exit,
        };
        let reasons = failures
            .into_iter()
            .map(|it| it.why)
            .chain(is_refused.then(|| "no cluster was changed".to_owned()));
        report.finish(Err(Refusal { exit, why: Vec::from_iter(reasons).join("\npgfo: ") }))
    }
}
