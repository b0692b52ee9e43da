//! Serves the calls with which a command learns what a new client gets from PostgreSQL.

use super::restart::{QUERY_TIMEOUT, connector};
use crate::calls::Calls;
use pgfo_api::locations::{TryVip, VipTried};
use pgfo_api::requests::{CheckCommit, CommitChecked, Primary};
use pgfo_api::restart::{DescribeFailingRun, Run};
use pgfo_api::vip::VipSettings;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_postgres::commit_as_client;
use pgfo_system::control::ControlError;
use std::time::Duration;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::time::Instant;

const COMMIT_TIMEOUT_MAX: Duration = Duration::from_secs(60);

pub(crate) fn serve(calls: &Calls, view: watch::Receiver<MemberView>, config: watch::Receiver<Config>) {
    let (known, configured) = (view.clone(), config.clone());
    calls.serve(move |_, DescribeFailingRun {}| {
        failing_run(known.borrow().clone(), configured.borrow().clone())
    });
    let configured = config.clone();
    calls.serve(move |_, TryVip {}| try_vip(configured.borrow().clone()));
    calls.serve(move |_, call| check_commit(call, view.borrow().clone(), config.borrow().clone()));
}

async fn check_commit(
    call: CheckCommit,
    view: MemberView,
    config: Config,
) -> Result<CommitChecked, ControlError> {
    let unknown =
        || ControlError::new("no-primary", "its daemon knows no primary", "`pgfo status` shows why");
    let member = view.primary().ok_or_else(unknown)?;
    let on = Primary { primary: view.settings.name(member).to_owned(), term: view.announced_term().0 };
    let deadline = Instant::now() + Duration::from_millis(call.timeout_ms).min(COMMIT_TIMEOUT_MAX);
    let commit = commit_as_client(&connector(member, &on.primary, &config)?, deadline).await;
    Ok(CommitChecked { on, commit })
}

async fn try_vip(config: Config) -> Result<Option<VipTried>, ControlError> {
    let port = VipSettings::of(&config).and_then(|it| it.port);
    let Some((address, port)) = config.active_vip().map(|it| it.address.ip).zip(port) else {
        return Ok(None);
    };
    let answers = UdpSocket::bind((address, 0)).await.is_ok()
        && matches!(
            tokio::time::timeout(QUERY_TIMEOUT, TcpStream::connect((address, port))).await,
            Ok(Ok(_))
        );
    Ok(Some(VipTried { address, answers }))
}

async fn failing_run(view: MemberView, config: Config) -> Result<Option<Run>, ControlError> {
    let Some((started, in_recovery)) = view.local_run() else { return Ok(None) };
    let opened =
        connector(view.me(), &config.node.name, &config)?.open(None, Instant::now() + QUERY_TIMEOUT).await;
    Ok(opened.err().filter(|error| error.server_failure().is_some()).map(|error| Run {
        started,
        in_recovery,
        streams: false,
        pending: String::new(),
        heard_ms_ago: None,
        session_error: Some(error.detail),
    }))
}
