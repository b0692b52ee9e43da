//! The account of the former manager's settings in the plan: first the changes that clients or operators will notice, and last the
//! settings that need no attention.

use super::Former;
use crate::difference::printable;
use crate::report::Change;
use pgfo_config::import::{Imported, Note};
use pgfo_config::{Preset, STALL_SECONDS};
use pgfo_host::exit::Refusal;

/// What becomes of the settings that are not carried over unchanged.
#[derive(Default)]
pub(super) struct Account {
    /// The protections that the cluster loses.
    pub(super) weakened: Vec<String>,
    pub(super) noticed: Vec<String>,
    /// Each note with the keys that it applies to.
    others: Vec<(Vec<String>, String)>,
    stall_seconds: Option<u64>,
}

impl Account {
    pub(super) fn of(imported: &Imported) -> Self {
        let mut account = Self { stall_seconds: Some(imported.stall_seconds), ..Self::default() };
        for Note { key, what, safety, weakens, .. } in imported.notes.iter().filter(|it| !it.is_manual_step) {
            // The values come from the store, whatever the file's section says.
            let key = key.trim_start_matches("bootstrap.dcs.").to_owned();
            match account.others.iter_mut().find(|(_, other)| other == what) {
                _ if *weakens => account.weakened.push(format!("{key}: {what}")),
                _ if *safety => account.noticed.push(format!("{key}: {what}")),
                Some((keys, _)) => keys.push(key),
                None => account.others.push((vec![key], what.clone())),
            }
        }
        account
    }
}

impl Former {
    /// Plans the preset that survives the stalls that the manager tolerates, unless the operator has chosen one.
    pub(crate) fn choose_timing(&mut self, chosen: Option<Preset>) -> Result<(), Refusal> {
        let manager = self.manager();
        if let Some(planned) =
            self.record.former.timing.filter(|it| chosen.is_some_and(|chosen| chosen != *it))
        {
            return Err(Refusal::refused(format!(
                "the migration has begun with the preset \"{planned}\": omit --timing, and run `pgfo timing` after the migration"
            )));
        }
        let Some(account) = &mut self.account else { return Ok(()) };
        let Some(stall) = account.stall_seconds else { return Ok(()) };
        let (preset, most) = (chosen.unwrap_or_else(|| Preset::nearest_to(stall)), *STALL_SECONDS.end());
        let lease = preset.value("lease.duration").unwrap_or_default().as_millis().div_ceil(1_000);
        let mut timing = format!(
            "{manager} tolerates a stall of {stall} s. With the timing preset \"{preset}\", pgfo replaces a lost host after a lease of {lease} s."
        );
        if chosen.is_none() {
            self.record.former.timing = Some(preset);
            timing.push_str(" That preset applies from the last join on. For a failover within 4 s, run `pgfo timing default` afterwards.");
            let longer =
                format!("{manager} tolerates a stall of {stall} s, and pgfo at most one of {most} s");
            account.weakened.extend((stall > most.into()).then_some(longer));
        }
        let crash = format!(
            "A primary whose PostgreSQL has crashed is replaced at once, whereas {manager} waits for its restart."
        );
        account.noticed.splice(0..0, [timing, crash]);
        Ok(())
    }

    /// Puts the lines about the replication mode at the top of the plan.
    pub(crate) fn note_replication(
        &mut self,
        is_quorum: bool,
        mut lines: Vec<String>,
        plan: &mut Vec<Change>,
    ) {
        let Some(account) = &mut self.account else {
            plan.splice(0..0, lines.into_iter().map(|what| Change { what, lines: Vec::new() }));
            return;
        };
        let backend = "A primary with a crashed backend is replaced, because quorum commit needs restart_after_crash = off.";
        lines.extend(is_quorum.then(|| backend.to_owned()));
        account.noticed.splice(0..0, lines);
    }

    pub(crate) fn noticed(&self) -> Option<Change> {
        let account = self.account.as_ref()?;
        let weakened = account.weakened.iter().map(|line| format!("Less protection: {line}"));
        let lines: Vec<_> =
            weakened.chain(account.noticed.iter().cloned()).map(|line| printable(&line)).collect();
        (!lines.is_empty())
            .then(|| Change { what: "Clients or operators will notice these changes:".to_owned(), lines })
    }

    /// Completes a plan.
    pub(crate) fn account(&self, plan: &mut Vec<Change>) {
        plan.splice(0..0, self.noticed());
        let others = self.account.iter().flat_map(|it| &it.others);
        let lines: Vec<_> =
            others.map(|(keys, what)| printable(&format!("{}: {what}", keys.join(", ")))).collect();
        let what =
            format!("These are the other settings of {} that do not stay as they are:", self.manager());
        plan.extend((!lines.is_empty()).then_some(Change { what, lines }));
    }
}
