//! `pgfo invite`: adds a member without a vote, and prints the invitation file with which its host joins.

use super::call::call;
use super::home::Home;
use super::member;
use super::member_hosts::{PORT, or_port, with_port};
use super::overrides::set;
use super::report::{Key, Report};
use super::wait::{Progress, poll};
use super::{Target, cert, harden, host, keys, load_to_act, pipe, require_data_member};
use anyhow::Context as _;
use pgfo_api::credentials::InspectCredentials;
use pgfo_api::membership::Members;
use pgfo_api::operation::Kind;
use pgfo_config::{Config, PeerAddress, Placement, Protected, TomlText, read_duration, read_members};
use pgfo_core::Nanos;
use pgfo_events::{ListedMember, MemberList};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::certificates::CERTIFICATE_DAYS;
use pgfo_operations::claim;
use pgfo_peer::Fingerprint;
use pgfo_postgres::Protection;
use pgfo_set_up::access::Access;
use pgfo_set_up::files::password_in;
use pgfo_set_up::invitation::{ADD_WAL_STORE, Invitation};
use pgfo_set_up::network::{self, Reach};
use pgfo_set_up::{instance, marked, role, settings};
use rustix::fs::{FileType, Mode, fchmod, fstat};
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

const HOLDS_DATA: &str = "The witness's host will hold data, because WAL contains every row that is written.";
const AGREED_WITHIN: Duration = Duration::from_secs(30);

/// Arguments of `pgfo invite`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the invitation was written; 2 invalid name or address; 5 refused; 6 timed out waiting for the \
         members to agree; 7 the daemon is unreachable."
)]
pub struct InviteArgs {
    /// Name of the new member.
    name: String,
    /// Address at which the other members reach the new member.
    #[arg(long, value_name = "HOST[:PORT]")]
    address: String,
    /// Invites a witness, which has no PostgreSQL. It votes, and keeps the WAL that a data member lacks, so its host holds data.
    #[arg(long)]
    witness: bool,
    /// Lets the witness only vote. Its host then holds no data, and it is no copy of a commit.
    #[arg(long, requires = "witness", conflicts_with = "keep_wal")]
    votes_only: bool,
    /// Lets the witness keep WAL, which is the default for a new one. For one that has joined, it allows its role to stream WAL.
    #[arg(long, requires = "witness")]
    keep_wal: bool,
    /// Port of the new member's PostgreSQL. The default is the port of this member's PostgreSQL. `pgfo join`
    /// corrects it.
    #[arg(long, value_name = "PORT", conflicts_with = "witness")]
    postgres_port: Option<u16>,
    /// Location of the new member, such as a data center. `failover.locations` refers to this name.
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = crate::location::read_name)]
    location: String,
    /// How long the invitation is valid.
    #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = read_duration)]
    valid_for: Nanos,
    /// Directory of the certificate authority that `pgfo init` created. The default is `authority` in this member's directory, such as /etc/pgfo.
    #[arg(long, value_name = "DIR")]
    authority: Option<PathBuf>,
    /// Does not test whether this host can connect to the new member's ports.
    #[arg(long)]
    skip_network_test: bool,
    /// Checks everything and shows the change, but adds no member and prints no invitation.
    #[arg(long)]
    dry_run: bool,
    /// Prints JSON. The document is also the invitation.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
    #[arg(skip)]
    priority: Option<u32>,
}

impl InviteArgs {
    /// Returns whether the member keeps WAL, if it is a new one.
    const fn keeps_wal_if_new(&self) -> bool {
        self.witness && !self.votes_only
    }
}

/// Runs the command.
pub fn run(args: &InviteArgs) -> anyhow::Result<Exit> {
    let mut report = Report::interactive(args.json, args.dry_run, Key::ALL);
    let may_print = |()| if args.dry_run { Ok(()) } else { keep_for_owner(&args.name) };
    let invitation =
        match host::only_root("pgfo invite").and_then(may_print).and_then(|()| invite(args, &mut report)) {
            Ok(Some(invitation)) => invitation,
            other => return report.finish(other.map(|_| Exit::Ok)),
        };
    let text = if args.json { invitation.text(&report.document(None)) } else { invitation.text(&()) };
    pipe::print_document(&text?).context("could not write the invitation")?;
    if !invitation.key.is_empty() {
        let address = with_port(&args.address);
        let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
        pgfo_system::eprint_line!(
            "Copy the file to {host}, and run `pgfo join FILE` there. The file contains a private key."
        );
        if invitation.keep_wal {
            pgfo_system::eprint_line!("{HOLDS_DATA} To avoid that, invite it again with --votes-only.");
        }
    }
    Ok(Exit::Ok)
}

/// Invites a member of another failover manager's cluster. Its priority is 0 until the migration is complete.
pub(super) fn of_former(
    placement: &Placement,
    member: &ListedMember,
    keep_wal: bool,
    valid_for: Nanos,
) -> Result<Invitation, Refusal> {
    let args = InviteArgs {
        name: member.name.clone(),
        address: member.address.clone(),
        witness: member.conninfo.is_none(),
        votes_only: !keep_wal,
        keep_wal,
        postgres_port: member.conninfo.as_deref().and_then(network::server_of).map(|(_, port)| port),
        location: member.location.clone(),
        valid_for,
        authority: None,
        skip_network_test: true,
        dry_run: false,
        json: false,
        target: Target { config: placement.config() },
        priority: member.conninfo.is_some().then_some(0),
    };
    Ok(invite(&args, &mut Report::default())?.context("no invitation was issued")?)
}

/// Returns the invitation, unless this is a dry run.
fn invite(args: &InviteArgs, report: &mut Report) -> Result<Option<Invitation>, Refusal> {
    let config = load_to_act(&args.target.config)?;
    require_data_member(&config)?;
    claim::require_free(&config, Kind::AddMember)?;
    let name = &args.name;
    // The default port of a further member is probably taken on the other host too.
    let port = if config.placement == Placement::First { PORT } else { config.this_member().address.port() };
    let address = or_port(&args.address, port);
    let address = PeerAddress::parse(&address).map_err(|why| format!("the address {address:?} {why}"))?;
    let authority = args.authority.clone().unwrap_or_else(|| config.placement.authority());
    require_key(&authority)?;
    let home = Home::packaged(config.placement.clone());
    home.password(role::ROLE).ok_or_else(|| {
        let why =
            "this cluster was not set up by `pgfo init`, so the password of its database role is not known";
        let page = "/usr/share/doc/pgfo/members.md";
        Refusal::refused(format!("{why}: convert it with `pgfo init --from /etc/pgfo/pgfo.toml` on the primary, or see {page} for how to add a member manually"))
    })?;
    let before = member::members(&config).map_err(|why| Refusal::from(&why))?;
    let known = before.find(name);
    let valid_for = Duration::from_nanos(args.valid_for.0);
    if let Some(known) = known.filter(|known| known.heard || known.registered) {
        let remedy = format!("to replace its host, run `pgfo member remove {name}` first");
        if known.member.address != address.to_string() || known.member.conninfo.is_none() != args.witness {
            return Err(Refusal::refused(format!("{name} is already a member; {remedy}")));
        }
        pgfo_system::eprint_line!("{name} is already a member: nothing to do; {remedy}");
        if args.keep_wal {
            pgfo_system::eprint_line!("If {name} keeps no WAL yet, {ADD_WAL_STORE}.");
        }
        // Only a new invitation takes the privilege away, so that a repeated command cannot stop a WAL store.
        if args.keep_wal {
            let_stream(&config, (name, args.keep_wal), args.dry_run, report)?;
        }
        if args.dry_run {
            return Ok(None);
        }
        // A script that repeats `pgfo join` needs a file, but another key must not be issued.
        let list = written_list(&config, before.edition)?;
        let about =
            format!("{name} has already joined, so this file contains no key and admits no other host.");
        return Ok(Some(Invitation { about, ..without_secrets(args, &config, list)? }));
    }
    let is_used = before.members.iter().any(|it| !it.member.removed && it.member.location == args.location);
    if args.location == member::DEFAULT_LOCATION && !is_used && !before.passive.is_empty() {
        return Err(format!(
            "the cluster has a passive location, so {name} needs --location; see `pgfo location list`"
        )
        .into());
    }
    let port = args.postgres_port.or_else(|| own_port(&config)).unwrap_or(5432);
    let conninfo = (!args.witness)
        .then(|| home.conninfo(address.host(), port, Some(config.this_member())))
        .transpose()?;
    let wanted = ListedMember {
        location: args.location.clone(),
        priority: args.priority,
        ..member::newcomer(name, &address, conninfo)
    };
    // Sign before changing anything, because the name may be invalid in a certificate.
    let signed = cert::signed(name, &authority, &[], CERTIFICATE_DAYS).map_err(|e| format!("{e:#}"))?;
    require_trusted(&config, &authority)?;
    if let Some(other) = before
        .members
        .iter()
        .map(|m| &m.member)
        .find(|m| !m.removed && m.name != *name && m.address == wanted.address)
    {
        return Err(Refusal::refused(format!(
            "{address} is the address of {}: give each member its own address",
            other.name
        )));
    }
    if !args.skip_network_test {
        test_network(&wanted, report)?;
    }
    if known.is_none_or(|known| known.member != wanted) {
        report.add(format!(
            "Add {name} at {address} to the members of {}, without a vote.",
            config.cluster.name
        ));
    }
    report.add(format!("Issue a key for {name}, which replaces that of any earlier invitation."));
    let keep_wal = args.keeps_wal_if_new();
    if keep_wal {
        report.add(format!("Let {name} keep WAL. {HOLDS_DATA}"));
    }
    let_stream(&config, (name, keep_wal), args.dry_run, report)?;
    if args.dry_run {
        report.print_changes();
        pipe::say(&format!("{name} can be invited; nothing was changed"));
        return Ok(None);
    }
    report.changed = true;
    // Set the key first, so that a former host of this name is never admitted again.
    keys::invite(&config, name, &signed.certificate, valid_for, known.is_some())?;
    let list = enlist(&config, &before, wanted)?;
    let invitation = with_passwords(&home, without_secrets(args, &config, list)?)?;
    let invitation = Invitation {
        ca: pgfo_system::limited::read_to_string(authority.join("ca.crt"))
            .context("could not read the CA certificate")?,
        certificate: signed.certificate,
        key: signed.key,
        keep_wal,
        about: if keep_wal { format!("{} {HOLDS_DATA}", invitation.about) } else { invitation.about },
        ..invitation
    };
    member::await_votes(&config, AGREED_WITHIN);
    Ok(Some(invitation))
}

/// Gives the member list the entry `wanted`, and returns that list once the primary's PostgreSQL admits the member.
pub(super) fn enlist(config: &Config, before: &Members, wanted: ListedMember) -> Result<MemberList, Refusal> {
    let name = wanted.name.clone();
    let after = member::change(config, before, wanted, AGREED_WITHIN)?;
    let list = written_list(config, after.edition)?;
    // A primary that has lost its volume cannot admit itself. Its successor admits every member.
    if config.access.is_some() && after.primary.as_ref() != Some(&name) {
        harden::await_admitted(config, after.primary.as_deref().unwrap_or_default(), &name)?;
    }
    Ok(list)
}

/// Returns the members of which the invited `member` demands TLS and channel binding. The daemon of a new cluster may not have tried
/// this member's PostgreSQL yet.
pub(super) fn protected_for(config: &Config, member: &str) -> anyhow::Result<Protected> {
    let (mut protected, me) = (config.membership.protected.clone(), &config.node.name);
    let own = config.this_member().conninfo.as_ref().filter(|_| !protected.bound.contains(me));
    if let Some(login) = own.and_then(|it| Protection::Binding.of(it.expose())) {
        let tried = pgfo_set_up::sources::inspect(&[(me.clone(), login)], member)?;
        protected.bound.extend(tried.heard.into_iter().map(|it| it.name));
    }
    protected.bound.remove(member);
    Ok(protected)
}

/// Adds the passwords that the invited member needs.
pub(super) fn with_passwords(home: &Home, invitation: Invitation) -> anyhow::Result<Invitation> {
    let password =
        home.password(role::ROLE).with_context(|| format!("could not read {}", home.passwords.display()))?;
    Ok(Invitation {
        password: if invitation.role() == role::ROLE {
            password
        } else {
            role::password_of_witness(&invitation.member, &password)
        },
        local_password: home.password(role::LOCAL_ROLE).filter(|_| invitation.access.is_local_role_separate),
        ..invitation
    })
}

fn require_key(authority: &Path) -> Result<(), Refusal> {
    if !authority.join("ca.key").exists() {
        let why = format!(
            "{} contains no certificate authority key to sign a certificate with",
            authority.display()
        );
        let remedy = "run this command on the host where `pgfo init` ran, or specify a copy of that directory with --authority; \
             if there is no copy, create a new authority with `pgfo rotate authority`";
        return Err(Refusal::refused(format!("{why}: {remedy}")));
    }
    Ok(())
}

/// Refuses an authority that this member does not trust, such as one that `pgfo rotate authority` replaced on another host.
/// A daemon without TLS has no authorities.
fn require_trusted(config: &Config, authority: &Path) -> Result<(), Refusal> {
    let me = &config.node.name;
    let Ok(state) = call(config, me, &InspectCredentials {}, AGREED_WITHIN)? else { return Ok(()) };
    let signer = cert::show(&authority.join("ca.crt"))?.key;
    require_among(&state.authorities, signer, me, authority)
}

/// Refuses unless `signer`, the key of the authority in the directory `authority`, is one of those that the member `me` trusts.
fn require_among(
    trusted: &[Fingerprint],
    signer: Fingerprint,
    me: &str,
    authority: &Path,
) -> Result<(), Refusal> {
    if trusted.is_empty() || trusted.contains(&signer) {
        return Ok(());
    }
    Err(Refusal::refused(format!(
        "{me} does not trust the authority in {}: run this command on the host that has the current authority, specify a \
         copy of it with --authority, or run `pgfo rotate authority`",
        authority.display()
    )))
}

/// Tests the paths to the new member's host. Nothing has to listen there yet, so a refused connection shows an open path.
/// `pgfo join` tests pgfo's port again, but only this test can find a blocked PostgreSQL port before the data is copied.
fn test_network(member: &ListedMember, report: &mut Report) -> Result<(), Refusal> {
    let ports = network::ports_of(member);
    let (blocked, responding): (Vec<_>, Vec<_>) =
        ports.iter().partition(|port| matches!(port.reach, Reach::Blocked(_)));
    for port in blocked {
        let problem = port.problem(&member.name).unwrap_or_default();
        if port.is_postgres && !responding.is_empty() {
            return Err(Refusal::refused(format!(
                "{problem}; open that port in the firewalls, or specify the right one with --postgres-port; --skip-network-test \
                 invites without this test"
            )));
        }
        report.warn(format!("{problem}; start that host and open the port before you run `pgfo join`"));
    }
    Ok(())
}

fn own_instance(config: &Config) -> anyhow::Result<Option<instance::Instance>> {
    let data_dir = config.postgres.as_ref().map(|postgres| &postgres.data_directory);
    Ok(instance::running()?.into_iter().find(|found| Some(&found.data_dir) == data_dir))
}

/// Lists a witness among those whose roles may stream WAL, or removes the name from that list.
pub(super) fn let_stream(
    config: &Config,
    (witness, keeps_wal): (&String, bool),
    dry_run: bool,
    report: &mut Report,
) -> Result<(), Refusal> {
    let Some(access) = config.access.as_ref().filter(|it| it.wal_witnesses.contains(witness) != keeps_wal)
    else {
        return Ok(());
    };
    let mut names: Vec<String> =
        access.wal_witnesses.iter().filter(|name| *name != witness).cloned().collect();
    names.extend(keeps_wal.then(|| witness.clone()));
    let verb = if keeps_wal { "Allow" } else { "Forbid" };
    report.add(format!("{verb} the role of {witness} to stream WAL (access.wal_witnesses)."));
    let wanted = [("access.wal_witnesses", Some(TomlText::of_list(&names)))].into();
    // Only the withdrawal of the privilege must reach every data member at once.
    set::change_on(config, wanted, !keeps_wal, dry_run, &mut Report::default())?;
    report.changed |= !dry_run;
    Ok(())
}

/// Returns the invitation with what its host needs to know about the logins. A witness needs only the kind of its own role.
fn without_secrets(args: &InviteArgs, config: &Config, list: MemberList) -> Result<Invitation, Refusal> {
    let is_restricted = config.access.is_some();
    let networks =
        config.access.as_ref().map_or_else(|| Access::default().networks, |it| it.networks.clone());
    let (mut access, mut clients) = (Access { networks, is_restricted, ..Access::default() }, String::new());
    if args.witness {
        access.networks.clear();
    } else if let Some(instance) = own_instance(config)? {
        let hba_file = settings::inspect(&instance)?.hba_file;
        let text = pgfo_system::limited::read(&hba_file)
            .with_context(|| format!("could not read {}", hba_file.display()))?;
        access = Access { is_restricted, ..Access::written(&text).unwrap_or(access) };
        // The new member uses these rules if it cannot read the primary's.
        if !is_restricted {
            access.local_role |= !instance.admits_owner()?;
            clients = String::from_utf8_lossy(&marked::renewed(&text, &[], marked::BlockPosition::Top))
                .into_owned();
        }
    } else if password_in(&config.placement.passwords(), role::LOCAL_ROLE).is_some() {
        (access.local_role, access.is_local_role_separate) = (true, true);
    }
    let valid_for = Duration::from_nanos(args.valid_for.0);
    Ok(Invitation {
        clients,
        keep_wal: args.keep_wal,
        protected: protected_for(config, &args.name)?,
        ..Invitation::new(&config.cluster.name, &args.name, list, access, valid_for)
    })
}

/// Restricts the output file to its owner, because the shell created it world-readable. Refuses to write to a terminal.
fn keep_for_owner(name: &str) -> Result<(), Refusal> {
    let out = io::stdout();
    if out.is_terminal() {
        return Err(format!(
            "the invitation contains a private key: redirect it to a file with `> {name}.invite`"
        )
        .into());
    }
    let stat = fstat(&out).context("could not inspect standard output")?;
    if FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile {
        fchmod(&out, Mode::RUSR | Mode::WUSR)
            .context("could not restrict the permissions of the invitation file")?;
    }
    Ok(())
}

fn own_port(config: &Config) -> Option<u16> {
    let (_, port) = network::server_of(config.this_member().conninfo.as_ref()?.expose())?;
    Some(port)
}

/// Waits until the daemon has written the given edition of the member list to its file.
fn written_list(config: &Config, edition: u32) -> Result<MemberList, Refusal> {
    let directory: &Path = &config.log.directory;
    poll(AGREED_WITHIN, || {
        let list = read_members(directory).context("could not read the member list")?;
        Ok(match list.filter(|list| list.edition >= edition) {
            Some(list) => Progress::Done(list),
            None => Progress::Pending(format!(
                "the daemon did not write the member list to {}",
                directory.display()
            )),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retired_authority_is_refused() {
        let (retired, current) = (Fingerprint::of(b"retired"), Fingerprint::of(b"current"));
        let check = |trusted: &[Fingerprint]| require_among(trusted, retired, "node1", Path::new("/old"));
        let refusal = check(&[current]).unwrap_err();
        assert_eq!(refusal.exit, Exit::Refused);
        assert!(refusal.why.contains("node1 does not trust the authority in /old"), "{}", refusal.why);
        // A member trusts both authorities during a rotation, and none without TLS.
        check(&[current, retired]).unwrap();
        check(&[]).unwrap();
    }
}
