//! Calls the daemon of any member through the local daemon.

use crate::api::call::{Call, CallError};
use crate::config::Config;
use crate::control::{CONTROL_SOCKET, Client, ClientError, Request};
use crate::exit::Refusal;
use anyhow::Context as _;
use std::path::Path;
use std::time::Duration;

/// How much longer than the call itself the local daemon may take to respond.
const RELAY_TIME: Duration = Duration::from_secs(5);

/// Calls the named member, and waits at most `within` for its reply.
///
/// # Errors
/// The outer error concerns the local daemon, and the inner one the called member.
pub fn call<C: Call>(
    config: &Config,
    member: &str,
    call: &C,
    within: Duration,
) -> Result<Result<C::Reply, CallError>, Refusal> {
    call_at(&config.node.run_directory.join(CONTROL_SOCKET), member, call, within)
}

/// Like [`call`], through the daemon at this control socket.
pub(super) fn call_at<C: Call>(
    socket: &Path,
    member: &str,
    call: &C,
    within: Duration,
) -> Result<Result<C::Reply, CallError>, Refusal> {
    let request = Request::Call {
        member: member.to_owned(),
        name: C::NAME.to_owned(),
        body: serde_json::to_value(call).context("could not encode the request")?,
        timeout_ms: u64::try_from(within.as_millis()).unwrap_or(u64::MAX),
    };
    match Client::connect_with(socket, within + RELAY_TIME).and_then(|mut client| client.call(&request)) {
        Ok(reply) => Ok(serde_json::from_value(reply).context("could not read the daemon's reply")?),
        Err(ClientError::Refused(why)) if why.code == "bad-request" => Ok(Err(CallError::Unsupported)),
        Err(why) => Err(Refusal::from(&why)),
    }
}
