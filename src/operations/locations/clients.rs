//! Checks that clients can follow the primary to another location.

use crate::client::call::call;
use crate::client::status;
use crate::client::wait::{Progress, poll};
use crate::dialog::Dialog;
use pgfo_api::locations::{TryVip, VipTried};
use pgfo_config::Config;
use pgfo_host::exit::Refusal;
use pgfo_system::finding::Check;
use std::time::Duration;

/// Within this time, a new primary holds its address.
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The checks of the routes by which clients find the primary.
const ROUTES: [Check; 4] = [Check::Vip, Check::Http, Check::Pooler, Check::Hook];

/// Says how clients reach the primary, and returns what keeps them from doing so.
pub(super) fn check(config: &Config, primary: &str, dialog: &mut dyn Dialog) -> Result<Vec<String>, Refusal> {
    let route = poll(ANSWERS_WITHIN, || {
        Ok(match call(config, primary, &TryVip {}, CALL_TIMEOUT)? {
            Ok(None) => Progress::Done(format!(
                "{primary} has no virtual address, so the clients or their proxy must know its host."
            )),
            Ok(Some(VipTried { address, answers: true })) => {
                Progress::Done(format!("{primary} answers at the virtual address {address}."))
            }
            Ok(Some(VipTried { address, .. })) => Progress::Pending(format!(
                "{primary} does not answer at the virtual address {address}; if its location has another subnet, run \
                 `pgfo set vip.locations=LOCATION=ADDRESS/PREFIX`"
            )),
            Err(why) => Progress::Pending(format!("{primary} could not test its virtual address: {why}")),
        })
    });
    let unanswered = route.map(|it| dialog.conclude(it)).err().map(|it| it.why);
    let findings = status(config)?.findings.into_iter();
    let broken = findings
        .filter(|it| it.member == primary && !it.hint && ROUTES.iter().any(|route| route.name() == it.check));
    Ok(unanswered
        .into_iter()
        .chain(broken.map(|it| format!("{primary}: {}; {}", it.what, it.remedy)))
        .collect())
}
