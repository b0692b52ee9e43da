//! Brings the logins between the members to TLS with channel binding. A data member switches `ssl` on, and every member demands the
//! proof of each PostgreSQL instance that has given it once. Only that instance's own daemon can release the others from the demand.

use super::edits::Edits;
use super::runner::{Context, Task, deadline};
use crate::calls::Calls;
use crate::settings;
use actix::Addr;
use pgfo_actors::{PostgresController, ReplaceReceiver};
use pgfo_api::call::{Access, Call};
use pgfo_config::{Config, Member, Postgres, Protected};
use pgfo_events::MemberId;
use pgfo_postgres::rejoin::{RejoinState, rejoin_state};
use pgfo_postgres::{ConnInfo, Environment, LinkError, Postmaster, ProbeOutcome, Protection};
use pgfo_set_up::conf_file::{self, AUTO_CONF};
use pgfo_set_up::files::Owner;
use pgfo_set_up::ssl::{Obstacle, Situation, keep_certificate};
use pgfo_set_up::transfer::Target;
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::runbook::Heading;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use slog::info;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(10);
/// The interval during the daemon's first [`REFUSED_INTERVAL`], while a proof is missing.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
/// A refused login and a trial start are repeated only at this interval, because they are logged or costly.
const REFUSED_INTERVAL: Duration = Duration::from_secs(60);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A restarted WAL receiver continues at the replay position. With more WAL than this to replay, commits could wait for it.
const MAY_RESTART: &str = "SELECT 1 WHERE NOT EXISTS (SELECT FROM pg_stat_wal_receiver) \
 OR pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn() <= 16 * 1024 * 1024";

/// Asks whether the member's PostgreSQL admits the members only without TLS or without channel binding.
#[derive(Serialize, Deserialize)]
struct LacksProof {}

impl Call for LacksProof {
    const NAME: &'static str = "lacks-proof";
    const ACCESS: Access = Access::Open;
    type Reply = bool;
}

pub(crate) struct ProtectionTask {
    calls: Calls,
    controller: Option<Addr<PostgresController>>,
    /// Tells the main loop that the stored names have changed.
    stored: Arc<Notify>,
    started: Instant,
    is_complete: bool,
    target: Option<Target>,
    edits: Edits,
    /// The files as they were last settled, and why and since when `ssl` stays off.
    settled: Option<(Situation, bool)>,
    obstacle: Option<(Finding, Instant)>,
    /// The members that have refused a protected login, each with the time and the reason.
    refused: BTreeMap<String, (Instant, String)>,
    /// The members that lacked the proof in the previous round. A reload or a rejoin can cause that for a moment.
    lacking: BTreeSet<String>,
    /// For each member, the time of the PostgreSQL configuration with which it last had the proof.
    confirmed: BTreeMap<String, i64>,
    receiver_refused: Option<(Instant, String)>,
    /// The value of `primary_conninfo` that was last found both in the files and in effect.
    receiver: Option<String>,
    /// When the local PostgreSQL last loaded its configuration. A reload may remove an obstacle.
    loaded: i64,
}

impl ProtectionTask {
    pub(crate) fn new(
        context: &Context,
        calls: Calls,
        controller: Option<Addr<PostgresController>>,
        stored: Arc<Notify>,
    ) -> Self {
        let config = context.config.clone();
        calls.serve(move |_, LacksProof {}| {
            let config = config.borrow().clone();
            async move { Ok(lacks_proof(&config).await) }
        });
        Self {
            calls,
            controller,
            stored,
            started: Instant::now(),
            is_complete: false,
            target: None,
            edits: Edits::new(),
            settled: None,
            obstacle: None,
            refused: BTreeMap::new(),
            lacking: BTreeSet::new(),
            confirmed: BTreeMap::new(),
            receiver_refused: None,
            receiver: None,
            loaded: 0,
        }
    }

    /// Keeps `ssl` on in the running instance.
    async fn keep_ssl(
        &mut self,
        context: &Context,
        config: &Config,
        postgres: &Postgres,
    ) -> anyhow::Result<()> {
        let is_due = self.obstacle.as_ref().is_some_and(|(_, at)| at.elapsed() >= REFUSED_INTERVAL);
        let (target, settled) = (self.target.clone(), self.settled.clone().filter(|_| !is_due));
        let (postgres, log, me) = (postgres.clone(), config.log.directory.clone(), config.node.name.clone());
        let primary = context.view.borrow().primary();
        let has_had_tls = |(id, it): (MemberId, &Member)| {
            (id == config.me() || Some(id) == primary) && config.membership.protected.bound.contains(&it.name)
        };
        let (is_usual, edits) = (config.membership.data_members().any(has_had_tls), self.edits.clone());
        let settling = blocking(move || -> anyhow::Result<_> {
            let data = &postgres.data_directory;
            keep_certificate(&log, &me)?;
            let Ok(postmaster) = Postmaster::open(data) else { return Ok(None) };
            if rejoin_state(&log)? != RejoinState::Free {
                return Ok(None);
            }
            let target =
                target.map_or_else(|| Target::find(data, &postgres.bin_directory, Owner::of(data)?), Ok)?;
            edits.watch(&target.config_file);
            // Other checks report files that PostgreSQL cannot read either.
            let now = Situation::read(&target, &log).ok().map(|it| (it, is_usual));
            let Some(now) = now.filter(|now| settled.as_ref() != Some(now)) else { return Ok(None) };
            let outcome = now.0.settle(&target, &me, is_usual);
            if matches!(outcome, Ok(true)) {
                postmaster.signal(Signal::HUP)?;
            }
            Ok(Some((target, now, outcome)))
        });
        let Some((target, now, outcome)) = settling.await? else { return Ok(()) };
        if matches!(outcome, Ok(true)) {
            info!(
                context.logger,
                "changed pgfo's TLS settings of PostgreSQL, and reloaded its configuration"
            );
        }
        let finding = |why: anyhow::Error| {
            let remedy = why
                .downcast_ref::<Obstacle>()
                .map_or("correct that, and pgfo switches ssl on", |it| it.remedy);
            unprotected(&format!("{why:#}"), remedy)
        };
        // What was read before a change would make the same damage look settled.
        (self.target, self.settled) = (Some(target), (!matches!(outcome, Ok(true))).then_some(now));
        self.obstacle = outcome.err().map(|why| (finding(why), Instant::now()));
        Ok(())
    }

    /// Returns whether this member demands the proof of `member` from now on.
    async fn demands(
        &mut self,
        context: &Context,
        config: &Config,
        (id, member): (MemberId, &Member),
    ) -> bool {
        let (name, is_me) = (&member.name, id == config.me());
        let is_demanded = config.membership.protected.bound.contains(name);
        let Some(login) = login(config, member, Some(Protection::Binding)) else { return is_demanded };
        let streams = streams(config);
        if is_demanded {
            let loaded = context.view.borrow().readiness_of(id).map_or(0, |it| it.loaded);
            if !is_refused(context, config) && self.confirmed.get(name) == Some(&loaded) {
                return true;
            }
            let answer = self.confirms_lack(config, id).await;
            if answer == Some(false) {
                self.confirmed.insert(name.clone(), loaded);
            }
            let lacks = answer == Some(true)
                && log_in(&login, true, streams).await.is_err_and(|why| is_refusal(&why));
            let lacked = self.lacking.remove(name);
            self.lacking.extend((lacks && !lacked).then(|| name.clone()));
            return !(lacks && lacked);
        }
        let is_early = self.started.elapsed() < INTERVAL;
        if !is_early && self.refused.get(name).is_some_and(|(at, _)| at.elapsed() < REFUSED_INTERVAL) {
            return false;
        }
        let outcome = log_in(&login, true, streams).await;
        self.refused.remove(name);
        // A missing TLS involves no login, and may end at any moment.
        if let Some(why) = outcome
            .as_ref()
            .err()
            .filter(|why| why.outcome == ProbeOutcome::AuthenticationFailed || is_me && is_refusal(why))
        {
            let what = if is_me && lacks_proof(config).await { why.detail.clone() } else { String::new() };
            self.refused.insert(name.clone(), (Instant::now(), what));
        }
        outcome.is_ok()
    }

    /// Returns whether the member's own daemon finds that its PostgreSQL lacks the proof, if it answers.
    async fn confirms_lack(&self, config: &Config, id: MemberId) -> Option<bool> {
        match id == config.me() {
            true => Some(lacks_proof(config).await),
            false => self.calls.ask(id, &LacksProof {}, CALL_TIMEOUT).await.ok(),
        }
    }

    /// Returns whether a member without the proof also has to be released from the demand for SCRAM.
    async fn lacks_scram(&self, config: &Config, (id, member): (MemberId, &Member)) -> bool {
        let is_released = config.membership.protected.without_scram.contains(&member.name);
        let Some(login) = login(config, member, Some(Protection::Scram)) else { return false };
        match log_in(&login, true, streams(config)).await {
            Ok(()) => false,
            Err(why) => is_released || is_refusal(&why) && self.confirms_lack(config, id).await == Some(true),
        }
    }

    /// Makes the WAL receiver demand the same of its upstream as this member does, and returns why it does not.
    async fn bind_receiver(
        &mut self,
        context: &Context,
        config: &Config,
        postgres: &Postgres,
    ) -> anyhow::Result<Option<Finding>> {
        let (Some(controller), Some(target)) = (&self.controller, &self.target) else { return Ok(None) };
        let (data, main) = (postgres.data_directory.clone(), target.config_file.clone());
        let reading = blocking(move || {
            let files =
                [main, data.join(AUTO_CONF)].into_iter().filter(|_| data.join("standby.signal").exists());
            let mut lines = files.flat_map(|file| conf_file::assignments(&file).unwrap_or_default());
            anyhow::Ok(lines.rfind(|it| it.name == "primary_conninfo").map(|it| it.value))
        });
        let Some(stored) = reading.await?.filter(|it| !pgfo_postgres::outside::is_following(it)) else {
            return Ok(None);
        };
        let Ok(receiver) = ConnInfo::parse(&stored, &Environment::of_process()) else { return Ok(None) };
        let leads_there = |member: &&Member| {
            let text = login(config, member, None).unwrap_or_default();
            ConnInfo::parse(&text, &Environment::of_process())
                .is_ok_and(|it| matches!(receiver.hosts(), [host] if it.has_server(&host.name, host.port)))
        };
        // Another name, a proxy or a list of hosts stands for the primary.
        let primary = context.view.borrow().primary().filter(|it| *it != config.me() && !stored.is_empty());
        let primary = config.membership.data_members().find(|it| Some(it.0) == primary).map(|it| it.1);
        let Some(upstream) = config.membership.data_members().map(|(_, it)| it).find(leads_there).or(primary)
        else {
            return Ok(None);
        };
        let binds = config.membership.protected.bound.contains(&upstream.name)
            && login(config, upstream, Some(Protection::Binding)).is_some();
        let after = ConnInfo::receiver_with_binding(&stored, binds).unwrap_or_else(|| stored.clone());
        if after == stored && self.receiver.as_ref() == Some(&stored) {
            return Ok(None);
        }
        // Other checks report an instance that does not answer.
        let Ok(link) = context.connect(config.me()).await else { return Ok(None) };
        // A change that timed out may have reached the file, but not the running instance.
        let shown = link.rows("SELECT current_setting('primary_conninfo')", deadline()).await?;
        let before: String = shown.into_iter().flatten().flatten().collect();
        self.receiver = (before == stored).then_some(stored);
        // Any other difference is the operator's, who decides when it takes effect.
        if ConnInfo::receiver_with_binding(&before, binds).as_ref() != Some(&after) {
            return Ok(None);
        }
        let finding = |why: &str, remedy| {
            let what = format!(
                "the WAL receiver does not demand TLS and channel binding of {}: {why}",
                upstream.name
            );
            binds.then_some(Finding::new(Check::Unprotected, what, remedy))
        };
        // The receiver may have a role of its own.
        if self.receiver_refused.as_ref().is_none_or(|(at, _)| at.elapsed() >= REFUSED_INTERVAL) {
            self.receiver_refused = match log_in(&after, false, true).await {
                Err(why) if !is_refusal(&why) => return Ok(None),
                Err(why) if why.outcome == ProbeOutcome::TlsFailed => {
                    return Ok(finding(&why.detail, "let primary_conninfo name a server with TLS"));
                }
                outcome => outcome.err().map(|why| (Instant::now(), why.detail)),
            };
        }
        if let Some((_, why)) = &self.receiver_refused {
            return Ok(finding(why, "give its role a SCRAM password, and admit it with scram-sha-256"));
        }
        if link.rows(MAY_RESTART, deadline()).await?.is_empty() {
            let remedy = "pgfo makes the change once replay has caught up, or after `pgfo restart` there";
            return Ok(finding("the change would interrupt it", remedy).map(|it| it.hint_if(true)));
        }
        controller.send(ReplaceReceiver { before, after }).await?;
        Ok(None)
    }
}

impl Task for ProtectionTask {
    const NAME: &'static str = "protection of logins";

    fn interval(&self) -> Duration {
        if !self.is_complete && self.started.elapsed() < REFUSED_INTERVAL { FIRST_INTERVAL } else { INTERVAL }
    }

    /// A tool that rewrites `postgresql.conf` may drop pgfo's line, which switches `ssl` off.
    async fn woken(&mut self) {
        self.edits.next().await;
    }

    fn failed(why: &str) -> Finding {
        unprotected(why, "the daemon keeps trying").hint_if(true)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let config = context.config.borrow().clone();
        let before = &config.membership.protected;
        // Such members have no network between them. Those of a supervisor can get other addresses at their next start.
        let is_local = config.membership.members().iter().all(|it| it.removed || it.address.is_loopback());
        if is_local && before.is_empty() && std::env::var_os(pgfo_system::os::BOOT_VARIABLE).is_none() {
            self.is_complete = true;
            return Ok(Vec::new());
        }
        let loaded = context.view.borrow().readiness_of(config.me()).map_or(0, |it| it.loaded);
        if std::mem::replace(&mut self.loaded, loaded) != loaded {
            self.refused.remove(&config.node.name);
            self.settled.take_if(|_| self.obstacle.is_some());
        }
        let is_wanted = login(&config, config.this_member(), Some(Protection::Binding)).is_some();
        if let Some(postgres) = config.postgres.as_ref().filter(|_| is_wanted) {
            self.keep_ssl(context, &config, postgres).await?;
        }
        let mut now = Protected::default();
        for member in config.membership.data_members() {
            if self.demands(context, &config, member).await {
                now.bound.insert(member.1.name.clone());
            }
        }
        let is_doubtful = now != *before || is_refused(context, &config);
        for member in config
            .membership
            .data_members()
            .filter(|it| is_doubtful && !now.bound.is_empty() && !now.bound.contains(&it.1.name))
        {
            if self.lacks_scram(&config, member).await {
                now.without_scram.insert(member.1.name.clone());
            }
        }
        self.is_complete = config
            .membership
            .data_members()
            .all(|(_, it)| now.bound.contains(&it.name) || self.refused.contains_key(&it.name));
        if now != *before {
            info!(context.logger, "logins now demand TLS and channel binding of these members";
                "members" => Vec::from_iter(now.bound.iter().map(String::as_str)).join(", "));
            let log = config.log.directory.clone();
            blocking(move || now.store(&log)).await?;
            self.stored.notify_one();
        }
        let Some(postgres) = &config.postgres else { return Ok(Vec::new()) };
        let refusal = self
            .refused
            .get(&config.node.name)
            .filter(|(_, why)| !why.is_empty() && self.started.elapsed() >= INTERVAL);
        let remedy = "give pgfo's roles SCRAM passwords, admit them with scram-sha-256, and use TLS with RSA or the curves P-256 and P-384";
        let own =
            self.obstacle.clone().map(|it| it.0).or_else(|| refusal.map(|(_, why)| unprotected(why, remedy)));
        Ok(own
            .filter(|_| is_wanted)
            .into_iter()
            .chain(self.bind_receiver(context, &config, postgres).await?)
            .collect())
    }
}

fn unprotected(why: &str, remedy: &str) -> Finding {
    Finding::new(
        Check::Unprotected,
        format!("the members cannot demand TLS and channel binding of this PostgreSQL: {why}"),
        remedy,
    )
}

/// Returns this member's login to `member` with exactly this protection, unless the operator has chosen another.
fn login(config: &Config, member: &Member, protection: Option<Protection>) -> Option<String> {
    let plain = member.conninfo.clone()?.with_passfile(config.node.passfile.as_deref());
    let text = settings::login(config, &plain);
    protection.map_or(Some(text.clone()), |it| it.of(&text))
}

/// Tries a session and a replication connection, which `pg_hba.conf` can treat differently.
async fn log_in(text: &str, session: bool, replication: bool) -> Result<(), LinkError> {
    let connector = settings::connector(text).map_err(|why| LinkError::unasked(&why.to_string()))?;
    let has_password = |host| matches!(connector.conninfo().password_for(host), Ok(Some(_)));
    if session && !connector.conninfo().hosts().iter().any(has_password) {
        return Err(LinkError::unasked("only a password can be bound to a channel"));
    }
    if session {
        connector.open(None, deadline()).await?;
    }
    if replication {
        connector.open_replication("pgfo", deadline()).await?;
    }
    Ok(())
}

/// Only the WAL store of a witness may stream.
fn streams(config: &Config) -> bool {
    config.postgres.is_some() || config.active_wal_store().is_some()
}

/// Returns whether the readiness checks have found that one of this member's logins is refused.
fn is_refused(context: &Context, config: &Config) -> bool {
    let view = context.view.borrow();
    let mut own = view.readiness_of(config.me()).into_iter().flat_map(|it| &it.found);
    own.any(|it| Check::of(it).heading() == Heading::LoginRefused)
}

fn is_refusal(error: &LinkError) -> bool {
    matches!(error.outcome, ProbeOutcome::AuthenticationFailed | ProbeOutcome::TlsFailed)
}

/// Returns whether this member's own PostgreSQL refuses the protected login, but accepts the plain one.
async fn lacks_proof(config: &Config) -> bool {
    let own = |protection| login(config, config.this_member(), protection);
    let (Some(bound), Some(plain)) = (own(Some(Protection::Binding)), own(None)) else { return false };
    log_in(&bound, true, true).await.is_err_and(|why| is_refusal(&why))
        && log_in(&plain, true, true).await.is_ok()
}
