//! Makes the source's data the cluster's: adopts it on one member, and then brings the others to it.

use super::members::{Members, unfinished};
use super::{Caller, SERVING_WITHIN, given_up, with_members};
use crate::client::call::call;
use crate::client::commit_check::await_commit;
use crate::client::request::{ask_until_decided, submit};
use crate::client::{await_status, status};
use crate::dialog::Plan;
use pgfo_api::adoption::Answer;
use pgfo_api::credentials::UpdateAccess;
use pgfo_api::operation::Operation;
use pgfo_api::rejoin::SILENCE_MAX;
use pgfo_api::requests::Primary;
use pgfo_api::restore::{CheckSourceEnd, Goal, Order, Purpose};
use pgfo_api::status::{LossSeen, Role, State, StatusReport};
use pgfo_api::upgrade::Upgraded;
use pgfo_config::Config;
use pgfo_events::printable;
use pgfo_events::rejoin::News;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_story::{listed, rejoin_progress};
use pgfo_system::control::{Adoption, Command};
use pgfo_system::runbook::Heading;
use pgfo_system::wait::Wait;
use serde::de::IgnoredAny;
use serde_json::json;
use std::time::{Duration, Instant};

const REPLY_WITHIN: Duration = Duration::from_secs(15);
/// How often the source is asked whether it has stopped. The write outage includes that interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const PAUSE_ENDS_WITHIN: Duration = Duration::from_millis(300);
/// The status shows the end of the release, and the standbys confirm commits, within this time.
const SETTLES_WITHIN: Duration = Duration::from_secs(20);
const STREAMS_WITHIN_MS: u64 = 600_000;

#[derive(Clone, Copy)]
pub struct Release {
    /// How long to wait for the followed source to stop.
    pub waits: Duration,
    pub accepts_data_loss: bool,
    pub is_primary_gone: bool,
}

/// Makes the cluster writable with the source's data.
pub fn release(caller: Caller<'_>, options: Release) -> Result<(), Refusal> {
    with_members(caller, Operation::Release, |members, before| {
        let Some(mut order) = members.current().cloned() else {
            members.dialog.tell("no restore is in progress: nothing to do");
            return Ok(());
        };
        let (me, command) = (&members.config.node.name, order.purpose.command());
        if order.goal == Goal::Return {
            return Err(Refusal::refused(format!(
                "the return to the former data is unfinished: run `{command} --abort`"
            )));
        }
        if members.is_released() {
            let mut plan = Plan::default();
            plan.add(format!("Finish the release on {}.", listed(&members.with_order())), Vec::new());
            let is_due = plan.confirm((members.consent.dry_run, true), members.dialog)?;
            return if is_due { finish(members, &order) } else { Ok(()) };
        }
        if before.term > order.term || before.primary.is_some() {
            return Err(Refusal::refused(format!(
                "the former data has been in service again, and may have new commits: run `{command}` again, or `{command} --abort`"
            )));
        }
        if order.purpose == Purpose::Follow {
            order.member.clone_from(me);
        } else if order.member != *me {
            return Err(Refusal::refused(format!(
                "{0} has the restored data: run this command on {0}",
                order.member
            )));
        }
        if prepare(members, &before, &order, options)? {
            adopt(members, &before, &order, options)?;
            finish(members, &order)?;
        }
        Ok(())
    })
}

/// Shows what the release gives up, and returns whether the operator agrees.
fn prepare(
    members: &mut Members<'_, '_>,
    status: &StatusReport,
    order: &Order,
    options: Release,
) -> Result<bool, Refusal> {
    let (me, command) = (&order.member, order.purpose.command());
    let has_data = members.reached(me).is_some_and(|it| it.system_id.is_some());
    // A member keeps following after a new copy has failed.
    if !has_data && order.goal != Goal::Offer && order.purpose != Purpose::Follow {
        return Err(Refusal::refused(format!(
            "{me} does not have the source's data yet: run `{command}`, which continues the work"
        )));
    }
    super::require_former_primary(members, status, options.is_primary_gone)?;
    members.warn_of_absent();
    let mut lines = Vec::new();
    if order.purpose == Purpose::Follow {
        match doubt(members)? {
            Some(why) if options.accepts_data_loss => lines.push(format!("Commits of the source may be lost, because {why}.")),
            Some(why) if options.waits.is_zero() => return Err(not_ended(&why)),
            Some(_) => lines.push("The promotion waits until all servers of the source have stopped, and all its WAL has arrived.".to_owned()),
            None => lines.push("The source has stopped, and all its WAL has arrived.".to_owned()),
        }
        lines.push(
            "pgfo cannot fence the source. Keep it from starting again, or there are two primaries."
                .to_owned(),
        );
    } else {
        if order.goal == Goal::Take && !members.consent.dry_run {
            // The former data may have been started since the commits were counted.
            members.pursue(order, std::slice::from_ref(me))?;
        }
        let loss = members.reached(me).and_then(|it| it.restored?.given_up);
        members.dialog.record("given_up", json!(loss));
        lines.push(loss.map_or_else(
            || "The former data is no longer served.".to_owned(),
            |loss| format!("This gives up {}.", given_up(&loss)),
        ));
        lines.push("Subscriptions in the restored data stay disabled.".to_owned());
    }
    let (mut plan, others) = (Plan::default(), members.others_than(me));
    plan.add(
        format!("Make {me} the primary of the cluster {} with the new data.", members.config.cluster.name),
        lines,
    );
    if !others.is_empty() {
        let action = if order.purpose == Purpose::Follow { "Attach" } else { "Rebuild" };
        plan.add(format!("{action} {}. Each member keeps its former data.", listed(&others)), Vec::new());
    }
    plan.confirm(members.answers(), members.dialog)
}

fn doubt(members: &Members<'_, '_>) -> Result<Option<String>, Refusal> {
    let checked = call(members.config, &members.config.node.name, &CheckSourceEnd {}, REPLY_WITHIN)?;
    Ok(checked.unwrap_or_else(|why| Some(format!("the source could not be checked: {why}"))).map(printable))
}

fn not_ended(why: &str) -> Refusal {
    Refusal::refused(format!(
        "the cluster was not released, because {why}. With --wait, this command waits for that; --accept-data-loss releases it regardless"
    ))
}

/// B5: waits until the source has stopped, and all its WAL is here.
fn await_end_of_source(members: &mut Members<'_, '_>, within: Duration) -> Result<(), Refusal> {
    members.claim.show("waiting for the source to stop");
    let (mut wait, mut told) = (Wait::within(within, CHECK_INTERVAL), String::new());
    while let Some(why) = doubt(members)? {
        wait.pause().map_err(|_| not_ended(&why))?;
        if why != told {
            members.dialog.tell(&format!("waiting: {why}"));
            told = why;
        }
    }
    Ok(())
}

fn adopt(
    members: &mut Members<'_, '_>,
    before: &StatusReport,
    order: &Order,
    options: Release,
) -> Result<(), Refusal> {
    let (config, me) = (members.config, &order.member);
    let former =
        before.announced.as_ref().filter(|name| members.reachable().contains(name)).and(order.former_end);
    if order.purpose == Purpose::Follow && !options.accepts_data_loss {
        await_end_of_source(members, options.waits)?;
    }
    let (offer, own) = (Order { goal: Goal::Offer, ..order.clone() }, [me.clone()]);
    members.give(&offer, &own)?;
    if order.purpose == Purpose::Follow {
        // A member that lacks the source's data fails here, and is rebuilt later.
        members.give(&offer, &members.others_than(me))?;
    }
    members.await_work(&own)?;
    if let Some((old, new)) = former.zip(members.reached(me).and_then(|it| it.system_id)) {
        // The former primary keeps the WAL that the witnesses have stored. A witness that misses this sets it aside, and reports that.
        for witness in
            before.members.iter().filter(|it| it.role == Role::Witness && it.state != State::NoHeartbeat)
        {
            let _reported = call(config, &witness.name, &Upgraded { old, new }, Duration::from_secs(1));
        }
    }
    members.claim.show("promoting");
    let adoption = |dry_run| {
        Command::Adopt(Adoption {
            name: me.clone(),
            confirmed: options.is_primary_gone,
            others_gone: false,
            replace_history: true,
            accepts_data_loss: true,
            accepts_difference: true,
            dry_run,
            given_in: Some(order.term),
        })
    };
    let adopted =
        ask_until_decided::<Answer>(config, adoption(true), SERVING_WITHIN, true, |_| {}).and_then(|_| {
            // The first request may only end the pause of another member. The daemon would repeat it too late for a short outage.
            let first = submit_adoption(config, adoption(false), PAUSE_ENDS_WITHIN);
            first.or_else(|_| submit_adoption(config, adoption(false), SERVING_WITHIN))
        });
    adopted.map_err(|it| unfinished(&it.why))?;
    members.dialog.tell(&format!("{me} is the primary"));
    Ok(())
}

fn submit_adoption(config: &Config, adoption: Command, within: Duration) -> Result<(), Refusal> {
    let (answer, submission) = submit::<Answer>(config, adoption, within)?;
    answer.term.map_or_else(|| submission.outcome::<IgnoredAny>().map(drop), |_| Ok(()))
}

/// Brings the other members to the adopted data.
fn finish(members: &mut Members<'_, '_>, order: &Order) -> Result<(), Refusal> {
    let config = members.config;
    await_status(config, SERVING_WITHIN, |it| {
        it.primary.as_ref().map(drop).ok_or_else(|| "there is no primary".to_owned())
    })?;
    let now = status(config)?;
    let primary = Primary { primary: now.primary.unwrap_or_default(), term: now.term };
    // The data may lack pgfo's roles. If this fails, the daemon keeps trying, and reports it.
    let _repeated = call(config, &primary.primary, &UpdateAccess {}, REPLY_WITHIN);
    let ordered = members.with_order();
    members.pursue(&Order { goal: Goal::Settle, ..order.clone() }, &ordered)?;
    members.tell_kept(&ordered, "The former data");
    for name in ordered.iter().filter(|name| **name != primary.primary) {
        attach(members, name, order.purpose)
            .map_err(|it| unfinished(&format!("{name} does not follow the primary: {}", it.why)))?;
    }
    // The operator has accepted the losses that the rejoins have counted.
    let (losses, submission) =
        submit::<Vec<LossSeen>>(config, Command::AcknowledgeLosses { dry_run: false }, REPLY_WITHIN)?;
    if !losses.is_empty() {
        submission.outcome::<()>()?;
    }
    members.dismiss(&ordered)?;
    members.dialog.record("primary", json!(primary.primary));
    let writable = await_commit(config, primary, Instant::now() + SERVING_WITHIN)?;
    // The status reports whatever takes longer.
    let _reported = await_status(config, SETTLES_WITHIN, |status| {
        let is_left = |it: &pgfo_api::status::HealthFault| {
            matches!(
                it.heading(),
                Some(Heading::ClusterHeld | Heading::CopiesMissing | Heading::WalStoreFails)
            )
        };
        if status.faults.iter().any(is_left) { Err(String::new()) } else { Ok(()) }
    });
    members.dialog.conclude(match order.purpose {
        Purpose::Restore => "The cluster serves the restored data. Take a new base backup.".to_owned(),
        Purpose::Copy => "The cluster serves the copy, and has no WAL archive.".to_owned(),
        Purpose::Follow => format!(
            "The cluster serves the source's data. Set up a WAL archive for it. If you start the source again, drop its slots {}*.",
            pgfo_postgres::outside::SLOT_PREFIX
        ),
    });
    writable.blocked.map_or(Ok(()), |why| Err(Refusal { exit: Exit::Degraded, why }))
}

/// Makes a member a standby of the new primary, with the least work that suffices.
fn attach(members: &mut Members<'_, '_>, name: &str, purpose: Purpose) -> Result<(), Refusal> {
    let follows =
        |it: &pgfo_api::status::Member| it.name == name && it.state == State::Streaming && !it.diverged;
    if purpose != Purpose::Follow && status(members.config)?.members.iter().any(follows) {
        return Ok(());
    }
    if purpose == Purpose::Follow {
        match rejoin(members, name, false) {
            Err(why) if why.exit == Exit::Refused => {}
            done => return done,
        }
    }
    rejoin(members, name, true)
}

fn rejoin(members: &mut Members<'_, '_>, name: &str, rebuild: bool) -> Result<(), Refusal> {
    let title = format!("{name}: {}", if rebuild { "rebuilding" } else { "rejoining" });
    members.dialog.tell(&title);
    members.claim.show(&title);
    let command =
        Command::Rejoin { name: name.to_owned(), dry_run: false, rebuild, timeout_ms: STREAMS_WITHIN_MS };
    let ((), submission) = submit(members.config, command, SILENCE_MAX)?;
    let (mut work, mut result) = (members.dialog.show_work(&title), None);
    let ended = submission.outcome_with::<IgnoredAny, _>(|news: News| match news {
        News::Progress(progress) => {
            work = members.dialog.show_work(&format!("{name}: {}", rejoin_progress(&progress)))
        }
        News::Result(outcome) => result = Some(outcome),
        _ => {}
    });
    let Some(outcome) = result else { return ended.map(drop) };
    outcome.kept.iter().for_each(|kept| members.note_kept(name, "The former data", kept));
    outcome.why.map_or(Ok(()), |why| Err(Refusal { exit: Exit::of_code(outcome.exit), why }))
}
