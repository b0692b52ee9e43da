//! Records the checkpoints that the probes see on the local instance, for a later rewind (R7).

use crate::support::complaint::Complaint;
use crate::watches::service::ServiceLimits;
use pgfo_postgres::{CHECKPOINT_LIST, SeenCheckpoint};
use pgfo_system::finding::{Check, Finding, Findings};
use slog::Logger;
use std::cell::Cell;
use std::io;
use std::rc::Rc;

const PRODUCER: &str = "list of checkpoints";

pub(crate) struct CheckpointWatch {
    recorded: Cell<Option<SeenCheckpoint>>,
    /// A hung disk holds up only one write, and no probe.
    is_writing: Cell<bool>,
    complaint: Complaint,
    findings: Findings,
}

impl CheckpointWatch {
    pub(crate) fn new(findings: Findings, logger: Logger) -> Rc<Self> {
        Rc::new(Self {
            recorded: Cell::default(),
            is_writing: Cell::default(),
            complaint: Complaint::new(logger),
            findings,
        })
    }

    pub(crate) fn see(self: Rc<Self>, seen: SeenCheckpoint, limits: &ServiceLimits) {
        if self.recorded.get().is_some_and(|earlier| seen.repeats(earlier)) || self.is_writing.replace(true) {
            return;
        }
        let (data_dir, member) = (limits.data_dir.clone(), limits.member.clone());
        let file = data_dir.join(CHECKPOINT_LIST);
        actix::spawn(async move {
            let recorded = tokio::task::spawn_blocking(move || seen.record(&data_dir, &member)).await;
            match recorded.map_err(io::Error::other).flatten() {
                Ok(is_recorded) => {
                    self.recorded.set(is_recorded.then_some(seen));
                    self.complaint.clear();
                    self.findings.set(PRODUCER, Vec::new());
                }
                Err(why) => {
                    self.complaint
                        .say("could not record a checkpoint, so a rejoin may need a base backup", &why);
                    let what = format!(
                        "a rejoin may need a base backup, because pgfo could not update {}: {why}",
                        file.display()
                    );
                    let remedy = "give PostgreSQL's user access to that file, and check the disk";
                    self.findings.set(PRODUCER, vec![Finding::new(Check::NoRewind, what, remedy)]);
                }
            }
            self.is_writing.set(false);
        });
    }
}
