//! Finds what a configuration refers to and this host lacks. Each result is a sentence with its remedy.

use super::snapshot::Snapshot;
use super::target::Target;
use crate::conf_file;
use anyhow::Context as _;
use pgfo_postgres::format::auth_file::{Rule, unquoted};
use pgfo_postgres::format::shell::simple_commands;
use pgfo_postgres::format::values::{boolean, list};
use pgfo_postgres::inventory::LIBRARIES;
use pgfo_postgres::start_error;
use pgfo_system::proc;
use pgfo_system::program::{Limit, Run as _};
use pgfo_system::raw_text::os_string;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

const TLS_FILES: [(&str, &str); 6] = [
    ("ssl_cert_file", "server.crt"),
    ("ssl_key_file", "server.key"),
    ("ssl_ca_file", ""),
    ("ssl_crl_file", ""),
    ("ssl_crl_dir", ""),
    ("ssl_dh_params_file", ""),
];
const LOCALES: [&str; 4] = ["lc_messages", "lc_monetary", "lc_numeric", "lc_time"];
/// The programs whose arguments are paths of this host.
const LOCAL_PROGRAMS: [&str; 15] = [
    "cp", "mv", "test", "[", "cat", "install", "rsync", "gzip", "gunzip", "zcat", "zstd", "lz4", "xz",
    "bzip2", "pigz",
];
/// The directories in which a service finds its programs.
const SERVICE_PATH: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
const INSTALL_LOCALE: &str =
    "generate it (Debian: `dpkg-reconfigure locales`; RHEL: install its glibc-langpack package)";

/// The checks of one set of effective settings.
pub(super) struct Requirements<'a> {
    pub(super) target: &'a Target,
    pub(super) primary: &'a Snapshot,
    pub(super) settings: &'a BTreeMap<String, String>,
}

impl Requirements<'_> {
    fn value(&self, name: &str) -> &str {
        self.settings.get(name).map_or("", String::as_str)
    }

    fn is_on(&self, name: &str) -> bool {
        !self.value(name).is_empty() && boolean(self.value(name)) != Some(false)
    }

    /// Returns what the settings need.
    pub(super) fn of_settings(&self) -> anyhow::Result<Vec<String>> {
        let mut missing = self.libraries();
        missing.extend(self.files()?);
        let locales = locales()?;
        let lacking = LOCALES.into_iter().filter(|name| !has_locale(locales.as_ref(), self.value(name)));
        let lacking: BTreeMap<&str, &str> = lacking.map(|name| (self.value(name), name)).collect();
        for (locale, name) in &lacking {
            missing.push(format!("the locale {locale}, which {name} names, is missing: {INSTALL_LOCALE}"));
        }
        for name in ["archive_command", "restore_command", "archive_cleanup_command", "recovery_end_command"]
        {
            if name != "archive_command" || self.is_on("archive_mode") {
                missing.extend(self.of_command(name, self.value(name))?);
            }
        }
        missing.extend(self.memory()?);
        if lacking.is_empty() {
            missing.extend(self.rejected()?);
        }
        Ok(missing)
    }

    /// Returns the certificates and keys that the lines of `pg_hosts.conf` need.
    pub(super) fn of_hosts(&self, lines: &[Rule]) -> anyhow::Result<Vec<String>> {
        let lines = lines.iter().filter(|_| self.is_on("ssl") && self.is_on("ssl_sni"));
        let names = lines.flat_map(|line| line.iter().skip(1).take(3).flatten()).map(|name| unquoted(name));
        let mut missing = Vec::new();
        for name in names.filter(|name| !name.is_empty()).collect::<BTreeSet<_>>() {
            let file = self.target.data_dir.join(os_string(name));
            if !self.target.test("-r", &file)? {
                missing.push(format!(
                    "{}, which pg_hosts.conf names, is missing or not readable by PostgreSQL's user: install this host's file there",
                    file.display()
                ));
            }
        }
        Ok(missing)
    }

    /// Returns what the databases need, and a note on the extensions that they may need.
    pub(super) fn of_data(&self) -> anyhow::Result<(Vec<String>, Option<String>)> {
        let (locales, mut missing) = (locales()?, Vec::new());
        for (locale, database) in
            self.primary.locales.iter().filter(|(locale, _)| !has_locale(locales.as_ref(), locale))
        {
            missing
                .push(format!("the locale {locale} of the database {database} is missing: {INSTALL_LOCALE}"));
        }
        let Some(share) = self.directory("--sharedir") else { return Ok((missing, None)) };
        let mut dirs: Vec<PathBuf> =
            self.value("extension_control_path").split(':').map(PathBuf::from).collect();
        dirs.push(share);
        let is_here =
            |name: &str| dirs.iter().any(|dir| dir.join(format!("extension/{name}.control")).exists());
        let mut others = Vec::new();
        for (name, is_used) in self.primary.extensions.iter().filter(|(name, _)| !is_here(name)) {
            match is_used {
                true => {
                    missing.push(format!("the extension {name} is missing: install the package that has it"))
                }
                false => others.push(name.as_str()),
            }
        }
        let note = format!(
            "{} has extensions that this host lacks; install those that a database uses: {}",
            self.primary.member,
            others.join(", ")
        );
        Ok((missing, (!others.is_empty()).then_some(note)))
    }

    /// Returns a directory of the installation. The usual places are tried if `pg_config` is not installed.
    fn directory(&self, option: &str) -> Option<PathBuf> {
        let bin = self.target.bin_dir.canonicalize().ok()?;
        if let Ok(directory) =
            self.target.command(&bin.join("pg_config")).arg(option).run_for_text(Limit::BRIEF)
        {
            return Some(directory.into());
        }
        let root = bin.parent()?;
        let (usual, proof) = match option {
            "--sharedir" => {
                let debian = Path::new("/usr/share/postgresql").join(root.file_name()?);
                ([root.join("share"), debian], "extension")
            }
            _ => ([root.join("lib"), root.join("lib/postgresql")], "plpgsql.so"),
        };
        usual.into_iter().find(|dir| dir.join(proof).exists())
    }

    fn libraries(&self) -> Vec<String> {
        let (Some(libdir), mut missing) = (self.directory("--pkglibdir"), Vec::new()) else {
            return Vec::new();
        };
        let path = self.settings.get("dynamic_library_path").map_or("$libdir", String::as_str);
        for setting in LIBRARIES {
            for library in list(setting, self.value(setting)).unwrap_or_default() {
                let places: Vec<String> = match setting {
                    _ if library.contains('/') => vec![library.clone()],
                    "local_preload_libraries" => vec![format!("$libdir/plugins/{library}")],
                    _ => path.split(':').map(|dir| format!("{dir}/{library}")).collect(),
                };
                let exists = |place: &String| {
                    let place = place.replace("$libdir", &libdir.to_string_lossy());
                    [format!("{place}.so"), place]
                        .iter()
                        .any(|file| self.target.data_dir.join(file).is_file())
                };
                if !places.iter().any(exists) {
                    missing.push(format!(
                        "the library {library}, which {setting} names, is missing: install the package that has it"
                    ));
                }
            }
        }
        missing
    }

    fn files(&self) -> anyhow::Result<Vec<String>> {
        let (target, mut missing) = (self.target, Vec::new());
        let tls = TLS_FILES.into_iter().filter(|_| self.is_on("ssl"));
        for (name, default) in tls.chain([("krb_server_keyfile", "")]) {
            let value = self.settings.get(name).map_or(default, String::as_str);
            let file = target.data_dir.join(os_string(value.trim_start_matches("FILE:")));
            if !value.is_empty() && !target.test("-r", &file)? {
                missing.push(format!(
                    "{}, which {name} names, is missing or not readable by PostgreSQL's user: install this host's file \
                     there, or set {name} in {}",
                    file.display(),
                    target.config_file.display()
                ));
            }
        }
        let logs = &PathBuf::from(os_string(self.value("log_directory")));
        // PostgreSQL creates the directory, but not its parent.
        let needed = if logs.exists() { logs } else { logs.parent().unwrap_or(logs) };
        if self.is_on("logging_collector") && logs.is_absolute() && !target.test("-w", needed)? {
            missing.push(no_directory(logs, "log_directory"));
        }
        Ok(missing)
    }

    /// Checks the programs of a shell command, and the directories in which it reads or writes WAL files. Whatever depends on
    /// variables, another host or an earlier step of the command is not checked.
    pub(super) fn of_command(&self, name: &str, command: &str) -> anyhow::Result<BTreeSet<String>> {
        let mut missing = BTreeSet::new();
        for words in simple_commands(command) {
            let Some(program) = words.iter().find(|word| !word.contains('=')) else { continue };
            let short = program.rsplit('/').next().unwrap_or_default();
            if ["cd", "mkdir", "mount", "export", ".", "source", "case", "for"].contains(&short) {
                break;
            }
            if !program.contains(['$', '`', '%', '~', '>']) && !self.has_program(program)? {
                missing.insert(format!("the program {program}, which {name} runs, is missing: install it"));
            }
            let paths = words.iter().filter(|word| LOCAL_PROGRAMS.contains(&short) && word.contains("%f"));
            for dir in paths.filter_map(|word| word.rsplit_once('/')).map(|(dir, _)| dir) {
                let option = if name == "archive_command" { "-w" } else { "-x" };
                let place = self.target.data_dir.join(os_string(dir));
                let is_plain = !dir.contains(['$', '`', '%', '~', ':', '*']) && !dir.starts_with("pg_wal");
                if is_plain && !self.target.test(option, &place)? {
                    missing.insert(no_directory(&place, name));
                }
            }
            if words.iter().any(|word| word.contains("$(") || word.contains('`')) {
                break;
            }
        }
        Ok(missing)
    }

    fn has_program(&self, program: &str) -> anyhow::Result<bool> {
        if program.contains('/') {
            return self.target.test("-x", &self.target.data_dir.join(os_string(program)));
        }
        // The shell also knows its keywords and built-in commands.
        let own = std::env::var("PATH").unwrap_or_default();
        let path = format!("{}:{}:{own}", self.target.bin_dir.display(), SERVICE_PATH.join(":"));
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "command -v -- \"$0\"", program]).env("PATH", path);
        Ok(shell.run(Limit::BRIEF).context("could not run /bin/sh")?.status.success())
    }

    fn memory(&self) -> anyhow::Result<Vec<String>> {
        let memory = proc::memory().context("could not read /proc/meminfo")?;
        let own = "or give this host its own value and list the setting in may_differ of pgfo.toml";
        let (buffers, mut missing) = (self.value("shared_buffers"), Vec::new());
        let bytes = self.primary.kind("shared_buffers").of("shared_buffers").quantity(buffers);
        if bytes > Some((memory.mem_total + memory.swap_total) as f64) {
            missing.push(format!(
                "shared_buffers is {buffers}, which exceeds this host's memory: add memory, {own}"
            ));
        }
        if boolean(self.value("huge_pages")) == Some(true) && memory.hugepages_total.unwrap_or(0) == 0 {
            missing.push(format!("huge_pages is on, but this host has none: set vm.nr_hugepages, {own}"));
        }
        Ok(missing)
    }

    /// Lets PostgreSQL parse the settings from an unnamed file. It rejects an unknown time zone, for example.
    fn rejected(&self) -> anyhow::Result<Option<String>> {
        let run = || -> std::io::Result<_> {
            let lines: String =
                self.settings.iter().map(|(name, value)| conf_file::line(name, value) + "\n").collect();
            let file = pgfo_system::program::input(lines.as_bytes())?;
            let mut postgres = self.target.command(&self.target.bin_dir.join("postgres"));
            postgres
                .args(["-C", "port", "-D", "/", "-c", "config_file=/dev/stdin"])
                .run_with_input(file, Limit::BRIEF)
        };
        let output = run().context("could not run postgres")?;
        let said = String::from_utf8_lossy(&output.stderr);
        Ok((!output.status.success()).then(|| {
            let why = start_error(&said).unwrap_or_else(|| said.trim().to_owned());
            let why = why.replace("; configuration file \"/dev/stdin\" contains errors", "");
            format!("PostgreSQL on this host rejects the settings ({why}): install what is missing, or correct the setting")
        }))
    }
}

fn no_directory(dir: &Path, name: &str) -> String {
    let dir = dir.display();
    format!(
        "the directory {dir}, which {name} names, is missing or not accessible to PostgreSQL's user: mount it, or run \
         `install -d -o postgres {dir}`"
    )
}

/// Returns the locales of this host, or `None` if it has no `locale` program.
fn locales() -> anyhow::Result<Option<BTreeSet<String>>> {
    let output = pgfo_system::os::if_there(Command::new("locale").arg("-a").run(Limit::BRIEF))
        .context("could not run `locale -a`")?;
    Ok(output.map(|output| String::from_utf8_lossy(&output.stdout).lines().map(locale_key).collect()))
}

fn has_locale(locales: Option<&BTreeSet<String>>, name: &str) -> bool {
    name.is_empty() || locales.is_none_or(|locales| locales.contains(&locale_key(name)))
}

fn locale_key(name: &str) -> String {
    name.to_ascii_lowercase().replace('-', "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Owner;

    #[test]
    fn a_command_is_checked_only_as_far_as_it_is_certain() {
        let root = Path::new("/");
        let target = Target::new(root, root, Owner::of(root).unwrap(), Default::default());
        let (primary, settings) = (Snapshot::default(), BTreeMap::new());
        let requirements = Requirements { target: &target, primary: &primary, settings: &settings };
        for (command, missing) in [
            ("test ! -f '/no such/%f' && cp %p \"/no such/%f\"", Some("directory /no such,")),
            ("gzip <%p >/no/%f.gz 2>&1", Some("directory /no,")),
            ("KEY=s3cret no-such-program push %p", Some("program no-such-program,")),
            ("if test -d /no; then exit 0; fi", None),
            ("mkdir -p /no && cp %p /no/%f", None),
            ("cp %p $ARCHIVE/%f; cp %p backup:/no/%f; cp %p /no/$(date +%%F)/%f", None),
            ("true 'a; no-such-program /no/%f'", None),
        ] {
            let found = requirements.of_command("archive_command", command).unwrap();
            assert_eq!(found.len(), usize::from(missing.is_some()), "{command}: {found:?}");
            assert!(found.iter().zip(missing).all(|(found, part)| found.contains(part)), "{found:?}");
        }
    }
}
