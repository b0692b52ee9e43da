//! Configuration: parses, validates and resolves one TOML file. An unknown key is an error, reported with a suggestion.
//!
//! This module defines the file format and the defaults. It must never start anything or display a password. Each error gives
//! the file, line, column, key and remedy, and as many errors as possible are reported together.

mod cluster_settings;
mod cluster_wide;
mod command_line;
mod conninfo;
mod data_directory;
mod diff;
mod edition;
mod effective;
mod files;
mod finding;
mod hook_command;
mod hooks;
mod http;
mod http_address;
pub mod import;
mod keys;
mod last_valid;
mod layers;
mod listed;
mod listen;
mod membership;
mod moves;
mod near_log;
mod overrides;
mod peer_address;
mod placement;
mod plans;
mod pooler;
mod preset;
mod protected;
mod reader;
mod replication;
mod resolve;
mod role_settings;
mod schema;
mod shadow;
mod sharing;
mod shown;
mod table;
mod tags;
mod timing;
mod units;
mod validate;
mod validate_replication;
mod validate_times;
mod validate_vip;
mod values;
mod vip;
mod wal_store;
mod window;
mod words;
mod writer;

pub use cluster_settings::settable_key;
pub use command_line::CommandLine;
pub use conninfo::{Conninfo, ConninfoError, MASK};
pub use diff::{Change, ReloadRefused, diff, reload_changes};
pub use edition::Override;
pub use effective::Effective;
pub use files::HostCheck;
pub use finding::ConfigFault as Trouble;
pub use finding::{ConfigError, ConfigErrors, ERRORS_SHOWN_MAX, Finding, LineColumn, Warning};
pub use hook_command::HookCommand;
pub use hooks::{Hook, REPMGR_EVENTS};
pub use keys::{
    Access, Cluster, Election, Escalation, Failover, Fencing, Heartbeat, Hooks, Http, Lease, Log, Member,
    Node, Pooler, Postgres, Rejoin, Replication, Sharing, Timing, Tls, Verify, Vip, WalStore,
};
pub use last_valid::last_valid_places;
pub use listed::{copy_members, keep_members, members_file, members_stored_at, read_members};
pub use listen::Listen;
pub use membership::{MEMBERS_MAX, Membership};
pub use moves::Moves;
pub use near_log::places as places_near_log;
pub use overrides::{FileChoices, Overrides, TomlText};
pub use peer_address::PeerAddress;
pub use placement::{CLUSTERS, Placement, Unit};
pub use plans::{JOBS_MAX, Job, JobAction, JobState, Maintenance, Plans};
pub use preset::{Preset, STALL_SECONDS};
pub use protected::Protected;
pub use replication::check_synchronous_name;
pub use schema::{Config, LOG_AGE_MIN, LOG_SIZE_MIN};
pub use sharing::matches_pattern;
pub use table::{Applies, Holds, Key, Origin, Scope, Sent, Unset};
pub use tags::{NO_LOAD_BALANCE, NO_SYNC, SYNC_PRIORITY, TAGS_MAX, TagValue, Tags, check_tag, tags_table};
pub use units::{ByteCount, DURATION_MAX};
pub use validate_times::LeaseTimes;
pub use values::{ATTEMPTS_MAX, HTTP_PORT, INCIDENTS_MAX, PRIORITY_MAX, STANDBYS_MAX};
pub use values::{is_name, is_network};
pub use vip::VipAddress;
pub use window::Window;
pub use words::{
    Confirm, FailoverMode, FencingMode, Keep, LogFormat, LogLevel, MemberRole, RejoinMode, ReplicationMode,
    ReplicationPolicy,
};
pub use writer::ConfigWriter;

use finding::{ConfigFault, Findings, locate};
use pgfo_events::MemberId;
use pgfo_system::text::{decode, odd_in_line};
use std::path::Path;
use toml::de::DeTable;

/// Maximum file size. It is a hundred times the size needed for 250 members, and small enough to hold in memory.
pub const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

impl Config {
    /// Loads, validates and resolves the file at `path`. Certificates and directories do not have to exist: see
    /// [`Config::check_files`].
    ///
    /// # Errors
    /// Returns [`ConfigErrors`] with all errors, in file order.
    pub fn load(path: &Path) -> Result<(Self, Vec<Warning>), ConfigErrors> {
        let bytes = pgfo_system::limited::read_argument(path, FILE_BYTES_MAX).map_err(|error| {
            let fault = if error.kind() == std::io::ErrorKind::FileTooLarge {
                let problem = format!("the file is larger than {}", ByteCount(FILE_BYTES_MAX));
                ConfigFault::new(problem, "specify the configuration file with --config")
            } else {
                let remedy = "specify a readable configuration file with --config";
                ConfigFault::new(format!("could not read the file: {error}"), remedy)
            };
            ConfigErrors::from(about_file(path, "", fault))
        })?;
        match decode(&bytes) {
            Ok(text) => Self::load_text(path, &text),
            Err(error) => {
                let end = error.before.len();
                let mut findings = Findings::new(path, &error.before);
                findings.error_at(&(end..end), "", ConfigFault::new(error.problem, error.remedy));
                Err(findings.into_errors())
            }
        }
    }

    fn load_text(path: &Path, text: &str) -> Result<(Self, Vec<Warning>), ConfigErrors> {
        Ok(overridden(path, in_force(path, Self::parse(path, text)?)?))
    }

    /// Validates and resolves `text` as the contents of the file `path`.
    pub fn parse(path: &Path, text: &str) -> Result<(Self, Vec<Warning>), ConfigErrors> {
        let mut findings = Findings::new(path, text);
        let (table, errors) = DeTable::parse_recoverable(text);
        if errors.is_empty() {
            let (mut config, warnings) = resolve::resolve(table.get_ref(), findings)?;
            config.file.text = overrides::FileText(TomlText(text.to_owned()).into());
            config.placement = Placement::of_contents(path, config.postgres.is_some());
            return Ok((config, warnings));
        }
        // The contents of a file with syntax errors are unreliable, so skip the other checks.
        for error in errors.into_iter().take(finding::ERRORS_MAX) {
            let span = error.span().unwrap_or(0..0);
            let problem = format!("invalid TOML: {}", error.message());
            let remedy = match odd_in_line(text, locate(text, span.start).line) {
                Some(found) => format!("this line contains {found}: {}", found.remedy),
                None => "correct the line; the syntax is key = value, with strings in quotes".to_owned(),
            };
            findings.error_at(&span, "", ConfigFault::new(problem, remedy));
        }
        Err(findings.into_errors())
    }

    /// Returns the configuration of the first of two data members with these addresses. `rest` has further dotted keys. It serves
    /// the unit tests of this crate and of higher ones, and panics if the result is invalid.
    #[doc(hidden)]
    pub fn example(own: &str, other: &str, rest: &str) -> Self {
        let text = format!(
            "cluster.name = 'c'\nnode.name = 'a'\ntls = {{ ca = '/x', certificate = '/x', key = '/x' }}\n\
             postgres = {{ conninfo = 'host=/x', data_directory = '/x', bin_directory = '/x' }}\n\
             member = [{{ name = 'a', address = '{own}', conninfo = 'host=a' }}, \
             {{ name = 'b', address = '{other}', conninfo = 'host=b' }}]\n{rest}"
        );
        Self::parse("pgfo.toml".as_ref(), &text).unwrap().0
    }

    /// Returns this member's ID.
    pub const fn me(&self) -> MemberId {
        self.membership.me()
    }

    pub fn this_member(&self) -> &Member {
        self.membership.this_member()
    }

    /// Returns whether this member is a witness with a database role of its own.
    pub const fn has_own_role(&self) -> bool {
        self.postgres.is_none() && self.access.is_some()
    }

    /// Returns the virtual address that this member holds while it is the primary. A witness ignores `[vip]`.
    pub fn active_vip(&self) -> Option<Vip> {
        let vip = self.vip.clone().filter(|_| self.postgres.is_some())?;
        Some(Vip { address: self.vip_of(&self.node.name)?, ..vip })
    }

    /// Returns the virtual address of a member's location.
    pub fn vip_of(&self, member: &str) -> Option<VipAddress> {
        let vip = self.vip.as_ref()?;
        let location =
            self.membership.members().iter().find(|it| it.name == member).map(|it| it.location.as_str());
        let own =
            vip.locations.iter().filter_map(|it| vip::of_location(it)).find(|it| Some(it.0) == location);
        Some(own.map_or(vip.address, |it| it.1))
    }

    /// Returns the WAL store of this member. A data member ignores `[wal_store]`.
    pub fn active_wal_store(&self) -> Option<&WalStore> {
        self.wal_store.as_ref().filter(|_| self.postgres.is_none())
    }

    /// Returns the digest of the membership, which the handshake compares.
    pub fn membership_digest(&self) -> [u8; 32] {
        self.membership.digest()
    }
}

/// Replaces the members of the file with the effective member list, if a command has changed the membership.
fn in_force(
    path: &Path,
    (mut config, mut warnings): (Config, Vec<Warning>),
) -> Result<(Config, Vec<Warning>), ConfigErrors> {
    let listed = read_members(&config.log.directory).and_then(|found| match (&found, &config.postgres) {
        (None, Some(postgres)) => listed::read_copy(&postgres.data_directory, config.this_member()),
        _ => Ok(found),
    });
    let listed = listed.and_then(|list| {
        if list.is_some() {
            config.membership.moves = Moves::read(&config.log.directory)?;
        }
        config.membership =
            config.membership.clone().with_protection(Protected::read(&config.log.directory)?);
        Ok(list)
    });
    let listed = listed.map_err(|e| e.to_string());
    match listed.and_then(|list| list.map(|list| config.with_members(Some(&list))).transpose()) {
        Ok(None) => {}
        Ok(Some(listed)) => {
            config = listed;
            // Drop the warnings about the `[[member]]` sections, because those sections no longer apply.
            warnings.retain(|warning| !warning.0.key.starts_with("member["));
            if !config.membership.contradictions().is_empty() {
                let what = config.membership.contradictions().join(", ");
                let problem =
                    format!("the members were changed with commands, which override this file: {what}");
                let fault = ConfigFault::new(problem, "change members with `pgfo member`, not in this file");
                warnings.push(Warning(about_file(path, "member", fault)));
            }
        }
        Err(why) => {
            let remedy = "run this command as the daemon's user; if the member list file is damaged, copy it from another member";
            let problem = format!("could not read the current member list: {why}");
            return Err(about_file(path, "member", ConfigFault::new(problem, remedy)).into());
        }
    }
    Ok((config, warnings))
}

/// Applies the overrides that commands have set. A member whose copy is damaged still starts, and receives them again.
fn overridden(path: &Path, (config, mut warnings): (Config, Vec<Warning>)) -> (Config, Vec<Warning>) {
    let config = match Overrides::read(&config.log.directory) {
        Ok(overrides) if overrides.is_empty() => return (config, warnings),
        Ok(overrides) => config.with_overrides(&overrides),
        Err(why) => {
            let problem = format!("could not read the values that commands have set for the cluster: {why}");
            let fault =
                ConfigFault::new(problem, "restart the daemon, which receives them from the other members");
            warnings.push(Warning(about_file(path, "", fault)));
            config
        }
    };
    let hidden = config.override_warnings().into_iter();
    warnings.extend(hidden.map(|(key, fault)| Warning(about_file(path, key, fault))));
    (config, warnings)
}

/// Parses a duration in the syntax of the configuration file, such as `300ms`.
pub fn read_duration(text: &str) -> Result<pgfo_replay::Nanos, String> {
    units::parse_duration(text).map_err(|fault| format!("{}: {}", fault.problem, fault.remedy))
}

/// Parses a value of `rejoin.copy_rate_max`.
pub fn read_copy_rate(text: &str) -> Result<ByteCount, String> {
    let rate = units::parse_size(text).and_then(values::valid_copy_rate);
    rate.map_err(|fault| format!("{}: {}", fault.problem, fault.remedy))
}

/// Parses a value of `verify.rate_max`.
pub fn read_verify_rate(text: &str) -> Result<ByteCount, String> {
    units::parse_size(text)
        .and_then(values::valid_background_rate)
        .map_err(|fault| format!("{}: {}", fault.problem, fault.remedy))
}

/// Parses a size in the syntax of the configuration file, such as `16MB`.
pub fn read_size(text: &str) -> Result<ByteCount, String> {
    units::parse_size(text).map_err(|fault| format!("{}: {}", fault.problem, fault.remedy))
}

fn about_file(path: &Path, key: &str, fault: ConfigFault) -> Finding {
    let ConfigFault { problem, remedy } = fault;
    Finding { file: path.to_path_buf(), at: None, key: key.to_owned(), problem, remedy }
}
