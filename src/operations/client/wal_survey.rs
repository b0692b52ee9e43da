//! Describes the sources of WAL in the plan of a promotion that may lose commits (E20).

use super::call::call;
use pgfo_api::adoption::SurveyWal;
use pgfo_config::Config;
use pgfo_events::printable;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(25);

/// Returns one sentence for each source that has WAL which `member` lacks, or that it could not ask.
pub fn sources_of_wal(config: &Config, member: &str) -> Vec<String> {
    let lines = call(config, member, &SurveyWal {}, TIMEOUT)
        .map_err(|it| it.why)
        .and_then(|it| it.map_err(|why| why.to_string()));
    let lines = lines
        .unwrap_or_else(|why| vec![format!("{member} could not say which further WAL it can reach: {why}.")]);
    lines.into_iter().map(printable).collect()
}
