//! The lines of `pgfo status` about the next failover and the last one. They have the same source as the live page.

use pgfo_api::incidents::{IncidentHistory, IncidentOutcome};
use pgfo_api::monitoring::Monitoring;
use pgfo_system::control::{Client, Request};
use pgfo_system::wait::{Expired, Wait};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The daemon reads its incidents only when it is asked.
const HISTORY_WITHIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Outlook {
    pub(super) lines: Vec<String>,
    pub(super) is_failover_impossible: bool,
}

/// The status must appear even if the daemon does not answer this second request.
pub(super) fn ask(client: &mut Client) -> Outlook {
    match monitoring(client) {
        Ok(Monitoring { assessment, incidents, .. }) => Outlook {
            lines: vec![assessment.failover.sentence(), last_failover(incidents.as_ref(), SystemTime::now())],
            is_failover_impossible: !assessment.failover.possible,
        },
        Err(why) => Outlook {
            lines: vec![format!("it is unknown whether a failover is possible: {why}")],
            ..Outlook::default()
        },
    }
}

fn monitoring(client: &mut Client) -> anyhow::Result<Monitoring> {
    let mut wait = Wait::within(HISTORY_WITHIN, HISTORY_WITHIN / 10);
    loop {
        let seen: Monitoring = serde_json::from_value(client.call(&Request::Monitoring)?)?;
        if seen.incidents.is_some() || wait.pause() == Err(Expired) {
            return Ok(seen);
        }
    }
}

fn last_failover(history: Option<&IncidentHistory>, now: SystemTime) -> String {
    let Some(history) = history else {
        return "the last failover is not known yet: the daemon is reading its incidents".to_owned();
    };
    let last = history.recent.iter().find(|incident| incident.outcome == IncidentOutcome::Failover);
    match (last, &history.problem) {
        (_, Some(problem)) => format!("the last failover is not known: {problem}"),
        (None, _) if history.totals.failovers > 0 => {
            "the last failover is not among the recent incidents".to_owned()
        }
        (None, _) => "this member has recorded no failover".to_owned(),
        (Some(last), _) => {
            let began = UNIX_EPOCH + Duration::from_millis(last.began_ms.try_into().unwrap_or(0));
            let age = match now.duration_since(began).unwrap_or_default().as_secs() {
                seconds @ ..120 => format!("{seconds} s"),
                seconds @ 120..7_200 => format!("{} min", seconds / 60),
                seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
                seconds => format!("{} days", seconds / 86_400),
            };
            let (at, old) = (humantime::format_rfc3339_seconds(began), &last.old_primary);
            let new = last.new_primary.as_deref().unwrap_or("another member");
            // A member that was down learns of a failover only when it returns.
            format!("the last failover was from {old} to {new}, noticed here {age} ago at {at}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_api::incidents::IncidentSummary;

    #[test]
    fn only_a_failover_counts_and_an_unread_history_proves_nothing() {
        let incident = |outcome, began_ms| IncidentSummary {
            outcome,
            began_ms,
            old_primary: "node1".to_owned(),
            new_primary: Some("node2".to_owned()),
            ..IncidentSummary::default()
        };
        let said =
            |history: &IncidentHistory| last_failover(Some(history), UNIX_EPOCH + Duration::from_secs(700));
        let mut history = IncidentHistory::default();
        history.recent.push(incident(IncidentOutcome::Switchover, 600_000));
        assert_eq!(said(&history), "this member has recorded no failover");
        history.recent.push(incident(IncidentOutcome::Failover, 60_000));
        assert_eq!(
            said(&history),
            "the last failover was from node1 to node2, noticed here 10 min ago at 1970-01-01T00:01:00Z"
        );
        history.problem = Some("a file is damaged".to_owned());
        assert_eq!(said(&history), "the last failover is not known: a file is damaged");
        assert!(last_failover(None, UNIX_EPOCH).contains("not known yet"));
    }
}
