//! Builds the report for `pgfo status` from this member's view of the cluster.

use super::snapshot::{Snapshot, reported_lease_end};
use crate::authority;
use crate::comparison::sentences;
use crate::health::exposure::failover_loss;
use crate::health::faults::faults;
use crate::health::instances::{is_unidentified, takes_writes};
use crate::health::local_status::StatusInputs;
use crate::health::promotable::unpromotable;
use crate::health::readiness;
use crate::health::replay::backlog;
use crate::health::replication;
use crate::health::sites::{sites, words};
use crate::health::{data, plans};
use crate::requests::{pause, switchover};
use pgfo_actors::postgres_of;
use pgfo_api::operation::{Claim, ClaimState, Kind};
use pgfo_api::stalls::StallMargin;
use pgfo_api::status::HealthFault;
use pgfo_api::status::{
    FailoverLoss, Health, Member, Pooler, RejoinSeen, Role, SeesPrimary, State, StatusReport,
};
use pgfo_api::verify::DataReport;
use pgfo_config::{Config, Conninfo, MemberRole};
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{Fencing, Heartbeat, MemberId, PostgresState, Verdict};
use pgfo_operator::members::{is_apart, is_diverged, lag_bytes};
use pgfo_operator::{Facts, PlannedWork, forecast};
use pgfo_postgres::pooler::Trouble;
use pgfo_set_up::network::ports_hint;
use pgfo_story::refusal;
use pgfo_system::advice;
use pgfo_system::finding::Check;
use pgfo_system::runbook::Heading;

pub(super) fn status(snapshot: &Snapshot, config: &Config, inputs: &StatusInputs) -> StatusReport {
    let (view, primary) = (&snapshot.view, snapshot.primary());
    let facts = &crate::health::facts::of_status(view, primary.is_some(), inputs);
    let members: Vec<Member> = view.settings.ids().map(|m| member(view, m, primary, facts, inputs)).collect();
    // With quorum commit, the WAL that the standbys lack has no acknowledged commit, or no election takes place.
    let may_lose = !is_apart(view) && view.binding_sync_state().is_none();
    let failover_loss = primary.filter(|_| may_lose).and_then(|_| failover_loss(view, facts));
    let mut faults = match snapshot.fault() {
        // In a stale snapshot, the other members only appear to be unreachable. The remedies for that could do harm.
        Some(stale) => vec![stale],
        None => faults(view, config, facts, &members, inputs),
    };
    faults.extend(data::unchecked(view, &members).filter(|_| primary.is_some()));
    faults.extend(failover_loss.as_ref().and_then(FailoverLoss::fault));
    let comparison = inputs.comparison.as_deref().filter(|_| primary.is_some());
    let refuses_clients = primary.is_some_and(|it| readiness::refuses_clients(view, it));
    faults.extend(
        comparison
            .into_iter()
            .flat_map(|it| sentences::faults(&sentences::without_refusals(it, refuses_clients))),
    );
    faults.extend(plans::faults(&inputs.plans, primary.map(|it| view.settings.name(it)), inputs.unix_now));
    // The last answer of the primary counts for a moment after it has stopped.
    let is_held = |claim: &&Claim| {
        claim.operation.kind() == Kind::Restore && (primary.is_none() || claim.state == ClaimState::Held)
    };
    let restore = inputs.claim.as_ref().filter(is_held);
    if let Some(claim) = restore {
        // The remedies for a missing primary and for other data would work against the operation.
        faults.retain(|it| {
            matches!(it.heading(), Some(Heading::ClusterHeld | Heading::NoHeartbeat | Heading::KeyRefused))
        });
        faults.insert(0, HealthFault::new(Heading::ClusterHeld, claim.seen().sentence()));
    }
    let small_loss = failover_loss.as_ref().filter(|loss| !loss.is_fault()).map(FailoverLoss::sentence);
    let health = if primary.is_none() {
        Health::NoPrimary
    } else if faults.is_empty() {
        Health::Healthy
    } else {
        Health::Degraded
    };
    let name = |m: MemberId| view.settings.name(m).to_owned();
    let (ids, hints) =
        (view.settings.ids(), readiness::hints(view).into_iter().chain(members_hints(view, config)));
    let hints = hints.chain(readiness::role_hint(view, config.access.is_some()));
    let hints = hints.chain(comparison.into_iter().flat_map(sentences::hints));
    let is_current = !snapshot.is_stale() && !is_apart(view);
    let of_sync =
        is_current.then(|| replication::faults::hints(view, primary, &inputs.sync.excluded, &faults));
    let hints =
        crate::health::disturbances::hints(view, primary).chain(hints).chain(of_sync.into_iter().flatten());
    let sites = sites(view, &members, primary.filter(|_| is_current));
    let members: Vec<Member> =
        ids.zip(members).filter(|(id, _)| !view.has_left(*id)).map(|(_, member)| member).collect();
    let settling = view.settings.ids().any(|m| inputs.is_settling(view, m));
    let settles = settling.then(|| {
        "the member list has just changed: all voters can vote within one lease duration".to_owned()
    });
    let mut report = StatusReport {
        cluster: view.settings.cluster_title(),
        member: name(view.me()),
        term: view.announced_term().0,
        term_seen: view.term_heard().0,
        primary: primary.map(name),
        announced: view.primary().map(name),
        system_identifier: view.system_id().map(|id| id.0.to_string()),
        health,
        out_of_touch: snapshot.is_stale() || is_apart(view),
        complaints: faults.iter().map(ToString::to_string).collect(),
        faults,
        failover_loss,
        failover_time: None,
        stalls: StallMargin::all(config, &inputs.past_stalls),
        hints: small_loss.into_iter().chain(settles).chain(hints).chain(words(&sites)).collect(),
        settling,
        sites,
        findings: readiness::details(view),
        paused: view.pauses.paused.map(|p| name(p.primary)),
        pause: pause::seen(view),
        switchover: switchover::last_seen(view),
        shutdown: inputs.shutdown.clone(),
        operation: inputs.claim.as_ref().map(Claim::seen),
        schedule: plans::schedule(&inputs.plans),
        voters: view.quorum().voters,
        quorum: view.quorum().needed(),
        fencing: fencing(view.settings.fencing).to_owned(),
        mode: match view.settings.automatic {
            _ if config.shadow => "shadow",
            true => "automatic",
            false => "manual",
        }
        .to_owned(),
        listens: inputs.listening.as_ref().map(|l| l.address.to_string()),
        listens_because: inputs.listening.as_ref().and_then(|l| l.because.clone()),
        log: config.log.directory.display().to_string(),
        postgres_unit: view.instance.unit.clone(),
        members,
        poolers: inputs.poolers.iter().map(pooler).collect(),
        vip: config
            .vip_of(view.settings.name(view.primary().unwrap_or(view.me())))
            .map(|vip| vip.ip.to_string()),
        lost_commits: crate::health::losses::seen(view),
        replication: replication::commits::report(view, primary, facts),
    };
    report.hints.extend(plans::preference_hint(config, &report));
    report.hints.extend(authority::hint(config, &inputs.authorities));
    report.hints.extend(data::overdue(config, &report.members));
    report.hints.extend(report.stalls.iter().filter_map(StallMargin::warning));
    if let Some(seen) = replication::waiting::current(view, primary, inputs.commits_waiting.as_ref()) {
        let commits = &mut report.replication.commits;
        (commits.commits_wait, commits.waiting_sessions) = (true, seen.sessions);
    }
    if primary.is_some() {
        add_replay(&mut report, view, facts, inputs);
    }
    if restore.is_some() {
        report.hints = readiness::hints_of(view, Check::Restore);
        for member in &mut report.members {
            member.lag_bytes =
                inputs.source_lags.get(&member.name).copied().take_if(|_| member.state != State::NoHeartbeat);
            member.ahead_bytes = None;
        }
    }
    name_cluster(&mut report);
    report
}

/// Adds the cluster to every command in the report, if a member's host has several.
fn name_cluster(report: &mut StatusReport) {
    for remedy in report.faults.iter_mut().filter_map(|fault| fault.remedy.as_mut()) {
        remedy.arguments.extend(advice::cluster_arguments());
    }
    let faults = report.faults.iter_mut().map(|fault| &mut fault.what);
    let findings = report.findings.iter_mut().flat_map(|finding| [&mut finding.what, &mut finding.remedy]);
    let reasons =
        report.members.iter_mut().flat_map(|m| m.unable_because.iter_mut().chain(&mut m.unelectable_because));
    for text in faults.chain(findings).chain(reasons).chain(&mut report.complaints).chain(&mut report.hints) {
        *text = advice::completed(text).into_owned();
    }
}

/// Adds the expected failover time and the findings about replay. Both depend on the successor.
fn add_replay(report: &mut StatusReport, view: &MemberView, facts: &Facts, inputs: &StatusInputs) {
    let successor = forecast(view, facts, &PlannedWork::default()).ok();
    for (id, member) in view.settings.ids().filter(|id| !view.has_left(*id)).zip(&report.members) {
        let is_successor = successor == Some(id);
        if is_successor {
            report.failover_time = Some(inputs.replay.failover_time(view, id, member));
        }
        match inputs.replay.finding(id, member, is_successor) {
            Some(fault) if is_successor => {
                report.health = Health::Degraded;
                report.complaints.push(fault.to_string());
                report.faults.push(fault);
            }
            Some(finding) if member.electable == Some(true) => report.hints.push(finding.what),
            _ => {}
        }
    }
}

/// Returns hints about members that have not joined yet, outdated member sections in the configuration, a missing standby,
/// and different ports.
fn members_hints(view: &MemberView, config: &Config) -> Vec<String> {
    let awaited = view.settings.ids().filter(|m| view.is_awaited(*m) && !view.reaches(*m));
    let awaited = awaited.map(|m| format!("{} was added, but has not joined yet", view.settings.name(m)));
    let contradicted = config.membership.contradictions().join(", ");
    let moved = config.membership.moves.command().map(|command| {
        format!("the member list lacks the new addresses: run `{command}` on every host, and then again on a data member")
    });
    // A supervisor writes the sections, and completes a move by itself.
    let is_manual = crate::health::expected::of_supervisor().is_empty();
    let awaited = awaited.chain(moved.filter(|_| is_manual));
    let contradicted = (is_manual && !contradicted.is_empty()).then(|| {
        format!("the [[member]] sections of the local configuration are out of date and are ignored: {contradicted}; `pgfo \
             member list` shows the current members")
    });
    let data =
        config.membership.members().iter().filter(|m| m.role == MemberRole::Data && !m.removed).count();
    let alone = (data == 1)
        .then(|| "there is no standby that could take over yet: add a member with `pgfo invite`".to_owned());
    let current = config.membership.members().iter().filter(|m| !m.removed);
    let ports = ports_hint(current.filter_map(|m| m.conninfo.as_ref()).map(Conninfo::expose));
    awaited.chain(contradicted).chain(alone).chain(ports).collect()
}

fn pooler((address, trouble): (&String, &Option<Trouble>)) -> Pooler {
    Pooler {
        address: address.clone(),
        state: trouble.as_ref().map_or("leads here", Trouble::kind).to_owned(),
    }
}

/// Describes the fencing mode, including its risk (L10).
fn fencing(fencing: Fencing) -> &'static str {
    match fencing {
        Fencing::Guard => "guard",
        Fencing::Daemon => "daemon (a dead daemon leaves PostgreSQL unguarded)",
        Fencing::Off => "off (neither lease nor seal: two primaries are possible)",
    }
}

fn verdict_of(view: &MemberView, member: MemberId) -> Option<Verdict> {
    let said =
        if member == view.me() { view.primary_status.verdict } else { view.heartbeat(member)?.verdict };
    // A new primary has no verdict about itself until it has been the primary for some time.
    let is_primary = said == Verdict::Unknown && view.primary() == Some(member) && takes_writes(view, member);
    Some(if is_primary { Verdict::Reachable } else { said })
}

fn role(
    view: &MemberView,
    member: MemberId,
    primary: Option<MemberId>,
    postgres: Option<&PostgresState>,
) -> Role {
    if view.settings.is_witness(member) {
        return Role::Witness;
    }
    match postgres {
        None => Role::Unknown,
        Some(p) if !p.alive => Role::Down,
        Some(p) => match p.in_recovery {
            Some(false) if primary == Some(member) => Role::Primary,
            // The lease has ended or the snapshot is stale, so the guard may have stopped the instance since its last answer.
            Some(false) if view.primary() == Some(member) => Role::Unknown,
            Some(false) => Role::UnannouncedPrimary,
            Some(true) if p.sealed && view.primary() == Some(member) => Role::Sealed,
            Some(true) => Role::Standby,
            None => Role::Unknown,
        },
    }
}

fn state(view: &MemberView, member: MemberId, postgres: Option<&PostgresState>) -> State {
    if member != view.me() && view.heartbeat(member).is_none() {
        return State::NoHeartbeat;
    }
    // I2: the instance that answers could be any PostgreSQL, so its state is not reported.
    if is_unidentified(view, member) {
        return State::Unidentified;
    }
    match postgres {
        // The last answer is forgotten when the postmaster exits, so an instance that still has one is running.
        Some(p) if !p.alive && p.sealed && p.in_recovery.is_none() => State::StoppedSealed,
        Some(p) if !p.alive => State::NotAnswering,
        Some(p) => match (p.in_recovery, p.streaming) {
            (Some(true), true) if !readiness::cannot_stream(view, member) => State::Streaming,
            (Some(true), _) => State::NotStreaming,
            (Some(false), _) => State::Running,
            (None, _) => State::NoAnswerYet,
        },
        None if view.settings.is_witness(member) => State::Running,
        // The daemon has not probed its PostgreSQL yet.
        None => State::NoAnswerYet,
    }
}

fn member(
    view: &MemberView,
    member: MemberId,
    primary: Option<MemberId>,
    facts: &Facts,
    inputs: &StatusInputs,
) -> Member {
    let me = member == view.me();
    let heartbeat = view.heartbeat(member);
    let postgres = postgres_of(view, member);
    let received = postgres.and_then(|p| p.received);
    let replayed = postgres.and_then(|p| p.replayed);
    let able = if me { Some(view.ability()) } else { heartbeat.map(|h| h.able) };
    let preference = if me { Some(view.preference()) } else { heartbeat.map(Heartbeat::preference) };
    let lease_left = if me {
        let valid_lease = view.leadership.lease.filter(|_| view.lease_is_valid());
        valid_lease.map(|l| Nanos(l.until.nanos_since(view.now)))
    } else {
        reported_lease_end(view, member).map(|end| Nanos(end.nanos_since(view.now)))
    };
    let unelectable = unpromotable(view, member, inputs);
    Member {
        name: view.settings.name(member).to_owned(),
        role: role(view, member, primary, postgres.as_ref()),
        state: match state(view, member, postgres.as_ref()) {
            State::Streaming if inputs.stalls.fault(view, member).is_some() => State::NotStreaming,
            state => state,
        },
        timeline: postgres.and_then(|p| p.timeline).map(|t| t.0),
        receive_lsn: received.map(|l| l.to_string()),
        replay_lsn: replayed.map(|l| l.to_string()),
        lag_bytes: lag_bytes(view, facts, member),
        ahead_bytes: inputs.ahead.get(&member).copied(),
        diverged: is_diverged(view, member),
        replay_backlog_bytes: postgres.as_ref().and_then(backlog),
        priority: preference.filter(|_| !view.settings.is_witness(member)).map(|p| p.priority),
        verdict: verdict_of(view, member).map(SeesPrimary::from),
        term: if me { Some(view.term_seen().0) } else { heartbeat.map(|h| h.term_seen.0) },
        lease_left_ms: lease_left.map(Nanos::as_millis),
        able: able.map(|a| a.is_ok()),
        unable_because: able.and_then(Result::err).map(|why| refusal(&view.settings, member, &why)),
        electable: (me || heartbeat.is_some()).then_some(unelectable.is_none()),
        unelectable_because: unelectable,
        sealed: postgres.map(|p| p.sealed),
        votes: view.settings.votes(member),
        location: view.settings.location(member).unwrap_or_default().to_owned(),
        passive: view.is_passive(member),
        maintenance: plans::maintenance_of(&inputs.plans, view.settings.name(member), inputs.unix_now),
        warmth: if primary == Some(member) { None } else { inputs.warmth.get(&member).copied() },
        data: inputs.data.get(&member).cloned().map(|own| match primary == Some(member) {
            true => DataReport {
                compared_at: inputs.data.values().filter_map(|it| it.compared_at).max(),
                percent: None,
                ..own
            },
            false => own,
        }),
        rejoin: inputs.rejoins.under_way.get(&member).map(|rejoin| RejoinSeen {
            step: rejoin.step,
            percent: rejoin.progress.map(|p| p.percent()),
            bytes_per_s: rejoin.progress.map(|p| p.bytes_per_s),
            left_s: rejoin.progress.and_then(|p| p.left_s),
            stuck: inputs.rejoins.stuck.contains(&member),
        }),
    }
}
