//! Converts the configuration of a Patroni member to pgfo's. A Patroni file does not list the other members, so the operator
//! specifies them on the command line.

use super::draft::{Candidate, Draft, command, log_level, name_of};
use super::patroni_keys::{SECTIONS, import_note};
use super::server::{PASSWORD, Server};
use super::yaml::{Tree, YamlSetting};
use super::{Host, Imported, Note, SourceLocation, Unfit};
use crate::config::{ByteCount, PRIORITY_MAX};
use crate::postgres::ConnInfo;
use std::collections::BTreeMap;
use std::path::Path;

const SUPERUSER: &str = "postgresql.authentication.superuser.";
const PORT: u16 = 5432;
/// The ratio of the default priorities: 100 in pgfo, 1 in Patroni.
const PRIORITY_FACTOR: u32 = 100;

/// A member specified on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Another {
    name: String,
    host: String,
    port: Option<u16>,
}

impl Another {
    /// Reads `NAME=HOST[:PORT]`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, address) = text.split_once('=').ok_or("write NAME=HOST or NAME=HOST:PORT")?;
        let (host, port) = host_port(address)?;
        Ok(Self { name: name.trim().to_owned(), host, port })
    }
}

/// Parses `HOST[:PORT]`. An IPv6 address must be in brackets if a port follows.
fn host_port(text: &str) -> Result<(String, Option<u16>), String> {
    let text = text.trim();
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host, None),
        Some((host, port)) => (host, Some(port.strip_prefix(':').unwrap_or(port))),
        None if text.matches(':').count() > 1 => (text, None),
        None => text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let wrong = || format!("{text:?} is not a valid HOST or HOST:PORT");
    let port = port.map(|port| port.parse().map_err(|_| wrong())).transpose()?;
    if host.is_empty() || host.contains(char::is_whitespace) {
        Err(wrong())
    } else {
        Ok((host.to_owned(), port))
    }
}

/// A parsed Patroni configuration file.
#[derive(Debug)]
pub struct Patroni {
    tree: Tree,
}

impl Patroni {
    /// Parses the contents of a file.
    ///
    /// # Errors
    /// Returns an error if the text is not valid YAML, or is too large to be a configuration.
    pub fn read(text: &str) -> Result<Self, Unfit> {
        Ok(Self { tree: Tree::parse(text)? })
    }

    /// Builds the configuration for the member that the file describes. `others` are the other members.
    pub fn import(&self, others: &[Another], host: Host<'_>) -> Result<Imported, Unfit> {
        let settings =
            Settings(self.tree.settings(&SECTIONS).into_iter().map(|f| (f.path.clone(), f)).collect());
        let mut draft = Draft {
            from: "Patroni",
            before: "run `patronictl pause`, so that Patroni leaves PostgreSQL running when it exits; then stop\nand disable \
                 Patroni on every host",
            notes: settings.notes(),
            ..Draft::default()
        };
        let (place, scope) = settings.needed("scope")?;
        draft.cluster = draft.name(scope, place, "scope")?;
        let (place, name) = settings.needed("name")?;
        draft.node = draft.name(name, place, "name")?;
        if let Some(level) = settings.text("log.level").and_then(log_level) {
            draft.set("log", "level", level);
        }
        let (own, port) = settings.address()?;
        settings.postgres(&mut draft, port, host)?;
        settings.failover(&mut draft)?;
        let own = Another { name: draft.node.clone(), host: own, port: Some(port) };
        // Ignore this member if it is listed, so that the same command line works on every host.
        let others = others.iter().filter(|other| name_of(&other.name) != own.name);
        for member in others.chain([&own]) {
            let name = draft.name(&member.name, SourceLocation::default(), "--member")?;
            draft.members.push(Candidate {
                name,
                conninfo: Some(settings.server(Some(&member.host), member.port.unwrap_or(port))?.conninfo),
                host: member.host.clone(),
                location: "default".to_owned(),
            });
        }
        if draft.members.len() == 1 {
            let example = settings.server(Some("HOST"), port)?.conninfo;
            draft.more = format!(
                "The Patroni file does not list the other members. Add a section like this one for each of them, or \
                 run\n`pgfo import` with --member NAME=HOST for each:\n[[member]]\nname = \"NAME\"\naddress = \
                 \"HOST:{}\"\nconninfo = \"{example}\"",
                host.port
            );
        }
        draft.finish(host)
    }
}

/// All settings, indexed by path.
struct Settings<'t>(BTreeMap<String, YamlSetting<'t>>);

impl<'t> Settings<'t> {
    fn text(&self, path: &str) -> Option<&'t str> {
        self.0.get(path)?.text
    }

    fn is_on(&self, path: &str) -> bool {
        self.text(path)
            .is_some_and(|text| ["true", "on", "yes", "1"].contains(&text.to_ascii_lowercase().as_str()))
    }

    fn place(&self, path: &str) -> SourceLocation {
        self.0.get(path).map_or_else(SourceLocation::default, |found| SourceLocation::line(found.line))
    }

    fn needed(&self, path: &str) -> Result<(SourceLocation, &'t str), Unfit> {
        let text = self.text(path).filter(|text| !text.trim().is_empty()).ok_or_else(|| {
            let why = format!(
                "{path} is missing: add it to the file, even if Patroni reads it from the environment"
            );
            Unfit::at(self.place(path), why)
        })?;
        Ok((self.place(path), text))
    }

    /// Returns the notes about the settings that are not imported.
    fn notes(&self) -> Vec<Note> {
        let off = |found: &YamlSetting<'_>| {
            found
                .text
                .is_some_and(|text| ["false", "off", "no"].contains(&text.to_ascii_lowercase().as_str()))
        };
        let dcs =
            self.0.values().filter(|found| found.path.starts_with("bootstrap.dcs.")).map(|found| found.line);
        let what = "Patroni reads this section only when it bootstraps a cluster: compare it with `patronictl show-config`, \
             which shows the current values";
        let dcs = dcs.min().map(|line| Note::new(SourceLocation::line(line), "bootstrap.dcs", what));
        let on = self.0.values().filter(|found| !off(found));
        let note = on.filter_map(|found| {
            Some(Note::new(SourceLocation::line(found.line), &found.path, import_note(&found.path)?))
        });
        dcs.into_iter().chain(note).collect()
    }

    /// Returns the host and port at which the other members reach this member's PostgreSQL instance.
    fn address(&self) -> Result<(String, u16), Unfit> {
        let (place, address) = self.needed("postgresql.connect_address")?;
        let (host, port) = host_port(address).map_err(|why| Unfit::at(place, why))?;
        Ok((host, port.unwrap_or(PORT)))
    }

    /// Returns the connection string for a PostgreSQL instance of this cluster. Without a host, it uses the local Unix socket.
    fn server(&self, host: Option<&str>, port: u16) -> Result<Server, Unfit> {
        let port = port.to_string();
        let mut parameters =
            vec![("host", host), ("port", Some(port.as_str()).filter(|port| *port != "5432"))];
        parameters.push(("user", Some(self.text(&format!("{SUPERUSER}username")).unwrap_or("postgres"))));
        parameters.push(("dbname", Some("postgres")));
        for (path, found) in &self.0 {
            let key = path.strip_prefix(SUPERUSER).filter(|key| !["username", "password"].contains(key));
            parameters.extend(key.map(|key| (key, found.text)));
        }
        let given = parameters.into_iter().filter_map(|(key, value)| Some((key, value?)));
        let unfit = |why| Unfit::overall(format!("{}: {why}", SUPERUSER.trim_end_matches('.')));
        Server::of(&ConnInfo::of_parameters(given)).map_err(unfit)
    }

    fn postgres(&self, draft: &mut Draft, port: u16, host: Host<'_>) -> Result<(), Unfit> {
        // Patroni also uses the first address. The port follows the last address.
        let listens = self.text("postgresql.listen").unwrap_or_default().split(',');
        let port = listens.clone().next_back().and_then(|last| host_port(last).ok()?.1).unwrap_or(port);
        let address = match listens.clone().next().and_then(|first| Some(host_port(first).ok()?.0)) {
            _ if self.is_on("postgresql.use_unix_socket") => None,
            Some(all) if all == "*" || all == "0.0.0.0" => Some("127.0.0.1".to_owned()),
            Some(all) if all == "::" => Some("::1".to_owned()),
            Some(address) => Some(address),
            None => Some(self.address()?.0),
        };
        let server = self.server(address.as_deref(), port)?;
        let place = self.place(&format!("{SUPERUSER}username"));
        let key = SUPERUSER.trim_end_matches('.');
        draft.notes.extend(server.left_out.into_iter().map(|what| Note::new(place.clone(), key, what)));
        let password = format!("{SUPERUSER}password");
        if self.text(&password).is_some() {
            draft.notes.push(Note::new(self.place(&password), &password, PASSWORD));
        }
        draft.set("postgres", "conninfo", server.conninfo);
        let (_, data) = self.needed("postgresql.data_dir")?;
        draft.set("postgres", "data_directory", data);
        draft.set_programs(
            self.text("postgresql.bin_dir").filter(|dir| !dir.is_empty()),
            Path::new(data),
            host,
        );
        draft.notes.push(Note::overall(
            "start_command",
            "Patroni started PostgreSQL itself, and pgfo will use `pg_ctl`; if PostgreSQL has a systemd unit, set \
             `start_command` and `stop_command` in [postgres], for example \"sudo systemctl start \
             postgresql@15-main\"",
        ));
        Ok(())
    }

    fn failover(&self, draft: &mut Draft) -> Result<(), Unfit> {
        if let Some(priority) = self.priority()? {
            draft.set("failover", "priority", priority);
            if priority > 0 {
                let what = format!(
                    "converted to {priority}: the default priority is 1 in Patroni and {PRIORITY_FACTOR} in pgfo"
                );
                draft.notes.push(Note::new(
                    self.place("tags.failover_priority"),
                    "tags.failover_priority",
                    what,
                ));
            }
        }
        let lag = "bootstrap.dcs.maximum_lag_on_failover";
        if let Some(text) = self.text(lag) {
            let bytes = text
                .parse()
                .map_err(|_| Unfit::at(self.place(lag), format!("{lag} is not a number of bytes")))?;
            draft.set("failover", "lag_max", ByteCount(bytes).to_string());
            let what = "copied: a standby with more replication lag is never promoted; remove `lag_max` if you prefer a \
                 failover in that case";
            draft.notes.push(Note::new(self.place(lag), lag, what));
        }
        if let Some(line) = self.text("postgresql.pre_promote").filter(|line| !line.trim().is_empty()) {
            let theirs = "postgresql.pre_promote";
            let place = self.place(theirs);
            draft.set_command(("failover", "validation_command"), &command(line, ""), place, theirs);
        }
        // The setting may be in the local file or in the DCS section.
        let is_on = |key: &str| {
            ["postgresql", "bootstrap.dcs.postgresql"].iter().any(|s| self.is_on(&format!("{s}.{key}")))
        };
        let removes =
            ["remove_data_directory_on_rewind_failure", "remove_data_directory_on_diverged_timelines"];
        if removes.into_iter().any(is_on) {
            draft.set("rejoin", "mode", "rebuild");
        } else if is_on("use_pg_rewind") {
            draft.set("rejoin", "mode", "rewind");
        }
        Ok(())
    }

    /// Returns this member's priority, or `None` if it is the default.
    fn priority(&self) -> Result<Option<u32>, Unfit> {
        if self.is_on("tags.nofailover") {
            return Ok(Some(0));
        }
        let key = "tags.failover_priority";
        let Some(text) = self.text(key) else { return Ok(None) };
        let priority: i64 =
            text.parse().map_err(|_| Unfit::at(self.place(key), format!("{key} is not a number")))?;
        let priority = u32::try_from(priority.max(0)).unwrap_or(PRIORITY_MAX).saturating_mul(PRIORITY_FACTOR);
        Ok(Some(priority.min(PRIORITY_MAX)).filter(|priority| *priority != PRIORITY_FACTOR))
    }
}

#[cfg(test)]
mod tests;
