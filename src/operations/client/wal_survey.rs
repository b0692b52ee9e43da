//! Describes the sources of WAL in the plan of a promotion that may lose commits (E20).

use super::call::call;
use pgfo_api::adoption::{Survey, SurveyWal};
use pgfo_config::Config;
use pgfo_events::printable;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(25);

/// Asks `member` which sources have WAL that it lacks.
pub fn sources_of_wal(config: &Config, member: &str) -> Survey {
    let survey = call(config, member, &SurveyWal {}, TIMEOUT)
        .map_err(|it| it.why)
        .and_then(|it| it.map_err(|why| why.to_string()));
    let survey = survey.unwrap_or_else(|why| Survey {
        lines: vec![format!("{member} could not say which further WAL it can reach: {why}.")],
        ..Survey::default()
    });
    Survey { lines: survey.lines.into_iter().map(printable).collect(), ..survey }
}
