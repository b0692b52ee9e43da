//! `node.tags`: labels by which a load balancer selects members, as in Patroni.

use super::finding::{ConfigFault, quote};
use super::reader::type_name;
use pgfo_system::text::{closest, invisible};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use toml::de::DeValue;

/// The tag that takes a standby out of the health checks for replicas.
pub const NO_LOAD_BALANCE: &str = "noloadbalance";
/// The tag that keeps commits from waiting for a standby in quorum mode.
pub const NO_SYNC: &str = "nosync";
/// The tag that makes the health checks report synchronous and asynchronous standbys in quorum mode.
pub const SYNC_PRIORITY: &str = "sync_priority";
/// The tags travel with every update of the member's role, so their number and size are limited.
pub const TAGS_MAX: usize = 32;
const TEXT_BYTES_MAX: usize = 255;

/// The tags that change Patroni's behavior and would not change pgfo's, each with the way to get that behavior.
const NOT_OBEYED: [(&str, &str); 5] = [
    ("nofailover", "to keep this member from being promoted, set `priority = 0` in [failover]"),
    ("failover_priority", "set `priority` in [failover] instead"),
    ("nostream", "pgfo makes every standby stream"),
    ("clonefrom", "pgfo does not select the source of a base backup by a tag"),
    ("replicatefrom", "set this member's `upstream` with `pgfo member set` instead"),
];

/// The tags of a member, by name.
pub type Tags = BTreeMap<String, TagValue>;

/// A tag's value is displayed as a health check must name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(untagged)]
pub enum TagValue {
    Boolean(bool),
    Integer(i64),
    Text(String),
}

/// Returns the tags as a TOML table.
pub fn tags_table(tags: &Tags) -> toml::Value {
    let value = |value: &TagValue| match value {
        TagValue::Boolean(value) => toml::Value::from(*value),
        TagValue::Integer(value) => toml::Value::from(*value),
        TagValue::Text(value) => toml::Value::from(value.as_str()),
    };
    toml::Value::Table(tags.iter().map(|(name, tag)| (name.clone(), value(tag))).collect())
}

/// Checks that pgfo does what the tag promises.
///
/// # Errors
/// Returns the problem and its remedy.
pub fn check_tag(name: &str, value: &TagValue) -> Result<(), ConfigFault> {
    let refuse = |problem: &str, remedy: &str| {
        Err(ConfigFault::new(format!("the tag {} {problem}", quote(name)), remedy))
    };
    let is_plain = |text: &str| {
        text.len() <= TEXT_BYTES_MAX && !text.chars().any(|c| c.is_control() || invisible(c).is_some())
    };
    let letters = |text: &str| text.to_ascii_lowercase().replace(['_', '-', ' '], "");
    if let Some((_, instead)) = NOT_OBEYED.iter().find(|(theirs, _)| letters(theirs) == letters(name)) {
        return refuse("has no effect in pgfo", &format!("remove it; {instead}"));
    }
    if name.is_empty() || !is_plain(name) || !is_plain(&value.to_string()) {
        let remedy = format!("use at most {TEXT_BYTES_MAX} bytes of visible text for a name and for a value");
        return refuse("has an invalid name or value", &remedy);
    }
    let is_misspelled =
        letters(name).starts_with("no") && closest(&letters(name), [NO_LOAD_BALANCE]).is_some();
    match value {
        _ if name != NO_LOAD_BALANCE && is_misspelled => refuse(
            "would leave this member in the load balancer",
            &format!("did you mean `{NO_LOAD_BALANCE}`?"),
        ),
        _ if name != NO_SYNC && letters(name) == NO_SYNC => {
            refuse("would leave this member a synchronous standby", &format!("did you mean `{NO_SYNC}`?"))
        }
        TagValue::Integer(_) | TagValue::Text(_) if name == NO_LOAD_BALANCE || name == NO_SYNC => {
            refuse("is not a boolean", "write true or false, without quotes")
        }
        TagValue::Boolean(_) | TagValue::Text(_) if name == SYNC_PRIORITY => {
            refuse("is not an integer", "write a number, without quotes")
        }
        _ => Ok(()),
    }
}

pub(super) fn read(value: &DeValue<'_>) -> Result<Tags, ConfigFault> {
    let remedy =
        "write a table of strings, integers and booleans, such as { rack = \"b\", noloadbalance = true }";
    let found = |problem: String| ConfigFault::new(problem, remedy);
    let table =
        value.as_table().ok_or_else(|| found(format!("expected a table, found {}", type_name(value))))?;
    if table.len() > TAGS_MAX {
        return Err(ConfigFault::new(format!("there are more than {TAGS_MAX} tags"), "remove some of them"));
    }
    let mut tags = Tags::new();
    for (name, value) in table {
        let name: &str = name.get_ref();
        let value = match value.get_ref() {
            DeValue::Boolean(value) => TagValue::Boolean(*value),
            DeValue::String(value) => TagValue::Text(value.to_string()),
            DeValue::Integer(value) => i64::from_str_radix(value.as_str(), value.radix())
                .map(TagValue::Integer)
                .map_err(|_| found(format!("the tag {} is out of range", quote(name))))?,
            other => return Err(found(format!("the tag {} is {}", quote(name), type_name(other)))),
        };
        check_tag(name, &value)?;
        tags.insert(name.to_owned(), value);
    }
    Ok(tags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use toml::de::DeTable;

    fn parse(text: &str) -> Result<Tags, String> {
        let table = DeValue::Table(DeTable::parse(text).unwrap().into_inner());
        read(&table).map_err(|fault| format!("{}; {}", fault.problem, fault.remedy))
    }

    #[test]
    fn tags_keep_their_types() {
        let tags =
            parse("rack = 'b 2'\nweight = 0x10\nnoloadbalance = true\nnode = 'x'\nloadbalance = 1").unwrap();
        let text = r#"{ loadbalance = 1, node = "x", noloadbalance = true, rack = "b 2", weight = 16 }"#;
        assert_eq!(tags_table(&tags).to_string(), text);
    }

    #[test]
    fn a_tag_that_would_not_be_obeyed_is_refused() {
        for (text, says) in [
            ("nofailover = true", "`priority = 0`"),
            ("No_Failover = true", "`priority = 0`"),
            ("replicatefrom = 'b'", "`upstream`"),
            ("no_load_balance = true", "did you mean `noloadbalance`"),
            ("noloadbalence = true", "did you mean `noloadbalance`"),
            ("noloadbalance = 'true'", "without quotes"),
            ("no_sync = true", "did you mean `nosync`"),
            ("nosync = 'yes'", "without quotes"),
            ("rack = 1.5", "is a float"),
            ("rack = \"a\\nb\"", "visible text"),
        ] {
            assert!(parse(text).unwrap_err().contains(says), "{text}: {:?}", parse(text));
        }
    }
}
