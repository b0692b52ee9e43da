//! Moves the settings that release 0.2.0 appended to `postgresql.conf` before the operator's includes, once, at the start.

use pgfo_config::Postgres;
use pgfo_set_up::files::Owner;
use pgfo_set_up::own_settings::move_before_includes;
use pgfo_set_up::transfer::Target;
use slog::{Logger, info, warn};

/// Blocks while PostgreSQL is asked for its configuration file. `host` is the address of this member.
pub(crate) fn put_in_place(postgres: &Postgres, host: &str, logger: &Logger) {
    let (data_dir, bin_dir) = (&postgres.data_directory, &postgres.bin_directory);
    // The readiness checks report a missing data directory and files that PostgreSQL cannot read.
    let Ok(owner) = Owner::of(data_dir) else { return };
    let Ok(Target { config_file, .. }) = Target::find(data_dir, bin_dir, owner) else { return };
    match move_before_includes(&config_file, host) {
        Ok(false) => {}
        Ok(true) => {
            info!(logger, "moved pgfo's settings before the includes, which override them from the next reload on";
                "file" => %config_file.display());
        }
        Err(why) => {
            warn!(logger, "pgfo's settings still override the files that postgresql.conf includes";
                "file" => %config_file.display(), "why" => format!("{why:#}"));
        }
    }
}
