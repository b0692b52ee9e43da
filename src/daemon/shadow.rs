//! Refuses the requests and the calls that would make a daemon in shadow mode change something. Their handlers rely on that.

use pgfo_api::call::{Access, Call as _};
use pgfo_api::comparison::Compare;
use pgfo_api::matrix::MeasureMatrix;
use pgfo_api::overrides::Offer;
use pgfo_api::requests::CheckCommit;
use pgfo_system::control::{ControlError, Request};
use serde_json::{Value, json};

const UNCHANGING: &str = "this daemon runs in shadow mode and makes no changes";

/// Returns a shadow's own answer to a request on its control socket, or `None` if the request gets the usual answer.
pub(crate) fn answer(request: &Request) -> Option<Result<Value, ControlError>> {
    match request {
        Request::Status
        | Request::Members
        | Request::Reload
        | Request::Monitoring
        | Request::Events { .. }
        | Request::Export { .. } => None,
        Request::Call { name, .. } if [Compare::NAME, MeasureMatrix::NAME].contains(&name.as_str()) => None,
        Request::MayStart => Some(Ok(json!({ "unsealed": true, "by": "pause", "why": UNCHANGING }))),
        _ => Some(Err(refusal())),
    }
}

/// Refuses a call that changes this host. The other members are shadows too, and make no such call.
pub(crate) fn admit_call(name: &str, access: Access) -> Result<(), ControlError> {
    let is_change = matches!(access, Access::Change | Access::OpenChange)
        || [Offer::NAME, CheckCommit::NAME].contains(&name);
    if is_change { Err(refusal()) } else { Ok(()) }
}

fn refusal() -> ControlError {
    ControlError::new(
        "shadow",
        UNCHANGING,
        "to let pgfo take control, run `pgfo init --from FILE` without --shadow, as /usr/share/doc/pgfo/migration.md describes",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_api::call::Call;
    use pgfo_api::credentials::{ExchangeKeys, SetKey};
    use pgfo_api::shutdown::PrepareShutdown;
    use pgfo_api::sync::{ApplySnapshot, ReadSnapshot};

    fn admits<C: Call>() -> bool {
        admit_call(C::NAME, C::ACCESS).is_ok()
    }

    #[test]
    fn a_shadow_serves_only_the_calls_that_change_nothing() {
        assert!(admits::<Compare>() && admits::<ExchangeKeys>() && admits::<ReadSnapshot>());
        assert!(!admits::<ApplySnapshot>() && !admits::<SetKey>() && !admits::<PrepareShutdown>());
        assert!(!admits::<Offer>() && !admits::<CheckCommit>());
    }
}
