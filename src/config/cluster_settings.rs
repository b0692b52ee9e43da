//! The keys that `pgfo set` sets for the whole cluster. Each member applies them to the text of its own file, so they are parsed and
//! validated exactly like that file.

use super::effective::entries;
use super::finding::ConfigFault;
use super::keys::Failover;
use super::overrides::TomlText;
use super::schema::Config;
use super::table::{Holds, Key, Origin, Unset};
use std::collections::BTreeSet;
use toml::{Table, Value};

/// The key whose value is the list of all `[[pooler]]` sections.
const POOLERS: &str = "pooler";

fn section_of(key: &str) -> &str {
    key.split('.').next().unwrap_or_default()
}

fn settable_keys() -> impl Iterator<Item = &'static str> {
    let keys = Key::all().filter(|key| key.origin == Origin::Settable && key.section() != POOLERS);
    let is_settable = Key::within(POOLERS).all(|key| key.origin == Origin::Settable);
    keys.map(|key| key.path).chain(is_settable.then_some(POOLERS))
}

fn settable_sections() -> BTreeSet<&'static str> {
    settable_keys().map(section_of).collect()
}

/// Checks that `pgfo set` can set a key.
///
/// # Errors
/// Returns a message that includes the remedy.
pub fn settable_key(key: &str) -> Result<&'static str, String> {
    settable_keys().find(|known| known.eq_ignore_ascii_case(key)).ok_or_else(|| {
        let remedy = match (section_of(key), pgfo_system::text::closest(key, settable_keys())) {
            ("timing", _) => "use `pgfo timing`".to_owned(),
            ("replication", _) => "use `pgfo replication`".to_owned(),
            (POOLERS, _) => "set `pooler` to a list of addresses, or of inline tables".to_owned(),
            _ if key == "failover.priority" => "use `pgfo member set NAME priority=N`".to_owned(),
            _ if Key::named(key).is_some() => "set it in each member's pgfo.toml".to_owned(),
            (_, Some(meant)) => format!("did you mean `{meant}`?"),
            _ => format!(
                "use a key of the sections {}, or `pgfo config set` for a setting of PostgreSQL",
                Vec::from_iter(settable_sections()).join(", ")
            ),
        };
        format!("`pgfo set` cannot set {key:?}: {remedy}")
    })
}

fn needs_consent(key: &str) -> bool {
    Key::within(key).any(|key| key.holds.needs_consent())
}

/// Sets a key, or removes it if the text is empty. A section goes together with its required key.
fn assign(file: &mut Table, key: &str, text: &str) -> Option<()> {
    let (section, name) = key.split_once('.').unwrap_or((key, ""));
    let is_required = Key::named(key).is_some_and(|key| matches!(key.unset, Unset::Required));
    match (text.is_empty(), name.is_empty()) {
        (true, is_section) if is_section || is_required => _ = file.remove(section),
        (true, _) => _ = file.get_mut(section).and_then(|it| it.as_table_mut()?.remove(name)),
        (false, true) => _ = file.insert(section.to_owned(), text.parse().ok()?),
        (false, false) => {
            let keys = file.entry(section).or_insert_with(|| Table::new().into()).as_table_mut()?;
            keys.insert(name.to_owned(), text.parse().ok()?);
        }
    }
    Some(())
}

impl TomlText {
    pub fn of_list(list: &[String]) -> Self {
        Self(Value::from(list.to_vec()).to_string())
    }

    /// Returns the values that a command-line argument may stand for, the most literal one first. Quotes around a string and brackets
    /// around a list are optional.
    fn readings(key: &str, argument: &str) -> Vec<Self> {
        if argument.is_empty() {
            return vec![Self::default()];
        }
        let literal = argument.parse::<Value>().ok();
        let is_list = literal.as_ref().is_some_and(Value::is_array);
        // A comma in a command separates no words.
        let is_command = Key::named(key).is_some_and(|key| key.holds == Holds::Command);
        let list = (!is_command).then(|| argument.split(',').map(str::trim).collect::<Vec<_>>().into());
        let boolean = argument.to_ascii_lowercase().parse::<bool>().ok().map(Value::from);
        let others = [argument.into()].into_iter().chain(list).chain(boolean);
        let readings = literal.into_iter().chain(others.filter(|_| !is_list));
        let with_tables = |value| match value {
            Value::Array(list) if key == POOLERS => {
                let table = |address| Table::from_iter([("address".to_owned(), address)]).into();
                Value::Array(list.into_iter().map(|it| if it.is_str() { table(it) } else { it }).collect())
            }
            value => value,
        };
        readings.map(|value| Self(with_tables(value).to_string())).collect()
    }
}

impl Config {
    /// Returns the first reading of a command-line argument that suits its key. If none does, the members report the mistake.
    pub fn value_of_argument(&self, key: &str, argument: &str) -> TomlText {
        let suitable = |text: &TomlText| {
            let mut file = self.file_with_settings().0;
            assign(&mut file, key, &text.0);
            match Self::parse("".as_ref(), &file.to_string()) {
                // Earlier releases read a keyword only in its canonical case.
                Ok((new, _)) => {
                    let canonical = new.shown_value(key).filter(|shown| shown.eq_ignore_ascii_case(&text.0));
                    Some(canonical.map_or_else(|| text.clone(), TomlText))
                }
                Err(errors) => errors.0.iter().all(|error| error.0.key != key).then(|| text.clone()),
            }
        };
        let readings = TomlText::readings(key, argument);
        readings.iter().find_map(suitable).or_else(|| readings.first().cloned()).unwrap_or_default()
    }

    /// Returns the value that `pgfo set` has given a key.
    pub(super) fn setting(&self, key: &str) -> Option<&str> {
        Some(&self.overrides.settings.get(key)?.value.as_ref()?.0)
    }

    /// Returns the keys of one section that `pgfo set` has given a value. A later release may know more keys.
    pub(super) fn settings_of(&self, section: &str) -> impl Iterator<Item = (&'static str, &str)> {
        let keys = settable_keys().filter(move |key| section_of(key) == section);
        keys.filter_map(|key| Some((key, self.setting(key)?)))
    }

    /// Returns the value of a key that is in effect, with its secrets masked.
    pub fn shown_value(&self, key: &str) -> Option<String> {
        let is_shown = |path: &str| if key == POOLERS { path == "pooler.address" } else { path == key };
        let shown = entries(self).into_iter().filter(|entry| is_shown(entry.key.path));
        Some(shown.map(|entry| entry.value.shown).collect::<Vec<_>>().join(", ")).filter(|it| !it.is_empty())
    }

    /// Returns the text of the file from which this configuration was loaded. It can hold secrets.
    pub fn file_text(&self) -> &str {
        &self.file.text.0.0
    }

    fn file_with_settings(&self) -> (Table, Vec<ConfigFault>) {
        let (mut file, mut unapplied) = (self.file.text.0.0.parse::<Table>().unwrap_or_default(), Vec::new());
        for section in settable_sections() {
            let (mut settings, mut tried): (Vec<_>, _) = (self.settings_of(section).collect(), file.clone());
            let names = |keys: &[(&str, &str)]| keys.iter().map(|it| it.0).collect::<Vec<_>>().join(", ");
            let refused: Vec<_> =
                settings.extract_if(.., |it| needs_consent(it.0) && !self.sharing.accept_changes).collect();
            if !refused.is_empty() {
                unapplied.push(ConfigFault::new(
                    format!("it does not apply {}, because it accepts no commands from other members", names(&refused)),
                    format!(
                        "set `accept_changes = true` in the section [config] of its pgfo.toml, and run `pgfo reload --on {}` there",
                        self.node.name
                    ),
                ));
            }
            if settings.is_empty() {
                continue;
            }
            // The removal of a required key comes last, because it removes the others too.
            settings.sort_by_key(|(_, text)| text.is_empty());
            let assigned = settings.iter().try_for_each(|(key, text)| assign(&mut tried, key, text));
            match (assigned, Self::parse("".as_ref(), &tried.to_string())) {
                (Some(()), Ok(_)) => file = tried,
                (None, _) => unapplied.push(ConfigFault::new(
                    format!("it cannot read the value of {}", names(&settings)),
                    "set it again with `pgfo set`",
                )),
                (_, Err(errors)) => unapplied.extend(errors.0.into_iter().take(1).map(|error| {
                    let error = error.0;
                    ConfigFault::new(format!("{}: {}", error.key, error.problem), error.remedy)
                })),
            }
        }
        (file, unapplied)
    }

    /// Applies the keys of `pgfo set`. A section that would be invalid keeps the values of the file.
    pub(super) fn apply_settings(&mut self) {
        let (file, unapplied) = self.file_with_settings();
        self.unapplied = unapplied;
        // The file is valid, and so is each section that was applied to it.
        let Ok((new, _)) = Self::parse("".as_ref(), &file.to_string()) else { return };
        self.failover = Failover { priority: self.failover.priority, ..new.failover };
        (self.access, self.sharing, self.hooks, self.http) = (new.access, new.sharing, new.hooks, new.http);
        (self.poolers, self.rejoin, self.verify, self.vip) = (new.poolers, new.rejoin, new.verify, new.vip);
    }

    /// Returns the keys of the file that have no effect because of `pgfo set`.
    pub(super) fn keys_hidden_by_settings(&self) -> Vec<(&'static str, ConfigFault)> {
        let (own, (now, _)) =
            (self.file.text.0.0.parse::<Table>().unwrap_or_default(), self.file_with_settings());
        let value = |file: &Table, key: &str| match key.split_once('.') {
            Some((section, name)) => file.get(section)?.get(name).cloned(),
            None => file.get(key).cloned(),
        };
        let is_hidden = |key: &&str| value(&own, key).is_some_and(|own| Some(own) != value(&now, key));
        let fault = |key| {
            let remedy =
                format!("change it with `pgfo set`, or return to the files with `pgfo set --reset {key}`");
            (
                key,
                ConfigFault::new(
                    "the key has no effect, because `pgfo set` has set it for the cluster",
                    remedy,
                ),
            )
        };
        settable_keys().filter(is_hidden).map(fault).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Hook, Overrides, RejoinMode};

    /// The file as `pgfo set` writes it.
    const SAMPLE: &str = include_str!("../../tests/golden/overrides-with-settings.json");

    fn applied(rest: &str) -> Config {
        Config::example("a:1", "b:1", rest).with_overrides(&serde_json::from_str(SAMPLE).unwrap())
    }

    #[test]
    fn settings_hide_the_file_until_they_are_reset() {
        let rest = "config.accept_changes = true\nvip = { address = '10.0.0.9/24', interface = 'e' }\nfailover.lag_max = '1MB'";
        let set = applied(rest);
        assert_eq!((&set.vip, set.rejoin.mode, set.poolers.len()), (&None, RejoinMode::Rebuild, 1));
        assert_eq!(set.shown_value("failover.lag_max").as_deref(), Some("\"1MB\""));
        assert!(set.hooks.commands.contains_key(&Hook::Health) && set.unapplied.is_empty());
        assert!(!format!("{set:?}{}", set.effective().text).contains("s3cret"));
        assert_eq!(set.keys_hidden_by_settings()[0].0, "vip.address");
        assert_eq!(set.with_overrides(&Overrides::default()), Config::example("a:1", "b:1", rest));
        assert!(!serde_json::to_string(&set.overrides.for_witness()).unwrap().contains("s3cret"));
    }

    #[test]
    fn a_command_needs_the_consent_of_the_member() {
        let set = applied("");
        assert!(set.hooks.commands.is_empty() && set.rejoin.mode == RejoinMode::Rebuild);
        assert!(set.unapplied[0].problem.contains("hooks.health") && set.unapplied.len() == 1);
    }

    #[test]
    fn the_settable_keys_are_those_that_are_applied() {
        let applied = ["access", "config", "failover", "hooks", "http", "pooler", "rejoin", "verify", "vip"];
        assert_eq!(settable_sections(), applied.into(), "`apply_settings` must take over each section");
        let of_one_member =
            Key::all().filter(|key| applied.contains(&key.section()) && key.origin == Origin::FileOnly);
        assert_eq!(
            of_one_member.map(|key| key.path).collect::<Vec<_>>(),
            ["http.connect_address", "failover.priority", "config.accept_changes", "vip.interface"]
        );
        assert!(
            ["rejoin.copy_command", "hooks.shell", "failover.follow_command"].map(needs_consent) == [true; 3]
        );
    }

    #[test]
    fn a_keyword_is_sent_in_its_canonical_case() {
        let config = Config::example("a:1", "b:1", "");
        let text = |key, argument| config.value_of_argument(settable_key(key).unwrap(), argument).0;
        assert_eq!(text("Failover.Mode", "MANUAL"), "\"manual\"");
        assert_eq!(text("access.networks", "SameNet, 10.0.0.0/8"), "[\"samenet\", \"10.0.0.0/8\"]");
        assert_eq!(text("failover.synchronize_slots", "True"), "true");
        assert_eq!(text("hooks.health", "True"), "\"True\"");
        assert_eq!(text("config.may_differ", "TimeZone"), "[\"TimeZone\"]");
    }

    #[test]
    fn quotes_and_brackets_are_optional() {
        let config = Config::example("a:1", "b:1", "");
        let text = |key, argument| config.value_of_argument(key, argument).0;
        assert_eq!(text("hooks.shell", "true"), "true");
        assert_eq!(text("hooks.health", "true"), "\"true\"");
        assert_eq!(text("hooks.health", "a | b"), "\"a | b\"");
        assert_eq!(
            text("failover.expendable_slots", "a, b"),
            text("failover.expendable_slots", "['a', 'b']")
        );
        assert_eq!(text("pooler", "p:1, q:1"), "[{ address = \"p:1\" }, { address = \"q:1\" }]");
        assert!(settable_key("vip.adress").unwrap_err().contains("`vip.address`"));
        assert!(settable_key("config.accept_changes").unwrap_err().contains("each member's pgfo.toml"));
    }
}
