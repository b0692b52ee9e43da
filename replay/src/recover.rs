//! Recovery folds a recorded log into one machine. It uses only `evolve`, so an upgrade can never change past decisions. It
//! skips the observations on which the log says the machine failed.

use crate::audit::Failures;
use crate::machine::Machine;

use crate::record::Record;
use crate::stamp::Seq;

/// Folds one whole batch into a machine and returns the number of records folded. It skips an observation if the log says that
/// the machine failed on it, or if it is in `left_out`.
pub fn fold_batch<M>(machine: &mut M, actor: u8, batch: &[Record<M::Event>], left_out: &[Seq]) -> u64
where
    M: Machine + ?Sized,
    M::Event: Failures,
{
    let mut folded = 0;
    for record in batch {
        let failed = left_out.contains(&record.seq)
            || batch.iter().any(|r| r.cause == Some(record.seq) && r.event.failed_actor() == Some(actor));
        // A recorded decision is a fact even if the machine failed on it. Only the machine's response is missing.
        if !failed || record.cause.is_some() {
            machine.evolve(record);
            folded += 1;
        }
    }
    folded
}
