//! The table of everything that depends on PostgreSQL's major version. The commit guard compiles this file too, so it uses only `core`.
//! `tests/cluster/version_table.rs` compares each row with a real server.

/// One major version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    pub major: u32,
    /// `XLOG_PAGE_MAGIC`.
    pub wal_magic: u16,
    /// `XLP_FIRST_IS_OVERWRITE_CONTRECORD`: a primary crashed in the middle of a record, and continued on this page.
    pub overwrite_flag: u16,
    /// `XLP_ALL_FLAGS`.
    pub page_flags: u16,
    /// The flags of which a compressed image of a block has one.
    pub compression_flags: u8,
    /// The length of a checkpoint record, with its padding.
    pub checkpoint_bytes: u64,
    /// The offset of `minRecoveryPoint` in `ControlFileData`. `minRecoveryPointTLI` follows it.
    pub min_recovery_point_at: usize,
    /// The size of `Pg_magic_struct`.
    pub module_magic_bytes: usize,
    /// The default of `max_locks_per_transaction`.
    pub default_locks: u64,
    /// The options with which `postgres` releases the shared memory of a killed server, and reads no data.
    pub check_mode: &'static str,
    /// The configuration files that `initdb` writes, besides `postgresql.auto.conf`.
    pub configuration_files: &'static [&'static str],
    /// The features that the previous version lacks.
    pub adds: &'static [Feature],
}

/// The supported versions in ascending order. Each row lists its differences from the previous one.
pub const VERSIONS: [Version; 6] = [V14, V15, V16, V17, V18, V19];

const V14: Version = Version {
    major: 14,
    wal_magic: 0xD10D,
    overwrite_flag: 0x08,
    page_flags: 0x0F,
    compression_flags: 0x02,
    checkpoint_bytes: 120,
    min_recovery_point_at: 136,
    module_magic_bytes: 24,
    default_locks: 64,
    check_mode: "--boot -x0",
    configuration_files: &["postgresql.conf", "pg_hba.conf", "pg_ident.conf"],
    adds: &[],
};
const V15: Version = Version {
    major: 15,
    wal_magic: 0xD110,
    compression_flags: 0x1C,
    module_magic_bytes: 56,
    check_mode: "--check",
    adds: &[
        Feature::ParameterGrants,
        Feature::ArchiveLibrary,
        Feature::CheckpointRole,
        Feature::DatabaseCollationVersion,
    ],
    ..V14
};
const V16: Version = Version {
    major: 16,
    wal_magic: 0xD113,
    adds: &[Feature::InheritGrants, Feature::RewindBeforeCheckpoint],
    ..V15
};
const V17: Version = Version {
    major: 17,
    wal_magic: 0xD116,
    adds: &[
        Feature::FailoverSlots,
        Feature::TransactionTimeout,
        Feature::LoginTriggers,
        Feature::UpgradeKeepsReplication,
    ],
    ..V16
};
const V18: Version = Version {
    major: 18,
    wal_magic: 0xD118,
    module_magic_bytes: 56 + 2 * size_of::<usize>(),
    adds: &[Feature::DefaultChecksums, Feature::UpgradeKeepsStatistics],
    ..V17
};
const V19: Version = Version {
    major: 19,
    wal_magic: 0xD122,
    overwrite_flag: 0x04,
    page_flags: 0x07,
    checkpoint_bytes: 128,
    min_recovery_point_at: 144,
    default_locks: 128,
    configuration_files: &["postgresql.conf", "pg_hba.conf", "pg_ident.conf", "pg_hosts.conf"],
    adds: &[
        Feature::FlushUnlogged,
        Feature::DecodingOnDemand,
        Feature::HostsFile,
        Feature::LogLevelPerProcess,
    ],
    ..V18
};

/// A behavior that one version has introduced, and that all later ones have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// `GRANT … ON PARAMETER`. Without it, only a superuser can run `ALTER SYSTEM`.
    ParameterGrants,
    /// The setting `archive_library`.
    ArchiveLibrary,
    /// The role `pg_checkpoint`.
    CheckpointRole,
    /// `pg_database.datcollversion`.
    DatabaseCollationVersion,
    /// `GRANT … WITH INHERIT`.
    InheritGrants,
    /// `pg_rewind` sees the source's new timeline before its first checkpoint.
    RewindBeforeCheckpoint,
    /// Standbys can synchronize logical slots.
    FailoverSlots,
    /// The setting `transaction_timeout`.
    TransactionTimeout,
    /// Event triggers on login, and the setting `event_triggers`.
    LoginTriggers,
    /// `pg_upgrade` from this version keeps logical slots and the state of subscriptions.
    UpgradeKeepsReplication,
    /// `initdb` enables data checksums, unless it gets `--no-data-checksums`.
    DefaultChecksums,
    /// `pg_upgrade` to this version keeps most of the planner's statistics.
    UpgradeKeepsStatistics,
    /// `CHECKPOINT (FLUSH_UNLOGGED)`.
    FlushUnlogged,
    /// A logical slot enables logical decoding by itself, with `wal_level = replica`.
    DecodingOnDemand,
    /// `pg_hosts.conf`, and the setting `hosts_file`.
    HostsFile,
    /// `log_min_messages` has a level for each type of process.
    LogLevelPerProcess,
}

impl Feature {
    /// Returns the first major version that has the feature.
    pub const fn since(self) -> u32 {
        let (mut row, mut at) = (0, 0);
        loop {
            match VERSIONS[row].adds {
                adds if at == adds.len() => (row, at) = (row + 1, 0),
                adds if adds[at] as u8 == self as u8 => return VERSIONS[row].major,
                _ => at += 1,
            }
        }
    }

    pub const fn is_in(self, major: u32) -> bool {
        major >= self.since()
    }
}
