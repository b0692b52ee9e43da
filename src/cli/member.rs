//! `pgfo member`: lists the members and changes them while the cluster runs.

use super::exclusion::{Absence, Exclusion};
use super::member_hosts::{MemberHost, MemberHosts, with_port};
use super::member_move;
use super::member_trial::{Trial, require_departed};
use super::request::submit;
use super::{host, keys, load, pipe};
use crate::width::plain_table;
use pgfo_api::membership::{Listed, Members};
use pgfo_api::operation::Kind;
use pgfo_api::requests::WithdrawalReceipt;
use pgfo_api::status::StatusReport;
use pgfo_config::{Config, PRIORITY_MAX, read_duration};
use pgfo_core::Nanos;
use pgfo_events::ListedMember;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::claim;
use pgfo_peer::unix_now;
use pgfo_system::control::{Command, Request};
use pgfo_system::text::closest;
use serde::de::IgnoredAny;
use std::io::Write as _;
use std::time::Duration;

pub(crate) const DEFAULT_LOCATION: &str = "default";

pub(crate) use pgfo_operations::client::members;

/// Arguments of `pgfo member`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 done; 1 an unreachable data member does not know the new key; 2 no such member; 5 refused; 6 timed out, check `pgfo member list`; 7 the daemon is unreachable."
)]
pub struct MemberArgs {
    #[command(subcommand)]
    command: MemberCommand,
    /// How long to wait until a quorum has the change.
    #[arg(long, global = true, value_name = "TIME", default_value = "30s", value_parser = read_duration)]
    timeout: Nanos,
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Configuration file of the member whose daemon to contact.
    #[arg(long, short, global = true, value_name = "FILE", default_value_os_t = super::default_config())]
    config: std::path::PathBuf,
}

#[derive(clap::Subcommand, Debug)]
enum MemberCommand {
    /// Lists the members.
    List,
    /// Adds a member without a vote. Start its daemon afterwards, then give it a vote with `pgfo member set NAME votes=true`.
    /// To set up a new host, `pgfo invite` prepares everything that it needs.
    Add(AddArgs),
    /// Removes a member. Its daemon becomes inactive, and its PostgreSQL will not start as a primary again.
    Remove {
        /// Name of the member to remove.
        name: String,
    },
    /// Changes the settings of a member.
    Set {
        /// Name of the member to change.
        name: String,
        /// Settings to change: `priority=200`, `votes=false`, `location=b`, `upstream=node2`, `address=10.0.0.5:7654`,
        /// `conninfo=…`, `key=FINGERPRINT`. An empty `priority=` restores the value from the member's own configuration. An empty `upstream=`
        /// makes the member stream from the primary. `key` takes the value that `pgfo cert show` prints, and retires the previous key
        /// permanently.
        #[arg(required = true, value_name = "KEY=VALUE")]
        changes: Vec<String>,
        /// Accepts an address or a connection string at which nothing answers yet. By default, the other members must reach the
        /// member there.
        #[arg(long)]
        allow_unreachable: bool,
    },
    /// Gives members new addresses, also if they no longer reach each other. In that case, run it on every host, and then again on a
    /// data member.
    Move {
        /// The members and their new addresses. The default port is 7654.
        #[arg(required = true, value_name = "NAME=HOST[:PORT]")]
        hosts: Vec<MemberHosts>,
        /// Records an address at which nothing answers yet.
        #[arg(long)]
        allow_unreachable: bool,
    },
    /// Cancels a pending change that too few voters have accepted. The members stay unchanged. Run it on a voter.
    Withdraw,
}

#[derive(clap::Args, Debug)]
struct AddArgs {
    /// Name of the new member.
    name: String,
    /// Address at which the other members reach the new member's daemon.
    #[arg(long, value_name = "HOST[:PORT]")]
    address: String,
    /// Connection string with which every host reaches the new member's PostgreSQL. Put the password in the password file.
    #[arg(long, required_unless_present = "witness", conflicts_with = "witness")]
    conninfo: Option<String>,
    /// Adds a witness, which has no PostgreSQL.
    #[arg(long)]
    witness: bool,
    /// Location of the new member, such as a data center. `failover.locations` refers to this name.
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = crate::location::read_name)]
    location: String,
}

/// Runs the command.
pub fn run(args: &MemberArgs) -> anyhow::Result<Exit> {
    let config = load(&args.config)?;
    let result = members(&config).map_err(|why| Refusal::from(&why));
    match result.and_then(|before| Ok((changed(args, &config, before.clone())?, before))) {
        Ok((members, before)) => {
            if args.json {
                let mut document = serde_json::to_value(&members)?;
                if !matches!(args.command, MemberCommand::List) {
                    let state = |it: &Members| {
                        (
                            it.pending.is_some(),
                            it.members.iter().map(|it| (it.member.clone(), it.key)).collect::<Vec<_>>(),
                        )
                    };
                    document["changed"] = (state(&before) != state(&members)).into();
                }
                writeln!(pipe::stdout(), "{document}")?;
            } else {
                write!(pipe::stdout(), "{}", table(&members))?;
            }
            Ok(unaware_of_key(&args.command, &before).map_or(Exit::Ok, |refusal| refusal.report()))
        }
        Err(refusal) => Ok(refusal.report()),
    }
}

/// K7: a key can be set while members are down, because it may be needed to bring them back. The change is not complete then.
fn unaware_of_key(command: &MemberCommand, members: &Members) -> Option<Refusal> {
    let MemberCommand::Set { name, changes, .. } = command else { return None };
    changes
        .iter()
        .find(|change| change.split_once('=').is_some_and(|(setting, _)| setting.trim() == "key"))?;
    let mut down = members.members.iter().filter(|it| it.registered && !it.heard).map(|it| &it.member);
    let down = &down.find(|it| !it.removed && it.conninfo.is_some() && it.name != *name)?.name;
    let why = format!(
        "{down} is unreachable, and admits the previous key of {name} until it connects to another data member"
    );
    Some(Refusal { exit: Exit::Degraded, why })
}

fn changed(args: &MemberArgs, config: &Config, members: Members) -> Result<Members, Refusal> {
    if !matches!(args.command, MemberCommand::List | MemberCommand::Move { .. }) {
        crate::require_data_member(config)?;
    }
    let tried = |wanted: ListedMember, allow_unreachable| {
        Trial { config, members: &members, wanted: &wanted, allow_unreachable }.run().map(|()| wanted)
    };
    let mut new_key = None;
    let wanted = match &args.command {
        MemberCommand::List => return Ok(members),
        MemberCommand::Withdraw => return withdraw(config, members, Duration::from_nanos(args.timeout.0)),
        MemberCommand::Move { hosts, allow_unreachable } => {
            let hosts: Vec<_> = hosts.iter().flat_map(|it| it.0.clone()).collect();
            return move_all(
                config,
                members,
                &hosts,
                *allow_unreachable,
                Duration::from_nanos(args.timeout.0),
            );
        }
        // A member is added before its daemon starts. It is tried again when it gets its vote.
        MemberCommand::Add(add) => {
            claim::require_free(config, Kind::AddMember)?;
            tried(added(add, &members)?, true)?
        }
        MemberCommand::Remove { name } => {
            ListedMember { removed: true, votes: false, ..known(name, &members)?.member.clone() }
        }
        MemberCommand::Set { name, changes, allow_unreachable } => {
            let mut wanted = known(name, &members)?.member.clone();
            for change in changes {
                match change.split_once('=') {
                    Some((setting, value)) if setting.trim() == "key" => {
                        new_key = Some(value.trim().parse()?)
                    }
                    _ => set(&mut wanted, change)?,
                }
            }
            let wanted = tried(wanted, *allow_unreachable)?;
            if let Some(key) = new_key {
                keys::require_dispensable(&members, name, key)?;
            }
            wanted
        }
    };
    let timeout = Duration::from_nanos(args.timeout.0);
    let name = wanted.name.clone();
    let exclusion = ends_confirming(&wanted, &members)
        .then(|| Exclusion::begin(config, &name, Absence::Permanent))
        .transpose()?;
    if let Some(key) = new_key {
        keys::set(config, &name, key)?;
    }
    let now = change(config, &members, wanted, timeout)?;
    if let Some(exclusion) = exclusion {
        exclusion.impact.warning.iter().for_each(|warning| super::pipe::warn(warning));
        exclusion.end_when_noticed();
    }
    await_votes(config, timeout);
    // The outcome of a change has no keys, and may predate the reconnections.
    let with_keys = self::members(config).unwrap_or(members);
    let with_key = |listed: Listed| match with_keys.find(&listed.member.name) {
        Some(known) => Listed {
            heard: listed.heard || known.heard,
            key: known.key,
            invitation_expires: known.invitation_expires,
            ..listed
        },
        None => listed,
    };
    Ok(Members { members: now.members.into_iter().map(with_key).collect(), ..now })
}

fn moved(host: &MemberHost, members: &Members) -> Result<ListedMember, Refusal> {
    Ok(member_move::moved(&known(&host.name, members)?.member, &host.address)?)
}

/// Records new addresses in the member list if that is possible, and otherwise uses them on this host.
fn move_all(
    config: &Config,
    mut members: Members,
    hosts: &[MemberHost],
    allow_unreachable: bool,
    timeout: Duration,
) -> Result<Members, Refusal> {
    let wanted = hosts.iter().map(|host| moved(host, &members)).collect::<Result<Vec<_>, _>>()?;
    if let Some(twice) =
        wanted.iter().find(|a| wanted.iter().any(|b| a.address == b.address && a.name != b.name))
    {
        return Err(Refusal::refused(format!(
            "two members would have the address {}: give each its own",
            twice.address
        )));
    }
    if can_record(config)? {
        record_moves(config, hosts, allow_unreachable, timeout)?;
        return self::members(config).map_err(|why| Refusal::from(&why));
    }
    require_departed(config, &wanted)?;
    member_move::use_locally(config, &wanted)?;
    pipe::warn(
        "if this host is a copy, make sure that the originals stay off: two clusters that cannot reach each other both accept writes",
    );
    pgfo_system::eprint_line!(
        "this host now uses these addresses: run the same command on the other hosts, and again on a data member when there is a primary"
    );
    for Listed { member, .. } in &mut members.members {
        *member = wanted.iter().rfind(|it| it.name == member.name).unwrap_or(member).clone();
    }
    Ok(members)
}

/// Returns whether this member can change the member list now.
pub(crate) fn can_record(config: &Config) -> Result<bool, Refusal> {
    let reply = crate::ask(config, &Request::Status).map_err(|why| Refusal::from(&why))?;
    let status: StatusReport = serde_json::from_value(reply).map_err(anyhow::Error::from)?;
    Ok(config.postgres.is_some() && status.primary.is_some() && !status.out_of_touch)
}

/// Tries and commits one new address after the other.
pub(crate) fn record_moves(
    config: &Config,
    hosts: &[MemberHost],
    allow_unreachable: bool,
    timeout: Duration,
) -> Result<(), Refusal> {
    for host in hosts {
        let members = &members(config).map_err(|why| Refusal::from(&why))?;
        let wanted = moved(host, members)?;
        Trial { config, members, wanted: &wanted, allow_unreachable }.run()?;
        change(config, members, wanted, timeout)?;
        await_votes(config, timeout);
    }
    Ok(())
}

/// Q1: returns whether a change keeps a member from confirming commits. Only a voter that streams from the primary does that.
fn ends_confirming(wanted: &ListedMember, members: &Members) -> bool {
    members.find(&wanted.name).is_some_and(|Listed { member: before, .. }| {
        let cascades = wanted.upstream.is_some()
            && wanted.upstream != before.upstream
            && wanted.upstream != members.primary;
        members.has_vote(before) && (!members.has_vote(wanted) || cascades)
    })
}

/// Asks the cluster to commit this entry, and waits until a quorum has it.
pub(crate) fn change(
    config: &Config,
    seen: &Members,
    wanted: ListedMember,
    timeout: Duration,
) -> Result<Members, Refusal> {
    if seen.members.iter().any(|m| m.member == wanted) {
        return Ok(seen.clone());
    }
    let command = Command::ChangeMember { member: Box::new(wanted), edition: seen.edition };
    let (IgnoredAny, submission) = submit(config, command, timeout)?;
    submission.outcome()
}

/// Waits until all voters can vote after a change, because the operator's next command may need the votes. The change is committed
/// even if the time runs out.
pub(super) fn await_votes(config: &Config, within: Duration) {
    let _shown_by_status =
        host::await_report(
            config,
            within,
            |report| if report.settling { Err(String::new()) } else { Ok(()) },
        );
}

/// Withdraws the pending change, and waits until the primary has replaced its proposal.
fn withdraw(config: &Config, seen: Members, timeout: Duration) -> Result<Members, Refusal> {
    let (WithdrawalReceipt { withdrawn }, submission) = submit(config, Command::WithdrawChange, timeout)?;
    let Some(withdrawn) = withdrawn else {
        pgfo_system::eprint_line!("no membership change is pending");
        return Ok(seen);
    };
    let now = submission.outcome()?;
    pgfo_system::eprint_line!("{withdrawn} is withdrawn");
    Ok(now)
}

fn known<'a>(name: &str, members: &'a Members) -> Result<&'a Listed, Refusal> {
    members.find(name).ok_or_else(|| {
        let names = members.members.iter().filter(|m| !m.member.removed).map(|m| m.member.name.as_str());
        let near = closest(name, names).map_or_else(String::new, |near| format!("; did you mean {near}?"));
        Refusal { exit: Exit::Usage, why: format!("there is no member {name}{near}") }
    })
}

fn added(add: &AddArgs, members: &Members) -> Result<ListedMember, Refusal> {
    if members.find(&add.name).is_some() {
        let why = format!("{} is already a member: use `pgfo member set` to change it", add.name);
        return Err(Refusal { exit: Exit::Refused, why });
    }
    let conninfo = add.conninfo.clone().filter(|_| !add.witness);
    Ok(ListedMember {
        location: add.location.clone(),
        ..newcomer(&add.name, &with_port(&add.address), conninfo)
    })
}

/// Returns the entry of a new member. It gets its vote once it has joined.
pub(crate) fn newcomer(name: &str, address: &impl ToString, conninfo: Option<String>) -> ListedMember {
    ListedMember {
        name: name.to_owned(),
        address: address.to_string(),
        conninfo,
        location: DEFAULT_LOCATION.to_owned(),
        votes: false,
        priority: None,
        upstream: None,
        removed: false,
    }
}

fn set(member: &mut ListedMember, change: &str) -> Result<(), String> {
    let (key, value) = change.split_once('=').ok_or_else(|| format!("{change:?}: expected KEY=VALUE"))?;
    let (key, value) = (key.trim(), value.trim());
    match key {
        "votes" => {
            member.votes = match value {
                "true" | "yes" | "on" => true,
                "false" | "no" | "off" => false,
                _ => return Err(format!("votes must be \"true\" or \"false\", not {value:?}")),
            }
        }
        "priority" if value.is_empty() => member.priority = None,
        "priority" => {
            let read = value.parse().ok().filter(|priority| *priority <= PRIORITY_MAX);
            member.priority = Some(read.ok_or_else(|| {
                format!("priority must be in the range 0 to {PRIORITY_MAX}, not {value:?}")
            })?);
        }
        "location" => member.location = crate::location::read_name(value)?,
        "upstream" => member.upstream = Some(value.to_owned()).filter(|value| !value.is_empty()),
        "address" => member.address = with_port(value),
        "conninfo" if member.conninfo.is_none() => {
            return Err(format!("{} is a witness: it has no PostgreSQL", member.name));
        }
        "conninfo" => member.conninfo = Some(value.to_owned()),
        _ => {
            let keys = ["priority", "votes", "location", "upstream", "address", "conninfo", "key"];
            let near = closest(key, keys).map_or_else(|| keys.join(", "), str::to_owned);
            return Err(format!("unknown setting {key:?}; did you mean {near}?"));
        }
    }
    Ok(())
}

fn table(members: &Members) -> String {
    let mut table = plain_table(["member", "role", "address", "location", "votes", "priority", "key", ""]);
    for Listed { member, heard, registered, key, invitation_expires } in
        members.members.iter().filter(|m| !m.member.removed)
    {
        let role = match &member.conninfo {
            None => "witness",
            Some(_) if members.primary.as_ref() == Some(&member.name) => "primary",
            Some(_) => "data",
        };
        let state = match (heard, registered) {
            (true, _) => "",
            _ if invitation_expires.is_some_and(|expires| expires <= unix_now()) => "invitation expired",
            (false, true) => "unreachable",
            (false, false) => "has not joined yet",
        };
        table.add_row([
            member.name.clone(),
            role.to_owned(),
            member.address.clone(),
            member.location.clone(),
            if members.has_vote(member) {
                "yes"
            } else if member.votes {
                "passive"
            } else {
                "no"
            }
            .to_owned(),
            member.priority.map_or_else(|| "local".to_owned(), |p| p.to_string()),
            key.map_or_else(|| "-".to_owned(), |key| key.to_string()),
            state.to_owned(),
        ]);
    }
    let mut out = table.trim_fmt() + "\n";
    if let Some(pending) = members.pending_with_remedy() {
        out.push_str(&format!("\n{pending}\n"));
    } else if !members.settled {
        out.push_str("\nno quorum confirms this list: voters are unreachable, or a change is in progress\n");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member() -> ListedMember {
        ListedMember {
            name: "a".to_owned(),
            address: "a:1".to_owned(),
            conninfo: Some("host=a".to_owned()),
            location: "default".to_owned(),
            votes: true,
            priority: Some(5),
            upstream: None,
            removed: false,
        }
    }

    #[test]
    fn an_address_may_leave_out_the_port() {
        let cases = [
            ("10.0.0.1", "10.0.0.1:7654"),
            ("db1.example.com:99", "db1.example.com:99"),
            ("fd00::1", "[fd00::1]:7654"),
            ("[fd00::1]", "[fd00::1]:7654"),
            ("[fd00::1]:99", "[fd00::1]:99"),
        ];
        for (typed, meant) in cases {
            assert_eq!(with_port(typed), meant);
        }
    }

    #[test]
    fn what_can_be_set_is_read_as_people_type_it() {
        let mut m = member();
        for change in
            ["votes=no", "priority = 200", "location=b", "address=10.0.0.5", "conninfo=host=b user=c"]
        {
            set(&mut m, change).unwrap();
        }
        assert_eq!(
            (m.votes, m.priority, m.location.as_str(), m.address.as_str()),
            (false, Some(200), "b", "10.0.0.5:7654")
        );
        assert_eq!(m.conninfo.as_deref(), Some("host=b user=c"));
        set(&mut m, "priority=").unwrap();
        assert_eq!(m.priority, None);
        for (wrong, says) in [
            ("votes", "KEY=VALUE"),
            ("votes=maybe", "\"true\" or \"false\""),
            ("priority=-1", "0 to 1000000"),
            ("prioritty=1", "did you mean priority?"),
            ("location=a b", "is not a valid location"),
        ] {
            let why = set(&mut m, wrong).unwrap_err();
            assert!(why.contains(says), "{wrong}: {why}");
        }
    }
}
