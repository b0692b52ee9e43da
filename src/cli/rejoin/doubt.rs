//! R8: a rejoin copies the primary's data, which a comparison may have found to be the wrong copy.

use pgfo_api::status::{State, StatusReport};
use pgfo_api::verify::remedy;
use pgfo_events::printable;
use pgfo_host::exit::Refusal;
use pgfo_verify::Difference;

/// Returns a warning if the primary may have the wrong copy of a page. Refuses a rebuild that could only damage a working standby.
pub(super) fn about_primary(report: &StatusReport, rebuilds: bool) -> Result<Option<String>, Refusal> {
    let (me, Some(primary)) = (&report.member, &report.primary) else { return Ok(None) };
    let own = report.members.iter().find(|it| it.name == *me && it.state == State::Streaming);
    let own = own.and_then(|it| it.data.as_ref()).map_or(&[][..], |it| &it.differences);
    let proof_against = |member| own.iter().find(|it| it.wrong.as_ref() == Some(member));
    if let (true, Some(damage), None) = (rebuilds, proof_against(primary), proof_against(me)) {
        return Err(Refusal::refused(printable(format!(
            "a rebuild would replace the data of {me} with damaged data of the primary: {damage}; {}",
            remedy(me, own)
        ))));
    }
    let concerns_primary =
        |it: &&Difference| [&it.primary, &it.standby].contains(&primary) && it.may_be_fault_of(primary);
    let mut all = report.members.iter().flat_map(|it| &it.data).flat_map(|it| &it.differences);
    Ok(all.find(concerns_primary).map(|difference| {
        printable(format!("the primary {primary} may have the wrong copy, so pgfo never deletes the old data of a rebuild: {difference}"))
    }))
}
