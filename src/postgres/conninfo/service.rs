//! The connection service file, `pg_service.conf`, which stores connection parameters under a name. An entry must be accepted
//! completely or not at all.

use super::{ConnInfoError, Environment, keyword};
use pgfo_system::text;
use std::path::{Path, PathBuf};

/// The directories in which packages keep the system-wide file, unless `PGSYSCONFDIR` is set.
const SYSTEM_DIRS: [&str; 3] = ["/etc/postgresql-common", "/etc/sysconfig/pgsql", "/usr/local/pgsql/etc"];

/// Returns the parameters of `service` from the first file that defines it.
pub(super) fn lookup(
    service: &str,
    named: Option<&str>,
    environment: &Environment,
) -> Result<Vec<(String, String)>, ConnInfoError> {
    let files = files(named, environment);
    for file in &files {
        let refuse = |what: String| {
            let path = file.display().to_string();
            Err(ConnInfoError::File { key: "service", path, what })
        };
        let bytes = match pgfo_system::limited::read(file) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => continue,
            Err(e) => return refuse(e.to_string()),
        };
        match text::decode(&bytes).map_err(|e| e.to_string()).and_then(|text| search(&text, service)) {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => {}
            Err(what) => return refuse(what),
        }
    }
    let searched: Vec<_> = files.iter().map(|file| file.display().to_string()).collect();
    let what =
        format!("service [{service}] is not defined; add it, or put the parameters in the connection string");
    Err(ConnInfoError::File { key: "service", path: searched.join(", "), what })
}

fn files(named: Option<&str>, environment: &Environment) -> Vec<PathBuf> {
    let name = "pg_service.conf";
    let own = named.map(PathBuf::from).or_else(|| environment.variable("PGSERVICEFILE").map(PathBuf::from));
    let own = own.or_else(|| Some(environment.home()?.join(format!(".{name}"))));
    let system = match environment.variable("PGSYSCONFDIR") {
        Some(dir) => vec![Path::new(dir).join(name)],
        None => SYSTEM_DIRS.iter().map(|dir| Path::new(dir).join(name)).filter(|f| f.exists()).collect(),
    };
    own.into_iter().chain(system).collect()
}

fn search(text: &str, service: &str) -> Result<Option<Vec<(String, String)>>, String> {
    let mut found: Option<Vec<(String, String)>> = None;
    for (number, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            if found.is_some() {
                break;
            }
            found = (name == service).then(Vec::new);
            continue;
        }
        let Some(entry) = &mut found else { continue };
        let wrong = |why: &str| Err(format!("line {}: {why}", number + 1));
        // Blanks around the equals sign are not trimmed, because libpq treats them as part of the name.
        match line.split_once('=') {
            None => return wrong("\"key=value\" expected"),
            Some(("service" | "servicefile", _)) => {
                return wrong("a service cannot refer to another service");
            }
            Some((key, value)) => match keyword::check(key, value) {
                Ok(()) => entry.push((key.to_owned(), value.to_owned())),
                Err(why) => return wrong(&why.to_string()),
            },
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_read_whole_or_refused() {
        let text = "# hosts\n[other]\nhost=x\n[main]\nhost=db1\r\n\nport=6000\n[main]\nhost=late\n";
        let found = search(text, "main").unwrap().unwrap();
        assert_eq!(found, [("host", "db1"), ("port", "6000")].map(|(k, v)| (k.to_owned(), v.to_owned())));
        assert_eq!(search(text, "none"), Ok(None));
        assert!(search("[main]\nhost = db1", "main").unwrap_err().starts_with("line 2: "));
        assert!(search("[main]\nservice=x", "main").is_err());
        assert!(
            search("[other]\nhots=x\n[main]\nhost=a", "main").is_ok(),
            "errors in another entry are ignored"
        );
    }
}
