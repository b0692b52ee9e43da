//! The parts of the output of `pgfo explain --json` that the demo prints about a takeover.

use super::error::{DemoError, Result};
use super::sandbox::tail;
use serde::Deserialize;
use std::process::Output;
use std::time::{Duration, SystemTime};

/// The report on one takeover. Times are relative to the fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TakeoverPage {
    /// The members that detected the fault, and when, earliest first.
    pub(super) seen: Vec<(String, Duration)>,
    /// The members that voted for the winner.
    pub(super) voters: Vec<String>,
    /// Whether no member could confirm that the old primary had stopped, so that its lease had to expire.
    pub(super) awaited_lease: bool,
    /// How long PostgreSQL's promotion took, and when it finished.
    pub(super) promotion: (Duration, Duration),
}

#[derive(Deserialize)]
struct TakeoverReport {
    incidents: Vec<Incident>,
}

#[derive(Deserialize)]
struct Incident {
    began_ns: i64,
    seen: Vec<Line>,
    voters: Vec<String>,
    phases: Vec<Phase>,
}

#[derive(Deserialize)]
struct Line {
    after_ns: Option<i64>,
    member: String,
}

#[derive(Deserialize)]
struct Phase {
    name: String,
    begins_ns: i64,
    took_ns: u64,
}

impl TakeoverPage {
    /// Parses the output of `pgfo explain --json --term N`.
    pub(super) fn parse(output: &Output, fault: SystemTime) -> Result<Self> {
        let report = serde_json::from_slice::<TakeoverReport>(&output.stdout).ok();
        let incident = report.and_then(|report| report.incidents.into_iter().next());
        incident.and_then(|incident| incident.since(fault)).ok_or_else(|| {
            let all = [output.stderr.as_slice(), &output.stdout].concat();
            DemoError::Program {
                program: "pgfo explain".to_owned(),
                status: output.status,
                output: tail(&String::from_utf8_lossy(&all)).to_owned(),
            }
        })
    }
}

impl Incident {
    fn since(self, fault: SystemTime) -> Option<TakeoverPage> {
        let fault = i64::try_from(fault.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_nanos()).ok()?;
        // The daemons' clocks can only be aligned approximately, so a detection may appear to precede the fault.
        let since = |after_ns: i64| {
            Duration::from_nanos(u64::try_from(self.began_ns.saturating_add(after_ns) - fault).unwrap_or(0))
        };
        let mut seen: Vec<(String, Duration)> = Vec::new();
        for line in &self.seen {
            if let Some(after_ns) = line.after_ns
                && seen.iter().all(|(member, _)| *member != line.member)
            {
                seen.push((line.member.clone(), since(after_ns)));
            }
        }
        let phase = |name: &str| self.phases.iter().find(|phase| phase.name == name);
        let promotion = phase("promotion")?;
        let took = Duration::from_nanos(promotion.took_ns);
        Some(TakeoverPage {
            seen,
            awaited_lease: phase("fence").is_none(),
            promotion: (took, since(promotion.begins_ns) + took),
            voters: self.voters,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;
    use std::process::ExitStatus;

    fn output(text: &str) -> Output {
        Output { status: ExitStatus::from_raw(0), stdout: text.into(), stderr: b"broken".to_vec() }
    }

    #[test]
    fn times_count_from_the_fault_and_a_member_sees_once() {
        let text = r#"{"incidents": [{"began_ns": 5000000000, "voters": ["node3"], "seen": [
            {"after_ns": 0, "member": "node2"}, {"after_ns": 3, "member": "node2"},
            {"after_ns": null, "member": "node1"}, {"after_ns": 7, "member": "node3"}],
            "phases": [{"name": "promotion", "begins_ns": 100, "took_ns": 50}]}]}"#;
        let fault = SystemTime::UNIX_EPOCH + Duration::from_nanos(4_999_999_990);
        let page = TakeoverPage::parse(&output(text), fault).unwrap();
        let ns = Duration::from_nanos;
        assert_eq!(page.seen, [("node2".to_owned(), ns(10)), ("node3".to_owned(), ns(17))]);
        assert_eq!((page.promotion, page.awaited_lease), ((ns(50), ns(160)), true));
        assert_eq!(page.voters, ["node3"]);
    }

    #[test]
    fn what_is_no_page_is_quoted() {
        for text in ["oops", r#"{"incidents": []}"#] {
            let error = TakeoverPage::parse(&output(text), SystemTime::now()).unwrap_err();
            assert!(error.to_string().contains(&format!("broken{text}")), "{error}");
        }
    }
}
