//! What pgfo concludes from the output of `systemctl show` (L11).

use pgfo_set_up::service::{Service, Unguarded, parse};
use pgfo_set_up::starters::Cluster;
use std::path::Path;

const CONFIG: &str = "/etc/pgfo/pgfo.toml";

/// Returns a service with one command line, which may have the prefix `-`, and more properties.
fn service(key: &str, line: &str, more: &str) -> Service {
    let (ignore, line) = line.strip_prefix('-').map_or(("no", line), |line| ("yes", line));
    let program = line.split(' ').next().unwrap();
    let command =
        format!("{{ path={program} ; argv[]={line} ; ignore_errors={ignore} ; start_time=[n/a] ; pid=0 }}");
    parse(&format!("{key}={command}\nId=db.service\nLoadState=loaded\n{more}")).pop().unwrap()
}

#[test]
fn only_a_guard_that_can_prevent_the_start_counts() {
    let packaged = "/usr/sbin/runuser -u postgres -- /usr/bin/pgfo guard --config /etc/pgfo/pgfo.toml";
    for (line, more, expected) in [
        (packaged, "NeedDaemonReload=no", None),
        ("/usr/local/bin/pgfo guard", "", None),
        ("/usr/bin/pgfo guard --config=/etc/pgfo/pgfo.toml", "", None),
        ("-/usr/bin/pgfo guard", "", Some(Unguarded::FailureIgnored)),
        (
            "/usr/bin/pgfo guard -c /etc/other.toml",
            "",
            Some(Unguarded::OtherConfiguration("/etc/other.toml".into())),
        ),
        ("/usr/bin/pgfo guard --dry-run", "", Some(Unguarded::Missing)),
        ("/bin/sh -c /usr/bin/pgfo guard || true", "", Some(Unguarded::Missing)),
        ("/bin/echo /usr/bin/pgfo guard", "", Some(Unguarded::Missing)),
        (packaged, "NeedDaemonReload=yes", Some(Unguarded::NotReloaded)),
        (packaged, "DropInPaths=/run/systemd/system/db.service.d/pgfo.conf", Some(Unguarded::UntilReboot)),
    ] {
        assert_eq!(
            service("ExecStartPre", line, more).unguarded(Path::new(CONFIG)),
            expected,
            "{line} {more}"
        );
    }
    assert_eq!(service("ExecStartPost", packaged, "").unguarded(Path::new(CONFIG)), Some(Unguarded::Missing));
}

#[test]
fn a_command_line_shows_which_data_directory_it_starts() {
    let cluster = Cluster { data_dir: "/srv/pgfo-test/data".into(), bin_dir: "/srv/pgfo-test/bin".into() };
    let pgdata = "Environment=LANG=C PGDATA=/srv/pgfo-test/data/";
    for (line, more, expected) in [
        ("/usr/pgsql-15/bin/postgres -D ${PGDATA}", pgdata, Some(true)),
        ("/usr/bin/postmaster", pgdata, Some(true)),
        ("/usr/bin/su postgres -c pg_ctl start --pgdata=$PGDATA", pgdata, Some(true)),
        ("/usr/bin/postgres -D /etc/db --data-directory=/srv/pgfo-test/data", "", Some(true)),
        ("/usr/bin/postgres -D /srv/pgfo-test/data", "Transient=yes", None),
        // The variable comes from a file that systemd reads at the start.
        ("/usr/bin/postgres -D ${PGDATA}", "", None),
        // Other jobs on the same data start no PostgreSQL.
        ("/usr/sbin/runuser -u postgres -- pg_basebackup -D ${PGDATA}", pgdata, None),
        ("/usr/bin/pg_ctl reload", pgdata, None),
    ] {
        assert_eq!(cluster.is_started_by(&service("ExecStart", line, more)), expected, "{line} {more}");
    }
    assert_ne!(
        cluster.is_started_by(&service("ExecStart", "/usr/bin/postgres -D /srv/other", pgdata)),
        Some(true)
    );
}
