//! Registers the handler of each call that this member serves.

use super::parts::Parts;
use crate::daemon::api::call::Ping;

pub(super) fn register(parts: &Parts) {
    parts.calls.serve(|_, Ping {}| async { Ok(env!("CARGO_PKG_VERSION").to_owned()) });
}
