//! Copies the sections of `pgfo.toml` that are the same on all members.

use anyhow::{Context as _, ensure};
use pgfo_config::{Holds, Http, Key, Scope, Sent, Sharing, VipAddress};
use toml::{Table, Value};

/// The sections that have no meaning on a witness. It gets `[vip]` for the connection string that it prints.
const OF_DATA_MEMBERS: [&str; 2] = ["failover", "rejoin"];

/// Returns the names of the sections that have a cluster-wide key.
fn cluster_wide() -> Vec<&'static str> {
    let mut names: Vec<_> = Key::all().filter(|key| key.scope != Scope::Own).map(Key::section).collect();
    names.dedup();
    names
}

/// Returns the cluster-wide sections of the file of the named member, and `[http]`, which a new member adapts to its host.
pub fn extract(file: &[u8], cluster: &str, member: &str) -> anyhow::Result<String> {
    let text = pgfo_system::text::decode(file).map_err(|why| anyhow::anyhow!("{why}"))?;
    // The parser's message would quote a line, which can hold a password.
    let mut table: Table = text.parse().ok().context("the file is not valid TOML")?;
    let name = |section: &str| table.get(section)?.get("name")?.as_str();
    ensure!(
        name("cluster") == Some(cluster) && name("node") == Some(member),
        "the file is not that of {member}"
    );
    table.retain(|section, _| cluster_wide().contains(&section) || section == "http");
    Ok(table.to_string())
}

/// Returns the keys of the sections that a witness may receive.
pub fn for_witness(sections: &str) -> String {
    let is_sent = |path: &str| Key::within(path).any(|key| key.sent == Sent::ToWitness);
    let mut table: Table = sections.parse().unwrap_or_default();
    table.retain(|section, value| {
        tables_of(value).for_each(|keys| keys.retain(|name, _| is_sent(&format!("{section}.{name}"))));
        is_sent(section)
    });
    table.to_string()
}

/// Returns whether the sections can hold a password. Text that this release does not understand can.
pub fn may_hold_secret(sections: &str) -> bool {
    let Ok(mut table) = sections.parse::<Table>() else { return true };
    table.iter_mut().any(|(section, value)| {
        let mut names = tables_of(value).flat_map(|keys| keys.keys());
        names.any(|name| Key::named(&format!("{section}.{name}")).is_none_or(|key| key.holds.may_be_secret()))
    })
}

/// Returns the table of a section, or each table of a repeated section.
fn tables_of(section: &mut Value) -> impl Iterator<Item = &mut Table> {
    let values = match section {
        Value::Array(repeated) => repeated.as_mut_slice(),
        single => std::slice::from_mut(single),
    };
    values.iter_mut().filter_map(Value::as_table_mut)
}

pub fn has(sections: &str, name: &str) -> bool {
    sections.parse::<Table>().is_ok_and(|table| table.contains_key(name))
}

/// Returns `vip.address`.
pub fn vip(sections: &str) -> Option<VipAddress> {
    sections.parse::<Table>().ok()?.get("vip")?.get("address")?.as_str()?.parse().ok()
}

/// Returns the section `[config]`.
pub fn sharing(sections: &str) -> Sharing {
    let table: Table = sections.parse().unwrap_or_default();
    let listed = table.get("config").and_then(|config| config.get("may_differ")?.as_array());
    let may_differ = listed.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect();
    let accepts = table.get("config").and_then(|config| config.get("accept_changes")?.as_bool());
    Sharing { may_differ, accept_changes: accepts.unwrap_or(false) }
}

/// Returns the section `[http]`, without the address by which other hosts reach the member that it comes from.
pub fn http(sections: &str) -> Option<Http> {
    let table: Table = sections.parse().unwrap_or_default();
    let text = |key: &str| table.get("http")?.get(key)?.as_str();
    let port = || Some(table.get("http")?.get("listen")?.as_integer()?.to_string());
    let listen = text("listen").map(str::to_owned).or_else(port)?;
    Some(Http {
        certificate: text("certificate").map(Into::into),
        key: text("key").map(Into::into),
        username: text("username").map(Into::into),
        password_file: text("password_file").map(Into::into),
        token_file: text("token_file").map(Into::into),
        ..Http::plain(listen.parse().ok()?)
    })
}

/// Returns the custom commands of the sections, each with its key.
pub(super) fn commands(sections: &str) -> Vec<(String, String)> {
    let table: Table = sections.parse().unwrap_or_default();
    let keys = table.get("failover").and_then(Value::as_table).into_iter().flatten();
    let commands = keys.filter(|(name, _)| {
        Key::named(&format!("failover.{name}")).is_some_and(|key| key.holds == Holds::Command)
    });
    // Only the program of the hook is returned, because its arguments may be secret.
    let promote = table.get("hooks").and_then(|hooks| match hooks.get("promote")? {
        Value::Array(words) => Some(words.first()?.as_str()?.to_owned()),
        line => shlex::split(line.as_str()?)?.into_iter().next(),
    });
    let promote = promote.filter(|program| program.starts_with('/'));
    commands
        .filter_map(|(key, value)| Some((format!("failover.{key}"), value.as_str()?.to_owned())))
        .chain(promote.map(|program| ("hooks.promote".to_owned(), pgfo_postgres::shell_quote(&program))))
        .collect()
}

/// Returns a member's file with the primary's `sections`, and the names of the sections that changed. The member keeps its
/// priority, its interface, and the keys such as `lease.duration` for which `keeps` holds. Unchanged sections keep their text.
pub fn merged(
    own: &str,
    sections: &str,
    keeps: impl Fn(&str) -> bool,
) -> anyhow::Result<(String, Vec<&'static str>)> {
    let parse = |text: &str| text.parse::<Table>().ok().context("pgfo.toml is not valid TOML");
    let (mine, theirs) = (parse(own)?, parse(sections)?);
    let (mut text, mut changed) = (own.to_owned(), Vec::new());
    for name in cluster_wide() {
        if !mine.contains_key("postgres") && OF_DATA_MEMBERS.contains(&name) {
            continue;
        }
        let keys = |table: &Table| table.get(name).and_then(Value::as_table).cloned().unwrap_or_default();
        let is_own = |key: &str| {
            let path = format!("{name}.{key}");
            Key::named(&path).is_some_and(|key| key.scope == Scope::Own) || keeps(&path)
        };
        let (wanted, have) = if name == "pooler" {
            (if keeps(name) { &mine } else { &theirs }.get(name).cloned(), mine.get(name).cloned())
        } else {
            let mut wanted = keys(&theirs);
            wanted.retain(|key, _| !is_own(key));
            wanted.extend(keys(&mine).into_iter().filter(|(key, _)| is_own(key)));
            if name == "vip" && !wanted.contains_key("address") {
                wanted.clear();
            }
            let section = |keys: Table| (!keys.is_empty()).then_some(Value::Table(keys));
            (section(wanted), section(keys(&mine)))
        };
        if wanted != have {
            let new = wanted.map(|wanted| Table::from_iter([(name.to_owned(), wanted)]).to_string() + "\n");
            text = replaced(&text, name, &new.unwrap_or_default());
            changed.push(name);
        }
    }
    Ok((text, changed))
}

/// Returns a member's file with those keys of another file that `takes` selects.
pub fn overlaid(own: &str, other: &str, takes: impl Fn(&Key) -> bool) -> anyhow::Result<String> {
    let parse = |text: &str| text.parse::<Table>().ok().context("pgfo.toml is not valid TOML");
    let (mine, mut text) = (parse(own)?, own.to_owned());
    for (name, theirs) in parse(other)? {
        let wanted = match theirs {
            Value::Table(mut keys) => {
                keys.retain(|key, _| Key::named(&format!("{name}.{key}")).is_some_and(&takes));
                // An empty section can switch a feature on.
                if keys.is_empty() && !Key::within(&name).all(&takes) {
                    continue;
                }
                let mut wanted = mine.get(&name).and_then(Value::as_table).cloned().unwrap_or_default();
                wanted.extend(keys);
                Value::Table(wanted)
            }
            repeated if Key::within(&name).all(&takes) => repeated,
            _ => continue,
        };
        if mine.get(&name) != Some(&wanted) {
            text = replaced(&text, &name, &(Table::from_iter([(name.clone(), wanted)]).to_string() + "\n"));
        }
    }
    Ok(text)
}

/// Replaces a section where it stands, or appends it. Comments that precede the next section stay.
fn replaced(text: &str, name: &str, new: &str) -> String {
    let (mut out, mut comments, mut new, mut is_inside) = (String::new(), String::new(), Some(new), false);
    let mut before = String::new();
    for line in text.lines() {
        // A line of a hook's script can begin with a bracket too. The text before such a line is incomplete.
        let header = line.trim_start().strip_prefix('[').filter(|_| before.parse::<Table>().is_ok());
        before.extend([line, "\n"]);
        if let Some(header) = header {
            is_inside = header.trim_start_matches('[').split(']').next().unwrap_or_default().trim() == name;
            out.push_str(std::mem::take(&mut comments).trim_start());
            out.extend(new.take_if(|_| is_inside));
        }
        if !is_inside {
            out.extend([line, "\n"]);
        } else if line.trim().is_empty() || line.trim_start().starts_with('#') {
            comments.extend([line, "\n"]);
        } else {
            comments.clear();
        }
    }
    out.extend(new.filter(|new| !new.is_empty()).into_iter().flat_map(|new| ["\n", new]));
    format!("{}\n", out.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_gets_the_shared_sections_and_keeps_what_is_its_own() {
        let primary = "\u{feff}[cluster]\r\nname = 'c'\r\n[node]\r\nname = 'a'\r\n[failover]\r\npriority = 9\r\nlag_max = '1GB'\r\n\
                       [lease]\r\nduration = '9s'\r\n[[pooler]]\r\naddress = 'p:1'\r\n[[pooler]]\r\naddress = 'p:2'";
        assert!(extract(primary.as_bytes(), "c", "b").is_err());
        let sections = extract(primary.as_bytes(), "c", "a").unwrap();
        let own = "[postgres]\n[rejoin]\nmode = 'rewind'\n[failover]\n# Old.\nlag_max = '16MB'\npriority = 0\n\n# Mine.\n[tls]\n";
        let (text, changed) = merged(own, &sections, |_| false).unwrap();
        assert_eq!(changed, ["failover", "rejoin", "lease", "pooler"]);
        assert!(
            text.starts_with("[postgres]\n[failover]\nlag_max = \"1GB\"\npriority = 0\n\n# Mine.\n[tls]\n"),
            "{text}"
        );
        assert_eq!(text.parse::<Table>().unwrap()["pooler"].as_array().unwrap().len(), 2);
        assert_eq!(merged(&text, &sections, |_| false).unwrap(), (text, Vec::new()));
        let (witness, changed) = merged("[tls]\n", &sections, |key| key == "lease.duration").unwrap();
        assert_eq!(changed, ["pooler"], "{witness}");
    }

    #[test]
    fn a_member_gets_the_hooks_and_only_the_program_of_promote_is_named() {
        let primary =
            "[cluster]\nname = 'c'\n[node]\nname = 'a'\n[hooks]\npromote = ['/my hooks/move', 's3cret']\n";
        let sections = extract(primary.as_bytes(), "c", "a").unwrap();
        assert!(may_hold_secret(&sections));
        assert_eq!(commands(&sections), [("hooks.promote".to_owned(), "'/my hooks/move'".to_owned())]);
        let script =
            "[postgres]\n[hooks]\nshell = true\nall = \"\"\"\n[ -e /quiet ] || notify\n\"\"\"\n[tls]\n";
        for own in ["[postgres]\n[tls]\n", "[tls]\n", script] {
            let (text, changed) = merged(own, &sections, |_| false).unwrap();
            let table: Table = text.parse().unwrap();
            assert_eq!(changed, ["hooks"]);
            assert_eq!(table["hooks"], primary.parse::<Table>().unwrap()["hooks"]);
            assert!(table.contains_key("tls"), "{text}");
        }
    }

    #[test]
    fn a_witness_gets_only_the_keys_that_the_table_sends_to_it() {
        let (lease, pooler) = ("[lease]\nduration = \"9s\"\n", "[[pooler]]\naddress = 'p:1'\n");
        let all = format!("{lease}later = 1\n{pooler}[hooks]\nall = 'x'\n[rejoin]\nmode = 'rewind'");
        assert_eq!(for_witness(&all), lease);
        assert!(!may_hold_secret(&format!("{lease}{pooler}")));
        for secret in
            [&format!("{pooler}conninfo = 'x'"), "rejoin.copy_command = 'x'", "failover.later = 'x'"]
        {
            assert!(may_hold_secret(secret), "{secret}");
        }
    }

    #[test]
    fn a_member_gets_the_virtual_address_and_keeps_its_interface() {
        let theirs = "[vip]\naddress = '10.0.0.100/24'\ninterface = 'eth0'\n";
        let copy = |own, theirs| merged(own, theirs, |_| false).unwrap().0;
        assert_eq!(copy("[postgres]\n", theirs), "[postgres]\n\n[vip]\naddress = \"10.0.0.100/24\"\n");
        let own = "[postgres]\n[vip]\naddress = '10.0.0.99/24'\ninterface = 'ens3'\n";
        assert!(copy(own, theirs).ends_with("address = \"10.0.0.100/24\"\ninterface = \"ens3\"\n"));
        assert_eq!(copy(own, ""), "[postgres]\n");
        assert_eq!(copy("[tls]\n", theirs), "[tls]\n\n[vip]\naddress = \"10.0.0.100/24\"\n");
    }
}
