//! `pgfo join`: makes this host the member that an invitation names: its files, the data, PostgreSQL, pgfo, and at last its vote.
//! Whatever interrupts it, the next run goes on.

mod place;

use super::clone::CopyArgs;
use super::exit::{Exit, Refusal};
use super::host::{self, Beside, config_text, own_address};
use super::init::renew;
use super::member::report::Members;
use super::pipe::say;
use super::status::report::{Report, State};
use super::unit::Units;
use super::{load, member};
use crate::config::{Config, PeerAddress, keep_members, read_duration};
use crate::core::Nanos;
use crate::events::ListedMember;
use crate::rejoin::free_bytes;
use crate::set_up::files::{self, CONFIG, Owner, STATE_DIR, USER};
use crate::set_up::instance::{self, Instance};
use crate::set_up::invitation::Invitation;
use crate::set_up::settings::{self, Wishes};
use crate::set_up::sources::{self, Sources};
use crate::set_up::systemd;
use anyhow::Context as _;
use place::{Data, Place};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const AGREED_WITHIN: Duration = Duration::from_secs(60);
/// A standby whose data fits streams within seconds, unless it has much to replay.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(30);
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `pgfo join`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit code: 0 it is a member, 2 the file is no invitation, 5 refused, and why, 6 not seen to stream in time, 7 no \
    primary can be asked, 70 it could not go on. Run it again to go on."
)]
pub struct JoinArgs {
    /// The invitation, which `pgfo invite` wrote.
    file: PathBuf,
    #[command(flatten)]
    copy: CopyArgs,
    /// Where the data goes, where that is not clear.
    #[arg(long, value_name = "DIR")]
    data_directory: Option<PathBuf>,
    /// Only says what it would do.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait, at the end, until it streams.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = read_duration)]
    timeout: Nanos,
}

/// Runs the command.
pub fn run(args: &JoinArgs) -> anyhow::Result<Exit> {
    let joined = host::only_root("pgfo join").and_then(|()| join(args));
    Ok(joined.map_or_else(|refusal| refusal.told(), |()| Exit::Ok))
}

fn join(args: &JoinArgs) -> Result<(), Refusal> {
    let invitation = Invitation::read(&args.file)?;
    let Invitation { cluster, member, .. } = &invitation;
    let listed = invitation.members.members.iter().find(|m| m.name == *member);
    let listed = listed.context("the invitation names no member")?;
    let configured = host::configured()?;
    if let Some(config) = &configured {
        if config.cluster.name != *cluster || config.node.name != *member {
            let (is, of) = (&config.node.name, &config.cluster.name);
            let why = format!("this invitation is for the host of {member}, and this is {is} of {of}");
            return Err(Refusal::refused(why));
        }
        if member::members(config).is_ok_and(|now| now.find(member).is_some_and(|m| m.member.votes)) {
            let why = format!("{member} has joined {cluster} already: this invitation is used");
            return Err(Refusal::refused(why));
        }
    }
    own_address(&listed.address)?;
    host::only_with_systemd()?;
    // The other PostgreSQLs are asked with it.
    files::make_dir(Path::new("/etc/pgfo"), 0o755, Owner::ROOT)?;
    host::write_password(&invitation.password)?;
    let place = match &listed.conninfo {
        Some(_) => Some(data_member(args, &invitation, listed)?),
        None => None,
    };
    if args.dry_run {
        say(&format!("{member} can join {cluster}"));
        place.iter().for_each(|place| say(&place.says()));
        return Ok(());
    }
    if configured.is_none() {
        write_config(args, &invitation, place.as_ref())?;
    }
    let config = load(Path::new(CONFIG))?;
    if let Some(place) = &place {
        // Before PostgreSQL is stopped: only the running postmaster identifies a unit that starts it with a script.
        place.units().install_or_refuse()?;
        bring_data(args, place)?;
    }
    host::start_pgfo()?;
    if let Some(unit) = place.as_ref().map(|place| &place.unit) {
        systemd::run(&["start", unit])?;
    }
    let was_here = place.is_some_and(|place| !matches!(place.data, Data::Empty(_)));
    become_member(args, &config, listed, was_here)
}

/// Writes the member's own files; the configuration comes last, since it tells the next run that they are there.
fn write_config(args: &JoinArgs, invitation: &Invitation, place: Option<&Place>) -> Result<(), Refusal> {
    let Invitation { cluster, member, members, ca, certificate, key, .. } = invitation;
    host::write_certificates(member, ca, certificate, key)?;
    let owner = Owner::named(USER)?;
    let log = Path::new(STATE_DIR).join(cluster);
    files::make_dir(Path::new(STATE_DIR), 0o700, owner)?;
    files::make_dir(&log, 0o700, owner)?;
    if let Some(file) = keep_members(&log, Some(members)).context("writing the members")? {
        std::os::unix::fs::chown(file, Some(owner.uid), Some(owner.gid)).context("the members' file")?;
    }
    let beside = place.map(|place| Beside {
        conninfo: place.conninfo.clone(),
        data_dir: place.data_dir.clone(),
        bin_dir: place.bin_dir.clone(),
        delayed: args.copy.delay.is_some(),
    });
    // Its own vote counts once it has joined.
    let soon =
        members.members.iter().map(|m| ListedMember { votes: m.votes || m.name == *member, ..m.clone() });
    let text = config_text(cluster, member, beside.as_ref(), &soon.collect::<Vec<_>>());
    Ok(files::write(Path::new(CONFIG), &text, 0o644, Owner::ROOT)?)
}

/// Finds where the data is or goes, and has PostgreSQL's configuration fit that of the primary.
fn data_member(args: &JoinArgs, invitation: &Invitation, listed: &ListedMember) -> Result<Place, Refusal> {
    let sources = sources(invitation)?;
    let unreachable = |why| Refusal { exit: Exit::Unreachable, why };
    let primary = sources.primary().map_err(unreachable)?;
    sources.copied(args.copy.from.as_deref()).map_err(unreachable)?;
    let place = place::find(primary, args.data_directory.as_deref())?;
    if let Some(other) = &primary.namesake
        && !matches!(place.data, Data::Streams(_))
    {
        let (member, primary) = (&invitation.member, &primary.name);
        let why = format!("{member} streams from {primary} already, at {other}: this invitation is used");
        return Err(Refusal::refused(why));
    }
    if !args.dry_run {
        place.units().try_drop_in()?;
    }
    if let (Data::Streams(instance) | Data::Empty(Some(instance)), false) = (&place.data, args.dry_run) {
        let wishes = Wishes {
            host: PeerAddress::parse(&listed.address)
                .map(|address| address.host().to_owned())
                .unwrap_or_default(),
            held_bytes: 0,
            free_bytes: free_bytes(&instance.data_dir).context("looking for room")?,
            primary: primary.alike.clone(),
        };
        let server = settings::look(instance)?;
        if matches!(place.data, Data::Empty(_)) {
            let_the_same_in(invitation, instance, &server.hba_file)?;
        }
        tell_settings(invitation, instance)?;
        let changes = settings::changes(&server, &wishes, &invitation.networks);
        let changes = changes.map_err(|why| Refusal::refused(why.to_string()))?;
        changes.write()?;
        if matches!(place.data, Data::Streams(_)) && !changes.is_empty() {
            renew(instance, &changes, false)?;
        }
        if let (Data::Streams(_), Some(delay)) = (&place.data, args.copy.delay_ms()) {
            instance.ask(&format!("ALTER SYSTEM SET recovery_min_apply_delay = '{delay}'"))?;
            instance.ask("SELECT pg_reload_conf()")?;
        }
    }
    Ok(place)
}

/// A PostgreSQL that nobody has used lets in whom the inviting one does: clients come here after a failover.
fn let_the_same_in(invitation: &Invitation, instance: &Instance, hba_file: &Path) -> Result<(), Refusal> {
    let before = std::fs::read_to_string(hba_file).context("reading pg_hba.conf")?;
    if invitation.clients.is_empty() || before.ends_with(&invitation.clients) {
        return Ok(());
    }
    let owner = Owner::of(hba_file).context("looking at pg_hba.conf")?;
    files::write(&PathBuf::from(format!("{}.before-join", hba_file.display())), &before, 0o640, owner)?;
    files::write(hba_file, &invitation.clients, 0o640, owner)?;
    if let Some(wrong) = settings::wrong(instance)? {
        files::write(hba_file, &before, 0o640, owner)?;
        say(&format!(
            "pg_hba.conf stays as it is, for that of the inviting host does not fit here:\n{wrong}"
        ));
    }
    Ok(())
}

/// How much memory a host has is its own; but a library that is missing here would be missed after a failover.
fn tell_settings(invitation: &Invitation, instance: &Instance) -> Result<(), Refusal> {
    let here = settings::set_in_files(instance)?;
    let other = invitation.settings.iter().filter(|(name, value)| here.get(*name) != Some(value));
    let other: Vec<String> = other
        .map(|(name, value)| match name.ends_with("_command") {
            // It may hold a password.
            true => format!("    {name}"),
            false => format!("    {name} = {value}"),
        })
        .collect();
    if !other.is_empty() {
        say(
            "the inviting host sets this, and this one does not; set here what clients need after a failover:",
        );
        other.iter().for_each(|line| say(line));
    }
    Ok(())
}

fn sources(invitation: &Invitation) -> anyhow::Result<Sources> {
    let members = invitation.members.members.iter().filter(|m| !m.removed);
    let with_postgres = members.filter_map(|m| Some((m.name.clone(), m.conninfo.clone()?)));
    sources::look(&with_postgres.collect::<Vec<_>>(), &invitation.member)
}

/// Copies the data, unless it is there.
fn bring_data(args: &JoinArgs, place: &Place) -> Result<(), Refusal> {
    let fresh = match &place.data {
        Data::Streams(_) | Data::Copied => return Ok(()),
        Data::Empty(fresh) => fresh,
    };
    if let Some(instance) = fresh {
        systemd::run(&["stop", &place.unit])?;
        let still = instance::running()?.iter().any(|other| other.data_dir == instance.data_dir);
        if still {
            let why = format!(
                "the PostgreSQL in {} goes on, though its unit was stopped",
                place.data_dir.display()
            );
            return Err(Refusal::refused(format!("{why}: stop it, and run this again")));
        }
        let free = |number: u32| {
            let name = format!("{}.before-join", place.data_dir.display());
            let aside = PathBuf::from(if number == 0 { name } else { format!("{name}-{number}") });
            (!aside.exists()).then_some(aside)
        };
        let aside = (0..).find_map(free).context("a free name")?;
        std::fs::rename(&place.data_dir, &aside).with_context(|| {
            format!(
                "moving the empty PostgreSQL in {} away; do so, and run this again",
                place.data_dir.display()
            )
        })?;
        say(&format!("the empty PostgreSQL that was here lies in {} now", aside.display()));
    }
    let owner = Owner::named(USER)?;
    files::make_dir(&place.data_dir, 0o700, owner)?;
    for tablespace in &place.tablespaces {
        files::make_dirs(tablespace, owner)?;
    }
    let mut command = Command::new(std::env::current_exe().context("this program's own path")?);
    command.arg("clone").args(args.copy.words());
    let status = command.status().context("copying the data")?;
    let exits = [Exit::Refused, Exit::Unreachable];
    match status.code() {
        Some(0) => Ok(()),
        code => Err(Refusal {
            exit: exits.into_iter().find(|exit| code == Some(exit.code().into())).unwrap_or(Exit::Internal),
            why: "the data was not copied; run this again once that is mended".to_owned(),
        }),
    }
}

/// The others register its log after the longest lease: before that, a vote would count for nothing, and be needed.
fn registered(config: &Config, me: &str) -> Result<Members, Refusal> {
    let until = Instant::now() + AGREED_WITHIN;
    loop {
        let now = member::members(config);
        if let Ok(now) = &now
            && now.settled
            && now.find(me).is_none_or(|own| own.registered)
        {
            return Ok(now.clone());
        }
        if Instant::now() >= until {
            let why = now
                .err()
                .map_or_else(|| "the others have not registered it yet".to_owned(), |why| why.to_string());
            return Err(Refusal {
                exit: Exit::Unknown,
                why: format!("{me} has no vote yet: {why}; run this again"),
            });
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}

/// Waits until the member works, and gives it its vote. `was_here`: it has data of before.
fn become_member(
    args: &JoinArgs,
    config: &Config,
    listed: &ListedMember,
    was_here: bool,
) -> Result<(), Refusal> {
    let me = &listed.name;
    let within = Duration::from_nanos(args.timeout.0);
    say("waiting until it takes part …");
    let mut takes_part = |report: &Report| {
        let own = report.members.iter().find(|member| member.name == *me).ok_or("it is no member yet")?;
        if report.primary.is_none() {
            return Err("no primary is heard".to_owned());
        }
        match listed.conninfo.is_none() || own.state == State::Streaming {
            true => Ok(()),
            false => Err(format!("PostgreSQL here is {}", own.state.word())),
        }
    };
    if was_here && host::await_report(config, FOLLOWS_WITHIN.min(within), &mut takes_part).is_err() {
        // Data of a standby that was away may need more than a start. A new copy may replay WAL from the archive for long.
        let program = std::env::current_exe().context("this program's own path")?;
        let rejoined =
            Command::new(program).args(["rejoin", "--implicit"]).status().context("running `pgfo rejoin`")?;
        if !rejoined.success() {
            say("`pgfo rejoin` could not help yet");
        }
    }
    host::await_report(config, within, takes_part)?;
    if let Some(postgres) = &config.postgres {
        // L11: PostgreSQL runs now, so systemd knows which unit owns it.
        Units::of(postgres, Path::new(CONFIG)).install_or_refuse()?;
    }
    let now = registered(config, me)?;
    let own = now.find(me).ok_or_else(|| Refusal::refused(format!("{me} was removed meanwhile")))?;
    let wanted = ListedMember { votes: true, ..own.member.clone() };
    let now = member::change(config, &now, wanted, AGREED_WITHIN)?;
    // It may have promised something to somebody before it started: what it says now is what `pgfo status` will.
    let able = host::await_report(config, AGREED_WITHIN, |report| {
        let own = report.members.iter().find(|member| member.name == *me);
        let why = own.and_then(|own| own.unable_because.clone()).unwrap_or_default();
        if own.is_some_and(|own| own.able == Some(true)) { Ok(()) } else { Err(why) }
    });
    if let Err(why) = able {
        say(&format!("its vote does not count yet: {}", why.why));
    }
    let voters = now.members.iter().filter(|m| m.member.votes && !m.member.removed).count();
    say(&format!(
        "{me} is a member of {}, which has {voters} voters now: see `pgfo status`",
        config.cluster.name
    ));
    if voters == 2 {
        say("With two, nobody can replace a lost host: invite a third member, or a witness.");
    }
    Ok(())
}
