//! The worker's steps for following an outside primary. The daemon chooses the upstream once the data runs.

use super::worker::{NO_ARCHIVE, Step, Worker};
use anyhow::Context as _;
use pgfo_api::restore::{Goal, InspectRestore, Standing};
use pgfo_events::rejoin::News;
use pgfo_host::exit::Refusal;
use pgfo_host::restore;
use pgfo_operations::client::call::call;
use pgfo_operations::client::{data_members, runtime};
use pgfo_postgres::outside::{self, SLOT_PREFIX, Upstream};
use pgfo_postgres::rejoin::{Phase, Staging, own_setting, set_settings};
use pgfo_postgres::{ConnInfo, Connector, Environment, LinkError, Postmaster, ProbeOutcome};
use pgfo_set_up::access::addresses_of;
use pgfo_set_up::{files, network};
use rustix::process::Signal;
use std::time::Duration;

const ASKED_WITHIN: Duration = Duration::from_secs(10);
/// Ends each rule in `pg_hba.conf` that admits the source's role.
const RULE_MARK: &str = " # while pgfo follows an outside primary";
/// The settings that the daemon changes while the member follows.
const OF_FOLLOWING: [&str; 4] =
    ["primary_conninfo", "primary_slot_name", "wal_receiver_timeout", "wal_retrieve_retry_interval"];

async fn best_server(conninfo: &str) -> anyhow::Result<Upstream> {
    let mut servers = Upstream::all(conninfo)?;
    let (at, _) =
        outside::best(&outside::survey(&servers).await, None).context("no server of the source answers")?;
    Ok(servers.swap_remove(at))
}

impl Worker<'_> {
    pub(super) fn follow(&mut self) -> Result<(), Refusal> {
        let source = &self.order.source;
        // The present copy may be the last one.
        if let Some(conninfo) = &source.conninfo
            && self.open()?.is_some_and(|present| present.id() != self.order.id)
        {
            runtime()?.block_on(best_server(conninfo))?;
        }
        let mut staging = self.staging()?;
        if staging.phase() != Phase::InPlace {
            self.stop()?;
        }
        if staging.phase() == Phase::Fetching {
            match (&source.backup, &source.conninfo) {
                (Some(backup), _) => self.fetch(&mut staging, backup)?,
                (None, conninfo) => {
                    self.copy_server(&mut staging, conninfo.as_deref().context("the order names no source")?)?
                }
            }
            let command = staging.restore_command_of_backup(self.data())?;
            pgfo_host::upgrade::write(&restore::archive_file(self.config), &command, 0o600)?;
            staging.complete()?;
        }
        let archive = restore::followed_archive(self.config, self.order)?;
        let mut settings = Vec::from(NO_ARCHIVE);
        settings.retain(|(name, _)| *name != "restore_command");
        settings.extend([("restore_command", Some(&*archive)), ("primary_conninfo", Some(""))]);
        self.admit_members(source.conninfo.as_deref())?;
        if staging.phase() != Phase::InPlace {
            self.begin(Step::Exchange);
            staging.put_in_place(&settings)?;
        }
        staging.allow_new_tablespaces(false)?;
        self.raise_limits(&staging)?;
        self.reached.system_id = Some(staging.system_id()?);
        self.start()?;
        self.reload()?;
        self.run_sql("SELECT 1").map_err(|why| {
            Refusal::refused(format!(
                "pgfo cannot log in to the source's data on this member ({why:#}): name a superuser of the source in postgres.conninfo"
            ))
        })
    }

    /// Gives the member the source's value of each limit that a standby needs at least as high. The clients need it after the release too.
    fn raise_limits(&mut self, staging: &Staging) -> Result<(), Refusal> {
        let mut needed = staging.limits()?;
        if let Some(conninfo) = &self.order.source.conninfo {
            let (servers, system_id) =
                (Upstream::all(conninfo).context("invalid source")?, staging.system_id()?);
            // The data shows the limits of a source that does not answer, as far as it has been replayed.
            needed.extend(runtime()?.block_on(outside::minimums(&servers, system_id)).unwrap_or_default());
        }
        for (name, value) in needed {
            if own_setting(&self.postgres.bin_directory, self.data(), name)?
                .parse()
                .is_ok_and(|own: u64| own < value)
            {
                self.stop()?;
                set_settings(self.data(), &[(name, Some(&value.to_string()))])?;
                self.reached.notes.push(format!("{name} was raised to the source's {value}"));
            }
        }
        Ok(())
    }

    /// Copies a member that already streams from the source, and otherwise the source itself.
    fn copy_server(&self, staging: &mut Staging, conninfo: &str) -> Result<(), Refusal> {
        let leads = |name: &&str| {
            let standing =
                call(self.config, name, &InspectRestore {}, ASKED_WITHIN).ok().and_then(Result::ok);
            let Some(Standing { order: Some(order), following: Some(following), .. }) = standing else {
                return false;
            };
            order.id == self.order.id && following.is_direct && following.streams
        };
        let leader = data_members(self.config).into_iter().find(leads);
        let leader = leader.map(|name| restore::upstream_of(self.config, name, conninfo)).transpose()?;
        let slot = restore::slot_of(self.config, &self.config.node.name);
        self.begin(Step::Fetch);
        let (upstream, tablespaces) = runtime()?.block_on(async {
            // The copy of a member would inherit its unwritable `pg_tblspc`, and could not link a tablespace there.
            let (upstream, tablespaces) = match leader {
                Some(leader) if leader.tablespaces().await.is_ok_and(|found| found.is_empty()) => {
                    (leader, Vec::new())
                }
                _ => {
                    let server = best_server(conninfo).await?;
                    let found = server
                        .tablespaces()
                        .await
                        .with_context(|| format!("{} refuses a base backup", server.name))?;
                    (server, found)
                }
            };
            upstream
                .create_slot(&slot)
                .await
                .with_context(|| format!("{} refuses the slot {slot}", upstream.name))?;
            anyhow::Ok((upstream, tablespaces))
        })?;
        let title = format!("copying {}", upstream.name);
        let mut show = |news| {
            if let News::Progress(progress) = news {
                self.show(&format!(
                    "{title}, {} %, {} MB/s",
                    progress.percent(),
                    progress.bytes_per_s / 1_000_000
                ));
            }
        };
        Ok(self
            .lock
            .shared_with(|| staging.fetch_from_server(upstream.conninfo(), &slot, &tablespaces, &mut show))?)
    }

    /// Lets the other members stream with the role of the source's connection string, because the source's data lacks pgfo's roles.
    /// Without a connection string, those rules are removed.
    pub(super) fn admit_members(&self, source: Option<&str>) -> Result<(), Refusal> {
        if self.order.source.conninfo.is_none() {
            return Ok(());
        }
        let mut rules = String::new();
        if let Some(source) = source {
            let login = ConnInfo::parse(source, &Environment::default()).context("invalid source")?;
            let role = login.user();
            let members =
                self.config.membership.data_members().filter_map(|(_, member)| addresses_of(member));
            // The method `md5` also accepts a SCRAM verifier. A name that cannot be quoted leaves each member with the source.
            for address in members
                .flatten()
                .filter(|address| !address.is_unspecified() && !role.contains(['"', '\n', '\r']))
            {
                rules.push_str(&format!(
                    "host replication \"{role}\" {} md5{RULE_MARK}\n",
                    network::single(address)
                ));
            }
        }
        let file = own_setting(&self.postgres.bin_directory, self.data(), "hba_file")?;
        files::change(file.as_ref(), |text| {
            let lines = text.split_inclusive(|byte| *byte == b'\n');
            let others = lines.filter(|line| !line.trim_ascii_end().ends_with(RULE_MARK.as_bytes()));
            rules.bytes().chain(others.flatten().copied()).collect()
        })?;
        self.reload()
    }

    fn reload(&self) -> Result<(), Refusal> {
        let running = Postmaster::open(self.data()).ok();
        Ok(running.map_or(Ok(()), |it| it.signal(Signal::HUP)).context("could not reload PostgreSQL")?)
    }

    fn run_sql(&self, sql: &str) -> anyhow::Result<()> {
        let connector =
            Connector::new(ConnInfo::parse(self.postgres.conninfo.expose(), &Environment::of_process())?)?;
        runtime()?.block_on(async {
            let deadline = tokio::time::Instant::now() + ASKED_WITHIN;
            Ok(connector.open(None, deadline).await?.rows(sql, deadline).await.map(drop)?)
        })
    }

    /// Gives the member its own upstream again.
    pub(super) fn stop_following(&self, staging: &Staging) -> Result<(), Refusal> {
        if staging.phase() != Phase::InPlace {
            return Ok(());
        }
        staging.remove_dropped_tablespaces()?;
        let former: Vec<_> =
            OF_FOLLOWING.map(|name| staging.former_setting(name)).into_iter().collect::<Result<_, _>>()?;
        let former = OF_FOLLOWING.into_iter().zip(former.iter().map(Option::as_deref));
        set_settings(self.data(), &Vec::from_iter(former.chain([("restore_command", Some(""))])))?;
        self.reload()
    }

    /// Drops the slots with which other members have followed this one.
    pub(super) fn drop_hosted_slots(&mut self) -> Result<(), Refusal> {
        if !crate::rejoin::instance::runs(self.data())? {
            self.start()?;
        }
        let slots = format!("FROM pg_replication_slots WHERE starts_with(slot_name, '{SLOT_PREFIX}')");
        let sql = format!(
            "SELECT pg_terminate_backend(active_pid, 5000) {slots}; SELECT pg_drop_replication_slot(slot_name) {slots}"
        );
        Ok(self.run_sql(&sql).context("could not drop the slots of the other members")?)
    }

    pub(super) fn drop_slot_at_source(&mut self) -> Result<(), Refusal> {
        let Some(conninfo) = &self.order.source.conninfo else { return Ok(()) };
        let (slot, runtime) = (restore::slot_of(self.config, &self.config.node.name), runtime()?);
        for server in Upstream::all(conninfo).context("invalid source")? {
            // A release expects the source to be stopped, and mentions its slots anyway.
            let is_expected = |why: &LinkError| {
                self.order.goal == Goal::Settle && !matches!(why.outcome, ProbeOutcome::OtherServerError(_))
            };
            if let Some(why) = runtime.block_on(server.drop_slot(&slot)).err().filter(|why| !is_expected(why))
            {
                let note = format!(
                    "if {} has the slot {slot}, drop it, because it retains WAL; pgfo could not: {why}",
                    server.name
                );
                self.reached.notes.push(note);
            }
        }
        Ok(())
    }
}
