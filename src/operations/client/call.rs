//! Calls the daemon of one member, or those of several members, through the local daemon.

use anyhow::Context as _;
use pgfo_api::call::{Call, CallError};
use pgfo_config::Config;
use pgfo_host::exit::Refusal;
use pgfo_system::control::{CLIENTS_MAX, CONTROL_SOCKET, Client, Request};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// How much longer than the call itself the local daemon may take to respond.
const RELAY_TIME: Duration = Duration::from_secs(5);
/// How many calls a command makes at the same time. The local daemon must have connections left for its other clients.
const CALLS_MAX: usize = CLIENTS_MAX / 2;

/// Each member's name with its reply.
pub type Replies<'a, T> = Vec<(&'a str, Result<T, CallError>)>;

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

/// Calls the members concurrently, and returns their replies in the same order.
///
/// # Errors
/// Fails if the local daemon fails for any member. A command that must still show the other replies uses [`concurrently`].
pub fn call_all<'a, C: Call<Reply: Send> + Sync>(
    config: &Config,
    members: &[&'a str],
    request: &C,
    within: Duration,
) -> Result<Replies<'a, C::Reply>, Refusal> {
    concurrently(members, |name| Ok((name, call(config, name, request, within)?))).into_iter().collect()
}

/// Runs `ask` for each member, and returns the results in the same order. A slow member does not delay the others.
pub fn concurrently<M: Copy + Sync, T: Send>(members: &[M], ask: impl Fn(M) -> T + Sync) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let ask_next = || {
        let at = next.fetch_add(1, Ordering::Relaxed);
        members.get(at).map(|name| (at, ask(*name)))
    };
    let mut results: Vec<_> = std::thread::scope(|scope| {
        let work = || std::iter::from_fn(ask_next).collect::<Vec<_>>();
        let threads: Vec<_> = (0..members.len().min(CALLS_MAX)).map(|_| scope.spawn(work)).collect();
        let joined = threads.into_iter().map(|thread| thread.join());
        joined.flat_map(|results| results.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    });
    results.sort_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Like [`call`], through the daemon at this control socket.
pub fn call_at<C: Call>(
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
    let reply = Client::connect_with(socket, within + RELAY_TIME)
        .and_then(|mut client| client.call(&request))
        .map_err(|why| Refusal::from(&why))?;
    Ok(serde_json::from_value(reply).context("could not read the daemon's reply")?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Mutex, mpsc};

    #[test]
    fn a_slow_member_delays_no_other_and_keeps_its_place() {
        let members = [&["slow"][..], &["other"; CLIENTS_MAX], &["last"]].concat();
        let (asked_last, last_was_asked) = mpsc::channel();
        let last_was_asked = Mutex::new(last_was_asked);
        let results = concurrently(&members, |name| {
            match name {
                "slow" => last_was_asked.lock().unwrap().recv_timeout(Duration::from_secs(60)).unwrap(),
                "last" => asked_last.send(()).unwrap(),
                _ => {}
            }
            name
        });
        assert_eq!(results, members);
    }
}
