//! Registers the handler of each call that this member serves.

use super::parts::Parts;
use crate::actors::AskCommitsWaiting;
use crate::api::call::Ping;
use crate::api::http_endpoint::{FindHttp, HttpEndpoint};
use crate::api::restart::QueryLimits;
use crate::api::sync::{ApplySnapshot, ReadSnapshot};
use crate::daemon::calls::set_settings;
use crate::daemon::calls::sync;
use crate::daemon::requests::restart::query_limits;

pub(super) fn register(parts: &Parts) {
    register_sync(parts);
    parts.calls.serve(|_, Ping {}| async { Ok(env!("CARGO_PKG_VERSION").to_owned()) });
    parts.credentials.serve();
    parts.notices.serve(&parts.calls, parts.view.clone());
    crate::daemon::incidents::serve(&parts.calls, parts.log.clone());
    parts.details.serve();
    let commits = parts.commits.clone();
    parts.calls.serve(move |_, AskCommitsWaiting {}| std::future::ready(Ok(commits.waiting())));
    crate::daemon::overrides::serve(
        &parts.calls,
        parts.configured.subscribe(),
        parts.view.clone(),
        parts.guard.clone(),
        parts.offers.clone(),
    );
    crate::daemon::timelines::serve(&parts.calls, parts.view.clone(), &parts.configured.borrow());
    crate::daemon::trial::serve(
        &parts.calls,
        parts.view.clone(),
        parts.configured.subscribe(),
        parts.peers.clone(),
        parts.offered_address.clone(),
    );
    crate::daemon::requests::switchover_facts::serve(&parts.calls, parts.configured.subscribe());
    crate::daemon::requests::adoption_loss::serve(
        &parts.calls,
        parts.view.clone(),
        parts.request_feed.clone(),
    );
    crate::daemon::poolers::serve(&parts.calls, parts.driven.subscribe(), parts.poolers.clone());
    let config = parts.configured.subscribe();
    parts.calls.serve(move |_, QueryLimits { member }| query_limits(member, config.borrow().clone()));
    let (config, view, logger) = (parts.configured.subscribe(), parts.view.clone(), parts.logger.clone());
    parts.calls.serve(move |from, call| {
        let has_unit = view.borrow().instance.unit.is_some();
        set_settings::serve(from, call, config.borrow().clone(), has_unit, logger.clone())
    });
    crate::daemon::matrix::serve(
        &parts.calls,
        parts.configured.subscribe(),
        parts.readiness.subscribe(),
        parts.peers.clone(),
    );
    let config = parts.configured.subscribe();
    parts.calls.serve(move |_, FindHttp {}| std::future::ready(Ok(HttpEndpoint::of(&config.borrow()))));
    parts.comparer.serve(parts.configured.subscribe());
}

fn register_sync(parts: &Parts) {
    let (config, path) = (parts.configured.subscribe(), parts.path.clone());
    parts.calls.serve(move |_, ReadSnapshot {}| sync::read(config.borrow().clone(), path.clone()));
    let (config, logger) = (parts.configured.subscribe(), parts.logger.clone());
    parts
        .calls
        .serve(move |_, call: ApplySnapshot| sync::serve(call, config.borrow().clone(), logger.clone()));
}
