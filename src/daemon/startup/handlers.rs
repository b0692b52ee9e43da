//! Registers the handler of each call that this member serves.

use super::parts::Parts;
use crate::calls::set_settings;
use crate::calls::sync;
use crate::reports::host::Describer;
use crate::reports::refresh::Refresher;
use crate::requests::restart::query_limits;
use crate::tasks::{default_mode, leave};
use pgfo_api::call::Ping;
use pgfo_api::http_endpoint::{FindHttp, HttpEndpoint};
use pgfo_api::restart::QueryLimits;
use pgfo_api::sync::{ApplySnapshot, ReadSnapshot};

pub(super) fn register(parts: &Parts) {
    register_sync(parts);
    register_report(parts);
    parts.calls.serve(|_, Ping {}| async { Ok(env!("CARGO_PKG_VERSION").to_owned()) });
    parts.credentials.serve();
    parts.notices.serve(&parts.calls, parts.view.clone());
    crate::incidents::serve(&parts.calls, parts.log.clone());
    crate::overrides::serve(
        &parts.calls,
        parts.configured.subscribe(),
        parts.view.clone(),
        parts.guard.clone(),
        parts.offers.clone(),
        parts.reports.clone(),
    );
    crate::timelines::serve(&parts.calls, parts.view.clone(), &parts.configured.borrow());
    crate::trial::serve(
        &parts.calls,
        parts.view.clone(),
        parts.configured.subscribe(),
        parts.peers.clone(),
        parts.offered_address.clone(),
    );
    crate::requests::switchover_facts::serve(&parts.calls, parts.configured.subscribe());
    crate::shutdown::serve(&parts.calls, &parts.shutdown, parts.configured.subscribe());
    crate::requests::new_session::serve(&parts.calls, parts.view.clone(), parts.configured.subscribe());
    crate::requests::adoption_loss::serve(&parts.calls, parts.view.clone(), parts.notices.sync.clone());
    crate::requests::locations::serve(&parts.calls, parts.view.clone(), parts.reports.clone());
    crate::requests::rejoin::serve(&parts.calls, parts.view.clone(), parts.configured.subscribe());
    crate::requests::wal_survey::serve(&parts.calls, parts.view.clone(), parts.configured.subscribe());
    crate::poolers::serve(&parts.calls, parts.driven.subscribe(), parts.poolers.clone());
    let config = parts.configured.subscribe();
    parts.calls.serve(move |_, QueryLimits { member }| query_limits(member, config.borrow().clone()));
    let (config, view, logger) = (parts.configured.subscribe(), parts.view.clone(), parts.logger.clone());
    parts.calls.serve(move |from, call| {
        let has_unit = view.borrow().instance.unit.is_some();
        set_settings::serve(from, call, config.borrow().clone(), has_unit, logger.clone())
    });
    crate::matrix::serve(
        &parts.calls,
        parts.configured.subscribe(),
        parts.readiness.subscribe(),
        parts.peers.clone(),
    );
    let config = parts.configured.subscribe();
    parts.calls.serve(move |_, FindHttp {}| std::future::ready(Ok(HttpEndpoint::of(&config.borrow()))));
    parts.comparer.serve();
    default_mode::serve(&parts.calls, parts.configured.subscribe());
    let config = parts.configured.subscribe();
    parts.calls.serve(move |_, call| {
        let config = config.borrow().clone();
        let serving = tokio::task::spawn_blocking(move || leave::serve(&call, &config));
        async { serving.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic())) }
    });
}

fn register_sync(parts: &Parts) {
    let (config, calls) = (parts.configured.subscribe(), parts.calls.clone());
    parts.calls.serve(move |from, ReadSnapshot {}| {
        sync::read(config.borrow().clone(), calls.is_other_witness(from))
    });
    let (config, logger) = (parts.configured.subscribe(), parts.logger.clone());
    parts
        .calls
        .serve(move |_, call: ApplySnapshot| sync::serve(call, config.borrow().clone(), logger.clone()));
}

fn register_report(parts: &Parts) {
    let refresher = Refresher {
        reports: parts.reports.clone(),
        describer: Describer::serve(&parts.calls, parts.configured.subscribe()),
        commits: parts.commits.clone(),
        config: parts.configured.subscribe(),
        path: parts.path.clone(),
        view: parts.view.clone(),
        readiness: parts.readiness.subscribe(),
        searched_at: std::cell::Cell::default(),
    };
    refresher.serve();
}
