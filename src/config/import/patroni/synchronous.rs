//! Converts Patroni's synchronous modes to `[replication]`.

use crate::STANDBYS_MAX;
use crate::import::draft::Draft;
use crate::import::patroni_settings::Settings;
use crate::import::patroni_values::Scalar;

const MODE: &str = "bootstrap.dcs.synchronous_mode";
const STRICT: &str = "bootstrap.dcs.synchronous_mode_strict";
const COUNT: &str = "bootstrap.dcs.synchronous_node_count";

/// Patroni reads these switches as PostgreSQL reads a Boolean, so a quoted "false" is false.
fn is_on(value: Scalar<'_>) -> bool {
    ["true", "on", "yes", "1"].contains(&value.text.to_ascii_lowercase().as_str())
}

/// Returns whether Patroni chooses the synchronous standbys, unlike in its quorum mode.
pub(super) fn chooses_standbys(settings: &Settings) -> bool {
    settings.scalar(MODE).is_some_and(is_on)
}

/// Sets `[replication]`, and returns whether the mode is quorum.
pub(super) fn import(settings: &Settings, draft: &mut Draft) -> bool {
    let mode = settings.scalar(MODE);
    let is_strict = settings.scalar(STRICT).is_some_and(is_on);
    if !mode.is_some_and(|mode| is_on(mode) || mode.text.eq_ignore_ascii_case("quorum")) {
        if let Some(mode) = mode.filter(|mode| !mode.says_off()) {
            let what = format!("Patroni reads {:?} as off, so no replication mode was imported", mode.text);
            draft.notes.push(settings.note(MODE, what).for_safety());
        } else if is_strict {
            draft
                .notes
                .push(settings.note(STRICT, "not copied: it has no effect while `synchronous_mode` is off"));
        }
        return false;
    }
    draft.set("replication", "mode", "quorum");
    let count = settings.scalar(COUNT).map(Scalar::integer);
    if count == Some(None) {
        draft.notes.push(settings.note(COUNT, "it is not a plain number, so 1 was imported").for_safety());
    }
    let standbys = count.flatten().unwrap_or(1).clamp(1, i64::from(STANDBYS_MAX));
    if standbys > 1 {
        draft.set("replication", "standbys", standbys);
    }
    let policy = if is_strict { "strict" } else { "available" };
    draft.set("replication", "policy", policy);
    let what = format!(
        "converted to `mode = \"quorum\"` with `policy = \"{policy}\"` in [replication]: pgfo supersedes the value that Patroni \
         left in `synchronous_standby_names`, and the guarantee begins when `pgfo replication` shows the mode in force"
    );
    draft.notes.push(settings.note(MODE, what).for_manual_setup());
    if chooses_standbys(settings) {
        let what = "a commit waits for whichever standbys confirm it first. The tag `sync_priority` keeps /sync and /async answering, but \
             a standby that passes /sync may lack a commit for a moment, also with synchronous_commit = remote_apply";
        draft.notes.push(settings.note(MODE, what).for_safety());
    }
    true
}
