//! The table of configuration keys. The reader, the effective text, the reload, the comparison and the copy between members, and the
//! tables of `docs/configuration.md` are derived from it.
//!
//! A row has the form `name: Type = default, parser, Applies, Scope, Origin, Holds, Sent;`, and its comment is the description in the
//! manual. `table.rs` explains the columns. The order of the rows in a section is that of the effective text, and so affects its digest.

use super::command_line::CommandLine;
use super::conninfo::Conninfo;
use super::hook_command::HookCommand;
use super::hooks::{self, Hook};
use super::listen::Listen;
use super::peer_address::PeerAddress;
use super::preset::Preset;
use super::reader::Section;
use super::shown::{Shown, Toml};
use super::table::Applies;
use super::table::{Holds, Key, Origin, Scope, Sent, Table, Unset, literal, table};
use super::tags::{self, Tags};
use super::units::ByteCount;
use super::values;
use super::vip::{self, VipAddress};
use super::window::Window;
use super::words::{
    Confirm, FailoverMode, FencingMode, Keep, LogFormat, LogLevel, MemberRole, RejoinMode, ReplicationMode,
    ReplicationPolicy,
};
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

table! {
    /// `[cluster]`: the identity of the cluster, which the handshake compares.
    [cluster] Cluster {
        /// Names the cluster. The name must be the same on every member. It replaces `NAME` in the default paths.
        name: String = required, values::name, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
    }

    /// `[node]`: this member.
    [node] Node {
        /// Selects the `[[member]]` section that describes this host.
        name: String = required, values::name, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Sets the directory for the sockets, the guard's deadline and pending requests. The directory must be on a tmpfs.
        run_directory: PathBuf = default("/run/pgfo/NAME"), values::path, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Sets the `"IP:port"` on which the daemon listens, for example behind NAT or in a container. If it is not set, the
        /// daemon listens on its `member.address`.
        listen: Option<SocketAddr> = none, values::listen, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Sets the password file for this host's logins to the members, in place of the one in `member.conninfo`.
        passfile: Option<PathBuf> = none, values::path, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Sets labels by which the health checks select this member, such as `{ rack = "b", noloadbalance = true }`. A value is
        /// a string, an integer or a boolean. `noloadbalance` takes a standby out of the checks for replicas. With `nosync =
        /// true`, commits do not wait for this member in quorum mode. `sync_priority` selects the standbys that
        /// [pass `/sync`](http.md#patronis-endpoints). Patroni's tags that pgfo would not obey, such as
        /// `nofailover`, are refused, and the message names the setting to use instead.
        tags: Tags = none, tags::read, Live, Own, FileOnly, Plain, NotToWitness;
    }

    /// `[log]`: the event log and the text log.
    [log] Log {
        /// Sets the directory for the [event log](log.md) and the incident files. It must be outside the data directory, which a
        /// rewind or a base backup overwrites.
        directory: PathBuf = default("/var/lib/pgfo/NAME"), values::path, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Sets the format of the text log: `"terminal"` writes human-readable lines, and `"json"` writes one JSON object per
        /// line.
        format: LogFormat = default("terminal"), values::word, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Sets the lowest severity that is written to the text log: `"error"`, `"warning"`, `"info"` or `"debug"`. The level
        /// does not affect the event log.
        level: LogLevel = default("info"), values::word, Live, Own, FileOnly, Plain, NotToWitness;
        /// Sets the age after which records are removed from the event log. The minimum is `"1h"`.
        age_max: Nanos = default("30d"), values::age => Toml::age, Live, Own, FileOnly, Plain, NotToWitness;
        /// Limits the size of `events.db`. The oldest records are removed to stay below this size. The minimum is `"64MB"`.
        size_max: ByteCount = default("1GB"), values::size, Live, Own, FileOnly, Plain, NotToWitness;
        /// Sets how many [incident files](log.md#incidents) are kept, regardless of their age. The maximum is 100000.
        incidents_max: u32 = default(100), values::incidents, Live, Own, FileOnly, Plain, NotToWitness;
        /// Limits the total size of the incident files. The newest file is always kept.
        incidents_size_max: ByteCount = default("256MB"), values::size, Live, Own, FileOnly, Plain, NotToWitness;
    }

    /// `[tls]`: the PEM files that identify this member to its peers.
    [tls] Tls {
        /// Names the certificate file of the cluster's authority, which `pgfo cert ca` creates.
        ca: PathBuf = required, values::path, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Names this member's certificate file. The certificate must contain the DNS name `MEMBER.CLUSTER.pgfo`, such as
        /// `node1.main.pgfo`.
        certificate: PathBuf = required, values::path, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Names the file with this member's private key. The file must have mode 0600.
        key: PathBuf = required, values::path, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
    }

    /// `[http]`: the HTTP server. The section names the files that hold its secrets, and never contains a secret itself.
    #[derive(Serialize, Deserialize)]
    [http] Http {
        /// Sets where the server listens. A port alone, such as `"8008"`, stands for the member's address, the virtual address and
        /// 127.0.0.1. `"IP:port"` is one address, `"0.0.0.0:8008"` covers IPv4, and `"[::]:8008"` also IPv6.
        listen: Listen = required("0.0.0.0:8008"), values::http_listen, Live, Own, Settable, Plain, ToWitness;
        /// Sets the `"host:port"` by which other hosts reach the server, for example behind NAT or a proxy. If it is not set,
        /// that is `http.listen`, with the host of `member.address` in place of a wildcard.
        connect_address: Option<PeerAddress> = none, values::http_address, Live, Own, FileOnly, Plain, ToWitness;
        /// Names a PEM file with the server's certificate chain. The server then accepts only TLS.
        certificate: Option<PathBuf> = none, values::path, Live, Own, Settable, Plain, ToWitness;
        /// Names the PEM file with the certificate's private key, which must have no passphrase.
        key: Option<PathBuf> = none, values::path, Live, Own, Settable, Plain, ToWitness;
        /// Sets the user name for basic authentication.
        username: Option<String> = none, values::name, Live, Own, Settable, Plain, ToWitness;
        /// Names a file that contains only that user's password.
        password_file: Option<PathBuf> = none, values::path, Live, Own, Settable, Plain, ToWitness;
        /// Names a file that contains only a bearer token.
        token_file: Option<PathBuf> = none, values::path, Live, Own, Settable, Plain, ToWitness;
    }

    /// `[postgres]`: the local PostgreSQL instance.
    [postgres] Postgres {
        /// Sets the [connection string](#connection-strings) with which the daemon reaches the local PostgreSQL instance.
        conninfo: Conninfo = required, values::conninfo, NeedsRestart, Own, FileOnly, Secret, NotToWitness;
        /// Names the data directory of the local instance, as `SHOW data_directory` reports it.
        data_directory: PathBuf = required, values::path, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Names the directory that contains `pg_ctl`, `pg_rewind` and `pg_basebackup`.
        bin_directory: PathBuf = required, values::path, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Sets a [custom command](#custom-commands) that starts PostgreSQL. If it is not set, pgfo runs `pg_ctl start`.
        start_command: Option<CommandLine> = none, values::command, Live, Own, FileOnly, Command, NotToWitness;
        /// Sets a custom command that stops PostgreSQL cleanly. If it is not set, pgfo runs `pg_ctl stop -m fast`.
        stop_command: Option<CommandLine> = none, values::command, Live, Own, FileOnly, Command, NotToWitness;
        /// Sets a custom command that makes PostgreSQL reload its configuration. If it is not set, pgfo runs `pg_ctl reload`.
        reload_command: Option<CommandLine> = none, values::command, Live, Own, FileOnly, Command, NotToWitness;
    }

    /// `[wal_store]`: the WAL that a witness keeps. The witness logs in with each data member's `conninfo`.
    [wal_store] WalStore {
        /// Names a directory that only this store uses. The default is `wal` in `log.directory`.
        directory: PathBuf = default("/var/lib/pgfo/NAME/wal"), values::path, NeedsRestart, Own, FileOnly, Plain, NotToWitness;
        /// Limits the WAL that is kept for a data member that lacks it. At the limit, the witness stops counting as a copy. The
        /// minimum is 64MB.
        size_max: ByteCount = default("1GB"), values::size, Live, Own, FileOnly, Plain, NotToWitness;
    }

    /// `[failover]`: the actions taken when the primary is down, and whether this member can be promoted.
    [failover] Failover {
        /// Controls whether this member runs for election by itself. With `"manual"`, the member still votes and follows a new
        /// primary, but is promoted only when an operator names it, as with `pgfo adopt`.
        mode: FailoverMode = default("automatic"), values::word, Live, Copied, Settable, Plain, NotToWitness;
        /// Decides between standbys that are equal in reachability, location, failover slots and needed WAL; the higher value wins. A
        /// member with priority 0 is never promoted automatically, even if it has the most WAL. The maximum is 1000000.
        priority: u32 = default(100), values::priority, Live, Own, FileOnly, Plain, NotToWitness;
        /// Lists the preferred locations for the next primary, best first. If the list is empty, the location of the last primary
        /// is preferred. The location ranks before the priority and the WAL position; a preferred standby first fetches the WAL that it needs.
        locations: Vec<String> = none, values::locations, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Sets how much of the primary's last known WAL a standby may lack and still be promoted automatically. If it is not
        /// set, there is no limit; `pgfo init` and `pgfo join` write `"16MB"`. A lower value loses fewer commits when a host is
        /// lost, but leaves the cluster without a primary more often.
        lag_max: Option<ByteCount> = none, values::size, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Makes the members [read archived WAL back](archive-and-slots.md#missing-and-damaged-files) to verify it. A failover uses the
        /// archive either way.
        verify_archive: bool = implicit(true), values::boolean, Live, Copied, Settable, Plain, NotToWitness;
        /// Makes the [failover slots](archive-and-slots.md#logical-replication) of PostgreSQL 17 and later survive a failover. pgfo
        /// then sets up their synchronization, and manages `synchronized_standby_slots`. If it is not set, pgfo begins to do so when the
        /// first failover slot exists.
        synchronize_slots: Option<bool> = none, values::boolean, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Controls whether, in quorum mode, PostgreSQL preloads the [commit guard](commit-guard.md). Without it, a commit whose wait
        /// is cancelled succeeds although no standby may have it.
        commit_guard: bool = implicit(true), values::boolean, Live, Copied, Settable, Plain, NotToWitness;
        /// Lists the [logical replication slots](archive-and-slots.md#logical-replication) whose loss in a failover is no fault. `*`
        /// stands for any text.
        expendable_slots: Vec<String> = none, values::slot_names, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Lists the [physical replication slots](archive-and-slots.md#permanent-slots) of other programs, such as Barman's, that
        /// survive a failover. pgfo creates them on the primary, and keeps copies on the standbys.
        permanent_slots: Vec<String> = none, values::permanent_slots, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Sets a [custom command](#custom-commands) that promotes PostgreSQL. If it is not set, the daemon calls `pg_promote()`.
        promote_command: Option<CommandLine> = none, values::command, Live, Copied, Settable, Command, NotToWitness;
        /// Sets a custom command that makes this standby stream from a new primary. If it is not set, the daemon changes
        /// `primary_conninfo`.
        follow_command: Option<CommandLine> = none, values::command, Live, Copied, Settable, Command, NotToWitness;
        /// Sets a custom command that runs before this member is promoted. If the command fails, the promotion is vetoed and
        /// another member takes over.
        validation_command: Option<CommandLine> = none, values::command, Live, Copied, Settable, Command, NotToWitness;
        /// Limits the time for a promotion, including the validation. The time starts over while the standby replays its backlog.
        /// After this time, the promotion is abandoned and PostgreSQL is restarted as a standby.
        promote_timeout: Nanos = default("60s"), values::duration, Live, Copied, Settable, Plain, NotToWitness;
        /// Sets how long a standby may go without streaming before the daemon points it at the primary again.
        follow_timeout: Nanos = default("60s"), values::duration, Live, Copied, Settable, Plain, NotToWitness;
        /// Sets how long a failover that may lose commits waits for [more WAL](asynchronous.md#every-copy-is-used) from the archive or
        /// from a stopped member. `"0s"` turns that search off.
        salvage_timeout: Nanos = implicit("3s"), values::wait, Live, Copied, Settable, Plain, NotToWitness;
        /// Names the member that is meant to be the primary. An election ignores it. The status mentions another primary, and
        /// `failover.return_window` makes pgfo [return to it](planned-work.md#a-preferred-primary).
        preferred_primary: Option<String> = none, values::name, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Sets when pgfo may switch over to `failover.preferred_primary`: `"always"`, or times in UTC such as `"02:00-04:00"` or
        /// `"Sat,Sun 23:00-01:00"`. If it is not set, pgfo never does.
        return_window: Option<Window> = none, values::window, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Sets how long a member must have been sound before the primary returns to it, after maintenance or as the preferred primary.
        return_after: Nanos = implicit("300s"), values::duration, Live, Copied, Settable, Plain, NotToWitness;
        /// Controls whether the standby that a failover would promote [keeps the primary's hot blocks in memory](sizing.md#a-warm-successor).
        warm: bool = implicit(true), values::boolean, Live, Copied, Settable, Plain, NotToWitness;
        /// Limits the bytes per second that the standby reads for that. The minimum is `"32kB"`. A switchover ignores the limit.
        warm_rate_max: ByteCount = implicit("64MB"), values::background_rate, Live, Copied, Settable, Plain, NotToWitness;
        /// Limits the time for `failover.validation_command`. A timeout counts as a veto. The default and the maximum are half of
        /// `failover.promote_timeout`.
        validation_timeout: Nanos = default("30s"), values::duration, Live, Copied, Settable, Plain, NotToWitness;
    }

    /// `[rejoin]`: how a former primary rejoins the cluster. Each host keeps as much old data as its disk allows.
    [rejoin] Rejoin {
        /// Controls whether the daemon [rejoins](maintenance.md#rejoin-a-former-primary-or-rebuild-a-standby) a diverged member
        /// automatically. With `"manual"`, the member waits for `pgfo rejoin`. With `"rewind"`, the daemon runs `pg_rewind`. If
        /// that is not possible, it takes a base backup and keeps the old data, provided that there is room and that a rewind could
        /// have discarded the member's commits. `"rebuild"` needs only the room, and also fills an empty data directory. With
        /// asynchronous replication, the default is `"manual"`.
        mode: RejoinMode = default("rewind"), values::word, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Sets a command that [restores a backup](backups.md#rebuild-a-member-from-the-backup) for each rebuild of this member,
        /// instead of `pg_basebackup`. `%d` is the directory to fill. A member with tablespaces ignores it.
        copy_command: Option<CommandLine> = none, values::copy_command, Live, Own, Settable, Command, NotToWitness;
        /// Limits the bytes per second with which `pg_basebackup` copies the data to this member, from `"32kB"` to `"1GB"`.
        copy_rate_max: Option<ByteCount> = none, values::copy_rate, Live, Own, Settable, Plain, NotToWitness;
        /// Selects what is saved before a rewind. `"wal"` saves the WAL after the fork point. `"copy"` also saves a copy of all
        /// data, if there is enough disk space. With such a copy, an automatic rejoin may exceed `rejoin.loss_max` and
        /// `rejoin.loss_span_max`.
        keep: Keep = default("wal"), values::word, Live, Copied, Settable, Plain, NotToWitness;
        /// Limits the WAL that an automatic rejoin discards, counted from the fork point through the last commit. `"0B"` protects
        /// every commit. With quorum commit, the limit does not apply after an election that is proven to have lost no
        /// acknowledged commit. The default is the WAL that a primary writes at 4 MB/s during one lease, which is the longest
        /// that an isolated primary keeps running.
        loss_max: ByteCount = default("16MB"), values::size, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Limits the time between the first and the last commit that an automatic rejoin discards. On a quiet database,
        /// `rejoin.loss_max` alone could cover days of work. The time for which the primary's host was frozen does not count. After an election that
        /// is proven to have lost no acknowledged commit, the limit is at least ten leases and 30 s.
        loss_span_max: Nanos = default("10s"), values::duration, Live, DataMembers, Settable, Plain, NotToWitness;
    }

    /// `[verify]`: the comparison of each standby's data with the primary's.
    #[derive(Copy)]
    [verify] Verify {
        /// Controls whether a standby compares all of its pages regularly. The comparison after a start or a recovery always runs.
        background: bool = implicit(true), values::boolean, Live, Copied, Settable, Plain, NotToWitness;
        /// Sets the time within which every page is compared, unless `verify.rate_max` or a busy disk prevents that.
        period: Nanos = implicit("7d"), values::age => Toml::age, Live, Copied, Settable, Plain, NotToWitness;
        /// Limits the bytes per second that a standby compares in the background. The minimum is `"32kB"`. The primary reads as much
        /// for each standby.
        rate_max: ByteCount = implicit("32MB"), values::background_rate, Live, Copied, Settable, Plain, NotToWitness;
    }

    /// `[timing]`: the preset for the next five sections. The members compare the values that result from it.
    #[derive(Copy, Default)]
    [timing] Timing {
        /// Selects the values of the timing keys that the file does not set: `"default"`, `"fast"` for bare metal on a LAN,
        /// `"tolerant"` for noisy clouds and WANs, or the stall that the primary must survive, from `"3s"` to `"60s"`.
        /// A reload that changes the preset also applies its lease and its reserve.
        preset: Preset = implicit("default"), values::preset, Live, Copied, FileOnly, Plain, ToWitness;
    }

    /// `[heartbeat]`: the regular probes of the primary and of the peers (D1). No preset may have a longer interval than the
    /// default one: see [`Config::longest_heartbeat_interval`](super::Config::longest_heartbeat_interval).
    [heartbeat] Heartbeat {
        /// Sets the time between two probes of the primary, and between two lease renewals.
        interval: Nanos = presets("1s", "150ms", "1s"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets how long a regular probe waits for PostgreSQL's answer.
        timeout: Nanos = presets("1s", "150ms", "3s"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets how often the probe opens a new connection. Only a new connection reveals a hung postmaster, because existing
        /// sessions keep working.
        reconnect_interval: Nanos = presets("10s", "10s", "10s"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
    }

    /// `[escalation]`: the extra probes after a heartbeat failed (D2), and the limits for a primary that does not serve (I4).
    [escalation] Escalation {
        /// Sets how many times a failed probe is retried before the primary counts as unreachable. The range is 1 to 100.
        attempts: u32 = default(3), values::attempts, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets the time between the starts of two retries of a failed probe.
        interval: Nanos = presets("300ms", "30ms", "1500ms"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets how long each retry of a failed probe waits for an answer. Each retry opens a new connection.
        timeout: Nanos = presets("1s", "200ms", "2500ms"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets how long errors such as "too many clients" count as a sign of life, if the primary's own daemon does not confirm
        /// that PostgreSQL is alive. The setting also limits how long a primary may take to shut down, except for a switchover,
        /// or stay in crash recovery without progress.
        sign_of_life_max: Nanos = presets("60s", "60s", "60s"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets how long a running primary may fail to commit, or end every session with an error, before it is replaced.
        not_serving_max: Nanos = presets("10s", "10s", "30s"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets the maximum time to wait for crash recovery on the primary while the recovery makes progress.
        recovery_max: Nanos = presets("5m", "5m", "5m"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets the time between two test commits with which pgfo verifies that the primary accepts writes. pgfo skips them while
        /// no client writes.
        proof_interval: Nanos = presets("30s", "30s", "30s"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
    }

    /// `[election]`: the timing of an election (E1, E2, E5).
    [election] Election {
        /// Sets how long a candidate waits for the other members' responses before an election (the pre-vote). It must be longer
        /// than the slowest round trip between members.
        testimony_timeout: Nanos = presets("150ms", "50ms", "750ms"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets how long a candidate waits for each candidate that ranks before it, so that the best standby runs for election
        /// first.
        rank_delay: Nanos = presets("200ms", "100ms", "1s"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets the minimum time between two election attempts of one member.
        retry_interval: Nanos = presets("1s", "100ms", "1s"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
        /// Sets how long an election waits for a standby's WAL receiver to stop. It must be longer than
        /// `election.testimony_timeout`.
        freeze_timeout: Nanos = presets("2s", "2s", "5s"), values::duration, Live, AllMembers, FileOnly, Plain, ToWitness;
    }

    /// `[lease]`: the right to accept writes (L1). A reload changes it only together with the preset.
    [lease] Lease {
        /// Sets how long a primary may accept writes without confirmation from the voters. When the lease expires, the primary is
        /// suspended or fenced. With the preset `"default"`, the default is `"5s"` instead if you change `fencing.reserve` or a setting in
        /// `[heartbeat]`, `[escalation]` or `[election]`.
        duration: Nanos = presets("4s", "700ms", "10s"), values::duration, NeedsRestart, AllMembers, FileOnly, Plain, ToWitness;
    }

    /// `[fencing]`: how PostgreSQL is stopped when the lease expires (L7).
    [fencing] Fencing {
        /// Selects the process that stops PostgreSQL when the lease expires. With `"guard"`, a separate process does so. With
        /// `"daemon"`, the daemon does so, and the primary is unprotected while the daemon is down or hung. `"off"` disables
        /// fencing, which makes split brain possible.
        mode: FencingMode = default("guard"), values::word, NeedsRestart, DataMembers, FileOnly, Plain, ToWitness;
        /// Sets the time at the end of the lease that is reserved for stopping PostgreSQL. It must be less than half of
        /// `lease.duration`.
        reserve: Nanos = presets("500ms", "100ms", "1s"), values::duration, NeedsRestart, DataMembers, FileOnly, Plain, ToWitness;
        /// Sets how long a primary whose lease has ended stays [suspended](disturbances.md#a-suspended-primary) before it is
        /// killed. The maximum is 10 minutes. With `"0s"`, it is killed at once.
        suspend_max: Nanos = default("30s"), values::suspension, Live, Copied, FileOnly, Plain, ToWitness;
    }

    /// `[replication]`: the durability of an acknowledged commit. The overrides store and send this type as JSON.
    #[derive(Copy, PartialOrd, Ord, Serialize, Deserialize)]
    [replication] Replication {
        /// Sets the replication mode. With `"quorum"`, pgfo manages `synchronous_standby_names`, and no election promotes a
        /// member that may lack an acknowledged commit. With `"asynchronous"`, that setting is yours, and a failover may lose the
        /// latest commits. The default [takes effect](replication.md#a-cluster-without-a-chosen-mode) once the cluster is ready for it.
        mode: ReplicationMode = default("quorum"), values::word, Live, DataMembers, FileOnly, Plain, ToWitness;
        /// Sets how many standbys must confirm a commit in quorum mode. The range is 1 to 249.
        standbys: u8 = default(1), values::standbys, Live, DataMembers, FileOnly, Plain, ToWitness;
        /// Controls what happens in quorum mode if too few standbys are left. With `"available"`, the primary requires fewer
        /// confirmations. With `"strict"`, commits wait.
        policy: ReplicationPolicy = default("available"), values::word, Live, DataMembers, FileOnly, Plain, ToWitness;
        /// Controls which standbys may confirm a commit in quorum mode. With `"other-location"`, one of them must be
        /// [outside the primary's location](locations.md#a-copy-in-another-zone). With `"any"`, the location does not matter.
        confirm #[serde(default, skip_serializing_if = "Confirm::is_any")]: Confirm = implicit("any"),
            values::word, Live, DataMembers, FileOnly, Plain, ToWitness;
    }

    /// `[config]`: the intended differences between the members, and the permission for `pgfo config`.
    #[derive(Default)]
    [config] Sharing {
        /// Controls whether [`pgfo config`](commands.md#pgfo-config), run on any member, may change this member's PostgreSQL
        /// configuration. Such a change is as powerful as a superuser.
        accept_changes: bool = implicit(false), values::boolean, Live, Copied, FileOnly, Plain, ToWitness;
        /// Lists the keys that may differ between the members, such as `["shared_buffers", "log_*"]`. `*` stands for any text,
        /// and case is ignored.
        may_differ: Vec<String> = none, values::patterns, Live, Copied, Settable, Plain, ToWitness;
    }

    /// `[access]`: the logins of the members to PostgreSQL.
    #[derive(Default)]
    [access] Access {
        /// Lists the networks from which the members may log in, such as `["10.0.0.0/24"]`. The address of each member is admitted
        /// in addition.
        networks: Vec<String> = none, values::networks, Live, Copied, Settable, Plain, ToWitness;
        /// Lists the witnesses whose roles may stream WAL. `pgfo invite` adds each new witness that keeps WAL.
        wal_witnesses: Vec<String> = none, values::member_names, Live, Copied, Settable, Plain, ToWitness;
    }

    /// `[[pooler]]`: one PgBouncer instance. Each host may log in to it in its own way.
    [pooler] Pooler {
        /// Sets the `"host:port"` of PgBouncer's admin console.
        address: PeerAddress = required, values::address, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Sets the login for the admin console. The string must not name a server. pgfo looks for the password of the database
        /// `pgbouncer` in `~/.pgpass`, and then in the `passfile` of this member's `conninfo`, which is `/etc/pgfo/pgpass` after
        /// `pgfo init`.
        conninfo: Conninfo = default("user=pgfo"), values::pooler_conninfo, Live, Copied, Settable, Secret, NotToWitness;
        /// Names the file on PgBouncer's host that points PgBouncer at a member. pgfo replaces `%a` with the name of the member.
        config_file: PathBuf = default("/etc/pgbouncer/pgfo/%a.ini"), values::pooler_file, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Lists PgBouncer's databases that belong to this cluster, such as `["app"]`. They may come from a wildcard entry (`*`).
        /// If it is not set, all databases do.
        databases: Vec<String> = none, values::pooler_databases, Live, DataMembers, Settable, Plain, NotToWitness;
    }

    /// `[vip]`: the virtual address of the primary.
    [vip] Vip {
        /// Sets the IPv4 or IPv6 address with the prefix length of its subnet, such as `"10.0.0.100/24"`. No host may use it
        /// otherwise. It cannot be combined with `fencing.mode = "off"`, which has no lease.
        address: VipAddress = required, vip::address, Live, DataMembers, Settable, Plain, ToWitness;
        /// Gives [locations](locations.md#clients) their own address instead, as in `["b=10.1.0.100/24"]`.
        locations: Vec<String> = none, vip::locations, Live, DataMembers, Settable, Plain, NotToWitness;
        /// Names this host's network interface for the address. If it is not set, pgfo uses the interface whose subnet contains
        /// the address. `pgfo join` and `pgfo config sync` do not copy it.
        interface: Option<String> = none, vip::interface, Live, Own, FileOnly, Plain, ToWitness;
    }

    /// `[hooks]`: the commands that run after events.
    [hooks] Hooks {
        /// Runs each command that is a string with `sh -c`. A list always runs without a shell.
        shell: bool = implicit(false), values::boolean, Live, Copied, Settable, CommandOption, NotToWitness;
        /// Sets the time after which a hook is killed.
        timeout: Nanos = implicit("30s"), hooks::timeout, Live, Copied, Settable, CommandOption, NotToWitness;
        /// Repeats a failed hook `promote` until it succeeds, or this member is no longer the primary. The delay doubles from 1 s to 30 s.
        repeat_promote: bool = implicit(false), values::boolean, Live, Copied, Settable, CommandOption, NotToWitness;
        /// Limits `hooks.repmgr` to these events of repmgr.
        repmgr_events: Vec<String> = none, hooks::repmgr_events, Live, Copied, Settable, CommandOption, NotToWitness;
        /// Lists repmgr's node IDs, such as `["db1=1", "db2=2"]`. A member that is not listed has the ID 0.
        repmgr_nodes: Vec<String> = none, hooks::repmgr_nodes, Live, Copied, Settable, CommandOption, NotToWitness;
    } and {
        /// The values of the keys in `HOOK_COMMANDS`.
        commands: BTreeMap<Hook, HookCommand>,
    }

    /// `[[member]]`: one member of the cluster. Names must be unique ignoring case, as PostgreSQL compares standby names.
    [member] Member {
        /// Names the member. A name has up to 63 characters, which may be letters, digits, `-`, `_` and `.`.
        name: String = required, values::name, NeedsAllStopped, Own, FileOnly, Plain, NotToWitness;
        /// Sets the `"host:port"` at which the other members reach this member's daemon. `pgfo init` and `pgfo invite` use port
        /// 7654 by default.
        address: PeerAddress = required, values::address, NeedsAllStopped, Own, FileOnly, Plain, NotToWitness;
        /// Sets the [connection string](#connection-strings) with which every host reaches this member's PostgreSQL instance. A
        /// data member requires it.
        conninfo: Option<Conninfo> = none, values::conninfo, NeedsRestart, Own, FileOnly, Secret, NotToWitness;
        /// Sets the kind of member. A `"data"` member has a PostgreSQL instance. A `"witness"` has none. It votes, and may keep WAL.
        role: MemberRole = default("data"), values::word, NeedsAllStopped, Own, FileOnly, Plain, NotToWitness;
        /// Names the member's location, such as a data center. `failover.locations` refers to these names.
        location: String = default("default"), values::name, NeedsAllStopped, Own, FileOnly, Plain, NotToWitness;
        /// Controls whether the member has a vote.
        votes: bool = default(true), values::boolean, NeedsAllStopped, Own, FileOnly, Plain, NotToWitness;
        /// Names another standby from which this member streams (cascading replication), as long as that standby follows the
        /// primary. If it is not set, the member streams from the primary.
        upstream: Option<String> = none, values::name, Live, Own, FileOnly, Plain, NotToWitness;
    } and {
        /// The priority set with `pgfo member set`. It overrides the member's own `failover.priority`.
        priority: Option<u32>,
        /// Whether the member was removed. The entry only reserves its ID.
        removed: bool,
        /// Whether the member is in a passive location. Its vote does not count then.
        passive: bool,
    }
}

/// The keys of `[hooks]` that hold a command. They share one field, and `hooks.shell` selects their parser.
const HOOK_COMMANDS: [Key; 9] = [
    hook(Hook::Promote, "Runs when this member has become the primary."),
    hook(Hook::Follow, "Runs when this member follows a new primary."),
    hook(Hook::Fence, "Runs when this member loses the primary role."),
    hook(Hook::Switchover, "Runs when a switchover to this member is complete."),
    hook(Hook::Rejoin, "Runs when this member has rejoined as a standby."),
    hook(Hook::Health, "Runs when the health of the cluster has changed."),
    hook(Hook::All, "Runs for every event of this member."),
    hook(
        Hook::Repmgr,
        "Runs a command that was [written for repmgr](migration.md#scripts), always with `sh -c`.",
    ),
    hook(Hook::Incident, "Runs on one member when an incident begins, and when it is over."),
];

const fn hook(hook: Hook, description: &'static str) -> Key {
    Key {
        path: hook.path(),
        unset: Unset::None,
        applies: Applies::Live,
        scope: Scope::Copied,
        origin: Origin::Settable,
        holds: Holds::Command,
        sent: Sent::NotToWitness,
        description,
    }
}

const SECTIONS: &[&[Key]] = &[
    Cluster::KEYS,
    Node::KEYS,
    Log::KEYS,
    Tls::KEYS,
    Http::KEYS,
    Postgres::KEYS,
    WalStore::KEYS,
    Failover::KEYS,
    Rejoin::KEYS,
    Verify::KEYS,
    Timing::KEYS,
    Heartbeat::KEYS,
    Escalation::KEYS,
    Election::KEYS,
    Lease::KEYS,
    Fencing::KEYS,
    Replication::KEYS,
    Sharing::KEYS,
    Access::KEYS,
    Pooler::KEYS,
    Vip::KEYS,
    &HOOK_COMMANDS,
    Hooks::KEYS,
    Member::KEYS,
];

impl Key {
    /// Returns all keys, section by section.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        SECTIONS.iter().copied().flatten()
    }

    /// Returns the key with this dotted path, or all keys of the section with this name.
    pub fn within(path: &str) -> impl Iterator<Item = &'static Self> {
        Self::all().filter(move |key| key.path == path || key.section() == path)
    }

    /// Returns the key with this dotted path.
    pub fn named(path: &str) -> Option<&'static Self> {
        Self::all().find(|key| key.path == path)
    }
}
