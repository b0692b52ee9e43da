//! Brings this member to the goal of its order. The daemon runs this as the owner of the data. The work can be killed at any moment, and
//! the next run continues it.

use crate::recovery::{self, OptionNames, Recovery};
use crate::rejoin::instance::{self, Starter};
use anyhow::Context as _;
use pgfo_api::restore::{Backup, Goal, Order, Purpose, Reached, Restored, Work};
use pgfo_api::upgrade::Checkpoint;
use pgfo_config::{Config, Postgres};
use pgfo_events::Lsn;
use pgfo_host::exit::Refusal;
use pgfo_host::restore;
use pgfo_postgres::rejoin::{Phase, Staging, Takeover, own_restore_command, set_settings};
use pgfo_postgres::{ConnInfo, Environment, ServerLog, local_history};
use pgfo_system::control_file::ControlFile;
use pgfo_system::journal::{self, Priority};
use pgfo_system::limited::read_to_string;
use pgfo_system::os::if_there;
use std::path::Path;

/// B3: the settings with which other data reaches no archive. The cluster's own archive belongs to its former data.
pub(super) const NO_ARCHIVE: [(&str, Option<&str>); 5] = [
    ("archive_mode", Some("off")),
    ("archive_command", Some("")),
    ("restore_command", Some("")),
    ("archive_cleanup_command", Some("")),
    ("recovery_end_command", Some("")),
];
const OPTIONS: OptionNames =
    OptionNames { target: "--to", archive: "--restore-command", timeline: "--timeline" };

/// A step of a member's work.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Stop,
    Fetch,
    Recover,
    Count,
    Close,
    Exchange,
    Start,
    GiveUp,
    Detach,
    Keep,
}

impl Step {
    const fn words(self) -> &'static str {
        match self {
            Self::Stop => "stopping PostgreSQL",
            Self::Fetch => "fetching the data",
            Self::Recover => "replaying the WAL archive",
            Self::Count => "comparing it with the former data",
            Self::Close => "stopping the restored instance",
            Self::Exchange => "moving the data into place",
            Self::Start => "starting PostgreSQL",
            Self::GiveUp => "removing the data of the source",
            Self::Detach => "separating the data from its origin",
            Self::Keep => "setting the former data aside",
        }
    }
}

pub(super) struct Worker<'a> {
    /// Lets the tests inject a fault.
    before_step: fn(&Step),
    pub(super) config: &'a Config,
    pub(super) postgres: &'a Postgres,
    pub(super) order: &'a Order,
    pub(super) lock: Takeover,
    pub(super) reached: Reached,
    /// What starts PostgreSQL, as far as that was known before it stopped.
    starter: Option<Starter>,
}

pub(super) fn pursue(config: &Config, before_step: fn(&Step)) -> anyhow::Result<()> {
    let postgres = config.postgres.as_ref().context("a witness has no data")?;
    let lock = Takeover::take(&restore::lock_file(config)).context("could not end the earlier work")?;
    let Some(order) = &restore::order(config)? else { return Ok(()) };
    let mut worker =
        Worker { before_step, config, postgres, order, lock, reached: Reached::default(), starter: None };
    worker.show("starting");
    let work = match worker.reach_goal() {
        Ok(()) => Work::Done(Box::new(worker.reached.clone())),
        Err(refusal) => {
            journal::report(
                Priority::Error,
                format_args!("pgfo: `{}` has failed: {}", order.purpose.command(), refusal.why),
            );
            Work::Failed(refusal.why)
        }
    };
    restore::note_work(config, order, &work)
}

impl Worker<'_> {
    pub(super) fn data(&self) -> &Path {
        &self.postgres.data_directory
    }

    pub(super) fn begin(&self, step: Step) {
        self.show(step.words());
        (self.before_step)(&step);
    }

    pub(super) fn show(&self, step: &str) {
        if let Err(why) = restore::note_work(self.config, self.order, &Work::Running(step.to_owned())) {
            journal::report(Priority::Warning, format_args!("pgfo: could not report the progress: {why:#}"));
        }
    }

    fn reach_goal(&mut self) -> Result<(), Refusal> {
        let Order { goal, purpose, .. } = *self.order;
        let takes = self.order.is_taken_by(&self.config.node.name);
        match goal {
            Goal::Take if purpose == Purpose::Follow => self.follow(),
            Goal::Take if takes => self.restore(),
            Goal::Offer if takes => self.offer(),
            Goal::Hold | Goal::Take | Goal::Offer => self.hold(),
            Goal::Settle => self.settle(),
            Goal::Return => self.go_back(),
        }
    }

    pub(super) fn open(&self) -> Result<Option<Staging>, Refusal> {
        Ok(Staging::open(self.data(), &self.postgres.bin_directory, &self.config.log.directory)?)
    }

    /// Returns the place for the wanted data, after giving up any other.
    pub(super) fn staging(&mut self) -> Result<Staging, Refusal> {
        match self.open()? {
            Some(staging) if staging.id() == self.order.id && staging.phase() != Phase::Clearing => {
                return Ok(staging);
            }
            Some(other) => self.give_up(other)?,
            None => {}
        }
        Ok(Staging::create(
            self.order.id,
            self.data(),
            &self.postgres.bin_directory,
            &self.config.log.directory,
        )?)
    }

    fn give_up(&mut self, staging: Staging) -> Result<(), Refusal> {
        if staging.has_moved() {
            self.stop()?;
        }
        self.begin(Step::GiveUp);
        self.reached.kept = staging.give_up()?;
        Ok(())
    }

    pub(super) fn stop(&mut self) -> Result<(), Refusal> {
        if instance::runs(self.data())? {
            self.starter = Some(Starter::find(self.postgres, None, None)?);
            self.begin(Step::Stop);
            instance::stop(self.postgres, &mut |step| self.show(&step))?;
        }
        Ok(())
    }

    /// Starts the data in the data directory, and waits until it accepts connections.
    pub(super) fn start(&mut self) -> Result<(), Refusal> {
        self.begin(Step::Start);
        if !instance::runs(self.data())? {
            let starter = match self.starter.take() {
                Some(starter) => starter,
                None => Starter::find(
                    self.postgres,
                    None,
                    pgfo_operations::client::status(self.config)?.postgres_unit,
                )?,
            };
            starter.start(self.config, self.postgres)?;
        }
        if recovery::await_ready(self.data(), || {}) {
            return Ok(());
        }
        Err(Refusal::refused("PostgreSQL did not start: see its log"))
    }

    fn hold(&mut self) -> Result<(), Refusal> {
        self.stop()?;
        let control = ControlFile::read(self.data()).ok().filter(ControlFile::is_shut_down);
        self.reached.former = control.map(|it| Checkpoint {
            system_id: it.system_id().0,
            timeline: it.timeline().0,
            lsn: it.checkpoint().0,
        });
        Ok(())
    }

    /// Fills the place of the new data from the backup.
    pub(super) fn fetch(&self, staging: &mut Staging, backup: &Backup) -> Result<(), Refusal> {
        self.begin(Step::Fetch);
        Ok(self.lock.shared_with(|| match backup {
            Backup::Command(command) => staging.fetch_with_command(command),
            Backup::Pgbackrest(words) => {
                // pgBackRest chooses the last backup before the target.
                let target = self.order.source.target.as_deref().and_then(recovery::setting_of);
                let kind =
                    target.and_then(|(name, value)| Some((name.strip_prefix("recovery_target_")?, value)));
                let options = kind
                    .into_iter()
                    .flat_map(|(kind, value)| [format!("--type={kind}"), format!("--target={value}")]);
                staging.fetch_with_pgbackrest(&Vec::from_iter(words.iter().cloned().chain(options)))
            }
        })?)
    }

    fn restore(&mut self) -> Result<(), Refusal> {
        let mut staging = self.staging()?;
        self.hold()?;
        if staging.phase() == Phase::Fetching {
            self.fetch(
                &mut staging,
                self.order.source.backup.as_ref().context("the order names no backup")?,
            )?;
            self.recover(&staging)?;
            staging.complete()?;
        }
        let (private, new) = (staging.private(), staging.new_data());
        if !private.runs() {
            private.start(&[("default_transaction_read_only", "on")])?;
        }
        let control =
            ControlFile::read(&new).context("could not read the control file of the restored data")?;
        let lsn =
            local_history(&new, control.timeline()).and_then(|forks| Some(forks.last()?.1)).unwrap_or(Lsn(0));
        self.begin(Step::Count);
        self.reached.system_id = Some(control.system_id().0);
        let mut given_up = staging.given_up()?;
        // The former primary may have had WAL that this member lacks.
        let former_end = self.order.former_end.map(|checkpoint| Lsn(checkpoint.lsn));
        let is_standby = self.data().join(pgfo_postgres::guard::seal::SEAL_FILE).exists();
        if let Some(loss) = &mut given_up
            && former_end.map_or(is_standby, |end| loss.to.parse::<Lsn>().is_ok_and(|own| own <= end))
        {
            loss.missing.get_or_insert_with(|| "the last WAL of the former primary".to_owned());
        }
        self.reached.restored = Some(Restored { lsn, connect_by: private.connect_by(), given_up });
        Ok(())
    }

    /// Replays the archive up to the target, and leaves the data stopped on a new timeline.
    fn recover(&self, staging: &Staging) -> Result<(), Refusal> {
        let (source, new, private) = (&self.order.source, staging.new_data(), staging.private());
        let is_copy = self.order.purpose == Purpose::Copy;
        let mut command = source.restore_command.clone().or(staging.restore_command_of_backup(&new)?);
        let mut timeline = source.timeline.clone();
        if !is_copy {
            let own = pgfo_operations::client::status(self.config)?.system_identifier;
            if own.is_some_and(|own| staging.system_id().is_ok_and(|id| own != id.to_string())) {
                return Err(Refusal::refused(
                    "the backup is of another cluster: name one of this cluster, or add --copy",
                ));
            }
            command = command.or(own_restore_command(
                &self.postgres.bin_directory,
                self.data(),
                &self.config.log.directory,
            )?);
            timeline = timeline.or(staging.inherit_timelines()?.map(|own| own.to_string()));
        }
        private.configure(!is_copy)?;
        let label =
            if_there(read_to_string(new.join("backup_label"))).context("could not read backup_label")?;
        let recovery = Recovery {
            data: &new,
            label: label.as_deref(),
            command: command.as_deref().unwrap_or_default(),
            target: source.target.as_deref(),
            timeline: timeline.as_deref(),
            names: OPTIONS,
        };
        let settings = recovery.prepare()?;
        std::fs::write(new.join(recovery::RECOVERY_SIGNAL), "")
            .context("could not create recovery.signal")?;
        self.begin(Step::Recover);
        staging.allow_new_tablespaces(false)?;
        let log = ServerLog::from_now(private.log());
        let started = private.start(&settings);
        let show = || {
            self.show(&match pgfo_postgres::recovering_segment(&new) {
                Ok(Some(segment)) => format!("{}, at segment {segment:016X}", Step::Recover.words()),
                _ => Step::Recover.words().to_owned(),
            })
        };
        if started.is_err() || !recovery::await_ready(&new, show) {
            let why = log.start_error().or(started.err().map(|why| why.to_string())).unwrap_or_default();
            return Err(Refusal::refused(format!(
                "the recovery failed: {why}; see {}. If it ended before its target, choose an earlier one, or omit --to. If it could not \
                 create the link of a tablespace, restore a backup that is newer than the tablespace",
                private.log().display()
            )));
        }
        private.stop()?;
        staging.remove_dropped_tablespaces()?;
        recovery.check_end(true)?;
        self.begin(Step::Detach);
        let login = ConnInfo::parse(self.postgres.conninfo.expose(), &Environment::of_process());
        private.detach(login.context("postgres.conninfo is invalid")?.user(), is_copy)?;
        if is_copy {
            private.renew_system_id()?;
        }
        Ok(())
    }

    /// Runs the source's data in the data directory, as a standby that nothing else feeds.
    fn offer(&mut self) -> Result<(), Refusal> {
        let staging = self.open()?.filter(|it| self.is_wanted(it) && it.phase() != Phase::Fetching);
        let mut staging = staging.context("this member does not have the data of the source")?;
        if self.order.purpose == Purpose::Follow {
            self.stop_following(&staging)?;
        }
        if staging.phase() == Phase::Complete && self.order.purpose != Purpose::Follow {
            self.begin(Step::Close);
            // Only a clean shutdown lets a standby open without a primary.
            if !staging.private().runs() {
                staging.private().start(&[])?;
            }
            staging.private().stop()?;
        }
        if staging.phase() != Phase::InPlace {
            self.stop()?;
            self.begin(Step::Exchange);
            staging.put_in_place(if self.order.purpose == Purpose::Restore { &[] } else { &NO_ARCHIVE })?;
        }
        self.reached.system_id = Some(staging.system_id()?);
        self.start()
    }

    /// A member that follows may still have the copy that `--rebuild` was to replace.
    fn is_wanted(&self, staging: &Staging) -> bool {
        let follows = self.order.purpose == Purpose::Follow && staging.phase() == Phase::InPlace;
        follows || staging.id() == self.order.id && self.order.is_taken_by(&self.config.node.name)
    }

    fn settle(&mut self) -> Result<(), Refusal> {
        match self.open()? {
            Some(staging) if staging.phase() == Phase::InPlace && self.is_wanted(&staging) => {
                if self.order.purpose == Purpose::Follow {
                    self.stop_following(&staging)?;
                    self.drop_hosted_slots()?;
                }
                self.begin(Step::Keep);
                self.reached.kept = staging.settle()?;
            }
            Some(other) => self.give_up(other)?,
            None => {}
        }
        self.admit_members(None)?;
        self.drop_slot_at_source()?;
        if self.order.purpose != Purpose::Restore && self.data().exists() {
            set_settings(self.data(), &NO_ARCHIVE)?;
        }
        Ok(())
    }

    fn go_back(&mut self) -> Result<(), Refusal> {
        if let Some(staging) = self.open()? {
            self.give_up(staging)?;
        }
        self.admit_members(None)?;
        self.drop_slot_at_source()?;
        // The former data may be the reason for the restore.
        if let Err(why) = self.start() {
            self.reached.notes.push(why.why);
        }
        Ok(())
    }
}
