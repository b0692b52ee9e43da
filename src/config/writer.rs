//! Writes a configuration file for the commands that set up a member. Operators edit the file afterwards, so it has comments
//! and contains only the settings that differ from the defaults.

use super::keys::Http;
use super::table::Table as _;
use pgfo_events::ListedMember;
use std::fmt::Write as _;

/// Builds the text of a configuration file from top to bottom.
#[derive(Clone, Debug, Default)]
pub struct ConfigWriter {
    text: String,
}

impl ConfigWriter {
    /// Writes comment lines. An empty line in `text` ends a paragraph.
    pub fn comment(&mut self, text: &str) -> &mut Self {
        for line in text.lines() {
            self.text.push_str(format!("# {line}").trim_end());
            self.text.push('\n');
        }
        self
    }

    /// Begins a section, such as `[cluster]` or `[[member]]`.
    pub fn section(&mut self, header: &str) -> &mut Self {
        if !self.text.is_empty() && !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
        self.text.push_str(header);
        self.text.push('\n');
        self
    }

    /// Writes a key in the current section.
    pub fn key(&mut self, key: &str, value: impl Into<toml::Value>) -> &mut Self {
        let written = writeln!(self.text, "{key} = {}", value.into());
        debug_assert!(written.is_ok(), "writing to a String cannot fail");
        self
    }

    /// Writes the section of a member.
    pub fn member(&mut self, member: &ListedMember) -> &mut Self {
        self.section("[[member]]").key("name", member.name.as_str()).key("address", member.address.as_str());
        match &member.conninfo {
            Some(conninfo) => self.key("conninfo", conninfo.as_str()),
            None => self.key("role", "witness"),
        };
        if member.location != "default" {
            self.key("location", member.location.as_str());
        }
        if !member.votes {
            self.key("votes", false);
        }
        if let Some(upstream) = &member.upstream {
            self.key("upstream", upstream.as_str());
        }
        self
    }

    /// Writes the section of the HTTP server.
    pub fn http(&mut self, http: &Http) -> &mut Self {
        self.section("[http]");
        for (key, value) in http.values() {
            self.text.extend([key.name(), " = ", &value.shown, "\n"]);
        }
        self
    }

    /// Returns the whole file.
    pub fn finish(&self) -> String {
        self.text.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use std::path::Path;

    #[test]
    fn what_it_writes_is_read_as_it_was_meant() {
        let member = |name: &str, conninfo: Option<&str>| ListedMember {
            name: name.to_owned(),
            address: format!("{name}:7654"),
            conninfo: conninfo.map(str::to_owned),
            location: "default".to_owned(),
            votes: true,
            priority: None,
            upstream: None,
            removed: false,
        };
        let local = r#"host=/tmp user='o''neil "x"'"#;
        let mut file = ConfigWriter::default();
        file.comment("Who wrote it.\n\nAnd why.");
        file.section("[cluster]").key("name", "main").section("[node]").key("name", "a");
        file.section("[postgres]").key("conninfo", "host=/tmp").key("data_directory", "/a \"b\"");
        file.key("bin_directory", "/usr/bin");
        file.section("[tls]").key("ca", "/a").key("certificate", "/b").key("key", "/c");
        file.member(&member("a", Some("host=a")));
        file.member(&ListedMember { location: "b".to_owned(), ..member("w", None) });
        let text = file.finish();
        assert!(text.starts_with("# Who wrote it.\n#\n# And why.\n\n[cluster]\n"), "{text}");
        let (config, _) = Config::parse(Path::new("pgfo.toml"), &text).unwrap();
        assert_eq!(config.postgres.unwrap().data_directory, Path::new("/a \"b\""));
        assert_eq!(config.membership.members()[1].location, "b");
        let quoted: toml::Table = ConfigWriter::default().key("it", local).finish().parse().unwrap();
        assert_eq!(quoted["it"].as_str(), Some(local));
    }
}
