//! Gives this host the new addresses of members, for `pgfo member move` and the supervisor.

use super::{ask, pipe};
use anyhow::Context as _;
use pgfo_config::{Config, PeerAddress};
use pgfo_events::ListedMember;
use pgfo_host::exit::Refusal;
use pgfo_postgres::ConnInfo;
use pgfo_set_up::files::{self, Owner};
use pgfo_system::control::Request;

/// Returns the entry of a member at another address. Its PostgreSQL moves too, if the entry names the daemon's host for it.
pub(crate) fn moved(member: &ListedMember, to: &PeerAddress) -> anyhow::Result<ListedMember> {
    let from = PeerAddress::parse(&member.address).map_err(anyhow::Error::msg)?;
    let mut wanted = ListedMember { address: to.to_string(), ..member.clone() };
    let Some(text) = member.conninfo.as_ref().filter(|_| from.host() != to.host()) else { return Ok(wanted) };
    let mut parameters = ConnInfo::parameters_of(text)?;
    let key = if parameters.contains_key("hostaddr") { "hostaddr" } else { "host" };
    if !parameters
        .insert(key.to_owned(), to.host().to_owned())
        .is_some_and(|it| it.eq_ignore_ascii_case(from.host()))
    {
        pipe::warn(&format!(
            "the conninfo of {} stays unchanged, because it names another host than its address",
            member.name
        ));
        return Ok(wanted);
    }
    // The text keeps its form if possible, because it is compared with that of the member's section.
    let edited = text.replacen(from.host(), to.host(), 1);
    let is_right = ConnInfo::parameters_of(&edited).is_ok_and(|it| it == parameters);
    wanted.conninfo = Some(if is_right { edited } else { ConnInfo::of_parameters(&parameters) });
    Ok(wanted)
}

/// Makes the local daemon use the addresses of these entries until the member list has others than now.
pub(crate) fn use_locally(config: &Config, wanted: &[ListedMember]) -> Result<(), Refusal> {
    let list = config.membership.list().ok_or_else(|| {
        Refusal::refused("the configuration file still defines the members: stop all daemons, and edit its [[member]] sections on every host")
    })?;
    let (log, mut moves) = (&config.log.directory, config.membership.moves.clone());
    for listed in &list.members {
        wanted
            .iter()
            .filter(|it| it.name == listed.name)
            .for_each(|it| moves.insert(&listed.address, it.clone()));
    }
    if let Some(file) =
        moves.pending(&list.members).store(log).context("could not store the new addresses")?
    {
        files::give_file(
            &file,
            Owner::of(log).with_context(|| format!("could not examine {}", log.display()))?,
        )?;
    }
    ask(config, &Request::Reload).map(drop).map_err(|why| Refusal::from(&why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_daemons_host_is_replaced_in_a_conninfo() {
        let member = Config::example("db:1", "b:1", "").this_member().listed();
        for (before, after) in [
            ("host=db port=5433 dbname=db", "host=new port=5433 dbname=db"),
            ("dbname=db host=db", "dbname=db host=new"),
            ("postgresql://pgfo@db:5433/postgres", "postgresql://pgfo@new:5433/postgres"),
            ("host=db-storage", "host=db-storage"),
        ] {
            let member = ListedMember { conninfo: Some(before.to_owned()), ..member.clone() };
            let found = moved(&member, &PeerAddress::parse("new:1").unwrap()).unwrap().conninfo.unwrap();
            assert_eq!(ConnInfo::parameters_of(&found).unwrap(), ConnInfo::parameters_of(after).unwrap());
        }
    }
}
