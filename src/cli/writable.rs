//! Prints the result of a command that has waited for a commit on the primary.

use super::commit_check::Writable;
use super::pipe;
use pgfo_host::exit::{Exit, Refusal};
use serde_json::Value;
use std::io::Write as _;

/// Prints the command's JSON document if there is one. Otherwise prints `success`, unless commits wait.
pub(super) fn report(seen: &Writable, document: Option<Value>, success: &str) -> std::io::Result<Exit> {
    match (document, &seen.blocked) {
        (Some(mut document), blocked) => {
            if let Some(why) = blocked {
                document["error"] = why.as_str().into();
            }
            writeln!(pipe::stdout(), "{document}")?;
        }
        (None, None) => writeln!(pipe::stdout(), "{success}")?,
        (None, Some(_)) => {}
    }
    Ok(seen.blocked.clone().map_or(Exit::Ok, |why| Refusal { exit: Exit::Degraded, why }.report()))
}
