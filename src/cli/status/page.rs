//! The text output of `pgfo status`. Faults come first. If the terminal is too narrow for the whole table, the least important
//! columns are omitted.

use super::outlook::Outlook;
use crate::replay::text::{BAD, BOLD, DIM, GOOD, WARNING, printable};
use crate::width::{plain_table, wrapped};
use anstyle::Style;
use pgfo_api::operation::ClaimState;
use pgfo_api::status::{Health, Member, REPLAY_BACKLOG_LARGE, Role, SeesPrimary, StatusReport, bytes};
use pgfo_events::Lsn;
use pgfo_system::runbook::{Heading, PAGE};
use std::io::{self, Write};

/// One column of the table.
struct Column {
    title: &'static str,
    cell: fn(&StatusReport, &Member) -> String,
    /// The column with the lowest number is omitted first. A column with `None` is never omitted.
    gives_way: Option<u8>,
}

fn lag(member: &Member) -> String {
    let lag = or_dash(member.lag_bytes.map(bytes));
    match (member.ahead_bytes, member.replay_backlog_bytes) {
        (Some(ahead), _) => format!("{} ahead", bytes(ahead)),
        (None, Some(backlog)) if backlog > REPLAY_BACKLOG_LARGE => {
            format!("{lag}, {} to replay", bytes(backlog))
        }
        (None, _) => lag,
    }
}

static COLUMNS: [Column; 12] = [
    Column { title: "member", cell: |_, m| m.name.clone(), gives_way: None },
    Column { title: "role", cell: |_, m| m.role.word().to_owned(), gives_way: None },
    Column { title: "state", cell: |_, m| state(m).to_owned(), gives_way: None },
    Column { title: "TL", cell: |_, m| or_dash(m.timeline), gives_way: Some(6) },
    Column { title: "LSN", cell: lsn, gives_way: Some(7) },
    Column { title: "replay LSN", cell: |_, m| or_dash(m.replay_lsn.as_ref()), gives_way: Some(4) },
    Column { title: "lag", cell: |_, m| lag(m), gives_way: None },
    Column { title: "prio", cell: |_, m| or_dash(m.priority), gives_way: Some(0) },
    Column { title: "sees primary", cell: |_, m| sees_primary(m), gives_way: Some(3) },
    Column { title: "term", cell: |_, m| or_dash(m.term), gives_way: Some(1) },
    Column { title: "lease left", cell: |_, m| or_dash(m.lease_left_ms.map(seconds)), gives_way: Some(2) },
    Column { title: "able to", cell: able_to, gives_way: None },
];

/// The columns of a cluster with several locations or with quorum commit. They precede the last column.
static LOCATION: Column = Column { title: "location", cell: |_, m| m.location.clone(), gives_way: None };
static CONFIRMS: Column = Column { title: "confirms", cell: confirms, gives_way: None };
static WAL_STORE: Column = Column { title: "WAL store", cell: wal_store, gives_way: Some(4) };

fn columns(report: &StatusReport) -> impl Iterator<Item = &'static Column> {
    let (replication, (first, last)) = (&report.replication, COLUMNS.split_at(COLUMNS.len() - 1));
    let confirms = replication.commits.is_quorum().then_some(&CONFIRMS);
    let wal_store = (!replication.wal_stores.is_empty()).then_some(&WAL_STORE);
    let location = (!report.sites.is_empty()).then_some(&LOCATION);
    first.iter().chain(wal_store).chain(location).chain(confirms).chain(last)
}

const fn state(m: &Member) -> &'static str {
    if m.maintenance.is_some() { "in maintenance" } else { m.state.label() }
}

fn confirms(report: &StatusReport, m: &Member) -> String {
    let replication = &report.replication;
    match report.primary.as_ref() {
        Some(primary) if *primary != m.name && replication.confirming.contains(&m.name) => "yes",
        Some(primary) if *primary != m.name => "no",
        _ => NONE,
    }
    .to_owned()
}

fn wal_store(report: &StatusReport, m: &Member) -> String {
    or_dash(report.replication.store_of(&m.name).map(|it| format!("{} to {}", it.begin_lsn, it.end_lsn)))
}

fn lsn(report: &StatusReport, m: &Member) -> String {
    or_dash(position(m).or_else(|| report.replication.store_of(&m.name).map(|store| &store.end_lsn)))
}

/// Prints a report in lines of at most `width`, unless a name alone is longer.
pub(super) fn print(
    report: &StatusReport,
    outlook: &Outlook,
    width: usize,
    out: &mut impl Write,
) -> io::Result<()> {
    let style = match report.health {
        Health::Healthy => GOOD,
        Health::Degraded => WARNING,
        Health::NoPrimary => BAD,
    };
    let health = match report.health {
        Health::NoPrimary if report.out_of_touch => "no primary reachable",
        Health::Healthy if outlook.is_failover_impossible => "healthy, but without automatic failover",
        health => health.word(),
    };
    let (cluster, member, term) = (&report.cluster, &report.member, report.term);
    let primary = report.primary.as_deref().unwrap_or("none");
    let head = format!("{health}: cluster {cluster}, seen by {member}, term {term}, primary {primary}");
    let lines = |mark: &str, text: &str| wrapped(mark, &printable(text), width);
    styled(style, health, &lines("", &head), out)?;
    outlook.lines.iter().try_for_each(|sentence| writeln!(out, "{}", lines("", sentence)))?;
    writeln!(out)?;
    let maintenance =
        report.members.iter().filter_map(|it| Some(it.maintenance.as_ref()?.sentence(&it.name)));
    for work in maintenance.chain(report.schedule.iter().filter(|job| job.is_open()).map(ToString::to_string))
    {
        writeln!(out, "{}", lines("- ", &work))?;
    }
    for fault in &report.faults {
        styled(BAD, "!", &lines("! ", &fault.what), out)?;
        // The daemon may be of an older release, whose headings are not those of the installed runbook.
        let known = Heading::ALL.iter().find(|heading| heading.kind() == fault.kind);
        let heading = known.map_or(fault.runbook.as_str(), |heading| heading.text());
        styled(DIM, "  runbook:", &lines("  ", &format!("runbook: \"{heading}\"")), out)?;
    }
    // A refused request has no successor. It never began, and it stays in the report even after a later switchover succeeds.
    if let Some(seen) = report.switchover.as_ref().filter(|seen| seen.to.is_some()) {
        let to = seen.to.as_ref().map_or_else(String::new, |to| format!(" to {to}"));
        let text = match &seen.given_up {
            None => format!("a switchover{to} is in progress"),
            Some(why) => format!("the last switchover{to} was aborted: {why}"),
        };
        writeln!(out, "{}", lines("- ", &text))?;
    }
    if let Some(shutdown) = &report.shutdown {
        writeln!(out, "{}", lines("- ", &shutdown.to_string()))?;
    }
    // The hint of each member names the command that removes the old data.
    // A restore that holds the cluster is a fault.
    if let Some(operation) =
        report.operation.as_ref().filter(|it| !matches!(it.state, ClaimState::KeepsData | ClaimState::Held))
    {
        writeln!(out, "{}", lines("- ", &operation.sentence()))?;
    }
    if !report.faults.is_empty() {
        writeln!(out, "{}\n", lines("", &format!("The runbook is {PAGE}")))?;
    }
    match table(report, width) {
        Some(table) => writeln!(out, "{table}")?,
        None => list(report, width, out)?,
    }
    writeln!(out)?;
    // Hints do not prevent a failover, so they do not affect the exit code.
    for hint in report.hints.iter().cloned().chain(not_promoted(report)) {
        writeln!(out, "{}", lines("- ", &hint))?;
    }
    if let Some(sentence) = report.replication.commits.sentence() {
        let state = report.replication.state.as_ref().map_or_else(String::new, |state| format!("; {state}"));
        writeln!(out, "{}", lines("", &(sentence + &state)))?;
    }
    for store in &report.replication.wal_stores {
        let (member, size, begin, end) =
            (&store.member, bytes(store.bytes), &store.begin_lsn, &store.end_lsn);
        writeln!(out, "{}", lines("", &format!("WAL store of {member}: {size}, from {begin} to {end}")))?;
    }
    let standbys = report.members.iter().filter(|member| member.role != Role::Primary);
    let compared: Vec<_> =
        standbys.filter_map(|it| Some(format!("{} {}", it.name, it.data.as_ref()?.summary()))).collect();
    if !compared.is_empty() {
        writeln!(
            out,
            "{}",
            lines("", &format!("last complete comparison of the data: {}", compared.join("; ")))
        )?;
    }
    for sentence in report.sites.iter().filter_map(crate::location::if_lost) {
        writeln!(out, "{}", lines("", &sentence))?;
    }
    if let Some(time) = &report.failover_time {
        writeln!(out, "{}", lines("", &time.sentence()))?;
    }
    for warmth in report.members.iter().filter_map(|it| Some(it.warmth?.sentence(&it.name))) {
        writeln!(out, "{}", lines("", &warmth))?;
    }
    let (voters, quorum, mode, fencing) = (report.voters, report.quorum, &report.mode, &report.fencing);
    let rules = format!("{voters} voters, quorum {quorum}; mode {mode}; fencing: {fencing}");
    writeln!(out, "{}", lines("", &rules))?;
    if let Some(address) = &report.vip {
        writeln!(out, "{}", lines("", &format!("virtual address: {address}")))?;
    }
    if let (Some(address), Some(why)) = (&report.listens, &report.listens_because) {
        writeln!(out, "{}", lines("", &format!("this daemon listens on {address}: {why}")))?;
    }
    Ok(())
}

/// Prints text and applies a style to its beginning.
fn styled(style: Style, start: &str, text: &str, out: &mut impl Write) -> io::Result<()> {
    match text.strip_prefix(start) {
        Some(rest) => writeln!(out, "{style}{start}{style:#}{rest}"),
        None => writeln!(out, "{text}"),
    }
}

/// Returns the table with as many columns as fit. Returns `None` if even the required columns do not fit.
fn table(report: &StatusReport, width: usize) -> Option<String> {
    let mut shown: Vec<_> = columns(report).collect();
    loop {
        let mut table = plain_table(shown.iter().map(|column| column.title));
        for member in &report.members {
            table.add_row(shown.iter().map(|column| (column.cell)(report, member)));
        }
        let text = table.trim_fmt();
        if text.lines().all(|line| line.chars().count() <= width) {
            return Some(text);
        }
        let least = shown.iter().filter_map(|column| column.gives_way).min()?;
        shown.retain(|column| column.gives_way != Some(least));
    }
}

/// Prints each member as a paragraph, because names can be up to 63 characters long.
fn list(report: &StatusReport, width: usize, out: &mut impl Write) -> io::Result<()> {
    for member in &report.members {
        writeln!(out, "{BOLD}{}{BOLD:#}", member.name)?;
        let reported = columns(report).skip(1).map(|column| (column.title, (column.cell)(report, member)));
        let reported: Vec<String> = reported
            .filter(|(_, cell)| cell != NONE)
            .map(|(title, cell)| format!("{title}: {cell}"))
            .collect();
        writeln!(out, "{}", wrapped("  ", &reported.join("; "), width))?;
    }
    Ok(())
}

const NONE: &str = "-";

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| NONE.to_owned(), |value| value.to_string())
}

/// Returns the member's furthest WAL position. A restarted standby has no receive position yet, and a standby that restores
/// from an archive never has one.
fn position(m: &Member) -> Option<&String> {
    let known = [&m.receive_lsn, &m.replay_lsn].into_iter().flatten();
    known.max_by_key(|lsn| lsn.parse::<Lsn>().ok())
}

fn sees_primary(m: &Member) -> String {
    match m.role {
        Role::Primary => "itself".to_owned(),
        _ => or_dash(m.verdict.map(SeesPrimary::word)),
    }
}

/// Returns what the member can do now. Without a quorum it can do nothing. A fault explains why a member cannot vote, and the
/// role column explains why a primary, a witness or a stopped member cannot take over.
fn able_to(report: &StatusReport, m: &Member) -> String {
    let Some(can_vote) = m.able else { return NONE.to_owned() };
    let can = match (can_vote, m.electable == Some(true)) {
        (false, _) if m.passive => "passive",
        _ if report.out_of_touch => "nothing (isolated)",
        (true, true) => "vote, take over",
        (true, false) => "vote",
        // A non-voting member can still be elected. A voter that is temporarily unable to vote cannot.
        (false, true) if !m.votes => "take over",
        (false, _) => "nothing now",
    };
    can.to_owned()
}

/// Returns, for each standby that can vote, the reason why it cannot be elected, unless a fault already states that reason.
fn not_promoted(report: &StatusReport) -> impl Iterator<Item = String> {
    let is_said = |why: &str| report.faults.iter().any(|fault| fault.what.contains(why));
    let standbys = report.members.iter().filter(|m| m.role == Role::Standby && m.able == Some(true));
    // There are no elections before the first primary, and a member without a quorum cannot know the reasons.
    let is_known = report.announced.is_some() && !report.out_of_touch;
    standbys.filter(move |_| is_known).filter_map(move |m| {
        let why = m.unelectable_because.as_deref().filter(|why| !is_said(why))?;
        Some(format!("{} cannot be elected now: {why}", m.name))
    })
}

fn seconds(ms: u64) -> String {
    format!("{}.{} s", ms / 1000, ms % 1000 / 100)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_api::replication::Replication;
    use pgfo_api::status::{HealthFault, State};

    fn member(name: &str, role: Role, state: State) -> Member {
        Member {
            location: "default".to_owned(),
            passive: false,
            diverged: false,
            rejoin: None,
            data: None,
            maintenance: None,
            warmth: None,
            name: name.to_owned(),
            role,
            state,
            timeline: Some(3),
            receive_lsn: Some("1A/4024AF80".to_owned()),
            replay_lsn: Some("1A/4024AF80".to_owned()),
            lag_bytes: Some(8_192),
            ahead_bytes: None,
            replay_backlog_bytes: Some(0),
            priority: Some(100),
            verdict: Some(SeesPrimary::Unknown),
            term: Some(12),
            lease_left_ms: Some(4_459),
            able: Some(true),
            unable_because: None,
            electable: Some(role == Role::Standby),
            unelectable_because: None,
            sealed: Some(false),
            votes: true,
        }
    }

    fn report(members: Vec<Member>, faults: Vec<HealthFault>) -> StatusReport {
        StatusReport {
            cluster: "main".to_owned(),
            member: members[0].name.clone(),
            term: 12,
            term_seen: 12,
            primary: Some(members[0].name.clone()),
            announced: Some(members[0].name.clone()),
            health: if faults.is_empty() { Health::Healthy } else { Health::Degraded },
            out_of_touch: false,
            settling: false,
            complaints: faults.iter().map(ToString::to_string).collect(),
            faults,
            hints: Vec::new(),
            failover_loss: None,
            failover_time: None,
            stalls: Vec::new(),
            findings: Vec::new(),
            paused: None,
            pause: None,
            switchover: None,
            shutdown: None,
            schedule: Vec::new(),
            operation: None,
            system_identifier: None,
            voters: members.len(),
            quorum: members.len() / 2 + 1,
            fencing: "guard".to_owned(),
            mode: "automatic".to_owned(),
            listens: None,
            listens_because: None,
            log: String::new(),
            postgres_unit: None,
            members,
            sites: Vec::new(),
            poolers: Vec::new(),
            vip: None,
            lost_commits: Vec::new(),
            replication: Replication::default(),
        }
    }

    fn page(report: &StatusReport, width: usize) -> String {
        let mut out = anstream::StripStream::new(Vec::new());
        print(report, &Outlook::default(), width, &mut out).unwrap();
        String::from_utf8(out.into_inner()).unwrap()
    }

    fn widest(page: &str) -> usize {
        page.lines().map(|line| line.chars().count()).max().unwrap()
    }

    #[test]
    fn a_fault_precedes_the_table_and_fits_with_it_into_80_columns() {
        let members = vec![
            member("node1", Role::Primary, State::Running),
            member("node2", Role::Standby, State::NotStreaming),
            member("witness1", Role::Witness, State::Running),
        ];
        let what = "node2 cannot follow node1: it has 8,192 bytes of WAL past the timeline fork; it needs a rewind or a new base backup";
        let page = page(&report(members, vec![HealthFault::new(Heading::CannotFollow, what)]), 80);
        assert!(widest(&page) <= 80, "{page}");
        let (fault, table) = (page.find("! node2 cannot follow").unwrap(), page.find("member ").unwrap());
        assert!(fault < table, "{page}");
        assert!(page.contains(Heading::CannotFollow.text()) && page.contains(PAGE), "{page}");
        for words in ["degraded", "not streaming", "1A/4024AF80", "vote, take over"] {
            assert!(page.contains(words), "{words} is missing:\n{page}");
        }
    }

    #[test]
    fn columns_give_way_and_come_back() {
        let members = || {
            vec![
                member("node1", Role::Primary, State::Running),
                member("node2", Role::Standby, State::Streaming),
            ]
        };
        let all = page(&report(members(), Vec::new()), 200);
        assert!(COLUMNS.iter().all(|column| all.contains(column.title)), "{all}");
        assert!(all.contains("itself"), "a primary has no verdict about itself:\n{all}");
        let narrow = page(&report(members(), Vec::new()), 66);
        assert!(widest(&narrow) <= 66 && !narrow.contains("prio") && narrow.contains("able to"), "{narrow}");
        let narrowest = page(&report(members(), Vec::new()), 52);
        assert!(narrowest.contains("streaming  8192 B  vote") && !narrowest.contains("LSN"), "{narrowest}");
    }

    #[test]
    fn quorum_commit_adds_who_confirms_and_what_a_witness_keeps() {
        let witness =
            Member { receive_lsn: None, replay_lsn: None, ..member("w", Role::Witness, State::Running) };
        let standby = member("node2", Role::Standby, State::NotStreaming);
        let mut seen =
            report(vec![member("node1", Role::Primary, State::Running), standby, witness], Vec::new());
        assert!(!page(&seen, 200).contains("confirms"));
        seen.replication = serde_json::from_value(serde_json::json!({
            "mode": "quorum", "policy": "available", "standbys": 1, "copies": 2, "confirming": ["w"],
            "wal_stores": [{"member": "w", "begin_lsn": "0/1000", "end_lsn": "0/2000", "bytes": 4096}],
        }))
        .unwrap();
        assert_eq!(seen.members.iter().map(|m| confirms(&seen, m)).collect::<Vec<_>>(), ["-", "no", "yes"]);
        let (narrow, wide) = (page(&seen, 80), page(&seen, 200));
        assert!(widest(&narrow) <= 80 && wide.contains("0/1000 to 0/2000  yes"), "{narrow}{wide}");
        for words in
            ["confirms", "quorum commit (available): each commit has 2 copies", "WAL store of w: 4096 B"]
        {
            assert!(narrow.contains(words), "{words} is missing:\n{narrow}");
        }
    }

    #[test]
    fn long_names_are_whole() {
        let (long, other) = ("a".repeat(63), "b".repeat(63));
        let members = vec![
            member(&long, Role::Primary, State::Running),
            member(&other, Role::Standby, State::Streaming),
        ];
        let page = page(&report(members, Vec::new()), 80);
        assert!(
            widest(&page) <= 80 && page.contains(&format!("{other}\n  role: standby; state: streaming;")),
            "{page}"
        );
    }

    #[test]
    fn no_member_is_said_to_take_over_who_would_not() {
        let mut standby = member("node2", Role::Standby, State::Streaming);
        let primary = member("node1", Role::Primary, State::Running);
        let mut seen = report(vec![primary, standby.clone()], Vec::new());
        assert_eq!(able_to(&seen, &standby), "vote, take over");
        (standby.able, standby.electable) = (Some(false), Some(true));
        assert_eq!(able_to(&seen, &standby), "nothing now", "silent after a restart");
        standby.votes = false;
        assert_eq!(able_to(&seen, &standby), "take over");
        (standby.able, standby.electable, standby.votes) = (Some(true), Some(false), true);
        standby.unelectable_because = Some("priority is 0".to_owned());
        assert_eq!(able_to(&seen, &standby), "vote");
        seen.members[1] = standby.clone();
        assert!(page(&seen, 80).contains("- node2 cannot be elected now: priority is 0"));
        seen.out_of_touch = true;
        assert_eq!(able_to(&seen, &standby), "nothing (isolated)");
    }

    #[test]
    fn the_position_is_all_wal_that_a_member_has() {
        let mut restarted = member("node2", Role::Standby, State::NotStreaming);
        (restarted.receive_lsn, restarted.replay_lsn) = (None, Some("9/F0".to_owned()));
        assert_eq!(position(&restarted).unwrap(), "9/F0");
        restarted.receive_lsn = Some("10/0".to_owned());
        assert_eq!(position(&restarted).unwrap(), "10/0", "positions are compared numerically, not as text");
    }

    /// Scripts read `--json`, so renaming a variant must not change its value.
    #[test]
    fn words_for_machines_stay() {
        let json =
            serde_json::to_value(member("node2", Role::UnannouncedPrimary, State::StoppedSealed)).unwrap();
        assert_eq!(
            (&json["role"], &json["state"]),
            (&"unannounced primary".into(), &"stopped, sealed".into())
        );
        assert_eq!(
            (&json["verdict"], &json["unable_because"]),
            (&"unknown".into(), &serde_json::Value::Null)
        );
    }
}
