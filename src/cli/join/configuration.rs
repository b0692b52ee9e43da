//! Gives the joining host the configuration that the primary has at this moment.

use super::place::{Data, LocalInstallation};
use crate::consent::Consent;
use crate::home::Home;
use crate::migration::Former;
use crate::pipe::say;
use crate::report::{Change, Report};
use crate::{difference, host, keys};
use anyhow::Context as _;
use pgfo_config::{Config, Http, Key, Scope, Sharing};
use pgfo_host::exit::Refusal;
use pgfo_postgres::Postmaster;
use pgfo_postgres::format::auth_file::AuthFile;
use pgfo_set_up::access::Access;
use pgfo_set_up::files::{Owner, USER};
use pgfo_set_up::invitation::Invitation;
use pgfo_set_up::marked::{self, BlockPosition};
use pgfo_set_up::sources::Source;
use pgfo_set_up::transfer::{Plan, Purpose, Snapshot, Target, apply, backup_directory, sections};
use pgfo_set_up::{network, settings, systemd};
use rustix::process::Signal;
use std::net::IpAddr;
use std::path::Path;

/// The primary's configuration, and what this host needs to take it over.
pub(crate) struct PrimaryConfiguration {
    snapshot: Snapshot,
    sharing: Sharing,
    member: String,
    /// The host and the port at which the members reach this host's PostgreSQL, or `None` on a witness.
    server: Option<(String, u16)>,
}

impl PrimaryConfiguration {
    pub(crate) fn read(
        primary: &Source,
        invitation: &Invitation,
        configured: Option<&Config>,
        report: &mut Report,
    ) -> Result<Self, Refusal> {
        let name = &primary.name;
        let address =
            invitation.members.members.iter().find(|it| it.name == *name).map_or("", |it| &it.address);
        let visitor = match configured.filter(|_| invitation.key.is_empty()) {
            Some(config) => keys::own_visitor(config)?,
            None => keys::visitor(invitation)?,
        };
        // If the daemon does not answer, an unrestricted role can read the files.
        let read = keys::read_snapshot(&visitor, name, address).or_else(|why| {
            match invitation.access.is_restricted {
                true => Err(why.context("its daemon did not send it")),
                false => Snapshot::fetch(&invitation.cluster, name, &primary.connector),
            }
        });
        let mut snapshot = read.map_err(|why| {
            Refusal::refused(format!("could not read the configuration of {name}: {why:#}"))
        })?;
        let own = invitation.members.members.iter().find(|m| m.name == invitation.member);
        let server = own.and_then(|own| network::server_of(own.conninfo.as_deref()?));
        if let Some(why) = snapshot.unread.as_ref().filter(|_| server.is_some()) {
            report.warn(format!(
                "{name}: {why}. This host gets the pg_hba.conf of the invitation if that is complete, and no \
                 pg_ident.conf: run `pgfo config sync` after the join"
            ));
        }
        if snapshot.sections.is_none() {
            report.warn(format!(
                "could not read pgfo.toml on {name}, so this host gets the default timing settings, no poolers and no HTTP server: compare \
                 them with `pgfo config diff` after the join"
            ));
        }
        let access = &invitation.access;
        let written = snapshot.hba.as_ref().map(|hba| Access::written(hba.text.as_bytes()));
        let lacks_rules = written.is_none_or(|it| access.local_role && it.is_none_or(|it| !it.local_role));
        let of_invitation = || AuthFile::of_text(&invitation.clients).filter(|file| !file.text.is_empty());
        snapshot.hba = snapshot.hba.take().or_else(of_invitation);
        if let Some(hba) = snapshot.hba.as_mut().filter(|_| lacks_rules) {
            for text in [&mut hba.text, &mut hba.flat] {
                let renewed = marked::renewed(text.as_bytes(), &access.rules(), BlockPosition::Top);
                *text = String::from_utf8_lossy(&renewed).into_owned();
            }
        }
        let sharing = sections::sharing(snapshot.sections.as_deref().unwrap_or_default());
        Ok(Self { snapshot, sharing, member: invitation.member.clone(), server })
    }

    pub(super) const fn overrides(&self) -> &pgfo_config::Overrides {
        &self.snapshot.overrides
    }

    /// Returns whether this host keeps its own `pg_hba.conf`.
    pub(super) fn keeps_rules(&self) -> bool {
        self.snapshot.hba.is_none() || self.sharing.lets_differ("pg_hba.conf")
    }

    /// Returns the settings that pgfo determines for this host instead of copying them.
    pub(super) fn set_by_pgfo(&self) -> Vec<&'static str> {
        const OF_DISK: &str = "max_slot_wal_keep_size";
        let is_computed =
            self.snapshot.settings.get(OF_DISK).is_some_and(|it| it.is_pgfos && it.altered.is_none());
        std::iter::once("listen_addresses").chain(is_computed.then_some(OF_DISK)).collect()
    }

    fn plan(&self, data_dir: &Path, bin_dir: &Path) -> anyhow::Result<Plan> {
        let (host, port) = self.server.as_ref().context("the invitation names no PostgreSQL server")?;
        let target = Target::find(data_dir, bin_dir, Owner::named(USER)?)?;
        let target = Target { member: self.member.clone(), ..target };
        let target = target.reached_at(host, *port, None, &self.snapshot);
        // pgfo's own rules admit the members.
        Plan::new(&self.snapshot, target, Purpose::NewStandby, &self.sharing, &[])
    }

    /// Lists what will change, and refuses if this host lacks something. It changes nothing.
    pub(super) fn check(
        &self,
        (data_dir, bin_dir): (&Path, &Path),
        allow_missing: bool,
        report: &mut Report,
    ) -> Result<(), Refusal> {
        let (difference, primary) = (self.plan(data_dir, bin_dir)?.difference, &self.snapshot.member);
        let lists = [
            (format!("Copy the configuration of {primary}:"), difference::changes(&difference)),
            ("Leave out these settings:".to_owned(), difference::left_out(&difference)),
        ];
        let lists = lists.into_iter().filter(|(_, lines)| !lines.is_empty());
        report.changes.extend(lists.map(|(what, lines)| Change { what, lines }));
        report.set("configuration", serde_json::to_value(&difference).context("invalid text")?);
        let accepted = difference.missing.iter().filter(|_| allow_missing);
        difference.notes.iter().chain(accepted).for_each(|note| report.warn(difference::printable(note)));
        let Some(mut why) = difference.refusal(allow_missing) else { return Ok(()) };
        if why.contains(&*data_dir.to_string_lossy()) && !data_dir.join("PG_VERSION").exists() {
            why.push_str("\n  Create the PostgreSQL instance before you add files to its data directory.");
        }
        Err(Refusal::refused(why))
    }

    /// Writes PostgreSQL's configuration. A standby that already runs applies it; any other instance must be stopped.
    pub(super) fn apply(&self, place: &LocalInstallation, config: &Config) -> Result<(), Refusal> {
        let plan = self.plan(&place.data_dir, &place.bin_dir)?;
        let (difference, primary) = (&plan.difference, &self.snapshot.member);
        if difference.is_empty() {
            return Ok(());
        }
        let running = match &place.data {
            Data::Streams(instance) => Some(settings::inspect(instance)?.settings),
            Data::Copied | Data::Empty(_) => None,
        };
        let backup = apply(&plan, &backup_directory(&config.log.directory), None).map_err(|why| {
            Refusal::refused(format!("the configuration of {primary} does not work here: {why:#}"))
        })?;
        say(&format!("copied the configuration of {primary}:"));
        difference::changes(difference).iter().for_each(|line| say(&format!("    {line}")));
        say("left out:");
        difference::left_out(difference).iter().for_each(|line| say(&format!("    {line}")));
        backup.inspect(|dir| say(&format!("the previous files are in {}", dir.display())));
        let Some(running) = running else { return Ok(()) };
        if difference.settings.iter().any(|change| running.get(&change.name).is_some_and(|it| it.restart)) {
            systemd::run(&["restart", &place.unit])?;
        } else {
            let postmaster = Postmaster::open(&place.data_dir).context("could not find PostgreSQL")?;
            postmaster.signal(Signal::HUP).context("could not reload PostgreSQL")?;
        }
        Ok(())
    }

    /// Returns the primary's name and its `[http]`, if it has one.
    pub(super) fn http(&self) -> Option<(&str, Http)> {
        Some((&self.snapshot.member, sections::http(self.snapshot.sections.as_deref()?)?))
    }

    pub(super) fn vip(&self) -> Option<IpAddr> {
        sections::vip(self.snapshot.sections.as_deref()?).map(|address| address.ip)
    }

    /// Returns whether this member accepts configuration changes: as the primary does, unless the operator says otherwise.
    pub(super) fn is_accepted(&self, consent: &Consent) -> bool {
        consent.accept_changes.unwrap_or(self.sharing.accept_changes)
    }

    /// Writes `pgfo.toml`, which is `own` with the primary's cluster-wide sections.
    pub(super) fn write_config(
        &self,
        home: &Home,
        own: &str,
        former: Option<&Former>,
    ) -> Result<(), Refusal> {
        let file = &home.config;
        let Some(theirs) = &self.snapshot.sections else {
            return Ok(host::write_config(home, own, false)?);
        };
        let (text, changed) = sections::merged(own, theirs, |key| key == "config.accept_changes")?;
        let may_differ = |key: &Key| matches!(key.scope, Scope::Own | Scope::Copied);
        let text = former.map_or(Ok(text.clone()), |former| former.with_settings(&text, may_differ))?;
        let (primary, name) = (&self.snapshot.member, file.display());
        Config::parse(file, &text).map_err(|errors| {
            Refusal::refused(format!(
                "the sections of {name} on {primary} are not valid for this release: {errors}"
            ))
        })?;
        if !changed.is_empty() {
            say(&format!("copied these sections of {name} from {primary}: {}", changed.join(", ")));
        }
        Ok(host::write_config(home, &text, former.is_some() || sections::may_hold_secret(theirs))?)
    }
}
