//! Lists the settings whose differences neither a client nor a backup can observe, except as speed. Every other setting counts
//! as observable, including those that this release does not know.

/// The names in lower case. A `*` at the start or at the end stands for any text.
const HARMLESS: [&str; 6] = [
    // Memory.
    "*_buffers *_mem hash_mem_multiplier huge_page* effective_cache_size min_dynamic_shared_memory max_files_per_process \
     vacuum_buffer_usage_limit",
    // Logging and statistics.
    "log_* logging_collector syslog_* event_source debug_print_* debug_pretty_print trace_* update_process_title \
     track_io_timing track_wal_io_timing track_cost_delay_timing track_activity_query_size auto_explain.*",
    // Background work.
    "autovacuum* vacuum_* bgwriter_* checkpoint_* *_flush_after max_wal_size min_wal_size wal_writer_delay \
     wal_compression wal_init_zero wal_recycle wal_sync_method wal_skip_threshold wal_log_hints commit_delay commit_siblings \
     pg_prewarm.*",
    // The planner and I/O.
    "enable_* *_cost geqo* jit* max_parallel_* min_parallel_* parallel_leader_participation *_collapse_limit \
     default_statistics_target *_io_concurrency io_* file_copy_method file_extend_method",
    // Recovery, which has ended on a primary.
    "hot_standby_feedback max_standby_* wal_receiver_* recovery_* restore_command archive_cleanup_command \
     sync_replication_slots wal_decode_buffer_size",
    // The host.
    "bonjour max_stack_depth",
];

/// Returns whether a setting, named in lower case, is harmless in every configuration.
pub(super) fn is_harmless(name: &str) -> bool {
    let matches = |pattern: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(end), _) => name.ends_with(end) && !name.contains('.'),
        (_, Some(start)) => name.strip_prefix(start).is_some_and(|rest| !rest.contains('.')),
        _ => name == pattern,
    };
    HARMLESS.iter().flat_map(|group| group.split(' ')).any(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_observable_unless_it_is_listed() {
        for name in ["shared_buffers", "work_mem", "log_line_prefix", "auto_explain.log_analyze"] {
            assert!(is_harmless(name), "{name}");
        }
        for name in
            ["timezone", "wal_level", "max_connections", "app.unit_cost", "log_shipper.target", "fsync"]
        {
            assert!(!is_harmless(name), "{name}");
        }
        assert!(!is_harmless("wal_keep_size") && !is_harmless("pg_stat_statements.track"));
    }
}
