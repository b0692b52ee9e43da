//! Gives a member that is cloned or rebuilt the configuration that the primary has at this moment.

use crate::call::call;
use crate::{difference, keys};
use anyhow::Context as _;
use pgfo_api::sync::ReadSnapshot;
use pgfo_config::{Config, Postgres};
use pgfo_host::exit::Refusal;
use pgfo_postgres::rejoin::Job;
use pgfo_postgres::{ConnInfo, Connector, Environment};
use pgfo_set_up::conf_file::AUTO_CONF;
use pgfo_set_up::files::{self, Owner, USER};
use pgfo_set_up::transfer::{
    Plan, Purpose, Snapshot, Target, apply, backup_directory, needed_logins, sections,
};
use pgfo_system::limited;
use pgfo_system::os::if_there;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The member that is cloned.
pub(super) struct Member<'a> {
    pub(super) config: &'a Config,
    pub(super) dry_run: bool,
    pub(super) allow_missing: bool,
}

/// Reads the primary's configuration from its daemon. If that fails, the role may have the privileges to read it through PostgreSQL.
pub(super) fn read(config: &Config, name: &str, connector: &Connector) -> Result<Snapshot, Refusal> {
    if let Ok(Ok(snapshot)) = call(config, name, &ReadSnapshot {}, CALL_TIMEOUT) {
        return Ok(snapshot);
    }
    let address =
        config.membership.members().iter().find(|it| it.name == name).map(|it| it.address.to_string());
    if let Ok(snapshot) =
        keys::own_visitor(config).and_then(|it| keys::read_snapshot(&it, name, &address.unwrap_or_default()))
    {
        return Ok(snapshot);
    }
    Snapshot::fetch(&config.cluster.name, name, connector)
        .map_err(|why| Refusal::refused(format!("could not read the configuration of {name}: {why:#}")))
}

/// Configures a member whose data directory was emptied, together with the settings in it, before a rejoin rebuilds it. A
/// failure does not stop the rebuild, which then falls back on the files in the base backup.
pub(super) fn restore_if_emptied(
    config: &Config,
    postgres: &Postgres,
    job: &Job,
    note: &mut dyn FnMut(String),
) {
    if ["PG_VERSION", AUTO_CONF].iter().any(|name| job.data_dir.join(name).exists()) {
        return;
    }
    let member = Member { config, dry_run: false, allow_missing: true };
    let restored =
        read(config, &job.primary, &job.primary_connector).and_then(|primary| match primary.is_portable {
            true => Ok(()),
            false => member.configure(postgres, &primary, note),
        });
    if let Err(refusal) = restored {
        note(format!(
            "the primary's configuration was not copied; check `pgfo config diff` afterwards: {}",
            refusal.why
        ));
    }
}

impl Member<'_> {
    /// Checks and writes PostgreSQL's configuration.
    pub(super) fn configure(
        &self,
        postgres: &Postgres,
        primary: &Snapshot,
        note: &mut dyn FnMut(String),
    ) -> Result<(), Refusal> {
        let (config, data_dir, name) = (self.config, &postgres.data_directory, &primary.member);
        let parsed =
            |text: &str| ConnInfo::parse(text, &Environment::of_process()).context("invalid conninfo");
        let local = parsed(postgres.conninfo.expose())?;
        let remote = config.this_member().conninfo.as_ref().map(|own| parsed(own.expose())).transpose()?;
        let local = local.hosts().first().context("postgres.conninfo names no server")?;
        let host = remote.as_ref().and_then(|remote| remote.hosts().first()).unwrap_or(local);
        let owner = if_there(Owner::of(data_dir))
            .with_context(|| format!("could not examine {}", data_dir.display()))?;
        let owner = owner.unwrap_or_else(Owner::of_process);
        let target = Target::find(data_dir, &postgres.bin_directory, owner)?;
        let target = Target { member: config.node.name.clone(), ..target };
        let socket_dir = local.is_socket().then_some(local.name.as_str());
        let target = target.reached_at(&host.name, local.port, socket_dir, primary);
        let plan = Plan::new(primary, target, Purpose::NewStandby, &config.sharing, &needed_logins(config))?;
        let difference = &plan.difference;
        if let Some(why) = &primary.unread {
            note(format!(
                "the authentication files of {name} are not copied ({why}): run `pgfo config sync` later"
            ));
        }
        difference::changes(difference).into_iter().for_each(|line| note(format!("from {name}: {line}")));
        difference::left_out(difference).into_iter().for_each(|line| note(format!("left out: {line}")));
        let accepted = difference.missing.iter().filter(|_| self.allow_missing);
        difference.notes.iter().chain(accepted).for_each(|line| note(difference::printable(line)));
        if let Some(why) = difference.refusal(self.allow_missing) {
            return Err(Refusal::refused(why));
        }
        if !self.dry_run {
            let backup = apply(&plan, &backup_directory(&config.log.directory), None)?;
            backup.inspect(|dir| note(format!("the previous configuration files are in {}", dir.display())));
        }
        Ok(())
    }

    /// Returns the mode and the owner that hide a file of `owner` from other users, if the daemon can certainly still read it.
    fn private(&self, owner: Owner) -> Option<(u32, Owner)> {
        let daemon = Owner::of(&self.config.postgres.as_ref()?.data_directory).ok()?.uid;
        if owner.uid == daemon {
            return Some((0o600, owner));
        }
        let user = Owner::named(USER).ok().filter(|user| user.uid == daemon)?;
        Some((0o640, Owner { gid: user.gid, ..owner }))
    }

    /// Gives `pgfo.toml` the primary's cluster-wide sections. A member's permission for changes is never granted remotely.
    pub(super) fn merge_sections(
        &self,
        file: &Path,
        primary: &Snapshot,
        note: &mut dyn FnMut(String),
    ) -> anyhow::Result<()> {
        let (file, name) = (file.canonicalize()?, &primary.member);
        let theirs =
            primary.sections.as_ref().with_context(|| format!("could not read pgfo.toml on {name}"))?;
        let own =
            pgfo_system::text::decode(&limited::read(&file)?).map_err(|why| anyhow::anyhow!("{why}"))?;
        let keeps = |key: &str| key.starts_with("config.") || self.config.sharing.lets_differ(key);
        let (text, changed) = sections::merged(&own, theirs, keeps)?;
        if changed.is_empty() {
            return Ok(());
        }
        let changed = format!("{} of {}", changed.join(", "), file.display());
        Config::parse(&file, &text).map_err(|errors| anyhow::anyhow!("{errors}"))?;
        if self.dry_run {
            note(format!("from {name}: the sections {changed}"));
            return Ok(());
        }
        let (meta, backup) = (std::fs::metadata(&file)?, format!("{}.before-clone", file.display()));
        let owner = Owner { uid: meta.uid(), gid: meta.gid() };
        let mode = meta.mode() & 0o777;
        let is_exposed = sections::may_hold_secret(theirs) && mode & 0o004 != 0;
        let (new_mode, new_owner) = self.private(owner).filter(|_| is_exposed).unwrap_or((mode, owner));
        files::write(Path::new(&backup), &own, mode, owner)
            .and_then(|()| files::write(&file, &text, new_mode, new_owner))
            .with_context(|| format!("the sections {changed} differ from those of {name}"))?;
        note(format!(
            "copied the sections {changed} from {name}, and kept {backup}; restart pgfo to apply them"
        ));
        Ok(())
    }
}
