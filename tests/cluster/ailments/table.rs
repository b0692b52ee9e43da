//! The ailments. A row has a name, the place, the event, the commands that cause the ailment, and those that cure it.

macro_rules! ailments {
    (#[$when:meta] mod $group:ident; $($name:ident: $on:ident, $event:ident $(($words:literal))?, $apply:literal, $cure:literal;)*) => {
        mod $group {
            use crate::ailments::{Ailment, Event, On};
            pub(super) const ROWS: &[(&str, Ailment)] =
                &[$((stringify!($name), Ailment { on: On::$on, event: Event::$event $(($words))?, apply: $apply, cure: $cure })),*];
            $(#[test]
            #[$when]
            fn $name() {
                ROWS.iter().find(|(name, _)| *name == stringify!($name)).unwrap().1.play();
            })*
        }
    };
}

ailments! {
    /// This row runs with every change.
    mod common;
    unknown_parameter_and_a_lost_primary: Standby, PrimaryLost,
        "conf wal_keep_segments=64",
        "grep -q 'set aside by pgfo' postgresql.conf; unconf";
    empty_lock_files: Stopped, StandbyLost, "truncate -s 0 postmaster.pid ../run/.s.PGSQL.*.lock", "";
}

ailments! {
    #[ignore = "takes long: run `make test-long`"]
    mod variants;
    unknown_parameter_everywhere: Both, PrimaryLost, "conf wal_keep_segments=64 checkpoint_segments=3", "unconf";
    unknown_parameter_and_a_lost_standby: Primary, StandbyLost, "conf wal_keep_segments=64", "unconf";
    unknown_parameter_and_a_power_cut: Both, PowerCut, "conf wal_keep_segments=64", "unconf";
    syntax_error_in_an_included_directory: Standby, PrimaryLost,
        r#"mkdir ../conf.d; printf 'work_mem = 4 MB\r\n' > ../conf.d/a.conf; conf "include_dir '../conf.d'""#,
        "rm ../conf.d/a.conf; unconf";
    syntax_error_in_auto_conf: Standby, PrimaryLost,
        "echo 'work_mem = 4 MB' >> postgresql.auto.conf",
        "rm postgresql.auto.conf.pgfo-backup";
    unknown_parameter_in_a_read_only_file: Standby, PrimaryLost,
        "conf wal_keep_segments=64; chmod 400 postgresql.conf",
        "chmod 600 postgresql.conf; unconf";
    unknown_parameter_on_a_voter: Voter, PrimaryLost, "conf wal_keep_segments=64", "unconf";
    auto_conf_read_only_on_a_voter: Voter, PrimaryLost, "chmod 400 postgresql.auto.conf", "chmod 600 postgresql.auto.conf";
    included_file_missing_on_a_voter: Voter, PrimaryLost, r#"conf "include 'gone.conf'""#, "unconf";
    data_directory_read_only_on_a_voter: Voter, PrimaryLost, "chmod 500 .", "chmod 700 .";
    replay_paused_on_a_voter: Voter, PrimaryLost,
        "sql 'SELECT pg_wal_replay_pause()'",
        "sql 'SELECT pg_wal_replay_resume() WHERE pg_is_in_recovery()'";
    local_login_rejected_on_a_voter: Voter, PrimaryLost,
        r#"sed -i -e '1i local all pgfo reject' -e '1i host all pgfo all reject' pg_hba.conf; reload
        sql "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'pgfo'""#,
        "sed -i /reject/d pg_hba.conf; reload";
    port_line_removed: Primary, Switchover,
        "sed -i 's/^port/#was port/' postgresql.conf; reload",
        "sed -i 's/^#was port/port/' postgresql.conf; reload";
    missing_library: Primary, Switchover, "conf shared_preload_libraries=gone", "unconf";
    backup_label_whose_wal_is_gone: Primary, Switchover,
        "echo 'START WAL LOCATION: 0/28 (file 000000010000000000000000)' > backup_label",
        "rm backup_label";
    truncated_last_line: Standby, PrimaryLost,
        r"printf 'geqo = on\nwork_mem =' >> postgresql.conf",
        "grep -qx 'geqo = on' postgresql.conf; sed -i /work_mem/d postgresql.conf; reload";
    other_port_after_a_restart: Primary, Switchover, "conf port=19999", "unconf";
    empty_lock_files_on_the_primary: Stopped, PrimaryLost, "truncate -s 0 postmaster.pid", "";
    pooled_sessions: Stopped, SmartShutdown, "", "";
    standby_in_a_smart_shutdown: Standby, PrimaryLost, "pg_ctl -s -D . stop -m smart --no-wait", "";
    wal_disk_full: WalDisk, PrimaryLost, "! cat /dev/zero > pg_wal/filler", "rm pg_wal/filler";
    wal_disk_without_inodes: WalDisk, PrimaryLost, "! touch $(seq -f pg_wal/filler%g 100)", "rm pg_wal/filler*";
    damaged_page: Pages, Switchover,
        r#"page=$(sql "SELECT pg_relation_filepath('information_schema.sql_features')")
        printf damage | dd of="$page" bs=1 seek=4000 conv=notrunc status=none; pg_ctl -s -D . -l ../restart.log restart
        ! sql 'TABLE information_schema.sql_features'"#,
        r#"page=$(sql "SELECT pg_relation_filepath('information_schema.sql_features')")
        cp "../../node1/data/$page" "$page"; sql 'SELECT pg_stat_reset()'"#;
    socket_file_deleted: Both, PrimaryLost, "rm ../run/.s.PGSQL.*[0-9]", "";
}

// The rows of the next two groups follow public bug reports of Patroni, repmgr, pg_auto_failover and CloudNativePG.
ailments! {
    #[ignore = "takes long: run `make test-long`"]
    mod reported;
    data_directory_group_writable: Primary, Switchover, "chmod 770 .", "chmod 700 .";
    replay_paused: Standby, PrimaryLost,
        "sql 'SELECT pg_wal_replay_pause()'",
        "sql 'SELECT pg_wal_replay_resume() WHERE pg_is_in_recovery()'";
    auto_conf_read_only: Both, StandbyLost, "chmod 400 postgresql.auto.conf", "chmod 600 postgresql.auto.conf";
    rewind_grant_missing: Catalog, PrimaryLost,
        "sql 'REVOKE EXECUTE ON FUNCTION pg_read_binary_file(text) FROM pgfo'",
        "sql 'GRANT EXECUTE ON FUNCTION pg_read_binary_file(text) TO pgfo'";
    slots_used_up: Standby, Switchover,
        r#"sql "SELECT pg_create_physical_replication_slot('x' || g) FROM generate_series((SELECT count(*) FROM pg_replication_slots), 9) g""#,
        r#"sql "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name ~ '^x'""#;
    stale_primary_slot_name: Primary, Switchover, "auto primary_slot_name gone", "unauto primary_slot_name gone";
    replication_password_changed: Catalog, Switchover,
        r#"sql "SELECT rolpassword FROM pg_authid WHERE rolname = 'pgfo'" > ../../old; sql "ALTER ROLE pgfo PASSWORD 'other'""#,
        r#"sql "ALTER ROLE pgfo PASSWORD '$(cat ../../old)'""#;
    full_page_writes_off: Standby, PrimaryLost, "conf full_page_writes=off", "unconf";
    certificate_missing: Primary, Switchover, "conf ssl=on", "unconf";
    short_statement_timeout: Standby, PrimaryLost, "conf statement_timeout=50", "unconf";
    stale_backup_label: Primary, PrimaryLost,
        r#"sql "SELECT pg_backup_start('x', true); SELECT labelfile FROM pg_backup_stop(false)" | tail -n +2 > backup_label"#,
        "rm -f backup_label";
    read_only_by_default: Standby, PrimaryLost,
        "auto default_transaction_read_only on",
        "unauto default_transaction_read_only on";
    timeline_pinned: Primary, Switchover, "conf recovery_target_timeline=current", "unconf";
    standby_signal_deleted: Standby, StandbyLost, "rm standby.signal", "touch standby.signal";
    connect_revoked: Catalog, PrimaryLost,
        "sql 'REVOKE CONNECT ON DATABASE postgres FROM PUBLIC, pgfo'",
        "sql 'GRANT CONNECT ON DATABASE postgres TO PUBLIC'";
    no_wal_senders_after_a_restart: Primary, Switchover, "conf max_wal_senders=0", "unconf";
    configuration_file_missing: Standby, PrimaryLost, "mv postgresql.conf ..", "mv ../postgresql.conf .; reload";
    little_wal_retained: Primary, StandbyLost, "conf max_slot_wal_keep_size=16MB wal_keep_size=0", "unconf";
    stray_history_file: Standby, StandbyLost,
        r"printf '1\t0/1000000\tstray\n' > pg_wal/00000002.history",
        "rm -f pg_wal/00000002.history";
    empty_directory_removed: Primary, Switchover, "rmdir pg_notify", "mkdir -p -m 700 pg_notify";
    stale_synchronous_name: Standby, PrimaryLost,
        "auto synchronous_standby_names retired",
        "unauto synchronous_standby_names retired";
    recovery_target_left: Primary, Switchover, r#"conf "recovery_target_time='2020-01-01 00:00:00+00'""#, "unconf";
    slot_exists_already: Standby, Switchover,
        r#"sql "SELECT pg_create_physical_replication_slot('pgfo_node1', true) WHERE NOT EXISTS (TABLE pg_replication_slots)""#,
        "";
    huge_pages_unavailable: Primary, Switchover, "conf huge_pages=on", "unconf";
    file_against_directory: Both, PrimaryLost,
        "if [ -e standby.signal ]; then echo > clash; else mkdir clash; fi",
        "rm -rf clash";
    role_cannot_log_in: Catalog, PrimaryLost, "sql 'ALTER ROLE pgfo NOLOGIN'", "sql 'ALTER ROLE pgfo LOGIN'";
    restore_command_not_found: Standby, PrimaryLost, r#"conf "restore_command='./gone %f %p'""#, "unconf";
    start_options_missing: Primary, Switchover, "mv postmaster.opts ..", "cp -n ../postmaster.opts . || true";
    lock_limit_raised_on_one: Standby, Switchover,
        "conf max_locks_per_transaction=256; pg_ctl -s -D . -l ../restart.log restart",
        "unconf; pg_ctl -s -D . -l ../restart.log restart";
    synchronous_commit_local: Standby, Switchover, "conf synchronous_commit=local", "unconf";
}

ailments! {
    #[ignore = "takes long: run `make test-long`"]
    mod further;
    socket_directory_missing: Primary, Switchover, r#"conf "unix_socket_directories='/nonexistent'""#, "unconf";
    promote_grant_missing: Catalog, PrimaryLost,
        "sql 'REVOKE EXECUTE ON FUNCTION pg_promote FROM pgfo'",
        "sql 'GRANT EXECUTE ON FUNCTION pg_promote TO pgfo'";
    unreadable_directory_on_the_source: Standby, PrimaryLost, "mkdir -m 000 lost+found", "rmdir lost+found";
    hot_standby_off: Primary, Switchover, "conf hot_standby=off", "unconf";
    replication_attribute_lost: Catalog, StandbyLost,
        "sql 'ALTER ROLE pgfo NOREPLICATION'",
        "sql 'ALTER ROLE pgfo REPLICATION'";
    old_recovery_conf: Primary, Switchover, "touch recovery.conf", "rm recovery.conf";
    hba_edit_not_reloaded: Standby, PrimaryLost,
        "sed -i '1i host all pgfo all reject' pg_hba.conf",
        "sed -i /reject/d pg_hba.conf; reload";
    parent_directory_read_only: Primary, PrimaryLost, "chmod u-w ..", "chmod u+w ..";
    fsync_off: Standby, StandbyLost, "conf fsync=off", "unconf";
    control_file_read_only: Standby, PrimaryLost, "chmod 400 global/pg_control", "chmod 600 global/pg_control";
    invalid_hba_line: Primary, Switchover,
        "echo 'host all app 127.0.0.1/33 scram-sha-256 # ailment' >> pg_hba.conf; reload",
        "sed -i '/# ailment$/d' pg_hba.conf; reload";
    included_file_missing: Standby, PrimaryLost, r#"conf "include 'postgresql.replication.conf'""#, "unconf";
    no_listen_address_after_a_restart: Primary, Switchover,
        r#"conf "listen_addresses=''""#,
        r#"unconf; if now=$(sql 'SHOW listen_addresses') && [ -z "$now" ]; then pg_ctl -s -D . -l ../restart.log restart; fi"#;
    start_time_in_the_lock_file_differs: Primary, Switchover,
        r#"t=$(sed -n 3p postmaster.pid); echo "$t" > ../started; sed -i "3s/.*/$((t - 60))/" postmaster.pid"#,
        r#"t=$(cat ../started); if grep -qsx "$((t - 60))" postmaster.pid; then sed -i "3s/.*/$t/" postmaster.pid; fi"#;
    role_connections_used_up: Catalog, PrimaryLost,
        "sql 'ALTER ROLE pgfo CONNECTION LIMIT 1'",
        "sql 'ALTER ROLE pgfo CONNECTION LIMIT -1'";
    wal_of_the_last_checkpoint_removed: Primary, PrimaryLost,
        r#"sql CHECKPOINT; w=$(sql 'SELECT redo_wal_file FROM pg_control_checkpoint()'); sql 'SELECT pg_switch_wal()'; sleep 3; mkdir ../moved; mv "pg_wal/$w" ../moved/"#,
        "cp -n ../moved/* pg_wal/ || true";
    ident_file_missing: Standby, StandbyLost, "mv pg_ident.conf ..", "mv ../pg_ident.conf .; reload";
    restore_command_succeeds_without_a_file: Standby, PrimaryLost, r#"conf "restore_command='/bin/true'""#, "unconf";
    primary_conninfo_lost: Standby, PrimaryLost,
        r#"sql "SELECT quote_literal(current_setting('primary_conninfo'))" > ../upstream; auto primary_conninfo ''"#,
        r#"if [ "$(sql "SELECT pg_is_in_recovery() AND current_setting('primary_conninfo') = ''")" = t ]; then sql "ALTER SYSTEM SET primary_conninfo = $(cat ../upstream)"; reload; fi"#;
    postmaster_of_the_standby_hangs: Standby, PrimaryLost,
        r#"kill -STOP "$(head -n 1 postmaster.pid)""#,
        r#"if pg_ctl -D . status > /dev/null; then kill -CONT "$(head -n 1 postmaster.pid)"; fi"#;
}

ailments! {
    #[ignore = "takes long: run `make test-long`"]
    mod of_clients;
    only_reserved_connections_left: Primary, OutageUntilSwitchover,
        r#"for n in $(seq "$(sql 'SHOW max_connections')"); do
          psql -X "$CONNINFO user=app dbname=shop" -c 'SELECT pg_sleep(600)' > /dev/null 2>&1 &
        done"#,
        "";
    ldap_server_hangs: Both, Outage,
        r#"hba "host shop app all ldap ldapserver=127.0.0.1 ldapport=$SILENT ldapprefix=\"uid=\"""#,
        "unhba";
    logins_hang_before_they_have_a_title: Primary, Outage, "conf pre_auth_delay=10", "unconf";
    login_trigger_fails: Shop, Outage, r#"on_login shop "RAISE 'broken'""#, "sql_in shop 'DROP EVENT TRIGGER ailment'";
    login_trigger_spares_superusers: Shop, Outage,
        r#"on_login shop "IF session_user = 'app' THEN RAISE 'broken'; END IF""#,
        "sql_in shop 'DROP EVENT TRIGGER ailment'";
    login_trigger_hangs_everywhere: Shop, Outage,
        "for db in shop postgres; do on_login $db 'PERFORM pg_sleep(600)'; done",
        r#"for db in shop postgres; do sql_in $db 'DROP EVENT TRIGGER ailment'; done; end_sessions "wait_event = 'PgSleep'""#;
    login_trigger_admits_the_application: Shop, NoOutage,
        r#"on_login shop "IF session_user <> 'app' THEN RAISE 'not on the list'; END IF""#,
        "sql_in shop 'DROP EVENT TRIGGER ailment'";
    login_trigger_rejects_pgfo: Shop, PrimaryLost,
        r#"on_login postgres "IF session_user = 'pgfo' THEN RAISE 'not on the list'; END IF""#,
        "sql_in postgres 'DROP EVENT TRIGGER ailment'";
    session_library_missing_everywhere: Both, Outage, "conf session_preload_libraries=gone", "unconf";
    session_library_missing_for_a_role: Shop, Outage,
        "sql 'ALTER ROLE app SET session_preload_libraries = gone'",
        "sql 'ALTER ROLE app RESET ALL'";
    primary_read_only: Primary, OutageUntilSwitchover,
        "auto default_transaction_read_only on",
        "unauto default_transaction_read_only on";
    database_read_only: Shop, Outage,
        "sql 'ALTER DATABASE shop SET default_transaction_read_only = on'",
        "sql 'ALTER DATABASE shop SET default_transaction_read_only = off'";
    role_read_only: Shop, Outage, "sql 'ALTER ROLE app SET default_transaction_read_only = on'", "sql 'ALTER ROLE app RESET ALL'";
    archive_database_read_only: Shop, NoOutage,
        "sql 'CREATE DATABASE archive'; sql 'ALTER DATABASE archive SET default_transaction_read_only = on'",
        "";
    reader_of_an_archive_rolls_back: Shop, NoOutage,
        r#"sql 'CREATE DATABASE archive ALLOW_CONNECTIONS false IS_TEMPLATE true'
        sql 'ALTER DATABASE archive SET default_transaction_read_only = on; ALTER DATABASE archive ALLOW_CONNECTIONS true IS_TEMPLATE false'
        yes 'BEGIN; SELECT pg_sleep(0.5); ROLLBACK;' | head -n 60 | psql -X "$CONNINFO user=app dbname=archive" > /dev/null 2>&1 &"#,
        "";
    unused_password_expires: Shop, NoOutage,
        r#"sql "ALTER ROLE app VALID UNTIL '2020-01-01'"
        yes 'SELECT pg_sleep(5)' | head -n 6 | xargs -I{} psql -X "$CONNINFO user=app dbname=shop" -c {} > /dev/null 2>&1 &"#,
        "";
    password_expired_by_the_operator: Shop, Outage,
        r#"sql "ALTER ROLE app PASSWORD 'any'"; hba 'host shop app all scram-sha-256'; sql "ALTER ROLE app VALID UNTIL '2020-01-01'""#,
        r#"sql "ALTER ROLE app VALID UNTIL 'infinity'"; unhba"#;
    single_session_of_a_job: Shop, NoOutage,
        r#"sql 'CREATE ROLE job LOGIN CONNECTION LIMIT 1'; sql 'CREATE DATABASE jobs OWNER job'
        psql -X "$CONNINFO user=job dbname=jobs" -c 'SELECT pg_sleep(30)' > /dev/null 2>&1 &"#,
        "";
    application_cannot_log_in: Shop, Outage, "sql 'ALTER ROLE app NOLOGIN'", "sql 'ALTER ROLE app LOGIN'";
    database_connections_used_up: Shop, Outage,
        "sql 'ALTER DATABASE shop CONNECTION LIMIT 1'",
        "sql 'ALTER DATABASE shop CONNECTION LIMIT -1'";
    application_rejected_by_the_primary: Primary, OutageUntilSwitchover, "hba 'host shop app 127.0.0.0/8 reject'", "unhba";
}

ailments! {
    #[ignore = "takes long: run `make test-long`"]
    mod of_the_status;
    serializable_by_default: Both, PrimaryLost, "conf default_transaction_isolation=serializable", "unconf";
    own_login_rejected: Standby, NoPromise, "hba 'local all all reject'; hba 'host all postgres all reject'", "unhba";
    session_library_missing_on_the_standby: Standby, NoPromise, "conf session_preload_libraries=gone", "unconf";
    tablespace_not_mounted: Standby, NoPromise, "ln -s /nonexistent pg_tblspc/99999", "rm pg_tblspc/99999";
    tablespace_missing_at_the_start: Stopped, FailedStart("cannot start: the files of the tablespace"),
        "ln -s /nonexistent pg_tblspc/99999; conf shared_preload_libraries=gone",
        "rm pg_tblspc/99999; unconf";
    wal_deleted: Stopped, FailedStart("lacks the WAL"), "rm pg_wal/0*; sed -i /^primary_conninfo/d postgresql.auto.conf", "";
    wal_reset: Stopped, FailedStart("minimal"), "rm -f postmaster.pid; pg_resetwal -f .", "";
    control_file_deleted: Stopped, FailedStart("pg_control"), "rm global/pg_control", "";
    data_directory_emptied: Stopped, FailedStart("pg_control"), "find . -mindepth 1 -maxdepth 1 ! -name '*.conf' -exec rm -r {} +", "";
    library_missing_at_the_start: Stopped, FailedStart("\\\"gone\\\""), "conf shared_preload_libraries=gone", "unconf";
    no_inode_left: DataDisk, Evacuation, "mkdir filler; ! touch $(seq -f filler/%g 2000) 2> /dev/null", "rm -rf filler";
}

/// Plays the row that `PGFO_TEST_AILMENT` selects. `.ci/run` derives that number from the commit.
fn play_selected(groups: &[&[(&str, crate::ailments::Ailment)]]) {
    let number: usize = std::env::var("PGFO_TEST_AILMENT").map_or(0, |number| number.parse().unwrap());
    let rows: Vec<_> = groups.iter().copied().flatten().collect();
    let (name, ailment) = rows[number % rows.len()];
    println!("the ailment is {name}");
    ailment.play();
}

#[test]
fn one_further_row() {
    play_selected(&[variants::ROWS, reported::ROWS, further::ROWS]);
}

#[test]
fn one_row_of_the_status() {
    play_selected(&[of_clients::ROWS, of_the_status::ROWS]);
}
