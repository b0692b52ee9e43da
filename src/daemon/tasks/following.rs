//! Keeps this member streaming from a cluster that pgfo does not manage. One member streams from the source, and the others from that
//! member. They need no agreement about which, because none is promoted (B4): for a moment, two may stream from the source.

use super::archive_watch::rows;
use super::runner::Context;
use crate::calls::Calls;
use crate::settings;
use anyhow::Context as _;
use pgfo_api::restore::{Following, InspectRestore, Order};
use pgfo_config::Config;
use pgfo_events::{Lsn, Timeline};
use pgfo_host::credential_files::off_thread;
use pgfo_host::restore;
use pgfo_postgres::outside::{self, SLOT_PREFIX, Upstream};
use pgfo_postgres::rejoin::{ends_with_shutdown, set_settings};
use pgfo_postgres::{Link, ProbeOutcome, newer_timeline_in_wal};
use pgfo_story::grouped;
use pgfo_system::finding::{Check, Finding};
use slog::{info, warn};
use std::time::Duration;
use tokio::time::Instant;

const ASKED_WITHIN: Duration = Duration::from_secs(1);
/// How often a member that streams from the source looks for a newer primary there.
const SURVEY_INTERVAL: Duration = Duration::from_secs(3);
/// How often the source's settings are compared, and a slot that could not be dropped is tried again.
const REVIEW_INTERVAL: Duration = Duration::from_secs(20);
/// A stream that is interrupted for longer is reported.
const BREAK_MAX: Duration = Duration::from_secs(5);
/// The longest time without a message from the upstream. The default leaves a member with a lost host for a minute.
const RECEIVER_TIMEOUT: &str = "10s";

const LOCAL: &str = "SELECT system_identifier, coalesce(status = 'streaming', false), \
    greatest(received_tli, timeline_id, min_recovery_end_timeline), \
    greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()), pg_last_wal_replay_lsn(), latest_end_lsn, \
    pg_is_wal_replay_paused(), current_setting('primary_conninfo'), current_setting('restore_command') \
    FROM pg_control_system(), pg_control_checkpoint(), pg_control_recovery() LEFT JOIN pg_stat_wal_receiver ON true";

/// The state of the local standby.
struct Local {
    system_id: u64,
    streams: bool,
    timeline: Timeline,
    received: Lsn,
    replayed: Lsn,
    /// The end of the upstream's WAL.
    upstream_end: Option<Lsn>,
    is_paused: bool,
    conninfo: String,
    restore_command: String,
}

impl Local {
    async fn read(link: &Link, config: &Config) -> anyhow::Result<Self> {
        let row = <[String; 9]>::try_from(rows(link, LOCAL).await?.concat()).ok();
        let [system_id, streams, timeline, received, replayed, end, paused, conninfo, restore_command] =
            row.context("PostgreSQL returned no result")?;
        // Without a WAL receiver, only `pg_wal` shows a timeline that began after the last restartpoint.
        let known = Timeline(timeline.parse()?);
        let data = config.postgres.as_ref().context("a witness follows nothing")?.data_directory.clone();
        let newer = off_thread(move || Ok(newer_timeline_in_wal(&data, known)?)).await?;
        let lsn = |text: String| text.parse::<Lsn>().ok();
        Ok(Self {
            system_id: system_id.parse::<i64>()?.cast_unsigned(),
            streams: streams == "t",
            timeline: newer.unwrap_or(known),
            received: lsn(received).context("PostgreSQL has replayed no WAL")?,
            replayed: lsn(replayed).context("PostgreSQL has replayed no WAL")?,
            upstream_end: lsn(end),
            is_paused: paused == "t",
            conninfo,
            restore_command,
        })
    }
}

type Peers = Vec<(String, Following)>;

#[derive(Default)]
pub(super) struct Follower {
    state: Following,
    /// The timeline of `state.source_end`.
    source_timeline: Timeline,
    surveyed_at: Option<Instant>,
    reviewed_at: Option<Instant>,
    broken_since: Option<Instant>,
    /// Since when no member has streamed from the source.
    leaderless_since: Option<Instant>,
    /// Why the member does not stream.
    trouble: Option<Finding>,
    lost_slot: Option<Finding>,
    of_settings: Vec<Finding>,
    /// The servers and the slots that were in use at the source when all others had been dropped.
    tidied_for: Option<Vec<(String, String)>>,
}

fn is_due(last: &mut Option<Instant>, interval: Duration) -> bool {
    last.take_if(|at| at.elapsed() >= interval);
    last.is_none() && last.replace(Instant::now()).is_none()
}

impl Follower {
    pub(super) fn state(&self) -> Following {
        self.state.clone()
    }

    pub(super) fn describe(&self) -> String {
        let lag = self.state.lag_bytes.map(|bytes| format!(", {} bytes behind the source", grouped(bytes)));
        match &self.state.upstream {
            Some(upstream) if self.state.streams => {
                format!("streams from {upstream}{}", lag.unwrap_or_default())
            }
            Some(upstream) => format!("waits for {upstream}{}", lag.unwrap_or_default()),
            None => "waits for the source's WAL".to_owned(),
        }
    }

    pub(super) async fn round(
        &mut self,
        context: &Context,
        calls: &Calls,
        config: &Config,
        order: &Order,
    ) -> anyhow::Result<Vec<Finding>> {
        // The others must not choose a member whose PostgreSQL has failed.
        self.state.streams = false;
        let me = context.view.borrow().me();
        let link = context.link(me).await?;
        let local = Local::read(&link, config).await?;
        let mut settings = Vec::new();
        let archive = restore::followed_archive(config, order)?;
        settings.extend((local.restore_command != archive).then_some(("restore_command", archive)));
        if let Some(conninfo) = &order.source.conninfo {
            let (peers, servers) = (peers(context, calls, config).await, Upstream::all(conninfo)?);
            let slot = restore::slot_of(config, &config.node.name);
            self.state.streams = local.streams;
            if let Some((upstream, is_direct)) =
                self.choose(config, conninfo, &local, &peers, &servers).await?
            {
                let wanted = restore::primary_conninfo(config, &upstream);
                self.attach(context, &upstream, &slot, &local, wanted == local.conninfo).await;
                self.state.is_direct = is_direct;
                if wanted != local.conninfo {
                    self.state.streams = false;
                    settings.extend([("primary_conninfo", wanted), ("primary_slot_name", slot)]);
                    settings.push(("wal_receiver_timeout", RECEIVER_TIMEOUT.to_owned()));
                    settings.push(("wal_retrieve_retry_interval", "1s".to_owned()));
                }
            }
            self.measure(&local, &peers);
            let is_review_due = is_due(&mut self.reviewed_at, REVIEW_INTERVAL);
            if is_review_due {
                self.compare_settings(&link, &servers, local.system_id).await?;
            }
            self.drop_unused_slots(&link, config, &peers, &servers, is_review_due).await?;
        }
        if !settings.is_empty() {
            let data = config.postgres.as_ref().context("a witness follows nothing")?.data_directory.clone();
            off_thread(move || {
                Ok(set_settings(
                    &data,
                    &Vec::from_iter(settings.iter().map(|(name, value)| (*name, Some(&**value)))),
                )?)
            })
            .await?;
            rows(&link, "SELECT pg_reload_conf()").await?;
        }
        Ok(self.findings(&local))
    }

    /// Returns the upstream and whether it belongs to the source, unless the member should stay as it is.
    async fn choose(
        &mut self,
        config: &Config,
        conninfo: &str,
        local: &Local,
        peers: &Peers,
        servers: &[Upstream],
    ) -> anyhow::Result<Option<(Upstream, bool)>> {
        let is_first =
            |name: &str| !(self.state.is_direct && local.streams) || name < config.node.name.as_str();
        let leaders = peers.iter().filter(|(name, peer)| peer.is_direct && peer.streams && is_first(name));
        if let Some(name) = leaders.map(|(name, _)| name).min() {
            self.leaderless_since = None;
            if local.streams && self.state.upstream.as_ref() == Some(name) {
                return Ok(None);
            }
            let member = restore::upstream_of(config, name, conninfo)?;
            // A member that lacks the needed WAL, or refuses the login, is passed over.
            if member.try_stream(local.timeline, local.received).await.is_ok() {
                return Ok(Some((member, false)));
            }
        }
        // A member whose upstream is changing to another server of the source would only be back a moment later.
        let has_leader =
            peers.iter().any(|(name, peer)| peer.is_direct && self.state.upstream.as_ref() == Some(name));
        if local.streams
            && has_leader
            && self.leaderless_since.get_or_insert_with(Instant::now).elapsed() < BREAK_MAX
        {
            return Ok(None);
        }
        if local.streams && self.state.is_direct && !is_due(&mut self.surveyed_at, SURVEY_INTERVAL) {
            return Ok(None);
        }
        let answers = outside::survey(servers).await;
        let Some((at, server)) = outside::best(&answers, Some(local.system_id)) else {
            let reasons = servers.iter().zip(&answers).map(|(server, answer)| match answer {
                Ok(_) => format!("{} belongs to another cluster", server.name),
                Err(why) => format!("{}: {}", server.name, why.outcome),
            });
            let what = format!(
                "no server of the source can be followed ({})",
                reasons.collect::<Vec<_>>().join(", ")
            );
            let remedy =
                "pgfo keeps trying, and promotes nothing; to name other servers, run `pgfo follow CONNINFO`";
            self.trouble = Some(Finding::new(Check::Restore, what, remedy));
            return Ok(None);
        };
        self.note_source(server.timeline, server.flushed);
        Ok(Some((servers[at].clone(), true)))
    }

    /// Prepares the upstream for the WAL receiver, and finds out why that does not stream.
    async fn attach(
        &mut self,
        context: &Context,
        upstream: &Upstream,
        slot: &str,
        local: &Local,
        is_configured: bool,
    ) {
        let name = &upstream.name;
        if self.state.upstream.replace(name.clone()).as_ref() != Some(name) {
            info!(context.logger, "following another server"; "upstream" => name);
            self.lost_slot = None;
        }
        if is_configured && local.streams {
            return;
        }
        let created = upstream.create_slot(slot).await;
        if is_configured && matches!(created, Ok(true)) {
            warn!(context.logger, "the upstream has lost this member's slot, which was created again"; "upstream" => name);
            let what = format!("{name} has lost the slot {slot}, and pgfo has created it again");
            let remedy = "keep the source's manager from dropping it, in Patroni with ignore_slots";
            self.lost_slot = Some(Finding::new(Check::Restore, what, remedy).hint_if(true));
        }
        const REBUILD: &str = "take a new copy with `pgfo follow --rebuild`";
        let (what, remedy) = match (created, upstream.try_stream(local.timeline, local.received).await) {
            (Err(why), _) => (format!("{name} refuses the slot {slot}: {why}"), "correct that at the source"),
            (_, Err(why)) if why.is_missing_file() => (
                format!("{name} has removed WAL that this member needs, because no slot retained it"),
                REBUILD,
            ),
            (_, Err(why)) => (
                format!("{name} cannot continue this member's WAL: {why}"),
                "if a failover of the source has lost WAL that this member has, take a new copy with `pgfo follow --rebuild`",
            ),
            (_, Ok(())) => (format!("this member does not stream from {name}"), "see PostgreSQL's log"),
        };
        self.trouble = Some(Finding::new(Check::Restore, what, remedy));
    }

    fn note_source(&mut self, timeline: Timeline, end: Lsn) {
        if (timeline, Some(end)) > (self.source_timeline, self.state.source_end) {
            self.source_timeline = timeline;
            self.state.source_end = Some(end);
        }
    }

    fn measure(&mut self, local: &Local, peers: &Peers) {
        let leader = peers.iter().find(|(name, _)| self.state.upstream.as_ref() == Some(name));
        let end = local.upstream_end.max(leader.and_then(|(_, peer)| peer.source_end));
        if let Some(end) = end.filter(|end| local.streams && *end > Lsn(0)) {
            self.note_source(local.timeline, end);
        }
        self.state.lag_bytes = self.state.source_end.map(|end| end.bytes_since(local.replayed));
        if self.state.streams {
            self.broken_since = None;
            self.trouble = None;
        } else {
            self.broken_since.get_or_insert_with(Instant::now);
        }
    }

    async fn compare_settings(
        &mut self,
        link: &Link,
        servers: &[Upstream],
        system_id: u64,
    ) -> anyhow::Result<()> {
        // A source that does not answer is reported as such.
        let Some(minimums) = outside::minimums(servers, system_id).await else { return Ok(()) };
        self.of_settings.clear();
        for (name, theirs) in minimums {
            let sql = format!("SELECT 1 WHERE current_setting('{name}')::bigint < {theirs}");
            if !rows(link, &sql).await?.is_empty() {
                let what = format!(
                    "{name} is lower here than the source's {theirs}, so replay stops where the source has raised it"
                );
                let remedy = "run `pgfo follow`, which raises it and restarts PostgreSQL";
                self.of_settings.push(Finding::new(Check::Restore, what, remedy));
            }
        }
        Ok(())
    }

    /// A member that streams from the source drops this cluster's other slots there. Any other member drops those that it hosts.
    async fn drop_unused_slots(
        &mut self,
        link: &Link,
        config: &Config,
        peers: &Peers,
        servers: &[Upstream],
        is_review_due: bool,
    ) -> anyhow::Result<()> {
        if !self.state.streams {
            return Ok(());
        }
        if !self.state.is_direct {
            let sql = format!(
                "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE starts_with(slot_name, '{SLOT_PREFIX}') AND NOT active"
            );
            return rows(link, &sql).await.map(drop);
        }
        let all = peers.iter().map(|(name, peer)| (name, peer)).chain([(&config.node.name, &self.state)]);
        let direct = all.filter(|(_, member)| member.is_direct);
        let used: Vec<_> = direct
            .filter_map(|(name, member)| Some((member.upstream.clone()?, restore::slot_of(config, name))))
            .collect();
        if self.tidied_for.as_ref().map_or(!is_review_due, |before| *before == used) {
            return Ok(());
        }
        let mut is_tidy = true;
        for (server, answer) in servers.iter().zip(outside::survey(servers).await) {
            is_tidy &= answer.is_ok();
            for (_, member) in config.membership.data_members() {
                let pair = (server.name.clone(), restore::slot_of(config, &member.name));
                if answer.is_ok() && !used.contains(&pair) {
                    is_tidy &= server.drop_slot(&pair.1).await.is_ok();
                }
            }
        }
        self.tidied_for = is_tidy.then_some(used);
        Ok(())
    }

    fn findings(&self, local: &Local) -> Vec<Finding> {
        let is_broken = self.broken_since.is_some_and(|since| since.elapsed() > BREAK_MAX);
        let paused = local.is_paused.then(|| {
            let remedy = "if the source has raised a limit such as max_connections, run `pgfo follow`; otherwise run SELECT pg_wal_replay_resume()";
            Finding::new(Check::Restore, "replay is paused", remedy)
        });
        let trouble = if is_broken { self.trouble.clone() } else { None };
        trouble
            .into_iter()
            .chain(paused)
            .chain(self.lost_slot.clone())
            .chain(self.of_settings.clone())
            .collect()
    }
}

/// Returns how the other members follow, as far as they answer.
async fn peers(context: &Context, calls: &Calls, config: &Config) -> Peers {
    let mut found = Vec::new();
    for (id, member) in config.membership.data_members().filter(|(_, member)| member.name != config.node.name)
    {
        if context.view.borrow().reaches(id)
            && let Ok(standing) = calls.ask(id, &InspectRestore {}, ASKED_WITHIN).await
        {
            found.extend(standing.following.map(|following| (member.name.clone(), following)));
        }
    }
    found
}

/// B5: returns why this member may lack commits of the source. `known_end` is the furthest position that the source was seen at.
pub(super) async fn doubt_about_end(
    config: Config,
    known_end: Option<Lsn>,
) -> anyhow::Result<Option<String>> {
    let own = config.clone();
    let (order, connector) = off_thread(move || Ok((restore::order(&own)?, settings::local(&own)?))).await?;
    let Some(conninfo) = order.and_then(|it| it.source.conninfo) else {
        return Ok(Some(
            "an archive does not show whether the source has stopped, and lacks its last WAL segment"
                .to_owned(),
        ));
    };
    let servers = Upstream::all(&conninfo)?;
    for (Upstream { name, .. }, answer) in servers.iter().zip(outside::survey(&servers).await) {
        return Ok(Some(match answer {
            Err(why) if why.outcome == ProbeOutcome::Refused => continue,
            Ok(server) if server.in_recovery => {
                format!("the source's standby {name} still runs, and its manager could promote it: stop it")
            }
            Ok(_) => format!(
                "the source's primary {name} still runs: stop its standbys, and then shut it down cleanly"
            ),
            Err(why) => format!(
                "{name} may still run ({}): if it is gone for good, name the other servers with `pgfo follow CONNINFO`",
                why.outcome
            ),
        }));
    }
    let link = connector.context("a witness follows nothing")?.open(None, super::runner::deadline()).await?;
    let Local { timeline, received, replayed, .. } = Local::read(&link, &config).await?;
    let me = config.node.name;
    if let Some(end) = known_end.max(Some(received)).filter(|end| *end > replayed) {
        return Ok(Some(format!("{me} has replayed the source's WAL only up to {replayed} of {end}")));
    }
    let postgres = config.postgres.context("a witness follows nothing")?;
    let is_complete = off_thread(move || {
        Ok(ends_with_shutdown(&postgres.bin_directory, &postgres.data_directory, timeline, replayed)?)
    })
    .await?;
    Ok((!is_complete).then(|| {
        format!(
            "the WAL of {me} ends at {replayed}, but not with a clean shutdown of the source: start the source's primary, wait until \
             {me} streams, and shut it down again"
        )
    }))
}
