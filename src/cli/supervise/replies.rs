//! Replies to other supervisors, for as long as this one runs. A data member adds and removes members for them.

use super::exchange::{self, Question, Reply};
use super::note::note;
use super::supervisor::Supervisor;
use crate::report::Report;
use crate::{invite, keys, member};
use anyhow::Context as _;
use pgfo_api::membership::Members;
use pgfo_config::Config;
use pgfo_events::ListedMember;
use pgfo_host::exit::Refusal;
use pgfo_set_up::invitation::Invitation;
use pgfo_system::program::{Limit, Run as _};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::{LocalSet, spawn_blocking, spawn_local};

const CONNECTIONS_MAX: usize = 128;
/// The delay after `accept` failed, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The cluster accepts one change of its members at a time.
static CHANGING: Mutex<()> = Mutex::new(());

pub(super) fn serve(supervisor: &Arc<Supervisor>) -> Result<Infallible, Refusal> {
    let address = SocketAddr::new(supervisor.listen, exchange::port_of(&supervisor.me.address));
    LocalSet::new().block_on(&keys::runtime()?, async {
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("could not listen on {address}"))?;
        let slots = Rc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let (supervisor, slots) = (Arc::clone(supervisor), Rc::clone(&slots));
            // The asker reports a failed exchange. A liveness probe only connects, and must leave no trace in the log.
            spawn_local(async move {
                let _slot = slots.try_acquire()?;
                let material = supervisor.peers.identity.material.clone();
                pgfo_peer::reply_to_question(&material, stream, async |question| {
                    let reply = spawn_blocking(move || reply(&supervisor, &question)).await?;
                    Ok(serde_json::to_vec(&reply.unwrap_or_else(|refusal| Reply::Unable(refusal.why)))?)
                })
                .await
            });
        }
    })
}

fn reply(supervisor: &Supervisor, question: &[u8]) -> Result<Reply, Refusal> {
    let question: Question =
        serde_json::from_slice(question).context("its release of pgfo does not know this question")?;
    let first = &supervisor.args.first()?.name;
    match question {
        Question::Greet => Ok(Reply::Greeted),
        Question::Stopping => Ok(Reply::Stopping(supervisor.processes.is_stopping())),
        // C1: two members must not both take themselves for the first.
        Question::Join(asker) if asker.name != *first && supervisor.is_empty()? => {
            Ok(Reply::Unable(format!("it has no cluster yet, and its PGFO_MEMBERS begins with {first}")))
        }
        _ if supervisor.is_empty()? => Ok(Reply::NoCluster),
        Question::Join(asker) => {
            change(supervisor, |config, members| admit(supervisor, config, members, asker))
        }
        Question::Prune { keep } => {
            change(supervisor, |config, members| prune(supervisor, config, members, &keep))
        }
    }
}

/// Changes the members, if this member can.
fn change(
    supervisor: &Supervisor,
    work: impl FnOnce(&Config, &Members) -> Result<Reply, Refusal>,
) -> Result<Reply, Refusal> {
    if supervisor.given.is_none() {
        return Err(Refusal::refused("it is a witness of the cluster, and admits no member"));
    }
    let _turn = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
    let config =
        supervisor.config()?.ok_or_else(|| Refusal::refused("it has data, but is not a member yet"))?;
    work(&config, &current_members(&config)?)
}

/// Returns the members, if this member knows the current ones.
fn current_members(config: &Config) -> Result<Members, Refusal> {
    let status = Supervisor::status(config)?;
    let members = member::members(config).map_err(|why| Refusal::from(&why))?;
    if status.primary.is_none() || status.out_of_touch {
        Err(Refusal::refused(format!(
            "its cluster has no primary or no majority now; if that lasts, `pgfo status` on {} names the cause and the remedy",
            config.node.name
        )))
    } else if members.find(&config.node.name).is_none() {
        Err(Refusal::refused("it was removed from the cluster"))
    } else {
        Ok(members)
    }
}

fn admit(
    supervisor: &Supervisor,
    config: &Config,
    members: &Members,
    asker: ListedMember,
) -> Result<Reply, Refusal> {
    let (name, is_witness) = (asker.name.clone(), asker.conninfo.is_none());
    let known = members.find(&name).map(|known| known.member.clone());
    if let Some(known) =
        known.as_ref().filter(|it| it.address != asker.address || it.conninfo.is_none() != is_witness)
    {
        let kind = if known.conninfo.is_none() { "witness" } else { "data member" };
        return Err(Refusal::refused(format!(
            "{name} is a {kind} at {}: list it like that, give every member its new address, or run `pgfo member remove {name}` and delete its volume",
            known.address
        )));
    }
    let is_new = known.is_none();
    if is_new {
        note(format!("adding {name} at {} to the members", asker.address));
    }
    if is_witness {
        invite::let_stream(config, (&name, true), false, &mut Report::default())?;
    }
    let wanted = match known {
        Some(known) if asker.location == member::DEFAULT_LOCATION => known,
        Some(known) => ListedMember { location: asker.location, ..known },
        None => ListedMember { votes: false, ..asker },
    };
    let list = invite::enlist(config, members, wanted)?;
    let invitation =
        Invitation::new(&config.cluster.name, &name, list, Supervisor::access(is_witness), Duration::ZERO);
    let invitation = invite::with_passwords(
        &supervisor.home,
        Invitation { keep_wal: is_witness, protected: invite::protected_for(config, &name)?, ..invitation },
    )?;
    Ok(Reply::Invited { invitation: Box::new(invitation), is_new })
}

fn prune(
    supervisor: &Supervisor,
    config: &Config,
    members: &Members,
    keep: &[String],
) -> Result<Reply, Refusal> {
    let current = members.members.iter().map(|listed| &listed.member).filter(|member| !member.removed);
    let unlisted: Vec<String> =
        current.map(|member| member.name.clone()).filter(|it| !keep.contains(it)).collect();
    let run = |arguments: &[&str]| {
        note(format!("running `pgfo {}`", arguments.join(" ")));
        let output = supervisor.home.pgfo(arguments)?.run(Limit::Delegated).context("could not run pgfo")?;
        let said = [output.stdout, output.stderr].concat();
        let why = format!("`pgfo {}` failed: {}", arguments.join(" "), String::from_utf8_lossy(&said).trim());
        if output.status.success() { Ok(()) } else { Err(Refusal::refused(why)) }
    };
    if members.primary.as_ref().is_some_and(|primary| unlisted.contains(primary)) {
        run(&["switchover", "--to", &config.node.name])?;
    }
    unlisted.iter().try_for_each(|name| run(&["member", "remove", name]))?;
    Ok(Reply::Pruned(unlisted))
}
