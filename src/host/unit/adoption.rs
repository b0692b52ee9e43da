//! Gives a running postmaster to a systemd unit, and takes it away again, without a restart. A temporary drop-in replaces the unit's
//! commands. It lies below `/run`, so a boot removes one that an interruption has left.

use super::Units;
use super::drop_in::RUNTIME_UNITS;
use anyhow::{Context as _, ensure};
use pgfo_config::Placement;
use pgfo_postgres::format::files::DEBIAN_CLUSTERS;
use pgfo_set_up::files::{self, Owner};
use pgfo_set_up::instance::Instance;
use pgfo_set_up::migration::PostgresUnit;
use pgfo_set_up::service::same_file;
use pgfo_set_up::settings::Server;
use pgfo_set_up::starters::{self, OWN_UNIT, Origin, UNITS};
use pgfo_set_up::{boot, conf_file, managers, systemd};
use pgfo_system::os::if_there;
use pgfo_system::proc;
use std::fs;
use std::path::{Path, PathBuf};

const TEMPLATE: &str = include_str!("../../../dist/postgresql-pgfo.service.in");
/// systemd deletes a unit's PID file when the unit stops, so this must not be `postmaster.pid`.
fn pid_file(postmaster: i32) -> PathBuf {
    format!("/run/pgfo-adopted-{postmaster}.pid").into()
}

/// With these settings, a unit that stops or fails sends no signal to PostgreSQL.
const HARMLESS: &str = "[Service]\nExecStop=\nExecStopPost=\nKillMode=none\nRestart=no\n";

/// Chooses the unit that runs an instance from now on. It must start the same data with the same configuration file.
pub fn choose(placement: &Placement, instance: &Instance, server: &Server) -> anyhow::Result<PostgresUnit> {
    let units = Units::packaged(placement, &instance.data_dir, &instance.bin_dir);
    let directory = server.config_file.parent().unwrap_or(&instance.data_dir);
    let is_inside = same_file(&server.config_file, &instance.data_dir.join("postgresql.conf"));
    let (name, text, ran_postgres) = if let Origin::Service(owner) = units.origin()?
        && managers::OtherManager::of_service(&owner).is_none()
    {
        (owner.name, None, true)
    } else if let Ok(cluster) = directory.strip_prefix(DEBIAN_CLUSTERS)
        && cluster.iter().count() == 2
        // Debian's unit takes each dash for a slash, and then finds no configuration.
        && !cluster.to_string_lossy().contains('-')
        && let Some(line) =
            conf_file::assignments(&server.config_file)?.iter().rfind(|it| it.name == "data_directory")
        && same_file(Path::new(&line.value), &instance.data_dir)
    {
        (format!("postgresql@{}.service", cluster.to_string_lossy().replace('/', "-")), None, false)
    } else if let Some(unit) =
        units.discover()?.into_iter().find(|it| is_inside && boot::start_conf(&it.name).is_none())
    {
        (unit.name, None, false)
    } else {
        let (name, text) = own_unit(
            placement,
            (&instance.data_dir, &instance.bin_dir),
            server.major,
            (!is_inside).then_some(&*server.config_file),
        );
        (name, Some(text), false)
    };
    Ok(PostgresUnit {
        state: systemd::property(&name, "UnitFileState")?,
        start_mode: boot::start_mode(&name),
        name,
        text,
        ran_postgres,
    })
}

/// Returns the name and the text of a new unit. The version is its instance name where possible, because `pgfo upgrade` needs a unit for
/// the next version. `config_file` is given if it is outside the data directory.
fn own_unit(
    placement: &Placement,
    (data_dir, bin_dir): (&Path, &Path),
    major: u32,
    config_file: Option<&Path>,
) -> (String, String) {
    let quoted =
        |prefix: &str, path: &Path| format!("{:?}", format!("{prefix}{}", path.display())).replace('%', "%%");
    let (major, program) = (major.to_string(), quoted("", &bin_dir.join("postgres")));
    let stem =
        placement.cluster().map_or_else(|| OWN_UNIT.to_owned(), |cluster| format!("{OWN_UNIT}-{cluster}"));
    let (name, program) = match config_file.is_none() && program.matches(&major).count() == 1 {
        true => (format!("{stem}@{major}.service"), program.replace(&major, "%i")),
        false => (format!("{stem}.service"), program),
    };
    let options = config_file.map(|file| format!(" -c {}", quoted("config_file=", file))).unwrap_or_default();
    let text =
        TEMPLATE.replace("@MOUNT@", &quoted("", data_dir)).replace("@PGDATA@", &quoted("PGDATA=", data_dir));
    (name, text.replace("@PROGRAM@", &program).replace("@OPTIONS@", &options))
}

/// Writes a unit for a new instance on a host whose packages have only one, and returns its name.
pub fn write_unit(placement: &Placement, directories: (&Path, &Path), major: u32) -> anyhow::Result<String> {
    let (name, text) = own_unit(placement, directories, major, None);
    files::write(&unit_file(&name), &text, 0o644, Owner::ROOT)?;
    systemd::run(&["daemon-reload"]).map(|_| name)
}

fn unit_file(name: &str) -> PathBuf {
    Path::new(UNITS)
        .join(name.split_once('@').map_or_else(|| name.to_owned(), |(stem, _)| format!("{stem}@.service")))
}

/// Makes the unit own the postmaster. It must not be enabled before it has its guard.
pub fn adopt(unit: &PostgresUnit, instance: &Instance) -> anyhow::Result<()> {
    let name = &unit.name;
    if let Some(text) = &unit.text {
        files::write(&unit_file(name), text, 0o644, Owner::ROOT)?;
    }
    if unit.state.starts_with("masked") {
        systemd::run(&["unmask", "--", name])?;
    }
    let is_owned = || {
        anyhow::Ok(matches!(starters::origin(instance.pid)?, Origin::Service(owner) if owner.name == *name))
    };
    if !is_owned()? || temporary_file(name).exists() {
        let program = std::env::current_exe().context("could not determine the path of this program")?;
        let start = format!(
            "Type=forking\nPIDFile={}\nExecCondition=\nExecStartPre=\nExecStartPost=\nExecStart=\nExecStart=+{} guard --adopt {}\n",
            pid_file(instance.pid).display(),
            program.display(),
            instance.pid
        );
        with_drop_in(name, &start, "restart")?;
        ensure!(is_owned()?, "{name} has not taken over the running PostgreSQL: see `journalctl -u {name}`");
    }
    Ok(())
}

/// Returns the unit to its former state. PostgreSQL keeps running.
pub fn release(unit: &PostgresUnit) -> anyhow::Result<()> {
    let name = &unit.name;
    if systemd::property(name, "LoadState")? != "loaded" {
        return Ok(());
    }
    // An active unit would run its stop command whenever the other manager restarts PostgreSQL.
    if !unit.ran_postgres {
        with_drop_in(name, "", "stop")?;
    }
    if unit.state != "enabled" {
        systemd::run(&["disable", "--", name])?;
    }
    unit.start_mode.iter().try_for_each(|mode| boot::set_start_mode(name, mode))?;
    if unit.text.is_some() {
        files::remove(&unit_file(name))?;
        systemd::run(&["daemon-reload"])?;
    } else if unit.state == "masked" {
        systemd::run(&["mask", "--", name])?;
    }
    Ok(())
}

fn temporary_file(unit: &str) -> PathBuf {
    Path::new(RUNTIME_UNITS).join(format!("{unit}.d/zzz-pgfo-adoption.conf"))
}

/// Runs a job for the unit while it has the temporary drop-in. The units that depend on it, such as a pooler's, keep running.
fn with_drop_in(unit: &str, settings: &str, job: &str) -> anyhow::Result<()> {
    let file = temporary_file(unit);
    file.parent().map_or(Ok(()), |directory| files::make_dir(directory, 0o755, Owner::ROOT))?;
    files::write(&file, &format!("{HARMLESS}{settings}"), 0o644, Owner::ROOT)?;
    let done = systemd::run(&["daemon-reload"]).and_then(|_| {
        let is_harmless =
            systemd::property(unit, "KillMode")? == "none" && systemd::property(unit, "ExecStop")?.is_empty();
        ensure!(
            is_harmless,
            "{unit} is masked, or a drop-in overrides {}: `systemctl cat {unit}` shows its files",
            file.display()
        );
        // The job ignores dependencies, so it would not start the unit's slice.
        systemd::run(&["start", "--", &systemd::property(unit, "Slice")?])?;
        systemd::run(&[job, "--job-mode=ignore-dependencies", "--", unit])
    });
    files::remove(&file)?;
    systemd::run(&["daemon-reload"]).and(done).map(drop)
}

/// The temporary start command: moves a postmaster and its children into the control groups of this process.
pub fn take(postmaster: i32) -> anyhow::Result<()> {
    let groups = proc::control_groups("self").context("could not read the control groups")?;
    let files = groups.iter().filter_map(|(controllers, path)| {
        let mounts = if controllers.is_empty() {
            vec!["unified", ""]
        } else {
            vec![controllers.trim_start_matches("name=")]
        };
        mounts
            .iter()
            .map(|mount| PathBuf::from(format!("/sys/fs/cgroup/{mount}{path}/cgroup.procs")))
            .find(|file| file.exists())
    });
    let files: Vec<PathBuf> = files.collect();
    // A process that has been moved creates its next children in the new group.
    let mut generation = vec![postmaster];
    while !generation.is_empty() {
        for (file, pid) in files.iter().flat_map(|file| generation.iter().map(move |pid| (file, pid))) {
            if_there(fs::write(file, pid.to_string()))
                .with_context(|| format!("could not move process {pid} to {}", file.display()))?;
        }
        let children = proc::processes()?.into_iter().filter(|stat| generation.contains(&stat.ppid));
        generation = children.map(|stat| stat.pid).collect();
    }
    files::write(&pid_file(postmaster), &format!("{postmaster}\n"), 0o644, Owner::ROOT)
}
